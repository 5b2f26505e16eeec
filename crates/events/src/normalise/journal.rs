//! Entries of systemd's journal as JSON. They hold the same data as a syslog line, each part in its own field.

use super::draft::Draft;
use super::syslog;
use crate::source::syslog::Syslog;
use crate::source::text;
use serde_json::{Map, Value};

/// The fields that every entry with a readable message has.
pub const FIELDS: [&str; 2] = ["MESSAGE", "SYSLOG_IDENTIFIER"];

/// Returns the syslog line that an object corresponds to, if it is a journal entry. A message that is stored as a list
/// of its bytes, because it is not valid text, becomes a text in the object too.
pub(super) fn line(object: &mut Map<String, Value>) -> Option<Syslog> {
    let [message, program] = FIELDS;
    let program = object.get(program)?.as_str()?.to_owned();
    let message = object.get_mut(message)?;
    if let Value::Array(bytes) = message {
        let bytes = bytes.iter().map(|byte| byte.as_u64().and_then(|byte| u8::try_from(byte).ok()));
        *message = text::line(&bytes.collect::<Option<Vec<u8>>>()?).into();
    }
    let message = message.as_str()?.to_owned();
    let text = |field: &str| object.get(field).and_then(Value::as_str);
    let owned = |field: &str| text(field).map(str::to_owned);
    let number = |field: &str| text(field).and_then(|number| number.parse().ok());
    Some(Syslog {
        facility: number("SYSLOG_FACILITY"),
        severity: number("PRIORITY"),
        host: owned("_HOSTNAME"),
        program: Some(program),
        process_id: owned("_PID").or_else(|| owned("SYSLOG_PID")),
        message,
        ..Syslog::default()
    })
}

/// Normalises `line` as syslog, and adds the fields of the journal entry that the result does not have.
pub(super) fn entry(entry: Draft, line: &Syslog) -> Draft {
    let mut draft = Draft { unread: entry.unread, ..syslog::of_line(line, entry.time_ms) };
    for (field, value) in entry.fields {
        draft.fields.entry(field).or_insert(value);
    }
    draft
}

#[cfg(test)]
mod tests {
    use crate::normalise::json;

    #[test]
    fn a_login_in_the_journal_is_one_as_in_syslog() {
        let said = "Failed password for root from 203.0.113.9 port 4 ssh2";
        for message in [format!("{said:?}"), format!("{:?}", said.as_bytes())] {
            let line = format!(
                r#"{{"__REALTIME_TIMESTAMP":"1781489099000000","MESSAGE":{message},"SYSLOG_IDENTIFIER":"sshd",
                    "_PID":"812","_HOSTNAME":"web1","PRIORITY":"6","SYSLOG_FACILITY":"4","_UID":"0"}}"#
            );
            let draft = json::draft(line.as_bytes(), 1_781_489_104_000, false).unwrap();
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
