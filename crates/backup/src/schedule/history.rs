//! Tells whether the region still has the past that a backup has. Counters cannot: after a rollback to a snapshot of
//! its disks, a region uses the same numbers for other changes.
//!
//! Each group's audit log is a Merkle tree of what happened to it, and each manifest has the tree's size and root.

use super::part::{delayed, part_name};
use crate::manifest::State;
use crate::{Catalog, Manifest, ManifestError};
use audit::merkle::Hash;
use audit::proof::{self, ProofError, Span};
use machine::control::timeline::Restore;
use machine::keys;
use replica::Node;
use replica::wait::{aside, is_current};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::StateStore;

/// The number of values of audit log entries that are read at once, and their size in bytes.
const SCAN_ROWS: usize = 4_096;
const SCAN_BYTES: usize = 1 << 20;

/// The error for a backup of another past, with its number.
#[derive(Debug, thiserror::Error)]
#[error("backup {0} has changes that the region lacks, so it was rolled back to a snapshot, or runs twice")]
pub(super) struct Forked(pub(super) u64);

/// The states of the data groups that a node holds, by the names of their parts.
pub(super) type Logs = Vec<(String, Arc<dyn StateStore>)>;

pub(super) fn logs(node: &Node) -> Logs {
    let held = node.data.iter().filter(|(group, _)| node.holds(**group));
    held.map(|(group, data)| (part_name(*group), data.machine.read_space())).collect()
}

/// Returns whether a group's audit log begins with that of a backup; `None` if it is shorter.
pub(super) fn has_log_of(space: &dyn StateStore, state: &State) -> io::Result<Option<bool>> {
    let read = |Span { level, first, count }| {
        let [from, to] = [first, first + u64::from(count)].map(|index| audit::Node { level, index }.to_key());
        let rows = space.scan(keys::AUDIT_NODE, Bound::Included(&from), Bound::Excluded(&to), false, count.into())?;
        Ok(rows.iter().filter_map(|(_, hash)| Hash::from_slice(hash)).collect())
    };
    match proof::root(state.audit_size, read) {
        Ok(root) => Ok(Some(state.audit_size == 0 || hex::encode(root.as_bytes()) == state.audit_root)),
        Err(ProofError::Read(error)) => Err(error),
        Err(ProofError::Missing(_) | ProofError::OutOfRange) => Ok(None),
    }
}

/// Returns whether the region's audit log has the digest of a backup, which gets there before the manifest is stored.
/// This also covers events, which arrive without an entry.
pub(super) async fn has_made(node: &Node, backup: &Manifest) -> io::Result<bool> {
    let first = backup.parts.get(&part_name(node.home_id())).map_or(0, |part| part.state.audit_size);
    let search = async || {
        let (space, digest) = (node.home().machine.read_space(), backup.digest());
        aside(move || has_value(&*space, first, digest.as_bytes())).await.map_err(io::Error::other)?
    };
    if search().await? {
        return Ok(true);
    }
    if !is_current(&node.home().group).await {
        return Err(delayed("this node may lack the audit log entry of the last backup"));
    }
    search().await
}

/// The past of a region, as one of its nodes knows it.
pub(super) struct Past {
    logs: Logs,
    home: String,
    restores: Vec<Restore>,
}

impl Past {
    pub(super) fn of(node: &Node) -> Self {
        Self { logs: logs(node), home: part_name(node.home_id()), restores: node.control().timeline.restores.clone() }
    }

    /// Returns the ends of the chains after the backup `released` whose audit logs the region lacks, the newest first.
    pub(super) fn lost(&self, all: &Catalog, released: u64) -> Result<Vec<Manifest>, ManifestError> {
        let mut lost = Vec::new();
        for last in all.chain_ends()?.into_iter().skip(1).filter(|last| last.number > released) {
            if self.lacks(&last)? && !self.has_discarded(all, &last)? {
                lost.push(last);
            }
        }
        Ok(lost)
    }

    fn lacks(&self, backup: &Manifest) -> io::Result<bool> {
        for (name, space) in &self.logs {
            let Some(part) = backup.parts.get(name) else { continue };
            // Another replica than the home group's may be on its way to or from this node.
            if !has_log_of(&**space, &part.state)?.unwrap_or(*name != self.home) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether somebody has restored the region to a time before this backup, and so has chosen to lose it.
    fn has_discarded(&self, all: &Catalog, last: &Manifest) -> Result<bool, ManifestError> {
        let restore = self.restores.iter().find(|restore| restore.from == last.timeline);
        let Some((at_ms, numbers)) = restore.and_then(|restore| restore.at_ms).zip(all.numbers(0)?) else {
            return Ok(false);
        };
        // The cluster may have been restored without this region.
        let before = all.last_before(&(*numbers.start()..=last.number), at_ms)?;
        Ok(!before.map_or(Ok(false), |before| self.lacks(&before))?)
    }
}

/// Returns whether the values of an audit log entry from the index `first` on contain a text.
fn has_value(space: &dyn StateStore, mut first: u64, text: &[u8]) -> io::Result<bool> {
    loop {
        let from = keys::number(first);
        let rows = space.scan_within(
            keys::AUDIT_DETAIL,
            Bound::Included(&from),
            Bound::Unbounded,
            false,
            SCAN_ROWS,
            SCAN_BYTES,
        )?;
        if rows.iter().any(|(_, value)| value.windows(text.len()).any(|part| part == text)) {
            return Ok(true);
        }
        let Some(last) = rows.last().and_then(|(key, _)| key.first_chunk()) else { return Ok(false) };
        first = u64::from_be_bytes(*last) + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::merkle::{Frontier, leaf_hash};
    use storage::{Batch, Engine as _, MemoryEngine};

    /// Returns a log whose entries differ from the index `fork` on, and its state.
    fn log(size: u64, fork: u64) -> (Arc<dyn StateStore>, State) {
        let space = MemoryEngine::new().space("data", &keys::KEYSPACES).unwrap();
        let (mut tree, mut batch) = (Frontier::new(), Batch::default());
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
