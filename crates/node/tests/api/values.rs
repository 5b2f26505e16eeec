//! Tests for the forms of numbers and times, for compressed bodies, and for the texts of violations.

use crate::fixture::{Client, RECORD, RECORDS};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};

fn gzip(text: &str) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    packer.write_all(text.as_bytes()).unwrap();
    packer.finish().unwrap()
}

/// Returns the position and the message of the first violation.
async fn refusal(client: &Client, path: &str) -> (String, String) {
    let response = client.get(path).await;
    assert_eq!(response.kind(), "invalid", "{path}");
    let violation = response.json()["violations"][0].clone();
    (violation["at"].as_str().unwrap().to_owned(), violation["message"].as_str().unwrap().to_owned())
}

#[tokio::test(start_paused = true)]
async fn numbers_and_times_are_read_in_each_of_their_forms() {
    let client = Client::start("alice").await;
    let carol = client.of("carol");
    let time_ms = 1_797_555_600_000_u64;
    for limit in ["5", "5.0", "5e0"] {
        assert_eq!(client.get(&format!("{RECORDS}?limit={limit}")).await.status, 200, "{limit}");
    }
    for at in ["1797555600000", "2026-12-18T01:00:00Z", "2026-12-18T02:00:00%2B01:00"] {
        let told = carol.get(&format!("/v1/escalation/on-call?at_ms={at}")).await.json();
        assert_eq!(told["at_ms"], time_ms, "{at}");
    }
    for until in [json!(time_ms), json!(time_ms as f64), json!(time_ms.to_string()), json!("2026-12-18T01:00:00Z")] {
        let body = json!({"rule": "r0", "until_ms": until, "why": "test"});
        let mute = carol.post("/v1/mutes", body).await;
        assert_eq!((mute.status.as_u16(), mute.json()["until_ms"].as_u64()), (201, Some(time_ms)), "{until}");
    }
    assert_eq!(client.put(RECORD, &[]).await.status, 201);
    for by in [json!(2), json!(2.0), json!("2")] {
        let patch = json!({"increment": {"a": by}});
        assert_eq!(client.json("PATCH", RECORD, &[("if-match", "*")], patch).await.status, 200, "{by}");
    }
    assert_eq!(client.get(RECORD).await.json()["fields"]["a"], 7);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_parameter_is_named_with_its_reason() {
    let client = Client::start("alice").await;
    let (at, why) = refusal(&client, &format!("{RECORDS}?city=Bern")).await;
    assert_eq!(at, "city");
    assert!(why.contains("use 'filter'") && why.contains("`prefix`"), "{why}");
    let (at, why) = refusal(&client, &format!("{RECORDS}?limit=abc")).await;
    assert_eq!((at.as_str(), why.as_str()), ("limit", "'abc' is not a whole number"));
    let (at, why) = refusal(&client, &format!("{RECORDS}?limit=0")).await;
    assert_eq!((at.as_str(), why.as_str()), ("limit", "1 to 500, not 0"));
    let (at, why) = refusal(&client, &format!("{RECORDS}?level=best")).await;
    assert!(at == "level" && why.contains("`linearizable`"), "{at}: {why}");
    let (at, why) = refusal(&client, "/v1/alerts?from_ms=yesterday").await;
    assert!(at == "from_ms" && why.contains("RFC 3339"), "{at}: {why}");
    let (at, why) = refusal(&client, "/v1/alerts?user=ann").await;
    assert!(at == "user" && !why.contains("keys"), "{at}: {why}");
    let body = json!({"rule": "r", "until_ms": "soon", "why": "test"});
    let refused = client.post("/v1/mutes", body).await.json();
    assert_eq!(refused["violations"][0]["at"], "until_ms");
}

#[tokio::test(start_paused = true)]
async fn what_is_not_there_is_not_said_to_exist() {
    let client = Client::start("alice").await;
    for (method, body) in [("DELETE", Value::Null), ("PATCH", json!({"set": {"a": 1}}))] {
        let response = client.json(method, RECORD, &[], body.clone()).await;
        assert_eq!(response.kind(), "precondition-required");
        let detail = response.json()["detail"].as_str().unwrap().to_owned();
        assert!(detail.contains("If-Match") && !detail.contains("exists"), "{detail}");
        assert_eq!(client.json(method, RECORD, &[("if-none-match", "*")], body).await.kind(), "not-found");
    }
    let deep = client.get(&format!("{RECORDS}/a/b")).await;
    assert!(deep.json()["detail"].as_str().unwrap().contains("%2F"), "{}", deep.json());
    assert!(!client.get("/v1/nowhere").await.json()["detail"].as_str().unwrap().contains("%2F"));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_clients_take_away_is_not_made() {
    let client = Client::start("alice").await;
    for key in ["%2E", "%2E%2E"] {
        let path = format!("{RECORDS}/{key}");
        assert_eq!(client.put(&path, &[]).await.kind(), "invalid");
        // A key that was created by an earlier version can still be changed, read and deleted.
        assert_eq!(client.put(&path, &[("if-match", "*")]).await.kind(), "precondition-failed");
        assert_eq!(client.get(&path).await.kind(), "not-found");
    }
    let put = |key| json!({"operations": [{"op": "put", "table": "calls", "key": key, "fields": {"a": 1}}]});
    let refused = client.post("/v1/tenants/acme/transactions", put("..")).await.json();
    assert_eq!(refused["violations"][0]["at"], "operations[0].key");
    assert_eq!(client.post("/v1/tenants/acme/transactions", put("...")).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn bodies_come_compressed_within_their_bound() {
    let client = Client::start("alice").await;
    let put = async |body: Vec<u8>, coding: &'static str| {
        let headers = [("content-type", "application/json"), ("content-encoding", coding), ("if-none-match", "\"x\"")];
        client.send("PUT", RECORD, &headers, body).await
    };
    assert_eq!(put(gzip("{\"fields\":{\"a\":1}}"), "gzip").await.status, 201);
    assert_eq!(client.get(RECORD).await.json()["fields"]["a"], 1);
    let bomb = format!("{{\"fields\":{{}}}}{}", " ".repeat(64 * api::limit::BODY_BYTES_MAX));
    assert_eq!(put(gzip(&bomb), "gzip").await.kind(), "too-large");
    assert_eq!(put(b"{\"fields\":{}}".to_vec(), "gzip").await.kind(), "malformed");
    let other = put(gzip("{}"), "br").await;
    assert_eq!((other.status.as_u16(), other.header("accept-encoding")), (415, "gzip"));
    assert!(other.json()["detail"].as_str().unwrap().contains("gzip"));
}

#[tokio::test(start_paused = true)]
async fn answers_are_compressed_for_those_who_ask() {
    let client = Client::start("alice").await;
    let plain = client.get("/v1/openapi.json").await;
    assert!(!plain.headers.contains_key("content-encoding"));
    let packed = client.send("GET", "/v1/openapi.json", &[("accept-encoding", "gzip, deflate, br")], "").await;
    assert_eq!((packed.header("content-encoding"), packed.header("vary")), ("gzip", "accept-encoding"));
    assert!(packed.bytes.len() * 4 < plain.bytes.len());
    let mut unpacked = Vec::new();
    GzDecoder::new(packed.bytes.as_slice()).read_to_end(&mut unpacked).unwrap();
    assert!(unpacked == plain.bytes);
    let small = client.send("GET", "/v1/me", &[("accept-encoding", "gzip")], "").await;
    assert_eq!(small.json()["user"]["login"], "alice", "a small response is not compressed");
}
