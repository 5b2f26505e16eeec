//! The leader of a group moves its members towards the layout, one step at a time.
//!
//! A leader that has to go hands its leadership over first. Each step follows from the group's actual members, so any
//! leader can continue.
//!
//! Invariant: a learner becomes a voter, by joint consensus, only after it has caught up. A step that removes a member
//! needs a topology that the control group has just confirmed.

use crate::defects;
use consensus::{GroupStatus, Members, MembershipStep, RaftGroup};
use model::topology::{ChangeKind, NodeState};
use model::{GroupId, NodeId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use transport::Peer;

/// The interval between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(100);

/// The interval while there is nothing to do. Members also change without the topology, when a node loses its disk.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// A member is live if it has responded to the leader within this many milliseconds.
const LIVENESS_TIMEOUT_MS: u64 = 2_000;

/// A learner has caught up once it has applied all that was committed at most this long ago.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Asks a node about its replica of a group.
#[derive(Serialize, Deserialize)]
struct GetReplicaStatus(GroupId);

#[derive(Serialize, Deserialize)]
struct ReplicaStatus {
    /// The applied index, if the node would vote.
    applied: Option<u64>,
    /// Whether the node can copy this group now. It copies one at a time, in the order of their ids.
    is_ready_to_copy: bool,
}

impl Call for GetReplicaStatus {
    const NAME: &'static str = "topology.inspect";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = ReplicaStatus;
}

fn raft_group(node: &Node, id: GroupId) -> Option<&RaftGroup> {
    if id == GroupId::CONTROL { Some(&node.control.group) } else { node.data_groups.get(&id).map(|data| &data.group) }
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetReplicaStatus(id)| async move {
        let group = raft_group(&node, id)?;
        let topology = node.topology();
        let is_target_voter = |other: GroupId| topology.voters(node.region.id, other).contains(&node.local.id);
        let is_copying = node
            .data_groups
            .iter()
            .take(id.get().into())
            .any(|(other, data)| is_target_voter(*other) && !data.group.has_joined());
        Some(ReplicaStatus {
            applied: group.applied_index().filter(|_| group.has_joined()),
            is_ready_to_copy: !is_copying,
        })
    });
}

enum ReconcileAction {
    ChangeMembers(MembershipStep),
    TransferLeader(NodeId),
}

/// A group that this node leads, as it is now.
struct LeaderView<'a> {
    node: &'a Node,
    topology: &'a Topology,
    members: &'a Members,
    status: &'a GroupStatus,
    /// The wanted voters, and all wanted members.
    target_voters: BTreeSet<NodeId>,
    target_members: BTreeSet<NodeId>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: &Node, id: GroupId) {
    let Some(group) = raft_group(node, id) else { return };
    let mut changes = node.known_topology.subscribe();
    let mut group_changes = group.watch_leadership();
    // The commit index that learners have to reach, and when it was chosen. It expires after `LAG_MAX`.
    let mut catch_up_target: Option<(u64, Instant)> = None;
    loop {
        catch_up_target.take_if(|(_, set_at)| set_at.elapsed() > LAG_MAX);
        if group.is_leader() && !reconcile(node, group, &mut catch_up_target).await {
            tokio::time::sleep(STEP_INTERVAL).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            Ok(()) = group_changes.changed() => {}
            () = tokio::time::sleep(node.world.until_next_tick(IDLE_INTERVAL)), if group.is_leader() => {}
        }
    }
}

/// Takes at most one step. Returns whether the group matches the layout.
async fn reconcile(node: &Node, group: &RaftGroup, catch_up_target: &mut Option<(u64, Instant)>) -> bool {
    let topology = node.topology();
    let members = group.members();
    let status = group.status();
    let id = group.id();
    let voters: BTreeSet<NodeId> = topology.voters(node.region.id, id).iter().copied().collect();
    let target_members = topology.target_members(node.region.id, id);
    let view = LeaderView {
        node,
        topology: &topology,
        members: &members,
        status: &status,
        target_voters: voters,
        target_members,
    };
    if view.target_voters.is_empty() || view.matches_layout() {
        return true;
    }
    let (committed, _) = *catch_up_target.get_or_insert((status.committed.unwrap_or(0), Instant::now()));
    let action = if members.is_settled { view.next_action(committed).await } else { None };
    let Some(action) = action else { return false };
    let only_adds = match &action {
        ReconcileAction::ChangeMembers(MembershipStep::SetVoters(voters)) => voters.is_superset(&members.voters),
        ReconcileAction::ChangeMembers(MembershipStep::AddLearner(_)) | ReconcileAction::TransferLeader(_) => true,
        ReconcileAction::ChangeMembers(MembershipStep::RemoveLearner(_)) => false,
    };
    if !only_adds && (node.confirmed_now_ms().await.is_none() || node.topology().epoch != topology.epoch) {
        return false;
    }
    let result = match action {
        ReconcileAction::ChangeMembers(step) => {
            tracing::info!(group = id.name(), ?step, "changing the members");
            if matches!(step, MembershipStep::AddLearner(_)) {
                // If this fails, the learner only has more of the log to replay.
                let _ = timeout(STEP_TIMEOUT, group.prepare_snapshot()).await;
            }
            timeout(STEP_TIMEOUT, group.change_members(&members, step)).await
        }
        ReconcileAction::TransferLeader(to) => {
            assert!(to != node.local.id && members.voters.contains(&to), "the next leader is not another voter");
            let mut group_changes = group.watch_leadership();
            let result = timeout(STEP_TIMEOUT, group.transfer_leader(to)).await;
            let _ = timeout(IDLE_INTERVAL, group_changes.changed()).await;
            result
        }
    };
    if !matches!(result, Ok(Ok(()))) {
        tracing::debug!(group = id.name(), ?result, "change of members or leader failed; retrying");
    }
    false
}

impl LeaderView<'_> {
    fn is_live(&self, id: NodeId) -> bool {
        id == self.node.local.id || self.status.ack_age_ms.get(&id).is_some_and(|ms| *ms <= LIVENESS_TIMEOUT_MS)
    }

    fn matches_layout(&self) -> bool {
        self.members.voters == self.target_voters
            && self.members.learners.iter().eq(self.target_members.difference(&self.target_voters))
            && self.better_leader().is_none()
    }

    /// Returns a voter that should and can lead instead of this node.
    fn better_leader(&self) -> Option<NodeId> {
        let local_id = self.node.local.id;
        let topology = self.topology;
        let is_active = |id: NodeId| topology.node_state(id) == Some(NodeState::Active);
        let can_lead = |id: &NodeId| *id != local_id && self.members.voters.contains(id) && self.is_live(*id);
        let ordered_voters = topology.voters(self.node.region.id, self.status.group);
        let preference = |id: &NodeId| (is_active(*id), self.status.matched.get(id).copied());
        if !self.target_voters.contains(&local_id) {
            return ordered_voters.iter().copied().filter(can_lead).max_by_key(preference);
        }
        if !is_active(local_id) {
            return ordered_voters.iter().copied().filter(|id| can_lead(id) && is_active(*id)).max_by_key(preference);
        }
        let is_rebalanced = topology.running.as_ref().is_some_and(|running| running.change == ChangeKind::Rebalance);
        // A change of leader would interrupt the move of a partition.
        let is_moving = self
            .node
            .data_groups
            .get(&self.status.group)
            .is_none_or(|data| !data.machine.moving_partitions().is_empty());
        ordered_voters.first().copied().filter(|id| is_rebalanced && !is_moving && can_lead(id) && is_active(*id))
    }

    async fn replica_status(&self, id: NodeId) -> Option<ReplicaStatus> {
        self.node.call(id, &GetReplicaStatus(self.status.group)).await.ok()
    }

    /// Returns the next step, or `None` while it has to wait. Learners must have applied the entry `committed`.
    async fn next_action(&self, committed: u64) -> Option<ReconcileAction> {
        let members = self.members;
        let group = self.status.group;
        for missing in self.target_members.iter().copied().filter(|id| !members.contains(*id)) {
            let is_on_all_nodes = group == GroupId::CONTROL || group == self.node.home_group_id();
            if is_on_all_nodes || self.replica_status(missing).await.is_some_and(|status| status.is_ready_to_copy) {
                return Some(ReconcileAction::ChangeMembers(MembershipStep::AddLearner(missing)));
            }
        }
        if let Some(unwanted) = members.learners.difference(&self.target_members).next() {
            return Some(ReconcileAction::ChangeMembers(MembershipStep::RemoveLearner(*unwanted)));
        }
        if members.voters == self.target_voters {
            return self.better_leader().map(ReconcileAction::TransferLeader);
        }
        let mut ready = members.voters.clone();
        for learner in self.target_voters.intersection(&members.learners) {
            let is_early = self.node.home_group().machine.has_defect(defects::PROMOTED_EARLY);
            if is_early || self.replica_status(*learner).await.is_some_and(|status| status.applied >= Some(committed)) {
                ready.insert(*learner);
            }
        }
        let is_complete = ready.is_superset(&self.target_voters);
        let next = if is_complete && self.target_voters.contains(&self.node.local.id) {
            self.target_voters.clone()
        } else if let Some(to) = self.better_leader().filter(|_| is_complete) {
            return Some(ReconcileAction::TransferLeader(to));
        } else if is_complete || ready.is_subset(&self.target_voters) {
            // No wanted voter can take the lead yet, or the group has too few voters anyway.
            ready
        } else {
            return None;
        };
        assert!(next.iter().all(|id| members.contains(*id)), "a node becomes a voter without having been a learner");
        let has_majority = 2 * next.iter().filter(|id| self.is_live(**id)).count() > next.len();
        (has_majority && next != members.voters)
            .then_some(ReconcileAction::ChangeMembers(MembershipStep::SetVoters(next)))
    }
}
