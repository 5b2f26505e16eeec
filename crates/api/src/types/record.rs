//! Records as they leave a node, their preconditions, and the options of writes.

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
        let has_valid_length = !tag.is_empty() && tag.len() <= Self::BYTES_MAX;
        (has_valid_length && tag.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"')).then_some(Self(tag))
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
    pub returns_record: bool,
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
    /// The fields that are `null` only because their text does not fit the type that they have now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconverted: Vec<String>,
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

/// A version of a record.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct VersionView {
    /// The time at which it began in this region, in Unix milliseconds. It ended when the next one began.
    pub began_ms: u64,
    /// The record; `null` if it did not exist.
    pub record: Option<RecordView>,
}

/// The position and size of a page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PageBounds {
    /// The `next` value of the previous page, opaque to the API.
    pub after: Option<String>,
    /// The highest number of items to return, 1 to `model::limit::PAGE_RECORDS_MAX`.
    pub limit: usize,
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

/// A page of records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordList {
    /// The records, by key.
    pub records: Vec<RecordView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    pub next_page_token: Option<String>,
}
