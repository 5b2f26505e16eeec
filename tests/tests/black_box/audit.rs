//! The audit log: its entries with old and new values, and their verification.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::{Value, json};

/// Returns the entries that match a filter, newest first.
async fn entries(auditor: &Client, query: &str) -> Vec<Value> {
    let list = auditor.get(&format!("/v1/audit/entries?limit=500&{query}")).await.is(200).json();
    list["entries"].as_array().unwrap().clone()
}

// Invariant (audit): Logins, views and changes are in the audit log with old and new values.
#[tokio::test]
async fn everything_that_happened_is_in_the_log_and_verifies() {
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    let acme = Tenant::create(&admin, "acme").await;
    let path = record("acme", "k");
    acme.agent.put(&path, json!({"fields": {"name": "Grace", "city": "Bern"}})).await.is(201);
    acme.agent.patch(&path, json!({"set": {"city": "Basel"}})).await.is(200);
    acme.agent.get(&path).await.is(200);
    acme.agent.get(&format!("{path}?level=local")).await.is(200);
    acme.agent.get(&record("acme", "none")).await.problem(404, "not-found");
    acme.agent.ask(Method::DELETE, &path).header("if-match", "*").send().await.is(204);
    acme.agent.get("/v1/audit/entries").await.problem(403, "forbidden");
    acme.agent.ask(Method::DELETE, "/v1/sessions/current").send().await.is(204);
    anyone.post("/v1/sessions", json!({"login": "acme-ann", "password": "Wrong-Horse-7-Battery"})).await.is(401);

    // An administrator of the platform sees what was done, and none of the values.
    let seen = entries(&admin, "tenant=acme&key=k").await;
    assert!(seen.len() == 5 && seen.iter().all(|entry| entry["detail"].is_null()), "{seen:#?}");
    let auditor = people::person(&admin, "otto", "platform", json!([{"role": "auditor"}])).await;
    let of_record = entries(&auditor, "tenant=acme&key=k").await;
    let mut acts: Vec<(&str, &Value)> =
        of_record.iter().map(|entry| (entry["event"]["action"].as_str().unwrap(), &entry["detail"])).collect();
    // Events of the same millisecond may be listed in any order.
    acts.sort_by_key(|(name, _)| *name);
    let names: Vec<&str> = acts.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, ["record.delete", "record.patch", "record.put", "record.view", "record.view"], "{of_record:#?}");
    assert_eq!(acts[0].1["old"], json!({"name": "Grace", "city": "Basel"}));
    assert_eq!((&acts[1].1["old"], &acts[1].1["new"]), (&json!({"city": "Bern"}), &json!({"city": "Basel"})));
    assert_eq!(acts[2].1["new"], json!({"name": "Grace", "city": "Bern"}));
    for entry in &of_record {
        let event = &entry["event"];
        assert_eq!((event["user"].as_str(), event["address"].as_str()), (Some("acme-ann"), Some("127.0.0.1")));
        assert!(event["session"].is_string() && event["request_id"].is_string(), "{event}");
    }
    let count = async |query: &str| entries(&admin, query).await.len();
    assert_eq!(count("tenant=acme&key=none&action=record.view").await, 1, "a read of a missing key is audited");
    assert_eq!(count("actor=acme-ann&action=login").await, 2);
    assert_eq!(count("actor=acme-ann&action=logout").await, 1);
    assert_eq!(count("actor=acme-ann&action=login.failed").await, 1);
    assert_eq!(count("actor=acme-ann&action=denied").await, 1);
    for made in ["tenant.create", "user.create", "table.create", "user.password", "cluster.bootstrap"] {
        assert!(count(&format!("action={made}")).await >= 1, "{made}");
    }
    let whole = entries(&admin, "").await.iter().map(Value::to_string).collect::<String>();
    for secret in [&bed.first.password, &bed.first.totp, people::GIVEN, people::CHOSEN] {
        assert!(!whole.contains(secret), "a secret is in the audit log");
    }

    let base = anyone.base();
    let authority = bed.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let verified = holdfast(&["audit", "verify", "--api", base, "--ca", &authority, "--token", &token, "--json"]);
    assert!(verified.status.success(), "{}", said(&verified));
    let report: Value = serde_json::from_slice(&verified.stdout).unwrap();
    assert_eq!(report["verified"], true);
    assert_eq!(report["logs"].as_array().map(Vec::len), Some(3), "two groups and the control plane: {report:#}");
    let refused = holdfast(&["audit", "verify", "--api", base, "--ca", &authority, "--token", "nonsense"]);
    assert!(!refused.status.success() && said(&refused).contains("401"), "{}", said(&refused));
}

/// Returns the sorted keys that entries of combined reads list.
fn listed(entries: &[Value]) -> Vec<String> {
    let seen = entries.iter().flat_map(|entry| entry["detail"]["new"].as_array().into_iter().flatten());
    let mut keys: Vec<_> = seen.map(|seen| seen.as_str().unwrap().rsplit_once('@').unwrap().0.to_owned()).collect();
    keys.sort();
    keys
}

#[tokio::test]
async fn combined_reads_are_each_listed_once_although_their_node_is_killed() {
    let mut bed = Bed::start("eu", "3").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    let auditor = people::person(&runs, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    for key in ["a", "a@b"] {
        agent.put(&record("acme", key), json!({"fields": {"name": key}})).await.is(201);
    }
    let table = "/v1/tenants/acme/tables/contacts";
    let combine = |is_on: bool| json!({"combine_reads": is_on});
    agent.ask(Method::PATCH, table).json(&combine(true)).send().await.problem(403, "forbidden");
    runs.ask(Method::PATCH, table).json(&combine(true)).send().await.is(200);
    assert_eq!(entries(&auditor, "action=table.update").await[0]["event"]["fields"], json!(["combine_reads"]));
    let there = bed.client("eu-3").with(agent.token.as_deref().unwrap());
    let combines = async || there.get(table).await.json()["combine_reads"] == true;
    until("the third node knows the setting", async || combines().await.then_some(())).await;

    let keys = [("a", 200), ("a@b", 200), ("gone", 404)].repeat(20);
    let read = async |(key, status): &(&str, u16)| there.get(&record("acme", key)).await.is(*status);
    futures::future::join_all(keys.iter().map(read)).await;
    bed.kill("eu-3");
    bed.restart("eu-3").await;
    let all = until("the reads are in the log", async || {
        Some(entries(&auditor, "action=record.query").await).filter(|all| listed(all).len() >= keys.len())
    })
    .await;
    assert_eq!(listed(&all), [["a"; 20], ["a@b"; 20], ["gone"; 20]].concat());
    assert!(all.len() < keys.len(), "{all:#?}");
    for entry in &all {
        let event = &entry["event"];
        let keys = listed(std::slice::from_ref(entry));
        let outcome = if keys.contains(&"gone".into()) { "failure" } else { "success" };
        assert_eq!((&event["count"], &event["outcome"]), (&json!(keys.len()), &json!(outcome)), "{entry:#}");
        assert_eq!((&event["user"], &event["node"]), (&json!("acme-ann"), &json!("eu-3")), "{entry:#}");
    }
    assert!(combines().await, "the setting is read from the disk");

    let of_key = async |auditor, key| entries(auditor, &format!("action=record.query&key={key}")).await;
    assert_eq!(listed(&of_key(&auditor, "gone").await), ["gone"; 20]);
    assert!(of_key(&auditor, "b").await.is_empty() && of_key(&auditor, "g").await.is_empty());
    assert!(of_key(&admin, "gone").await.is_empty(), "a filter must not reveal hidden values");
    runs.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["gone"]}})).await.is(202);
    until("the key is erased", async || of_key(&auditor, "gone").await.is_empty().then_some(())).await;

    runs.ask(Method::PATCH, table).json(&combine(false)).send().await.is(200);
    // Followers too list a read that they have just answered.
    for name in ["eu-1", "eu-2", "eu-3"] {
        let [agent, auditor] = [&agent, &auditor].map(|who| bed.client(name).with(who.token.as_deref().unwrap()));
        let is_off = async || agent.get(table).await.json()["combine_reads"] == false;
        until("the node knows the setting", async || is_off().await.then_some(())).await;
        agent.get(&record("acme", name)).await.is(404);
        assert_eq!(entries(&auditor, &format!("action=record.view&key={name}")).await.len(), 1);
    }
}

#[tokio::test]
async fn an_auditor_of_a_tenant_sees_its_entries_only() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    let bolt = Tenant::create(&admin, "bolt").await;
    for (name, tenant) in [("acme", &acme), ("bolt", &bolt)] {
        tenant.agent.put(&record(name, "k"), json!({"fields": {"name": name}})).await.is(201);
    }
    let auditor = people::person(&bolt.admin, "bolt-otto", "bolt", json!([{"role": "auditor"}])).await;
    let seen = entries(&auditor, "").await;
    assert!(!seen.is_empty());
    assert!(seen.iter().all(|entry| entry["event"]["tenant"] == "bolt"), "{seen:#?}");
    assert!(entries(&auditor, "tenant=acme").await.is_empty());
    assert_eq!(
        auditor.get("/v1/audit/logs").await.status,
        403,
        "leaves of all tenants are for the platform's auditors"
    );
    assert_eq!(auditor.get("/v1/audit/logs/eu-0/tile/entries/000.p/1").await.status, 403);
}

#[tokio::test]
async fn the_files_of_a_log_are_what_tile_clients_expect() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let logs = admin.get("/v1/audit/logs").await.is(200).json();
    // The largest log is chosen, because that of a group without tenants may be empty.
    let log = logs["logs"].as_array().unwrap().iter().max_by_key(|log| log["size"].as_u64()).unwrap();
    let name = log["name"].as_str().unwrap();
    let origin = log["origin"].as_str().unwrap();
    let checkpoint = admin.get(&format!("/v1/audit/logs/{name}/checkpoint")).await.is(200).text;
    let mut lines = checkpoint.lines();
    assert_eq!(lines.next(), Some(origin));
    let size: u64 = lines.next().unwrap().parse().unwrap();
    assert!(size >= 1);
    assert_eq!(checkpoint.lines().nth(3), Some(""));
    assert!(checkpoint.lines().nth(4).unwrap().starts_with(&format!("\u{2014} {origin} ")));
    let at = |path: &str| format!("/v1/audit/logs/{name}/tile/{path}");
    admin.get(&at(&format!("entries/000.p/{size}"))).await.is(200);
    admin.get(&at(&format!("0/000.p/{size}"))).await.is(200);
    for absent in ["entries/001", "0/000.p/0", "9/000", "0/../0", "entries/0"] {
        assert_eq!(admin.get(&at(absent)).await.status, 404, "{absent}");
    }
    admin.get("/v1/audit/logs/us-0/checkpoint").await.problem(404, "not-found");
}
