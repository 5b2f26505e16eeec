//! Logins at Keycloak, PostgreSQL and MySQL or MariaDB.
//!
//! A message is recognised only if it starts as the server writes it, so that text quoted by another program is
//! ignored.

use super::action::{UserAction, set_product};
use super::devices::parse_pairs;
use super::fields::{first_text, split_csv};
use crate::normalise::draft::EventDraft;
use crate::source::syslog::SyslogLine;
use crate::source::time;
use std::net::IpAddr;

/// Keycloak's errors that mean a wrong secret or name.
const WRONG_SECRET_ERRORS: [&str; 3] = ["invalid_user_credentials", "user_not_found", "invalid_client_credentials"];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let message = line.message.as_str();
    let program = line.base_program();
    let starts_with_date = matches!(message.as_bytes(), [b'2', b'0', _, _, b'-', ..]);
    let may_be_keycloak = starts_with_date || matches!(message.as_bytes(), [_, _, b':', ..] | [b'W' | b'I' | b'D', ..]);
    let is_recognised = (may_be_keycloak || is_keycloak_event(message)) && parse_keycloak(message, draft).is_some()
        || starts_with_date && parse_postgres_csv(message, draft).is_some()
        || (starts_with_date || program.starts_with("postgres")) && parse_postgres_line(message, draft).is_some()
        || (starts_with_date || matches!(program, "mysqld" | "mariadbd")) && parse_mysql(message, draft).is_some()
        || line.program.as_deref() == Some("mysql-server_auditing") && parse_mariadb_audit(message, draft).is_some();
    if is_recognised && starts_with_date {
        set_leading_time(message, draft);
    }
    is_recognised
}

/// Reads `DATE TIME ZONE`, `DATE TIME` or one word at the beginning of a message.
fn set_leading_time(message: &str, draft: &mut EventDraft) {
    let mut words: Vec<&str> = message.split_whitespace().take(3).collect();
    // In CSV, the next column follows the zone.
    if let Some(zone) = words.get_mut(2) {
        *zone = zone.split(',').next().unwrap_or_default();
    }
    let parse_words =
        |count: usize| time::parse_text(&words.get(..count)?.join(" ").replace(',', "."), draft.received_ms.into());
    let has_offset = words[0].contains('T');
    let has_zone = words.get(2).is_some_and(|zone| matches!(*zone, "UTC" | "GMT") || zone.starts_with(['+', '-']));
    match (parse_words(if has_offset { 1 } else { 2 + usize::from(has_zone) }), has_offset || has_zone) {
        (Some(time_ms), true) => draft.set_time(time_ms),
        (Some(time_ms), false) => draft.set_local_time(time_ms),
        (None, _) => {}
    }
}

/// Returns whether a message begins like the event of a user or of an administrator.
fn is_keycloak_event(message: &str) -> bool {
    message.starts_with("type=") || message.starts_with("operationType=")
}

/// Reads `[TIME LEVEL [org.keycloak.events] (THREAD) ]type="LOGIN_ERROR", realmId="…", …`.
fn parse_keycloak(message: &str, draft: &mut EventDraft) -> Option<()> {
    let values = match is_keycloak_event(message) {
        true => message,
        false => {
            message.split_once(" [org.keycloak.events] (").filter(|(head, _)| head.len() < 40)?.1.split_once(") ")?.1
        }
    };
    let fields = values.contains(", realmId=").then(|| parse_pairs(values, '='))?;
    let text = |name: &str| fields.get(name)?.as_str().filter(|text| *text != "null").map(str::to_owned);
    let kind = text("type").or_else(|| text("operationType"))?;
    let error = text("error");
    let is_attempt = error.as_deref().is_none_or(|error| WRONG_SECRET_ERRORS.contains(&error));
    let action = UserAction {
        user: text("username").or_else(|| text("userId")).or_else(|| text("clientId")),
        address: text("ipAddress"),
        operation: Some(kind.clone()),
        has_succeeded: Some(error.is_none()),
        detail: error,
        resource: text("resourcePath"),
    };
    match kind.trim_end_matches("_ERROR") {
        "LOGIN" | "CLIENT_LOGIN" => action.write_login(draft, "keycloak", is_attempt),
        _ => action.write_api_call(draft),
    }
    draft.add_text("user.domain", text("realmName").or_else(|| text("realmId")).as_deref());
    set_product(draft, "keycloak", None, &[]);
    Some(())
}

/// Reads `PREFIX SEVERITY:  MESSAGE`. The prefix has the address only if `log_line_prefix` has `%h` or `%r`.
fn parse_postgres_line(line: &str, draft: &mut EventDraft) -> Option<()> {
    let (head, message) = line.split_once(":  ")?;
    let prefix = head.strip_suffix("FATAL").or_else(|| head.strip_suffix("LOG"))?;
    // The client chooses the names of user and database, which usual prefixes put before the address or around `@`.
    let words = prefix.split([' ', ',', '=', '(', '[', ']']).filter(|word| !word.contains('@'));
    let address = |word: &str| word.parse::<IpAddr>().ok().or_else(|| word.rsplit(':').next()?.parse().ok());
    parse_postgres_message(message, words.filter_map(address).next_back().map(|address| address.to_string()), draft)
}

/// Reads a line of PostgreSQL's `csvlog`, in which the fifth column has the client and the fourteenth the message.
fn parse_postgres_csv(line: &str, draft: &mut EventDraft) -> Option<()> {
    (line.contains(",FATAL,") || line.contains(",LOG,")).then_some(())?;
    let columns = split_csv(line, 32).filter(|columns| columns.len() > 20)?;
    // Another program's line may quote such columns, but has more than the time before them.
    let [_, time_of_day, zone] = columns[0].split(' ').collect::<Vec<_>>()[..] else { return None };
    let is_zone = zone.len() <= 5 && zone.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'+' | b'-'));
    (time_of_day.contains(':') && is_zone && columns[3].parse::<u32>().is_ok()).then_some(())?;
    matches!(columns[11].as_str(), "LOG" | "FATAL").then_some(())?;
    let address = columns[4].rsplit_once(':').map(|(host, _)| host.to_owned());
    parse_postgres_message(&columns[13], address, draft)
}

/// Reads an object of PostgreSQL's `jsonlog`.
pub(super) fn parse_postgres_object(draft: &mut EventDraft) -> bool {
    let address = first_text(draft, &["remote_host"]).filter(|host| host != "[local]");
    first_text(draft, &["message"]).and_then(|message| parse_postgres_message(&message, address, draft)).is_some()
}

fn parse_postgres_message(message: &str, address: Option<String>, draft: &mut EventDraft) -> Option<()> {
    let mut action = UserAction { address, has_succeeded: Some(false), ..UserAction::default() };
    let mut is_attempt = true;
    if let Some(rest) = message.strip_prefix("connection authorized: user=") {
        action.user = rest.split(' ').next().map(str::to_owned);
        action.has_succeeded = Some(true);
    } else if let Some(rest) = message.strip_prefix("no pg_hba.conf entry for host \"") {
        let (host, rest) = rest.split_once("\", user \"")?;
        action.address = Some(host.to_owned());
        action.user = rest.split('"').next().map(str::to_owned);
        action.detail = Some("no pg_hba.conf entry".into());
        is_attempt = false;
    } else {
        let (method, user) = message.split_once(" authentication failed for user \"")?;
        (!method.contains(' ')).then_some(())?;
        action.user = Some(user.strip_suffix('"').unwrap_or(user).to_owned());
        is_attempt = matches!(method, "password" | "LDAP" | "PAM" | "RADIUS");
    }
    action.write_login(draft, "postgresql", is_attempt);
    set_product(draft, "postgresql", None, &[]);
    Some(())
}

/// Reads `TIME THREAD [LEVEL] … Access denied for user 'ann'@'HOST' (using password: YES)`.
fn parse_mysql(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (head, rest) = message.split_once("Access denied for user '")?;
    (head.is_empty() || ["[Note] ", "[Warning] ", "[Server] "].iter().any(|suffix| head.ends_with(suffix)))
        .then_some(())?;
    let (user, rest) = rest.rsplit_once("'@'")?;
    let (host, reason) = rest.split_once('\'')?;
    let action = UserAction {
        user: Some(user.into()),
        address: Some(host.into()),
        has_succeeded: Some(false),
        ..UserAction::default()
    };
    // Clients try without a password before they ask for one.
    action.write_login(draft, "mysql", reason == " (using password: YES)");
    set_product(draft, "mysql", None, &[]);
    Some(())
}

/// Reads `SERVER,USER,HOST,CONNECTION,QUERY,OPERATION,DATABASE,OBJECT,CODE` of MariaDB's audit plugin.
fn parse_mariadb_audit(message: &str, draft: &mut EventDraft) -> Option<()> {
    const ACCESS_DENIED: &str = "1045";
    let columns: Vec<&str> = message.split(',').collect();
    let [_, user, host, _, _, operation @ ("CONNECT" | "FAILED_CONNECT"), _, _, code] = columns[..] else {
        return None;
    };
    let has_succeeded = Some(operation == "CONNECT");
    let action =
        UserAction { user: Some(user.into()), address: Some(host.into()), has_succeeded, ..UserAction::default() };
    action.write_login(draft, "mysql", matches!(code, "0" | ACCESS_DENIED));
    set_product(draft, "mysql", None, &[]);
    Some(())
}
