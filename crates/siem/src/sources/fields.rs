//! The names of the fields that arrive in one log source of one source, and those that have stopped. Never a value.

use super::share::{BLOCK_EVENTS, GRACE_MS};
use detection::Event;
use model::duration::DAY_MS;
use std::collections::{BTreeMap, BTreeSet};

/// The most names of a log source, and the longest. Beyond either, all fields count as arriving.
const NAMES_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 256;
/// A field has stopped if it is absent from this many times as many events in a row as ever before.
const GAP_FACTOR: u64 = 10;
/// The name that stands for all field names in an `EventCatalog`.
const WILDCARD: &str = "*";

#[derive(Default)]
pub(super) struct FieldTracker {
    events: u64,
    last_ms: u64,
    names: BTreeMap<String, FieldStats>,
    /// The time at which a name was last left out.
    overflow_ms: Option<u64>,
}

#[derive(Default)]
struct FieldStats {
    events: u64,
    /// The number and the time of the last event with the field.
    last_event: u64,
    last_ms: u64,
    /// The most events in a row that lacked it.
    gap_max: u64,
    has_stopped: bool,
}

impl FieldStats {
    fn count(&mut self, number: u64, now_ms: u64) {
        let gap_max = self.gap_max.max(number.saturating_sub(self.last_event + 1));
        *self = Self { events: self.events + 1, last_event: number, last_ms: now_ms, gap_max, has_stopped: false };
    }
}

impl FieldTracker {
    /// Counts the names of an event. At most `capacity` of them may be new; returns how many were.
    pub fn count(&mut self, now_ms: u64, event: &Event, capacity: usize) -> usize {
        self.events += 1;
        self.last_ms = now_ms;
        let before = self.names.len();
        for name in event.fields.keys().chain(event.containers.iter().flatten()) {
            if let Some(field) = self.names.get_mut(name) {
                field.count(self.events, now_ms);
            } else if self.names.len() < NAMES_MAX.min(before + capacity) && name.len() <= NAME_BYTES_MAX {
                self.names.entry(name.clone()).or_default().count(self.events, now_ms);
            } else {
                self.overflow_ms = Some(now_ms);
            }
        }
        self.names.len() - before
    }

    pub fn name_count(&self) -> usize {
        self.names.len()
    }

    pub fn arriving_names(&self) -> BTreeSet<String> {
        let names = self.names.iter().filter(|(_, field)| !field.has_stopped).map(|(name, _)| name.clone());
        names.chain(self.overflow_ms.map(|_| WILDCARD.to_owned())).collect()
    }

    /// Returns the names that used to come regularly and have stopped since the last call, although events still come.
    pub fn take_stopped(&mut self, now_ms: u64) -> BTreeSet<String> {
        let mut stopped = BTreeSet::new();
        for (name, field) in self.names.iter_mut().filter(|(_, field)| !field.has_stopped) {
            field.has_stopped = field.events >= BLOCK_EVENTS
                && self.events - field.last_event >= BLOCK_EVENTS.max(field.gap_max.saturating_mul(GAP_FACTOR))
                && field.last_ms + GRACE_MS <= now_ms;
            stopped.extend(field.has_stopped.then(|| name.clone()));
        }
        stopped
    }

    /// Forgets the names that have not arrived for a day. Returns whether any event has arrived within that day.
    pub fn expire(&mut self, now_ms: u64) -> bool {
        self.names.retain(|_, field| field.last_ms + DAY_MS > now_ms);
        self.overflow_ms = self.overflow_ms.filter(|at_ms| at_ms + DAY_MS > now_ms);
        self.last_ms + DAY_MS > now_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::normalise::normalise;
    use detection::{RawEvent, SourceKind};

    fn send(fields: &mut FieldTracker, count: usize, json: &'static str, capacity: usize) {
        let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: json.into() };
        let event = normalise(&raw).unwrap();
        for _ in 0..count {
            fields.count(0, &event, capacity);
        }
    }

    #[test]
    fn missing_event_field_is_reported_only_if_usually_present() {
        let mut fields = FieldTracker::default();
        send(&mut fields, 20, r#"{"regular":1}"#, 100);
        send(&mut fields, 60, r#"{"regular":1,"sporadic":1}"#, 100);
        send(&mut fields, 50, r#"{"renamed":1}"#, 100);
        assert!(fields.take_stopped(GRACE_MS - 1).is_empty());
        assert_eq!(fields.take_stopped(GRACE_MS), BTreeSet::from(["regular".to_owned()]));
        assert!(fields.take_stopped(GRACE_MS).is_empty() && !fields.arriving_names().contains("regular"));
        send(&mut fields, 1, r#"{"regular":1}"#, 100);
        assert!(fields.arriving_names().contains("regular"));
        assert!(!fields.expire(DAY_MS) && fields.name_count() == 0);
    }

    #[test]
    fn field_tracker_falls_back_to_wildcard_when_over_its_limit() {
        let mut fields = FieldTracker::default();
        send(&mut fields, 1, r#"{"a":1,"b":1}"#, 1);
        assert!(fields.name_count() == 1 && fields.arriving_names().contains(WILDCARD));
    }
}
