//! The messages of OpenSSH's server.
//!
//! The client chooses the user's name, which may imitate an address, and texts that follow the address after a colon.
//! sshd cuts the name at its first colon, so the real address is the last one before that colon.

use super::login::{Login, match_refusal};
use crate::normalise::draft::{EventDraft, LOGON, OTHER_ACTIVITY};
use crate::source::syslog::SyslogLine;
use std::net::IpAddr;

/// The beginnings of messages that go on with `[[authenticating|invalid] user NAME] ADDRESS [port N]`.
const CONNECTION_PREFIXES: [&str; 15] = [
    "Connection closed by ",
    "Connection reset by ",
    "Connection from ",
    "Disconnected from ",
    "Disconnecting ",
    "Received disconnect from ",
    "Unable to negotiate with ",
    "Did not receive identification string from ",
    "Timeout before authentication for connection from ",
    "Timeout before authentication for ",
    "Timeout, client not responding from ",
    "Read error from remote host ",
    "Closing connection to ",
    "refused connect from ",
    "ROOT LOGIN REFUSED FROM ",
];
/// The reasons for which an account, a key or a certificate is refused.
const REFUSALS: [&str; 11] = [
    "Account %u has expired",
    "User %u password has expired",
    "/%s: Authentication tried for %u with correct key but not from a permitted host (host=%s, ip=%a,",
    "/%s: Authentication tried for %u with valid certificate but not from a permitted source address (%a)",
    "public key %s signature for %u from %a port %s rejected: ",
    "Authentication key %s revoked by file ",
    "WARNING: revoked key for ",
    "Refusing certificate ID ",
    "refusing previously-used ",
    "GSSAPI MIC check failed",
    "Rhosts authentication refused for %u: ",
];
/// The beginnings of messages that report no attempt. Some of them follow one that has its own line.
const ROUTINE_PREFIXES: [&str; 32] = [
    "Server listening on ",
    "Received signal ",
    "Received SIGHUP",
    "Starting session: ",
    "Close session: ",
    "User child is on pid ",
    "Transferred: ",
    "Accepted key ",
    "Accepted certificate ",
    "Found matching ",
    "subsystem request for ",
    "input_userauth_request: ",
    "userauth_pubkey: ",
    "userauth_hostbased mismatch: ",
    "refused local port forward: ",
    "refused streamlocal port forward: ",
    "kex_exchange_identification: ",
    "kex_protocol_error: ",
    "Protocol major versions differ",
    "Bad protocol version identification ",
    "Bad packet length ",
    "reverse mapping checking ",
    "Address ",
    "Authentication refused",
    "Could not get shadow information ",
    "PAM service(",
    "srclimit_penalise: ",
    "beginning MaxStartups throttling",
    "exited MaxStartups throttling",
    "Read from socket failed",
    "Write failed",
    "debug",
];
const PAM_DENIAL_SUFFIX: &str = " by PAM account configuration";
const TOO_MANY_ATTEMPTS: &str = "too many attempts";
const UNKNOWN_USER: &str = "unknown user";
/// The length of the short id of a container.
const CONTAINER_ID_BYTES: usize = 12;

pub(super) fn parse_line(line: &SyslogLine, message: &str, draft: &mut EventDraft) -> bool {
    let program = line.base_program();
    let is_sshd = program == "sshd";
    if !is_sshd && !may_be_sshd(line) {
        return false;
    }
    let text = message.trim_end().trim_end_matches(" [preauth]").trim_end_matches(" [postauth]");
    let text = text.strip_prefix("error: ").or_else(|| text.strip_prefix("fatal: ")).unwrap_or(text);
    let login = parse_attempt(text)
        .or_else(|| parse_refusal(text))
        .or_else(|| parse_connection(text))
        .or_else(|| parse_dropped_connection(text));
    let login = login.or_else(|| match_refusal(&REFUSALS, text));
    // Other servers close connections in the same words.
    let is_certain = |login: &Login<'_>| {
        let has_address = login.origin.is_some_and(is_address);
        let is_unmistakable = text.ends_with(PAM_DENIAL_SUFFIX);
        is_unmistakable
            || has_address && (login.user.is_some() || login.succeeded.is_some() || message.ends_with(" [preauth]"))
    };
    match login.filter(|login| is_sshd || is_certain(login)) {
        Some(login) => {
            login.write("sshd", draft);
            true
        }
        None => is_sshd && ROUTINE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)),
    }
}

/// Returns whether the line names no program, or something in which sshd may run: a unit, a container, a shipper's tag.
fn may_be_sshd(line: &SyslogLine) -> bool {
    line.program.as_deref().is_none_or(|program| {
        let is_container = program.len() >= CONTAINER_ID_BYTES && program.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_container || program.contains("ssh") || program.starts_with("docker") || program.contains('.')
    })
}

/// Parses `Failed password for invalid user ann from 203.0.113.9 port 4 ssh2`, and the other outcomes and methods.
fn parse_attempt(text: &str) -> Option<Login<'_>> {
    let (succeeded, rest) = match text.split_once(' ')? {
        ("Accepted", rest) => (Some(true), rest),
        ("Failed", rest) => (Some(false), rest),
        ("Postponed" | "Partial", rest) => (None, rest),
        _ => return None,
    };
    let (method, rest) = rest.split_once(" for ").filter(|(method, _)| !method.contains(' '))?;
    // With the method `none`, a client only asks which methods exist. A wrong answer to PAM is counted by its line
    // `PAM: …`, which is always written, whereas this line seldom is.
    let is_attempt =
        succeeded.is_some_and(|succeeded| succeeded || !matches!(method, "none" | "keyboard-interactive/pam"));
    let activity_id = if is_attempt { LOGON } else { OTHER_ACTIVITY };
    Some(Login { activity_id, succeeded, method: Some(method), ..parse_user_and_origin(rest)? })
}

/// Parses the other messages that say why a user was refused.
fn parse_refusal(text: &str) -> Option<Login<'_>> {
    let (login, detail) = if let Some(rest) = text.strip_prefix("PAM: ") {
        let (reason, rest) = rest.split_once(" for ")?;
        (Login { activity_id: LOGON, method: Some("keyboard-interactive/pam"), ..parse_user_and_origin(rest)? }, reason)
    } else if let Some(rest) = text.strip_prefix("Invalid user ").or_else(|| text.strip_prefix("Illegal user ")) {
        (parse_user_and_origin(rest)?, UNKNOWN_USER)
    } else if let Some(rest) = text.strip_prefix("maximum authentication attempts exceeded for ") {
        (parse_user_and_origin(rest)?, TOO_MANY_ATTEMPTS)
    } else if let Some(rest) = text.strip_prefix("Disconnecting: Too many authentication failures") {
        let user = rest.strip_prefix(" for ");
        (user.and_then(parse_user_and_origin).unwrap_or(Login { user, ..Login::EMPTY }), TOO_MANY_ATTEMPTS)
    } else if let Some(rest) = text.strip_prefix("Access denied for user ") {
        // The attempt has its own line `Failed …`, with the address.
        (Login { user: Some(rest.strip_suffix(PAM_DENIAL_SUFFIX)?), ..Login::EMPTY }, "forbidden")
    } else {
        let (user, reason) = text.strip_prefix("User ")?.split_once(" not allowed because ")?;
        (parse_user_and_origin(user).unwrap_or(Login { user: Some(user), ..Login::EMPTY }), reason)
    };
    Some(Login { succeeded: Some(false), detail: Some(detail), ..login })
}

/// Parses `[invalid user ]NAME from ADDRESS[ port N][ ssh2[: KEY]]`.
fn parse_user_and_origin(text: &str) -> Option<Login<'_>> {
    let text = text.split_once(" ssh2: ").map_or(text, |(head, _)| head);
    let (user, origin) = text.rsplit_once(" from ")?;
    let unknown_user = user.strip_prefix("invalid user ").or_else(|| user.strip_prefix("illegal user "));
    Some(Login {
        user: Some(unknown_user.unwrap_or(user)),
        detail: unknown_user.map(|_| UNKNOWN_USER),
        ..parse_origin(origin)
    })
}

/// Parses `ADDRESS[ port N]` at the beginning of a text.
fn parse_origin(text: &str) -> Login<'_> {
    let (host, rest) = text.split_once(' ').unwrap_or((text, ""));
    let host = if is_address(host) { host } else { host.trim_end_matches([':', ',']) };
    let port = rest.strip_prefix("port ").and_then(|rest| rest.split([' ', ':']).next()?.parse().ok());
    Login { origin: Some(host), port, ..Login::EMPTY }
}

/// Parses the beginning or the end of a connection. One that ends while a user authenticates has failed to log in.
fn parse_connection(text: &str) -> Option<Login<'_>> {
    let steps = ["banner exchange: ", "ssh_dispatch_run_fatal: "];
    let text = steps.iter().find_map(|step| text.strip_prefix(step)).unwrap_or(text);
    let rest = CONNECTION_PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix))?;
    if text.starts_with("ROOT ") {
        return Some(Login {
            succeeded: Some(false),
            user: Some("root"),
            detail: Some("forbidden"),
            ..parse_origin(rest)
        });
    }
    let (state, user_and_origin) =
        match rest.split_once("user ").map(|(state, user_and_origin)| (state.trim_end(), user_and_origin)) {
            Some((state @ ("" | "authenticating" | "invalid"), user_and_origin)) => (state, user_and_origin),
            _ => {
                return Some(parse_origin(rest))
                    .filter(|login| login.origin.is_some_and(|host| host.contains(['.', ':'])));
            }
        };
    let is_before_colon = |offset: &usize| {
        user_and_origin[offset + " port ".len()..]
            .trim_start_matches(|digit: char| digit.is_ascii_digit())
            .starts_with(':')
    };
    let ports = user_and_origin.match_indices(" port ").map(|(offset, _)| offset);
    let port_offset = ports.clone().find(is_before_colon).or_else(|| ports.last())?;
    let (user, _) = user_and_origin[..port_offset].rsplit_once(' ')?;
    let detail = match state {
        "invalid" => Some(UNKNOWN_USER),
        _ => user_and_origin.ends_with("Too many authentication failures").then_some(TOO_MANY_ATTEMPTS),
    };
    let succeeded = (!state.is_empty()).then_some(false);
    Some(Login { succeeded, user: Some(user), detail, ..parse_origin(&user_and_origin[user.len() + 1..]) })
}

/// Parses `drop connection #0 from [ADDRESS]:4 on [ADDRESS]:22 penalty: failed authentication`.
fn parse_dropped_connection(text: &str) -> Option<Login<'_>> {
    let (_, rest) = text.strip_prefix("drop connection #")?.split_once(" from [")?;
    let (address, rest) = rest.split_once("]:")?;
    let (port, rest) = rest.split_once(" on ")?;
    let (_, reason) = rest.split_once(' ')?;
    // A client that returns while it is barred for failed logins is still trying.
    let is_retry = reason.ends_with("failed authentication") || reason.ends_with("invalid user");
    let succeeded = is_retry.then_some(false);
    let port = port.parse().ok();
    Some(Login { succeeded, origin: Some(address), port, detail: Some(reason), ..Login::EMPTY })
}

/// Returns whether a word is an address, with or without the interface of a link-local one.
fn is_address(word: &str) -> bool {
    word.split('%').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}
