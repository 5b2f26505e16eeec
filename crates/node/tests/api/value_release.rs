//! Tests for the release of values: through the audit log, to limited auditors, and to the platform's staff.

use crate::fixture::{Client, RECORDS, RULES, wait_until};
use crate::globex::{Globex, MARKER, PATCH_STRICT, assert_refused, expect_ok, with_bearer};
use identity::{Grant, Role};
use replica::release::ReleaseGate;
use replica::world::SystemEntropy;
use serde_json::Value::Null;
use serde_json::{Value, json};

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const HUNT: &str = "POST /v1/events/hunt";

async fn audit_entries(auditor: &Client, query: &str) -> Vec<Value> {
    let list = expect_ok(&auditor.get(&format!("/v1/audit/entries?limit=500&{query}")).await);
    list["entries"].as_array().unwrap().clone()
}

async fn put(client: &Client, table: &str, key: &str, fields: Value) {
    let path = format!("/v1/tenants/acme/tables/{table}/records/{key}");
    expect_ok(&client.send_json("PUT", &path, &[], json!({"fields": fields})).await);
}

async fn alter_calls(client: &Client, changes: Value) {
    expect_ok(&client.send_json("PATCH", CALLS, &[], changes).await);
}

/// Returns the new values that an auditor sees of written records, each as `TABLE/records/KEY VALUES`.
async fn audited_values(auditor: &Client) -> Vec<String> {
    let line = |entry: &Value| {
        let record = entry["event"]["resource"].as_str().unwrap().trim_start_matches("tenants/acme/tables/");
        format!("{record} {}", entry["detail"]["new"])
    };
    let mut lines: Vec<String> = audit_entries(auditor, "action=record.put").await.iter().map(line).collect();
    lines.sort();
    lines
}

fn proof_path(entry: &Value) -> String {
    format!("/v1/audit/logs/{}/proofs/{}", entry["log"].as_str().unwrap(), entry["index"])
}

#[tokio::test(start_paused = true)]
async fn reading_record_values_in_audit_log_is_audited_as_query() {
    let alice = Client::start("alice").await;
    let put = |key: u32| json!({"op": "put", "table": "calls", "key": format!("k{key}"), "fields": {"b": "x"}});
    let body = json!({"operations": (0..60).map(put).collect::<Value>()});
    expect_ok(&alice.post("/v1/tenants/acme/transactions", body).await);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let aud = alice.add_user("aud", "platform", Grant::unrestricted(Role::Auditor)).await;
    for (login, auditor) in [("otto", &otto), ("aud", &aud)] {
        assert_eq!(audit_entries(auditor, "tenant=acme&action=record.put").await.len(), 60);
        // Showing this entry's own list of keys adds no further one.
        for _ in 0..3 {
            let reads = audit_entries(&otto, &format!("actor={login}&action=record.query&key=k7")).await;
            assert_eq!(reads.len(), 1, "{reads:#?}");
            let event = &reads[0]["event"];
            assert_eq!((&event["count"], &event["fields"]), (&json!(60), &json!(["b"])));
            assert_eq!(event["resource"], "tenants/acme/tables/calls/audit");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn audit_log_read_that_reveals_no_values_logs_no_record_query() {
    let alice = Client::start("alice").await;
    for key in ["k", "l"] {
        put(&alice, "calls", key, json!({"b": "x"})).await;
    }
    let carol = alice.as_user("carol");
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    assert_eq!(audited_values(&carol).await, ["calls/records/k null", "calls/records/l null"]);
    let size = carol.node.home_group().machine.audit_head().0;
    for _ in 0..2 {
        assert_eq!(carol.get(&format!("/v1/audit/logs/eu-0/tile/entries/000.p/{size}")).await.status, 200);
    }
    let views = audit_entries(&otto, "actor=carol&action=view").await;
    let mut resources: Vec<&str> = views.iter().map(|entry| entry["event"]["resource"].as_str().unwrap()).collect();
    resources.sort_unstable();
    assert_eq!(resources, ["tenants/acme/audit", "tenants/acme/audit/files"]);
    assert!(audit_entries(&otto, "action=record.query").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn auditor_with_field_level_grant_sees_only_granted_fields() {
    let alice = Client::start("alice").await;
    alice.create_table("payroll").await;
    put(&alice, "calls", "both", json!({"a": 7, "b": "x"})).await;
    put(&alice, "calls", "hidden", json!({"a": 8})).await;
    put(&alice, "calls", "visible", json!({"b": "y"})).await;
    put(&alice, "payroll", "k", json!({"b": "z"})).await;
    let limited = alice.add_user("lim", "acme", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    assert_eq!(
        audited_values(&limited).await,
        [r#"calls/records/both {"b":"x"}"#, r#"calls/records/visible {"b":"y"}"#]
    );
    let both = audit_entries(&limited, "key=both").await.remove(0);
    assert_eq!((&both["event"]["fields"], &both["detail"]), (&json!(["b"]), &json!({"new": {"b": "x"}})));
    assert!(audit_entries(&limited, "table=payroll").await.is_empty());

    let carol = alice.as_user("carol");
    for (key, status) in [("visible", 200), ("both", 403), ("hidden", 404), ("k", 404)] {
        let entry = audit_entries(&carol, &format!("action=record.put&key={key}")).await.remove(0);
        assert_eq!(limited.get(&proof_path(&entry)).await.status, status, "{key}");
    }
    assert_refused(&limited.get("/v1/access/logs/access-log").await, 403, "limited to some");
    assert_eq!(limited.get("/v1/access/logs/failed-logins").await.status, 200);

    // The ids of tables are those of the auditor's own tenant.
    let staff = alice.add_user("aud", "platform", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    assert!(audited_values(&staff).await.is_empty());
    assert_refused(&staff.get("/v1/audit/logs/eu-0/tile/entries/000.p/1").await, 403, "limited to some");
}

#[tokio::test(start_paused = true)]
async fn audit_log_masks_restricted_field_after_rename() {
    let alice = Client::start("alice").await;
    put(&alice, "calls", "k", json!({"a": 7, "b": "x"})).await;
    let limited = alice.add_user("lim", "acme", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    alter_calls(&alice, json!({"rename_fields": {"a": "c"}})).await;
    assert_eq!(audited_values(&limited).await, [r#"calls/records/k {"b":"x"}"#]);
    alter_calls(&alice, json!({"rename_fields": {"b": "a"}})).await;
    assert!(audited_values(&limited).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn audit_log_masks_restricted_table_after_rename() {
    let alice = Client::start("alice").await;
    alice.create_table("payroll").await;
    put(&alice, "calls", "k", json!({"b": "x"})).await;
    alter_calls(&alice, json!({"swap_with": "payroll"})).await;
    // The record is in `payroll` now, and its entry says `calls`.
    let limited = alice.add_user("lim", "acme", alice.limited_grant(Role::Auditor, &[("calls", "b")])).await;
    assert!(audited_values(&limited).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn platform_auditor_needs_delegation_and_mfa_to_see_strict_tenant_data() {
    let globex = Globex::start_strict().await;
    let sees_marker = async |auditor: &Client| {
        let entries = audit_entries(auditor, "tenant=globex&action=record.put").await;
        assert_eq!(entries.len(), 3);
        json!(entries).to_string().contains(MARKER)
    };
    let aud = globex.client.as_user("aud");
    assert!(!sees_marker(&aud).await);
    globex.send_with_approval("ada", PATCH_STRICT, json!({"delegate_values_hours": 1})).await;
    assert!(sees_marker(&aud).await);

    let node = &aud.node;
    let now_ms = aud.node.now_ms();
    let account = node.control().effective_account(node.control().user("aud").unwrap().id, now_ms).unwrap();
    let id = identity::session::generate_id(node.region.id, &SystemEntropy);
    let issued = node.session_keys().unwrap().issue(&account, aud.address, false, now_ms, 600_000, id);
    assert!(!sees_marker(&with_bearer(&aud, &issued.token)).await);

    globex.send_ok("ada", PATCH_STRICT, json!({"delegate_values_hours": 0})).await;
    assert!(!sees_marker(&aud).await);
}

#[tokio::test(start_paused = true)]
async fn threat_hunt_in_strict_tenant_needs_active_delegation() {
    let globex = Globex::start_strict().await;
    let hunt = |tenant: &str| json!({"rules": RULES, "tenant": tenant});
    let job = |started: Value| format!("GET /v1/events/jobs/{}", started["id"].as_str().unwrap());
    assert_refused(&globex.send("sol", HUNT, hunt("globex")).await, 403, "holdfast strict delegate values");
    let all_tenants_job = job(globex.send_ok("sol", HUNT, hunt("*")).await);
    let finished = wait_until(async || {
        Some(globex.send_ok("sol", &all_tenants_job, Null).await).filter(|job| job["state"] == "done")
    })
    .await;
    assert!(finished["notes"].to_string().contains("strict mode were left out (1)"), "{finished:#}");

    globex.send_with_approval("ada", PATCH_STRICT, json!({"delegate_values_hours": 1})).await;
    let globex_job = job(globex.send_ok("sol", HUNT, hunt("globex")).await);
    globex.send_ok("sol", &globex_job, Null).await;
    globex.send_ok("ada", PATCH_STRICT, json!({"delegate_values_hours": 0})).await;
    assert_refused(&globex.send("sol", &globex_job, Null).await, 403, "may no longer see");
    globex.send_ok("sol", &all_tenants_job, Null).await;
}

#[tokio::test(start_paused = true)]
async fn table_access_is_audited_with_grant_and_purpose() {
    let globex = Globex::start().await;
    globex.grant("mia", "calls").await;
    globex.read_record("mia", "payroll").await.unwrap();
    let opened = globex.audit_events("actor=mia&action=table.open").await;
    assert_eq!(opened[0]["fields"], json!(["access/1:work"]));
}

#[tokio::test(start_paused = true)]
async fn listing_records_with_duplicate_values_is_audited_as_read() {
    let alice = Client::start("alice").await;
    alter_calls(&alice, json!({"add_indexes": [["b"]]})).await;
    alice.wait_for_indexes(CALLS).await;
    for (key, value) in [("k", "x"), ("l", "x"), ("m", "y")] {
        put(&alice, "calls", key, json!({"b": value})).await;
    }
    expect_ok(&alice.get(&format!("{CALLS}/duplicates?fields=b")).await);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let reads = audit_entries(&otto, "action=record.query&key=l").await;
    assert_eq!((reads.len(), &reads[0]["event"]["count"]), (1, &json!(2)));
}

#[tokio::test(start_paused = true)]
async fn response_is_withheld_if_session_ends_meanwhile() {
    let bob = Client::start("bob").await;
    let caller = api::types::Caller::new(bob.address, bob.bearer.clone());
    let requester = bob.node.authenticate(caller).await.unwrap();
    let gate = ReleaseGate::open(&bob.node, &requester);
    bob.as_user("alice").create_table("notes").await;
    assert!(gate.confirm().await.is_ok());
    expect_ok(&bob.as_user("alice").send_json("PATCH", "/v1/users/bob", &[], json!({"disabled": true})).await);
    assert_eq!(bob.get(RECORDS).await.status, 401);
    assert!(gate.confirm().await.is_err());
}
