//! Tests of changes to tables, accounts and registers: each touches only what it names, and fails on a stale ETag.

use crate::fixture::{Client, wait_until};
use crate::globex::{assert_refused, expect_ok};
use identity::{Grant, Role};
use serde_json::{Value, json};

const TABLES: &str = "/v1/tenants/acme/tables";

#[tokio::test(start_paused = true)]
async fn copied_table_has_same_definition_as_its_source() {
    let alice = Client::start("alice").await;
    let fields = json!([{"name": "until", "kind": "time"}, {"name": "call", "kind": "text", "references": "calls"},
        {"name": "seats", "kind": "int", "merge": "counter", "minimum": 0}]);
    let table = json!({"name": "offers", "fields": fields, "indexes": [["seats"]], "unique_indexes": [["call"]],
        "strong": true, "history_days": 3, "combine_reads": true, "expires_at": "until"});
    expect_ok(&alice.post(TABLES, table).await);
    expect_ok(&alice.post(&format!("{TABLES}/offers/copy"), json!({"name": "later"})).await);
    let describe = async |name: &str| {
        let path = format!("{TABLES}/{name}");
        wait_until(async || alice.get(&path).await.status.is_success().then_some(())).await;
        alice.wait_for_indexes(&path).await;
        let mut view = alice.get(&path).await.json();
        view.as_object_mut().unwrap().retain(|member, _| !["id", "name", "etag", "copied_from"].contains(&&**member));
        view
    };
    assert_eq!(describe("later").await, describe("offers").await);
}

#[tokio::test(start_paused = true)]
async fn change_with_stale_etag_returns_412() {
    let alice = Client::start("alice").await;
    let service_account = json!({"name": "dialer", "tenant": "acme", "grants": [{"role": "soc"}]});
    expect_ok(&alice.post("/v1/programs", service_account).await);
    let policy = |title: &str| json!({"title": title, "fields": {"subject": "workplace"}});
    let calls = format!("{TABLES}/calls");
    let entry = "/v1/registers/policy/desk";
    expect_ok(&alice.send_json("PUT", entry, &[("if-none-match", "*")], policy("Desk")).await);
    assert_eq!(alice.send_json("PUT", entry, &[("if-none-match", "*")], policy("Other")).await.status, 412);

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
    for (method, path, (read_path, pointer), [first, second]) in cases {
        let current_etag = async || alice.get(read_path).await.json().pointer(pointer).unwrap().to_string();
        let etag = current_etag().await;
        expect_ok(&alice.send_json(method, path, &[("if-match", &etag)], first).await);
        assert_refused(&alice.send_json(method, path, &[("if-match", &etag)], second.clone()).await, 412, "ETag");
        expect_ok(&alice.send_json(method, path, &[("if-match", &current_etag().await)], second).await);
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_two_concurrent_updates_with_same_etag_returns_412() {
    let alice = Client::start("alice").await;
    let platform_admin = alice.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let policy = |title: &str| json!({"title": title, "fields": {"subject": "workplace"}});
    let quota = |requests: u32| json!({"quota": {"requests_per_second": requests}});
    expect_ok(&alice.send_json("PUT", "/v1/registers/policy/desk", &[], policy("Desk")).await);
    let cases = [
        (&alice, "PUT", "/v1/registers/policy/desk", ["A", "B"].map(policy)),
        (&platform_admin, "PATCH", "/v1/tenants/acme", [1000, 2000].map(quota)),
    ];
    for (client, method, path, [first, second]) in cases {
        let etag = client.get(path).await.json()["etag"].to_string();
        let headers = [("if-match", etag.as_str())];
        let (first, second) = tokio::join!(
            client.send_json(method, path, &headers, first),
            client.send_json(method, path, &headers, second)
        );
        let mut statuses = [first.status.as_u16(), second.status.as_u16()];
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 412], "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn unsupported_precondition_returns_400() {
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
        let response =
            alice.send_json("POST", "/v1/tenants/acme/transactions", &[condition], transaction.clone()).await;
        assert_refused(&response, 400, advice);
    }
    expect_ok(&alice.send("DELETE", &calls, &[("if-match", "*")], "{}").await);
}

#[tokio::test(start_paused = true)]
async fn bodyless_routes_reject_request_body() {
    let alice = Client::start("alice").await;
    let document: Value = serde_json::from_str(include_str!("../../../api/openapi.json")).unwrap();
    let routes = document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/v1/"));
    for (path, methods) in routes {
        for (method, operation) in methods.as_object().unwrap() {
            let path = path.replace(['{', '}'], "");
            let response = alice.send_json(&method.to_uppercase(), &path, &[], json!({"dry_run": true})).await;
            let is_refused = response.text().contains("reads no body");
            assert_eq!(is_refused, operation["requestBody"].is_null(), "{method} {path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn adding_existing_field_again_keeps_its_constraints() {
    let alice = Client::start("alice").await;
    let calls = format!("{TABLES}/calls");
    let add = async |field: Value| alice.send_json("PATCH", &calls, &[], json!({"add_fields": [field]})).await;
    let state = json!({"name": "state", "kind": "text", "enum": ["open"]});
    for field in [state.clone(), state, json!({"name": "state", "kind": "text"})] {
        assert!(expect_ok(&add(field).await).to_string().contains("open"));
    }
    for field in [json!({"name": "state", "kind": "text", "max_length": 9}), json!({"name": "state", "kind": "int"})] {
        assert_refused(&add(field).await, 422, "exists with another definition");
    }
}
