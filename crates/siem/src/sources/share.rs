//! The share of a source's events that were understood, and whether it has fallen below the usual one.
//!
//! Events are evaluated in blocks. The usual share, the baseline, is the mean over time, not over events, so that a
//! burst of well-known events, such as an attack, does not make the quiet after it look like a fault.

use model::duration::{DAY_MS, HOUR_MS, SECOND_MS};
use std::collections::VecDeque;

/// The number of events in a block.
pub(super) const BLOCK_EVENTS: u64 = 50;
/// The time for which a change must last to be reported.
pub(super) const GRACE_MS: u64 = 30 * SECOND_MS;
/// The usual share below which a source is mostly unknown text, and cannot fall.
const BASELINE_MIN: f64 = 0.5;
/// The fractions of the baseline below which a fall starts, and from which it is over.
const FALL_RATIO: f64 = 0.5;
const RECOVERY_RATIO: f64 = 0.75;

/// A usual share, and the milliseconds that it is the mean of.
pub(super) type ShareBaseline = (f64, u64);

#[derive(Default)]
pub(super) struct UnderstoodShare {
    /// The number of each hour of the last day, with its events and the understood ones.
    hours: VecDeque<(u64, u64, u64)>,
    events: u64,
    /// A bit for each of the last [`BLOCK_EVENTS`] events, set if it was understood.
    latest_bits: u64,
    /// The share of the last block, and the time of its end.
    last_block: Option<(f64, u64)>,
    baseline: f64,
    /// The time that `baseline` is the mean of, at most a day.
    baseline_ms: u64,
    fallen_since_ms: Option<u64>,
    reported_ms: Option<u64>,
}

impl UnderstoodShare {
    pub fn count(&mut self, now_ms: u64, is_understood: bool) {
        let hour = now_ms / HOUR_MS;
        let understood = u64::from(is_understood);
        match self.hours.back_mut() {
            Some(last) if last.0 >= hour => *last = (last.0, last.1 + 1, last.2 + understood),
            _ => {
                self.hours.retain(|(earlier, ..)| is_within_last_day(*earlier, now_ms));
                self.hours.push_back((hour, 1, understood));
            }
        }
        self.latest_bits = ((self.latest_bits << 1) | understood) & ((1 << BLOCK_EVENTS) - 1);
        self.events += 1;
        if self.events.is_multiple_of(BLOCK_EVENTS) {
            self.end_block(now_ms);
        }
    }

    fn end_block(&mut self, now_ms: u64) {
        let share = self.latest();
        let Some((before, since_ms)) = self.last_block.replace((share, now_ms)) else { return };
        if self.fallen_since_ms.is_none() {
            let elapsed_ms = now_ms.saturating_sub(since_ms).clamp(1, DAY_MS);
            self.baseline_ms = (self.baseline_ms + elapsed_ms).min(DAY_MS);
            self.baseline += (before - self.baseline) * (elapsed_ms as f64 / self.baseline_ms as f64);
        }
        if share >= self.baseline * RECOVERY_RATIO {
            self.fallen_since_ms = None;
        } else if self.baseline >= BASELINE_MIN && share < self.baseline * FALL_RATIO {
            self.fallen_since_ms.get_or_insert(now_ms);
        }
    }

    /// Returns the number of events of the last day, and of those that were understood.
    pub fn day_totals(&self, now_ms: u64) -> (u64, u64) {
        let hours = self.hours.iter().filter(|(hour, ..)| is_within_last_day(*hour, now_ms));
        hours.fold((0, 0), |sum, hour| (sum.0 + hour.1, sum.1 + hour.2))
    }

    /// Returns the share of the last [`BLOCK_EVENTS`] events.
    pub fn latest(&self) -> f64 {
        f64::from(self.latest_bits.count_ones()) / self.events.clamp(1, BLOCK_EVENTS) as f64
    }

    pub fn baseline_share(&self) -> Option<f64> {
        (self.baseline_ms > 0).then_some(self.baseline)
    }

    /// Adopts a usual share that is the mean of a longer time, such as the one from before a restart.
    pub fn restore_baseline(&mut self, (baseline, baseline_ms): ShareBaseline) {
        if baseline_ms > self.baseline_ms {
            self.baseline = baseline;
            self.baseline_ms = baseline_ms;
        }
    }

    pub fn baseline(&self) -> ShareBaseline {
        (self.baseline, self.baseline_ms)
    }

    pub fn has_fallen(&self) -> bool {
        self.fallen_since_ms.is_some()
    }

    /// Returns whether a fall is to be reported now: once, if it has lasted, and an hour after the previous one.
    pub fn take_fall(&mut self, now_ms: u64) -> bool {
        let Some(since_ms) = self.fallen_since_ms else { return false };
        let is_new = self.reported_ms.is_none_or(|at_ms| at_ms < since_ms && at_ms + HOUR_MS <= now_ms);
        let is_due = is_new && since_ms + GRACE_MS <= now_ms && self.latest() < self.baseline * FALL_RATIO;
        if is_due {
            self.reported_ms = Some(now_ms);
        }
        is_due
    }
}

fn is_within_last_day(hour: u64, now_ms: u64) -> bool {
    hour * HOUR_MS + DAY_MS > now_ms
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::duration::MINUTE_MS;

    /// Counts 100 events, of which `tenths` in ten are understood.
    fn send(share: &mut UnderstoodShare, now_ms: u64, tenths: u64) {
        (0..100).for_each(|number| share.count(now_ms, number % 10 < tenths));
    }

    #[test]
    fn sustained_drop_in_event_parse_rate_is_reported_once() {
        let mut share = UnderstoodShare::default();
        send(&mut share, 0, 10);
        send(&mut share, 0, 1);
        assert_eq!((share.day_totals(0), share.latest(), share.baseline_share()), ((200, 110), 0.1, Some(1.0)));
        assert!(!share.take_fall(GRACE_MS - 1) && share.take_fall(GRACE_MS));
        send(&mut share, 2 * HOUR_MS, 0);
        assert!(share.has_fallen() && !share.take_fall(3 * HOUR_MS));
        send(&mut share, 3 * HOUR_MS, 9);
        assert!(!share.has_fallen());
        send(&mut share, 4 * HOUR_MS, 0);
        assert!(share.take_fall(5 * HOUR_MS), "a new fall");
        assert_eq!(share.day_totals(DAY_MS + 3 * HOUR_MS), (100, 0));
    }

    #[test]
    fn parse_rate_drop_is_detected_against_restored_baseline() {
        let mut share = UnderstoodShare::default();
        send(&mut share, 0, 0);
        share.restore_baseline((1.0, HOUR_MS));
        send(&mut share, MINUTE_MS, 0);
        assert!(share.take_fall(2 * MINUTE_MS));
    }

    #[test]
    fn short_burst_of_unparsed_events_is_not_reported() {
        let mut share = UnderstoodShare::default();
        for (now_ms, tenths) in [(0, 10), (MINUTE_MS, 0), (MINUTE_MS + SECOND_MS, 10)] {
            send(&mut share, now_ms, tenths);
        }
        assert!(!share.take_fall(HOUR_MS));
    }

    #[test]
    fn source_that_was_always_mostly_unparsed_is_not_reported_as_degraded() {
        let mut share = UnderstoodShare::default();
        send(&mut share, 0, 2);
        (0..600).for_each(|second| send(&mut share, HOUR_MS + second * SECOND_MS, 10));
        send(&mut share, HOUR_MS + 10 * MINUTE_MS, 0);
        assert!(!share.take_fall(2 * HOUR_MS));
    }
}
