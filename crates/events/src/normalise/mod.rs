//! Normalisation of raw events to OCSF 1.x, with all fields flattened to dotted names.
//!
//! Start at [`normalise`]: the module of the event's format fills an `EventDraft`, which becomes the [`Event`].
//! `syslog` and `shipper` extract a message from its carrier, and `products` has the parsers of messages. Normalisation
//! is pure and total: every raw event becomes an event, or a dead letter with its reason.

pub mod audit;
mod badge;
pub mod containers;
mod draft;
mod flat;
pub mod json;
pub mod log_source;
mod match_record;
mod names;
pub mod ocsf;
mod otlp;
pub mod products;
pub mod shipper;
mod syslog;
mod timestamp;
pub mod windows;

pub use draft::MissingParts;
pub use flat::flatten;
pub use json::has_timestamp;
pub use log_source::is_own_product;
pub use match_record::SERVICE as MATCH_RECORDS;
pub use ocsf::{OCSF_VERSION, OWN_PRODUCT, UNKNOWN, class, class_category};
pub use timestamp::find_time_ms;

use crate::event::{
    Event, EventOwner, RAW_SIZE_BYTES_MAX, RawEvent, RejectReason, RejectedEvent, SourceKind, TENANT_FIELD,
};

/// Normalises a raw event.
///
/// # Errors
/// Returns a dead letter if the bytes hold no event.
pub fn normalise(raw: &RawEvent) -> Result<Event, RejectedEvent> {
    normalise_with_report(raw).map(|(event, _)| event)
}

/// Like [`normalise`], but also returns which parts of the event could not be read.
pub fn normalise_with_report(raw: &RawEvent) -> Result<(Event, MissingParts), RejectedEvent> {
    // A parsed event contains both its fields and the original, each with JSON escapes.
    let limit_bytes = if raw.source == SourceKind::Parsed { 4 * RAW_SIZE_BYTES_MAX } else { RAW_SIZE_BYTES_MAX };
    if raw.bytes.len() > limit_bytes {
        return Err(RejectedEvent::new(raw, RejectReason::TooLarge { limit_bytes: limit_bytes as u64 }));
    }
    normalise_by_source(raw).map_err(|reason| RejectedEvent::new(raw, reason))
}

fn normalise_by_source(raw: &RawEvent) -> Result<(Event, MissingParts), RejectReason> {
    let draft = match raw.source {
        SourceKind::Audit => audit::to_draft(&raw.bytes),
        SourceKind::Syslog => syslog::to_draft(&raw.bytes, raw.received_ms),
        SourceKind::SyslogFrom => syslog::to_draft_with_sender(raw),
        SourceKind::Ndjson => shipper::to_draft(&raw.bytes, raw.received_ms),
        SourceKind::Parsed => shipper::parsed_to_draft(&raw.bytes, raw.received_ms),
        SourceKind::Otlp => otlp::to_draft(&raw.bytes, raw.received_ms),
        SourceKind::Badge => badge::to_draft(&raw.bytes),
        SourceKind::MatchRecord => return Ok((match_record::to_event(raw)?, MissingParts::default())),
    }?;
    let missing = draft.missing;
    Ok((draft.finish(raw)?, missing))
}

/// The field for a tenant that the event itself names. It is a tenant of the product that wrote the event.
pub const NAMED_TENANT_FIELD: &str = "unmapped.metadata.tenant_uid";

/// Like [`normalise`], but sets the tenant according to `owner`.
pub fn normalise_for(raw: &RawEvent, owner: EventOwner<'_>) -> Result<Event, RejectedEvent> {
    normalise(raw).map(|event| with_owner(event, owner))
}

/// Sets the tenant according to `owner`. Another tenant that the event names is moved to [`NAMED_TENANT_FIELD`].
pub fn with_owner(mut event: Event, owner: EventOwner<'_>) -> Event {
    let tenant = match owner {
        EventOwner::FromEvent => return event,
        EventOwner::NoTenant => None,
        EventOwner::Tenant(tenant) => Some(tenant),
    };
    if let Some(named_tenant) = event.fields.remove(TENANT_FIELD).filter(|named_tenant| named_tenant.as_str() != tenant)
    {
        event.fields.entry(NAMED_TENANT_FIELD.to_owned()).or_insert(named_tenant);
    }
    event.fields.extend(tenant.map(|tenant| (TENANT_FIELD.to_owned(), tenant.into())));
    event
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        // Invariant (input): No event panics the pipeline.
        #[test]
        fn normalising_arbitrary_bytes_never_panics(bytes: Vec<u8>, kind in 0..8_usize) {
            use SourceKind::{Audit, Badge, Ndjson, Otlp, Parsed, Syslog, SyslogFrom, MatchRecord};
            let source = [Audit, Syslog, Ndjson, Otlp, Badge, Parsed, MatchRecord, SyslogFrom][kind];
            let _ = normalise(&RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: bytes.into() });
        }
        #[test]
        fn normalising_arbitrary_sshd_su_and_sudo_messages_never_fails(program in "(sshd|su|sudo|sshd\\(pam_unix\\))", message in "\\PC*") {
            let line = format!("Jun 14 15:16:01 combo {program}[1]: {message}");
            let source = SourceKind::Syslog;
            let raw = RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: line.into() };
            prop_assert!(normalise(&raw).is_ok());
        }
    }
}
