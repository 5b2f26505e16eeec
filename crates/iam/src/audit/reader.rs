//! Reads the entries, hashes and checkpoints of one audit log.

use api::ApiResult;
use audit::checkpoint::NoteSigner;
use audit::proof::{self, Span};
use audit::{AuditEvent, Checkpoint, Hash};
use keyring::SigningKey;
use machine::keys;
use machine::log_writer::first_entry;
use model::GroupId;
use replica::Node;
use replica::problems::internal;
use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;
use storage::StateStore;

/// The number of entries that a search reads at once.
const BATCH_ENTRIES: u64 = 512;

/// Read access to one log of this region, as it was at one moment. It checks no permission.
pub struct LogReader {
    pub(crate) name: String,
    pub(crate) origin: String,
    pub(crate) space: Arc<dyn StateStore>,
    /// The index of the first entry that is not purged.
    pub first: u64,
    pub size: u64,
    pub(crate) root: [u8; 32],
}

/// Returns the name under which a region signs the checkpoints of a group's log.
pub fn origin(cluster: &str, region: &str, group: GroupId) -> String {
    let owner = if group == GroupId::CONTROL { "control" } else { region };
    format!("holdfast/{cluster}/{owner}/{}", group.get())
}

impl LogReader {
    /// Opens the log of one of the node's data groups, or that of the control group.
    pub fn open(node: &Node, group: GroupId) -> Self {
        let (owner, (size, root), space) = if group == GroupId::CONTROL {
            ("control", node.control.machine.audit_head(), node.control.machine.read_space())
        } else {
            let machine = &node.data[&group].machine;
            (node.region.name.as_str(), machine.audit_head(), machine.read_space())
        };
        let (name, origin) = (format!("{owner}-{}", group.get()), origin(&node.cluster().name, owner, group));
        Self { name, origin, first: first_entry(&*space).unwrap_or(0), space, size, root }
    }
    /// Returns the hashes that prove that an entry is in the log.
    pub fn inclusion(&self, index: u64) -> ApiResult<Vec<Hash>> {
        let path = proof::inclusion(index, self.size, |span| self.span(span));
        path.map_err(|error| internal("a proof cannot be made", &error))
    }
    /// Returns the hashes that prove that the log continues its first `earlier` entries.
    pub fn consistency(&self, earlier: u64) -> ApiResult<Vec<Hash>> {
        let path = proof::consistency(earlier, self.size, |span| self.span(span));
        path.map_err(|error| internal("a proof cannot be made", &error))
    }
    /// Returns whether the first `size` entries have this root, according to the stored hashes.
    pub fn begins_with(&self, size: u64, root: &Hash) -> bool {
        size <= self.size && proof::root(size, |span| self.span(span)).is_ok_and(|found| found == *root)
    }
    /// Passes the entries of a range to `visit` with their indexes, until it returns a value.
    pub fn find_map<T>(
        &self,
        indexes: Range<u64>,
        mut visit: impl FnMut(u64, &[u8]) -> Option<T>,
    ) -> ApiResult<Option<T>> {
        let end = indexes.end.min(self.size);
        for first in (indexes.start.max(self.first)..end).step_by(BATCH_ENTRIES as usize) {
            let leaves = self.leaves(first, BATCH_ENTRIES.min(end - first) as usize);
            let leaves = leaves.map_err(|error| internal("the audit log cannot be read", &error))?;
            if let Some(found) = (first..).zip(&leaves).find_map(|(index, leaf)| visit(index, leaf)) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
    /// Returns the index of the first entry from a time on, in Unix milliseconds.
    pub fn index_at(&self, time_ms: u64) -> ApiResult<u64> {
        let (mut low, mut high) = (self.first, self.size);
        while low < high {
            let middle = low + (high - low) / 2;
            let found = self.time_ms(middle).map_err(|error| internal("the audit log cannot be read", &error))?;
            if found.is_some_and(|found_ms| found_ms < time_ms) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
    /// Returns the checkpoint, signed with a region's audit key.
    pub fn signed(&self, key: &SigningKey) -> ApiResult<String> {
        self.checkpoint(&self.signer(key)?)
    }
    pub(super) fn signer(&self, key: &SigningKey) -> ApiResult<NoteSigner> {
        NoteSigner::new(self.origin.as_str(), key.clone())
            .map_err(|error| internal("the audit log's name cannot be signed for", &error))
    }
    fn span(&self, span: Span) -> io::Result<Vec<Hash>> {
        self.hashes(span.level, span.first, span.count.into())
    }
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
