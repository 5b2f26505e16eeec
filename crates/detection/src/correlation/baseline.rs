//! The baseline of one key: the highest window of each of its last days.

use super::shape::{from_fixed, to_fixed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DAY_MS: u64 = 86_400_000;
const DAYS: u64 = 28;
pub(super) const HISTORY_MS: u64 = DAYS * DAY_MS;
/// The number of days for which a key only learns.
const LEARNING_DAYS: u64 = 7;

/// The peaks in fixed-point units, by the day since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Baseline(BTreeMap<u64, i128>);

impl Baseline {
    pub(super) fn learn(&mut self, time_ms: u64, measure: f64) {
        let peak = self.0.entry(time_ms / DAY_MS).or_default();
        *peak = to_fixed(measure).max(*peak);
        if self.0.len() as u64 > DAYS + 1 {
            self.0.pop_first();
        }
    }

    /// Returns the highest window of the days before a time, unless the key is too young.
    pub(super) fn usual(&self, time_ms: u64) -> Option<f64> {
        let today = time_ms / DAY_MS;
        let peak = self.0.range(today.saturating_sub(DAYS)..today).map(|(_, peak)| *peak).max();
        (self.0.keys().next()? + LEARNING_DAYS <= today).then(|| from_fixed(peak.unwrap_or(0)))
    }

    /// Returns the beginning of its last day, or 0.
    pub(super) fn newest_ms(&self) -> u64 {
        self.0.keys().next_back().map_or(0, |day| day * DAY_MS)
    }
}
