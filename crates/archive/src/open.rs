//! Events that are not in a file yet, and the read position of each stream.

use crate::layout::Partition;
use crate::row::Row;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The open events and the position in each stream after them.
#[derive(Debug, Default)]
pub(crate) struct Open {
    pub(crate) entries: Vec<Arc<Row>>,
    pub(crate) size_bytes: usize,
    /// The owners of the entries.
    pub(crate) tenants: BTreeSet<Arc<str>>,
    /// The time at which the oldest open event arrived.
    pub(crate) since_ms: Option<u64>,
    /// The next sequence of each stream.
    pub(crate) next: BTreeMap<String, u64>,
}

/// The sorted events of each file to write, by tenant and hour, and by whether they came over a day late (strays).
pub(crate) type Sorted = BTreeMap<(Partition, bool), Vec<Arc<Row>>>;

impl Open {
    pub(crate) fn push(&mut self, entry: Row, now_ms: u64) {
        self.size_bytes += entry.size_bytes();
        self.since_ms.get_or_insert(now_ms);
        self.tenants.insert(Arc::clone(&entry.tenant));
        self.entries.push(Arc::new(entry));
    }

    /// Drops the first `count` events, which are in files now.
    pub(crate) fn committed(&mut self, count: usize, now_ms: u64) {
        let removed = self.entries.drain(..count.min(self.entries.len()));
        self.size_bytes -= removed.map(|entry| entry.size_bytes()).sum::<usize>().min(self.size_bytes);
        self.tenants = self.entries.iter().map(|entry| Arc::clone(&entry.tenant)).collect();
        self.since_ms = (!self.entries.is_empty()).then_some(now_ms);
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
