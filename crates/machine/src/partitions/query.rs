//! Queries of ownerships and routes, as of the last applied entry.
//!
//! A node that does not hold a group has no rows of it, and so gets the initial placement of the partitions.
//!
//! Invariant: a read through `while_open` fails with [`MOVED`] unless the partition was open both before and after it.

use crate::data::DataMachine;
use crate::defects;
use crate::keys;
use crate::state::ownership::{Ownership, Ownerships, Route, Stage};
use crate::view::stored;
use model::{GroupId, PartitionId, TableId, TenantId};
use std::collections::BTreeSet;
use std::io;
use storage::StateStore;
use tokio::sync::watch;

/// The kind of error of a read of a partition that the group does not serve.
pub const MOVED: io::ErrorKind = io::ErrorKind::StaleNetworkFileHandle;

/// Returns the partitions that are open in the state of a group.
pub fn owned_in(
    space: &dyn StateStore,
    group: GroupId,
    partitions: u16,
    groups: u16,
) -> io::Result<BTreeSet<PartitionId>> {
    let ownerships = Ownerships::load(space)?;
    let is_open = |partition: &PartitionId| ownerships.ownership(*partition, group, groups).stage == Stage::Open;
    Ok((0..partitions).map(PartitionId::new).filter(is_open).collect())
}

fn moved(partition: PartitionId) -> io::Error {
    io::Error::new(MOVED, format!("partition {} is moving, or is in another group", partition.get()))
}

impl DataMachine {
    /// Returns whether the group serves a partition.
    pub fn owns(&self, partition: PartitionId) -> bool {
        self.is_open(partition, self.ownerships.load().rows.get(&partition))
    }

    /// Like [`DataMachine::owns`], but reads the store, which changes first. It confirms an earlier read of rows.
    pub fn has_open(&self, partition: PartitionId) -> bool {
        self.require_open(&*self.space, partition).is_ok()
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
    pub fn full_route(&self, partition: PartitionId) -> Route {
        self.ownerships.load().route(partition, self.groups)
    }

    /// Returns the groups that have had a partition, without the current one. Only the home group knows.
    pub fn former_groups(&self, partition: PartitionId) -> BTreeSet<GroupId> {
        self.full_route(partition).former
    }

    /// Returns the partitions that are being imported, are sealed, or are being sent by this node.
    pub fn moving(&self) -> BTreeSet<PartitionId> {
        let exported = self.exported();
        let ownerships = self.ownerships.load();
        let rows =
            ownerships.rows.iter().filter(|(_, row)| matches!(row.stage, Stage::Importing(_) | Stage::Sealed(_)));
        rows.map(|(partition, _)| *partition).chain(exported.map(|attempt| attempt.partition)).collect()
    }

    /// Notifies after an ownership or a route has changed, or an export has ended.
    pub fn ownership_changes(&self) -> watch::Receiver<()> {
        self.ownership_changed.subscribe()
    }

    /// Returns an estimate of the size of a tenant's records; 0 if the disk fails.
    pub fn tenant_bytes(&self, tenant: TenantId) -> u64 {
        let from = tenant.get().to_be_bytes();
        let to = (tenant.get() + 1).to_be_bytes();
        self.space.range_bytes(keys::DATA, &from, &to).unwrap_or(0)
    }

    /// Like [`Self::tenant_bytes`], for one table.
    pub fn table_bytes(&self, tenant: TenantId, table: TableId) -> u64 {
        self.space
            .range_bytes(keys::DATA, &keys::record(tenant, table, ""), &keys::table_end(tenant, table))
            .unwrap_or(0)
    }

    /// Returns whether the group serves a partition, given its row.
    pub(crate) fn is_open(&self, partition: PartitionId, row: Option<&Ownership>) -> bool {
        match row.map(|ownership| &ownership.stage) {
            None => partition.group(self.groups) == self.group,
            Some(Stage::Open) => true,
            Some(Stage::Sealed(_)) => self.has(defects::SEAL_IGNORED),
            Some(Stage::Gone | Stage::Importing(_)) => false,
        }
    }

    /// Fails with [`MOVED`] unless a state of this group has a partition open.
    pub(crate) fn require_open(&self, space: &dyn StateStore, partition: PartitionId) -> io::Result<()> {
        let row: Option<Ownership> =
            space.get(keys::META, &keys::ownership(partition))?.as_deref().map(stored).transpose()?;
        if self.is_open(partition, row.as_ref()) { Ok(()) } else { Err(moved(partition)) }
    }

    /// Reads from the live state, and fails with [`MOVED`] unless the partition was open before and after.
    pub(crate) fn while_open<T>(&self, partition: PartitionId, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if !self.owns(partition) {
            return Err(moved(partition));
        }
        let found = read()?;
        // The copy in memory changes only after the rows, so it may be too late for this check.
        self.require_open(&*self.space, partition).map(|()| found)
    }
}
