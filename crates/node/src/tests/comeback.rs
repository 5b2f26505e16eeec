//! Tests of nodes that lose their disks, alone or as a whole region, and get their data from others.

use super::fixture::until;
use super::machines::Machines;
use crate::rejoin::NothingKept;
use crate::start::{Disk, StartFailed};
use storage::MemoryEngine;

/// Starts regions of the given sizes. All nodes of the last one lose their disks and rejoin.
async fn the_last_region_comes_back(regions: &[u64]) {
    let mut machines = Machines::start(regions).await;
    let all: u64 = regions.iter().sum();
    let lost: Vec<u64> = (all - regions.last().unwrap() + 1..=all).collect();
    machines.write(1, "acme", "of the others").await;
    machines.write(all, "acme", "of the lost region").await;
    machines.write(all, "stays", "nowhere else").await;
    machines.everywhere(&["of the others", "of the lost region"]).await;

    machines.finish_rejoin(&lost).await;
    for id in &lost {
        assert!(machines.has(*id, "acme", "of the others") && machines.has(*id, "acme", "of the lost region"));
        assert!(!machines.has(*id, "stays", "nowhere else"), "no other region had a copy");
        assert_eq!(machines.node(*id).region.incarnation, 1);
    }
    machines.write(all, "acme", "afterwards there").await;
    machines.write(1, "acme", "afterwards here").await;
    machines.write(all, "stays", "again").await;
    machines.everywhere(&["afterwards there", "afterwards here"]).await;
    machines.equal().await;

    // The restored region behaves like any other, and can lose all its disks again.
    machines.finish_rejoin(&lost).await;
    assert_eq!(machines.node(all).region.incarnation, 2);
    machines.everywhere(&["of the others", "of the lost region", "afterwards there"]).await;
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_region_of_one_node_comes_back_from_another_of_one() {
    the_last_region_comes_back(&[1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_of_three_nodes_comes_back_from_another_of_three() {
    the_last_region_comes_back(&[3, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_comes_back_that_was_the_majority_of_the_control_group() {
    the_last_region_comes_back(&[1, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_region_comes_back_from_two_others() {
    the_last_region_comes_back(&[1, 1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lost_its_disk_is_taken_in_again_by_its_region() {
    let mut machines = Machines::start(&[3, 1]).await;
    machines.write(1, "acme", "before").await;
    machines.finish_rejoin(&[2]).await;
    assert_eq!(machines.node(2).region.incarnation, 0, "the region kept its incarnation");
    machines.write(2, "acme", "after").await;
    machines.everywhere(&["before", "after"]).await;
    for group in machines.node(1).data_groups.values() {
        let voters: Vec<u64> = group.group.status().voters.iter().map(|id| id.get()).collect();
        assert_eq!(voters, [1, 2, 3]);
    }
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn where_all_disks_are_lost_nothing_comes_back_and_that_is_said() {
    let mut machines = Machines::start(&[1]).await;
    machines.kill(1).await;
    let begins = Disk::Lost(Box::new(|_| Ok(())), None);
    let failed = machines.begin(1, MemoryEngine::auto_sync(), begins).await;
    assert!(matches!(failed, Err(StartFailed::NothingKept(NothingKept))));
}

#[tokio::test(start_paused = true)]
async fn a_region_that_has_forgotten_its_own_changes_is_found_out() {
    let mut machines = Machines::start(&[1, 1]).await;
    machines.write(2, "acme", "forgotten").await;
    machines.everywhere(&["forgotten"]).await;
    machines.kill(2).await;
    // Simulates `--first` on a disk that is not new, or a disk restored from an old copy.
    machines.begin(2, MemoryEngine::auto_sync(), Disk::New).await.unwrap();
    let found = until("the hashes are compared", async || machines.node(2).divergence()).await;
    assert_eq!(
        (found, machines.node(1).divergence()),
        (replica::rollback_check::Divergence::Region("r1".into()), None)
    );
    // The previous release sends no hashes, so the sequence numbers must reveal the loss too.
    let knows = until("the loss is detected", async || machines.topics(2).links.loss_detected_by.get().cloned()).await;
    assert_eq!(knows, "r1");
    assert!(machines.topics(1).links.loss_detected_by.get().is_none());
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_alone_has_the_last_change_of_the_control_plane() {
    let mut machines = Machines::start(&[1, 1, 1]).await;
    let disk = machines.kill(1).await;
    machines.kill(2).await;
    machines.kill(3).await;
    machines.begin(1, disk, Disk::Kept).await.unwrap();
    assert!(machines.node(1).control().tenant("stays").is_some());
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_come_back_together_are_all_voters() {
    let mut machines = Machines::start(&[5]).await;
    machines.write(1, "acme", "before").await;
    machines.finish_rejoin(&[4, 5]).await;
    let node = machines.node(1);
    for group in node.data_groups.values().map(|data| &data.group).chain([&node.control.group]) {
        until("all five vote", async || (group.status().voters.len() == 5).then_some(())).await;
    }
    machines.everywhere(&["before"]).await;
    machines.stop().await;
}
