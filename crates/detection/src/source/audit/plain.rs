//! A quick reader for the usual audit event: members in the platform's order, no spaces and no escapes.
//!
//! Every node reads every entry of its region twice for its archive. All other JSON is left to `serde_json`.

use super::{AuditEvent, Text};

/// A value, and the JSON after it.
type Read<'a, T> = Option<(T, &'a str)>;

/// Returns the same event as `serde_json` would, or `None` if the JSON has another form.
pub(super) fn parse(json: &str) -> Option<AuditEvent<'_>> {
    // A loop without an early exit is vectorised.
    if json.bytes().fold(false, |is_odd, byte| is_odd | (byte < b' ') | (byte == b'\\')) {
        return None;
    }
    let rest = &mut json.strip_prefix(r#"{"v":1"#)?;
    let event = AuditEvent {
        time_ms: member(rest, "time_ms", number)?,
        region: member(rest, "region", text)?,
        node: member(rest, "node", text)?,
        group: member(rest, "group", number)?,
        action: member(rest, "action", text)?,
        outcome: member(rest, "outcome", text)?,
        reason: member(rest, "reason", text),
        tenant: member(rest, "tenant", text),
        user: member(rest, "user", text),
        session: member(rest, "session", text),
        address: member(rest, "address", text),
        resource: member(rest, "resource", text),
        fields: member(rest, "fields", texts).unwrap_or_default(),
        request_id: member(rest, "request_id", text),
        detail_digest: member(rest, "detail_digest", text),
        count: member(rest, "count", number),
        country: member(rest, "country", text),
        is_plain: true,
    };
    (*rest == "}").then_some(event)
}

/// Takes the next member if it has this name and type. Any other stays in `rest`.
fn member<'a, T>(rest: &mut &'a str, name: &str, value: impl Fn(&'a str) -> Read<'a, T>) -> Option<T> {
    let found;
    (found, *rest) = value(rest.strip_prefix(",\"")?.strip_prefix(name)?.strip_prefix("\":")?)?;
    Some(found)
}

fn number(json: &str) -> Read<'_, u64> {
    let (digits, rest) = json.split_at(json.bytes().take_while(u8::is_ascii_digit).count());
    let has_leading_zero = digits.len() > 1 && digits.starts_with('0');
    Some((digits.parse().ok().filter(|_| !has_leading_zero)?, rest))
}

fn text(json: &str) -> Read<'_, Text<'_>> {
    let json = json.strip_prefix('"')?;
    let (text, rest) = json.split_at(memchr::memchr(b'"', json.as_bytes())?);
    Some((Text(text.into()), &rest[1..]))
}

fn texts(json: &str) -> Read<'_, Vec<Text<'_>>> {
    let (first, mut rest) = text(json.strip_prefix('[')?)?;
    let mut all = vec![first];
    while let Some(next) = rest.strip_prefix(',') {
        let found;
        (found, rest) = text(next)?;
        all.push(found);
    }
    Some((all, rest.strip_prefix(']')?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FULL: &str = r#"{"v":1,"time_ms":17,"region":"eu","node":"eu-1","group":0,"action":"record.view","outcome":"failure","reason":"not found","tenant":"acme","user":"Jörg","session":"s","address":"::1","resource":"tenants/acme","fields":["a",""],"request_id":"r","detail_digest":"d","count":18446744073709551615,"country":"CH"}"#;

    /// Returns whether the JSON is read the quick way, after checking that `serde_json` agrees.
    fn is_read(json: &str) -> bool {
        let Some(quick) = parse(json) else { return false };
        let general = serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
        assert_eq!(format!("{quick:?}"), format!("{:?}", AuditEvent { is_plain: true, ..general }), "{json}");
        true
    }

    #[test]
    fn no_single_mistake_is_read_differently() {
        assert!(is_read(FULL));
        for (at, known) in FULL.char_indices() {
            let (before, after) = (&FULL[..at], &FULL[at + known.len_utf8()..]);
            assert!(!is_read(before));
            is_read(&format!("{before}{after}"));
            for other in (0..=127).map(char::from).chain(['ß']) {
                is_read(&format!("{before}{other}{after}"));
                is_read(&format!("{before}{other}{known}{after}"));
            }
        }
    }

    proptest! {
        #[test]
        fn members_may_be_missing_repeated_or_in_another_order(
            edits in prop::collection::vec(any::<(prop::sample::Index, prop::sample::Index, bool)>(), 1..4),
        ) {
            let mut members: Vec<&str> = FULL.trim_end_matches('}').split(',').collect();
            for (from, to, is_kept) in edits {
                let member = members[from.index(members.len())];
                if is_kept {
                    members.insert(to.index(members.len()), member);
                } else {
                    members.remove(from.index(members.len()));
                }
            }
            is_read(&(members.join(",") + "}"));
        }
    }
}
