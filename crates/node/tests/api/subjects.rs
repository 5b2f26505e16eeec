//! Requests of data subjects: export, restriction, erasure and the deadline.

use crate::globex::{Globex, MARKER, accepted, assert_refused, salary};
use crate::instructions::{agreement, put};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};

const STEP: &str = "POST /v1/subject-requests/t-1";
const RECORDS: &str = "/v1/tenants/globex/tables/payroll/records";

/// Opens a request that mia owns, with the record `k` of `payroll`.
async fn opened() -> Globex {
    let globex = Globex::start().await;
    globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "mia"})).await;
    globex.ok("mia", STEP, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    globex
}

fn step(name: &str) -> Value {
    json!({"step": name})
}

#[tokio::test(start_paused = true)]
async fn an_export_needs_the_right_to_read_all_fields() {
    let globex = opened().await;
    assert_eq!(globex.ok("mia", STEP, step("export")).await["exported"]["payroll"][0]["fields"], salary());
    for login in ["ada", "hal", "otto", "carol"] {
        let refused = globex.send(login, STEP, step("export")).await;
        assert!(refused.status.is_client_error() && !refused.text().contains(MARKER), "{login}: {}", refused.text());
    }
    assert_eq!(globex.ok("ivy", "GET /v1/subject-requests", Null).await["requests"][0]["records"], json!({}));
    assert_eq!(globex.ok("alice", "GET /v1/subject-requests", Null).await["requests"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_restricted_record_is_neither_read_nor_written_until_that_is_lifted() {
    let globex = opened().await;
    assert_eq!(globex.send("mia", STEP, step("restrict")).await.status, 403);
    assert_eq!(globex.ok("ada", STEP, step("restrict")).await["restricted"], 1);
    for request in [format!("GET {RECORDS}/k"), format!("GET {RECORDS}/k/versions")] {
        assert_refused(&globex.send("mia", &request, Null).await, 403, "restricted");
    }
    let deleted = globex.client.of("mia").send("DELETE", &format!("{RECORDS}/k"), &[("if-match", "*")], "").await;
    assert_refused(&deleted, 403, "restricted");
    let page = globex.ok("mia", &format!("GET {RECORDS}"), Null).await;
    assert_eq!((page["records"].as_array().unwrap().len(), &page["records"][0]["key"]), (1, &json!("l")));
    assert_eq!(globex.ok("mia", STEP, step("export")).await["exported"]["payroll"][0]["key"], "k");
    globex.ok("ada", STEP, json!({"step": "close", "text": "told her"})).await;
    assert_eq!(globex.ok("ada", STEP, step("lift")).await["restricted"], 0);
    assert_eq!(globex.read("mia", "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn a_record_stays_restricted_while_another_request_restricts_it() {
    let globex = opened().await;
    let second = "POST /v1/subject-requests/t-2";
    globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "restriction", "owner": "mia"})).await;
    globex.ok("mia", second, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    for request in [STEP, second] {
        assert_eq!(globex.ok("ada", request, step("restrict")).await["restricted"], 1);
    }
    globex.ok("ada", STEP, step("lift")).await;
    assert_refused(&globex.send("mia", &format!("GET {RECORDS}/k"), Null).await, 403, "restricted");
    globex.ok("ada", second, step("lift")).await;
    assert_eq!(globex.read("mia", "payroll").await, Some(salary()));
}

#[tokio::test(start_paused = true)]
async fn an_erasure_removes_the_records_of_the_request() {
    let globex = opened().await;
    let erased = globex.ok("ada", STEP, step("erase")).await;
    assert_eq!(erased["steps"], json!(["mia found 1 records", "ada began erasure 1 of 1 records"]));
    assert_eq!(globex.read("mia", "payroll").await, None);
    globex.ok("mia", &format!("GET {RECORDS}/l"), Null).await;
    assert_refused(&globex.send("ada", STEP, step("erase")).await, 409, "has begun already");
    globex.ok("mia", STEP, json!({"step": "add", "records": {"payroll": ["l"]}})).await;
    globex.ok("ada", STEP, step("erase")).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_records_is_not_exported() {
    let globex = Globex::start().await;
    globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "access", "owner": "mia"})).await;
    assert_refused(&globex.send("mia", STEP, step("export")).await, 409, "subjects find");
}

#[tokio::test(start_paused = true)]
async fn an_overdue_request_fails_its_measure() {
    let globex = opened().await;
    let state = async || {
        let all = globex.ok("ada", "GET /v1/controls", Null).await;
        let checks = all["measures"].as_array().unwrap().iter().flat_map(|one| one["checks"].as_array().unwrap());
        checks.into_iter().find(|check| check["name"] == "subject-requests").unwrap()["state"].clone()
    };
    assert_eq!(state().await, "passed");
    let received_ms = globex.client.node.now_ms() - 32 * DAY_MS;
    let late = json!({"id": "t-2", "right": "access", "received_ms": received_ms});
    globex.ok("ada", "POST /v1/subject-requests", late).await;
    assert_eq!(state().await, "failed");
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_of_an_open_request_pages_through_a_table_without_a_recipient() {
    let globex = opened().await;
    put(&globex, "ada", "categories/payroll", json!({"*": "contact"})).await;
    globex.ok("ada", "PUT /v1/registers/agreement/dpa", agreement(&globex, DAY_MS)).await;
    let second_page = async || {
        let mia = globex.client.of("mia");
        let token = mia.get(&format!("{RECORDS}?limit=1")).await.json()["next_page_token"].clone();
        mia.get(&format!("{RECORDS}?limit=1&page_token={}", token.as_str().unwrap())).await
    };
    assert_eq!(second_page().await.json()["records"][0]["key"], "l");
    globex.ok("ada", STEP, json!({"step": "close", "text": "told her"})).await;
    assert_refused(&second_page().await, 403, "is an export");
}

/// Opens a request, with contacts and calls of the customer 4711 and of a stranger.
async fn with_calls() -> Globex {
    let globex = Globex::start().await;
    let text = |name: &str| json!({"name": name, "kind": "text"});
    let tables = "/v1/tenants/globex/tables";
    let calls = json!([{"name": "contact", "kind": "text", "references": "people"}, {"name": "secs", "kind": "int"},
        {"name": "cost", "kind": "decimal"}, text("note")]);
    for (name, fields) in [("people", json!([text("number"), text("email")])), ("talks", calls)] {
        globex.ok("ada", &format!("POST {tables}"), json!({"name": name, "fields": fields})).await;
    }
    let group = json!({"owner": "olga", "roles": [{"role": "agent", "tables": ["people", "talks"]}]});
    globex.edit_policy(|policy| policy["groups"]["sales"] = group).await;
    globex.grant("mia", "sales").await;
    for (record, fields) in [
        ("people/records/c-9", json!({"number": "4711", "email": "ann@example.com"})),
        ("people/records/47-11", json!({"number": "47-11"})),
        ("talks/records/own", json!({"contact": "c-9"})),
        ("talks/records/cost", json!({"cost": "47.11"})),
        ("talks/records/secs", json!({"secs": 4711})),
        ("talks/records/note", json!({"note": "ask ann@example.com first"})),
    ] {
        let path = format!("{tables}/{record}");
        let body = json!({"fields": fields}).to_string();
        let headers = [("if-none-match", "*"), ("content-type", "application/json")];
        let written = globex.client.of("mia").send("PUT", &path, &headers, body).await;
        assert_eq!(written.status, 201, "{}", written.text());
    }
    globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "mia"})).await;
    globex
}

fn find() -> Value {
    json!({"step": "find", "values": ["4711", "Ann@example.com"]})
}

fn matches(request: &Value) -> Vec<String> {
    let line = |one: &Value| ["key", "field", "state"].map(|member| one[member].as_str().unwrap_or("-")).join(" ");
    request["search"]["matches"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(start_paused = true)]
async fn matches_name_their_field_and_are_decided_before_an_erasure() {
    let globex = with_calls().await;
    let found = globex.ok("mia", STEP, find()).await;
    assert_eq!(
        matches(&found),
        ["c-9 email included", "note note undecided", "own contact included", "secs secs undecided"]
    );
    assert_refused(&globex.send("ada", STEP, step("erase")).await, 409, "undecided");
    let note = &found["search"]["matches"][1]["id"];
    let left =
        globex.ok("mia", STEP, json!({"step": "remove", "matches": [note], "records": {"talks": ["secs"]}})).await;
    assert_eq!(left["records"], json!({"people": ["c-9"], "talks": ["own"]}));
    globex.ok("ada", STEP, step("erase")).await;
    assert_eq!(globex.ok("mia", "GET /v1/tenants/globex/tables/talks/count", Null).await["count"], 3);
}

#[tokio::test(start_paused = true)]
async fn only_declared_fields_identify_a_person_and_an_import_of_her_says_so() {
    let globex = with_calls().await;
    put(&globex, "ada", "identifiers/people", json!({"fields": "number"})).await;
    let found = matches(&globex.ok("mia", STEP, json!({"step": "find", "values": ["ann@example.com"]})).await);
    assert_eq!(found, ["c-9 email undecided", "note note undecided"]);
    let found = matches(&globex.ok("mia", STEP, find()).await);
    assert_eq!(found, ["c-9 number included", "note note undecided", "own contact included", "secs secs undecided"]);
    globex.ok("mia", STEP, json!({"step": "remove", "records": {"talks": ["secs", "note"]}})).await;
    globex.ok("ada", STEP, step("erase")).await;
    let row = |key, number| json!({"op": "put", "table": "people", "key": key, "fields": {"number": number}});
    let rows = json!({"operations": [row("c-9", "1"), row("c-10", "4712"), row("c-11", "4711")]});
    let tried = globex.ok("mia", "POST /v1/tenants/globex/transactions?dry_run=true", rows).await;
    assert_eq!(tried["comparison"]["erased"], json!([0, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_removed_match_takes_along_what_was_found_through_it() {
    let globex = with_calls().await;
    globex.ok("mia", STEP, find()).await;
    let left = globex.ok("mia", STEP, json!({"step": "remove", "records": {"people": ["c-9"]}})).await;
    assert_eq!(left["records"], json!({}));
}

#[tokio::test(start_paused = true)]
async fn a_search_covers_tables_that_the_caller_may_not_read_and_hides_their_keys() {
    let globex = with_calls().await;
    let found = globex.ok("ada", STEP, find()).await;
    assert_eq!((matches(&found).len(), matches(&found)[0].as_str()), (4, "- email included"));
    let listed = globex.ok("ada", "GET /v1/subject-requests", Null).await;
    assert!(!format!("{found}{listed}").contains("c-9"), "{found}{listed}");
}

#[tokio::test(start_paused = true)]
async fn no_key_tells_whose_hidden_value_a_search_has_found() {
    for tables in [json!(["people:number", "talks"]), json!(["talks"])] {
        let globex = with_calls().await;
        let group = json!({"owner": "olga", "roles": [{"role": "reader", "tables": tables}]});
        globex.edit_policy(|policy| policy["groups"]["desk"] = group).await;
        globex.grant("otto", "desk").await;
        globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "access", "owner": "otto"})).await;
        let find = json!({"step": "find", "values": ["ann@example.com"]});
        let found = globex.ok("otto", "POST /v1/subject-requests/t-2", find).await;
        assert_eq!(matches(&found)[1..], ["note note undecided", "- contact included"], "{tables}");
        let shown = format!("{found}{}", globex.ok("otto", "GET /v1/subject-requests", Null).await);
        assert!(!shown.contains("c-9") && !shown.contains("\"own\""), "{shown}");
        assert_eq!(shown.contains("email"), tables == json!(["talks"]), "a hidden field has no name: {shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restriction_refuses_the_export_and_the_erasure_by_others() {
    let globex = opened().await;
    let second = "POST /v1/subject-requests/t-2";
    globex.ok("ada", STEP, step("restrict")).await;
    globex.ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "access", "owner": "mia"})).await;
    globex.ok("mia", second, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    assert_refused(&globex.send("mia", second, step("export")).await, 409, "another request restricts");
    assert_refused(&globex.send("ada", second, step("erase")).await, 409, "subjects lift t-1");
    let by_key = globex.send("ada", "POST /v1/tenants/globex/erasures", json!({"records": {"payroll": ["k"]}})).await;
    assert_refused(&by_key, 409, "subjects lift t-1");
    globex.ok("ada", STEP, step("erase")).await;
}

#[tokio::test(start_paused = true)]
async fn an_erasure_names_the_keys_that_have_no_record() {
    let globex = Globex::start().await;
    let body = json!({"records": {"payroll": ["k", "typo"]}});
    assert_eq!(globex.ok("ada", "POST /v1/tenants/globex/erasures", body).await["absent"], json!(["payroll/typo"]));
}

async fn write(globex: &Globex, operations: Value) {
    globex.ok("mia", "POST /v1/tenants/globex/transactions", json!({"operations": operations})).await;
}

#[tokio::test(start_paused = true)]
async fn changes_since_the_search_are_reviewed_and_erased_keys_are_still_followed() {
    let globex = with_calls().await;
    let find = json!({"step": "find", "values": ["4711"]});
    put(&globex, "ada", "identifiers/people", json!({"fields": "number"})).await;
    globex.ok("mia", STEP, find.clone()).await;
    globex.ok("mia", STEP, json!({"step": "remove", "records": {"talks": ["secs"]}})).await;
    write(&globex, json!([{"op": "put", "table": "talks", "key": "late", "fields": {"contact": "c-9"}}])).await;
    assert_refused(&globex.send("ada", STEP, step("erase")).await, 409, "1 matches are new");
    globex.ok("mia", STEP, find.clone()).await;
    write(
        &globex,
        json!([{"op": "patch", "table": "talks", "key": "own", "set": {"contact": "47-11"}, "if_match": "*"}]),
    )
    .await;
    assert_refused(&globex.send("mia", STEP, step("export")).await, 409, "1 matches are undecided");
    globex.ok("mia", STEP, json!({"step": "remove", "records": {"talks": ["own"]}})).await;
    globex.ok("ada", STEP, step("erase")).await;
    globex.ok("mia", "GET /v1/tenants/globex/tables/talks/records/own", Null).await;

    write(&globex, json!([{"op": "put", "table": "people", "key": "c-9", "fields": {"number": "1"}}])).await;
    write(&globex, json!([{"op": "put", "table": "talks", "key": "next", "fields": {"contact": "c-9"}}])).await;
    let found = matches(&globex.ok("mia", STEP, find).await);
    assert!(
        found.contains(&"c-9 key undecided".into()) && found.contains(&"next contact included".into()),
        "{found:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_erasure_that_matches_nothing_says_so() {
    let globex = with_calls().await;
    globex.ok("mia", STEP, json!({"step": "find", "values": ["nobody@example.com"]})).await;
    assert!(globex.ok("ada", STEP, step("erase")).await["steps"][1].as_str().unwrap().contains("nothing matches"));
}

#[tokio::test(start_paused = true)]
async fn only_the_tenant_s_own_alerts_and_incidents_are_counted() {
    let globex = opened().await;
    for (tenant, user) in [("globex", 1), ("globex", 2), ("acme", 1)] {
        crate::incidents::raise_in(&globex.client.of("carol"), tenant, user, detection::Severity::High).await;
    }
    let found = globex.ok("mia", STEP, json!({"step": "find", "values": ["user1"]})).await;
    let counts = found["search"]["remains"].as_array().unwrap().iter().map(|one| json!([one["what"], one["count"]]));
    assert_eq!(Value::from_iter(counts), json!([["alerts", 1], ["incidents", 1]]));
}

#[tokio::test(start_paused = true)]
async fn an_added_key_without_a_record_is_pointed_out() {
    let added = opened().await.ok("mia", STEP, json!({"step": "add", "records": {"payroll": ["nope"]}})).await;
    assert_eq!(added["steps"][1], "mia found 2 records (no record has 1 of the added keys: check them)");
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_erasure_was_refused_is_closed_only_on_purpose() {
    let globex = with_calls().await;
    globex.ok("mia", STEP, find()).await;
    assert_refused(&globex.send("ada", STEP, step("erase")).await, 409, "undecided");
    let mut close = json!({"step": "close", "text": "told her"});
    assert_refused(&globex.send("ada", STEP, close.clone()).await, 409, "nothing is erased");
    close["unerased"] = true.into();
    assert_eq!(globex.ok("ada", STEP, close).await["steps"][1], "ada was refused the erasure");
}

#[tokio::test(start_paused = true)]
async fn a_record_that_also_refers_to_somebody_else_is_undecided() {
    let globex = with_calls().await;
    let other = json!({"add_fields": [{"name": "other", "kind": "text", "references": "people"}]});
    let path = "/v1/tenants/globex/tables/talks";
    accepted(&globex.client.of("ada").json("PATCH", path, &[("if-match", "*")], other).await);
    let both = json!({"op": "put", "table": "talks", "key": "both", "fields": {"contact": "c-9", "other": "47-11"}});
    write(&globex, json!([both])).await;
    assert_eq!(matches(&globex.ok("mia", STEP, find()).await)[1], "both contact undecided");
}
