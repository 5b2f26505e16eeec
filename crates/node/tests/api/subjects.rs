//! Requests of data subjects: export, restriction, erasure and the deadline.

use crate::agreements::{agreement, put_entry};
use crate::globex::{Globex, MARKER, assert_refused, expect_ok, payroll_fields};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};

const TAKE_STEP: &str = "POST /v1/subject-requests/t-1";
const RECORDS: &str = "/v1/tenants/globex/tables/payroll/records";

/// Opens a request that mia owns, with the record `k` of `payroll`.
async fn start_with_request() -> Globex {
    let globex = Globex::start().await;
    globex.send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "mia"})).await;
    globex.send_ok("mia", TAKE_STEP, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    globex
}

fn step(name: &str) -> Value {
    json!({"step": name})
}

#[tokio::test(start_paused = true)]
async fn data_subject_export_needs_right_to_read_all_fields() {
    let globex = start_with_request().await;
    assert_eq!(
        globex.send_ok("mia", TAKE_STEP, step("export")).await["exported"]["payroll"][0]["fields"],
        payroll_fields()
    );
    for login in ["ada", "hal", "otto", "carol"] {
        let refused = globex.send(login, TAKE_STEP, step("export")).await;
        assert!(refused.status.is_client_error() && !refused.text().contains(MARKER), "{login}: {}", refused.text());
    }
    assert_eq!(globex.send_ok("ivy", "GET /v1/subject-requests", Null).await["requests"][0]["records"], json!({}));
    assert_eq!(globex.send_ok("alice", "GET /v1/subject-requests", Null).await["requests"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn restricted_record_rejects_reads_and_writes_until_restriction_is_lifted() {
    let globex = start_with_request().await;
    assert_eq!(globex.send("mia", TAKE_STEP, step("restrict")).await.status, 403);
    assert_eq!(globex.send_ok("ada", TAKE_STEP, step("restrict")).await["restricted"], 1);
    for request in [format!("GET {RECORDS}/k"), format!("GET {RECORDS}/k/versions")] {
        assert_refused(&globex.send("mia", &request, Null).await, 403, "restricted");
    }
    let deleted = globex.client.as_user("mia").send("DELETE", &format!("{RECORDS}/k"), &[("if-match", "*")], "").await;
    assert_refused(&deleted, 403, "restricted");
    let page = globex.send_ok("mia", &format!("GET {RECORDS}"), Null).await;
    assert_eq!((page["records"].as_array().unwrap().len(), &page["records"][0]["key"]), (1, &json!("l")));
    assert_eq!(globex.send_ok("mia", TAKE_STEP, step("export")).await["exported"]["payroll"][0]["key"], "k");
    globex.send_ok("ada", TAKE_STEP, json!({"step": "close", "text": "told her"})).await;
    assert_eq!(globex.send_ok("ada", TAKE_STEP, step("lift")).await["restricted"], 0);
    assert_eq!(globex.read_record("mia", "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn record_stays_restricted_until_every_subject_request_lifts_its_restriction() {
    let globex = start_with_request().await;
    let second = "POST /v1/subject-requests/t-2";
    globex
        .send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "restriction", "owner": "mia"}))
        .await;
    globex.send_ok("mia", second, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    for request in [TAKE_STEP, second] {
        assert_eq!(globex.send_ok("ada", request, step("restrict")).await["restricted"], 1);
    }
    globex.send_ok("ada", TAKE_STEP, step("lift")).await;
    assert_refused(&globex.send("mia", &format!("GET {RECORDS}/k"), Null).await, 403, "restricted");
    globex.send_ok("ada", second, step("lift")).await;
    assert_eq!(globex.read_record("mia", "payroll").await, Some(payroll_fields()));
}

#[tokio::test(start_paused = true)]
async fn data_subject_erasure_removes_only_listed_records() {
    let globex = start_with_request().await;
    let erased = globex.send_ok("ada", TAKE_STEP, step("erase")).await;
    assert_eq!(erased["steps"], json!(["mia found 1 records", "ada began erasure 1 of 1 records"]));
    assert_eq!(globex.read_record("mia", "payroll").await, None);
    globex.send_ok("mia", &format!("GET {RECORDS}/l"), Null).await;
    assert_refused(&globex.send("ada", TAKE_STEP, step("erase")).await, 409, "has begun already");
    globex.send_ok("mia", TAKE_STEP, json!({"step": "add", "records": {"payroll": ["l"]}})).await;
    globex.send_ok("ada", TAKE_STEP, step("erase")).await;
}

#[tokio::test(start_paused = true)]
async fn data_subject_export_without_records_is_refused() {
    let globex = Globex::start().await;
    globex.send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "access", "owner": "mia"})).await;
    assert_refused(&globex.send("mia", TAKE_STEP, step("export")).await, 409, "subjects find");
}

#[tokio::test(start_paused = true)]
async fn overdue_data_subject_request_fails_compliance_check() {
    let globex = start_with_request().await;
    let state = async || {
        let controls = globex.send_ok("ada", "GET /v1/controls", Null).await;
        let checks =
            controls["measures"].as_array().unwrap().iter().flat_map(|measure| measure["checks"].as_array().unwrap());
        checks.into_iter().find(|check| check["name"] == "subject-requests").unwrap()["state"].clone()
    };
    assert_eq!(state().await, "passed");
    let received_ms = globex.client.node.now_ms() - 32 * DAY_MS;
    let overdue = json!({"id": "t-2", "right": "access", "received_ms": received_ms});
    globex.send_ok("ada", "POST /v1/subject-requests", overdue).await;
    assert_eq!(state().await, "failed");
}

#[tokio::test(start_paused = true)]
async fn handler_of_open_data_subject_request_may_page_through_table() {
    let globex = start_with_request().await;
    put_entry(&globex, "ada", "categories/payroll", json!({"*": "contact"})).await;
    globex.send_ok("ada", "PUT /v1/registers/agreement/dpa", agreement(&globex, DAY_MS)).await;
    let second_page = async || {
        let mia = globex.client.as_user("mia");
        let token = mia.get(&format!("{RECORDS}?limit=1")).await.json()["next_page_token"].clone();
        mia.get(&format!("{RECORDS}?limit=1&page_token={}", token.as_str().unwrap())).await
    };
    assert_eq!(second_page().await.json()["records"][0]["key"], "l");
    globex.send_ok("ada", TAKE_STEP, json!({"step": "close", "text": "told her"})).await;
    assert_refused(&second_page().await, 403, "is an export");
}

/// Opens a request, with contacts and calls of the customer 4711 and of a stranger.
async fn start_with_calls() -> Globex {
    let globex = Globex::start().await;
    let text = |name: &str| json!({"name": name, "kind": "text"});
    let tables = "/v1/tenants/globex/tables";
    let calls = json!([{"name": "contact", "kind": "text", "references": "people"}, {"name": "secs", "kind": "int"},
        {"name": "cost", "kind": "decimal"}, text("note")]);
    for (name, fields) in [("people", json!([text("number"), text("email")])), ("talks", calls)] {
        globex.send_ok("ada", &format!("POST {tables}"), json!({"name": name, "fields": fields})).await;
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
        let written = globex.client.as_user("mia").send("PUT", &path, &headers, body).await;
        assert_eq!(written.status, 201, "{}", written.text());
    }
    globex.send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-1", "right": "erasure", "owner": "mia"})).await;
    globex
}

fn find_step() -> Value {
    json!({"step": "find", "values": ["4711", "Ann@example.com"]})
}

fn match_lines(request: &Value) -> Vec<String> {
    let line = |entry: &Value| ["key", "field", "state"].map(|member| entry[member].as_str().unwrap_or("-")).join(" ");
    request["search"]["matches"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(start_paused = true)]
async fn data_subject_erasure_is_refused_until_search_matches_are_reviewed() {
    let globex = start_with_calls().await;
    let result = globex.send_ok("mia", TAKE_STEP, find_step()).await;
    assert_eq!(
        match_lines(&result),
        ["c-9 email included", "note note undecided", "own contact included", "secs secs undecided"]
    );
    assert_refused(&globex.send("ada", TAKE_STEP, step("erase")).await, 409, "undecided");
    let note = &result["search"]["matches"][1]["id"];
    let remaining = globex
        .send_ok("mia", TAKE_STEP, json!({"step": "remove", "matches": [note], "records": {"talks": ["secs"]}}))
        .await;
    assert_eq!(remaining["records"], json!({"people": ["c-9"], "talks": ["own"]}));
    globex.send_ok("ada", TAKE_STEP, step("erase")).await;
    assert_eq!(globex.send_ok("mia", "GET /v1/tenants/globex/tables/talks/count", Null).await["count"], 3);
}

#[tokio::test(start_paused = true)]
async fn data_subject_match_in_identifier_field_needs_no_review() {
    let globex = start_with_calls().await;
    put_entry(&globex, "ada", "identifiers/people", json!({"fields": "number"})).await;
    let result =
        match_lines(&globex.send_ok("mia", TAKE_STEP, json!({"step": "find", "values": ["ann@example.com"]})).await);
    assert_eq!(result, ["c-9 email undecided", "note note undecided"]);
    let result = match_lines(&globex.send_ok("mia", TAKE_STEP, find_step()).await);
    assert_eq!(result, ["c-9 number included", "note note undecided", "own contact included", "secs secs undecided"]);
    globex.send_ok("mia", TAKE_STEP, json!({"step": "remove", "records": {"talks": ["secs", "note"]}})).await;
    globex.send_ok("ada", TAKE_STEP, step("erase")).await;
    let row = |key, number| json!({"op": "put", "table": "people", "key": key, "fields": {"number": number}});
    let rows = json!({"operations": [row("c-9", "1"), row("c-10", "4712"), row("c-11", "4711")]});
    let dry_run = globex.send_ok("mia", "POST /v1/tenants/globex/transactions?dry_run=true", rows).await;
    assert_eq!(dry_run["comparison"]["erased"], json!([0, 2]));
}

#[tokio::test(start_paused = true)]
async fn removing_record_from_subject_request_also_drops_referencing_records() {
    let globex = start_with_calls().await;
    globex.send_ok("mia", TAKE_STEP, find_step()).await;
    let remaining = globex.send_ok("mia", TAKE_STEP, json!({"step": "remove", "records": {"people": ["c-9"]}})).await;
    assert_eq!(remaining["records"], json!({}));
}

#[tokio::test(start_paused = true)]
async fn subject_search_includes_unreadable_tables_but_hides_their_keys() {
    let globex = start_with_calls().await;
    let result = globex.send_ok("ada", TAKE_STEP, find_step()).await;
    assert_eq!((match_lines(&result).len(), match_lines(&result)[0].as_str()), (4, "- email included"));
    let listed = globex.send_ok("ada", "GET /v1/subject-requests", Null).await;
    assert!(!format!("{result}{listed}").contains("c-9"), "{result}{listed}");
}

#[tokio::test(start_paused = true)]
async fn subject_search_match_in_hidden_field_reveals_no_key() {
    for tables in [json!(["people:number", "talks"]), json!(["talks"])] {
        let globex = start_with_calls().await;
        let group = json!({"owner": "olga", "roles": [{"role": "reader", "tables": tables}]});
        globex.edit_policy(|policy| policy["groups"]["desk"] = group).await;
        globex.grant("otto", "desk").await;
        globex
            .send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "access", "owner": "otto"}))
            .await;
        let find = json!({"step": "find", "values": ["ann@example.com"]});
        let result = globex.send_ok("otto", "POST /v1/subject-requests/t-2", find).await;
        assert_eq!(match_lines(&result)[1..], ["note note undecided", "- contact included"], "{tables}");
        let bodies = format!("{result}{}", globex.send_ok("otto", "GET /v1/subject-requests", Null).await);
        assert!(!bodies.contains("c-9") && !bodies.contains("\"own\""), "{bodies}");
        assert_eq!(bodies.contains("email"), tables == json!(["talks"]), "a hidden field has no name: {bodies}");
    }
}

#[tokio::test(start_paused = true)]
async fn record_restriction_blocks_other_data_subject_requests() {
    let globex = start_with_request().await;
    let second = "POST /v1/subject-requests/t-2";
    globex.send_ok("ada", TAKE_STEP, step("restrict")).await;
    globex.send_ok("ada", "POST /v1/subject-requests", json!({"id": "t-2", "right": "access", "owner": "mia"})).await;
    globex.send_ok("mia", second, json!({"step": "add", "records": {"payroll": ["k"]}})).await;
    assert_refused(&globex.send("mia", second, step("export")).await, 409, "another request restricts");
    assert_refused(&globex.send("ada", second, step("erase")).await, 409, "subjects lift t-1");
    let by_key = globex.send("ada", "POST /v1/tenants/globex/erasures", json!({"records": {"payroll": ["k"]}})).await;
    assert_refused(&by_key, 409, "subjects lift t-1");
    globex.send_ok("ada", TAKE_STEP, step("erase")).await;
}

#[tokio::test(start_paused = true)]
async fn erasure_response_includes_keys_that_had_no_record() {
    let globex = Globex::start().await;
    let body = json!({"records": {"payroll": ["k", "typo"]}});
    assert_eq!(
        globex.send_ok("ada", "POST /v1/tenants/globex/erasures", body).await["absent"],
        json!(["payroll/typo"])
    );
}

async fn transact(globex: &Globex, operations: Value) {
    globex.send_ok("mia", "POST /v1/tenants/globex/transactions", json!({"operations": operations})).await;
}

#[tokio::test(start_paused = true)]
async fn data_subject_erasure_is_refused_if_search_results_are_stale() {
    let globex = start_with_calls().await;
    let find = json!({"step": "find", "values": ["4711"]});
    put_entry(&globex, "ada", "identifiers/people", json!({"fields": "number"})).await;
    globex.send_ok("mia", TAKE_STEP, find.clone()).await;
    globex.send_ok("mia", TAKE_STEP, json!({"step": "remove", "records": {"talks": ["secs"]}})).await;
    transact(&globex, json!([{"op": "put", "table": "talks", "key": "late", "fields": {"contact": "c-9"}}])).await;
    assert_refused(&globex.send("ada", TAKE_STEP, step("erase")).await, 409, "1 matches are new");
    globex.send_ok("mia", TAKE_STEP, find.clone()).await;
    transact(
        &globex,
        json!([{"op": "patch", "table": "talks", "key": "own", "set": {"contact": "47-11"}, "if_match": "*"}]),
    )
    .await;
    assert_refused(&globex.send("mia", TAKE_STEP, step("export")).await, 409, "1 matches are undecided");
    globex.send_ok("mia", TAKE_STEP, json!({"step": "remove", "records": {"talks": ["own"]}})).await;
    globex.send_ok("ada", TAKE_STEP, step("erase")).await;
    globex.send_ok("mia", "GET /v1/tenants/globex/tables/talks/records/own", Null).await;

    transact(&globex, json!([{"op": "put", "table": "people", "key": "c-9", "fields": {"number": "1"}}])).await;
    transact(&globex, json!([{"op": "put", "table": "talks", "key": "next", "fields": {"contact": "c-9"}}])).await;
    let result = match_lines(&globex.send_ok("mia", TAKE_STEP, find).await);
    assert!(
        result.contains(&"c-9 key undecided".into()) && result.contains(&"next contact included".into()),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn subject_erasure_without_matches_records_that_nothing_matched() {
    let globex = start_with_calls().await;
    globex.send_ok("mia", TAKE_STEP, json!({"step": "find", "values": ["nobody@example.com"]})).await;
    assert!(
        globex.send_ok("ada", TAKE_STEP, step("erase")).await["steps"][1].as_str().unwrap().contains("nothing matches")
    );
}

#[tokio::test(start_paused = true)]
async fn subject_search_counts_alerts_and_incidents_of_own_tenant_only() {
    let globex = start_with_request().await;
    for (tenant, user) in [("globex", 1), ("globex", 2), ("acme", 1)] {
        crate::incidents::raise_alert_in(&globex.client.as_user("carol"), tenant, user, detection::Severity::High)
            .await;
    }
    let result = globex.send_ok("mia", TAKE_STEP, json!({"step": "find", "values": ["user1"]})).await;
    let counts =
        result["search"]["remains"].as_array().unwrap().iter().map(|entry| json!([entry["what"], entry["count"]]));
    assert_eq!(Value::from_iter(counts), json!([["alerts", 1], ["incidents", 1]]));
}

#[tokio::test(start_paused = true)]
async fn adding_nonexistent_record_to_subject_request_gives_warning() {
    let added = start_with_request()
        .await
        .send_ok("mia", TAKE_STEP, json!({"step": "add", "records": {"payroll": ["nope"]}}))
        .await;
    assert_eq!(added["steps"][1], "mia found 2 records (no record has 1 of the added keys: check them)");
}

#[tokio::test(start_paused = true)]
async fn closing_subject_request_after_refused_erasure_needs_confirmation() {
    let globex = start_with_calls().await;
    globex.send_ok("mia", TAKE_STEP, find_step()).await;
    assert_refused(&globex.send("ada", TAKE_STEP, step("erase")).await, 409, "undecided");
    let mut close = json!({"step": "close", "text": "told her"});
    assert_refused(&globex.send("ada", TAKE_STEP, close.clone()).await, 409, "nothing is erased");
    close["unerased"] = true.into();
    assert_eq!(globex.send_ok("ada", TAKE_STEP, close).await["steps"][1], "ada was refused the erasure");
}

#[tokio::test(start_paused = true)]
async fn data_subject_match_that_references_another_person_needs_review() {
    let globex = start_with_calls().await;
    let add_reference = json!({"add_fields": [{"name": "other", "kind": "text", "references": "people"}]});
    let path = "/v1/tenants/globex/tables/talks";
    expect_ok(&globex.client.as_user("ada").send_json("PATCH", path, &[("if-match", "*")], add_reference).await);
    let shared_record =
        json!({"op": "put", "table": "talks", "key": "both", "fields": {"contact": "c-9", "other": "47-11"}});
    transact(&globex, json!([shared_record])).await;
    assert_eq!(match_lines(&globex.send_ok("mia", TAKE_STEP, find_step()).await)[1], "both contact undecided");
}
