//! The changes to a set of keys since it was last stored.
//!
//! Invariant: applying the drained changes in order to the stored set gives the current set.

use super::ordered_map::OrderedMap;

/// Keys that were added or removed. A key that was added and removed since the last store leaves no trace.
#[derive(Clone, Debug)]
pub(crate) struct SetDelta<K> {
    added: OrderedMap<K, ()>,
    removed: OrderedMap<K, ()>,
}

impl<K> Default for SetDelta<K> {
    fn default() -> Self {
        Self { added: OrderedMap::default(), removed: OrderedMap::default() }
    }
}

impl<K: Ord + Copy> SetDelta<K> {
    pub(crate) fn insert(&mut self, key: K) {
        self.added.insert(key, ());
    }

    pub(crate) fn remove(&mut self, key: K) {
        if self.added.remove(&key).is_none() {
            self.removed.insert(key, ());
        }
    }

    /// Returns whether a key was added since the last store.
    pub(crate) fn is_added(&self, key: &K) -> bool {
        self.added.contains_key(key)
    }

    /// Reports every change, with `true` for an added key, and clears the record.
    pub(crate) fn drain(&mut self, mut emit: impl FnMut(K, bool)) {
        for key in std::mem::take(&mut self.removed).keys() {
            emit(key, false);
        }
        // A key that was removed and added again is reported as added last.
        for key in std::mem::take(&mut self.added).keys() {
            emit(key, true);
        }
    }
}
