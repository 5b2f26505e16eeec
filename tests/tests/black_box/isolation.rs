//! Isolation of tenants: no route returns another tenant's data, whatever names are used.

use crate::bed::Bed;
use crate::client::Client;
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::{Value, json};

const SECRET: &str = "the-secret-of-acme";
/// The operations on tenants that only the platform has.
const OF_PLATFORM: [&str; 3] =
    ["PATCH /v1/tenants/{tenant}", "DELETE /v1/tenants/{tenant}", "POST /v1/tenants/{tenant}/restore"];
/// The operations of those who manage a tenant's accounts, which the platform does too.
const OF_ADMINISTRATORS: [&str; 2] = ["GET /v1/tenants/{tenant}/strict", "PATCH /v1/tenants/{tenant}/strict"];

/// Returns a valid body for the operation, so that only the names can be refused.
fn body(path: &str, method: &str) -> Option<Value> {
    match (path.rsplit('/').next()?, method) {
        ("transactions", _) => Some(json!({"operations": [
            {"op": "patch", "table": "contacts", "key": "k", "set": {"name": "stolen"}}]})),
        ("tables", "post") => Some(json!({"name": "other", "fields": [{"name": "a", "kind": "text"}]})),
        ("records", "post") => Some(json!({"fields": {"name": "stolen"}})),
        ("lookup", "post") => Some(json!({"keys": ["k"]})),
        ("sql", "post") => Some(json!({"sql": "SELECT * FROM contacts"})),
        ("missing", "post") => Some(json!({"tables": ["contacts"]})),
        ("copy", "post") => Some(json!({"name": "copied"})),
        ("buckets", "post") => Some(json!({"name": "other"})),
        ("recordings", "post") => Some(json!({"name": "k", "content": ""})),
        ("tags", "put") => Some(json!({"tags": {}})),
        ("subjects", "post") => Some(json!({"subjects": ["c-9"]})),
        ("recording-key", "post") => Some(json!({})),
        ("lock", "put") => Some(json!({"hold": true})),
        ("{bucket}", "patch") => Some(json!({"versioning": "enabled"})),
        ("erasures", "post") => Some(json!({"records": {"contacts": ["k"]}})),
        ("strict", "patch") => Some(json!({"delegate_values_hours": 0})),
        ("{tenant}", "patch") => Some(json!({"quota": {"requests_per_second": 1_000}})),
        ("{table}", "patch") => Some(json!({"add_indexes": [["name"]]})),
        ("{key}", "put") => Some(json!({"fields": {"name": "stolen"}})),
        ("{key}", "patch") => Some(json!({"set": {"name": "stolen"}})),
        _ => None,
    }
}

/// Calls every operation of the OpenAPI document that names a tenant. Returns each operation with its status and
/// detail.
async fn probe(who: &Client, tenant: &str, seen: &str) -> Vec<(String, u16, String)> {
    let document: Value = serde_json::from_str(include_str!("../../../crates/api/openapi.json")).unwrap();
    let mut found = Vec::new();
    for (path, operations) in
        document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{tenant}"))
    {
        for method in operations.as_object().unwrap().keys() {
            let filled = path.replace("{tenant}", tenant).replace("{table}", "contacts").replace("{key}", "k");
            let filled = filled.replace("{bucket}", "sound");
            let verb = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            let query = match path.rsplit('/').next() {
                Some("duplicates") => "?fields=name",
                Some("recording" | "content" | "lock" | "links" | "listens" | "tags" | "subjects") => "?name=k",
                _ => "",
            };
            let mut ask = who.ask(verb.clone(), &format!("{filled}{query}"));
            if path.ends_with("/durability") {
                ask = ask.header("holdfast-session", seen);
            }
            if path.ends_with("{key}") && verb != Method::GET {
                ask = ask.header("if-match", "*");
            }
            if let Some(body) = body(path, method) {
                ask = ask.json(&body);
            }
            let answer = ask.send().await;
            let detail = answer.json()["detail"].as_str().unwrap_or_default().to_owned();
            assert!(!answer.text.contains(SECRET), "{verb} {filled}: {}", answer.text);
            found.push((format!("{verb} {path}"), answer.status.as_u16(), detail));
        }
    }
    found
}

// Invariant (tenants): Every route returns the same 404 for names of other tenants as for missing ones.
#[tokio::test]
async fn another_tenants_names_are_not_there() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let bolt = Tenant::create(&admin, "bolt").await;
    let path = record("acme", "k");
    let written = acme.agent.put(&path, json!({"fields": {"name": SECRET}})).await.is(201);
    acme.admin.post("/v1/tenants/acme/buckets", json!({"name": "sound"})).await.is(201);
    let recording = json!({"name": "k", "content": "", "metadata": {"subject": SECRET}});
    acme.agent.post("/v1/tenants/acme/buckets/sound/recordings", recording).await.is(201);
    // A route that ignored the tenant in its path would find this bucket.
    bolt.admin.post("/v1/tenants/bolt/buckets", json!({"name": "sound"})).await.is(201);
    let acme_seen = written.header("holdfast-session").to_owned();
    let own = bolt.agent.put(&record("bolt", "k"), json!({"fields": {"name": "own"}})).await.is(201);
    let bolt_seen = own.header("holdfast-session").to_owned();

    for (name, who) in [("agent", &bolt.agent), ("tenant-admin", &bolt.admin)] {
        let theirs = probe(who, "acme", &bolt_seen).await;
        let nobodys = probe(who, "nosuch", &bolt_seen).await;
        assert!(theirs.len() >= 10, "{theirs:?}");
        for (one, other) in theirs.iter().zip(&nobodys) {
            assert_eq!(one, other, "{name} can distinguish another tenant's names from unknown ones");
            // Only the platform manages other tenants, so the name is not even looked at.
            let is_management = OF_PLATFORM.iter().chain(&OF_ADMINISTRATORS).any(|operation| one.0 == *operation);
            let status = if is_management { 403 } else { 404 };
            assert_eq!(one.1, status, "{name}: {one:?}");
        }
    }
    // The platform's administrator sees that the tenant exists, deletes and restores it, but sees nothing in it.
    for (operation, status, _) in probe(&admin, "acme", &bolt_seen).await {
        let is_of_platform = OF_PLATFORM.contains(&operation.as_str()) || operation == "GET /v1/tenants/{tenant}";
        let is_of_administrators = OF_ADMINISTRATORS.contains(&operation.as_str()) || operation.ends_with("/missing");
        assert!(status == 404 || is_of_platform || is_of_administrators, "{operation}: {status}");
    }

    // Lists contain only the caller's own tenant.
    for (who, list) in [(&bolt.agent, "/v1/tenants"), (&bolt.admin, "/v1/tenants"), (&bolt.admin, "/v1/users")] {
        let text = who.get(list).await.is(200).text;
        assert!(!text.contains("acme"), "{list}: {text}");
    }
    // The topology and its losses name tenants.
    for path in ["/v1/topology", "/v1/topology/losses", "/v1/trust"] {
        bolt.admin.get(path).await.problem(403, "forbidden");
    }
    // Tokens and names of acme do not work at bolt either.
    let at_bolt = bolt.agent.ask(Method::GET, &format!("{}?level=session", record("bolt", "k")));
    at_bolt.header("holdfast-session", &acme_seen).send().await.problem(422, "invalid");
    let user = json!({"login": "acme-spy", "person": "S", "tenant": "acme", "password": people::GIVEN, "grants": [{"role": "agent"}]});
    let status = bolt.admin.post("/v1/users", user).await.status.as_u16();
    assert!([403, 404].contains(&status), "{status}");

    let agent = people::login(&bed.client("eu-1"), "acme-ann", people::CHOSEN, None).await;
    let kept = agent.get(&path).await.is(200).json();
    assert_eq!(kept["fields"], json!({"name": SECRET}));
    let tables = agent.get("/v1/tenants/acme/tables").await.is(200).json();
    assert_eq!(tables["tables"].as_array().map(Vec::len), Some(1), "{tables}");
    // Every attempt is in the audit log.
    let denied = admin.get("/v1/audit/entries?action=denied&actor=bolt-ann").await.is(200).json();
    assert!(denied["entries"].as_array().is_some_and(|entries| entries.len() >= 10), "{denied:#}");
    bed.assert_no_panic();
}

#[tokio::test]
async fn page_tokens_and_idempotency_keys_do_not_cross_tenants() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let bolt = Tenant::create(&admin, "bolt").await;
    for tenant in [("acme", &acme), ("bolt", &bolt)] {
        for key in ["a", "b", "c"] {
            let put = tenant
                .1
                .agent
                .ask(Method::PUT, &record(tenant.0, key))
                .header("idempotency-key", &format!("once-{key}"));
            let answer = put.json(&json!({"fields": {"name": tenant.0}})).send().await.is(201);
            assert_eq!(answer.header("idempotency-replayed"), "");
        }
    }
    let page = acme.agent.get("/v1/tenants/acme/tables/contacts/records?limit=1").await.is(200).json();
    let token = page["next_page_token"].as_str().unwrap();
    let theirs = format!("/v1/tenants/bolt/tables/contacts/records?limit=1&page_token={token}");
    bolt.agent.get(&theirs).await.problem(422, "invalid");
}

#[tokio::test]
async fn another_tenants_people_programs_and_accesses_are_not_there() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let bolt = Tenant::create(&admin, "bolt").await;
    let concept = json!({"groups": {"readers": {"owner": "acme-tina", "roles": [{"role": "reader"}]}}});
    acme.admin.put("/v1/access/concept", concept).await.is(200);
    let until_ms = acme.agent.get("/v1/me").await.json()["expires_ms"].take();
    let request = json!({"group": "readers", "purpose": "work", "why": SECRET, "until_ms": until_ms});
    acme.agent.post("/v1/access/requests", request.clone()).await.is(201);
    let program = json!({"name": "acme-billing", "tenant": "acme", "grants": [{"role": "soc"}]});
    acme.admin.post("/v1/programs", program).await.is(201);

    let operations = [
        (Method::GET, "/v1/access/requests/{}", "1", Value::Null),
        (Method::PUT, "/v1/access/requests/{}", "1", request),
        (Method::POST, "/v1/access/requests/{}", "1", json!({"act": "refuse"})),
        (Method::PATCH, "/v1/access/people/{}", "acme-ann", json!({"keep_direct_roles": false})),
        (Method::PATCH, "/v1/users/{}", "acme-ann", json!({"left": true})),
        (Method::PATCH, "/v1/programs/{}", "acme-billing", json!({"disabled": true})),
        (Method::POST, "/v1/programs/{}/secret", "acme-billing", Value::Null),
    ];
    for who in [&bolt.admin, &bolt.agent] {
        for (method, path, theirs, body) in &operations {
            let answer = async |name: &str| {
                let answer = who.ask(method.clone(), &path.replace("{}", name)).json(body).send().await;
                (answer.status.as_u16(), answer.json()["detail"].take())
            };
            let nobodys = answer(&format!("{theirs}9")).await;
            assert!([403, 404].contains(&nobodys.0), "{method} {path}: {nobodys:?}");
            assert_eq!(answer(theirs).await, nobodys, "{method} {path}");
        }
    }
    for list in ["/v1/access/requests?of=all", "/v1/access/people", "/v1/access/concept", "/v1/programs"] {
        assert!(acme.admin.get(list).await.is(200).text.contains("acme"), "{list}");
        assert!(!bolt.admin.get(list).await.is(200).text.contains("acme"), "{list}");
    }
}
