//! Erasures: the data of persons and of deleted tenants leaves every region, and the audit log still verifies.

use crate::backups::{expect_success, run_as};
use crate::client::Client;
use crate::fixture::{BUCKET, Fixture};
use crate::harness::{TIMEOUT, TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const SECRET: &str = "0041-44-555-01-02";

/// Returns the erasure with this id, with the times of its regions.
async fn get_erasure(admin: &Client, id: u64) -> Value {
    let list = admin.get("/v1/erasures").await.assert_status(200).json();
    let erasures = list["erasures"].as_array().expect("there is a list");
    erasures.iter().find(|item| item["id"] == id).unwrap_or_else(|| panic!("{list:#}")).clone()
}

async fn wait_for_erasure(admin: &Client, id: u64) -> Value {
    let condition = format!("erasure {id} ends");
    wait_until(&condition, async || Some(get_erasure(admin, id).await).filter(|item| !item["ended_ms"].is_null())).await
}

// Invariant (erasure): Persons and tenants are erased in every region, and the audit log still verifies.
#[tokio::test]
async fn erasure_reaches_all_regions_and_keeps_audit_log_valid() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    let us_agent = cluster.client("us-1").with_token(agent.token.as_deref().unwrap());
    let short_retention = json!({"logs": {"changes": 1, "deletions": 1, "events": 1, "deleted-tenants": 1}});
    admin.request(Method::PATCH, "/v1/retention").json(&short_retention).send().await.assert_status(200);
    let table = "/v1/tenants/acme/tables/contacts";
    tenant_admin.request(Method::PATCH, table).json(&json!({"history_days": 30})).send().await.assert_status(200);
    let first = json!({"fields": {"name": SECRET, "city": "Basel", "visits": 1}});
    agent.put(&record_path("acme", "c-1"), first).await.assert_status(201);
    agent.patch(&record_path("acme", "c-1"), json!({"set": {"city": "Bern"}})).await.assert_status(200);
    // So many entries at once are stored as a chunk.
    let put = |key| json!({"op": "put", "table": "contacts", "key": format!("c-{key}"), "fields": {"name": "near"}});
    let patch = json!({"op": "patch", "table": "contacts", "key": "c-1", "set": {"city": SECRET}, "if_match": "*"});
    let operations: Vec<Value> = (3..30).map(put).chain([patch]).collect();
    agent.post("/v1/tenants/acme/transactions", json!({"operations": operations})).await.assert_status(200);
    agent.put(&record_path("acme", "c-2"), json!({"fields": {"name": "stays"}})).await.assert_status(201);
    wait_until("the other region has it", async || {
        (us_agent.get(&record_path("acme", "c-2")).await.status == 200).then_some(())
    })
    .await;
    let auditor = people::create_user(&tenant_admin, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    let audit_text = async || auditor.get("/v1/audit/entries?limit=500").await.assert_status(200).text;
    assert!(audit_text().await.contains(SECRET), "old and new values are in the audit log");

    // Erase a person.
    let path = "/v1/tenants/acme/erasures";
    agent.post(path, json!({"records": {"contacts": ["c-1"]}})).await.assert_problem(403, "forbidden");
    tenant_admin
        .post(path, json!({"records": {"contacts": [""], "nosuch": ["a"]}}))
        .await
        .assert_problem(422, "invalid");
    let started = tenant_admin.post(path, json!({"records": {"contacts": ["c-1"]}})).await.assert_status(202).json();
    assert_eq!((&started["records"], &started["whole"]), (&json!(1), &json!(false)), "{started:#}");
    let finished = wait_for_erasure(&tenant_admin, 1).await;
    assert!(finished["regions"][0]["audit_values"].as_u64() >= Some(1), "{finished:#}");
    for client in [&agent, &us_agent] {
        client.get(&record_path("acme", "c-1")).await.assert_problem(404, "not-found");
        client.get(&record_path("acme", "c-2")).await.assert_status(200);
    }
    let versions = agent.get(&format!("{}/versions", record_path("acme", "c-1"))).await.text;
    assert!(!versions.contains(SECRET) && !audit_text().await.contains(SECRET), "{versions}");
    assert_eq!(audit_text().await.matches(r#""near""#).count(), 27);

    // Delete a tenant, restore it, and then delete it for good.
    let tenant = "/v1/tenants/acme";
    tenant_admin.request(Method::DELETE, tenant).send().await.assert_problem(403, "forbidden");
    admin
        .request(Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"deleted-tenants": 600}}))
        .send()
        .await
        .assert_status(200);
    admin.request(Method::DELETE, tenant).send().await.assert_status(202);
    assert_eq!(agent.get(&record_path("acme", "c-2")).await.status.as_u16(), 401);
    assert!(!admin.get("/v1/tenants").await.assert_status(200).text.contains("acme"));
    admin.post(&format!("{tenant}/restore"), json!({})).await.assert_status(200);
    agent.get("/v1/me").await.assert_problem(401, "session-revoked");
    let agent = people::login(&cluster.client("eu-1"), "acme-ann", people::CHOSEN_PASSWORD, None).await;
    agent.get(&record_path("acme", "c-2")).await.assert_status(200);
    admin
        .request(Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"deleted-tenants": 1}}))
        .send()
        .await
        .assert_status(200);
    let started = admin.request(Method::DELETE, tenant).send().await.assert_status(202).json();
    let finished = wait_for_erasure(&admin, started["id"].as_u64().unwrap()).await;
    assert_eq!(finished["regions"].as_array().map(Vec::len), Some(2), "{finished:#}");
    admin.post(&format!("{tenant}/restore"), json!({})).await.assert_problem(409, "conflict");
    admin.post("/v1/tenants", json!({"name": "acme"})).await.assert_problem(409, "conflict");
    let entries = admin.get("/v1/audit/entries?limit=500&tenant=acme").await;
    assert!(!entries.text.contains("stays"), "{}", entries.text);

    let ca_path = cluster.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let remote = ["--api", admin.base_url(), "--ca", &ca_path, "--token", &token];
    let verified = holdfast(&[&["audit", "verify"][..], &remote].concat());
    assert!(verified.status.success(), "{}", output_text(&verified));
    let destroyed = holdfast(&[&["keys", "destroy"][..], &remote].concat());
    assert!(
        destroyed.status.success() && output_text(&destroyed).contains("erasures: 2"),
        "{}",
        output_text(&destroyed)
    );
    let listed = output_text(&holdfast(&[&["erasures", "list"][..], &remote].concat()));
    assert!(listed.contains("us: erased") && listed.contains("everything"), "{listed}");
    assert_eq!(listed.matches("keys destroyed").count(), 4, "two erasures in two regions: {listed}");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn erasure_stays_unverified_while_node_is_down() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "3").await, &["eu"]).await;
    fixture.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.assert_status(200);
    let recording = json!({"name": "a", "content": "AAAA", "metadata": {"subject": "c-9"}});
    fixture.owner.post(&format!("{BUCKET}/recordings"), recording).await.assert_status(201);
    fixture.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-8,c-9"]})).await.assert_status(422);
    fixture.cluster.stop("eu-3").await;
    let erase = async || Some(fixture.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-9"]})).await);
    wait_until("the groups have leaders", async || erase().await.filter(|item| item.status != 503))
        .await
        .assert_status(202);
    assert_verification_waits_for(&mut fixture, "eu-3").await;
}

#[tokio::test]
async fn resumed_erasure_waits_for_tenants_newly_added_region() {
    let mut fixture = Fixture::new(TestCluster::start("eu,us", "3").await, &["eu"]).await;
    fixture.admin.patch("/v1/retention", json!({"logs": {"changes": 1}})).await.assert_status(200);
    let custodian =
        people::create_user(&fixture.admin, "cora", "acme", json!([{"role": "custodian"}, {"role": "agent"}])).await;
    let bucket = "/v1/tenants/acme/buckets/locked";
    fixture
        .owner
        .post("/v1/tenants/acme/buckets", json!({"name": "locked", "object_lock": true}))
        .await
        .assert_status(201);
    let recording = json!({"name": "a", "content": "AAAA", "metadata": {"subject": "c-9"}, "lock": {"hold": true}});
    fixture.owner.post(&format!("{bucket}/recordings"), recording).await.assert_status(201);
    fixture.owner.post("/v1/tenants/acme/erasures", json!({"subjects": ["c-9"]})).await.assert_status(202);
    wait_for_erasure(&fixture.admin, 1).await;
    expect_success(&fixture.run("tenants move acme --regions eu,us --yes"));
    fixture.cluster.stop("us-3").await;
    let release =
        async || Some(custodian.put(&format!("{bucket}/recording/lock?name=a"), json!({"hold": false})).await);
    wait_until("the groups have leaders", async || release().await.filter(|item| item.status != 503))
        .await
        .assert_status(204);
    assert_verification_waits_for(&mut fixture, "us-3").await;
}

/// Checks that the report names a node that is down, and is verified once that has started.
async fn assert_verification_waits_for(fixture: &mut Fixture, node: &str) {
    const VERIFIED: &str = "the search found nothing";
    let node_warning = format!("the disk of node {node}, which does not respond");
    let report = wait_for_report(fixture, &[&node_warning, VERIFIED]).await;
    assert!(!report.contains("was verified"), "{report}");
    fixture.cluster.restart(node).await;
    wait_for_report(fixture, &[VERIFIED]).await;
    fixture.cluster.assert_no_panic();
}

/// Waits for a report with one of these texts. That takes longer than usual, because an erasure pauses between searches.
async fn wait_for_report(fixture: &Fixture, texts: &[&str]) -> String {
    let started = Instant::now();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        let report = expect_success(&run_as(&fixture.cluster, &fixture.owner, &["erasures", "list"]));
        if texts.iter().any(|text| report.contains(text)) {
            return report;
        }
        assert!(started.elapsed() < 3 * TIMEOUT, "{report}");
        ticks.tick().await;
    }
}
