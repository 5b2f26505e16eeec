//! Tests of change control: changes of tables, keys and retention need a second person, and releases need a signer.

use crate::agreements::put_entry;
use crate::fixture::TestResponse;
use crate::globex::{Globex, assert_refused, expect_ok};
use identity::{Grant, Role};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};

const DRILL_REPORT: &str = include_str!("../../../controls/tests/drills/region-kill.json");
const ROTATE_KEYS: &str = "POST /v1/keys/rotations";

async fn add_field(globex: &Globex, name: &str) -> TestResponse {
    let body = json!({"add_fields": [{"name": name, "kind": "text"}]});
    globex.client.as_user("ada").send_json("PATCH", "/v1/tenants/globex/tables/calls", &[("if-match", "*")], body).await
}

// Invariant (access): Only the approved change runs, once.
#[tokio::test(start_paused = true)]
async fn approval_permits_only_the_proposed_table_change_once() {
    let globex = Globex::start().await;
    expect_ok(&add_field(&globex, "alone").await);
    put_entry(&globex, "ada", "safeguard/changes", json!({})).await;
    let proposal = add_field(&globex, "note").await.json()["proposal"].as_u64().unwrap();
    assert_eq!(globex.vote("ada", proposal, true).await.status, 403);
    let approved = expect_ok(&globex.vote("olga", proposal, true).await);
    assert_eq!(approved["effects"], json!(["change version 2 of the table calls", "add the field note (text, lww)"]));
    assert_refused(&add_field(&globex, "other").await, 403, "approval-required");
    assert_eq!(expect_ok(&add_field(&globex, "note").await)["version"], 3);
    assert_refused(&add_field(&globex, "note").await, 403, "approval-required");
    let entries = globex.audit_events("action=proposal.done").await;
    assert_eq!(entries[0]["fields"], json!([format!("blake3:{}", approved["hash"].as_str().unwrap())]));
    globex.propose("ada", "DELETE /v1/registers/safeguard/changes", Null).await;
}

#[tokio::test(start_paused = true)]
async fn key_rotation_needs_approval_but_placing_legal_hold_does_not() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "safeguard/changes", json!({})).await;
    assert_refused(&globex.send("carol", ROTATE_KEYS, json!({})).await, 403, "no other approver");
    globex.client.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let proposal = globex.propose("carol", ROTATE_KEYS, json!({})).await;
    expect_ok(&globex.vote("paula", proposal, true).await);
    globex.propose("carol", ROTATE_KEYS, json!({"destroy": true})).await;
    globex.send_ok("carol", ROTATE_KEYS, json!({})).await;
    globex
        .send_ok("carol", "PATCH /v1/retention", json!({"holds": [{"tenant": "globex", "reason": "a lawsuit"}]}))
        .await;
    globex.propose("carol", "PATCH /v1/retention", json!({"holds": [{"tenant": "globex", "reason": null}]})).await;
}

/// Gives the platform's `aud` a grant of the group `signers`, and returns it.
async fn appoint_signer(globex: &Globex) -> Value {
    let policy = json!({"needs": [], "groups": {"signers": {"owner": "carol", "roles": [], "purposes": ["release"]}},
        "offices": {"cto": [{"holder": "sol"}]}});
    globex.send_ok("carol", "PUT /v1/access/concept", policy).await;
    globex.send_ok("carol", "PATCH /v1/access/people/aud", json!({"superior": "sol"})).await;
    let until_ms = globex.client.node.now_ms() + DAY_MS;
    let request = json!({"group": "signers", "purpose": "release", "why": "I sign", "until_ms": until_ms});
    let grant = globex.send_ok("aud", "POST /v1/access/requests", request).await;
    for (actor, act) in [("sol", "approve"), ("sol", "approve"), ("carol", "grant")] {
        expect_ok(&globex.decide(actor, &grant, act).await);
    }
    put_entry(globex, "carol", "safeguard/releases", json!({"group": "signers"})).await;
    grant
}

#[tokio::test(start_paused = true)]
async fn release_sign_off_requires_passing_test_reports_and_valid_signer() {
    let globex = Globex::start().await;
    let create_release = "POST /v1/releases";
    let test_report = "test result: ok. 7 passed; 0 failed";
    let release = json!({"version": "1.4.0", "sha256": "cd".repeat(32), "qa": test_report,
        "staging": "test result: ok. 5 passed; 0 failed", "drills": [DRILL_REPORT]});
    assert_refused(&globex.send("carol", create_release, release.clone()).await, 403, "nobody else may sign");
    let grant = appoint_signer(&globex).await;
    let controls = globex.send_ok("carol", "GET /v1/controls", Null).await.to_string();
    assert!(controls.contains("Add `identity` to `needs`"), "the next step fits the cause");
    let mut broken = release.clone();
    broken["staging"] = json!(test_report);
    assert_refused(&globex.send("carol", create_release, broken.clone()).await, 422, "the same report");
    broken["staging"] = json!("test result: FAILED. 6 passed; 1 failed");
    assert_refused(&globex.send("carol", create_release, broken).await, 422, "1 tests have failed");
    put_entry(&globex, "carol", "known-error/ke-1", json!({"blocks": "yes"})).await;
    assert_refused(&globex.send("carol", create_release, release.clone()).await, 409, "ke-1");
    globex.send_ok("carol", "DELETE /v1/registers/known-error/ke-1", Null).await;
    let forged = json!({"title": "t", "fields": {"sha256": "cd".repeat(32)}});
    assert!(
        globex.send("carol", "PUT /v1/registers/release/forged", forged).await.text().contains("holdfast releases")
    );

    let proposal = globex.propose("carol", create_release, release.clone()).await;
    assert_eq!(globex.vote("sol", proposal, true).await.status, 403);
    expect_ok(&globex.vote("aud", proposal, true).await);
    let signed = globex.send_ok("carol", create_release, release).await;
    assert_eq!((&signed["signer"], &signed["valid"]), (&json!("aud"), &json!(true)));
    expect_ok(&globex.decide("carol", &grant, "revoke").await);
    assert_eq!(globex.send_ok("carol", "GET /v1/releases", Null).await["releases"][0]["valid"], false);
}
