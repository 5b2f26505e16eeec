//! Flushing: evaluates in one pass the out-of-order events that [`Detector::process_raw_batched`] has deferred.
//!
//! Invariant: a deferred event is evaluated before a later event can move the watermark past it.

use super::{Detector, Effect, EntrySource};

impl Detector {
    /// Evaluates the deferred events. Must be called before the rows are taken.
    pub fn flush(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.earliest_deferred_ms, u64::MAX) < u64::MAX {
            // Each correlation comes after those that feed it.
            (0..self.correlators.len()).for_each(|correlation| self.flush_correlation(now_ms, correlation, effects));
        }
    }

    /// Flushes if an event at `time_ms` could move the watermark past a deferred event, whose results would then arrive
    /// too late for the correlations that they feed.
    pub(super) fn flush_before(&mut self, time_ms: u64, now_ms: u64, effects: &mut Vec<Effect>) {
        if time_ms >= self.earliest_deferred_ms.saturating_add(self.options.allowed_lateness_ms) {
            self.flush(now_ms, effects);
        }
    }

    pub(super) fn flush_correlation(&mut self, now_ms: u64, correlation: usize, effects: &mut Vec<Effect>) {
        for (group, streams, outcome) in self.correlators[correlation].flush() {
            let source = EntrySource { received_ms: now_ms, streams: &streams, is_late: false };
            self.propagate(now_ms, correlation, &group, source, outcome, effects);
        }
    }
}
