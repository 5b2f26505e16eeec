//! Moves partitions out of the groups that this node leads, if the topology assigns them to another group. It moves one
//! at a time, so that the throttle applies to the node as a whole.
//!
//! A copy survives an election, because a new leader would have to compare all rows first, and might not lead for that
//! long. The former leader continues as a follower, and requests the leadership back to seal the partition.
//!
//! Invariant: the target opens a partition only after the source has sealed it and the last backlog has been imported.

use super::propose::{MoveError, RETRY_INTERVAL, commit, commit_expecting, complete_move, next_change};
use futures::future::select_all;
use machine::data::DataMachine;
use machine::partitions::{ExportRange, ImportedHashes};
use machine::partitions::{MoveAttempt, MoveCommand, MoveOutcome, PartitionExport};
use model::topology::NodeState;
use model::{GroupId, NodeId, PartitionId};
use replica::call::{Call, CallRegistry};
use replica::wait::run_blocking;
use replica::wait::run_throttled;
use replica::{DataGroup, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use transport::Peer;

/// Maximum number of consecutive batches in which the backlog does not shrink. The partition is then sealed anyway.
const STALLED_BATCHES_MAX: usize = 16;
/// The number of times that a follower asks for the leadership. It then leaves the move to the leader.
const LEADERSHIP_REQUESTS_MAX: usize = 40;

/// Asks a node that holds a group whether its voters are those of the layout.
#[derive(Serialize, Deserialize)]
struct IsPlaced(GroupId);

impl Call for IsPlaced {
    const NAME: &'static str = "partitions.is_placed";
    type Response = bool;
}

/// Asks a node that holds the target for the rows that it has of a range.
#[derive(Serialize, Deserialize)]
struct ListImported(MoveAttempt, ExportRange);

impl Call for ListImported {
    const NAME: &'static str = "partitions.imported";
    type Response = ImportedHashes;
}

/// Asks a node whether it sends a partition of a group.
#[derive(Serialize, Deserialize)]
struct IsExporting(GroupId);

impl Call for IsExporting {
    const NAME: &'static str = "partitions.is_exporting";
    type Response = bool;
}

/// Asks a group's leader to transfer the leadership to the sender.
#[derive(Serialize, Deserialize)]
struct RequestLeadership(GroupId);

impl Call for RequestLeadership {
    const NAME: &'static str = "partitions.hand_back";
    type Response = ();
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, IsExporting(group)| async move {
        Some(node.data_groups.get(&group)?.machine.current_export().is_some())
    });
    calls.register(node, |node, peer: Peer, RequestLeadership(group)| async move {
        let data = node
            .data_groups
            .get(&group)
            .filter(|data| data.group.is_leader() && data.machine.current_export().is_none())?;
        data.group.transfer_leader(peer.node).await.ok()
    });
    calls.register(node, |node, _: Peer, ListImported(attempt, range)| async move {
        let data = node.data_groups.get(&attempt.to)?;
        data.group.wait_applied(data.group.read_index().await?).await.ok()?;
        let machine = Arc::clone(&data.machine);
        run_blocking(move || machine.imported_hashes(attempt, &range)).await.ok()?.ok()?
    });
    calls.register(node, |node, _: Peer, IsPlaced(group)| async move {
        node.data_groups.get(&group).filter(|_| node.holds(group)).map(|data| is_placed(&node, data))
    });
}

fn is_placed(node: &Node, data: &DataGroup) -> bool {
    let wanted_voters: BTreeSet<NodeId> =
        node.topology().voters(node.region.id, data.group.id()).iter().copied().collect();
    let members = data.group.members();
    members.is_settled && members.voters == wanted_voters
}

/// Runs until the node stops.
pub(super) async fn run(node: &Node) {
    let mut exclusive_terms = BTreeMap::new();
    loop {
        let changes: Vec<_> = node.data_groups.values().map(|data| Box::pin(next_change(node, data))).collect();
        let mut needs_retry = false;
        for data in node.data_groups.values() {
            for partition in 0..node.partitioning.partitions {
                let Err(error) = try_move(node, data, PartitionId::new(partition), &mut exclusive_terms).await else {
                    continue;
                };
                needs_retry = true;
                match error {
                    MoveError::Deferred(reason) => tracing::debug!(reason, partition, "a partition is moved later"),
                    _ => tracing::warn!(%error, partition, "a partition could not be moved; retrying"),
                }
            }
        }
        if needs_retry {
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else {
            let group_added = std::pin::pin!(node.data_groups.wait_for_more_than(changes.len()));
            futures::future::select(select_all(changes), group_added).await;
        }
    }
}

/// Returns the group to which a partition has to move. The route must have arrived first, so that the home group
/// learns of every former group.
fn destination(node: &Node, data: &DataGroup, partition: PartitionId) -> Option<GroupId> {
    let from = data.group.id();
    let to = node.known_topology.with(|topology| topology.partition_group(partition));
    let is_routed = || {
        let route = node.home_group().machine.full_route(partition);
        (route.group, route.generation) == (from, data.machine.generation(partition))
    };
    (to != from && data.machine.owns(partition) && is_routed()).then_some(to)
}

/// Fails while another node exports a partition of the group. Only a leader starts an export, so a negative result is
/// valid for the rest of the term, and is cached in `exclusive_terms`.
async fn require_no_other_exporter(
    node: &Node,
    data: &DataGroup,
    exclusive_terms: &mut BTreeMap<GroupId, u64>,
) -> Result<(), MoveError> {
    let request = IsExporting(data.group.id());
    let term = data.group.watch_leadership().borrow().term;
    if exclusive_terms.get(&request.0) != Some(&term) {
        for voter in data.group.members().voters {
            if node.call(voter, &request).await.unwrap_or(false) {
                return Err(MoveError::Deferred("a former leader is still copying"));
            }
        }
        exclusive_terms.insert(request.0, term);
    }
    Ok(())
}

/// Makes one attempt to move a partition, if it has to move. If the attempt fails after the partition was sealed,
/// `recover` finishes or aborts the move.
async fn try_move(
    node: &Node,
    data: &DataGroup,
    partition: PartitionId,
    exclusive_terms: &mut BTreeMap<GroupId, u64>,
) -> Result<(), MoveError> {
    let current_destination = || data.group.is_leader().then(|| destination(node, data, partition)).flatten();
    let Some(to) = current_destination() else { return Ok(()) };
    require_no_other_exporter(node, data, exclusive_terms).await?;
    // Rows that moved now would be copied again with the replicas. A single voter does not wait: if its region has
    // started over, the other nodes may rejoin only once the partitions are in place.
    let should_wait = !data.machine.vector(partition).is_empty() && data.group.members().voters.len() > 1;
    if should_wait && !(is_placed(node, data) && node.call_holder(to, &IsPlaced(to)).await.unwrap_or(false)) {
        return Err(MoveError::Deferred("replicas move first"));
    }
    if node.confirmed_now_ms().await.is_none() {
        return Err(MoveError::Deferred("the control group has not confirmed the topology"));
    }
    let epoch = node.topology().epoch;
    let generation = data.machine.generation(partition);
    // The topology or the leader may have changed during the waits above.
    if current_destination() != Some(to) {
        return Ok(());
    }
    let start = MoveCommand::Resume { partition, from: data.group.id(), generation, epoch };
    match commit(node, to, start).await? {
        MoveOutcome::Started(attempt) => {
            PartitionMover { node, data, attempt, target_audit_size: AtomicU64::new(0) }.run(attempt.number > 1).await
        }
        MoveOutcome::Refused => Err(MoveError::Deferred("the target has not ended its last move of the partition")),
        other => Err(MoveError::UnexpectedOutcome(other)),
    }
}

/// Tracks the size of the backlog. The mover delays the seal for as long as the backlog shrinks.
struct BacklogTracker {
    smallest_bytes: usize,
    stalled_batches: usize,
}

impl BacklogTracker {
    fn new() -> Self {
        Self { smallest_bytes: usize::MAX, stalled_batches: 0 }
    }

    fn should_continue(&mut self, backlog_bytes: usize) -> bool {
        if backlog_bytes < self.smallest_bytes {
            *self = Self { smallest_bytes: backlog_bytes, stalled_batches: 0 };
        }
        self.stalled_batches += 1;
        self.stalled_batches <= STALLED_BATCHES_MAX
    }
}

/// Carries out one attempt. However it ends, dropping it ends the export, and `recover` then decides a sealed
/// partition.
struct PartitionMover<'a> {
    node: &'a Node,
    data: &'a DataGroup,
    attempt: MoveAttempt,
    /// The size of the target's audit log, as it last reported.
    target_audit_size: AtomicU64,
}

impl Drop for PartitionMover<'_> {
    fn drop(&mut self) {
        self.data.machine.end_export(self.attempt);
    }
}

impl PartitionMover<'_> {
    async fn run(self, is_resumed: bool) -> Result<(), MoveError> {
        let node = self.node;
        let machine = &self.data.machine;
        let attempt = self.attempt;
        let mut export = self.read_state(move |machine| machine.start_export(attempt)).await?;
        if is_resumed {
            export.resume();
        }
        // A small partition fits into the first batch, and never pauses.
        export = self.send_batch(export).await?.0;
        if !export.is_scanned() {
            tracing::info!(partition = attempt.partition.get(), attempt = attempt.number, "copying a partition");
        }
        while !export.is_scanned() {
            self.ensure_still_wanted()?;
            // Catching up costs no more than the writes that caused it, and with pauses it might never end.
            (export, _) = match machine.backlog_bytes(&export)? {
                Some(_) => self.send_batch(export).await?,
                None => run_throttled(|| self.activity_counter(), self.send_batch(export)).await?,
            };
        }
        for request_count in 0.. {
            // Only a leader delays writes, so a follower's backlog can be of any size, and must not wait for the seal.
            let was_leader = self.data.group.is_leader();
            let mut tracker = BacklogTracker::new();
            while machine.backlog_bytes(&export)?.is_some_and(|size_bytes| tracker.should_continue(size_bytes)) {
                self.ensure_still_wanted()?;
                export = self.send_batch(export).await?.0;
            }
            self.ensure_still_wanted()?;
            match self.data.group.leader() {
                _ if was_leader && self.data.group.is_leader() => break,
                _ if request_count == LEADERSHIP_REQUESTS_MAX => {
                    return Err(MoveError::Deferred("another node keeps the leadership"));
                }
                // A transfer to a node that lags would stop the group's writes.
                Some(leader) if self.is_caught_up().await => {
                    _ = node.call(leader, &RequestLeadership(attempt.from)).await
                }
                _ => {}
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        // The partition's clients wait from here until it is routed, so only the last backlog is sent, and unthrottled.
        commit_expecting(node, attempt.from, MoveCommand::Seal(attempt), MoveOutcome::Done).await?;
        let mut has_sent = true;
        while has_sent {
            (export, has_sent) = self.send_batch(export).await?;
        }
        let open = self.read_state(move |machine| machine.close_export(&export)).await?;
        commit_expecting(node, attempt.to, open, MoveOutcome::Opened).await?;
        complete_move(node, attempt).await
    }

    async fn is_caught_up(&self) -> bool {
        let group = &self.data.group;
        let applied = async { group.wait_applied(group.read_index().await?).await.ok() };
        matches!(tokio::time::timeout(RETRY_INTERVAL, applied).await, Ok(Some(_)))
    }

    fn ensure_still_wanted(&self) -> Result<(), MoveError> {
        let node = self.node;
        let data = self.data;
        let may_lead = || {
            let topology = node.topology();
            topology.node_state(node.local.id) == Some(NodeState::Active)
                && topology.voters(node.region.id, data.group.id()).contains(&node.local.id)
        };
        let is_wanted = destination(node, data, self.attempt.partition) == Some(self.attempt.to)
            && (data.group.is_leader() || may_lead());
        if is_wanted { Ok(()) } else { Err(MoveError::Deferred("the leader or the topology has changed")) }
    }

    /// Returns a number that rises while either group serves clients.
    fn activity_counter(&self) -> u64 {
        self.data.machine.audit_head().0 + self.target_audit_size.load(Relaxed)
    }

    /// Sends the next batch, and returns whether there was one.
    async fn send_batch(&self, mut export: PartitionExport) -> Result<(PartitionExport, bool), MoveError> {
        let (chunks, export) = match export.next_range_to_compare() {
            Some(range) => {
                let imported = self.node.call_holder(self.attempt.to, &ListImported(self.attempt, range)).await;
                let imported = imported.map_err(|_| MoveError::Deferred("the target has not listed its rows"))?;
                self.read_state(move |machine| Ok((machine.next_differing_chunks(&mut export, imported)?, export)))
                    .await?
            }
            None => self.read_state(move |machine| Ok((machine.next_chunks(&mut export)?, export))).await?,
        };
        let has_sent = !chunks.is_empty();
        for chunk in chunks {
            match commit(self.node, self.attempt.to, chunk).await? {
                MoveOutcome::Imported(audit_size) => self.target_audit_size.store(audit_size, Relaxed),
                other => return Err(MoveError::UnexpectedOutcome(other)),
            }
        }
        Ok((export, has_sent))
    }

    async fn read_state<T, F>(&self, read: F) -> Result<T, MoveError>
    where
        T: Send + 'static,
        F: FnOnce(&DataMachine) -> io::Result<T> + Send + 'static,
    {
        let machine = Arc::clone(&self.data.machine);
        Ok(run_blocking(move || read(&machine)).await.map_err(|problem| io::Error::other(problem.to_string()))??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_batches(backlogs: impl Iterator<Item = usize>) -> usize {
        let mut tracker = BacklogTracker::new();
        backlogs.take_while(|size_bytes| tracker.should_continue(*size_bytes)).count()
    }

    #[test]
    fn partition_move_keeps_catching_up_only_while_backlog_shrinks() {
        assert_eq!(count_batches((0..1000).map(|sent| 1000 - sent + sent / 10 * 8)), 1000, "writes come in bursts");
        assert_eq!(count_batches(1..1000), STALLED_BATCHES_MAX);
        assert_eq!(count_batches((0..1000).map(|sent| 5 + sent % 2)), STALLED_BATCHES_MAX);
    }
}
