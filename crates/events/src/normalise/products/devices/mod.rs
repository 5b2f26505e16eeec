//! The lines of routers and firewalls, and CEF.
//!
//! Each format is recognised by the start of its message, so that text inside another program's message cannot pass for
//! it.

mod cef;
mod cisco;
mod filters;
mod firewalls;
mod text;

pub(super) use text::pairs;

use crate::event::HOST_FIELD;
use crate::normalise::draft::Draft;
use crate::source::syslog::{self, Syslog};
use std::borrow::Cow;

/// Substrings, one of which occurs in each format. Only a message that contains one is searched for an inner header.
const SIGNS: [&str; 7] = [" %", "CEF:", "logid=", "1,20", "origin:\"", " src=", "_vpn_"];

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> bool {
    if read_message(line, draft) || filters::read(line.base_program(), &line.message, draft) {
        return true;
    }
    // Shippers and relays leave the device's header in the message. Relays take a Cisco line's number for its program.
    let has_program = line.program.as_deref().is_some_and(|program| program.parse::<u64>().is_err());
    if has_program || !SIGNS.iter().any(|sign| line.message.contains(*sign)) {
        return false;
    }
    let Ok(inner) = syslog::parse(line.message.as_bytes(), draft.received_ms) else { return false };
    if !read_message(&inner, draft) {
        return false;
    }
    if let Some(time_ms) = inner.time_ms.filter(|_| draft.unread.time || draft.is_local_time) {
        draft.local_time(time_ms);
    }
    draft.device(HOST_FIELD, inner.host.as_deref());
    draft.text("message", Some(&inner.message));
    true
}

fn read_message(line: &Syslog, draft: &mut Draft) -> bool {
    // If a message names no program, relays mistake its first word for one. Put that word back.
    let message: Cow<'_, str> = match line.program.as_deref() {
        Some("CEF") => format!("CEF:{}", line.message).into(),
        Some(word) if word.starts_with('%') => format!("{word}: {}", line.message).into(),
        Some(word) if word.contains(['=', ',']) => format!("{word} {}", line.message).into(),
        _ => line.message.as_str().into(),
    };
    cisco::read(&message, draft)
        || cef::read(&message, draft)
        || firewalls::fortigate(&message, draft)
        || firewalls::check_point(&message, line.program.as_deref(), draft)
        || firewalls::palo_alto(&message, draft)
        || line.program.is_none() && cisco::meraki(&message, draft)
}

#[cfg(test)]
mod tests;
