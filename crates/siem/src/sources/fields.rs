//! The names of the fields that arrive in one log source of one source, and those that have stopped. Never a value.

use super::share::{BLOCK_EVENTS, PATIENCE_MS};
use detection::Event;
use model::duration::DAY_MS;
use std::collections::{BTreeMap, BTreeSet};

/// The most names of a log source, and the longest. Beyond either, all fields count as arriving.
const NAMES_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 256;
/// A field has stopped if it is absent from this many times as many events in a row as ever before.
const GAP_FACTOR: u64 = 10;
/// The name that stands for all names in [`detection::report::EventCatalog`].
const ANY: &str = "*";

#[derive(Default)]
pub(super) struct Fields {
    events: u64,
    last_ms: u64,
    names: BTreeMap<String, Field>,
    /// The time at which a name was last left out.
    overflow_ms: Option<u64>,
}

#[derive(Default)]
struct Field {
    events: u64,
    /// The number and the time of the last event with the field.
    last: u64,
    last_ms: u64,
    /// The most events in a row that lacked it.
    gap_max: u64,
    has_stopped: bool,
}

impl Field {
    fn count(&mut self, number: u64, now_ms: u64) {
        let gap_max = self.gap_max.max(number.saturating_sub(self.last + 1));
        *self = Self { events: self.events + 1, last: number, last_ms: now_ms, gap_max, has_stopped: false };
    }
}

impl Fields {
    /// Counts the names of an event. At most `capacity` of them may be new; returns how many were.
    pub fn count(&mut self, now_ms: u64, event: &Event, room: usize) -> usize {
        self.events += 1;
        self.last_ms = now_ms;
        let before = self.names.len();
        for name in event.fields.keys().chain(event.containers.iter().flatten()) {
            if let Some(field) = self.names.get_mut(name) {
                field.count(self.events, now_ms);
            } else if self.names.len() < NAMES_MAX.min(before + room) && name.len() <= NAME_BYTES_MAX {
                self.names.entry(name.clone()).or_default().count(self.events, now_ms);
            } else {
                self.overflow_ms = Some(now_ms);
            }
        }
        self.names.len() - before
    }

    pub fn size(&self) -> usize {
        self.names.len()
    }

    pub fn arriving(&self) -> BTreeSet<String> {
        let names = self.names.iter().filter(|(_, field)| !field.has_stopped).map(|(name, _)| name.clone());
        names.chain(self.overflow_ms.map(|_| ANY.to_owned())).collect()
    }

    /// Returns the names that used to come regularly and have stopped since the last call, although events still come.
    pub fn take_stopped(&mut self, now_ms: u64) -> BTreeSet<String> {
        let mut stopped = BTreeSet::new();
        for (name, field) in self.names.iter_mut().filter(|(_, field)| !field.has_stopped) {
            field.has_stopped = field.events >= BLOCK_EVENTS
                && self.events - field.last >= BLOCK_EVENTS.max(field.gap_max.saturating_mul(GAP_FACTOR))
                && field.last_ms + PATIENCE_MS <= now_ms;
            stopped.extend(field.has_stopped.then(|| name.clone()));
        }
        stopped
    }

    /// Forgets the names that have not come for a day. Returns whether any event has.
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

    fn send(fields: &mut Fields, count: usize, json: &'static str, room: usize) {
        let raw = RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: json.into() };
        let event = normalise(&raw).unwrap();
        for _ in 0..count {
            fields.count(0, &event, room);
        }
    }

    #[test]
    fn a_regular_field_stops_once_and_a_sporadic_one_does_not() {
        let mut fields = Fields::default();
        send(&mut fields, 20, r#"{"regular":1}"#, 100);
        send(&mut fields, 60, r#"{"regular":1,"sporadic":1}"#, 100);
        send(&mut fields, 50, r#"{"renamed":1}"#, 100);
        assert!(fields.take_stopped(PATIENCE_MS - 1).is_empty());
        assert_eq!(fields.take_stopped(PATIENCE_MS), BTreeSet::from(["regular".to_owned()]));
        assert!(fields.take_stopped(PATIENCE_MS).is_empty() && !fields.arriving().contains("regular"));
        send(&mut fields, 1, r#"{"regular":1}"#, 100);
        assert!(fields.arriving().contains("regular"));
        assert!(!fields.expire(DAY_MS) && fields.size() == 0);
    }

    #[test]
    fn without_room_for_a_name_every_field_counts_as_arriving() {
        let mut fields = Fields::default();
        send(&mut fields, 1, r#"{"a":1,"b":1}"#, 1);
        assert!(fields.size() == 1 && fields.arriving().contains(ANY));
    }
}
