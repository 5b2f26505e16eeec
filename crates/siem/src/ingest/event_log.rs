//! The region's event log: the events of other systems, which detection reads.

use api::ApiResult;
use api::problem::Problem;
use detection::{EventOwner, RawEvent, SourceKind};
use machine::command::{
    Command, DedupKey, EventIdentity, IdempotencyToken, IngestCommand, Outcome, TransactionRefusal,
};
use machine::draft::AuditDraft;
use model::codec::{CodecError, decode, encode};
use replica::Node;
use replica::problems::{internal_problem, submit_problem};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// A command takes no further event once it has this many bytes.
const CHUNK_BYTES_MAX: usize = 512 * 1024;
/// The approximate overhead of an event, in bytes.
const EVENT_OVERHEAD_BYTES: usize = 32;
/// The name of the platform's own tenant. For detection, its events belong to no tenant.
pub(crate) const PLATFORM: &str = "platform";

/// An event in the region's event log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoggedEvent {
    pub raw: RawEvent,
    /// The tenant that owns the event, determined by the authenticated sender and not by the event's content.
    pub tenant: Option<String>,
}

impl LoggedEvent {
    /// Decodes a row of the event log.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        // Earlier versions did not store the tenant.
        decode(bytes).or_else(|_| decode(bytes).map(|raw| Self { raw, tenant: None }))
    }

    /// Returns the owner of the event for detection.
    pub fn owner(&self) -> EventOwner<'_> {
        match self.tenant.as_deref() {
            _ if matches!(self.raw.source, SourceKind::Audit | SourceKind::MatchRecord) => EventOwner::FromEvent,
            None | Some(PLATFORM) => EventOwner::NoTenant,
            Some(tenant) => EventOwner::Tenant(tenant),
        }
    }
}

/// The way in which events that are delivered twice are recognised.
pub(crate) enum DedupMode<'a> {
    /// By position in this stream. Events are delivered in order.
    Position(&'a str),
    /// By an identity for each event. Events without one are not deduplicated.
    Identities(Vec<Option<EventIdentity>>),
    /// By the idempotency key of the request.
    Request(IdempotencyToken),
}

/// Writes events to the region's event log, except those that were stored before. Returns the number of new ones.
pub(crate) async fn append(
    node: &Node,
    events: Vec<LoggedEvent>,
    dedup: DedupMode<'_>,
    draft: &AuditDraft,
) -> ApiResult<u64> {
    let count = events.len() as u64;
    let mut new_count = 0;
    let owners = events.iter().filter_map(|event| match event.owner() {
        EventOwner::Tenant(tenant) => Some(tenant),
        _ => None,
    });
    BTreeSet::from_iter(owners).into_iter().for_each(|tenant| node.record_event_use(tenant));
    for (number, (chunk, indexes)) in split_into_chunks(events).into_iter().enumerate() {
        let key = match &dedup {
            DedupMode::Position(stream) => DedupKey::Positions((*stream).to_owned(), chunk.sequences),
            DedupMode::Identities(identities) => DedupKey::Identities(identities[indexes].to_vec()),
            DedupMode::Request(IdempotencyToken { key, digest }) => {
                DedupKey::Request(IdempotencyToken { key: format!("{key}/{number}"), digest: *digest })
            }
        };
        let command = Command::Ingest(IngestCommand { events: chunk.encoded, dedup: key, draft: draft.clone() });
        match node.propose(node.home_group_id(), &command).await.map_err(submit_problem)? {
            Outcome::Applied { count: applied, .. } => new_count += u64::from(applied),
            Outcome::Refused(TransactionRefusal::IdempotencyReuse) => return Err(Problem::IdempotencyReuse),
            other => return Err(internal_problem("storing events had an unexpected result", &format!("{other:?}"))),
        }
    }
    node.metrics.duplicate_events.inc_by(count.saturating_sub(new_count));
    Ok(new_count)
}

/// The encoded events of one command.
#[derive(Default)]
struct EventChunk {
    encoded: Vec<Vec<u8>>,
    /// The sequence numbers of events with a position.
    sequences: Vec<u64>,
    size_bytes: usize,
}

/// Splits events into commands, each with the range of its events. The split depends only on the events, so that a
/// repeated request is split in the same way.
fn split_into_chunks(events: Vec<LoggedEvent>) -> Vec<(EventChunk, Range<usize>)> {
    let mut chunks: Vec<(EventChunk, Range<usize>)> = Vec::new();
    for (index, LoggedEvent { raw, tenant }) in events.into_iter().enumerate() {
        if chunks.last().is_none_or(|(chunk, _)| chunk.size_bytes >= CHUNK_BYTES_MAX) {
            chunks.push((EventChunk::default(), index..index));
        }
        let Some((chunk, indexes)) = chunks.last_mut() else { continue };
        indexes.end = index + 1;
        chunk.size_bytes += raw.bytes.len() + EVENT_OVERHEAD_BYTES;
        chunk.sequences.extend(raw.position.as_ref().map(|position| position.sequence));
        // The position in the source is not stored, because the event gets a new one in the region's event log.
        chunk.encoded.push(encode(&LoggedEvent { raw: RawEvent { position: None, ..raw }, tenant }));
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    #[test]
    fn repeated_ingest_request_is_split_into_same_chunks() {
        let event = |received_ms| LoggedEvent {
            raw: RawEvent {
                source: SourceKind::Ndjson,
                received_ms,
                position: None,
                bytes: Bytes::from(vec![b'x'; 100_000]),
            },
            tenant: None,
        };
        let ranges = |received_ms| -> Vec<Range<usize>> {
            split_into_chunks(vec![event(received_ms); 13]).into_iter().map(|(_, indexes)| indexes).collect()
        };
        assert_eq!(ranges(1), [0..6, 6..12, 12..13]);
        assert_eq!(ranges(1), ranges(u64::MAX));
    }

    #[test]
    fn logged_events_in_old_format_without_tenant_are_decoded() {
        let raw =
            RawEvent { source: SourceKind::Ndjson, received_ms: 7, position: None, bytes: Bytes::from_static(b"{}") };
        assert_eq!(LoggedEvent::decode(&encode(&raw)), Ok(LoggedEvent { raw: raw.clone(), tenant: None }));
        let event = LoggedEvent { raw, tenant: Some("acme".into()) };
        assert_eq!(LoggedEvent::decode(&encode(&event)), Ok(event));
    }

    #[test]
    fn event_belongs_to_tenant_of_authenticated_sender() {
        let raw = |source| RawEvent { source, received_ms: 7, position: None, bytes: Bytes::from_static(b"{}") };
        let event = |source, tenant: Option<&str>| LoggedEvent { raw: raw(source), tenant: tenant.map(str::to_owned) };
        assert_eq!(event(SourceKind::Ndjson, Some("acme")).owner(), EventOwner::Tenant("acme"));
        assert_eq!(event(SourceKind::Syslog, Some("platform")).owner(), EventOwner::NoTenant);
        assert_eq!(event(SourceKind::Syslog, None).owner(), EventOwner::NoTenant);
        assert_eq!(
            event(SourceKind::Audit, None).owner(),
            EventOwner::FromEvent,
            "an audit entry names its own tenant"
        );
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_as_logged_event_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..128)) {
            let _ = LoggedEvent::decode(&bytes);
        }
    }
}
