//! Tests for records: preconditions, options, transactions and changes.

use crate::fixture::{Client, RECORD, RECORDS, wait_until};
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

const TRANSACTIONS: &str = "/v1/tenants/acme/transactions";

fn put_body(value: Value) -> Value {
    json!({ "fields": value })
}

#[tokio::test(start_paused = true)]
async fn record_writes_require_matching_etag() {
    let client = Client::start("alice").await;
    assert_eq!(client.get(RECORD).await.problem_type(), "not-found");
    let created = client.send_json("PUT", RECORD, &[], put_body(json!({"a": 1, "b": "x"}))).await;
    assert_eq!(created.status, 201);
    let tag = created.header("etag").to_owned();
    assert_eq!(format!("\"{}\"", created.json()["etag"].as_str().unwrap()), tag);
    let session_header = [("holdfast-session", created.header("holdfast-session"))];
    let read = client.send("GET", &format!("{RECORD}?level=session"), &session_header, "").await;
    assert_eq!((read.header("etag"), read.json()["fields"].clone()), (tag.as_str(), json!({"a": 1, "b": "x"})));
    assert_eq!(read.header("cache-control"), "no-store");
    assert_eq!(client.put_record(RECORD, &[]).await.status, 428);
    assert_eq!(client.put_record(RECORD, &[("if-none-match", "*")]).await.status, 412);
    assert_eq!(client.put_record(RECORD, &[("if-match", "\"other\"")]).await.status, 412);
    let patch = json!({"set": {"b": null}, "increment": {"a": 4}});
    assert_eq!(client.send_json("PATCH", RECORD, &[], patch.clone()).await.status, 428);
    let patched = client.send_json("PATCH", RECORD, &[("if-match", &tag)], patch).await;
    assert_eq!(patched.status, 200);
    assert_ne!(patched.header("etag"), tag);
    assert_eq!(client.get(RECORD).await.json()["fields"], json!({"a": 5, "b": null}));
    assert_eq!(client.send("DELETE", RECORD, &[], "").await.status, 428);
    assert_eq!(client.send("DELETE", RECORD, &[("if-match", &tag)], "").await.status, 412);
    let deleted = client.send("DELETE", RECORD, &[("if-match", "*")], "").await;
    assert_eq!((deleted.status.as_u16(), deleted.bytes.len()), (204, 0));
    assert_eq!(client.send("DELETE", RECORD, &[("if-match", "*")], "").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn request_and_response_bytes_count_towards_quota() {
    let client = Client::start("alice").await;
    let quota = json!({"quota": {"bytes_per_second": 1_000}});
    assert_eq!(client.as_user("carol").send_json("PATCH", "/v1/tenants/acme", &[], quota).await.status, 200);
    // Each byte beyond the first thousand costs a millisecond.
    let counted_bytes = async || {
        let bytes = client.get("/v1/me").await.json()["retry_after_ms"].as_u64().unwrap() + 1_000;
        tokio::time::sleep(Duration::from_millis(bytes)).await;
        bytes as usize
    };
    let body = put_body(json!({"b": "x".repeat(5_000)}));
    let written = client.send_json("PUT", RECORD, &[], body.clone()).await;
    assert_eq!(counted_bytes().await, body.to_string().len() + written.bytes.len());
    let read = client.get(RECORD).await;
    assert_eq!(counted_bytes().await, read.bytes.len());
}

#[tokio::test(start_paused = true)]
async fn get_with_current_etag_returns_304() {
    let client = Client::start("alice").await;
    let created = client.put_record(RECORD, &[]).await;
    let tag = created.header("etag");
    let cached = client.send("GET", RECORD, &[("if-none-match", tag)], "").await;
    assert_eq!((cached.status.as_u16(), cached.bytes.len(), cached.header("etag")), (304, 0, tag));
    assert_eq!(client.send("GET", RECORD, &[("if-none-match", "\"old\"")], "").await.status, 200);
    assert_eq!(client.send("GET", RECORD, &[("if-match", "\"old\"")], "").await.status, 412);
}

#[tokio::test(start_paused = true)]
async fn write_honours_session_durability_and_idempotency_headers() {
    let network = MemoryNetwork::new(7);
    let [client, us, ap] = Client::start_regions(&network, ["eu", "us", "ap"]).await;
    network.partition(&[client.node.local.id, us.node.local.id], &[ap.node.local.id]);
    let forged = client.put_record(RECORD, &[("holdfast-session", "mine")]).await;
    assert_eq!(forged.json()["violations"][0]["at"], "Holdfast-Session");
    assert_eq!(client.put_record(RECORD, &[("holdfast-durability", "remote:1")]).await.status, 201);
    let headers = [("holdfast-durability", "remote:2"), ("if-match", "*"), ("idempotency-key", "again")];
    assert!(!client.put_record(RECORD, &headers).await.headers.contains_key("idempotency-replayed"));
    let response = client.put_record(RECORD, &headers).await;
    assert_eq!((response.status.as_u16(), response.json()["durable"].clone()), (202, json!("locally")));
    assert_eq!(response.header("location"), "/v1/tenants/acme/durability");
    assert_eq!(response.header("idempotency-replayed"), "true");
    let session_header = [("holdfast-session", response.header("holdfast-session"))];
    let poll = client.send("GET", "/v1/tenants/acme/durability", &session_header, "").await;
    assert_eq!(poll.json(), json!({"durable_in": ["us"], "pending_in": ["ap"]}));
    assert_eq!(client.get("/v1/tenants/acme/durability").await.problem_type(), "invalid");
}

#[tokio::test(start_paused = true)]
async fn other_region_distinguishes_retry_from_idempotency_key_reuse() {
    let [eu, us] = Client::start_regions(&MemoryNetwork::new(7), ["eu", "us"]).await;
    let key = [("idempotency-key", "once"), ("holdfast-durability", "remote:1")];
    assert_eq!(eu.put_record(RECORD, &key).await.status, 201);
    assert_eq!(us.put_record(RECORD, &key).await.header("idempotency-replayed"), "true");
    assert_eq!(us.put_record(&format!("{RECORD}2"), &key).await.problem_type(), "idempotency-reuse");
    let check = async |tag: &str| {
        let body = json!({"operations": [{"op": "check", "table": "calls", "key": "-", "if_match": tag}]});
        us.send_json("POST", "/v1/tenants/acme/transactions", &key[..1], body).await
    };
    assert_eq!(check("-").await.header("idempotency-replayed"), "true");
    assert_eq!(check("*").await.problem_type(), "idempotency-reuse");
}

#[tokio::test(start_paused = true)]
async fn idempotency_key_is_rejected_for_any_different_request() {
    let client = Client::start("alice").await;
    let requests = [
        ("PUT", RECORD, "\"x\"", put_body(json!({"a": 1}))),
        ("PUT", RECORD, "\"x\"", put_body(json!({"a": 2}))),
        ("PUT", RECORD, "\"y\"", put_body(json!({"a": 1}))),
        ("PUT", "/v1/tenants/acme/tables/calls/records/l", "\"x\"", put_body(json!({"a": 1}))),
        ("PATCH", RECORD, "\"x\"", json!({"set": {"a": 1}})),
    ];
    let send = async |request: usize, key: usize| {
        let (method, path, tag, body) = requests[request].clone();
        client.send_json(method, path, &[("idempotency-key", &format!("k{key}")), ("if-none-match", tag)], body).await
    };
    for first in 0..requests.len() {
        assert!(send(first, first).await.status.is_success());
        assert_eq!(send(first, first).await.header("idempotency-replayed"), "true");
        for other in (0..requests.len()).filter(|other| *other != first) {
            assert_eq!(send(other, first).await.problem_type(), "idempotency-reuse", "{other} after {first}");
        }
    }
    let without_key = async || client.put_record(RECORD, &[("if-match", "*")]).await;
    assert_ne!(without_key().await.header("etag"), without_key().await.header("etag"));
}

#[tokio::test(start_paused = true)]
async fn validation_error_identifies_invalid_header_or_parameter() {
    let client = Client::start("alice").await;
    let invalid = [
        ("holdfast-durability", "soon"),
        ("holdfast-durability", "remote:99"),
        ("idempotency-key", "with space"),
        ("idempotency-key", ""),
        ("if-match", "unquoted"),
        ("holdfast-session", ""),
    ];
    for (name, value) in invalid {
        let response = client.put_record(RECORD, &[(name, value)]).await;
        let location = response.json()["violations"][0]["at"].as_str().unwrap().to_lowercase();
        assert_eq!((response.status.as_u16(), location.as_str()), (422, name), "{value}");
    }
    let both = [("if-match", "*"), ("if-none-match", "*")];
    assert_eq!(client.put_record(RECORD, &both).await.status, 412, "contradictory preconditions");
    for query in ["limit=0", "limit=501", "limit=-1", "limit=1&limit=2", "level=best", "level=session", "fields=a,,b"] {
        assert_eq!(client.get(&format!("{RECORDS}?{query}")).await.status, 422, "{query}");
    }
    let long_key_path = format!("{RECORDS}/{}", "k".repeat(513));
    assert_eq!(client.put_record(&long_key_path, &[]).await.problem_type(), "invalid");
    assert_eq!(client.get(&format!("{RECORDS}/%ff")).await.problem_type(), "malformed");
    for patch in [json!({}), json!({"set": {"a": 1}, "increment": {"a": 1}}), json!({"increment": {"a": 1.5}})] {
        let response = client.send_json("PATCH", RECORD, &[("if-match", "*")], patch.clone()).await;
        assert_eq!(response.problem_type(), "invalid", "{patch}");
    }
}

#[tokio::test(start_paused = true)]
async fn record_read_percent_decodes_key_and_selects_fields() {
    let client = Client::start("alice").await;
    let path = "/v1/tenants/acme/tables/calls/records/a%2Fb%20%C3%A4";
    assert_eq!(client.send_json("PUT", path, &[], put_body(json!({"a": 1, "b": "x"}))).await.status, 201);
    let read = client.get(&format!("{path}?fields=b&level=local")).await.json();
    assert_eq!((read["key"].clone(), read["fields"].clone()), (json!("a/b ä"), json!({"b": "x"})));
}

#[tokio::test(start_paused = true)]
async fn transaction_results_follow_operation_order() {
    let client = Client::start("alice").await;
    let mut tags = Vec::new();
    for key in ["b", "c", "d"] {
        tags.push(client.put_record(&format!("{RECORDS}/{key}"), &[]).await.json()["etag"].clone());
    }
    let body = json!({"operations": [
        {"op": "put", "table": "calls", "key": "a", "fields": {"a": 7}, "if_none_match": "*"},
        {"op": "patch", "table": "calls", "key": "b", "increment": {"a": -2}, "if_match": tags[0]},
        {"op": "delete", "table": "calls", "key": "c"},
        {"op": "check", "table": "calls", "key": "d", "if_match": "*"},
    ]});
    client.put_record(RECORD, &[]).await;
    // Each precondition fails for another record.
    for (operation, key) in [(0, "k"), (1, "k"), (3, "missing")] {
        let mut body = body.clone();
        body["operations"][operation]["key"] = key.into();
        let refused = client.post(TRANSACTIONS, body).await;
        assert_eq!((refused.status.as_u16(), &refused.json()["operation"]), (412, &json!(operation)));
    }
    let response = client.send_json("POST", TRANSACTIONS, &[("idempotency-key", "t1")], body).await;
    assert_eq!(response.status, 200);
    let session_header = [("holdfast-session", response.header("holdfast-session"))];
    let list = client.send("GET", &format!("{RECORDS}?level=session&to=e"), &session_header, "").await.json();
    let records = list["records"].as_array().unwrap();
    let stored: Value = records.iter().map(|record| json!([record["key"], record["fields"]["a"]])).collect();
    assert_eq!(stored, json!([["a", 7], ["b", -1], ["d", 1]]));
    let results = [&records[0]["etag"], &records[1]["etag"], &Value::Null, &tags[2]].map(|tag| json!({"etag": tag}));
    assert_eq!(response.json()["results"], json!(results));
    let other = json!({"operations": [{"op": "delete", "table": "calls", "key": "d"}]});
    let reused = client.send_json("POST", TRANSACTIONS, &[("idempotency-key", "t1")], other).await;
    assert_eq!(reused.problem_type(), "idempotency-reuse");
}

#[tokio::test(start_paused = true)]
async fn invalid_transaction_error_identifies_the_failing_operation() {
    let client = Client::start("alice").await;
    let delete = json!({"op": "delete", "table": "calls", "key": "c"});
    let invalid = [
        json!([]),
        json!(vec![delete.clone(); 129]),
        json!([{"op": "explode", "table": "calls", "key": "c"}]),
        json!([{"op": "delete", "table": "calls", "key": "c", "fields": {}}]),
        json!([{"op": "delete", "table": "calls", "key": ""}]),
        json!([{"op": "check", "table": "calls", "key": "c"}]),
        json!([{"op": "put", "table": "calls", "key": "c", "fields": {"a": 1}, "if_none_match": "v1"}]),
        json!([{"op": "put", "table": "calls", "key": "c", "fields": {"a": 1}, "if_match": "\"v1\""}]),
    ];
    for operations in invalid {
        let response = client.post(TRANSACTIONS, json!({ "operations": operations })).await;
        assert_eq!(response.problem_type(), "invalid", "{operations}");
    }
    let second_invalid = json!({"operations": [delete, {"op": "check", "table": "calls", "key": "c"}]});
    let response = client.post(TRANSACTIONS, second_invalid).await;
    assert_eq!(response.json()["violations"][0]["at"], "operations[1]");
}

#[tokio::test(start_paused = true)]
async fn change_feed_supports_polling_and_server_sent_events() {
    let client = Client::start("alice").await;
    let changes = "/v1/tenants/acme/tables/calls/changes";
    let initial = client.get(changes).await;
    assert_eq!(initial.json(), json!({"changes": [], "more": false}));
    client.put_record(&format!("{RECORD}%0A"), &[]).await;
    client.put_record(RECORD, &[]).await;
    let first = initial.header("holdfast-session");
    let follow = async |token: &str| {
        client.send("GET", &format!("{changes}?limit=1&wait=0"), &[("holdfast-session", token)], "").await
    };
    let next = follow(first).await;
    let second = next.header("holdfast-session");
    assert_eq!(next.json()["changes"][0]["key"], "k\n");
    assert_eq!(follow(second).await.json()["changes"][0]["key"], "k");
    let headers = [("accept", "text/event-stream"), ("holdfast-session", second), ("last-event-id", first)];
    let events = client.send("GET", changes, &headers, "").await;
    assert_eq!(events.header("content-type"), "text/event-stream");
    let text = events.text();
    let blocks: Vec<&str> = text.split_terminator("\n\n").collect();
    // The id is in a block with data: `eventsource` of npm drops other blocks.
    let position = format!("event: position\nid: {}\ndata: {{\"more\":false}}", events.header("holdfast-session"));
    assert_eq!((blocks.len(), blocks[3]), (4, position.as_str()), "{text}");
    let data = blocks[1].strip_prefix("event: change\ndata: ").unwrap();
    assert_eq!(serde_json::from_str::<Value>(data).unwrap(), next.json()["changes"][0]);
    assert_eq!(client.get(&format!("{changes}?wait=21")).await.status, 422);
}

#[tokio::test(start_paused = true)]
async fn transaction_retried_in_other_region_returns_results_in_same_order() {
    let [eu, us] = Client::start_regions(&MemoryNetwork::new(7), ["eu", "us"]).await;
    let check = json!({"op": "check", "table": "calls", "key": "none", "if_none_match": "*"});
    let body = json!({"operations": [check, {"op": "put", "table": "calls", "key": "k", "fields": {"a": 1}}]});
    let headers = [("idempotency-key", "once")];
    let first = eu.send_json("POST", TRANSACTIONS, &headers, body.clone()).await.json();
    wait_until(async || (us.get(RECORD).await.status == 200).then_some(())).await;
    let replayed = us.send_json("POST", TRANSACTIONS, &headers, body).await;
    assert_eq!(replayed.header("idempotency-replayed"), "true");
    assert_eq!(replayed.json()["results"], first["results"]);
}

#[tokio::test(start_paused = true)]
async fn large_integer_is_refused_only_if_storing_would_round_it() {
    let alice = Client::start("alice").await;
    let table = "/v1/tenants/acme/tables/numbers";
    let fields = ["float", "decimal", "int", "list"].map(|kind| json!({"name": kind, "kind": kind}));
    assert_eq!(alice.post("/v1/tenants/acme/tables", json!({"name": "numbers", "fields": fields})).await.status, 201);
    for (field, number, is_refused) in [
        ("decimal", "1e19", false),
        ("decimal", "-3e19", false),
        ("decimal", "30000000000000000000", false),
        ("decimal", "30000000000000000001", true),
        ("float", "9007199254740993", true),
        ("float", "-18446744073709551617", true),
        ("float", "1152921504606846976", false),
        ("float", "1152921504606847000", false),
        ("float", "0.30000000000000000001", false),
        ("int", "9007199254740993", false),
        ("list", r#"["\\", "\" 30000000000000000001"]"#, false),
    ] {
        let fields = format!(r#""fields": {{"{field}": {number}}}"#);
        let key = number.replace(['"', '\\'], "") + field;
        let operations =
            format!(r#"{{"operations": [{{"op": "put", "table": "numbers", "key": "{key}", {fields}}}]}}"#);
        for (path, body) in [("tables/numbers/records", format!("{{{fields}}}")), ("transactions", operations)] {
            let path = format!("/v1/tenants/acme/{path}");
            let headers = [("content-type", "application/json")];
            let response = alice.send("POST", &path, &headers, body).await;
            assert_eq!(
                [response.status == 422, response.text().contains("rounded")],
                [is_refused; 2],
                "{}",
                response.text()
            );
        }
    }
    let export = alice.get(&format!("{table}/export?filter=float%3C9223372036854775807")).await;
    assert_eq!(export.status, 200, "a bound may be rounded");
}
