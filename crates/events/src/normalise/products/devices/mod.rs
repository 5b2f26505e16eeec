//! The lines of routers and firewalls, and CEF.
//!
//! Each format is recognised by the start of its message, so that text inside another program's message cannot pass for
//! it.

mod cef;
mod cisco;
mod firewalls;
mod packet_filters;
mod text;

pub(super) use text::parse_pairs;

use crate::event::HOST_FIELD;
use crate::normalise::draft::EventDraft;
use crate::source::syslog::{self, SyslogLine};
use std::borrow::Cow;

/// Substrings, one of which occurs in each format. Only a message that contains one is searched for an inner header.
const FORMAT_MARKERS: [&str; 7] = [" %", "CEF:", "logid=", "1,20", "origin:\"", " src=", "_vpn_"];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    if parse_message(line, draft) || packet_filters::parse_message(line.base_program(), &line.message, draft) {
        return true;
    }
    // Shippers and relays leave the device's header in the message. Relays take a Cisco line's number for its program.
    let has_program = line.program.as_deref().is_some_and(|program| program.parse::<u64>().is_err());
    if has_program || !FORMAT_MARKERS.iter().any(|marker| line.message.contains(*marker)) {
        return false;
    }
    let Ok(inner) = syslog::parse(line.message.as_bytes(), draft.received_ms) else { return false };
    if !parse_message(&inner, draft) {
        return false;
    }
    if let Some(time_ms) = inner.time_ms.filter(|_| draft.missing.time || draft.is_local_time) {
        draft.set_local_time(time_ms);
    }
    draft.add_device_field(HOST_FIELD, inner.host.as_deref());
    draft.add_text("message", Some(&inner.message));
    true
}

fn parse_message(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    // If a message names no program, relays mistake its first word for one. Put that word back.
    let message: Cow<'_, str> = match line.program.as_deref() {
        Some("CEF") => format!("CEF:{}", line.message).into(),
        Some(word) if word.starts_with('%') => format!("{word}: {}", line.message).into(),
        Some(word) if word.contains(['=', ',']) => format!("{word} {}", line.message).into(),
        _ => line.message.as_str().into(),
    };
    cisco::parse_message(&message, draft)
        || cef::parse_message(&message, draft)
        || firewalls::parse_fortigate(&message, draft)
        || firewalls::parse_check_point(&message, line.program.as_deref(), draft)
        || firewalls::parse_palo_alto(&message, draft)
        || line.program.is_none() && cisco::parse_meraki(&message, draft)
}

#[cfg(test)]
mod tests;
