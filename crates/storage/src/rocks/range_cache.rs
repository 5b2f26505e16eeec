//! A node's cache of values that were computed from ranges of rows, such as the columns of a report.
//!
//! Invariant: no write after an entry's `valid_since` has touched its range, because a write removes the entries of its
//! keys before it changes the database. So all snapshots from that version on have the same rows there, and share its
//! value.
//!
//! A snapshot that is older than the latest write cannot know whether its rows are current. It only registers the
//! range, and a later snapshot supplies the value.

use crate::batch::Update;
use crate::engine::{CacheLookup, ProjectionValue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;

/// Maximum number of projections. It is small because a write looks up each of its keys in each projection.
const PROJECTIONS_MAX: usize = 32;
/// The size of an entry without its keys and its value.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// Identifies a database for as long as it is open.
pub(super) type DatabaseId = u64;

/// The state of a database that a reader sees.
#[derive(Clone, Copy)]
pub(super) struct ReadVersion {
    pub(super) database_id: DatabaseId,
    /// The number of writes that it certainly includes.
    pub(super) writes: u64,
}

struct RangeEntry {
    end: Vec<u8>,
    valid_since: u64,
    value: Option<ProjectionValue>,
    size_bytes: usize,
}

/// The values of one computation, by the first keys of their ranges. These do not overlap.
struct Projection {
    database_id: DatabaseId,
    name: Vec<u8>,
    entries: BTreeMap<Vec<u8>, RangeEntry>,
    size_bytes: usize,
}

impl Projection {
    /// Removes the entry whose range has this key.
    fn remove_at(&mut self, key: &[u8]) {
        let before = self.entries.range::<[u8], _>((Unbounded, Included(key))).next_back();
        if let Some(start) = before.filter(|(_, entry)| key < entry.end.as_slice()).map(|(start, _)| start.clone()) {
            self.size_bytes -= self.entries.remove(&start).map_or(0, |entry| entry.size_bytes);
        }
    }

    fn remove_overlapping(&mut self, from: &[u8], to: &[u8]) {
        if from < to {
            self.remove_at(from);
            let inside = self.entries.extract_if(from.to_vec()..to.to_vec(), |_, _| true);
            self.size_bytes -= inside.map(|(_, entry)| entry.size_bytes).sum::<usize>();
        }
    }
}

pub(super) struct RangeCache {
    capacity_bytes: usize,
    /// The projections, least recently used first.
    projections: Mutex<Vec<Projection>>,
}

impl RangeCache {
    pub(super) const fn new(capacity_bytes: usize) -> Self {
        Self { capacity_bytes, projections: Mutex::new(Vec::new()) }
    }

    /// Looks up the entry that starts at the start of a range.
    pub(super) fn get(&self, version: ReadVersion, name: &[u8], range: Range<&[u8]>) -> CacheLookup {
        let mut projections = self.projections.lock();
        let Some(projection) = take_projection(&mut projections, version.database_id, name) else {
            return CacheLookup::default();
        };
        let cached = match projection.entries.get(range.start).filter(|entry| entry.end.as_slice() <= range.end) {
            Some(entry) => {
                let value = entry.value.clone().filter(|_| entry.valid_since <= version.writes);
                CacheLookup { end: Some(entry.end.clone()), value }
            }
            None => {
                let next = projection.entries.range::<[u8], _>((Excluded(range.start), Unbounded)).next();
                CacheLookup {
                    end: next.map(|(start, _)| start).filter(|start| ***start < *range.end).cloned(),
                    value: None,
                }
            }
        };
        projections.push(projection);
        cached
    }

    /// Offers a snapshot's value for a range. `writes_started` returns the number of writes that have started.
    pub(super) fn insert(
        &self,
        version: ReadVersion,
        writes_started: impl FnOnce() -> u64,
        name: &[u8],
        range: Range<&[u8]>,
        (value, value_bytes): (ProjectionValue, usize),
    ) {
        if range.is_empty() {
            return;
        }
        let mut projections = self.projections.lock();
        let empty = || Projection {
            database_id: version.database_id,
            name: name.to_vec(),
            entries: BTreeMap::new(),
            size_bytes: 0,
        };
        let mut projection = take_projection(&mut projections, version.database_id, name).unwrap_or_else(empty);
        // Read under the lock: a write that begins later waits for it, and then removes the entry.
        let existing = projection.entries.get(range.start).filter(|entry| entry.end == range.end);
        let valid_since = existing.map_or_else(writes_started, |entry| entry.valid_since);
        let is_current = valid_since <= version.writes;
        if is_current || existing.is_none() {
            projection.remove_overlapping(range.start, range.end);
            let size_bytes =
                ENTRY_OVERHEAD_BYTES + range.start.len() + range.end.len() + if is_current { value_bytes } else { 0 };
            // A scan that exceeds the cache keeps its first ranges. Otherwise each range would be evicted before its
            // next use.
            if let Some(remaining_bytes) = self.capacity_bytes.checked_sub(projection.size_bytes + size_bytes) {
                while projections.len() >= PROJECTIONS_MAX
                    || projections.iter().map(|other| other.size_bytes).sum::<usize>() > remaining_bytes
                {
                    projections.remove(0);
                }
                let entry =
                    RangeEntry { end: range.end.to_vec(), valid_since, value: is_current.then_some(value), size_bytes };
                projection.entries.insert(range.start.to_vec(), entry);
                projection.size_bytes += size_bytes;
            }
        }
        projections.extend(Some(projection).filter(|projection| !projection.entries.is_empty()));
    }

    /// Removes the entries that a write touches. The write must count as started, but not have changed the database
    /// yet.
    pub(super) fn evict<'a>(
        &self,
        database_id: DatabaseId,
        updates: &(impl Iterator<Item = (&'a [u8], Update<'a>)> + Clone),
    ) {
        self.projections.lock().retain_mut(|projection| {
            if projection.database_id == database_id {
                for (key, update) in updates.clone() {
                    match update {
                        Update::DeleteTo(to) => projection.remove_overlapping(key, to),
                        Update::Put(_) | Update::Delete => projection.remove_at(key),
                    }
                }
            }
            !projection.entries.is_empty()
        });
    }

    /// Removes the entries of a database that is closed.
    pub(super) fn clear(&self, database_id: DatabaseId) {
        self.projections.lock().retain(|projection| projection.database_id != database_id);
    }
}

fn take_projection(projections: &mut Vec<Projection>, database_id: DatabaseId, name: &[u8]) -> Option<Projection> {
    let index =
        projections.iter().position(|projection| projection.database_id == database_id && projection.name == name)?;
    Some(projections.remove(index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const DATABASE: DatabaseId = 1;

    fn version_at(writes: u64) -> ReadVersion {
        ReadVersion { database_id: DATABASE, writes }
    }

    fn insert(cache: &RangeCache, (writes, writes_started): (u64, u64), name: &str, range: Range<&str>, value: u32) {
        let range = range.start.as_bytes()..range.end.as_bytes();
        cache.insert(version_at(writes), || writes_started, name.as_bytes(), range, (Arc::new(value), 1_000));
    }

    /// Returns the end and the value.
    fn get(cache: &RangeCache, writes: u64, name: &str, range: Range<&str>) -> (Option<String>, Option<u32>) {
        let cached = cache.get(version_at(writes), name.as_bytes(), range.start.as_bytes()..range.end.as_bytes());
        let value = cached.value.map(|value| *value.downcast::<u32>().unwrap());
        (cached.end.map(|end| String::from_utf8(end).unwrap()), value)
    }

    fn evict(cache: &RangeCache, key: &str, update: Update<'_>) {
        cache.evict(DATABASE, &std::iter::once((key.as_bytes(), update)));
    }

    #[test]
    fn range_cache_evicts_only_ranges_touched_by_write() {
        let cache = RangeCache::new(1 << 20);
        for (range, value) in [("b".."d", 1), ("d".."f", 2), ("f".."h", 3)] {
            insert(&cache, (0, 0), "sum", range, value);
        }
        for key in ["a", "d", "h"] {
            evict(&cache, key, Update::Delete);
        }
        cache.evict(DATABASE + 1, &std::iter::once((&b"b"[..], Update::Delete)));
        assert_eq!(get(&cache, 3, "sum", "b".."z"), (Some("d".into()), Some(1)));
        assert_eq!(get(&cache, 3, "sum", "d".."z"), (Some("f".into()), None), "a gap ends at the next entry");
        assert_eq!(get(&cache, 3, "sum", "f".."z"), (Some("h".into()), Some(3)));
        assert_eq!(get(&cache, 3, "sum", "f".."g"), (None, None), "the entry exceeds the range");
        assert_eq!(get(&cache, 3, "other", "b".."z"), (None, None));
        evict(&cache, "c", Update::DeleteTo(b"g"));
        assert!(cache.projections.lock().is_empty());
    }

    #[test]
    fn stale_snapshot_neither_fills_nor_reads_range_cache() {
        let cache = RangeCache::new(1 << 20);
        insert(&cache, (4, 5), "sum", "a".."c", 1);
        assert_eq!(get(&cache, 9, "sum", "a".."z"), (Some("c".into()), None));
        insert(&cache, (5, 9), "sum", "a".."c", 2);
        insert(&cache, (4, 9), "sum", "a".."c", 1);
        assert_eq!([4, 5, 9].map(|writes| get(&cache, writes, "sum", "a".."z").1), [None, Some(2), Some(2)]);
    }

    #[test]
    fn range_cache_at_capacity_evicts_results_of_other_queries_first() {
        let cache = RangeCache::new(2_500);
        insert(&cache, (0, 0), "old", "a".."b", 0);
        for (range, value) in [("a".."b", 1), ("b".."c", 2), ("c".."d", 3)] {
            insert(&cache, (0, 0), "new", range, value);
        }
        assert_eq!(get(&cache, 0, "old", "a".."z").1, None);
        assert_eq!(["a", "b", "c"].map(|from| get(&cache, 0, "new", from.."z").1), [Some(1), Some(2), None]);
        cache.clear(DATABASE);
        assert_eq!(get(&cache, 0, "new", "a".."z").1, None);
    }
}
