//! FreeSWITCH's lines and events about the authentication of SIP requests.

mod call_records;

pub(in crate::normalise) use call_records::restore_call_fields;

use super::telephony::text::{address_unless_truncated, field_text, parse_address, set_time, strip_colours};
use super::telephony::{AuthVerdict, FAILED, FORBIDDEN, SipRequest, UNKNOWN_USER};
use super::template;
use crate::normalise::draft::EventDraft;
use crate::source::syslog::SyslogLine;

/// Fields of events, and of the records of `mod_json_cdr`.
pub(super) const MARKERS: &[&str] = &["Event-Name", "variables.uuid"];

const PRODUCT: &str = "freeswitch";
/// The length of a session's id.
const UUID_BYTES: usize = 36;
/// The lines that do not count as attempts. Most are followed by `SIP auth failure`, which has the address.
const SECONDARY_LINES: [(&str, AuthVerdict); 7] = [
    // The address may be from a header.
    ("IP %s Rejected by user acl", AuthVerdict::Duplicate(FORBIDDEN)),
    ("Empty password denied for user %u", AuthVerdict::Duplicate(FORBIDDEN)),
    ("SIP auth failure (REGISTER) due to ", AuthVerdict::Duplicate(FORBIDDEN)),
    ("SIP auth hash algorithm explicitly not allowed", AuthVerdict::Duplicate(FORBIDDEN)),
    ("Error Authenticating user %u", AuthVerdict::Duplicate(UNKNOWN_USER)),
    ("Invalid Authorization header", AuthVerdict::Routine),
    ("Can not do authorization without a complete header in REGISTER request from %a", AuthVerdict::Signalling),
];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let text = strip_colours(&line.message);
    if text.starts_with('"') || text.starts_with(call_records::SQL_PREFIX) {
        return call_records::parse_csv(&text, draft).is_some();
    }
    let Some((time, message)) = split_log_prefix(&text) else { return false };
    let Some((request, verdict)) = parse_request(message) else { return false };
    SipRequest { address: address_unless_truncated(request.address, message), ..request }
        .write(PRODUCT, verdict, draft);
    set_time(draft, time);
    true
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let code = field_text(draft, &["Event-Subclass"]);
    let verdict = match code.as_str() {
        "sofia::register" => AuthVerdict::Success,
        "verto::login" if field_text(draft, &["verto_success"]) == "1" => AuthVerdict::Success,
        "sofia::register_failure" | "verto::login" => AuthVerdict::Failure(FAILED),
        // If an attempt succeeds or fails, one of the events above follows it.
        "sofia::register_attempt" | "sofia::pre_register" => AuthVerdict::Routine,
        "sofia::unregister" | "sofia::expire" | "sofia::wrong_call_state" => AuthVerdict::Signalling,
        _ => return call_records::parse_object(draft),
    };
    let user = field_text(draft, &["username", "from-user", "to-user", "from_user", "user", "verto_login"]);
    let domain = field_text(draft, &["from-host", "to-host", "from_host", "host"]);
    let address = field_text(draft, &["network-ip", "network_ip", "verto_client_address"]);
    let [method, call_id, agent] =
        ["registration-type", "call-id", "user-agent"].map(|name| field_text(draft, &[name]));
    let request = SipRequest {
        code: &code,
        user: &user,
        domain: &domain,
        address: &address,
        method: if method.is_empty() && code.contains("register") { "REGISTER" } else { method.as_str() },
        call_id: &call_id,
        agent: &agent,
        ..SipRequest::default()
    };
    request.write(PRODUCT, verdict, draft);
    true
}

/// Returns the time and the message of `UUID TIME 82.43% [WARNING] sofia_reg.c:1861 MESSAGE`. The session's id and the
/// idle share may be missing.
fn split_log_prefix(line: &str) -> Option<(&str, &str)> {
    let end = line.bytes().position(|byte| !byte.is_ascii_hexdigit() && !b"-:. %".contains(&byte))?;
    let (head, rest) = line.split_at(end);
    let (_level, rest) = rest.strip_prefix('[')?.split_once("] ")?;
    let (file, message) = rest.trim_start_matches("[SOFIA] ").split_once(' ')?;
    let head = head.trim();
    let head = head.split_once(' ').filter(|(id, _)| id.len() == UUID_BYTES).map_or(head, |(_, time)| time);
    let time = head.rsplit_once(' ').filter(|(_, idle)| idle.ends_with('%')).map_or(head, |(time, _)| time);
    ["sofia", "mod_event_socket"]
        .iter()
        .any(|name| file.trim_start_matches('[').starts_with(name))
        .then_some((time, message.trim()))
}

fn parse_request(message: &str) -> Option<(SipRequest<'_>, AuthVerdict)> {
    for (format, verdict) in SECONDARY_LINES {
        if let Some((user, address)) = template::extract(format, message) {
            return Some((SipRequest { user, address, ..SipRequest::default() }, verdict));
        }
    }
    if let Some(rest) = message.strip_prefix("SIP auth ") {
        let (result, rest) = rest.split_once(" (")?;
        let (method, rest) = rest.split_once(") on sofia profile '")?;
        let (name, address) = rest.split_once("' for [")?.1.rsplit_once("] from ip ")?;
        let verdict = if result == "failure" { AuthVerdict::Failure(FAILED) } else { AuthVerdict::Routine };
        // The name comes from the To header, which identifies the sender only in a registration.
        let user = if method == "REGISTER" { name } else { "" };
        let to = if method == "INVITE" { name.split('@').next()? } else { "" };
        return Some((SipRequest { method, user, to, address, ..SipRequest::default() }, verdict));
    }
    if let Some(rest) = message.strip_prefix("Can't find user [") {
        let (user, after) = rest.rsplit_once("] from ")?;
        // Through syslog, two lines of advice follow. They repeat the user's name, which may imitate an address.
        let is_certain = parse_address(after).is_some() || !user.contains("] from ");
        let address = if is_certain { after.split(['\n', ' ', '#', '\\']).next()? } else { "" };
        return Some((SipRequest { user, address, ..SipRequest::default() }, AuthVerdict::Failure(UNKNOWN_USER)));
    }
    if let Some(rest) = message.strip_prefix("Register:") {
        let (user, _) = rest.split_once('[')?.1.split_once(']')?;
        return Some((SipRequest { method: "REGISTER", user, ..SipRequest::default() }, AuthVerdict::Success));
    }
    let (address, acl) = message.strip_prefix("IP ")?.split_once(" Rejected by ")?;
    let verdict = match acl.split(' ').next()? {
        _ if acl.ends_with("Falling back to Digest auth.") => AuthVerdict::Routine,
        "acl" | "register" => AuthVerdict::Failure(FORBIDDEN),
        _ => return None,
    };
    Some((SipRequest { address, ..SipRequest::default() }, verdict))
}
