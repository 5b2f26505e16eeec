//! Tests of processing agreements: an agreement limits every route to a tenant's values by purpose and category.

use crate::globex::{Globex, MARKER, assert_refused};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

const PAYROLL: &str = "/v1/tenants/globex/tables/payroll";

pub async fn put_entry(globex: &Globex, login: &str, entry: &str, fields: Value) -> Value {
    globex.send_ok(login, &format!("PUT /v1/registers/{entry}"), json!({"title": "t", "fields": fields})).await
}

/// Returns an agreement by which the purpose `work`, which all grants have, may use contacts but not pay.
pub fn agreement(globex: &Globex, duration_ms: u64) -> Value {
    let fields = json!({"controller": "Globex AG", "contact": "dpo@globex.example", "sha256": "ab".repeat(32),
        "signed": "2026-01-05", "purposes": "work, billing", "categories": "contact, pay", "limits": "work: contact",
        "regions": "eu"});
    json!({"title": "DPA", "fields": fields, "expires_ms": globex.client.node.now_ms() + duration_ms})
}

async fn start_with_agreement(duration_ms: u64) -> Globex {
    let globex = Globex::start().await;
    put_entry(&globex, "ada", "categories/payroll", json!({"*": "contact", "salary": "pay"})).await;
    globex.send_ok("ada", "PUT /v1/registers/agreement/dpa", agreement(&globex, duration_ms)).await;
    globex
}

// Invariant (access): A field that a purpose may not use is in no response.
#[tokio::test(start_paused = true)]
async fn field_not_allowed_for_purpose_appears_in_no_response() {
    let globex = start_with_agreement(DAY_MS).await;
    assert_eq!(globex.read_record("mia", "payroll").await, Some(json!({"name": "Kim"})));
    for path in ["/records", "/records/k/versions"] {
        let body = globex.send_ok("mia", &format!("GET {PAYROLL}{path}"), Null).await.to_string();
        assert!(body.contains("Kim") && !body.contains(MARKER), "{body}");
    }
    let entries = globex.send_ok("ivy", "GET /v1/audit/entries?limit=500&action=record.put", Null).await.to_string();
    assert!(entries.contains("Kim") && !entries.contains(MARKER), "{entries}");
    let entries = globex.send_ok("aud", "GET /v1/audit/entries?limit=500&action=record.put", Null).await.to_string();
    assert!(entries.contains("record.put") && !entries.contains("Kim"), "{entries}");
    assert_refused(
        &globex.client.as_user("mia").send("DELETE", &format!("{PAYROLL}/records/k"), &[("if-match", "*")], "").await,
        403,
        "not-instructed",
    );
    // The fields of `calls` have no category.
    let calls = "GET /v1/tenants/globex/tables/calls/records/k";
    assert_refused(&globex.send("otto", calls, Null).await, 403, "not-instructed");
    assert_refused(&globex.send("pat", calls, Null).await, 404, "no such table");
}

#[tokio::test(start_paused = true)]
async fn service_account_needs_purpose_listed_in_processing_agreement() {
    let globex = start_with_agreement(DAY_MS).await;
    let read = format!("GET {PAYROLL}/records/k");
    assert_refused(&globex.send(&globex.billing_secret, &read, Null).await, 403, "has no purpose");
    put_entry(&globex, "ada", "application/billing", json!({"purpose": "marketing"})).await;
    assert_refused(&globex.send(&globex.billing_secret, &read, Null).await, 403, "'marketing'");
    put_entry(&globex, "ada", "application/billing", json!({"purpose": "billing"})).await;
    assert_eq!(globex.send_ok(&globex.billing_secret, &read, Null).await["fields"]["salary"], MARKER);
}

#[tokio::test(start_paused = true)]
async fn data_categories_stay_with_renamed_fields() {
    let globex = start_with_agreement(DAY_MS).await;
    let swap = json!({"rename_fields": {"name": "salary", "salary": "name"}});
    let changed = globex.client.as_user("ada").send_json("PATCH", PAYROLL, &[("if-match", "*")], swap).await;
    assert_eq!(changed.status, 200, "{}", changed.text());
    assert_eq!(globex.read_record("mia", "payroll").await, Some(json!({"salary": "Kim"})));
}

#[tokio::test(start_paused = true)]
async fn swapping_tables_keeps_data_categories_and_rejects_conflicts() {
    let globex = start_with_agreement(DAY_MS).await;
    let swap = json!({"swap_with": "calls"});
    put_entry(&globex, "ada", "categories/calls", json!({"*": "contact"})).await;
    let request = format!("PATCH {PAYROLL}");
    assert_refused(&globex.send("ada", &request, swap.clone()).await, 409, "pay in payroll and contact in calls");
    globex.send_ok("ada", &request, json!({"rename_fields": {"salary": "wage"}})).await;
    globex.send_ok("ada", &request, swap).await;
    assert_eq!(globex.read_record("otto", "calls").await, Some(json!({"name": "Kim"})));
}

#[tokio::test(start_paused = true)]
async fn session_loses_access_when_agreement_expires() {
    let globex = start_with_agreement(5_000).await;
    let mia = globex.client.as_user("mia");
    let record = format!("{PAYROLL}/records/k");
    assert_eq!(mia.get(&record).await.status, 200);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_refused(&mia.get(&record).await, 403, "agreement has ended");
}

#[tokio::test(start_paused = true)]
async fn platform_can_require_processing_agreement_for_data_access() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "safeguard/agreements", json!({})).await;
    let refused = globex.send("mia", &format!("GET {PAYROLL}/records/k"), Null).await;
    assert_refused(&refused, 403, "no processing agreement");
    let mut wrong_region = agreement(&globex, DAY_MS);
    wrong_region["fields"]["regions"] = json!("us");
    assert_eq!(globex.send("ada", "PUT /v1/registers/agreement/dpa", wrong_region).await.status, 422);
}
