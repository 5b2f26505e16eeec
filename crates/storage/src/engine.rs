//! The storage interface that every engine implements.
//!
//! An engine holds one [`Log`], shared by all Raft groups of the node, and one state store ([`StateStore`]) per group. Only
//! the log is synced on every commit. A state store has no write-ahead log: after a crash, the Raft log is replayed
//! from the last flush.

pub use crate::batch::Keyspace;

use crate::batch::Batch;
use crate::multi_get;
use model::GroupId;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::io;
use std::ops::{Bound, ControlFlow, Range};
use std::sync::Arc;

/// The storage of one node.
pub trait Engine: Send + Sync + 'static {
    /// Returns the log that all groups of this node share.
    fn log(&self) -> Arc<dyn Log>;

    /// Opens or creates the state store of one group. The position in `keyspaces` is the [`Keyspace`] number.
    fn state_store(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>>;
}

/// One write to the shared log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogWrite {
    /// Appends entries with consecutive indices.
    Append {
        group: GroupId,
        /// Index and encoded entry.
        entries: Vec<(u64, Vec<u8>)>,
    },
    /// Removes every entry after index `after`, or all entries if it is `None`.
    TruncateAfter {
        group: GroupId,
        /// The last index to keep.
        after: Option<u64>,
    },
    /// Removes every entry up to and including `upto`.
    PurgeUpTo {
        group: GroupId,
        /// The last index to remove.
        upto: u64,
    },
    /// Sets a small named value of a group: its vote, committed position or purge position.
    Meta { group: GroupId, key: &'static str, value: Vec<u8> },
}

/// Callback with the result of a submission: durable, or failed permanently.
///
/// Runs on the thread that writes the log, so it must return at once and never block.
pub type SubmitCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The log shared by all groups of a node: one writer, one sync per batch, callbacks in order.
pub trait Log: Send + Sync + 'static {
    /// Queues writes. They become durable in the order of submission across all groups. `on_done` is called in the same
    /// order, after the sync that covers the writes. With `sync: false` the writes may wait for the next sync, and
    /// `on_done` may be called as soon as they are written.
    fn submit(&self, writes: Vec<LogWrite>, sync: bool, on_done: SubmitCallback);

    /// Returns entries with `from <= index < to`, up to `bytes_max` bytes, but at least one if there is one. Queued
    /// writes are not visible.
    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>>;

    /// Returns the first and last index in the group's log, or `None` if it is empty.
    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>>;

    /// Reads a small named value.
    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>>;

    /// Returns counters since the log was opened, for metrics and benchmarks.
    fn counters(&self) -> LogCounters;
}

/// Counters of the log since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCounters {
    /// Batches synced to disk.
    pub syncs: u64,
    /// Entries appended.
    pub entries: u64,
    /// Bytes appended.
    pub bytes: u64,
}

/// A callback that receives the key and the value of each row.
pub type RowVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A value that was computed from a range of rows.
pub type ProjectionValue = Arc<dyn Any + Send + Sync>;

/// The result of looking up the start of a range in the projection cache.
#[derive(Default)]
pub struct CacheLookup {
    /// The end of the cached value's range. On a miss, the caller should end the range that it computes there.
    pub end: Option<Vec<u8>>,
    pub value: Option<ProjectionValue>,
}

/// Caches projections (values computed from a range of rows) until a row in the range is written. Equal names must mean
/// the same computation.
pub trait ProjectionCache {
    fn get(&self, name: &[u8], range: Range<&[u8]>) -> CacheLookup;

    /// Offers a value that was computed from this snapshot, with its size in bytes.
    fn insert(&self, name: &[u8], range: Range<&[u8]>, value: (ProjectionValue, usize));
}

/// The state store of one group.
pub trait StateStore: Send + Sync + 'static {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Returns the values of keys, in their order. May stop once the values have reached `bytes_max` bytes.
    fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        multi_get::read_sequential(keys, bytes_max, &|key| self.get(keyspace, key))
    }

    /// Returns keys and values in key order (descending if `reverse`), at most `limit` of them.
    fn scan(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.scan_bounded(keyspace, from, to, reverse, limit, usize::MAX)
    }

    /// Like [`StateStore::scan`], but stops after the row with which the values reach `bytes_max` bytes.
    fn scan_bounded(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>>;

    /// Calls `visitor` with the rows in `from..to`, in key order, until it breaks. For scans of whole tables: an engine
    /// need not copy the rows, and keeps them out of its caches.
    fn visit(&self, keyspace: Keyspace, from: &[u8], to: &[u8], visitor: &mut RowVisitor<'_>) -> io::Result<()> {
        visit_by_scan(self, keyspace, (from, to), visitor)
    }

    /// Returns the cache of a [`StateStore::snapshot`], if the engine has one for the keyspace.
    fn projection_cache(&self, _: Keyspace) -> Option<&dyn ProjectionCache> {
        None
    }

    /// Applies a batch atomically. It is visible at once and durable after [`StateStore::flush`].
    fn write(&self, batch: Batch) -> io::Result<()>;

    /// Makes all previous writes durable.
    fn flush(&self) -> io::Result<()>;

    /// Returns a frozen, durable copy of the current state. Tables are hard-linked, not copied.
    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>>;

    /// Returns a read-only view of the current state for long reads, such as a backup. Later writes do not change it.
    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>>;

    /// Like [`StateStore::frozen_view`], for short reads such as one request. It is as cheap to create as a read, but while
    /// it is open the engine must keep every row that is replaced.
    fn snapshot(&self) -> io::Result<Arc<dyn StateStore>> {
        self.frozen_view()
    }

    /// Starts to replace the whole content with a checkpoint from another node. One without files empties the store.
    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>>;

    /// Returns the approximate number of bytes used, for status and metrics.
    fn size_bytes(&self) -> u64;

    /// Returns the size of the keys and values in `from..to`. An engine may estimate it for large ranges.
    fn range_bytes(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<u64> {
        measure_by_scan(self, keyspace, (from, to), u64::MAX)
    }
}

/// The size of the values that are read at once to measure or visit a range, in bytes.
const SCAN_PAGE_BYTES: usize = 256 << 10;
const SCAN_PAGE_ROWS: usize = 4_096;

/// Visits a range by scanning it page by page.
pub(crate) fn visit_by_scan<S: StateStore + ?Sized>(
    store: &S,
    keyspace: Keyspace,
    (from, to): (&[u8], &[u8]),
    visitor: &mut RowVisitor<'_>,
) -> io::Result<()> {
    let mut last = None::<Vec<u8>>;
    loop {
        let start = last.as_deref().map_or(Bound::Included(from), Bound::Excluded);
        let mut rows =
            store.scan_bounded(keyspace, start, Bound::Excluded(to), false, SCAN_PAGE_ROWS, SCAN_PAGE_BYTES)?;
        if rows.is_empty() || rows.iter().any(|(key, value)| visitor(key, value).is_break()) {
            return Ok(());
        }
        last = rows.pop().map(|(key, _)| key);
    }
}

/// Measures a range by reading it, and stops once it has counted `bytes_max`.
pub(crate) fn measure_by_scan<S: StateStore + ?Sized>(
    store: &S,
    keyspace: Keyspace,
    (from, to): (&[u8], &[u8]),
    bytes_max: u64,
) -> io::Result<u64> {
    let mut size_bytes = 0;
    let mut last = None::<Vec<u8>>;
    while size_bytes < bytes_max {
        let start = last.as_deref().map_or(Bound::Included(from), Bound::Excluded);
        let mut rows =
            store.scan_bounded(keyspace, start, Bound::Excluded(to), false, SCAN_PAGE_ROWS, SCAN_PAGE_BYTES)?;
        size_bytes += rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        let Some((key, _)) = rows.pop() else { break };
        last = Some(key);
    }
    Ok(size_bytes)
}

/// Maximum number of files in a checkpoint.
pub const CHECKPOINT_FILES_MAX: usize = 1 << 16;

/// One file of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMeta {
    /// The file name inside the checkpoint, without a path.
    pub name: String,
    pub size_bytes: u64,
    /// BLAKE3 digest of the content.
    pub digest: [u8; 32],
}

/// A frozen copy of a state store; its files are removed from disk on drop.
pub trait Checkpoint: Send + Sync + 'static {
    fn files(&self) -> io::Result<Vec<FileMeta>>;
    /// Returns at most `length` bytes of one file, starting at `offset`.
    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>>;
}

/// Receives the files of a checkpoint, and then replaces the state store's content with them.
pub trait CheckpointInstaller: Send {
    /// Resumes after an interruption: drops the received files that are incomplete, or not among `files`.
    fn retain(&mut self, files: &[FileMeta]) -> io::Result<()>;

    /// Reuses an identical local or already received file, if there is one. Returns `true` if the peer need not send
    /// it.
    fn try_reuse(&mut self, file: &FileMeta) -> io::Result<bool>;
    /// Appends bytes to a received file, and creates it on the first call.
    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Checks every file against `files`, makes them durable and switches the state store to them. On any error the
    /// store keeps its old content.
    fn finish(self: Box<Self>, files: &[FileMeta]) -> io::Result<()>;
}
