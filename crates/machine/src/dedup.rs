//! Deduplication of events: an event that is delivered again is stored once.
//!
//! A client that does not know whether its events were stored sends them again. Sources that can be read again are
//! deduplicated by position. Other events are deduplicated by identity; a limited number of identities is kept for a
//! limited time, and so is the position of a silent stream. The time is taken from the log entry, so that all replicas
//! expire the same rows.
//!
//! Invariant: the position or identity of an event is stored in the same batch as the event.

pub use crate::state::recent::{REMEMBERED_MAX, REMEMBERED_MS, Recent};

use crate::command::{DedupKey, Idempotency, Identity, Ingest, Outcome, Refusal};
use crate::compat::since;
use crate::data::{DataMachine, State, Step};
use crate::defects;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::stored;
use model::codec::{decode, encode};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The idle time after which a stream's position may be purged. A source redelivers only what it had in flight.
pub const POSITION_KEPT_MS: u64 = 30 * model::duration::DAY_MS;
/// The number of positions that each new stream examines, so that old ones are purged faster than new ones arrive.
const EXAMINED: usize = 8;

impl Step<'_> {
    /// Stores events received from other systems, except those that were delivered before.
    pub(super) fn ingest(&mut self, ingest: Ingest) -> io::Result<Outcome> {
        let Ingest { events, dedup: dedup_key, draft } = ingest;
        let first = self.next_event();
        match dedup_key {
            DedupKey::Off => events.into_iter().for_each(|event| self.append_event(event)),
            DedupKey::Positions(stream, sequences) => self.by_position(&stream, sequences, events)?,
            DedupKey::Identities(identities) => self.by_identity(identities, events)?,
            DedupKey::Request(request) => {
                if !self.by_request(&request, events)? {
                    self.audit(&AuditDraft { refused: Some(Refusal::IdempotencyReuse.reason().into()), ..draft });
                    return Ok(Outcome::Refused(Refusal::IdempotencyReuse));
                }
            }
        }
        self.audit(&draft);
        let applied = u32::try_from(self.next_event() - first).unwrap_or(u32::MAX);
        Ok(Outcome::Taken { applied, refused: None })
    }

    fn has_seen(&mut self, identity: &Identity) -> io::Result<bool> {
        Ok(!self.machine.has(defects::DELIVERY_FORGOTTEN) && recent(self.state, self.machine)?.contains(identity))
    }

    /// Stores the events of a stream that are after its last stored one. Streams are delivered in order.
    fn by_position(&mut self, stream: &str, sequences: Vec<u64>, events: Vec<Vec<u8>>) -> io::Result<()> {
        let known = self.view.get(keys::DUTY, &keys::next_sequence(stream))?;
        let mut next: Option<u64> = known.as_deref().map(position).transpose()?.map(|(next, _)| next);
        for (event, sequence) in events.into_iter().zip(sequences) {
            if next.is_none_or(|next| sequence >= next) {
                next = Some(sequence.saturating_add(1));
                self.append_event(event);
            }
        }
        let Some(next) = next else { return Ok(()) };
        let has_time = self.edition >= since::PURGED_POSITIONS;
        let row = if has_time { encode(&(next, self.wall_ms)) } else { encode(&next) };
        self.view.put(keys::DUTY, keys::next_sequence(stream), row);
        if has_time && known.is_none() { self.purge_positions() } else { Ok(()) }
    }

    /// Examines the next positions in turn, and deletes the old ones. Those without a time get the current one.
    fn purge_positions(&mut self) -> io::Result<()> {
        let (first, end) = keys::NEXT_SEQUENCES;
        let last = self.view.get(keys::DUTY, keys::EXAMINED_SEQUENCE)?;
        let after = last.as_deref().map(stored::<Vec<u8>>).transpose()?.unwrap_or_else(|| first.to_vec());
        let rows = self.view.scan(keys::DUTY, Bound::Excluded(&after), Bound::Excluded(end), EXAMINED)?;
        let last = rows.get(EXAMINED - 1).map_or(first, |(key, _)| key);
        self.view.put(keys::DUTY, keys::EXAMINED_SEQUENCE, encode(&last));
        for (key, row) in rows {
            match position(&row)? {
                (next, None) => self.view.put(keys::DUTY, key, encode(&(next, self.wall_ms))),
                (_, Some(at_ms)) if at_ms.saturating_add(POSITION_KEPT_MS) < self.wall_ms => {
                    self.view.delete(keys::DUTY, key);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn by_identity(&mut self, identities: Vec<Option<Identity>>, events: Vec<Vec<u8>>) -> io::Result<()> {
        let number = self.next_event();
        let mut new = BTreeSet::new();
        for (event, identity) in events.into_iter().zip(identities) {
            let is_new = match identity {
                Some(identity) => !self.has_seen(&identity)? && new.insert(identity),
                None => true,
            };
            if is_new {
                self.append_event(event);
            }
        }
        if !new.is_empty() {
            let identities = new.into_iter().collect();
            recent(self.state, self.machine)?.remember(self.view, number, self.wall_ms, identities);
        }
        Ok(())
    }

    /// Stores the events of a request with an idempotency key, once. Returns false if another request used the key.
    fn by_request(&mut self, request: &Idempotency, events: Vec<Vec<u8>>) -> io::Result<bool> {
        let key = Identity::of("holdfast idempotency key of events 1", &[request.key.as_bytes()]);
        let key_and_body = Identity::of("holdfast request of events 1", &[request.key.as_bytes(), &request.digest]);
        if self.has_seen(&key)? {
            return self.has_seen(&key_and_body);
        }
        let number = self.next_event();
        events.into_iter().for_each(|event| self.append_event(event));
        // A row of identities is keyed by its first event's number, so a request without events gets none.
        if self.next_event() > number {
            recent(self.state, self.machine)?.remember(self.view, number, self.wall_ms, vec![key, key_and_body]);
        }
        Ok(true)
    }
}

/// Decodes the next sequence number of a stream, and the time of its last delivery if the row has one.
fn position(row: &[u8]) -> io::Result<(u64, Option<u64>)> {
    decode(row).map(|(next, at_ms)| (next, Some(at_ms))).or_else(|_| Ok((stored(row)?, None)))
}

/// Returns the identities of recent events. They are read when the first events arrive.
fn recent<'a>(state: &'a mut State, machine: &DataMachine) -> io::Result<&'a mut Recent> {
    match &mut state.recent {
        Some(recent) => Ok(recent),
        unread => Ok(unread.insert(Recent::read(&*machine.space)?)),
    }
}
