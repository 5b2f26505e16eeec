//! Tests for lists of alerts, rules and dead letters: their filters and page tokens.

use crate::fixture::Client;
use crate::incidents::raise;
use detection::{RawEvent, Severity, SourceKind};
use http::StatusCode;
use pipeline::dead_letter::{BYTES_MAX, DeadLetter, DeadLetterStore};
use serde_json::json;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_page_token_of_alerts_is_of_what_was_asked() {
    let client = Client::start("carol").await;
    raise(&client, 1, Severity::High).await;
    raise(&client, 2, Severity::High).await;
    let page = client.get("/v1/alerts?limit=1&severity=high").await.json();
    let counted = client.get("/v1/alerts?limit=1&counts=true").await.json();
    let counts = counted["counts"].as_array().unwrap().iter().map(|count| count["alerts"].as_u64().unwrap());
    assert_eq!(counts.sum::<u64>(), 2, "the counts cover all pages");
    let token = page["next_page_token"].as_str().unwrap();
    let next = client.get(&format!("/v1/alerts?limit=1&severity=high&page_token={token}")).await;
    assert_eq!((next.status, next.json()["next_page_token"].is_null()), (StatusCode::OK, true));
    let other = client.get(&format!("/v1/alerts?limit=1&severity=low&page_token={token}")).await;
    assert_eq!(other.status, 422, "the token belongs to another filter");
}

#[tokio::test(start_paused = true)]
async fn an_alert_is_found_by_its_id_and_a_wrong_question_is_told() {
    let client = Client::start("carol").await;
    let (alert, _) = raise(&client, 1, Severity::High).await;
    let whole = client.get(&format!("/v1/alerts/{alert}")).await.json();
    assert_eq!((&whole["rule"], &whole["events"][0]["id"]), (&json!("rule1"), &json!("01".repeat(16))));
    for unknown in ["a2".to_owned(), "0".repeat(alert.len())] {
        assert_eq!(client.get(&format!("/v1/alerts/{unknown}")).await.status, 404);
    }
    for wrong in ["entity=ann", "severity=grave", "from_ms=yesterday", "superseded=maybe", "what=ever", "limit=501"] {
        let response = client.get(&format!("/v1/alerts?{wrong}")).await;
        assert!(response.status == 400 || response.status == 422, "{wrong}: {}", response.status);
    }
    let long = "x".repeat(600);
    assert_eq!(client.get(&format!("/v1/alerts?rule={long}")).await.status, 422);
}

#[tokio::test(start_paused = true)]
async fn rules_are_listed_page_by_page() {
    let client = Client::start("carol").await;
    let first = client.get("/v1/detection/rules?limit=2").await.json();
    assert_eq!((first["rules"].as_array().unwrap().len(), &first["total"]), (2, &3.into()));
    let token = first["next_page_token"].as_str().unwrap();
    let last = client.get(&format!("/v1/detection/rules?limit=2&page_token={token}")).await.json();
    assert_eq!((last["rules"][0]["id"].as_str(), last["next_page_token"].is_null()), (Some("r2"), true));
    assert_eq!(client.get(&format!("/v1/alerts?limit=2&page_token={token}")).await.status, 422, "wrong list");
    for wrong in ["limit=0", "limit=501", "tenant=acme"] {
        let response = client.get(&format!("/v1/detection/rules?{wrong}")).await;
        assert!(response.status == 400 || response.status == 422, "{wrong}: {}", response.status);
    }
}

#[tokio::test(start_paused = true)]
async fn how_detection_does_is_told() {
    let client = Client::start("carol").await;
    let received_ms = client.node.now_ms();
    assert_eq!(client.post("/v1/events", json!({"a": 1})).await.status, 202);
    tokio::time::advance(Duration::from_millis(7)).await;
    let told = client.get("/v1/detection").await.json();
    let streams = told["shards"][0]["streams"].as_array().unwrap();
    let events = streams.iter().find(|stream| stream["stream"] == "events/eu").unwrap();
    assert_eq!(
        (&told["rules"]["rules"], &events["behind_ms"]),
        (&json!(2), &json!(client.node.now_ms() - received_ms))
    );
    assert!(client.get("/v1/detection?shard=0").await.status.is_client_error());
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_chosen_or_all_are_and_never_by_saying_nothing() {
    let client = Client::start("carol").await;
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 1, position: None, bytes: "{broken".into() };
    let letter = |component: &str| {
        DeadLetter::from_reject(1, &component.into(), detection::normalise::normalise(&raw).unwrap_err())
    };
    let folder = pipeline::runtime::dead_letters_folder(&siem::ingest::topology::folder(&client.data));
    let mut letters = DeadLetterStore::open(&folder, &encryption::FileCipher::plain(), BYTES_MAX).unwrap();
    letters.append(&["fields", "fields", "fields", "syslog"].map(letter)).unwrap();
    // These letters hold only samples, so a replay cannot resend them, and counts the selected ones in `stay`.
    for (body, status, chosen) in [
        (json!({"node": "eu-1", "ids": ["1-2", "1-3"]}), 200, Some(2)),
        (json!({"node": "eu-1", "component": "fields", "code": letter("").code}), 200, Some(3)),
        (json!({"node": "eu-1", "all": true}), 200, Some(4)),
        (json!({"node": "eu-1"}), 422, None),
        (json!({"node": "eu-1", "all": true, "component": "fields"}), 422, None),
        (json!({"node": "eu-1", "ids": []}), 422, None),
        (json!({"node": "", "all": true}), 422, None),
    ] {
        let response = client.post("/v1/pipeline/dead-letters/replay", body.clone()).await;
        assert_eq!((response.status.as_u16(), response.json()["stay"].as_u64()), (status, chosen), "{body}");
    }
    let page = client.get("/v1/pipeline/dead-letters?limit=2&component=fields").await.json();
    let token = page["next_page_token"].as_str().unwrap();
    let next = client.get(&format!("/v1/pipeline/dead-letters?limit=2&component=fields&page_token={token}")).await;
    assert_eq!((next.status, next.json()["next_page_token"].is_null()), (StatusCode::OK, true));
    assert_eq!(client.get(&format!("/v1/pipeline/dead-letters?page_token={token}")).await.status, 422);
}
