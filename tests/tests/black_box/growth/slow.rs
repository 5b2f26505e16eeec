//! Healing that takes minutes.

use crate::backups::{expect_success, start_with_backups};
use crate::fixture::Fixture;
use crate::harness::{TestCluster, output_text, wait_until};
use std::time::{Duration, Instant};

const DEAD_AFTER: Duration = Duration::from_secs(600);
const RECORDINGS: usize = 12;

/// Waits for the default [`DEAD_AFTER`], because setting a shorter time would adopt the cluster.
#[tokio::test]
#[ignore = "slow"]
async fn statically_configured_cluster_recovers_automatically_from_dead_node() {
    let mut fixture = Fixture::new(TestCluster::start("eu", "4").await, &["eu"]).await;
    for number in 0..RECORDINGS {
        fixture.write_sample("eu-1", &number.to_string()).await;
    }
    wait_until("eu-2 has a recording", async || fixture.recording_files("eu-2").pop()).await;
    assert!(expect_success(&fixture.run("cluster nodes")).contains("not adopted"));
    let killed_at = Instant::now();
    let mut ticks = tokio::time::interval(Duration::from_secs(5));
    fixture.cluster.kill("eu-2");
    while !fixture.admin.get("/v1/topology").await.json()["finished"].to_string().contains("which does not respond") {
        assert!(killed_at.elapsed() < DEAD_AFTER * 5 / 4, "{}", expect_success(&fixture.run("cluster nodes")));
        ticks.tick().await;
    }
    assert!(killed_at.elapsed() >= DEAD_AFTER);
    for node in ["eu-1", "eu-3", "eu-4"] {
        wait_until("each node has all files", async || {
            (fixture.recording_files(node).len() == RECORDINGS).then_some(())
        })
        .await;
    }
    assert!(expect_success(&fixture.run("audit list --action topology.adopt")).contains("topology.adopt"));
    fixture.wait_for_topology_change();
    // The groups have three voters again, so they tolerate another loss.
    fixture.cluster.kill("eu-3");
    fixture.wait_for_sample("eu-1", "0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_status_reports_node_that_fails_twice() {
    let mut fixture = Fixture::new(start_with_backups("eu", "4").await, &["eu"]).await;
    expect_success(&fixture.run("cluster healing on --dead-after 10s --yes"));
    let wait_for_status = async |fixture: &Fixture, text: &str, expected: bool| {
        wait_until(text, async || (output_text(&fixture.run("status")).contains(text) == expected).then_some(())).await;
    };
    let is_active = async |fixture: &Fixture| {
        let topology = fixture.admin.get("/v1/topology").await.json();
        topology["regions"][0]["nodes"][3]["state"] == "active"
    };
    for is_repeated in [false, true] {
        wait_until("eu-4 is active", async || is_active(&fixture).await.then_some(())).await;
        fixture.wait_for_topology_change();
        fixture.cluster.kill("eu-4");
        wait_for_status(&fixture, "was drained as dead", true).await;
        wait_for_status(&fixture, "WARNING  healing      eu-4: has drained it", true).await;
        // A drained node is not ready.
        fixture.cluster.spawn("eu-4", &[]);
        wait_for_status(&fixture, "was drained as dead", false).await;
        assert!(!is_active(&fixture).await);
        wait_for_status(&fixture, "has failed twice", is_repeated).await;
        if !is_repeated {
            expect_success(&fixture.run("cluster healing off --yes"));
            wait_for_status(&fixture, "runs, but healing is off", true).await;
            expect_success(&fixture.run("cluster healing on --yes"));
        }
    }
}
