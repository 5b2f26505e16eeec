//! Tests of read indices, also of a leader that was replaced without noticing it.

use crate::support::{GROUP, TestCluster, node, nodes};
use bytes::Bytes;
use consensus::{GroupOptions, Timing};
use model::NodeId;
use std::time::Duration;

// Invariant (order): A linearizable read sees every acknowledged write.
#[tokio::test(start_paused = true)]
async fn read_index_covers_acknowledged_writes() {
    let cluster = TestCluster::with_three_nodes(3).await;
    for number in 0..50 {
        let applied = cluster.write(format!("{number}")).await;
        for member in cluster.running.values() {
            assert!(member.group.read_index().await.unwrap() >= applied.index);
        }
    }
    let leader = cluster.leader().await;
    let other = cluster.running.keys().copied().find(|number| *number != leader).unwrap();
    cluster.running[&leader].group.transfer_leader(node(other)).await.unwrap();
    assert_eq!(cluster.running[&leader].group.read_index().await, None, "it has given its lease up");
}

/// Cuts the leader off while a follower restarts that has granted it a lease. Returns whether the leader gives a read
/// index while another node has acknowledged a later write.
async fn has_stale_read(seed: u64, plant_early_votes: bool) -> bool {
    let mut cluster = TestCluster::with_three_nodes(seed).await;
    if plant_early_votes {
        cluster.options =
            |node| GroupOptions { defect: consensus::defects::EARLY_VOTES.into(), ..GroupOptions::new(GROUP, node) };
    }
    let old = cluster.leader().await;
    let others: Vec<u64> = cluster.running.keys().copied().filter(|number| *number != old).collect();
    let cut = |cluster: &TestCluster, number: u64| {
        cluster.network.cut(node(old), node(number));
        cluster.network.cut(node(number), node(old));
    };
    cut(&cluster, others[0]);
    // The first follower campaigns, and the second one refuses because of the lease that it grants.
    tokio::time::sleep(Duration::from_millis(1_500 + 17 * seed)).await;
    cluster.crash(others[1]).await;
    cut(&cluster, others[1]);
    cluster.start(others[1]).await.unwrap();
    for _ in 0..400 {
        let new_leader = others.iter().map(|number| &cluster.running[number].group).find(|group| group.is_leader());
        if let Some(new_leader) = new_leader {
            let applied = new_leader.propose(Bytes::from_static(b"later")).await;
            let index = cluster.running[&old].group.read_index().await;
            return applied.is_ok_and(|applied| index.is_some_and(|index| index < applied.index));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the others elect no leader");
}

// Invariant (order): A leader that was replaced gives no read index.
#[tokio::test(start_paused = true)]
async fn replaced_leader_gives_no_read_index() {
    for seed in 0..40 {
        if has_stale_read(seed, true).await {
            assert!(!has_stale_read(seed, false).await, "seed {seed}");
            return;
        }
    }
    panic!("a restarted node that votes at once must make reads stale");
}

fn slow_options(node: NodeId) -> GroupOptions {
    let timing = Timing { election_min_ms: 3_000, election_max_ms: 4_000, ..Timing::default() };
    GroupOptions { timing, ..GroupOptions::new(GROUP, node) }
}

/// Founds a group in which all nodes have long timeouts. Returns the leader and the followers.
async fn slow_cluster() -> (TestCluster, u64, Vec<u64>) {
    let mut cluster = TestCluster::new(4);
    cluster.options = slow_options;
    cluster.bootstrap(&[1, 2, 3]).await;
    cluster.write("first").await;
    cluster.wait_all_applied().await;
    cluster.options = |node| GroupOptions::new(GROUP, node);
    let leader = cluster.leader().await;
    (cluster, leader, (1..=3).filter(|number| *number != leader).collect())
}

async fn restart(cluster: &mut TestCluster, numbers: &[u64]) {
    for number in numbers {
        cluster.crash(*number).await;
        cluster.start(*number).await.unwrap();
    }
}

fn cut_off(cluster: &TestCluster, leader: u64, others: &[u64]) {
    cluster.network.partition(&[node(leader)], &Vec::from_iter(nodes(others)));
}

// Invariant (order): Unequal timeouts give no stale read.
#[tokio::test(start_paused = true)]
async fn leader_lease_is_limited_by_shorter_follower_timeouts() {
    let (mut cluster, leader, others) = slow_cluster().await;
    restart(&mut cluster, &others).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.leader().await, leader);
    assert!(cluster.running[&leader].group.read_index().await.is_some());
    cut_off(&cluster, leader, &others);
    cluster.write_among(&others, "later".into()).await;
    assert_eq!(cluster.running[&leader].group.read_index().await, None);
}

#[tokio::test(start_paused = true)]
async fn follower_honours_leader_lease_after_restart_with_shorter_timeouts() {
    let (mut cluster, leader, others) = slow_cluster().await;
    cut_off(&cluster, leader, &others);
    restart(&mut cluster, &others).await;
    assert!(cluster.running[&leader].group.read_index().await.is_some());
    cluster.write_among(&others, "later".into()).await;
    assert_eq!(cluster.running[&leader].group.read_index().await, None);
}
