//! Deduplication of events: an event that is delivered again is stored once.
//!
//! A client that does not know whether its events were stored sends them again. Sources that can be read again are
//! deduplicated by position. Other events are deduplicated by identity; a limited number of identities is kept for a
//! limited time, and so is the position of a silent stream. The time is taken from the log entry, so that all replicas
//! expire the same rows.
//!
//! Invariant: the position or identity of an event is stored in the same batch as the event.

pub use crate::state::recent::{IDENTITIES_MAX, IDENTITY_TTL_MS, RecentEvents};

use crate::command::{DedupKey, EventIdentity, IdempotencyToken, IngestCommand, Outcome, TransactionRefusal};
use crate::compat::since;
use crate::data::{DataMachine, Executor, WorkingState};
use crate::defects;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::decode_row;
use model::codec::{decode, encode};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The idle time after which a stream's position may be purged. A source redelivers only what it had in flight.
pub const POSITION_TTL_MS: u64 = 30 * model::duration::DAY_MS;
/// The number of positions that each new stream examines, so that old ones are purged faster than new ones arrive.
const PURGE_SCAN_ROWS: usize = 8;

impl Executor<'_> {
    /// Stores events received from other systems, except those that were delivered before.
    pub(super) fn ingest(&mut self, command: IngestCommand) -> io::Result<Outcome> {
        let IngestCommand { events, dedup: dedup_key, draft } = command;
        let first = self.next_event();
        match dedup_key {
            DedupKey::Off => events.into_iter().for_each(|event| self.append_event(event)),
            DedupKey::Positions(stream, sequences) => self.dedup_by_position(&stream, sequences, events)?,
            DedupKey::Identities(identities) => self.dedup_by_identity(identities, events)?,
            DedupKey::Request(request) => {
                if !self.dedup_by_request(&request, events)? {
                    self.audit(&AuditDraft {
                        refused: Some(TransactionRefusal::IdempotencyReuse.reason().into()),
                        ..draft
                    });
                    return Ok(Outcome::Refused(TransactionRefusal::IdempotencyReuse));
                }
            }
        }
        self.audit(&draft);
        let count = u32::try_from(self.next_event() - first).unwrap_or(u32::MAX);
        Ok(Outcome::Applied { count, refused: None })
    }

    fn has_seen(&mut self, identity: &EventIdentity) -> io::Result<bool> {
        Ok(!self.machine.has_defect(defects::DEDUP_SKIPPED)
            && recent_events(self.state, self.machine)?.contains(identity))
    }

    /// Stores the events of a stream that are after its last stored one. Streams are delivered in order.
    fn dedup_by_position(&mut self, stream: &str, sequences: Vec<u64>, events: Vec<Vec<u8>>) -> io::Result<()> {
        let stored_row = self.view.get(keys::AUXILIARY, &keys::next_sequence(stream))?;
        let mut next: Option<u64> = stored_row.as_deref().map(decode_position).transpose()?.map(|(next, _)| next);
        for (event, sequence) in events.into_iter().zip(sequences) {
            if next.is_none_or(|next| sequence >= next) {
                next = Some(sequence.saturating_add(1));
                self.append_event(event);
            }
        }
        let Some(next) = next else { return Ok(()) };
        let has_time = self.feature_version >= since::PURGED_POSITIONS;
        let row = if has_time { encode(&(next, self.wall_ms)) } else { encode(&next) };
        self.view.put(keys::AUXILIARY, keys::next_sequence(stream), row);
        if has_time && stored_row.is_none() { self.purge_positions() } else { Ok(()) }
    }

    /// Examines the next positions in turn, and deletes the old ones. Those without a time get the current one.
    fn purge_positions(&mut self) -> io::Result<()> {
        let (first, end) = keys::NEXT_SEQUENCE_BOUNDS;
        let last = self.view.get(keys::AUXILIARY, keys::SEQUENCE_PURGE_CURSOR)?;
        let after = last.as_deref().map(decode_row::<Vec<u8>>).transpose()?.unwrap_or_else(|| first.to_vec());
        let rows = self.view.scan(keys::AUXILIARY, Bound::Excluded(&after), Bound::Excluded(end), PURGE_SCAN_ROWS)?;
        let last = rows.get(PURGE_SCAN_ROWS - 1).map_or(first, |(key, _)| key);
        self.view.put(keys::AUXILIARY, keys::SEQUENCE_PURGE_CURSOR, encode(&last));
        for (key, row) in rows {
            match decode_position(&row)? {
                (next, None) => self.view.put(keys::AUXILIARY, key, encode(&(next, self.wall_ms))),
                (_, Some(delivered_ms)) if delivered_ms.saturating_add(POSITION_TTL_MS) < self.wall_ms => {
                    self.view.delete(keys::AUXILIARY, key);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn dedup_by_identity(&mut self, identities: Vec<Option<EventIdentity>>, events: Vec<Vec<u8>>) -> io::Result<()> {
        let first_event = self.next_event();
        let mut new_identities = BTreeSet::new();
        for (event, identity) in events.into_iter().zip(identities) {
            let is_new = match identity {
                Some(identity) => !self.has_seen(&identity)? && new_identities.insert(identity),
                None => true,
            };
            if is_new {
                self.append_event(event);
            }
        }
        if !new_identities.is_empty() {
            let identities = new_identities.into_iter().collect();
            recent_events(self.state, self.machine)?.insert(self.view, first_event, self.wall_ms, identities);
        }
        Ok(())
    }

    /// Stores the events of a request with an idempotency key, once. Returns false if another request used the key.
    fn dedup_by_request(&mut self, request: &IdempotencyToken, events: Vec<Vec<u8>>) -> io::Result<bool> {
        let key = EventIdentity::from_parts("holdfast idempotency key of events 1", &[request.key.as_bytes()]);
        let key_and_body =
            EventIdentity::from_parts("holdfast request of events 1", &[request.key.as_bytes(), &request.digest]);
        if self.has_seen(&key)? {
            return self.has_seen(&key_and_body);
        }
        let first_event = self.next_event();
        events.into_iter().for_each(|event| self.append_event(event));
        // A row of identities is keyed by its first event's number, so a request without events gets none.
        if self.next_event() > first_event {
            recent_events(self.state, self.machine)?.insert(
                self.view,
                first_event,
                self.wall_ms,
                vec![key, key_and_body],
            );
        }
        Ok(true)
    }
}

/// Decodes the next sequence number of a stream, and the time of its last delivery if the row has one.
fn decode_position(row: &[u8]) -> io::Result<(u64, Option<u64>)> {
    decode(row).map(|(next, delivered_ms)| (next, Some(delivered_ms))).or_else(|_| Ok((decode_row(row)?, None)))
}

/// Returns the identities of recent events. They are read when the first events arrive.
fn recent_events<'a>(state: &'a mut WorkingState, machine: &DataMachine) -> io::Result<&'a mut RecentEvents> {
    match &mut state.recent_events {
        Some(recent) => Ok(recent),
        unloaded => Ok(unloaded.insert(RecentEvents::load(&*machine.state_store)?)),
    }
}
