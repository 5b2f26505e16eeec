//! Events that are not in a file yet, and the read position of each stream.

use crate::layout::Partition;
use crate::row::Row;
use events::Position;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The buffered events, and the position in each stream after them.
#[derive(Debug, Default)]
pub(crate) struct EventBuffer {
    entries: Vec<BufferedEvent>,
    pub(crate) size_bytes: usize,
    /// The owners of the entries.
    pub(crate) tenants: BTreeSet<Arc<str>>,
    /// The time at which the oldest buffered event arrived.
    pub(crate) oldest_ms: Option<u64>,
    /// The next sequence of each stream.
    pub(crate) next: BTreeMap<String, u64>,
    /// For each stream that lost events: the sequence at which it resumed, and the time of that event.
    pub(crate) gaps: BTreeMap<String, (u64, u64)>,
}

#[derive(Debug)]
struct BufferedEvent {
    position: Position,
    appended_ms: u64,
    row: Arc<Row>,
}

/// The sorted events of each file to write, by tenant and hour, and by whether they came over a day late (strays).
pub(crate) type RowsByFile = BTreeMap<(Partition, bool), Vec<Arc<Row>>>;

impl EventBuffer {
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
        self.add(BufferedEvent { position, appended_ms: now_ms, row: Arc::new(row) });
    }

    fn add(&mut self, entry: BufferedEvent) {
        self.size_bytes += entry.row.size_bytes();
        self.oldest_ms.get_or_insert(entry.appended_ms);
        self.tenants.insert(Arc::clone(&entry.row.tenant));
        self.entries.push(entry);
    }

    /// Drops the events and gaps before the committed positions.
    pub(crate) fn drop_before(&mut self, committed: &BTreeMap<String, u64>) {
        for (stream, next) in committed {
            let position = self.next.entry(stream.clone()).or_default();
            *position = (*position).max(*next);
        }
        let first_uncommitted = |stream: &str| committed.get(stream).copied().unwrap_or(0);
        self.gaps.retain(|stream, (sequence, _)| *sequence > first_uncommitted(stream));
        (self.size_bytes, self.oldest_ms, self.tenants) = Default::default();
        for entry in std::mem::take(&mut self.entries) {
            if entry.position.sequence >= first_uncommitted(&entry.position.stream) {
                self.add(entry);
            }
        }
    }
}

/// Groups events by file and sorts them by time, stream and sequence. An event that was read twice is kept once.
pub(crate) fn group_by_file(rows: &[Arc<Row>]) -> RowsByFile {
    let mut by_file = RowsByFile::new();
    for row in rows {
        let key = Partition::for_event(&row.tenant, row.time_ms, row.received_ms);
        by_file.entry(key).or_default().push(Arc::clone(row));
    }
    for rows in by_file.values_mut() {
        rows.sort_by(|left, right| left.sort_key().cmp(&right.sort_key()));
        rows.dedup_by(|left, right| left.position.is_some() && left.sort_key() == right.sort_key());
    }
    by_file
}
