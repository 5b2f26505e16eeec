//! Removing what is left of erased data in one region. The records themselves are deleted by changes, in all regions.
//!
//! Invariant: no command here removes a record that still exists, a change log entry or an audit log entry.

pub use crate::command::remove::EraseCommand;

use crate::command::Outcome;
use crate::data::{DataMachine, Executor};
use crate::inventory::Place;
use crate::state::rows::RowRange;
use crate::{keys, kinds};
use model::{PartitionId, TenantId, VersionVector};
use std::io;
use std::ops::Bound;
use storage::Keyspace;

/// The keyspaces in which single rows may be removed. Convergence or replication depends on the rows of the others.
const REMOVABLE_KEYSPACES: [Keyspace; 4] = [keys::CONFLICT, keys::IDEMPOTENCY, keys::HISTORY, keys::AUDIT_DETAIL];

/// The places whose rows have the tenant's id after their prefix.
const TENANT_KEYED_PLACES: [Place; 5] =
    [Place::Responses, Place::Conflicts, Place::Copies, Place::Versions, Place::Indexes];

/// Returns the ranges with everything of a tenant except for its records.
fn non_record_ranges(tenant: TenantId) -> Vec<RowRange> {
    let from = tenant.get().to_be_bytes();
    let to = (tenant.get() + 1).to_be_bytes();
    let kinds =
        kinds::DATA_GROUP_ROWS.iter().filter(|kind| kind.3.is_some_and(|place| TENANT_KEYED_PLACES.contains(&place)));
    kinds.map(|(keyspace, prefix, ..)| (*keyspace, [prefix, &from[..]].concat(), [prefix, &to[..]].concat())).collect()
}

impl Executor<'_> {
    pub(crate) fn erase(&mut self, command: EraseCommand) -> io::Result<Outcome> {
        match command {
            EraseCommand::DeletedRecords(records) => {
                for row in records {
                    let (tenant, table, key) = keys::parse_record(&row);
                    if let Some(old) = self.load_record(tenant, table, key)?.filter(|old| !old.exists()) {
                        self.replace_record(tenant, table, key, Some(&old), None)?;
                    }
                }
            }
            EraseCommand::Rows(rows) => {
                let removable =
                    rows.into_iter().filter(|(keyspace, _)| REMOVABLE_KEYSPACES.contains(&Keyspace(*keyspace)));
                removable.for_each(|(keyspace, key)| self.view.delete(Keyspace(keyspace), key));
            }
            EraseCommand::AuditKeyLists(lists) => {
                for (index, list) in lists {
                    let key = keys::number(index);
                    let next = keys::number(index + 1);
                    if self.view.get(keys::AUDIT_DETAIL, &key)?.is_some() {
                        // A put alone would leave the row in its chunk.
                        self.view.delete_range(keys::AUDIT_DETAIL, key.into(), next.into());
                        self.view.put(keys::AUDIT_DETAIL, key, list);
                    }
                }
            }
            EraseCommand::Tenant(tenant) => {
                non_record_ranges(tenant)
                    .into_iter()
                    .for_each(|(keyspace, from, to)| self.view.delete_range(keyspace, from, to));
                self.state.table_states.retain(|(owner, _), _| *owner != tenant);
            }
        }
        Ok(Outcome::Done)
    }
}

impl DataMachine {
    /// Returns whether a tenant has records or tombstones.
    pub fn has_records(&self, tenant: TenantId) -> io::Result<bool> {
        let from = tenant.get().to_be_bytes();
        let to = (tenant.get() + 1).to_be_bytes();
        self.has_rows(tenant, (keys::DATA, from.to_vec(), to.to_vec()))
    }

    /// Returns whether a tenant has anything but records.
    pub fn has_non_record_rows(&self, tenant: TenantId) -> io::Result<bool> {
        for range in non_record_ranges(tenant) {
            if self.has_rows(tenant, range)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails unless the tenant's partition is open: its rows would seem to be erased after a move.
    fn has_rows(&self, tenant: TenantId, (keyspace, from, to): RowRange) -> io::Result<bool> {
        let scan = || self.state_store.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), false, 1);
        Ok(!self.while_open(tenant.partition(self.partitions), scan)?.is_empty())
    }

    /// Returns whether the change log still has any change that `last` covers.
    pub fn has_changes_up_to(&self, partition: PartitionId, last: &VersionVector) -> io::Result<bool> {
        for (origin, last) in last.iter() {
            let first = self.changes_after(partition, origin, 0, 1)?;
            if first.first().is_some_and(|first| first.header.sequence <= last) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
