//! Faults that `holdfast status` and its metrics must report.

use crate::backups::expect_success;
use crate::fixture::{Fixture, replace_in_file};
use crate::growth::operator::{free_addresses, json_items};
use crate::harness::{TestCluster, holdfast, wait_until};
use crate::settings::append_to_file;
use serde_json::Value;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};

impl Fixture {
    /// Waits for a finding whose line, `LEVEL AREA PLACES: TEXT`, has all these parts.
    async fn wait_for_finding(&self, fragments: &[&str]) {
        let mut last = Vec::new();
        wait_until(&format!("{fragments:?}"), async || {
            let report = self.admin.get("/v1/status").await.json();
            let line = |finding: &Value| {
                let places = Vec::from_iter(json_items(&finding["places"]).iter().map(|place| place.as_str().unwrap()));
                let [level, area, text] = ["level", "area", "text"].map(|name| finding[name].as_str().unwrap());
                format!("{level} {area} {}: {text}", places.join(" "))
            };
            let lines = Vec::from_iter(report["findings"].as_array()?.iter().map(line));
            lines.iter().filter(|line| !last.contains(*line)).for_each(|line| eprintln!("{line}"));
            last = lines;
            last.iter().any(|line| fragments.iter().all(|fragment| line.contains(fragment))).then_some(())
        })
        .await;
    }

    /// Waits until one of these nodes has a line in its metrics.
    async fn wait_for_metric(&self, nodes: &[&str], line: &str) {
        wait_until(line, async || {
            for node in nodes {
                if self.cluster.http_get(node, "/metrics").await?.1.lines().any(|metric| metric == line) {
                    return Some(());
                }
            }
            None
        })
        .await;
    }
}

/// Starts a collector that responds to every request with 503.
fn start_overloaded_collector() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
    address
}

#[tokio::test]
async fn status_reports_pipeline_faults_across_restart() {
    let addresses = free_addresses();
    let collector = start_overloaded_collector();
    let source_address = addresses.api;
    let misconfigured_address = addresses.metrics;
    let topology = format!(
        "[sources.posted]\ntype = 'http'\naddress = '{source_address}'\n\
         [sources.lost]\ntype = 'http'\naddress = '{misconfigured_address}'\ntenant = 'acme-typo'\n\
         [sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\nurl = 'http://{collector}/v1/logs'\n\
         buffer = {{ max_bytes = 16777216, when_full = 'drop_newest' }}\n"
    );
    let with_pipeline = |cluster: &TestCluster| {
        append_to_file(&cluster.path("nodes/eu-1/pipeline.toml"), &topology);
        append_to_file(&cluster.config_path("eu-1"), "\n[detection]\npipeline = 'pipeline.toml'\n");
    };
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], with_pipeline).await;
    let mut fixture = Fixture::new(cluster, &["eu"]).await;
    fixture.wait_for_finding(&["ok pipeline eu-1"]).await;

    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let events = format!("{{\"message\": \"{}\"}}\n", "x".repeat(20_000)).repeat(50);
    for address in std::iter::repeat_n(&source_address, 28).chain([&misconfigured_address]) {
        let request = http.post(format!("http://{address}/v1/events")).header("content-type", "application/x-ndjson");
        request.body(events.clone()).send().await.unwrap().error_for_status().unwrap();
    }
    fixture.wait_for_finding(&["pipeline eu-1: the sink soc accepts nothing"]).await;
    fixture.wait_for_finding(&["warning pipeline eu-1: the full buffer of soc has dropped"]).await;
    fixture.wait_for_finding(&["warning pipeline eu-1: 50 events are dead letters"]).await;

    fixture.cluster.kill("eu-1");
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_finding(&["pipeline eu-1: the sink soc accepts nothing"]).await;
    fixture.wait_for_finding(&["warning pipeline eu-1: 50 events are dead letters"]).await;
    fixture.wait_for_metric(&["eu-1"], "holdfast_status{area=\"pipeline\",place=\"eu-1\"} 1").await;
    fixture.wait_for_metric(&["eu-1"], "holdfast_status{area=\"backups\",place=\"eu\"} 1").await;
    fixture.wait_for_metric(&["eu-1"], "holdfast_status_checked 1").await;
}

#[tokio::test]
async fn status_reports_vanished_files_and_lost_redundancy() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    fixture.write_sample("eu-1", "call").await;
    let wait_for_copies = async |fixture: &Fixture| {
        let has_file = |node: &&str| fixture.recording_files(node).len() == 1;
        wait_until("all have the file", async || ["eu-1", "eu-2", "eu-3"].iter().all(has_file).then_some(())).await;
    };
    wait_for_copies(&fixture).await;
    fixture.wait_for_finding(&["ok files eu-1 eu-2 eu-3"]).await;
    fixture.wait_for_finding(&["ok copies eu:", "can lose a node"]).await;

    for node in ["eu-2", "eu-3"] {
        fs::remove_dir_all(fixture.recording_files(node)[0].parent().unwrap()).unwrap();
    }
    fixture.wait_for_finding(&["warning files", "eu-2", "vanished"]).await;
    wait_for_copies(&fixture).await;

    // The next leader checks at once.
    let status = fixture.admin.get("/v1/cluster/status").await.json();
    let leader = status["groups"][0]["leader"].as_str().unwrap();
    let others = Vec::from_iter(["eu-1", "eu-2", "eu-3"].into_iter().filter(|node| *node != leader));
    fixture.use_admin_node(others[0]);
    fixture.cluster.kill(leader);
    fixture.wait_for_finding(&["warning copies eu: the region stops if it loses another node"]).await;
    fixture.wait_for_metric(&others, &format!("holdfast_status{{area=\"nodes\",place=\"{leader}\"}} 3")).await;
    fixture.cluster.restart(leader).await;
    fixture.wait_for_finding(&["ok copies eu:"]).await;
}

#[tokio::test]
async fn two_node_region_restarts_after_nodes_swap_addresses() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "2").await, &["eu"]).await;
    fixture.wait_for_finding(&["warning copies eu: the region stops if it loses another node"]).await;
    expect_success(&fixture.run("cluster adopt --yes"));
    fixture.wait_for_topology_change();
    let nodes = ["eu-1", "eu-2"];
    for node in nodes {
        let stored = fixture.cluster.path(&format!("nodes/{node}/data/topology"));
        wait_until("the topology is stored", async || fs::exists(&stored).unwrap().then_some(())).await;
    }
    nodes.iter().for_each(|node| fixture.cluster.kill(node));
    let [first, second] = &mut fixture.cluster.description.regions[0].nodes[..] else { panic!("there are two nodes") };
    std::mem::swap(&mut first.link, &mut second.link);
    std::mem::swap(&mut first.api, &mut second.api);
    std::mem::swap(&mut first.metrics, &mut second.metrics);
    let links = [first.link.to_string(), second.link.to_string()];
    fs::write(fixture.cluster.path("cluster.toml"), fixture.cluster.description.to_toml()).unwrap();
    nodes.iter().for_each(|node| fixture.cluster.spawn(node, &[]));
    for node in nodes {
        fixture.cluster.wait_ready(node).await;
    }
    wait_until("the topology has the new addresses", async || {
        let topology = fixture.admin.get("/v1/topology").await.json();
        let stored_links =
            topology["regions"][0]["nodes"].as_array()?.iter().map(|node| node["link"].as_str().unwrap());
        stored_links.eq(&links).then_some(())
    })
    .await;
}

#[tokio::test]
async fn status_reports_address_missing_from_certificate() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "1").await, &["eu"]).await;
    let config = fixture.cluster.config_path("eu-1");
    let warning = "the api certificate does not name 127.0.0.2";
    let check = || expect_success(&holdfast(&["check-config", "--config", &config]));
    assert!(!check().contains("does not name"));
    fixture.cluster.kill("eu-1");
    let api = fixture.cluster.description.regions[0].nodes[0].api.clone();
    replace_in_file(&fixture.cluster.path("cluster.toml"), &api.to_string(), &format!("127.0.0.2:{}", api.port));
    // The test's client goes on using the name that the certificate has.
    append_to_file(&config, &format!("\n[listen]\napi = '{api}'\n"));
    assert!(check().contains(warning), "{}", check());
    fixture.cluster.restart("eu-1").await;
    fixture.wait_for_finding(&["warning certificates eu-1", warning]).await;

    expect_success(&fixture.run("cluster adopt --yes"));
    fixture.wait_for_topology_change();
    expect_success(&fixture.run(&format!("cluster sign --ca-key {}", fixture.cluster.path("ca.key"))));
    fixture.wait_for_finding(&["ok certificates eu-1"]).await;
    assert!(!check().contains("does not name"));
}
