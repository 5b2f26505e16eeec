//! Lets a node that lost its disk rejoin its groups. Start at [`Rejoiner::rejoin_control`].
//!
//! Such a node no longer knows which log entries it acknowledged and how it voted. If a group has a majority without
//! the node, it removes the node, sends it all data, and only then makes it a voter again. The control group can also
//! regain a lost majority ([`plan`]). A region that lost all its disks starts a new incarnation ([`region`]), with the
//! data of its backups if it was [`restored`].
//!
//! Invariant: the node ignores all Raft messages of a group until the group has removed it, so its lost votes and
//! entries never count. There are two exceptions: the plan tells the node to lend its vote, or the region starts over.

pub(crate) mod gaps;
pub(crate) mod gates;
mod plan;
pub(crate) mod region;
pub(crate) mod restored;

use crate::rejoin::plan::RejoinPlan;
use bytes::Bytes;
use consensus::{GroupStatus, MembershipError, RaftGroup, RaftRole};
use futures::future::join_all;
use gates::{GateState, RaftGates};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::cluster::{Cluster, Node as NodeConfig, Region};
use model::codec::encode;
use model::{GroupId, NodeId, TenantId};
use parking_lot::Mutex;
use plan::MemberStatus;
use replica::ControlGroup;
use replica::call::{Call, send};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::{Link, Peer};

/// The time that one step of a group may take. Sending all data to a node is one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A member counts as reachable if it has responded to the leader within this time. Heartbeats are much more frequent.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time that a group has to elect a leader with the help of an empty log.
const LEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which an unchanged reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A request to another node. Changes of membership concern only the node that sends it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RejoinRequest {
    group: GroupId,
    step: RejoinStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RejoinStep {
    /// Asks the leader to remove the sender from the group.
    Leave,
    /// Asks the leader to send all data to the sender, and then to make it a voter.
    Join,
    /// Asks for the receiver's state in the group.
    Status,
    /// Reports the loss of the sender's log to a node that believes it leads a group without a majority.
    AnnounceLoss,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RejoinResponse {
    Done,
    NotLeader(Option<NodeId>),
    Failed(String),
    Status(MemberStatus),
}

impl Call for RejoinRequest {
    const NAME: &'static str = "rejoin";
    const TIMEOUT: Duration = STEP_TIMEOUT;
    const CROSSES_REGIONS: bool = true;
    type Response = RejoinResponse;
}

/// Sends a request that needs no long work, with a short timeout.
async fn send_quick(link: &dyn Link, to: NodeId, group: GroupId, step: RejoinStep) -> Option<RejoinResponse> {
    tokio::time::timeout(STATUS_TIMEOUT, send(link, to, &RejoinRequest { group, step })).await.ok()?.ok()
}

/// No node has kept any data from which another could be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no node of the cluster has kept its data, so there is no cluster to rejoin: for a new cluster, prepare every \
     node with `holdfast format`"
)]
pub struct NoSurvivorError;

/// The procedure by which a node that lost its disk rejoins its groups.
pub struct Rejoiner {
    pub cluster: Arc<Cluster>,
    pub region: Region,
    pub member: NodeConfig,
    pub link: Arc<dyn Link>,
    /// The gates through which other nodes reach the groups.
    pub gates: Arc<RaftGates>,
    /// The groups that have removed this node, each with the leader that did it.
    removed_by: Mutex<BTreeMap<GroupId, NodeId>>,
}

impl Rejoiner {
    /// Starts with the gates of all groups closed.
    pub fn new(
        cluster: Arc<Cluster>,
        region: &Region,
        member: &NodeConfig,
        link: Arc<dyn Link>,
        gates: Arc<RaftGates>,
    ) -> Self {
        for group in (0..cluster.groups).map(GroupId::new).chain([GroupId::CONTROL]) {
            gates.set(group, GateState::Closed);
        }
        Self { cluster, region: region.clone(), member: member.clone(), link, gates, removed_by: Mutex::default() }
    }

    /// Rejoins the control group, which everything else needs.
    pub async fn rejoin_control(&self, control: &ControlGroup) -> Result<(), NoSurvivorError> {
        let peers = self.peers_in(|_| true);
        let mut wait_log = WaitLog::default();
        loop {
            let reported = self.poll_states(GroupId::CONTROL, &peers).await;
            let has_rejoined = match plan::plan_rejoin(self.member.id, &peers, &reported) {
                // The others have a leader with a majority.
                RejoinPlan::Rejoin => self.try_rejoin(GroupId::CONTROL, &peers).await,
                // They lack a majority, and need this node's vote for one.
                RejoinPlan::LendVote => self.try_lend_vote(&control.group, &peers).await,
                // They need only the votes of other empty nodes, or only time for an election.
                RejoinPlan::OthersLend | RejoinPlan::AwaitElection => false,
                RejoinPlan::WaitFor(silent) => {
                    wait_log.log(&format!("the control group waits for {}", self.node_names(&silent)));
                    false
                }
                RejoinPlan::NoSurvivor => return Err(NoSurvivorError),
            };
            if has_rejoined {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        // The group relies on this node's vote from now on, also to elect the leader that the next step needs.
        self.gates.set(GroupId::CONTROL, GateState::Lending);
        self.audit_rejoin(control).await;
        control.group.enable_elections_when_caught_up().await;
        self.gates.set(GroupId::CONTROL, GateState::Open);
        tracing::info!(group = "control", "this node is back in the group");
        Ok(())
    }

    /// Rejoins a data group whose region has kept its data.
    pub async fn rejoin_data(&self, raft: &RaftGroup) {
        let group = raft.id();
        let region_peers = self.region_peers();
        let mut wait_log = WaitLog::default();
        let is_adopted = self.gates.known_topology.get().is_adopted();
        // In an adopted cluster this node only leaves the group. The leader adds it again if the topology has a replica
        // for it.
        while !(if is_adopted { self.try_leave(raft).await } else { self.try_rejoin(group, &region_peers).await }) {
            wait_log.log(&format!("group {} has no majority without this node, or no leader yet", group.name()));
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.gates.set(group, GateState::Open);
        if is_adopted {
            return;
        }
        raft.enable_elections_when_caught_up().await;
        tracing::info!(group = group.name(), "this node is back in the group");
    }

    /// Leaves a data group, and becomes a replica that waits to be added. Returns `false` if no leader has removed it.
    async fn try_leave(&self, raft: &RaftGroup) -> bool {
        let leave = RejoinRequest { group: raft.id(), step: RejoinStep::Leave };
        self.send_to_leader(leave, &self.region_peers()).await.is_some() && raft.delete_replica().await.is_ok()
    }

    /// Leaves the group and joins it again. Returns `false` if no leader has done both.
    async fn try_rejoin(&self, group: GroupId, peers: &BTreeSet<NodeId>) -> bool {
        // It leaves only once: after a promotion whose response was lost, the group may have no majority without it.
        let removed_by = self.removed_by.lock().get(&group).copied();
        let remover = match removed_by {
            Some(remover) => remover,
            None => {
                self.gates.set(group, GateState::Closed);
                let Some(remover) = self.send_to_leader(RejoinRequest { group, step: RejoinStep::Leave }, peers).await
                else {
                    return false;
                };
                self.removed_by.lock().insert(group, remover);
                remover
            }
        };
        self.gates.set(group, GateState::Learning);
        if self.send_to_leader(RejoinRequest { group, step: RejoinStep::Join }, peers).await.is_some() {
            return true;
        }
        // The response may have been lost. The remover lists this node as a voter only if it was promoted.
        let reported = self.poll_states(group, &[remover].into()).await;
        reported.values().any(|status| !status.has_lost_log && status.voters.contains(&self.member.id))
    }

    /// Lends this node's vote, with its empty log, to a group without a majority. Returns whether a leader was elected.
    async fn try_lend_vote(&self, group: &RaftGroup, peers: &BTreeSet<NodeId>) -> bool {
        // Sent before the gate opens, since a leader of the previous release would take the empty log for damage.
        let calls = peers.iter().map(|to| send_quick(&*self.link, *to, group.id(), RejoinStep::AnnounceLoss));
        if join_all(calls).await.iter().any(|response| matches!(response, Some(RejoinResponse::Failed(_)))) {
            return false;
        }
        self.gates.set(group.id(), GateState::Lending);
        let is_led = async {
            while !group.has_live_leader() {
                tokio::time::sleep(RETRY_INTERVAL / 10).await;
            }
        };
        let is_led = tokio::time::timeout(LEND_TIMEOUT, is_led).await.is_ok();
        if !is_led {
            self.gates.set(group.id(), GateState::Closed);
        }
        is_led
    }

    /// Writes the loss to the audit log. Once this node has applied that entry, it has everything acknowledged before.
    async fn audit_rejoin(&self, control: &ControlGroup) {
        let draft = AuditDraft {
            resource: Some(format!("nodes/{}", self.member.name)),
            values: Some((Some("\"lost its disk\"".into()), Some("\"is taken in again\"".into()))),
            node: self.member.id,
            ..AuditDraft::new(audit::Action::ClusterMember)
        };
        propose_until_applied(control, &ControlCommand::Audit(draft)).await;
    }

    /// Asks other nodes for their state in a group. Nodes that do not respond are missing in the result.
    async fn poll_states(&self, group: GroupId, peers: &BTreeSet<NodeId>) -> BTreeMap<NodeId, MemberStatus> {
        let responses = join_all(peers.iter().map(|to| send_quick(&*self.link, *to, group, RejoinStep::Status))).await;
        let is_joining =
            |id| self.gates.known_topology.get().node_state(id) == Some(model::topology::NodeState::Joining);
        let mut reported = BTreeMap::new();
        for (from, response) in peers.iter().copied().zip(responses) {
            let Some(RejoinResponse::Status(status)) = response else { continue };
            // A node that waits for its first copy has no more data than one that lost its disk. Its region must still
            // wait for it, because it would continue in the old incarnation.
            let is_empty = group == GroupId::CONTROL && !status.is_led && status.voters.is_empty() && is_joining(from);
            reported.insert(from, MemberStatus { has_lost_log: status.has_lost_log || is_empty, ..status });
        }
        reported
    }

    /// Sends a request to the group's leader. Returns the node that has executed it, if any.
    async fn send_to_leader(&self, request: RejoinRequest, peers: &BTreeSet<NodeId>) -> Option<NodeId> {
        // Asks the leader named in the last response, or else the next node in turn, for about two rounds.
        let mut hint = None;
        let mut candidates = peers.iter().cycle();
        for _ in 0..=2 * peers.len() {
            let to = hint.take().or_else(|| candidates.next().copied())?;
            match send(&*self.link, to, &request).await.ok() {
                Some(RejoinResponse::Done) => return Some(to),
                Some(RejoinResponse::NotLeader(leader)) => {
                    hint = leader.filter(|id| *id != self.member.id && *id != to)
                }
                Some(RejoinResponse::Failed(reason)) => {
                    tracing::info!(group = request.group.name(), step = ?request.step, reason, "the leader refused this step");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Some(RejoinResponse::Status(_)) | None => {}
            }
        }
        None
    }

    fn peers_in(&self, includes_region: impl Fn(&Region) -> bool) -> BTreeSet<NodeId> {
        let topology = self.gates.known_topology.get();
        let nodes =
            topology.cluster.nodes().filter(|(region, node)| includes_region(region) && node.id != self.member.id);
        nodes.map(|(_, node)| node.id).collect()
    }

    fn region_peers(&self) -> BTreeSet<NodeId> {
        self.peers_in(|region| region.id == self.region.id)
    }

    fn node_names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let name = |id: &NodeId| self.cluster.node(*id).map_or_else(|| id.to_string(), |(_, node)| node.name.clone());
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// Proposes a command until this node has applied it.
async fn propose_until_applied(control: &ControlGroup, command: &ControlCommand) {
    let command = Bytes::from(encode(command));
    loop {
        if let Ok(committed) = control.proposer.propose(TenantId::PLATFORM, command.clone()).await
            && control.group.wait_applied(committed.index).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Logs the reason for waiting when it changes, and at intervals.
#[derive(Default)]
struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    fn log(&mut self, reason: &str) {
        if self.0.as_ref().is_none_or(|(logged, logged_at)| logged != reason || logged_at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!("this node lost its disk and is not back yet: {reason}");
            self.0 = Some((reason.to_owned(), Instant::now()));
        }
    }
}

/// Serves a node that requests this node's state or wants to rejoin. A node can change only its own membership.
pub(crate) async fn handle_request(gates: &RaftGates, peer: &Peer, request: RejoinRequest) -> Option<RejoinResponse> {
    gates.may_access(peer, request.group).then_some(())?;
    let group = gates.group(request.group);
    if request.step == RejoinStep::Status {
        let status = group.map(|group| group.status());
        let member_status = MemberStatus {
            has_lost_log: gates.is_rejoining(request.group),
            is_led: status.as_ref().is_some_and(|status| status.role == RaftRole::Leader && status.has_live_leader),
            voters: status.map(|status| status.voters).unwrap_or_default(),
            incarnation: gates.incarnation(),
        };
        return Some(RejoinResponse::Status(member_status));
    }
    let group = group?;
    Some(if group.is_leader() {
        apply_step(gates, &group, peer.node, request.step).await
    } else {
        RejoinResponse::NotLeader(group.leader())
    })
}

/// Returns whether the leader reaches a majority that does not include the given node.
fn has_majority_without(status: &GroupStatus, node: NodeId) -> bool {
    let is_live = |id: &NodeId| status.ack_age_ms.get(id).is_some_and(|ms| Duration::from_millis(*ms) <= SILENCE_MAX);
    let reachable = status.voters.iter().filter(|id| **id != node && (**id == status.node || is_live(id))).count();
    reachable > status.voters.len() / 2
}

async fn apply_step(gates: &RaftGates, group: &RaftGroup, node: NodeId, step: RejoinStep) -> RejoinResponse {
    let status = group.status();
    let should_vote = gates.known_topology.get().voters(gates.region, group.id()).contains(&node);
    let changed = match step {
        RejoinStep::AnnounceLoss if status.has_live_leader => {
            return RejoinResponse::Failed("the group has a majority".into());
        }
        RejoinStep::AnnounceLoss => Ok(()),
        // Without a majority, the change could be neither completed nor undone.
        RejoinStep::Leave if !has_majority_without(&status, node) => {
            return RejoinResponse::Failed("the group has no majority without this node".into());
        }
        RejoinStep::Leave => group.remove_member(node).await,
        RejoinStep::Join if should_vote => group.add_voter(node).await,
        RejoinStep::Join => group.add_learner(node).await,
        RejoinStep::Status => return RejoinResponse::Failed("a status request changes no membership".into()),
    };
    match changed {
        Ok(()) => RejoinResponse::Done,
        Err(MembershipError::NotLeader { leader }) => RejoinResponse::NotLeader(leader),
        Err(other) => RejoinResponse::Failed(other.to_string()),
    }
}
