//! Compares the replicas of each data group, row by row: regularly, and at an operator's request.
//!
//! The leader appends a mark to the log, and all members hash the same slice of their state at that entry
//! ([`machine::checksum`]).
//!
//! Invariant: a replica is stopped only if it differs from a majority of the voters. Without such a majority nobody
//! knows which replica is right, so the difference is only reported in the status.

use super::Overview;
use crate::types::{ReplicaComparison, Stuck};
use futures::future::join_all;
use machine::checksum::{Checksum, SliceCursor};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use machine::log::entry::Effects;
use model::{GroupId, NodeId};
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::rollback_check::Divergence;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

/// The pause between two slices of the regular comparison.
const SLICE_PAUSE: Duration = Duration::from_secs(10);
/// The pause before a group is compared from its beginning.
const PASS_PAUSE: Duration = Duration::from_secs(60);
/// The time after which a comparison at an operator's request starts no further slice.
const REQUESTED_MAX: Duration = Duration::from_secs(2);
/// The time for which the status reports a difference. The regular comparison finds it again sooner.
const REPORTED_FOR: Duration = Duration::from_secs(300);
/// The time for which a slice that matched on all members counts as a recent comparison.
const CONFIRMED_FOR: Duration = Duration::from_secs(120);
/// A member that the leader has not heard from for longer is skipped.
const HEARD_WITHIN_MS: u64 = 3_000;

/// Asks a replica for the checksum of a slice of its state at a mark.
#[derive(Serialize, Deserialize)]
struct ReadChecksum {
    group: GroupId,
    mark: u64,
    from: SliceCursor,
}

impl Call for ReadChecksum {
    const NAME: &'static str = "replicas.checksum";
    const TIMEOUT: Duration = Duration::from_secs(4);
    type Response = Checksum;
}

/// Tells a node that the replicas of a group differ.
#[derive(Serialize, Deserialize)]
struct Differ {
    group: GroupId,
    why: String,
    /// The nodes that differ from a majority of the voters.
    outvoted: Vec<NodeId>,
}

impl Call for Differ {
    const NAME: &'static str = "replicas.differ";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = ();
}

/// Asks the leader of a group to compare its replicas now.
#[derive(Serialize, Deserialize)]
struct Compare(GroupId);

impl Call for Compare {
    const NAME: &'static str = "replicas.compare";
    const TIMEOUT: Duration = Duration::from_secs(8);
    type Response = Outcome;
}

/// Asks the leader of a group whether it has compared its replicas lately. If not, it compares the first slice.
#[derive(Serialize, Deserialize)]
struct Confirm(GroupId);

impl Call for Confirm {
    const NAME: &'static str = "replicas.confirm";
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Response = Outcome;
}

/// The result of comparing one or more slices.
#[derive(Default, Serialize, Deserialize)]
struct Outcome {
    difference: Option<String>,
    /// The members that gave no checksum.
    silent: BTreeSet<NodeId>,
    /// The slice to compare next, unless the last one was equal.
    next: Option<SliceCursor>,
}

pub(crate) fn register(calls: &mut CallRegistry, overview: &Arc<Overview>) {
    calls.register(&overview.node, |node, _: Peer, ReadChecksum { group, mark, from }| async move {
        let data = node.data_groups.get(&group)?;
        replica::wait::wait_for_index(data, mark).await.ok()?;
        let machine = Arc::clone(&data.machine);
        let hashed = replica::wait::run_blocking(move || machine.checksum(mark, from)).await.ok()?;
        hashed.inspect_err(|error| tracing::error!(group = group.name(), %error, "cannot hash the replica")).ok()?
    });
    calls.register(overview, |overview, _: Peer, Differ { group, why, outvoted }| async move {
        overview.differences.lock().insert(group, (why, Instant::now()));
        if outvoted.contains(&overview.node.local.id) {
            overview.node.rollback_check.mark_diverged(Divergence::Replica(group.name()));
        }
        Some(())
    });
    calls.register(overview, |overview, _: Peer, Confirm(group)| async move {
        if overview.confirmed.lock().get(&group).is_some_and(|at| at.elapsed() < CONFIRMED_FOR) {
            return Some(Outcome::default());
        }
        overview.compare_and_note(group, SliceCursor::default()).await
    });
    calls.register(&overview.node, |node, _: Peer, Compare(group)| async move {
        let began = Instant::now();
        let mut all = compare_slice(&node, group, SliceCursor::default()).await?;
        while let Some(from) = all.next.clone().filter(|_| all.difference.is_none() && began.elapsed() < REQUESTED_MAX)
        {
            let slice = compare_slice(&node, group, from).await?;
            all = Outcome { silent: &all.silent | &slice.silent, ..slice };
        }
        Some(all)
    });
}

/// Compares the replicas of a group while this node leads it. Runs until the node stops.
pub(crate) async fn run(overview: Arc<Overview>, group: GroupId) {
    let node = &*overview.node;
    let data = &overview.node.data_groups[&group];
    let mut from = SliceCursor::default();
    let mut due = Instant::now() + PASS_PAUSE;
    let mut is_recorded = false;
    loop {
        let applied = data.group.applied_index().unwrap_or(0);
        tokio::time::sleep(node.world.until_next_tick(SLICE_PAUSE)).await;
        // Drop old marks, because nobody requests one that was replayed after a restart, or whose leader has died.
        data.machine.release_marks(applied);
        if data.group.has_lost_entries() && !is_recorded {
            is_recorded = record_refill(node, group).await;
        }
        if Instant::now() < due {
            continue;
        }
        match overview.compare_and_note(group, from.clone()).await {
            Some(Outcome { next: Some(next), .. }) => from = next,
            Some(_) => (from, due) = (SliceCursor::default(), Instant::now() + PASS_PAUSE),
            None => {}
        }
    }
}

/// Writes to the audit log that this node had lost acknowledged entries. Returns whether that has succeeded.
async fn record_refill(node: &Node, group: GroupId) -> bool {
    let draft = AuditDraft {
        resource: Some(format!("nodes/{}", node.local.name)),
        values: Some((Some("\"was rolled back\"".into()), Some(format!("\"gets group {} again\"", group.name())))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    };
    tracing::warn!(group = group.name(), "this node's disk was rolled back: the leader sends the lost entries again");
    node.propose_control(&ControlCommand::Audit(draft)).await.is_ok()
}

/// Compares one slice, and announces a difference. Returns `None` unless this node leads the group.
async fn compare_slice(node: &Node, group: GroupId, from: SliceCursor) -> Option<Outcome> {
    let raft = &node.data_groups.get(&group).filter(|data| data.group.is_leader())?.group;
    let status = raft.status();
    let mut silent = &status.voters | &status.learners;
    if silent.len() == 1 {
        return Some(Outcome::default());
    }
    let mark = raft.propose(Effects::checksum_mark().encode().into()).await.ok()?.index;
    let request = ReadChecksum { group, mark, from };
    let is_live =
        |id: &NodeId| *id == status.node || status.ack_age_ms.get(id).is_some_and(|ms| *ms <= HEARD_WITHIN_MS);
    let asked: Vec<NodeId> = silent.iter().copied().filter(is_live).collect();
    let responses = join_all(asked.iter().map(|to| node.call(*to, &request))).await;
    // Group the nodes by checksum.
    let mut sides: Vec<(Checksum, Vec<NodeId>)> = Vec::new();
    for (id, checksum) in asked.into_iter().zip(responses).filter_map(|(id, response)| Some((id, response.ok()?))) {
        silent.remove(&id);
        match sides.iter_mut().find(|(known, _)| *known == checksum) {
            Some((_, nodes)) => nodes.push(id),
            None => sides.push((checksum, vec![id])),
        }
    }
    if sides.len() <= 1 {
        return Some(Outcome { difference: None, silent, next: sides.pop()?.0.next });
    }
    let why = announce(node, &status, sides.into_iter().map(|(_, nodes)| nodes).collect()).await;
    Some(Outcome { difference: Some(why), silent, next: Some(request.from) })
}

/// Tells all nodes of the region which replicas differ, and returns that as a text.
async fn announce(node: &Node, status: &consensus::GroupStatus, sides: Vec<Vec<NodeId>>) -> String {
    let is_majority =
        |side: &&Vec<NodeId>| 2 * side.iter().filter(|id| status.voters.contains(id)).count() > status.voters.len();
    let has_majority = sides.iter().any(|side| is_majority(&side));
    let outvoted = sides.iter().filter(|side| has_majority && !is_majority(side)).flatten().copied().collect();
    let described: Vec<String> = sides.iter().map(|side| names(node, side)).collect();
    let why = format!("the replicas differ: {}", described.join(" against "));
    tracing::error!(group = status.group.name(), "{why}");
    let differ = Differ { group: status.group, why, outvoted };
    let others = node.topology().nodes_in(node.region.id).into_iter().filter(|id| *id != node.local.id);
    join_all(others.map(|to| node.call(to, &differ))).await;
    // Last, because this node may have to stop.
    let _ = node.call(node.local.id, &differ).await;
    differ.why
}

fn names<'a>(node: &Node, ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(|id| node.node_name(*id)).collect::<Vec<_>>().join(", ")
}

impl Overview {
    async fn compare_and_note(&self, group: GroupId, from: SliceCursor) -> Option<Outcome> {
        let outcome = compare_slice(&self.node, group, from).await?;
        if outcome.difference.is_none() && outcome.silent.is_empty() {
            self.confirmed.lock().insert(group, Instant::now());
        }
        Some(outcome)
    }

    /// Returns whether the replicas on these nodes were compared in the last minutes, and compares them if not.
    pub(crate) async fn are_replicas_compared(&self, running: &BTreeSet<NodeId>) -> bool {
        let node = &*self.node;
        let outcomes = join_all(node.data_groups.keys().map(|group| ask_leader(node, *group, Confirm(*group)))).await;
        outcomes.iter().all(|outcome| outcome.as_ref().is_some_and(|outcome| outcome.silent.is_disjoint(running)))
    }

    /// Has the leaders of this region compare their replicas, for a few seconds at most.
    pub(crate) async fn compare_replicas(&self) -> ReplicaComparison {
        let node = &*self.node;
        let mut all = ReplicaComparison::default();
        let outcomes = join_all(node.data_groups.keys().map(|group| ask_leader(node, *group, Compare(*group)))).await;
        for (group, outcome) in node.data_groups.keys().zip(outcomes) {
            let about = |text: &str| format!("group {}: {text}", group.name());
            let Some(Outcome { difference, silent, next }) = outcome else {
                all.unchecked.push(about("no leader has compared its replicas"));
                continue;
            };
            if !silent.is_empty() {
                all.unchecked.push(about(&format!("no checksum from {}", names(node, &silent))));
            }
            match difference {
                Some(why) => all.different.push(about(&why)),
                None if next.is_some() => all.unchecked.push(about("the rest is left to the regular comparison")),
                None => {}
            }
        }
        all
    }

    /// Reports the groups whose replicas have differed in the last minutes.
    pub(crate) fn stuck_replicas(&self) -> Vec<Stuck> {
        let differences = self.differences.lock();
        let recent = differences.iter().filter(|(_, (_, at))| at.elapsed() < REPORTED_FOR);
        let stuck = recent.map(|(group, (why, at))| Stuck {
            what: format!("group {}", group.name()),
            why: format!("{why} ({} s ago): see 'Snapshots and clones' in the manual", at.elapsed().as_secs()),
            since_ms: None,
        });
        stuck.collect()
    }
}

async fn ask_leader(node: &Node, group: GroupId, request: impl Call<Response = Outcome>) -> Option<Outcome> {
    let leader = match node.read_held(group, |data| data.group.leader()) {
        Some(known) => known?,
        None => node.locator.find(group).await?.node,
    };
    node.call(leader, &request).await.ok()
}
