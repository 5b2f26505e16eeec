//! Compares a group's audit log with that in a backup. The log is a Merkle tree of what has happened to the group, and
//! each manifest has the tree's size and root.
//!
//! Invariant: a log counts as a continuation only if its root at the backup's size is the backup's root; being longer
//! is not enough.

use crate::manifest::GroupSummary;
use audit::merkle::Hash;
use audit::proof::{self, HashSpan, ProofError};
use machine::keys;
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// Returns whether the audit log of a backup is a prefix of the group's; `None` if the group's is shorter.
pub(super) fn has_audit_prefix(state_store: &dyn StateStore, summary: &GroupSummary) -> io::Result<Option<bool>> {
    let read = |HashSpan { level, first, count }| {
        let [from, to] = [first, first + u64::from(count)].map(|index| audit::TreeNode { level, index }.to_key());
        let rows =
            state_store.scan(keys::AUDIT_NODE, Bound::Included(&from), Bound::Excluded(&to), false, count.into())?;
        Ok(rows.iter().filter_map(|(_, hash)| Hash::from_slice(hash)).collect())
    };
    match proof::compute_root(summary.audit_size, read) {
        Ok(root) => Ok(Some(summary.audit_size == 0 || hex::encode(root.as_bytes()) == summary.audit_root)),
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
    fn audit_log(size: u64, fork: u64) -> (Arc<dyn StateStore>, GroupSummary) {
        let state_store = MemoryEngine::new().state_store("data", &keys::KEYSPACES).unwrap();
        let mut tree = Frontier::new();
        let mut batch = Batch::default();
        for index in 0..size {
            let leaf = leaf_hash(&[u8::from(index >= fork)]);
            tree.append(leaf, |node, hash| batch.put(keys::AUDIT_NODE, node.to_key(), hash.as_bytes()));
        }
        state_store.write(batch).unwrap();
        (
            state_store,
            GroupSummary {
                audit_size: size,
                audit_root: hex::encode(tree.root().as_bytes()),
                ..GroupSummary::default()
            },
        )
    }

    #[test]
    fn forked_audit_log_fails_prefix_check_even_if_longer() {
        let backed_up = audit_log(300, 290).1;
        let has_prefix = |size, fork| has_audit_prefix(&*audit_log(size, fork).0, &backed_up).unwrap();
        assert_eq!([has_prefix(300, 290), has_prefix(700, 290)], [Some(true); 2]);
        assert_eq!([has_prefix(300, 291), has_prefix(700, 289)], [Some(false); 2]);
        assert_eq!([has_prefix(299, 290), has_prefix(0, 0)], [None; 2]);
    }
}
