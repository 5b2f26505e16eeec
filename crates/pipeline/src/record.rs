//! Records: events in the pipeline, raw or already parsed.
//!
//! Pure data. The stored form is JSON, so that people can read buffers and dead letters.

mod view;

pub(crate) use view::event_fields;

use crate::sink::{Notification, Topic};
use crate::source::sender_address;
use crate::transform::schema::CLASSES;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use detection::Severity;
use events::event::{Fields, TENANT_FIELD};
use events::normalise::class;
use events::source::text;
use events::{EventId, EventOwner, Position, RawEvent, SourceKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum length of a notification's subject line, in characters.
const SUBJECT_CHARACTERS_MAX: usize = 200;
/// The estimated memory of a record in addition to its bytes and fields.
const OVERHEAD_BYTES: usize = 64;

/// An event in the pipeline.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The format of the bytes, which decides how detection parses a record without `fields`.
    pub source: SourceKind,
    /// The time of receipt, in milliseconds since 1970.
    pub received_ms: u64,
    /// The stream (one sender's or file's events, in order) and the number in it, if the source has positions.
    pub position: Option<Position>,
    /// The tenant that owns the event: the source's tenant in the topology, or the tenant that an audit entry names.
    pub tenant: Option<Arc<str>>,
    /// The received bytes; empty if a transform has removed them.
    pub raw: Bytes,
    /// The parsed fields under flat, dotted names; `None` until a transform parses the event.
    pub fields: Option<Fields>,
}

impl From<RawEvent> for Record {
    fn from(raw: RawEvent) -> Self {
        let RawEvent { source, received_ms, position, bytes } = raw;
        Self { source, received_ms, position, tenant: None, raw: bytes, fields: None }
    }
}

impl Record {
    /// Returns the fields that transforms have set. For the fields that rules see, use [`Self::view`].
    pub fn fields(&self) -> &Fields {
        static NONE: Fields = Fields::new();
        self.fields.as_ref().unwrap_or(&NONE)
    }

    /// Returns a field's value if it is a string.
    pub fn text(&self, field: &str) -> Option<&str> {
        self.fields().get(field).and_then(Value::as_str)
    }

    pub fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.get_or_insert_default().insert(field.to_owned(), value.into());
    }

    /// Returns the approximate memory use in bytes.
    pub fn size_bytes(&self) -> usize {
        let fields = self.fields().iter().map(|(name, value)| name.len() + value_bytes(value));
        OVERHEAD_BYTES + self.raw.len() + fields.sum::<usize>()
    }

    /// Returns the owner of the event, which the source determines.
    pub fn owner(&self) -> EventOwner<'_> {
        match (self.source, self.tenant.as_deref()) {
            // The platform's own events name their tenant themselves.
            (SourceKind::Audit, _) => EventOwner::FromEvent,
            (_, Some(tenant)) => EventOwner::Tenant(tenant),
            (_, None) => EventOwner::NoTenant,
        }
    }

    /// Returns the address of the sender, if the stream's name contains it.
    pub(crate) fn sender(&self) -> Option<&str> {
        self.position.as_ref().and_then(|position| sender_address(&position.stream))
    }

    /// Returns the event id: a hash of stream and position or, without a position, of the content.
    pub fn id(&self) -> EventId {
        match &self.fields {
            Some(fields) if self.position.is_none() => self.to_parsed_event(fields).id(),
            _ => self.to_raw_event(self.source, self.raw.clone()).id(),
        }
    }

    /// Converts the record into a notification for sinks. `platform` is the tenant of events whose source has none.
    pub fn to_notification(&self, platform: &str) -> Notification {
        // Unparsed events are normalised here, because the notification needs a tenant and a severity.
        let fields = match &self.fields {
            Some(fields) => Cow::Borrowed(fields),
            None => Cow::Owned(self.to_event().map(|(_, event, _)| event.fields).unwrap_or_default()),
        };
        let number = |field: &str| fields.get(field).and_then(Value::as_u64);
        let severity = match number("severity_id") {
            None | Some(0 | 1) => Severity::Informational,
            Some(2) => Severity::Low,
            Some(3) => Severity::Medium,
            Some(4) => Severity::High,
            Some(5 | 6) => Severity::Critical,
            // OCSF's "other" has no rank.
            Some(_) => Severity::Informational,
        };
        let text = |field: &str| fields.get(field).and_then(Value::as_str);
        let tenant = match self.source {
            // Only the platform's own events name their tenant themselves; for others the source determines it.
            SourceKind::Audit => text(TENANT_FIELD).or_else(|| text("tenant")),
            _ => self.tenant.as_deref(),
        };
        let line = text::decode_line(&self.raw);
        let subject = self.text("message").unwrap_or(&line).chars().take(SUBJECT_CHARACTERS_MAX);
        let subject = subject.map(|character| if character.is_control() { ' ' } else { character }).collect();
        let body = match &self.fields {
            Some(fields) => to_ocsf(fields),
            None => Map::from_iter([("raw_data".to_owned(), Value::from(line.as_ref()))]),
        };
        Notification {
            key: self.id().to_string(),
            topic: Topic::Event,
            tenant: tenant.unwrap_or(platform).to_owned(),
            at_ms: number("time").unwrap_or(self.received_ms),
            severity,
            subject,
            to: Vec::new(),
            body: Value::Object(body).to_string(),
        }
    }
}

fn value_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(values) => values.iter().map(value_bytes).sum::<usize>() + 2,
        Value::Object(object) => object.iter().map(|(name, value)| name.len() + value_bytes(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 8,
    }
}

/// Fields that are lists in OCSF but may be single objects in events.
const LIST_FIELDS: [&str; 1] = ["resources"];

/// Fields that rules read in every event, each with the OCSF classes that define it.
const CLASS_FIELDS: [(&str, &[u32]); 7] = [
    ("logsource", &[]),
    ("product", &[]),
    ("category", &[]),
    ("database", &[class::BASE, class::DATASTORE]),
    ("resources", &[class::BASE, class::DETECTION_FINDING, class::API_ACTIVITY]),
    ("service", &[class::BASE, class::AUTHENTICATION]),
    ("process", &[class::BASE, class::PROCESS]),
];

/// Nests fields as OCSF does. Moves fields of [`CLASS_FIELDS`] that the event's class does not define to `unmapped`.
fn to_ocsf(fields: &Fields) -> Map<String, Value> {
    let mut body = nest_fields(fields);
    let Some(class) = body.get("class_uid").and_then(Value::as_u64) else { return body };
    let is_known_class = CLASSES.iter().any(|schema| u64::from(schema.uid) == class);
    for (name, classes) in CLASS_FIELDS {
        let is_defined = classes.iter().any(|uid| u64::from(*uid) == class);
        // A field stays if the class defines it and it is not a plain string, which is the log source's own name and
        // not the OCSF object. Of a class that is not in `CLASSES`, only `logsource` moves.
        let is_plain = body.get(name).is_some_and(Value::is_string);
        if is_defined && !is_plain || !is_known_class && name != "logsource" {
            continue;
        }
        if let Some(value) = body.remove(name)
            && let Some(unmapped) = body.entry("unmapped").or_insert_with(|| Map::new().into()).as_object_mut()
        {
            unmapped.insert(name.to_owned(), value);
        }
    }
    for list in LIST_FIELDS {
        if let Some(object @ Value::Object(_)) = body.get_mut(list) {
            *object = Value::Array(vec![object.take()]);
        }
    }
    body
}

/// Converts dotted names into nested objects. If a name is both a value and a prefix of others, the others stay dotted.
pub fn nest_fields(fields: &Fields) -> Map<String, Value> {
    let mut root = Map::new();
    for (name, value) in fields {
        if !insert_nested(&mut root, name, value) {
            root.insert(name.clone(), value.clone());
        }
    }
    root
}

/// Inserts a value under a dotted name. Returns `false` if the name, or a prefix of it, already has a value.
fn insert_nested(object: &mut Map<String, Value>, name: &str, value: &Value) -> bool {
    match name.split_once('.') {
        Some((head, rest)) if !head.is_empty() && !rest.is_empty() => {
            let inner = object.entry(head).or_insert_with(|| Value::Object(Map::new()));
            inner.as_object_mut().is_some_and(|inner| insert_nested(inner, rest, value))
        }
        _ => {
            let is_free = !object.contains_key(name);
            if is_free {
                object.insert(name.to_owned(), value.clone());
            }
            is_free
        }
    }
}

/// The stored form of a record in buffers and dead letters. Unknown fields are ignored, so that later versions can add
/// some.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredRecord {
    source: SourceKind,
    received_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stream: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "is_zero")]
    sequence: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tenant: Option<Arc<str>>,
    /// The bytes, if they are valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// The bytes in base64, if they are not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fields: Option<Fields>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<&Record> for StoredRecord {
    fn from(record: &Record) -> Self {
        let text = std::str::from_utf8(&record.raw).ok();
        Self {
            source: record.source,
            received_ms: record.received_ms,
            stream: record.position.as_ref().map(|position| Arc::clone(&position.stream)),
            sequence: record.position.as_ref().map_or(0, |position| position.sequence),
            tenant: record.tenant.clone(),
            text: text.filter(|text| !text.is_empty()).map(str::to_owned),
            base64: text.is_none().then(|| BASE64.encode(&record.raw)),
            fields: record.fields.clone(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record's bytes are not base64")]
pub struct InvalidBase64Error;

impl TryFrom<StoredRecord> for Record {
    type Error = InvalidBase64Error;
    fn try_from(stored: StoredRecord) -> Result<Self, InvalidBase64Error> {
        let StoredRecord { source, received_ms, stream, sequence, tenant, text, base64, fields } = stored;
        let raw = match (text, base64) {
            (Some(text), _) => text.into(),
            (None, Some(encoded)) => BASE64.decode(encoded).map_err(|_| InvalidBase64Error)?.into(),
            (None, None) => Bytes::new(),
        };
        let position = stream.map(|stream| Position { stream, sequence });
        Ok(Self { source, received_ms, position, tenant, raw, fields })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn fields(pairs: &[(&str, Value)]) -> Fields {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
    }

    #[test]
    fn nesting_dotted_field_names_keeps_conflicting_fields() {
        let flat = fields(&[("a", json!(1)), ("a.b", json!(2)), ("c.d.e", json!(3)), ("c.f", json!(4))]);
        let object = Value::Object(nest_fields(&flat));
        assert_eq!(object, json!({"a": 1, "a.b": 2, "c": {"d": {"e": 3}, "f": 4}}));
    }

    #[test]
    fn parsed_fields_reach_detection_unchanged() {
        let parsed = fields(&[
            ("class_uid", json!(3002)),
            ("logsource.product", json!("vpn")),
            ("logsource.service", json!(["login", "auth"])),
            ("user.name", json!("ann")),
            ("time", json!(1_795_467_600_000_u64)),
        ]);
        let position = Some(Position { stream: "s".into(), sequence: 7 });
        let raw = b"line".as_slice().into();
        let record =
            Record { source: SourceKind::Syslog, received_ms: 5, position, tenant: None, raw, fields: Some(parsed) };
        let id = record.id();
        let event = record.to_event().unwrap().1;
        assert_eq!(event.raw, "line");
        assert_eq!((event.id, event.class_uid, event.time_ms), (id, 3002, 1_795_467_600_000));
        assert_eq!(event.text("user.name"), Some("ann"));
        assert_eq!(event.logsource.services, ["login".into(), "auth".into()]);
    }

    proptest! {
        #[test]
        fn stored_record_round_trips(raw: Vec<u8>, parsed: bool, sequence: Option<u64>) {
            let position = sequence.map(|sequence| Position { stream: "s/é".into(), sequence });
            let fields = parsed.then(|| fields(&[("a.b", json!([1, "x", null]))]));
            let record = Record { source: SourceKind::Syslog, received_ms: 1, position, tenant: None, raw: raw.into(), fields };
            let text = serde_json::to_string(&StoredRecord::from(&record)).unwrap();
            let decoded: Record = serde_json::from_str::<StoredRecord>(&text).unwrap().try_into().unwrap();
            prop_assert_eq!(decoded, record);
        }
        #[test]
        fn nesting_arbitrary_field_names_never_panics(names in proptest::collection::btree_set("[a.]{0,6}", 0..12)) {
            let flat: Fields = names.into_iter().map(|name| (name, json!(1))).collect();
            prop_assert!(nest_fields(&flat).len() <= flat.len());
        }
    }
}
