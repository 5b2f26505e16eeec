//! Records: reads, changes, queries and transactions.

use api::types::{ConflictView, Duplicate, Etag, Fields, Precondition, RecordView, VersionView};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The detail of the problem of a write that cannot create its record.
pub const HIDDEN_FIELD_REQUIRED: &str =
    "a new record needs a value in a field that the session may not write: have it created with more rights";

/// A change of a record.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordChange {
    /// Replaces all fields of the record, or creates it.
    Put(Fields),
    /// Changes some fields and keeps the others.
    Patch(Patch),
    /// Deletes the record.
    Delete,
    /// Creates a record under a generated key. The key and the precondition of the request are ignored.
    Insert(Fields),
}

/// The body of a PUT or POST of a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"fields": {"name": "Barbara", "city": "Boston"}}))]
pub struct PutBody {
    /// All fields of the record.
    #[schema(schema_with = api::openapi::schemas::fields)]
    pub fields: Fields,
}

/// The body of a PATCH of a record: `set` or `increment` names a field.
#[derive(Clone, Debug, PartialEq, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(min_properties = 1, example = json!({"set": {"city": "Basel"}, "increment": {"visits": 1}}))]
pub struct Patch {
    /// The fields to set.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, Value>)]
    pub set: Fields,
    /// The counters to increment, with the amounts.
    #[serde(default, deserialize_with = "api::number::integer_map")]
    pub increment: BTreeMap<String, i64>,
    /// Whether to create the record if it does not exist. It then gets the defaults of the other fields, and its
    /// counters begin at zero.
    #[serde(default)]
    pub create: bool,
    /// A filter, as for lists, that the record must match if it exists. It needs no index.
    #[serde(default, rename = "if")]
    #[schema(min_length = 1, max_length = 4096, example = "state = \"ringing\"")]
    pub condition: Option<String>,
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Returns the data of this node, which may be outdated.
    Local,
    /// Returns every write acknowledged in this region before the read began.
    #[default]
    Linearizable,
    /// Returns at least the writes that the given consistency token has seen.
    Session,
    /// Returns every write acknowledged in the tenant's home region before the read began.
    Home,
}

/// The format of whole numbers and times in responses; requests accept both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ValueForm {
    /// Numbers; times in Unix milliseconds.
    #[default]
    Number,
    /// Text, which no JSON parser rounds; times as RFC 3339.
    Text,
}

impl ValueForm {
    /// Converts a value to JSON in this format.
    pub fn encode(self, value: &model::Value) -> Value {
        match self {
            Self::Number => value.to_json(),
            Self::Text => value.to_text_json(),
        }
    }
}

/// The options of a read.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ReadOptions {
    /// The consistency level.
    pub level: Level,
    /// The fields to return; all that the session may see if `None`.
    pub fields: Option<Vec<String>>,
    /// The consistency token from `Holdfast-Session`, as received.
    pub token: Option<String>,
    /// The format of values.
    pub values: ValueForm,
    /// The time of which to return the record, in Unix milliseconds; now if `None`.
    pub at_ms: Option<u64>,
    /// Whether a data subject has asked for the record, so that a restriction does not hide it. No header sets it.
    pub is_for_subject: bool,
}

/// The result of a read, with an updated consistency token.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadResponse<T> {
    /// The result.
    pub value: T,
    /// The consistency token for `Holdfast-Session`.
    pub token: String,
}

/// The number of records of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct RecordCount {
    /// The number.
    pub count: u64,
}

/// A list of duplicates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DuplicateList {
    /// The values that several records have, in their order.
    pub duplicates: Vec<Duplicate>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// A page of a record's versions.
#[derive(Clone, Debug, PartialEq)]
pub struct VersionPage {
    /// The versions, newest first.
    pub versions: Vec<VersionView>,
    /// The position at which the next page starts, if there may be one. The API seals it into the page token.
    pub next: Option<String>,
}

/// The durability that a write reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Durable {
    /// As requested.
    AsAsked,
    /// Durable in this region only; other regions did not confirm in time. Do not repeat the write: poll its durability
    /// instead.
    Locally,
}

/// A durable change of a record.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteResponse {
    /// The durability reached.
    pub durable: Durable,
    /// The key, if it was generated.
    pub key: Option<String>,
    /// Whether the record was created.
    pub created: bool,
    /// The record's new entity tag; `None` after a deletion.
    pub etag: Option<Etag>,
    /// The consistency token for `Holdfast-Session`.
    pub token: String,
    /// Whether this is the stored response to an earlier request with the same idempotency key.
    pub replayed: bool,
    /// The record as the write left it, if it was requested.
    pub record: Option<RecordView>,
}

/// The records to list: a range of keys, or those that fulfil conditions.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RecordListOptions {
    /// The filter, as it was written.
    pub filter: Option<String>,
    /// The order, as it was written; by key or by the index if `None`.
    pub order: Option<String>,
    /// The first key, inclusive.
    pub from: Option<String>,
    /// The end of the range, exclusive.
    pub to: Option<String>,
    /// A prefix that all keys must have.
    pub prefix: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The highest number of records to return, 1 to `model::limit::PAGE_RECORDS_MAX`.
    pub limit: usize,
}

/// A page of records, by key.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordPage {
    /// The records.
    pub records: Vec<RecordView>,
    /// The position at which the next page starts, if there may be one. The API seals it into the page token.
    pub next: Option<String>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionOperation {
    /// The table's name.
    pub table: String,
    /// The record's key.
    pub key: String,
    /// The precondition.
    pub precondition: Precondition,
    /// The change; `None` only checks the precondition.
    pub change: Option<RecordChange>,
    /// The time from which the record's retention counts, if that is not now, in Unix milliseconds.
    pub written_ms: Option<u64>,
}

/// A durable transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionResponse {
    /// The durability reached.
    pub durable: Durable,
    /// The result of each operation, in order.
    pub results: Vec<OperationResult>,
    /// The comparison, if it was requested.
    pub comparison: Option<Comparison>,
    /// The consistency token for `Holdfast-Session`.
    pub token: String,
    /// Whether this is the stored response to an earlier request with the same idempotency key.
    pub replayed: bool,
}

/// The records that a transaction writes, compared with their state before it. Null and no value are the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Comparison {
    /// The indexes of the operations that create their record.
    pub created: Vec<usize>,
    /// Those of them that have the key of an erased record, or a value that identifies an erased person.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<usize>,
    /// The number of records that are deleted, or get another value.
    pub changed: u64,
    /// The number of records that keep all their values.
    pub same: u64,
    /// The number of existing records that were not compared, because the session may not read all fields that their
    /// operation writes, or because the response is that of a repeated request.
    pub uncompared: u64,
    /// The number of values that are removed or reset because their operation has no value for them, by table and field.
    pub lost: BTreeMap<String, BTreeMap<String, u64>>,
}

/// The result of an operation of a transaction.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct OperationResult {
    /// The record's entity tag; `null` if the record does not exist, and for a check that another region replays.
    pub etag: Option<Etag>,
    /// The key, if it was generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A page of a tenant's concurrent overwrites.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct ConflictList {
    /// The overwrites, newest first.
    pub conflicts: Vec<ConflictView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// The durability of a session's writes in other regions.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct DurabilityView {
    /// The other regions in which all writes that the token covers are durable.
    pub durable_in: Vec<String>,
    /// The other regions that may store the tenant's data and have not confirmed yet.
    pub pending_in: Vec<String>,
}
