//! The category of each field that a table has or had.
//!
//! The register has categories by the current names of tables and fields. Values outlive those names, in dropped
//! tables, backups and the audit log, so a table's [`CategoryHistory`] has the rest by ids. A field that is in neither
//! is unclassified.

use super::state::{CategoryHistory, ControlState};
use crate::compat::since;
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::register::{EntryContent, kind};
use model::{Field, FieldId, Table, TableId, TenantId};
use std::sync::{Arc, LazyLock};

/// The category of a field that has none. It is released only if the agreement names it.
pub const UNCLASSIFIED: &str = "unclassified";
/// The name in an entry that stands for all other fields of its table.
pub(super) const WILDCARD: &str = "*";

static EMPTY_HISTORY: LazyLock<CategoryHistory> = LazyLock::new(CategoryHistory::default);

/// The categories of one table.
#[derive(Clone, Copy)]
pub struct TableCategories<'a> {
    table: &'a Table,
    pub(super) retired: &'a [Field],
    pub(super) entry: Option<&'a EntryContent>,
    pub(super) history: &'a CategoryHistory,
}

impl ControlState {
    /// Returns the category of a field, even if it is retired or its table is dropped.
    pub fn category(&self, tenant: TenantId, table: TableId, field: FieldId) -> &str {
        let table = self.all_tables(tenant).find(|candidate| candidate.id == table);
        table.and_then(|table| self.categories(tenant, table).by_id(field)).unwrap_or(UNCLASSIFIED)
    }

    /// Returns the categories of a table, which must have its names as of this version of the state.
    pub(super) fn categories<'a>(&'a self, tenant: TenantId, table: &'a Table) -> TableCategories<'a> {
        let details = self.table_details.get(&(tenant, table.id));
        let history = self.category_histories.get(&(tenant, table.id)).map_or(&*EMPTY_HISTORY, |history| &**history);
        // A table that an earlier release dropped has left its entry in the register, for any other of its name.
        let is_shared = || {
            details.is_some_and(|details| details.dropped.is_some())
                && self.all_tables(tenant).any(|other| other.id != table.id && other.name == table.name)
        };
        let entry =
            history.entry.as_ref().or_else(|| self.category_entry(tenant, &table.name).filter(|_| !is_shared()));
        TableCategories { table, retired: details.map_or(&[], |details| &details.retired), entry, history }
    }

    /// Returns the current or last names of the fields of a table that were renamed from a name.
    pub fn renamed_from<'a>(&'a self, tenant: TenantId, table: &'a Table, name: &str) -> Vec<&'a str> {
        let categories = self.categories(tenant, table);
        let had_name =
            |field: &Field| categories.history.former_names.get(name).is_some_and(|ids| ids.contains(&field.id));
        categories.all_fields().filter(|(field, _)| had_name(field)).map(|(field, _)| field.name.as_str()).collect()
    }

    pub(super) fn category_entry(&self, tenant: TenantId, table: &str) -> Option<&EntryContent> {
        self.register(tenant).get(kind::CATEGORIES, table).filter(|entry| entry.is_open()).map(|entry| &entry.content)
    }

    /// Returns a field name in a categories entry that matches no current or retired field of the table.
    pub fn unknown_field<'a>(&self, tenant: TenantId, table: &Table, entry: &'a EntryContent) -> Option<&'a str> {
        let categories = self.categories(tenant, table);
        let is_unknown =
            |name: &&str| *name != WILDCARD && categories.all_fields().all(|(field, _)| field.name != *name);
        entry.fields.keys().map(String::as_str).find(is_unknown)
    }
}

impl<'a> TableCategories<'a> {
    pub fn current_fields(self) -> impl Iterator<Item = (&'a Field, &'a str)> {
        self.table
            .fields
            .iter()
            .map(move |field| (field, self.entry.map_or(UNCLASSIFIED, |entry| declared_category(entry, field))))
    }

    /// Returns the current and the retired fields, each with its category.
    pub fn all_fields(self) -> impl Iterator<Item = (&'a Field, &'a str)> {
        self.current_fields().chain(self.retired.iter().map(move |field| (field, self.retired_category(field))))
    }

    pub fn by_id(self, id: FieldId) -> Option<&'a str> {
        self.all_fields().find(|(field, _)| field.id == id).map(|(_, category)| category)
    }

    /// Returns the current and the earlier names of a field.
    fn names(self, field: &'a Field) -> impl Iterator<Item = &'a String> {
        let former_names = self.history.former_names.iter().filter(|(_, ids)| ids.contains(&field.id));
        former_names.map(|(name, _)| name).chain([&field.name])
    }

    /// Returns the categories of all fields that have, or once had, this name.
    pub fn by_any_name(self, name: &str) -> impl Iterator<Item = &'a str> {
        let had_name =
            move |field: &Field| self.history.former_names.get(name).is_some_and(|ids| ids.contains(&field.id));
        self.all_fields().filter(move |(field, _)| field.name == name || had_name(field)).map(|(_, category)| category)
    }

    /// Returns the category of a retired field. If an earlier release retired it, only its name is known, so the
    /// wildcard does not apply: retiring a field must not disclose its values.
    fn retired_category(self, field: &Field) -> &'a str {
        let by_name = || self.entry?.fields.get(&field.name).filter(|_| self.table.field(&field.name).is_none());
        self.history.retired.get(&field.id).or_else(by_name).map_or(UNCLASSIFIED, String::as_str)
    }
}

/// Returns the category that an entry gives to a current field.
pub(super) fn declared_category<'a>(entry: &'a EntryContent, field: &Field) -> &'a str {
    entry.fields.get(&field.name).or_else(|| entry.fields.get(WILDCARD)).map_or(UNCLASSIFIED, String::as_str)
}

/// Gives retired fields the categories that an entry, which is about to be stored, newly states for their names.
pub(super) fn reclassify(control: &mut ControlState, view: &mut StateView, tenant: TenantId, new: &EntryContent) {
    let Some(table) = control.tenants.get(&tenant).and_then(|tenant_info| tenant_info.table(&new.id)) else { return };
    let categories = control.categories(tenant, table);
    let old = control.register(tenant).get(kind::CATEGORIES, &new.id);
    let mut history = categories.history.clone();
    for field in categories.retired {
        let is_new = |category: &&String| old.is_none_or(|old| old.field(&field.name) != *category);
        let declared = new.fields.get(&field.name).filter(is_new).filter(|_| table.field(&field.name).is_none());
        history
            .retired
            .insert(field.id, declared.map_or(categories.retired_category(field), String::as_str).to_owned());
    }
    put_history(control, view, (tenant, table.id), history);
}

/// Returns the corrected categories entries of the tables that were copied or restored from the table that `new`
/// describes. A field that was given a different category in such a table keeps it.
pub(super) fn corrected_copies(
    control: &ControlState,
    tenant: TenantId,
    new: &EntryContent,
) -> Vec<(TableId, EntryContent)> {
    let table = control.tenants.get(&tenant).and_then(|tenant_info| tenant_info.table(&new.id));
    let Some(table) = table.filter(|_| control.feature_version >= since::CORRECTED_COPIES) else { return Vec::new() };
    let correct = |copy: &Table| {
        let categories = control.categories(tenant, copy);
        let empty_entry = || EntryContent { id: copy.name.clone(), fields: Default::default(), ..new.clone() };
        let before =
            categories.entry.filter(|entry| !entry.fields.is_empty()).map_or_else(empty_entry, EntryContent::clone);
        let mut entry = before.clone();
        let source = control.categories(tenant, table);
        for (field, old) in source.current_fields().filter(|(field, old)| declared_category(new, field) != *old) {
            // Either table may have renamed the field since, and the copy may have retired it.
            let is_same = |other: &Field| {
                source.names(field).any(|name| categories.names(other).any(|copy_label| copy_label == name))
            };
            let owns_name = |other: &Field| copy.field(&other.name).is_none_or(|current| current.id == other.id);
            for (other, _) in categories
                .all_fields()
                .filter(|(other, copy_label)| *copy_label == old && is_same(other) && owns_name(other))
            {
                entry.fields.insert(other.name.clone(), declared_category(new, field).to_owned());
            }
        }
        (entry != before).then_some((copy.id, entry))
    };
    control.derived_tables(tenant, table).filter_map(correct).collect()
}

/// Replaces the entry that a dropped table has kept.
pub(super) fn correct_dropped(
    control: &mut ControlState,
    view: &mut StateView,
    table_key: (TenantId, TableId),
    entry: EntryContent,
) {
    let history = control.category_histories.get(&table_key).map_or(&*EMPTY_HISTORY, |history| &**history).clone();
    put_history(control, view, table_key, CategoryHistory { entry: Some(entry), ..history });
}

pub(super) fn put_history(
    control: &mut ControlState,
    view: &mut StateView,
    table_key: (TenantId, TableId),
    history: CategoryHistory,
) {
    if control.category_histories.get(&table_key).map_or(&*EMPTY_HISTORY, |stored| &**stored) != &history {
        view.put(keys::DATA, row_key(table_key), encode(&(table_key, &history)));
        control.category_histories.insert(table_key, Arc::new(history));
    }
}

/// Deletes the rows of an erased tenant.
pub(super) fn clear_tenant(control: &mut ControlState, view: &mut StateView, tenant: TenantId) {
    control
        .category_histories
        .keys()
        .filter(|table_key| table_key.0 == tenant)
        .for_each(|table_key| view.delete(keys::DATA, row_key(*table_key)));
    control.category_histories.retain(|table_key, _| table_key.0 != tenant);
}

fn row_key((tenant, table): (TenantId, TableId)) -> Vec<u8> {
    [b"C".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}
