//! Tests for the report on sources, and for the audit log entries about sources that get worse.

use crate::fixture::Client;
use identity::{Grant, Role};
use serde_json::{Value, json};
use std::time::Duration;

const SOURCES: &str = "/v1/detection/sources";

async fn send_events(client: &Client, source: &str, count: usize, event: Value) {
    let response = client.post(&format!("/v1/events?source={source}"), Value::Array(vec![event; count])).await;
    assert_eq!(response.status, 202, "{}", response.text());
}

/// Lets two minutes pass, and returns the resource and the reason of each entry about a source.
async fn wait_for_degradations(client: &Client) -> Value {
    tokio::time::sleep(Duration::from_secs(120)).await;
    let page = client.get("/v1/audit/entries?action=source.degrade").await.json();
    let entries = page["entries"].as_array().unwrap().iter();
    entries.map(|entry| json!([entry["event"]["resource"], entry["event"]["reason"]])).collect()
}

#[tokio::test(start_paused = true)]
async fn rules_are_reported_inactive_when_events_lack_required_fields() {
    let carol = Client::start("carol").await;
    let inactive_rules = async || carol.get(SOURCES).await.json()["unfed"].clone();
    let all_missing =
        |fields: &[&str]| json!([{"log_source": "product: p", "fields": fields, "rules": ["r0", "r1", "r2"]}]);
    assert_eq!(inactive_rules().await, all_missing(&[]));
    send_events(&carol, "app", 1, json!({"product": "p"})).await;
    assert_eq!(inactive_rules().await, all_missing(&["x"]));
    send_events(&carol, "app", 60, json!({"product": "p", "x": 7, "y": 1, "unused": 1})).await;
    assert_eq!(inactive_rules().await, json!([]));
    send_events(&carol, "app", 60, json!({"product": "p", "x": 7})).await;
    assert_eq!(
        wait_for_degradations(&carol).await,
        json!([["sources/api/app", "fields that rules need no longer arrive: y"]])
    );
    assert_eq!(inactive_rules().await, json!([{"log_source": "product: p", "fields": ["y"], "rules": ["r2"]}]));
}

#[tokio::test(start_paused = true)]
async fn event_source_report_shows_falling_parse_rate_per_tenant() {
    let carol = Client::start("carol").await;
    let sven = carol.add_user("sven", "acme", Grant::unrestricted(Role::Soc)).await;
    send_events(&carol, "pbx", 100, json!({"class_uid": 3002, "activity_id": 1})).await;
    send_events(&carol, "pbx", 100, json!({"message": "another format"})).await;
    send_events(&sven, "notes", 200, json!({"message": "never understood"})).await;
    let expected = json!([["sources/api/pbx", "0% of its events are understood, usually 100%"]]);
    assert_eq!(wait_for_degradations(&carol).await, expected);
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
async fn audit_log_reports_host_that_stops_sending_events() {
    let carol = Client::start("carol").await;
    for minute in 0..27 {
        for host in if minute < 17 { &["a", "b"][..] } else { &["a"] } {
            send_events(&carol, "pbx", 1, json!({"device": {"hostname": host}})).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(wait_for_degradations(&carol).await, json!([["sources/api/pbx", "silent: no more events of b"]]));
}
