//! Validation of events for detection before they are acknowledged, so that invalid ones become dead letters.
//!
//! Detection parses events later and on other nodes, when the sender can no longer be notified.

use crate::record::Record;
use crate::transform::DeadLetterReason;
use events::normalise::MissingParts;
use events::{Event, RawEvent, SourceKind};

/// Returns the event as passed to detection, and which parts could not be read. A tenant that the event names is
/// ignored: the source determines the owner.
///
/// # Errors
/// The reason why detection will never accept the event.
pub(crate) fn validate(record: &Record) -> Result<(RawEvent, MissingParts), DeadLetterReason> {
    validate_and_observe(record, |_| {})
}

/// Like [`validate`], and passes the normalised event to `observe`, or `None` if it is refused.
pub(crate) fn validate_and_observe(
    record: &Record,
    observe: impl FnOnce(Option<&Event>),
) -> Result<(RawEvent, MissingParts), DeadLetterReason> {
    let result = record.to_event();
    observe(result.as_ref().ok().map(|(_, event, _)| event));
    let (raw, _, missing_parts) = result?;
    Ok((raw, missing_parts))
}

/// Returns the name of the source that received a record. It is part of the stream's name: `NODE.SOURCE@…` or
/// `request:SOURCE@…`. Audit log entries and replayed dead letters have no source name.
pub(crate) fn source_name(record: &Record) -> Option<&str> {
    let position = record.position.as_ref().filter(|_| record.source != SourceKind::Audit)?;
    let (name, _) = position.stream.split_once('@')?;
    name.rsplit(['.', ':']).next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::EventOwner;
    use events::normalise::normalise_for;
    use serde_json::json;

    fn record(source: SourceKind, raw: &str) -> Record {
        let raw = raw.to_owned().into();
        Record::from(RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: raw })
    }

    fn rejection_code(source: SourceKind, raw: &str) -> Option<&'static str> {
        validate(&record(source, raw)).err().map(|reason| reason.label())
    }

    #[test]
    fn unreadable_event_is_rejected_with_reason() {
        for (source, raw, label) in [
            (SourceKind::Syslog, " ", "empty"),
            (SourceKind::Ndjson, "not json", "not_json"),
            (SourceKind::Ndjson, "[1]", "not_an_object"),
            (SourceKind::Otlp, r#"{"attributes":1}"#, "bad_field"),
        ] {
            assert_eq!(rejection_code(source, raw), Some(label), "{raw}");
        }
        assert_eq!(rejection_code(SourceKind::Syslog, "<13>Jun 15 04:06:19 h cron[2]: done"), None);
        assert_eq!(rejection_code(SourceKind::Ndjson, r#"{"time":"soon"}"#), None);
    }

    #[test]
    fn missing_syslog_host_defaults_to_sender_address() {
        let host_and_missing_time = |stream: &str, line: &str| {
            let position = Some(events::Position { stream: stream.into(), sequence: 7 });
            let bytes = line.to_owned().into();
            let raw = RawEvent { source: SourceKind::Syslog, received_ms: 1_781_489_104_000, position, bytes };
            let (raw, missing_parts) = validate(&Record::from(raw)).unwrap();
            let event = events::normalise::normalise(&raw).unwrap();
            assert_eq!(event.raw, line);
            (event.text("device.hostname").map(str::to_owned), missing_parts.time)
        };
        let host = |name: &str| Some(name.to_owned());
        assert_eq!(host_and_missing_time("eu-1.udp@5/192.0.2.7", "<14>up"), (host("192.0.2.7"), true));
        assert_eq!(
            host_and_missing_time("eu-1.udp@5/2001:db8::7#0a", "<38>Jun 15 02:04:59 sshd[1]: x"),
            (host("2001:db8::7"), false)
        );
        assert_eq!(
            host_and_missing_time("eu-1.udp@5/192.0.2.7", "<38>Jun 15 02:04:59 h sshd[1]: x"),
            (host("h"), false)
        );
        assert_eq!(host_and_missing_time("eu-1.file@5/1", "<14>up"), (None, true));
    }

    #[test]
    fn source_name_is_parsed_from_stream_name() {
        for stream in ["eu-1.pbx@5/192.0.2.7#parse.rest", "eu-1.pbx@5/2001:db8::7", "request:pbx@0a1b"] {
            let position = Some(events::Position { stream: stream.into(), sequence: 7 });
            assert_eq!(source_name(&Record { position, ..record(SourceKind::Syslog, "x") }), Some("pbx"), "{stream}");
        }
        assert_eq!(source_name(&record(SourceKind::Syslog, "x")), None);
    }

    // Invariant (tenants): No source can attribute events to another tenant.
    #[test]
    fn event_cannot_claim_another_tenant() {
        let claiming = json!({"metadata": {"tenant_uid": "72f988bf"}}).to_string();
        for (owner, tenant) in [
            (EventOwner::NoTenant, None),
            (EventOwner::Tenant("acme"), Some("acme")),
            (EventOwner::Tenant("72f988bf"), Some("72f988bf")),
        ] {
            let record = Record { tenant: tenant.map(Into::into), ..record(SourceKind::Ndjson, &claiming) };
            let event = normalise_for(&validate(&record).unwrap().0, owner).unwrap();
            assert_eq!(event.text("metadata.tenant_uid"), tenant);
            // It belongs to the product that wrote the event.
            let unmapped = (tenant != Some("72f988bf")).then_some("72f988bf");
            assert_eq!(event.text("unmapped.metadata.tenant_uid"), unmapped);
        }
    }

    #[test]
    fn oversized_transformed_event_is_rejected() {
        let text = "x".repeat(4 * events::event::RAW_SIZE_BYTES_MAX);
        let mut record = Record::from(RawEvent {
            source: SourceKind::Syslog,
            received_ms: 1,
            position: None,
            bytes: Default::default(),
        });
        record.set("message", text);
        assert_eq!(validate(&record).unwrap_err().label(), "too_large");
    }
}
