//! The chunks in which a partition's snapshot is sent to another region, and the cursor between them.
//!
//! A chunk covers a key range of one tenant. A record that is larger than a chunk is split by ranges of fields.

use super::outcome::WriteResult;
use crate::keys;
use model::{FieldId, Hlc, Origin, PartitionId, Record, RegionId, TableId, TenantId, VersionVector};
use replication::{AppliedPosition, Conflict};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage::Keyspace;

/// The highest number of rows in a chunk.
pub(crate) const CHUNK_ROWS_MAX: usize = 1_000;
/// The first and the last field that a record can have.
pub(crate) const ALL_FIELDS: (FieldId, FieldId) = (FieldId::new(0), FieldId::new(u16::MAX));

/// Sizes that tests lower, so that small records take the code paths of large ones. Nodes need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkSizes {
    /// The stored size at which a chunk of a snapshot ends, in bytes: 1 or more. A larger record is sent in several
    /// chunks.
    pub chunk_bytes: usize,
}

impl Default for ChunkSizes {
    fn default() -> Self {
        Self { chunk_bytes: if cfg!(test) { 4 << 10 } else { 512 << 10 } }
    }
}

/// The last applied change of each origin.
pub type Positions = BTreeMap<Origin, AppliedPosition>;

/// The version vector of each other region, once it can get no more changes of this region's earlier incarnations.
pub type FinalVectors = BTreeMap<RegionId, VersionVector>;

/// The position in a snapshot at which its next chunk begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotCursor {
    /// The content of the next chunk.
    pub(crate) stage: SnapshotStage,
    pub(crate) key: Vec<u8>,
    /// The first field of the first record.
    pub(crate) field: FieldId,
}

/// The parts of a snapshot, in their order. New variants go last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SnapshotStage {
    #[default]
    Records,
    IdempotencyRows,
    Conflicts,
}

impl SnapshotStage {
    pub(crate) const fn keyspace(self) -> Keyspace {
        match self {
            Self::Records => keys::DATA,
            Self::IdempotencyRows => keys::IDEMPOTENCY,
            Self::Conflicts => keys::CONFLICT,
        }
    }
    pub(crate) const fn next(self) -> Option<Self> {
        match self {
            Self::Records => Some(Self::IdempotencyRows),
            Self::IdempotencyRows => Some(Self::Conflicts),
            Self::Conflicts => None,
        }
    }
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    pub partition: PartitionId,
    /// The changes that the source had applied before it read the chunk.
    pub positions: Positions,
    /// The first key that the chunk covers, and the one after the last. They are keys of one tenant.
    pub keys: (Vec<u8>, Vec<u8>),
    /// The first and the last field that the chunk covers.
    pub fields: (FieldId, FieldId),
    pub content: ChunkContent,
    /// The fields with the merge rule `min`.
    pub min_fields: BTreeSet<(TableId, FieldId)>,
}

/// The content of a chunk. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ChunkContent {
    /// All records in the range, by key.
    Records(BTreeMap<Vec<u8>, Record>),
    /// Results of requests with an idempotency key, so that no request takes effect twice.
    IdempotencyRows(Vec<(Vec<u8>, WriteResult, Hlc)>),
    /// Concurrent writes that lost.
    Conflicts(Vec<(Vec<u8>, Conflict)>),
}

impl SnapshotChunk {
    /// Returns the tenants whose data the chunk has or covers.
    pub fn tenants(&self) -> impl Iterator<Item = TenantId> {
        let content_keys: Vec<&[u8]> = match &self.content {
            ChunkContent::Records(records) => records.keys().map(Vec::as_slice).collect(),
            ChunkContent::IdempotencyRows(requests) => requests.iter().map(|(key, ..)| key.as_slice()).collect(),
            ChunkContent::Conflicts(conflicts) => conflicts.iter().map(|(key, _)| key.as_slice()).collect(),
        };
        let first = &self.keys.0;
        let end = &self.keys.1;
        let tenant_id = |key: &[u8]| key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        // The exclusive end is a key of the tenant, or the bare id (8 bytes) of the next tenant.
        let last = if end.len() > 8 { tenant_id(end) } else { tenant_id(end).saturating_sub(1) };
        let bounds = (!end.is_empty()).then(|| [tenant_id(first), last]).into_iter().flatten();
        bounds.chain(content_keys.into_iter().map(tenant_id)).map(TenantId::new).collect::<BTreeSet<_>>().into_iter()
    }
}

/// A command about snapshots. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Merges a chunk.
    Merge {
        /// The region that the chunk comes from.
        from: RegionId,
        chunk: SnapshotChunk,
        /// The state of the transfer after the chunk.
        transfer: SnapshotTransfer,
    },
    /// Advances the partition to these positions, whose effects were merged.
    Adopt { partition: PartitionId, positions: Positions },
}

/// The progress of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTransfer {
    /// The changes that the source had applied before it read the first chunk.
    pub positions: Positions,
    /// The next chunk; none if the snapshot is complete.
    pub next: Option<SnapshotCursor>,
    /// The changes that this region had applied before it merged the first chunk.
    pub start_vector: VersionVector,
}

impl SnapshotTransfer {
    /// Begins a snapshot in a region that has applied these changes.
    pub fn new(start_vector: VersionVector) -> Self {
        Self { positions: Positions::new(), next: Some(SnapshotCursor::default()), start_vector }
    }
}

/// The part of a partition that a region may send to another one.
#[derive(Clone, Debug, Default)]
pub struct SnapshotScope {
    /// The tenants whose data both may have.
    pub tenants: BTreeSet<TenantId>,
    /// Their fields with the merge rule `min`.
    pub min_fields: BTreeMap<TenantId, BTreeSet<(TableId, FieldId)>>,
}

/// Returns the first key after this one.
pub(crate) fn next_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
