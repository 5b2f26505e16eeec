//! Restricted records: no route shows them, nothing but `lift` ends the restriction, and feeds report it.

use crate::fixture::{Client, OPENAPI, RECORD, RECORDS, wait_until};
use crate::globex::{assert_refused, expect_ok, send};
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const TABLES: &str = "/v1/tenants/acme/tables";
const CALLS: &str = "/v1/tenants/acme/tables/calls";
pub const SECRET: &str = "marker-of-a-person";

pub async fn send_ok(client: &Client, request: &str, body: Value) -> Value {
    expect_ok(&send(client, request, &body).await)
}

async fn take_step(alice: &Client, step: &str) {
    send_ok(alice, "POST /v1/subject-requests/t-1", json!({"step": step})).await;
}

/// Writes the records `k` and `l`, and opens the request `t-1` with the first. Returns a position before the writes.
pub async fn open_subject_request(alice: &Client) -> String {
    send_ok(alice, &format!("PATCH {CALLS}"), json!({"history_days": 1, "add_indexes": [["b"]]})).await;
    alice.wait_for_indexes(CALLS).await;
    let position = alice.get(RECORDS).await.header("holdfast-session").to_owned();
    for (key, text) in [("k", SECRET), ("l", "other")] {
        send_ok(alice, &format!("PUT {RECORDS}/{key}"), json!({"fields": {"b": text}})).await;
    }
    send_ok(alice, "POST /v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await;
    send_ok(alice, "POST /v1/subject-requests/t-1", json!({"step": "add", "records": {"calls": ["k"]}})).await;
    position
}

pub async fn copy_calls(alice: &Client) {
    send_ok(alice, &format!("POST {CALLS}/copy"), json!({"name": "before"})).await;
    wait_until(async || alice.node.control().tenant("acme").unwrap().table("before").map(drop)).await;
}

/// Counts the read routes of a tenant that show the secret. They come from the OpenAPI document, so new ones are
/// covered.
async fn count_routes_showing_secret(alice: &Client, position: &str) -> usize {
    let mut count = 0;
    for (path, _) in OPENAPI["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{tenant}")) {
        let path = path.replace("{tenant}", "acme").replace("{table}", "calls").replace("{key}", "k");
        let response = alice.send("GET", &path.replace(['{', '}'], ""), &[("holdfast-session", position)], "").await;
        count += usize::from(response.text().contains(SECRET));
    }
    let lookup = alice.post(&format!("{CALLS}/lookup"), json!({"keys": ["k"]})).await;
    let count_body = send_ok(alice, &format!("GET {CALLS}/count?filter=b%3D%22{SECRET}%22"), Null).await;
    count + usize::from(lookup.text().contains(SECRET)) + usize::from(count_body["count"] != 0)
}

#[tokio::test(start_paused = true)]
async fn no_route_shows_restricted_record() {
    let alice = Client::start("alice").await;
    let position = open_subject_request(&alice).await;
    take_step(&alice, "restrict").await;
    assert_eq!(count_routes_showing_secret(&alice, &position).await, 0);
    let operations = json!({"operations": [{"op": "put", "table": "calls", "key": "k", "fields": {"b": "x"}}]});
    assert_refused(&alice.post("/v1/tenants/acme/transactions", operations).await, 403, "restricted");
    take_step(&alice, "lift").await;
    assert!(count_routes_showing_secret(&alice, &position).await >= 7);
}

#[tokio::test(start_paused = true)]
async fn restricted_record_outlasts_table_retention() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    take_step(&alice, "restrict").await;
    let tenant = alice.node.control().tenant("acme").unwrap().clone();
    let period = machine::control::retention::RetentionChange::Table(tenant.id, tenant.tables[0].id, Some(4_000));
    let draft = machine::draft::AuditDraft::new(audit::Action::View);
    alice
        .node
        .propose_control(&machine::control::ControlCommand::ChangeRetention { changes: vec![period], draft })
        .await
        .unwrap();
    wait_until(async || (alice.get(&format!("{RECORDS}/l")).await.status == 404).then_some(())).await;
    let exported = send_ok(&alice, "POST /v1/subject-requests/t-1", json!({"step": "export"})).await;
    assert_eq!(exported["exported"]["calls"][0]["fields"]["b"], SECRET);
    take_step(&alice, "lift").await;
    wait_until(async || (alice.get(RECORD).await.status == 404).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn table_cannot_be_dropped_while_data_subject_restriction_applies() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    take_step(&alice, "restrict").await;
    assert_refused(&send(&alice, &format!("DELETE {CALLS}"), &Null).await, 409, "restriction of t-1");
    assert_refused(
        &alice.send_json("PATCH", CALLS, &[], json!({"retire_fields": ["b"]})).await,
        409,
        "restriction of t-1",
    );
    alice.create_table("other").await;
    assert_refused(&alice.send_json("PATCH", CALLS, &[], json!({"swap_with": "other"})).await, 409, "restricted");
    copy_calls(&alice).await;
    send_ok(&alice, &format!("PATCH {CALLS}"), json!({"swap_with": "before"})).await;
    assert_refused(&alice.get(RECORD).await, 403, "restricted");
    take_step(&alice, "lift").await;
    send_ok(&alice, &format!("DELETE {TABLES}/before"), Null).await;
}

#[tokio::test(start_paused = true)]
async fn dropped_table_is_not_purged_while_it_has_restricted_record() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    send_ok(&alice, &format!("DELETE {CALLS}"), Null).await;
    take_step(&alice, "restrict").await;
    send_ok(&alice.as_user("carol"), "PATCH /v1/retention", json!({"logs": {"dropped-tables": 80}})).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    send_ok(&alice, &format!("POST {CALLS}/restore"), Null).await;
    take_step(&alice, "lift").await;
    assert_eq!(send_ok(&alice, &format!("GET {RECORD}"), Null).await["fields"]["b"], SECRET);
}

#[tokio::test(start_paused = true)]
async fn change_feed_can_include_record_restriction_changes() {
    let alice = Client::start("alice").await;
    open_subject_request(&alice).await;
    let limited = alice.add_user("lim", "acme", alice.limited_grant(identity::Role::Reader, &[("calls", "a")])).await;
    let poll = async |client: &Client, position: &mut String, query: &str| {
        let response =
            client.send("GET", &format!("{CALLS}/changes?{query}"), &[("holdfast-session", position)], "").await;
        let summarise = |change: &Value| json!([change["key"], change["restricted"], change["record"]["fields"]["b"]]);
        let changes: Value = expect_ok(&response)["changes"].as_array().unwrap().iter().map(summarise).collect();
        *position = response.header("holdfast-session").to_owned();
        changes
    };
    let mut position = alice.get(RECORDS).await.header("holdfast-session").to_owned();
    for name in ["restrict", "lift", "restrict"] {
        let before = position.clone();
        let (received, ()) =
            tokio::join!(biased; poll(&alice, &mut position, "restrictions=true"), take_step(&alice, name));
        assert_eq!(received, json!([["k", name == "restrict", (name == "lift").then_some(SECRET)]]));
        assert_eq!(poll(&alice, &mut position, "wait=0&restrictions=true").await, json!([]));
        assert_eq!(poll(&alice, &mut before.clone(), "wait=0").await, json!([]));
        // A filter that selected restrictions would reveal the values of their records.
        assert_eq!(poll(&alice, &mut before.clone(), "wait=0&restrictions=true&filter=b%3Dother").await, received);
        assert_eq!(poll(&limited, &mut before.clone(), "wait=0&restrictions=true").await, json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn record_restriction_response_lists_unconfirmed_regions() {
    let network = transport::MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    open_subject_request(&eu).await;
    let restrict = || eu.post("/v1/subject-requests/t-1", json!({"step": "restrict"}));
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let partial = wait_until(async || Some(restrict().await).filter(|response| response.status == 200)).await;
    assert_eq!(partial.json()["unconfirmed_regions"], json!(["ap"]));
    network.heal_all();
    wait_until(async || {
        Some(restrict().await)
            .filter(|response| response.status == 200 && response.json()["unconfirmed_regions"].is_null())
    })
    .await;
    assert_refused(&ap.get(RECORD).await, 403, "restricted");
}
