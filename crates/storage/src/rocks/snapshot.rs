//! A point-in-time view of a state store, for the reads of one request.
//!
//! The snapshots between two writes are equal, and share the row cache.

use super::core::{Core, Scan, read_only};
use super::error::io_error;
use super::generation::{Generation, table_bytes};
use super::options::{CACHED, POSITIONS};
use super::range_cache::Version;
use super::row_cache::RowCache;
use crate::batch::{Batch, Keyspace};
use crate::engine::{Cached, Checkpoint, Computed, Install, Projections, StateStore, Visitor};
use rocksdb::{Range, ReadOptions, Snapshot};
use std::io;
use std::ops::{self, Bound};
use std::sync::Arc;

/// A scan bypasses the block cache if its compressed size exceeds the cache's size divided by this.
const CACHE_PARTS: u64 = 8;

self_cell::self_cell!(
    /// A snapshot with its database, which stays open even if a checkpoint replaces it.
    struct OwnedSnapshot {
        owner: Arc<Generation>,
        #[covariant]
        dependent: Snapshot,
    }
);

/// Registers a snapshot as open until it is dropped, so that a full compaction can wait for it.
struct Reader {
    space: Arc<Core>,
    number: u64,
}

impl Reader {
    fn of(space: Arc<Core>) -> Self {
        let mut open = space.readers.open.lock();
        let number = open.next_number;
        open.next_number += 1;
        open.numbers.insert(number);
        drop(open);
        Self { space, number }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.space.readers.open.lock().numbers.remove(&self.number);
        self.space.readers.closed.notify_all();
    }
}

#[derive(Clone)]
pub(super) struct RocksSnapshot {
    inner: Arc<SnapshotInner>,
    /// The snapshot's version in each row cache.
    versions: [u64; CACHED.len()],
}

struct SnapshotInner {
    // Field order matters: RocksDB's snapshot is released before it stops counting as open.
    snapshot: OwnedSnapshot,
    guard: Reader,
}

impl RocksSnapshot {
    pub(super) fn of(space: Arc<Core>) -> Self {
        let guard = Reader::of(space);
        let generation = Arc::clone(&guard.space.generation.read());
        let versions = generation.rows.each_ref().map(RowCache::version);
        let snapshot = OwnedSnapshot::new(generation, |generation| generation.db.snapshot());
        Self { inner: Arc::new(SnapshotInner { snapshot, guard }), versions }
    }

    fn generation(&self) -> &Generation {
        self.inner.snapshot.borrow_owner()
    }

    fn store(&self) -> &Core {
        &self.inner.guard.space
    }

    fn cache(&self, name: &str) -> Option<(&RowCache, u64)> {
        let at = CACHED.iter().position(|one| one.0 == name)?;
        Some((&self.generation().rows[at], self.versions[at]))
    }

    fn get_uncached(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let (generation, name, options) = self.read_context(keyspace)?;
        let found = generation.db.get_pinned_cf_opt(&generation.family(name), key, &options).map_err(io_error)?;
        Ok(found.map(|value| value.to_vec()))
    }

    /// Returns the database, the name of a keyspace in it, and the options with which it is read.
    fn read_context(&self, keyspace: Keyspace) -> io::Result<(&Generation, &'static str, ReadOptions)> {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.inner.snapshot.borrow_dependent());
        Ok((self.generation(), self.store().name_of(keyspace)?, options))
    }
}

impl Projections for RocksSnapshot {
    fn get(&self, name: &[u8], range: ops::Range<&[u8]>) -> Cached {
        let generation = self.generation();
        generation.ranges.get(Version { owner: generation.owner, writes: self.versions[0] }, name, range)
    }

    fn insert(&self, name: &[u8], range: ops::Range<&[u8]>, value: (Computed, usize)) {
        let generation = self.generation();
        let version = Version { owner: generation.owner, writes: self.versions[0] };
        generation.ranges.insert(version, || generation.rows[0].begun(), name, range, value);
    }
}

impl StateStore for RocksSnapshot {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let generation = self.generation();
        let name = self.store().name_of(keyspace)?;
        let latest =
            |(rows, version): (&RowCache, u64)| rows.while_at(version, || rows.get(key, || generation.get(name, key)));
        self.cache(name).and_then(latest).unwrap_or_else(|| self.get_uncached(keyspace, key))
    }

    fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        crate::many::adaptive(keys, bytes_max, &|key| self.get_uncached(keyspace, key))
    }

    fn scan_within(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (generation, name, options) = self.read_context(keyspace)?;
        let read = || Scan { from, to, reverse, limit, bytes_max }.run(generation, name, options);
        let is_shared = name == POSITIONS && !reverse && limit.min(bytes_max) == usize::MAX;
        match (self.cache(name).filter(|_| is_shared), from, to) {
            (Some((rows, version)), Bound::Included(from), Bound::Included(to)) => {
                rows.range(version, [from.to_vec(), to.to_vec()], read)
            }
            _ => read(),
        }
    }

    fn visit(&self, keyspace: Keyspace, from: &[u8], to: &[u8], each: &mut Visitor<'_>) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let (generation, name, mut options) = self.read_context(keyspace)?;
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let sizes = generation.db.get_approximate_sizes_cf(&generation.family(name), &[Range::new(from, to)]);
        options.fill_cache(sizes.iter().sum::<u64>() < self.store().shared.options.cache_bytes as u64 / CACHE_PARTS);
        let mut rows = generation.db.raw_iterator_cf_opt(&generation.family(name), options);
        rows.seek_to_first();
        while rows.item().is_some_and(|(key, value)| each(key, value).is_continue()) {
            rows.next();
        }
        rows.status().map_err(io_error)
    }

    fn projections(&self, keyspace: Keyspace) -> Option<&dyn Projections> {
        self.store().name_of(keyspace).is_ok_and(|name| name == CACHED[0].0).then_some(self)
    }

    fn write(&self, _: Batch) -> io::Result<()> {
        Err(read_only())
    }

    fn flush(&self) -> io::Result<()> {
        Err(read_only())
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        Err(read_only())
    }

    fn frozen(&self) -> io::Result<Arc<dyn StateStore>> {
        Ok(Arc::new(self.clone()))
    }

    fn install(&self) -> io::Result<Box<dyn Install>> {
        Err(read_only())
    }

    /// A snapshot has no files of its own.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// Estimates from the current tables, and leaves out the rows in memory.
    fn range_bytes(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<u64> {
        Ok(table_bytes(self.generation(), self.store().name_of(keyspace)?, from, to))
    }
}
