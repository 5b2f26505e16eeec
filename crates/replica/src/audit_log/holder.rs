//! Reads the audit log of a data group: from this node's replica, or else from a node that holds the group.
//!
//! A log that cannot be reached is an error, and never looks empty. All replicas have the same entries, but lag
//! differently, so each read says how many entries the replica must have. A local read does not yield.

use super::reads::settle_group;
use super::scan::{Part, Scan, Scanned};
use crate::call::{Call, Calls};
use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, internal};
use crate::wait::{until, wait_caught_up_within};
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
pub const POLL_WAIT: Duration = Duration::from_secs(2);
/// The time for which a holder waits for entries that another replica has, or for those of its own reads.
const LAG_WAIT: Duration = Duration::from_secs(1);
/// The time for which a replica waits for everything that its group has committed.
const COMMIT_WAIT: Duration = Duration::from_secs(3);

/// The bounds and root hash of a log at one point in time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Head {
    /// The index of the first entry that is not purged.
    pub first: u64,
    pub size: u64,
    pub root: [u8; 32],
}

/// The entries that a [`Head`] must cover. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// Those that the replica has applied. Another node first writes the reads that it has served.
    Applied,
    /// All that the group has committed by now.
    Committed,
}

/// The new entries that a poll has found.
#[derive(Serialize, Deserialize)]
pub struct Polled {
    /// The index of the first entry that is not purged.
    pub first: u64,
    pub leaves: Scanned,
    /// The time between the request's arrival and the read.
    pub waited_ms: u64,
}

/// The log of a data group, with its head at the time when it was opened.
pub struct GroupLog {
    pub head: Head,
    node: Arc<Node>,
    group: GroupId,
    /// How often this node's replica had been deleted when the head was read from it; `None` if the head came from
    /// another node. A different number later means that the head no longer describes the local replica.
    deletions: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct ReadHead(GroupId, Freshness);

impl Call for ReadHead {
    const NAME: &'static str = "audit.head";
    type Response = Head;
}

#[derive(Serialize, Deserialize)]
struct ReadRows {
    group: GroupId,
    scan: Scan,
    size_min: u64,
}

impl Call for ReadRows {
    const NAME: &'static str = "audit.rows";
    type Response = Scanned;
}

#[derive(Serialize, Deserialize)]
struct Poll {
    group: GroupId,
    from: u64,
    limit: usize,
}

impl Call for Poll {
    const NAME: &'static str = "audit.poll";
    const TIMEOUT: Duration = Duration::from_secs(4);
    type Response = Polled;
}

pub fn register(calls: &mut Calls, node: &Arc<Node>) {
    calls.on(node, serve_head);
    calls.on(node, serve_rows);
    calls.on(node, serve_poll);
}

/// Returns the error for a log of which no replica can be read.
pub fn unreached(group: GroupId) -> io::Error {
    let text = format!("cannot reach any node that has the audit log of group {}", group.get());
    io::Error::new(io::ErrorKind::HostUnreachable, text)
}

/// Returns whether a failed read says nothing about the log, and may be repeated.
pub fn is_unreached(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::HostUnreachable
}

/// Converts a failed read to the error of the API.
pub fn unreadable(error: io::Error) -> Problem {
    if is_unreached(&error) {
        return Problem::unavailable(UnavailableReason::NoQuorum, format!("{error}: retry"), RETRY_AFTER);
    }
    internal("the audit log cannot be read", &error)
}

/// Waits until this node has applied all that a group has committed by now. Returns `false` if that takes too long.
pub async fn catch_up(group: &RaftGroup) -> bool {
    wait_caught_up_within(group, COMMIT_WAIT).await
}

impl GroupLog {
    pub async fn open(node: &Arc<Node>, group: GroupId, freshness: Freshness) -> io::Result<Self> {
        if freshness == Freshness::Committed
            && let Some(data) = node.held_group(group)
            && !catch_up(&data.group).await
        {
            return Err(unreached(group));
        }
        let (head, deletions) = match node.read_held(group, |data| (head_of(data), Some(data.group.deletion_count()))) {
            Some(here) => here,
            None => (node.ask_head(group, freshness).await?, None),
        };
        Ok(Self { head, node: Arc::clone(node), group, deletions })
    }

    /// Returns whether the head was read from this node's replica.
    pub const fn is_local(&self) -> bool {
        self.deletions.is_some()
    }

    /// Reads from the replica that the head came from, or else from one with at least `size_min` entries.
    pub async fn scan(&self, scan: Scan, size_min: u64) -> io::Result<Scanned> {
        let here = self.node.read_held(self.group, |data| {
            (self.deletions == Some(data.group.deletion_count())).then(|| scan.read(&*data.machine.read_store()))
        });
        if let Some(scanned) = here.flatten() {
            return scanned;
        }
        // Boxed, because most reads are local.
        Box::pin(self.node.scan_log(self.group, scan, size_min)).await
    }
}

impl Node {
    /// Reads this node's replica of a data group. Returns `None` if it has none, or deleted it meanwhile.
    pub fn read_held<T>(&self, group: GroupId, read: impl FnOnce(&DataGroup) -> T) -> Option<T> {
        let data = self.data.get(&group)?;
        let deletions = data.group.deletion_count();
        let result = self.holds(group).then(|| read(data))?;
        (self.holds(group) && data.group.deletion_count() == deletions).then_some(result)
    }

    /// Reads rows of a data group's log from any replica with at least `size_min` entries.
    pub async fn scan_log(&self, group: GroupId, scan: Scan, size_min: u64) -> io::Result<Scanned> {
        if let Some(scanned) = self.scan_held(group, &scan, size_min) {
            return scanned;
        }
        let request = ReadRows { group, scan, size_min };
        // The second attempt looks for a holder again.
        for _ in 0..2 {
            if let Ok(scanned) = self.call_other_holder(group, &request).await {
                return Ok(scanned);
            }
        }
        Err(unreached(group))
    }

    /// Waits at most [`POLL_WAIT`] on another node for entries from a position on. `holder` is the node that has
    /// responded last: it is asked again, so that following an idle log needs no search.
    pub async fn poll_log(
        &self,
        group: GroupId,
        (from, limit): (u64, usize),
        holder: &mut Option<NodeId>,
    ) -> io::Result<Polled> {
        let to = match holder.take() {
            Some(last) => last,
            None => self.locator.find(group).await.ok_or_else(|| unreached(group))?.node,
        };
        let polled = self.call(to, &Poll { group, from, limit }).await.map_err(|_| unreached(group))?;
        *holder = Some(to);
        Ok(polled)
    }

    /// Asks another node for the head of a log.
    pub(super) async fn ask_head(&self, group: GroupId, freshness: Freshness) -> io::Result<Head> {
        let request = ReadHead(group, freshness);
        // The second attempt looks for a holder again.
        for _ in 0..2 {
            if let Ok(head) = self.call_other_holder(group, &request).await {
                return Ok(head);
            }
        }
        Err(unreached(group))
    }

    fn held_group(&self, group: GroupId) -> Option<&DataGroup> {
        self.data.get(&group).filter(|_| self.holds(group))
    }

    fn scan_held(&self, group: GroupId, scan: &Scan, size_min: u64) -> Option<io::Result<Scanned>> {
        let found = self.read_held(group, |data| {
            (data.machine.audit_head().0 >= size_min).then(|| scan.read(&*data.machine.read_store()))
        });
        found.flatten()
    }
}

fn head_of(data: &DataGroup) -> Head {
    let (size, root) = data.machine.audit_head();
    Head { first: first_audit_entry(&*data.machine.read_store()).unwrap_or(0), size, root }
}

fn logged<T>(read: io::Result<T>) -> Option<T> {
    read.inspect_err(|error| tracing::error!(%error, "the audit log cannot be read")).ok()
}

async fn serve_head(node: Arc<Node>, _: Peer, ReadHead(group, freshness): ReadHead) -> Option<Head> {
    let data = node.held_group(group)?;
    let _ = timeout(LAG_WAIT, settle_group(&node, data)).await;
    if freshness == Freshness::Committed && !catch_up(&data.group).await {
        return None;
    }
    node.read_held(group, head_of)
}

async fn serve_rows(node: Arc<Node>, _: Peer, ReadRows { group, scan, size_min }: ReadRows) -> Option<Scanned> {
    let data = node.held_group(group)?;
    until(&data.machine, LAG_WAIT, || data.machine.audit_head().0 >= size_min).await;
    logged(node.scan_held(group, &scan, size_min)?)
}

async fn serve_poll(node: Arc<Node>, _: Peer, Poll { group, from, limit }: Poll) -> Option<Polled> {
    let data = node.held_group(group)?;
    let arrived = Instant::now();
    until(&data.machine, POLL_WAIT, || data.machine.audit_head().0 > from).await;
    // The silence of a replica that is cut off, or behind the reader, says nothing about the log.
    if !data.group.has_live_leader() || (!data.group.is_leader() && data.machine.audit_head().0 < from) {
        return None;
    }
    let waited_ms = arrived.elapsed().as_millis() as u64;
    let polled = node.read_held(group, |data| -> io::Result<Polled> {
        let space = data.machine.read_store();
        let leaves = Scan::forwards(Part::Leaves, from..u64::MAX, limit).read(&*space)?;
        // Read last, so that entries which are purged meanwhile do not look like a gap.
        Ok(Polled { first: first_audit_entry(&*space)?, leaves, waited_ms })
    });
    logged(polled?)
}
