//! Changes of the topology delete nothing that has no other copy, unless the operator accepts its loss by name.

use crate::backups::{backed_up, done, fails};
use crate::bed::{Bed, RESERVE, holdfast, said, until};
use crate::growth::operator::free_addresses;
use crate::people::record;
use crate::restores::{archive_files, damage_archive, program};
use crate::site::{Site, edit};
use serde_json::json;
use std::fs;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn a_move_keeps_files_that_it_cannot_copy_until_their_loss_is_accepted() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "damaged").await;
    let file = site.recordings("eu-1").remove(0);
    site.write("eu-1", "whole").await;

    site.bed.kill("eu-1");
    let folder = site.bed.path("nodes/eu-1/data/recordings");
    let away = site.bed.path("unmounted");
    fs::rename(&folder, &away).and_then(|()| fs::create_dir(&folder)).unwrap();
    fails(&holdfast(&["check-config", "--config", &site.bed.config("eu-1")]), "Is its disk mounted?");
    site.bed.spawn("eu-1", &[]);
    assert!(!until("the start is refused", async || site.bed.ended("eu-1")).await.success());
    fs::rename(&away, &folder).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    site.bed.restart("eu-1").await;

    let command = "tenants move acme --regions us --yes --no-wait";
    until("the move begins", async || site.run(command).status.success().then_some(())).await;
    site.waits_for(file.file_name().unwrap().to_str().unwrap()).await;
    assert_eq!(site.recordings("eu-1").len(), 2);
    fails(&site.run(command), "is running");
    assert!(done(&site.run(&format!("{command} --accept-loss"))).contains("NO OTHER COPY of 1 file"));
    site.finish();
    assert!(done(&site.run("cluster nodes")).contains("accepting the loss of 1 file of recordings of tenant acme"));
    site.has("us-1", "whole").await;
    fails(&site.run("cluster compare --within 1"), "recordings of tenant acme");
    done(&site.run("tenants accept-loss acme --yes"));
    done(&site.run("cluster compare --files"));
}

#[tokio::test]
async fn a_staying_region_replaces_its_damaged_file_before_the_last_good_one_is_erased() {
    let site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "call").await;
    let file = until("us has the file", async || site.recordings("us-1").pop()).await;
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    done(&site.run("tenants move acme --regions us --yes"));
    site.has("us-1", "call").await;
}

#[tokio::test]
async fn a_silent_region_counts_as_unchecked_and_not_as_without_losses() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "call").await;
    let unchecked = async |site: &Site| {
        site.admin.get("/v1/tenants/acme/missing").await.is(200).json()["unchecked_regions"].clone()
    };
    until("both regions have checked", async || (unchecked(&site).await == json!([])).then_some(())).await;
    site.bed.kill("us-1");
    assert_eq!(unchecked(&site).await, json!(["us"]));
    fails(&site.run("tenants accept-loss acme --yes"), "may have lost more (1): us");
}

#[tokio::test]
async fn a_region_without_backups_neither_replaces_one_with_them_nor_goes_unasked() {
    let mut bed = backed_up("eu,us", "1").await;
    bed.kill("us-1");
    let config = fs::read_to_string(bed.config("us-1")).unwrap();
    fs::write(bed.config("us-1"), config.rsplit_once("[backup]").unwrap().0).unwrap();
    bed.restart("us-1").await;
    let site = Site::on(bed, &["eu"]).await;
    fails(&site.run("tenants move acme --regions us --yes"), "no other copy of the backups of tenant acme");
    fs::create_dir_all(site.bed.path("nodes/us-1/data/exports/2026")).unwrap();
    let refused = site.run("cluster remove-region us --yes");
    fails(&refused, "the audit logs and events of region us");
    fails(&refused, "the folder \"exports\" of us-1");
    done(&site.run("cluster remove-region us --yes --no-wait --accept-loss"));
    site.finish();
}

#[tokio::test]
async fn a_dead_node_with_the_last_copies_is_not_struck_off() {
    let mut site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "call").await;
    for name in ["eu-2", "eu-3"] {
        site.join(name, "");
        edit(&site.bed.config(name), RESERVE, "reserve_mib = 4000000000");
        site.bed.restart(name).await;
        site.finish();
    }
    site.bed.kill("eu-1");
    site.ask_at("eu-2");
    let command = "cluster remove-node eu-1 --dead --fewer-copies --yes --no-wait";
    until("the removal begins", async || site.run(command).status.success().then_some(())).await;
    site.waits_for("no other copy of 1 file of recordings of tenant acme").await;
    done(&site.run("cluster cancel --yes"));
    site.bed.restart("eu-1").await;
    site.has("eu-1", "call").await;
}

#[tokio::test]
async fn a_staying_node_repairs_its_archive_before_the_last_good_one_is_removed() {
    /// An archive writes files at once when it has this many events.
    const EVENTS: u64 = 50_000;
    let mut site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    let soc = program(&site.bed, &site.admin, "collector", "platform", json!({"role": "soc"})).await.remove(0);
    for _ in 0..EVENTS / 1_000 {
        let events = "{\"message\":\"marked\"}\n".repeat(1_000);
        soc.ask(reqwest::Method::POST, "/v1/events").body("application/x-ndjson", events).send().await.is(202);
    }
    let has_files = async || soc.get("/v1/events/archive").await.json()["size_bytes"].as_u64().filter(|size| *size > 0);
    until("the events are in files", has_files).await;
    site.join("eu-2", "");
    site.bed.restart("eu-2").await;
    site.finish();
    let soc = site.bed.client("eu-2").with(soc.token.as_ref().unwrap());
    let count = |node| archive_files(&site.bed, node).len();
    until("eu-2 has copied the archive", async || (count("eu-2") == count("eu-1")).then_some(())).await;

    damage_archive(&site.bed, "eu-2");
    site.ask_at("eu-2");
    done(&site.run("cluster remove-node eu-1 --fewer-copies --yes --no-wait"));
    site.finish();
    let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'", "wait_ms": 20_000});
    assert_eq!(soc.post("/v1/events/search", search).await.json()["rows"][0]["n"], EVENTS);
}

#[tokio::test]
async fn a_region_is_not_forgotten_with_files_that_only_it_has() {
    let without_room = |bed: &Bed| edit(&bed.config("eu-1"), RESERVE, "reserve_mib = 4000000000");
    let bed = Bed::start_changed(&["--regions", "eu,us,ap", "--nodes", "1"], without_room).await;
    let mut site = Site::on(bed, &["eu", "us"]).await;
    done(&site.run("cluster adopt --yes"));
    site.write("us-1", "call").await;
    site.has("eu-1", "call").await;
    site.bed.kill("us-1");
    until("us is fenced", async || site.run("cluster fence-region us --yes").status.success().then_some(())).await;
    let plan = || said(&site.run("cluster forget-region us --plan"));
    until("the plan names the file", async || plan().contains("NO OTHER COPY of 1 file").then_some(())).await;
    fails(&site.run("cluster forget-region us --yes"), "--accept-loss");
    assert!(done(&site.run("cluster forget-region us --yes --accept-loss")).contains("accepting the loss of 1 file"));
}

#[tokio::test]
async fn an_erasure_deletes_the_writes_of_a_region_that_is_forgotten_meanwhile() {
    let mut site = Site::on(Bed::start("eu,us,ap", "1").await, &["eu", "us"]).await;
    done(&site.run("cluster adopt --yes"));
    for name in ["ann", "bob"] {
        site.write("us-1", name).await;
        site.has("eu-1", name).await;
    }
    // A read alone is served from the other region.
    until("eu has copied both recordings", async || (site.recordings("eu-1").len() == 2).then_some(())).await;
    site.admin
        .ask(reqwest::Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"changes": 1, "deletions": 1}}))
        .send()
        .await
        .is(200);
    site.bed.kill("us-1");
    until("us is fenced", async || site.run("cluster fence-region us --yes").status.success().then_some(())).await;
    site.owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["ann"]}})).await.is(202);
    done(&site.run("cluster forget-region us --yes --accept-loss"));
    until("the erasure ends", async || site.owner.get("/v1/erasures").await.json()["erasures"][0]["ended_ms"].as_u64())
        .await;
    site.app("eu-1").get(&record("acme", "ann")).await.is(404);
    site.has("eu-1", "bob").await;
}

/// Responds to all requests with 200, and collects their bodies.
async fn collect(listener: TcpListener, bodies: Arc<Mutex<String>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        let mut length = 0;
        while stream.read_line(&mut line).await.unwrap() > 2 {
            let given =
                line.to_lowercase().strip_prefix("content-length:").map(|number| number.trim().parse().unwrap());
            length = given.unwrap_or(length);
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
async fn with_buffered_events(nodes: &str) -> (Site, String, String) {
    let free = free_addresses();
    let source = free.api.to_string();
    let collector = free.metrics.to_string();
    let configure = |bed: &Bed| {
        let topology = format!(
            "[sources.posted]\ntype = 'http'\naddress = '{source}'\n\n[sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\n\
             url = 'http://{collector}/v1/logs'\nbuffer = {{ max_bytes = 16777216 }}\n"
        );
        fs::write(bed.path("nodes/eu-1/pipeline.toml"), topology).unwrap();
        edit(&bed.config("eu-1"), "[tls]", "[detection]\npipeline = \"pipeline.toml\"\n\n[tls]");
    };
    let site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", nodes], configure).await, &["eu"]).await;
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
    (site, source, collector)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_replaced_delivers_its_buffers_first() {
    let (mut site, source, collector) = with_buffered_events("1").await;
    site.join("eu-2", " --replaces eu-1");
    edit(&site.bed.path("nodes/eu-2/pipeline.toml"), &source, &free_addresses().api.to_string());
    site.bed.restart("eu-2").await;
    site.ask_at("eu-2");
    site.waits_for("the events for soc on eu-1 (500 are not delivered)").await;
    until("the source closes", async || TcpStream::connect(&source).await.err()).await;
    done(&site.run("cluster cancel --yes"));
    until("the source opens again", async || TcpStream::connect(&source).await.ok()).await;
    done(&site.run("cluster remove-node eu-1 --yes --no-wait"));
    let bodies = Arc::default();
    tokio::spawn(collect(TcpListener::bind(&collector).await.unwrap(), Arc::clone(&bodies)));
    site.finish();
    assert!((0..500).all(|number| bodies.lock().unwrap().contains(&format!("event {number}."))));
}

#[tokio::test]
async fn a_removal_counts_abandoned_buffers_and_goes_on_without_a_node_that_dies() {
    let (mut site, ..) = with_buffered_events("3").await;
    site.bed.stop("eu-1").await;
    edit(&site.bed.path("nodes/eu-1/pipeline.toml"), "buffer =", "# buffer =");
    site.bed.restart("eu-1").await;
    site.ask_at("eu-2");
    done(&site.run("cluster remove-node eu-1 --fewer-copies --yes --no-wait"));
    site.waits_for("the events for soc on eu-1 (500 are not delivered)").await;
    site.bed.kill("eu-1");
    site.waits_for("--dead").await;
    done(&site.run("cluster remove-node eu-1 --dead --yes --no-wait"));
    site.finish();
}
