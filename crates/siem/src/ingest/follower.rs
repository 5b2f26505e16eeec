//! Follows the audit logs of the groups that this node does not hold, for one reader of [`streams`].
//!
//! Each such log has one long poll in flight, so a slow or lost holder delays no other stream. For a node that holds
//! every group, the follower does nothing.
//!
//! Invariant: until a holder responds, its log counts as pending, and its watermark does not advance.

use super::streams::{self, TURN, Turn};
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
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time without a response after which a log counts as lagging.
const OVERDUE: Duration = Duration::from_secs(5);

pub(crate) struct Follower {
    node: Arc<Node>,
    tails: Mutex<BTreeMap<GroupId, Tail>>,
    arrived: Arc<Notify>,
}

/// The state of a log of another node.
pub(crate) struct Followed {
    /// The next batch with the position at which it should start, given what is purged; `None` while it is pending.
    pub batch: Option<(u64, Turn)>,
    /// The time up to which all entries were returned, in Unix milliseconds.
    pub read_ms: u64,
    /// The time since the last response, once that is longer than usual.
    pub overdue_ms: Option<u64>,
}

/// The poll of one log.
struct Tail {
    from: u64,
    began: Instant,
    read_ms: u64,
    task: JoinHandle<()>,
    response: Arc<Mutex<Option<Response>>>,
}

struct Response {
    polled: PollResponse,
    holder: Option<NodeId>,
    /// A time by this node's clock that is not after the read.
    at_ms: u64,
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Follower {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, tails: Mutex::default(), arrived: Arc::default() }
    }

    /// Takes the entries from a position on that have arrived. Returns `None` if this node has the stream itself.
    pub fn take(&self, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> Option<Followed> {
        let group = streams::group_of(stream)?;
        let last = self.tails.lock().remove(&group);
        if self.node.holds(group) {
            return None;
        }
        let tail = match last {
            Some(tail) if tail.from == from => tail,
            Some(_) => self.start(group, from, None, RETRY_PAUSE),
            None => self.start(group, from, None, Duration::ZERO),
        };
        let response = tail.response.lock().take();
        let Some(Response { polled, holder, at_ms }) = response else {
            let read_ms = tail.read_ms;
            let waited = tail.began.elapsed();
            self.tails.lock().insert(group, tail);
            return Some(Followed { batch: None, read_ms, overdue_ms: (waited > OVERDUE).then_some(millis(waited)) });
        };
        let turn = streams::of_leaves(&self.node, addresses, stream, polled.leaves);
        let read_ms = if turn.is_full { turn.newest_ms().unwrap_or(0) } else { at_ms };
        let mut next = self.start(group, turn.last.map_or(from, |last| last + 1), holder, Duration::ZERO);
        next.read_ms = read_ms;
        self.tails.lock().insert(group, next);
        Some(Followed { batch: Some((from.max(polled.first_index), turn)), read_ms, overdue_ms: None })
    }

    /// Returns the next batch of any stream, for readers that need only their position. It is empty if the stream is
    /// pending or cannot be read.
    pub fn turn(&self, addresses: Option<&CountryLookup>, stream: &str, from: u64) -> Turn {
        match self.take(addresses, stream, from) {
            Some(followed) => followed.batch.map(|(_, turn)| turn).unwrap_or_default(),
            None => streams::turn(&self.node, addresses, stream, from),
        }
    }

    /// Ends all polls. A reader that stops taking batches must call it, or it is woken again and again.
    pub fn clear(&self) {
        self.tails.lock().clear();
    }

    /// Waits until a group of this node has applied something, or a response can be taken.
    pub async fn changed(&self) {
        if self.is_unused() {
            return self.node.wait_for_change().await;
        }
        tokio::select! {
            biased;
            () = self.response(false) => {}
            () = self.node.wait_for_change() => {}
        }
    }

    /// Lets new events gather for a time, or until a full batch can be taken.
    pub async fn gather(&self, time: Duration) {
        if self.is_unused() {
            return sleep(time).await;
        }
        let _ = timeout(time, self.response(true)).await;
    }

    fn is_unused(&self) -> bool {
        self.tails.lock().is_empty()
    }

    async fn response(&self, must_be_full: bool) {
        while !self.has_response(must_be_full) {
            self.arrived.notified().await;
        }
    }

    fn has_response(&self, must_be_full: bool) -> bool {
        let is_wanted = |response: &Response| !must_be_full || response.polled.leaves.may_have_more;
        self.tails.lock().values().any(|tail| tail.response.lock().as_ref().is_some_and(is_wanted))
    }

    fn start(&self, group: GroupId, from: u64, holder: Option<NodeId>, pause: Duration) -> Tail {
        let response = Arc::new(Mutex::new(None));
        let node = Arc::clone(&self.node);
        let arrived = Arc::clone(&self.arrived);
        let slot = Arc::clone(&response);
        let task = tokio::spawn(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let found = poll(&node, group, from, holder).await;
            *slot.lock() = Some(found);
            arrived.notify_one();
        });
        Tail { from, began: Instant::now(), read_ms: 0, task, response }
    }
}

/// Asks for the entries from a position on until a holder responds.
async fn poll(node: &Node, group: GroupId, from: u64, mut holder: Option<NodeId>) -> Response {
    loop {
        let asked = Instant::now();
        let asked_ms = node.world.clock.wall_ms();
        let Ok(polled) = node.poll_log(group, (from, TURN), &mut holder).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        // The holder does not wait if the entries from the position on are all purged.
        if polled.leaves.rows.is_empty() {
            sleep_until(asked + POLL_TIMEOUT).await;
        }
        return Response { at_ms: asked_ms + polled.waited_ms, polled, holder };
    }
}

const fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}
