//! Tables: their fields with rules, and their indexes.

use api::types::Obstacle;
use model::{FieldKind, MergeRule};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A table to create.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "contacts", "fields": [{"name": "city", "kind": "text"}]}))]
pub struct NewTable {
    /// The name, unique in the tenant.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "contacts")]
    pub name: String,
    /// The fields of the table.
    #[schema(min_items = 1, max_items = 256)]
    pub fields: Vec<FieldSpec>,
    /// Indexes, each a list of columns: `name`, `fold(name)`, either with ` desc`, `each(phones)` or `words(name)`.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub indexes: Vec<Vec<String>>,
    /// Indexes whose values are unique.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub unique_indexes: Vec<Vec<String>>,
    /// Whether all writes take effect in the tenant's home region. Unique indexes need it, and switch it on.
    #[serde(default)]
    pub strong: bool,
    /// The number of days for which earlier versions of records are kept.
    #[serde(default, deserialize_with = "api::number::integer")]
    #[schema(maximum = 3650)]
    pub history_days: u16,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    #[serde(default)]
    pub combine_reads: bool,
    /// The `time` field at whose value a record is deleted. It gets an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "until")]
    pub expires_at: Option<String>,
    /// The table whose records from a backup this one is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<TableSource>,
}

/// Changes of a table: all are made, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"add_fields": [{"name": "email", "kind": "text"}], "add_indexes": [["city", "name"]]}))]
pub struct TableChanges {
    /// Fields to add. Existing records do not have them yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub add_fields: Vec<FieldSpec>,
    /// Fields that get another type, merge rule or other rules, described as a whole. Stored values are converted when
    /// they are read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub change_fields: Vec<FieldSpec>,
    /// Fields to rename: their present names, with the new ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rename_fields: BTreeMap<String, String>,
    /// Fields to remove. Their values are hidden permanently, also if a new field gets the same name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub retire_fields: Vec<String>,
    /// Indexes to add, each a list of columns: `name`, `fold(name)`, either with ` desc`, `each(phones)` or
    /// `words(name)`. Lists of records can be filtered and sorted by them once they are ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub add_indexes: Vec<Vec<String>>,
    /// Indexes to add whose values are unique, or existing ones to make so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub add_unique_indexes: Vec<Vec<String>>,
    /// Indexes to drop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub drop_indexes: Vec<Vec<String>>,
    /// Whether all writes take effect in the tenant's home region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strong: Option<bool>,
    /// The number of days for which earlier versions of records are kept; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 3650)]
    pub history_days: Option<u16>,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combine_reads: Option<bool>,
    /// The `time` field at whose value a record is deleted; an empty text for none. It gets an index.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^([a-z][a-z0-9_-]{0,63})?$", example = "until")]
    pub expires_at: Option<String>,
    /// The table to exchange names with, and with them grants, references and the retention period. Allows no other
    /// change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swap_with: Option<String>,
}

/// An index of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IndexView {
    /// The names of its fields, the most significant first.
    pub fields: Vec<String>,
    /// Whether all records of this region are in it.
    pub ready: bool,
    /// Whether its values are unique.
    pub unique: bool,
}

/// A field of a table. All members after `merge` are rules for what clients write; stored values are never refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldSpec {
    /// The name, unique in the table.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "city")]
    pub name: String,
    /// The type of the values.
    #[schema(schema_with = api::openapi::schemas::field_kind)]
    pub kind: FieldKind,
    /// The rule for merging concurrent writes: `lww`, `counter`, `max` or `min`.
    #[serde(default)]
    #[schema(schema_with = api::openapi::schemas::merge_rule)]
    pub merge: MergeRule,
    /// Whether a record needs a value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The smallest value. A counter can have 0, and then never falls below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<Value>,
    /// The largest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<Value>,
    /// The least number of characters of a text, of bytes, of items of a list or of members of a map.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    pub min_length: Option<u32>,
    /// The greatest number of them.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    pub max_length: Option<u32>,
    /// A regular expression that a whole text must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 1024, example = "[A-Z]{2}[0-9]+")]
    pub pattern: Option<String>,
    /// The only values; any if empty.
    #[serde(rename = "enum", default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub allowed: Vec<Value>,
    /// The value that new records get if they do not name the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// The table whose records the field names by their keys, or the bucket whose recordings it names. A recording need
    /// not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[a-z0-9][a-z0-9._-]{0,63}$", example = "companies")]
    pub references: Option<String>,
}

/// A table.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TableView {
    /// An opaque id that is never reused in the tenant.
    pub id: u32,
    /// The name, unique in the tenant.
    pub name: String,
    /// The schema version, increased by every change.
    pub version: u32,
    /// The fields of the table.
    pub fields: Vec<FieldSpec>,
    /// The indexes of the table.
    pub indexes: Vec<IndexView>,
    /// Whether all writes take effect in the tenant's home region.
    pub strong: bool,
    /// The number of days for which earlier versions of records are kept.
    pub history_days: u16,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    pub combine_reads: bool,
    /// The `time` field at whose value a record is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The table that it is a copy of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<TableSource>,
    /// The table whose records from a backup it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<TableSource>,
    /// In the response to a change: the regions that may not enforce its constraints yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_regions: Vec<String>,
    /// In the response to a dry run, and to a change that was checked: the result of the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<TableCheck>,
    /// The tag of this version, for `If-Match` of a change.
    #[serde(default)]
    pub etag: String,
}

/// The result of comparing the records that a session may read with a change of their table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableCheck {
    /// The number of records that were read; 0 if the change concerns none.
    pub checked: u64,
    /// Whether the check reached the end of the table within its limits of time and memory.
    pub complete: bool,
    /// The number of records that are in the way.
    pub count: u64,
    /// The first 100 of them, by key.
    pub obstacles: Vec<Obstacle>,
    /// The fields that were not checked, because the session may not read them or the table that they refer to, or
    /// because this region does not have the records.
    pub unchecked: Vec<String>,
}

/// The table whose records another one began with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSource {
    /// Its id.
    pub table: u32,
    /// The moment of the records, in Unix milliseconds.
    pub moment_ms: u64,
}

/// A list of tables.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TableList {
    /// The tables, by name.
    pub tables: Vec<TableView>,
    /// Dropped tables that can be restored, for those who may do so.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<DroppedTable>,
    /// Copies that do not have all records yet, for those who may make some.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copying: Vec<TableCopy>,
}

/// A copy of a table to make.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCopy {
    /// The name of the new table, unique in the tenant.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "contacts-before")]
    pub name: String,
}

/// A copy of a table that is being made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableCopy {
    /// The name that it will have.
    pub name: String,
    /// The name of the table that is copied; `null` if that was dropped meanwhile.
    pub from: Option<String>,
    /// The number of records that it has; `null` before it begins, outside of the tenant's home region, and for a
    /// session that may not read all of them.
    pub records: Option<u64>,
}

/// A dropped table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DroppedTable {
    /// The name that it had.
    pub name: String,
    /// The time at which it was dropped, in Unix milliseconds.
    pub dropped_ms: u64,
    /// Whether it is a bucket of recordings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bucket: bool,
}
