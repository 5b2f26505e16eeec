//! Counters of each component: events received, sent and waiting, and how long others waited for it.

use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct ComponentCounters {
    received: AtomicU64,
    sent: AtomicU64,
    filtered: AtomicU64,
    dropped: AtomicU64,
    dead_lettered: AtomicU64,
    missing_time: AtomicU64,
    unreadable_field: AtomicU64,
    /// The content of the in-memory queue only. [`ComponentCounts`] also includes the content of the disk buffer.
    buffered_events: AtomicU64,
    buffered_bytes: AtomicU64,
    disk_events: AtomicU64,
    disk_bytes: AtomicU64,
    waited_us: AtomicU64,
    retries: AtomicU64,
    /// The number of failed tasks that have not been restarted.
    failed_tasks: AtomicU64,
    restarts: AtomicU64,
}

/// A snapshot of a component's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct ComponentCounts {
    pub received: u64,
    /// Events passed on.
    pub sent: u64,
    /// Events left out as configured (filter, sample, route).
    pub left_out: u64,
    /// Events dropped by a full buffer that is configured to drop them.
    pub dropped: u64,
    /// Events that became dead letters.
    pub dead_lettered: u64,
    /// Events without a readable timestamp; their time of receipt is used.
    pub untimed: u64,
    /// Events with another field that could not be read.
    pub unread: u64,
    /// Events that wait for this component now.
    pub buffered_events: u64,
    /// The size of these events in memory and on disk, in bytes.
    pub buffered_bytes: u64,
    /// The total time that others have waited for this component since the start, in microseconds.
    pub waited_us: u64,
    /// The number of times that delivery had to be retried.
    pub retries: u64,
    /// 1 while all tasks of the component run; 0 while one has failed.
    pub running: u64,
    /// The number of times that a task was restarted.
    pub restarts: u64,
}

impl ComponentCounters {
    pub(super) fn add_received(&self, count: u64) {
        self.received.fetch_add(count, Ordering::Relaxed);
    }
    pub(super) fn add_sent(&self, count: u64) {
        self.sent.fetch_add(count, Ordering::Relaxed);
    }
    pub(super) fn add_filtered(&self, count: u64) {
        self.filtered.fetch_add(count, Ordering::Relaxed);
    }
    pub(super) fn add_dropped(&self, count: u64) {
        self.dropped.fetch_add(count, Ordering::Relaxed);
    }
    pub(super) fn add_dead_lettered(&self, count: u64) {
        self.dead_lettered.fetch_add(count, Ordering::Relaxed);
    }
    pub(super) fn add_unreadable(&self, missing_time: u64, unreadable_field: u64) {
        self.missing_time.fetch_add(missing_time, Ordering::Relaxed);
        self.unreadable_field.fetch_add(unreadable_field, Ordering::Relaxed);
    }
    pub(super) fn add_wait_time(&self, time: Duration) {
        self.waited_us.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
    pub(super) fn add_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }
    pub(super) fn task_failed(&self) {
        self.failed_tasks.fetch_add(1, Ordering::Relaxed);
    }
    pub(super) fn task_restarted(&self) {
        self.failed_tasks.fetch_sub(1, Ordering::Relaxed);
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }
    /// Forgets the failures and the disk buffer of tasks that were stopped.
    pub(super) fn tasks_stopped(&self) {
        self.failed_tasks.store(0, Ordering::Relaxed);
        self.set_on_disk(0, 0);
    }
    pub(super) fn add_buffered(&self, events: u64, bytes: u64) {
        self.buffered_events.fetch_add(events, Ordering::Relaxed);
        self.buffered_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    pub(super) fn remove_buffered(&self, events: u64, bytes: u64) {
        self.buffered_events.fetch_sub(events, Ordering::Relaxed);
        self.buffered_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
    pub(super) fn set_on_disk(&self, events: u64, bytes: u64) {
        self.disk_events.store(events, Ordering::Relaxed);
        self.disk_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn snapshot(&self) -> ComponentCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ComponentCounts {
            received: load(&self.received),
            sent: load(&self.sent),
            left_out: load(&self.filtered),
            dropped: load(&self.dropped),
            dead_lettered: load(&self.dead_lettered),
            untimed: load(&self.missing_time),
            unread: load(&self.unreadable_field),
            buffered_events: load(&self.buffered_events) + load(&self.disk_events),
            buffered_bytes: load(&self.buffered_bytes) + load(&self.disk_bytes),
            waited_us: load(&self.waited_us),
            retries: load(&self.retries),
            running: u64::from(load(&self.failed_tasks) == 0),
            restarts: load(&self.restarts),
        }
    }
}

impl ComponentCounts {
    /// Returns all counters with their names.
    pub fn to_pairs(&self) -> [(&'static str, u64); 13] {
        [
            ("received", self.received),
            ("sent", self.sent),
            ("left_out", self.left_out),
            ("dropped", self.dropped),
            ("dead_lettered", self.dead_lettered),
            ("untimed", self.untimed),
            ("unread", self.unread),
            ("buffered_events", self.buffered_events),
            ("buffered_bytes", self.buffered_bytes),
            ("waited_us", self.waited_us),
            ("retries", self.retries),
            ("running", self.running),
            ("restarts", self.restarts),
        ]
    }
}

/// The counters of all components, by name.
#[derive(Clone, Debug, Default)]
pub struct CounterRegistry(Arc<RwLock<BTreeMap<Arc<str>, Arc<ComponentCounters>>>>);

impl CounterRegistry {
    /// Adds missing counters for these components, and removes those of all others.
    pub(super) fn set_components(&self, names: BTreeSet<Arc<str>>) {
        let mut by_name = self.0.write();
        by_name.retain(|name, _| names.contains(name));
        for name in names {
            by_name.entry(name).or_default();
        }
    }

    /// Returns a component's counters. A component that a reload has removed gets unregistered counters for its last
    /// batches.
    pub(super) fn get(&self, name: &str) -> Arc<ComponentCounters> {
        self.0.read().get(name).cloned().unwrap_or_default()
    }

    /// Returns a snapshot for every component.
    pub fn snapshot(&self) -> BTreeMap<Arc<str>, ComponentCounts> {
        self.0.read().iter().map(|(name, counters)| (Arc::clone(name), counters.snapshot())).collect()
    }
}
