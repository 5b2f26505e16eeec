//! The rules of the data inventory that need real processes: budgets across nodes, and the erasure of dead letters.

use crate::backups::{done, run};
use crate::bed::{Bed, until};
use crate::people::record;
use crate::settings::append;
use crate::site::Site;
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn the_nodes_of_a_region_share_a_budget() {
    let site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    site.owner.put(&record("acme", "c-1"), json!({"fields": {"name": "Ann"}})).await.is(201);
    for entry in [
        "categories contacts *=contact",
        "application app purpose=work",
        "budget app records=4",
        "agreement dpa --expires 2999-12-31 purposes=work categories=contact regions=eu",
    ] {
        done(&run(&site.bed, &site.owner, &format!("registers put {entry}").split(' ').collect::<Vec<_>>()));
    }
    done(&site.run("registers put safeguard budgets"));
    // The control plane has no later change, so a node that knows this account knows the safeguard.
    let marker = site
        .owner
        .post(
            "/v1/programs",
            json!({"name": "marker", "tenant": "acme", "grants": [{"role": "reader", "tables": {"contacts": null}}]}),
        )
        .await;
    let marker = marker.is(201).json()["secret"].as_str().unwrap().to_owned();
    let mut statuses = Vec::new();
    for node in ["eu-1", "eu-2", "eu-3"].repeat(2) {
        let known = async || (site.bed.client(node).with(&marker).get("/v1/me").await.status == 200).then_some(());
        until("the node knows the safeguard", known).await;
        statuses.push(site.app(node).get(&record("acme", "c-1")).await.status.as_u16());
    }
    assert_eq!(statuses, [200, 200, 200, 200, 403, 403]);
}

#[tokio::test]
async fn the_dead_letters_of_an_erased_tenant_go_with_it() {
    let source = |name| format!("[sources.{name}]\ntype = \"file\"\npaths = [\"{name}.log\"]\nformat = \"ndjson\"\n");
    let topology = format!(
        "{}tenant = \"acme\"\n{}[transforms.fields]\ntype = \"parse\"\ninputs = [\"hers\", \"ours\"]\n\
         format = \"json\"\n[sinks.detector]\ninputs = [\"fields\"]\n",
        source("hers"),
        source("ours")
    );
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], |bed| {
        std::fs::write(bed.path("pipeline.toml"), &topology).unwrap();
        append(&bed.config("eu-1"), &format!("\n[detection]\npipeline = \"{}\"\n", bed.path("pipeline.toml")));
    });
    let site = Site::on(bed.await, &["eu"]).await;
    for name in ["hers.log", "ours.log"] {
        std::fs::write(site.bed.path(name), "no object\n").unwrap();
    }
    let letters = async |count: u64| {
        Some(site.admin.get("/v1/pipeline/dead-letters").await.is(200).json()).filter(|list| list["total"] == count)
    };
    until("both lines are dead letters", async || letters(2).await).await;
    site.admin.patch("/v1/retention", json!({"logs": {"deleted-tenants": 1}})).await.is(200);
    site.admin.ask(Method::DELETE, "/v1/tenants/acme").send().await.is(202);
    let left = until("one has expired", async || letters(1).await).await;
    assert_eq!((&left["letters"][0]["tenant"], &left["unreadable"]), (&json!(null), &json!(0)));
}
