//! The error logs of nginx and Apache.

use crate::normalise::draft::{EventDraft, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;
use crate::normalise::products::template;
use crate::source::syslog::SyslogLine;
use crate::source::time;

/// The levels of both servers, with OCSF's severities.
const LEVELS: [(&str, u32); 8] =
    [("debug", 1), ("info", 1), ("notice", 2), ("warn", 3), ("error", 4), ("crit", 5), ("alert", 5), ("emerg", 6)];

/// The texts after the user's name in Apache's refusals.
const APACHE_USER_SUFFIXES: [&str; 7] = [
    ": authentication failure",
    ": password mismatch",
    ": authorization failure",
    " not found",
    " in realm ",
    " authentication failed",
    " to access ",
];
/// The beginnings of both servers' refusals of credentials that name no user.
const ANONYMOUS_AUTH_FAILURES: [&str; 13] = [
    "client used wrong authentication scheme",
    "realm mismatch",
    "uri mismatch",
    "invalid nonce",
    "invalid nc ",
    "invalid uri <",
    "missing user, realm, ",
    "authorization failure",
    "bearer token ",
    "Certificate Verification: Error",
    "client SSL certificate verify error",
    "client sent no required SSL certificate",
    "client login failed",
];
/// The formats of their refusals that have nothing to do with credentials.
const DENIALS: [&str; 8] = [
    "client denied by server configuration",
    "client method denied by server configuration",
    "access to %s failed, reason: ",
    "Access to %s denied for ",
    "access forbidden by rule",
    "directory index of %s is forbidden",
    "limiting requests, excess",
    "limiting connections by zone",
];

struct ErrorLogEntry<'a> {
    service: &'static str,
    /// The time as written. A line through syslog may have none.
    time_text: Option<&'a str>,
    severity_id: u32,
    client: Option<&'a str>,
    /// The message without its number.
    text: &'a str,
    /// The user whose password was refused.
    refused_user: Option<&'a str>,
}

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> Option<()> {
    let entry = parse_nginx(&line.message).or_else(|| parse_apache(&line.message))?;
    if let Some(time_text) = entry.time_text {
        draft.set_local_time(time::parse_text(time_text, draft.received_ms.into())?);
    }
    draft.add_log_source(None, None, &[entry.service]);
    draft.severity_id = entry.severity_id;
    draft.set_origin(entry.client);
    if entry.refused_user.is_some() || ANONYMOUS_AUTH_FAILURES.iter().any(|prefix| entry.text.starts_with(prefix)) {
        // The access log has the attempt.
        draft.classify(class::AUTHENTICATION, OTHER_ACTIVITY);
        draft.add_text("service.name", Some("http"));
        draft.set_user(entry.refused_user);
        draft.set_outcome(false);
    } else if DENIALS.iter().any(|format| template::extract(format, entry.text).is_some()) {
        draft.set_outcome(false);
        draft.add_text("status_detail", Some("forbidden"));
    }
    Some(())
}

fn level_severity(level: &str) -> Option<u32> {
    LEVELS.iter().find(|(name, _)| *name == level).map(|(_, severity_id)| *severity_id)
}

/// Parses `2026/06/15 02:04:59 [error] 12#12: *1 TEXT, client: ADDRESS, server: …`.
fn parse_nginx(text: &str) -> Option<ErrorLogEntry<'_>> {
    let (time_text, rest) = match text.split_at_checked("2026/06/15 02:04:59".len()) {
        Some((time_text, rest)) if time_text.as_bytes()[4] == b'/' => (Some(time_text), rest.trim_start()),
        _ => (None, text),
    };
    let (level, rest) = rest.strip_prefix('[')?.split_once("] ")?;
    let (ids, message) = rest.split_once(": ")?;
    ids.split_once('#').filter(|(process, thread)| process.parse::<u32>().is_ok() && thread.parse::<u64>().is_ok())?;
    // The client controls the text on both sides of its address, so if there are several addresses, none is trusted.
    let client = message.split_once(", client: ").filter(|(_, rest)| !rest.contains(", client: "));
    let text = message.split_once(' ').map_or("", |(_, text)| text);
    let user = text.strip_prefix("user \"");
    let refused_user =
        user.and_then(|rest| rest.split_once("\": password mismatch").or(rest.split_once("\" was not found")));
    Some(ErrorLogEntry {
        service: "nginx",
        time_text,
        severity_id: level_severity(level)?,
        client: client.and_then(|(_, rest)| rest.split(',').next()),
        text,
        refused_user: refused_user.map(|(user, _)| user),
    })
}

/// Parses `[Mon Jun 15 02:04:59.000123 2026] [core:error] [pid 1:tid 2] [client ADDRESS:PORT] TEXT`. Version 2.2 writes
/// no module, process or port.
fn parse_apache(text: &str) -> Option<ErrorLogEntry<'_>> {
    let (first, rest) = text.strip_prefix('[')?.split_once("] ")?;
    let has_time = first.as_bytes().get(3) == Some(&b' ') && first.as_bytes().get(7) == Some(&b' ');
    let (level, rest) = if has_time { rest.strip_prefix('[')?.split_once("] ")? } else { (first, rest) };
    let has_process = rest.starts_with("[pid ");
    let severity_id = level_severity(level.rsplit(':').next()?).filter(|_| has_time || has_process)?;
    let after = ["[client ", "[remote "]
        .iter()
        .filter_map(|marker| Some(rest.split_once(marker)?.1))
        .max_by_key(|after| after.len());
    let (client, message) = after.and_then(|rest| rest.split_once("] ")).unzip();
    let message = message.unwrap_or_default();
    let text = message.strip_prefix("AH").and_then(|rest| rest.split_once(": ")).map_or(message, |(_, text)| text);
    let prefixes = ["user ", "auth_ldap authenticate: user ", "Authorization of user "];
    let refused_user = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).and_then(|user| {
        let end = APACHE_USER_SUFFIXES.iter().filter_map(|end| user.find(end)).min()?;
        Some(user[..end].trim_matches(['`', '\'']))
    });
    let client = client.map(|client| client.rsplit_once(':').filter(|_| has_process).map_or(client, |(host, _)| host));
    Some(ErrorLogEntry {
        service: "apache",
        time_text: has_time.then_some(first),
        severity_id,
        client,
        text,
        refused_user,
    })
}
