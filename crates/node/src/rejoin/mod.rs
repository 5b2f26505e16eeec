//! Lets a node that lost its disk rejoin its groups. Start at [`Rejoin::control`].
//!
//! Such a node no longer knows which log entries it acknowledged and how it voted. If a group has a majority without
//! the node, it removes the node, sends it all data, and only then makes it a voter again. The control group can also
//! regain a lost majority ([`plan`]). A region that lost all its disks starts a new incarnation ([`region`]), with the
//! data of its backups if it was [`restored`].
//!
//! Invariant: the node ignores all Raft messages of a group until that has removed it, so its lost votes and entries
//! never count. The only exceptions are a vote that the plan has it lend, and a region that starts over.

pub(crate) mod gaps;
pub(crate) mod gates;
mod plan;
pub(crate) mod region;
pub(crate) mod restored;

use crate::rejoin::plan::Plan;
use bytes::Bytes;
use consensus::{GroupStatus, MembershipError, RaftGroup, RaftRole};
use futures::future::join_all;
use gates::{Gate, Gates};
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
const STEP_WAIT: Duration = Duration::from_secs(300);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(500);
/// A member counts as reachable if it has responded to the leader within this time. Heartbeats are much more frequent.
const HEARD_WITHIN: Duration = Duration::from_secs(3);
/// The time that a group has to elect a leader with the help of an empty log.
const LEND_WAIT: Duration = Duration::from_secs(30);
/// The interval at which an unchanged reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// A request to another node. Changes of membership concern only the node that sends it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    group: GroupId,
    step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    /// Asks the leader to remove the sender from the group.
    Leave,
    /// Asks the leader to send all data to the sender, and then to make it a voter.
    Return,
    /// Asks for the receiver's state in the group.
    Look,
    /// Reports the loss of the sender's log to a node that believes it leads a group without a majority.
    Begin,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    Done,
    NotLeader(Option<NodeId>),
    Failed(String),
    Status(MemberStatus),
}

impl Call for Request {
    const NAME: &'static str = "rejoin";
    const TIMEOUT: Duration = STEP_WAIT;
    const CROSSES_REGIONS: bool = true;
    type Response = Response;
}

/// Sends a request that needs no long work, with a short timeout.
async fn ask(link: &dyn Link, to: NodeId, group: GroupId, step: Step) -> Option<Response> {
    tokio::time::timeout(STATUS_TIMEOUT, send(link, to, &Request { group, step })).await.ok()?.ok()
}

/// No node has kept any data from which another could be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no node of the cluster has kept its data, so there is no cluster to rejoin: for a new cluster, prepare every \
     node with `holdfast format`"
)]
pub struct NothingKept;

/// The procedure by which a node that lost its disk rejoins its groups.
pub struct Rejoin {
    pub cluster: Arc<Cluster>,
    pub region: Region,
    pub member: NodeConfig,
    pub link: Arc<dyn Link>,
    /// The gates through which other nodes reach the groups.
    pub gates: Arc<Gates>,
    /// The groups that have removed this node, each with the leader that did it.
    left: Mutex<BTreeMap<GroupId, NodeId>>,
}

impl Rejoin {
    /// Starts with the gates of all groups closed.
    pub fn new(
        cluster: Arc<Cluster>,
        region: &Region,
        member: &NodeConfig,
        link: Arc<dyn Link>,
        gates: Arc<Gates>,
    ) -> Self {
        for group in (0..cluster.groups).map(GroupId::new).chain([GroupId::CONTROL]) {
            gates.set(group, Gate::Closed);
        }
        Self { cluster, region: region.clone(), member: member.clone(), link, gates, left: Mutex::default() }
    }

    /// Rejoins the control group, which everything else needs.
    pub async fn control(&self, control: &ControlGroup) -> Result<(), NothingKept> {
        let others = self.others(|_| true);
        let mut waiting = WaitLog::default();
        loop {
            let reported = self.poll_states(GroupId::CONTROL, &others).await;
            let is_back = match plan::plan(self.member.id, &others, &reported) {
                // The others have a leader with a majority.
                Plan::Return => self.try_rejoin(GroupId::CONTROL, &others).await,
                // They lack a majority, and need this node's vote for one.
                Plan::Lend => self.try_lend(&control.group, &others).await,
                // They need only the votes of other empty nodes, or only time for an election.
                Plan::Spare | Plan::Elect => false,
                Plan::WaitFor(silent) => {
                    waiting.log(&format!("the control group waits for {}", self.names(&silent)));
                    false
                }
                Plan::Nothing => return Err(NothingKept),
            };
            if is_back {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        // The group relies on this node's vote from now on, also to elect the leader that the next step needs.
        self.gates.set(GroupId::CONTROL, Gate::Lending);
        self.record(control).await;
        control.group.enable_elections_when_caught_up().await;
        self.gates.set(GroupId::CONTROL, Gate::Open);
        tracing::info!(group = "control", "this node is back in the group");
        Ok(())
    }

    /// Rejoins a data group whose region has kept its data.
    pub async fn data(&self, raft: &RaftGroup) {
        let group = raft.id();
        let region_peers = self.region_peers();
        let mut waiting = WaitLog::default();
        let is_adopted = self.gates.known.get().is_adopted();
        // In an adopted cluster it only leaves. The leader adds it again if the topology has a replica for it.
        while !(if is_adopted { self.try_leave(raft).await } else { self.try_rejoin(group, &region_peers).await }) {
            waiting.log(&format!("group {} has no majority without this node, or no leader yet", group.name()));
            tokio::time::sleep(PAUSE).await;
        }
        self.gates.set(group, Gate::Open);
        if is_adopted {
            return;
        }
        raft.enable_elections_when_caught_up().await;
        tracing::info!(group = group.name(), "this node is back in the group");
    }

    /// Leaves a data group, and becomes a replica that waits to be added. Returns `false` if no leader has removed it.
    async fn try_leave(&self, raft: &RaftGroup) -> bool {
        let leave = Request { group: raft.id(), step: Step::Leave };
        self.send_to_leader(leave, &self.region_peers()).await.is_some() && raft.delete_replica().await.is_ok()
    }

    /// Leaves the group and joins it again. Returns `false` if no leader has done both.
    async fn try_rejoin(&self, group: GroupId, others: &BTreeSet<NodeId>) -> bool {
        // It leaves only once: after a promotion whose response was lost, the group may have no majority without it.
        let left = self.left.lock().get(&group).copied();
        let remover = match left {
            Some(remover) => remover,
            None => {
                self.gates.set(group, Gate::Closed);
                let Some(remover) = self.send_to_leader(Request { group, step: Step::Leave }, others).await else {
                    return false;
                };
                self.left.lock().insert(group, remover);
                remover
            }
        };
        self.gates.set(group, Gate::Learning);
        if self.send_to_leader(Request { group, step: Step::Return }, others).await.is_some() {
            return true;
        }
        // The response may have been lost. The remover lists this node as a voter only if it was promoted.
        let reported = self.poll_states(group, &[remover].into()).await;
        reported.values().any(|status| !status.has_lost && status.voters.contains(&self.member.id))
    }

    /// Lends this node's vote, with its empty log, to a group without a majority. Returns whether a leader was elected.
    async fn try_lend(&self, group: &RaftGroup, others: &BTreeSet<NodeId>) -> bool {
        // Sent before the gate opens, since a leader of the previous release would take the empty log for damage.
        let calls = others.iter().map(|to| ask(&*self.link, *to, group.id(), Step::Begin));
        if join_all(calls).await.iter().any(|response| matches!(response, Some(Response::Failed(_)))) {
            return false;
        }
        self.gates.set(group.id(), Gate::Lending);
        let is_led = async {
            while !group.has_live_leader() {
                tokio::time::sleep(PAUSE / 10).await;
            }
        };
        let is_led = tokio::time::timeout(LEND_WAIT, is_led).await.is_ok();
        if !is_led {
            self.gates.set(group.id(), Gate::Closed);
        }
        is_led
    }

    /// Writes the loss to the audit log. Once this node has applied that entry, it has everything acknowledged before.
    async fn record(&self, control: &ControlGroup) {
        let draft = AuditDraft {
            resource: Some(format!("nodes/{}", self.member.name)),
            values: Some((Some("\"lost its disk\"".into()), Some("\"is taken in again\"".into()))),
            node: self.member.id,
            ..AuditDraft::new(audit::Action::ClusterMember)
        };
        propose_until_applied(control, &ControlCommand::Audit(draft)).await;
    }

    /// Asks other nodes for their state in a group. Nodes that do not respond are missing in the result.
    async fn poll_states(&self, group: GroupId, others: &BTreeSet<NodeId>) -> BTreeMap<NodeId, MemberStatus> {
        let responses = join_all(others.iter().map(|to| ask(&*self.link, *to, group, Step::Look))).await;
        let is_joining = |id| self.gates.known.get().node_state(id) == Some(model::topology::NodeState::Joining);
        let mut reported = BTreeMap::new();
        for (from, response) in others.iter().copied().zip(responses) {
            let Some(Response::Status(status)) = response else { continue };
            // A node that waits for its first copy has no more data than one that lost its disk. Its region must still
            // wait for it, because it would continue in the old incarnation.
            let is_empty = group == GroupId::CONTROL && !status.is_led && status.voters.is_empty() && is_joining(from);
            reported.insert(from, MemberStatus { has_lost: status.has_lost || is_empty, ..status });
        }
        reported
    }

    /// Sends a request to the group's leader. Returns the node that has executed it, if any.
    async fn send_to_leader(&self, ask: Request, others: &BTreeSet<NodeId>) -> Option<NodeId> {
        // Asks the leader named in the last response, or else the next node in turn, for about two rounds.
        let mut hint = None;
        let mut candidates = others.iter().cycle();
        for _ in 0..=2 * others.len() {
            let to = hint.take().or_else(|| candidates.next().copied())?;
            match send(&*self.link, to, &ask).await.ok() {
                Some(Response::Done) => return Some(to),
                Some(Response::NotLeader(leader)) => hint = leader.filter(|id| *id != self.member.id && *id != to),
                Some(Response::Failed(reason)) => {
                    tracing::info!(group = ask.group.name(), step = ?ask.step, reason, "the leader refused this step");
                    tokio::time::sleep(PAUSE).await;
                }
                Some(Response::Status(_)) | None => {}
            }
        }
        None
    }

    fn others(&self, counts: impl Fn(&Region) -> bool) -> BTreeSet<NodeId> {
        let topology = self.gates.known.get();
        let nodes = topology.cluster.nodes().filter(|(region, node)| counts(region) && node.id != self.member.id);
        nodes.map(|(_, node)| node.id).collect()
    }

    fn region_peers(&self) -> BTreeSet<NodeId> {
        self.others(|region| region.id == self.region.id)
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let name = |id: &NodeId| self.cluster.node(*id).map_or_else(|| id.to_string(), |(_, node)| node.name.clone());
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// Proposes a command until this node has applied it.
async fn propose_until_applied(control: &ControlGroup, command: &ControlCommand) {
    let command = Bytes::from(encode(command));
    loop {
        if let Ok(done) = control.proposer.propose(TenantId::PLATFORM, command.clone()).await
            && control.group.wait_applied(done.index).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Logs the reason for waiting when it changes, and at intervals.
#[derive(Default)]
struct WaitLog(Option<(String, Instant)>);

impl WaitLog {
    fn log(&mut self, what: &str) {
        if self.0.as_ref().is_none_or(|(logged, at)| logged != what || at.elapsed() >= LOG_INTERVAL) {
            tracing::warn!("this node lost its disk and is not back yet: {what}");
            self.0 = Some((what.to_owned(), Instant::now()));
        }
    }
}

/// Serves a node that requests this node's state or wants to rejoin. A node can change only its own membership.
pub(crate) async fn answer(gates: &Gates, peer: &Peer, ask: Request) -> Option<Response> {
    gates.may_access(peer, ask.group).then_some(())?;
    let group = gates.group(ask.group);
    if ask.step == Step::Look {
        let status = group.map(|group| group.status());
        let own = MemberStatus {
            has_lost: gates.has_lost(ask.group),
            is_led: status.as_ref().is_some_and(|status| status.role == RaftRole::Leader && status.has_live_leader),
            voters: status.map(|status| status.voters).unwrap_or_default(),
            incarnation: gates.incarnation(),
        };
        return Some(Response::Status(own));
    }
    let group = group?;
    Some(if group.is_leader() {
        change(gates, &group, peer.node, ask.step).await
    } else {
        Response::NotLeader(group.leader())
    })
}

/// Returns whether the leader reaches a majority that does not include the given node.
fn has_majority_without(status: &GroupStatus, node: NodeId) -> bool {
    let is_live = |id: &NodeId| status.ack_age_ms.get(id).is_some_and(|ms| Duration::from_millis(*ms) <= HEARD_WITHIN);
    let reachable = status.voters.iter().filter(|id| **id != node && (**id == status.node || is_live(id))).count();
    reachable > status.voters.len() / 2
}

async fn change(gates: &Gates, group: &RaftGroup, node: NodeId, step: Step) -> Response {
    let status = group.status();
    let shall_vote = gates.known.get().voters(gates.region, group.id()).contains(&node);
    let changed = match step {
        Step::Begin if status.has_live_leader => return Response::Failed("the group has a majority".into()),
        Step::Begin => Ok(()),
        // Without a majority, the change could be neither completed nor undone.
        Step::Leave if !has_majority_without(&status, node) => {
            return Response::Failed("the group has no majority without this node".into());
        }
        Step::Leave => group.remove_member(node).await,
        Step::Return if shall_vote => group.add_voter(node).await,
        Step::Return => group.add_learner(node).await,
        Step::Look => return Response::Failed("a status request changes no membership".into()),
    };
    match changed {
        Ok(()) => Response::Done,
        Err(MembershipError::NotLeader { leader }) => Response::NotLeader(leader),
        Err(other) => Response::Failed(other.to_string()),
    }
}
