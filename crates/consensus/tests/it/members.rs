//! Tests of nodes that leave a group and return with an empty disk.

use crate::support::{GROUP, Slow, World, node, nodes, until};
use consensus::{ChangeError, Group, GroupOptions};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Makes a node a voter, and retries while other changes are in progress.
fn promote(leader: &Group, number: u64) -> JoinHandle<Result<(), ChangeError>> {
    let leader = leader.clone();
    tokio::spawn(async move {
        loop {
            match leader.add_voter(node(number)).await {
                Err(ChangeError::Busy) => sleep(Duration::from_millis(50)).await,
                other => return other,
            }
        }
    })
}

async fn lose_disk(world: &mut World, number: u64) {
    world.crash(number).await;
    world.disks.remove(&number);
}

/// Commits a write, and returns the leader.
async fn led(world: &World) -> Group {
    world.write("first").await;
    world.lives[&world.leader().await].group.clone()
}

#[tokio::test(start_paused = true)]
async fn of_two_nodes_that_join_together_the_slower_does_not_remove_the_faster() {
    let mut world = World::founded(1).await;
    let leader = led(&world).await;
    let slower = promote(&leader, 4);
    until(|| leader.status().learners == nodes(&[4])).await;
    world.start(5).await.unwrap();
    promote(&leader, 5).await.unwrap().unwrap();
    world.start(4).await.unwrap();
    slower.await.unwrap().unwrap();
    assert_eq!(leader.status().voters, nodes(&[1, 2, 3, 4, 5]));
}

#[tokio::test(start_paused = true)]
async fn a_learner_of_a_young_group_gets_no_vote_before_it_has_the_log() {
    let mut world = World::founded(2).await;
    let leader = led(&world).await;
    let promoting = promote(&leader, 4);
    let committed = leader.status().committed;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(leader.status().voters, nodes(&[1, 2, 3]));
    world.start(4).await.unwrap();
    promoting.await.unwrap().unwrap();
    assert!(world.lives[&4].group.status().last_log > committed);
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_loses_its_disk_is_not_promoted_for_what_it_had() {
    let mut world = World::founded(3).await;
    let leader = led(&world).await;
    world.start(4).await.unwrap();
    leader.add_learner(node(4)).await.unwrap();
    lose_disk(&mut world, 4).await;
    leader.remove_member(node(4)).await.unwrap();
    until(|| leader.status().learners.is_empty()).await;
    world.start(4).await.unwrap();
    promote(&leader, 4).await.unwrap().unwrap();
    assert_eq!(world.assert_equal().await.len(), 1);
}

/// Lets the founder of a group return empty, and cuts it off while its log names it as the only voter.
async fn founder_with_a_part_of_the_log(has_lost_log: bool) -> World {
    let mut world = World::new(4);
    world.found(&[1]).await;
    for _ in 0..4 {
        world.write("x".repeat(3 << 20)).await;
    }
    for number in [2, 3] {
        world.start(number).await.unwrap();
        promote(&world.lives[&1].group, number).await.unwrap().unwrap();
    }
    world.settle().await;
    lose_disk(&mut world, 1).await;
    let leader = led(&world).await;
    leader.remove_member(node(1)).await.unwrap();
    if has_lost_log {
        world.options = |node| GroupOptions { has_lost_log: true, ..GroupOptions::new(GROUP, node) };
    }
    world.network.set_conditions(Slow);
    world.start(1).await.unwrap();
    let adding = promote(&leader, 1);
    until(|| world.lives[&1].group.status().voters == nodes(&[1])).await;
    world.network.partition(&[node(1)], &[node(2), node(3)]);
    sleep(Duration::from_secs(10)).await;
    adding.abort();
    world
}

// Invariant (order): A node that lost its log does not elect itself.
#[tokio::test(start_paused = true)]
async fn a_node_that_lost_its_log_does_not_elect_itself_from_a_part_of_it() {
    let careless = founder_with_a_part_of_the_log(false).await;
    assert!(careless.lives[&1].group.is_leader(), "without the guard, it elects itself");
    let mut world = founder_with_a_part_of_the_log(true).await;
    let back = world.lives[&1].group.clone();
    assert!(!back.is_leader());
    assert!(tokio::time::timeout(Duration::from_secs(5), back.caught_up()).await.is_err());
    world.network.heal_all();
    let leader = world.leader_among(&[2, 3]).await;
    promote(&world.lives[&leader].group, 1).await.unwrap().unwrap();
    back.caught_up().await;
    // With the longest log of those that are left, only this node can lead.
    world.crash(5 - leader).await;
    world.write("last").await;
    world.crash(leader).await;
    world.start(5 - leader).await.unwrap();
    assert_eq!(world.leader().await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_a_change_of_voters() {
    let mut world = World::new(5);
    world.found(&[1, 2, 3, 4, 5]).await;
    let leader = led(&world).await;
    let old = world.leader().await;
    let gone = old % 5 + 1;
    world.crash(gone).await;
    world.network.set_conditions(Slow);
    let last = leader.status().last_log;
    let removing = tokio::spawn(async move { leader.remove_member(node(gone)).await });
    until(|| world.lives.values().all(|life| life.group.status().last_log > last)).await;
    world.crash(old).await;
    assert!(removing.await.unwrap().is_err());
    assert!(world.statuses().iter().all(|status| status.voters.contains(&node(gone))), "one step is left");
    until(|| world.statuses().iter().all(|status| !status.voters.contains(&node(gone)))).await;
}
