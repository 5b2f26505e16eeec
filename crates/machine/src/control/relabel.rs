//! Keeps categories with their data whenever a table or a field gets, changes or loses its name.

use super::categories::{self, OTHERS, UNCLASSIFIED, stated};
use super::register::{self, Signatures};
use super::state::{Control, Past, Source};
use crate::view::View;
use model::register::{ENTRIES_MAX, EntryContent, RegisterChange, RegisterEntry, kind};
use model::{Field, Table, TenantId};

/// Follows the fields that a change, which is about to be stored, renames or retires.
pub(super) fn changed(control: &mut Control, view: &mut View, tenant: TenantId, before: &Table, after: &Table) {
    let names = before.fields.iter().filter_map(|old| Some((old, &after.field_by_id(old.id)?.name)));
    let renames: Vec<_> = names.filter(|(old, new)| old.name != **new).collect();
    let known = control.categories(tenant, before);
    let gone = known.all().filter(|(field, _)| after.field_by_id(field.id).is_none());
    let retired = gone.map(|(field, category)| (field.id, category.to_owned())).collect();
    let mut past = Past { retired, ..known.past.clone() };
    for (old, _) in &renames {
        past.names.entry(old.name.clone()).or_default().insert(old.id);
    }
    categories::put(control, view, (tenant, before.id), past);
    let Some(known) = control.register(tenant).get(kind::CATEGORIES, &after.name) else { return };
    let mut entry = RegisterEntry::clone(known);
    let fields = &known.content.fields;
    entry.content.fields.retain(|name, _| renames.iter().all(|(old, new)| *name != old.name && name != *new));
    let moved = renames.iter().filter_map(|(old, new)| Some(((*new).clone(), fields.get(&old.name)?.clone())));
    entry.content.fields.extend(moved);
    if entry != **known {
        register::put(control, view, tenant, entry);
    }
}

/// Exchanges the entries of two tables that exchange their names.
pub(super) fn swapped(control: &mut Control, view: &mut View, tenant: TenantId, names: [&str; 2], now_ms: u64) {
    let entries = names.map(|name| control.categories_named(tenant, name).cloned());
    for (name, entry) in names.into_iter().rev().zip(entries) {
        assign(control, view, (tenant, name), entry, now_ms);
    }
}

/// Lets a table that is being dropped keep its entry, whatever becomes of its name.
pub(super) fn dropped(control: &mut Control, view: &mut View, tenant: TenantId, table: &Table) {
    let known = control.categories(tenant, table);
    let past = Past { entry: Some(known.entry.cloned().unwrap_or_default()), ..known.past.clone() };
    categories::put(control, view, (tenant, table.id), past);
}

/// Puts the entry of a dropped table, which is about to return, back into the register.
pub(super) fn returned(control: &mut Control, view: &mut View, tenant: TenantId, table: &Table, now_ms: u64) {
    let known = control.categories(tenant, table);
    let entry = known.entry.cloned();
    let past = Past { entry: None, ..known.past.clone() };
    assign(control, view, (tenant, &table.name), entry.filter(|entry| !entry.fields.is_empty()), now_ms);
    categories::put(control, view, (tenant, table.id), past);
}

/// Limits the entry that a dropped table has left under the name of a new one to the fields for which it was written.
pub(super) fn created(control: &mut Control, view: &mut View, tenant: TenantId, table: &Table) {
    let earlier = control.dropped_tables(tenant).filter(|(earlier, _)| earlier.name == table.name);
    let last = earlier.max_by_key(|(_, at_ms)| *at_ms);
    let Some((last, at_ms)) = last.map(|(last, at_ms)| (last.clone(), at_ms)) else { return };
    // An earlier release may have dropped it.
    dropped(control, view, tenant, &last);
    let Some(left) = control.categories_named(tenant, &table.name) else { return };
    let entry = fitted(Some(left), table, |field| last.field(&field.name).map(|same| stated(left, same)));
    assign(control, view, (tenant, &table.name), entry, at_ms);
}

/// Gives a copied or restored table the categories of its source, in place of those of an earlier table of its name.
/// The entry is dated by the point in time whose records the table has.
pub(super) fn derived(control: &mut Control, view: &mut View, tenant: TenantId, table: &Table, source: Source) {
    let from = control.all_tables(tenant).find(|from| from.id == source.table && from.id != table.id);
    let entry = from.and_then(|from| {
        if !source.is_restored {
            return by_present_names(control.categories_named(tenant, &from.name), from, table);
        }
        // The time of a backup does not say which field had a name, because its region may have been behind.
        let known = control.categories(tenant, from);
        let agreed = |one, other| if one == other { one } else { UNCLASSIFIED };
        fitted(known.entry, table, |field| known.ever_named(&field.name).reduce(agreed))
    });
    assign(control, view, (tenant, &table.name), entry, source.moment_ms);
}

/// Gives the fields of a restored state their `latest` categories, to which the agreement that it keeps refers.
pub(super) fn carry(control: &mut Control, view: &mut View, latest: &Control, now_ms: u64) {
    let then = control.clone();
    for (tenant, table) in then.tenants.keys().flat_map(|id| then.all_tables(*id).map(|table| (*id, table))) {
        let Some(later) = latest.all_tables(tenant).find(|later| later.id == table.id) else { continue };
        let known = then.categories(tenant, table);
        let later = latest.categories(tenant, later);
        if known.all().all(|(field, category)| later.by_id(field.id) == Some(category)) {
            continue;
        }
        let retired = known.retired.iter().filter_map(|field| Some((field.id, later.by_id(field.id)?.to_owned())));
        let mut past = Past { retired: retired.collect(), ..known.past.clone() };
        let entry = fitted(known.entry, table, |field| later.by_id(field.id));
        match then.dropped_tables(tenant).any(|(dropped, _)| dropped.id == table.id) {
            true => past.entry = Some(entry.unwrap_or_default()),
            false => assign(control, view, (tenant, &table.name), entry, now_ms),
        }
        categories::put(control, view, (tenant, table.id), past);
    }
}

/// Returns an entry like `base` that gives each field of a table its `category`; `None` if that needs no entry.
fn fitted<'a>(
    base: Option<&EntryContent>,
    table: &Table,
    category: impl Fn(&Field) -> Option<&'a str>,
) -> Option<EntryContent> {
    let mut entry = base.cloned().unwrap_or_default();
    entry.fields.retain(|name, _| name == OTHERS || table.field(name).is_some());
    for field in &table.fields {
        let category = category(field).unwrap_or(UNCLASSIFIED);
        if stated(&entry, field) != category {
            entry.fields.insert(field.name.clone(), category.to_owned());
        }
    }
    (!entry.fields.is_empty()).then_some(entry)
}

/// Returns the entry of `from` for a table whose fields have the same names there.
fn by_present_names(entry: Option<&EntryContent>, from: &Table, table: &Table) -> Option<EntryContent> {
    let mut entry = entry?.clone();
    entry.fields.retain(|name, _| name == OTHERS || table.field(name).is_some());
    for field in table.fields.iter().filter(|field| from.field(&field.name).is_none()) {
        entry.fields.entry(field.name.clone()).or_insert_with(|| UNCLASSIFIED.to_owned());
    }
    Some(entry)
}

/// Replaces or closes the entry under a table's name. In a full register, a name without one stays unclassified.
fn assign(
    control: &mut Control,
    view: &mut View,
    (tenant, name): (TenantId, &str),
    new: Option<EntryContent>,
    at_ms: u64,
) {
    let stale = control.register(tenant).get(kind::CATEGORIES, name).map(|entry| RegisterEntry::clone(entry));
    // The next change of the registers purges the excess.
    let excess = control.register(tenant).count().checked_sub(ENTRIES_MAX);
    if stale.is_none() && excess.is_some_and(|excess| register::purgeable(control, tenant, at_ms).nth(excess).is_none())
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
    if let Ok(entry) = register::applied(stale, change, Signatures::default(), at_ms) {
        register::put(control, view, tenant, entry);
    }
}
