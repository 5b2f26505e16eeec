//! Isolation of tenants: no route returns another tenant's data, whatever names are used.

use crate::client::Client;
use crate::harness::TestCluster;
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};

const SECRET: &str = "the-secret-of-acme";
/// The operations on tenants that only the platform has.
const PLATFORM_OPERATIONS: [&str; 3] =
    ["PATCH /v1/tenants/{tenant}", "DELETE /v1/tenants/{tenant}", "POST /v1/tenants/{tenant}/restore"];
/// The operations of a tenant's administrators, which the platform's administrators may use too.
const ADMIN_OPERATIONS: [&str; 2] = ["GET /v1/tenants/{tenant}/strict", "PATCH /v1/tenants/{tenant}/strict"];

/// Returns a valid body for the operation, so that only the names can be refused.
fn valid_body(path: &str, method: &str) -> Option<Value> {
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
async fn try_all_operations(client: &Client, tenant: &str, consistency_token: &str) -> Vec<(String, u16, String)> {
    let document: Value = serde_json::from_str(include_str!("../../../crates/api/openapi.json")).unwrap();
    let mut results = Vec::new();
    for (path, operations) in
        document["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{tenant}"))
    {
        for method in operations.as_object().unwrap().keys() {
            let url_path = path.replace("{tenant}", tenant).replace("{table}", "contacts").replace("{key}", "k");
            let url_path = url_path.replace("{bucket}", "sound");
            let verb = Method::from_bytes(method.to_uppercase().as_bytes()).unwrap();
            let query = match path.rsplit('/').next() {
                Some("duplicates") => "?fields=name",
                Some("recording" | "content" | "lock" | "links" | "listens" | "tags" | "subjects") => "?name=k",
                _ => "",
            };
            let mut request = client.request(verb.clone(), &format!("{url_path}{query}"));
            if path.ends_with("/durability") {
                request = request.header("holdfast-session", consistency_token);
            }
            if path.ends_with("{key}") && verb != Method::GET {
                request = request.header("if-match", "*");
            }
            if let Some(body) = valid_body(path, method) {
                request = request.json(&body);
            }
            let response = request.send().await;
            let detail = response.json()["detail"].as_str().unwrap_or_default().to_owned();
            assert!(!response.text.contains(SECRET), "{verb} {url_path}: {}", response.text);
            results.push((format!("{verb} {path}"), response.status.as_u16(), detail));
        }
    }
    results
}

// Invariant (tenants): Every route returns the same 404 for names of other tenants as for missing ones.
#[tokio::test]
async fn api_treats_other_tenants_resources_as_nonexistent() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let bolt = TestTenant::create(&admin, "bolt").await;
    let path = record_path("acme", "k");
    let written = acme.agent.put(&path, json!({"fields": {"name": SECRET}})).await.assert_status(201);
    acme.admin.post("/v1/tenants/acme/buckets", json!({"name": "sound"})).await.assert_status(201);
    let recording = json!({"name": "k", "content": "", "metadata": {"subject": SECRET}});
    acme.agent.post("/v1/tenants/acme/buckets/sound/recordings", recording).await.assert_status(201);
    // A route that ignored the tenant in its path would find this bucket.
    bolt.admin.post("/v1/tenants/bolt/buckets", json!({"name": "sound"})).await.assert_status(201);
    let acme_token = written.header("holdfast-session").to_owned();
    let bolt_write =
        bolt.agent.put(&record_path("bolt", "k"), json!({"fields": {"name": "own"}})).await.assert_status(201);
    let bolt_token = bolt_write.header("holdfast-session").to_owned();

    for (name, client) in [("agent", &bolt.agent), ("tenant-admin", &bolt.admin)] {
        let foreign = try_all_operations(client, "acme", &bolt_token).await;
        let unknown = try_all_operations(client, "nosuch", &bolt_token).await;
        assert!(foreign.len() >= 10, "{foreign:?}");
        for (foreign_result, unknown_result) in foreign.iter().zip(&unknown) {
            assert_eq!(
                foreign_result, unknown_result,
                "{name} can distinguish another tenant's names from unknown ones"
            );
            // Only the platform manages other tenants, so the name is not even looked at.
            let is_management =
                PLATFORM_OPERATIONS.iter().chain(&ADMIN_OPERATIONS).any(|operation| foreign_result.0 == *operation);
            let status = if is_management { 403 } else { 404 };
            assert_eq!(foreign_result.1, status, "{name}: {foreign_result:?}");
        }
    }
    // The platform's administrator sees that the tenant exists, deletes and restores it, but sees nothing in it.
    for (operation, status, _) in try_all_operations(&admin, "acme", &bolt_token).await {
        let is_platform_operation =
            PLATFORM_OPERATIONS.contains(&operation.as_str()) || operation == "GET /v1/tenants/{tenant}";
        let is_admin_operation = ADMIN_OPERATIONS.contains(&operation.as_str()) || operation.ends_with("/missing");
        assert!(status == 404 || is_platform_operation || is_admin_operation, "{operation}: {status}");
    }

    // Lists contain only the caller's own tenant.
    for (client, list) in [(&bolt.agent, "/v1/tenants"), (&bolt.admin, "/v1/tenants"), (&bolt.admin, "/v1/users")] {
        let text = client.get(list).await.assert_status(200).text;
        assert!(!text.contains("acme"), "{list}: {text}");
    }
    // The topology and its losses name tenants.
    for path in ["/v1/topology", "/v1/topology/losses", "/v1/trust"] {
        bolt.admin.get(path).await.assert_problem(403, "forbidden");
    }
    // Tokens and names of acme do not work at bolt either.
    let request = bolt.agent.request(Method::GET, &format!("{}?level=session", record_path("bolt", "k")));
    request.header("holdfast-session", &acme_token).send().await.assert_problem(422, "invalid");
    let user = json!({"login": "acme-spy", "person": "S", "tenant": "acme", "password": people::INITIAL_PASSWORD, "grants": [{"role": "agent"}]});
    let status = bolt.admin.post("/v1/users", user).await.status.as_u16();
    assert!([403, 404].contains(&status), "{status}");

    let agent = people::login(&cluster.client("eu-1"), "acme-ann", people::CHOSEN_PASSWORD, None).await;
    let unchanged = agent.get(&path).await.assert_status(200).json();
    assert_eq!(unchanged["fields"], json!({"name": SECRET}));
    let tables = agent.get("/v1/tenants/acme/tables").await.assert_status(200).json();
    assert_eq!(tables["tables"].as_array().map(Vec::len), Some(1), "{tables}");
    // Every attempt is in the audit log.
    let denied = admin.get("/v1/audit/entries?action=denied&actor=bolt-ann").await.assert_status(200).json();
    assert!(denied["entries"].as_array().is_some_and(|entries| entries.len() >= 10), "{denied:#}");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn page_tokens_and_idempotency_keys_are_tenant_scoped() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let bolt = TestTenant::create(&admin, "bolt").await;
    for tenant in [("acme", &acme), ("bolt", &bolt)] {
        for key in ["a", "b", "c"] {
            let put = tenant
                .1
                .agent
                .request(Method::PUT, &record_path(tenant.0, key))
                .header("idempotency-key", &format!("once-{key}"));
            let response = put.json(&json!({"fields": {"name": tenant.0}})).send().await.assert_status(201);
            assert_eq!(response.header("idempotency-replayed"), "");
        }
    }
    let page = acme.agent.get("/v1/tenants/acme/tables/contacts/records?limit=1").await.assert_status(200).json();
    let token = page["next_page_token"].as_str().unwrap();
    let foreign = format!("/v1/tenants/bolt/tables/contacts/records?limit=1&page_token={token}");
    bolt.agent.get(&foreign).await.assert_problem(422, "invalid");
}

#[tokio::test]
async fn api_treats_other_tenants_accounts_and_grants_as_nonexistent() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let bolt = TestTenant::create(&admin, "bolt").await;
    let policy = json!({"groups": {"readers": {"owner": "acme-tina", "roles": [{"role": "reader"}]}}});
    acme.admin.put("/v1/access/concept", policy).await.assert_status(200);
    let until_ms = acme.agent.get("/v1/me").await.json()["expires_ms"].take();
    let request = json!({"group": "readers", "purpose": "work", "why": SECRET, "until_ms": until_ms});
    acme.agent.post("/v1/access/requests", request.clone()).await.assert_status(201);
    let service_account = json!({"name": "acme-billing", "tenant": "acme", "grants": [{"role": "soc"}]});
    acme.admin.post("/v1/programs", service_account).await.assert_status(201);

    let operations = [
        (Method::GET, "/v1/access/requests/{}", "1", Value::Null),
        (Method::PUT, "/v1/access/requests/{}", "1", request),
        (Method::POST, "/v1/access/requests/{}", "1", json!({"act": "refuse"})),
        (Method::PATCH, "/v1/access/people/{}", "acme-ann", json!({"keep_direct_roles": false})),
        (Method::PATCH, "/v1/users/{}", "acme-ann", json!({"left": true})),
        (Method::PATCH, "/v1/programs/{}", "acme-billing", json!({"disabled": true})),
        (Method::POST, "/v1/programs/{}/secret", "acme-billing", Value::Null),
    ];
    for client in [&bolt.admin, &bolt.agent] {
        for (method, path, foreign, body) in &operations {
            let response = async |name: &str| {
                let response = client.request(method.clone(), &path.replace("{}", name)).json(body).send().await;
                (response.status.as_u16(), response.json()["detail"].take())
            };
            let unknown = response(&format!("{foreign}9")).await;
            assert!([403, 404].contains(&unknown.0), "{method} {path}: {unknown:?}");
            assert_eq!(response(foreign).await, unknown, "{method} {path}");
        }
    }
    for list in ["/v1/access/requests?of=all", "/v1/access/people", "/v1/access/concept", "/v1/programs"] {
        assert!(acme.admin.get(list).await.assert_status(200).text.contains("acme"), "{list}");
        assert!(!bolt.admin.get(list).await.assert_status(200).text.contains("acme"), "{list}");
    }
}
