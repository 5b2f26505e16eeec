//! The one view of an event that transforms, rules and searches share.
//!
//! A record has the bytes that were received, and the fields that transforms have set. Its view is the event that
//! detection builds from both, so a condition sees the same fields as a rule, whichever transforms ran before it.

use super::Record;
use events::event::{FIELDS_MAX, Fields, HOST_FIELD, ORIGINAL_MEMBER, PARSER_FIELD};
use events::normalise::{MissingParts, find_time_ms, normalise_with_report};
use events::source::text;
use events::{Event, RawEvent, RejectReason, SourceKind};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// The parts of a log source, each of which is a field under this name or under `logsource.NAME`.
const LOGSOURCE_PARTS: [&str; 3] = ["product", "category", "service"];
/// Fields of the original are merged in until the event has this many. The rest is room for those that normalising
/// adds.
const MERGED_FIELDS_MAX: usize = FIELDS_MAX - 40;

impl Record {
    /// Returns the fields that rules will see, with the log source as `logsource.*`. For an event that detection
    /// rejects they are the record's own fields.
    pub fn view(&self) -> Cow<'_, Fields> {
        let fields = self.fields();
        let is_classified =
            fields.get("class_uid").is_some_and(|class| class != 0) || fields.contains_key(PARSER_FIELD);
        if is_classified && fields.contains_key("type_uid") {
            return Cow::Borrowed(fields);
        }
        self.to_event()
            .map_or(Cow::Borrowed(fields), |(_, event, missing_parts)| Cow::Owned(event_fields(event, missing_parts)))
    }

    /// Replaces the record's fields with its view.
    pub fn materialise_view(&mut self) {
        self.fields = Some(self.view().into_owned());
    }

    /// Returns the record's own fields to be changed. An unparsed record gets its view first, so that nothing is lost.
    pub fn fields_mut(&mut self) -> &mut Fields {
        if self.fields.is_none() {
            self.materialise_view();
        }
        self.fields.get_or_insert_default()
    }

    /// Returns the input for detection, the normalised event, and the parts that could not be read.
    ///
    /// # Errors
    /// The reason why detection rejects the event.
    pub fn to_event(&self) -> Result<(RawEvent, Event, MissingParts), RejectReason> {
        let Some(fields) = &self.fields else { return self.normalise_raw() };
        let parsed = normalise(self.to_parsed_event(fields))?;
        if fields.contains_key("class_uid") {
            return Ok(parsed);
        }
        // A `parse` transform must not hide fields that detection would have found in the original, so they are merged
        // in.
        let Ok((_, original, missing_parts)) = self.normalise_raw() else { return Ok(parsed) };
        let mut added = event_fields(original, missing_parts);
        if parsed.1.is_understood() {
            added.retain(|name, _| name == HOST_FIELD && !parsed.1.fields.contains_key(name));
        }
        if !parsed.2.time {
            added.remove("time");
        }
        for part in LOGSOURCE_PARTS.into_iter().filter(|part| fields.contains_key(*part)) {
            added.remove(&format!("logsource.{part}"));
        }
        added.retain(|name, _| !fields.contains_key(name));
        if added.is_empty() {
            return Ok(parsed);
        }
        let room = MERGED_FIELDS_MAX.saturating_sub(fields.len());
        normalise(self.to_parsed_event(&fields.clone().into_iter().chain(added.into_iter().take(room)).collect()))
    }

    /// Normalises the bytes that were received. If a syslog line names no host, the sender's address becomes the host.
    fn normalise_raw(&self) -> Result<(RawEvent, Event, MissingParts), RejectReason> {
        let (raw, event, missing_parts) = normalise(self.to_raw_event(self.source, self.raw.clone()))?;
        match self.sender().filter(|_| raw.source == SourceKind::Syslog && !event.fields.contains_key(HOST_FIELD)) {
            Some(sender) => normalise(raw.with_sender(sender)),
            None => Ok((raw, event, missing_parts)),
        }
    }

    /// Returns fields as detection gets them: as JSON, with the original unless it was redacted.
    pub(super) fn to_parsed_event(&self, fields: &Fields) -> RawEvent {
        let mut object: Map<String, Value> = fields.clone().into_iter().collect();
        // A sender must not be able to forge the original line with a field of that name.
        object.remove(ORIGINAL_MEMBER);
        if !self.raw.is_empty() {
            object.insert(ORIGINAL_MEMBER.to_owned(), text::decode_line(&self.raw).into());
        }
        self.to_raw_event(SourceKind::Parsed, Value::Object(object).to_string().into())
    }

    pub(super) fn to_raw_event(&self, source: SourceKind, bytes: bytes::Bytes) -> RawEvent {
        RawEvent { source, received_ms: self.received_ms, position: self.position.clone(), bytes }
    }
}

fn normalise(raw: RawEvent) -> Result<(RawEvent, Event, MissingParts), RejectReason> {
    let (event, missing_parts) = normalise_with_report(&raw).map_err(|reject| reject.reason)?;
    Ok((raw, event, missing_parts))
}

/// Returns an event's fields such that normalising them gives the event again: with its log source and its time.
pub(crate) fn event_fields(event: Event, missing_parts: MissingParts) -> Fields {
    let Event { mut fields, logsource: source, time_ms, received_ms, .. } = event;
    if missing_parts.time && fields.get("time").is_some_and(|time| time == time_ms) {
        fields.remove("time");
    } else if !missing_parts.time && find_time_ms(&fields, received_ms) != Some(time_ms) {
        fields.insert("time".into(), time_ms.into());
    }
    // One value is a string, several are a list. Services are always a list.
    let mut insert_logsource = |name: &str, texts: Vec<&str>| match texts[..] {
        [] => {}
        [single] if name != "service" => drop(fields.insert(format!("logsource.{name}"), single.into())),
        _ => drop(fields.insert(format!("logsource.{name}"), texts.into())),
    };
    insert_logsource("product", source.product.iter().map(AsRef::as_ref).collect());
    insert_logsource("category", source.categories().collect());
    insert_logsource("service", source.services.iter().map(AsRef::as_ref).collect());
    fields
}
