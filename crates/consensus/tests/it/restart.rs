//! Tests of the state of a node that restarts after a power cut and reaches nobody.

use crate::support::{GROUP, TestCluster};
use consensus::{GroupOptions, Timing};
use model::NodeId;
use std::time::Duration;

/// Cuts the power of all nodes `delay` after one has applied a command. Returns whether that node has it after
/// restarting.
async fn command_survives_power_cut(options: fn(NodeId) -> GroupOptions, number: u64, delay: Duration) -> bool {
    let mut cluster = TestCluster::new(number);
    cluster.options = options;
    cluster.bootstrap(&[1, 2, 3]).await;
    let index = cluster.write("revoked").await.index;
    cluster.running[&number].group.wait_applied(index).await.unwrap();
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    cluster.crash(number).await;
    for other in (1..=3).filter(|other| *other != number) {
        cluster.crash(other).await;
    }
    cluster.start(number).await.unwrap();
    cluster.running[&number].journal.commands().iter().any(|(_, command)| command == b"revoked")
}

#[tokio::test(start_paused = true)]
async fn synced_commits_are_reapplied_after_restart() {
    let synced = |node| GroupOptions { syncs_commits: true, ..GroupOptions::new(GROUP, node) };
    let planted = |node| GroupOptions {
        syncs_commits: true,
        defect: consensus::defects::COMMIT_FORGOTTEN.into(),
        ..GroupOptions::new(GROUP, node)
    };
    for number in 1..=3 {
        assert!(command_survives_power_cut(synced, number, Duration::ZERO).await, "node {number}");
        assert!(!command_survives_power_cut(planted, number, Duration::from_secs(5)).await, "node {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_group_persists_commit_index_within_two_heartbeats() {
    let delay = Duration::from_millis(2 * Timing::default().heartbeat_ms + 10);
    for number in 1..=3 {
        assert!(
            command_survives_power_cut(|node| GroupOptions::new(GROUP, node), number, delay).await,
            "node {number}"
        );
    }
}
