//! Messages inside the JSON of shippers: journald, rsyslog, syslog-ng, Vector, Fluent Bit, Filebeat, Docker, GELF,
//! OpenTelemetry. They hold the same data as a syslog line, each part in a field whose name depends on the shipper.

use super::draft::Draft;
use super::{json, products, syslog};
use crate::event::{Fields, ORIGINAL_MEMBER, RejectReason};
use crate::source::syslog::Syslog;
use crate::source::text;
use serde_json::Value;

/// The fields that may hold the message. The first that has a text counts.
pub const MESSAGES: [&str; 10] =
    ["MESSAGE", "message", "msg", "log", "Message", "short_message", "textPayload", "event", "_raw", "line"];
/// The names for the program that only shippers of syslog and of the journal use.
const TAGS: [&str; 9] = [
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
const PROGRAMS: [&str; 9] = [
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
const PROCESSES: [&str; 8] =
    ["_PID", "SYSLOG_PID", "PID", "procid", "pid", "process_id", "process.pid", "log.syslog.procid"];
const HOSTS: [&str; 10] = [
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
pub(super) fn draft(bytes: &[u8], received_ms: u64) -> Result<Draft, RejectReason> {
    let mut object = json::parse(bytes)?;
    object.get_mut(MESSAGES[0]).into_iter().for_each(decode_bytes);
    Ok(recognised(json::of_object(&object, received_ms, false)?))
}

/// Normalises the fields that a pipeline has flattened, with the original that they came from.
pub(super) fn parsed(bytes: &[u8], received_ms: u64) -> Result<Draft, RejectReason> {
    let mut object = json::parse(bytes)?;
    let line = match object.remove(ORIGINAL_MEMBER) {
        Some(Value::String(original)) => Some(original.into()),
        _ => None,
    };
    Ok(Draft { line, ..recognised(json::of_object(&object, received_ms, true)?) })
}

/// Lets the parsers of products read an object, or the message that it carries. An event that is classified already is
/// left alone, so that a field which a pipeline has removed or replaced is not derived again.
pub(super) fn recognised(mut draft: Draft) -> Draft {
    if draft.is_understood() {
        return draft;
    }
    if let Some(inner) = wrapped(&draft) {
        return inner.over(draft);
    }
    if products::of_object(&mut draft) || draft.is_windows {
        return draft;
    }
    unwrapped(draft)
}

/// Returns the event of a product that a collector has put into one of its own fields.
fn wrapped(outer: &Draft) -> Option<Draft> {
    let (prefix, _) = products::WRAPPERS.iter().find(|(_, marker)| outer.fields.contains_key(*marker))?;
    if let Some(text) = outer.get(prefix) {
        // The logs of containers have this field too, and anybody can write to those.
        let is_audit = outer.get("category").is_some_and(|category| category.starts_with("kube-audit"));
        return syslog::in_text(text, outer.received_ms).filter(|inner| is_audit && inner.is_understood());
    }
    let below =
        outer.fields.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.into(), value.clone())));
    let mut inner = json::of_object(&below.collect(), outer.received_ms, true).ok()?;
    products::of_object(&mut inner).then_some(inner)
}

/// Returns the event that an object carries, with the object's fields beside its own. An object whose message is
/// neither syslog nor known to a parser is an application's own event, and stays as it is.
fn unwrapped(object: Draft) -> Draft {
    let Some(line) = line(&object.fields) else { return object };
    let received_ms = object.received_ms;
    let is_syslog = TAGS.iter().any(|name| object.fields.contains_key(*name));
    if !is_syslog && let Some(inner) = syslog::in_text(&line.message, received_ms) {
        return inner.carried_by(object);
    }
    let mut inner = syslog::of_line(&line, received_ms);
    // The journal's fields with `_` come from the kernel, so a message in JSON must not replace them.
    inner.fields.retain(|name, _| !(name.starts_with('_') && object.fields.contains_key(name)));
    if is_syslog || inner.is_understood() || syslog::forwarded(&line.message, received_ms).is_some() {
        return inner.over(object);
    }
    // The name of a service or a container need not be that of the program in it.
    let bare = line.program.is_some().then(|| syslog::recognised(&Syslog { program: None, ..line }, received_ms));
    match bare.flatten() {
        Some(inner) => inner.over(object),
        None => object,
    }
}

/// Returns the line that the fields correspond to, without its time.
fn line(fields: &Fields) -> Option<Syslog> {
    let text = |name: &&str| fields.get(*name)?.as_str().map(str::trim).filter(|text| !matches!(*text, "" | "-"));
    let message = MESSAGES.iter().find_map(text)?;
    // rsyslog's tag is `sshd[812]:`.
    let tag = TAGS.iter().chain(&PROGRAMS).find_map(text).map(|tag| tag.trim_end_matches([':', ']']));
    let (program, in_tag) =
        tag.map(|tag| tag.split_once('[').map_or((tag, None), |(name, id)| (name, Some(id)))).unzip();
    let digits = |name: &&str| fields.get(*name)?.as_u64().or_else(|| text(name)?.parse().ok());
    let small = |names: &[&str]| names.iter().find_map(digits).and_then(|number| u8::try_from(number).ok());
    Some(Syslog {
        facility: small(&["SYSLOG_FACILITY", "syslogfacility", "log.syslog.facility.code"]),
        severity: small(&["PRIORITY", "syslogseverity", "log.syslog.severity.code"]),
        host: HOSTS.iter().find_map(text).map(str::to_owned),
        program: program.map(str::to_owned),
        process_id: PROCESSES.iter().find_map(digits).map(|id| id.to_string()).or(in_tag.flatten().map(str::to_owned)),
        message: message.to_owned(),
        ..Syslog::default()
    })
}

/// Decodes a message that journald has stored as a list of bytes, because it is not valid text.
fn decode_bytes(message: &mut Value) {
    let byte = |byte: &Value| byte.as_u64().and_then(|byte| u8::try_from(byte).ok());
    if let Some(bytes) = message.as_array().and_then(|bytes| bytes.iter().map(byte).collect::<Option<Vec<u8>>>()) {
        *message = text::line(&bytes).into();
    }
}

#[cfg(test)]
mod tests {

    #[test]
    fn a_message_in_json_replaces_no_trusted_field_and_names_no_parser() {
        let message = r#"{"_UID":"0","unmapped":{"parser":"logins"},"device":{"hostname":"db1"},"order":7}"#;
        let entry = serde_json::json!({"MESSAGE": message, "_COMM": "shop", "_UID": "1000", "_HOSTNAME": "web1"});
        let draft = super::draft(entry.to_string().as_bytes(), 1_781_489_104_000).unwrap();
        assert!(!draft.is_understood());
        assert_eq!((draft.get("_UID"), draft.get("device.hostname")), (Some("1000"), Some("web1")));
        assert_eq!(draft.fields["order"], 7);
    }

    #[test]
    fn a_login_in_the_journal_is_one_as_in_syslog() {
        let said = "Failed password for root from 203.0.113.9 port 4 ssh2";
        for message in [format!("{said:?}"), format!("{:?}", said.as_bytes())] {
            let line = format!(
                r#"{{"__REALTIME_TIMESTAMP":"1781489099000000","MESSAGE":{message},"SYSLOG_IDENTIFIER":"sshd",
                    "_PID":"812","_HOSTNAME":"web1","PRIORITY":"6","SYSLOG_FACILITY":"4","_UID":"0"}}"#
            );
            let draft = super::draft(line.as_bytes(), 1_781_489_104_000).unwrap();
            assert_eq!((draft.class_uid, draft.time_ms, draft.unread.time), (3002, 1_781_489_099_000, false));
            for (field, value) in [
                ("user.name", "root"),
                ("device.hostname", "web1"),
                ("status", "Failure"),
                ("_UID", "0"),
                ("MESSAGE", said),
            ] {
                assert_eq!(draft.fields[field], value, "{field}");
            }
            assert!(draft.logsource.services.iter().any(|service| &**service == "sshd"));
        }
    }
}
