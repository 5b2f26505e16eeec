//! Derives the direction of a call, its other party and the responsible user from the fields of one call record.

use super::number::{calling_code, is_extension, is_public, is_same_number, to_international};
use crate::event::Fields;
use serde_json::Value;

/// Words in the names of contexts for calls from outside, and for calls of the exchange's own phones.
const INBOUND_WORDS: [&str; 6] = ["inbound", "incoming", "public", "did", "guest", "guests"];
const INSIDE_WORDS: [&str; 9] =
    ["internal", "outbound", "outgoing", "out", "phones", "users", "agents", "extensions", "distance"];
/// Words in the names of devices and contexts that face the public network.
const TRUNK_WORDS: [&str; 9] =
    ["trunk", "pstn", "provider", "carrier", "itsp", "gateway", "external", "outside", "anonymous"];
/// Names in place of a caller's number.
const WITHHELD_WORDS: [&str; 6] = ["anonymous", "unknown", "restricted", "unavailable", "private", "withheld"];

/// The beginning of the name of a channel that connects the exchange with itself.
pub const LOCAL_CHANNEL_PREFIX: &str = "Local/";

/// Returns a field's text, or an empty one.
pub fn text_or_empty<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Returns whether the exchange made the calling channel itself, on behalf of another.
pub fn is_relayed(fields: &Fields) -> bool {
    text_or_empty(fields, "call.channel").starts_with(LOCAL_CHANNEL_PREFIX)
        || fields.contains_key("call.parent_channel")
}

/// Returns the number that the exchange dialled. If a trunk has required it without its prefix, returns the form that
/// the caller dialled instead.
pub fn outgoing_number(fields: &Fields) -> &str {
    let to = text_or_empty(fields, "call.to");
    let sent_to = text_or_empty(fields, "call.sent");
    let has_prefix = ["+", "00", "011"].iter().any(|prefix| sent_to.starts_with(prefix));
    if sent_to.is_empty() || to.ends_with(sent_to) && !has_prefix { to } else { sent_to }
}

/// Sets direction, user and other party. If `trunks` is empty, trunks are recognised by words in their names.
pub fn set_parties(fields: &mut Fields, trunks: &[String]) {
    let record = CallFields { fields, trunks };
    let direction = record.direction();
    let to = record.get("call.to");
    let party = match direction {
        "outbound" => Some(("call.destination", outgoing_number(fields))),
        "inbound" => Some(("call.caller", record.get("call.from"))),
        _ => None,
    };
    let mut derived = vec![("call.direction", direction.to_owned())];
    let mut add_number = |[name, code]: [&'static str; 2], raw_number: &str| {
        let number = to_international(raw_number);
        derived.push((code, number.as_deref().and_then(calling_code).unwrap_or_default().into()));
        derived.push((name, number.unwrap_or_else(|| raw_number.into())));
    };
    if let Some((field, raw_number)) = party {
        add_number([field, "call.country"], raw_number);
    }
    // A topology that corrects the direction to outbound takes the destination from these.
    if direction != "outbound" && is_public(to) {
        add_number(["call.dialled.number", "call.dialled.country"], to);
    }
    if direction != "inbound" {
        derived.push(("user.name", record.user(direction == "outbound").into()));
    }
    for name in
        ["call.destination", "call.caller", "call.country", "call.dialled.number", "call.dialled.country", "user.name"]
    {
        fields.remove(name);
    }
    fields.extend(
        derived.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.into(), value.into())),
    );
}

struct CallFields<'a> {
    fields: &'a Fields,
    trunks: &'a [String],
}

impl<'a> CallFields<'a> {
    fn get(&self, name: &str) -> &'a str {
        text_or_empty(self.fields, name)
    }

    fn is_trunk(&self, field: &str) -> bool {
        let name = self.get(field);
        name == "anonymous"
            || self.trunks.iter().any(|trunk| trunk.eq_ignore_ascii_case(name))
            || self.trunks.is_empty() && has_word(name, &TRUNK_WORDS)
    }

    fn direction(&self) -> &'static str {
        match self.get("call.stated_direction") {
            // A call that leaves the exchange costs money wherever it came from. A forwarded call often still states
            // its original direction.
            _ if self.goes_outside() => "outbound",
            "outbound" => "outbound",
            "inbound" => "inbound",
            "internal" | "local" => "internal",
            _ if !self.is_from_inside() => "inbound",
            _ if self.is_trunk("call.peer") || is_public(outgoing_number(self.fields)) => "outbound",
            _ => "internal",
        }
    }

    fn goes_outside(&self) -> bool {
        let to = self.get("call.to");
        let sent_to = self.get("call.sent");
        // An incoming call may be passed to a customer's own exchange, under the number that was called.
        let is_passed_on = is_same_number(to, sent_to) && is_public(self.get("call.from")) && !is_relayed(self.fields);
        // A trunk that was forgotten in the list must not hide calls abroad.
        let is_outside = is_public(sent_to) && (self.trunks.is_empty() || to_international(sent_to).is_some());
        self.is_trunk("call.peer") && is_public(outgoing_number(self.fields)) || is_outside && !is_passed_on
    }

    /// Weighs the evidence, the most reliable first. The calling number is last, because the caller writes it.
    fn is_from_inside(&self) -> bool {
        let [context, endpoint, from] = ["call.context", "call.endpoint", "call.from"].map(|name| self.get(name));
        let is_inside_context = self.fields.contains_key("call.is_inside") || has_word(context, &INSIDE_WORDS);
        let is_from_trunk = self.is_trunk("call.endpoint") || self.is_trunk("src_endpoint.ip");
        if !self.get("call.user").is_empty() {
            return true;
        }
        if !self.trunks.is_empty() && (is_from_trunk || !endpoint.is_empty()) {
            return !is_from_trunk;
        }
        if has_word(context, &INBOUND_WORDS) || has_word(context, &["from"]) && has_word(context, &TRUNK_WORDS) {
            return false;
        }
        if is_from_trunk {
            return is_inside_context && is_extension(from);
        }
        let is_name = from.starts_with(char::is_alphabetic) && !has_word(from, &WITHHELD_WORDS);
        let is_phone = is_extension(endpoint) || is_hardware_address(endpoint);
        is_phone || is_extension(from) || (is_inside_context || is_name) && is_public(self.get("call.to"))
    }

    /// Returns the extension or number that forwarded the call, or else the caller if that is known.
    fn user(&self, is_outbound: bool) -> &'a str {
        let [forwarded_by, to, sent_to, from] =
            ["call.forwarded_by", "call.to", "call.sent", "call.from"].map(|name| self.get(name));
        // A stranger may give an extension as the calling number.
        let is_stranger = self.get("call.stated_direction") == "inbound" && self.get("call.user").is_empty();
        let is_inside = !is_stranger && (self.is_from_inside() || sent_to.is_empty() && !self.goes_outside());
        let is_forwarded =
            is_public(sent_to) && !is_same_number(to, sent_to) && (is_extension(to) || !is_inside && is_public(to));
        let endpoint = if self.is_trunk("call.endpoint") { "" } else { self.get("call.endpoint") };
        let candidates = [
            (forwarded_by, is_outbound),
            (to, is_outbound && is_forwarded),
            (self.get("call.user"), true),
            (endpoint, is_inside),
            (from, is_inside && (is_extension(from) || !is_relayed(self.fields))),
        ];
        candidates.into_iter().find(|(name, applies)| *applies && !name.is_empty()).map_or("", |(name, _)| name)
    }
}

/// Returns whether a device is named like `f8a0c1d2e3b4`, `SEPF8A0C1D2E3B4` or `f8a0c1d2e3b4-1`, as phones often are.
/// Twelve digits alone may be a trunk's number.
fn is_hardware_address(name: &str) -> bool {
    let name = name.trim_start_matches("SEP").split(['-', '_']).next().unwrap_or_default();
    name.len() == 12 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) && name.parse::<u64>().is_err()
}

/// Returns whether a name such as `from-trunk2` has one of the words.
fn has_word(name: &str, words: &[&str]) -> bool {
    let mut parts = name.split(|character: char| !character.is_ascii_alphabetic());
    parts.any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word)))
}
