//! A direct-mapped cache of small rows that were read recently, and of keys that have no row.
//!
//! RocksDB's own row cache does not work with range deletions, and does not remember that a key has no row.
//!
//! A write evicts its keys before it changes the database, and a value is cached only if no write overlapped its read.
//! So the cache never returns an old value after another reader has seen the new one in the database.

use crate::batch::Update;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The largest row that is cached, in bytes of key and value.
const ROW_BYTES_MAX: usize = 2 << 10;

/// Maximum number of ranges that are cached until the next write.
const RANGES_MAX: usize = 256;

pub(super) type CachedRows = Vec<(Vec<u8>, Vec<u8>)>;

/// The cache of one keyspace.
pub(super) struct RowCache {
    slots: Box<[Mutex<Option<Box<CachedRow>>>]>,
    writes_started: AtomicU64,
    writes_finished: AtomicU64,
    /// A version, and small ranges as of that version, by their first and last key.
    ranges: Mutex<(u64, BTreeMap<[Vec<u8>; 2], CachedRows>)>,
}

struct CachedRow {
    key: Vec<u8>,
    value: Option<Vec<u8>>,
}

impl RowCache {
    /// Each key has one slot, and replaces the row that is there.
    pub(super) fn new(slots: usize) -> Self {
        let slots = std::iter::repeat_with(Mutex::default).take(slots).collect();
        Self { slots, writes_started: AtomicU64::new(0), writes_finished: AtomicU64::new(0), ranges: Mutex::default() }
    }

    fn slot(&self, key: &[u8]) -> &Mutex<Option<Box<CachedRow>>> {
        &self.slots[crc32c::crc32c(key) as usize % self.slots.len()]
    }

    /// Returns the value of a key from the cache, or else from `read`.
    pub(super) fn get(
        &self,
        key: &[u8],
        read: impl FnOnce() -> io::Result<Option<Vec<u8>>>,
    ) -> io::Result<Option<Vec<u8>>> {
        let slot = self.slot(key);
        if let Some(row) = slot.lock().as_ref().filter(|row| row.key == key) {
            return Ok(row.value.clone());
        }
        let writes_finished = self.writes_finished.load(SeqCst);
        let value = read()?;
        if key.len() + value.as_ref().map_or(0, Vec::len) <= ROW_BYTES_MAX {
            let mut slot = slot.lock();
            // Equal counters mean that no write overlapped the read. A later write waits for the slot and evicts it.
            if self.writes_started.load(SeqCst) == writes_finished {
                *slot = Some(Box::new(CachedRow { key: key.to_vec(), value: value.clone() }));
            }
        }
        Ok(value)
    }

    /// Returns the version of a snapshot that is taken next. It shares the cache until another write has started.
    pub(super) fn version(&self) -> u64 {
        self.writes_finished.load(SeqCst)
    }

    pub(super) fn writes_started(&self) -> u64 {
        self.writes_started.load(SeqCst)
    }

    /// Runs `read` on the latest state, and returns its result only if that state was at `version` throughout.
    pub(super) fn read_if_current<T>(&self, version: u64, read: impl FnOnce() -> T) -> Option<T> {
        let is_latest = || self.writes_started.load(SeqCst) == version;
        is_latest().then(read).filter(|_| is_latest())
    }

    /// Returns a range of the snapshot with this version from the cache, or else from `read`.
    pub(super) fn get_range(
        &self,
        version: u64,
        bounds: [Vec<u8>; 2],
        read: impl FnOnce() -> io::Result<CachedRows>,
    ) -> io::Result<CachedRows> {
        if self.writes_started.load(SeqCst) != version {
            return read();
        }
        let cached = Some(self.ranges.lock())
            .filter(|ranges| ranges.0 == version)
            .and_then(|ranges| ranges.1.get(&bounds).cloned());
        if let Some(rows) = cached {
            return Ok(rows);
        }
        let rows = read()?;
        let mut ranges = self.ranges.lock();
        if ranges.0 != version || ranges.1.len() >= RANGES_MAX {
            *ranges = (version, BTreeMap::new());
        }
        if rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() <= ROW_BYTES_MAX {
            ranges.1.insert(bounds, rows.clone());
        }
        Ok(rows)
    }

    /// Evicts the keys of `updates`, or everything for a range deletion, then runs `write`, which applies them.
    pub(super) fn write<'a, T>(
        &self,
        updates: impl Iterator<Item = (&'a [u8], Update<'a>)>,
        write: impl FnOnce() -> T,
    ) -> T {
        self.writes_started.fetch_add(1, SeqCst);
        let mut has_range = false;
        for (key, update) in updates {
            has_range |= matches!(update, Update::DeleteTo(_));
            self.slot(key).lock().take_if(|row| row.key == key);
        }
        if has_range {
            self.slots.iter().for_each(|slot| *slot.lock() = None);
        }
        let result = write();
        self.writes_finished.fetch_add(1, SeqCst);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOTS: usize = 16 << 10;

    /// Returns what a reader gets while the database has this value.
    fn get(cache: &RowCache, key: &[u8], stored: Option<&[u8]>) -> Option<Vec<u8>> {
        cache.get(key, || Ok(stored.map(<[u8]>::to_vec))).unwrap()
    }

    fn put(cache: &RowCache, key: &[u8], during_write: impl FnOnce()) {
        cache.write([(key, Update::Put(b"new"))].into_iter(), during_write);
    }

    #[test]
    fn row_cache_remembers_lookups_until_key_is_written() {
        let cache = RowCache::new(SLOTS);
        for (key, stored) in [(b"a", Some(&b"old"[..])), (b"b", None)] {
            get(&cache, key, stored);
            put(&cache, b"another", || {});
            assert_eq!(cache.get(key, || panic!("the row should be cached")).unwrap().as_deref(), stored);
            put(&cache, key, || {});
            assert_eq!(get(&cache, key, Some(b"new")).unwrap(), b"new");
        }
    }

    #[test]
    fn row_read_during_write_is_not_cached() {
        let cache = RowCache::new(SLOTS);
        get(&cache, b"a", Some(b"old"));
        put(&cache, b"a", || {
            assert_eq!(get(&cache, b"a", Some(b"old")).unwrap(), b"old");
            assert_eq!(get(&cache, b"a", Some(b"new")).unwrap(), b"new", "the database has it before the write ends");
        });
        let racing_read = || {
            put(&cache, b"b", || {});
            Ok(None)
        };
        assert_eq!(cache.get(b"b", racing_read).unwrap(), None);
        assert_eq!(get(&cache, b"b", Some(b"new")).unwrap(), b"new");
    }

    #[test]
    fn range_deletion_evicts_cached_rows() {
        let cache = RowCache::new(SLOTS);
        get(&cache, b"m", Some(b"old"));
        cache.write([(&b"a"[..], Update::DeleteTo(b"z"))].into_iter(), || {});
        assert_eq!(get(&cache, b"m", None), None);
    }

    #[test]
    fn row_cache_returns_correct_rows_despite_collisions() {
        let cache = RowCache::new(SLOTS);
        let keys = || (0..3 * SLOTS).map(usize::to_be_bytes);
        for key in keys().chain(keys()) {
            assert_eq!(get(&cache, &key, Some(&key)).unwrap(), key);
        }
        get(&cache, b"large", Some(&[0; ROW_BYTES_MAX]));
        assert_eq!(get(&cache, b"large", None), None);
    }
}
