//! Tests of transactions that count their differences, and of their dry runs.

use crate::fixture::{Client, TestResponse};
use crate::globex::{Globex, MARKER, assert_refused, expect_ok};
use identity::{Grant, Role};
use serde_json::{Value, json};

const PEOPLE: &str = "/v1/tenants/acme/tables/people";

/// Returns a client for a table with the records `a` and `b`.
async fn start_with_people() -> Client {
    let alice = Client::start("alice").await;
    let fields = json!([
        {"name": "name", "kind": "text", "required": true},
        {"name": "blocked", "kind": "bool", "default": false},
        {"name": "seats", "kind": "int", "merge": "counter", "minimum": 0},
    ]);
    let table = json!({"name": "people", "fields": fields, "unique_indexes": [["name"]]});
    expect_ok(&alice.post("/v1/tenants/acme/tables", table).await);
    alice.wait_for_indexes(PEOPLE).await;
    let rows = [
        put_operation("a", json!({"name": "Ann", "blocked": true, "seats": 3})),
        put_operation("b", json!({"name": "Bob"})),
    ];
    expect_ok(&transact(&alice, "compare", &rows).await);
    alice
}

fn put_operation(key: &str, fields: Value) -> Value {
    json!({"op": "put", "table": "people", "key": key, "fields": fields, "overwrite": true})
}

fn upsert_operation(key: &str, set: Value) -> Value {
    json!({"op": "patch", "table": "people", "key": key, "set": set, "create": true})
}

async fn transact(client: &Client, mode: &str, operations: &[Value]) -> TestResponse {
    let path = format!("/v1/tenants/acme/transactions?{mode}=true");
    let body = json!({"operations": operations});
    client.post(&path, body).await
}

async fn list_records(client: &Client) -> Value {
    expect_ok(&client.get(&format!("{PEOPLE}/records")).await)["records"].take()
}

#[tokio::test(start_paused = true)]
async fn transaction_dry_run_reports_differences_without_writing() {
    let alice = start_with_people().await;
    let before = list_records(&alice).await;
    let rows = [("a", "Ann"), ("b", "Bob"), ("c", "Cy")];
    let rows = rows.map(|(key, name)| put_operation(key, json!({"name": name})));
    let lost = json!({"people": {"blocked": 1, "seats": 1}});
    let expected = json!({"created": [2], "changed": 1, "same": 1, "uncompared": 0, "lost": lost});
    let body = json!({"operations": rows});
    let send = async |mode: &str| {
        let path = format!("/v1/tenants/acme/transactions?{mode}=true");
        expect_ok(&alice.send_json("POST", &path, &[("idempotency-key", "night")], body.clone()).await)["comparison"]
            .take()
    };
    assert_eq!(send("dry_run").await, expected);
    assert_eq!(list_records(&alice).await, before);
    assert_eq!(send("compare").await, expected);
    assert_eq!(list_records(&alice).await[0]["fields"], json!({"name": "Ann", "blocked": false, "seats": 0}));
    assert_eq!(send("compare").await, json!({"created": [2], "changed": 0, "same": 0, "uncompared": 2, "lost": {}}));
}

#[tokio::test(start_paused = true)]
async fn transaction_dry_run_enforces_constraints_and_is_audited() {
    let alice = start_with_people().await;
    let dry_run = async |operation: Value| transact(&alice, "dry_run", &[operation]).await;
    assert_refused(&dry_run(upsert_operation("c", json!({"blocked": true}))).await, 422, "needs a value");
    assert_refused(&dry_run(upsert_operation("c", json!({"name": "Ann"}))).await, 409, "must be unique");
    let take_seats = |seats: i64| json!({"op": "patch", "table": "people", "key": "a", "increment": {"seats": -seats}});
    assert_refused(&dry_run(take_seats(4)).await, 409, "below zero");
    assert_eq!(expect_ok(&dry_run(take_seats(3)).await)["comparison"]["changed"], 1);

    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let entries = async |action: &str| {
        let page = expect_ok(&otto.get(&format!("/v1/audit/entries?action={action}&actor=alice")).await);
        let line =
            |entry: &Value| format!("{} {}", entry["event"]["resource"], entry["event"]["outcome"]).replace('"', "");
        let mut lines: Vec<String> = page["entries"].as_array().unwrap().iter().map(line).collect();
        lines.sort();
        lines.join(", ").replace("tenants/acme/tables/people/", "")
    };
    let expected = "records/a failure, records/a success, records/c failure, records/c failure";
    assert_eq!(entries("record.check").await, expected);
    // The write of `people` has compared too, and counts as no read.
    assert_eq!(entries("record.query").await, "dry-run success");
    assert_eq!(entries("record.view").await + &entries("record.patch").await, "");
}

#[tokio::test(start_paused = true)]
async fn transaction_diff_ignores_empty_patches_and_hidden_fields() {
    let alice = start_with_people().await;
    let before = list_records(&alice).await;
    assert_eq!(
        expect_ok(&transact(&alice, "compare", &[upsert_operation("a", json!({}))]).await)["comparison"]["same"],
        1
    );
    assert_eq!(list_records(&alice).await, before);
    let mia = alice.add_user("mia", "acme", alice.limited_grant(Role::Agent, &[("people", "name")])).await;
    let replaced = expect_ok(&transact(&mia, "compare", &[put_operation("a", json!({"name": "Ann"}))]).await);
    assert_eq!(replaced["comparison"], json!({"created": [], "changed": 0, "same": 1, "uncompared": 0, "lost": {}}));
    assert_eq!(list_records(&alice).await[0]["fields"], before[0]["fields"]);
}

#[tokio::test(start_paused = true)]
async fn write_only_session_cannot_confirm_guessed_values() {
    let globex = Globex::start().await;
    let edit = |policy: &mut Value| {
        policy["roles"]["clerk"]["actions"] = json!(["record.write"]);
        policy["groups"]["clerks"]["roles"][0]["tables"] = json!(["payroll"]);
    };
    globex.edit_policy(edit).await;
    globex.grant("sam", "clerks").await;
    for mode in ["dry_run", "compare"] {
        let guess = |key, salary| json!({"op": "patch", "table": "payroll", "key": key, "set": {"salary": salary}});
        let empty_upsert = json!({"op": "patch", "table": "payroll", "key": "new", "create": true});
        let body = json!({"operations": [guess("k", json!(MARKER)), guess("l", Value::Null), empty_upsert]});
        let response = globex.send_ok("sam", &format!("POST /v1/tenants/globex/transactions?{mode}=true"), body).await;
        assert_eq!(
            response["comparison"],
            json!({"created": [2], "changed": 0, "same": 0, "uncompared": 2, "lost": {}})
        );
    }
}
