//! The category of each field that a table has or had.
//!
//! The register has categories by the current names of tables and fields. Values outlive those names, in dropped
//! tables, backups and the audit log, so a table's [`CategoryHistory`] has the rest by ids. A field that is in neither
//! is unclassified.

use super::state::{Control, Past};
use crate::compat::since;
use crate::keys;
use crate::view::View;
use model::codec::encode;
use model::register::{EntryContent, kind};
use model::{Field, FieldId, Table, TableId, TenantId};
use std::sync::{Arc, LazyLock};

/// The category of a field that has none. It is released only if the agreement names it.
pub const UNCLASSIFIED: &str = "unclassified";
/// The name in an entry that stands for all other fields of its table.
pub(super) const OTHERS: &str = "*";

static NO_PAST: LazyLock<Past> = LazyLock::new(Past::default);

/// The categories of one table.
#[derive(Clone, Copy)]
pub struct Categories<'a> {
    table: &'a Table,
    pub(super) retired: &'a [Field],
    pub(super) entry: Option<&'a EntryContent>,
    pub(super) past: &'a Past,
}

impl Control {
    /// Returns the category of a field, even if it is retired or its table is dropped.
    pub fn category(&self, tenant: TenantId, table: TableId, field: FieldId) -> &str {
        let table = self.all_tables(tenant).find(|known| known.id == table);
        table.and_then(|table| self.categories(tenant, table).by_id(field)).unwrap_or(UNCLASSIFIED)
    }

    /// Returns the categories of a table, which must have its names as of this version of the state.
    pub(super) fn categories<'a>(&'a self, tenant: TenantId, table: &'a Table) -> Categories<'a> {
        let details = self.table_details.get(&(tenant, table.id));
        let past = self.pasts.get(&(tenant, table.id)).map_or(&*NO_PAST, |past| &**past);
        // A table that an earlier release dropped has left its entry in the register, for any other of its name.
        let is_shared = || {
            details.is_some_and(|details| details.dropped.is_some())
                && self.all_tables(tenant).any(|other| other.id != table.id && other.name == table.name)
        };
        let entry = past.entry.as_ref().or_else(|| self.categories_named(tenant, &table.name).filter(|_| !is_shared()));
        Categories { table, retired: details.map_or(&[], |details| &details.retired), entry, past }
    }

    /// Returns the current or last names of the fields of a table that were renamed from a name.
    pub fn renamed_from<'a>(&'a self, tenant: TenantId, table: &'a Table, name: &str) -> Vec<&'a str> {
        let known = self.categories(tenant, table);
        let had_name = |field: &Field| known.past.names.get(name).is_some_and(|ids| ids.contains(&field.id));
        known.all().filter(|(field, _)| had_name(field)).map(|(field, _)| field.name.as_str()).collect()
    }

    pub(super) fn categories_named(&self, tenant: TenantId, table: &str) -> Option<&EntryContent> {
        self.register(tenant).get(kind::CATEGORIES, table).filter(|entry| entry.is_open()).map(|entry| &entry.content)
    }

    /// Returns a name in an entry of categories that is of no field of the table, current or retired.
    pub fn unknown_field<'a>(&self, tenant: TenantId, table: &Table, entry: &'a EntryContent) -> Option<&'a str> {
        let known = self.categories(tenant, table);
        let is_unknown = |name: &&str| *name != OTHERS && known.all().all(|(field, _)| field.name != *name);
        entry.fields.keys().map(String::as_str).find(is_unknown)
    }
}

impl<'a> Categories<'a> {
    pub fn present(self) -> impl Iterator<Item = (&'a Field, &'a str)> {
        self.table.fields.iter().map(move |field| (field, self.entry.map_or(UNCLASSIFIED, |all| stated(all, field))))
    }

    /// Returns the current and the retired fields, each with its category.
    pub fn all(self) -> impl Iterator<Item = (&'a Field, &'a str)> {
        self.present().chain(self.retired.iter().map(move |field| (field, self.of_retired(field))))
    }

    pub fn by_id(self, id: FieldId) -> Option<&'a str> {
        self.all().find(|(field, _)| field.id == id).map(|(_, category)| category)
    }

    /// Returns the current and the earlier names of a field.
    fn names(self, field: &'a Field) -> impl Iterator<Item = &'a String> {
        let earlier = self.past.names.iter().filter(|(_, ids)| ids.contains(&field.id));
        earlier.map(|(name, _)| name).chain([&field.name])
    }

    /// Returns the categories of all fields that have ever had a name.
    pub fn ever_named(self, name: &str) -> impl Iterator<Item = &'a str> {
        let had_name = move |field: &Field| self.past.names.get(name).is_some_and(|ids| ids.contains(&field.id));
        self.all().filter(move |(field, _)| field.name == name || had_name(field)).map(|(_, category)| category)
    }

    /// Returns the category of a retired field. If an earlier release retired it, only its name is known, so the
    /// wildcard does not apply: retiring a field must not disclose its values.
    fn of_retired(self, field: &Field) -> &'a str {
        let named = || self.entry?.fields.get(&field.name).filter(|_| self.table.field(&field.name).is_none());
        self.past.retired.get(&field.id).or_else(named).map_or(UNCLASSIFIED, String::as_str)
    }
}

/// Returns the category that an entry gives to a current field.
pub(super) fn stated<'a>(entry: &'a EntryContent, field: &Field) -> &'a str {
    entry.fields.get(&field.name).or_else(|| entry.fields.get(OTHERS)).map_or(UNCLASSIFIED, String::as_str)
}

/// Gives retired fields the categories that an entry, which is about to be stored, newly states for their names.
pub(super) fn reclassify(control: &mut Control, view: &mut View, tenant: TenantId, new: &EntryContent) {
    let Some(table) = control.tenants.get(&tenant).and_then(|owner| owner.table(&new.id)) else { return };
    let known = control.categories(tenant, table);
    let old = control.register(tenant).get(kind::CATEGORIES, &new.id);
    let mut past = known.past.clone();
    for field in known.retired {
        let is_new = |category: &&String| old.is_none_or(|old| old.field(&field.name) != *category);
        let given = new.fields.get(&field.name).filter(is_new).filter(|_| table.field(&field.name).is_none());
        past.retired.insert(field.id, given.map_or(known.of_retired(field), String::as_str).to_owned());
    }
    put(control, view, (tenant, table.id), past);
}

/// Returns the entries of the tables that were made from the table of `new`, with the categories that it corrects. A
/// field that has a category of its own there keeps it.
pub(super) fn corrections(control: &Control, tenant: TenantId, new: &EntryContent) -> Vec<(TableId, EntryContent)> {
    let table = control.tenants.get(&tenant).and_then(|owner| owner.table(&new.id));
    let Some(table) = table.filter(|_| control.edition >= since::CORRECTED_COPIES) else { return Vec::new() };
    let correct = |copy: &Table| {
        let known = control.categories(tenant, copy);
        let blank = || EntryContent { id: copy.name.clone(), fields: Default::default(), ..new.clone() };
        let before = known.entry.filter(|entry| !entry.fields.is_empty()).map_or_else(blank, EntryContent::clone);
        let mut entry = before.clone();
        let source = control.categories(tenant, table);
        for (field, old) in source.present().filter(|(field, old)| stated(new, field) != *old) {
            // Either table may have renamed the field since, and the copy may have retired it.
            let is_same = |other: &Field| source.names(field).any(|name| known.names(other).any(|own| own == name));
            let owns_name = |other: &Field| copy.field(&other.name).is_none_or(|present| present.id == other.id);
            for (other, _) in known.all().filter(|(other, own)| *own == old && is_same(other) && owns_name(other)) {
                entry.fields.insert(other.name.clone(), stated(new, field).to_owned());
            }
        }
        (entry != before).then_some((copy.id, entry))
    };
    control.derived_tables(tenant, table).filter_map(correct).collect()
}

/// Replaces the entry that a dropped table has kept.
pub(super) fn correct_dropped(control: &mut Control, view: &mut View, of: (TenantId, TableId), entry: EntryContent) {
    let past = control.pasts.get(&of).map_or(&*NO_PAST, |past| &**past).clone();
    put(control, view, of, Past { entry: Some(entry), ..past });
}

pub(super) fn put(control: &mut Control, view: &mut View, of: (TenantId, TableId), past: Past) {
    if control.pasts.get(&of).map_or(&*NO_PAST, |stored| &**stored) != &past {
        view.put(keys::DATA, key(of), encode(&(of, &past)));
        control.pasts.insert(of, Arc::new(past));
    }
}

/// Deletes the rows of an erased tenant.
pub(super) fn clear(control: &mut Control, view: &mut View, tenant: TenantId) {
    control.pasts.keys().filter(|of| of.0 == tenant).for_each(|of| view.delete(keys::DATA, key(*of)));
    control.pasts.retain(|of, _| of.0 != tenant);
}

fn key((tenant, table): (TenantId, TableId)) -> Vec<u8> {
    [b"C".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}
