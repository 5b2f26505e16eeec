//! The served reads of one group that are not in the audit log yet, and the back pressure when too many wait.

use super::journal::Journal;
use super::queue::{Queue, View};
use model::entropy::Entropy;
use model::{SessionId, TableId, TenantId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The maximum number of entries that are not written yet. At the bound, further reads wait.
const UNWRITTEN_MAX: u64 = 8_192;
/// The maximum age of the oldest unwritten entry. Beyond it, further reads wait.
const UNWRITTEN_AGE_MAX: Duration = Duration::from_secs(1);
/// The time for which a `table.open` entry covers further reads of that table by the same session.
const OPEN_TTL: Duration = Duration::from_secs(3_600);
/// The maximum number of cached `table.open` entries. At the bound the cache is cleared, and they are written again.
const OPEN_MAX: usize = 100_000;

/// A session that reads a table.
type Reader = (Option<SessionId>, TenantId, TableId);

/// The reads that this node has served in one group, until the audit log has them.
pub struct PendingReads {
    /// The readers that have a `table.open` entry in the audit log, with its monotonic time.
    open: Mutex<BTreeMap<Reader, Duration>>,
    pub(super) unwritten: Mutex<Unwritten>,
    pub(super) arrived: Notify,
    /// The number of this process's entries in the audit log.
    written: watch::Sender<u64>,
}

pub(super) struct Unwritten {
    pub(super) queue: Queue,
    /// The monotonic time at which the queue became non-empty, or its last batch was committed.
    since: Duration,
    /// The Raft log index of the last batch that was committed.
    pub(super) committed: Option<u64>,
}

impl Unwritten {
    /// Returns the number of this process's unwritten entries.
    pub(super) fn len(&self) -> u64 {
        self.queue.count() - self.queue.written()
    }
}

impl PendingReads {
    /// Continues with the reads that an earlier process left in the journal.
    pub fn new(entropy: &dyn Entropy, journal: Box<dyn Journal>) -> io::Result<Self> {
        let unwritten =
            Unwritten { queue: Queue::new(entropy.random_u64(), journal)?, since: Duration::ZERO, committed: None };
        Ok(Self {
            open: Mutex::default(),
            unwritten: Mutex::new(unwritten),
            arrived: Notify::new(),
            written: watch::Sender::new(0),
        })
    }

    pub(crate) fn is_open(&self, reader: &Reader, now: Duration) -> bool {
        self.open.lock().get(reader).is_some_and(|since| now < *since + OPEN_TTL)
    }

    pub(crate) fn mark_open(&self, reader: Reader, now: Duration) {
        let mut open = self.open.lock();
        if open.len() >= OPEN_MAX {
            open.clear();
        }
        open.insert(reader, now);
    }

    /// Adds a read, or gives it back if the journal cannot be written.
    pub(super) fn add(&self, view: View, now: Duration) -> Option<View> {
        let mut unwritten = self.unwritten.lock();
        if unwritten.len() == 0 {
            unwritten.since = now;
            self.arrived.notify_one();
        }
        unwritten.queue.add(view)
    }

    /// Whether so many entries are unwritten, or for so long, that further reads must wait.
    pub(super) fn is_behind(&self, now: Duration) -> bool {
        let unwritten = self.unwritten.lock();
        let is_old = unwritten.len() > 0 && now > unwritten.since + UNWRITTEN_AGE_MAX;
        is_old || unwritten.len() >= UNWRITTEN_MAX
    }

    /// Whether the audit log lacks entries of an earlier process, or some of the first `count` entries of this one.
    pub(super) fn lacks(&self, count: u64) -> bool {
        let queue = &self.unwritten.lock().queue;
        queue.has_earlier() || queue.written() < count
    }

    /// Removes the first `count` entries, which were committed at the Raft log index `index`.
    pub(super) fn mark_written(&self, count: usize, index: u64, now: Duration) {
        let mut unwritten = self.unwritten.lock();
        unwritten.queue.remove_written(count);
        unwritten.since = now;
        unwritten.committed = Some(index);
        let written = unwritten.queue.written();
        drop(unwritten);
        self.written.send_replace(written);
    }

    /// Waits until the audit log has all reads that were served before the call.
    pub async fn flushed(&self) {
        let count = self.unwritten.lock().queue.count();
        // Cannot fail: `self` owns the sender.
        let _ = self.written.subscribe().wait_for(|written| *written >= count).await;
    }
}
