//! The parsers of products' messages. They are independent of the carrier, so a message gives the same event whether it
//! arrives by syslog, in a file or from a shipper.
//!
//! A parser returns whether it recognises the message, and leaves the draft untouched if it does not. Every event is
//! tried against all parsers, so each rules out other products' messages cheaply, by their first bytes or by one field.

mod action;
mod asterisk;
mod auditd;
mod devices;
mod fields;
mod freeswitch;
mod kamailio;
mod logins;
mod merge;
mod objects;
mod servers;
pub mod telephony;
mod template;
#[cfg(test)]
mod tests;
mod web;

pub(super) use freeswitch::restore_call_fields;
pub use merge::MultiLineMerger;
pub(super) use objects::WRAPPERS;
pub use objects::{WINDOWS_LOGON_IDS, markers};
pub use telephony::DialPlan;

use super::draft::EventDraft;
use crate::event::PARSER_FIELD;
use crate::source::syslog::SyslogLine;

/// The parsers of lines, by name. A line from a program's own file has no program, and its whole text as the message.
const LINE_PARSERS: [(&str, fn(&SyslogLine, &mut EventDraft) -> bool); 8] = [
    ("logins", logins::parse_line),
    ("auditd", auditd::parse_line),
    ("web", web::parse_line),
    ("asterisk", asterisk::parse_line),
    ("freeswitch", freeswitch::parse_line),
    ("kamailio", kamailio::parse_line),
    ("devices", devices::parse_line),
    ("servers", servers::parse_line),
];

/// Fills an empty draft from a line's message. Returns whether a parser recognised it.
pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let parser = LINE_PARSERS.iter().find(|(_, parse)| parse(line, draft));
    parser.inspect(|(name, _)| draft.set(PARSER_FIELD, *name)).is_some()
}

/// Adds OCSF's names, and those that public rules use, to a draft that has the fields of a JSON object. Returns whether
/// a parser recognised it.
pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let Some(name) = objects::parse(draft) else { return false };
    draft.set(PARSER_FIELD, name);
    draft.add_containers();
    true
}

/// The services that take `Ann` and `ann` for one account.
const CASE_INSENSITIVE_SERVICES: [&str; 7] = ["aws", "entra", "google", "keycloak", "microsoft 365", "okta", "windows"];

/// Returns whether a service ignores the case of an account's name. All do for mail addresses.
pub fn ignores_case(service: Option<&str>, name: &str) -> bool {
    name.contains('@') || service.is_some_and(|service| CASE_INSENSITIVE_SERVICES.contains(&service))
}
