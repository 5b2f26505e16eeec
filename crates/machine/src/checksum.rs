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
const COMPARED: [Keyspace; keys::KEYSPACES.len() - 1] = [
    keys::BUCKET,
    keys::DATA,
    keys::CHANGE,
    keys::IDEMPOTENCY,
    keys::CONFLICT,
    keys::DUTY,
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

/// The beginning of a slice. The default is that of the first one.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The number of keyspaces before it.
    keyspaces: usize,
    after: Option<Vec<u8>>,
}

/// The checksum of a slice.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    digest: [u8; 32],
    /// The beginning of the next slice, if there is one.
    pub next: Option<Cursor>,
}

impl DataMachine {
    /// Takes a snapshot of the current state for the mark with this log index.
    pub(crate) fn keep_mark(&self, index: u64) -> io::Result<()> {
        let snapshot = self.space.snapshot()?;
        let mut marks = self.marks.lock();
        marks.insert(index, snapshot);
        if marks.len() > MARKS_MAX {
            marks.pop_first();
        }
        Ok(())
    }

    /// Releases the snapshots of the marks up to an index. An open snapshot keeps deleted rows on disk.
    pub fn drop_marks(&self, upto: u64) {
        self.marks.lock().retain(|index, _| *index > upto);
    }

    /// Hashes a slice of the snapshot at a mark, and releases that snapshot. Returns `None` if there is none. Blocks.
    pub fn checksum(&self, mark: u64, from: Cursor) -> io::Result<Option<Checksum>> {
        let snapshot = self.marks.lock().remove(&mark);
        snapshot.map(|snapshot| hash_slice(&*snapshot, from, self.has(defects::VALUES_UNHASHED))).transpose()
    }
}

impl ControlMachine {
    /// Returns the applied position, and the hash of all objects at that position. Blocks.
    pub fn checksum(&self) -> io::Result<(Option<Vec<u8>>, [u8; 32])> {
        let space = self.read_space().snapshot()?;
        let mut hasher = blake3::Hasher::new();
        // They are all in memory anyway.
        for (key, value) in space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)? {
            hash_row(&mut hasher, &key, &value);
        }
        Ok((space.get(keys::META, keys::META_POSITION)?, hasher.finalize().into()))
    }
}

fn hash_row(hasher: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
}

fn hash_slice(space: &dyn StateStore, mut at: Cursor, skips_values: bool) -> io::Result<Checksum> {
    let mut hasher = blake3::Hasher::new();
    let mut size_bytes = 0;
    while let Some(keyspace) = COMPARED.get(at.keyspaces) {
        let from = at.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = space.scan_bounded(*keyspace, from, Bound::Unbounded, false, SCAN_ROWS, SCAN_BYTES)?;
        if rows.is_empty() {
            at = Cursor { keyspaces: at.keyspaces + 1, after: None };
        }
        for (key, value) in rows {
            hash_row(hasher.update(&[keyspace.0]), &key, if skips_values { &[] } else { &value });
            size_bytes += key.len() + value.len();
            at.after = Some(key);
            if size_bytes >= SLICE_BYTES {
                return Ok(Checksum { digest: hasher.finalize().into(), next: Some(at) });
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
    fn slices(changed: Option<(Keyspace, u8)>) -> Vec<[u8; 32]> {
        let space = MemoryEngine::auto_sync().state_store("s", &keys::KEYSPACES).unwrap();
        let mut batch = Batch::default();
        for (keyspace, key) in COMPARED.into_iter().flat_map(|keyspace| (0..7).map(move |key| (keyspace, key))) {
            batch.put(keyspace, [key], [u8::from(changed == Some((keyspace, key))); 100]);
        }
        space.write(batch).unwrap();
        let first = hash_slice(&*space, Cursor::default(), false).unwrap();
        let all =
            std::iter::successors(Some(first), |last| Some(hash_slice(&*space, last.next.clone()?, false).unwrap()));
        all.map(|slice| slice.digest).collect()
    }

    #[test]
    fn each_row_is_in_exactly_one_slice() {
        let whole = slices(None);
        assert_eq!(whole.len(), 7);
        for row in (1..keys::KEYSPACES.len()).flat_map(|number| (0..7).map(move |key| (Keyspace(number as u8), key))) {
            assert_eq!(whole.iter().zip(slices(Some(row))).filter(|(one, other)| *one != other).count(), 1, "{row:?}");
        }
    }
}
