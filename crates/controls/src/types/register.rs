//! Registers: their kinds, entries and evidence.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The kinds of registers.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterKindList {
    /// The kinds, by name.
    pub kinds: Vec<RegisterKindView>,
}

/// A kind of register.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterKindView {
    /// The name.
    pub name: String,
    /// The description of an entry.
    pub about: String,
    /// Whether only the platform has such entries.
    pub platform_only: bool,
    /// The expiry of an entry: `optional`, `required`, `none`, or a `deadline` that the server sets.
    pub expiry: String,
    /// The fields of an entry.
    pub fields: Vec<RegisterFieldView>,
    /// The topics of evidence, each with the time for which it counts, in milliseconds.
    pub topics: BTreeMap<String, u64>,
}

/// A field of a kind of register.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterFieldView {
    /// The name.
    pub name: String,
    /// The type of its value, such as `text`, `date` or `person`.
    pub form: String,
    /// Whether every entry has it.
    pub required: bool,
    /// Whether it has several values, separated by commas.
    pub list: bool,
    /// The allowed values; empty if its type allows any.
    pub choices: Vec<String>,
}

/// The content of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({"title": "Workplace policy", "fields": {"subject": "workplace"}}))]
pub struct RegisterEntryInput {
    /// The title; by default the present one, or the id.
    pub title: String,
    /// The login of the responsible person; by default the present owner, or the caller.
    pub owner: Option<String>,
    /// The values by the names of their fields. An empty one is left out.
    pub fields: BTreeMap<String, String>,
    /// The end of its validity, in Unix milliseconds. It can only shorten a deadline.
    pub expires_ms: Option<u64>,
    /// Whether it is made up, for a sample company.
    pub sample: bool,
}

/// A statement about an entry, such as an inspection or a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"topic": "review", "text": "Reviewed without changes."}))]
pub struct RegisterEvidenceInput {
    /// One of the topics of the entry's kind.
    pub topic: String,
    /// The statement.
    #[serde(default)]
    pub text: String,
    /// Whether it found the subject in order; true by default.
    pub passed: Option<bool>,
    /// The time that it speaks for, in Unix milliseconds; now by default.
    pub dated_ms: Option<u64>,
    /// The SHA-256 of the document, in hexadecimal.
    pub sha256: Option<String>,
}

/// The statement that the caller has read an entry.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"version": 1}))]
pub struct RegisterAcknowledgement {
    /// The version that was read. It must be the present one.
    pub version: u32,
}

/// An entry of a register. Other tenants see the platform's without people, evidence and internal fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RegisterEntryView {
    /// The name of the tenant that has it.
    pub tenant: String,
    /// The kind.
    pub kind: String,
    /// The name, unique in its kind.
    pub id: String,
    /// The title.
    pub title: String,
    /// The login of the responsible person.
    pub owner: Option<String>,
    /// The values by the names of their fields.
    pub fields: BTreeMap<String, String>,
    /// The end of its validity, or its deadline, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// Whether it is made up, for a sample company.
    pub sample: bool,
    /// The state: `valid`, `expired`, `closed`, and for an entry with a deadline `open`, `overdue` or `answered`.
    pub state: String,
    /// The number of the content's version, from 1.
    pub version: u32,
    /// The time of the first version, in Unix milliseconds.
    pub created_ms: u64,
    /// The time of this version, in Unix milliseconds.
    pub changed_ms: u64,
    /// The login of this version's author.
    pub author: Option<String>,
    /// The login of the second person who approved this version.
    pub approved_by: Option<String>,
    /// The time at which it was closed, in Unix milliseconds.
    pub closed_ms: Option<u64>,
    /// The evidence, oldest first. A list has only the latest on each topic.
    pub evidence: Vec<RegisterEvidenceView>,
    /// The time at which each person acknowledged this version, in Unix milliseconds. Lists, and callers who do not
    /// read all registers, have only the caller's own.
    pub acknowledged: BTreeMap<String, u64>,
    /// The tag of this version, for `If-Match` of a change.
    #[serde(default)]
    pub etag: String,
}

/// Stored evidence.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterEvidenceView {
    /// The topic.
    pub topic: String,
    /// The statement.
    pub text: String,
    /// The SHA-256 of the document, in hexadecimal.
    pub sha256: Option<String>,
    /// Whether it found the subject in order.
    pub passed: bool,
    /// The time that it speaks for, in Unix milliseconds.
    pub dated_ms: u64,
    /// The time from which it is too old, in Unix milliseconds.
    pub expires_ms: u64,
    /// The time of its arrival, in Unix milliseconds.
    pub arrived_ms: u64,
    /// The login that submitted it.
    pub by: String,
}

/// A page of entries.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterEntryList {
    /// The entries, by id.
    pub entries: Vec<RegisterEntryView>,
    /// The token of the next page, if there is one.
    pub next_page_token: Option<String>,
}

/// An entry, or its evidence on one topic, that expires soon or has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegisterDueView {
    /// The entry's kind.
    pub kind: String,
    /// The entry's id.
    pub id: String,
    /// The login of the responsible person.
    pub owner: String,
    /// The topic of the evidence; absent if the entry itself expires.
    pub topic: Option<String>,
    /// The time at which it expires, in Unix milliseconds.
    pub due_ms: u64,
}

/// A page of the things that are due.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegisterDueList {
    /// The entries and evidence, most urgent first.
    pub due: Vec<RegisterDueView>,
    /// The token of the next page, if there is one.
    pub next_page_token: Option<String>,
}

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RegisterImported)]
pub struct RegisterImportResult {
    /// The number of new entries.
    pub created: u32,
    /// The number of entries that were changed or reopened.
    pub changed: u32,
    /// The number of entries that were there already.
    pub unchanged: u32,
    /// The number of entries that were closed.
    pub closed: u32,
    /// The number of pieces of evidence in the file.
    pub evidence: u32,
    /// True if the file is not Unicode, and was taken for Windows-1252: check the accents of its entries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encoding_guessed: bool,
    /// True if evidence has no date. It counts for the safeguards from now, and for the measures not at all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undated: bool,
    /// The ids of the closed entries that are open again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reopened: Vec<String>,
    /// The number of values that empty cells have removed, by field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed: BTreeMap<String, u32>,
}

/// The part that comes first in dates such as 01/02/2027.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DateOrder {
    /// 18/12/2026
    DayFirst,
    /// 12/18/2026
    MonthFirst,
}
