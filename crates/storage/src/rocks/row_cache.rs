//! A direct-mapped cache of small rows that were read recently, and of keys that have no row.
//!
//! RocksDB's own row cache does not work beside deleted ranges, and does not remember that a key has no row.
//!
//! A write evicts its keys before it changes the database, and a value is cached only if no write overlapped its read.
//! So the cache never returns an old value after another reader has seen the new one in the database.

use crate::batch::Update;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The number of rows. Each key has one slot, and replaces the row that is there.
const SLOTS: usize = 16 << 10;
/// The largest row that is kept, in bytes of key and value.
const ROW_BYTES_MAX: usize = 2 << 10;

/// The cache of one keyspace.
pub(super) struct RowCache {
    slots: Box<[Mutex<Option<Box<Row>>>]>,
    /// The number of writes that have begun.
    begun: AtomicU64,
    /// The number of writes that have ended.
    ended: AtomicU64,
}

struct Row {
    key: Vec<u8>,
    value: Option<Vec<u8>>,
}

impl RowCache {
    pub(super) fn new() -> Self {
        let slots = std::iter::repeat_with(Mutex::default).take(SLOTS).collect();
        Self { slots, begun: AtomicU64::new(0), ended: AtomicU64::new(0) }
    }

    fn slot(&self, key: &[u8]) -> &Mutex<Option<Box<Row>>> {
        &self.slots[crc32c::crc32c(key) as usize % SLOTS]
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
        let ended = self.ended.load(SeqCst);
        let value = read()?;
        if key.len() + value.as_ref().map_or(0, Vec::len) <= ROW_BYTES_MAX {
            let mut slot = slot.lock();
            // Equal counters mean that no write overlapped the read. A later write waits for the slot and evicts it.
            if self.begun.load(SeqCst) == ended {
                *slot = Some(Box::new(Row { key: key.to_vec(), value: value.clone() }));
            }
        }
        Ok(value)
    }

    /// Evicts the keys of `updates`, or everything for a range deletion, then runs `write`, which applies them.
    pub(super) fn write<'a, T>(
        &self,
        updates: impl Iterator<Item = (&'a [u8], Update<'a>)>,
        write: impl FnOnce() -> T,
    ) -> T {
        self.begun.fetch_add(1, SeqCst);
        let mut has_range = false;
        for (key, update) in updates {
            has_range |= matches!(update, Update::DeleteTo(_));
            self.slot(key).lock().take_if(|row| row.key == key);
        }
        if has_range {
            self.slots.iter().for_each(|slot| *slot.lock() = None);
        }
        let written = write();
        self.ended.fetch_add(1, SeqCst);
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a reader gets while the database has this value.
    fn get(cache: &RowCache, key: &[u8], stored: Option<&[u8]>) -> Option<Vec<u8>> {
        cache.get(key, || Ok(stored.map(<[u8]>::to_vec))).unwrap()
    }

    fn put(cache: &RowCache, key: &[u8], meanwhile: impl FnOnce()) {
        cache.write([(key, Update::Put(b"new"))].into_iter(), meanwhile);
    }

    #[test]
    fn a_row_or_its_absence_is_read_once_until_it_is_written() {
        let cache = RowCache::new();
        for (key, stored) in [(b"a", Some(&b"old"[..])), (b"b", None)] {
            get(&cache, key, stored);
            put(&cache, b"another", || {});
            assert_eq!(cache.get(key, || panic!("it is known")).unwrap().as_deref(), stored);
            put(&cache, key, || {});
            assert_eq!(get(&cache, key, Some(b"new")).unwrap(), b"new");
        }
    }

    #[test]
    fn nothing_is_kept_that_was_read_beside_a_write() {
        let cache = RowCache::new();
        get(&cache, b"a", Some(b"old"));
        put(&cache, b"a", || {
            assert_eq!(get(&cache, b"a", Some(b"old")).unwrap(), b"old");
            assert_eq!(get(&cache, b"a", Some(b"new")).unwrap(), b"new", "the database has it before the write ends");
        });
        let overtaken = || {
            put(&cache, b"b", || {});
            Ok(None)
        };
        assert_eq!(cache.get(b"b", overtaken).unwrap(), None);
        assert_eq!(get(&cache, b"b", Some(b"new")).unwrap(), b"new");
    }

    #[test]
    fn a_deleted_range_takes_its_rows_with_it() {
        let cache = RowCache::new();
        get(&cache, b"m", Some(b"old"));
        cache.write([(&b"a"[..], Update::DeleteTo(b"z"))].into_iter(), || {});
        assert_eq!(get(&cache, b"m", None), None);
    }

    #[test]
    fn keys_that_share_a_slot_are_told_apart_and_large_rows_are_left_out() {
        let cache = RowCache::new();
        let keys = || (0..3 * SLOTS).map(usize::to_be_bytes);
        for key in keys().chain(keys()) {
            assert_eq!(get(&cache, &key, Some(&key)).unwrap(), key);
        }
        get(&cache, b"large", Some(&[0; ROW_BYTES_MAX]));
        assert_eq!(get(&cache, b"large", None), None);
    }
}
