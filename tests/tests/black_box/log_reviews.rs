//! Reviews of the audit log, of entries that are written late.

use crate::client::Client;
use crate::growth::operator::json_items;
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use serde_json::{Value, json};

const REVIEW: &str = "/v1/access/logs/access-log";

/// Signs a review that ends after a time. Returns its end, and the number of the agent's accesses in it.
async fn sign_review(auditor: &Client, after_ms: u64) -> (u64, u64) {
    let review: Value = wait_until("the review is signed", async || {
        let review = auditor.get(REVIEW).await.json();
        let until_ms = review["until_ms"].as_u64().filter(|until_ms| *until_ms > after_ms)?;
        let decisions = vec![json!({"fine": true}); json_items(&review["items"]).len()];
        let request = json!({"until_ms": until_ms, "hash": review["hash"], "decisions": decisions});
        (auditor.post(REVIEW, request).await.status == 200).then_some(review)
    })
    .await;
    let agent_items = json_items(&review["items"]).iter().filter(|item| item["user"] == "acme-ann");
    (review["until_ms"].as_u64().unwrap(), agent_items.map(|item| item["count"].as_u64().unwrap()).sum())
}

#[tokio::test]
async fn late_audit_entries_appear_in_next_log_review() {
    const READS: u64 = 20;
    let mut cluster = TestCluster::start("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let agent = TestTenant::create(&admin, "acme").await.agent;
    let path = record_path("acme", "c-1");
    let auditor = cluster.client("eu-2").with_token(admin.token.as_deref().unwrap());
    agent.put(&path, json!({"fields": {"name": "a"}})).await.assert_status(201);
    for _ in 0..READS {
        agent.get(&path).await.assert_status(200);
    }
    cluster.kill("eu-1");
    let (until_ms, early) = sign_review(&auditor, crate::incidents::now_ms()).await;
    cluster.restart("eu-1").await;
    let views = wait_until("all reads are recorded", async || {
        let log = auditor.get("/v1/audit/entries?actor=acme-ann&action=record.view").await.json();
        Some(log["entries"].as_array()?.len() as u64).filter(|views| *views >= READS)
    })
    .await;
    let (until_ms, late) = sign_review(&auditor, until_ms).await;
    assert_eq!(early + late, 1 + views);
    assert_eq!(sign_review(&auditor, until_ms).await.1, 0);
}
