//! Events: raw as received, and normalised to OCSF with flattened fields.
//!
//! The module holds pure data and reads no clock.

use crate::id::{EventId, IdHasher};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum size of a raw event in bytes. Larger events are rejected.
pub const RAW_SIZE_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of flattened fields of an event. JSON values that do not fit are left out; other events with more
/// fields are rejected.
pub const FIELDS_MAX: usize = 512;

/// The maximum length of a flattened field's name in bytes. A long name would be repeated for each value below it.
pub const NAME_BYTES_MAX: usize = 512;

/// The field that holds the host that wrote an event.
pub const HOST_FIELD: &str = "device.hostname";

/// The field that holds the tenant of an event. The platform's own events contain it; for others it is set according to
/// the source that delivered them.
pub const TENANT_FIELD: &str = "metadata.tenant_uid";

/// The field that names the parser that recognised an event's message.
pub const PARSER_FIELD: &str = "unmapped.parser";
/// The member of a [`SourceKind::Parsed`] event that holds the event as it was received.
pub const ORIGINAL_MEMBER: &str = "holdfast:original";

/// The kind of source of a raw event, which determines how it is parsed. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceKind {
    /// The platform's own audit stream: JSON of an audit event.
    Audit,
    /// Syslog lines, RFC 5424 or RFC 3164.
    Syslog,
    /// One JSON object a line.
    Ndjson,
    /// An OpenTelemetry log record with its resource and scope, as one JSON object.
    Otlp,
    /// A use of a badge at a door, as one JSON object.
    Badge,
    /// An event that a pipeline has parsed: a flat JSON object with OCSF field names and its log source.
    Parsed,
    /// A match record for correlations across regions: a [`crate::MatchRecord`].
    #[serde(rename = "tuple")]
    MatchRecord,
    /// A syslog line that names no host, preceded by the sender's address and a space.
    SyslogFrom,
}

/// The position of an event in its source, by which a redelivered event is recognised.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The source partition. Its name must be unique over restarts, unless its sequence numbers are.
    pub stream: Arc<str>,
    /// The sequence number within the partition.
    pub sequence: u64,
}

/// An event as received, before it is parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RawEvent {
    pub source: SourceKind,
    /// The time of receipt in milliseconds since 1970.
    pub received_ms: u64,
    /// The position in its source. `None` if the source has no positions; the event is then identified by its content.
    pub position: Option<Position>,
    /// The bytes, without framing.
    pub bytes: Bytes,
}

impl RawEvent {
    /// Adds the sender to a syslog line that names no host, so that the sender counts as the host.
    pub fn with_sender(self, sender: &str) -> Self {
        let bytes = [sender.as_bytes(), b" ", &self.bytes].concat().into();
        Self { source: SourceKind::SyslogFrom, bytes, ..self }
    }

    /// Returns the sender and the line of a [`SourceKind::SyslogFrom`].
    pub fn sender_and_line(&self) -> Option<(&str, Bytes)> {
        let end = memchr::memchr(b' ', &self.bytes)?;
        Some((std::str::from_utf8(&self.bytes[..end]).ok()?, self.bytes.slice(end + 1..)))
    }

    /// Returns the event's id: a hash of its stream and position, or of its content.
    pub fn id(&self) -> EventId {
        let mut hasher = IdHasher::new("holdfast event 1");
        match &self.position {
            Some(position) => hasher.add_part(position.stream.as_bytes()).add_part(&position.sequence.to_le_bytes()),
            None => hasher.add_part(&[self.source as u8]).add_part(&self.bytes),
        };
        EventId::from_hasher(hasher)
    }
}

/// The owner of an event, according to the source that delivered it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventOwner<'a> {
    /// The event names its tenant itself, as the platform's own events do.
    #[default]
    FromEvent,
    /// No tenant owns the event. A tenant that it names is ignored.
    NoTenant,
    /// This tenant owns the event, whatever the event says.
    Tenant(&'a str),
}

/// A dead letter: a raw event that could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedEvent {
    pub source: SourceKind,
    /// The time of receipt in milliseconds since 1970.
    pub received_ms: u64,
    /// The position in its source, if known.
    pub position: Option<Position>,
    pub reason: RejectReason,
    /// The beginning of its bytes, at most [`REJECT_SAMPLE_BYTES_MAX`].
    pub sample: Bytes,
}

/// The maximum number of bytes of a rejected event that its dead letter keeps.
pub const REJECT_SAMPLE_BYTES_MAX: usize = 512;

impl RejectedEvent {
    /// Returns the dead letter of a raw event.
    pub fn new(raw: &RawEvent, reason: RejectReason) -> Self {
        Self {
            source: raw.source,
            received_ms: raw.received_ms,
            position: raw.position.clone(),
            reason,
            sample: raw.bytes.slice(..raw.bytes.len().min(REJECT_SAMPLE_BYTES_MAX)),
        }
    }
}

/// The reason why a raw event was rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RejectReason {
    /// The event is empty or consists of white space.
    #[error("the line is empty")]
    Empty,
    /// The event is too large.
    #[error("larger than {limit_bytes} bytes")]
    TooLarge { limit_bytes: u64 },
    /// The event is not valid UTF-8.
    #[error("not UTF-8")]
    NotUtf8,
    /// The event is not valid JSON.
    #[error("not JSON at column {column}")]
    NotJson {
        /// The column at which the parser stopped.
        column: u64,
    },
    /// The event is JSON but not an object.
    #[error("not a JSON object")]
    NotAnObject,
    /// A required field is missing or has the wrong type.
    #[error("field {field} is missing or has the wrong type")]
    BadField { field: String },
    /// The event exceeds [`FIELDS_MAX`], the nesting limit or [`NAME_BYTES_MAX`].
    #[error("too many fields, nesting too deep, or field names too long")]
    TooManyFields,
    /// The syslog priority is missing or out of range.
    #[error("the syslog priority is malformed")]
    BadPriority,
    /// The timestamp is missing or malformed.
    #[error("the timestamp is missing or malformed")]
    BadTime,
    /// The syslog header or its structured data is malformed.
    #[error("the syslog header is malformed")]
    BadHeader,
    /// The length of a frame is malformed.
    #[error("the frame length is malformed")]
    BadFrame,
    /// A column in the row of a table is missing or malformed.
    #[error("line {line}: column {column} is missing or malformed")]
    BadRow {
        /// The first line of the row, from 1.
        line: u64,
        /// The name of the column.
        column: String,
    },
    /// The connection ended in the middle of a frame.
    #[error("the connection ended inside a frame")]
    Truncated,
}

impl RejectReason {
    /// Returns a short stable name, suitable as a metric label.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::TooLarge { .. } => "too_large",
            Self::NotUtf8 => "not_utf8",
            Self::NotJson { .. } => "not_json",
            Self::NotAnObject => "not_an_object",
            Self::BadField { .. } => "bad_field",
            Self::TooManyFields => "too_many_fields",
            Self::BadPriority => "bad_priority",
            Self::BadTime => "bad_time",
            Self::BadHeader => "bad_header",
            Self::BadFrame => "bad_frame",
            Self::BadRow { .. } => "bad_row",
            Self::Truncated => "truncated",
        }
    }
}

/// The log source of an event, which is compared with a rule's `logsource`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogSource {
    /// The product, such as `holdfast` or `linux`.
    pub product: Option<Arc<str>>,
    /// The category, such as `process_creation`.
    pub category: Option<Arc<str>>,
    /// Further categories of the event. For example, an event that sets a registry value is also a `registry_event`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further_categories: Vec<Arc<str>>,
    /// The services of the event. For example, a line of sshd belongs to both `sshd` and `auth`.
    pub services: Vec<Arc<str>>,
}

impl LogSource {
    pub fn categories(&self) -> impl Iterator<Item = &str> {
        self.category.iter().chain(&self.further_categories).map(AsRef::as_ref)
    }
}

/// Flattened fields: dotted names and their values; arrays stay arrays of scalars.
pub type Fields = BTreeMap<String, Value>;

/// An event normalised to OCSF 1.x.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The hash of its stream and position, or of its content.
    pub id: EventId,
    /// The position in its source, if known.
    pub position: Option<Position>,
    pub time_ms: u64,
    /// The time of receipt in milliseconds since 1970.
    pub received_ms: u64,
    /// The OCSF class, such as 3002 Authentication; 0 is the base event.
    pub class_uid: u32,
    /// The OCSF activity within the class.
    pub activity_id: u32,
    pub category_uid: u32,
    /// The OCSF severity: 1 informational to 6 fatal; 0 unknown.
    pub severity_id: u32,
    /// The log source, which is compared with rules' `logsource`.
    pub logsource: LogSource,
    /// All its fields, flattened, including the four numbers above.
    pub fields: Fields,
    /// The names of its objects and lists, including empty ones. If `None`, only its fields are known; a field is then
    /// an object if other names begin with its name and a dot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers: Option<BTreeSet<String>>,
    pub raw: Bytes,
}

impl Event {
    /// Returns the text of a field, if its value is a string.
    pub fn text(&self, field: &str) -> Option<&str> {
        self.fields.get(field).and_then(Value::as_str)
    }

    /// Returns whether the meaning of the event is known, and not only its text or its fields.
    pub fn is_understood(&self) -> bool {
        self.class_uid > 0
            || self.fields.contains_key(PARSER_FIELD)
            || self.logsource.product.as_deref() == Some("windows") && self.fields.contains_key("EventID")
    }
}

#[cfg(test)]
mod tests {
    use super::SourceKind as Source;
    use model::codec::encode;

    #[test]
    fn encoding_of_event_source_kinds_is_stable() {
        let sources = (Source::Audit, Source::Syslog, Source::Ndjson, Source::Otlp, Source::Badge, Source::Parsed);
        assert_eq!(encode(&(sources, Source::MatchRecord, Source::SyslogFrom)), [1, 0, 1, 2, 3, 4, 5, 6, 7]);
    }
}
