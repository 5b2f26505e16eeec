//! Asterisk's security log, its `NOTICE` lines about refused requests, and the same events as JSON.
//!
//! Asterisk does not escape a caller's text, so each address is searched from whichever end of the line the caller
//! cannot influence.

mod call_records;

use super::telephony::number::is_public;
use super::telephony::text::{
    address_unless_truncated, field_text, is_digits, percent_decode, set_time, strip_colours,
};
use super::telephony::{AuthVerdict, FAILED, FORBIDDEN, SipRequest, UNKNOWN_USER, WRONG_PASSWORD};
use super::template;
use crate::normalise::draft::EventDraft;
use crate::source::syslog::SyslogLine;

/// Fields of security events, of the logger's JSON, and of call records from AMI and from databases.
pub(super) const MARKERS: &[&str] = &["EventTV", "logmsg.message", "BillableSeconds", "dcontext"];

const PRODUCT: &str = "asterisk";
const LEVELS: [&str; 3] = ["SECURITY", "NOTICE", "WARNING"];
/// The account of a request that matched no endpoint.
const NO_ACCOUNT: &str = "<unknown>";
const FAILED_FOR: &str = "' failed for '";
/// The notices that need no parser of their own: format, service, the event's code, and meaning.
const NOTICES: [(&str, &str, &str, AuthVerdict); 21] = [
    ("AOR '%s' not found for endpoint '%u' (%a)", "", "", AuthVerdict::Failure(FORBIDDEN)),
    ("Registration attempt from endpoint '%u' (%a) to AOR '", "", "SessionLimit", AuthVerdict::Signalling),
    ("Call from peer '%u' rejected due to usage limit", "", "SessionLimit", AuthVerdict::Signalling),
    ("SIP ACL: Rejecting '%a'", "", "", AuthVerdict::Duplicate(FORBIDDEN)),
    ("SIP Peer ACL: Rejecting '%a'", "", "", AuthVerdict::Duplicate(FORBIDDEN)),
    // The address in this message may come from the Contact header.
    ("Incoming SIP message from %s did not pass ACL test", "", "", AuthVerdict::Duplicate(FORBIDDEN)),
    ("Registration denied because of contact ACL", "", "", AuthVerdict::Duplicate(FORBIDDEN)),
    ("Peer '%u' is trying to register, but not configured", "", "", AuthVerdict::Duplicate(FORBIDDEN)),
    ("username mismatch, have <%u>, digest has <", "", "", AuthVerdict::Duplicate(FAILED)),
    ("DISA on chan %s got bad password", "DISA", "", AuthVerdict::Failure(WRONG_PASSWORD)),
    ("No registration for peer '%u' (from %a)", "IAX2", "", AuthVerdict::Failure(UNKNOWN_USER)),
    ("Peer '%u' is not dynamic (from %a)", "IAX2", "", AuthVerdict::Failure(FORBIDDEN)),
    ("Host %a failed to authenticate as %u", "IAX2", "", AuthVerdict::Failure(FAILED)),
    ("Host %u failed RSA authentication", "IAX2", "", AuthVerdict::Failure(FAILED)),
    ("Host '%u' trying to do RSA authentication", "IAX2", "", AuthVerdict::Failure(FAILED)),
    ("Address %a failed CallToken hash inspection", "IAX2", "RequestBadFormat", AuthVerdict::Signalling),
    ("Rejected connect attempt from %a, who was trying to reach", "IAX2", "UnknownPeer", AuthVerdict::Signalling),
    ("Rejected connect attempt from %a,", "IAX2", "RequestNotAllowed", AuthVerdict::Signalling),
    ("Rejected dial attempt from %a,", "IAX2", "RequestNotAllowed", AuthVerdict::Signalling),
    // The dialplan of FreePBX writes these.
    ("Rejecting unknown SIP connection from %a", "", "UnknownPeer", AuthVerdict::Signalling),
    ("Friendly Scanner from %a", "", "UnknownPeer", AuthVerdict::Signalling),
];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let text = strip_colours(&line.message);
    if text.starts_with('"') {
        return call_records::parse_csv(&text, draft);
    }
    let Some((time, message)) = split_log_prefix(&text) else { return parse_security_event(&text, draft).is_some() };
    if parse_security_event(message, draft).is_some() {
        return true;
    }
    let is_recognised = parse_notice(message, draft).is_some();
    if is_recognised {
        set_time(draft, time);
    }
    is_recognised
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let message = field_text(draft, &["logmsg.message"]);
    if !message.is_empty() {
        return parse_security_event(message.trim_end(), draft)
            .or_else(|| parse_notice(message.trim_end(), draft))
            .is_some();
    }
    let name = field_text(draft, &["SecurityEvent", "Event"]);
    let [time, service, account, session, remote] =
        ["EventTV", "Service", "AccountID", "SessionID", "RemoteAddress"].map(|name| field_text(draft, &[name]));
    if name.is_empty() || remote.is_empty() {
        return call_records::parse_object(draft);
    }
    SecurityEvent {
        name: &name,
        time: &time,
        service: &service,
        account: &account,
        session: &session,
        remote: &remote,
    }
    .write(draft);
    true
}

/// Returns the time and the message of `[TIME] NOTICE[19][C-0000001d] chan_sip.c: MESSAGE`. Syslog has no time, and
/// syslog and the console have a line number and a function after the file.
fn split_log_prefix(line: &str) -> Option<(&str, &str)> {
    let (time, rest) = match line.strip_prefix('[') {
        Some(rest) => rest.split_once("] ")?,
        None => ("", line),
    };
    let rest = LEVELS.iter().find_map(|level| rest.strip_prefix(*level))?;
    let (thread, rest) = rest.trim_start().strip_prefix('[')?.split_once(']')?;
    let (source_file, message) = rest.split_once(' ')?.1.split_once(": ")?;
    (is_digits(thread) && (source_file.contains(".c") || source_file.starts_with("Ext. ")))
        .then_some((time, message.trim()))
}

/// An event of the security log.
struct SecurityEvent<'a> {
    name: &'a str,
    time: &'a str,
    service: &'a str,
    account: &'a str,
    session: &'a str,
    /// `IPV4/UDP/203.0.113.9/5060`
    remote: &'a str,
}

impl SecurityEvent<'_> {
    fn write(&self, draft: &mut EventDraft) {
        let verdict = match self.name {
            "SuccessfulAuth" => AuthVerdict::Success,
            // `InvalidAccountID` or `FailedACL` has reported this request, with its name.
            "ChallengeResponseFailed" if self.account == NO_ACCOUNT => AuthVerdict::Duplicate(UNKNOWN_USER),
            "ChallengeResponseFailed" | "InvalidPassword" => AuthVerdict::Failure(WRONG_PASSWORD),
            "InvalidAccountID" => AuthVerdict::Failure(UNKNOWN_USER),
            "FailedACL" => AuthVerdict::Failure(FORBIDDEN),
            "AuthMethodNotAllowed" => AuthVerdict::Failure(FAILED),
            "ChallengeSent" => AuthVerdict::Routine,
            _ => AuthVerdict::Signalling,
        };
        let request = SipRequest {
            service: self.service,
            code: self.name,
            user: if self.account == NO_ACCOUNT { "" } else { self.account },
            address: self.remote.split('/').nth(2).unwrap_or_default(),
            // The other services write an address in memory, which is used again for other requests.
            call_id: if self.service == "PJSIP" { self.session } else { "" },
            ..SipRequest::default()
        };
        // For a call, chan_sip writes the dialled number in the place of the account.
        let is_dialled = (self.service, self.name) == ("SIP", "InvalidPassword")
            && is_public(self.account)
            && (self.account.len() >= 10 || self.account.starts_with(['0', '+']));
        let request =
            if is_dialled { SipRequest { user: "", to: self.account, method: "INVITE", ..request } } else { request };
        request.write(PRODUCT, verdict, draft);
        draft.add_log_source(None, None, &["security"]);
        set_time(draft, self.time);
    }
}

fn parse_security_event(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (name, _) = message.strip_prefix("SecurityEvent=\"")?.split_once('"')?;
    // The account and the session come before the addresses, and may imitate them. Values after them cannot have `="`.
    let (head, remote) = message.rsplit_once(",RemoteAddress=\"").unwrap_or((message, ""));
    let head = head.rsplit_once(",LocalAddress=\"").map_or(head, |(head, _)| head);
    let (head, session) = head.split_once(",SessionID=\"").unwrap_or((head, ""));
    let (head, account) = head.split_once(",AccountID=\"").unwrap_or((head, ""));
    let [session, account] = [session, account].map(|value| value.strip_suffix('"').unwrap_or(value));
    let [time, service] = [",EventTV=\"", ",Service=\""].map(|key| between(head, key, "\"").unwrap_or_default());
    let remote = address_unless_truncated(remote.split('"').next()?, message);
    SecurityEvent { name, time, service, account, session, remote }.write(draft);
    Some(())
}

fn parse_notice(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (from, request, verdict) = parse_pjsip(message)
        .or_else(|| parse_chan_sip(message))
        .or_else(|| parse_rejection(message))
        .or_else(|| match_notice_template(message))?;
    let (user, domain) = parse_from_header(from).unwrap_or_default();
    let user = if from.is_empty() { request.user.to_owned() } else { percent_decode(user) };
    SipRequest { user: &user, domain, ..request }.write(PRODUCT, verdict, draft);
    Some(())
}

/// A parsed `NOTICE` line: the From header (empty if the line has none), the request and its verdict.
type ParsedNotice<'a> = (&'a str, SipRequest<'a>, AuthVerdict);

/// Parses `Request 'REGISTER' from 'FROM' failed for 'ADDRESS' (callid: ID) - REASON`. Old versions name no method.
fn parse_pjsip(message: &str) -> Option<ParsedNotice<'_>> {
    let (method, rest) = message.strip_prefix("Request ")?.split_once("from '")?;
    let (rest, reason) = rest.rsplit_once(") - ")?;
    // The display name and the Call-ID may both imitate the address. The true one is the first after the URI, which
    // has no spaces.
    let uri_offset = uri_start(rest);
    let end = uri_offset + rest[uri_offset..].find(FAILED_FOR)?;
    let (address, call_id) = rest[end + FAILED_FOR.len()..].split_once("' (callid: ")?;
    // PJSIP puts quotation marks around a name without escaping it, so a backslash leaves its end in doubt.
    let is_ambiguous = rest[..uri_offset].contains('\\') && rest.matches("' (callid: ").count() > 1;
    let address = if is_ambiguous { "" } else { address };
    let request = SipRequest { method: method.trim_matches(['\'', ' ']), address, call_id, ..SipRequest::default() };
    Some((&rest[..end], request, AuthVerdict::Failure(failure_detail(reason))))
}

fn parse_chan_sip(message: &str) -> Option<ParsedNotice<'_>> {
    if let Some(rest) = message.strip_prefix("Registration from '") {
        let (from, rest) = rest.rsplit_once(FAILED_FOR)?;
        let (address, reason) = rest.split_once("' - ")?;
        let request = SipRequest { method: "REGISTER", address, ..SipRequest::default() };
        return Some((from, request, AuthVerdict::Failure(failure_detail(reason))));
    }
    // These lines have only the header, and so no address.
    let prefixes =
        ["Failed to authenticate device ", "Failed to authenticate user ", "Sending fake auth rejection for device "];
    let from = prefixes.iter().find_map(|prefix| message.strip_prefix(*prefix))?;
    let method = from.rsplit_once(", code = ").and_then(|(rest, _)| rest.rsplit(' ').next()).unwrap_or_default();
    Some((from, SipRequest { method, ..SipRequest::default() }, AuthVerdict::Failure(FAILED)))
}

/// Parses rejected calls, and failed logins to IAX2 and the manager interface.
fn parse_rejection(message: &str) -> Option<ParsedNotice<'_>> {
    if let Some((call, _)) = message.rsplit_once("' rejected because extension not found in context '") {
        let (caller, to) = call.split_once(") to extension '")?;
        let (user, source) = match caller.strip_prefix("Call from '") {
            Some(rest) => rest.rsplit_once("' (")?,
            None => caller.split_once(": Call (")?,
        };
        let transports = ["UDP:", "TCP:", "TLS:", "WS:", "WSS:", "UDP6:", "TCP6:", "TLS6:"];
        let address = transports.iter().find_map(|name| source.strip_prefix(*name)).unwrap_or(source);
        let user = if user == "anonymous" { "" } else { user };
        let request =
            SipRequest { code: "ExtensionNotFound", method: "INVITE", user, address, to, ..SipRequest::default() };
        return Some(("", request, AuthVerdict::Signalling));
    }
    let (service, rest) = message.strip_prefix("Host ").map_or(("AMI", message), |rest| ("IAX2", rest));
    let (address, rest) = rest.split_once(' ')?;
    let (phrase, rest) = rest.split_once(" '")?;
    let detail = match phrase {
        "failed to authenticate as" => FAILED,
        "failed to pass IP ACL as" | "denied access to register peer" => FORBIDDEN,
        "failed MD5 authentication for" | "did not provide proper plaintext password for" => WRONG_PASSWORD,
        "tried to authenticate with nonexistent user" => UNKNOWN_USER,
        _ => return None,
    };
    // The manager interface follows each failure with the general line.
    let verdict = if service == "AMI" && detail != FAILED {
        AuthVerdict::Duplicate(detail)
    } else {
        AuthVerdict::Failure(detail)
    };
    Some(("", SipRequest { service, address, user: rest.rsplit_once('\'')?.0, ..SipRequest::default() }, verdict))
}

fn match_notice_template(message: &str) -> Option<ParsedNotice<'_>> {
    NOTICES.into_iter().find_map(|(format, service, code, verdict)| {
        let (user, address) = template::extract(format, message.trim_matches('"'))?;
        let method = if (service, code) == ("", "UnknownPeer") { "INVITE" } else { "" };
        let address = address_unless_truncated(address, message);
        Some(("", SipRequest { service, code, user, address, method, ..SipRequest::default() }, verdict))
    })
}

fn failure_detail(reason: &str) -> &'static str {
    match reason {
        "Wrong password" => WRONG_PASSWORD,
        "Not a local domain" | "Peer is not supposed to register" => FORBIDDEN,
        _ if reason.starts_with("No matching ") => UNKNOWN_USER,
        _ if reason.contains("ACL") => FORBIDDEN,
        _ => FAILED,
    }
}

/// Returns the offset of the URI in a From header, after a display name in quotation marks.
fn uri_start(from: &str) -> usize {
    let Some(name) = from.strip_prefix('"') else { return 0 };
    let mut is_escaped = false;
    let end = name.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    let after = end.map_or(0, |end| end + 2);
    after + from[after..].find('<').unwrap_or(0)
}

/// Returns the user and the domain of a From header.
fn parse_from_header(from: &str) -> Option<(&str, &str)> {
    let (_, uri) = from[uri_start(from)..].split_once(':')?;
    let (user, host) = uri.split('>').next()?.split_once('@')?;
    let end = if host.starts_with('[') { host.find(']').map(|end| end + 1) } else { host.find([':', ';', ' ']) };
    Some((user, &host[..end.unwrap_or(host.len())]))
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}
