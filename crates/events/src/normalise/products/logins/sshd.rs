//! The messages of OpenSSH's server.
//!
//! The client chooses the user's name, which may imitate an address, and texts that follow the address after a colon.
//! sshd cuts the name at its first colon, so the real address is the last one before that colon.

use super::login::{Login, listed};
use crate::normalise::draft::{Draft, LOGON, OTHER};
use crate::source::syslog::Syslog;
use std::net::IpAddr;

/// The beginnings of messages that go on with `[[authenticating|invalid] user NAME] ADDRESS [port N]`.
const CONNECTIONS: [&str; 15] = [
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
const ROUTINE: [&str; 32] = [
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
const BY_PAM: &str = " by PAM account configuration";
const TOO_MANY: &str = "too many attempts";
const UNKNOWN_USER: &str = "unknown user";
/// The length of the short id of a container.
const CONTAINER_ID_BYTES: usize = 12;

pub(super) fn read(line: &Syslog, message: &str, draft: &mut Draft) -> bool {
    let program = line.base_program();
    let is_named = program == "sshd";
    if !is_named && !may_carry(line) {
        return false;
    }
    let text = message.trim_end().trim_end_matches(" [preauth]").trim_end_matches(" [postauth]");
    let text = text.strip_prefix("error: ").or_else(|| text.strip_prefix("fatal: ")).unwrap_or(text);
    let login = attempt(text).or_else(|| refusal(text)).or_else(|| connection(text)).or_else(|| dropped(text));
    let login = login.or_else(|| listed(&REFUSALS, text));
    // Other servers close connections in the same words.
    let is_certain = |login: &Login<'_>| {
        let has_address = login.origin.is_some_and(is_address);
        let is_unmistakable = text.ends_with(BY_PAM);
        is_unmistakable
            || has_address && (login.user.is_some() || login.succeeded.is_some() || message.ends_with(" [preauth]"))
    };
    match login.filter(|login| is_named || is_certain(login)) {
        Some(login) => {
            login.write("sshd", draft);
            true
        }
        None => is_named && ROUTINE.iter().any(|start| text.starts_with(start)),
    }
}

/// Returns whether the line names no program, or something in which sshd may run: a unit, a container, a shipper's tag.
fn may_carry(line: &Syslog) -> bool {
    line.program.as_deref().is_none_or(|program| {
        let is_container = program.len() >= CONTAINER_ID_BYTES && program.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_container || program.contains("ssh") || program.starts_with("docker") || program.contains('.')
    })
}

/// Parses `Failed password for invalid user ann from 203.0.113.9 port 4 ssh2`, and the other outcomes and methods.
fn attempt(text: &str) -> Option<Login<'_>> {
    let (succeeded, rest) = match text.split_once(' ')? {
        ("Accepted", rest) => (Some(true), rest),
        ("Failed", rest) => (Some(false), rest),
        ("Postponed" | "Partial", rest) => (None, rest),
        _ => return None,
    };
    let (method, rest) = rest.split_once(" for ").filter(|(method, _)| !method.contains(' '))?;
    // With `none` a client asks for the methods. A wrong answer to PAM always has the line `PAM: …`, and seldom this.
    let is_attempt =
        succeeded.is_some_and(|succeeded| succeeded || !matches!(method, "none" | "keyboard-interactive/pam"));
    let activity_id = if is_attempt { LOGON } else { OTHER };
    Some(Login { activity_id, succeeded, method: Some(method), ..user_from(rest)? })
}

/// Parses the other messages that say why a user was refused.
fn refusal(text: &str) -> Option<Login<'_>> {
    let (login, detail) = if let Some(rest) = text.strip_prefix("PAM: ") {
        let (reason, rest) = rest.split_once(" for ")?;
        (Login { activity_id: LOGON, method: Some("keyboard-interactive/pam"), ..user_from(rest)? }, reason)
    } else if let Some(rest) = text.strip_prefix("Invalid user ").or_else(|| text.strip_prefix("Illegal user ")) {
        (user_from(rest)?, UNKNOWN_USER)
    } else if let Some(rest) = text.strip_prefix("maximum authentication attempts exceeded for ") {
        (user_from(rest)?, TOO_MANY)
    } else if let Some(rest) = text.strip_prefix("Disconnecting: Too many authentication failures") {
        let user = rest.strip_prefix(" for ");
        (user.and_then(user_from).unwrap_or(Login { user, ..Login::NOTE }), TOO_MANY)
    } else if let Some(rest) = text.strip_prefix("Access denied for user ") {
        // The attempt has its own line `Failed …`, with the address.
        (Login { user: Some(rest.strip_suffix(BY_PAM)?), ..Login::NOTE }, "forbidden")
    } else {
        let (user, reason) = text.strip_prefix("User ")?.split_once(" not allowed because ")?;
        (user_from(user).unwrap_or(Login { user: Some(user), ..Login::NOTE }), reason)
    };
    Some(Login { succeeded: Some(false), detail: Some(detail), ..login })
}

/// Parses `[invalid user ]NAME from ADDRESS[ port N][ ssh2[: KEY]]`.
fn user_from(text: &str) -> Option<Login<'_>> {
    let text = text.split_once(" ssh2: ").map_or(text, |(head, _)| head);
    let (user, place) = text.rsplit_once(" from ")?;
    let unknown = user.strip_prefix("invalid user ").or_else(|| user.strip_prefix("illegal user "));
    Some(Login { user: Some(unknown.unwrap_or(user)), detail: unknown.map(|_| UNKNOWN_USER), ..place_of(place) })
}

/// Parses `ADDRESS[ port N]` at the beginning of a text.
fn place_of(text: &str) -> Login<'_> {
    let (host, rest) = text.split_once(' ').unwrap_or((text, ""));
    let host = if is_address(host) { host } else { host.trim_end_matches([':', ',']) };
    let port = rest.strip_prefix("port ").and_then(|rest| rest.split([' ', ':']).next()?.parse().ok());
    Login { origin: Some(host), port, ..Login::NOTE }
}

/// Parses the beginning or the end of a connection. One that ends while a user authenticates has failed to log in.
fn connection(text: &str) -> Option<Login<'_>> {
    let steps = ["banner exchange: ", "ssh_dispatch_run_fatal: "];
    let text = steps.iter().find_map(|step| text.strip_prefix(step)).unwrap_or(text);
    let rest = CONNECTIONS.iter().find_map(|start| text.strip_prefix(start))?;
    if text.starts_with("ROOT ") {
        return Some(Login { succeeded: Some(false), user: Some("root"), detail: Some("forbidden"), ..place_of(rest) });
    }
    let (state, named) = match rest.split_once("user ").map(|(state, named)| (state.trim_end(), named)) {
        Some((state @ ("" | "authenticating" | "invalid"), named)) => (state, named),
        _ => return Some(place_of(rest)).filter(|login| login.origin.is_some_and(|host| host.contains(['.', ':']))),
    };
    let is_before_colon = |at: &usize| {
        named[at + " port ".len()..].trim_start_matches(|digit: char| digit.is_ascii_digit()).starts_with(':')
    };
    let ports = named.match_indices(" port ").map(|(at, _)| at);
    let port_at = ports.clone().find(is_before_colon).or_else(|| ports.last())?;
    let (user, _) = named[..port_at].rsplit_once(' ')?;
    let detail = match state {
        "invalid" => Some(UNKNOWN_USER),
        _ => named.ends_with("Too many authentication failures").then_some(TOO_MANY),
    };
    let succeeded = (!state.is_empty()).then_some(false);
    Some(Login { succeeded, user: Some(user), detail, ..place_of(&named[user.len() + 1..]) })
}

/// Parses `drop connection #0 from [ADDRESS]:4 on [ADDRESS]:22 penalty: failed authentication`.
fn dropped(text: &str) -> Option<Login<'_>> {
    let (_, rest) = text.strip_prefix("drop connection #")?.split_once(" from [")?;
    let (address, rest) = rest.split_once("]:")?;
    let (port, rest) = rest.split_once(" on ")?;
    let (_, reason) = rest.split_once(' ')?;
    // A client that returns while it is barred for failed logins is still trying.
    let is_retry = reason.ends_with("failed authentication") || reason.ends_with("invalid user");
    let succeeded = is_retry.then_some(false);
    let port = port.parse().ok();
    Some(Login { succeeded, origin: Some(address), port, detail: Some(reason), ..Login::NOTE })
}

/// Returns whether a word is an address, with or without the interface of a link-local one.
fn is_address(word: &str) -> bool {
    word.split('%').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}
