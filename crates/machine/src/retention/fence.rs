//! Fences: decisions of the control plane that a region enforces in the order of its own log.
//!
//! Any node builds transactions, from a copy of the control plane that may be stale. Once a fence is raised, a
//! transaction that was built without knowing of the decision is deferred.
//!
//! Invariant: the outcome of raising a fence covers all writes that this region accepted before it, so a caller with
//! the outcomes of all regions knows which changes to wait for.

pub use crate::command::remove::{Fence, FirstFences, RecordErasure};

use crate::command::Outcome;
use crate::compat::replay;
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::state::table_state::{TableFences, WHOLE_TENANT};
use crate::view::decode_row;
use model::codec::{decode, encode};
use model::{FieldId, Hlc, Record, TableId, TenantId, VersionVector};
use std::io;

impl DataMachine {
    /// Returns the highest field id that a record of the table has had. A node that does not know it is outdated.
    pub fn last_field(&self, tenant: TenantId, table: TableId) -> io::Result<Option<FieldId>> {
        self.state_store.get(keys::AUXILIARY, &keys::last_field(tenant, table))?.as_deref().map(decode_row).transpose()
    }
}

impl Executor<'_> {
    pub(crate) fn raise_fence(&mut self, tenant: TenantId, fence: Fence) -> io::Result<Outcome> {
        let (table, constraints, expiry) = match fence {
            Fence::Constraints(table, version) => (table, version, Hlc::ZERO),
            Fence::Expiry(table, before) => (table, 0, before),
            Fence::Tenant => (WHOLE_TENANT, u32::MAX, Hlc::ZERO),
            Fence::Erasure(records) => return self.erase_once(tenant, &records, &[].into()).map(Outcome::FenceRaised),
            Fence::RestartedErasure(records, first_fences) => {
                return self.erase_once(tenant, &records, &first_fences).map(Outcome::FenceRaised);
            }
            Fence::FieldExpiry { table, version, field, before } => {
                self.raise_field_expiry(tenant, table, version, (field, before))?;
                (table, version, Hlc::ZERO)
            }
        };
        let old = self.fences(tenant, table)?;
        let new = TableFences { constraints: old.constraints.max(constraints), expiry: old.expiry.max(expiry), ..old };
        self.put_fences(tenant, table, new);
        Ok(Outcome::FenceRaised(self.local_changes(tenant)))
    }

    /// Raises the time before which records are due to expire. A fence for another field replaces the stored one,
    /// unless it comes from an older version of the table.
    fn raise_field_expiry(
        &mut self,
        tenant: TenantId,
        table: TableId,
        version: u32,
        field_expiry: (FieldId, Hlc),
    ) -> io::Result<()> {
        let old = self.fences(tenant, table)?;
        let is_newer = match old.due {
            Some((field, before)) if field == field_expiry.0 => before < field_expiry.1,
            _ => version >= old.constraints,
        };
        if is_newer {
            self.put_fences(tenant, table, TableFences { due: Some(field_expiry), ..old });
        }
        Ok(())
    }

    /// Erases records once per erasure: on a repetition, a record with the same key is a new one, and must stay.
    fn erase_once(
        &mut self,
        tenant: TenantId,
        records: &RecordErasure,
        first_fences: &FirstFences,
    ) -> io::Result<VersionVector> {
        let row = keys::erasure(records.erasure);
        if let Some(fence_vector) = self.view.get(keys::AUXILIARY, &row)? {
            return decode_row(&fence_vector);
        }
        // After a restore: if the state covers an earlier fence of this erasure, later local writes are of new records.
        let earlier_fences: Option<Vec<VersionVector>> = self
            .view
            .get(keys::AUXILIARY, &keys::earlier_erasure(records.erasure))?
            .as_deref()
            .map(decode_row)
            .transpose()?;
        let changes = self.state.values.vector(tenant.partition(self.machine.partitions));
        let has_fenced =
            earlier_fences.iter().flatten().chain(&records.first_fence).any(|earlier| changes.covers(earlier));
        self.erase_records(
            tenant,
            records,
            first_fences,
            has_fenced && !self.machine.has_defect(defects::FIRST_FENCE_IGNORED),
        )?;
        let fence_vector = self.local_changes(tenant);
        self.view.put(keys::AUXILIARY, row, encode(&fence_vector));
        Ok(fence_vector)
    }

    /// Returns the changes that this region has made in a tenant's partition, in all its incarnations.
    fn local_changes(&self, tenant: TenantId) -> VersionVector {
        let applied = self.state.values.vector(tenant.partition(self.machine.partitions));
        applied.iter().filter(|(origin, _)| origin.region == self.machine.origin.region).collect()
    }

    /// Returns whether a tenant takes no more writes.
    pub(crate) fn is_tenant_closed(&mut self, tenant: TenantId) -> io::Result<bool> {
        Ok(self.fences(tenant, WHOLE_TENANT)?.constraints > 0)
    }

    pub(crate) fn fences(&mut self, tenant: TenantId, table: TableId) -> io::Result<TableFences> {
        if let Some(cached) = self.state.fences.get(&(tenant, table)) {
            return Ok(*cached);
        }
        let row = self.view.get(keys::AUXILIARY, &keys::fences(tenant, table))?;
        let mut fences = row.as_deref().map(decode_fences).transpose()?.unwrap_or_default();
        fences.has_presence =
            table == WHOLE_TENANT && self.view.get(keys::AUXILIARY, &keys::presence(tenant))?.is_some();
        fences.last_field =
            self.view.get(keys::AUXILIARY, &keys::last_field(tenant, table))?.as_deref().map(decode_row).transpose()?;
        self.state.fences.insert((tenant, table), fences);
        Ok(fences)
    }

    pub(crate) fn raise_last_field(&mut self, tenant: TenantId, table: TableId, record: &Record) -> io::Result<()> {
        let Some(&id) = record.fields.keys().next_back().filter(|_| self.feature_version >= replay::FOURTH) else {
            return Ok(());
        };
        let old = self.fences(tenant, table)?;
        if old.last_field < Some(id) {
            self.view.put(keys::AUXILIARY, keys::last_field(tenant, table), encode(&id));
            self.state.fences.insert((tenant, table), TableFences { last_field: Some(id), ..old });
        }
        Ok(())
    }

    pub(crate) fn put_fences(&mut self, tenant: TenantId, table: TableId, fences: TableFences) {
        let row = fences.due.map_or_else(|| encode(&fences), |field_expiry| encode(&(fences, field_expiry)));
        self.view.put(keys::AUXILIARY, keys::fences(tenant, table), row);
        self.state.fences.insert((tenant, table), fences);
    }
}

/// Decodes a row of fences, which has `field_expiry` only if it is set.
fn decode_fences(row: &[u8]) -> io::Result<TableFences> {
    match decode::<(TableFences, (FieldId, Hlc))>(row) {
        Ok((fences, field_expiry)) => Ok(TableFences { due: Some(field_expiry), ..fences }),
        Err(_) => decode_row(row),
    }
}
