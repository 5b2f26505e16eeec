//! Converts lines from syslog, files and shippers to OCSF. A line has a header, and a message that [`super::products`]
//! may recognise; any other line is a base event.
//!
//! The message may itself be a whole line or a JSON object, as when rsyslog forwards a file. One such level is
//! unwrapped.

use super::draft::EventDraft;
use super::ocsf::OCSF_VERSION;
use super::{json, log_source, products};
use crate::event::{HOST_FIELD, PARSER_FIELD, RawEvent, RejectReason};
use crate::source::syslog::{self, SyslogLine};
use crate::source::text;

pub(super) fn to_draft(bytes: &[u8], received_ms: u64) -> Result<EventDraft, RejectReason> {
    let line = syslog::parse(bytes, received_ms)?;
    let text = text::decode_line(bytes);
    // A program's own log has no header, though its beginning may read as one.
    let (priority, headerless) = syslog::split_priority(&text);
    let is_rfc5424 = priority.is_some() && headerless.starts_with("1 ");
    if !is_rfc5424 && headerless.len() != line.message.len() {
        let message = headerless.trim_matches([' ', '\r', '\n', '\0']).to_owned();
        let headerless =
            SyslogLine { facility: line.facility, severity: line.severity, message, ..SyslogLine::default() };
        if let Some(draft) = parse_product_message(&headerless, received_ms) {
            return Ok(draft);
        }
    }
    Ok(line_to_draft(&line, received_ms))
}

/// Normalises a line that names no host, so that its sender counts as the host.
pub(super) fn to_draft_with_sender(raw: &RawEvent) -> Result<EventDraft, RejectReason> {
    let (sender, line) = raw.sender_and_line().ok_or(RejectReason::BadHeader)?;
    let mut draft = to_draft(&line, raw.received_ms)?;
    draft.add_device_field(HOST_FIELD, Some(sender));
    Ok(EventDraft { raw_line: Some(line), ..draft })
}

/// Converts a line to OCSF.
pub(super) fn line_to_draft(line: &SyslogLine, received_ms: u64) -> EventDraft {
    let draft = message_to_draft(line, received_ms);
    match (!draft.is_understood()).then(|| parse_forwarded_line(&line.message, received_ms)).flatten() {
        Some(inner) => message_to_draft(&inner, received_ms).with_defaults_from(draft),
        None if !draft.is_understood() => parse_after_bare_tag(line, received_ms).unwrap_or(draft),
        None => draft,
    }
}

/// Reads a message after a tag without a colon, as rsyslog writes it for files.
fn parse_after_bare_tag(line: &SyslogLine, received_ms: u64) -> Option<EventDraft> {
    let (tag, message) = line.message.split_once(' ').filter(|_| line.program.is_none() && line.host.is_some())?;
    Some(message_to_draft(
        &SyslogLine { program: Some(tag.into()), message: message.into(), ..line.clone() },
        received_ms,
    ))
    .filter(EventDraft::is_understood)
}

/// Converts a line whose message is a product's, a JSON object, or plain text.
fn message_to_draft(line: &SyslogLine, received_ms: u64) -> EventDraft {
    parse_product_message(line, received_ms).unwrap_or_else(|| {
        let plain = with_header(EventDraft::new(received_ms), line);
        match parse_json_message(&line.message, received_ms) {
            Some(object) => object.with_carrier(plain),
            None => plain,
        }
    })
}

/// Parses a message that is a JSON object, with or without rsyslog's `@cee:` cookie.
pub(super) fn parse_json_message(message: &str, received_ms: u64) -> Option<EventDraft> {
    let text = Some(message.trim_start_matches("@cee:").trim_start()).filter(|text| text.starts_with('{'))?;
    let mut draft = json::object_to_draft(&serde_json::from_str(text).ok()?, received_ms, false).ok()?;
    // A message cannot claim that a parser has read it.
    draft.fields.remove(PARSER_FIELD);
    if !draft.is_understood() {
        products::parse_object(&mut draft);
    }
    // Otherwise the collector that has forwarded it would count as its host.
    let host = ["Computer", "Hostname"].into_iter().find_map(|field| draft.get_text(field)).map(str::to_owned);
    if draft.is_windows && !draft.fields.contains_key(HOST_FIELD) {
        draft.add_device_field(HOST_FIELD, host.as_deref());
    }
    Some(draft)
}

/// Parses a message that has a syslog header of its own: a time, a host or a priority, and a program.
pub(super) fn parse_forwarded_line(message: &str, received_ms: u64) -> Option<SyslogLine> {
    let line = syslog::parse(message.as_bytes(), received_ms).ok()?;
    let has_origin = line.host.is_some() || line.facility.is_some();
    (line.time_ms.is_some() && has_origin && line.program.is_some()).then_some(line)
}

/// Returns the event of a line if a parser recognises its message.
pub(super) fn parse_product_message(line: &SyslogLine, received_ms: u64) -> Option<EventDraft> {
    let mut draft = EventDraft::new(received_ms);
    products::parse_line(line, &mut draft).then(|| with_header(draft, line))
}

/// Adds the header's values for the fields that the message has not set.
fn with_header(mut draft: EventDraft, line: &SyslogLine) -> EventDraft {
    draft.apply_carrier_time(line.time_ms);
    // Syslog counts from 0 (emergency) to 7 (debug), OCSF from 6 (fatal) down to 1 (informational).
    draft.severity_id = draft.severity_id.max(match line.severity {
        Some(0) => 6,
        Some(1 | 2) => 5,
        Some(3) => 4,
        Some(4) => 3,
        Some(5) => 2,
        Some(_) => 1,
        None => 0,
    });
    let message_source = std::mem::take(&mut draft.logsource);
    draft.logsource = log_source::merge(message_source, log_source::from_syslog(line.base_program(), line.facility));
    // A missing priority is normal for lines from files. An invalid one is still at the start of the message.
    draft.missing.field |= line.facility.is_none() && line.message.starts_with('<');
    draft.set("metadata.version", OCSF_VERSION);
    draft.set("metadata.log_name", "syslog");
    draft.set("metadata.product.name", "syslog");
    draft.add_text("message", Some(&line.message));
    draft.add_device_field(HOST_FIELD, line.host.as_deref());
    draft.add_text("process.name", line.program.as_deref());
    match line.process_id.as_deref().map(|id| (id, id.parse::<u32>())) {
        _ if draft.fields.contains_key("process.pid") => {}
        Some((_, Ok(id))) => draft.set("process.pid", id),
        Some((id, Err(_))) => draft.add_text("process.uid", Some(id)),
        // OCSF requires an identification of the process.
        None => draft.add_text("process.uid", line.program.as_deref()),
    }
    draft.add_text("metadata.event_code", line.message_id.as_deref());
    if let (Some(facility), Some(severity)) = (line.facility, line.severity) {
        draft.set("unmapped.syslog.facility", facility);
        draft.set("unmapped.syslog.severity", severity);
    }
    for (element, parameter, value) in &line.parameters {
        draft.set(&format!("unmapped.{element}.{parameter}"), value.as_str());
    }
    draft
}
