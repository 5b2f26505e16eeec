//! The open database of a group, which its store, snapshots, checkpoints and installs share.

use super::error::{DataPart, io_error};
use super::generation::Generation;
use super::options::SharedResources;
use crate::batch::Keyspace;
use parking_lot::{Condvar, Mutex, RwLock};
use rocksdb::{FlushOptions, ReadOptions};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) struct StoreCore {
    pub(super) directory: PathBuf,
    pub(super) part: DataPart,
    pub(super) keyspaces: Vec<&'static str>,
    /// Reads and writes take the read lock; only installing a checkpoint takes the write lock. A snapshot keeps its
    /// generation open without the lock.
    pub(super) generation: RwLock<Arc<Generation>>,
    pub(super) snapshots: SnapshotTracker,
    /// Declared after the database, so that the directory lock is released last.
    pub(super) shared: Arc<SharedResources>,
    /// The number of the next directory; never reused while the process runs.
    pub(super) next_number: AtomicU64,
    /// Whether this is a view of an earlier state, which takes no writes.
    pub(super) is_frozen: bool,
}

impl StoreCore {
    pub(super) fn keyspace_name(&self, keyspace: Keyspace) -> io::Result<&'static str> {
        let name = self.keyspaces.get(usize::from(keyspace.0)).copied();
        name.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "unknown keyspace"))
    }

    /// Returns a directory number that no other checkpoint or install of this state store uses.
    pub(super) fn allocate_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Stops the engine if `result` is an error, because the content of the disk is then unknown.
    pub(super) fn fail_on_error<T>(&self, action: &str, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.shared.fail(format!("{action} {}: {error}", self.part)))
    }

    /// Returns an error if the store takes no writes.
    pub(super) fn check_writable(&self) -> io::Result<()> {
        if self.is_frozen {
            return Err(read_only_error());
        }
        self.shared.check_healthy()
    }

    pub(super) fn flush(&self, generation: &Generation) -> io::Result<()> {
        self.check_writable()?;
        let families: Vec<_> = self.keyspaces.iter().map(|name| generation.family(name)).collect();
        let handles: Vec<_> = families.iter().collect();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.fail_on_error("flushing", generation.db.flush_cfs_opt(&handles, &options).map_err(io_error))
    }
}

/// The parameters of [`StateStore::scan_bounded`].
pub(super) struct RangeScan<'a> {
    pub(super) from: Bound<&'a [u8]>,
    pub(super) to: Bound<&'a [u8]>,
    pub(super) reverse: bool,
    pub(super) limit: usize,
    pub(super) bytes_max: usize,
}

impl RangeScan<'_> {
    pub(super) fn run(
        self,
        generation: &Generation,
        keyspace: &str,
        mut options: ReadOptions,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let Self { from, to, reverse, limit, bytes_max } = self;
        let lower = lower_bound(from);
        let upper = upper_bound(to);
        let mut page = Vec::new();
        if upper.as_ref().is_some_and(|upper| lower >= *upper) {
            return Ok(page);
        }
        options.set_iterate_lower_bound(lower);
        if let Some(upper) = upper {
            options.set_iterate_upper_bound(upper);
        }
        let mut iterator = generation.db.raw_iterator_cf_opt(&generation.family(keyspace), options);
        if reverse {
            iterator.seek_to_last()
        } else {
            iterator.seek_to_first()
        }
        let mut size_bytes = 0;
        while page.len() < limit
            && size_bytes < bytes_max
            && let Some((key, value)) = iterator.item()
        {
            size_bytes += value.len();
            page.push((key.to_vec(), value.to_vec()));
            if reverse { iterator.prev() } else { iterator.next() }
        }
        iterator.status().map_err(io_error)?;
        Ok(page)
    }
}

/// Returns the error for a write to a frozen view or a snapshot.
pub(super) fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "this view of the state store is read-only")
}

/// Returns the first key inside the range.
fn lower_bound(from: Bound<&[u8]>) -> Vec<u8> {
    match from {
        Bound::Unbounded => Vec::new(),
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => next_key(key),
    }
}

/// Returns the first key after the range, or `None` if it is unbounded.
fn upper_bound(to: Bound<&[u8]>) -> Option<Vec<u8>> {
    match to {
        Bound::Unbounded => None,
        Bound::Included(key) => Some(next_key(key)),
        Bound::Excluded(key) => Some(key.to_vec()),
    }
}

fn next_key(key: &[u8]) -> Vec<u8> {
    let mut next = key.to_vec();
    next.push(0);
    next
}

/// The interval at which a wait for snapshots checks whether it is cancelled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks the open snapshots of a state store.
#[derive(Default)]
pub(super) struct SnapshotTracker {
    pub(super) open: Mutex<OpenSnapshots>,
    pub(super) closed: Condvar,
}

/// Snapshots are numbered in the order in which they are opened.
#[derive(Default)]
pub(super) struct OpenSnapshots {
    pub(super) next_number: u64,
    pub(super) numbers: BTreeSet<u64>,
}

impl SnapshotTracker {
    /// Waits until the snapshots that are open now are closed. Returns `Interrupted` once `should_continue` is false.
    pub(super) fn wait_until_closed(&self, should_continue: &dyn Fn() -> bool) -> io::Result<()> {
        let next = self.open.lock().next_number;
        loop {
            let mut open = self.open.lock();
            if open.numbers.first().is_none_or(|oldest| *oldest >= next) {
                return Ok(());
            }
            self.closed.wait_for(&mut open, POLL_INTERVAL);
            drop(open);
            if !should_continue() {
                return Err(io::ErrorKind::Interrupted.into());
            }
        }
    }
}
