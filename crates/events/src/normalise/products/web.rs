//! Access logs of web servers: the common and combined formats, and the JSON of nginx and Caddy.
//!
//! The client's address always comes from the connection, never from a header.

mod error_log;
mod request;

use crate::normalise::draft::EventDraft;
use crate::normalise::ocsf::OCSF_VERSION;
use crate::source::syslog::SyslogLine;
use crate::source::time;
use request::WebRequest;
use serde_json::Value;
use std::borrow::Cow;

/// The JSON of nginx has the names that its configuration chooses, usually those of its variables.
pub(super) const MARKERS: &[&str] =
    &["remote_addr", "request_uri", "body_bytes_sent", "http_user_agent", "request.proto", "request.remote_ip"];
/// Caddy's `client_ip` differs from `remote_ip` only behind a proxy that it is told to trust.
const ADDRESS_FIELDS: [&str; 6] =
    ["request.client_ip", "request.remote_ip", "request.remote_addr", "remote_addr", "remote_ip", "client_ip"];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    parse_access_log(&line.message, draft).or_else(|| error_log::parse_line(line, draft)).is_some()
}

/// Reads `[HOST ]ADDRESS - USER [TIME] "REQUEST" STATUS SIZE[ "REFERRER" "AGENT"]`, and ignores further fields.
fn parse_access_log(text: &str, draft: &mut EventDraft) -> Option<()> {
    let (first, rest) = text.split_once(' ')?;
    let (host, address, rest) = match rest.split_once(' ')? {
        ("-", rest) => (None, first, rest),
        // A word with a colon at its end is a program, and belongs to the carrier.
        (address, rest) if !first.ends_with(':') => (Some(first), address, rest.strip_prefix("- ")?),
        _ => return None,
    };
    // Servers escape the quotation marks in a user's name, so the name cannot imitate this separator.
    let (head, rest) = rest.split_once("] \"")?;
    let (user, time_text) = head.rsplit_once(" [")?;
    let time_ms = time::parse_text(time_text, draft.received_ms.into())?;
    let (line, rest) = split_at_quote(rest);
    let mut words = rest.trim_start().splitn(3, ' ');
    let status = words.next()?.parse().ok()?;
    let size_bytes = words.next().and_then(|size| size.parse().ok());
    let (referrer, rest) = words.next().and_then(|rest| rest.strip_prefix('"')).map_or(("", ""), split_at_quote);
    let (agent, _) = rest.strip_prefix(" \"").map_or(("", ""), split_at_quote);
    // Apache writes an empty name as two quotation marks.
    let user = if user == "\"\"" { "" } else { user };
    let [line, user, referrer, agent] = [line, user, referrer, agent].map(unescape);
    // Container runtimes may put a time before the line.
    let host = host.filter(|host| time::parse_prefix(host, draft.received_ms.into()).is_none()).unwrap_or_default();
    let (method, target) = request::method_and_target(&line);
    draft.set_time(time_ms);
    WebRequest { address, host, user: &user, method, target, status, size_bytes, referrer: &referrer, agent: &agent }
        .write(draft);
    Some(())
}

/// Splits a text at its first quotation mark that is not escaped.
fn split_at_quote(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or((text, ""), |end| (&text[..end], &text[end + 1..]))
}

/// Undoes nginx's `\x22` and Apache's `\"`. Escapes of bytes that are not printable ASCII stay.
fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        let hex_byte = after.strip_prefix('x').and_then(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok());
        let (byte, size) = match (hex_byte.filter(u8::is_ascii_graphic), after.bytes().next()) {
            (Some(byte), _) => (byte, 3),
            (None, Some(byte @ (b'"' | b'\\'))) => (byte, 1),
            _ => (b'\\', 0),
        };
        plain.push_str(before);
        plain.push(byte.into());
        rest = &after[size..];
    }
    (plain + rest).into()
}

pub(super) fn parse_object(draft: &mut EventDraft) -> bool {
    // Caddy has a list for each header.
    let first_value = |name: &&str| draft.fields.get(*name).map(|value| value.get(0).unwrap_or(value));
    let text = |names: &[&str]| {
        let first_text =
            names.iter().filter_map(first_value).filter_map(Value::as_str).find(|text| !matches!(*text, "" | "-"));
        first_text.unwrap_or_default().to_owned()
    };
    let number = |names: &[&str]| {
        names.iter().filter_map(first_value).find_map(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok()))
    };
    let address = text(&ADDRESS_FIELDS);
    let line = text(&["request"]);
    let method = text(&["request.method", "request_method", "method"]);
    let target = text(&["request.uri", "request_uri"]);
    let path = text(&["uri", "path"]);
    let query = text(&["args", "query_string"]);
    let Some(status) = number(&["status", "response_status", "response"]) else { return false };
    if address.is_empty() || !draft.fields.contains_key("request") && target.is_empty() && path.is_empty() {
        return false;
    }
    let path_and_query = if query.is_empty() { path } else { format!("{path}?{query}") };
    let (line_method, line_target) = request::method_and_target(&line);
    let size_bytes = number(&["size", "body_bytes_sent", "bytes_sent", "bytes"]);
    let host = text(&["request.host", "host", "http_host", "server_name", "vhost"]);
    let user = text(&["user_id", "remote_user"]);
    let referrer = text(&["request.headers.Referer", "http_referer", "http_referrer", "referrer", "referer"]);
    let agent = text(&["request.headers.User-Agent", "http_user_agent", "user_agent", "agent"]);
    let request = WebRequest {
        address: &address,
        host: &host,
        user: &user,
        method: if method.is_empty() { line_method } else { method.as_str() },
        target: [target.as_str(), line_target]
            .into_iter()
            .find(|text| !text.is_empty())
            .unwrap_or(path_and_query.as_str()),
        status,
        size_bytes,
        referrer: &referrer,
        agent: &agent,
    };
    request.write(draft);
    draft.add_text("metadata.version", Some(OCSF_VERSION));
    draft.add_text("metadata.product.name", Some("webserver"));
    true
}

#[cfg(test)]
mod tests;
