//! Tests of the registers: rights, the normal form, imports, and the two things that cross tenants.

use crate::fixture::{Answer, BEGIN_MS, Client};
use crate::globex::{accepted, assert_refused};
use identity::{Grant, Role};
use model::duration::DAY_MS;
use serde_json::{Value, json};

async fn put(client: &Client, entry: &str, body: Value) -> Answer {
    Box::pin(client.json("PUT", &format!("/v1/registers/{entry}"), &[], body)).await
}

async fn get(client: &Client, path: &str) -> Answer {
    Box::pin(client.get(&format!("/v1/registers/{path}"))).await
}

async fn post(client: &Client, path: &str, body: Value) -> Answer {
    Box::pin(client.post(&format!("/v1/registers/{path}"), body)).await
}

async fn import(client: &Client, path: &str, file: &str) -> Answer {
    let path = format!("/v1/registers/{path}");
    let headers = [("content-type", "text/csv")];
    Box::pin(client.send("POST", &path, &headers, file.to_owned())).await
}

/// Returns the ids in a list.
fn ids(answer: &Answer) -> Vec<String> {
    let list = accepted(answer);
    list["entries"].as_array().unwrap().iter().map(|entry| entry["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_owner_attests_and_everybody_acknowledges_but_only_administrators_write() {
    let alice = Client::start("alice").await;
    let policy = json!({"fields": {"Subject": "Workplace", "required": "TRUE"}});
    assert_refused(&put(&alice.of("bob"), "policy/desk", policy.clone()).await, 403, "forbidden");
    let stored = accepted(&put(&alice, "policy/desk", policy).await);
    assert_eq!(stored["fields"], json!({"subject": "workplace", "required": "yes"}));

    let bob = alice.of("bob");
    assert_refused(&bob.get(crate::fixture::RECORDS).await, 403, "not-instructed");
    assert_eq!(ids(&get(&bob, "policy").await), ["desk"]);
    assert_refused(&post(&bob, "policy/desk/acknowledgement", json!({"version": 2})).await, 409, "another version");
    accepted(&post(&bob, "policy/desk/acknowledgement", json!({"version": 1})).await);
    accepted(&alice.of("bob").get(crate::fixture::RECORDS).await);

    let bob = alice.of("bob");
    let alice = alice.of("alice");
    assert_refused(&put(&alice, "device/a", json!({"owner": "carol"})).await, 422, "not the login");
    accepted(&put(&alice, "device/a", json!({"owner": "bob"})).await);
    accepted(&put(&alice, "device/b", json!({})).await);
    assert_eq!(ids(&get(&bob, "device").await), ["a"]);
    let dated = |dated_ms: u64| json!({"topic": "encryption", "dated_ms": dated_ms});
    assert_refused(&post(&bob, "device/b/evidence", dated(BEGIN_MS)).await, 403, "forbidden");
    assert_refused(&post(&bob, "device/a/evidence", dated(BEGIN_MS + DAY_MS)).await, 422, "future");
    let attested = accepted(&post(&bob, "device/a/evidence", dated(BEGIN_MS - 8 * DAY_MS)).await);
    assert_eq!(attested["evidence"][0]["expires_ms"], BEGIN_MS - DAY_MS);
    let due =
        json!([{"kind": "device", "id": "a", "owner": "bob", "topic": "encryption", "due_ms": BEGIN_MS - DAY_MS}]);
    assert_eq!(accepted(&get(&bob, "due").await)["due"], due);
}

#[tokio::test(start_paused = true)]
async fn entries_that_the_platform_enforces_are_checked_and_normalised() {
    let alice = Client::start("alice").await;
    let agreement = |limits: &str| {
        let fields = json!({"purposes": "support;billing", "categories": "Traffic, payment", "regions": "EU",
            "limits": limits, "clauses": "a, Liability"});
        json!({"fields": fields, "expires_ms": BEGIN_MS + DAY_MS})
    };
    let abroad = |tool: &str| json!({"fields": {"role": "recipient", "country": "us", "transfer_tool": tool}});
    let excepted =
        json!({"fields": {"decision": "risk-accepted", "reason": "r"}, "expires_ms": BEGIN_MS + 400 * DAY_MS});
    for (entry, body, reason) in [
        ("agreement/dpa", agreement("suport: traffic"), "agreement's purposes"),
        ("agreement/dpa", agreement("support: health"), "agreement's categories"),
        ("agreement/other", agreement(""), "not one of dpa"),
        ("categories/nothing", json!({"fields": {"*": "traffic"}}), "not a table"),
        ("categories/calls", json!({"fields": {"c": "traffic"}}), "not a field"),
        ("application/carol", json!({"fields": {"purpose": "support"}}), "not the login"),
        ("recipient/r", abroad(""), "outside the EEA"),
        ("recipient/r", abroad("scc"), "impact assessment"),
        ("exception/12.4", excepted, "at most a year"),
        ("safeguard/agreements", json!({}), "only the platform"),
    ] {
        assert_refused(&put(&alice, entry, body).await, 422, reason);
    }
    assert_refused(&put(&alice, "vulnerability/v", json!({})).await, 403, "only the platform");
    assert_refused(&get(&alice, "restriction").await, 403, "holdfast subjects");
    let stored = accepted(&put(&alice, "agreement/dpa", agreement(" support :Traffic ;")).await);
    let normal = json!({"purposes": "support, billing", "categories": "traffic, payment", "regions": "eu",
        "limits": "support: traffic", "clauses": "instructions, liability"});
    assert_eq!(stored["fields"], normal);
}

#[tokio::test(start_paused = true)]
async fn a_file_is_imported_whole_or_not_at_all() {
    let alice = Client::start("alice").await;
    let refused = import(&alice, "device", "ID;User\na;bob\nb;carol\na;alice\n").await;
    assert_refused(&refused, 422, "also on line 2");
    assert_eq!([0, 1].map(|place| refused.json()["violations"][place]["at"].clone()), ["line 3", "line 4"]);
    assert!(ids(&get(&alice, "device").await).is_empty());

    let file = "ID;User;Encryption\na;Bob;yes\nb;alice;\nc;;\n";
    let counts = json!({"created": 3, "changed": 0, "unchanged": 0, "closed": 0, "evidence": 1, "undated": true});
    assert_eq!(accepted(&import(&alice, "device", file).await), counts);
    assert_eq!(accepted(&import(&alice, "device", file).await)["unchanged"], 3);
    accepted(&import(&alice, "device", "id,serial,closed\na,S1,no\nb,S2,yes\n").await);
    assert_eq!(accepted(&get(&alice, "device/a").await)["fields"], json!({"user": "bob", "serial": "S1"}));
    let token = accepted(&get(&alice, "device?limit=1").await)["next_page_token"].as_str().unwrap().to_owned();
    let last = get(&alice, &format!("device?limit=1&page_token={token}")).await;
    assert_eq!((ids(&last), last.json()["next_page_token"].is_null()), (vec!["c".to_owned()], true));

    let path = "/v1/registers/device?dry_run=true";
    let headers = [("content-type", "text/csv")];
    let dry = accepted(&alice.send("POST", path, &headers, "id,serial\na,\nb,S2\n").await);
    assert_eq!((&dry["removed"], &dry["reopened"]), (&json!({"serial": 1}), &json!(["b"])));
    assert_eq!(accepted(&get(&alice, "device/a").await)["fields"]["serial"], "S1");
}

#[tokio::test(start_paused = true)]
async fn an_import_says_that_it_has_guessed_the_encoding() {
    let alice = Client::start("alice").await;
    for (file, is_guessed) in [(&b"id,title\na,B\xfcro\n"[..], true), ("id,title\na,Büro\n".as_bytes(), false)] {
        let answer = alice.send("POST", "/v1/registers/device", &[("content-type", "text/csv")], file).await;
        assert_eq!(accepted(&answer)["encoding_guessed"] == true, is_guessed);
    }
}

#[tokio::test(start_paused = true)]
async fn no_import_extends_the_deadline_of_a_vulnerability() {
    let carol = Client::start("carol").await;
    let soc = carol.add_user("sol", "platform", Grant::unrestricted(Role::Soc)).await;
    accepted(&put(&soc, "server/eu-1", json!({"fields": {"node": "eu-1"}})).await);
    let scan = |score: &str, time: &str| {
        let result = json!({"ruleId": "CVE-1", "properties": {"security-severity": score}});
        let run = json!({"tool": {}, "invocations": [{"endTimeUtc": time}], "results": [result]});
        json!({"version": "2.1.0", "runs": [run]}).to_string()
    };
    accepted(&import(&soc, "vulnerability?server=eu-1", &scan("9.8", "2026-12-08T00:00:00Z")).await);
    let entry = format!("vulnerability/{}", ids(&get(&soc, "vulnerability").await)[0]);
    accepted(&soc.send("DELETE", &format!("/v1/registers/{entry}"), &[], "").await);
    accepted(&import(&soc, "vulnerability?server=eu-1", &scan("2.0", "2026-12-18T00:00:00Z")).await);
    let found = accepted(&get(&soc, &entry).await);
    assert_eq!((&found["state"], &found["expires_ms"]), (&json!("overdue"), &json!(BEGIN_MS - 3 * DAY_MS)));
    let server = accepted(&get(&soc, "server/eu-1").await);
    assert_eq!([0, 1].map(|place| server["evidence"][place]["passed"].clone()), [false, true]);
    assert_refused(&put(&soc, "safeguard/devices", json!({})).await, 403, "forbidden");
}

#[tokio::test(start_paused = true)]
async fn only_published_entries_and_enquiries_cross_tenants() {
    let carol = Client::start("carol").await;
    let alice = carol.of("alice");
    for (id, role) in [("hoster", "sub-processor"), ("lawyer", "recipient")] {
        let body = json!({"fields": {"role": role, "country": "DE", "contract": "confidential"}});
        accepted(&put(&carol, &format!("recipient/{id}"), body).await);
    }
    let published = get(&alice, "recipient?tenant=platform").await;
    assert_eq!(ids(&published), ["hoster"]);
    assert!(!published.text().contains("confidential") && !published.text().contains("carol"));
    assert_refused(&get(&alice, "recipient/lawyer?tenant=platform").await, 404, "not-found");
    assert_refused(&get(&alice, "device?tenant=platform").await, 404, "not-found");
    assert_refused(&get(&carol, "device?tenant=acme").await, 404, "not-found");

    accepted(&put(&alice, "enquiry/audit", json!({"fields": {"question": "May we inspect?"}})).await);
    let answer = json!({"topic": "answer", "text": "Yes, in March."});
    assert_refused(&post(&alice, "enquiry/audit/evidence", answer.clone()).await, 403, "forbidden");
    assert_eq!(accepted(&get(&carol, "enquiry").await)["entries"][0]["tenant"], "acme");
    accepted(&post(&carol, "enquiry/audit/evidence?tenant=acme", answer).await);
    assert_eq!(accepted(&get(&alice, "enquiry/audit").await)["state"], "answered");
    assert_refused(&put(&alice, "enquiry/audit", json!({"fields": {"question": "And?"}})).await, 422, "new id");
}
