//! Faults that `holdfast status` and its metrics must report.

use crate::backups::done;
use crate::bed::{Bed, holdfast, until};
use crate::growth::operator::{free_addresses, items};
use crate::settings::append;
use crate::site::{Site, edit};
use serde_json::Value;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};

impl Site {
    /// Waits for a finding whose line, `LEVEL AREA PLACES: TEXT`, has all these parts.
    async fn finds(&self, parts: &[&str]) {
        let mut last = Vec::new();
        until(&format!("{parts:?}"), async || {
            let report = self.admin.get("/v1/status").await.json();
            let line = |one: &Value| {
                let places = Vec::from_iter(items(&one["places"]).iter().map(|place| place.as_str().unwrap()));
                let [level, area, text] = ["level", "area", "text"].map(|name| one[name].as_str().unwrap());
                format!("{level} {area} {}: {text}", places.join(" "))
            };
            let lines = Vec::from_iter(report["findings"].as_array()?.iter().map(line));
            lines.iter().filter(|line| !last.contains(*line)).for_each(|line| eprintln!("{line}"));
            last = lines;
            last.iter().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
        })
        .await;
    }

    /// Waits until one of these nodes has a line in its metrics.
    async fn exports(&self, nodes: &[&str], line: &str) {
        until(line, async || {
            for node in nodes {
                if self.bed.plain(node, "/metrics").await?.1.lines().any(|one| one == line) {
                    return Some(());
                }
            }
            None
        })
        .await;
    }
}

/// Starts a collector that responds to every request with 503.
fn overloaded_collector() -> SocketAddr {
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
async fn a_pipeline_that_holds_drops_and_puts_aside_events_is_not_well_even_after_a_restart() {
    let free = free_addresses();
    let collector = overloaded_collector();
    let posted = free.api;
    let lost = free.metrics;
    let topology = format!(
        "[sources.posted]\ntype = 'http'\naddress = '{posted}'\n\
         [sources.lost]\ntype = 'http'\naddress = '{lost}'\ntenant = 'acme-typo'\n\
         [sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\nurl = 'http://{collector}/v1/logs'\n\
         buffer = {{ max_bytes = 16777216, when_full = 'drop_newest' }}\n"
    );
    let with_pipeline = |bed: &Bed| {
        append(&bed.path("nodes/eu-1/pipeline.toml"), &topology);
        append(&bed.config("eu-1"), "\n[detection]\npipeline = 'pipeline.toml'\n");
    };
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], with_pipeline).await;
    let mut site = Site::on(bed, &["eu"]).await;
    site.finds(&["ok pipeline eu-1"]).await;

    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let events = format!("{{\"message\": \"{}\"}}\n", "x".repeat(20_000)).repeat(50);
    for address in std::iter::repeat_n(&posted, 28).chain([&lost]) {
        let request = http.post(format!("http://{address}/v1/events")).header("content-type", "application/x-ndjson");
        request.body(events.clone()).send().await.unwrap().error_for_status().unwrap();
    }
    site.finds(&["pipeline eu-1: the sink soc accepts nothing"]).await;
    site.finds(&["warning pipeline eu-1: the full buffer of soc has dropped"]).await;
    site.finds(&["warning pipeline eu-1: 50 events are dead letters"]).await;

    site.bed.kill("eu-1");
    site.bed.restart("eu-1").await;
    site.finds(&["pipeline eu-1: the sink soc accepts nothing"]).await;
    site.finds(&["warning pipeline eu-1: 50 events are dead letters"]).await;
    site.exports(&["eu-1"], "holdfast_status{area=\"pipeline\",place=\"eu-1\"} 1").await;
    site.exports(&["eu-1"], "holdfast_status{area=\"backups\",place=\"eu\"} 1").await;
    site.exports(&["eu-1"], "holdfast_status_checked 1").await;
}

#[tokio::test]
async fn vanished_recordings_are_reported_and_fetched_again_and_so_is_a_region_without_a_spare_node() {
    let mut site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    site.write("eu-1", "call").await;
    let have_it = async |site: &Site| {
        let has_file = |node: &&str| site.recordings(node).len() == 1;
        until("all have the file", async || ["eu-1", "eu-2", "eu-3"].iter().all(has_file).then_some(())).await;
    };
    have_it(&site).await;
    site.finds(&["ok files eu-1 eu-2 eu-3"]).await;
    site.finds(&["ok copies eu:", "can lose a node"]).await;

    for node in ["eu-2", "eu-3"] {
        fs::remove_dir_all(site.recordings(node)[0].parent().unwrap()).unwrap();
    }
    site.finds(&["warning files", "eu-2", "vanished"]).await;
    have_it(&site).await;

    // The next leader checks at once.
    let status = site.admin.get("/v1/cluster/status").await.json();
    let leader = status["groups"][0]["leader"].as_str().unwrap();
    let others = Vec::from_iter(["eu-1", "eu-2", "eu-3"].into_iter().filter(|node| *node != leader));
    site.ask_at(others[0]);
    site.bed.kill(leader);
    site.finds(&["warning copies eu: the region stops if it loses another node"]).await;
    site.exports(&others, &format!("holdfast_status{{area=\"nodes\",place=\"{leader}\"}} 3")).await;
    site.bed.restart(leader).await;
    site.finds(&["ok copies eu:"]).await;
}

#[tokio::test]
async fn two_nodes_cannot_lose_one_and_can_exchange_their_addresses() {
    let mut site = Site::on(Bed::start("eu", "2").await, &["eu"]).await;
    site.finds(&["warning copies eu: the region stops if it loses another node"]).await;
    done(&site.run("cluster adopt --yes"));
    site.finish();
    let nodes = ["eu-1", "eu-2"];
    for node in nodes {
        let stored = site.bed.path(&format!("nodes/{node}/data/topology"));
        until("the topology is stored", async || fs::exists(&stored).unwrap().then_some(())).await;
    }
    nodes.iter().for_each(|node| site.bed.kill(node));
    let [one, other] = &mut site.bed.cluster.regions[0].nodes[..] else { panic!("there are two nodes") };
    std::mem::swap(&mut one.link, &mut other.link);
    std::mem::swap(&mut one.api, &mut other.api);
    std::mem::swap(&mut one.metrics, &mut other.metrics);
    let links = [one.link.to_string(), other.link.to_string()];
    fs::write(site.bed.path("cluster.toml"), site.bed.cluster.to_toml()).unwrap();
    nodes.iter().for_each(|node| site.bed.spawn(node, &[]));
    for node in nodes {
        site.bed.ready(node).await;
    }
    until("the topology has the new addresses", async || {
        let topology = site.admin.get("/v1/topology").await.json();
        let known = topology["regions"][0]["nodes"].as_array()?.iter().map(|node| node["link"].as_str().unwrap());
        known.eq(&links).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_address_that_the_certificate_lacks_is_reported_until_its_advice_is_followed() {
    let mut site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    let config = site.bed.config("eu-1");
    let lacking = "the api certificate does not name 127.0.0.2";
    let check = || done(&holdfast(&["check-config", "--config", &config]));
    assert!(!check().contains("does not name"));
    site.bed.kill("eu-1");
    let api = site.bed.cluster.regions[0].nodes[0].api.clone();
    edit(&site.bed.path("cluster.toml"), &api.to_string(), &format!("127.0.0.2:{}", api.port));
    // The test's client goes on using the name that the certificate has.
    append(&config, &format!("\n[listen]\napi = '{api}'\n"));
    assert!(check().contains(lacking), "{}", check());
    site.bed.restart("eu-1").await;
    site.finds(&["warning certificates eu-1", lacking]).await;

    done(&site.run("cluster adopt --yes"));
    site.finish();
    done(&site.run(&format!("cluster sign --ca-key {}", site.bed.path("ca.key"))));
    site.finds(&["ok certificates eu-1"]).await;
    assert!(!check().contains("does not name"));
}
