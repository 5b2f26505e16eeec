//! The baseline of one group key, for the bound `times_usual`: the highest window measure of each recent day.
//!
//! Invariant: a window is compared only with the days before its own, and only once the key has a week of history.

use crate::rules::{from_fixed, to_fixed};
use model::duration::DAY_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of past days that a window is compared with.
const HISTORY_DAYS: u64 = 28;
pub(super) const HISTORY_MS: u64 = HISTORY_DAYS * DAY_MS;
/// The number of days for which a new key only records peaks and raises no alert.
const LEARNING_DAYS: u64 = 7;

/// The peaks in fixed-point units, by the day since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Baseline(BTreeMap<u64, i128>);

impl Baseline {
    pub(super) fn record(&mut self, time_ms: u64, measure: f64) {
        let peak = self.0.entry(time_ms / DAY_MS).or_default();
        *peak = to_fixed(measure).max(*peak);
        if self.0.len() as u64 > HISTORY_DAYS + 1 {
            self.0.pop_first();
        }
    }

    /// Returns the highest peak of the days before `time_ms`, or `None` while the key is still learning.
    pub(super) fn usual_peak(&self, time_ms: u64) -> Option<f64> {
        let today = time_ms / DAY_MS;
        let peak = self.0.range(today.saturating_sub(HISTORY_DAYS)..today).map(|(_, peak)| *peak).max();
        (self.0.keys().next()? + LEARNING_DAYS <= today).then(|| from_fixed(peak.unwrap_or(0)))
    }

    /// Returns the start of the last recorded day, or 0.
    pub(super) fn newest_ms(&self) -> u64 {
        self.0.keys().next_back().map_or(0, |day| day * DAY_MS)
    }
}
