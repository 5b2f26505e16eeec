//! A range of the rows of an audit log, and how it is read from the state of a group.

use machine::keys;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::{Bound, Range};
use storage::{Keyspace, StateStore};

/// The size of values after which a scan ends. With one more row, its result still fits into a message.
const SCAN_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A kind of rows. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditRowKind {
    Leaves,
    /// The old and new values. Only some entries have them.
    Details,
    /// The stored hashes of a tile level.
    Hashes(u8),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogScan {
    pub kind: AuditRowKind,
    pub indexes: Range<u64>,
    pub is_backwards: bool,
    pub limit: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ScanPage {
    /// The values with their indexes.
    pub rows: Vec<(u64, Vec<u8>)>,
    /// Whether the scan has ended at its limit or at the size limit, so that the range may have more.
    pub may_have_more: bool,
}

impl AuditRowKind {
    const fn keyspace(self) -> Keyspace {
        match self {
            Self::Leaves => keys::AUDIT_LEAF,
            Self::Details => keys::AUDIT_DETAIL,
            Self::Hashes(_) => keys::AUDIT_NODE,
        }
    }

    fn key(self, index: u64) -> Vec<u8> {
        match self {
            Self::Leaves | Self::Details => keys::number(index).to_vec(),
            Self::Hashes(level) => audit::TreeNode { level, index }.to_key().to_vec(),
        }
    }
}

impl LogScan {
    pub const fn forwards(kind: AuditRowKind, indexes: Range<u64>, limit: usize) -> Self {
        Self { kind, indexes, is_backwards: false, limit }
    }

    pub const fn backwards(kind: AuditRowKind, indexes: Range<u64>, limit: usize) -> Self {
        Self { kind, indexes, is_backwards: true, limit }
    }

    pub fn read(&self, state_store: &dyn StateStore) -> io::Result<ScanPage> {
        let Range { start, end } = self.indexes.clone();
        let keyspace = self.kind.keyspace();
        if start >= end || self.limit == 0 {
            return Ok(ScanPage::default());
        }
        let from = self.kind.key(start);
        let to = self.kind.key(end);
        if end - start == 1 {
            let rows = state_store.get(keyspace, &from)?.map(|value| (start, value)).into_iter().collect();
            return Ok(ScanPage { rows, may_have_more: false });
        }
        let from = Bound::Included(&from[..]);
        let to = Bound::Excluded(&to[..]);
        let rows = state_store.scan_bounded(keyspace, from, to, self.is_backwards, self.limit, SCAN_BYTES_MAX)?;
        let size_bytes: usize = rows.iter().map(|(_, value)| value.len()).sum();
        let may_have_more = rows.len() >= self.limit || size_bytes >= SCAN_BYTES_MAX;
        let with_index = |(key, value): (Vec<u8>, Vec<u8>)| Some((u64::from_be_bytes(*key.last_chunk::<8>()?), value));
        Ok(ScanPage { rows: rows.into_iter().filter_map(with_index).collect(), may_have_more })
    }
}
