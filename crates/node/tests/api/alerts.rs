//! Tests for lists of alerts, rules and dead letters: their filters and page tokens.

use crate::fixture::Client;
use crate::incidents::raise_alert;
use detection::{RawEvent, Severity, SourceKind};
use http::StatusCode;
use pipeline::dead_letter::{BYTES_MAX, DeadLetter, DeadLetterStore};
use serde_json::json;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn alert_page_token_is_bound_to_filters() {
    let client = Client::start("carol").await;
    raise_alert(&client, 1, Severity::High).await;
    raise_alert(&client, 2, Severity::High).await;
    let page = client.get("/v1/alerts?limit=1&severity=high").await.json();
    let page_with_counts = client.get("/v1/alerts?limit=1&counts=true").await.json();
    let counts = page_with_counts["counts"].as_array().unwrap().iter().map(|count| count["alerts"].as_u64().unwrap());
    assert_eq!(counts.sum::<u64>(), 2, "the counts cover all pages");
    let token = page["next_page_token"].as_str().unwrap();
    let next = client.get(&format!("/v1/alerts?limit=1&severity=high&page_token={token}")).await;
    assert_eq!((next.status, next.json()["next_page_token"].is_null()), (StatusCode::OK, true));
    let other = client.get(&format!("/v1/alerts?limit=1&severity=low&page_token={token}")).await;
    assert_eq!(other.status, 422, "the token belongs to another filter");
}

#[tokio::test(start_paused = true)]
async fn alert_api_rejects_unknown_ids_and_invalid_filters() {
    let client = Client::start("carol").await;
    let (alert, _) = raise_alert(&client, 1, Severity::High).await;
    let details = client.get(&format!("/v1/alerts/{alert}")).await.json();
    assert_eq!((&details["rule"], &details["events"][0]["id"]), (&json!("rule1"), &json!("01".repeat(16))));
    for unknown in ["a2".to_owned(), "0".repeat(alert.len())] {
        assert_eq!(client.get(&format!("/v1/alerts/{unknown}")).await.status, 404);
    }
    for invalid_query in
        ["entity=ann", "severity=grave", "from_ms=yesterday", "superseded=maybe", "what=ever", "limit=501"]
    {
        let response = client.get(&format!("/v1/alerts?{invalid_query}")).await;
        assert!(response.status == 400 || response.status == 422, "{invalid_query}: {}", response.status);
    }
    let long_name = "x".repeat(600);
    assert_eq!(client.get(&format!("/v1/alerts?rule={long_name}")).await.status, 422);
}

#[tokio::test(start_paused = true)]
async fn rule_list_is_paginated() {
    let client = Client::start("carol").await;
    let first = client.get("/v1/detection/rules?limit=2").await.json();
    assert_eq!((first["rules"].as_array().unwrap().len(), &first["total"]), (2, &3.into()));
    let token = first["next_page_token"].as_str().unwrap();
    let last = client.get(&format!("/v1/detection/rules?limit=2&page_token={token}")).await.json();
    assert_eq!((last["rules"][0]["id"].as_str(), last["next_page_token"].is_null()), (Some("r2"), true));
    assert_eq!(client.get(&format!("/v1/alerts?limit=2&page_token={token}")).await.status, 422, "wrong list");
    for invalid_query in ["limit=0", "limit=501", "tenant=acme"] {
        let response = client.get(&format!("/v1/detection/rules?{invalid_query}")).await;
        assert!(response.status == 400 || response.status == 422, "{invalid_query}: {}", response.status);
    }
}

#[tokio::test(start_paused = true)]
async fn detection_status_reports_rules_and_lag() {
    let client = Client::start("carol").await;
    let received_ms = client.node.now_ms();
    assert_eq!(client.post("/v1/events", json!({"a": 1})).await.status, 202);
    tokio::time::advance(Duration::from_millis(7)).await;
    let status = client.get("/v1/detection").await.json();
    let streams = status["shards"][0]["streams"].as_array().unwrap();
    let events = streams.iter().find(|stream| stream["stream"] == "events/eu").unwrap();
    assert_eq!(
        (&status["rules"]["rules"], &events["behind_ms"]),
        (&json!(2), &json!(client.node.now_ms() - received_ms))
    );
    assert!(client.get("/v1/detection?shard=0").await.status.is_client_error());
}

#[tokio::test(start_paused = true)]
async fn dead_letter_replay_requires_explicit_selection() {
    let client = Client::start("carol").await;
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1, position: None, bytes: "{broken".into() };
    let letter = |component: &str| {
        DeadLetter::from_reject(1, &component.into(), detection::normalise::normalise(&raw).unwrap_err())
    };
    let folder = pipeline::runtime::dead_letters_folder(&siem::ingest::topology::folder(&client.data_dir));
    let mut letters = DeadLetterStore::open(&folder, &encryption::FileCipher::plain(), BYTES_MAX).unwrap();
    letters.append(&["fields", "fields", "fields", "syslog"].map(letter)).unwrap();
    // These letters hold only samples, so a replay cannot resend them, and counts the selected ones in `stay`.
    for (body, status, selected_count) in [
        (json!({"node": "eu-1", "ids": ["1-2", "1-3"]}), 200, Some(2)),
        (json!({"node": "eu-1", "component": "fields", "code": letter("").code}), 200, Some(3)),
        (json!({"node": "eu-1", "all": true}), 200, Some(4)),
        (json!({"node": "eu-1"}), 422, None),
        (json!({"node": "eu-1", "all": true, "component": "fields"}), 422, None),
        (json!({"node": "eu-1", "ids": []}), 422, None),
        (json!({"node": "", "all": true}), 422, None),
    ] {
        let response = client.post("/v1/pipeline/dead-letters/replay", body.clone()).await;
        assert_eq!((response.status.as_u16(), response.json()["stay"].as_u64()), (status, selected_count), "{body}");
    }
    let page = client.get("/v1/pipeline/dead-letters?limit=2&component=fields").await.json();
    let token = page["next_page_token"].as_str().unwrap();
    let next = client.get(&format!("/v1/pipeline/dead-letters?limit=2&component=fields&page_token={token}")).await;
    assert_eq!((next.status, next.json()["next_page_token"].is_null()), (StatusCode::OK, true));
    assert_eq!(client.get(&format!("/v1/pipeline/dead-letters?page_token={token}")).await.status, 422);
}
