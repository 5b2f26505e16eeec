//! The lineage of copied and restored tables, and swapping a restored table with its source.

pub use super::state::TableProvenance;

use super::retention::{self, RetentionChange};
use super::state::{ControlOutcome, ControlState, TableDetails, put_tenant};
use super::table::{self, TableChange, put_details};
use super::{access, relabel, user};
use crate::keys;
use crate::view::StateView;
use identity::{Account, Grant};
use model::codec::encode;
use model::{FieldId, Table, TableId, Tenant, TenantId};
use std::collections::BTreeSet;

impl ControlState {
    /// Returns a table, the one that it was restored from, and so on.
    pub fn restore_lineage(&self, tenant: TenantId, table: TableId) -> impl Iterator<Item = TableId> {
        std::iter::successors(Some(table), move |table| {
            let source = self.table_sources.get(&(tenant, *table));
            source.filter(|source| source.is_restored && source.table < *table).map(|source| source.table)
        })
    }

    /// Returns whether a table was created for a restore, and has not taken another one's place.
    pub fn is_staged(&self, tenant: TenantId, table: TableId) -> bool {
        self.table_sources.get(&(tenant, table)).is_some_and(|source| source.is_restored)
            && !self.former_names.contains_key(&(tenant, table))
    }

    /// Returns the other tables that got their records from this one, or from a relative whose place it has taken.
    ///
    /// Unlike [`Self::related_tables`], the result leaves out the source of a plain copy, because a change of the copy
    /// must not affect its source.
    pub fn derived_tables(&self, tenant: TenantId, table: &Table) -> impl Iterator<Item = &Table> {
        let relatives = self.related_tables(tenant, table.id);
        let had_name = |other: &&Table| {
            other.name == table.name
                || self.former_names.get(&(tenant, other.id)).is_some_and(|names| names.contains(&table.name))
        };
        let same_name = self.all_tables(tenant).filter(|other| relatives.contains(&other.id)).filter(had_name);
        let mut derived: BTreeSet<TableId> = same_name.map(|other| other.id).collect();
        for id in relatives {
            if self.table_sources.get(&(tenant, id)).is_some_and(|source| derived.contains(&source.table)) {
                derived.insert(id);
            }
        }
        derived.remove(&table.id);
        self.all_tables(tenant).filter(move |other| derived.contains(&other.id))
    }

    /// Returns all tables that are connected to this one by copies or restores, in either direction, including itself.
    pub fn related_tables(&self, tenant: TenantId, table: TableId) -> BTreeSet<TableId> {
        let sources = self.table_sources.range((tenant, TableId::new(0))..=(tenant, TableId::new(u32::MAX)));
        let mut related = BTreeSet::from([table]);
        // A source has a lower id than its copy: the descending pass finds the ancestors, the ascending one the rest.
        for ((_, copy), source) in sources.clone().rev().chain(sources) {
            if related.contains(copy) || related.contains(&source.table) {
                related.extend([*copy, source.table]);
            }
        }
        related
    }
}

pub(super) fn put(
    control: &mut ControlState,
    view: &mut StateView,
    table_key: (TenantId, TableId),
    source: TableProvenance,
) {
    view.put(keys::DATA, row_key(b's', table_key), encode(&(table_key, source)));
    control.table_sources.insert(table_key, source);
}

fn row_key(kind: u8, (tenant, table): (TenantId, TableId)) -> Vec<u8> {
    [&[kind][..], &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}

pub(super) fn create_restored(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    name: String,
    changes: Vec<TableChange>,
    source: TableProvenance,
) -> ControlOutcome {
    // After a restore, an erasure in the new table would reach the rows of its source, whatever their locks.
    if control.is_bucket(tenant, source.table) {
        return ControlOutcome::Invalid("a table cannot be restored from a bucket".into());
    }
    let outcome = table::create_from_changes(control, view, tenant, name, changes);
    if let ControlOutcome::Table(table) = &outcome {
        put(control, view, (tenant, table.id), source);
        relabel::on_table_derived(control, view, tenant, table, source);
        retention::inherit(control, view, tenant, source.table, table.id);
    }
    outcome
}

/// Exchanges the names of two tables. Grants and references follow the names, and the second table gets the retention
/// period of the first. Categories stay with the data.
pub(super) fn swap(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    ids: [TableId; 2],
    now_ms: u64,
) -> ControlOutcome {
    let Some(mut tenant_info) = control.tenants.get(&tenant).map(|tenant_info| Tenant::clone(tenant_info)) else {
        return ControlOutcome::Missing;
    };
    let [Some(first), Some(second)] = ids.map(|id| tenant_info.tables.iter().find(|table| table.id == id).cloned())
    else {
        return ControlOutcome::Missing;
    };
    if first.is_bucket() || second.is_bucket() {
        return ControlOutcome::Invalid("a bucket cannot be swapped".into());
    }
    let pairs = [(&first, &second), (&second, &first)];
    let partner = |id: TableId| pairs.into_iter().find(|(from, _)| from.id == id).map(|(_, to)| to);
    for table in &mut tenant_info.tables {
        let mut details = TableDetails::clone(&control.details(tenant, table.id).unwrap_or_default());
        let references = details.rules.values_mut().filter_map(|rule| rule.references.as_mut());
        let moved = references.filter_map(|to| partner(*to).map(|new| *to = new.id)).count();
        if let Some(partner) = partner(table.id) {
            let names = control.former_names.entry((tenant, table.id)).or_default();
            names.insert(std::mem::replace(&mut table.name, partner.name.clone()));
            view.put(keys::DATA, row_key(b'w', (tenant, table.id)), encode(&((tenant, table.id), &*names)));
        }
        if moved > 0 || ids.contains(&table.id) {
            table.version += 1;
            put_details(control, view, tenant, table.id, details);
        }
    }
    let swapped = tenant_info.table(&first.name).cloned().expect("the swap gave this name to the other table");
    put_tenant(control, view, tenant_info);
    relabel::on_tables_swapped(control, view, tenant, [&first.name, &second.name], now_ms);
    let period_ms = |table: &Table| control.retention.tables.get(&(tenant, table.id)).copied();
    // The replaced table keeps its retention period, so that its records are not kept for longer than before.
    let retention_changes =
        period_ms(&first).map(|ms| RetentionChange::Table(tenant, second.id, Some(ms))).into_iter().collect();
    retention::apply_changes(control, view, retention_changes);
    let remap = |grant: &mut Grant| remap_grant(grant, pairs);
    for account in control.users.values().filter(|account| account.tenant == tenant).cloned().collect::<Vec<_>>() {
        let mut changed = Account::clone(&account);
        changed.grants.iter_mut().for_each(remap);
        if changed.grants != account.grants {
            user::put(control, view, changed);
        }
    }
    access::update_role_grants(control, view, tenant, remap);
    ControlOutcome::Table(swapped)
}

/// Rewrites the table and field ids of a grant, so that it covers the same names as before the swap.
fn remap_grant(grant: &mut Grant, pairs: [(&Table, &Table); 2]) {
    let Some(tables) = &mut grant.tables else { return };
    let moved = pairs.map(|(from, to)| {
        let field = |id: FieldId| Some(to.field(&from.field_by_id(id)?.name)?.id);
        tables
            .remove(&from.id)
            .map(|fields| (to.id, fields.map(|fields| fields.into_iter().filter_map(field).collect())))
    });
    tables.extend(moved.into_iter().flatten());
}
