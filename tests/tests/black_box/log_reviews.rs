//! Reviews of the audit log, of entries that are written late.

use crate::bed::{Bed, until};
use crate::client::Client;
use crate::growth::operator::items;
use crate::people::{self, Tenant, record};
use serde_json::{Value, json};

const REVIEW: &str = "/v1/access/logs/access-log";

/// Signs a review that ends after a time. Returns its end, and the number of the agent's accesses in it.
async fn sign(auditor: &Client, after_ms: u64) -> (u64, u64) {
    let review: Value = until("the review is signed", async || {
        let review = auditor.get(REVIEW).await.json();
        let until_ms = review["until_ms"].as_u64().filter(|until_ms| *until_ms > after_ms)?;
        let decisions = vec![json!({"fine": true}); items(&review["items"]).len()];
        let request = json!({"until_ms": until_ms, "hash": review["hash"], "decisions": decisions});
        (auditor.post(REVIEW, request).await.status == 200).then_some(review)
    })
    .await;
    let own = items(&review["items"]).iter().filter(|item| item["user"] == "acme-ann");
    (review["until_ms"].as_u64().unwrap(), own.map(|item| item["count"].as_u64().unwrap()).sum())
}

#[tokio::test]
async fn reads_that_a_crashed_node_records_after_their_review_are_in_the_next_one() {
    const READS: u64 = 20;
    let mut bed = Bed::start("eu", "3").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let agent = Tenant::create(&admin, "acme").await.agent;
    let path = record("acme", "c-1");
    let auditor = bed.client("eu-2").with(admin.token.as_deref().unwrap());
    agent.put(&path, json!({"fields": {"name": "a"}})).await.is(201);
    for _ in 0..READS {
        agent.get(&path).await.is(200);
    }
    bed.kill("eu-1");
    let (until_ms, early) = sign(&auditor, crate::incidents::now_ms()).await;
    bed.restart("eu-1").await;
    let views = until("all reads are recorded", async || {
        let log = auditor.get("/v1/audit/entries?actor=acme-ann&action=record.view").await.json();
        Some(log["entries"].as_array()?.len() as u64).filter(|views| *views >= READS)
    })
    .await;
    let (until_ms, late) = sign(&auditor, until_ms).await;
    assert_eq!(early + late, 1 + views);
    assert_eq!(sign(&auditor, until_ms).await.1, 0);
}
