//! Changes of the topology delete nothing that has no other copy, unless the operator accepts its loss by name.

use crate::backups::{expect_failure, expect_success, start_with_backups};
use crate::fixture::{Fixture, replace_in_file};
use crate::growth::operator::free_addresses;
use crate::harness::{RESERVE_SETTING, TestCluster, holdfast, output_text, wait_until};
use crate::people::record_path;
use crate::restores::{archive_files, create_service_account, damage_archive};
use serde_json::json;
use std::fs;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn tenant_move_keeps_damaged_recording_until_operator_accepts_loss() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "damaged").await;
    let file = fixture.recording_files("eu-1").remove(0);
    fixture.write_sample("eu-1", "whole").await;

    fixture.cluster.kill("eu-1");
    let folder = fixture.cluster.path("nodes/eu-1/data/recordings");
    let unmounted = fixture.cluster.path("unmounted");
    fs::rename(&folder, &unmounted).and_then(|()| fs::create_dir(&folder)).unwrap();
    expect_failure(
        &holdfast(&["check-config", "--config", &fixture.cluster.config_path("eu-1")]),
        "Is its disk mounted?",
    );
    fixture.cluster.spawn("eu-1", &[]);
    assert!(!wait_until("the start is refused", async || fixture.cluster.exit_status("eu-1")).await.success());
    fs::rename(&unmounted, &folder).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    fixture.cluster.restart("eu-1").await;

    let command = "tenants move acme --regions us --yes --no-wait";
    wait_until("the move begins", async || fixture.run(command).status.success().then_some(())).await;
    fixture.wait_until_blocked_on(file.file_name().unwrap().to_str().unwrap()).await;
    assert_eq!(fixture.recording_files("eu-1").len(), 2);
    expect_failure(&fixture.run(command), "is running");
    assert!(expect_success(&fixture.run(&format!("{command} --accept-loss"))).contains("NO OTHER COPY of 1 file"));
    fixture.wait_for_topology_change();
    assert!(
        expect_success(&fixture.run("cluster nodes"))
            .contains("accepting the loss of 1 file of recordings of tenant acme")
    );
    fixture.wait_for_sample("us-1", "whole").await;
    expect_failure(&fixture.run("cluster compare --within 1"), "recordings of tenant acme");
    expect_success(&fixture.run("tenants accept-loss acme --yes"));
    expect_success(&fixture.run("cluster compare --files"));
}

#[tokio::test]
async fn tenant_move_repairs_damaged_file_before_erasing_good_copy() {
    let fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu", "us"]).await;
    fixture.write_sample("eu-1", "call").await;
    let file = wait_until("us has the file", async || fixture.recording_files("us-1").pop()).await;
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    expect_success(&fixture.run("tenants move acme --regions us --yes"));
    fixture.wait_for_sample("us-1", "call").await;
}

#[tokio::test]
async fn missing_data_report_lists_unreachable_region_as_unchecked() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "1").await, &["eu", "us"]).await;
    fixture.write_sample("eu-1", "call").await;
    let unchecked = async |fixture: &Fixture| {
        fixture.admin.get("/v1/tenants/acme/missing").await.assert_status(200).json()["unchecked_regions"].clone()
    };
    wait_until("both regions have checked", async || (unchecked(&fixture).await == json!([])).then_some(())).await;
    fixture.cluster.kill("us-1");
    assert_eq!(unchecked(&fixture).await, json!(["us"]));
    expect_failure(&fixture.run("tenants accept-loss acme --yes"), "may have lost more (1): us");
}

#[tokio::test]
async fn topology_change_that_would_lose_backups_needs_confirmation() {
    let mut cluster = start_with_backups("eu,us", "1").await;
    cluster.kill("us-1");
    let config = fs::read_to_string(cluster.config_path("us-1")).unwrap();
    fs::write(cluster.config_path("us-1"), config.rsplit_once("[backup]").unwrap().0).unwrap();
    cluster.restart("us-1").await;
    let fixture = Fixture::new(cluster, &["eu"]).await;
    expect_failure(&fixture.run("tenants move acme --regions us --yes"), "no other copy of the backups of tenant acme");
    fs::create_dir_all(fixture.cluster.path("nodes/us-1/data/exports/2026")).unwrap();
    let refused = fixture.run("cluster remove-region us --yes");
    expect_failure(&refused, "the audit logs and events of region us");
    expect_failure(&refused, "the folder \"exports\" of us-1");
    expect_success(&fixture.run("cluster remove-region us --yes --no-wait --accept-loss"));
    fixture.wait_for_topology_change();
}

#[tokio::test]
async fn dead_node_holding_last_recording_copy_is_not_removed() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    fixture.write_sample("eu-1", "call").await;
    for name in ["eu-2", "eu-3"] {
        fixture.join_node(name, "");
        replace_in_file(&fixture.cluster.config_path(name), RESERVE_SETTING, "reserve_mib = 4000000000");
        fixture.cluster.restart(name).await;
        fixture.wait_for_topology_change();
    }
    fixture.cluster.kill("eu-1");
    fixture.use_admin_node("eu-2");
    let command = "cluster remove-node eu-1 --dead --fewer-copies --yes --no-wait";
    wait_until("the removal begins", async || fixture.run(command).status.success().then_some(())).await;
    fixture.wait_until_blocked_on("no other copy of 1 file of recordings of tenant acme").await;
    expect_success(&fixture.run("cluster cancel --yes"));
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_sample("eu-1", "call").await;
}

#[tokio::test]
async fn node_removal_preserves_archive_files_that_have_no_other_copy() {
    /// An archive writes files at once when it has this many events.
    const EVENTS: u64 = 50_000;
    let mut fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    let soc = create_service_account(&fixture.cluster, &fixture.admin, "collector", "platform", json!({"role": "soc"}))
        .await
        .remove(0);
    for _ in 0..EVENTS / 1_000 {
        let events = "{\"message\":\"marked\"}\n".repeat(1_000);
        soc.request(reqwest::Method::POST, "/v1/events")
            .body("application/x-ndjson", events)
            .send()
            .await
            .assert_status(202);
    }
    let has_files = async || soc.get("/v1/events/archive").await.json()["size_bytes"].as_u64().filter(|size| *size > 0);
    wait_until("the events are in files", has_files).await;
    fixture.join_node("eu-2", "");
    fixture.cluster.restart("eu-2").await;
    fixture.wait_for_topology_change();
    let soc = fixture.cluster.client("eu-2").with_token(soc.token.as_ref().unwrap());
    let count = |node| archive_files(&fixture.cluster, node).len();
    wait_until("eu-2 has copied the archive", async || (count("eu-2") == count("eu-1")).then_some(())).await;

    damage_archive(&fixture.cluster, "eu-2");
    fixture.use_admin_node("eu-2");
    expect_success(&fixture.run("cluster remove-node eu-1 --fewer-copies --yes --no-wait"));
    fixture.wait_for_topology_change();
    let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'", "wait_ms": 20_000});
    assert_eq!(soc.post("/v1/events/search", search).await.json()["rows"][0]["n"], EVENTS);
}

#[tokio::test]
async fn dropping_lost_region_with_unreplicated_files_needs_confirmation() {
    let fill_disk = |cluster: &TestCluster| {
        replace_in_file(&cluster.config_path("eu-1"), RESERVE_SETTING, "reserve_mib = 4000000000")
    };
    let cluster = TestCluster::start_configured(&["--regions", "eu,us,ap", "--nodes", "1"], fill_disk).await;
    let mut fixture = Fixture::new(cluster, &["eu", "us"]).await;
    expect_success(&fixture.run("cluster adopt --yes"));
    fixture.write_sample("us-1", "call").await;
    fixture.wait_for_sample("eu-1", "call").await;
    fixture.cluster.kill("us-1");
    wait_until("us is fenced", async || fixture.run("cluster fence-region us --yes").status.success().then_some(()))
        .await;
    let plan = || output_text(&fixture.run("cluster forget-region us --plan"));
    wait_until("the plan names the file", async || plan().contains("NO OTHER COPY of 1 file").then_some(())).await;
    expect_failure(&fixture.run("cluster forget-region us --yes"), "--accept-loss");
    assert!(
        expect_success(&fixture.run("cluster forget-region us --yes --accept-loss"))
            .contains("accepting the loss of 1 file")
    );
}

#[tokio::test]
async fn erasure_removes_records_written_by_permanently_lost_region() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us,ap", "1").await, &["eu", "us"]).await;
    expect_success(&fixture.run("cluster adopt --yes"));
    for name in ["ann", "bob"] {
        fixture.write_sample("us-1", name).await;
        fixture.wait_for_sample("eu-1", name).await;
    }
    // A read alone is served from the other region.
    wait_until("eu has copied both recordings", async || (fixture.recording_files("eu-1").len() == 2).then_some(()))
        .await;
    fixture
        .admin
        .request(reqwest::Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"changes": 1, "deletions": 1}}))
        .send()
        .await
        .assert_status(200);
    fixture.cluster.kill("us-1");
    wait_until("us is fenced", async || fixture.run("cluster fence-region us --yes").status.success().then_some(()))
        .await;
    fixture.owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["ann"]}})).await.assert_status(202);
    expect_success(&fixture.run("cluster forget-region us --yes --accept-loss"));
    wait_until("the erasure ends", async || {
        fixture.owner.get("/v1/erasures").await.json()["erasures"][0]["ended_ms"].as_u64()
    })
    .await;
    fixture.app_client("eu-1").get(&record_path("acme", "ann")).await.assert_status(404);
    fixture.wait_for_sample("eu-1", "bob").await;
}

/// Responds to all requests with 200, and collects their bodies.
async fn run_collector(listener: TcpListener, bodies: Arc<Mutex<String>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        let mut length = 0;
        while stream.read_line(&mut line).await.unwrap() > 2 {
            let declared =
                line.to_lowercase().strip_prefix("content-length:").map(|number| number.trim().parse().unwrap());
            length = declared.unwrap_or(length);
            line = String::new();
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.unwrap();
        bodies.lock().unwrap().push_str(&String::from_utf8_lossy(&body));
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await.unwrap();
    }
}

/// Starts a cluster whose node eu-1 has acknowledged 500 events for a collector that is down. Returns the addresses of
/// its source and of the collector.
async fn start_with_buffered_events(nodes: &str) -> (Fixture, String, String) {
    let addresses = free_addresses();
    let source = addresses.api.to_string();
    let collector = addresses.metrics.to_string();
    let configure = |cluster: &TestCluster| {
        let topology = format!(
            "[sources.posted]\ntype = 'http'\naddress = '{source}'\n\n[sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\n\
             url = 'http://{collector}/v1/logs'\nbuffer = {{ max_bytes = 16777216 }}\n"
        );
        fs::write(cluster.path("nodes/eu-1/pipeline.toml"), topology).unwrap();
        replace_in_file(&cluster.config_path("eu-1"), "[tls]", "[detection]\npipeline = \"pipeline.toml\"\n\n[tls]");
    };
    let fixture =
        Fixture::new(TestCluster::start_configured(&["--regions", "eu", "--nodes", nodes], configure).await, &["eu"])
            .await;
    let body: String = (0..500).map(|number| format!("{{\"message\":\"event {number}.\"}}\n")).collect();
    let mut stream = TcpStream::connect(&source).await.unwrap();
    let head = format!(
        "POST /v1/events HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/x-ndjson\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("\"taken\":500"), "{response}");
    (fixture, source, collector)
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_node_delivers_buffered_events_before_removal() {
    let (mut fixture, source, collector) = start_with_buffered_events("1").await;
    fixture.join_node("eu-2", " --replaces eu-1");
    replace_in_file(&fixture.cluster.path("nodes/eu-2/pipeline.toml"), &source, &free_addresses().api.to_string());
    fixture.cluster.restart("eu-2").await;
    fixture.use_admin_node("eu-2");
    fixture.wait_until_blocked_on("the events for soc on eu-1 (500 are not delivered)").await;
    wait_until("the source closes", async || TcpStream::connect(&source).await.err()).await;
    expect_success(&fixture.run("cluster cancel --yes"));
    wait_until("the source opens again", async || TcpStream::connect(&source).await.ok()).await;
    expect_success(&fixture.run("cluster remove-node eu-1 --yes --no-wait"));
    let bodies = Arc::default();
    tokio::spawn(run_collector(TcpListener::bind(&collector).await.unwrap(), Arc::clone(&bodies)));
    fixture.wait_for_topology_change();
    assert!((0..500).all(|number| bodies.lock().unwrap().contains(&format!("event {number}."))));
}

#[tokio::test]
async fn node_removal_waits_for_buffered_events_unless_node_is_dead() {
    let (mut fixture, ..) = start_with_buffered_events("3").await;
    fixture.cluster.stop("eu-1").await;
    replace_in_file(&fixture.cluster.path("nodes/eu-1/pipeline.toml"), "buffer =", "# buffer =");
    fixture.cluster.restart("eu-1").await;
    fixture.use_admin_node("eu-2");
    expect_success(&fixture.run("cluster remove-node eu-1 --fewer-copies --yes --no-wait"));
    fixture.wait_until_blocked_on("the events for soc on eu-1 (500 are not delivered)").await;
    fixture.cluster.kill("eu-1");
    fixture.wait_until_blocked_on("--dead").await;
    expect_success(&fixture.run("cluster remove-node eu-1 --dead --yes --no-wait"));
    fixture.wait_for_topology_change();
}
