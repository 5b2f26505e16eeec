//! Messages inside the JSON of shippers: journald, rsyslog, syslog-ng, Vector, Fluent Bit, Filebeat, Docker, GELF,
//! OpenTelemetry. They hold the same data as a syslog line, each part in a field whose name depends on the shipper.

use super::draft::EventDraft;
use super::{json, products, syslog};
use crate::event::{Fields, ORIGINAL_MEMBER, RejectReason};
use crate::source::syslog::SyslogLine;
use crate::source::text;
use serde_json::Value;

/// The fields that may hold the message. The first that has a text counts.
pub const MESSAGE_FIELDS: [&str; 10] =
    ["MESSAGE", "message", "msg", "log", "Message", "short_message", "textPayload", "event", "_raw", "line"];
/// The names for the program that only shippers of syslog and of the journal use.
const SYSLOG_TAG_FIELDS: [&str; 9] = [
    "SYSLOG_IDENTIFIER",
    "PROGRAM",
    "programname",
    "syslogtag",
    "app-name",
    "ident",
    "log.syslog.appname",
    "syslog_program",
    "_COMM",
];
/// The names for the program that applications use for their own logs too.
const PROGRAM_FIELDS: [&str; 9] = [
    "program",
    "appname",
    "app_name",
    "application_name",
    "process.name",
    "SourceName",
    "service.name",
    "service",
    "tag",
];
const PROCESS_ID_FIELDS: [&str; 8] =
    ["_PID", "SYSLOG_PID", "PID", "procid", "pid", "process_id", "process.pid", "log.syslog.procid"];
const HOST_FIELDS: [&str; 10] = [
    "_HOSTNAME",
    "HOST",
    "log.syslog.hostname",
    "hostname",
    "host.name",
    "host.hostname",
    "host",
    "Hostname",
    "fromhost",
    "device.hostname",
];

/// Normalises one JSON object.
pub(super) fn to_draft(bytes: &[u8], received_ms: u64) -> Result<EventDraft, RejectReason> {
    let mut object = json::parse_object(bytes)?;
    object.get_mut(MESSAGE_FIELDS[0]).into_iter().for_each(decode_byte_array);
    Ok(apply_parsers(json::object_to_draft(&object, received_ms, false)?))
}

/// Normalises the fields that a pipeline has flattened, with the original that they came from.
pub(super) fn parsed_to_draft(bytes: &[u8], received_ms: u64) -> Result<EventDraft, RejectReason> {
    let mut object = json::parse_object(bytes)?;
    let raw_line = match object.remove(ORIGINAL_MEMBER) {
        Some(Value::String(original)) => Some(original.into()),
        _ => None,
    };
    Ok(EventDraft { raw_line, ..apply_parsers(json::object_to_draft(&object, received_ms, true)?) })
}

/// Lets the parsers of products read an object, or the message that it carries. An event that is classified already is
/// left alone, so that a field which a pipeline has removed or replaced is not derived again.
pub(super) fn apply_parsers(mut draft: EventDraft) -> EventDraft {
    if draft.is_understood() {
        return draft;
    }
    if let Some(inner) = parse_wrapped_object(&draft) {
        return inner.with_defaults_from(draft);
    }
    if products::parse_object(&mut draft) || draft.is_windows {
        return draft;
    }
    parse_carried_message(draft)
}

/// Returns the event of a product that a collector has put into one of its own fields.
fn parse_wrapped_object(outer: &EventDraft) -> Option<EventDraft> {
    let (prefix, _) = products::WRAPPERS.iter().find(|(_, marker)| outer.fields.contains_key(*marker))?;
    if let Some(text) = outer.get_text(prefix) {
        // The logs of containers have this field too, and anybody can write to those.
        let is_audit = outer.get_text("category").is_some_and(|category| category.starts_with("kube-audit"));
        return syslog::parse_json_message(text, outer.received_ms).filter(|inner| is_audit && inner.is_understood());
    }
    let inner_fields =
        outer.fields.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.into(), value.clone())));
    let mut inner = json::object_to_draft(&inner_fields.collect(), outer.received_ms, true).ok()?;
    products::parse_object(&mut inner).then_some(inner)
}

/// Returns the event that an object carries, with the object's fields beside its own. An object whose message is
/// neither syslog nor known to a parser is an application's own event, and stays as it is.
fn parse_carried_message(object: EventDraft) -> EventDraft {
    let Some(line) = syslog_from_fields(&object.fields) else { return object };
    let received_ms = object.received_ms;
    let is_syslog = SYSLOG_TAG_FIELDS.iter().any(|name| object.fields.contains_key(*name));
    if !is_syslog && let Some(inner) = syslog::parse_json_message(&line.message, received_ms) {
        return inner.with_carrier(object);
    }
    let mut inner = syslog::line_to_draft(&line, received_ms);
    // The journal's fields with `_` come from the kernel, so a message in JSON must not replace them.
    inner.fields.retain(|name, _| !(name.starts_with('_') && object.fields.contains_key(name)));
    if is_syslog || inner.is_understood() || syslog::parse_forwarded_line(&line.message, received_ms).is_some() {
        return inner.with_defaults_from(object);
    }
    // A service or a container may be named differently from the program in it, so the message is tried again without
    // that name.
    let without_program = line
        .program
        .is_some()
        .then(|| syslog::parse_product_message(&SyslogLine { program: None, ..line }, received_ms));
    match without_program.flatten() {
        Some(inner) => inner.with_defaults_from(object),
        None => object,
    }
}

/// Returns the line that the fields correspond to, without its time.
fn syslog_from_fields(fields: &Fields) -> Option<SyslogLine> {
    let text = |name: &&str| fields.get(*name)?.as_str().map(str::trim).filter(|text| !matches!(*text, "" | "-"));
    let message = MESSAGE_FIELDS.iter().find_map(text)?;
    // rsyslog's tag is `sshd[812]:`.
    let tag =
        SYSLOG_TAG_FIELDS.iter().chain(&PROGRAM_FIELDS).find_map(text).map(|tag| tag.trim_end_matches([':', ']']));
    let (program, tag_process_id) =
        tag.map(|tag| tag.split_once('[').map_or((tag, None), |(name, id)| (name, Some(id)))).unzip();
    let integer = |name: &&str| fields.get(*name)?.as_u64().or_else(|| text(name)?.parse().ok());
    let first_u8 = |names: &[&str]| names.iter().find_map(integer).and_then(|number| u8::try_from(number).ok());
    Some(SyslogLine {
        facility: first_u8(&["SYSLOG_FACILITY", "syslogfacility", "log.syslog.facility.code"]),
        severity: first_u8(&["PRIORITY", "syslogseverity", "log.syslog.severity.code"]),
        host: HOST_FIELDS.iter().find_map(text).map(str::to_owned),
        program: program.map(str::to_owned),
        process_id: PROCESS_ID_FIELDS
            .iter()
            .find_map(integer)
            .map(|id| id.to_string())
            .or(tag_process_id.flatten().map(str::to_owned)),
        message: message.to_owned(),
        ..SyslogLine::default()
    })
}

/// Decodes a message that journald has stored as a list of bytes, because it is not valid text.
fn decode_byte_array(message: &mut Value) {
    let byte = |byte: &Value| byte.as_u64().and_then(|byte| u8::try_from(byte).ok());
    if let Some(bytes) = message.as_array().and_then(|bytes| bytes.iter().map(byte).collect::<Option<Vec<u8>>>()) {
        *message = text::decode_line(&bytes).into();
    }
}

#[cfg(test)]
mod tests {

    #[test]
    fn json_message_cannot_override_trusted_journald_fields() {
        let message = r#"{"_UID":"0","unmapped":{"parser":"logins"},"device":{"hostname":"db1"},"order":7}"#;
        let entry = serde_json::json!({"MESSAGE": message, "_COMM": "shop", "_UID": "1000", "_HOSTNAME": "web1"});
        let draft = super::to_draft(entry.to_string().as_bytes(), 1_781_489_104_000).unwrap();
        assert!(!draft.is_understood());
        assert_eq!((draft.get_text("_UID"), draft.get_text("device.hostname")), (Some("1000"), Some("web1")));
        assert_eq!(draft.fields["order"], 7);
    }

    #[test]
    fn journald_login_parses_like_syslog_login() {
        let text = "Failed password for root from 203.0.113.9 port 4 ssh2";
        for message in [format!("{text:?}"), format!("{:?}", text.as_bytes())] {
            let line = format!(
                r#"{{"__REALTIME_TIMESTAMP":"1781489099000000","MESSAGE":{message},"SYSLOG_IDENTIFIER":"sshd",
                    "_PID":"812","_HOSTNAME":"web1","PRIORITY":"6","SYSLOG_FACILITY":"4","_UID":"0"}}"#
            );
            let draft = super::to_draft(line.as_bytes(), 1_781_489_104_000).unwrap();
            assert_eq!((draft.class_uid, draft.time_ms, draft.missing.time), (3002, 1_781_489_099_000, false));
            for (field, value) in [
                ("user.name", "root"),
                ("device.hostname", "web1"),
                ("status", "Failure"),
                ("_UID", "0"),
                ("MESSAGE", text),
            ] {
                assert_eq!(draft.fields[field], value, "{field}");
            }
            assert!(draft.logsource.services.iter().any(|service| &**service == "sshd"));
        }
    }
}
