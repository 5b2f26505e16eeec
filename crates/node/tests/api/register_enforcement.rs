//! Tests that agreements and restrictions hold with cut-off regions, table copies, legal holds and feeds.

use crate::fixture::{Client, RECORDS, wait_until};
use crate::globex::{assert_refused, expect_ok, send};
use model::duration::DAY_MS;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const STEP: &str = "/v1/subject-requests/t-1";
/// The value of the field `b`, whose category the agreement does not allow.
const CARD: &str = "marker-of-a-card";

async fn put_entry(alice: &Client, entry: &str, fields: Value) {
    expect_ok(&send(alice, &format!("PUT /v1/registers/{entry}"), &json!({"title": "t", "fields": fields})).await);
}

/// Writes the records `k` and `l`, lets alice use only their field `a`, and restricts `k`.
async fn set_up_protections(alice: &Client, regions: &str) {
    for key in ["k", "l"] {
        expect_ok(&send(alice, &format!("PUT {RECORDS}/{key}"), &json!({"fields": {"a": 1, "b": CARD}})).await);
    }
    put_entry(alice, "categories/calls", json!({"a": "traffic", "b": "payment"})).await;
    put_entry(alice, "application/alice", json!({"purpose": "support"})).await;
    let fields = json!({"purposes": "support", "categories": "traffic", "regions": regions});
    let agreement = json!({"title": "DPA", "fields": fields, "expires_ms": alice.node.now_ms() + DAY_MS});
    expect_ok(&send(alice, "PUT /v1/registers/agreement/dpa", &agreement).await);
    expect_ok(&alice.post("/v1/subject-requests", json!({"id": "t-1", "right": "restriction"})).await);
    expect_ok(&alice.post(STEP, json!({"step": "add", "records": {"calls": ["k"]}})).await);
    expect_ok(&alice.post(STEP, json!({"step": "restrict"})).await);
}

async fn assert_enforced(alice: &Client, records: &str) {
    assert_eq!(expect_ok(&alice.get(&format!("{records}/l")).await)["fields"], json!({"a": 1}));
    assert_refused(&alice.get(&format!("{records}/k")).await, 403, "restricted");
    assert_refused(&alice.put_record(&format!("{records}/k"), &[("if-match", "*")]).await, 403, "restricted");
}

#[tokio::test(start_paused = true)]
async fn isolated_region_enforces_restrictions_and_refuses_to_lift_them() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    set_up_protections(&eu, "eu, us").await;
    wait_until(async || {
        let restricted = us.get(&format!("{RECORDS}/k")).await;
        let unrestricted = us.get(&format!("{RECORDS}/l")).await;
        (restricted.status == 403 && unrestricted.status == 200).then_some(())
    })
    .await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    // Until the loss of the leader is noticed, the outcome of a change is unknown, and it may take effect later.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_refused(&us.post(STEP, json!({"step": "lift"})).await, 503, "a majority of the nodes of all regions");
    assert_enforced(&us, RECORDS).await;
}

#[tokio::test(start_paused = true)]
async fn data_protection_rules_also_apply_to_table_copy() {
    let alice = Client::start("alice").await;
    let records = "/v1/tenants/acme/tables/before/records";
    set_up_protections(&alice, "eu").await;
    expect_ok(&alice.post(&format!("{CALLS}/copy"), json!({"name": "before"})).await);
    wait_until(async || alice.node.control().tenant("acme").unwrap().table("before").map(|_| ())).await;
    assert_enforced(&alice, records).await;
}

#[tokio::test(start_paused = true)]
async fn legal_hold_blocks_subject_erasure() {
    let alice = Client::start("alice").await;
    set_up_protections(&alice, "eu").await;
    let hold = json!({"holds": [{"tenant": "acme", "reason": "case 7"}]});
    expect_ok(&send(&alice.as_user("carol"), "PATCH /v1/retention", &hold).await);
    assert_refused(&alice.post(STEP, json!({"step": "erase"})).await, 409, "legal hold");
    let lifted = expect_ok(&alice.post(STEP, json!({"step": "lift"})).await);
    let steps = lifted["steps"].to_string();
    assert!(steps.contains("was refused the erasure") && !steps.contains("began erasure"), "{steps}");
    assert_eq!(expect_ok(&alice.get(&format!("{RECORDS}/k")).await)["fields"], json!({"a": 1}));
}

#[tokio::test(start_paused = true)]
async fn change_feed_omits_data_that_may_not_be_processed() {
    let alice = Client::start("alice").await;
    let changes = format!("{CALLS}/changes?wait=0");
    let token = alice.get(&changes).await.header("holdfast-session").to_owned();
    set_up_protections(&alice, "eu").await;
    let feed = expect_ok(&alice.send("GET", &changes, &[("holdfast-session", token.as_str())], "").await);
    let summary = |change: &Value| json!([change["key"], change["changed"], change["record"]["fields"]]);
    let summary: Vec<Value> = feed["changes"].as_array().unwrap().iter().map(summary).collect();
    assert_eq!(summary, [json!(["l", ["a"], {"a": 1}])]);
}
