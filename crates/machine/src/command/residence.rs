//! The row that a region keeps for a tenant whose regions were changed, and the commands that change it.

use crate::keys;
use model::{FieldId, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use storage::Keyspace;

/// The state of a tenant in one region. A tenant that was never moved has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPresence {
    /// The epoch of the topology that gave the role. Commands of earlier epochs are ignored.
    pub epoch: u64,
    pub role: RegionRole,
    /// The epoch of the last barrier.
    pub barrier_epoch: u64,
    /// The changes that were applied when that barrier was raised.
    pub barrier_vector: VersionVector,
    /// The changes whose effects came in a copy. The change log here cannot tell a feed about them.
    pub copied_vector: VersionVector,
}

/// The part that a region has in a tenant's move. New variants go last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionRole {
    /// The region serves what it has, because no other is known to have more: after a restore or a loss.
    #[default]
    Assumed,
    Filling(FillProgress),
    Serving,
    /// The region is about to leave. It serves reads, and takes no writes from before the barrier.
    Closed,
    /// The region removes its records, from this key on.
    Erasing(Vec<u8>),
    /// The region removes the content of the tenant's changes from its change log, after this key. The key may be
    /// followed by the version vector at which that ends.
    Withholding(Vec<u8>),
    Left,
}

impl RegionRole {
    /// Returns whether the region has all of the tenant, up to its version vector.
    pub const fn has_full_copy(&self) -> bool {
        matches!(self, Self::Assumed | Self::Serving | Self::Closed)
    }
}

/// The progress of a fill: the copying of a tenant into a new region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillProgress {
    /// The next chunk; `None` once all are here.
    pub next: Option<FillCursor>,
    /// The changes that the source of the next chunk must have.
    pub min_vector: VersionVector,
    /// Whether changes need their content. Those before the first chunk do not: every chunk has their effects.
    pub needs_content: bool,
    pub copied_bytes: u64,
}

impl FillProgress {
    pub(crate) fn new(tenant: TenantId, min_vector: VersionVector) -> Self {
        Self { next: Some(FillStage::Records.first_cursor(tenant)), min_vector, needs_content: false, copied_bytes: 0 }
    }
}

/// The kinds of rows that are copied, in their order. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FillStage {
    Records,
    Versions,
    Conflicts,
    IdempotencyRows,
}

impl FillStage {
    /// Returns the keyspace of a tenant's rows, their first key, and the one after the last.
    pub(crate) fn range(self, tenant: TenantId) -> (Keyspace, Vec<u8>, Vec<u8>) {
        let (keyspace, prefix) = match self {
            Self::Records => (keys::DATA, ""),
            Self::Versions => (keys::HISTORY, "v"),
            Self::Conflicts => (keys::CONFLICT, ""),
            Self::IdempotencyRows => (keys::IDEMPOTENCY, ""),
        };
        let key = |id: u64| [prefix.as_bytes(), &id.to_be_bytes()[..]].concat();
        (keyspace, key(tenant.get()), key(tenant.get() + 1))
    }

    pub(crate) fn first_cursor(self, tenant: TenantId) -> FillCursor {
        FillCursor { stage: self, key: self.range(tenant).1, field: FieldId::new(0) }
    }

    pub(crate) const fn next(self) -> Option<Self> {
        match self {
            Self::Records => Some(Self::Versions),
            Self::Versions => Some(Self::Conflicts),
            Self::Conflicts => Some(Self::IdempotencyRows),
            Self::IdempotencyRows => None,
        }
    }
}

/// The position at which a chunk starts. It contains a record's key, so it must stay in the tenant's regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillCursor {
    pub(crate) stage: FillStage,
    pub(crate) key: Vec<u8>,
    /// The first field of the first row.
    pub(crate) field: FieldId,
}

/// All rows of a tenant in a range of keys, or some fields of one large row, from one snapshot of storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillChunk {
    pub(crate) start: FillCursor,
    /// The key after the range.
    pub(crate) end: Vec<u8>,
    pub(crate) last_field: FieldId,
    pub(crate) rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// The changes whose effects it has. The receiver needs them before it takes the chunk.
    pub source_vector: VersionVector,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidenceCommand {
    pub tenant: TenantId,
    /// The epoch of the topology that asks for it.
    pub epoch: u64,
    pub action: ResidenceAction,
}

/// One step of a tenant's move in one region. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResidenceAction {
    /// Begins to copy the tenant, unless a copy is in progress.
    StartFill,
    Copy(FillChunk),
    /// Ends a complete copy, if the region has these changes. It serves the tenant from then on.
    Confirm(VersionVector),
    /// Raises the barrier of the command's epoch.
    RaiseBarrier {
        is_leaving: bool,
    },
    /// Serves a tenant without a fill: after a cancelled move, or if no region has a copy.
    Open,
    /// Erases the next part of the tenant.
    Erase,
}

/// The outcome of a [`ResidenceCommand`]. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResidenceOutcome {
    /// The command is outdated, or does not fit the role.
    Ignored,
    /// The state after the command.
    Done(TenantPresence),
}
