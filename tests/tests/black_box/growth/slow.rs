//! Healing that takes minutes.

use crate::backups::{backed_up, done};
use crate::bed::{Bed, said, until};
use crate::site::Site;
use std::time::{Duration, Instant};

const DEAD_AFTER: Duration = Duration::from_secs(600);
const RECORDINGS: usize = 12;

/// Waits for the default [`DEAD_AFTER`], because setting a shorter time would adopt the cluster.
#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_that_nobody_has_changed_is_adopted_and_healed() {
    let mut site = Site::on(Bed::start("eu", "4").await, &["eu"]).await;
    for number in 0..RECORDINGS {
        site.write("eu-1", &number.to_string()).await;
    }
    until("eu-2 has a recording", async || site.recordings("eu-2").pop()).await;
    assert!(done(&site.run("cluster nodes")).contains("not adopted"));
    let killed = Instant::now();
    let mut ticks = tokio::time::interval(Duration::from_secs(5));
    site.bed.kill("eu-2");
    while !site.admin.get("/v1/topology").await.json()["finished"].to_string().contains("which does not respond") {
        assert!(killed.elapsed() < DEAD_AFTER * 5 / 4, "{}", done(&site.run("cluster nodes")));
        ticks.tick().await;
    }
    assert!(killed.elapsed() >= DEAD_AFTER);
    for node in ["eu-1", "eu-3", "eu-4"] {
        until("each node has all files", async || (site.recordings(node).len() == RECORDINGS).then_some(())).await;
    }
    assert!(done(&site.run("audit list --action topology.adopt")).contains("topology.adopt"));
    site.finish();
    // The groups have three voters again, so they tolerate another loss.
    site.bed.kill("eu-3");
    site.has("eu-1", "0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_status_of_a_node_that_fails_twice_follows_its_state() {
    let mut site = Site::on(backed_up("eu", "4").await, &["eu"]).await;
    done(&site.run("cluster healing on --dead-after 10s --yes"));
    let reports = async |site: &Site, text: &str, is_so: bool| {
        until(text, async || (said(&site.run("status")).contains(text) == is_so).then_some(())).await;
    };
    let is_active = async |site: &Site| {
        let topology = site.admin.get("/v1/topology").await.json();
        topology["regions"][0]["nodes"][3]["state"] == "active"
    };
    for is_repeated in [false, true] {
        until("eu-4 is active", async || is_active(&site).await.then_some(())).await;
        site.finish();
        site.bed.kill("eu-4");
        reports(&site, "was drained as dead", true).await;
        reports(&site, "WARNING  healing      eu-4: has drained it", true).await;
        // A drained node is not ready.
        site.bed.spawn("eu-4", &[]);
        reports(&site, "was drained as dead", false).await;
        assert!(!is_active(&site).await);
        reports(&site, "has failed twice", is_repeated).await;
        if !is_repeated {
            done(&site.run("cluster healing off --yes"));
            reports(&site, "runs, but healing is off", true).await;
            done(&site.run("cluster healing on --yes"));
        }
    }
}
