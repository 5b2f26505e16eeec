//! Compares a group's audit log with that in a backup. The log is a Merkle tree of what has happened to the group, and
//! each manifest has the tree's size and root.
//!
//! Invariant: a log counts as a continuation only if its root at the backup's size is the backup's root; being longer
//! is not enough.

use crate::manifest::State;
use audit::merkle::Hash;
use audit::proof::{self, HashSpan, ProofError};
use machine::keys;
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// Returns whether the audit log of a backup is a prefix of the group's; `None` if the group's is shorter.
pub(super) fn has_log_of(space: &dyn StateStore, state: &State) -> io::Result<Option<bool>> {
    let read = |HashSpan { level, first, count }| {
        let [from, to] = [first, first + u64::from(count)].map(|index| audit::TreeNode { level, index }.to_key());
        let rows = space.scan(keys::AUDIT_NODE, Bound::Included(&from), Bound::Excluded(&to), false, count.into())?;
        Ok(rows.iter().filter_map(|(_, hash)| Hash::from_slice(hash)).collect())
    };
    match proof::compute_root(state.audit_size, read) {
        Ok(root) => Ok(Some(state.audit_size == 0 || hex::encode(root.as_bytes()) == state.audit_root)),
        Err(ProofError::Read(error)) => Err(error),
        Err(ProofError::Missing(_) | ProofError::OutOfRange) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::merkle::{Frontier, leaf_hash};
    use std::sync::Arc;
    use storage::{Batch, Engine as _, MemoryEngine};

    /// Returns a log whose entries differ from the index `fork` on, and its state.
    fn log(size: u64, fork: u64) -> (Arc<dyn StateStore>, State) {
        let space = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let mut tree = Frontier::new();
        let mut batch = Batch::default();
        for index in 0..size {
            let leaf = leaf_hash(&[u8::from(index >= fork)]);
            tree.append(leaf, |node, hash| batch.put(keys::AUDIT_NODE, node.to_key(), hash.as_bytes()));
        }
        space.write(batch).unwrap();
        (space, State { audit_size: size, audit_root: hex::encode(tree.root().as_bytes()), ..State::default() })
    }

    #[test]
    fn a_log_that_has_overtaken_another_past_does_not_continue_it() {
        let backed_up = log(300, 290).1;
        let has = |size, fork| has_log_of(&*log(size, fork).0, &backed_up).unwrap();
        assert_eq!([has(300, 290), has(700, 290)], [Some(true); 2]);
        assert_eq!([has(300, 291), has(700, 289)], [Some(false); 2]);
        assert_eq!([has(299, 290), has(0, 0)], [None; 2]);
    }
}
