//! Counters of a running source.
//!
//! All of them only grow, except for [`GAUGES`].

use std::sync::atomic::{AtomicU64, Ordering};

/// The names of the counters that can also shrink.
pub const GAUGES: [&str; 3] = ["open", "files", "unread_files"];

#[derive(Debug, Default)]
pub struct SourceCounters {
    /// Events passed to the pipeline.
    pub events: AtomicU64,
    /// The size of these events, in bytes.
    pub bytes: AtomicU64,
    /// Inputs that could not be split into events.
    pub rejects: AtomicU64,
    /// Batches that had to wait because the channel was full.
    pub waits: AtomicU64,
    /// Batches that did not become durable and are read again.
    pub repeats: AtomicU64,
    /// Losses before reading: datagrams dropped by the kernel, and files removed or overwritten before their end was
    /// read.
    pub lost: AtomicU64,
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections closed immediately, because the peer had too many.
    pub turned_away: AtomicU64,
    /// Connections open now.
    pub open: AtomicU64,
    /// Connections that ended with an error or a timeout.
    pub broken: AtomicU64,
    /// TLS handshakes that failed or timed out.
    pub handshakes_failed: AtomicU64,
    /// Unreadable fields in events that were passed on without them.
    pub unread: AtomicU64,
    /// Requests refused because they were malformed or too large, or did not become durable in time.
    pub refused: AtomicU64,
    /// Files open now.
    pub files: AtomicU64,
    /// Files that cannot be read now, or have waited for more than a minute.
    pub unread_files: AtomicU64,
}

impl SourceCounters {
    /// Returns all counters with their names.
    pub fn snapshot(&self) -> [(&'static str, u64); 15] {
        [
            ("events", &self.events),
            ("bytes", &self.bytes),
            ("rejects", &self.rejects),
            ("waits", &self.waits),
            ("repeats", &self.repeats),
            ("lost", &self.lost),
            ("connections", &self.connections),
            ("turned_away", &self.turned_away),
            ("open", &self.open),
            ("broken", &self.broken),
            ("handshakes_failed", &self.handshakes_failed),
            ("unread", &self.unread),
            ("refused", &self.refused),
            ("files", &self.files),
            ("unread_files", &self.unread_files),
        ]
        .map(|(name, count)| (name, count.load(Ordering::Relaxed)))
    }
}

pub(super) fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}
