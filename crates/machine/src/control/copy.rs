//! Copies of tables: a new table stays hidden until it has all records.

use super::state::{Control, ControlOutcome, Source, TableDetails, put_tenant};
use super::table::{is_taken, next_id, put_details};
use super::{relabel, retention, source};
use crate::compat::since;
use crate::view::View;
use model::{Table, TableId, Tenant, TenantId};

/// Creates the hidden target table of a copy. A background task then copies the records ([`crate::records::copy`]).
pub(super) fn begin(
    control: &mut Control,
    view: &mut View,
    (tenant, from): (TenantId, TableId),
    name: String,
    now_ms: u64,
) -> ControlOutcome {
    let Some(owner) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM).cloned() else {
        return ControlOutcome::Missing;
    };
    let Some(source) = owner.tables.iter().find(|table| table.id == from) else { return ControlOutcome::Missing };
    if source.is_bucket() {
        return ControlOutcome::Invalid("a bucket cannot be copied as a table".into());
    }
    if control.incomplete(&owner, &owner.allowed_regions).any(|table| table.id == from) {
        return ControlOutcome::Invalid("a region lacks records of this table: see `holdfast cluster status`".into());
    }
    if is_taken(control, &owner, &name) {
        return ControlOutcome::Exists;
    }
    if control.copies(tenant).any(|(_, other)| other == from) {
        return ControlOutcome::Invalid("another copy of this table is being made: wait until it is there".into());
    }
    let table = Table { id: next_id(control, &owner), name, fields: source.fields.clone(), version: 1 };
    if let Err(error) = table.check() {
        return ControlOutcome::Invalid(error.to_string());
    }
    let known = control.details(tenant, from).map(|details| TableDetails::clone(&details)).unwrap_or_default();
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
    } = known;
    let copying = Some((table.clone(), from));
    let details = TableDetails {
        indexes,
        next_index,
        rules,
        is_strong,
        history_days,
        combines_reads,
        expires_at: expires_at.filter(|_| control.edition >= since::COPIED_EXPIRY),
        copying,
        ..TableDetails::default()
    };
    put_details(control, view, tenant, table.id, details);
    let origin = Source { table: from, moment_ms: now_ms, is_restored: false };
    source::put(control, view, (tenant, table.id), origin);
    relabel::derived(control, view, tenant, &table, origin);
    ControlOutcome::Table(table)
}

/// Makes a completed copy visible as a table of its tenant.
pub(super) fn finish(control: &mut Control, view: &mut View, tenant: TenantId, table: TableId) -> ControlOutcome {
    let details = control.details(tenant, table).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    let (Some(owner), Some((copy, from))) = (control.tenants.get(&tenant), details.copying.clone()) else {
        return ControlOutcome::Missing;
    };
    let mut owner = Tenant::clone(owner);
    owner.tables.push(copy.clone());
    owner.tables.sort_by_key(|table| table.id);
    put_tenant(control, view, owner);
    put_details(control, view, tenant, table, TableDetails { copying: None, ..details });
    retention::inherit(control, view, tenant, from, table);
    ControlOutcome::Table(copy)
}
