//! The values of a group that are kept in memory. They are read from the written rows, so they are the same whether
//! this node evaluated the commands or only wrote their effects.

use super::ownership::{OwnershipStage, OwnershipTable};
use super::tap::WriteTap;
use crate::command::Lease;
use crate::keys;
use crate::view::decode_row;
use audit::Frontier;
use model::{Hlc, Origin, PartitionId, RegionId, TenantId, VersionVector};
use replication::AppliedPosition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::batch::{Update, Write};
use storage::{Batch, StateStore};

/// The changes that each region has made durable, by partition.
pub type RegionProgress = BTreeMap<RegionId, BTreeMap<PartitionId, VersionVector>>;

pub type VectorsByPartition = Arc<BTreeMap<PartitionId, VersionVector>>;

/// Values of a group that share one row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scalars {
    pub(crate) hlc: Hlc,
    pub(crate) next_event: u64,
}

/// The values of a group that commands depend on.
#[derive(Clone, Default)]
pub(crate) struct GroupValues {
    pub(crate) scalars: Scalars,
    /// The last applied change of each origin, with the head of the hash chain.
    pub(crate) positions: BTreeMap<PartitionId, BTreeMap<Origin, AppliedPosition>>,
    pub(crate) progress: RegionProgress,
    /// The changes whose effects may be in records merged from another region's snapshot, by partition.
    pub(crate) merged_vectors: BTreeMap<PartitionId, VersionVector>,
    pub(crate) ownerships: Arc<OwnershipTable>,
}

impl GroupValues {
    /// Returns the last applied change of each origin in a partition.
    pub(crate) fn vector(&self, partition: PartitionId) -> VersionVector {
        let positions = self.positions.get(&partition).into_iter().flatten();
        positions.map(|(origin, position)| (*origin, position.sequence)).collect()
    }

    /// Returns the positions without those of sealed partitions.
    pub(crate) fn open_positions(&self) -> impl Iterator<Item = (&PartitionId, &BTreeMap<Origin, AppliedPosition>)> {
        self.positions.iter().filter(|(partition, _)| !self.ownerships.is_closed(**partition))
    }

    /// Returns the version vectors of all open partitions that have changes.
    pub(crate) fn vectors(&self) -> VectorsByPartition {
        Arc::new(self.open_positions().map(|(partition, _)| (*partition, self.vector(*partition))).collect())
    }

    /// Loads the row of an ownership or a route. The batch that releases a partition also deletes its other rows.
    fn load_ownership_row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        Arc::make_mut(&mut self.ownerships).load_row(key, value)?;
        if let Some(partition) = keys::parse_ownership(key)
            && matches!(self.ownerships.rows[&partition].stage, OwnershipStage::Gone | OwnershipStage::Importing(_))
        {
            self.positions.remove(&partition);
            self.merged_vectors.remove(&partition);
        }
        Ok(())
    }

    /// Returns the last applied position of an origin in a partition.
    pub(crate) fn position(&self, partition: PartitionId, origin: Origin) -> AppliedPosition {
        self.positions.get(&partition).and_then(|origins| origins.get(&origin)).copied().unwrap_or_default()
    }
}

/// The values as of the last applied entry, for the rest of the node. They are always equal to the stored rows.
#[derive(Default)]
pub(crate) struct AppliedState {
    pub(crate) values: GroupValues,
    /// The tree of the audit log.
    pub(crate) frontier: Frontier,
    /// The writes to a partition that this node is copying. Loading the values ends the copy.
    pub(crate) tap: Option<WriteTap>,
}

impl AppliedState {
    /// Reads the values from a state store.
    pub(crate) fn load(state_store: &dyn StateStore) -> io::Result<Self> {
        let mut applied = Self::default();
        for (key, value) in state_store.scan(keys::META, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)? {
            applied.apply_write((keys::META, &key, Update::Put(&value)))?;
        }
        Ok(applied)
    }

    /// Updates the values from the rows of a batch, and returns which kinds of state have changed.
    pub(crate) fn apply_batch(&mut self, batch: &Batch) -> io::Result<DirtyFlags> {
        let mut dirty = DirtyFlags::default();
        for write in batch.writes() {
            self.apply_write(write)?;
            dirty.has_lease_assignment |= is_lease_assignment(write);
            match write {
                (keys::META, key, _) if OwnershipTable::is_table_key(key) => dirty.has_ownerships = true,
                (keys::META, key, _) => {
                    dirty.partitions.extend(keys::parse_chain_head(key).map(|(partition, _)| partition))
                }
                (keys::DATA, key, _) => {
                    dirty.has_records = true;
                    dirty.has_platform_records |= key.starts_with(&TenantId::PLATFORM.get().to_be_bytes());
                }
                _ => {}
            }
        }
        Ok(dirty)
    }

    fn apply_write(&mut self, (keyspace, key, update): Write<'_>) -> io::Result<()> {
        let (keys::META, Some(value)) = (keyspace, update.value()) else { return Ok(()) };
        if key == keys::META_SCALARS {
            self.values.scalars = decode_row(value)?;
        } else if key == keys::META_FRONTIER {
            (self.frontier, _) = decode_frontier(value)?;
        } else if let Some((partition, origin)) = keys::parse_chain_head(key) {
            self.values.positions.entry(partition).or_default().insert(origin, decode_row(value)?);
        } else if let Some(region) = keys::parse_progress(key) {
            self.values.progress.insert(region, decode_row(value)?);
        } else if let Some(partition) = keys::parse_merged_vector(key) {
            self.values.merged_vectors.insert(partition, decode_row(value)?);
        } else if OwnershipTable::is_table_key(key) {
            self.values.load_ownership_row(key, value)?;
        }
        Ok(())
    }
}

/// The kinds of state that a batch has changed, for notifying waiting tasks.
#[derive(Default)]
pub(crate) struct DirtyFlags {
    /// A leased task is given to a node.
    pub(crate) has_lease_assignment: bool,
    /// The partitions that have new changes.
    pub(crate) partitions: Vec<PartitionId>,
    /// Ownerships or routes were changed.
    pub(crate) has_ownerships: bool,
    /// Records were changed.
    pub(crate) has_records: bool,
    /// Records of the platform's own tenant were changed.
    pub(crate) has_platform_records: bool,
}

/// Decodes the stored state of an audit log writer: the tree, and the time of the last entry.
pub(crate) fn decode_frontier(row: &[u8]) -> io::Result<(Frontier, Hlc)> {
    let (frontier, hlc): (Vec<u8>, Hlc) = decode_row(row)?;
    let frontier = Frontier::decode(&frontier).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((frontier, hlc))
}

/// Returns whether a write gives a leased task to a node. Checkpoints write the lease too, with their number.
fn is_lease_assignment((keyspace, key, update): Write<'_>) -> bool {
    keyspace == keys::AUXILIARY
        && keys::lease_task(key).is_some()
        && update
            .value()
            .and_then(|value| decode_row::<Lease>(value).ok())
            .is_some_and(|lease| lease.last_checkpoint == 0)
}
