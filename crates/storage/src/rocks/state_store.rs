//! The state store of one group: a database without a write-ahead log, because the Raft log is replayed instead.

use super::checkpoint::{RocksCheckpoint, link_tables};
use super::core::{RangeScan, SnapshotTracker, StoreCore};
use super::disk::{self, DirectoryGuard};
use super::error::{DataPart, OpenError, io_error};
use super::generation::{self, Generation, estimate_range_bytes};
use super::install::RocksInstaller;
use super::options::{CACHED_KEYSPACES, SharedResources};
use super::snapshot::RocksSnapshot;
use crate::batch::{Batch, Keyspace, Update};
use crate::engine::{Checkpoint, CheckpointInstaller, StateStore, measure_by_scan};
use parking_lot::{RwLock, RwLockReadGuard};
use rocksdb::{Range, ReadOptions, WriteBatch, WriteOptions};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Maximum number of keyspaces in a state store.
pub const KEYSPACES_MAX: usize = 64;

/// An estimate of how much larger RocksDB's `WriteBatch` is than the encoded [`Batch`], in bytes.
const BATCH_OVERHEAD_BYTES: usize = 1024;

/// A range with fewer bytes than this in tables is measured by a scan, because its other rows may be in memory.
const ESTIMATED_BYTES_MIN: u64 = 256 << 10;
/// The size at which that scan stops, in bytes.
const SCANNED_BYTES_MAX: u64 = 64 << 20;
/// The size of a deleted range that is worth a compaction of its own, in bytes.
const RECLAIMED_BYTES_MIN: u64 = 16 << 20;

/// A handle of an open state store.
#[derive(Clone)]
pub(super) struct RocksStateStore(Arc<StoreCore>);

impl RocksStateStore {
    pub(super) fn open(
        directory: PathBuf,
        name: &str,
        keyspaces: &[&'static str],
        shared: Arc<SharedResources>,
    ) -> Result<Self, OpenError> {
        check_keyspaces(keyspaces)?;
        let part = DataPart::StateStore(name.to_owned());
        disk::create_directory(&directory)?;
        let existing = generation::recover_current(&directory, &part)?;
        let number = existing.unwrap_or(1);
        // A generation is one database directory. The guard removes it on drop unless it is kept, and a new generation
        // is kept only once it is current.
        let guard = DirectoryGuard::new(generation::directory_path(&directory, number));
        if existing.is_some() {
            guard.keep();
        }
        let generation = Generation::open(guard, number, keyspaces, &part, &shared)?;
        if existing.is_none() {
            generation::set_current(&directory, number)?;
            generation.directory.keep();
        }
        Ok(Self(Arc::new(StoreCore {
            directory,
            part,
            keyspaces: keyspaces.to_vec(),
            shared,
            generation: RwLock::new(Arc::new(generation)),
            snapshots: SnapshotTracker::default(),
            next_number: AtomicU64::new(number + 1),
            is_frozen: false,
        })))
    }

    pub(super) fn keyspaces(&self) -> &[&'static str] {
        &self.0.keyspaces
    }

    /// Returns the open database. Installing a checkpoint waits until the guard is dropped.
    pub(super) fn generation(&self) -> RwLockReadGuard<'_, Arc<Generation>> {
        self.0.generation.read()
    }

    pub(super) fn snapshots(&self) -> &SnapshotTracker {
        &self.0.snapshots
    }
}

fn check_keyspaces(keyspaces: &[&'static str]) -> io::Result<()> {
    for (number, name) in keyspaces.iter().enumerate() {
        crate::name::validate(name)?;
        if *name == "default" || keyspaces[..number].contains(name) || number >= KEYSPACES_MAX {
            let message = format!("keyspace {name:?} is reserved, repeated or beyond the limit");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
    }
    Ok(())
}

impl StateStore for RocksStateStore {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let name = self.0.keyspace_name(keyspace)?;
        let generation = self.0.generation.read();
        let read = || generation.get(name, key);
        CACHED_KEYSPACES
            .iter()
            .position(|entry| entry.0 == name)
            .map_or_else(read, |index| generation.row_caches[index].get(key, read))
    }

    fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        let name = self.0.keyspace_name(keyspace)?;
        // Bypasses the row cache, so that a page of records does not evict the rows that are read often.
        crate::multi_get::read_adaptive(keys, bytes_max, &|key| self.0.generation.read().get(name, key))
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
        let scan = RangeScan { from, to, reverse, limit, bytes_max };
        scan.run(&self.0.generation.read(), self.0.keyspace_name(keyspace)?, ReadOptions::default())
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        self.0.check_writable()?;
        for (keyspace, _, _) in batch.writes() {
            self.0.keyspace_name(keyspace)?;
        }
        let generation = self.0.generation.read();
        let families: Vec<_> = self.0.keyspaces.iter().map(|name| generation.family(name)).collect();
        let mut deleted_ranges = Vec::new();
        let mut writes = WriteBatch::with_capacity_bytes(batch.as_bytes().len() + BATCH_OVERHEAD_BYTES);
        for (keyspace, key, update) in batch.writes() {
            let family = &families[usize::from(keyspace.0)];
            match update {
                Update::Put(value) => writes.put_cf(family, key, value),
                Update::Delete => writes.delete_cf(family, key),
                Update::DeleteTo(to) => {
                    writes.delete_range_cf(family, key, to);
                    deleted_ranges.push((usize::from(keyspace.0), key, to));
                }
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let [first, second, third] = CACHED_KEYSPACES.map(|(cached, _)| {
            let cached = self.0.keyspaces.iter().position(|name| *name == cached);
            let updates = batch.writes().filter(move |(keyspace, ..)| Some(usize::from(keyspace.0)) == cached);
            updates.map(|(_, key, update)| (key, update))
        });
        let row_caches = &generation.row_caches;
        let write = || generation.db.write_opt(writes, &options);
        let write_guard = generation.write_lock.lock();
        // Nested, so that every cache has evicted the keys before the database changes.
        let result = row_caches[0].write(first.clone(), || {
            generation.range_cache.evict(generation.database_id, &first);
            row_caches[1].write(second, || row_caches[2].write(third, write))
        });
        drop(write_guard);
        self.0.fail_on_error("writing", result.map_err(io_error))?;
        for (keyspace, from, to) in deleted_ranges {
            let sizes = generation.db.get_approximate_sizes_cf(&families[keyspace], &[Range::new(from, to)]);
            if sizes.iter().sum::<u64>() >= RECLAIMED_BYTES_MIN {
                generation.deleted_ranges.lock().insert((self.0.keyspaces[keyspace], from.to_vec()), to.to_vec());
            }
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        self.0.flush(&self.0.generation.read())
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        let generation = self.0.generation.read();
        // The checkpoint would flush too, but only this call stops the node on an error.
        self.0.flush(&generation)?;
        Ok(Arc::new(RocksCheckpoint::create(self.0.clone(), &generation)?))
    }

    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        let generation = self.0.generation.read();
        self.0.flush(&generation)?;
        let directory = link_tables(&self.0, &generation)?;
        let frozen = Generation::open_frozen(directory, &self.0.keyspaces, &self.0.part, &self.0.shared)?;
        Ok(Arc::new(Self(Arc::new(StoreCore {
            directory: self.0.directory.clone(),
            part: self.0.part.clone(),
            keyspaces: self.0.keyspaces.clone(),
            generation: RwLock::new(Arc::new(frozen)),
            snapshots: SnapshotTracker::default(),
            shared: Arc::clone(&self.0.shared),
            next_number: AtomicU64::new(0),
            is_frozen: true,
        }))))
    }

    fn snapshot(&self) -> io::Result<Arc<dyn StateStore>> {
        Ok(Arc::new(RocksSnapshot::new(Arc::clone(&self.0))))
    }

    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        self.0.check_writable()?;
        Ok(Box::new(RocksInstaller::start(self.0.clone())?))
    }

    fn size_bytes(&self) -> u64 {
        let generation = self.0.generation.read();
        let keyspace_bytes = |name: &&'static str| {
            let family = generation.family(name);
            let size = |property| generation.db.property_int_value_cf(&family, property).ok().flatten().unwrap_or(0);
            size("rocksdb.live-sst-files-size") + size("rocksdb.cur-size-all-mem-tables")
        };
        self.0.keyspaces.iter().map(keyspace_bytes).sum()
    }

    fn range_bytes(&self, keyspace: Keyspace, from: &[u8], to: &[u8]) -> io::Result<u64> {
        let in_tables = estimate_range_bytes(&self.0.generation.read(), self.0.keyspace_name(keyspace)?, from, to);
        if in_tables >= ESTIMATED_BYTES_MIN {
            return Ok(in_tables);
        }
        measure_by_scan(self, keyspace, (from, to), SCANNED_BYTES_MAX)
    }
}

/// Returns the path of a state store's directory in the data directory.
pub fn store_directory(data_directory: &Path, name: &str) -> PathBuf {
    data_directory.join("spaces").join(name)
}
