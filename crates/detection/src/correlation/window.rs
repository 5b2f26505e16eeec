//! Tumbling windows, which are evaluated once they have ended and no more entries can arrive for them.
//!
//! Each window starts with the first entry after the previous window and lasts the timespan.
//!
//! Invariant: a window is reported at most once. It stores at most `VALUES_MAX` entries; further ones are counted, and
//! the caller learns how many were lost.

use super::baseline::Baseline;
use super::entry::{EntryValue, OrderKey, SatisfiedWindow, WindowEntry};
use crate::rules::{CorrelationPlan, WindowMeasure, from_fixed, is_within_bounds};
use crate::sigma::Bound;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of entries that a window's alert names, and of events that a satisfied window passes on.
pub(super) const EVIDENCE_MAX: usize = 100;
/// The maximum number of entries that a window keeps to count or order their values.
pub(super) const VALUES_MAX: usize = 100_000;

/// The open window of a key.
#[derive(Clone, Debug, Default)]
pub(super) struct TumblingWindow {
    /// The number of entries.
    pub(super) count: u64,
    /// The sum of their values.
    pub(super) sum: i128,
    pub(super) baseline: Baseline,
    /// The window's first entry, once the window was reported for exceeding its baseline.
    pub(super) reported: Option<OrderKey>,
    /// The first entries, and those whose values are needed.
    entries: BTreeMap<OrderKey, WindowEntry>,
    /// The number of entries for each value.
    counts: BTreeMap<EntryValue, u64>,
}

impl TumblingWindow {
    /// Reads the next entry, which must not lie after the window's end. Calls `on_drop` for an entry that is not kept.
    /// Returns the number of entries lost because of the limit.
    pub(super) fn step(
        &mut self,
        measure: WindowMeasure,
        entry: &WindowEntry,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> u64 {
        self.count += 1;
        if let Some(EntryValue::Number(value)) = entry.value {
            self.sum = self.sum.saturating_add(value);
        }
        // Keep the first entries as evidence, the first of each distinct value, and all if the measure needs them.
        let needs_all =
            matches!(measure, WindowMeasure::Percentile(_) | WindowMeasure::Share | WindowMeasure::SequenceLength);
        let is_evidence = self.entries.len() < EVIDENCE_MAX;
        let mut is_retained = is_evidence || needs_all;
        if needs_all || measure == WindowMeasure::DistinctCount {
            let occurrences = self.counts.entry(entry.value.clone().unwrap_or(EntryValue::Number(0))).or_default();
            *occurrences += 1;
            is_retained |= *occurrences == 1;
        }
        let is_lost = is_retained && self.entries.len() >= VALUES_MAX;
        if is_retained && !is_lost {
            let mut entry = entry.clone();
            // Only the measure `Share` may name any entry in the end. The other measures name the first ones.
            if !is_evidence && measure != WindowMeasure::Share {
                entry.events = Arc::new([]);
            }
            self.entries.insert(entry.key, entry);
        } else {
            on_drop(entry);
        }
        assert!(self.entries.len() <= VALUES_MAX, "a window stores a bounded number of entries");
        u64::from(is_lost)
    }

    /// Evaluates the window if it ended before `until_ms`. Returns `None` while it is open and if it is not satisfied.
    pub(super) fn close(
        &mut self,
        plan: &CorrelationPlan,
        (measure, bounds): (WindowMeasure, &[Bound]),
        until_ms: u64,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> Option<SatisfiedWindow> {
        let (first, _) = self.entries.first_key_value()?;
        let first = *first;
        if first.time_ms.saturating_add(plan.timespan_ms) >= until_ms {
            return self.check_baseline(plan, (measure, bounds), first);
        }
        let anomaly = self.check_baseline(plan, (measure, bounds), first);
        let mut window = std::mem::take(self);
        self.baseline = std::mem::take(&mut window.baseline);
        window.entries.values().for_each(on_drop);
        if let Some(factor) = plan.condition.baseline_factor() {
            let measured = window.measure(measure, plan);
            let usual = window.reported.and(self.baseline.usual_peak(first.time_ms));
            // A reported window raises the baseline only a little, so that one fraud does not hide the next. A lasting
            // change is still learned within days.
            self.baseline.record(
                first.time_ms,
                usual.map_or(measured, |usual| (1.5 * usual).max(measured / factor / 4.0).min(measured)),
            );
            return anomaly;
        }
        let evidence: Vec<&WindowEntry> = match measure {
            WindowMeasure::Share => window.entries_by_share(bounds),
            _ if is_within_bounds(bounds, window.measure(measure, plan)) => {
                window.entries.values().take(EVIDENCE_MAX).collect()
            }
            _ => Vec::new(),
        };
        (!evidence.is_empty()).then(|| SatisfiedWindow::new(first, evidence))
    }

    /// Reports a window once, as soon as it exceeds its baseline, so that a fraud cannot run until the window ends.
    fn check_baseline(
        &mut self,
        plan: &CorrelationPlan,
        (measure, bounds): (WindowMeasure, &[Bound]),
        first: OrderKey,
    ) -> Option<SatisfiedWindow> {
        let factor = plan.condition.baseline_factor().filter(|_| self.reported.is_none())?;
        let measured = Some(self.measure(measure, plan)).filter(|measured| is_within_bounds(bounds, *measured))?;
        let usual = self.baseline.usual_peak(first.time_ms).filter(|usual| measured > factor * usual)?;
        self.reported = Some(first);
        Some(SatisfiedWindow {
            baseline_comparison: Some((measured, usual)),
            ..SatisfiedWindow::new(first, self.entries.values().take(EVIDENCE_MAX).collect())
        })
    }

    fn measure(&self, measure: WindowMeasure, plan: &CorrelationPlan) -> f64 {
        match measure {
            WindowMeasure::EventCount => self.count as f64,
            WindowMeasure::DistinctCount => self.counts.len() as f64,
            WindowMeasure::SequenceLength => self.longest_sequence(plan) as f64,
            WindowMeasure::Sum => from_fixed(self.sum),
            WindowMeasure::Average => from_fixed(self.sum) / self.count.max(1) as f64,
            WindowMeasure::Percentile(percent) => {
                let total: u64 = self.counts.values().sum();
                let rank = ((percent / 100.0 * total as f64).ceil() as u64).max(1);
                let mut cumulative = 0;
                let ranked = self.counts.iter().find(|(_, count)| {
                    cumulative += **count;
                    cumulative >= rank
                });
                ranked.map_or(
                    0.0,
                    |(value, _)| if let EntryValue::Number(units) = value { from_fixed(*units) } else { 0.0 },
                )
            }
            // `entries_by_share` evaluates each value.
            WindowMeasure::Share => 0.0,
        }
    }

    /// Returns the entries whose value has a share within the bounds.
    fn entries_by_share(&self, bounds: &[Bound]) -> Vec<&WindowEntry> {
        let share = |value: &EntryValue| {
            let count = self.counts.get(value).copied().unwrap_or(0);
            100.0 * count as f64 / self.count.max(1) as f64
        };
        let is_evidence =
            |entry: &&WindowEntry| entry.value.as_ref().is_some_and(|value| is_within_bounds(bounds, share(value)));
        self.entries.values().filter(is_evidence).take(EVIDENCE_MAX).collect()
    }

    /// Returns the length of the longest sequence of matches in the order of the rules.
    fn longest_sequence(&self, plan: &CorrelationPlan) -> usize {
        // The length of the longest sequence that ends with each rule of the list.
        let mut lengths = vec![0_usize; plan.slots.len()];
        for entry in self.entries.values() {
            for index in (0..lengths.len()).rev().filter(|index| plan.slots[*index] == entry.key.slot) {
                let before = lengths[..index].iter().copied().max().unwrap_or(0);
                lengths[index] = lengths[index].max(before + 1);
            }
        }
        lengths.into_iter().max().unwrap_or(0)
    }

    /// Returns whether a window is open and began before the given entry.
    pub(super) fn starts_before(&self, key: &OrderKey) -> bool {
        self.entries.first_key_value().is_some_and(|(first, _)| first < key)
    }

    pub(super) fn entries(&self) -> &BTreeMap<OrderKey, WindowEntry> {
        &self.entries
    }
}
