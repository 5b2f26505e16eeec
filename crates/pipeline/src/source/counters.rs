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
    pub retried_batches: AtomicU64,
    /// Losses before reading: datagrams dropped by the kernel, and files removed or overwritten before their end was
    /// read.
    pub lost: AtomicU64,
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections closed immediately, because the peer had too many.
    pub rejected_connections: AtomicU64,
    /// Connections open now.
    pub open_connections: AtomicU64,
    /// Connections that ended with an error or a timeout.
    pub failed_connections: AtomicU64,
    /// TLS handshakes that failed or timed out.
    pub handshakes_failed: AtomicU64,
    /// Unreadable fields in events that were passed on without them.
    pub unreadable_fields: AtomicU64,
    /// Requests refused because they were malformed or too large, or did not become durable in time.
    pub refused_requests: AtomicU64,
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
            ("repeats", &self.retried_batches),
            ("lost", &self.lost),
            ("connections", &self.connections),
            ("turned_away", &self.rejected_connections),
            ("open", &self.open_connections),
            ("broken", &self.failed_connections),
            ("handshakes_failed", &self.handshakes_failed),
            ("unread", &self.unreadable_fields),
            ("refused", &self.refused_requests),
            ("files", &self.files),
            ("unread_files", &self.unread_files),
        ]
        .map(|(name, count)| (name, count.load(Ordering::Relaxed)))
    }
}

pub(super) fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}
