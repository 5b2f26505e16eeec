//! A point-in-time view of a state store, for the reads of one request.
//!
//! The snapshots between two writes are equal, and share the row cache.

use super::core::{RangeScan, StoreCore, read_only_error};
use super::error::io_error;
use super::generation::{Generation, estimate_range_bytes};
use super::options::{CACHED_KEYSPACES, POSITIONS_KEYSPACE};
use super::range_cache::ReadVersion;
use super::row_cache::RowCache;
use crate::batch::{Batch, Keyspace};
use crate::engine::{
    CacheLookup, Checkpoint, CheckpointInstaller, ProjectionCache, ProjectionValue, RowVisitor, StateStore,
};
use rocksdb::{Range, ReadOptions, Snapshot};
use std::io;
use std::ops::{self, Bound};
use std::sync::Arc;

/// A scan bypasses the block cache if its compressed size exceeds the cache's size divided by this.
const FILL_CACHE_DIVISOR: u64 = 8;

self_cell::self_cell!(
    /// A snapshot with its database, which stays open even if a checkpoint replaces it.
    struct OwnedSnapshot {
        owner: Arc<Generation>,
        #[covariant]
        dependent: Snapshot,
    }
);

/// Registers a snapshot as open until it is dropped, so that a full compaction can wait for it.
struct SnapshotGuard {
    store: Arc<StoreCore>,
    number: u64,
}

impl SnapshotGuard {
    fn new(store: Arc<StoreCore>) -> Self {
        let mut open = store.snapshots.open.lock();
        let number = open.next_number;
        open.next_number += 1;
        open.numbers.insert(number);
        drop(open);
        Self { store, number }
    }
}

impl Drop for SnapshotGuard {
    fn drop(&mut self) {
        self.store.snapshots.open.lock().numbers.remove(&self.number);
        self.store.snapshots.closed.notify_all();
    }
}

#[derive(Clone)]
pub(super) struct RocksSnapshot {
    inner: Arc<SnapshotInner>,
    /// The snapshot's version in each row cache.
    versions: [u64; CACHED_KEYSPACES.len()],
}

struct SnapshotInner {
    // Field order matters: RocksDB's snapshot is released before it stops counting as open.
    snapshot: OwnedSnapshot,
    guard: SnapshotGuard,
}

impl RocksSnapshot {
    pub(super) fn new(store: Arc<StoreCore>) -> Self {
        let guard = SnapshotGuard::new(store);
        let generation = Arc::clone(&guard.store.generation.read());
        let versions = generation.row_caches.each_ref().map(RowCache::version);
        let snapshot = OwnedSnapshot::new(generation, |generation| generation.db.snapshot());
        Self { inner: Arc::new(SnapshotInner { snapshot, guard }), versions }
    }

    fn generation(&self) -> &Generation {
        self.inner.snapshot.borrow_owner()
    }

    fn store(&self) -> &StoreCore {
        &self.inner.guard.store
    }

    fn row_cache(&self, name: &str) -> Option<(&RowCache, u64)> {
        let index = CACHED_KEYSPACES.iter().position(|entry| entry.0 == name)?;
        Some((&self.generation().row_caches[index], self.versions[index]))
    }

    fn get_uncached(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let (generation, name, options) = self.read_context(keyspace)?;
        let pinned = generation.db.get_pinned_cf_opt(&generation.family(name), key, &options).map_err(io_error)?;
        Ok(pinned.map(|value| value.to_vec()))
    }

    /// Returns the database, the name of a keyspace in it, and the options with which it is read.
    fn read_context(&self, keyspace: Keyspace) -> io::Result<(&Generation, &'static str, ReadOptions)> {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.inner.snapshot.borrow_dependent());
        Ok((self.generation(), self.store().keyspace_name(keyspace)?, options))
    }
}

impl ProjectionCache for RocksSnapshot {
    fn get(&self, name: &[u8], range: ops::Range<&[u8]>) -> CacheLookup {
        let generation = self.generation();
        generation.range_cache.get(
            ReadVersion { database_id: generation.database_id, writes: self.versions[0] },
            name,
            range,
        )
    }

    fn insert(&self, name: &[u8], range: ops::Range<&[u8]>, value: (ProjectionValue, usize)) {
        let generation = self.generation();
        let version = ReadVersion { database_id: generation.database_id, writes: self.versions[0] };
        generation.range_cache.insert(version, || generation.row_caches[0].writes_started(), name, range, value);
    }
}

impl StateStore for RocksSnapshot {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let generation = self.generation();
        let name = self.store().keyspace_name(keyspace)?;
        let read_latest = |(row_cache, version): (&RowCache, u64)| {
            row_cache.read_if_current(version, || row_cache.get(key, || generation.get(name, key)))
        };
        self.row_cache(name).and_then(read_latest).unwrap_or_else(|| self.get_uncached(keyspace, key))
    }

    fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        crate::multi_get::read_adaptive(keys, bytes_max, &|key| self.get_uncached(keyspace, key))
    }

    fn scan_bounded(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (generation, name, options) = self.read_context(keyspace)?;
        let read = || RangeScan { from, to, reverse, limit, bytes_max }.run(generation, name, options);
        let is_cacheable = name == POSITIONS_KEYSPACE && !reverse && limit.min(bytes_max) == usize::MAX;
        match (self.row_cache(name).filter(|_| is_cacheable), from, to) {
            (Some((row_cache, version)), Bound::Included(from), Bound::Included(to)) => {
                row_cache.get_range(version, [from.to_vec(), to.to_vec()], read)
            }
            _ => read(),
        }
    }

    fn visit(&self, keyspace: Keyspace, from: &[u8], to: &[u8], visitor: &mut RowVisitor<'_>) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let (generation, name, mut options) = self.read_context(keyspace)?;
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let sizes = generation.db.get_approximate_sizes_cf(&generation.family(name), &[Range::new(from, to)]);
        options.fill_cache(
            sizes.iter().sum::<u64>() < self.store().shared.options.cache_bytes as u64 / FILL_CACHE_DIVISOR,
        );
        let mut iterator = generation.db.raw_iterator_cf_opt(&generation.family(name), options);
        iterator.seek_to_first();
        while iterator.item().is_some_and(|(key, value)| visitor(key, value).is_continue()) {
            iterator.next();
        }
        iterator.status().map_err(io_error)
    }

    fn projection_cache(&self, keyspace: Keyspace) -> Option<&dyn ProjectionCache> {
        self.store().keyspace_name(keyspace).is_ok_and(|name| name == CACHED_KEYSPACES[0].0).then_some(self)
    }

    fn write(&self, _: Batch) -> io::Result<()> {
        Err(read_only_error())
    }

    fn flush(&self) -> io::Result<()> {
        Err(read_only_error())
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        Err(read_only_error())
    }

    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        Ok(Arc::new(self.clone()))
    }

    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        Err(read_only_error())
    }

    /// A snapshot has no files of its own.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// Estimates from the current tables, and leaves out the rows in memory.
    fn range_bytes(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<u64> {
        Ok(estimate_range_bytes(self.generation(), self.store().keyspace_name(keyspace)?, from, to))
    }
}
