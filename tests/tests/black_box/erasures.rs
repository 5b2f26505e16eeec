//! Erasures: the data of persons and of deleted tenants leaves every region, and the audit log still verifies.

use crate::backups::{done, run};
use crate::bed::{Bed, WITHIN, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Tenant, record};
use crate::site::{BUCKET, Site};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const SECRET: &str = "0041-44-555-01-02";

/// Returns the erasure with this id, with the times of its regions.
async fn erasure(admin: &Client, id: u64) -> Value {
    let list = admin.get("/v1/erasures").await.is(200).json();
    let all = list["erasures"].as_array().expect("there is a list");
    all.iter().find(|one| one["id"] == id).unwrap_or_else(|| panic!("{list:#}")).clone()
}

async fn ended(admin: &Client, id: u64) -> Value {
    let what = format!("erasure {id} ends");
    until(&what, async || Some(erasure(admin, id).await).filter(|one| !one["ended_ms"].is_null())).await
}

// Invariant (erasure): Persons and tenants are erased in every region, and the audit log still verifies.
#[tokio::test]
async fn persons_and_tenants_leave_every_region_and_the_audit_log_holds() {
    let bed = Bed::start("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    let there = bed.client("us-1").with(agent.token.as_deref().unwrap());
    let short = json!({"logs": {"changes": 1, "deletions": 1, "events": 1, "deleted-tenants": 1}});
    admin.ask(Method::PATCH, "/v1/retention").json(&short).send().await.is(200);
    let table = "/v1/tenants/acme/tables/contacts";
    runs.ask(Method::PATCH, table).json(&json!({"history_days": 30})).send().await.is(200);
    let first = json!({"fields": {"name": SECRET, "city": "Basel", "visits": 1}});
    agent.put(&record("acme", "c-1"), first).await.is(201);
    agent.patch(&record("acme", "c-1"), json!({"set": {"city": "Bern"}})).await.is(200);
    // So many entries at once are stored as a chunk.
    let put = |key| json!({"op": "put", "table": "contacts", "key": format!("c-{key}"), "fields": {"name": "near"}});
    let patch = json!({"op": "patch", "table": "contacts", "key": "c-1", "set": {"city": SECRET}, "if_match": "*"});
    let operations: Vec<Value> = (3..30).map(put).chain([patch]).collect();
    agent.post("/v1/tenants/acme/transactions", json!({"operations": operations})).await.is(200);
    agent.put(&record("acme", "c-2"), json!({"fields": {"name": "stays"}})).await.is(201);
    until("the other region has it", async || (there.get(&record("acme", "c-2")).await.status == 200).then_some(()))
        .await;
    let auditor = people::person(&runs, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    let values = async || auditor.get("/v1/audit/entries?limit=500").await.is(200).text;
    assert!(values().await.contains(SECRET), "old and new values are in the audit log");

    // Erase a person.
    let path = "/v1/tenants/acme/erasures";
    agent.post(path, json!({"records": {"contacts": ["c-1"]}})).await.problem(403, "forbidden");
    runs.post(path, json!({"records": {"contacts": [""], "nosuch": ["a"]}})).await.problem(422, "invalid");
    let begun = runs.post(path, json!({"records": {"contacts": ["c-1"]}})).await.is(202).json();
    assert_eq!((&begun["records"], &begun["whole"]), (&json!(1), &json!(false)), "{begun:#}");
    let done = ended(&runs, 1).await;
    assert!(done["regions"][0]["audit_values"].as_u64() >= Some(1), "{done:#}");
    for client in [&agent, &there] {
        client.get(&record("acme", "c-1")).await.problem(404, "not-found");
        client.get(&record("acme", "c-2")).await.is(200);
    }
    let versions = agent.get(&format!("{}/versions", record("acme", "c-1"))).await.text;
    assert!(!versions.contains(SECRET) && !values().await.contains(SECRET), "{versions}");
    assert_eq!(values().await.matches(r#""near""#).count(), 27);

    // Delete a tenant, restore it, and then delete it for good.
    let tenant = "/v1/tenants/acme";
    runs.ask(Method::DELETE, tenant).send().await.problem(403, "forbidden");
    admin.ask(Method::PATCH, "/v1/retention").json(&json!({"logs": {"deleted-tenants": 600}})).send().await.is(200);
    admin.ask(Method::DELETE, tenant).send().await.is(202);
    assert_eq!(agent.get(&record("acme", "c-2")).await.status.as_u16(), 401);
    assert!(!admin.get("/v1/tenants").await.is(200).text.contains("acme"));
    admin.post(&format!("{tenant}/restore"), json!({})).await.is(200);
    agent.get("/v1/me").await.problem(401, "session-revoked");
    let agent = people::login(&bed.client("eu-1"), "acme-ann", people::CHOSEN, None).await;
    agent.get(&record("acme", "c-2")).await.is(200);
    admin.ask(Method::PATCH, "/v1/retention").json(&json!({"logs": {"deleted-tenants": 1}})).send().await.is(200);
    let begun = admin.ask(Method::DELETE, tenant).send().await.is(202).json();
    let done = ended(&admin, begun["id"].as_u64().unwrap()).await;
    assert_eq!(done["regions"].as_array().map(Vec::len), Some(2), "{done:#}");
    admin.post(&format!("{tenant}/restore"), json!({})).await.problem(409, "conflict");
    admin.post("/v1/tenants", json!({"name": "acme"})).await.problem(409, "conflict");
    let entries = admin.get("/v1/audit/entries?limit=500&tenant=acme").await;
    assert!(!entries.text.contains("stays"), "{}", entries.text);

    let authority = bed.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let remote = ["--api", admin.base(), "--ca", &authority, "--token", &token];
    let verified = holdfast(&[&["audit", "verify"][..], &remote].concat());
    assert!(verified.status.success(), "{}", said(&verified));
    let destroyed = holdfast(&[&["keys", "destroy"][..], &remote].concat());
    assert!(destroyed.status.success() && said(&destroyed).contains("erasures: 2"), "{}", said(&destroyed));
    let listed = said(&holdfast(&[&["erasures", "list"][..], &remote].concat()));
    assert!(listed.contains("us: erased") && listed.contains("everything"), "{listed}");
    assert_eq!(listed.matches("keys destroyed").count(), 4, "two erasures in two regions: {listed}");
    bed.assert_no_panic();
}

#[tokio::test]
async fn an_erasure_is_not_verified_while_a_node_is_down() {
    let mut site = Site::on(Bed::start("eu", "3").await, &["eu"]).await;
    site.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.is(200);
    let recording = json!({"name": "a", "content": "AAAA", "metadata": {"subject": "c-9"}});
    site.owner.post(&format!("{BUCKET}/recordings"), recording).await.is(201);
    site.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-8,c-9"]})).await.is(422);
    site.bed.stop("eu-3").await;
    let erase = async || Some(site.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-9"]})).await);
    until("the groups have leaders", async || erase().await.filter(|one| one.status != 503)).await.is(202);
    is_verified_only_with(&mut site, "eu-3").await;
}

#[tokio::test]
async fn a_continued_erasure_waits_for_the_nodes_of_a_region_that_the_tenant_got_later() {
    let mut site = Site::on(Bed::start("eu,us", "3").await, &["eu"]).await;
    site.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.is(200);
    let custodian =
        people::person(&site.admin, "cora", "acme", json!([{"role": "custodian"}, {"role": "agent"}])).await;
    let bucket = "/v1/tenants/acme/buckets/locked";
    site.owner.post("/v1/tenants/acme/buckets", json!({"name": "locked", "object_lock": true})).await.is(201);
    let recording = json!({"name": "a", "content": "AAAA", "metadata": {"subject": "c-9"}, "lock": {"hold": true}});
    site.owner.post(&format!("{bucket}/recordings"), recording).await.is(201);
    site.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-9"]})).await.is(202);
    ended(&site.admin, 1).await;
    done(&site.run("tenants move acme --regions eu,us --yes"));
    site.bed.stop("us-3").await;
    let release =
        async || Some(custodian.put(&format!("{bucket}/recording/lock?name=a"), json!({"hold": false})).await);
    until("the groups have leaders", async || release().await.filter(|one| one.status != 503)).await.is(204);
    is_verified_only_with(&mut site, "us-3").await;
}

/// Checks that the report names a node that is down, and is verified once that has started.
async fn is_verified_only_with(site: &mut Site, node: &str) {
    const VERIFIED: &str = "the search found nothing";
    let named = format!("the disk of node {node}, which does not respond");
    let report = report_with(site, &[&named, VERIFIED]).await;
    assert!(!report.contains("was verified"), "{report}");
    site.bed.restart(node).await;
    report_with(site, &[VERIFIED]).await;
    site.bed.assert_no_panic();
}

/// Waits for a report with one of these texts. That takes longer than usual, because an erasure pauses between searches.
async fn report_with(site: &Site, texts: &[&str]) -> String {
    let began = Instant::now();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        let report = done(&run(&site.bed, &site.owner, &["erasures", "list"]));
        if texts.iter().any(|text| report.contains(text)) {
            return report;
        }
        assert!(began.elapsed() < 3 * WITHIN, "{report}");
        ticks.tick().await;
    }
}
