//! The served reads of one group that are not in the audit log yet, and the back pressure when too many wait.

use super::journal::Journal;
use super::queue::{ReadQueue, ServedRead};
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
type ReaderKey = (Option<SessionId>, TenantId, TableId);

/// The reads that this node has served in one group, until the audit log has them.
pub struct PendingReads {
    /// The readers that have a `table.open` entry in the audit log, with its monotonic time.
    open_tables: Mutex<BTreeMap<ReaderKey, Duration>>,
    pub(super) unwritten: Mutex<UnwrittenReads>,
    pub(super) arrived: Notify,
    /// The number of this process's entries in the audit log.
    written_count: watch::Sender<u64>,
}

pub(super) struct UnwrittenReads {
    pub(super) queue: ReadQueue,
    /// The monotonic time at which the queue became non-empty, or its last batch was committed.
    waiting_since: Duration,
    /// The Raft log index of the last batch that was committed.
    pub(super) committed_index: Option<u64>,
}

impl UnwrittenReads {
    /// Returns the number of this process's unwritten entries.
    pub(super) fn len(&self) -> u64 {
        self.queue.count() - self.queue.written_count()
    }
}

impl PendingReads {
    /// Continues with the reads that an earlier process left in the journal.
    pub fn new(entropy: &dyn Entropy, journal: Box<dyn Journal>) -> io::Result<Self> {
        let unwritten = UnwrittenReads {
            queue: ReadQueue::new(entropy.random_u64(), journal)?,
            waiting_since: Duration::ZERO,
            committed_index: None,
        };
        Ok(Self {
            open_tables: Mutex::default(),
            unwritten: Mutex::new(unwritten),
            arrived: Notify::new(),
            written_count: watch::Sender::new(0),
        })
    }

    pub(crate) fn is_open(&self, reader: &ReaderKey, now: Duration) -> bool {
        self.open_tables.lock().get(reader).is_some_and(|opened_at| now < *opened_at + OPEN_TTL)
    }

    pub(crate) fn mark_open(&self, reader: ReaderKey, now: Duration) {
        let mut open_tables = self.open_tables.lock();
        if open_tables.len() >= OPEN_MAX {
            open_tables.clear();
        }
        open_tables.insert(reader, now);
    }

    /// Adds a read, or gives it back if the journal cannot be written.
    pub(super) fn add(&self, read: ServedRead, now: Duration) -> Option<ServedRead> {
        let mut unwritten = self.unwritten.lock();
        if unwritten.len() == 0 {
            unwritten.waiting_since = now;
            self.arrived.notify_one();
        }
        unwritten.queue.add(read)
    }

    /// Whether so many entries are unwritten, or for so long, that further reads must wait.
    pub(super) fn is_behind(&self, now: Duration) -> bool {
        let unwritten = self.unwritten.lock();
        let is_old = unwritten.len() > 0 && now > unwritten.waiting_since + UNWRITTEN_AGE_MAX;
        is_old || unwritten.len() >= UNWRITTEN_MAX
    }

    /// Whether the audit log lacks entries of an earlier process, or some of the first `count` entries of this one.
    pub(super) fn has_unwritten(&self, count: u64) -> bool {
        let queue = &self.unwritten.lock().queue;
        queue.has_recovered_entries() || queue.written_count() < count
    }

    /// Removes the first `count` entries, which were committed at the Raft log index `index`.
    pub(super) fn mark_written(&self, count: usize, index: u64, now: Duration) {
        let mut unwritten = self.unwritten.lock();
        unwritten.queue.remove_written(count);
        unwritten.waiting_since = now;
        unwritten.committed_index = Some(index);
        let written_count = unwritten.queue.written_count();
        drop(unwritten);
        self.written_count.send_replace(written_count);
    }

    /// Waits until the audit log has all reads that were served before the call.
    pub async fn wait_flushed(&self) {
        let count = self.unwritten.lock().queue.count();
        // Cannot fail: `self` owns the sender.
        let _ = self.written_count.subscribe().wait_for(|written_count| *written_count >= count).await;
    }
}
