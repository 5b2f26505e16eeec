//! The difference between a table and its description.

use super::file::Table;
use crate::access::policy::{differences, without_null};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use store::types::FieldSpec;

/// Returns the members of `desired` that are missing from `current` or have another value there.
pub(super) fn differing(present: &Value, wanted: &Value) -> Map<String, Value> {
    let present = without_null(present);
    let wanted = without_null(wanted);
    wanted.as_object().cloned().into_iter().flatten().filter(|(name, value)| present[name] != *value).collect()
}

/// Returns the members of the request that changes a table: those that remove nothing, and the others.
pub(super) fn changes(present: &Table, wanted: &Table, deletes: bool) -> [Map<String, Value>; 2] {
    let named = |table: &Table, field: &FieldSpec| table.fields.iter().find(|one| one.name == field.name).map(stated);
    let fields = wanted.fields.iter().filter(|field| named(present, field) != Some(stated(field)));
    let (changed, added): (Vec<_>, Vec<_>) = fields.partition(|field| named(present, field).is_some());
    let retired = present.fields.iter().filter(|field| named(wanted, field).is_none()).map(|field| &field.name);
    let beyond = |all: &Option<Vec<Vec<String>>>, known: &Option<Vec<Vec<String>>>| {
        Vec::from_iter(
            all.iter().flatten().filter(|index| known.as_ref().is_none_or(|known| !known.contains(index))).cloned(),
        )
    };
    // A unique index that stays serves as a plain one too.
    let plain = if deletes { wanted.indexes.clone() } else { Some(beyond(&wanted.indexes, &present.unique_indexes)) };
    let mut growing = differing(&json!(present), &json!(wanted));
    growing.retain(|_, value| !value.is_array());
    let lists = |all: Value| all.as_object().cloned().into_iter().flatten().filter(|(_, list)| *list != json!([]));
    growing.extend(lists(json!({
        "add_fields": added,
        "change_fields": changed,
        "add_indexes": beyond(&plain, &present.indexes),
        "add_unique_indexes": beyond(&wanted.unique_indexes, &present.unique_indexes),
    })));
    let dropped = [beyond(&present.indexes, &wanted.indexes), beyond(&present.unique_indexes, &wanted.unique_indexes)];
    [growing, lists(json!({"retire_fields": Vec::from_iter(retired), "drop_indexes": dropped.concat()})).collect()]
}

/// Returns the data that a table's new settings would delete, in words.
pub(super) fn loss(present: &Table, wanted: &Table) -> Option<String> {
    if let Some((days, _)) = present.history_days.zip(wanted.history_days).filter(|(old, new)| new < old) {
        return Some(format!("history_days is {days}, and fewer delete earlier versions for good"));
    }
    let field = wanted.expires_at.as_ref().filter(|_| wanted.expires_at != present.expires_at)?;
    let may_have_values = present.fields.iter().any(|one| one.name == *field);
    may_have_values.then(|| format!("expires_at deletes the records whose {field} has passed"))
}

/// Returns a removed field and an added one of the same type, which the user may have meant as a rename.
pub(super) fn renamed<'a>(present: &'a Table, wanted: &'a Table) -> Option<(&'a String, &'a String)> {
    let only_in = |one: &'a Table, other: &'a Table| {
        one.fields.iter().filter(move |field| other.fields.iter().all(|known| known.name != field.name))
    };
    only_in(present, wanted)
        .find_map(|old| Some((&old.name, &only_in(wanted, present).find(|new| new.kind == old.kind)?.name)))
}

/// Returns the desired table plus the current field rules that it omits, except those that `may_remove` accepts.
pub(super) fn with_kept_rules(
    present: &Table,
    wanted: &Table,
    mut may_remove: impl FnMut(&str) -> bool,
) -> serde_json::Result<Table> {
    let mut kept = json!(wanted);
    for (index, field) in wanted.fields.iter().enumerate() {
        // Rules do not carry over to another type.
        let old = present.fields.iter().find(|old| old.name == field.name && old.kind == field.kind);
        let old = old.map(stated).unwrap_or_default();
        let new = stated(field);
        for (rule, value) in old.into_iter().filter(|(rule, _)| !new.contains_key(rule)) {
            if !may_remove(&format!("{}.{rule}", field.name)) {
                kept["fields"][index][rule] = value;
            }
        }
    }
    serde_json::from_value(kept)
}

/// Describes how the fields that both tables have differ.
pub(super) fn field_differences(present: &Table, wanted: &Table) -> Vec<String> {
    let shared = |one: &Table, other: &Table| {
        let fields = one.fields.iter().filter(|field| other.fields.iter().any(|known| known.name == field.name));
        fields.map(|field| (field.name.clone(), Value::from(stated(field)))).collect::<Value>()
    };
    differences(&shared(present, wanted), &shared(wanted, present))
}

/// Returns the members of a field that are not the defaults.
fn stated(field: &FieldSpec) -> Map<String, Value> {
    differing(&json!({"merge": "lww", "required": false}), &json!(field))
}

/// Orders tables so that each follows those that it refers to.
pub(super) fn in_order(all: &BTreeMap<String, Table>) -> Vec<(&String, &Table)> {
    let mut left = Vec::from_iter(all);
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let waits = |name: &String, target: &String| target != name && left.iter().any(|(other, _)| *other == target);
        let next = left.iter().position(|(name, table)| {
            !table.fields.iter().flat_map(|field| &field.references).any(|target| waits(name, target))
        });
        ordered.push(left.remove(next.unwrap_or(0)));
    }
    ordered
}
