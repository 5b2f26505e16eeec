//! Tests for the forms of numbers and times, for compressed bodies, and for the texts of violations.

use crate::fixture::{Client, RECORD, RECORDS};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// Returns the position and the message of the first violation.
async fn first_violation(client: &Client, path: &str) -> (String, String) {
    let response = client.get(path).await;
    assert_eq!(response.problem_type(), "invalid", "{path}");
    let violation = response.json()["violations"][0].clone();
    (violation["at"].as_str().unwrap().to_owned(), violation["message"].as_str().unwrap().to_owned())
}

#[tokio::test(start_paused = true)]
async fn api_accepts_numbers_and_timestamps_in_all_documented_forms() {
    let client = Client::start("alice").await;
    let carol = client.as_user("carol");
    let time_ms = 1_797_555_600_000_u64;
    for limit in ["5", "5.0", "5e0"] {
        assert_eq!(client.get(&format!("{RECORDS}?limit={limit}")).await.status, 200, "{limit}");
    }
    for time in ["1797555600000", "2026-12-18T01:00:00Z", "2026-12-18T02:00:00%2B01:00"] {
        let on_call = carol.get(&format!("/v1/escalation/on-call?at_ms={time}")).await.json();
        assert_eq!(on_call["at_ms"], time_ms, "{time}");
    }
    for until in [json!(time_ms), json!(time_ms as f64), json!(time_ms.to_string()), json!("2026-12-18T01:00:00Z")] {
        let body = json!({"rule": "r0", "until_ms": until, "why": "test"});
        let mute = carol.post("/v1/mutes", body).await;
        assert_eq!((mute.status.as_u16(), mute.json()["until_ms"].as_u64()), (201, Some(time_ms)), "{until}");
    }
    assert_eq!(client.put_record(RECORD, &[]).await.status, 201);
    for delta in [json!(2), json!(2.0), json!("2")] {
        let patch = json!({"increment": {"a": delta}});
        assert_eq!(client.send_json("PATCH", RECORD, &[("if-match", "*")], patch).await.status, 200, "{delta}");
    }
    assert_eq!(client.get(RECORD).await.json()["fields"]["a"], 7);
}

#[tokio::test(start_paused = true)]
async fn invalid_parameter_error_gives_parameter_name_and_reason() {
    let client = Client::start("alice").await;
    let (location, message) = first_violation(&client, &format!("{RECORDS}?city=Bern")).await;
    assert_eq!(location, "city");
    assert!(message.contains("use 'filter'") && message.contains("`prefix`"), "{message}");
    let (location, message) = first_violation(&client, &format!("{RECORDS}?limit=abc")).await;
    assert_eq!((location.as_str(), message.as_str()), ("limit", "'abc' is not a whole number"));
    let (location, message) = first_violation(&client, &format!("{RECORDS}?limit=0")).await;
    assert_eq!((location.as_str(), message.as_str()), ("limit", "1 to 500, not 0"));
    let (location, message) = first_violation(&client, &format!("{RECORDS}?level=best")).await;
    assert!(location == "level" && message.contains("`linearizable`"), "{location}: {message}");
    let (location, message) = first_violation(&client, "/v1/alerts?from_ms=yesterday").await;
    assert!(location == "from_ms" && message.contains("RFC 3339"), "{location}: {message}");
    let (location, message) = first_violation(&client, "/v1/alerts?user=ann").await;
    assert!(location == "user" && !message.contains("keys"), "{location}: {message}");
    let body = json!({"rule": "r", "until_ms": "soon", "why": "test"});
    let refused = client.post("/v1/mutes", body).await.json();
    assert_eq!(refused["violations"][0]["at"], "until_ms");
}

#[tokio::test(start_paused = true)]
async fn missing_precondition_error_does_not_imply_record_exists() {
    let client = Client::start("alice").await;
    for (method, body) in [("DELETE", Value::Null), ("PATCH", json!({"set": {"a": 1}}))] {
        let response = client.send_json(method, RECORD, &[], body.clone()).await;
        assert_eq!(response.problem_type(), "precondition-required");
        let detail = response.json()["detail"].as_str().unwrap().to_owned();
        assert!(detail.contains("If-Match") && !detail.contains("exists"), "{detail}");
        assert_eq!(client.send_json(method, RECORD, &[("if-none-match", "*")], body).await.problem_type(), "not-found");
    }
    let nested_path = client.get(&format!("{RECORDS}/a/b")).await;
    assert!(nested_path.json()["detail"].as_str().unwrap().contains("%2F"), "{}", nested_path.json());
    assert!(!client.get("/v1/nowhere").await.json()["detail"].as_str().unwrap().contains("%2F"));
}

#[tokio::test(start_paused = true)]
async fn records_with_dot_or_double_dot_key_cannot_be_created() {
    let client = Client::start("alice").await;
    for key in ["%2E", "%2E%2E"] {
        let path = format!("{RECORDS}/{key}");
        assert_eq!(client.put_record(&path, &[]).await.problem_type(), "invalid");
        // A key that was created by an earlier version can still be changed, read and deleted.
        assert_eq!(client.put_record(&path, &[("if-match", "*")]).await.problem_type(), "precondition-failed");
        assert_eq!(client.get(&path).await.problem_type(), "not-found");
    }
    let put = |key| json!({"operations": [{"op": "put", "table": "calls", "key": key, "fields": {"a": 1}}]});
    let refused = client.post("/v1/tenants/acme/transactions", put("..")).await.json();
    assert_eq!(refused["violations"][0]["at"], "operations[0].key");
    assert_eq!(client.post("/v1/tenants/acme/transactions", put("...")).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn gzip_request_size_limit_applies_after_decompression() {
    let client = Client::start("alice").await;
    let put = async |body: Vec<u8>, coding: &'static str| {
        let headers = [("content-type", "application/json"), ("content-encoding", coding), ("if-none-match", "\"x\"")];
        client.send("PUT", RECORD, &headers, body).await
    };
    assert_eq!(put(gzip("{\"fields\":{\"a\":1}}"), "gzip").await.status, 201);
    assert_eq!(client.get(RECORD).await.json()["fields"]["a"], 1);
    let bomb = format!("{{\"fields\":{{}}}}{}", " ".repeat(64 * api::limit::BODY_BYTES_MAX));
    assert_eq!(put(gzip(&bomb), "gzip").await.problem_type(), "too-large");
    assert_eq!(put(b"{\"fields\":{}}".to_vec(), "gzip").await.problem_type(), "malformed");
    let unsupported = put(gzip("{}"), "br").await;
    assert_eq!((unsupported.status.as_u16(), unsupported.header("accept-encoding")), (415, "gzip"));
    assert!(unsupported.json()["detail"].as_str().unwrap().contains("gzip"));
}

#[tokio::test(start_paused = true)]
async fn response_is_compressed_on_request() {
    let client = Client::start("alice").await;
    let plain = client.get("/v1/openapi.json").await;
    assert!(!plain.headers.contains_key("content-encoding"));
    let compressed = client.send("GET", "/v1/openapi.json", &[("accept-encoding", "gzip, deflate, br")], "").await;
    assert_eq!((compressed.header("content-encoding"), compressed.header("vary")), ("gzip", "accept-encoding"));
    assert!(compressed.bytes.len() * 4 < plain.bytes.len());
    let mut decompressed = Vec::new();
    GzDecoder::new(compressed.bytes.as_slice()).read_to_end(&mut decompressed).unwrap();
    assert!(decompressed == plain.bytes);
    let small = client.send("GET", "/v1/me", &[("accept-encoding", "gzip")], "").await;
    assert_eq!(small.json()["user"]["login"], "alice", "a small response is not compressed");
}
