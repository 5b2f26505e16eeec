//! Queries of ownerships and routes, as of the last applied entry.
//!
//! A node that does not hold a group has no rows of it, and so gets the initial placement of the partitions.
//!
//! Invariant: a read through `while_open` fails with [`MOVED`] unless the partition was open both before and after it.

use crate::data::DataMachine;
use crate::defects;
use crate::keys;
use crate::state::ownership::{Ownership, OwnershipStage, OwnershipTable, PartitionRoute};
use crate::view::decode_row;
use model::{GroupId, PartitionId, TableId, TenantId};
use std::collections::BTreeSet;
use std::io;
use storage::StateStore;
use tokio::sync::watch;

/// The kind of error of a read of a partition that the group does not serve.
pub const MOVED: io::ErrorKind = io::ErrorKind::StaleNetworkFileHandle;

/// Returns the partitions that are open in the state of a group.
pub fn open_partitions(
    state_store: &dyn StateStore,
    group: GroupId,
    partitions: u16,
    groups: u16,
) -> io::Result<BTreeSet<PartitionId>> {
    let ownerships = OwnershipTable::load(state_store)?;
    let is_open =
        |partition: &PartitionId| ownerships.ownership(*partition, group, groups).stage == OwnershipStage::Open;
    Ok((0..partitions).map(PartitionId::new).filter(is_open).collect())
}

fn moved_error(partition: PartitionId) -> io::Error {
    io::Error::new(MOVED, format!("partition {} is moving, or is in another group", partition.get()))
}

impl DataMachine {
    /// Returns whether the group serves a partition.
    pub fn owns(&self, partition: PartitionId) -> bool {
        self.is_open(partition, self.ownerships.load().rows.get(&partition))
    }

    /// Like [`DataMachine::owns`], but reads the store, which changes first. It confirms an earlier read of rows.
    pub fn is_open_in_store(&self, partition: PartitionId) -> bool {
        self.require_open(&*self.state_store, partition).is_ok()
    }

    /// Returns a number that rises with each move of a partition to or from this group.
    pub fn generation(&self, partition: PartitionId) -> u64 {
        self.ownerships.load().rows.get(&partition).map_or(0, |ownership| ownership.generation)
    }

    pub fn ownership(&self, partition: PartitionId) -> Ownership {
        self.ownerships.load().ownership(partition, self.group, self.groups)
    }

    /// Returns the group of a partition that has ever moved. Only the home group knows.
    pub fn route(&self, partition: PartitionId) -> Option<GroupId> {
        self.ownerships.load().routes.get(&partition).map(|route| route.group)
    }

    /// Returns the whole route of any partition. Only the home group knows.
    pub fn full_route(&self, partition: PartitionId) -> PartitionRoute {
        self.ownerships.load().route(partition, self.groups)
    }

    /// Returns the groups that have had a partition, without the current one. Only the home group knows.
    pub fn former_groups(&self, partition: PartitionId) -> BTreeSet<GroupId> {
        self.full_route(partition).former
    }

    /// Returns the partitions that are being imported, are sealed, or are being sent by this node.
    pub fn moving_partitions(&self) -> BTreeSet<PartitionId> {
        let exported = self.current_export();
        let ownerships = self.ownerships.load();
        let rows = ownerships
            .rows
            .iter()
            .filter(|(_, row)| matches!(row.stage, OwnershipStage::Importing(_) | OwnershipStage::Sealed(_)));
        rows.map(|(partition, _)| *partition).chain(exported.map(|attempt| attempt.partition)).collect()
    }

    /// Notifies after an ownership or a route has changed, or an export has ended.
    pub fn subscribe_ownership(&self) -> watch::Receiver<()> {
        self.ownership_changed.subscribe()
    }

    /// Returns an estimate of the size of a tenant's records; 0 if the disk fails.
    pub fn tenant_bytes(&self, tenant: TenantId) -> u64 {
        let from = tenant.get().to_be_bytes();
        let to = (tenant.get() + 1).to_be_bytes();
        self.state_store.range_bytes(keys::DATA, &from, &to).unwrap_or(0)
    }

    /// Like [`Self::tenant_bytes`], for one table.
    pub fn table_bytes(&self, tenant: TenantId, table: TableId) -> u64 {
        self.state_store
            .range_bytes(keys::DATA, &keys::record(tenant, table, ""), &keys::table_end(tenant, table))
            .unwrap_or(0)
    }

    /// Returns whether the group serves a partition, given its row.
    pub(crate) fn is_open(&self, partition: PartitionId, row: Option<&Ownership>) -> bool {
        match row.map(|ownership| &ownership.stage) {
            None => partition.group(self.groups) == self.group,
            Some(OwnershipStage::Open) => true,
            Some(OwnershipStage::Sealed(_)) => self.has_defect(defects::SEAL_IGNORED),
            Some(OwnershipStage::Gone | OwnershipStage::Importing(_)) => false,
        }
    }

    /// Fails with [`MOVED`] unless a state of this group has a partition open.
    pub(crate) fn require_open(&self, state_store: &dyn StateStore, partition: PartitionId) -> io::Result<()> {
        let row: Option<Ownership> =
            state_store.get(keys::META, &keys::ownership(partition))?.as_deref().map(decode_row).transpose()?;
        if self.is_open(partition, row.as_ref()) { Ok(()) } else { Err(moved_error(partition)) }
    }

    /// Reads from the live state, and fails with [`MOVED`] unless the partition was open before and after.
    pub(crate) fn while_open<T>(&self, partition: PartitionId, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if !self.owns(partition) {
            return Err(moved_error(partition));
        }
        let result = read()?;
        // The copy in memory changes only after the rows, so it may be too late for this check.
        self.require_open(&*self.state_store, partition).map(|()| result)
    }
}
