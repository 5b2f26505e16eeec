//! Recognises the audit log entries of probes, which rules must not see: probes attempt violations every hour, and
//! expect to be refused.
//!
//! Only the address marks them, and never the tenant or the account, so that an attack on the probes' accounts is
//! detected like any other. The entries stay in the audit log and the archive.

use detection::{RawEvent, SourceKind};

/// The start of the JSON member with an address of [`model::probe`]. No value can imitate it: JSON escapes quotes.
const ADDRESS_PREFIX: &str = r#","address":"100::"#;

pub(super) fn is_probe_event(event: &RawEvent) -> bool {
    // Most entries lack the member, and `contains` is the fastest search.
    let entry = || str::from_utf8(&event.bytes).ok().filter(|entry| entry.contains(ADDRESS_PREFIX));
    let is_probe = |entry: &str| {
        let address = entry.split_once(r#","address":""#).and_then(|(_, rest)| rest.split('"').next()?.parse().ok());
        address.is_some_and(model::probe::is_probe)
    };
    event.source == SourceKind::Audit && entry().is_some_and(is_probe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::probe::{ADDRESS, OTHER_ADDRESS};
    use serde_json::Value;

    fn event(source: SourceKind, user: &str, address: &str) -> RawEvent {
        let bytes = format!(r#"{{"v":1,"user":{},"address":"{address}"}}"#, Value::from(user));
        RawEvent { source, received_ms: 0, position: None, bytes: bytes.into() }
    }

    #[test]
    fn probe_audit_entries_are_identified_by_client_address() {
        for address in [ADDRESS, OTHER_ADDRESS] {
            assert!(is_probe_event(&event(SourceKind::Audit, "ann", &address.to_string())));
            assert!(!is_probe_event(&event(SourceKind::MatchRecord, "ann", &address.to_string())));
        }
        assert!(!is_probe_event(&event(SourceKind::Audit, "ann", "100::2")));
        assert!(!is_probe_event(&event(SourceKind::Audit, r#"a","address":"100::"#, "192.0.2.1")));
    }
}
