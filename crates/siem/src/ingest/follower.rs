//! Follows the audit logs of the groups that this node does not hold, for one reader of [`streams`].
//!
//! Each such log has one long poll in flight, so a slow or lost holder delays no other stream. For a node that holds
//! every group, the follower does nothing.
//!
//! Invariant: until a holder responds, its log counts as pending, and its watermark does not advance.

use super::streams::{self, BATCH_EVENTS_MAX, StreamBatch};
use model::{GroupId, NodeId};
use parking_lot::Mutex;
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::audit_log::holder::{POLL_TIMEOUT, PollResponse};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The pause after a failed poll, and before entries are fetched again that the reader could not use.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The time without a response after which a log counts as lagging.
const LAG_THRESHOLD: Duration = Duration::from_secs(5);

pub(crate) struct LogFollower {
    node: Arc<Node>,
    polls: Mutex<BTreeMap<GroupId, LogPoll>>,
    arrived: Arc<Notify>,
}

/// The state of a log of another node.
pub(crate) struct RemoteLogState {
    /// The next batch with the position at which it should start, given what is purged; `None` while it is pending.
    pub batch: Option<(u64, StreamBatch)>,
    /// The time up to which all entries were returned, in Unix milliseconds.
    pub watermark_ms: u64,
    /// The time since the last response, once that is longer than usual.
    pub overdue_ms: Option<u64>,
}

/// The poll of one log.
struct LogPoll {
    from: u64,
    started: Instant,
    watermark_ms: u64,
    task: JoinHandle<()>,
    response: Arc<Mutex<Option<HolderResponse>>>,
}

struct HolderResponse {
    polled: PollResponse,
    holder: Option<NodeId>,
    /// A time by this node's clock that is not after the read.
    at_ms: u64,
}

impl Drop for LogPoll {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LogFollower {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, polls: Mutex::default(), arrived: Arc::default() }
    }

    /// Takes the entries from a position on that have arrived. Returns `None` if this node has the stream itself.
    pub fn take_remote(&self, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> Option<RemoteLogState> {
        let group = streams::audit_group(stream)?;
        let last = self.polls.lock().remove(&group);
        if self.node.holds(group) {
            return None;
        }
        let current = match last {
            Some(current) if current.from == from => current,
            Some(_) => self.start_poll(group, from, None, RETRY_DELAY),
            None => self.start_poll(group, from, None, Duration::ZERO),
        };
        let response = current.response.lock().take();
        let Some(HolderResponse { polled, holder, at_ms }) = response else {
            let watermark_ms = current.watermark_ms;
            let waited = current.started.elapsed();
            self.polls.lock().insert(group, current);
            return Some(RemoteLogState {
                batch: None,
                watermark_ms,
                overdue_ms: (waited > LAG_THRESHOLD).then_some(millis(waited)),
            });
        };
        let entries = streams::audit_batch(&self.node, addresses, stream, polled.leaves);
        let watermark_ms = if entries.is_full { entries.newest_ms().unwrap_or(0) } else { at_ms };
        let mut next = self.start_poll(group, entries.last.map_or(from, |last| last + 1), holder, Duration::ZERO);
        next.watermark_ms = watermark_ms;
        self.polls.lock().insert(group, next);
        Some(RemoteLogState { batch: Some((from.max(polled.first_index), entries)), watermark_ms, overdue_ms: None })
    }

    /// Returns the next batch of any stream, for readers that need only their position. It is empty if the stream is
    /// pending or cannot be read.
    pub fn next_batch(&self, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> StreamBatch {
        match self.take_remote(addresses, stream, from) {
            Some(remote) => remote.batch.map(|(_, entries)| entries).unwrap_or_default(),
            None => streams::read_batch_or_empty(&self.node, addresses, stream, from),
        }
    }

    /// Ends all polls. A reader that stops taking batches must call it, or it is woken again and again.
    pub fn clear(&self) {
        self.polls.lock().clear();
    }

    /// Waits until a group of this node has applied something, or a response can be taken.
    pub async fn changed(&self) {
        if self.is_unused() {
            return self.node.wait_for_change().await;
        }
        tokio::select! {
            biased;
            () = self.wait_for_response(false) => {}
            () = self.node.wait_for_change() => {}
        }
    }

    /// Lets new events gather for a time, or until a full batch can be taken.
    pub async fn gather(&self, duration: Duration) {
        if self.is_unused() {
            return sleep(duration).await;
        }
        let _ = timeout(duration, self.wait_for_response(true)).await;
    }

    fn is_unused(&self) -> bool {
        self.polls.lock().is_empty()
    }

    async fn wait_for_response(&self, must_be_full: bool) {
        while !self.has_response(must_be_full) {
            self.arrived.notified().await;
        }
    }

    fn has_response(&self, must_be_full: bool) -> bool {
        let is_ready = |response: &HolderResponse| !must_be_full || response.polled.leaves.may_have_more;
        self.polls.lock().values().any(|current| current.response.lock().as_ref().is_some_and(is_ready))
    }

    fn start_poll(&self, group: GroupId, from: u64, holder: Option<NodeId>, delay: Duration) -> LogPoll {
        let response = Arc::new(Mutex::new(None));
        let node = Arc::clone(&self.node);
        let arrived = Arc::clone(&self.arrived);
        let slot = Arc::clone(&response);
        let task = tokio::spawn(async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let received = poll_until_response(&node, group, from, holder).await;
            *slot.lock() = Some(received);
            arrived.notify_one();
        });
        LogPoll { from, started: Instant::now(), watermark_ms: 0, task, response }
    }
}

/// Asks for the entries from a position on until a holder responds.
async fn poll_until_response(node: &Node, group: GroupId, from: u64, mut holder: Option<NodeId>) -> HolderResponse {
    loop {
        let requested_at = Instant::now();
        let requested_ms = node.world.clock.wall_ms();
        let Ok(polled) = node.poll_log(group, (from, BATCH_EVENTS_MAX), &mut holder).await else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        // The holder does not wait if the entries from the position on are all purged.
        if polled.leaves.rows.is_empty() {
            sleep_until(requested_at + POLL_TIMEOUT).await;
        }
        return HolderResponse { at_ms: requested_ms + polled.waited_ms, polled, holder };
    }
}

const fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
