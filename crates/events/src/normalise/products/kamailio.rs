//! Kamailio's lines: those of `deploy/kamailio/holdfast.cfg`, of the modules acc and pike, and common ones of xlog.
//!
//! Only the first kind escapes what a caller wrote. In the others, a value that a caller could have added is left out.

use super::telephony::text::{
    address_unless_truncated, field_text, is_digits, parse_address, percent_decode, set_time,
};
use super::telephony::{
    AuthVerdict, CallOutcome, CallRecord, FAILED, FORBIDDEN, SipRequest, UNKNOWN_USER, WRONG_PASSWORD,
};
use crate::normalise::draft::EventDraft;
use crate::source::syslog::SyslogLine;

/// A field of the JSON log engine.
pub(super) const MARKERS: &[&str] = &["logprefix"];
const PRODUCT: &str = "kamailio";
const LEVELS: [&str; 8] = ["NOTICE", "INFO", "WARNING", "ERROR", "ALERT", "CRITICAL", "BUG", "DEBUG"];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let full_text = line.message.trim_start();
    // Old versions write no prefix, and xlog can be told to write none.
    let may_lack_prefix = line.base_program() == PRODUCT || full_text.starts_with("ACC: ");
    let Some(message) = strip_log_prefix(full_text).or(may_lack_prefix.then_some(full_text)) else { return false };
    // The usual prefix has the Call-ID, in which a caller can end the prefix and imitate a message.
    if message.contains("} ") {
        return false;
    }
    parse_message(message, full_text, draft)
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    let message = field_text(draft, &["message"]);
    parse_message(message.trim_end(), &message, draft)
}

fn parse_message(message: &str, full_text: &str, draft: &mut EventDraft) -> bool {
    let parsed = if let Some(rest) = message.strip_prefix("holdfast: ") {
        parse_holdfast_line(rest, draft)
    } else if let Some(rest) = message.strip_prefix("ACC: ") {
        parse_transaction(rest, draft)
    } else if message.starts_with("start_time=") {
        parse_dialog(message, draft)
    } else {
        parse_script_line(message).map(|(request, verdict)| {
            SipRequest { address: address_unless_truncated(request.address, full_text), ..request }
                .write(PRODUCT, verdict, draft);
        })
    };
    parsed.is_some()
}

/// Returns the message of `3(812) NOTICE: {PREFIX} acc [acc.c:287]: acc_log_request(): MESSAGE` or
/// `NOTICE: <script>: MESSAGE`. Only standard error has the process.
fn strip_log_prefix(line: &str) -> Option<&str> {
    let rest = line.trim_start_matches(|character: char| character.is_ascii_digit() || "() ".contains(character));
    let rest = LEVELS.iter().find_map(|level| rest.strip_prefix(*level))?.strip_prefix(": ")?;
    let rest = if rest.starts_with('{') { rest.split_once("} ")?.1 } else { rest };
    if let Some(message) = rest.strip_prefix("<script>: ") {
        return Some(message.trim_end());
    }
    let rest =
        ["acc [", "pike [", "secfilter ["].iter().find_map(|module| rest.strip_prefix(*module))?.split_once("]: ")?.1;
    let function = rest.split_once("(): ").filter(|(function, _)| !function.contains(' '));
    Some(function.map_or(rest, |(_, message)| message).trim_end())
}

/// The pairs `KEY=VALUE` of a line, with their separator.
#[derive(Clone, Copy)]
struct LinePairs<'a>(&'a str, char);

impl<'a> LinePairs<'a> {
    /// Returns the value of a key. If it occurs twice, a caller has added one, and neither counts.
    fn get(self, key: &str) -> &'a str {
        let mut values = self.0.split(self.1).filter_map(|pair| pair.trim().strip_prefix(key)?.strip_prefix('='));
        match (values.next(), values.next()) {
            (Some(value), None) if value != "<null>" => value,
            _ => "",
        }
    }

    /// Returns the value of the first of the keys that has one.
    fn get_first(self, keys: &[&str]) -> &'a str {
        keys.iter().map(|key| self.get(key)).find(|value| !value.is_empty()).unwrap_or_default()
    }
}

/// Reads a line of `holdfast.cfg`.
fn parse_holdfast_line(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (kind, pairs) = message.split_once(' ')?;
    let pairs = LinePairs(pairs, ' ');
    let [user, domain, method, call_id, agent, from, to, account, sent_to, peer, forwarded_by] =
        ["user", "domain", "method", "call_id", "agent", "from", "to", "account", "sent", "peer", "by"]
            .map(|key| percent_decode(pairs.get(key)));
    let user = user.as_str();
    let address = pairs.get("ip");
    match kind {
        "auth" => {
            let domain = &*domain;
            let method = &*method;
            let call_id = &*call_id;
            let agent = &*agent;
            let request = SipRequest { user, domain, address, method, call_id, agent, ..SipRequest::default() };
            request.write(PRODUCT, auth_verdict(pairs.get("code"))?, draft);
        }
        "call" => {
            let [start, answer, end] = ["start", "answer", "end"].map(|key| pairs.get(key).parse::<f64>().ok());
            let stated_direction = pairs.get("direction");
            let call = CallRecord {
                id: &call_id,
                from: &from,
                // Callers may encode a `+` in the URI themselves.
                to: &percent_decode(&to),
                sent_to: &percent_decode(&sent_to),
                callee_endpoint: &peer,
                forwarded_by: &forwarded_by,
                domain: &domain,
                direction: if stated_direction.is_empty() && user.is_empty() { "inbound" } else { stated_direction },
                user,
                address,
                account: &account,
                start: pairs.get("start"),
                end: pairs.get("end"),
                outcome: call_outcome(pairs.get("code")),
                duration_s: Some(end? - start?),
                billed_s: Some(end? - answer.or(end)?),
                ..CallRecord::default()
            };
            call.write(PRODUCT, draft);
        }
        _ => return None,
    }
    Some(())
}

/// Interprets the result of `auth_check()` and its relatives.
fn auth_verdict(code: &str) -> Option<AuthVerdict> {
    Some(match code.parse::<i32>().ok()? {
        1.. => AuthVerdict::Success,
        -2 => AuthVerdict::Failure(WRONG_PASSWORD),
        -3 => AuthVerdict::Failure(UNKNOWN_USER),
        // The credentials belong to a different user than the request names.
        -8 => AuthVerdict::Failure(FORBIDDEN),
        // No password was compared: credentials are missing, the nonce is stale or used, or the database is down.
        _ => AuthVerdict::Routine,
    })
}

fn call_outcome(code: &str) -> CallOutcome {
    match code.parse::<u16>() {
        Ok(200..=299) => CallOutcome::Answered,
        Ok(487) => CallOutcome::Cancelled,
        Ok(486 | 600) => CallOutcome::Busy,
        Ok(408 | 480) => CallOutcome::Unanswered,
        _ => CallOutcome::Failed,
    }
}

/// Returns the values of `log_extra` or `cdr_extra`, by the names of Kamailio's own configuration and other usual ones.
fn call_from_extras(pairs: LinePairs<'_>) -> CallRecord<'_> {
    CallRecord {
        id: pairs.get_first(&["call_id", "callid"]),
        from: uri_user(pairs.get_first(&["src_user", "caller", "from_user", "src", "from"])),
        to: uri_user(pairs.get_first(&["dst_ouser", "dst_user", "callee", "to_user", "dst", "to"])),
        sent_to: uri_user(pairs.get("dst_user")),
        callee_endpoint: pairs.get("dst_domain"),
        domain: pairs.get("domain"),
        direction: pairs.get("direction"),
        user: pairs.get("auth_user"),
        address: pairs.get_first(&["src_ip", "source_ip"]),
        account: pairs.get("account"),
        cost: pairs.get("cost").parse().ok(),
        ..CallRecord::default()
    }
}

/// Returns the user of a URI, or else the whole text.
fn uri_user(text: &str) -> &str {
    let text = ["sip:", "sips:", "tel:"].iter().find_map(|scheme| text.strip_prefix(*scheme)).unwrap_or(text);
    text.split('@').next().unwrap_or_default()
}

/// Reads `transaction answered: timestamp=…;method=…;…;call_id=…;code=200;reason=OK;EXTRAS`.
fn parse_transaction(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (kind, text) = message.split_once(": ").filter(|(_, text)| text.starts_with("timestamp="))?;
    let time = text.split(';').next()?.strip_prefix("timestamp=")?;
    let method = text.split_once(";method=")?.1.split(';').next()?;
    let (head, after) = text.rsplit_once(";reason=")?;
    let (head, code) = head.rsplit_once(";code=")?;
    let id = head.split_once(";call_id=")?.1;
    // With a second `reason`, the extras may be the caller's.
    let call = if text.matches(";reason=").count() > 1 {
        CallRecord::default()
    } else {
        call_from_extras(LinePairs(after, ';'))
    };
    let is_challenge = matches!(code, "401" | "407");
    if method == "INVITE" && !is_challenge && kind != "request acknowledged" {
        let outcome = call_outcome(code);
        let billed = (outcome != CallOutcome::Answered).then_some(0.0);
        CallRecord { id, start: time, end: time, outcome, billed_s: billed, ..call }.write(PRODUCT, draft);
        return Some(());
    }
    let CallRecord { from: user, address, to, .. } = call;
    let request = SipRequest { code: kind, user, address, method, call_id: id, to, ..SipRequest::default() };
    request.write(PRODUCT, if is_challenge { AuthVerdict::Routine } else { AuthVerdict::Signalling }, draft);
    set_time(draft, time);
    Some(())
}

/// Reads `start_time=1781489000.577; end_time=…; duration=99.003; EXTRAS`. A call that failed has the duration `0`.
fn parse_dialog(message: &str, draft: &mut EventDraft) -> Option<()> {
    let mut parts = message.splitn(4, ';').map(str::trim);
    let [start, end, duration] = ["start_time=", "end_time=", "duration="].map(|key| parts.next()?.strip_prefix(key));
    let pairs = LinePairs(parts.next().unwrap_or_default(), ';');
    let outcome =
        if duration? == "0" { call_outcome(pairs.get_first(&["code", "sip_code"])) } else { CallOutcome::Answered };
    let billed = Some(duration?.parse().ok()?);
    CallRecord { start: start?, end: end?, outcome, billed_s: billed, ..call_from_extras(pairs) }.write(PRODUCT, draft);
    Some(())
}

/// Reads the lines of pike, of Kamailio's own configuration, and of recipes for fail2ban. In all of them the address
/// comes after the caller's text.
fn parse_script_line(message: &str) -> Option<(SipRequest<'_>, AuthVerdict)> {
    if let Some(rest) = message.strip_prefix("PIKE - BLOCKing ip ") {
        return signalling("flood", rest.split(',').next()?);
    }
    if message.trim_start_matches("ALERT: ").starts_with("pike block") {
        return signalling("flood", strip_port(message.rsplit_once("(IP:")?.1.strip_suffix(')')?));
    }
    if let Some(address) = message.strip_prefix("Blocking traffic from ") {
        return signalling("blocked", address);
    }
    if let Some(source) = message.strip_prefix("Malformed SIP ") {
        return signalling("malformed", strip_port(source.split_once(" from ")?.1));
    }
    if message.starts_with("Possible SQL injection found in ") {
        return signalling("malformed", "");
    }
    // `Auth error for $fU@$fd from $si cause $rc`
    let prefixes = ["Auth error for ", "Authentication failed for ", "Auth failed for ", "Failed authentication for "];
    let (user, rest) = prefixes.iter().find_map(|prefix| message.strip_prefix(*prefix))?.rsplit_once(" from ")?;
    let (source, verdict) = match rest.split_once(" cause ") {
        Some((source, code)) => (source, auth_verdict(code)?),
        None => (rest, AuthVerdict::Failure(FAILED)),
    };
    let address = if parse_address(source).is_some() { source } else { strip_port(source) };
    Some((SipRequest { user: user.trim_start_matches("sip:"), address, ..SipRequest::default() }, verdict))
}

fn signalling<'a>(code: &'a str, address: &'a str) -> Option<(SipRequest<'a>, AuthVerdict)> {
    Some((SipRequest { code, address, ..SipRequest::default() }, AuthVerdict::Signalling))
}

/// Returns the address of `$si:$sp`, which has no brackets for IPv6.
fn strip_port(source: &str) -> &str {
    source.rsplit_once(':').filter(|(_, port)| is_digits(port)).map_or(source, |(address, _)| address)
}
