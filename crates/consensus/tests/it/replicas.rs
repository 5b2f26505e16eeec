//! Tests of a replica that is deleted and added again.

use crate::support::{World, node, nodes, until};
use consensus::{Group, MemberStep};
use std::time::Duration;
use tokio::time::sleep;

/// Takes a step, and waits until the leader shows its result.
async fn take(leader: &Group, step: MemberStep) {
    let before = leader.members();
    leader.change_members(&before, step).await.unwrap();
    until(|| leader.members() != before && leader.members().is_settled).await;
}

async fn assert_no_leader_is_elected(world: &World) {
    sleep(Duration::from_secs(10)).await;
    assert!(world.lives.values().all(|life| !life.group.is_leader()), "{:#?}", world.statuses());
}

#[tokio::test(start_paused = true)]
async fn a_deleted_replica_votes_only_after_it_has_caught_up_also_across_a_restart() {
    let mut world = World::founded(1).await;
    world.write("first").await;
    let written = world.assert_equal().await;
    let first = world.leader().await;
    let other = first % 3 + 1;
    let back = (first + 1) % 3 + 1;
    let leader = world.lives[&first].group.clone();

    world.network.partition(&[node(back)], &[node(first), node(other)]);
    take(&leader, MemberStep::SetVoters(nodes(&[first, other]))).await;
    take(&leader, MemberStep::RemoveLearner(node(back))).await;
    let life = &world.lives[&back];
    life.group.delete_replica().await.unwrap();
    assert!(life.journal.commands().is_empty() && !life.group.has_joined() && !life.group.has_stopped());
    assert_eq!((life.group.status().last_log, life.group.deletions()), (None, 1));

    // It is promoted while it is still empty, and then its vote would make the majority.
    take(&leader, MemberStep::AddLearner(node(back))).await;
    take(&leader, MemberStep::SetVoters(nodes(&[1, 2, 3]))).await;
    world.crash(first).await;
    world.network.heal_all();
    assert_no_leader_is_elected(&world).await;
    world.crash(back).await;
    world.start(back).await.unwrap();
    assert_no_leader_is_elected(&world).await;

    world.start(first).await.unwrap();
    until(|| world.lives[&back].group.is_member()).await;
    assert_eq!(world.assert_equal().await, written);
    world.crash(back).await;
    world.start(back).await.unwrap();
    assert!(world.lives[&back].group.has_joined());
    // The next election needs its vote.
    let second = world.leader().await;
    world.crash(second).await;
    world.write("second").await;
}
