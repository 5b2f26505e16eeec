//! Times, addresses and encodings in the texts of exchanges.

use crate::normalise::draft::Draft;
use crate::source::time;
use serde_json::Value;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

/// The length of `2026-06-15 02:04:59`.
const CLOCK_BYTES: usize = 19;
/// A coloured line has its first escape within this many bytes.
const COLOUR_WITHIN_BYTES: usize = 40;
/// Asterisk and rsyslog cut lines at 8 KiB, including their prefixes.
const CUT_BYTES: usize = 7_800;

/// A time that an exchange wrote.
#[derive(Clone, Copy)]
pub struct SenderTime {
    /// Milliseconds since 1970. A time without a zone is read as UTC.
    pub ms: u64,
    /// The reading of the exchange's own clock, as if it were UTC.
    pub clock_ms: u64,
    pub has_zone: bool,
}

impl SenderTime {
    pub fn read(text: &str, received_ms: u64) -> Option<Self> {
        let ms = time::of_text(text, received_ms.into())?;
        if text.bytes().take(10).all(|byte| byte.is_ascii_digit()) {
            return Some(Self { ms, clock_ms: ms, has_zone: true });
        }
        let (clock, rest) = text.split_at_checked(CLOCK_BYTES).unwrap_or((text, ""));
        let has_zone = rest.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'.');
        Some(Self { ms, clock_ms: time::of_text(clock, received_ms.into()).unwrap_or(ms), has_zone })
    }

    pub fn write(self, draft: &mut Draft) {
        if self.has_zone {
            draft.time(self.ms);
        } else {
            draft.local_time(self.ms);
        }
    }
}

/// Sets the time of an event, and returns whether it was readable. The text stays, so that a topology can add a zone.
pub fn set_time(draft: &mut Draft, text: &str) -> bool {
    let Some(time) = SenderTime::read(text, draft.received_ms) else { return false };
    time.write(draft);
    draft.set("metadata.original_time", text);
    true
}

/// Parses an address with or without a port. Exchanges log no host names, so a name is a caller's text.
pub fn address(text: &str) -> Option<IpAddr> {
    let bare = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
    bare.or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

pub fn set_address(draft: &mut Draft, text: &str) {
    draft.origin(address(text).map(|address| address.to_string()).as_deref());
}

/// Returns an address from the end of a message, or an empty text if the message may have been truncated. It could then
/// end in the caller's text, with a forged address.
pub fn unless_cut<'a>(address: &'a str, message: &str) -> &'a str {
    if message.len() < CUT_BYTES { address } else { "" }
}

/// Returns the first of the fields that has a text or a number. Of a list, the last value counts.
pub fn field(draft: &Draft, names: &[&str]) -> String {
    let read = |name: &&str| {
        let value = draft.fields.get(*name)?;
        match value.as_array().and_then(|values| values.last()).unwrap_or(value) {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    };
    names.iter().find_map(read).unwrap_or_default()
}

/// Decodes `%2B`. A `+` stays, as in SIP.
pub fn percent_decoded(text: &str) -> String {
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
pub fn without_colours(line: &str) -> Cow<'_, str> {
    if !line.bytes().take(COLOUR_WITHIN_BYTES).any(|byte| byte == 0x1b) {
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
