//! Tests of transactions that count their differences, and of their dry runs.

use crate::fixture::{Answer, Client};
use crate::globex::{Globex, MARKER, accepted, assert_refused};
use identity::{Grant, Role};
use serde_json::{Value, json};

const PEOPLE: &str = "/v1/tenants/acme/tables/people";

/// Returns a client for a table with the records `a` and `b`.
async fn people() -> Client {
    let alice = Client::start("alice").await;
    let fields = json!([
        {"name": "name", "kind": "text", "required": true},
        {"name": "blocked", "kind": "bool", "default": false},
        {"name": "seats", "kind": "int", "merge": "counter", "minimum": 0},
    ]);
    let table = json!({"name": "people", "fields": fields, "unique_indexes": [["name"]]});
    accepted(&alice.post("/v1/tenants/acme/tables", table).await);
    alice.wait_for_indexes(PEOPLE).await;
    let rows = [put("a", json!({"name": "Ann", "blocked": true, "seats": 3})), put("b", json!({"name": "Bob"}))];
    accepted(&transact(&alice, "compare", &rows).await);
    alice
}

fn put(key: &str, fields: Value) -> Value {
    json!({"op": "put", "table": "people", "key": key, "fields": fields, "overwrite": true})
}

fn merge(key: &str, set: Value) -> Value {
    json!({"op": "patch", "table": "people", "key": key, "set": set, "create": true})
}

async fn transact(client: &Client, mode: &str, operations: &[Value]) -> Answer {
    let path = format!("/v1/tenants/acme/transactions?{mode}=true");
    let body = json!({"operations": operations});
    client.post(&path, body).await
}

async fn records(client: &Client) -> Value {
    accepted(&client.get(&format!("{PEOPLE}/records")).await)["records"].take()
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_counts_as_the_write_does_and_changes_nothing() {
    let alice = people().await;
    let before = records(&alice).await;
    let rows = [("a", "Ann"), ("b", "Bob"), ("c", "Cy")];
    let rows = rows.map(|(key, name)| put(key, json!({"name": name})));
    let lost = json!({"people": {"blocked": 1, "seats": 1}});
    let expected = json!({"created": [2], "changed": 1, "same": 1, "uncompared": 0, "lost": lost});
    let body = json!({"operations": rows});
    let send = async |mode: &str| {
        let path = format!("/v1/tenants/acme/transactions?{mode}=true");
        accepted(&alice.json("POST", &path, &[("idempotency-key", "night")], body.clone()).await)["comparison"].take()
    };
    assert_eq!(send("dry_run").await, expected);
    assert_eq!(records(&alice).await, before);
    assert_eq!(send("compare").await, expected);
    assert_eq!(records(&alice).await[0]["fields"], json!({"name": "Ann", "blocked": false, "seats": 0}));
    assert_eq!(send("compare").await, json!({"created": [2], "changed": 0, "same": 0, "uncompared": 2, "lost": {}}));
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_is_refused_by_the_rules_and_is_in_the_audit_log() {
    let alice = people().await;
    let dry = async |operation: Value| transact(&alice, "dry_run", &[operation]).await;
    assert_refused(&dry(merge("c", json!({"blocked": true}))).await, 422, "needs a value");
    assert_refused(&dry(merge("c", json!({"name": "Ann"}))).await, 409, "must be unique");
    let take = |seats: i64| json!({"op": "patch", "table": "people", "key": "a", "increment": {"seats": -seats}});
    assert_refused(&dry(take(4)).await, 409, "below zero");
    assert_eq!(accepted(&dry(take(3)).await)["comparison"]["changed"], 1);

    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let entries = async |action: &str| {
        let page = accepted(&otto.get(&format!("/v1/audit/entries?action={action}&actor=alice")).await);
        let line =
            |entry: &Value| format!("{} {}", entry["event"]["resource"], entry["event"]["outcome"]).replace('"', "");
        let mut lines: Vec<String> = page["entries"].as_array().unwrap().iter().map(line).collect();
        lines.sort();
        lines.join(", ").replace("tenants/acme/tables/people/", "")
    };
    let checks = "records/a failure, records/a success, records/c failure, records/c failure";
    assert_eq!(entries("record.check").await, checks);
    // The write of `people` has compared too, and counts as no read.
    assert_eq!(entries("record.query").await, "dry-run success");
    assert_eq!(entries("record.view").await + &entries("record.patch").await, "");
}

#[tokio::test(start_paused = true)]
async fn a_patch_without_fields_leaves_its_record_and_hidden_fields_neither_count_nor_go() {
    let alice = people().await;
    let before = records(&alice).await;
    assert_eq!(accepted(&transact(&alice, "compare", &[merge("a", json!({}))]).await)["comparison"]["same"], 1);
    assert_eq!(records(&alice).await, before);
    let mia = alice.add_user("mia", "acme", alice.limited(Role::Agent, &[("people", "name")])).await;
    let replaced = accepted(&transact(&mia, "compare", &[put("a", json!({"name": "Ann"}))]).await);
    assert_eq!(replaced["comparison"], json!({"created": [], "changed": 0, "same": 1, "uncompared": 0, "lost": {}}));
    assert_eq!(records(&alice).await[0]["fields"], before[0]["fields"]);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_may_only_write_does_not_learn_whether_it_has_guessed_a_value() {
    let globex = Globex::start().await;
    let edit = |policy: &mut Value| {
        policy["roles"]["clerk"]["actions"] = json!(["record.write"]);
        policy["groups"]["clerks"]["roles"][0]["tables"] = json!(["payroll"]);
    };
    globex.edit_policy(edit).await;
    globex.grant("sam", "clerks").await;
    for mode in ["dry_run", "compare"] {
        let guess = |key, salary| json!({"op": "patch", "table": "payroll", "key": key, "set": {"salary": salary}});
        let bare = json!({"op": "patch", "table": "payroll", "key": "new", "create": true});
        let body = json!({"operations": [guess("k", json!(MARKER)), guess("l", Value::Null), bare]});
        let answer = globex.ok("sam", &format!("POST /v1/tenants/globex/transactions?{mode}=true"), body).await;
        assert_eq!(answer["comparison"], json!({"created": [2], "changed": 0, "same": 0, "uncompared": 2, "lost": {}}));
    }
}
