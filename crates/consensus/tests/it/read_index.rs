//! Tests of read indices, also of a leader that was replaced without noticing it.

use crate::support::{GROUP, World, node, nodes};
use bytes::Bytes;
use consensus::{GroupOptions, Timing};
use model::NodeId;
use std::time::Duration;

// Invariant (order): A linearizable read sees every acknowledged write.
#[tokio::test(start_paused = true)]
async fn whoever_has_applied_the_read_index_sees_every_acknowledged_write() {
    let world = World::founded(3).await;
    for number in 0..50 {
        let applied = world.write(format!("{number}")).await;
        for life in world.lives.values() {
            assert!(life.group.read_index().await.unwrap() >= applied.index);
        }
    }
    let leader = world.leader().await;
    let other = world.lives.keys().copied().find(|number| *number != leader).unwrap();
    world.lives[&leader].group.transfer_leader(node(other)).await.unwrap();
    assert_eq!(world.lives[&leader].group.read_index().await, None, "it has given its lease up");
}

/// Cuts the leader off while a follower restarts that has granted it a lease. Returns whether the leader gives a read
/// index while another node has acknowledged a later write.
async fn reads_are_stale(seed: u64, plant_early_votes: bool) -> bool {
    let mut world = World::founded(seed).await;
    if plant_early_votes {
        world.options =
            |node| GroupOptions { defect: consensus::defects::EARLY_VOTES.into(), ..GroupOptions::new(GROUP, node) };
    }
    let old = world.leader().await;
    let others: Vec<u64> = world.lives.keys().copied().filter(|number| *number != old).collect();
    let cut = |world: &World, number: u64| {
        world.network.cut(node(old), node(number));
        world.network.cut(node(number), node(old));
    };
    cut(&world, others[0]);
    // The first follower campaigns, and the second one refuses because of the lease that it grants.
    tokio::time::sleep(Duration::from_millis(1_500 + 17 * seed)).await;
    world.crash(others[1]).await;
    cut(&world, others[1]);
    world.start(others[1]).await.unwrap();
    for _ in 0..400 {
        let another = others.iter().map(|number| &world.lives[number].group).find(|group| group.is_leader());
        if let Some(another) = another {
            let applied = another.propose(Bytes::from_static(b"later")).await;
            let index = world.lives[&old].group.read_index().await;
            return applied.is_ok_and(|applied| index.is_some_and(|index| index < applied.index));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the others elect no leader");
}

// Invariant (order): A leader that was replaced gives no read index.
#[tokio::test(start_paused = true)]
async fn a_leader_that_was_replaced_gives_no_read_index() {
    for seed in 0..40 {
        if reads_are_stale(seed, true).await {
            assert!(!reads_are_stale(seed, false).await, "seed {seed}");
            return;
        }
    }
    panic!("a restarted node that votes at once must make reads stale");
}

fn slow(node: NodeId) -> GroupOptions {
    let timing = Timing { election_min_ms: 3_000, election_max_ms: 4_000, ..Timing::default() };
    GroupOptions { timing, ..GroupOptions::new(GROUP, node) }
}

/// Founds a group in which all nodes have long timeouts. Returns the leader and the followers.
async fn slow_world() -> (World, u64, Vec<u64>) {
    let mut world = World::new(4);
    world.options = slow;
    world.found(&[1, 2, 3]).await;
    world.write("first").await;
    world.settle().await;
    world.options = |node| GroupOptions::new(GROUP, node);
    let leader = world.leader().await;
    (world, leader, (1..=3).filter(|number| *number != leader).collect())
}

async fn restart(world: &mut World, numbers: &[u64]) {
    for number in numbers {
        world.crash(*number).await;
        world.start(*number).await.unwrap();
    }
}

fn cut_off(world: &World, leader: u64, others: &[u64]) {
    world.network.partition(&[node(leader)], &Vec::from_iter(nodes(others)));
}

// Invariant (order): Unequal timeouts give no stale read.
#[tokio::test(start_paused = true)]
async fn a_leader_with_longer_timeouts_counts_on_the_lease_of_its_followers() {
    let (mut world, leader, others) = slow_world().await;
    restart(&mut world, &others).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(world.leader().await, leader);
    assert!(world.lives[&leader].group.read_index().await.is_some());
    cut_off(&world, leader, &others);
    world.write_among(&others, "later".into()).await;
    assert_eq!(world.lives[&leader].group.read_index().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_restarts_with_shorter_timeouts_keeps_the_lease_that_it_granted() {
    let (mut world, leader, others) = slow_world().await;
    cut_off(&world, leader, &others);
    restart(&mut world, &others).await;
    assert!(world.lives[&leader].group.read_index().await.is_some());
    world.write_among(&others, "later".into()).await;
    assert_eq!(world.lives[&leader].group.read_index().await, None);
}
