//! Reads the entries, hashes and checkpoints of one audit log.

use api::ApiResult;
use audit::checkpoint::NoteSigner;
use audit::{AuditEvent, Checkpoint, Hash};
use machine::keys;
use replica::problems::internal;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::StateStore;

/// Read access to one log of this region.
pub(crate) struct LogReader {
    pub(crate) name: String,
    pub(crate) origin: String,
    pub(crate) space: Arc<dyn StateStore>,
    /// The index of the first entry that is not purged.
    pub(crate) first: u64,
    pub(crate) size: u64,
    pub(crate) root: [u8; 32],
}

impl LogReader {
    pub(super) fn rows(&self, keyspace: storage::Keyspace, from: &[u8], limit: usize) -> io::Result<Vec<Vec<u8>>> {
        let rows = self.space.scan(keyspace, Bound::Included(from), Bound::Unbounded, false, limit)?;
        Ok(rows.into_iter().map(|(_, value)| value).collect())
    }
    /// Returns entries. The first one must still be there.
    pub(crate) fn leaves(&self, first: u64, count: usize) -> io::Result<Vec<Vec<u8>>> {
        let left = usize::try_from(self.size.saturating_sub(first)).unwrap_or(usize::MAX);
        self.rows(keys::AUDIT_LEAF, &keys::number(first), count.min(left))
    }
    /// Returns the time of an entry, or `None` if it is missing or damaged.
    pub(crate) fn time_ms(&self, index: u64) -> io::Result<Option<u64>> {
        let leaf = self.space.get(keys::AUDIT_LEAF, &keys::number(index))?;
        Ok(leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map(|event| event.time_ms))
    }
    pub(super) fn hashes(&self, level: u8, first: u64, count: usize) -> io::Result<Vec<Hash>> {
        let from = audit::Node { level, index: first }.to_key();
        let rows = self.rows(keys::AUDIT_NODE, &from, count)?;
        Ok(rows.iter().filter_map(|row| Hash::from_slice(row)).collect())
    }
    pub(super) fn checkpoint(&self, signer: &NoteSigner) -> ApiResult<String> {
        let checkpoint = Checkpoint::new(&self.origin, self.size, Hash::from_bytes(self.root));
        let note = checkpoint.beginning_with(self.first).sign(signer);
        Ok(note.map_err(|error| internal("a checkpoint cannot be signed", &error))?.to_string())
    }
    pub(super) fn detail(&self, index: u64) -> io::Result<Option<Vec<u8>>> {
        self.space.get(keys::AUDIT_DETAIL, &keys::number(index))
    }
}
