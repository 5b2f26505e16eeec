//! Tests of changes to tables, accounts and registers: each touches only what it names, and fails on a stale ETag.

use crate::fixture::{Client, until};
use crate::globex::{accepted, assert_refused};
use identity::{Grant, Role};
use serde_json::{Value, json};

const TABLES: &str = "/v1/tenants/acme/tables";

#[tokio::test(start_paused = true)]
async fn a_copy_is_described_like_its_source() {
    let alice = Client::start("alice").await;
    let fields = json!([{"name": "until", "kind": "time"}, {"name": "call", "kind": "text", "references": "calls"},
        {"name": "seats", "kind": "int", "merge": "counter", "minimum": 0}]);
    let table = json!({"name": "offers", "fields": fields, "indexes": [["seats"]], "unique_indexes": [["call"]],
        "strong": true, "history_days": 3, "combine_reads": true, "expires_at": "until"});
    accepted(&alice.post(TABLES, table).await);
    accepted(&alice.post(&format!("{TABLES}/offers/copy"), json!({"name": "later"})).await);
    let described = async |name: &str| {
        let path = format!("{TABLES}/{name}");
        until(async || alice.get(&path).await.status.is_success().then_some(())).await;
        alice.wait_for_indexes(&path).await;
        let mut view = alice.get(&path).await.json();
        view.as_object_mut().unwrap().retain(|member, _| !["id", "name", "etag", "copied_from"].contains(&&**member));
        view
    };
    assert_eq!(described("later").await, described("offers").await);
}

#[tokio::test(start_paused = true)]
async fn of_two_changes_of_one_version_the_second_is_refused() {
    let alice = Client::start("alice").await;
    let program = json!({"name": "dialer", "tenant": "acme", "grants": [{"role": "soc"}]});
    accepted(&alice.post("/v1/programs", program).await);
    let policy = |title: &str| json!({"title": title, "fields": {"subject": "workplace"}});
    let calls = format!("{TABLES}/calls");
    let entry = "/v1/registers/policy/desk";
    accepted(&alice.json("PUT", entry, &[("if-none-match", "*")], policy("Desk")).await);
    assert_eq!(alice.json("PUT", entry, &[("if-none-match", "*")], policy("Other")).await.status, 412);

    let networks = |network: &str| json!({"networks": [network]});
    let cases: [(_, &str, (&str, _), [Value; 2]); 4] = [
        ("PATCH", &calls, (&calls, "/etag"), [1, 2].map(|days| json!({"history_days": days}))),
        ("PATCH", "/v1/users/bob", ("/v1/users", "/users/1/etag"), ["B", "C"].map(|name| json!({"person": name}))),
        (
            "PATCH",
            "/v1/programs/dialer",
            ("/v1/programs", "/programs/0/etag"),
            ["10.1.0.0/16", "10.2.0.0/16"].map(networks),
        ),
        ("PUT", entry, (entry, "/etag"), ["A", "B"].map(policy)),
    ];
    for (method, path, (read, pointer), [first, second]) in cases {
        let tag = async || alice.get(read).await.json().pointer(pointer).unwrap().to_string();
        let seen = tag().await;
        accepted(&alice.json(method, path, &[("if-match", &seen)], first).await);
        assert_refused(&alice.json(method, path, &[("if-match", &seen)], second.clone()).await, 412, "ETag");
        accepted(&alice.json(method, path, &[("if-match", &tag().await)], second).await);
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_simultaneous_changes_one_is_refused() {
    let alice = Client::start("alice").await;
    let root = alice.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let policy = |title: &str| json!({"title": title, "fields": {"subject": "workplace"}});
    let quota = |requests: u32| json!({"quota": {"requests_per_second": requests}});
    accepted(&alice.json("PUT", "/v1/registers/policy/desk", &[], policy("Desk")).await);
    let cases = [
        (&alice, "PUT", "/v1/registers/policy/desk", ["A", "B"].map(policy)),
        (&root, "PATCH", "/v1/tenants/acme", [1000, 2000].map(quota)),
    ];
    for (client, method, path, [first, second]) in cases {
        let seen = client.get(path).await.json()["etag"].to_string();
        let headers = [("if-match", seen.as_str())];
        let (first, second) =
            tokio::join!(client.json(method, path, &headers, first), client.json(method, path, &headers, second));
        let mut statuses = [first.status.as_u16(), second.status.as_u16()];
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 412], "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_would_be_ignored_is_refused() {
    let alice = Client::start("alice").await;
    let calls = format!("{TABLES}/calls");
    for condition in [("if-match", "\"1-1\""), ("if-none-match", "*")] {
        assert_refused(&alice.send("DELETE", &calls, &[condition], "").await, 400, "cannot check If-Match");
    }
    let transaction = json!({"operations": [{"op": "put", "table": "calls", "key": "k", "fields": {}}]});
    for (condition, advice) in [
        (("if-match", "\"stale\""), "its operations"),
        (("if-none-match", "*"), "its operations"),
        (("if-unmodified-since", "Mon, 01 Jan 2001 00:00:00 GMT"), "use If-Match"),
    ] {
        let sent = alice.json("POST", "/v1/tenants/acme/transactions", &[condition], transaction.clone()).await;
        assert_refused(&sent, 400, advice);
    }
    accepted(&alice.send("DELETE", &calls, &[("if-match", "*")], "{}").await);
}

#[tokio::test(start_paused = true)]
async fn every_route_without_a_body_refuses_one() {
    let alice = Client::start("alice").await;
    let document: Value = serde_json::from_str(include_str!("../../../api/openapi.json")).unwrap();
    let routes = document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/v1/"));
    for (path, methods) in routes {
        for (method, operation) in methods.as_object().unwrap() {
            let path = path.replace(['{', '}'], "");
            let sent = alice.json(&method.to_uppercase(), &path, &[], json!({"dry_run": true})).await;
            let is_refused = sent.text().contains("reads no body");
            assert_eq!(is_refused, operation["requestBody"].is_null(), "{method} {path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn adding_a_field_again_replaces_none_of_its_rules() {
    let alice = Client::start("alice").await;
    let calls = format!("{TABLES}/calls");
    let add = async |field: Value| alice.json("PATCH", &calls, &[], json!({"add_fields": [field]})).await;
    let state = json!({"name": "state", "kind": "text", "enum": ["open"]});
    for field in [state.clone(), state, json!({"name": "state", "kind": "text"})] {
        assert!(accepted(&add(field).await).to_string().contains("open"));
    }
    for field in [json!({"name": "state", "kind": "text", "max_length": 9}), json!({"name": "state", "kind": "int"})] {
        assert_refused(&add(field).await, 422, "exists with another definition");
    }
}
