//! Keeps categories with their data whenever a table or a field gets, changes or loses its name.

use super::categories::{self, UNCLASSIFIED, WILDCARD, declared_category};
use super::register::{self, ChangeSigners};
use super::state::{CategoryHistory, ControlState, TableProvenance};
use crate::view::StateView;
use model::register::{ENTRIES_MAX, EntryContent, RegisterChange, RegisterEntry, kind};
use model::{Field, Table, TenantId};

/// Updates the categories for the fields that a table change renames or retires. Call it before the change is stored.
pub(super) fn on_fields_changed(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    before: &Table,
    after: &Table,
) {
    let names = before.fields.iter().filter_map(|old| Some((old, &after.field_by_id(old.id)?.name)));
    let renames: Vec<_> = names.filter(|(old, new)| old.name != **new).collect();
    let existing = control.categories(tenant, before);
    let removed = existing.all_fields().filter(|(field, _)| after.field_by_id(field.id).is_none());
    let retired = removed.map(|(field, category)| (field.id, category.to_owned())).collect();
    let mut history = CategoryHistory { retired, ..existing.history.clone() };
    for (old, _) in &renames {
        history.former_names.entry(old.name.clone()).or_default().insert(old.id);
    }
    categories::put_history(control, view, (tenant, before.id), history);
    let Some(existing) = control.register(tenant).get(kind::CATEGORIES, &after.name) else { return };
    let mut entry = RegisterEntry::clone(existing);
    let fields = &existing.content.fields;
    entry.content.fields.retain(|name, _| renames.iter().all(|(old, new)| *name != old.name && name != *new));
    let moved = renames.iter().filter_map(|(old, new)| Some(((*new).clone(), fields.get(&old.name)?.clone())));
    entry.content.fields.extend(moved);
    if entry != **existing {
        register::put(control, view, tenant, entry);
    }
}

/// Exchanges the entries of two tables that exchange their names.
pub(super) fn on_tables_swapped(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    names: [&str; 2],
    now_ms: u64,
) {
    let entries = names.map(|name| control.category_entry(tenant, name).cloned());
    for (name, entry) in names.into_iter().rev().zip(entries) {
        assign_entry(control, view, (tenant, name), entry, now_ms);
    }
}

/// Lets a table that is being dropped keep its entry, whatever becomes of its name.
pub(super) fn on_table_dropped(control: &mut ControlState, view: &mut StateView, tenant: TenantId, table: &Table) {
    let categories = control.categories(tenant, table);
    let history =
        CategoryHistory { entry: Some(categories.entry.cloned().unwrap_or_default()), ..categories.history.clone() };
    categories::put_history(control, view, (tenant, table.id), history);
}

/// Puts the entry of a dropped table, which is about to return, back into the register.
pub(super) fn on_table_undropped(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: &Table,
    now_ms: u64,
) {
    let categories = control.categories(tenant, table);
    let entry = categories.entry.cloned();
    let history = CategoryHistory { entry: None, ..categories.history.clone() };
    assign_entry(control, view, (tenant, &table.name), entry.filter(|entry| !entry.fields.is_empty()), now_ms);
    categories::put_history(control, view, (tenant, table.id), history);
}

/// If a dropped table with the new table's name has left its categories entry, limits that entry to the fields that the
/// dropped table had.
pub(super) fn on_table_created(control: &mut ControlState, view: &mut StateView, tenant: TenantId, table: &Table) {
    let same_name = control.dropped_tables(tenant).filter(|(same_name, _)| same_name.name == table.name);
    let last = same_name.max_by_key(|(_, dropped_ms)| *dropped_ms);
    let Some((last, dropped_ms)) = last.map(|(last, dropped_ms)| (last.clone(), dropped_ms)) else { return };
    // An earlier release may have dropped it.
    on_table_dropped(control, view, tenant, &last);
    let Some(leftover) = control.category_entry(tenant, &table.name) else { return };
    let entry = build_entry(Some(leftover), table, |field| {
        last.field(&field.name).map(|old_field| declared_category(leftover, old_field))
    });
    assign_entry(control, view, (tenant, &table.name), entry, dropped_ms);
}

/// Gives a copied or restored table the categories of its source. They replace the categories of any earlier table with
/// its name. The entry is dated by the point in time whose records the table has.
pub(super) fn on_table_derived(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: &Table,
    source: TableProvenance,
) {
    let from = control.all_tables(tenant).find(|from| from.id == source.table && from.id != table.id);
    let entry = from.and_then(|from| {
        if !source.is_restored {
            return entry_by_current_names(control.category_entry(tenant, &from.name), from, table);
        }
        // The time of a backup does not say which field had a name, because its region may have been behind.
        let categories = control.categories(tenant, from);
        let if_equal = |a, b| if a == b { a } else { UNCLASSIFIED };
        build_entry(categories.entry, table, |field| categories.by_any_name(&field.name).reduce(if_equal))
    });
    assign_entry(control, view, (tenant, &table.name), entry, source.point_in_time_ms);
}

/// Gives the fields of a restored state their `latest` categories, to which the agreement that it keeps refers.
pub(super) fn carry_over(control: &mut ControlState, view: &mut StateView, latest: &ControlState, now_ms: u64) {
    let restored = control.clone();
    for (tenant, table) in restored.tenants.keys().flat_map(|id| restored.all_tables(*id).map(|table| (*id, table))) {
        let Some(newest) = latest.all_tables(tenant).find(|newest| newest.id == table.id) else { continue };
        let categories = restored.categories(tenant, table);
        let newest = latest.categories(tenant, newest);
        if categories.all_fields().all(|(field, category)| newest.by_id(field.id) == Some(category)) {
            continue;
        }
        let retired =
            categories.retired.iter().filter_map(|field| Some((field.id, newest.by_id(field.id)?.to_owned())));
        let mut history = CategoryHistory { retired: retired.collect(), ..categories.history.clone() };
        let entry = build_entry(categories.entry, table, |field| newest.by_id(field.id));
        match restored.dropped_tables(tenant).any(|(dropped, _)| dropped.id == table.id) {
            true => history.entry = Some(entry.unwrap_or_default()),
            false => assign_entry(control, view, (tenant, &table.name), entry, now_ms),
        }
        categories::put_history(control, view, (tenant, table.id), history);
    }
}

/// Returns an entry like `base` that gives each field of a table its `category`; `None` if that needs no entry.
fn build_entry<'a>(
    base: Option<&EntryContent>,
    table: &Table,
    category: impl Fn(&Field) -> Option<&'a str>,
) -> Option<EntryContent> {
    let mut entry = base.cloned().unwrap_or_default();
    entry.fields.retain(|name, _| name == WILDCARD || table.field(name).is_some());
    for field in &table.fields {
        let category = category(field).unwrap_or(UNCLASSIFIED);
        if declared_category(&entry, field) != category {
            entry.fields.insert(field.name.clone(), category.to_owned());
        }
    }
    (!entry.fields.is_empty()).then_some(entry)
}

/// Returns the entry of `from` for a table whose fields have the same names there.
fn entry_by_current_names(entry: Option<&EntryContent>, from: &Table, table: &Table) -> Option<EntryContent> {
    let mut entry = entry?.clone();
    entry.fields.retain(|name, _| name == WILDCARD || table.field(name).is_some());
    for field in table.fields.iter().filter(|field| from.field(&field.name).is_none()) {
        entry.fields.entry(field.name.clone()).or_insert_with(|| UNCLASSIFIED.to_owned());
    }
    Some(entry)
}

/// Replaces or closes the entry under a table's name. In a full register, a name without one stays unclassified.
fn assign_entry(
    control: &mut ControlState,
    view: &mut StateView,
    (tenant, name): (TenantId, &str),
    new: Option<EntryContent>,
    at_ms: u64,
) {
    let existing = control.register(tenant).get(kind::CATEGORIES, name).map(|entry| RegisterEntry::clone(entry));
    // The next change of the registers purges the excess.
    let excess = control.register(tenant).count().checked_sub(ENTRIES_MAX);
    if existing.is_none()
        && excess.is_some_and(|excess| register::purgeable_entries(control, tenant, at_ms).nth(excess).is_none())
    {
        return;
    }
    let kind = kind::CATEGORIES.to_owned();
    let id = name.to_owned();
    let change = match new {
        Some(content) => RegisterChange::Put(EntryContent { kind, id, ..content }),
        None => RegisterChange::Close((kind, id)),
    };
    // The only error is that there is no entry to close.
    if let Ok(entry) = register::apply_to_entry(existing, change, ChangeSigners::default(), at_ms) {
        register::put(control, view, tenant, entry);
    }
}
