//! Fences: decisions of the control plane that a region enforces in the order of its own log.
//!
//! Any node builds transactions, from a copy of the control plane that may be stale. Once a fence is raised, a
//! transaction that was built without knowing of the decision is deferred.
//!
//! Invariant: the outcome of raising a fence covers all writes that this region accepted before it, so a caller with
//! the outcomes of all regions knows which changes to wait for.

pub use crate::command::remove::{ErasedRecords, Fence, FirstFences};

use crate::command::Outcome;
use crate::compat::replay;
use crate::data::{DataMachine, Step};
use crate::defects;
use crate::keys;
use crate::state::derived::{Fences, WHOLE_TENANT};
use crate::view::stored;
use model::codec::{decode, encode};
use model::{FieldId, Hlc, Record, TableId, TenantId, VersionVector};
use std::io;

impl DataMachine {
    /// Returns the highest field id that a record of the table has had. A node that does not know it is outdated.
    pub fn last_field(&self, tenant: TenantId, table: TableId) -> io::Result<Option<FieldId>> {
        self.space.get(keys::DUTY, &keys::last_field(tenant, table))?.as_deref().map(stored).transpose()
    }
}

impl Step<'_> {
    pub(crate) fn fence(&mut self, tenant: TenantId, fence: Fence) -> io::Result<Outcome> {
        let (table, constraints, expiry) = match fence {
            Fence::Constraints(table, version) => (table, version, Hlc::ZERO),
            Fence::Expiry(table, before) => (table, 0, before),
            Fence::Tenant => (WHOLE_TENANT, u32::MAX, Hlc::ZERO),
            Fence::Records(records) => return self.erase_once(tenant, &records, &[].into()).map(Outcome::Reached),
            Fence::Restarted(records, first) => return self.erase_once(tenant, &records, &first).map(Outcome::Reached),
            Fence::Due { table, version, field, before } => {
                self.fence_due(tenant, table, version, (field, before))?;
                (table, version, Hlc::ZERO)
            }
        };
        let old = self.fences(tenant, table)?;
        let new = Fences { constraints: old.constraints.max(constraints), expiry: old.expiry.max(expiry), ..old };
        self.put_fences(tenant, table, new);
        Ok(Outcome::Reached(self.own_changes(tenant)))
    }

    /// Raises the time before which records are due. Another field replaces it, unless that is of an older table.
    fn fence_due(&mut self, tenant: TenantId, table: TableId, version: u32, due: (FieldId, Hlc)) -> io::Result<()> {
        let old = self.fences(tenant, table)?;
        let is_newer = match old.due {
            Some((field, before)) if field == due.0 => before < due.1,
            _ => version >= old.constraints,
        };
        if is_newer {
            self.put_fences(tenant, table, Fences { due: Some(due), ..old });
        }
        Ok(())
    }

    /// Erases records once per erasure: on a repetition, a record with the same key is a new one, and must stay.
    fn erase_once(
        &mut self,
        tenant: TenantId,
        records: &ErasedRecords,
        first: &FirstFences,
    ) -> io::Result<VersionVector> {
        let row = keys::erasure(records.erasure);
        if let Some(done) = self.view.get(keys::DUTY, &row)? {
            return stored(&done);
        }
        // After a restore: if the state covers an earlier fence of this erasure, later local writes are of new records.
        let restored: Option<Vec<VersionVector>> =
            self.view.get(keys::DUTY, &keys::earlier_erasure(records.erasure))?.as_deref().map(stored).transpose()?;
        let changes = self.state.values.vector(tenant.partition(self.machine.partitions));
        let has_fenced = restored.iter().flatten().chain(&records.earlier).any(|earlier| changes.covers(earlier));
        self.erase_records(tenant, records, first, has_fenced && !self.machine.has(defects::CUT_FORGOTTEN))?;
        let done = self.own_changes(tenant);
        self.view.put(keys::DUTY, row, encode(&done));
        Ok(done)
    }

    /// Returns the changes that this region has made in a tenant's partition, in all its incarnations.
    fn own_changes(&self, tenant: TenantId) -> VersionVector {
        let all = self.state.values.vector(tenant.partition(self.machine.partitions));
        all.iter().filter(|(origin, _)| origin.region == self.machine.origin.region).collect()
    }

    /// Returns whether a tenant takes no more writes.
    pub(crate) fn is_closed(&mut self, tenant: TenantId) -> io::Result<bool> {
        Ok(self.fences(tenant, WHOLE_TENANT)?.constraints > 0)
    }

    pub(crate) fn fences(&mut self, tenant: TenantId, table: TableId) -> io::Result<Fences> {
        if let Some(known) = self.state.fences.get(&(tenant, table)) {
            return Ok(*known);
        }
        let row = self.view.get(keys::DUTY, &keys::fences(tenant, table))?;
        let mut found = row.as_deref().map(decode_fences).transpose()?.unwrap_or_default();
        found.has_presence = table == WHOLE_TENANT && self.view.get(keys::DUTY, &keys::presence(tenant))?.is_some();
        found.last_field =
            self.view.get(keys::DUTY, &keys::last_field(tenant, table))?.as_deref().map(stored).transpose()?;
        self.state.fences.insert((tenant, table), found);
        Ok(found)
    }

    pub(crate) fn raise_last_field(&mut self, tenant: TenantId, table: TableId, record: &Record) -> io::Result<()> {
        let Some(&id) = record.fields.keys().next_back().filter(|_| self.edition >= replay::FOURTH) else {
            return Ok(());
        };
        let old = self.fences(tenant, table)?;
        if old.last_field < Some(id) {
            self.view.put(keys::DUTY, keys::last_field(tenant, table), encode(&id));
            self.state.fences.insert((tenant, table), Fences { last_field: Some(id), ..old });
        }
        Ok(())
    }

    pub(crate) fn put_fences(&mut self, tenant: TenantId, table: TableId, fences: Fences) {
        let row = fences.due.map_or_else(|| encode(&fences), |due| encode(&(fences, due)));
        self.view.put(keys::DUTY, keys::fences(tenant, table), row);
        self.state.fences.insert((tenant, table), fences);
    }
}

/// Decodes a row of fences, which has `due` only if it is set.
fn decode_fences(row: &[u8]) -> io::Result<Fences> {
    match decode::<(Fences, (FieldId, Hlc))>(row) {
        Ok((fences, due)) => Ok(Fences { due: Some(due), ..fences }),
        Err(_) => stored(row),
    }
}
