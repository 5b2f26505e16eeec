//! Compares the replicas of each data group, row by row: regularly, and at an operator's request.
//!
//! The leader appends a mark to the log, and all members hash the same slice of their state at that entry
//! ([`machine::checksum`]).
//!
//! Invariant: a replica is stopped only if it differs from a majority of the voters. Without such a majority nobody
//! knows which replica is right, so the difference is only reported in the status.

use super::ClusterOverview;
use crate::types::{ReplicaComparison, StuckItem};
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
const SLICE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before a group is compared from its beginning.
const PASS_INTERVAL: Duration = Duration::from_secs(60);
/// The time after which a comparison at an operator's request starts no further slice.
const ON_DEMAND_DURATION_MAX: Duration = Duration::from_secs(2);
/// The time for which the status reports a difference. The regular comparison finds it again sooner.
const DIFFERENCE_TTL: Duration = Duration::from_secs(300);
/// The time for which a slice that matched on all members counts as a recent comparison.
const MATCH_TTL: Duration = Duration::from_secs(120);
/// A member that the leader has not heard from for longer is skipped.
const SILENCE_MS_MAX: u64 = 3_000;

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
struct ReportDifference {
    group: GroupId,
    reason: String,
    /// The nodes that differ from a majority of the voters.
    outvoted: Vec<NodeId>,
}

impl Call for ReportDifference {
    const NAME: &'static str = "replicas.differ";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = ();
}

/// Asks the leader of a group to compare its replicas now.
#[derive(Serialize, Deserialize)]
struct CompareReplicas(GroupId);

impl Call for CompareReplicas {
    const NAME: &'static str = "replicas.compare";
    const TIMEOUT: Duration = Duration::from_secs(8);
    type Response = ComparisonOutcome;
}

/// Asks the leader of a group whether it has compared its replicas lately. If not, it compares the first slice.
#[derive(Serialize, Deserialize)]
struct ConfirmReplicas(GroupId);

impl Call for ConfirmReplicas {
    const NAME: &'static str = "replicas.confirm";
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Response = ComparisonOutcome;
}

/// The result of comparing one or more slices.
#[derive(Default, Serialize, Deserialize)]
struct ComparisonOutcome {
    difference: Option<String>,
    /// The members that gave no checksum.
    unresponsive: BTreeSet<NodeId>,
    /// The slice to compare next. `None` if the final slice was compared without a difference.
    next: Option<SliceCursor>,
}

pub(crate) fn register(calls: &mut CallRegistry, overview: &Arc<ClusterOverview>) {
    calls.register(&overview.node, |node, _: Peer, ReadChecksum { group, mark, from }| async move {
        let data_group = node.data_groups.get(&group)?;
        replica::wait::wait_for_index(data_group, mark).await.ok()?;
        let machine = Arc::clone(&data_group.machine);
        let checksum = replica::wait::run_blocking(move || machine.checksum(mark, from)).await.ok()?;
        checksum.inspect_err(|error| tracing::error!(group = group.name(), %error, "cannot hash the replica")).ok()?
    });
    calls.register(overview, |overview, _: Peer, ReportDifference { group, reason, outvoted }| async move {
        overview.replica_differences.lock().insert(group, (reason, Instant::now()));
        if outvoted.contains(&overview.node.local.id) {
            overview.node.rollback_check.mark_diverged(Divergence::Replica(group.name()));
        }
        Some(())
    });
    calls.register(overview, |overview, _: Peer, ConfirmReplicas(group)| async move {
        if overview.replicas_matched_at.lock().get(&group).is_some_and(|recorded_at| recorded_at.elapsed() < MATCH_TTL)
        {
            return Some(ComparisonOutcome::default());
        }
        overview.compare_and_record(group, SliceCursor::default()).await
    });
    calls.register(&overview.node, |node, _: Peer, CompareReplicas(group)| async move {
        let started = Instant::now();
        let mut outcome = compare_slice(&node, group, SliceCursor::default()).await?;
        while let Some(from) =
            outcome.next.clone().filter(|_| outcome.difference.is_none() && started.elapsed() < ON_DEMAND_DURATION_MAX)
        {
            let slice = compare_slice(&node, group, from).await?;
            outcome = ComparisonOutcome { unresponsive: &outcome.unresponsive | &slice.unresponsive, ..slice };
        }
        Some(outcome)
    });
}

/// Compares the replicas of a group while this node leads it. Runs until the node stops.
pub(crate) async fn run(overview: Arc<ClusterOverview>, group: GroupId) {
    let node = &*overview.node;
    let data_group = &overview.node.data_groups[&group];
    let mut from = SliceCursor::default();
    let mut next_pass = Instant::now() + PASS_INTERVAL;
    let mut is_rollback_audited = false;
    loop {
        let applied = data_group.group.applied_index().unwrap_or(0);
        tokio::time::sleep(node.world.until_next_tick(SLICE_INTERVAL)).await;
        // Release old marks. Nobody will request the checksum of a mark that was replayed after a restart, or whose
        // leader has died.
        data_group.machine.release_marks(applied);
        if data_group.group.has_lost_entries() && !is_rollback_audited {
            is_rollback_audited = audit_rollback(node, group).await;
        }
        if Instant::now() < next_pass {
            continue;
        }
        match overview.compare_and_record(group, from.clone()).await {
            Some(ComparisonOutcome { next: Some(next), .. }) => from = next,
            Some(_) => (from, next_pass) = (SliceCursor::default(), Instant::now() + PASS_INTERVAL),
            None => {}
        }
    }
}

/// Writes to the audit log that this node had lost acknowledged entries. Returns whether that has succeeded.
async fn audit_rollback(node: &Node, group: GroupId) -> bool {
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
async fn compare_slice(node: &Node, group: GroupId, from: SliceCursor) -> Option<ComparisonOutcome> {
    let raft = &node.data_groups.get(&group).filter(|data_group| data_group.group.is_leader())?.group;
    let status = raft.status();
    let mut unresponsive = &status.voters | &status.learners;
    if unresponsive.len() == 1 {
        return Some(ComparisonOutcome::default());
    }
    let mark = raft.propose(Effects::checksum_mark().encode().into()).await.ok()?.index;
    let request = ReadChecksum { group, mark, from };
    let is_live = |id: &NodeId| *id == status.node || status.ack_age_ms.get(id).is_some_and(|ms| *ms <= SILENCE_MS_MAX);
    let targets: Vec<NodeId> = unresponsive.iter().copied().filter(is_live).collect();
    let responses = join_all(targets.iter().map(|to| node.call(*to, &request))).await;
    // Group the nodes by checksum.
    let mut sides: Vec<(Checksum, Vec<NodeId>)> = Vec::new();
    for (id, checksum) in targets.into_iter().zip(responses).filter_map(|(id, response)| Some((id, response.ok()?))) {
        unresponsive.remove(&id);
        match sides.iter_mut().find(|(existing, _)| *existing == checksum) {
            Some((_, nodes)) => nodes.push(id),
            None => sides.push((checksum, vec![id])),
        }
    }
    if sides.len() <= 1 {
        return Some(ComparisonOutcome { difference: None, unresponsive, next: sides.pop()?.0.next });
    }
    let reason = announce_difference(node, &status, sides.into_iter().map(|(_, nodes)| nodes).collect()).await;
    Some(ComparisonOutcome { difference: Some(reason), unresponsive, next: Some(request.from) })
}

/// Tells all nodes of the region which replicas differ, and returns that as a text.
async fn announce_difference(node: &Node, status: &consensus::GroupStatus, sides: Vec<Vec<NodeId>>) -> String {
    let is_majority =
        |side: &&Vec<NodeId>| 2 * side.iter().filter(|id| status.voters.contains(id)).count() > status.voters.len();
    let has_majority = sides.iter().any(|side| is_majority(&side));
    let outvoted = sides.iter().filter(|side| has_majority && !is_majority(side)).flatten().copied().collect();
    let described: Vec<String> = sides.iter().map(|side| join_node_names(node, side)).collect();
    let reason = format!("the replicas differ: {}", described.join(" against "));
    tracing::error!(group = status.group.name(), "{reason}");
    let request = ReportDifference { group: status.group, reason, outvoted };
    let others = node.topology().nodes_in(node.region.id).into_iter().filter(|id| *id != node.local.id);
    join_all(others.map(|to| node.call(to, &request))).await;
    // This node is told last, because the report may make it stop.
    let _ = node.call(node.local.id, &request).await;
    request.reason
}

fn join_node_names<'a>(node: &Node, ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(|id| node.node_name(*id)).collect::<Vec<_>>().join(", ")
}

impl ClusterOverview {
    async fn compare_and_record(&self, group: GroupId, from: SliceCursor) -> Option<ComparisonOutcome> {
        let outcome = compare_slice(&self.node, group, from).await?;
        if outcome.difference.is_none() && outcome.unresponsive.is_empty() {
            self.replicas_matched_at.lock().insert(group, Instant::now());
        }
        Some(outcome)
    }

    /// Returns whether the replicas on these nodes were compared in the last minutes, and compares them if not.
    pub(crate) async fn confirm_replicas(&self, running: &BTreeSet<NodeId>) -> bool {
        let node = &*self.node;
        let outcomes =
            join_all(node.data_groups.keys().map(|group| call_leader(node, *group, ConfirmReplicas(*group)))).await;
        outcomes.iter().all(|outcome| outcome.as_ref().is_some_and(|outcome| outcome.unresponsive.is_disjoint(running)))
    }

    /// Has the leaders of this region compare their replicas, for a few seconds at most.
    pub(crate) async fn compare_replicas(&self) -> ReplicaComparison {
        let node = &*self.node;
        let mut comparison = ReplicaComparison::default();
        let outcomes =
            join_all(node.data_groups.keys().map(|group| call_leader(node, *group, CompareReplicas(*group)))).await;
        for (group, outcome) in node.data_groups.keys().zip(outcomes) {
            let with_group = |text: &str| format!("group {}: {text}", group.name());
            let Some(ComparisonOutcome { difference, unresponsive, next }) = outcome else {
                comparison.unchecked.push(with_group("no leader has compared its replicas"));
                continue;
            };
            if !unresponsive.is_empty() {
                comparison
                    .unchecked
                    .push(with_group(&format!("no checksum from {}", join_node_names(node, &unresponsive))));
            }
            match difference {
                Some(reason) => comparison.different.push(with_group(&reason)),
                None if next.is_some() => {
                    comparison.unchecked.push(with_group("the rest is left to the regular comparison"))
                }
                None => {}
            }
        }
        comparison
    }

    /// Reports the groups whose replicas have differed in the last minutes.
    pub(crate) fn stuck_replicas(&self) -> Vec<StuckItem> {
        let differences = self.replica_differences.lock();
        let recent = differences.iter().filter(|(_, (_, recorded_at))| recorded_at.elapsed() < DIFFERENCE_TTL);
        let stuck = recent.map(|(group, (reason, recorded_at))| StuckItem {
            what: format!("group {}", group.name()),
            why: format!(
                "{reason} ({} s ago): see 'Snapshots and clones' in the manual",
                recorded_at.elapsed().as_secs()
            ),
            since_ms: None,
        });
        stuck.collect()
    }
}

async fn call_leader(
    node: &Node,
    group: GroupId,
    request: impl Call<Response = ComparisonOutcome>,
) -> Option<ComparisonOutcome> {
    let leader = match node.read_held(group, |data_group| data_group.group.leader()) {
        Some(leader) => leader?,
        None => node.locator.find(group).await?.node,
    };
    node.call(leader, &request).await.ok()
}
