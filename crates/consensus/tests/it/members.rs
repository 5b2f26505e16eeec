//! Tests of nodes that leave a group and return with an empty disk.

use crate::support::{GROUP, SlowNetwork, TestCluster, node, nodes, wait_until};
use consensus::{GroupOptions, MembershipError, RaftGroup};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Makes a node a voter, and retries while other changes are in progress.
fn spawn_promotion(leader: &RaftGroup, number: u64) -> JoinHandle<Result<(), MembershipError>> {
    let leader = leader.clone();
    tokio::spawn(async move {
        loop {
            match leader.add_voter(node(number)).await {
                Err(MembershipError::Busy) => sleep(Duration::from_millis(50)).await,
                other => return other,
            }
        }
    })
}

async fn lose_disk(cluster: &mut TestCluster, number: u64) {
    cluster.crash(number).await;
    cluster.disks.remove(&number);
}

/// Commits a write, and returns the leader.
async fn active_leader(cluster: &TestCluster) -> RaftGroup {
    cluster.write("first").await;
    cluster.running[&cluster.leader().await].group.clone()
}

#[tokio::test(start_paused = true)]
async fn concurrent_voter_additions_do_not_undo_each_other() {
    let mut cluster = TestCluster::with_three_nodes(1).await;
    let leader = active_leader(&cluster).await;
    let slower = spawn_promotion(&leader, 4);
    wait_until(|| leader.status().learners == nodes(&[4])).await;
    cluster.start(5).await.unwrap();
    spawn_promotion(&leader, 5).await.unwrap().unwrap();
    cluster.start(4).await.unwrap();
    slower.await.unwrap().unwrap();
    assert_eq!(leader.status().voters, nodes(&[1, 2, 3, 4, 5]));
}

#[tokio::test(start_paused = true)]
async fn learner_is_promoted_only_after_catching_up() {
    let mut cluster = TestCluster::with_three_nodes(2).await;
    let leader = active_leader(&cluster).await;
    let promoting = spawn_promotion(&leader, 4);
    let committed = leader.status().committed;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(leader.status().voters, nodes(&[1, 2, 3]));
    cluster.start(4).await.unwrap();
    promoting.await.unwrap().unwrap();
    assert!(cluster.running[&4].group.status().last_log_index > committed);
}

#[tokio::test(start_paused = true)]
async fn wiped_learner_catches_up_before_promotion() {
    let mut cluster = TestCluster::with_three_nodes(3).await;
    let leader = active_leader(&cluster).await;
    cluster.start(4).await.unwrap();
    leader.add_learner(node(4)).await.unwrap();
    lose_disk(&mut cluster, 4).await;
    leader.remove_member(node(4)).await.unwrap();
    wait_until(|| leader.status().learners.is_empty()).await;
    cluster.start(4).await.unwrap();
    spawn_promotion(&leader, 4).await.unwrap().unwrap();
    assert_eq!(cluster.assert_converged().await.len(), 1);
}

/// Lets the founder of a group return empty, and cuts it off while its log names it as the only voter.
async fn isolate_founder_with_partial_log(has_lost_log: bool) -> TestCluster {
    let mut cluster = TestCluster::new(4);
    cluster.bootstrap(&[1]).await;
    for _ in 0..4 {
        cluster.write("x".repeat(3 << 20)).await;
    }
    for number in [2, 3] {
        cluster.start(number).await.unwrap();
        spawn_promotion(&cluster.running[&1].group, number).await.unwrap().unwrap();
    }
    cluster.wait_all_applied().await;
    lose_disk(&mut cluster, 1).await;
    let leader = active_leader(&cluster).await;
    leader.remove_member(node(1)).await.unwrap();
    if has_lost_log {
        cluster.options = |node| GroupOptions { has_lost_log: true, ..GroupOptions::new(GROUP, node) };
    }
    cluster.network.set_conditions(SlowNetwork);
    cluster.start(1).await.unwrap();
    let adding = spawn_promotion(&leader, 1);
    wait_until(|| cluster.running[&1].group.status().voters == nodes(&[1])).await;
    cluster.network.partition(&[node(1)], &[node(2), node(3)]);
    sleep(Duration::from_secs(10)).await;
    adding.abort();
    cluster
}

// Invariant (order): A node that lost its log does not elect itself.
#[tokio::test(start_paused = true)]
async fn node_with_partial_log_does_not_elect_itself() {
    let unguarded = isolate_founder_with_partial_log(false).await;
    assert!(unguarded.running[&1].group.is_leader(), "without the guard, it elects itself");
    let mut cluster = isolate_founder_with_partial_log(true).await;
    let rejoined = cluster.running[&1].group.clone();
    assert!(!rejoined.is_leader());
    assert!(tokio::time::timeout(Duration::from_secs(5), rejoined.enable_elections_when_caught_up()).await.is_err());
    cluster.network.heal_all();
    let leader = cluster.leader_among(&[2, 3]).await;
    spawn_promotion(&cluster.running[&leader].group, 1).await.unwrap().unwrap();
    rejoined.enable_elections_when_caught_up().await;
    // With the longest log of those that are left, only this node can lead.
    cluster.crash(5 - leader).await;
    cluster.write("last").await;
    cluster.crash(leader).await;
    cluster.start(5 - leader).await.unwrap();
    assert_eq!(cluster.leader().await, 1);
}

#[tokio::test(start_paused = true)]
async fn next_leader_finishes_joint_consensus() {
    let mut cluster = TestCluster::new(5);
    cluster.bootstrap(&[1, 2, 3, 4, 5]).await;
    let leader = active_leader(&cluster).await;
    let old = cluster.leader().await;
    let removed = old % 5 + 1;
    cluster.crash(removed).await;
    cluster.network.set_conditions(SlowNetwork);
    let last = leader.status().last_log_index;
    let removing = tokio::spawn(async move { leader.remove_member(node(removed)).await });
    wait_until(|| cluster.running.values().all(|member| member.group.status().last_log_index > last)).await;
    cluster.crash(old).await;
    assert!(removing.await.unwrap().is_err());
    assert!(cluster.statuses().iter().all(|status| status.voters.contains(&node(removed))), "one step is left");
    wait_until(|| cluster.statuses().iter().all(|status| !status.voters.contains(&node(removed)))).await;
}
