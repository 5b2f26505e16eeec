//! Records of Linux's audit system, as auditd, its syslog plugin, the kernel and journald write them.
//!
//! Each record is an event, and its fields keep their names and stay texts, as public rules expect. The records of one
//! action share `metadata.correlation_uid`, by which [`AuditdMerger`] merges them.

mod actions;
mod names;
mod pairs;

pub use actions::Actions;

use super::fields::alias;
use crate::normalise::draft::{Draft, LOGOFF, LOGON, OTHER};
use crate::normalise::ocsf::class;
use crate::source::syslog::Syslog;
use crate::source::{text, time};
use pairs::Pairs;
use serde_json::Value;
use std::borrow::Cow;

/// The fields whose value is in hexadecimal unless it is quoted. The arguments of `EXECVE` are too.
const ENCODED: [&str; 16] = [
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
const RESERVED: &str = "activity_id actor category category_uid class_uid device message metadata process product \
    service severity_id src_endpoint status status_id time type_uid unmapped user";
/// The separator of the keys of an audit rule that has several.
const KEY_SEPARATOR: char = '\u{1}';

/// The beginning of a record.
struct Header<'a> {
    node: Option<&'a str>,
    /// The name or the number of the type.
    kind: &'a str,
    /// `SECONDS.MILLISECONDS:SERIAL`
    stamp: Option<&'a str>,
    body: &'a str,
}

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> bool {
    let message = line.message.as_str();
    let Some(header) = header(message).or_else(|| header(after_prefix(message)?)).or_else(|| of_journal(line)) else {
        return false;
    };
    let kind = names::of_type(header.kind);
    draft.label(Some("linux"), None, &["auditd"]);
    draft.set("type", kind);
    draft.device("device.hostname", header.node);
    draft.text("metadata.correlation_uid", header.stamp);
    if let Some(time_ms) = header.stamp.and_then(time_ms) {
        draft.time(time_ms);
    }
    fields(kind, header.body, draft);
    process(draft);
    login(kind, draft);
    categorise(kind, draft);
    true
}

/// Parses `[node=HOST ]type=TYPE [msg=]audit(STAMP): BODY`.
fn header(text: &str) -> Option<Header<'_>> {
    let (node, text) = match text.strip_prefix("node=") {
        Some(rest) => rest.split_once(' ').map(|(node, rest)| (Some(node), rest))?,
        None => (None, text),
    };
    let (kind, rest) = text.strip_prefix("type=")?.split_once(' ')?;
    let (stamp, body) = rest.strip_prefix("msg=").unwrap_or(rest).strip_prefix("audit(")?.split_once(')')?;
    Some(Header { node, kind, stamp: Some(stamp), body })
}

/// Skips the kernel's `[ 12.345678] audit: `, or the tag without a colon under which rsyslog forwards a file.
fn after_prefix(text: &str) -> Option<&str> {
    let Some(bracketed) = text.strip_prefix('[') else { return Some(text.split_once(' ')?.1) };
    let (_, rest) = bracketed.split_once("] ")?;
    Some(rest.strip_prefix("audit: ").unwrap_or(rest))
}

/// Parses `TYPE BODY`, as journald writes the records that it receives from the kernel.
fn of_journal(line: &Syslog) -> Option<Header<'_>> {
    (line.program.as_deref() == Some("audit")).then_some(())?;
    let (kind, body) = line.message.split_once(' ').unwrap_or((line.message.as_str(), ""));
    let is_part = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    (!kind.is_empty() && kind.bytes().all(is_part)).then_some(Header { node: None, kind, stamp: None, body })
}

fn time_ms(stamp: &str) -> Option<u64> {
    let (seconds, rest) = stamp.split_once('.')?;
    let milliseconds: u16 = rest.split(':').next()?.parse().ok()?;
    Some(time::of_number(seconds.parse::<u32>().ok()?.into())? + u64::from(milliseconds))
}

/// Sets the fields of a record. The first of a name counts, so a program's message cannot replace the kernel's values.
fn fields(kind: &str, body: &str, draft: &mut Draft) {
    let mut command = String::new();
    for (name, value, is_quoted) in Pairs(body) {
        // A long argument comes in parts: `a1_len=9000 a1[0]=… a1[1]=…`.
        let (whole, part) = name.split_once('[').map_or((name, None), |(whole, part)| (whole, Some(part)));
        let is_argument = kind == "EXECVE" && whole.strip_prefix('a').is_some_and(|rest| rest.parse::<u32>().is_ok());
        let is_encoded = !is_quoted && (is_argument || ENCODED.contains(&name));
        let value = is_encoded.then(|| decoded(value)).flatten().map_or(Cow::Borrowed(value), Cow::Owned);
        let is_first_part = part.is_none_or(|part| part == "0]");
        if is_argument {
            command.push_str(if is_first_part && !command.is_empty() { " " } else { "" });
            command.push_str(&value);
        }
        if name == "key" && value.contains(KEY_SEPARATOR) {
            draft.optional(name, value.split(KEY_SEPARATOR).map(Value::from).collect::<Value>());
        } else if RESERVED.split(' ').any(|reserved| reserved == whole) {
            draft.optional(&format!("unmapped.auditd.{name}"), value);
        } else {
            draft.optional(if is_first_part { whole } else { name }, value);
        }
    }
    draft.text("process.cmd_line", Some(&command));
    // The enriched format has the name already.
    let call = draft.get("arch").zip(draft.get("syscall")).and_then(|(arch, number)| names::of_call(arch, number));
    draft.text("SYSCALL", call);
}

/// Decodes hexadecimal text. The zeros between the arguments of a process's title become spaces.
fn decoded(value: &str) -> Option<String> {
    let (pairs, []) = value.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16).filter(|_| !byte.is_ascii_lowercase());
    let byte = |pair: &[u8; 2]| u8::try_from(digit(pair[0])? * 16 + digit(pair[1])?).ok();
    let bytes: Vec<u8> = pairs.iter().map(byte).collect::<Option<_>>()?;
    Some(text::line(&bytes).trim_end_matches('\0').replace('\0', " "))
}

/// Sets OCSF's names for the process, and for the user who logged in and started it.
fn process(draft: &mut Draft) {
    if let Some(pid) = draft.get("pid").and_then(|pid| pid.parse::<u32>().ok()) {
        draft.set("process.pid", pid);
        let name = draft.get("comm").or_else(|| draft.get("exe")?.rsplit('/').next()).map(str::to_owned);
        draft.text("process.name", name.as_deref());
    }
    let actor = draft.get("AUID").filter(|name| *name != "unset").map(str::to_owned);
    draft.text("actor.user.name", actor.as_deref());
}

/// Gives new processes and files the category and the names that rules for any sensor use.
fn categorise(kind: &str, draft: &mut Draft) {
    if kind == "EXECVE" {
        draft.label(None, Some("process_creation"), &[]);
        alias(draft, &[("CommandLine", "process.cmd_line")]);
    } else if kind == "PATH" && draft.get("nametype") == Some("CREATE") {
        draft.label(None, Some("file_event"), &[]);
        alias(draft, &[("TargetFilename", "name")]);
    }
}

/// Classifies the records of authentication.
fn login(kind: &str, draft: &mut Draft) {
    if !matches!(kind, "USER_AUTH" | "USER_LOGIN" | "USER_LOGOUT") {
        return;
    }
    // Unknown values are `?`, or a remark such as `(invalid user)`.
    let known = |name: &str| draft.get(name).filter(|value| !value.starts_with(['?', '('])).map(str::to_owned);
    let user = known("acct").or_else(|| known("ID"));
    let id = known("id");
    let origin = known("addr").or_else(|| known("hostname"));
    let result = known("res");
    let program = known("exe").unwrap_or_else(|| "auditd".to_owned());
    let program = program.rsplit('/').next().unwrap_or_default();
    let activity_id = match kind {
        "USER_LOGOUT" => LOGOFF,
        // These programs write `USER_LOGIN` too, also if PAM has no part in the attempt.
        "USER_AUTH" if program.starts_with("sshd") || program == "login" => OTHER,
        _ => LOGON,
    };
    draft.classify(class::AUTHENTICATION, activity_id);
    draft.text("service.name", Some(program));
    draft.text("user.uid", id.as_deref());
    draft.user(user.as_deref());
    draft.origin(origin.as_deref());
    if let Some(result) = result {
        draft.outcome(matches!(result.as_str(), "success" | "yes" | "1"));
    }
}

#[cfg(test)]
mod tests;
