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
const HEARD_WITHIN_MS: u64 = 2_000;

/// A learner has caught up once it has applied all that was committed at most this long ago.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Asks a node about its replica of a group.
#[derive(Serialize, Deserialize)]
struct Inspect(GroupId);

#[derive(Serialize, Deserialize)]
struct ReplicaStatus {
    /// The applied index, if the node would vote.
    applied: Option<u64>,
    /// Whether the node can copy this group now. It copies one at a time, in the order of their ids.
    is_turn: bool,
}

impl Call for Inspect {
    const NAME: &'static str = "topology.inspect";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = ReplicaStatus;
}

fn group_of(node: &Node, id: GroupId) -> Option<&RaftGroup> {
    if id == GroupId::CONTROL { Some(&node.control.group) } else { node.data_groups.get(&id).map(|data| &data.group) }
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, Inspect(id)| async move {
        let group = group_of(&node, id)?;
        let topology = node.topology();
        let is_wanted = |other: GroupId| topology.voters(node.region.id, other).contains(&node.local.id);
        let is_copying = node
            .data_groups
            .iter()
            .take(id.get().into())
            .any(|(other, data)| is_wanted(*other) && !data.group.has_joined());
        Some(ReplicaStatus { applied: group.applied_index().filter(|_| group.has_joined()), is_turn: !is_copying })
    });
}

enum Action {
    Members(MembershipStep),
    Transfer(NodeId),
}

/// A group that this node leads, as it is now.
struct Situation<'a> {
    node: &'a Node,
    topology: &'a Topology,
    members: &'a Members,
    status: &'a GroupStatus,
    /// The wanted voters, and all wanted members.
    voters: BTreeSet<NodeId>,
    wanted: BTreeSet<NodeId>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: &Node, id: GroupId) {
    let Some(group) = group_of(node, id) else { return };
    let mut changes = node.known_topology.subscribe();
    let mut pulse = group.watch_leadership();
    // The commit index that learners have to reach, and when it was chosen. It expires after `LAG_MAX`.
    let mut mark: Option<(u64, Instant)> = None;
    loop {
        mark.take_if(|(_, at)| at.elapsed() > LAG_MAX);
        if group.is_leader() && !reconcile(node, group, &mut mark).await {
            tokio::time::sleep(STEP_INTERVAL).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            Ok(()) = pulse.changed() => {}
            () = tokio::time::sleep(node.world.until_next_tick(IDLE_INTERVAL)), if group.is_leader() => {}
        }
    }
}

/// Takes at most one step. Returns whether the group matches the layout.
async fn reconcile(node: &Node, group: &RaftGroup, mark: &mut Option<(u64, Instant)>) -> bool {
    let topology = node.topology();
    let members = group.members();
    let status = group.status();
    let id = group.id();
    let voters: BTreeSet<NodeId> = topology.voters(node.region.id, id).iter().copied().collect();
    let wanted = topology.target_members(node.region.id, id);
    let situation = Situation { node, topology: &topology, members: &members, status: &status, voters, wanted };
    if situation.voters.is_empty() || situation.is_in_place() {
        return true;
    }
    let (committed, _) = *mark.get_or_insert((status.committed.unwrap_or(0), Instant::now()));
    let action = if members.is_settled { situation.next(committed).await } else { None };
    let Some(action) = action else { return false };
    let only_adds = match &action {
        Action::Members(MembershipStep::SetVoters(voters)) => voters.is_superset(&members.voters),
        Action::Members(MembershipStep::AddLearner(_)) | Action::Transfer(_) => true,
        Action::Members(MembershipStep::RemoveLearner(_)) => false,
    };
    if !only_adds && (node.confirmed_now_ms().await.is_none() || node.topology().epoch != topology.epoch) {
        return false;
    }
    let done = match action {
        Action::Members(step) => {
            tracing::info!(group = id.name(), ?step, "changing the members");
            if matches!(step, MembershipStep::AddLearner(_)) {
                // If this fails, the learner only has more of the log to replay.
                let _ = timeout(STEP_TIMEOUT, group.prepare_snapshot()).await;
            }
            timeout(STEP_TIMEOUT, group.change_members(&members, step)).await
        }
        Action::Transfer(to) => {
            let mut pulse = group.watch_leadership();
            let done = timeout(STEP_TIMEOUT, group.transfer_leader(to)).await;
            let _ = timeout(IDLE_INTERVAL, pulse.changed()).await;
            done
        }
    };
    if !matches!(done, Ok(Ok(()))) {
        tracing::debug!(group = id.name(), ?done, "change of members or leader failed; retrying");
    }
    false
}

impl Situation<'_> {
    fn is_live(&self, id: NodeId) -> bool {
        id == self.node.local.id || self.status.ack_age_ms.get(&id).is_some_and(|ms| *ms <= HEARD_WITHIN_MS)
    }

    fn is_in_place(&self) -> bool {
        self.members.voters == self.voters
            && self.members.learners.iter().eq(self.wanted.difference(&self.voters))
            && self.better_leader().is_none()
    }

    /// Returns a voter that should and can lead instead of this node.
    fn better_leader(&self) -> Option<NodeId> {
        let own = self.node.local.id;
        let topology = self.topology;
        let is_active = |id: NodeId| topology.node_state(id) == Some(NodeState::Active);
        let can_lead = |id: &NodeId| *id != own && self.members.voters.contains(id) && self.is_live(*id);
        let wanted = topology.voters(self.node.region.id, self.status.group);
        let most_complete = |id: &NodeId| (is_active(*id), self.status.matched.get(id).copied());
        if !self.voters.contains(&own) {
            return wanted.iter().copied().filter(can_lead).max_by_key(most_complete);
        }
        if !is_active(own) {
            return wanted.iter().copied().filter(|id| can_lead(id) && is_active(*id)).max_by_key(most_complete);
        }
        let is_rebalanced = topology.running.as_ref().is_some_and(|running| running.change == ChangeKind::Rebalance);
        // A change of leader would interrupt the move of a partition.
        let is_moving = self
            .node
            .data_groups
            .get(&self.status.group)
            .is_none_or(|data| !data.machine.moving_partitions().is_empty());
        wanted.first().copied().filter(|id| is_rebalanced && !is_moving && can_lead(id) && is_active(*id))
    }

    async fn inspect(&self, id: NodeId) -> Option<ReplicaStatus> {
        self.node.call(id, &Inspect(self.status.group)).await.ok()
    }

    /// Returns the next step, or `None` while it has to wait. Learners must have applied the entry `committed`.
    async fn next(&self, committed: u64) -> Option<Action> {
        let members = self.members;
        let group = self.status.group;
        for missing in self.wanted.iter().copied().filter(|id| !members.contains(*id)) {
            let is_followed = group == GroupId::CONTROL || group == self.node.home_group_id();
            if is_followed || self.inspect(missing).await.is_some_and(|status| status.is_turn) {
                return Some(Action::Members(MembershipStep::AddLearner(missing)));
            }
        }
        if let Some(unwanted) = members.learners.difference(&self.wanted).next() {
            return Some(Action::Members(MembershipStep::RemoveLearner(*unwanted)));
        }
        if members.voters == self.voters {
            return self.better_leader().map(Action::Transfer);
        }
        let mut ready = members.voters.clone();
        for learner in self.voters.intersection(&members.learners) {
            let is_early = self.node.home_group().machine.has_defect(defects::PROMOTED_EARLY);
            if is_early || self.inspect(*learner).await.is_some_and(|status| status.applied >= Some(committed)) {
                ready.insert(*learner);
            }
        }
        let is_complete = ready.is_superset(&self.voters);
        let next = if is_complete && self.voters.contains(&self.node.local.id) {
            self.voters.clone()
        } else if let Some(to) = self.better_leader().filter(|_| is_complete) {
            return Some(Action::Transfer(to));
        } else if is_complete || ready.is_subset(&self.voters) {
            // No wanted voter can take the lead yet, or the group has too few voters anyway.
            ready
        } else {
            return None;
        };
        let has_majority = 2 * next.iter().filter(|id| self.is_live(**id)).count() > next.len();
        (has_majority && next != members.voters).then_some(Action::Members(MembershipStep::SetVoters(next)))
    }
}
