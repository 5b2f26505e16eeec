//! Records: reads, changes, queries and transactions.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;

/// Values by field name.
pub type Fields = BTreeMap<String, Value>;

/// The address of a record, by names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordAt {
    /// The tenant's name.
    pub tenant: String,
    /// The table's name.
    pub table: String,
    /// The record's key: UTF-8, 1 to `model::limit::KEY_BYTES_MAX` bytes.
    pub key: String,
}

/// A strong entity tag, without its quotes: visible ASCII without `"`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct Etag(String);

impl Etag {
    /// The size limit of a tag, in bytes.
    pub const BYTES_MAX: usize = 128;

    /// Returns a tag, or `None` if the text is empty, too long or has a character that may not stand between quotes.
    pub fn new(tag: impl Into<String>) -> Option<Self> {
        let tag = tag.into();
        let fits = !tag.is_empty() && tag.len() <= Self::BYTES_MAX;
        (fits && tag.bytes().all(|b| b.is_ascii_graphic() && b != b'"')).then_some(Self(tag))
    }
    /// The tag without quotes.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

/// A condition that must hold for a record, otherwise its change is refused.
///
/// | | absent record | present record |
/// |---|---|---|
/// | `Unstated`, put | creates | [`crate::Problem::PreconditionRequired`] |
/// | `Unstated`, patch or delete | the API answers 428 itself; in a transaction: not found | proceeds (only in a transaction) |
/// | `Exists`, put | precondition failed | proceeds |
/// | `Absent`, put | creates | precondition failed |
/// | `Matches`, put | precondition failed | proceeds if one tag is the record's |
/// | `ExistsOtherwise`, put | precondition failed | proceeds if no tag is the record's |
/// | any, patch or delete | not found | as above |
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// No precondition in the request.
    Unstated,
    /// `If-Match: *`: the record exists.
    Exists,
    /// `If-Match: "a", "b"`: the record has one of these tags.
    Matches(Vec<Etag>),
    /// `If-None-Match: *`: the record does not exist.
    Absent,
    /// `If-None-Match: "a"`: the record does not exist or has none of these tags.
    Differs(Vec<Etag>),
    /// `If-Match: *` with `If-None-Match: "a"`: the record exists and has none of these tags.
    ExistsOtherwise(Vec<Etag>),
    /// Another precondition, and a filter (`if`) that the record must match if it exists. With `Unstated` it must
    /// exist, unless a patch may create it.
    If(Box<Precondition>, String),
}

impl Precondition {
    /// Adds a filter, if there is one.
    #[must_use]
    pub fn and(self, filter: Option<String>) -> Self {
        match filter {
            Some(filter) => Self::If(Box::new(self), filter),
            None => self,
        }
    }

    /// Returns the precondition without its filter, and the filter.
    pub fn split(&self) -> (&Self, Option<&str>) {
        match self {
            Self::If(base, filter) => (base, Some(filter)),
            other => (other, None),
        }
    }
}

/// A change of a record.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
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
    #[schema(schema_with = crate::openapi::schemas::fields)]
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
    #[serde(default, deserialize_with = "crate::number::wholes")]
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
    pub fn write(self, value: &model::Value) -> Value {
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

/// The durability that a write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Durability {
    /// Durable on a quorum of this region.
    #[default]
    Region,
    /// Also durable in this many other regions (1 or more).
    Remote(u8),
}

/// The options of a write.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct WriteOptions {
    /// The durability to wait for.
    pub durability: Durability,
    /// The `Idempotency-Key`: 1 to `model::limit::IDEMPOTENCY_KEY_BYTES_MAX` visible ASCII bytes.
    pub idempotency_key: Option<String>,
    /// A digest of route and body, if there is an idempotency key. It distinguishes a retry from reuse of the key.
    pub fingerprint: Option<[u8; 32]>,
    /// The consistency token from `Holdfast-Session`, as received. The write waits until this node has what the token
    /// has seen.
    pub token: Option<String>,
    /// Whether the response has the record as the write left it.
    pub returns: bool,
}

/// A record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordView {
    /// The key.
    pub key: String,
    /// The entity tag.
    pub etag: Etag,
    /// The time of the last change according to the hybrid logical clock, in Unix milliseconds.
    pub updated_ms: u64,
    /// The values by field name.
    #[schema(value_type = BTreeMap<String, Value>)]
    pub fields: Fields,
}

/// The result of a read, with an updated consistency token.
#[derive(Clone, Debug, PartialEq)]
pub struct Read<T> {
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

/// Records with the same values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Duplicate {
    /// The values that they have in common.
    #[schema(schema_with = crate::openapi::schemas::fields)]
    pub fields: Fields,
    /// The keys of the records.
    pub keys: Vec<String>,
    /// Whether more records have these values than are listed.
    pub more: bool,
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

/// A version of a record.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct VersionView {
    /// The time at which it began in this region, in Unix milliseconds. It ended when the next one began.
    pub began_ms: u64,
    /// The record; `null` if it did not exist.
    pub record: Option<RecordView>,
}

/// A page of a record's versions.
#[derive(Clone, Debug, PartialEq)]
pub struct VersionPage {
    /// The versions, newest first.
    pub versions: Vec<VersionView>,
    /// The place at which the next page starts, if there may be one. The API seals it into the page token.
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
pub struct Written {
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
    /// The record as the write left it, if it was asked for.
    pub record: Option<RecordView>,
}

/// The records to list: a range of keys, or those that fulfil conditions.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KeyRange {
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
    /// The `more` of the previous page.
    pub after: Option<String>,
    /// The highest number of records to return, 1 to `model::limit::PAGE_RECORDS_MAX`.
    pub limit: usize,
}

/// A page of records, by key.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordPage {
    /// The records.
    pub records: Vec<RecordView>,
    /// The place at which the next page starts, if there may be one. The API seals it into the page token.
    pub more: Option<String>,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The table's name.
    pub table: String,
    /// The record's key.
    pub key: String,
    /// The precondition.
    pub precondition: Precondition,
    /// The change; `None` only checks the precondition.
    pub change: Option<Change>,
}

/// A durable transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Transacted {
    /// The durability reached.
    pub durable: Durable,
    /// The result of each operation, in order.
    pub results: Vec<OperationResult>,
    /// The consistency token for `Holdfast-Session`.
    pub token: String,
    /// Whether this is the stored response to an earlier request with the same idempotency key.
    pub replayed: bool,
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

/// The position and size of a page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Page {
    /// The `next` value of the previous page, opaque to the API.
    pub after: Option<String>,
    /// The highest number of items to return, 1 to `model::limit::PAGE_RECORDS_MAX`.
    pub limit: usize,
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

/// A concurrent overwrite: regions changed the same field at once, and one value lost.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct ConflictView {
    /// The table's name.
    pub table: String,
    /// The record's key.
    pub key: String,
    /// The field's name; `null` if the conflict was between a deletion and a change of the record.
    pub field: Option<String>,
    /// The value that lost.
    pub lost: Value,
    /// The value that won.
    pub won: Value,
    /// The region that wrote the losing value.
    pub lost_region: String,
    /// The region that wrote the winning value.
    pub won_region: String,
    /// The time at which the losing value was written, in Unix milliseconds.
    pub lost_ms: u64,
    /// The time at which the winning value was written, in Unix milliseconds.
    pub won_ms: u64,
}

/// The durability of a session's writes in other regions.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct DurabilityView {
    /// The other regions in which all writes that the token covers are durable.
    pub durable_in: Vec<String>,
    /// The other regions that may store the tenant's data and have not confirmed yet.
    pub pending_in: Vec<String>,
}

/// A page of records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordList {
    /// The records, by key.
    pub records: Vec<RecordView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    pub next_page_token: Option<String>,
}
