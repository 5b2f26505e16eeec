//! Records of Linux's audit system, as auditd, its syslog plugin, the kernel and journald write them.
//!
//! Each record is an event, and its fields keep their names and stay texts, as public rules expect. The records of one
//! action share `metadata.correlation_uid`, by which [`AuditdMerger`] merges them.

mod merge;
mod names;
mod pairs;

pub use merge::AuditdMerger;

use super::fields::add_aliases;
use crate::normalise::draft::{EventDraft, LOGOFF, LOGON, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;
use crate::source::syslog::SyslogLine;
use crate::source::{text, time};
use pairs::RecordPairs;
use serde_json::Value;
use std::borrow::Cow;

/// The fields whose value is in hexadecimal unless it is quoted. The arguments of `EXECVE` are too.
const HEX_ENCODED_FIELDS: [&str; 16] = [
    "acct",
    "cmd",
    "comm",
    "cwd",
    "data",
    "dir",
    "exe",
    "file",
    "grp",
    "key",
    "name",
    "ocomm",
    "path",
    "proctitle",
    "profile",
    "watch",
];
/// The names that mean something else in an event. A record's fields of these names go under `unmapped`.
const RESERVED_FIELDS: &str = "activity_id actor category category_uid class_uid device message metadata process product \
    service severity_id src_endpoint status status_id time type_uid unmapped user";
/// The separator of the keys of an audit rule that has several.
const KEY_SEPARATOR: char = '\u{1}';

/// The beginning of a record.
struct RecordHeader<'a> {
    node: Option<&'a str>,
    /// The name or the number of the type.
    kind: &'a str,
    /// `SECONDS.MILLISECONDS:SERIAL`
    stamp: Option<&'a str>,
    body: &'a str,
}

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let message = line.message.as_str();
    let Some(header) =
        parse_header(message).or_else(|| parse_header(skip_prefix(message)?)).or_else(|| parse_journal_header(line))
    else {
        return false;
    };
    let kind = names::record_type_name(header.kind);
    draft.add_log_source(Some("linux"), None, &["auditd"]);
    draft.set("type", kind);
    draft.add_device_field("device.hostname", header.node);
    draft.add_text("metadata.correlation_uid", header.stamp);
    if let Some(time_ms) = header.stamp.and_then(parse_stamp_ms) {
        draft.set_time(time_ms);
    }
    write_fields(kind, header.body, draft);
    write_process(draft);
    classify_login(kind, draft);
    categorise(kind, draft);
    true
}

/// Parses `[node=HOST ]type=TYPE [msg=]audit(STAMP): BODY`.
fn parse_header(text: &str) -> Option<RecordHeader<'_>> {
    let (node, text) = match text.strip_prefix("node=") {
        Some(rest) => rest.split_once(' ').map(|(node, rest)| (Some(node), rest))?,
        None => (None, text),
    };
    let (kind, rest) = text.strip_prefix("type=")?.split_once(' ')?;
    let (stamp, body) = rest.strip_prefix("msg=").unwrap_or(rest).strip_prefix("audit(")?.split_once(')')?;
    Some(RecordHeader { node, kind, stamp: Some(stamp), body })
}

/// Skips the kernel's `[ 12.345678] audit: `, or the tag without a colon under which rsyslog forwards a file.
fn skip_prefix(text: &str) -> Option<&str> {
    let Some(bracketed) = text.strip_prefix('[') else { return Some(text.split_once(' ')?.1) };
    let (_, rest) = bracketed.split_once("] ")?;
    Some(rest.strip_prefix("audit: ").unwrap_or(rest))
}

/// Parses `TYPE BODY`, as journald writes the records that it receives from the kernel.
fn parse_journal_header(line: &SyslogLine) -> Option<RecordHeader<'_>> {
    (line.program.as_deref() == Some("audit")).then_some(())?;
    let (kind, body) = line.message.split_once(' ').unwrap_or((line.message.as_str(), ""));
    let is_name_byte = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    (!kind.is_empty() && kind.bytes().all(is_name_byte)).then_some(RecordHeader { node: None, kind, stamp: None, body })
}

fn parse_stamp_ms(stamp: &str) -> Option<u64> {
    let (seconds, rest) = stamp.split_once('.')?;
    let milliseconds: u16 = rest.split(':').next()?.parse().ok()?;
    Some(time::parse_number(seconds.parse::<u32>().ok()?.into())? + u64::from(milliseconds))
}

/// Sets the fields of a record. The first of a name counts, so a program's message cannot replace the kernel's values.
fn write_fields(kind: &str, body: &str, draft: &mut EventDraft) {
    let mut command = String::new();
    for (name, value, is_quoted) in RecordPairs(body) {
        // A long argument comes in parts: `a1_len=9000 a1[0]=… a1[1]=…`.
        let (base_name, part) = name.split_once('[').map_or((name, None), |(base_name, part)| (base_name, Some(part)));
        let is_argument =
            kind == "EXECVE" && base_name.strip_prefix('a').is_some_and(|rest| rest.parse::<u32>().is_ok());
        let is_encoded = !is_quoted && (is_argument || HEX_ENCODED_FIELDS.contains(&name));
        let value = is_encoded.then(|| decode_hex(value)).flatten().map_or(Cow::Borrowed(value), Cow::Owned);
        let is_first_part = part.is_none_or(|part| part == "0]");
        if is_argument {
            command.push_str(if is_first_part && !command.is_empty() { " " } else { "" });
            command.push_str(&value);
        }
        if name == "key" && value.contains(KEY_SEPARATOR) {
            draft.add_optional(name, value.split(KEY_SEPARATOR).map(Value::from).collect::<Value>());
        } else if RESERVED_FIELDS.split(' ').any(|reserved| reserved == base_name) {
            draft.add_optional(&format!("unmapped.auditd.{name}"), value);
        } else {
            draft.add_optional(if is_first_part { base_name } else { name }, value);
        }
    }
    draft.add_text("process.cmd_line", Some(&command));
    // The enriched format has the name already.
    let syscall = draft
        .get_text("arch")
        .zip(draft.get_text("syscall"))
        .and_then(|(arch, number)| names::syscall_name(arch, number));
    draft.add_text("SYSCALL", syscall);
}

/// Decodes hexadecimal text. The zeros between the arguments of a process's title become spaces.
fn decode_hex(value: &str) -> Option<String> {
    let (pairs, []) = value.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16).filter(|_| !byte.is_ascii_lowercase());
    let byte = |pair: &[u8; 2]| u8::try_from(digit(pair[0])? * 16 + digit(pair[1])?).ok();
    let bytes: Vec<u8> = pairs.iter().map(byte).collect::<Option<_>>()?;
    Some(text::decode_line(&bytes).trim_end_matches('\0').replace('\0', " "))
}

/// Sets OCSF's names for the process, and for the user who logged in and started it.
fn write_process(draft: &mut EventDraft) {
    if let Some(pid) = draft.get_text("pid").and_then(|pid| pid.parse::<u32>().ok()) {
        draft.set("process.pid", pid);
        let name = draft.get_text("comm").or_else(|| draft.get_text("exe")?.rsplit('/').next()).map(str::to_owned);
        draft.add_text("process.name", name.as_deref());
    }
    let actor = draft.get_text("AUID").filter(|name| *name != "unset").map(str::to_owned);
    draft.add_text("actor.user.name", actor.as_deref());
}

/// Gives new processes and files the category and the names that rules for any sensor use.
fn categorise(kind: &str, draft: &mut EventDraft) {
    if kind == "EXECVE" {
        draft.add_log_source(None, Some("process_creation"), &[]);
        add_aliases(draft, &[("CommandLine", "process.cmd_line")]);
    } else if kind == "PATH" && draft.get_text("nametype") == Some("CREATE") {
        draft.add_log_source(None, Some("file_event"), &[]);
        add_aliases(draft, &[("TargetFilename", "name")]);
    }
}

/// Classifies the records of authentication.
fn classify_login(kind: &str, draft: &mut EventDraft) {
    if !matches!(kind, "USER_AUTH" | "USER_LOGIN" | "USER_LOGOUT") {
        return;
    }
    // Unknown values are `?`, or a remark such as `(invalid user)`.
    let known_value =
        |name: &str| draft.get_text(name).filter(|value| !value.starts_with(['?', '('])).map(str::to_owned);
    let user = known_value("acct").or_else(|| known_value("ID"));
    let id = known_value("id");
    let origin = known_value("addr").or_else(|| known_value("hostname"));
    let result = known_value("res");
    let program = known_value("exe").unwrap_or_else(|| "auditd".to_owned());
    let program = program.rsplit('/').next().unwrap_or_default();
    let activity_id = match kind {
        "USER_LOGOUT" => LOGOFF,
        // These programs write `USER_LOGIN` too, also if PAM has no part in the attempt.
        "USER_AUTH" if program.starts_with("sshd") || program == "login" => OTHER_ACTIVITY,
        _ => LOGON,
    };
    draft.classify(class::AUTHENTICATION, activity_id);
    draft.add_text("service.name", Some(program));
    draft.add_text("user.uid", id.as_deref());
    draft.set_user(user.as_deref());
    draft.set_origin(origin.as_deref());
    if let Some(result) = result {
        draft.set_outcome(matches!(result.as_str(), "success" | "yes" | "1"));
    }
}

#[cfg(test)]
mod tests;
