//! Reads the audit log of a data group: from this node's replica, or else from a node that holds the group.
//!
//! A log that cannot be reached is an error, and never looks empty. All replicas have the same entries, but lag
//! differently, so each read says how many entries the replica must have. A local read does not yield.

use super::reads::wait_group_written;
use super::scan::{AuditRowKind, LogScan, ScanPage};
use crate::call::{Call, CallRegistry};
use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, internal_problem};
use crate::wait::{wait_caught_up_within, wait_until};
use api::problem::{Problem, UnavailableReason};
use consensus::RaftGroup;
use machine::state::log_writer::first_audit_entry;
use model::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use transport::Peer;

/// The time for which a holder waits for a new entry before it responds without one.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a holder waits for entries that another replica already has, or for the entries that audit its
/// own reads.
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a replica waits for everything that its group has committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The bounds and root hash of a log at one point in time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LogHead {
    /// The index of the first entry that is not purged.
    pub first_index: u64,
    pub size: u64,
    pub root: [u8; 32],
}

/// The entries that a [`LogHead`] must cover. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// The entries that the replica has applied. A node that responds for another first writes the entries of the reads
    /// that it has served.
    Applied,
    /// All entries that the group has committed by now.
    Committed,
}

/// The new entries that a poll has found.
#[derive(Serialize, Deserialize)]
pub struct PollResponse {
    /// The index of the first entry that is not purged.
    pub first_index: u64,
    pub leaves: ScanPage,
    /// The time between the request's arrival and the read.
    pub waited_ms: u64,
}

/// The log of a data group, with its head at the time when it was opened.
pub struct GroupLog {
    pub head: LogHead,
    node: Arc<Node>,
    group: GroupId,
    /// How often this node's replica had been deleted when the head was read from it; `None` if the head came from
    /// another node. A different number later means that the head no longer describes the local replica.
    deletions: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct HeadRequest(GroupId, Freshness);

impl Call for HeadRequest {
    const NAME: &'static str = "audit.head";
    type Response = LogHead;
}

#[derive(Serialize, Deserialize)]
struct ScanRequest {
    group: GroupId,
    scan: LogScan,
    size_min: u64,
}

impl Call for ScanRequest {
    const NAME: &'static str = "audit.rows";
    type Response = ScanPage;
}

#[derive(Serialize, Deserialize)]
struct PollRequest {
    group: GroupId,
    from: u64,
    limit: usize,
}

impl Call for PollRequest {
    const NAME: &'static str = "audit.poll";
    const TIMEOUT: Duration = Duration::from_secs(4);
    type Response = PollResponse;
}

pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, serve_head);
    calls.register(node, serve_scan);
    calls.register(node, serve_poll);
}

/// Returns the error for a log of which no replica can be read.
pub fn unreachable_error(group: GroupId) -> io::Error {
    let message = format!("cannot reach any node that has the audit log of group {}", group.get());
    io::Error::new(io::ErrorKind::HostUnreachable, message)
}

/// Returns whether a failed read says nothing about the log, and may be repeated.
pub fn is_unreachable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::HostUnreachable
}

/// Converts a failed read to the error of the API.
pub fn read_problem(error: io::Error) -> Problem {
    if is_unreachable(&error) {
        return Problem::unavailable(UnavailableReason::NoQuorum, format!("{error}: retry"), RETRY_AFTER);
    }
    internal_problem("the audit log cannot be read", &error)
}

/// Waits until this node has applied all that a group has committed by now. Returns `false` if that takes too long.
pub async fn wait_committed(group: &RaftGroup) -> bool {
    wait_caught_up_within(group, COMMIT_TIMEOUT).await
}

impl GroupLog {
    pub async fn open(node: &Arc<Node>, group: GroupId, freshness: Freshness) -> io::Result<Self> {
        if freshness == Freshness::Committed
            && let Some(data_group) = node.held_group(group)
            && !wait_committed(&data_group.group).await
        {
            return Err(unreachable_error(group));
        }
        let (head, deletions) = match node
            .read_held(group, |data_group| (local_head(data_group), Some(data_group.group.deletion_count())))
        {
            Some(local) => local,
            None => (node.request_head(group, freshness).await?, None),
        };
        Ok(Self { head, node: Arc::clone(node), group, deletions })
    }

    /// Returns whether the head was read from this node's replica.
    pub const fn is_local(&self) -> bool {
        self.deletions.is_some()
    }

    /// Reads from the replica that the head came from, or else from one with at least `size_min` entries.
    pub async fn scan(&self, scan: LogScan, size_min: u64) -> io::Result<ScanPage> {
        let local = self.node.read_held(self.group, |data_group| {
            (self.deletions == Some(data_group.group.deletion_count()))
                .then(|| scan.read(&*data_group.machine.read_store()))
        });
        if let Some(result) = local.flatten() {
            return result;
        }
        // Boxed, because most reads are local.
        Box::pin(self.node.scan_log(self.group, scan, size_min)).await
    }
}

impl Node {
    /// Reads this node's replica of a data group. Returns `None` if it has none, or deleted it meanwhile.
    pub fn read_held<T>(&self, group: GroupId, read: impl FnOnce(&DataGroup) -> T) -> Option<T> {
        let data_group = self.data_groups.get(&group)?;
        let deletions = data_group.group.deletion_count();
        let result = self.holds(group).then(|| read(data_group))?;
        (self.holds(group) && data_group.group.deletion_count() == deletions).then_some(result)
    }

    /// Reads rows of a data group's log from any replica with at least `size_min` entries.
    pub async fn scan_log(&self, group: GroupId, scan: LogScan, size_min: u64) -> io::Result<ScanPage> {
        if let Some(result) = self.scan_held(group, &scan, size_min) {
            return result;
        }
        let request = ScanRequest { group, scan, size_min };
        // The second attempt looks for a holder again.
        for _ in 0..2 {
            if let Ok(result) = self.call_other_holder(group, &request).await {
                return Ok(result);
            }
        }
        Err(unreachable_error(group))
    }

    /// Waits at most [`POLL_TIMEOUT`] on another node for entries from a position on. `holder` is the node that has
    /// responded last: it is asked again, so that following an idle log needs no search.
    pub async fn poll_log(
        &self,
        group: GroupId,
        (from, limit): (u64, usize),
        holder: &mut Option<NodeId>,
    ) -> io::Result<PollResponse> {
        let target = match holder.take() {
            Some(last_holder) => last_holder,
            None => self.locator.find(group).await.ok_or_else(|| unreachable_error(group))?.node,
        };
        let response =
            self.call(target, &PollRequest { group, from, limit }).await.map_err(|_| unreachable_error(group))?;
        *holder = Some(target);
        Ok(response)
    }

    /// Asks another node for the head of a log.
    pub(super) async fn request_head(&self, group: GroupId, freshness: Freshness) -> io::Result<LogHead> {
        let request = HeadRequest(group, freshness);
        // The second attempt looks for a holder again.
        for _ in 0..2 {
            if let Ok(head) = self.call_other_holder(group, &request).await {
                return Ok(head);
            }
        }
        Err(unreachable_error(group))
    }

    fn held_group(&self, group: GroupId) -> Option<&DataGroup> {
        self.data_groups.get(&group).filter(|_| self.holds(group))
    }

    fn scan_held(&self, group: GroupId, scan: &LogScan, size_min: u64) -> Option<io::Result<ScanPage>> {
        let result = self.read_held(group, |data_group| {
            (data_group.machine.audit_head().0 >= size_min).then(|| scan.read(&*data_group.machine.read_store()))
        });
        result.flatten()
    }
}

fn local_head(data_group: &DataGroup) -> LogHead {
    let (size, root) = data_group.machine.audit_head();
    LogHead { first_index: first_audit_entry(&*data_group.machine.read_store()).unwrap_or(0), size, root }
}

fn ok_or_log<T>(result: io::Result<T>) -> Option<T> {
    result.inspect_err(|error| tracing::error!(%error, "the audit log cannot be read")).ok()
}

async fn serve_head(node: Arc<Node>, _: Peer, HeadRequest(group, freshness): HeadRequest) -> Option<LogHead> {
    let data_group = node.held_group(group)?;
    let _ = timeout(LAG_TIMEOUT, wait_group_written(&node, data_group)).await;
    if freshness == Freshness::Committed && !wait_committed(&data_group.group).await {
        return None;
    }
    node.read_held(group, local_head)
}

async fn serve_scan(node: Arc<Node>, _: Peer, ScanRequest { group, scan, size_min }: ScanRequest) -> Option<ScanPage> {
    let data_group = node.held_group(group)?;
    wait_until(&data_group.machine, LAG_TIMEOUT, || data_group.machine.audit_head().0 >= size_min).await;
    ok_or_log(node.scan_held(group, &scan, size_min)?)
}

async fn serve_poll(node: Arc<Node>, _: Peer, PollRequest { group, from, limit }: PollRequest) -> Option<PollResponse> {
    let data_group = node.held_group(group)?;
    let arrived_at = Instant::now();
    wait_until(&data_group.machine, POLL_TIMEOUT, || data_group.machine.audit_head().0 > from).await;
    // The silence of a replica that is cut off, or behind the reader, says nothing about the log.
    if !data_group.group.has_live_leader()
        || (!data_group.group.is_leader() && data_group.machine.audit_head().0 < from)
    {
        return None;
    }
    let waited_ms = arrived_at.elapsed().as_millis() as u64;
    let response = node.read_held(group, |data_group| -> io::Result<PollResponse> {
        let state_store = data_group.machine.read_store();
        let leaves = LogScan::forwards(AuditRowKind::Leaves, from..u64::MAX, limit).read(&*state_store)?;
        // Read last, so that entries which are purged meanwhile do not look like a gap.
        Ok(PollResponse { first_index: first_audit_entry(&*state_store)?, leaves, waited_ms })
    });
    ok_or_log(response?)
}
