//! Converts events into columns, and columns back into the raw events.
//!
//! Users, addresses and hosts are stored in lower case, like the entities of alerts. So a search for one is a
//! comparison that bloom filters can answer. `fields` and `raw` keep the original text.

use arrow_array::builder::{Int32Builder, Int64Builder, StringBuilder, TimestampMillisecondBuilder};
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int64Type, TimestampMillisecondType};
use arrow_array::{Array as _, ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use bytes::Bytes;
use detection::EntityKind;
use detection::alert::fields_for_kind;
use events::event::ORIGINAL_MEMBER;
use events::normalise::OWN_PRODUCT;
use events::normalise::audit::{AuditFields, SERVICE};
use events::source::{audit, text};
use events::{Event, EventOwner, Position, RawEvent, SourceKind};
use std::borrow::{Borrow, Cow};
use std::sync::{Arc, LazyLock};

/// An event to be archived.
#[derive(Clone, Debug, PartialEq)]
pub struct ArchiveEntry {
    /// The tenant that owns the event. The component that received the event sets it, never the event itself.
    pub tenant: Arc<str>,
    /// The format of the raw bytes.
    pub source: SourceKind,
    pub event: Event,
}

/// If an event is further ahead of its receipt than this, the time of receipt is used, as in the detector.
pub const AHEAD_MAX_MS: u64 = 60_000;

impl ArchiveEntry {
    /// Returns the time of the event, or that of its receipt if the event's clock is too far ahead.
    pub fn time_ms(&self) -> u64 {
        let time_ms = self.event.time_ms;
        let received_ms = self.event.received_ms;
        if time_ms > received_ms.saturating_add(AHEAD_MAX_MS) { received_ms } else { time_ms }
    }
    /// Returns the key that files are sorted by. It is a total order for events with positions.
    pub fn sort_key(&self) -> (u64, &str, u64) {
        sort_key(self.time_ms(), self.event.position.as_ref())
    }
}

/// The columns that have bloom filters.
pub const BLOOM_COLUMNS: [&str; 3] = ["user_name", "src_address", "host"];
/// The columns that are too large and too varied for statistics.
pub(crate) const LARGE_COLUMNS: [&str; 3] = ["fields", "raw", "message"];

/// The parts of an event that its text columns are made of.
struct EventParts<'a> {
    tenant: &'a str,
    position: Option<&'a Position>,
    source: SourceKind,
    /// Returns a field if it is a text.
    text: &'a dyn Fn(&str) -> Option<&'a str>,
    product: Option<&'a str>,
    service: Option<&'a str>,
    /// All fields as JSON.
    fields: &'a str,
    raw: &'a [u8],
}

/// Text columns, each with the function that fills it.
const TEXT_COLUMNS: [(&str, for<'a> fn(&EventParts<'a>) -> Option<Cow<'a, str>>); 14] = [
    ("tenant", |parts| Some(parts.tenant.into())),
    ("stream", |parts| parts.position.map(|position| Cow::Borrowed(&*position.stream))),
    ("source", |parts| Some(source_name(parts.source).into())),
    ("status", |parts| non_empty(parts, "status")),
    ("user_name", |parts| entity_name(parts, EntityKind::User)),
    ("src_address", |parts| entity_name(parts, EntityKind::Address)),
    ("host", |parts| entity_name(parts, EntityKind::Host)),
    ("operation", |parts| non_empty(parts, "api.operation")),
    ("resource", |parts| non_empty(parts, "resources.name")),
    ("product", |parts| parts.product.map(Cow::Borrowed)),
    ("service", |parts| parts.service.map(Cow::Borrowed)),
    ("message", |parts| non_empty(parts, "message")),
    ("fields", |parts| Some(parts.fields.into())),
    // The line is stored as the parsers decode it, so that reading it back gives the same event.
    ("raw", |parts| Some(text::decode_line(parts.raw))),
];
const NUMBER_COLUMNS: [&str; 3] = ["class_uid", "activity_id", "severity_id"];
/// The usual size of an event's fields as JSON, in bytes.
const FIELDS_BYTES: usize = 1_024;
/// The usual size of the other texts, in bytes.
const TEXT_BYTES: usize = 16;

/// An event buffered in memory. There are tens of thousands, so it uses few allocations; an [`ArchiveEntry`] uses dozens.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) tenant: Arc<str>,
    pub(crate) time_ms: u64,
    pub(crate) received_ms: u64,
    pub(crate) position: Option<Position>,

    numbers: [u32; NUMBER_COLUMNS.len()],
    /// The values of all [`TEXT_COLUMNS`] columns, concatenated.
    texts: String,
    /// The length of each of them in bytes; `None` for null.
    lengths: [Option<usize>; TEXT_COLUMNS.len()],
}

impl Row {
    pub(crate) fn from_entry(entry: &ArchiveEntry) -> Self {
        let ArchiveEntry { tenant, source, event } = entry;
        let services = Some(&event.logsource.services).filter(|names| !names.is_empty()).map(|names| names.join(","));
        // OCSF lets a sender give the outcome by its number alone.
        let status = match event.fields.get("status_id").and_then(serde_json::Value::as_u64) {
            Some(1) => Some("Success"),
            Some(2) => Some("Failure"),
            _ => None,
        };
        let parts = EventParts {
            tenant,
            position: event.position.as_ref(),
            source: *source,
            text: &|name| event.text(name).or(status.filter(|_| name == "status")),
            product: event.logsource.product.as_deref(),
            service: services.as_deref(),
            fields: &to_json(&event.fields),
            raw: &event.raw,
        };
        let numbers = [event.class_uid, event.activity_id, event.severity_id];
        Self::new(Arc::clone(tenant), (entry.time_ms(), event.received_ms), numbers, &parts)
    }

    fn new(tenant: Arc<str>, (time_ms, received_ms): (u64, u64), numbers: [u32; 3], parts: &EventParts<'_>) -> Self {
        let values = TEXT_COLUMNS.map(|(_, text)| text(parts));
        let texts = values.each_ref().map(|text| text.as_deref().unwrap_or_default()).concat();
        let lengths = values.map(|text| text.as_deref().map(str::len));
        Self { tenant, time_ms, received_ms, position: parts.position.cloned(), numbers, texts, lengths }
    }

    /// Returns the row of an audit log entry, with the same columns as [`Self::from_entry`], or `None` if it is
    /// invalid. It belongs to the tenant that it names, if that one `exists`. With `omit_fields`, `fields` may be left
    /// empty to save space; [`fill_audit_fields`] recomputes it from `raw`.
    pub(crate) fn from_audit(raw: &RawEvent, exists: impl Fn(&str) -> bool, omit_fields: bool) -> Option<Self> {
        let event = audit::parse(&raw.bytes).ok()?;
        let fields = AuditFields::new(&event);
        let mut json = Vec::new();
        // `raw` may encode non-ASCII characters differently, so `fields` could not be recomputed from it.
        if !omit_fields || !raw.bytes.is_ascii() {
            fields.write_json(&mut json);
        }
        let parts = EventParts {
            tenant: event.tenant.as_deref().filter(|name| exists(name)).unwrap_or(PLATFORM),
            position: raw.position.as_ref(),
            source: SourceKind::Audit,
            text: &|name| fields.text(name),
            product: Some(OWN_PRODUCT),
            service: Some(SERVICE),
            fields: std::str::from_utf8(&json).expect("JSON is text"),
            raw: &raw.bytes,
        };
        let numbers = [fields.class_uid, fields.activity_id, fields.severity_id];
        // Such an event is received when it happens.
        Some(Self::new(parts.tenant.into(), (event.time_ms, event.time_ms), numbers, &parts))
    }

    /// Returns the sort key, as [`ArchiveEntry::sort_key`] does.
    pub(crate) fn sort_key(&self) -> (u64, &str, u64) {
        sort_key(self.time_ms, self.position.as_ref())
    }

    /// Estimates the size of the row as columns, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.texts.len()
    }
}

/// The columns of rows, except for times and sequences.
struct ColumnBuilders {
    numbers: [Int32Builder; NUMBER_COLUMNS.len()],
    texts: [StringBuilder; TEXT_COLUMNS.len()],
}

impl ColumnBuilders {
    fn new(rows: usize) -> Self {
        let size_bytes = |name| if matches!(name, "fields" | "raw") { FIELDS_BYTES } else { TEXT_BYTES };
        Self {
            numbers: NUMBER_COLUMNS.map(|_| Int32Builder::with_capacity(rows)),
            texts: TEXT_COLUMNS.map(|(name, _)| StringBuilder::with_capacity(rows, rows * size_bytes(name))),
        }
    }

    fn append(&mut self, row: &Row) {
        self.numbers.iter_mut().zip(row.numbers).for_each(|(column, value)| column.append_value(to_i32(value)));
        let mut rest = row.texts.as_str();
        for (column, length) in self.texts.iter_mut().zip(row.lengths) {
            let text;
            (text, rest) = rest.split_at(length.unwrap_or(0));
            column.append_option(length.map(|_| text));
        }
    }
}

/// Fills in the empty `fields` of audit log entries from `raw`, if the batch has both columns.
pub(crate) fn fill_audit_fields(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let (Ok(index), Some(raw)) = (batch.schema().index_of("fields"), batch.column_by_name("raw")) else {
        return Ok(batch);
    };
    let stored = batch.column(index).as_string::<i32>();
    let raw = raw.as_string::<i32>();
    if stored.iter().all(|fields| fields != Some("")) {
        return Ok(batch);
    }
    let mut filled = StringBuilder::new();
    let mut json = Vec::new();
    for (stored, raw) in stored.iter().flatten().zip(raw.iter().flatten()) {
        stored.as_bytes().clone_into(&mut json);
        if stored.is_empty() {
            let event = audit::parse(raw.as_bytes()).map_err(|reason| ArrowError::ParseError(reason.to_string()))?;
            AuditFields::new(&event).write_json(&mut json);
        }
        filled.append_value(std::str::from_utf8(&json)?);
    }
    let mut columns = batch.columns().to_vec();
    columns[index] = Arc::new(filled.finish());
    RecordBatch::try_new(batch.schema(), columns)
}

fn sort_key(time_ms: u64, position: Option<&Position>) -> (u64, &str, u64) {
    position.map_or((time_ms, "", 0), |at| (time_ms, &at.stream, at.sequence))
}

fn to_i32(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn to_json(fields: &impl serde::Serialize) -> String {
    let mut bytes = Vec::with_capacity(FIELDS_BYTES);
    serde_json::to_writer(&mut bytes, fields).expect("fields have a JSON form");
    String::from_utf8(bytes).expect("JSON is text")
}

fn non_empty<'a>(parts: &EventParts<'a>, field: &str) -> Option<Cow<'a, str>> {
    (parts.text)(field).filter(|text| !text.is_empty()).map(Cow::Borrowed)
}

/// Returns the user, address or host of an event in lower case, whichever product's field names it.
fn entity_name<'a>(parts: &EventParts<'a>, kind: EntityKind) -> Option<Cow<'a, str>> {
    let valid_name = |field| (parts.text)(field).filter(|name| !matches!(*name, "" | "-"));
    fields_for_kind(kind).find_map(valid_name).map(|name| name.to_lowercase().into())
}

/// The `class_uid` of operations on records.
pub const DATASTORE: u32 = events::normalise::class::DATASTORE;

/// The `source` of audit log entries.
pub const AUDIT: &str = source_name(SourceKind::Audit);

const fn source_name(source: SourceKind) -> &'static str {
    match source {
        SourceKind::Audit => "audit",
        SourceKind::Syslog => "syslog",
        SourceKind::Ndjson => "ndjson",
        SourceKind::Otlp => "otlp",
        SourceKind::Badge => "badge",
        SourceKind::Parsed => "parsed",
        SourceKind::MatchRecord => "tuple",
        SourceKind::SyslogFrom => "syslog_from",
    }
}

fn parse_source(name: &str) -> Option<SourceKind> {
    use SourceKind::{Audit, Badge, MatchRecord, Ndjson, Otlp, Parsed, Syslog, SyslogFrom};
    [Audit, Syslog, Ndjson, Otlp, Badge, Parsed, MatchRecord, SyslogFrom]
        .into_iter()
        .find(|kind| source_name(*kind) == name)
}

/// Returns the type of timestamps: milliseconds, UTC.
pub fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into()))
}

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let mut fields = vec![
        Field::new("time", time_type(), false),
        Field::new("received", time_type(), false),
        Field::new("sequence", DataType::Int64, true),
    ];
    fields.extend(NUMBER_COLUMNS.iter().map(|name| Field::new(*name, DataType::Int32, false)));
    let always = ["tenant", "source", "fields", "raw"];
    fields.extend(TEXT_COLUMNS.iter().map(|(name, _)| Field::new(*name, DataType::Utf8, !always.contains(name))));
    Arc::new(Schema::new(fields))
});

/// Returns the columns of every file.
pub fn schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts entries into columns, in their order.
pub fn entries_to_batch<'a>(entries: impl Iterator<Item = &'a ArchiveEntry>) -> RecordBatch {
    rows_to_batch(entries.map(Row::from_entry))
}

/// Converts rows into columns, in their order.
pub(crate) fn rows_to_batch(rows: impl Iterator<Item = impl Borrow<Row>>) -> RecordBatch {
    let count = rows.size_hint().0;
    let [mut time, mut received] =
        [(); 2].map(|()| TimestampMillisecondBuilder::with_capacity(count).with_timezone("UTC"));
    let mut sequence = Int64Builder::with_capacity(count);
    let mut builders = ColumnBuilders::new(count);
    for row in rows {
        let row = row.borrow();
        time.append_value(to_i64(row.time_ms));
        received.append_value(to_i64(row.received_ms));
        sequence.append_option(row.position.as_ref().map(|position| to_i64(position.sequence)));
        builders.append(row);
    }
    let mut columns: Vec<ArrayRef> =
        vec![Arc::new(time.finish()), Arc::new(received.finish()), Arc::new(sequence.finish())];
    columns.extend(builders.numbers.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef));
    columns.extend(builders.texts.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef));
    RecordBatch::try_new(schema(), columns).expect("the columns are built from the same lists as the schema")
}

/// The columns that [`raw_events`] needs.
pub(crate) const RAW_COLUMNS: [&str; 9] =
    ["time", "received", "sequence", "stream", "source", "host", "raw", "fields", "tenant"];

/// The owner of events that came from no tenant.
pub const PLATFORM: &str = "platform";

/// A raw event with its time and owner.
#[derive(Clone, Debug, PartialEq)]
pub struct ArchivedEvent {
    /// The time, as [`ArchiveEntry::time_ms`] returns it.
    pub time_ms: u64,
    /// The tenant that owns the event.
    pub tenant: Arc<str>,
    pub raw: RawEvent,
}

impl ArchivedEvent {
    /// Returns the owner as live detection saw it.
    pub fn owner(&self) -> EventOwner<'_> {
        match self.raw.source {
            SourceKind::Audit => EventOwner::FromEvent,
            _ if &*self.tenant == PLATFORM => EventOwner::NoTenant,
            _ => EventOwner::Tenant(&self.tenant),
        }
    }
    /// Returns the sort key, as [`ArchiveEntry::sort_key`] does.
    pub fn sort_key(&self) -> (u64, &str, u64) {
        sort_key(self.time_ms, self.raw.position.as_ref())
    }
}

/// Returns the raw events of a batch; `None` if the batch lacks one of [`RAW_COLUMNS`].
pub fn raw_events(batch: &RecordBatch) -> Option<Vec<ArchivedEvent>> {
    let column = |name: &str| batch.column_by_name(name);
    let time = column("time")?.as_primitive_opt::<TimestampMillisecondType>()?;
    let received = column("received")?.as_primitive_opt::<TimestampMillisecondType>()?;
    let sequence = column("sequence")?.as_primitive_opt::<Int64Type>()?;
    let stream = column("stream")?.as_string_opt::<i32>()?;
    let source = column("source")?.as_string_opt::<i32>()?;
    let raw = column("raw")?.as_string_opt::<i32>()?;
    let tenant = column("tenant")?.as_string_opt::<i32>()?;
    let host = column("host")?.as_string_opt::<i32>()?;
    let fields = column("fields")?.as_string_opt::<i32>()?;
    let mut names: Vec<Arc<str>> = Vec::new();
    let mut intern = |name: &str| match names.iter().find(|known| known.as_ref() == name) {
        Some(known) => Arc::clone(known),
        None => {
            let new: Arc<str> = name.into();
            names.push(Arc::clone(&new));
            new
        }
    };
    (0..batch.num_rows())
        .map(|row| {
            let position = (stream.is_valid(row) && sequence.is_valid(row))
                .then(|| Position { stream: intern(stream.value(row)), sequence: sequence.value(row).cast_unsigned() });
            let bytes = Bytes::copy_from_slice(raw.value(row).as_bytes());
            let received_ms = received.value(row).cast_unsigned();
            let mut raw = RawEvent { source: parse_source(source.value(row))?, received_ms, position, bytes };
            if raw.source == SourceKind::SyslogFrom {
                raw = raw.with_sender(host.value(row));
            }
            if raw.source == SourceKind::Parsed {
                raw.bytes = rebuild_parsed_event(fields.value(row), &raw.bytes)?;
            }
            Some(ArchivedEvent { time_ms: time.value(row).cast_unsigned(), tenant: intern(tenant.value(row)), raw })
        })
        .collect()
}

/// Rebuilds the bytes of an event that a pipeline had parsed, from its fields and the original line in `raw`.
fn rebuild_parsed_event(fields: &str, original: &[u8]) -> Option<Bytes> {
    let mut object: serde_json::Map<String, serde_json::Value> = serde_json::from_str(fields).ok()?;
    object.insert(ORIGINAL_MEMBER.to_owned(), text::decode_line(original).into());
    Some(to_json(&object).into())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use events::normalise::normalise;

    pub(crate) fn entry(tenant: &str, sequence: u64, time_ms: u64, line: &str) -> ArchiveEntry {
        let position = Some(Position { stream: "events/eu".into(), sequence });
        let raw =
            RawEvent { source: SourceKind::Ndjson, received_ms: time_ms + 5, position, bytes: line.to_owned().into() };
        ArchiveEntry { tenant: tenant.into(), source: raw.source, event: normalise(&raw).unwrap() }
    }

    #[test]
    fn hostless_and_latin1_syslog_lines_round_trip_through_columns() {
        for line in
            [&b"<38>Jun 15 02:04:59 sshd[1]: Failed password for root from ::1 port 4 ssh2"[..], b"login of M\xfcller"]
        {
            let bytes = line.to_vec().into();
            let raw = RawEvent { source: SourceKind::Syslog, received_ms: 1_781_489_099_000, position: None, bytes };
            let raw = raw.with_sender("192.0.2.7");
            let entry = ArchiveEntry { tenant: "acme".into(), source: raw.source, event: normalise(&raw).unwrap() };
            let restored = raw_events(&entries_to_batch([&entry].into_iter())).unwrap().remove(0);
            let restored = normalise(&restored.raw).unwrap();
            assert_eq!((restored.text("device.hostname"), &restored.fields), (Some("192.0.2.7"), &entry.event.fields));
            assert_eq!(entry.event.raw, line);
        }
    }

    #[test]
    fn audit_entry_yields_same_archive_row_with_or_without_normalising() {
        let extra = r#","region":"eu","node":"eu-1","reason":"a \"b\"","tenant":"acme","user":"Ann","session":"s","address":"::1",
            "resource":"users/Jörg","fields":["a","b"],"request_id":"r","detail_digest":"d","count":3,"country":"CH""#;
        for action in ["login", "user.create", "role.grant", "record.view", "other"] {
            for (outcome, extra, tenant) in [("success", "", PLATFORM), ("denied", extra, "acme")] {
                let bytes = format!(r#"{{"time_ms":7,"action":"{action}","outcome":"{outcome}"{extra}}}"#).into();
                let position = Some(Position { stream: "audit/eu-0".into(), sequence: 1 });
                let raw = RawEvent { source: SourceKind::Audit, received_ms: 7, position, bytes };
                let entry = ArchiveEntry { tenant: tenant.into(), source: raw.source, event: normalise(&raw).unwrap() };
                let [full, short] = [false, true]
                    .map(|omit_fields| rows_to_batch(Row::from_audit(&raw, |_| true, omit_fields).into_iter()));
                assert_eq!(full, entries_to_batch([&entry].into_iter()));
                assert_eq!(short != full, extra.is_ascii());
                assert_eq!(fill_audit_fields(short).unwrap(), full);
            }
        }
    }

    #[test]
    fn parsed_event_round_trips_with_original_line() {
        let bytes =
            format!(r#"{{"class_uid":4002,"a.b":1,"time":7000000000000,"{ORIGINAL_MEMBER}":"\"GET /a\" 200"}}"#).into();
        let raw = RawEvent { source: SourceKind::Parsed, received_ms: 7_000_000_000_000, position: None, bytes };
        let entry = ArchiveEntry { tenant: "acme".into(), source: raw.source, event: normalise(&raw).unwrap() };
        let batch = entries_to_batch([&entry].into_iter());
        assert_eq!(batch.column_by_name("raw").unwrap().as_string::<i32>().value(0), "\"GET /a\" 200");
        let restored = normalise(&raw_events(&batch).unwrap().remove(0).raw).unwrap();
        assert_eq!((restored.fields, restored.raw), (entry.event.fields, entry.event.raw));
    }

    #[test]
    fn event_round_trips_through_columns() {
        let entry = entry("acme", 7, 1_795_467_600_123, r#"{"time":1795467600123,"user":{"name":"Ann"},"ä":"ü"}"#);
        let batch = entries_to_batch([&entry].into_iter());
        assert_eq!(batch.column_by_name("user_name").unwrap().as_string::<i32>().value(0), "ann");
        let restored = raw_events(&batch).unwrap().remove(0);
        assert_eq!(restored.sort_key(), entry.sort_key());
        assert_eq!(normalise(&restored.raw).unwrap(), entry.event);
    }

    #[test]
    fn entity_columns_recognise_vendor_field_names() {
        let lines = [
            r#"{"Event":{"System":{"Channel":"Security","EventID":4625,"Computer":"DC-1"},"EventData":{"SubjectUserName":"-","TargetUserName":"Ann","IpAddress":"10.0.0.1"}}}"#,
            r#"{"user":"Ann","src_ip":"10.0.0.1","host":"DC-1"}"#,
            r#"{"user":{"name":"Ann"},"source":{"ip":"10.0.0.1"},"host":{"name":"DC-1"}}"#,
        ];
        for line in lines {
            let batch = entries_to_batch([&entry("acme", 7, 1_795_467_600_123, line)].into_iter());
            let column = |name| batch.column_by_name(name).unwrap().as_string::<i32>().value(0);
            assert_eq!(["user_name", "src_address", "host"].map(column), ["ann", "10.0.0.1", "dc-1"], "{line}");
        }
    }
}
