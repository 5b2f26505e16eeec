//! Documented interfaces: the OpenAPI document, the metrics, health and readiness.

use crate::harness::TestCluster;
use crate::people::{self, TestTenant, record_path};
use serde_json::json;
use std::io::Write as _;
use std::process::{Command, Stdio};

#[tokio::test]
async fn served_openapi_matches_committed_file() {
    let cluster = TestCluster::start("eu", "1").await;
    let committed = include_str!("../../../crates/api/openapi.json");
    let committed: serde_json::Value = serde_json::from_str(committed).unwrap();
    let served = cluster.client("eu-1").get("/v1/openapi.json").await.assert_status(200);
    assert_eq!(served.json(), committed);
    assert!(committed["openapi"].as_str().unwrap().starts_with("3.1"));
}

#[tokio::test]
async fn promtool_accepts_output_of_metrics_endpoint() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let tenant = TestTenant::create(&admin, "acme").await;
    tenant.agent.put(&record_path("acme", "k"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    tenant.agent.get("/v1/nowhere/at/all").await.assert_problem(404, "not-found");
    admin.get("/v1/cluster/status").await.assert_status(200);
    for node in ["eu-1", "us-1"] {
        let (_, text) = cluster.http_get(node, "/metrics").await.unwrap();
        assert!(text.contains("holdfast_commands_total"), "{text}");
        assert!(!text.contains("nowhere"), "a path became a label");
        let promtool = Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut promtool = promtool.expect("promtool of the package prometheus is installed, as by ./dev test");
        promtool.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        let output = promtool.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", crate::harness::output_text(&output));
    }
}

#[tokio::test]
async fn health_and_readiness_endpoints_need_no_login() {
    let mut cluster = TestCluster::start("eu", "3").await;
    let client = cluster.client("eu-1");
    for path in ["/healthz", "/readyz"] {
        let health = client.get(path).await.assert_status(200).json();
        assert_eq!((health["status"].as_str(), health["node"].as_str()), (Some("ok"), Some("eu-1")));
        assert_eq!(cluster.http_get("eu-1", path).await.unwrap().0, 200);
    }
    let endpoints = client.get("/v1/endpoints").await.assert_status(200).json();
    assert_eq!(endpoints["regions"][0]["api"].as_array().map(Vec::len), Some(3));
    let admin = crate::people::login_first_admin(&cluster, &client).await;
    let acme = crate::people::TestTenant::create(&admin, "acme").await;
    let changes = "/v1/tenants/acme/tables/contacts/changes?wait=0";
    let position = acme.agent.get(changes).await.assert_status(200).header("holdfast-session").to_owned();
    // Without a majority the node is alive but not ready, and reports why.
    cluster.kill("eu-2");
    cluster.kill("eu-3");
    let health = crate::harness::wait_until("the last node is not ready", async || {
        let health = client.get("/readyz").await;
        (health.status == 503).then_some(health)
    });
    health.await.assert_problem(503, "no-quorum");
    client.get("/healthz").await.assert_status(200);
    // It cannot know that there are no changes.
    acme.agent
        .request(reqwest::Method::GET, changes)
        .header("holdfast-session", &position)
        .send()
        .await
        .assert_status(503);
}
