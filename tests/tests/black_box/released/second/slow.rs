//! The cluster that the second release stored grows, and loses its first region, with all its records.

use super::{FRESH_TIME, RELEASE, SecondReleaseState};
use crate::backups::expect_success;
use crate::harness::{holdfast, wait_until};
use crate::released::expected::assert_reads_match;
use crate::released::{ClusterAge, read_release_file, run_at_time, start_release};
use reqwest::Method;
use serde_json::json;

/// This takes as long as the same changes of a new cluster, which always run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn cluster_upgraded_from_second_release_can_grow_and_shrink() {
    run_at_time(FRESH_TIME, check_growth()).await;
}

async fn check_growth() {
    let cluster = start_release(RELEASE, ClusterAge::Fresh).await;
    let mut expected: SecondReleaseState = serde_json::from_str(&read_release_file(RELEASE, "expected.json")).unwrap();
    expected.reads.retain_mut(|read| {
        read.r#in.retain(|region| region == "us");
        read.path.starts_with("/v1/tenants/") && !read.r#in.is_empty()
    });
    let tokens = expected.accounts.tokens(&cluster, &expected.reads).await;
    let admin = cluster.client("eu-1").with_token(&tokens["ada"]);
    wait_until("the upgrade is complete", async || {
        let entries = admin.get("/v1/audit/entries?action=cluster.upgrade").await.assert_status(200);
        // The cluster skips to the newest feature version.
        entries.text.replace("editions/2", "").contains("editions/").then_some(())
    })
    .await;
    // Neither a tenant under a legal hold nor a deleted one can leave a region.
    admin
        .request(Method::PATCH, "/v1/retention")
        .json(&json!({"holds": [{"tenant": "heldco"}]}))
        .send()
        .await
        .assert_status(200);
    admin.request(Method::POST, "/v1/tenants/goneco/restore").send().await.assert_status(200);
    // Nor can a region leave with the only copy of a dead letter.
    expect_success(&holdfast(&[
        "pipeline",
        "dead-letters",
        "delete",
        "--data",
        &cluster.path("nodes/eu-1/data"),
        "--all",
        "--yes",
    ]));

    let cluster = crate::growth::run_topology_changes(cluster, &tokens["ada"]).await;
    assert_reads_match(&cluster, &expected.reads, &tokens, ClusterAge::Fresh).await;
}
