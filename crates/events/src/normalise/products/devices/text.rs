//! Parsing that the formats of devices share: addresses in sentences, `name=value` pairs, and connections.

use crate::event::{FIELDS_MAX, Fields};
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::{NetworkEndpoint, write_connection};
use crate::normalise::products::fields::add_aliases;
use crate::normalise::timestamp::find_time_ms;
use std::net::IpAddr;

/// The maximum length of a name in a pair, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// The names that describe the event as a whole, which a device's own fields may not take.
const RESERVED_FIELDS: [&str; 7] =
    ["time", "class_uid", "category_uid", "type_uid", "activity_id", "severity_id", "status_id"];

/// Returns the text between the first `start` and the next `end`, or the end of the text.
pub(super) fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.split_once(start)?.1.split(end).next()
}

/// Returns the address at the beginning of a text.
pub(super) fn leading_address(text: &str) -> Option<String> {
    let word = text.split(|character: char| !character.is_ascii_hexdigit() && !".:".contains(character)).next()?;
    let parse = |word: &str| word.parse::<IpAddr>().ok();
    parse(word).or_else(|| parse(word.trim_end_matches(['.', ':']))).map(|address| address.to_string())
}

/// Returns the user after `start` and the address after the last `separator`, which a user's name cannot forge.
pub(super) fn user_and_address(text: &str, start: &str, separator: &str) -> (Option<String>, Option<String>) {
    let (head, tail) = text.rsplit_once(separator).unwrap_or((text, ""));
    (head.split_once(start).map(|(_, user)| user.trim().to_owned()), leading_address(tail))
}

pub(super) fn is_name(word: &str) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=NAME_BYTES_MAX).contains(&word.len()) && word.bytes().all(is_name_byte)
}

/// Reads `name=value name="a value"`, with `separator` in place of `=`. The first value of a name counts.
pub fn parse_pairs(text: &str, separator: char) -> Fields {
    let mut fields = Fields::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(separator).filter(|_| fields.len() < FIELDS_MAX) {
        let name = before.rsplit([' ', ',', ';', '[']).next().unwrap_or_default();
        let (value, after) = match after.strip_prefix('"') {
            Some(inside) => unescape_quoted(inside),
            None => {
                let (value, after) = after.split_once([' ', ',']).unwrap_or((after, ""));
                (value.to_owned(), after)
            }
        };
        if is_name(name) {
            fields.entry(name.to_owned()).or_insert(value.into());
        }
        rest = after;
    }
    fields
}

/// Unescapes a value up to its closing quotation mark, and returns the text after that.
fn unescape_quoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => match characters.next() {
                Some(escaped @ ('"' | '\\' | ']')) => value.push(escaped),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            other => value.push(other),
        }
    }
    (value, characters.as_str())
}

/// Adds a device's own fields and their time. `has_zone` says that the time does not depend on the device's zone.
pub(super) fn add_device_fields(draft: &mut EventDraft, fields: Fields, has_zone: bool) {
    match find_time_ms(&fields, draft.received_ms) {
        Some(time_ms) if has_zone => draft.set_time(time_ms),
        Some(time_ms) => draft.set_local_time(time_ms),
        None => {}
    }
    for (name, value) in fields.into_iter().filter(|(name, _)| !RESERVED_FIELDS.contains(&name.as_str())) {
        draft.add_optional(&name, value);
    }
}

/// Writes a connection through a firewall, with the field names that generic firewall rules use.
pub(super) fn write_firewall_connection(
    draft: &mut EventDraft,
    source: NetworkEndpoint,
    destination: Option<NetworkEndpoint>,
    action: &str,
) {
    write_connection(draft, source, destination, action);
    draft.add_log_source(None, Some("firewall"), &[]);
    add_aliases(
        draft,
        &[("src_ip", "src_endpoint.ip"), ("dst_ip", "dst_endpoint.ip"), ("dst_port", "dst_endpoint.port")],
    );
    if let Some(status_id) = draft.fields.get("status_id").and_then(|status_id| status_id.as_u64()) {
        draft.add_optional("blocked", status_id == 2);
    }
}

/// Like [`write_firewall_connection`], from the fields for the source and its port, the destination and its port, and the action.
pub(super) fn write_firewall_connection_from_fields(draft: &mut EventDraft, fields: [&str; 5]) {
    let source = NetworkEndpoint::from_fields(draft, fields[0], fields[1]);
    let destination = NetworkEndpoint::from_fields(draft, fields[2], fields[3]);
    let action = draft.get_text(fields[4]).unwrap_or_default().to_owned();
    if let Some(source) = source {
        write_firewall_connection(draft, source, destination, &action);
    }
}
