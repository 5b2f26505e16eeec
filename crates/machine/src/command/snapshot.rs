//! The chunks in which a partition's snapshot is sent to another region, and the cursor between them.
//!
//! A chunk covers a key range of one tenant. A record that is larger than a chunk is split by ranges of fields.

use super::outcome::Written;
use crate::keys;
use model::{FieldId, Hlc, Origin, PartitionId, Record, RegionId, TableId, TenantId, VersionVector};
use replication::{AppliedPosition, Conflict};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage::Keyspace;

/// The highest number of rows in a chunk.
pub(crate) const PIECE_ROWS: usize = 1_000;
/// The first and the last field that a record can have.
pub(crate) const ALL_FIELDS: (FieldId, FieldId) = (FieldId::new(0), FieldId::new(u16::MAX));

/// Sizes that tests lower, so that small records take the code paths of large ones. Nodes need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// The stored size at which a chunk of a snapshot ends, in bytes: 1 or more. A larger record is sent in several
    /// chunks.
    pub piece_bytes: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { piece_bytes: if cfg!(test) { 4 << 10 } else { 512 << 10 } }
    }
}

/// The last applied change of each origin.
pub type Positions = BTreeMap<Origin, AppliedPosition>;

/// The version vector of each other region, once it can get no more changes of this region's earlier incarnations.
pub type Ends = BTreeMap<RegionId, VersionVector>;

/// The position in a snapshot at which its next chunk begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The content of the next chunk.
    pub(crate) stage: Stage,
    pub(crate) key: Vec<u8>,
    /// The first field of the first record.
    pub(crate) field: FieldId,
}

/// The parts of a snapshot, in their order. New variants go last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    Records,
    Requests,
    Conflicts,
}

impl Stage {
    pub(crate) const fn keyspace(self) -> Keyspace {
        match self {
            Self::Records => keys::DATA,
            Self::Requests => keys::IDEMPOTENCY,
            Self::Conflicts => keys::CONFLICT,
        }
    }
    pub(crate) const fn next(self) -> Option<Self> {
        match self {
            Self::Records => Some(Self::Requests),
            Self::Requests => Some(Self::Conflicts),
            Self::Conflicts => None,
        }
    }
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Piece {
    pub partition: PartitionId,
    /// The changes that the source had applied before it read the chunk.
    pub positions: Positions,
    /// The first key that the chunk covers, and the one after the last. They are keys of one tenant.
    pub keys: (Vec<u8>, Vec<u8>),
    /// The first and the last field that the chunk covers.
    pub fields: (FieldId, FieldId),
    pub content: Content,
    /// The fields with the merge rule `min`.
    pub minima: BTreeSet<(TableId, FieldId)>,
}

/// The content of a chunk. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Content {
    /// All records in the range, by key.
    Records(BTreeMap<Vec<u8>, Record>),
    /// Results of requests with an idempotency key, so that no request takes effect twice.
    Requests(Vec<(Vec<u8>, Written, Hlc)>),
    /// Concurrent writes that lost.
    Conflicts(Vec<(Vec<u8>, Conflict)>),
}

impl Piece {
    /// Returns the tenants whose data the chunk has or covers.
    pub fn tenants(&self) -> impl Iterator<Item = TenantId> {
        let content: Vec<&[u8]> = match &self.content {
            Content::Records(records) => records.keys().map(Vec::as_slice).collect(),
            Content::Requests(requests) => requests.iter().map(|(key, ..)| key.as_slice()).collect(),
            Content::Conflicts(conflicts) => conflicts.iter().map(|(key, _)| key.as_slice()).collect(),
        };
        let first = &self.keys.0;
        let end = &self.keys.1;
        let of = |key: &[u8]| key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        // The exclusive end is a key of the tenant, or the bare id (8 bytes) of the next tenant.
        let last = if end.len() > 8 { of(end) } else { of(end).saturating_sub(1) };
        let bounds = (!end.is_empty()).then(|| [of(first), last]).into_iter().flatten();
        bounds.chain(content.into_iter().map(of)).map(TenantId::new).collect::<BTreeSet<_>>().into_iter()
    }
}

/// A command about snapshots. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Merges a chunk.
    Join {
        /// The region that the chunk comes from.
        from: RegionId,
        piece: Piece,
        /// The state of the transfer after the chunk.
        transfer: Transfer,
    },
    /// Advances the partition to these positions, whose effects were merged.
    Adopt { partition: PartitionId, positions: Positions },
}

/// The progress of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The changes that the source had applied before it read the first chunk.
    pub positions: Positions,
    /// The next chunk; none if the snapshot is complete.
    pub next: Option<Cursor>,
    /// The changes that this region had applied before it merged the first chunk.
    pub known: VersionVector,
}

impl Transfer {
    /// Begins a snapshot in a region that has applied these changes.
    pub fn begin(known: VersionVector) -> Self {
        Self { positions: Positions::new(), next: Some(Cursor::default()), known }
    }
}

/// The part of a partition that a region may send to another one.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The tenants whose data both may have.
    pub tenants: BTreeSet<TenantId>,
    /// Their fields with the merge rule `min`.
    pub minima: BTreeMap<TenantId, BTreeSet<(TableId, FieldId)>>,
}

/// Returns the first key after this one.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
