//! The difference between a table and its description.

use super::file::TableSpec;
use crate::access::policy::{differences, without_null};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use store::types::FieldSpec;

/// Returns the members of `desired` that are missing from `current` or have another value there.
pub(super) fn changed_members(current: &Value, desired: &Value) -> Map<String, Value> {
    let current = without_null(current);
    let desired = without_null(desired);
    desired.as_object().cloned().into_iter().flatten().filter(|(name, value)| current[name] != *value).collect()
}

/// Returns the members of the request that changes a table in two maps: additions and changes, then removals.
pub(super) fn changes(current: &TableSpec, desired: &TableSpec, allows_delete: bool) -> [Map<String, Value>; 2] {
    let find_field = |table: &TableSpec, field: &FieldSpec| {
        table.fields.iter().find(|candidate| candidate.name == field.name).map(explicit_members)
    };
    let fields = desired.fields.iter().filter(|field| find_field(current, field) != Some(explicit_members(field)));
    let (changed, added): (Vec<_>, Vec<_>) = fields.partition(|field| find_field(current, field).is_some());
    let retired = current.fields.iter().filter(|field| find_field(desired, field).is_none()).map(|field| &field.name);
    let difference = |items: &Option<Vec<Vec<String>>>, existing: &Option<Vec<Vec<String>>>| {
        Vec::from_iter(
            items
                .iter()
                .flatten()
                .filter(|index| existing.as_ref().is_none_or(|existing| !existing.contains(index)))
                .cloned(),
        )
    };
    // A unique index that stays serves as a plain one too.
    let plain = if allows_delete {
        desired.indexes.clone()
    } else {
        Some(difference(&desired.indexes, &current.unique_indexes))
    };
    let mut additions = changed_members(&json!(current), &json!(desired));
    additions.retain(|_, value| !value.is_array());
    let nonempty_lists =
        |items: Value| items.as_object().cloned().into_iter().flatten().filter(|(_, list)| *list != json!([]));
    additions.extend(nonempty_lists(json!({
        "add_fields": added,
        "change_fields": changed,
        "add_indexes": difference(&plain, &current.indexes),
        "add_unique_indexes": difference(&desired.unique_indexes, &current.unique_indexes),
    })));
    let dropped =
        [difference(&current.indexes, &desired.indexes), difference(&current.unique_indexes, &desired.unique_indexes)];
    [
        additions,
        nonempty_lists(json!({"retire_fields": Vec::from_iter(retired), "drop_indexes": dropped.concat()})).collect(),
    ]
}

/// Returns the data that a table's new settings would delete, in words.
pub(super) fn data_loss(current: &TableSpec, desired: &TableSpec) -> Option<String> {
    if let Some((days, _)) = current.history_days.zip(desired.history_days).filter(|(old, new)| new < old) {
        return Some(format!("history_days is {days}, and fewer delete earlier versions for good"));
    }
    let field = desired.expires_at.as_ref().filter(|_| desired.expires_at != current.expires_at)?;
    let may_have_values = current.fields.iter().any(|other| other.name == *field);
    may_have_values.then(|| format!("expires_at deletes the records whose {field} has passed"))
}

/// Returns a removed field and an added one of the same type, which the user may have meant as a rename.
pub(super) fn possible_rename<'a>(current: &'a TableSpec, desired: &'a TableSpec) -> Option<(&'a String, &'a String)> {
    let only_in = |table: &'a TableSpec, other: &'a TableSpec| {
        table.fields.iter().filter(move |field| other.fields.iter().all(|candidate| candidate.name != field.name))
    };
    only_in(current, desired)
        .find_map(|old| Some((&old.name, &only_in(desired, current).find(|new| new.kind == old.kind)?.name)))
}

/// Returns the desired table plus the current field rules that it omits, except those that `may_remove` accepts.
pub(super) fn with_existing_rules(
    current: &TableSpec,
    desired: &TableSpec,
    mut may_remove: impl FnMut(&str) -> bool,
) -> serde_json::Result<TableSpec> {
    let mut merged = json!(desired);
    for (index, field) in desired.fields.iter().enumerate() {
        // Rules do not carry over to another type.
        let old = current.fields.iter().find(|old| old.name == field.name && old.kind == field.kind);
        let old = old.map(explicit_members).unwrap_or_default();
        let new = explicit_members(field);
        for (rule, value) in old.into_iter().filter(|(rule, _)| !new.contains_key(rule)) {
            if !may_remove(&format!("{}.{rule}", field.name)) {
                merged["fields"][index][rule] = value;
            }
        }
    }
    serde_json::from_value(merged)
}

/// Describes how the fields that both tables have differ.
pub(super) fn field_differences(current: &TableSpec, desired: &TableSpec) -> Vec<String> {
    let shared = |table: &TableSpec, other: &TableSpec| {
        let fields =
            table.fields.iter().filter(|field| other.fields.iter().any(|candidate| candidate.name == field.name));
        fields.map(|field| (field.name.clone(), Value::from(explicit_members(field)))).collect::<Value>()
    };
    differences(&shared(current, desired), &shared(desired, current))
}

/// Returns the members of a field that are not the defaults.
fn explicit_members(field: &FieldSpec) -> Map<String, Value> {
    changed_members(&json!({"merge": "lww", "required": false}), &json!(field))
}

/// Orders tables so that each follows those that it refers to.
pub(super) fn in_dependency_order(tables: &BTreeMap<String, TableSpec>) -> Vec<(&String, &TableSpec)> {
    let mut remaining = Vec::from_iter(tables);
    let mut ordered = Vec::new();
    while !remaining.is_empty() {
        let must_wait =
            |name: &String, target: &String| target != name && remaining.iter().any(|(other, _)| *other == target);
        let next = remaining.iter().position(|(name, table)| {
            !table.fields.iter().flat_map(|field| &field.references).any(|target| must_wait(name, target))
        });
        ordered.push(remaining.remove(next.unwrap_or(0)));
    }
    ordered
}
