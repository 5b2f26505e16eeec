//! The rules of the data inventory that need real processes: budgets across nodes, and the erasure of dead letters.

use crate::backups::{expect_success, run_as};
use crate::fixture::Fixture;
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use crate::settings::append_to_file;
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn record_read_quota_is_shared_by_all_nodes_of_region() {
    let fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    fixture.owner.put(&record_path("acme", "c-1"), json!({"fields": {"name": "Ann"}})).await.assert_status(201);
    for entry in [
        "categories contacts *=contact",
        "application app purpose=work",
        "budget app records=4",
        "agreement dpa --expires 2999-12-31 purposes=work categories=contact regions=eu",
    ] {
        expect_success(&run_as(
            &fixture.cluster,
            &fixture.owner,
            &format!("registers put {entry}").split(' ').collect::<Vec<_>>(),
        ));
    }
    expect_success(&fixture.run("registers put safeguard budgets"));
    // The control plane has no later change, so a node that knows this account knows the safeguard.
    let marker = fixture
        .owner
        .post(
            "/v1/programs",
            json!({"name": "marker", "tenant": "acme", "grants": [{"role": "reader", "tables": {"contacts": null}}]}),
        )
        .await;
    let marker = marker.assert_status(201).json()["secret"].as_str().unwrap().to_owned();
    let mut statuses = Vec::new();
    for node in ["eu-1", "eu-2", "eu-3"].repeat(2) {
        let knows_marker =
            async || (fixture.cluster.client(node).with_token(&marker).get("/v1/me").await.status == 200).then_some(());
        wait_until("the node knows the safeguard", knows_marker).await;
        statuses.push(fixture.app_client(node).get(&record_path("acme", "c-1")).await.status.as_u16());
    }
    assert_eq!(statuses, [200, 200, 200, 200, 403, 403]);
}

#[tokio::test]
async fn tenant_erasure_removes_its_dead_letters() {
    let source = |name| format!("[sources.{name}]\ntype = \"file\"\npaths = [\"{name}.log\"]\nformat = \"ndjson\"\n");
    let topology = format!(
        "{}tenant = \"acme\"\n{}[transforms.fields]\ntype = \"parse\"\ninputs = [\"hers\", \"ours\"]\n\
         format = \"json\"\n[sinks.detector]\ninputs = [\"fields\"]\n",
        source("hers"),
        source("ours")
    );
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], |cluster| {
        std::fs::write(cluster.path("pipeline.toml"), &topology).unwrap();
        append_to_file(
            &cluster.config_path("eu-1"),
            &format!("\n[detection]\npipeline = \"{}\"\n", cluster.path("pipeline.toml")),
        );
    });
    let fixture = Fixture::new(cluster.await, &["eu"]).await;
    for name in ["hers.log", "ours.log"] {
        std::fs::write(fixture.cluster.path(name), "no object\n").unwrap();
    }
    let letters_if_total = async |count: u64| {
        Some(fixture.admin.get("/v1/pipeline/dead-letters").await.assert_status(200).json())
            .filter(|list| list["total"] == count)
    };
    wait_until("both lines are dead letters", async || letters_if_total(2).await).await;
    fixture.admin.patch("/v1/retention", json!({"logs": {"deleted-tenants": 1}})).await.assert_status(200);
    fixture.admin.request(Method::DELETE, "/v1/tenants/acme").send().await.assert_status(202);
    let remaining = wait_until("one has expired", async || letters_if_total(1).await).await;
    assert_eq!((&remaining["letters"][0]["tenant"], &remaining["unreadable"]), (&json!(null), &json!(0)));
}
