//! The cluster that the fourth release stored knows who held a badge before the upgrade.

use super::{FRESH_TIME, RELEASE, load_expected};
use crate::released::{ClusterAge, node_client, run_at_time, start_release};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Visits are judged once a minute.
#[tokio::test]
#[ignore = "slow"]
async fn badge_ownership_history_survives_upgrade() {
    run_at_time(FRESH_TIME, check_late_visit()).await;
}

async fn check_late_visit() {
    let cluster = start_release(RELEASE, ClusterAge::Fresh).await;
    let mut expected = load_expected();
    let sam = node_client(&cluster, "eu-1").with_token(&expected.accounts.token(&cluster, "sam").await);
    let visit =
        json!({"product": "badge", "time": expected.badge["time"], "site": "fra1", "door": "D3", "badge": "4711"});
    sam.request(Method::POST, "/v1/events")
        .body("application/x-ndjson", visit.to_string())
        .send()
        .await
        .assert_status(202);
    let judged = async {
        loop {
            let visits = sam.get("/v1/sites/fra1/visits").await.assert_status(200).json();
            match visits["mismatches"].as_array().unwrap().iter().find(|visit| visit["door"] == "D3") {
                Some(visit) => return visit["person"].clone(),
                None => sleep(Duration::from_secs(1)).await,
            }
        }
    };
    let person = timeout(Duration::from_secs(150), judged).await.expect("the visit is judged in two rounds");
    assert_eq!(person, expected.badge["holder"]);
}
