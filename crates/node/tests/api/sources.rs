//! Tests for the report on sources, and for the audit log entries about sources that get worse.

use crate::fixture::Client;
use identity::{Grant, Role};
use serde_json::{Value, json};
use std::time::Duration;

const SOURCES: &str = "/v1/detection/sources";

async fn send(client: &Client, source: &str, count: usize, event: Value) {
    let sent = client.post(&format!("/v1/events?source={source}"), Value::Array(vec![event; count])).await;
    assert_eq!(sent.status, 202, "{}", sent.text());
}

/// Lets two minutes pass, and returns the resource and the reason of each entry about a source.
async fn degraded(client: &Client) -> Value {
    tokio::time::sleep(Duration::from_secs(120)).await;
    let found = client.get("/v1/audit/entries?action=source.degrade").await.json();
    let entries = found["entries"].as_array().unwrap().iter();
    entries.map(|entry| json!([entry["event"]["resource"], entry["event"]["reason"]])).collect()
}

#[tokio::test(start_paused = true)]
async fn rules_are_listed_until_their_fields_arrive_and_the_loss_of_one_is_recorded() {
    let carol = Client::start("carol").await;
    let unfed = async || carol.get(SOURCES).await.json()["unfed"].clone();
    let all_lack =
        |fields: &[&str]| json!([{"log_source": "product: p", "fields": fields, "rules": ["r0", "r1", "r2"]}]);
    assert_eq!(unfed().await, all_lack(&[]));
    send(&carol, "app", 1, json!({"product": "p"})).await;
    assert_eq!(unfed().await, all_lack(&["x"]));
    send(&carol, "app", 60, json!({"product": "p", "x": 7, "y": 1, "unused": 1})).await;
    assert_eq!(unfed().await, json!([]));
    send(&carol, "app", 60, json!({"product": "p", "x": 7})).await;
    assert_eq!(degraded(&carol).await, json!([["sources/api/app", "fields that rules need no longer arrive: y"]]));
    assert_eq!(unfed().await, json!([{"log_source": "product: p", "fields": ["y"], "rules": ["r2"]}]));
}

#[tokio::test(start_paused = true)]
async fn a_fallen_share_is_recorded_once_and_a_tenant_sees_only_its_own_sources() {
    let carol = Client::start("carol").await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    send(&carol, "pbx", 100, json!({"class_uid": 3002, "activity_id": 1})).await;
    send(&carol, "pbx", 100, json!({"message": "another format"})).await;
    send(&sven, "notes", 200, json!({"message": "never understood"})).await;
    let once = json!([["sources/api/pbx", "0% of its events are understood, usually 100%"]]);
    assert_eq!(degraded(&carol).await, once);
    let rows = async |client: &Client| -> Value {
        let report = client.get(SOURCES).await.json();
        let columns = ["tenant", "source", "events", "understood", "has_fallen"];
        report["sources"].as_array().unwrap().iter().map(|row| json!(columns.map(|name| &row[name]))).collect()
    };
    let notes = json!(["acme", "api/notes", 200, 0, false]);
    assert_eq!(rows(&carol).await, json!([notes, ["platform", "api/pbx", 200, 100, true]]));
    assert_eq!(rows(&sven).await, json!([notes]));
}

#[tokio::test(start_paused = true)]
async fn a_steady_host_that_stops_is_recorded() {
    let carol = Client::start("carol").await;
    for minute in 0..27 {
        for host in if minute < 17 { &["a", "b"][..] } else { &["a"] } {
            send(&carol, "pbx", 1, json!({"device": {"hostname": host}})).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(degraded(&carol).await, json!([["sources/api/pbx", "silent: no more events of b"]]));
}
