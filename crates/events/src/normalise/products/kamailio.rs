//! Kamailio's lines: those of `deploy/kamailio/holdfast.cfg`, of the modules acc and pike, and common ones of xlog.
//!
//! Only the first kind escapes what a caller wrote. In the others, a value that a caller could have added is left out.

use super::telephony::text::{address, field, is_digits, percent_decoded, set_time, unless_cut};
use super::telephony::{Call, FAILED, FORBIDDEN, Outcome, Request, UNKNOWN_USER, Verdict, WRONG_PASSWORD};
use crate::normalise::draft::Draft;
use crate::source::syslog::Syslog;

/// A field of the JSON log engine.
pub(super) const MARKERS: &[&str] = &["logprefix"];
const PRODUCT: &str = "kamailio";
const LEVELS: [&str; 8] = ["NOTICE", "INFO", "WARNING", "ERROR", "ALERT", "CRITICAL", "BUG", "DEBUG"];

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> bool {
    let bare = line.message.trim_start();
    // Old versions write no prefix, and xlog can be told to write none.
    let is_bare = line.base_program() == PRODUCT || bare.starts_with("ACC: ");
    let Some(message) = without_prefix(bare).or(is_bare.then_some(bare)) else { return false };
    // The usual prefix has the Call-ID, in which a caller can end the prefix and imitate a message.
    if message.contains("} ") {
        return false;
    }
    read_message(message, bare, draft)
}

pub(super) fn read_object(draft: &mut Draft) -> bool {
    let message = field(draft, &["message"]);
    read_message(message.trim_end(), &message, draft)
}

fn read_message(message: &str, bare: &str, draft: &mut Draft) -> bool {
    let found = if let Some(rest) = message.strip_prefix("holdfast: ") {
        own(rest, draft)
    } else if let Some(rest) = message.strip_prefix("ACC: ") {
        transaction(rest, draft)
    } else if message.starts_with("start_time=") {
        dialog(message, draft)
    } else {
        script(message).map(|(request, verdict)| {
            Request { address: unless_cut(request.address, bare), ..request }.write(PRODUCT, verdict, draft);
        })
    };
    found.is_some()
}

/// Returns the message of `3(812) NOTICE: {PREFIX} acc [acc.c:287]: acc_log_request(): MESSAGE` or
/// `NOTICE: <script>: MESSAGE`. Only standard error has the process.
fn without_prefix(line: &str) -> Option<&str> {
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
struct Pairs<'a>(&'a str, char);

impl<'a> Pairs<'a> {
    /// Returns the value of a key. If it occurs twice, a caller has added one, and neither counts.
    fn get(self, key: &str) -> &'a str {
        let mut values = self.0.split(self.1).filter_map(|pair| pair.trim().strip_prefix(key)?.strip_prefix('='));
        match (values.next(), values.next()) {
            (Some(value), None) if value != "<null>" => value,
            _ => "",
        }
    }

    /// Returns the value of the first of the keys that has one.
    fn any(self, keys: &[&str]) -> &'a str {
        keys.iter().map(|key| self.get(key)).find(|value| !value.is_empty()).unwrap_or_default()
    }
}

/// Reads a line of `holdfast.cfg`.
fn own(message: &str, draft: &mut Draft) -> Option<()> {
    let (kind, pairs) = message.split_once(' ')?;
    let pairs = Pairs(pairs, ' ');
    let [user, domain, method, call_id, agent, from, to, account, sent, peer, by] =
        ["user", "domain", "method", "call_id", "agent", "from", "to", "account", "sent", "peer", "by"]
            .map(|key| percent_decoded(pairs.get(key)));
    let user = user.as_str();
    let address = pairs.get("ip");
    match kind {
        "auth" => {
            let domain = &*domain;
            let method = &*method;
            let call_id = &*call_id;
            let agent = &*agent;
            let request = Request { user, domain, address, method, call_id, agent, ..Request::default() };
            request.write(PRODUCT, verdict(pairs.get("code"))?, draft);
        }
        "call" => {
            let [start, answer, end] = ["start", "answer", "end"].map(|key| pairs.get(key).parse::<f64>().ok());
            let stated = pairs.get("direction");
            let call = Call {
                id: &call_id,
                from: &from,
                // Callers may encode a `+` in the URI themselves.
                to: &percent_decoded(&to),
                sent: &percent_decoded(&sent),
                callee_endpoint: &peer,
                by: &by,
                domain: &domain,
                direction: if stated.is_empty() && user.is_empty() { "inbound" } else { stated },
                user,
                address,
                account: &account,
                start: pairs.get("start"),
                end: pairs.get("end"),
                outcome: outcome(pairs.get("code")),
                duration: Some(end? - start?),
                billed: Some(end? - answer.or(end)?),
                ..Call::default()
            };
            call.write(PRODUCT, draft);
        }
        _ => return None,
    }
    Some(())
}

/// Interprets the result of `auth_check()` and its relatives.
fn verdict(code: &str) -> Option<Verdict> {
    Some(match code.parse::<i32>().ok()? {
        1.. => Verdict::Success,
        -2 => Verdict::Failure(WRONG_PASSWORD),
        -3 => Verdict::Failure(UNKNOWN_USER),
        // The credentials are those of another user than the request names.
        -8 => Verdict::Failure(FORBIDDEN),
        // No password was compared: credentials are missing, the nonce is stale or used, or the database is down.
        _ => Verdict::Routine,
    })
}

fn outcome(code: &str) -> Outcome {
    match code.parse::<u16>() {
        Ok(200..=299) => Outcome::Answered,
        Ok(487) => Outcome::Cancelled,
        Ok(486 | 600) => Outcome::Busy,
        Ok(408 | 480) => Outcome::Unanswered,
        _ => Outcome::Failed,
    }
}

/// Returns the values of `log_extra` or `cdr_extra`, by the names of Kamailio's own configuration and other usual ones.
fn extras(pairs: Pairs<'_>) -> Call<'_> {
    Call {
        id: pairs.any(&["call_id", "callid"]),
        from: user_of(pairs.any(&["src_user", "caller", "from_user", "src", "from"])),
        to: user_of(pairs.any(&["dst_ouser", "dst_user", "callee", "to_user", "dst", "to"])),
        sent: user_of(pairs.get("dst_user")),
        callee_endpoint: pairs.get("dst_domain"),
        domain: pairs.get("domain"),
        direction: pairs.get("direction"),
        user: pairs.get("auth_user"),
        address: pairs.any(&["src_ip", "source_ip"]),
        account: pairs.get("account"),
        cost: pairs.get("cost").parse().ok(),
        ..Call::default()
    }
}

/// Returns the user of a URI, or else the whole text.
fn user_of(text: &str) -> &str {
    let text = ["sip:", "sips:", "tel:"].iter().find_map(|scheme| text.strip_prefix(*scheme)).unwrap_or(text);
    text.split('@').next().unwrap_or_default()
}

/// Reads `transaction answered: timestamp=…;method=…;…;call_id=…;code=200;reason=OK;EXTRAS`.
fn transaction(message: &str, draft: &mut Draft) -> Option<()> {
    let (kind, text) = message.split_once(": ").filter(|(_, text)| text.starts_with("timestamp="))?;
    let time = text.split(';').next()?.strip_prefix("timestamp=")?;
    let method = text.split_once(";method=")?.1.split(';').next()?;
    let (head, after) = text.rsplit_once(";reason=")?;
    let (head, code) = head.rsplit_once(";code=")?;
    let id = head.split_once(";call_id=")?.1;
    // With a second `reason`, the extras may be the caller's.
    let call = if text.matches(";reason=").count() > 1 { Call::default() } else { extras(Pairs(after, ';')) };
    let is_challenge = matches!(code, "401" | "407");
    if method == "INVITE" && !is_challenge && kind != "request acknowledged" {
        let outcome = outcome(code);
        let billed = (outcome != Outcome::Answered).then_some(0.0);
        Call { id, start: time, end: time, outcome, billed, ..call }.write(PRODUCT, draft);
        return Some(());
    }
    let Call { from: user, address, to, .. } = call;
    let request = Request { code: kind, user, address, method, call_id: id, to, ..Request::default() };
    request.write(PRODUCT, if is_challenge { Verdict::Routine } else { Verdict::Signalling }, draft);
    set_time(draft, time);
    Some(())
}

/// Reads `start_time=1781489000.577; end_time=…; duration=99.003; EXTRAS`. A call that failed has the duration `0`.
fn dialog(message: &str, draft: &mut Draft) -> Option<()> {
    let mut parts = message.splitn(4, ';').map(str::trim);
    let [start, end, duration] = ["start_time=", "end_time=", "duration="].map(|key| parts.next()?.strip_prefix(key));
    let pairs = Pairs(parts.next().unwrap_or_default(), ';');
    let outcome = if duration? == "0" { outcome(pairs.any(&["code", "sip_code"])) } else { Outcome::Answered };
    let billed = Some(duration?.parse().ok()?);
    Call { start: start?, end: end?, outcome, billed, ..extras(pairs) }.write(PRODUCT, draft);
    Some(())
}

/// Reads the lines of pike, of Kamailio's own configuration, and of recipes for fail2ban. In all of them the address
/// comes after the caller's text.
fn script(message: &str) -> Option<(Request<'_>, Verdict)> {
    if let Some(rest) = message.strip_prefix("PIKE - BLOCKing ip ") {
        return signalling("flood", rest.split(',').next()?);
    }
    if message.trim_start_matches("ALERT: ").starts_with("pike block") {
        return signalling("flood", without_port(message.rsplit_once("(IP:")?.1.strip_suffix(')')?));
    }
    if let Some(address) = message.strip_prefix("Blocking traffic from ") {
        return signalling("blocked", address);
    }
    if let Some(source) = message.strip_prefix("Malformed SIP ") {
        return signalling("malformed", without_port(source.split_once(" from ")?.1));
    }
    if message.starts_with("Possible SQL injection found in ") {
        return signalling("malformed", "");
    }
    // `Auth error for $fU@$fd from $si cause $rc`
    let prefixes = ["Auth error for ", "Authentication failed for ", "Auth failed for ", "Failed authentication for "];
    let (user, rest) = prefixes.iter().find_map(|prefix| message.strip_prefix(*prefix))?.rsplit_once(" from ")?;
    let (source, verdict) = match rest.split_once(" cause ") {
        Some((source, code)) => (source, verdict(code)?),
        None => (rest, Verdict::Failure(FAILED)),
    };
    let address = if address(source).is_some() { source } else { without_port(source) };
    Some((Request { user: user.trim_start_matches("sip:"), address, ..Request::default() }, verdict))
}

fn signalling<'a>(code: &'a str, address: &'a str) -> Option<(Request<'a>, Verdict)> {
    Some((Request { code, address, ..Request::default() }, Verdict::Signalling))
}

/// Returns the address of `$si:$sp`, which has no brackets for IPv6.
fn without_port(source: &str) -> &str {
    source.rsplit_once(':').filter(|(_, port)| is_digits(port)).map_or(source, |(address, _)| address)
}
