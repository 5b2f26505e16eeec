//! Tests for events: their ingestion, searches in them, and the files of audit logs.

use crate::fixture::{Client, RULES, wait_until};
use serde_json::{Value, json};

#[tokio::test(start_paused = true)]
async fn event_batch_is_all_or_nothing() {
    let client = Client::start("carol").await;
    let send = async |body: &str| {
        client.send("POST", "/v1/events?source=fw", &[("content-type", "application/x-ndjson")], body.to_owned()).await
    };
    let response = send("{\"a\":1}\r\n\n {\"b\": [2]} \n").await;
    assert_eq!((response.status.as_u16(), response.json()["accepted"].clone()), (202, json!(2)));
    let response = send("{\"a\":1}\n{broken\n[1]\n").await;
    let violations = response.json()["violations"].clone();
    assert_eq!((violations[0]["at"].clone(), violations[1]["at"].clone()), (json!("line 2"), json!("line 3")));
    assert_eq!(send("\n \n").await.problem_type(), "invalid");
    let stored = siem::ingest::streams::read_batch_or_empty(&client.node, None, "events/eu", 0).events;
    let stored: Vec<_> = stored.into_iter().map(|(_, event)| event.unwrap().raw.bytes).collect();
    assert_eq!(stored, ["{\"a\":1}", "{\"b\": [2]}"]);
    for (key, expected) in [("a", json!(0)), ("a", json!(2)), ("with space", json!(null))] {
        let headers = [("content-type", "application/x-ndjson"), ("idempotency-key", key)];
        let response = client.send("POST", "/v1/events", &headers, "{\"c\":1}\n{\"d\":2}").await;
        assert_eq!(response.json()["repeated"], expected, "{key}");
    }
    assert_eq!(send(&"{}\n".repeat(api::limit::EVENTS_MAX + 1)).await.problem_type(), "invalid");
}

#[tokio::test(start_paused = true)]
async fn audit_log_serves_tiles_at_canonical_paths() {
    let client = Client::start("carol").await;
    let alice = client.as_user("alice");
    let log = "/v1/audit/logs/eu-0";
    // Each record is an entry of the log, and a full tile has 256.
    for batch in 0..3 {
        let put = |key| json!({"op": "put", "table": "calls", "key": format!("{batch}-{key}"), "fields": {"a": 1}});
        let body = json!({"operations": (0..100).map(put).collect::<Value>()});
        assert_eq!(alice.post("/v1/tenants/acme/transactions", body).await.status, 200);
    }
    assert!(client.get(&format!("{log}/checkpoint")).await.text().starts_with("holdfast/test/eu/0\n"));
    let tile = async |path: &str| client.get(&format!("{log}/tile/{path}")).await.bytes;
    for (index, width) in [("000", 256), ("001.p/5", 5)] {
        let entries = tile(&format!("entries/{index}")).await;
        let hashes: Vec<_> =
            audit::tile::decode_entries(&entries).unwrap().into_iter().map(audit::merkle::leaf_hash).collect();
        assert_eq!(audit::tile::decode_hashes(&tile(&format!("0/{index}")).await, width), Some(hashes), "{index}");
    }
    assert_eq!(tile("1/000.p/1").await.len(), 32);
    for invalid_path in ["tile/0/0", "tile/9/000", "tile/0/000.p/256", "tile/entries/../000", "tile/x"] {
        assert_eq!(client.get(&format!("{log}/{invalid_path}")).await.problem_type(), "not-found", "{invalid_path}");
    }
    assert_eq!(client.get("/v1/audit/logs/us-0/checkpoint").await.problem_type(), "not-found");
    let verify = async |query: &str| client.get(&format!("/v1/audit/verification{query}")).await;
    assert_eq!(verify("").await.status, 200);
    // Another thread verifies, and may be done before the response is made.
    let unfinished =
        wait_until(async || Some(verify("?wait_ms=0").await).filter(|response| response.json()["complete"] != true))
            .await;
    assert_eq!((unfinished.status.as_u16(), unfinished.json()["complete"].clone()), (202, json!(false)));
}

/// Needs the program `holdfast-search`, which `cargo test --workspace` builds.
#[tokio::test(start_paused = true)]
async fn event_search_runs_as_pollable_job() {
    let client = Client::start("carol").await;
    let event = |number| json!({"class_uid": 3002, "user": {"name": "ann"}, "message": format!("login {number}")});
    assert_eq!(client.post("/v1/events", (0..13).map(event).collect()).await.status, 202);
    let search = async |body: Value| client.post("/v1/events/search", body).await;
    let finished = search(json!({"query": "user:ann"})).await;
    assert_eq!(
        (finished.status.as_u16(), finished.json()["rows"][0]["user_name"].as_str()),
        (200, Some("ann")),
        "{}",
        finished.text()
    );
    assert_eq!(client.get("/v1/events/jobs").await.json()["jobs"].as_array().unwrap().len(), 1);
    for body in [
        json!({}),
        json!({"query": "a", "sql": "b"}),
        json!({"query": "a", "interval_ms": 0}),
        json!({"sql": "a", "interval_ms": 1000}),
        json!({"query": "a".repeat(20_000)}),
        json!({"query": "a", "other": 1}),
        json!({"query": "a", "dialect": "legacy"}),
        json!({"sql": "SELECT 1", "dialect": "mysql"}),
    ] {
        assert_eq!(search(body).await.problem_type(), "invalid");
    }
    let hunt = client.post("/v1/events/hunt", json!({"rules": RULES, "only": ["r1", "r2"]})).await;
    assert_eq!(hunt.json()["question"], "r1, r2");
    let path = format!("/v1/events/jobs/{}", finished.json()["id"].as_str().unwrap());
    let rows = client.get(&format!("{path}?after=5&limit=7")).await.json()["rows"].take();
    assert_eq!(rows, json!(finished.json()["rows"].as_array().unwrap()[5..12]));
    assert_eq!(client.get(&format!("{path}?limit=0")).await.problem_type(), "invalid");
    assert_eq!(client.send("DELETE", &path, &[], "").await.status, 204);
    for path in [&path, "/v1/events/jobs/1", "/v1/events/jobs/0000000000000000000000000000000g"] {
        assert_eq!(client.get(path).await.problem_type(), "not-found");
    }
    assert_eq!(client.get("/v1/events/archive").await.json()["node"], "eu-1");
    // Another process searches, and may be done before the response is made.
    let no_wait_query = json!({"sql": "SELECT count(*) FROM events", "wait_ms": 0});
    let running =
        wait_until(async || Some(search(no_wait_query.clone()).await).filter(|job| job.json()["state"] != "done"))
            .await;
    assert_eq!((running.status.as_u16(), &running.json()["state"]), (202, &json!("running")));
}

#[tokio::test(start_paused = true)]
async fn saved_search_keeps_dialect_when_default_changes() {
    let client = Client::start("carol").await;
    let save = async |name: &str, language: &str, dialect: Option<&str>| {
        let search = json!({"name": name, "language": language, "text": "SELECT 1", "dialect": dialect});
        assert_eq!(client.post("/v1/events/searches", search).await.status, 200);
    };
    save("a", "sql", None).await;
    client.node.sql_dialect.set(model::sql::Dialect::Legacy).unwrap();
    save("b", "sql", None).await;
    save("c", "sql", Some("postgresql")).await;
    save("d", "words", None).await;
    let searches = client.get("/v1/events/searches").await.json()["searches"].take();
    let dialects: Value = searches.as_array().unwrap().iter().map(|search| search["dialect"].clone()).collect();
    assert_eq!(dialects, json!(["postgresql", "legacy", "postgresql", null]));
}
