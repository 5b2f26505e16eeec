//! Tests of a replica that is deleted and added again.

use crate::support::{TestCluster, node, nodes, wait_until};
use consensus::{MembershipStep, RaftGroup};
use std::time::Duration;
use tokio::time::sleep;

/// Takes a step, and waits until the leader shows its result.
async fn apply_step(leader: &RaftGroup, step: MembershipStep) {
    let before = leader.members();
    leader.change_members(&before, step).await.unwrap();
    wait_until(|| leader.members() != before && leader.members().is_settled).await;
}

async fn assert_no_leader_is_elected(cluster: &TestCluster) {
    sleep(Duration::from_secs(10)).await;
    assert!(cluster.running.values().all(|member| !member.group.is_leader()), "{:#?}", cluster.statuses());
}

#[tokio::test(start_paused = true)]
async fn recreated_replica_votes_only_after_catching_up() {
    let mut cluster = TestCluster::with_three_nodes(1).await;
    cluster.write("first").await;
    let written = cluster.assert_converged().await;
    let first = cluster.leader().await;
    let other = first % 3 + 1;
    let rejoiner = (first + 1) % 3 + 1;
    let leader = cluster.running[&first].group.clone();

    cluster.network.partition(&[node(rejoiner)], &[node(first), node(other)]);
    apply_step(&leader, MembershipStep::SetVoters(nodes(&[first, other]))).await;
    apply_step(&leader, MembershipStep::RemoveLearner(node(rejoiner))).await;
    let member = &cluster.running[&rejoiner];
    member.group.delete_replica().await.unwrap();
    assert!(member.journal.commands().is_empty() && !member.group.has_joined() && !member.group.has_stopped());
    assert_eq!((member.group.status().last_log_index, member.group.deletion_count()), (None, 1));

    // It is promoted while it is still empty, and then its vote would make the majority.
    apply_step(&leader, MembershipStep::AddLearner(node(rejoiner))).await;
    apply_step(&leader, MembershipStep::SetVoters(nodes(&[1, 2, 3]))).await;
    cluster.crash(first).await;
    cluster.network.heal_all();
    assert_no_leader_is_elected(&cluster).await;
    cluster.crash(rejoiner).await;
    cluster.start(rejoiner).await.unwrap();
    assert_no_leader_is_elected(&cluster).await;

    cluster.start(first).await.unwrap();
    wait_until(|| cluster.running[&rejoiner].group.is_member()).await;
    assert_eq!(cluster.assert_converged().await, written);
    cluster.crash(rejoiner).await;
    cluster.start(rejoiner).await.unwrap();
    assert!(cluster.running[&rejoiner].group.has_joined());
    // The next election needs its vote.
    let second = cluster.leader().await;
    cluster.crash(second).await;
    cluster.write("second").await;
}
