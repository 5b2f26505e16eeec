//! `holdfast drill` against real processes.

use crate::client::Client;
use crate::harness::{TestCluster, binary_path, output_text, wait_until};
use crate::people;
use serde_json::json;
use std::path::Path;
use std::process::Output;

const DRILL_ACCESS_PATH: &str = "/v1/bia/drills/access";
const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

/// Runs a plan whose healing leaves the file `NODE.heal`. The asset allows a minute, so a busy machine passes too.
fn run_drill(cluster: &TestCluster, admin: &Client, inject: &[&str]) -> impl Future<Output = Output> + use<> {
    let name = &cluster.description.name;
    let inject = json!([inject]);
    let heal = json!([["touch", cluster.path("{node}.heal")]]);
    let plan = format!(
        "cluster = '{name}'\nload = {{ rate = 20, baseline = '2s', clean = '1s' }}\n[[drill]]\nname = 'kill'\n\
         disruption = 'process_kill'\nasset = 'reports'\nregion = 'eu'\nlimit = '30s'\ninject = {inject}\nheal = {heal}"
    );
    std::fs::write(cluster.path("plan.toml"), plan).unwrap();
    let mut command = tokio::process::Command::new(binary_path());
    command.args([
        "drill",
        &cluster.path("plan.toml"),
        "--out",
        &cluster.path("reports"),
        "--ca",
        &cluster.path("ca.pem"),
    ]);
    command.args(["--api", admin.base_url(), "--token", admin.token.as_deref().unwrap()]).kill_on_drop(true);
    async move { command.output().await.unwrap() }
}

/// Returns the node for which the drill ran its healing command, and removes the marker file.
fn take_healed_node(cluster: &TestCluster) -> Option<&'static str> {
    NODES.into_iter().find(|node| std::fs::remove_file(cluster.path(&format!("{node}.heal"))).is_ok())
}

#[tokio::test]
async fn drill_measures_recovery_time_after_leader_is_killed() {
    let mut cluster = TestCluster::start("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let text = std::fs::read_to_string("../cluster/bia.toml").unwrap();
    admin.put("/v1/bia", json!({"text": text})).await.assert_status(200);

    let failed = run_drill(&cluster, &admin, &["false"]).await;
    assert!(
        !failed.status.success() && output_text(&failed).contains("the fault was not injected"),
        "{}",
        output_text(&failed)
    );
    assert!(take_healed_node(&cluster).is_some(), "a failed injection is healed too");

    for node in NODES {
        std::fs::write(cluster.path(&format!("{node}.pid")), cluster.process_id(node).to_string()).unwrap();
    }
    let running = run_drill(&cluster, &admin, &["sh", "-c", "kill -KILL $(cat \"$0\")", &cluster.path("{node}.pid")]);
    // The test starts the node itself, so that it ends with the test.
    let (output, ()) = tokio::join!(running, async {
        let node = wait_until("the healing", async || take_healed_node(&cluster)).await;
        cluster.kill(node);
        cluster.restart(node).await;
    });
    assert!(output.status.success(), "{}", output_text(&output));

    let stored = admin.get("/v1/bia/drills").await.assert_status(200).json();
    let view = &stored["drills"][0];
    let report = &stored["drills"][0]["report"];
    assert_eq!((&view["is_met"], &report["runs"], &report["lost_writes"]), (&json!(true), &json!(1), &json!(0)));
    assert!(report["rto_ms"].as_u64().unwrap() > 0, "{stored}");
    assert_eq!(std::fs::read_dir(cluster.path("reports")).unwrap().count(), 3);
    let service_account = json!({"name": "other", "tenant": "holdfast-drills", "grants": [{"role": "soc"}]});
    admin.post("/v1/programs", service_account).await.assert_status(403);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn drills_are_refused_in_production() {
    let arguments = ["--regions", "eu", "--nodes", "1", "--environment", "production"];
    let cluster = TestCluster::start_with(&arguments).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let output = run_drill(&cluster, &admin, &["touch", &cluster.path("injected")]).await;
    assert!(
        !output.status.success() && output_text(&output).contains("is a production cluster"),
        "{}",
        output_text(&output)
    );
    assert!(!Path::new(&cluster.path("injected")).exists());
    admin.request(reqwest::Method::POST, DRILL_ACCESS_PATH).send().await.assert_status(403);
}

#[tokio::test]
async fn drill_is_refused_if_its_tenant_name_is_already_taken() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "holdfast-drills"})).await.assert_status(201);
    admin.request(reqwest::Method::POST, DRILL_ACCESS_PATH).send().await.assert_status(409);
}
