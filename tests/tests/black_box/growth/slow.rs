//! Healing with the default settings, which takes over ten minutes.

use crate::backups::done;
use crate::bed::{Bed, until};
use crate::site::Site;
use std::time::{Duration, Instant};

const DEAD_AFTER: Duration = Duration::from_secs(600);
const RECORDINGS: usize = 12;

/// A shorter time cannot be set, because that would adopt the cluster.
#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_that_nobody_has_changed_is_adopted_and_healed() {
    let mut site = Site::on(Bed::start("eu", "4").await, &["eu"]).await;
    for number in 0..RECORDINGS {
        site.write("eu-1", &number.to_string()).await;
    }
    until("eu-2 has a recording", async || site.recordings("eu-2").pop()).await;
    assert!(done(&site.run("cluster nodes")).contains("not adopted"));
    let (killed, mut ticks) = (Instant::now(), tokio::time::interval(Duration::from_secs(5)));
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
    // The groups have three voters again, so they bear another loss.
    site.bed.kill("eu-3");
    site.has("eu-1", "0").await;
}
