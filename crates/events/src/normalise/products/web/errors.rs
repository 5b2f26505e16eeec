//! The error logs of nginx and Apache.

use crate::normalise::draft::{Draft, OTHER};
use crate::normalise::ocsf::class;
use crate::normalise::products::template;
use crate::source::syslog::Syslog;
use crate::source::time;

/// The levels of both servers, with OCSF's severities.
const LEVELS: [(&str, u32); 8] =
    [("debug", 1), ("info", 1), ("notice", 2), ("warn", 3), ("error", 4), ("crit", 5), ("alert", 5), ("emerg", 6)];

/// The texts after the user's name in Apache's refusals.
const APACHE_AFTER_USER: [&str; 7] = [
    ": authentication failure",
    ": password mismatch",
    ": authorization failure",
    " not found",
    " in realm ",
    " authentication failed",
    " to access ",
];
/// The beginnings of both servers' refusals of credentials that name no user.
const NAMELESS: [&str; 13] = [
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

struct Entry<'a> {
    service: &'static str,
    /// The time as written. A line through syslog may have none.
    at: Option<&'a str>,
    severity_id: u32,
    client: Option<&'a str>,
    /// The message without its number.
    text: &'a str,
    /// The user whose password was refused.
    refused: Option<&'a str>,
}

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> Option<()> {
    let entry = nginx(&line.message).or_else(|| apache(&line.message))?;
    if let Some(at) = entry.at {
        draft.local_time(time::of_text(at, draft.received_ms.into())?);
    }
    draft.label(None, None, &[entry.service]);
    draft.severity_id = entry.severity_id;
    draft.origin(entry.client);
    if entry.refused.is_some() || NAMELESS.iter().any(|start| entry.text.starts_with(start)) {
        // The access log has the attempt.
        draft.classify(class::AUTHENTICATION, OTHER);
        draft.text("service.name", Some("http"));
        draft.user(entry.refused);
        draft.outcome(false);
    } else if DENIALS.iter().any(|format| template::read(format, entry.text).is_some()) {
        draft.outcome(false);
        draft.text("status_detail", Some("forbidden"));
    }
    Some(())
}

fn severity(level: &str) -> Option<u32> {
    LEVELS.iter().find(|(name, _)| *name == level).map(|(_, severity_id)| *severity_id)
}

/// Parses `2026/06/15 02:04:59 [error] 12#12: *1 TEXT, client: ADDRESS, server: …`.
fn nginx(text: &str) -> Option<Entry<'_>> {
    let (at, rest) = match text.split_at_checked("2026/06/15 02:04:59".len()) {
        Some((at, rest)) if at.as_bytes()[4] == b'/' => (Some(at), rest.trim_start()),
        _ => (None, text),
    };
    let (level, rest) = rest.strip_prefix('[')?.split_once("] ")?;
    let (ids, message) = rest.split_once(": ")?;
    ids.split_once('#').filter(|(process, thread)| process.parse::<u32>().is_ok() && thread.parse::<u64>().is_ok())?;
    // The client controls the text on both sides of its address, so if there are several addresses, none is trusted.
    let client = message.split_once(", client: ").filter(|(_, rest)| !rest.contains(", client: "));
    let text = message.split_once(' ').map_or("", |(_, text)| text);
    let user = text.strip_prefix("user \"");
    let refused =
        user.and_then(|rest| rest.split_once("\": password mismatch").or(rest.split_once("\" was not found")));
    Some(Entry {
        service: "nginx",
        at,
        severity_id: severity(level)?,
        client: client.and_then(|(_, rest)| rest.split(',').next()),
        text,
        refused: refused.map(|(user, _)| user),
    })
}

/// Parses `[Mon Jun 15 02:04:59.000123 2026] [core:error] [pid 1:tid 2] [client ADDRESS:PORT] TEXT`. Version 2.2 writes
/// no module, process or port.
fn apache(text: &str) -> Option<Entry<'_>> {
    let (first, rest) = text.strip_prefix('[')?.split_once("] ")?;
    let has_time = first.as_bytes().get(3) == Some(&b' ') && first.as_bytes().get(7) == Some(&b' ');
    let (level, rest) = if has_time { rest.strip_prefix('[')?.split_once("] ")? } else { (first, rest) };
    let has_process = rest.starts_with("[pid ");
    let severity_id = severity(level.rsplit(':').next()?).filter(|_| has_time || has_process)?;
    let after = ["[client ", "[remote "]
        .iter()
        .filter_map(|mark| Some(rest.split_once(mark)?.1))
        .max_by_key(|after| after.len());
    let (client, message) = after.and_then(|rest| rest.split_once("] ")).unzip();
    let message = message.unwrap_or_default();
    let text = message.strip_prefix("AH").and_then(|rest| rest.split_once(": ")).map_or(message, |(_, text)| text);
    let starts = ["user ", "auth_ldap authenticate: user ", "Authorization of user "];
    let refused = starts.iter().find_map(|start| text.strip_prefix(start)).and_then(|user| {
        let end = APACHE_AFTER_USER.iter().filter_map(|end| user.find(end)).min()?;
        Some(user[..end].trim_matches(['`', '\'']))
    });
    let client = client.map(|client| client.rsplit_once(':').filter(|_| has_process).map_or(client, |(host, _)| host));
    Some(Entry { service: "apache", at: has_time.then_some(first), severity_id, client, text, refused })
}
