//! The audit log: its entries with old and new values, and their verification.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};

/// Returns the entries that match a filter, newest first.
async fn audit_entries(auditor: &Client, query: &str) -> Vec<Value> {
    let list = auditor.get(&format!("/v1/audit/entries?limit=500&{query}")).await.assert_status(200).json();
    list["entries"].as_array().unwrap().clone()
}

// Invariant (audit): Logins, views and changes are in the audit log with old and new values.
#[tokio::test]
async fn audit_log_contains_every_action_and_passes_verification() {
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let path = record_path("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.assert_status(201);
    acme.agent.patch(&path, json!({"set": {"city": "Basel"}})).await.assert_status(200);
    acme.agent.get(&path).await.assert_status(200);
    acme.agent.get(&format!("{path}?level=local")).await.assert_status(200);
    acme.agent.get(&record_path("acme", "none")).await.assert_problem(404, "not-found");
    acme.agent.request(Method::DELETE, &path).header("if-match", "*").send().await.assert_status(204);
    acme.agent.get("/v1/audit/entries").await.assert_problem(403, "forbidden");
    acme.agent.request(Method::DELETE, "/v1/sessions/current").send().await.assert_status(204);
    anonymous
        .post("/v1/sessions", json!({"login": "acme-ann", "password": "Wrong-Horse-7-Battery"}))
        .await
        .assert_status(401);

    // An administrator of the platform sees what was done, and none of the values.
    let visible = audit_entries(&admin, "tenant=acme&key=k").await;
    assert!(visible.len() == 5 && visible.iter().all(|entry| entry["detail"].is_null()), "{visible:#?}");
    let auditor = people::create_user(&admin, "otto", "platform", json!([{"role": "auditor"}])).await;
    let record_entries = audit_entries(&auditor, "tenant=acme&key=k").await;
    let mut actions: Vec<(&str, &Value)> =
        record_entries.iter().map(|entry| (entry["event"]["action"].as_str().unwrap(), &entry["detail"])).collect();
    // Events of the same millisecond may be listed in any order.
    actions.sort_by_key(|(name, _)| *name);
    let names: Vec<&str> = actions.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        names,
        ["record.delete", "record.patch", "record.put", "record.view", "record.view"],
        "{record_entries:#?}"
    );
    assert_eq!(actions[0].1["old"], json!({"name": "Grace", "city": "Basel"}));
    assert_eq!((&actions[1].1["old"], &actions[1].1["new"]), (&json!({"city": "Bern"}), &json!({"city": "Basel"})));
    assert_eq!(actions[2].1["new"], json!({"name": "Grace", "city": "Bern"}));
    for entry in &record_entries {
        let event = &entry["event"];
        assert_eq!((event["user"].as_str(), event["address"].as_str()), (Some("acme-ann"), Some("127.0.0.1")));
        assert!(event["session"].is_string() && event["request_id"].is_string(), "{event}");
    }
    let count = async |query: &str| audit_entries(&admin, query).await.len();
    assert_eq!(count("tenant=acme&key=none&action=record.view").await, 1, "a read of a missing key is audited");
    assert_eq!(count("actor=acme-ann&action=login").await, 2);
    assert_eq!(count("actor=acme-ann&action=logout").await, 1);
    assert_eq!(count("actor=acme-ann&action=login.failed").await, 1);
    assert_eq!(count("actor=acme-ann&action=denied").await, 1);
    for action in ["tenant.create", "user.create", "table.create", "user.password", "cluster.bootstrap"] {
        assert!(count(&format!("action={action}")).await >= 1, "{action}");
    }
    let log_text = audit_entries(&admin, "").await.iter().map(Value::to_string).collect::<String>();
    for secret in
        [&cluster.first_admin.password, &cluster.first_admin.totp, people::INITIAL_PASSWORD, people::CHOSEN_PASSWORD]
    {
        assert!(!log_text.contains(secret), "a secret is in the audit log");
    }

    let base = anonymous.base_url();
    let ca_path = cluster.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let verified = holdfast(&["audit", "verify", "--api", base, "--ca", &ca_path, "--token", &token, "--json"]);
    assert!(verified.status.success(), "{}", output_text(&verified));
    let report: Value = serde_json::from_slice(&verified.stdout).unwrap();
    assert_eq!(report["verified"], true);
    assert_eq!(report["logs"].as_array().map(Vec::len), Some(3), "two groups and the control plane: {report:#}");
    let refused = holdfast(&["audit", "verify", "--api", base, "--ca", &ca_path, "--token", "nonsense"]);
    assert!(!refused.status.success() && output_text(&refused).contains("401"), "{}", output_text(&refused));
}

/// Returns the sorted keys that entries of combined reads list.
fn read_keys(entries: &[Value]) -> Vec<String> {
    let reads = entries.iter().flat_map(|entry| entry["detail"]["new"].as_array().into_iter().flatten());
    let mut keys: Vec<_> = reads.map(|reads| reads.as_str().unwrap().rsplit_once('@').unwrap().0.to_owned()).collect();
    keys.sort();
    keys
}

#[tokio::test]
async fn aggregated_audit_entries_count_each_read_once_despite_node_crash() {
    let mut cluster = TestCluster::start("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    let auditor = people::create_user(&tenant_admin, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    for key in ["a", "a@b"] {
        agent.put(&record_path("acme", key), json!({"fields": {"name": key}})).await.assert_status(201);
    }
    let table = "/v1/tenants/acme/tables/contacts";
    let combine_setting = |is_on: bool| json!({"combine_reads": is_on});
    agent.request(Method::PATCH, table).json(&combine_setting(true)).send().await.assert_problem(403, "forbidden");
    tenant_admin.request(Method::PATCH, table).json(&combine_setting(true)).send().await.assert_status(200);
    assert_eq!(audit_entries(&auditor, "action=table.update").await[0]["event"]["fields"], json!(["combine_reads"]));
    let third_node = cluster.client("eu-3").with_token(agent.token.as_deref().unwrap());
    let combines = async || third_node.get(table).await.json()["combine_reads"] == true;
    wait_until("the third node knows the setting", async || combines().await.then_some(())).await;

    let keys = [("a", 200), ("a@b", 200), ("gone", 404)].repeat(20);
    let read =
        async |(key, status): &(&str, u16)| third_node.get(&record_path("acme", key)).await.assert_status(*status);
    futures::future::join_all(keys.iter().map(read)).await;
    cluster.kill("eu-3");
    cluster.restart("eu-3").await;
    let query_entries = wait_until("the reads are in the log", async || {
        Some(audit_entries(&auditor, "action=record.query").await)
            .filter(|query_entries| read_keys(query_entries).len() >= keys.len())
    })
    .await;
    assert_eq!(read_keys(&query_entries), [["a"; 20], ["a@b"; 20], ["gone"; 20]].concat());
    assert!(query_entries.len() < keys.len(), "{query_entries:#?}");
    for entry in &query_entries {
        let event = &entry["event"];
        let keys = read_keys(std::slice::from_ref(entry));
        let outcome = if keys.contains(&"gone".into()) { "failure" } else { "success" };
        assert_eq!((&event["count"], &event["outcome"]), (&json!(keys.len()), &json!(outcome)), "{entry:#}");
        assert_eq!((&event["user"], &event["node"]), (&json!("acme-ann"), &json!("eu-3")), "{entry:#}");
    }
    assert!(combines().await, "the setting is read from the disk");

    let entries_for_key = async |auditor, key| audit_entries(auditor, &format!("action=record.query&key={key}")).await;
    assert_eq!(read_keys(&entries_for_key(&auditor, "gone").await), ["gone"; 20]);
    assert!(entries_for_key(&auditor, "b").await.is_empty() && entries_for_key(&auditor, "g").await.is_empty());
    assert!(entries_for_key(&admin, "gone").await.is_empty(), "a filter must not reveal hidden values");
    tenant_admin.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["gone"]}})).await.assert_status(202);
    wait_until("the key is erased", async || entries_for_key(&auditor, "gone").await.is_empty().then_some(())).await;

    tenant_admin.request(Method::PATCH, table).json(&combine_setting(false)).send().await.assert_status(200);
    // Followers too list a read that they have just answered.
    for name in ["eu-1", "eu-2", "eu-3"] {
        let [agent, auditor] =
            [&agent, &auditor].map(|client| cluster.client(name).with_token(client.token.as_deref().unwrap()));
        let is_off = async || agent.get(table).await.json()["combine_reads"] == false;
        wait_until("the node knows the setting", async || is_off().await.then_some(())).await;
        agent.get(&record_path("acme", name)).await.assert_status(404);
        assert_eq!(audit_entries(&auditor, &format!("action=record.view&key={name}")).await.len(), 1);
    }
}

#[tokio::test]
async fn tenant_auditor_sees_only_that_tenants_audit_entries() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    let bolt = TestTenant::create(&admin, "bolt").await;
    for (name, tenant) in [("acme", &acme), ("bolt", &bolt)] {
        tenant.agent.put(&record_path(name, "k"), json!({"fields": {"name": name}})).await.assert_status(201);
    }
    let auditor = people::create_user(&bolt.admin, "bolt-otto", "bolt", json!([{"role": "auditor"}])).await;
    let visible = audit_entries(&auditor, "").await;
    assert!(!visible.is_empty());
    assert!(visible.iter().all(|entry| entry["event"]["tenant"] == "bolt"), "{visible:#?}");
    assert!(audit_entries(&auditor, "tenant=acme").await.is_empty());
    assert_eq!(
        auditor.get("/v1/audit/logs").await.status,
        403,
        "leaves of all tenants are for the platform's auditors"
    );
    assert_eq!(auditor.get("/v1/audit/logs/eu-0/tile/entries/000.p/1").await.status, 403);
}

#[tokio::test]
async fn audit_log_is_served_in_transparency_log_format() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let logs = admin.get("/v1/audit/logs").await.assert_status(200).json();
    // Use the largest log, because the log of a group without tenants may be empty.
    let log = logs["logs"].as_array().unwrap().iter().max_by_key(|log| log["size"].as_u64()).unwrap();
    let name = log["name"].as_str().unwrap();
    let origin = log["origin"].as_str().unwrap();
    let checkpoint = admin.get(&format!("/v1/audit/logs/{name}/checkpoint")).await.assert_status(200).text;
    let mut lines = checkpoint.lines();
    assert_eq!(lines.next(), Some(origin));
    let size: u64 = lines.next().unwrap().parse().unwrap();
    assert!(size >= 1);
    assert_eq!(checkpoint.lines().nth(3), Some(""));
    assert!(checkpoint.lines().nth(4).unwrap().starts_with(&format!("\u{2014} {origin} ")));
    let tile_path = |path: &str| format!("/v1/audit/logs/{name}/tile/{path}");
    admin.get(&tile_path(&format!("entries/000.p/{size}"))).await.assert_status(200);
    admin.get(&tile_path(&format!("0/000.p/{size}"))).await.assert_status(200);
    for missing in ["entries/001", "0/000.p/0", "9/000", "0/../0", "entries/0"] {
        assert_eq!(admin.get(&tile_path(missing)).await.status, 404, "{missing}");
    }
    admin.get("/v1/audit/logs/us-0/checkpoint").await.assert_problem(404, "not-found");
}
