//! Checksums of a data group's stored rows, by which its replicas are compared.
//!
//! The leader appends a [mark](crate::log::entry::Effects::mark) to the log. Each replica keeps a snapshot of its state
//! at that entry, and hashes one slice of it on request. Slices are small, so that no snapshot stays open for long.
//!
//! Invariant: replicas with the same rows at a mark cut the same slices, and each compared row is in exactly one.

use crate::control::ControlMachine;
use crate::data::DataMachine;
use crate::{defects, keys};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;
use storage::{Keyspace, StateStore};

/// The keyspaces in the order in which they are compared. The convergence hashes come first, since they cover all
/// records in little space. `META` is left out: it has the replica's own progress.
const COMPARED_KEYSPACES: [Keyspace; keys::KEYSPACES.len() - 1] = [
    keys::BUCKET,
    keys::DATA,
    keys::CHANGE,
    keys::IDEMPOTENCY,
    keys::CONFLICT,
    keys::AUXILIARY,
    keys::EVENT,
    keys::AUDIT_LEAF,
    keys::AUDIT_DETAIL,
    keys::AUDIT_NODE,
];
/// The size of keys and values at which a slice ends, after the current row. All replicas must use the same.
const SLICE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 16 << 20 };
const SCAN_ROWS: usize = 4_096;
const SCAN_BYTES: usize = 1 << 20;
/// The number of marks whose snapshots are kept. A further one replaces the oldest.
const MARKS_MAX: usize = 4;

/// The position at which a slice begins. The default is the start of the first slice.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SliceCursor {
    /// The number of keyspaces before it.
    keyspace_index: usize,
    after: Option<Vec<u8>>,
}

/// The checksum of a slice.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    digest: [u8; 32],
    /// The beginning of the next slice, if there is one.
    pub next: Option<SliceCursor>,
}

impl DataMachine {
    /// Takes a snapshot of the current state for the mark with this log index.
    pub(crate) fn snapshot_at_mark(&self, index: u64) -> io::Result<()> {
        let snapshot = self.state_store.snapshot()?;
        let mut marks = self.mark_snapshots.lock();
        marks.insert(index, snapshot);
        if marks.len() > MARKS_MAX {
            marks.pop_first();
        }
        Ok(())
    }

    /// Releases the snapshots of the marks up to an index. An open snapshot keeps deleted rows on disk.
    pub fn release_marks(&self, last_index: u64) {
        self.mark_snapshots.lock().retain(|index, _| *index > last_index);
    }

    /// Hashes a slice of the snapshot at a mark, and releases that snapshot. Returns `None` if there is none. Blocks.
    pub fn checksum(&self, mark: u64, from: SliceCursor) -> io::Result<Option<Checksum>> {
        let snapshot = self.mark_snapshots.lock().remove(&mark);
        snapshot.map(|snapshot| hash_slice(&*snapshot, from, self.has_defect(defects::VALUES_UNHASHED))).transpose()
    }
}

impl ControlMachine {
    /// Returns the applied position, and the hash of all objects at that position. Blocks.
    pub fn checksum(&self) -> io::Result<(Option<Vec<u8>>, [u8; 32])> {
        let state_store = self.read_store().snapshot()?;
        let mut hasher = blake3::Hasher::new();
        // One unbounded scan is fine, because all objects are in memory anyway.
        for (key, value) in state_store.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)? {
            hash_row(&mut hasher, &key, &value);
        }
        Ok((state_store.get(keys::META, keys::META_POSITION)?, hasher.finalize().into()))
    }
}

fn hash_row(hasher: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
}

fn hash_slice(state_store: &dyn StateStore, mut cursor: SliceCursor, skips_values: bool) -> io::Result<Checksum> {
    let mut hasher = blake3::Hasher::new();
    let mut size_bytes = 0;
    while let Some(keyspace) = COMPARED_KEYSPACES.get(cursor.keyspace_index) {
        let from = cursor.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = state_store.scan_bounded(*keyspace, from, Bound::Unbounded, false, SCAN_ROWS, SCAN_BYTES)?;
        if rows.is_empty() {
            cursor = SliceCursor { keyspace_index: cursor.keyspace_index + 1, after: None };
        }
        for (key, value) in rows {
            hash_row(hasher.update(&[keyspace.0]), &key, if skips_values { &[] } else { &value });
            size_bytes += key.len() + value.len();
            cursor.after = Some(key);
            if size_bytes >= SLICE_BYTES {
                return Ok(Checksum { digest: hasher.finalize().into(), next: Some(cursor) });
            }
        }
    }
    Ok(Checksum { digest: hasher.finalize().into(), next: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Batch, Engine as _, MemoryEngine};

    /// Returns the digests of all slices of a state in which one row may have another value.
    fn slice_digests(changed: Option<(Keyspace, u8)>) -> Vec<[u8; 32]> {
        let state_store = MemoryEngine::auto_sync().state_store("s", &keys::KEYSPACES).unwrap();
        let mut batch = Batch::default();
        for (keyspace, key) in
            COMPARED_KEYSPACES.into_iter().flat_map(|keyspace| (0..7).map(move |key| (keyspace, key)))
        {
            batch.put(keyspace, [key], [u8::from(changed == Some((keyspace, key))); 100]);
        }
        state_store.write(batch).unwrap();
        let first = hash_slice(&*state_store, SliceCursor::default(), false).unwrap();
        let checksums = std::iter::successors(Some(first), |last| {
            Some(hash_slice(&*state_store, last.next.clone()?, false).unwrap())
        });
        checksums.map(|slice| slice.digest).collect()
    }

    #[test]
    fn changed_row_alters_checksum_of_exactly_one_slice() {
        let baseline = slice_digests(None);
        assert_eq!(baseline.len(), 7);
        for row in (1..keys::KEYSPACES.len()).flat_map(|number| (0..7).map(move |key| (Keyspace(number as u8), key))) {
            assert_eq!(
                baseline.iter().zip(slice_digests(Some(row))).filter(|(expected, actual)| *expected != actual).count(),
                1,
                "{row:?}"
            );
        }
    }
}
