//! `holdfast drill` against real processes.

use crate::bed::{Bed, program, said, until};
use crate::client::Client;
use crate::people;
use serde_json::json;
use std::path::Path;
use std::process::Output;

const ACCESS: &str = "/v1/bia/drills/access";
const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

/// Runs a plan whose healing leaves the file `NODE.heal`. The asset allows a minute, so a busy machine passes too.
fn drill(bed: &Bed, admin: &Client, inject: &[&str]) -> impl Future<Output = Output> + use<> {
    let name = &bed.cluster.name;
    let inject = json!([inject]);
    let heal = json!([["touch", bed.path("{node}.heal")]]);
    let plan = format!(
        "cluster = '{name}'\nload = {{ rate = 20, baseline = '2s', clean = '1s' }}\n[[drill]]\nname = 'kill'\n\
         disruption = 'process_kill'\nasset = 'reports'\nregion = 'eu'\nlimit = '30s'\ninject = {inject}\nheal = {heal}"
    );
    std::fs::write(bed.path("plan.toml"), plan).unwrap();
    let mut command = tokio::process::Command::new(program());
    command.args(["drill", &bed.path("plan.toml"), "--out", &bed.path("reports"), "--ca", &bed.path("ca.pem")]);
    command.args(["--api", admin.base(), "--token", admin.token.as_deref().unwrap()]).kill_on_drop(true);
    async move { command.output().await.unwrap() }
}

/// Returns the node for which the drill ran its healing command, and removes the marker file.
fn healed(bed: &Bed) -> Option<&'static str> {
    NODES.into_iter().find(|node| std::fs::remove_file(bed.path(&format!("{node}.heal"))).is_ok())
}

#[tokio::test]
async fn a_killed_leader_is_measured_and_every_fault_is_healed() {
    let mut bed = Bed::start("eu", "3").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let text = std::fs::read_to_string("../cluster/bia.toml").unwrap();
    admin.put("/v1/bia", json!({"text": text})).await.is(200);

    let failed = drill(&bed, &admin, &["false"]).await;
    assert!(!failed.status.success() && said(&failed).contains("the fault was not injected"), "{}", said(&failed));
    assert!(healed(&bed).is_some(), "a failed injection is healed too");

    for node in NODES {
        std::fs::write(bed.path(&format!("{node}.pid")), bed.process_id(node).to_string()).unwrap();
    }
    let running = drill(&bed, &admin, &["sh", "-c", "kill -KILL $(cat \"$0\")", &bed.path("{node}.pid")]);
    // The test starts the node itself, so that it ends with the test.
    let (output, ()) = tokio::join!(running, async {
        let node = until("the healing", async || healed(&bed)).await;
        bed.kill(node);
        bed.restart(node).await;
    });
    assert!(output.status.success(), "{}", said(&output));

    let stored = admin.get("/v1/bia/drills").await.is(200).json();
    let view = &stored["drills"][0];
    let report = &stored["drills"][0]["report"];
    assert_eq!((&view["is_met"], &report["runs"], &report["lost_writes"]), (&json!(true), &json!(1), &json!(0)));
    assert!(report["rto_ms"].as_u64().unwrap() > 0, "{stored}");
    assert_eq!(std::fs::read_dir(bed.path("reports")).unwrap().count(), 3);
    let program = json!({"name": "other", "tenant": "holdfast-drills", "grants": [{"role": "soc"}]});
    admin.post("/v1/programs", program).await.is(403);
    bed.assert_no_panic();
}

#[tokio::test]
async fn production_is_refused_by_the_command_and_by_the_node() {
    let arguments = ["--regions", "eu", "--nodes", "1", "--environment", "production"];
    let bed = Bed::start_with(&arguments).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let output = drill(&bed, &admin, &["touch", &bed.path("injected")]).await;
    assert!(!output.status.success() && said(&output).contains("is a production cluster"), "{}", said(&output));
    assert!(!Path::new(&bed.path("injected")).exists());
    admin.ask(reqwest::Method::POST, ACCESS).send().await.is(403);
}

#[tokio::test]
async fn a_tenant_that_only_has_the_name_is_not_used() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "holdfast-drills"})).await.is(201);
    admin.ask(reqwest::Method::POST, ACCESS).send().await.is(409);
}
