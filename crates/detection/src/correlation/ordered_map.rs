//! An ordered map for keys that mostly arrive in order and leave in order.
//!
//! A detector has thousands of these maps, so none stays in the processor's cache. A B-tree would load a node of each
//! level for every event; this loads only its last entry. Chunks bound the cost of a key that is out of order.
//!
//! Invariant: no chunk is empty, and the keys ascend strictly within and across chunks.

use std::collections::VecDeque;

/// The number of entries after which a new chunk begins. Insertions out of order may double it.
const CHUNK_ENTRIES: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct OrderedMap<K, V> {
    /// The entries in order, in chunks.
    chunks: VecDeque<VecDeque<(K, V)>>,
    len: usize,
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self { chunks: VecDeque::new(), len: 0 }
    }
}

impl<K: Ord + Copy, V> OrderedMap<K, V> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn first_key(&self) -> Option<K> {
        Some(self.chunks.front()?.front()?.0)
    }

    pub(super) fn last_key(&self) -> Option<K> {
        Some(self.chunks.back()?.back()?.0)
    }

    /// Returns the chunk of a key and its offset there, or else the offset at which to insert it. Returns `None` for a
    /// key after the last.
    fn find(&self, key: &K) -> Option<(usize, Result<usize, usize>)> {
        self.last_key().filter(|last| key <= last)?;
        let is_before = |chunk: &VecDeque<(K, V)>| chunk.back().is_some_and(|(last, _)| last < key);
        let first = &self.chunks[0];
        let last = self.chunks.len() - 1;
        if *key <= first[0].0 {
            return Some((0, if *key == first[0].0 { Ok(0) } else { Err(0) }));
        }
        let chunk_index = if *key >= self.chunks[last][0].0 { last } else { self.chunks.partition_point(is_before) };
        Some((chunk_index, self.chunks[chunk_index].binary_search_by(|(existing, _)| existing.cmp(key))))
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let (chunk, offset) = self.find(key)?;
        Some(&self.chunks[chunk][offset.ok()?].1)
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.find(&key) {
            Some((chunk, Ok(offset))) => {
                self.chunks[chunk][offset].1 = value;
                return;
            }
            Some((chunk, Err(offset))) => {
                assert!(key < self.chunks[chunk][offset].0, "a new key sorts before its successor");
                assert!(offset == 0 || self.chunks[chunk][offset - 1].0 < key, "a new key sorts after its predecessor");
                self.chunks[chunk].insert(offset, (key, value));
                if self.chunks[chunk].len() >= 2 * CHUNK_ENTRIES {
                    let half = self.chunks[chunk].split_off(CHUNK_ENTRIES);
                    self.chunks.insert(chunk + 1, half);
                }
            }
            None => match self.chunks.back_mut().filter(|last| last.len() < CHUNK_ENTRIES) {
                Some(last) => last.push_back((key, value)),
                None => self.chunks.push_back([(key, value)].into()),
            },
        }
        self.len += 1;
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk_index, offset) = self.find(key)?;
        let chunk = &mut self.chunks[chunk_index];
        let (_, value) = chunk.remove(offset.ok()?)?;
        if chunk.is_empty() {
            self.chunks.remove(chunk_index);
        } else if offset != Ok(0) && chunk.capacity() > 4 * chunk.len() {
            // Free the capacity of a chunk in which only a few long-lived entries remain.
            chunk.shrink_to_fit();
        }
        self.len -= 1;
        assert_eq!(self.len == 0, self.chunks.is_empty(), "only an empty map has no chunks");
        Some(value)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = K> {
        self.chunks.iter().flatten().map(|(key, _)| *key)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.values_after(None)
    }

    /// Returns the values of the keys after this one; all of them for `None`.
    pub(super) fn values_after(&self, key: Option<K>) -> impl Iterator<Item = &V> {
        let (chunk, skipped) = match key.map(|key| self.find(&key)) {
            None => (0, 0),
            Some(None) => (self.chunks.len(), 0),
            Some(Some((chunk, offset))) => (chunk, offset.map_or_else(|offset| offset, |offset| offset + 1)),
        };
        self.chunks.range(chunk..).flatten().skip(skipped).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn ordered_map_matches_btree_map(steps in proptest::collection::vec((0..8_u8, 0..600_u32), 0..1_500)) {
            let mut map = OrderedMap::default();
            let mut model = BTreeMap::new();
            for (value, (step, key)) in steps.into_iter().enumerate() {
                let key = match step {
                    0 => map.first_key().unwrap_or(key),
                    2 => map.last_key().map_or(key, |last| last + 1),
                    _ => key,
                };
                if step < 2 {
                    prop_assert_eq!(map.remove(&key), model.remove(&key));
                } else {
                    map.insert(key, value);
                    model.insert(key, value);
                }
                prop_assert_eq!((map.len(), map.get(&(key / 2))), (model.len(), model.get(&(key / 2))));
                prop_assert!(map.values_after(Some(key)).eq(model.range(key + 1..).map(|(_, value)| value)));
            }
            prop_assert!(map.keys().eq(model.into_keys()));
        }
    }
}
