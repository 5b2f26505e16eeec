//! Tests of stored values whose field gets another type, merge rule or minimum, also while regions write and erase.

use crate::fixture::{Client, RECORD, RECORDS, wait_until};
use crate::restrictions::send_ok;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";

async fn change_field(client: &Client, query: &str, field: Value) {
    send_ok(client, &format!("PATCH {CALLS}{query}"), json!({"change_fields": [field]})).await;
}

async fn patch(client: &Client, key: &str, set: Value) {
    send_ok(client, &format!("PATCH {RECORDS}/{key}"), json!({"set": set, "create": true})).await;
}

#[tokio::test(start_paused = true)]
async fn unconvertible_text_is_marked_after_type_change() {
    let alice = Client::start("alice").await;
    for (key, text) in [("k", json!("n/a")), ("l", json!("12")), ("m", Null)] {
        patch(&alice, key, json!({"b": text})).await;
    }
    let values = async |query: &str| -> Value {
        let page = alice.get(&format!("{RECORDS}{query}")).await.json();
        page["records"]
            .as_array()
            .unwrap()
            .iter()
            .map(|record| json!([record["fields"]["b"], record["unconverted"]]))
            .collect()
    };
    for merge in ["lww", "counter"] {
        change_field(&alice, "?check=false", json!({"name": "b", "kind": "int", "merge": merge})).await;
        assert_eq!(values("").await, json!([[null, ["b"]], [12, null], [null, null]]), "{merge}");
    }
    assert_eq!(values("?fields=a").await[0], json!([null, null]));
    patch(&alice, "k", json!({"b": 3})).await;
    assert_eq!(values("").await[0], json!([3, null]));
}

#[tokio::test(start_paused = true)]
async fn write_lost_during_merge_rule_change_is_recorded_as_conflict() {
    let network = MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    patch(&eu, "l", json!({"a": 1})).await;
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let lww = json!({"change_fields": [{"name": "a", "kind": "int", "merge": "lww"}]});
    wait_until(async || eu.send_json("PATCH", CALLS, &[], lww.clone()).await.status.is_success().then_some(())).await;
    let tenant = eu.node.control().tenant("acme").unwrap().clone();
    let derived = || eu.node.tenant_group(tenant.id).machine.table_state(tenant.id, tenant.tables[0].id).unwrap();
    wait_until(async || (!derived().evolved.is_empty()).then_some(())).await;
    patch(&ap, "k", json!({"a": 5})).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for key in ["k", "l"] {
        patch(&eu, key, json!({"a": 8})).await;
    }
    network.heal_all();
    let list_conflicts = async || eu.get("/v1/tenants/acme/conflicts").await.json()["conflicts"].as_array().cloned();
    let conflicts = wait_until(async || list_conflicts().await.filter(|conflicts| !conflicts.is_empty())).await;
    let actual: Value = conflicts
        .iter()
        .map(|conflict| json!([conflict["key"], conflict["field"], conflict["lost"], conflict["won"]]))
        .collect();
    assert_eq!(actual, json!([["k", "a", 5, 8]]));
}

#[tokio::test(start_paused = true)]
async fn default_of_inaccessible_field_conflicts_with_concurrent_write() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    change_field(&eu, "", json!({"name": "b", "kind": "text", "default": "none"})).await;
    let mia = eu.add_user("mia", "acme", eu.limited_grant(identity::Role::Agent, &[("calls", "a")])).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    patch(&us, "k", json!({"b": "real"})).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    patch(&mia, "k", json!({"a": 1})).await;
    network.heal_all();
    let first_conflict = async || us.get("/v1/tenants/acme/conflicts").await.json()["conflicts"].get(0).cloned();
    let conflict = wait_until(first_conflict).await;
    assert_eq!([&conflict["lost"], &conflict["won"]], ["real", "none"]);
}

#[tokio::test(start_paused = true)]
async fn new_counter_minimum_ignores_increments_made_before_record_was_erased() {
    let alice = Client::start("alice").await;
    patch(&alice, "k", json!({"a": 9})).await;
    send_ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"calls": ["k"]}})).await;
    wait_until(async || alice.node.control().erasures.values().all(|erasure| erasure.deleted.is_some()).then_some(()))
        .await;
    patch(&alice, "k", json!({"a": -5})).await;
    change_field(&alice, "", json!({"name": "a", "kind": "int", "merge": "counter", "minimum": 0})).await;
    let details = alice.node.control().table_details.clone();
    consensus::StateMachine::reload(&*alice.node.control.machine).unwrap();
    assert_eq!(alice.node.control().table_details, details);
    // Longer than the interval of write-offs.
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(alice.get(RECORD).await.json()["fields"]["a"], -5);
}
