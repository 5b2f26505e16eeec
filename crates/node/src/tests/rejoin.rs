//! Tests of nodes that lose their disks, alone or as a whole region, and get their data from others.

use super::fixture::wait_for;
use super::test_cluster::TestCluster;
use crate::rejoin::NoSurvivorError;
use crate::start::{DiskState, NodeStartError};
use storage::MemoryEngine;

/// Starts regions of the given sizes. All nodes of the last one lose their disks and rejoin.
async fn assert_last_region_recovers(regions: &[u64]) {
    let mut cluster = TestCluster::start(regions).await;
    let last_id: u64 = regions.iter().sum();
    let lost: Vec<u64> = (last_id - regions.last().unwrap() + 1..=last_id).collect();
    cluster.write(1, "acme", "of the others").await;
    cluster.write(last_id, "acme", "of the lost region").await;
    cluster.write(last_id, "stays", "nowhere else").await;
    cluster.wait_replicated(&["of the others", "of the lost region"]).await;

    cluster.wipe_and_rejoin(&lost).await;
    for id in &lost {
        assert!(
            cluster.has_record(*id, "acme", "of the others") && cluster.has_record(*id, "acme", "of the lost region")
        );
        assert!(!cluster.has_record(*id, "stays", "nowhere else"), "no other region had a copy");
        assert_eq!(cluster.node(*id).region.incarnation, 1);
    }
    cluster.write(last_id, "acme", "afterwards there").await;
    cluster.write(1, "acme", "afterwards here").await;
    cluster.write(last_id, "stays", "again").await;
    cluster.wait_replicated(&["afterwards there", "afterwards here"]).await;
    cluster.wait_converged().await;

    // The restored region behaves like any other, and can lose all its disks again.
    cluster.wipe_and_rejoin(&lost).await;
    assert_eq!(cluster.node(last_id).region.incarnation, 2);
    cluster.wait_replicated(&["of the others", "of the lost region", "afterwards there"]).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_region_recovers_in_cluster_of_two_single_node_regions() {
    assert_last_region_recovers(&[1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_three_node_region_recovers_data_from_peer_region() {
    assert_last_region_recovers(&[3, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_region_with_majority_of_control_voters_recovers() {
    assert_last_region_recovers(&[1, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_region_recovers_from_two_other_regions() {
    assert_last_region_recovers(&[1, 1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn node_rejoins_region_after_disk_loss() {
    let mut cluster = TestCluster::start(&[3, 1]).await;
    cluster.write(1, "acme", "before").await;
    cluster.wipe_and_rejoin(&[2]).await;
    assert_eq!(cluster.node(2).region.incarnation, 0, "the region kept its incarnation");
    cluster.write(2, "acme", "after").await;
    cluster.wait_replicated(&["before", "after"]).await;
    for group in cluster.node(1).data_groups.values() {
        let voters: Vec<u64> = group.group.status().voters.iter().map(|id| id.get()).collect();
        assert_eq!(voters, [1, 2, 3]);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rejoin_fails_when_all_disks_are_lost() {
    let mut cluster = TestCluster::start(&[1]).await;
    cluster.kill(1).await;
    let lost_disk = DiskState::Lost(Box::new(|_| Ok(())), None);
    let result = cluster.start_node(1, MemoryEngine::auto_sync(), lost_disk).await;
    assert!(matches!(result, Err(NodeStartError::NoSurvivor(NoSurvivorError))));
}

#[tokio::test(start_paused = true)]
async fn region_that_lost_its_own_changes_detects_divergence() {
    let mut cluster = TestCluster::start(&[1, 1]).await;
    cluster.write(2, "acme", "forgotten").await;
    cluster.wait_replicated(&["forgotten"]).await;
    cluster.kill(2).await;
    // Simulates `--first` on a disk that is not new, or a disk restored from an old copy.
    cluster.start_node(2, MemoryEngine::auto_sync(), DiskState::New).await.unwrap();
    let divergence = wait_for("the hashes are compared", async || cluster.node(2).divergence()).await;
    assert_eq!(
        (divergence, cluster.node(1).divergence()),
        (replica::rollback_check::Divergence::Region("r1".into()), None)
    );
    // The previous release sends no hashes, so the sequence numbers must reveal the loss too.
    let witness =
        wait_for("the loss is detected", async || cluster.topics(2).links.loss_detected_by.get().cloned()).await;
    assert_eq!(witness, "r1");
    assert!(cluster.topics(1).links.loss_detected_by.get().is_none());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_restarted_without_quorum_keeps_last_control_plane_change() {
    let mut cluster = TestCluster::start(&[1, 1, 1]).await;
    let disk = cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.kill(3).await;
    cluster.start_node(1, disk, DiskState::Intact).await.unwrap();
    assert!(cluster.node(1).control().tenant("stays").is_some());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_rejoining_together_all_become_voters() {
    let mut cluster = TestCluster::start(&[5]).await;
    cluster.write(1, "acme", "before").await;
    cluster.wipe_and_rejoin(&[4, 5]).await;
    let node = cluster.node(1);
    for group in node.data_groups.values().map(|data_group| &data_group.group).chain([&node.control.group]) {
        wait_for("all five vote", async || (group.status().voters.len() == 5).then_some(())).await;
    }
    cluster.wait_replicated(&["before"]).await;
    cluster.stop().await;
}
