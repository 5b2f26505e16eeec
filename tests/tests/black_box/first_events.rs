//! The alerts for Prometheus, with the series that a new node really has.

use crate::harness::{TestCluster, output_text, wait_until};
use std::fs;
use std::process::Command;

#[tokio::test]
async fn prometheus_alerts_fire_on_first_failure_after_node_start() {
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], |cluster| {
        let pipeline = cluster.path("pipeline.toml");
        fs::write(&pipeline, "[sinks.desk]\ntype = 'directory'\ninputs = ['alerts']\nfolder = 'desk'\n").unwrap();
        let text = fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        fs::write(cluster.config_path("eu-1"), format!("{text}\n[detection]\npipeline = '{pipeline}'\n")).unwrap();
    });
    let cluster = cluster.await;
    let scraped = wait_until("the series of the sink's task", async || {
        cluster.http_get("eu-1", "/metrics").await.map(|(_, text)| text).filter(|text| text.contains("\"sink/desk\""))
    });
    fs::write(cluster.path("scraped"), scraped.await).unwrap();
    let mut check = Command::new("tests/black_box/first_events.py");
    let output = check.args(["../deploy/alerts.yml", &cluster.path("scraped")]).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
}
