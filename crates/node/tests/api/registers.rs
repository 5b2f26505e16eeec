//! Tests of the registers: rights, normalisation, imports, and the entries that other tenants can see.

use crate::fixture::{Client, START_MS, TestResponse};
use crate::globex::{assert_refused, expect_ok};
use identity::{Grant, Role};
use model::duration::DAY_MS;
use serde_json::{Value, json};

async fn put_entry(client: &Client, entry: &str, body: Value) -> TestResponse {
    Box::pin(client.send_json("PUT", &format!("/v1/registers/{entry}"), &[], body)).await
}

async fn get(client: &Client, path: &str) -> TestResponse {
    Box::pin(client.get(&format!("/v1/registers/{path}"))).await
}

async fn post(client: &Client, path: &str, body: Value) -> TestResponse {
    Box::pin(client.post(&format!("/v1/registers/{path}"), body)).await
}

async fn import(client: &Client, path: &str, file: &str) -> TestResponse {
    let path = format!("/v1/registers/{path}");
    let headers = [("content-type", "text/csv")];
    Box::pin(client.send("POST", &path, &headers, file.to_owned())).await
}

/// Returns the ids in a list.
fn entry_ids(response: &TestResponse) -> Vec<String> {
    let list = expect_ok(response);
    list["entries"].as_array().unwrap().iter().map(|entry| entry["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn register_actions_are_limited_by_role() {
    let alice = Client::start("alice").await;
    let policy = json!({"fields": {"Subject": "Workplace", "required": "TRUE"}});
    assert_refused(&put_entry(&alice.as_user("bob"), "policy/desk", policy.clone()).await, 403, "forbidden");
    let stored = expect_ok(&put_entry(&alice, "policy/desk", policy).await);
    assert_eq!(stored["fields"], json!({"subject": "workplace", "required": "yes"}));

    let bob = alice.as_user("bob");
    assert_refused(&bob.get(crate::fixture::RECORDS).await, 403, "not-instructed");
    assert_eq!(entry_ids(&get(&bob, "policy").await), ["desk"]);
    assert_refused(&post(&bob, "policy/desk/acknowledgement", json!({"version": 2})).await, 409, "another version");
    expect_ok(&post(&bob, "policy/desk/acknowledgement", json!({"version": 1})).await);
    expect_ok(&alice.as_user("bob").get(crate::fixture::RECORDS).await);

    let bob = alice.as_user("bob");
    let alice = alice.as_user("alice");
    assert_refused(&put_entry(&alice, "device/a", json!({"owner": "carol"})).await, 422, "not the login");
    expect_ok(&put_entry(&alice, "device/a", json!({"owner": "bob"})).await);
    expect_ok(&put_entry(&alice, "device/b", json!({})).await);
    assert_eq!(entry_ids(&get(&bob, "device").await), ["a"]);
    let evidence_dated = |dated_ms: u64| json!({"topic": "encryption", "dated_ms": dated_ms});
    assert_refused(&post(&bob, "device/b/evidence", evidence_dated(START_MS)).await, 403, "forbidden");
    assert_refused(&post(&bob, "device/a/evidence", evidence_dated(START_MS + DAY_MS)).await, 422, "future");
    let attested = expect_ok(&post(&bob, "device/a/evidence", evidence_dated(START_MS - 8 * DAY_MS)).await);
    assert_eq!(attested["evidence"][0]["expires_ms"], START_MS - DAY_MS);
    let due =
        json!([{"kind": "device", "id": "a", "owner": "bob", "topic": "encryption", "due_ms": START_MS - DAY_MS}]);
    assert_eq!(expect_ok(&get(&bob, "due").await)["due"], due);
}

#[tokio::test(start_paused = true)]
async fn register_entries_are_validated_and_normalised() {
    let alice = Client::start("alice").await;
    let agreement = |limits: &str| {
        let fields = json!({"purposes": "support;billing", "categories": "Traffic, payment", "regions": "EU",
            "limits": limits, "clauses": "a, Liability"});
        json!({"fields": fields, "expires_ms": START_MS + DAY_MS})
    };
    let foreign_recipient =
        |tool: &str| json!({"fields": {"role": "recipient", "country": "us", "transfer_tool": tool}});
    let exception =
        json!({"fields": {"decision": "risk-accepted", "reason": "r"}, "expires_ms": START_MS + 400 * DAY_MS});
    for (entry, body, reason) in [
        ("agreement/dpa", agreement("suport: traffic"), "agreement's purposes"),
        ("agreement/dpa", agreement("support: health"), "agreement's categories"),
        ("agreement/other", agreement(""), "not one of dpa"),
        ("categories/nothing", json!({"fields": {"*": "traffic"}}), "not a table"),
        ("categories/calls", json!({"fields": {"c": "traffic"}}), "not a field"),
        ("application/carol", json!({"fields": {"purpose": "support"}}), "not the login"),
        ("recipient/r", foreign_recipient(""), "outside the EEA"),
        ("recipient/r", foreign_recipient("scc"), "impact assessment"),
        ("exception/12.4", exception, "at most a year"),
        ("safeguard/agreements", json!({}), "only the platform"),
    ] {
        assert_refused(&put_entry(&alice, entry, body).await, 422, reason);
    }
    assert_refused(&put_entry(&alice, "vulnerability/v", json!({})).await, 403, "only the platform");
    assert_refused(&get(&alice, "restriction").await, 403, "holdfast subjects");
    let stored = expect_ok(&put_entry(&alice, "agreement/dpa", agreement(" support :Traffic ;")).await);
    let normalised = json!({"purposes": "support, billing", "categories": "traffic, payment", "regions": "eu",
        "limits": "support: traffic", "clauses": "instructions, liability"});
    assert_eq!(stored["fields"], normalised);
}

#[tokio::test(start_paused = true)]
async fn register_csv_import_is_atomic() {
    let alice = Client::start("alice").await;
    let refused = import(&alice, "device", "ID;User\na;bob\nb;carol\na;alice\n").await;
    assert_refused(&refused, 422, "also on line 2");
    assert_eq!([0, 1].map(|index| refused.json()["violations"][index]["at"].clone()), ["line 3", "line 4"]);
    assert!(entry_ids(&get(&alice, "device").await).is_empty());

    let file = "ID;User;Encryption\na;Bob;yes\nb;alice;\nc;;\n";
    let counts = json!({"created": 3, "changed": 0, "unchanged": 0, "closed": 0, "evidence": 1, "undated": true});
    assert_eq!(expect_ok(&import(&alice, "device", file).await), counts);
    assert_eq!(expect_ok(&import(&alice, "device", file).await)["unchanged"], 3);
    expect_ok(&import(&alice, "device", "id,serial,closed\na,S1,no\nb,S2,yes\n").await);
    assert_eq!(expect_ok(&get(&alice, "device/a").await)["fields"], json!({"user": "bob", "serial": "S1"}));
    let token = expect_ok(&get(&alice, "device?limit=1").await)["next_page_token"].as_str().unwrap().to_owned();
    let last = get(&alice, &format!("device?limit=1&page_token={token}")).await;
    assert_eq!((entry_ids(&last), last.json()["next_page_token"].is_null()), (vec!["c".to_owned()], true));

    let path = "/v1/registers/device?dry_run=true";
    let headers = [("content-type", "text/csv")];
    let dry_run = expect_ok(&alice.send("POST", path, &headers, "id,serial\na,\nb,S2\n").await);
    assert_eq!((&dry_run["removed"], &dry_run["reopened"]), (&json!({"serial": 1}), &json!(["b"])));
    assert_eq!(expect_ok(&get(&alice, "device/a").await)["fields"]["serial"], "S1");
}

#[tokio::test(start_paused = true)]
async fn register_import_says_when_text_encoding_was_guessed() {
    let alice = Client::start("alice").await;
    for (file, is_guessed) in [(&b"id,title\na,B\xfcro\n"[..], true), ("id,title\na,Büro\n".as_bytes(), false)] {
        let response = alice.send("POST", "/v1/registers/device", &[("content-type", "text/csv")], file).await;
        assert_eq!(expect_ok(&response)["encoding_guessed"] == true, is_guessed);
    }
}

#[tokio::test(start_paused = true)]
async fn reimport_never_extends_vulnerability_deadline() {
    let carol = Client::start("carol").await;
    let soc = carol.add_user("sol", "platform", Grant::unrestricted(Role::Soc)).await;
    expect_ok(&put_entry(&soc, "server/eu-1", json!({"fields": {"node": "eu-1"}})).await);
    let scan = |score: &str, time: &str| {
        let result = json!({"ruleId": "CVE-1", "properties": {"security-severity": score}});
        let run = json!({"tool": {}, "invocations": [{"endTimeUtc": time}], "results": [result]});
        json!({"version": "2.1.0", "runs": [run]}).to_string()
    };
    expect_ok(&import(&soc, "vulnerability?server=eu-1", &scan("9.8", "2026-12-08T00:00:00Z")).await);
    let entry = format!("vulnerability/{}", entry_ids(&get(&soc, "vulnerability").await)[0]);
    expect_ok(&soc.send("DELETE", &format!("/v1/registers/{entry}"), &[], "").await);
    expect_ok(&import(&soc, "vulnerability?server=eu-1", &scan("2.0", "2026-12-18T00:00:00Z")).await);
    let vulnerability = expect_ok(&get(&soc, &entry).await);
    assert_eq!(
        (&vulnerability["state"], &vulnerability["expires_ms"]),
        (&json!("overdue"), &json!(START_MS - 3 * DAY_MS))
    );
    let server = expect_ok(&get(&soc, "server/eu-1").await);
    assert_eq!([0, 1].map(|index| server["evidence"][index]["passed"].clone()), [false, true]);
    assert_refused(&put_entry(&soc, "safeguard/devices", json!({})).await, 403, "forbidden");
}

#[tokio::test(start_paused = true)]
async fn tenant_sees_only_published_compliance_entries_of_platform() {
    let carol = Client::start("carol").await;
    let alice = carol.as_user("alice");
    for (id, role) in [("hoster", "sub-processor"), ("lawyer", "recipient")] {
        let body = json!({"fields": {"role": role, "country": "DE", "contract": "confidential"}});
        expect_ok(&put_entry(&carol, &format!("recipient/{id}"), body).await);
    }
    let published = get(&alice, "recipient?tenant=platform").await;
    assert_eq!(entry_ids(&published), ["hoster"]);
    assert!(!published.text().contains("confidential") && !published.text().contains("carol"));
    assert_refused(&get(&alice, "recipient/lawyer?tenant=platform").await, 404, "not-found");
    assert_refused(&get(&alice, "device?tenant=platform").await, 404, "not-found");
    assert_refused(&get(&carol, "device?tenant=acme").await, 404, "not-found");

    expect_ok(&put_entry(&alice, "enquiry/audit", json!({"fields": {"question": "May we inspect?"}})).await);
    let reply = json!({"topic": "answer", "text": "Yes, in March."});
    assert_refused(&post(&alice, "enquiry/audit/evidence", reply.clone()).await, 403, "forbidden");
    assert_eq!(expect_ok(&get(&carol, "enquiry").await)["entries"][0]["tenant"], "acme");
    expect_ok(&post(&carol, "enquiry/audit/evidence?tenant=acme", reply).await);
    assert_eq!(expect_ok(&get(&alice, "enquiry/audit").await)["state"], "answered");
    assert_refused(&put_entry(&alice, "enquiry/audit", json!({"fields": {"question": "And?"}})).await, 422, "new id");
}
