//! The cluster that the second release stored grows, and loses its first region, with all its records.

use super::{Expected, RELEASE, SOON};
use crate::backups::done;
use crate::bed::{holdfast, until};
use crate::released::expected::compare;
use crate::released::{Age, at, start, stored};
use reqwest::Method;
use serde_json::json;

/// This takes as long as the same changes of a new cluster, which always run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_second_release_s_cluster_grows_and_its_first_region_is_removed() {
    at(SOON, grows()).await;
}

async fn grows() {
    let bed = start(RELEASE, Age::Fresh).await;
    let mut expected: Expected = serde_json::from_str(&stored(RELEASE, "expected.json")).unwrap();
    expected.reads.retain_mut(|read| {
        read.r#in.retain(|region| region == "us");
        read.path.starts_with("/v1/tenants/") && !read.r#in.is_empty()
    });
    let tokens = expected.accounts.tokens(&bed, &expected.reads).await;
    let admin = bed.client("eu-1").with(&tokens["ada"]);
    until("the upgrade is complete", async || {
        let entries = admin.get("/v1/audit/entries?action=cluster.upgrade").await.is(200);
        // The cluster skips to the newest feature version.
        entries.text.replace("editions/2", "").contains("editions/").then_some(())
    })
    .await;
    // Neither a tenant under a legal hold nor a deleted one can leave a region.
    admin.ask(Method::PATCH, "/v1/retention").json(&json!({"holds": [{"tenant": "heldco"}]})).send().await.is(200);
    admin.ask(Method::POST, "/v1/tenants/goneco/restore").send().await.is(200);
    // Nor can a region leave with the only copy of a dead letter.
    done(&holdfast(&["pipeline", "dead-letters", "delete", "--data", &bed.path("nodes/eu-1/data"), "--all", "--yes"]));

    let bed = crate::growth::walk(bed, &tokens["ada"]).await;
    compare(&bed, &expected.reads, &tokens, Age::Fresh).await;
}
