//! Tests of stored values whose field gets another type, merge rule or minimum, also while regions write and erase.

use crate::fixture::{Client, RECORD, RECORDS, until};
use crate::restrictions::ok;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const CALLS: &str = "/v1/tenants/acme/tables/calls";

async fn change_field(client: &Client, query: &str, field: Value) {
    ok(client, &format!("PATCH {CALLS}{query}"), json!({"change_fields": [field]})).await;
}

async fn patch(client: &Client, key: &str, set: Value) {
    ok(client, &format!("PATCH {RECORDS}/{key}"), json!({"set": set, "create": true})).await;
}

#[tokio::test(start_paused = true)]
async fn a_text_that_does_not_fit_its_new_type_is_marked() {
    let alice = Client::start("alice").await;
    for (key, text) in [("k", json!("n/a")), ("l", json!("12")), ("m", Null)] {
        patch(&alice, key, json!({"b": text})).await;
    }
    let shown = async |query: &str| -> Value {
        let page = alice.get(&format!("{RECORDS}{query}")).await.json();
        page["records"].as_array().unwrap().iter().map(|one| json!([one["fields"]["b"], one["unconverted"]])).collect()
    };
    for merge in ["lww", "counter"] {
        change_field(&alice, "?check=false", json!({"name": "b", "kind": "int", "merge": merge})).await;
        assert_eq!(shown("").await, json!([[null, ["b"]], [12, null], [null, null]]), "{merge}");
    }
    assert_eq!(shown("?fields=a").await[0], json!([null, null]));
    patch(&alice, "k", json!({"b": 3})).await;
    assert_eq!(shown("").await[0], json!([3, null]));
}

#[tokio::test(start_paused = true)]
async fn a_write_by_the_former_merge_rule_that_loses_is_a_conflict() {
    let network = MemoryNetwork::new(7);
    let [eu, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    patch(&eu, "l", json!({"a": 1})).await;
    network.partition(&[eu.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let lww = json!({"change_fields": [{"name": "a", "kind": "int", "merge": "lww"}]});
    until(async || eu.json("PATCH", CALLS, &[], lww.clone()).await.status.is_success().then_some(())).await;
    let tenant = eu.node.control().tenant("acme").unwrap().clone();
    let derived = || eu.node.tenant_group(tenant.id).machine.table_state(tenant.id, tenant.tables[0].id).unwrap();
    until(async || (!derived().evolved.is_empty()).then_some(())).await;
    patch(&ap, "k", json!({"a": 5})).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for key in ["k", "l"] {
        patch(&eu, key, json!({"a": 8})).await;
    }
    network.heal_all();
    let listed = async || eu.get("/v1/tenants/acme/conflicts").await.json()["conflicts"].as_array().cloned();
    let conflicts = until(async || listed().await.filter(|conflicts| !conflicts.is_empty())).await;
    let shown: Value = conflicts.iter().map(|one| json!([one["key"], one["field"], one["lost"], one["won"]])).collect();
    assert_eq!(shown, json!([["k", "a", 5, 8]]));
}

#[tokio::test(start_paused = true)]
async fn a_hidden_default_that_wins_against_another_region_leaves_a_conflict() {
    let network = MemoryNetwork::new(7);
    let [eu, us] = Client::start_regions(&network, ["eu", "us"]).await;
    change_field(&eu, "", json!({"name": "b", "kind": "text", "default": "none"})).await;
    let mia = eu.add_user("mia", "acme", eu.limited(identity::Role::Agent, &[("calls", "a")])).await;
    network.partition(&[eu.node.local.id], &[us.node.local.id]);
    patch(&us, "k", json!({"b": "real"})).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    patch(&mia, "k", json!({"a": 1})).await;
    network.heal_all();
    let first = async || us.get("/v1/tenants/acme/conflicts").await.json()["conflicts"].get(0).cloned();
    let conflict = until(first).await;
    assert_eq!([&conflict["lost"], &conflict["won"]], ["real", "none"]);
}

#[tokio::test(start_paused = true)]
async fn a_later_record_under_an_erased_key_keeps_its_debt_when_it_gets_a_minimum() {
    let alice = Client::start("alice").await;
    patch(&alice, "k", json!({"a": 9})).await;
    ok(&alice, "POST /v1/tenants/acme/erasures", json!({"records": {"calls": ["k"]}})).await;
    until(async || alice.node.control().erasures.values().all(|one| one.deleted.is_some()).then_some(())).await;
    patch(&alice, "k", json!({"a": -5})).await;
    change_field(&alice, "", json!({"name": "a", "kind": "int", "merge": "counter", "minimum": 0})).await;
    let known = alice.node.control().table_details.clone();
    consensus::StateMachine::reload(&*alice.node.control.machine).unwrap();
    assert_eq!(alice.node.control().table_details, known);
    // Longer than the interval of write-offs.
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert_eq!(alice.get(RECORD).await.json()["fields"]["a"], -5);
}
