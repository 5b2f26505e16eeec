//! Retention: expired data is purged unless a legal hold keeps it. A follower that missed expired changes gets an
//! error, and a region gets a snapshot.

use crate::backups::{back_up, backed_up, done, fails};
use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant};
use crate::restores::{destroy, restore};
use reqwest::Method;
use serde_json::{Value, json};

const TABLES: &str = "/v1/tenants/acme/tables";

pub async fn retain(admin: &Client, changes: Value) -> Value {
    admin.ask(Method::PATCH, "/v1/retention").json(&changes).send().await.is(200).json()
}

/// Requests the changes of `notes` since `position`.
async fn follow(client: &Client, position: &str) -> crate::client::Answer {
    client.ask(Method::GET, &format!("{TABLES}/notes/changes?wait=0")).header("holdfast-session", position).send().await
}

async fn notes(runs: &Client) {
    let table = json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]});
    runs.post(TABLES, table).await.is(201);
}

#[tokio::test]
async fn what_is_over_leaves_and_a_legal_hold_keeps_it() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    notes(&runs).await;
    agent.get("/v1/retention").await.problem(403, "forbidden");
    let wrong = json!({"logs": {"changes": 0, "audit": 1}, "tables": [{"tenant": "acme", "table": "x", "days": 1}]});
    let told = admin.ask(Method::PATCH, "/v1/retention").json(&wrong).send().await.problem(422, "invalid").json();
    assert_eq!(told["violations"].as_array().map(Vec::len), Some(3), "{told:#}");
    retain(&admin, json!({"logs": {"changes": 1, "dropped-tables": 1}, "holds": [{"tenant": "acme", "reason": "7"}]}))
        .await;

    let at = |key: &str| format!("{TABLES}/notes/records/{key}");
    let position = agent.put(&at("a"), json!({"fields": {"text": "first"}})).await.is(201);
    let position = position.header("holdfast-session").to_owned();
    agent.put(&at("b"), json!({"fields": {"text": "second"}})).await.is(201);
    runs.ask(Method::DELETE, &format!("{TABLES}/notes")).send().await.is(204);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    runs.post(&format!("{TABLES}/notes/restore"), json!({})).await.problem(404, "not-found");
    let auditor = people::person(&runs, "otto", "acme", json!([{"role": "auditor"}])).await;
    let entries = async || {
        let entries = auditor.get("/v1/audit/entries?limit=500").await.is(200).json();
        let entries = entries["entries"].as_array().expect("there is a list");
        entries.iter().filter(|entry| entry["event"]["action"] == "record.expire").count()
    };
    assert_eq!(entries().await, 0, "the tenant is under a legal hold");

    let held = retain(&admin, json!({"holds": [{"tenant": "acme"}]})).await;
    assert_eq!(held["holds"], json!([]));
    until("the records of the dropped table are deleted", async || (entries().await == 1).then_some(())).await;
    notes(&runs).await;
    until("changes expire", async || (follow(&agent, &position).await.kind() == "changes-gone").then_some(())).await;
    let now = agent.put(&at("a"), json!({"fields": {"text": "third"}})).await.is(201);
    follow(&agent, now.header("holdfast-session")).await.is(200);

    // Each of these requests is an entry of the audit log.
    for _ in 0..300 {
        admin.get("/v1/retention").await.is(200);
    }
    retain(&admin, json!({"logs": {"audit-log": 1}})).await;
    until("old entries of the audit log are purged", async || {
        let logs = admin.get("/v1/audit/logs").await.is(200).json();
        let mut logs = logs["logs"].as_array().expect("there is a list").iter();
        logs.any(|log| log["first"].as_u64() >= Some(256)).then_some(())
    })
    .await;
    let authority = bed.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let verified = holdfast(&["audit", "verify", "--api", admin.base(), "--ca", &authority, "--token", &token]);
    assert!(verified.status.success() && said(&verified).contains("have expired"), "{}", said(&verified));
    bed.assert_no_panic();
}

#[tokio::test]
async fn a_region_that_was_away_too_long_gets_a_snapshot() {
    let mut bed = backed_up("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    notes(&runs).await;
    retain(&admin, json!({"logs": {"changes": 1, "missing-changes": 2, "deletions": 1}})).await;
    let there = bed.client("us-1").with(agent.token.as_deref().unwrap());
    let at = |key: &str| format!("{TABLES}/notes/records/{key}");
    let text = |text: &str| json!({"fields": {"text": text}});
    agent.put(&at("old"), text("first")).await.is(201);
    agent.put(&at("gone"), text("first")).await.is(201);
    until("the other region has it", async || (there.get(&at("gone")).await.status == 200).then_some(())).await;

    let elsewhere = bed.client("us-1").with(admin.token.as_deref().unwrap());
    back_up(&bed, &elsewhere);
    bed.stop("us-1").await;
    let missed = agent.put(&at("missed"), text("meanwhile")).await.is(201).header("holdfast-session").to_owned();
    for number in 0..50 {
        agent.put(&at(&format!("n{number}")), text("meanwhile")).await.is(201);
    }
    agent.ask(Method::DELETE, &at("gone")).header("if-match", "*").send().await.is(204);
    until("changes expire", async || (follow(&agent, &missed).await.kind() == "changes-gone").then_some(())).await;
    bed.restart("us-1").await;
    until("the other region has the missed writes", async || (there.get(&at("n49")).await.status == 200).then_some(()))
        .await;
    until("the deletion came too", async || (there.get(&at("gone")).await.status == 404).then_some(())).await;
    there.put(&at("new"), text("later")).await.is(201);
    until("replication continues", async || (agent.get(&at("new")).await.status == 200).then_some(())).await;
    assert_eq!(there.get(&at("old")).await.is(200).json()["fields"]["text"], "first");
    let hashes =
        async |client: &Client| client.get("/v1/cluster/convergence").await.is(200).json()["partitions"].clone();
    until("the regions are equal", async || (hashes(&admin).await == hashes(&elsewhere).await).then_some(())).await;

    back_up(&bed, &elsewhere);
    let listed = done(&holdfast(&["backups", "list", "--config", &bed.config("us-1"), "--json"]));
    let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
    let after_gap = listed.iter().skip(1).find(|backup| backup["continues"] == false).unwrap();
    let in_gap = model::Value::Time(after_gap["moment_ms"].as_i64().unwrap() - 1).to_text_json();
    destroy(&mut bed, "us-1");
    let options = ["--at", in_gap.as_str().unwrap(), "--accept-gap"];
    fails(&restore(&bed, "us-1", &options[..2]), "choose a time up to");
    assert!(done(&restore(&bed, "us-1", &options)).contains("have a gap"));
    bed.assert_no_panic();
}
