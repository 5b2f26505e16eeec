//! The queries of the Grafana dashboard, against a Prometheus that scrapes running nodes.

use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use regex::Regex;
use serde_json::{Value, json};
use std::fs::File;
use std::process::{Child, Command};

const DASHBOARD: &str = include_str!("../../../deploy/dashboard.json");

/// The metrics that have no series in a cluster of a few seconds without backups, buckets, conflicts and incidents.
const IDLE_METRICS: [&str; 5] = [
    "holdfast_recordings",
    "holdfast_backup_seconds",
    "holdfast_conflicts_total",
    "holdfast_incidents",
    "holdfast_measures",
];

struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts Prometheus with the configuration of `holdfast init`, at a shorter interval.
fn start_prometheus(cluster: &TestCluster) -> Prometheus {
    let config = cluster.path("prometheus.yml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.replace("scrape_interval: 15s", "scrape_interval: 500ms")).unwrap();
    let mut command = Command::new("prometheus");
    command.args(["--config.file", &config, "--storage.tsdb.path", &cluster.path("prometheus")]);
    command.args(["--web.listen-address", "127.0.0.1:0"]).stderr(File::create(cluster.path("prometheus.log")).unwrap());
    Prometheus(command.spawn().expect("prometheus is installed, as by ./dev test"))
}

/// Returns the queries of all panels, with values for Grafana's variables.
fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries = targets.map(|target| target["expr"].as_str().unwrap());
    queries.map(|query| query.replace("$__rate_interval", "1m").replace("$region", "(eu|us)")).collect()
}

#[tokio::test]
async fn every_dashboard_query_runs_in_prometheus() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let _prometheus = start_prometheus(&cluster);
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let agent = TestTenant::create(&admin, "acme").await.agent;
    agent.put(&record_path("acme", "k"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    let listening = Regex::new(r#""Listening on" address=(\S+)\n"#).unwrap();
    let address = wait_until("Prometheus is ready", async || {
        let log = std::fs::read_to_string(cluster.path("prometheus.log")).ok()?;
        Some(listening.captures(&log).filter(|_| log.contains("Server is ready"))?[1].to_owned())
    })
    .await;

    let metrics_source = std::fs::read_to_string("../crates/replica/src/telemetry/metrics.rs").unwrap();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let metric = Regex::new(r"holdfast_\w+").unwrap();
    let queries = dashboard_queries();
    assert!(queries.len() > 20, "{queries:?}");
    for query in &queries {
        for name in metric.find_iter(query).map(|name| name.as_str().trim_end_matches("_bucket")) {
            assert!(metrics_source.contains(&format!("\"{name}\"")), "there is no {name}");
        }
        let url = reqwest::Url::parse_with_params(&format!("http://{address}/api/v1/query"), [("query", query)]);
        let url = url.unwrap();
        let may_be_empty = IDLE_METRICS.iter().any(|name| query.contains(name));
        wait_until(&format!("{query} has data"), async || {
            let response: Value = http.get(url.clone()).send().await.unwrap().json().await.unwrap();
            assert_eq!(response["status"], "success", "{query}: {response}");
            (may_be_empty || !response["data"]["result"].as_array().unwrap().is_empty()).then_some(())
        })
        .await;
    }
}
