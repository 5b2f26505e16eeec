//! Tests for the release of values: through the audit log, to limited auditors, and to the platform's staff.

use crate::fixture::{Client, RECORDS, RULES, until};
use crate::globex::{Globex, MARKER, STRICT, accepted, assert_refused, with_bearer};
use identity::{Grant, Role};
use replica::release::ReleaseGate;
use replica::world::SystemEntropy;
use serde_json::Value::Null;
use serde_json::{Value, json};

const CALLS: &str = "/v1/tenants/acme/tables/calls";
const HUNT: &str = "POST /v1/events/hunt";

async fn entries(auditor: &Client, query: &str) -> Vec<Value> {
    let list = accepted(&auditor.get(&format!("/v1/audit/entries?limit=500&{query}")).await);
    list["entries"].as_array().unwrap().clone()
}

async fn put(client: &Client, table: &str, key: &str, fields: Value) {
    let path = format!("/v1/tenants/acme/tables/{table}/records/{key}");
    accepted(&client.json("PUT", &path, &[], json!({"fields": fields})).await);
}

async fn change(client: &Client, changes: Value) {
    accepted(&client.json("PATCH", CALLS, &[], changes).await);
}

/// Returns the new values that an auditor sees of written records, each as `TABLE/records/KEY VALUES`.
async fn written(auditor: &Client) -> Vec<String> {
    let line = |entry: &Value| {
        let record = entry["event"]["resource"].as_str().unwrap().trim_start_matches("tenants/acme/tables/");
        format!("{record} {}", entry["detail"]["new"])
    };
    let mut lines: Vec<String> = entries(auditor, "action=record.put").await.iter().map(line).collect();
    lines.sort();
    lines
}

fn proof_of(entry: &Value) -> String {
    format!("/v1/audit/logs/{}/proofs/{}", entry["log"].as_str().unwrap(), entry["index"])
}

#[tokio::test(start_paused = true)]
async fn values_from_the_audit_log_are_queries_in_the_owners_log() {
    let alice = Client::start("alice").await;
    let put = |key: u32| json!({"op": "put", "table": "calls", "key": format!("k{key}"), "fields": {"b": "x"}});
    let body = json!({"operations": (0..60).map(put).collect::<Value>()});
    accepted(&alice.post("/v1/tenants/acme/transactions", body).await);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let aud = alice.add_user("aud", "platform", Grant::unrestricted(Role::Auditor)).await;
    for (login, auditor) in [("otto", &otto), ("aud", &aud)] {
        assert_eq!(entries(auditor, "tenant=acme&action=record.put").await.len(), 60);
        // Showing this entry's own list of keys adds no further one.
        for _ in 0..3 {
            let reads = entries(&otto, &format!("actor={login}&action=record.query&key=k7")).await;
            assert_eq!(reads.len(), 1, "{reads:#?}");
            let event = &reads[0]["event"];
            assert_eq!((&event["count"], &event["fields"]), (&json!(60), &json!(["b"])));
            assert_eq!(event["resource"], "tenants/acme/tables/calls/audit");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_platforms_look_without_values_is_a_view_in_the_tenants_log() {
    let alice = Client::start("alice").await;
    for key in ["k", "l"] {
        put(&alice, "calls", key, json!({"b": "x"})).await;
    }
    let carol = alice.of("carol");
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    assert_eq!(written(&carol).await, ["calls/records/k null", "calls/records/l null"]);
    let size = carol.node.home_group().machine.audit_head().0;
    for _ in 0..2 {
        assert_eq!(carol.get(&format!("/v1/audit/logs/eu-0/tile/entries/000.p/{size}")).await.status, 200);
    }
    let views = entries(&otto, "actor=carol&action=view").await;
    let mut resources: Vec<&str> = views.iter().map(|entry| entry["event"]["resource"].as_str().unwrap()).collect();
    resources.sort_unstable();
    assert_eq!(resources, ["tenants/acme/audit", "tenants/acme/audit/files"]);
    assert!(entries(&otto, "action=record.query").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_limited_auditor_sees_only_its_tables_and_fields() {
    let alice = Client::start("alice").await;
    alice.create_table("payroll").await;
    put(&alice, "calls", "both", json!({"a": 7, "b": "x"})).await;
    put(&alice, "calls", "hidden", json!({"a": 8})).await;
    put(&alice, "calls", "visible", json!({"b": "y"})).await;
    put(&alice, "payroll", "k", json!({"b": "z"})).await;
    let lim = alice.add_user("lim", "acme", alice.limited(Role::Auditor, &[("calls", "b")])).await;
    assert_eq!(written(&lim).await, [r#"calls/records/both {"b":"x"}"#, r#"calls/records/visible {"b":"y"}"#]);
    let both = entries(&lim, "key=both").await.remove(0);
    assert_eq!((&both["event"]["fields"], &both["detail"]), (&json!(["b"]), &json!({"new": {"b": "x"}})));
    assert!(entries(&lim, "table=payroll").await.is_empty());

    let carol = alice.of("carol");
    for (key, status) in [("visible", 200), ("both", 403), ("hidden", 404), ("k", 404)] {
        let entry = entries(&carol, &format!("action=record.put&key={key}")).await.remove(0);
        assert_eq!(lim.get(&proof_of(&entry)).await.status, status, "{key}");
    }
    assert_refused(&lim.get("/v1/access/logs/access-log").await, 403, "limited to some");
    assert_eq!(lim.get("/v1/access/logs/failed-logins").await.status, 200);

    // The ids of tables are those of the auditor's own tenant.
    let staff = alice.add_user("aud", "platform", alice.limited(Role::Auditor, &[("calls", "b")])).await;
    assert!(written(&staff).await.is_empty());
    assert_refused(&staff.get("/v1/audit/logs/eu-0/tile/entries/000.p/1").await, 403, "limited to some");
}

#[tokio::test(start_paused = true)]
async fn a_name_that_a_hidden_field_has_had_stays_hidden() {
    let alice = Client::start("alice").await;
    put(&alice, "calls", "k", json!({"a": 7, "b": "x"})).await;
    let lim = alice.add_user("lim", "acme", alice.limited(Role::Auditor, &[("calls", "b")])).await;
    change(&alice, json!({"rename_fields": {"a": "c"}})).await;
    assert_eq!(written(&lim).await, [r#"calls/records/k {"b":"x"}"#]);
    change(&alice, json!({"rename_fields": {"b": "a"}})).await;
    assert!(written(&lim).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_name_that_a_hidden_table_has_had_stays_hidden() {
    let alice = Client::start("alice").await;
    alice.create_table("payroll").await;
    put(&alice, "calls", "k", json!({"b": "x"})).await;
    change(&alice, json!({"swap_with": "payroll"})).await;
    // The record is in `payroll` now, and its entry says `calls`.
    let lim = alice.add_user("lim", "acme", alice.limited(Role::Auditor, &[("calls", "b")])).await;
    assert!(written(&lim).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_platform_sees_a_strict_tenants_audit_values_only_by_delegation_and_with_a_second_factor() {
    let globex = Globex::strict().await;
    let sees = async |auditor: &Client| {
        let found = entries(auditor, "tenant=globex&action=record.put").await;
        assert_eq!(found.len(), 3);
        json!(found).to_string().contains(MARKER)
    };
    let aud = globex.client.of("aud");
    assert!(!sees(&aud).await);
    globex.with_approval("ada", STRICT, json!({"delegate_values_hours": 1})).await;
    assert!(sees(&aud).await);

    let node = &aud.node;
    let now_ms = aud.node.now_ms();
    let account = node.control().effective_account(node.control().user("aud").unwrap().id, now_ms).unwrap();
    let id = identity::session::generate_id(node.region.id, &SystemEntropy);
    let issued = node.session_keys().unwrap().issue(&account, aud.address, false, now_ms, 600_000, id);
    assert!(!sees(&with_bearer(&aud, &issued.token)).await);

    globex.ok("ada", STRICT, json!({"delegate_values_hours": 0})).await;
    assert!(!sees(&aud).await);
}

#[tokio::test(start_paused = true)]
async fn the_platform_hunts_in_a_strict_tenant_and_fetches_the_result_only_while_it_is_admitted() {
    let globex = Globex::strict().await;
    let hunt = |tenant: &str| json!({"rules": RULES, "tenant": tenant});
    let job = |begun: Value| format!("GET /v1/events/jobs/{}", begun["id"].as_str().unwrap());
    assert_refused(&globex.send("sol", HUNT, hunt("globex")).await, 403, "holdfast strict delegate values");
    let of_all = job(globex.ok("sol", HUNT, hunt("*")).await);
    let done = until(async || Some(globex.ok("sol", &of_all, Null).await).filter(|job| job["state"] == "done")).await;
    assert!(done["notes"].to_string().contains("strict mode were left out (1)"), "{done:#}");

    globex.with_approval("ada", STRICT, json!({"delegate_values_hours": 1})).await;
    let of_globex = job(globex.ok("sol", HUNT, hunt("globex")).await);
    globex.ok("sol", &of_globex, Null).await;
    globex.ok("ada", STRICT, json!({"delegate_values_hours": 0})).await;
    assert_refused(&globex.send("sol", &of_globex, Null).await, 403, "may no longer see");
    globex.ok("sol", &of_all, Null).await;
}

#[tokio::test(start_paused = true)]
async fn opening_a_table_names_the_accesses_to_it_with_their_purposes() {
    let globex = Globex::start().await;
    globex.grant("mia", "calls").await;
    globex.read("mia", "payroll").await.unwrap();
    let opened = globex.entries("actor=mia&action=table.open").await;
    assert_eq!(opened[0]["fields"], json!(["access/1:work"]));
}

#[tokio::test(start_paused = true)]
async fn duplicates_are_counted_as_reads_of_their_records() {
    let alice = Client::start("alice").await;
    change(&alice, json!({"add_indexes": [["b"]]})).await;
    alice.wait_for_indexes(CALLS).await;
    for (key, value) in [("k", "x"), ("l", "x"), ("m", "y")] {
        put(&alice, "calls", key, json!({"b": value})).await;
    }
    accepted(&alice.get(&format!("{CALLS}/duplicates?fields=b")).await);
    let otto = alice.add_user("otto", "acme", Grant::unrestricted(Role::Auditor)).await;
    let reads = entries(&otto, "action=record.query&key=l").await;
    assert_eq!((reads.len(), &reads[0]["event"]["count"]), (1, &json!(2)));
}

#[tokio::test(start_paused = true)]
async fn a_response_is_not_released_to_a_session_that_has_ended_meanwhile() {
    let bob = Client::start("bob").await;
    let caller = api::types::Caller::new(bob.address, bob.bearer.clone());
    let who = bob.node.authenticate(caller).await.unwrap();
    let gate = ReleaseGate::open(&bob.node, &who);
    bob.of("alice").create_table("notes").await;
    assert!(gate.confirm().await.is_ok());
    accepted(&bob.of("alice").json("PATCH", "/v1/users/bob", &[], json!({"disabled": true})).await);
    assert_eq!(bob.get(RECORDS).await.status, 401);
    assert!(gate.confirm().await.is_err());
}
