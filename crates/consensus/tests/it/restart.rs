//! Tests of the state of a node that restarts after a power cut and reaches nobody.

use crate::support::{GROUP, World};
use consensus::{GroupOptions, Timing};
use model::NodeId;
use std::time::Duration;

/// Cuts the power of all nodes `delay` after one has applied a command. Returns whether that node has it after
/// restarting.
async fn survives(options: fn(NodeId) -> GroupOptions, number: u64, after: Duration) -> bool {
    let mut world = World::new(number);
    world.options = options;
    world.found(&[1, 2, 3]).await;
    let index = world.write("revoked").await.index;
    world.lives[&number].group.wait_applied(index).await.unwrap();
    if !after.is_zero() {
        tokio::time::sleep(after).await;
    }
    world.crash(number).await;
    for other in (1..=3).filter(|other| *other != number) {
        world.crash(other).await;
    }
    world.start(number).await.unwrap();
    world.lives[&number].journal.commands().iter().any(|(_, command)| command == b"revoked")
}

#[tokio::test(start_paused = true)]
async fn with_synced_commits_a_node_starts_with_all_that_it_had_applied() {
    let synced = |node| GroupOptions { syncs_commits: true, ..GroupOptions::new(GROUP, node) };
    let planted = |node| GroupOptions {
        syncs_commits: true,
        defect: consensus::defects::COMMIT_FORGOTTEN.into(),
        ..GroupOptions::new(GROUP, node)
    };
    for number in 1..=3 {
        assert!(survives(synced, number, Duration::ZERO).await, "node {number}");
        assert!(!survives(planted, number, Duration::from_secs(5)).await, "node {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_commit_is_on_disk_after_two_heartbeats() {
    let after = Duration::from_millis(2 * Timing::default().heartbeat_ms + 10);
    for number in 1..=3 {
        assert!(survives(|node| GroupOptions::new(GROUP, node), number, after).await, "node {number}");
    }
}
