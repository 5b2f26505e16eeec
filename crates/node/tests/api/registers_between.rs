//! Tests that agreements and restrictions hold with cut-off regions, table copies, legal holds and feeds.

use crate::fixture::{Client, RECORDS, until};
use crate::globex::{accepted, assert_refused, send};
use model::duration::DAY_MS;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const STEP: &str = "/v1/subject-requests/t-1";
/// The value of the field `b`, whose category the agreement does not allow.
const CARD: &str = "marker-of-a-card";

async fn put(alice: &Client, entry: &str, fields: Value) {
    accepted(&send(alice, &format!("PUT /v1/registers/{entry}"), &json!({"title": "t", "fields": fields})).await);
}

/// Writes the records `k` and `l`, lets alice use only their field `a`, and restricts `k`.
async fn instruct(alice: &Client, regions: &str) {
    for key in ["k", "l"] {
        accepted(&send(alice, &format!("PUT {RECORDS}/{key}"), &json!({"fields": {"a": 1, "b": CARD}})).await);
    }
    put(alice, "categories/calls", json!({"a": "traffic", "b": "payment"})).await;
    put(alice, "application/alice", json!({"purpose": "support"})).await;
    let fields = json!({"purposes": "support", "categories": "traffic", "regions": regions});
    let agreement = json!({"title": "DPA", "fields": fields, "expires_ms": alice.node.now_ms() + DAY_MS});
    accepted(&send(alice, "PUT /v1/registers/agreement/dpa", &agreement).await);
    accepted(&alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await);
    accepted(&alice.post(STEP, json!({"step": "add", "records": {"calls": ["k"]}})).await);
    accepted(&alice.post(STEP, json!({"step": "restrict"})).await);
}

async fn assert_enforced(alice: &Client, records: &str) {
    assert_eq!(accepted(&alice.get(&format!("{records}/l")).await)["fields"], json!({"a": 1}));
    assert_refused(&alice.get(&format!("{records}/k")).await, 403, "restricted");
    assert_refused(&alice.put(&format!("{records}/k"), &[("if-match", "*")]).await, 403, "restricted");
}

#[tokio::test(start_paused = true)]
async fn a_region_that_is_cut_off_enforces_the_register_and_refuses_to_change_it() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    instruct(&eu, "eu, us").await;
    until(async || {
        let k = us.get(&format!("{RECORDS}/k")).await;
        let l = us.get(&format!("{RECORDS}/l")).await;
        (k.status == 403 && l.status == 200).then_some(())
    })
    .await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    // Until the loss of the leader is noticed, the outcome of a change is unknown, and it may take effect later.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_refused(&us.post(STEP, json!({"step": "lift"})).await, 503, "a majority of the nodes of all regions");
    assert_enforced(&us, RECORDS).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_the_categories_and_restrictions_of_its_source() {
    let alice = Client::start("alice").await;
    let records = "/v1/tenants/acme/tables/before/records";
    instruct(&alice, "eu").await;
    accepted(&alice.post(&format!("{CALLS}/copy"), json!({"name": "before"})).await);
    until(async || alice.node.control().tenant("acme").unwrap().table("before").map(|_| ())).await;
    assert_enforced(&alice, records).await;
}

#[tokio::test(start_paused = true)]
async fn a_legal_hold_refuses_the_erasure_of_a_subject() {
    let alice = Client::start("alice").await;
    instruct(&alice, "eu").await;
    let hold = json!({"holds": [{"tenant": "acme", "reason": "case 7"}]});
    accepted(&send(&alice.of("carol"), "PATCH /v1/retention", &hold).await);
    assert_refused(&alice.post(STEP, json!({"step": "erase"})).await, 409, "legal hold");
    let lifted = accepted(&alice.post(STEP, json!({"step": "lift"})).await);
    let steps = lifted["steps"].to_string();
    assert!(steps.contains("was refused the erasure") && !steps.contains("began erasure"), "{steps}");
    assert_eq!(accepted(&alice.get(&format!("{RECORDS}/k")).await)["fields"], json!({"a": 1}));
}

#[tokio::test(start_paused = true)]
async fn a_feed_shows_neither_an_uninstructed_field_nor_a_restricted_record() {
    let alice = Client::start("alice").await;
    let changes = format!("{CALLS}/changes?wait=0");
    let token = alice.get(&changes).await.header("holdfast-session").to_owned();
    instruct(&alice, "eu").await;
    let feed = accepted(&alice.send("GET", &changes, &[("holdfast-session", token.as_str())], "").await);
    let shown = |change: &Value| json!([change["key"], change["changed"], change["record"]["fields"]]);
    let shown: Vec<Value> = feed["changes"].as_array().unwrap().iter().map(shown).collect();
    assert_eq!(shown, [json!(["l", ["a"], {"a": 1}])]);
}
