//! Events that are not in a file yet, and the read position of each stream.

use crate::layout::Partition;
use crate::row::Row;
use events::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The buffered events, and the position in each stream after them.
#[derive(Debug, Default)]
pub(crate) struct Open {
    entries: Vec<Entry>,
    pub(crate) size_bytes: usize,
    /// The owners of the entries.
    pub(crate) tenants: BTreeSet<Arc<str>>,
    /// The time at which the oldest buffered event arrived.
    pub(crate) since_ms: Option<u64>,
    /// The next sequence of each stream.
    pub(crate) next: BTreeMap<String, u64>,
    /// For each stream that lost events: the sequence at which it resumed, and the time of that event.
    pub(crate) gaps: BTreeMap<String, (u64, u64)>,
}

#[derive(Debug)]
struct Entry {
    position: Position,
    taken_ms: u64,
    row: Arc<Row>,
}

/// The sorted events of each file to write, by tenant and hour, and by whether they came over a day late (strays).
pub(crate) type Sorted = BTreeMap<(Partition, bool), Vec<Arc<Row>>>;

impl Open {
    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &Arc<Row>> {
        self.entries.iter().map(|entry| &entry.row)
    }

    pub(crate) fn complete_since_ms(&self) -> u64 {
        self.gaps.values().map(|(_, until_ms)| *until_ms).max().unwrap_or(0)
    }

    /// Advances a stream past a position, and adds its event. Does nothing if the stream is past it already.
    pub(crate) fn push(&mut self, stream: &str, sequence: u64, row: Option<Row>, now_ms: u64) {
        match self.next.get_mut(stream) {
            Some(next) if sequence < *next => return,
            Some(next) => *next = sequence + 1,
            None => drop(self.next.insert(stream.to_owned(), sequence + 1)),
        }
        let Some(row) = row else { return };
        let last = self.entries.last().map(|last| &last.position.stream).filter(|last| ***last == *stream);
        let position = Position { stream: last.cloned().unwrap_or_else(|| stream.into()), sequence };
        self.add(Entry { position, taken_ms: now_ms, row: Arc::new(row) });
    }

    fn add(&mut self, entry: Entry) {
        self.size_bytes += entry.row.size_bytes();
        self.since_ms.get_or_insert(entry.taken_ms);
        self.tenants.insert(Arc::clone(&entry.row.tenant));
        self.entries.push(entry);
    }

    /// Drops the events and gaps before the committed positions.
    pub(crate) fn drop_before(&mut self, committed: &BTreeMap<String, u64>) {
        for (stream, next) in committed {
            let own = self.next.entry(stream.clone()).or_default();
            *own = (*own).max(*next);
        }
        let first_open = |stream: &str| committed.get(stream).copied().unwrap_or(0);
        self.gaps.retain(|stream, (sequence, _)| *sequence > first_open(stream));
        (self.size_bytes, self.since_ms, self.tenants) = Default::default();
        for entry in std::mem::take(&mut self.entries) {
            if entry.position.sequence >= first_open(&entry.position.stream) {
                self.add(entry);
            }
        }
    }
}

/// Groups events by file and sorts them by time, stream and sequence. An event that was read twice is kept once.
pub(crate) fn sorted(entries: &[Arc<Row>]) -> Sorted {
    let mut sorted = Sorted::new();
    for entry in entries {
        let key = Partition::of(&entry.tenant, entry.time_ms, entry.received_ms);
        sorted.entry(key).or_default().push(Arc::clone(entry));
    }
    for entries in sorted.values_mut() {
        entries.sort_by(|one, other| one.order().cmp(&other.order()));
        entries.dedup_by(|one, other| one.position.is_some() && one.order() == other.order());
    }
    sorted
}
