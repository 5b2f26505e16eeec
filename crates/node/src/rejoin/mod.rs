//! Brings back a node that lost its disk.
//!
//! Such a node has forgotten which log entries it acknowledged and how it voted. If a group has a majority without the
//! node, it removes the node, sends it all data, and only then makes it a voter again. Until the group has removed it,
//! the node ignores all Raft messages; while it receives the data, it ignores requests for its vote and starts no
//! election. The control group can regain a lost majority ([`way`]). A region that lost all its disks starts anew
//! ([`region`]), with the data of its backups if it was [`restored`].

pub(crate) mod gates;
pub(crate) mod region;
pub(crate) mod restored;
mod way;

use crate::health::Report;
use crate::rejoin::way::Way;
use bytes::Bytes;
use consensus::{ChangeError, Group, GroupStatus, Role};
use futures::future::join_all;
use gates::{Gate, Gates};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::cluster::{Cluster, Node as NodeConfig, Region};
use model::codec::{decode, encode};
use model::{GroupId, NodeId, TenantId};
use parking_lot::Mutex;
use replica::ControlGroup;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::{Link, LinkError, Peer, Service};
use way::Standing;

/// The time that one step of a group may take. Sending all data to a node is one step.
const STEP_WAIT: Duration = Duration::from_secs(300);
/// The time that another node has to report its state.
const LOOK_WAIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(500);
/// A member counts as reachable if the leader has heard it within this time. Heartbeats are much more frequent.
const HEARD_WITHIN: Duration = Duration::from_secs(3);
/// The time that a group has to elect a leader with the help of an empty log.
const LEND_WAIT: Duration = Duration::from_secs(30);
/// A node that refuses to report its state for this long runs an older version that does not know the request.
const OLDER_AFTER: Duration = Duration::from_secs(10);
/// The interval at which an unchanged reason for waiting is logged again.
const TOLD_EVERY: Duration = Duration::from_secs(30);

/// A request to another node. Changes of membership concern only the node that sends it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Ask {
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
    /// Asks for the receiver's health. The group is ignored.
    Report,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    Done,
    NotLeader(Option<NodeId>),
    Failed(String),
    Stands(Standing),
    Reports(Box<Report>),
}

/// Returns the encoded request for a node's health.
pub(crate) fn health_request() -> Bytes {
    encode(&Ask { group: GroupId::CONTROL, step: Step::Report }).into()
}

/// Decodes the response to this request, or returns `None` if it is not a report.
pub(crate) fn report_of(answer: &[u8]) -> Option<Report> {
    match decode(answer) {
        Ok(Answer::Reports(report)) => Some(*report),
        _ => None,
    }
}

/// No node has kept any data from which another could be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no node of the cluster has kept its data, so there is no cluster to rejoin: for a new cluster, prepare every \
     node with `holdfast format`"
)]
pub struct NothingKept;

/// The return of a node that lost its disk.
pub struct Rejoin {
    /// The cluster's description.
    pub cluster: Arc<Cluster>,
    /// The node's region.
    pub region: Region,
    /// The node.
    pub place: NodeConfig,
    /// The link to the other nodes.
    pub link: Arc<dyn Link>,
    /// The gates through which other nodes reach the groups.
    pub gates: Arc<Gates>,
    refusing: Mutex<BTreeMap<NodeId, Instant>>,
    /// The groups that have removed this node, each with the leader that did it.
    left: Mutex<BTreeMap<GroupId, NodeId>>,
}

impl Rejoin {
    /// Begins the return with the gates of all groups closed.
    pub fn new(
        cluster: Arc<Cluster>,
        region: &Region,
        place: &NodeConfig,
        link: Arc<dyn Link>,
        gates: Arc<Gates>,
    ) -> Self {
        for group in (0..cluster.groups).map(GroupId::new).chain([GroupId::CONTROL]) {
            gates.gate(group, Gate::Closed);
        }
        Self {
            cluster,
            region: region.clone(),
            place: place.clone(),
            link,
            gates,
            refusing: Mutex::default(),
            left: Mutex::default(),
        }
    }

    /// Rejoins the control group, which everything else needs.
    pub async fn control(&self, control: &ControlGroup) -> Result<(), NothingKept> {
        let others = self.others(|_| true);
        let mut patience = Patience::default();
        loop {
            let said = self.look(GroupId::CONTROL, &others).await;
            let is_back = match way::way(self.place.id, &others, &said) {
                Way::Return => self.is_taken_in(GroupId::CONTROL, &others).await,
                Way::Lend => self.lends(&control.group, &others).await,
                Way::Spare | Way::Elect => false,
                Way::Ask(silent) => {
                    patience.tell(&format!("the control group waits for {}", self.names(&silent)));
                    false
                }
                Way::Nothing => return Err(NothingKept),
            };
            if is_back {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        // The group counts on this node's vote from now on, also to elect the leader that the next step needs.
        self.gates.gate(GroupId::CONTROL, Gate::Lending);
        self.record(control).await;
        control.group.caught_up().await;
        self.gates.gate(GroupId::CONTROL, Gate::Open);
        tracing::info!(group = "control", "this node is back in the group");
        Ok(())
    }

    /// Rejoins a data group whose region has kept its data.
    pub async fn data(&self, raft: &Group) {
        let (group, near) = (raft.id(), self.near());
        let mut patience = Patience::default();
        while !self.is_taken_in(group, &near).await {
            patience.tell(&format!("group {} has no majority without this node, or no leader yet", group.name()));
            tokio::time::sleep(PAUSE).await;
        }
        self.gates.gate(group, Gate::Open);
        raft.caught_up().await;
        tracing::info!(group = group.name(), "this node is back in the group");
    }

    /// Leaves the group and joins it again. Returns `false` if no leader has done both.
    async fn is_taken_in(&self, group: GroupId, others: &BTreeSet<NodeId>) -> bool {
        // It leaves only once: after a promotion whose response was lost, the group may have no majority without it.
        let left = self.left.lock().get(&group).copied();
        let remover = match left {
            Some(remover) => remover,
            None => {
                self.gates.gate(group, Gate::Closed);
                let Some(remover) = self.done_by(Ask { group, step: Step::Leave }, others).await else { return false };
                self.left.lock().insert(group, remover);
                remover
            }
        };
        self.gates.gate(group, Gate::Learning);
        if self.done_by(Ask { group, step: Step::Return }, others).await.is_some() {
            return true;
        }
        // The next leader may need this node's vote. The log of the remover names it as a voter only after a promotion.
        let said = self.look(group, &[remover].into()).await;
        said.values().any(|standing| !standing.has_lost && standing.voters.contains(&self.place.id))
    }

    /// Helps a group without a majority to elect a leader by adding an empty log. Returns whether that succeeded. See
    /// [`way`].
    async fn lends(&self, group: &Group, others: &BTreeSet<NodeId>) -> bool {
        // Asked before the gate opens, since a leader from before the loss would take the empty log for damage.
        let begin = Bytes::from(encode(&Ask { group: group.id(), step: Step::Begin }));
        let asked = others.iter().map(|to| self.link.call(*to, Service::Status, begin.clone(), LOOK_WAIT));
        let is_refused = |answer: Result<Bytes, LinkError>| {
            answer.is_ok_and(|bytes| matches!(decode(&bytes), Ok(Answer::Failed(_))))
        };
        if join_all(asked).await.into_iter().any(is_refused) {
            return false;
        }
        self.gates.gate(group.id(), Gate::Lending);
        let is_led = async {
            while !group.is_led() {
                tokio::time::sleep(PAUSE / 10).await;
            }
        };
        let is_led = tokio::time::timeout(LEND_WAIT, is_led).await.is_ok();
        if !is_led {
            self.gates.gate(group.id(), Gate::Closed);
        }
        is_led
    }

    /// Writes the loss to the audit log. Once this node has applied that entry, it has everything acknowledged before.
    async fn record(&self, control: &ControlGroup) {
        let draft = AuditDraft {
            resource: Some(format!("nodes/{}", self.place.name)),
            values: Some((Some("\"lost its disk\"".into()), Some("\"is taken in again\"".into()))),
            node: self.place.id,
            ..AuditDraft::new(audit::Action::ClusterMember)
        };
        decide(control, &ControlCommand::Note(draft)).await;
    }

    /// Asks other nodes for their state in a group. Nodes that do not respond are missing in the result.
    async fn look(&self, group: GroupId, others: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Standing> {
        let ask = encode(&Ask { group, step: Step::Look });
        let answers = join_all(others.iter().map(async |to| {
            let answer = self.link.call(*to, Service::Status, ask.clone().into(), LOOK_WAIT).await;
            (*to, answer)
        }));
        let answers = answers.await;
        let (mut refusing, mut said) = (self.refusing.lock(), BTreeMap::new());
        for (from, answer) in answers {
            let standing = match answer.as_deref().map(decode) {
                Ok(Ok(Answer::Stands(standing))) => standing,
                Err(LinkError::Refused(_)) => {
                    if refusing.entry(from).or_insert_with(Instant::now).elapsed() < OLDER_AFTER {
                        continue;
                    }
                    // The node runs an older version. Its group is assumed to have a leader, and refuses the next
                    // request if it has none.
                    Standing { is_led: true, ..Standing::default() }
                }
                _ => {
                    refusing.remove(&from);
                    continue;
                }
            };
            said.insert(from, standing);
        }
        said
    }

    /// Finds the leader and lets it carry out a request. Returns the node that has done so, if any.
    async fn done_by(&self, ask: Ask, others: &BTreeSet<NodeId>) -> Option<NodeId> {
        let request = Bytes::from(encode(&ask));
        let (mut hint, mut turn) = (None, others.iter().cycle());
        for _ in 0..=2 * others.len() {
            let to = hint.take().or_else(|| turn.next().copied())?;
            let answer = self.link.call(to, Service::Status, request.clone(), STEP_WAIT).await;
            match answer.ok().and_then(|bytes| decode::<Answer>(&bytes).ok()) {
                Some(Answer::Done) => return Some(to),
                Some(Answer::NotLeader(leader)) => hint = leader.filter(|id| *id != self.place.id && *id != to),
                Some(Answer::Failed(reason)) => {
                    tracing::info!(group = ask.group.name(), step = ?ask.step, reason, "the leader refused this step");
                    tokio::time::sleep(PAUSE).await;
                }
                Some(Answer::Stands(_) | Answer::Reports(_)) | None => {}
            }
        }
        None
    }

    fn others(&self, counts: impl Fn(&Region) -> bool) -> BTreeSet<NodeId> {
        let nodes = self.cluster.nodes().filter(|(region, node)| counts(region) && node.id != self.place.id);
        nodes.map(|(_, node)| node.id).collect()
    }

    /// Returns the other nodes of the region.
    fn near(&self) -> BTreeSet<NodeId> {
        self.others(|region| region.id == self.region.id)
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let name = |id: &NodeId| self.cluster.node(*id).map_or_else(|| id.to_string(), |(_, node)| node.name.clone());
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

/// Proposes a command until this node has applied it.
async fn decide(control: &ControlGroup, command: &ControlCommand) {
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
struct Patience(Option<(String, Instant)>);

impl Patience {
    fn tell(&mut self, what: &str) {
        if self.0.as_ref().is_none_or(|(told, at)| told != what || at.elapsed() >= TOLD_EVERY) {
            tracing::warn!("this node lost its disk and is not back yet: {what}");
            self.0 = Some((what.to_owned(), Instant::now()));
        }
    }
}

/// Answers a node that asks for this node's state or wants to rejoin. A node can change only its own membership.
pub async fn answer(gates: &Gates, peer: &Peer, request: &[u8], report: impl FnOnce() -> Report) -> Option<Bytes> {
    let ask: Ask = decode(request).ok().filter(|ask: &Ask| gates.may(peer, ask.group))?;
    let group = gates.group(ask.group);
    if ask.step == Step::Look {
        let status = group.map(|group| group.status());
        let standing = Standing {
            has_lost: gates.has_lost(ask.group),
            is_led: status.as_ref().is_some_and(|status| status.role == Role::Leader && status.is_led),
            voters: status.map(|status| status.voters).unwrap_or_default(),
            incarnation: gates.incarnation(),
        };
        return Some(encode(&Answer::Stands(standing)).into());
    }
    if ask.step == Step::Report {
        return Some(encode(&Answer::Reports(Box::new(report()))).into());
    }
    let group = group?;
    let answer =
        if group.is_leader() { change(&group, peer.node, ask.step).await } else { Answer::NotLeader(group.leader()) };
    Some(encode(&answer).into())
}

/// Returns whether the leader hears a majority that does not include the given node.
fn has_majority_without(status: &GroupStatus, node: NodeId) -> bool {
    let is_heard = |id: &NodeId| status.heard_ms.get(id).is_some_and(|ms| Duration::from_millis(*ms) <= HEARD_WITHIN);
    let there = status.voters.iter().filter(|id| **id != node && (**id == status.node || is_heard(id))).count();
    there > status.voters.len() / 2
}

async fn change(group: &Group, node: NodeId, step: Step) -> Answer {
    let status = group.status();
    let changed = match step {
        Step::Begin if status.is_led => return Answer::Failed("the group has a majority".into()),
        Step::Begin => group.begin_again_with(node).await,
        // Without a majority, the change could be neither completed nor undone.
        Step::Leave if !has_majority_without(&status, node) => {
            return Answer::Failed("the group has no majority without this node".into());
        }
        Step::Leave => group.remove_member(node).await,
        Step::Return => group.add_voter(node).await,
        Step::Look | Step::Report => return Answer::Failed("that changes nothing".into()),
    };
    match changed {
        Ok(()) => Answer::Done,
        Err(ChangeError::NotLeader { leader }) => Answer::NotLeader(leader),
        Err(other) => Answer::Failed(other.to_string()),
    }
}
