//! Restricted records: no route shows them, nothing but `lift` ends the restriction, and feeds report it.

use crate::fixture::{Client, DOCUMENT, RECORD, RECORDS, until};
use crate::globex::{accepted, assert_refused, send};
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const TABLES: &str = "/v1/tenants/acme/tables";
const CALLS: &str = "/v1/tenants/acme/tables/calls";
pub const SECRET: &str = "marker-of-a-person";

pub async fn ok(client: &Client, request: &str, body: Value) -> Value {
    accepted(&send(client, request, &body).await)
}

async fn step(alice: &Client, step: &str) {
    ok(alice, "POST /v1/subject-requests/t-1", json!({"step": step})).await;
}

/// Writes the records `k` and `l`, and opens the request `t-1` with the first. Returns a position before the writes.
pub async fn open_request(alice: &Client) -> String {
    ok(alice, &format!("PATCH {CALLS}"), json!({"history_days": 1, "add_indexes": [["b"]]})).await;
    alice.wait_for_indexes(CALLS).await;
    let position = alice.get(RECORDS).await.header("holdfast-session").to_owned();
    for (key, text) in [("k", SECRET), ("l", "other")] {
        ok(alice, &format!("PUT {RECORDS}/{key}"), json!({"fields": {"b": text}})).await;
    }
    ok(alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await;
    ok(alice, "POST /v1/subject-requests/t-1", json!({"step": "add", "records": {"calls": ["k"]}})).await;
    position
}

pub async fn copy_calls(alice: &Client) {
    ok(alice, &format!("POST {CALLS}/copy"), json!({"name": "before"})).await;
    until(async || alice.node.control().tenant("acme").unwrap().table("before").map(drop)).await;
}

/// Counts the read routes of a tenant that show the secret. They come from the OpenAPI document, so new ones are
/// covered.
async fn showing(alice: &Client, position: &str) -> usize {
    let mut count = 0;
    for (path, _) in DOCUMENT["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{tenant}")) {
        let path = path.replace("{tenant}", "acme").replace("{table}", "calls").replace("{key}", "k");
        let answer = alice.send("GET", &path.replace(['{', '}'], ""), &[("holdfast-session", position)], "").await;
        count += usize::from(answer.text().contains(SECRET));
    }
    let looked_up = alice.post(&format!("{CALLS}/lookup"), json!({"keys": ["k"]})).await;
    let counted = ok(alice, &format!("GET {CALLS}/count?filter=b%3D%22{SECRET}%22"), Null).await;
    count + usize::from(looked_up.text().contains(SECRET)) + usize::from(counted["count"] != 0)
}

#[tokio::test(start_paused = true)]
async fn no_route_shows_a_restricted_record() {
    let alice = Client::start("alice").await;
    let position = open_request(&alice).await;
    step(&alice, "restrict").await;
    assert_eq!(showing(&alice, &position).await, 0);
    let operations = json!({"operations": [{"op": "put", "table": "calls", "key": "k", "fields": {"b": "x"}}]});
    assert_refused(&alice.post("/v1/tenants/acme/transactions", operations).await, 403, "restricted");
    step(&alice, "lift").await;
    assert!(showing(&alice, &position).await >= 7);
}

#[tokio::test(start_paused = true)]
async fn a_restricted_record_outlasts_the_retention_period_of_its_table() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    step(&alice, "restrict").await;
    let tenant = alice.node.control().tenant("acme").unwrap().clone();
    let period = machine::control::retention::RetentionChange::Table(tenant.id, tenant.tables[0].id, Some(4_000));
    let draft = machine::draft::AuditDraft::new(audit::Action::View);
    alice
        .node
        .propose_control(&machine::control::ControlCommand::ChangeRetention { changes: vec![period], draft })
        .await
        .unwrap();
    until(async || (alice.get(&format!("{RECORDS}/l")).await.status == 404).then_some(())).await;
    let exported = ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": "export"})).await;
    assert_eq!(exported["exported"]["calls"][0]["fields"]["b"], SECRET);
    step(&alice, "lift").await;
    until(async || (alice.get(RECORD).await.status == 404).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn its_table_is_not_dropped_and_is_swapped_only_with_a_copy() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    step(&alice, "restrict").await;
    assert_refused(&send(&alice, &format!("DELETE {CALLS}"), &Null).await, 409, "restriction of t-1");
    assert_refused(&alice.json("PATCH", CALLS, &[], json!({"retire_fields": ["b"]})).await, 409, "restriction of t-1");
    alice.create_table("other").await;
    assert_refused(&alice.json("PATCH", CALLS, &[], json!({"swap_with": "other"})).await, 409, "restricted");
    copy_calls(&alice).await;
    ok(&alice, &format!("PATCH {CALLS}"), json!({"swap_with": "before"})).await;
    assert_refused(&alice.get(RECORD).await, 403, "restricted");
    step(&alice, "lift").await;
    ok(&alice, &format!("DELETE {TABLES}/before"), Null).await;
}

#[tokio::test(start_paused = true)]
async fn a_table_that_was_dropped_before_stays_restorable() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    ok(&alice, &format!("DELETE {CALLS}"), Null).await;
    step(&alice, "restrict").await;
    ok(&alice.of("carol"), "PATCH /v1/retention", json!({"logs": {"dropped-tables": 80}})).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    ok(&alice, &format!("POST {CALLS}/restore"), Null).await;
    step(&alice, "lift").await;
    assert_eq!(ok(&alice, &format!("GET {RECORD}"), Null).await["fields"]["b"], SECRET);
}

#[tokio::test(start_paused = true)]
async fn a_feed_reports_each_beginning_and_end_once_to_consumers_that_ask() {
    let alice = Client::start("alice").await;
    open_request(&alice).await;
    let limited = alice.add_user("lim", "acme", alice.limited(identity::Role::Reader, &[("calls", "a")])).await;
    let next = async |client: &Client, position: &mut String, query: &str| {
        let answer =
            client.send("GET", &format!("{CALLS}/changes?{query}"), &[("holdfast-session", position)], "").await;
        let shown = |change: &Value| json!([change["key"], change["restricted"], change["record"]["fields"]["b"]]);
        let changes: Value = accepted(&answer)["changes"].as_array().unwrap().iter().map(shown).collect();
        *position = answer.header("holdfast-session").to_owned();
        changes
    };
    let mut position = alice.get(RECORDS).await.header("holdfast-session").to_owned();
    for name in ["restrict", "lift", "restrict"] {
        let before = position.clone();
        let (told, ()) = tokio::join!(biased; next(&alice, &mut position, "restrictions=true"), step(&alice, name));
        assert_eq!(told, json!([["k", name == "restrict", (name == "lift").then_some(SECRET)]]));
        assert_eq!(next(&alice, &mut position, "wait=0&restrictions=true").await, json!([]));
        assert_eq!(next(&alice, &mut before.clone(), "wait=0").await, json!([]));
        // A filter that selected restrictions would reveal the values of their records.
        assert_eq!(next(&alice, &mut before.clone(), "wait=0&restrictions=true&filter=b%3Dother").await, told);
        assert_eq!(next(&limited, &mut before.clone(), "wait=0&restrictions=true").await, json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_region_that_does_not_know_the_restriction_is_named() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    open_request(&eu).await;
    let restrict = || eu.post("/v1/subject-requests/t-1", json!({"step": "restrict"}));
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let done = until(async || Some(restrict().await).filter(|answer| answer.status == 200)).await;
    assert_eq!(done.json()["unconfirmed_regions"], json!(["ap"]));
    network.heal_all();
    until(async || {
        Some(restrict().await).filter(|answer| answer.status == 200 && answer.json()["unconfirmed_regions"].is_null())
    })
    .await;
    assert_refused(&ap.get(RECORD).await, 403, "restricted");
}
