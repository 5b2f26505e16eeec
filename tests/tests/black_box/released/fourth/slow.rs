//! The cluster that the fourth release stored knows who held a badge before the upgrade.

use super::{RELEASE, SOON, expected};
use crate::released::{Age, at, client, start};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Visits are judged once a minute.
#[tokio::test]
#[ignore = "slow"]
async fn a_late_visit_is_judged_by_the_fourth_release_s_earlier_holder() {
    at(SOON, judges_late_visit()).await;
}

async fn judges_late_visit() {
    let bed = start(RELEASE, Age::Fresh).await;
    let mut expected = expected();
    let sam = client(&bed, "eu-1").with(&expected.accounts.token(&bed, "sam").await);
    let visit =
        json!({"product": "badge", "time": expected.badge["time"], "site": "fra1", "door": "D3", "badge": "4711"});
    sam.ask(Method::POST, "/v1/events").body("application/x-ndjson", visit.to_string()).send().await.is(202);
    let judged = async {
        loop {
            let visits = sam.get("/v1/sites/fra1/visits").await.is(200).json();
            match visits["mismatches"].as_array().unwrap().iter().find(|visit| visit["door"] == "D3") {
                Some(visit) => return visit["person"].clone(),
                None => sleep(Duration::from_secs(1)).await,
            }
        }
    };
    let person = timeout(Duration::from_secs(150), judged).await.expect("the visit is judged in two rounds");
    assert_eq!(person, expected.badge["holder"]);
}
