//! Times, addresses and encodings in the texts of exchanges.

use crate::normalise::draft::EventDraft;
use crate::source::time;
use serde_json::Value;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

/// The length of `2026-06-15 02:04:59`.
const LOCAL_TIME_BYTES: usize = 19;
/// A coloured line has its first escape within this many bytes.
const COLOUR_SCAN_BYTES: usize = 40;
/// Asterisk and rsyslog cut lines at 8 KiB, including their prefixes.
const TRUNCATION_BYTES: usize = 7_800;

/// A time that an exchange wrote.
#[derive(Clone, Copy)]
pub struct SenderTime {
    /// Milliseconds since 1970. A time without a zone is read as UTC.
    pub time_ms: u64,
    /// The reading of the exchange's own clock, as if it were UTC.
    pub local_ms: u64,
    pub has_zone: bool,
}

impl SenderTime {
    pub fn parse(text: &str, received_ms: u64) -> Option<Self> {
        let time_ms = time::parse_text(text, received_ms.into())?;
        if text.bytes().take(10).all(|byte| byte.is_ascii_digit()) {
            return Some(Self { time_ms, local_ms: time_ms, has_zone: true });
        }
        let (local_time, rest) = text.split_at_checked(LOCAL_TIME_BYTES).unwrap_or((text, ""));
        let has_zone = rest.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'.');
        Some(Self { time_ms, local_ms: time::parse_text(local_time, received_ms.into()).unwrap_or(time_ms), has_zone })
    }

    pub fn write(self, draft: &mut EventDraft) {
        if self.has_zone {
            draft.set_time(self.time_ms);
        } else {
            draft.set_local_time(self.time_ms);
        }
    }
}

/// Sets the time of an event, and returns whether it was readable. The text stays, so that a topology can add a zone.
pub fn set_time(draft: &mut EventDraft, text: &str) -> bool {
    let Some(time) = SenderTime::parse(text, draft.received_ms) else { return false };
    time.write(draft);
    draft.set("metadata.original_time", text);
    true
}

/// Parses an address with or without a port. Exchanges log no host names, so a name is a caller's text.
pub fn parse_address(text: &str) -> Option<IpAddr> {
    let ip = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
    ip.or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

pub fn set_address(draft: &mut EventDraft, text: &str) {
    draft.set_origin(parse_address(text).map(|address| address.to_string()).as_deref());
}

/// Returns an address from the end of a message, or an empty text if the message may have been truncated. It could then
/// end in the caller's text, with a forged address.
pub fn address_unless_truncated<'a>(address: &'a str, message: &str) -> &'a str {
    if message.len() < TRUNCATION_BYTES { address } else { "" }
}

/// Returns the first of the fields that has a text or a number. Of a list, the last value counts.
pub fn field_text(draft: &EventDraft, names: &[&str]) -> String {
    let to_text = |name: &&str| {
        let value = draft.fields.get(*name)?;
        match value.as_array().and_then(|values| values.last()).unwrap_or(value) {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    };
    names.iter().find_map(to_text).unwrap_or_default()
}

/// Decodes `%2B`. A `+` stays, as in SIP.
pub fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let (byte, rest) = match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => (byte, &part[2..]),
            None => (b'%', part),
        };
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Removes the colours of a console's line.
pub fn strip_colours(line: &str) -> Cow<'_, str> {
    if !line.bytes().take(COLOUR_SCAN_BYTES).any(|byte| byte == 0x1b) {
        return Cow::Borrowed(line);
    }
    let mut parts = line.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|character: char| character.is_ascii_digit() || character == ';');
        plain.push_str(rest.strip_prefix('m').unwrap_or(part));
    }
    Cow::Owned(plain)
}

pub fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
