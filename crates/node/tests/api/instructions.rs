//! Tests of processing agreements: an agreement limits every route to a tenant's values by purpose and category.

use crate::globex::{Globex, MARKER, assert_refused};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const PAYROLL: &str = "/v1/tenants/globex/tables/payroll";

pub async fn put(globex: &Globex, who: &str, entry: &str, fields: Value) -> Value {
    globex.ok(who, &format!("PUT /v1/registers/{entry}"), json!({"title": "t", "fields": fields})).await
}

/// Returns an agreement by which the purpose `work`, which all grants have, may use contacts but not pay.
pub fn agreement(globex: &Globex, lasts_ms: u64) -> Value {
    let fields = json!({"controller": "Globex AG", "contact": "dpo@globex.example", "sha256": "ab".repeat(32),
        "signed": "2026-01-05", "purposes": "work, billing", "categories": "contact, pay", "limits": "work: contact",
        "regions": "eu"});
    json!({"title": "DPA", "fields": fields, "expires_ms": globex.client.node.now_ms() + lasts_ms})
}

async fn instructed(lasts_ms: u64) -> Globex {
    let globex = Globex::start().await;
    put(&globex, "ada", "categories/payroll", json!({"*": "contact", "salary": "pay"})).await;
    globex.ok("ada", "PUT /v1/registers/agreement/dpa", agreement(&globex, lasts_ms)).await;
    globex
}

// Invariant (access): A field that a purpose may not use is in no response.
#[tokio::test(start_paused = true)]
async fn a_category_that_the_purpose_may_not_use_is_in_no_response() {
    let globex = instructed(DAY_MS).await;
    assert_eq!(globex.read("mia", "payroll").await, Some(json!({"name": "Kim"})));
    for path in ["/records", "/records/k/versions"] {
        let shown = globex.ok("mia", &format!("GET {PAYROLL}{path}"), Null).await.to_string();
        assert!(shown.contains("Kim") && !shown.contains(MARKER), "{shown}");
    }
    let entries = globex.ok("ivy", "GET /v1/audit/entries?limit=500&action=record.put", Null).await.to_string();
    assert!(entries.contains("Kim") && !entries.contains(MARKER), "{entries}");
    let entries = globex.ok("aud", "GET /v1/audit/entries?limit=500&action=record.put", Null).await.to_string();
    assert!(entries.contains("record.put") && !entries.contains("Kim"), "{entries}");
    assert_refused(
        &globex.client.of("mia").send("DELETE", &format!("{PAYROLL}/records/k"), &[("if-match", "*")], "").await,
        403,
        "not-instructed",
    );
    // The fields of `calls` have no category.
    let calls = "GET /v1/tenants/globex/tables/calls/records/k";
    assert_refused(&globex.send("otto", calls, Null).await, 403, "not-instructed");
    assert_refused(&globex.send("pat", calls, Null).await, 404, "no such table");
}

#[tokio::test(start_paused = true)]
async fn a_service_account_needs_a_purpose() {
    let globex = instructed(DAY_MS).await;
    let read = format!("GET {PAYROLL}/records/k");
    assert_refused(&globex.send(&globex.billing, &read, Null).await, 403, "has no purpose");
    put(&globex, "ada", "application/billing", json!({"purpose": "marketing"})).await;
    assert_refused(&globex.send(&globex.billing, &read, Null).await, 403, "'marketing'");
    put(&globex, "ada", "application/billing", json!({"purpose": "billing"})).await;
    assert_eq!(globex.ok(&globex.billing, &read, Null).await["fields"]["salary"], MARKER);
}

#[tokio::test(start_paused = true)]
async fn categories_follow_renamed_fields() {
    let globex = instructed(DAY_MS).await;
    let swap = json!({"rename_fields": {"name": "salary", "salary": "name"}});
    let changed = globex.client.of("ada").json("PATCH", PAYROLL, &[("if-match", "*")], swap).await;
    assert_eq!(changed.status, 200, "{}", changed.text());
    assert_eq!(globex.read("mia", "payroll").await, Some(json!({"salary": "Kim"})));
}

#[tokio::test(start_paused = true)]
async fn a_swap_takes_categories_along_and_is_refused_if_they_disagree() {
    let globex = instructed(DAY_MS).await;
    let swap = json!({"swap_with": "calls"});
    put(&globex, "ada", "categories/calls", json!({"*": "contact"})).await;
    let request = format!("PATCH {PAYROLL}");
    assert_refused(&globex.send("ada", &request, swap.clone()).await, 409, "pay in payroll and contact in calls");
    globex.ok("ada", &request, json!({"rename_fields": {"salary": "wage"}})).await;
    globex.ok("ada", &request, swap).await;
    assert_eq!(globex.read("otto", "calls").await, Some(json!({"name": "Kim"})));
}

#[tokio::test(start_paused = true)]
async fn a_running_session_loses_access_when_the_agreement_ends() {
    let globex = instructed(5_000).await;
    let mia = globex.client.of("mia");
    let record = format!("{PAYROLL}/records/k");
    assert_eq!(mia.get(&record).await.status, 200);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_refused(&mia.get(&record).await, 403, "agreement has ended");
}

#[tokio::test(start_paused = true)]
async fn the_platform_can_demand_an_agreement_that_names_all_regions() {
    let globex = Globex::start().await;
    put(&globex, "carol", "safeguard/agreements", json!({})).await;
    let refused = globex.send("mia", &format!("GET {PAYROLL}/records/k"), Null).await;
    assert_refused(&refused, 403, "no processing agreement");
    let mut elsewhere = agreement(&globex, DAY_MS);
    elsewhere["fields"]["regions"] = json!("us");
    assert_eq!(globex.send("ada", "PUT /v1/registers/agreement/dpa", elsewhere).await.status, 422);
}
