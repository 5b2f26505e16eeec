//! Copies of tables: a new table stays hidden until it has all records.

use super::state::{ControlOutcome, ControlState, TableDetails, TableProvenance, put_tenant};
use super::table::{is_name_taken, next_id, put_details};
use super::{lineage, relabel, retention};
use crate::compat::since;
use crate::view::StateView;
use model::{Table, TableId, Tenant, TenantId};

/// Creates the hidden target table of a copy. A background task then copies the records ([`crate::records::copy`]).
pub(super) fn start(
    control: &mut ControlState,
    view: &mut StateView,
    (tenant, from): (TenantId, TableId),
    name: String,
    now_ms: u64,
) -> ControlOutcome {
    let Some(tenant_info) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM).cloned() else {
        return ControlOutcome::Missing;
    };
    let Some(source) = tenant_info.tables.iter().find(|table| table.id == from) else { return ControlOutcome::Missing };
    if source.is_bucket() {
        return ControlOutcome::Invalid("a bucket cannot be copied as a table".into());
    }
    if control.incomplete_tables(&tenant_info, &tenant_info.allowed_regions).any(|table| table.id == from) {
        return ControlOutcome::Invalid("a region lacks records of this table: see `holdfast cluster status`".into());
    }
    if is_name_taken(control, &tenant_info, &name) {
        return ControlOutcome::Exists;
    }
    if control.running_copies(tenant).any(|(_, other)| other == from) {
        return ControlOutcome::Invalid("another copy of this table is being made: wait until it is there".into());
    }
    let table = Table { id: next_id(control, &tenant_info), name, fields: source.fields.clone(), version: 1 };
    if let Err(error) = table.check() {
        return ControlOutcome::Invalid(error.to_string());
    }
    let source_details = control.details(tenant, from).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    // Without `..`, so that a new setting cannot be forgotten. The records arrive with only the current fields, in
    // their current types, and a bucket was refused above.
    let TableDetails {
        indexes,
        next_index,
        rules,
        is_strong,
        history_days,
        combines_reads,
        expires_at,
        retired: _,
        evolved: _,
        dropped: _,
        copying: _,
        bucket: _,
        limits: _,
        later_stock: _,
    } = source_details;
    let copying = Some((table.clone(), from));
    let details = TableDetails {
        indexes,
        next_index,
        rules,
        is_strong,
        history_days,
        combines_reads,
        expires_at: expires_at.filter(|_| control.feature_version >= since::COPIED_EXPIRY),
        copying,
        ..TableDetails::default()
    };
    put_details(control, view, tenant, table.id, details);
    let provenance = TableProvenance { table: from, point_in_time_ms: now_ms, is_restored: false };
    lineage::put(control, view, (tenant, table.id), provenance);
    relabel::on_table_derived(control, view, tenant, &table, provenance);
    ControlOutcome::Table(table)
}

/// Makes a completed copy visible as a table of its tenant.
pub(super) fn finish(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: TableId,
) -> ControlOutcome {
    let details = control.details(tenant, table).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    let (Some(tenant_info), Some((copy, from))) = (control.tenants.get(&tenant), details.copying.clone()) else {
        return ControlOutcome::Missing;
    };
    let mut tenant_info = Tenant::clone(tenant_info);
    tenant_info.tables.push(copy.clone());
    tenant_info.tables.sort_by_key(|table| table.id);
    put_tenant(control, view, tenant_info);
    put_details(control, view, tenant, table, TableDetails { copying: None, ..details });
    retention::inherit(control, view, tenant, from, table);
    ControlOutcome::Table(copy)
}
