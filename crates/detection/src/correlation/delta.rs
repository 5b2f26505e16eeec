//! The changes to a set of keys since it was last stored.

use std::collections::BTreeSet;

/// Keys that were added or removed. A key that was added and removed since the last store leaves no trace.
#[derive(Clone, Debug)]
pub(crate) struct Delta<K> {
    added: BTreeSet<K>,
    removed: BTreeSet<K>,
}

impl<K> Default for Delta<K> {
    fn default() -> Self {
        Self { added: BTreeSet::new(), removed: BTreeSet::new() }
    }
}

impl<K: Ord + Copy> Delta<K> {
    pub(crate) fn put(&mut self, key: K) {
        self.added.insert(key);
    }

    pub(crate) fn remove(&mut self, key: K) {
        if !self.added.remove(&key) {
            self.removed.insert(key);
        }
    }

    /// Returns whether a key was added since the last store.
    pub(crate) fn is_added(&self, key: &K) -> bool {
        self.added.contains(key)
    }

    /// Reports every change, with `true` for an added key, and clears the record.
    pub(crate) fn take(&mut self, mut emit: impl FnMut(K, bool)) {
        for key in std::mem::take(&mut self.removed) {
            emit(key, false);
        }
        // A key that was removed and added again is reported as added last.
        for key in std::mem::take(&mut self.added) {
            emit(key, true);
        }
    }
}
