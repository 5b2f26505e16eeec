//! FreeSWITCH's lines and events about the authentication of SIP requests.

mod records;

pub(in crate::normalise) use records::restore_call;

use super::telephony::text::{address, field, set_time, unless_cut, without_colours};
use super::telephony::{FAILED, FORBIDDEN, Request, UNKNOWN_USER, Verdict};
use super::template;
use crate::normalise::draft::Draft;
use crate::source::syslog::Syslog;

/// Fields of events, and of the records of `mod_json_cdr`.
pub(super) const MARKERS: &[&str] = &["Event-Name", "variables.uuid"];

const PRODUCT: &str = "freeswitch";
/// The length of a session's id.
const UUID_BYTES: usize = 36;
/// The lines that do not count as attempts. Most are followed by `SIP auth failure`, which has the address.
const NOTES: [(&str, Verdict); 7] = [
    // The address may be from a header.
    ("IP %s Rejected by user acl", Verdict::Duplicate(FORBIDDEN)),
    ("Empty password denied for user %u", Verdict::Duplicate(FORBIDDEN)),
    ("SIP auth failure (REGISTER) due to ", Verdict::Duplicate(FORBIDDEN)),
    ("SIP auth hash algorithm explicitly not allowed", Verdict::Duplicate(FORBIDDEN)),
    ("Error Authenticating user %u", Verdict::Duplicate(UNKNOWN_USER)),
    ("Invalid Authorization header", Verdict::Routine),
    ("Can not do authorization without a complete header in REGISTER request from %a", Verdict::Signalling),
];

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> bool {
    let text = without_colours(&line.message);
    if text.starts_with('"') || text.starts_with(records::SQL) {
        return records::read(&text, draft).is_some();
    }
    let Some((time, message)) = without_prefix(&text) else { return false };
    let Some((request, verdict)) = request(message) else { return false };
    Request { address: unless_cut(request.address, message), ..request }.write(PRODUCT, verdict, draft);
    set_time(draft, time);
    true
}

pub(super) fn read_object(draft: &mut Draft) -> bool {
    let code = field(draft, &["Event-Subclass"]);
    let verdict = match code.as_str() {
        "sofia::register" => Verdict::Success,
        "verto::login" if field(draft, &["verto_success"]) == "1" => Verdict::Success,
        "sofia::register_failure" | "verto::login" => Verdict::Failure(FAILED),
        // One of those above follows an attempt that decides something.
        "sofia::register_attempt" | "sofia::pre_register" => Verdict::Routine,
        "sofia::unregister" | "sofia::expire" | "sofia::wrong_call_state" => Verdict::Signalling,
        _ => return records::read_object(draft),
    };
    let user = field(draft, &["username", "from-user", "to-user", "from_user", "user", "verto_login"]);
    let domain = field(draft, &["from-host", "to-host", "from_host", "host"]);
    let address = field(draft, &["network-ip", "network_ip", "verto_client_address"]);
    let [method, call_id, agent] = ["registration-type", "call-id", "user-agent"].map(|name| field(draft, &[name]));
    let request = Request {
        code: &code,
        user: &user,
        domain: &domain,
        address: &address,
        method: if method.is_empty() && code.contains("register") { "REGISTER" } else { method.as_str() },
        call_id: &call_id,
        agent: &agent,
        ..Request::default()
    };
    request.write(PRODUCT, verdict, draft);
    true
}

/// Returns the time and the message of `UUID TIME 82.43% [WARNING] sofia_reg.c:1861 MESSAGE`. The session's id and the
/// idle share may be missing.
fn without_prefix(line: &str) -> Option<(&str, &str)> {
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

fn request(message: &str) -> Option<(Request<'_>, Verdict)> {
    for (format, verdict) in NOTES {
        if let Some((user, address)) = template::read(format, message) {
            return Some((Request { user, address, ..Request::default() }, verdict));
        }
    }
    if let Some(rest) = message.strip_prefix("SIP auth ") {
        let (result, rest) = rest.split_once(" (")?;
        let (method, rest) = rest.split_once(") on sofia profile '")?;
        let (name, address) = rest.split_once("' for [")?.1.rsplit_once("] from ip ")?;
        let verdict = if result == "failure" { Verdict::Failure(FAILED) } else { Verdict::Routine };
        // The name is that of the To header, which is the sender's own only in a registration.
        let user = if method == "REGISTER" { name } else { "" };
        let to = if method == "INVITE" { name.split('@').next()? } else { "" };
        return Some((Request { method, user, to, address, ..Request::default() }, verdict));
    }
    if let Some(rest) = message.strip_prefix("Can't find user [") {
        let (user, after) = rest.rsplit_once("] from ")?;
        // Through syslog, two lines of advice follow. They repeat the user's name, which may imitate an address.
        let is_certain = address(after).is_some() || !user.contains("] from ");
        let address = if is_certain { after.split(['\n', ' ', '#', '\\']).next()? } else { "" };
        return Some((Request { user, address, ..Request::default() }, Verdict::Failure(UNKNOWN_USER)));
    }
    if let Some(rest) = message.strip_prefix("Register:") {
        let (user, _) = rest.split_once('[')?.1.split_once(']')?;
        return Some((Request { method: "REGISTER", user, ..Request::default() }, Verdict::Success));
    }
    let (address, list) = message.strip_prefix("IP ")?.split_once(" Rejected by ")?;
    let verdict = match list.split(' ').next()? {
        _ if list.ends_with("Falling back to Digest auth.") => Verdict::Routine,
        "acl" | "register" => Verdict::Failure(FORBIDDEN),
        _ => return None,
    };
    Some((Request { address, ..Request::default() }, verdict))
}
