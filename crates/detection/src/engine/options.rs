//! Limits and time settings of a detector.

use std::sync::Arc;

/// Limits and time settings of a detector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetectorOptions {
    /// The tenant that owns the rules. It is part of every alert's id.
    pub tenant: Arc<str>,
    /// The maximum time by which an event may be older than the newest event of its stream and still be correlated.
    pub allowed_lateness_ms: u64,
    /// The silence after which a stream no longer holds windows of other streams open.
    pub idle_after_ms: u64,
    /// The maximum time by which an event's clock may be ahead of its receipt. Beyond it the time of receipt is used.
    pub clock_ahead_max_ms: u64,
    /// The maximum delay of a stream's events with which it still holds windows of other streams open.
    pub lag_max_ms: u64,
    /// The maximum number of group keys of a correlation. Beyond it the least recently used keys are dropped, counted
    /// and reported as an alert.
    pub keys_max: usize,
    /// The maximum number of entries of all correlations. Beyond it the largest drops its least recently used keys.
    pub entries_max: usize,
    /// The approximate maximum memory of all correlations in bytes, with the same consequence.
    pub bytes_max: usize,
    /// The maximum number of event ids that are stored to drop duplicates. Beyond it the allowed lateness shrinks.
    pub dedup_ids_max: usize,
    /// The time for which these ids are retained in addition to the allowed lateness.
    pub dedup_window_ms: u64,
}

impl Default for DetectorOptions {
    fn default() -> Self {
        Self {
            tenant: "platform".into(),
            allowed_lateness_ms: 60_000,
            idle_after_ms: 30_000,
            clock_ahead_max_ms: 60_000,
            lag_max_ms: 300_000,
            keys_max: 100_000,
            entries_max: 2_000_000,
            bytes_max: 1 << 30,
            dedup_ids_max: 1_000_000,
            dedup_window_ms: 600_000,
        }
    }
}

impl DetectorOptions {
    /// Returns an event's time, or its time of receipt if its clock was too far ahead. Depends only on stored values.
    pub fn effective_time_ms(&self, time_ms: u64, received_ms: u64) -> u64 {
        if time_ms <= received_ms.saturating_add(self.clock_ahead_max_ms) { time_ms } else { received_ms }
    }
}
