//! A view of a state store that includes the pending writes of a batch.
//!
//! Commands of one batch see each other's effects; the store receives all of them atomically.

use model::codec::{CodecError, decode};
use std::cmp::Ordering;
use std::collections::{BTreeMap, btree_map};
use std::io;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;
use storage::batch::Update;
use storage::{Batch, Keyspace, StateStore};

/// The pending writes of a keyspace by key; `None` deletes.
type PendingWrites = BTreeMap<Vec<u8>, Option<Vec<u8>>>;
/// A range of keys that is deleted, except for later writes: its first key, and the one after it.
type DeletedRange = (Keyspace, Vec<u8>, Vec<u8>);
type KeyValue = (Vec<u8>, Vec<u8>);

/// The size in bytes at which one scan of the store ends, after the current row.
const SCAN_BYTES: usize = 256 * 1024;

/// The usual size of what the encoding of a write adds to its key and value, in bytes.
const WRITE_OVERHEAD_BYTES: usize = 4;

/// An overlay of pending writes over a state store.
pub struct StateView {
    state_store: Arc<dyn StateStore>,
    pending: BTreeMap<Keyspace, PendingWrites>,
    deleted_ranges: Vec<DeletedRange>,
    size_bytes: usize,
    /// Set only by `defects::PAGE_TORN`. A pause before each of several reads lets writes come between them.
    pauses: bool,
}

impl StateView {
    pub fn new(state_store: Arc<dyn StateStore>) -> Self {
        Self { state_store, pending: BTreeMap::new(), deleted_ranges: Vec::new(), size_bytes: 0, pauses: false }
    }

    pub(crate) fn with_pauses(self, pauses: bool) -> Self {
        Self { pauses, ..self }
    }

    /// Returns the value of a key, including pending writes.
    pub fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match self.pending.get(&keyspace).and_then(|pending| pending.get(key)) {
            Some(pending) => Ok(pending.clone()),
            None if is_range_deleted(&self.deleted_ranges, keyspace, key) => Ok(None),
            None => self.state_store.get(keyspace, key),
        }
    }

    /// Returns the values of several keys like [`StateStore::get_many`], including pending writes.
    pub fn get_many(&self, keyspace: Keyspace, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<Vec<Option<Vec<u8>>>> {
        if self.pauses {
            return storage::multi_get::read_sequential(keys, bytes_max, &|key| {
                #[expect(clippy::disallowed_methods, reason = "a planted bug that only real threads show")]
                std::thread::sleep(std::time::Duration::from_millis(2));
                self.get(keyspace, key)
            });
        }
        if self.pending.is_empty() && self.deleted_ranges.is_empty() {
            return self.state_store.get_many(keyspace, keys, bytes_max);
        }
        storage::multi_get::read_sequential(keys, bytes_max, &|key| self.get(keyspace, key))
    }

    pub fn put(&mut self, keyspace: Keyspace, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.set(keyspace, key.into(), Some(value.into()));
    }

    pub fn delete(&mut self, keyspace: Keyspace, key: impl Into<Vec<u8>>) {
        self.set(keyspace, key.into(), None);
    }

    /// Adds the deletion of all keys from `from` on that are before `to`.
    pub fn delete_range(&mut self, keyspace: Keyspace, from: Vec<u8>, to: Vec<u8>) {
        if from >= to {
            return;
        }
        if let Some(pending) = self.pending.get_mut(&keyspace) {
            let covered = pending.extract_if(from.clone()..to.clone(), |_, _| true);
            let size = |(key, value): (Vec<u8>, Option<Vec<u8>>)| key.len() + value.map_or(0, |value| value.len());
            self.size_bytes -= covered.map(size).sum::<usize>();
        }
        self.size_bytes += from.len() + to.len();
        self.deleted_ranges.push((keyspace, from, to));
    }

    fn set(&mut self, keyspace: Keyspace, key: Vec<u8>, value: Option<Vec<u8>>) {
        let size = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
        self.size_bytes += key.len() + size(&value);
        if let Some(previous) = self.pending.entry(keyspace).or_default().insert(key, value) {
            self.size_bytes -= size(&previous);
        }
    }

    /// The approximate size of the pending writes.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Iterates over the rows between two keys in order, including pending writes. Reads at most `batch_size` rows from
    /// the store at a time.
    pub fn rows<'a>(
        &'a self,
        keyspace: Keyspace,
        from: Bound<&'a [u8]>,
        to: Bound<&'a [u8]>,
        batch_size: usize,
    ) -> RowIter<'a> {
        self.rows_directed(keyspace, from, to, false, batch_size)
    }

    /// Iterates like [`StateView::rows`], but from the last row to the first if `backwards`.
    pub fn rows_directed<'a>(
        &'a self,
        keyspace: Keyspace,
        from: Bound<&'a [u8]>,
        to: Bound<&'a [u8]>,
        backwards: bool,
        batch_size: usize,
    ) -> RowIter<'a> {
        let pending = self.pending.get(&keyspace).map(|pending| pending.range::<[u8], _>((from, to)));
        RowIter {
            state_store: &*self.state_store,
            deleted_ranges: &self.deleted_ranges,
            keyspace,
            next: Some(if backwards { to } else { from }.map(<[u8]>::to_vec)),
            end: if backwards { from } else { to },
            backwards,
            batch_size,
            stored: Vec::new().into_iter().peekable(),
            pending: PendingRows { rows: pending.unwrap_or_default(), backwards }.peekable(),
        }
    }

    /// Returns at most `limit` rows between two keys in order, including pending writes.
    pub fn scan(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<KeyValue>> {
        self.rows(keyspace, from, to, limit).take(limit).collect()
    }

    /// Returns all pending writes as one atomic batch and clears them.
    pub fn take_batch(&mut self) -> Batch {
        let count: usize = self.pending.values().map(BTreeMap::len).sum::<usize>() + self.deleted_ranges.len();
        let mut batch = Batch::with_capacity(std::mem::take(&mut self.size_bytes) + count * WRITE_OVERHEAD_BYTES);
        // Range deletions go first: `delete_range` has dropped the writes before it, so all pending ones are later.
        for (keyspace, from, to) in std::mem::take(&mut self.deleted_ranges) {
            batch.delete_range(keyspace, from, to);
        }
        for (keyspace, pending) in std::mem::take(&mut self.pending) {
            for (key, value) in &pending {
                batch.push((keyspace, key, value.as_deref().map_or(Update::Delete, Update::Put)));
            }
        }
        batch
    }
}

fn is_range_deleted(ranges: &[DeletedRange], keyspace: Keyspace, key: &[u8]) -> bool {
    ranges
        .iter()
        .any(|(range_keyspace, from, to)| *range_keyspace == keyspace && from.as_slice() <= key && key < to.as_slice())
}

/// An iterator that merges stored rows with pending writes. It keeps only one scan of stored rows in memory.
pub struct RowIter<'a> {
    state_store: &'a dyn StateStore,
    deleted_ranges: &'a [DeletedRange],
    keyspace: Keyspace,
    /// The position at which to continue reading the store, if there may be more rows.
    next: Option<Bound<Vec<u8>>>,
    end: Bound<&'a [u8]>,
    backwards: bool,
    batch_size: usize,
    stored: Peekable<std::vec::IntoIter<KeyValue>>,
    pending: Peekable<PendingRows<'a>>,
}

/// Pending writes in the order in which they are read.
struct PendingRows<'a> {
    rows: btree_map::Range<'a, Vec<u8>, Option<Vec<u8>>>,
    backwards: bool,
}

impl<'a> Iterator for PendingRows<'a> {
    type Item = (&'a Vec<u8>, &'a Option<Vec<u8>>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.backwards { self.rows.next_back() } else { self.rows.next() }
    }
}

impl RowIter<'_> {
    fn refill(&mut self) -> io::Result<()> {
        let Some(from) = self.next.take() else { return Ok(()) };
        let start = from.as_ref().map(Vec::as_slice);
        let (from, to) = if self.backwards { (self.end, start) } else { (start, self.end) };
        let mut rows =
            self.state_store.scan_bounded(self.keyspace, from, to, self.backwards, self.batch_size, SCAN_BYTES)?;
        let size_bytes: usize = rows.iter().map(|(_, value)| value.len()).sum();
        if rows.len() >= self.batch_size || size_bytes >= SCAN_BYTES {
            self.next = rows.last().map(|(key, _)| Bound::Excluded(key.clone()));
        }
        rows.retain(|(key, _)| !is_range_deleted(self.deleted_ranges, self.keyspace, key));
        self.stored = rows.into_iter().peekable();
        Ok(())
    }
}

impl Iterator for RowIter<'_> {
    type Item = io::Result<KeyValue>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            while self.stored.peek().is_none() && self.next.is_some() {
                if let Err(error) = self.refill() {
                    return Some(Err(error));
                }
            }
            let order = match (self.stored.peek(), self.pending.peek()) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((stored, _)), Some((pending, _))) if self.backwards => (*pending).cmp(stored),
                (Some((stored, _)), Some((pending, _))) => stored.cmp(pending),
            };
            if order.is_lt() {
                return self.stored.next().map(Ok);
            }
            if order.is_eq() {
                // The pending write replaces the stored row.
                self.stored.next();
            }
            if let (key, Some(value)) = self.pending.next()? {
                return Some(Ok((key.clone(), value.clone())));
            }
        }
    }
}

/// Decodes a stored value. Damage is an I/O error.
pub(super) fn decode_row<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode(bytes).map_err(invalid_data)
}

pub(super) fn invalid_data(error: CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use storage::{Engine as _, MemoryEngine};

    const ROWS: Keyspace = Keyspace(0);

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn state_view_overlays_pending_writes_on_stored_rows(
            stored in proptest::collection::btree_map(0..40_u8, 0..3_usize, 0..30),
            pending in proptest::collection::btree_map(0..40_u8, proptest::option::of(0..3_usize), 0..30),
            (from, to) in (0..40_u8, 0..40_u8),
            deleted in (0..40_u8, 0..40_u8),
            batch_size in 1..10_usize,
            backwards: bool,
        ) {
            prop_assume!(from < to);
            let state_store = MemoryEngine::new().state_store("rows", &["rows"]).unwrap();
            // The largest values fill one scan by themselves.
            let value = |size: usize| vec![7; size * SCAN_BYTES / 2 + 1];
            let mut batch = Batch::default();
            stored.iter().for_each(|(key, size)| batch.put(ROWS, [*key], value(*size)));
            state_store.write(batch).unwrap();
            let mut view = StateView::new(state_store);
            let mut expected: BTreeMap<u8, Vec<u8>> = stored.iter().map(|(key, size)| (*key, value(*size))).collect();
            for (index, (key, size)) in pending.into_iter().enumerate() {
                if index == 5 {
                    view.delete_range(ROWS, vec![deleted.0], vec![deleted.1]);
                    expected.retain(|key, _| !(deleted.0..deleted.1).contains(key));
                }
                match size {
                    Some(size) => {
                        view.put(ROWS, [key], value(size));
                        expected.insert(key, value(size));
                    }
                    None => {
                        view.delete(ROWS, [key]);
                        expected.remove(&key);
                    }
                }
            }
            let first = [from];
            let end = [to];
            let rows = view.rows_directed(ROWS, Bound::Excluded(&first), Bound::Excluded(&end), backwards, batch_size);
            let mut actual: Vec<KeyValue> = rows.collect::<io::Result<_>>().unwrap();
            if backwards {
                actual.reverse();
            }
            let inside = expected.iter().filter(|(key, _)| **key > from && **key < to);
            prop_assert_eq!(actual, inside.map(|(key, value)| (vec![*key], value.clone())).collect::<Vec<_>>());
            for key in 0..40 {
                prop_assert_eq!(view.get(ROWS, &[key]).unwrap(), expected.get(&key).cloned());
            }
            let batch = view.take_batch();
            view.state_store.write(batch).unwrap();
            let written = view.state_store.scan(ROWS, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
            prop_assert_eq!(written, expected.into_iter().map(|(key, value)| (vec![key], value)).collect::<Vec<_>>());
        }
    }
}
