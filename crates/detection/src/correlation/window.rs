//! Tumbling windows, which are evaluated once they have ended and no more entries can arrive for them.
//!
//! Each window starts with the first entry after the previous window and lasts the timespan.
//!
//! Invariant: a window is reported at most once. It stores at most `VALUES_MAX` entries; further ones are counted, and
//! the caller learns how many were lost.

use super::baseline::Baseline;
use super::entry::{Amount, Entry, OrderKey, Satisfied};
use crate::rules::{CorrelationPlan, Measure, from_fixed, within};
use crate::sigma::Bound;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of entries that a window's alert names, and of events that a satisfied window passes on.
pub(super) const EVIDENCE_MAX: usize = 100;
/// The maximum number of entries that a window keeps to count or order their values.
pub(super) const VALUES_MAX: usize = 100_000;

/// The open window of a key.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// The number of entries.
    pub(super) count: u64,
    /// The sum of their values.
    pub(super) sum: i128,
    pub(super) baseline: Baseline,
    /// The window's first entry, once the window was reported for exceeding its baseline.
    pub(super) judged: Option<OrderKey>,
    /// The first entries, and those whose values are needed.
    kept: BTreeMap<OrderKey, Entry>,
    /// The number of entries for each value.
    counts: BTreeMap<Amount, u64>,
}

impl Window {
    /// Reads the next entry, which must not lie after the window's end. Calls `on_drop` for an entry that is not kept.
    /// Returns the number of entries lost because of the limit.
    pub(super) fn step(&mut self, measure: Measure, entry: &Entry, on_drop: &mut dyn FnMut(&Entry)) -> u64 {
        self.count += 1;
        if let Some(Amount::Number(value)) = entry.value {
            self.sum = self.sum.saturating_add(value);
        }
        // Keep the first entries as evidence, the first of each distinct value, and all if the measure needs them.
        let needs_all = matches!(measure, Measure::Percentile(_) | Measure::Share | Measure::InOrder);
        let is_evidence = self.kept.len() < EVIDENCE_MAX;
        let mut is_kept = is_evidence || needs_all;
        if needs_all || measure == Measure::Distinct {
            let seen = self.counts.entry(entry.value.clone().unwrap_or(Amount::Number(0))).or_default();
            *seen += 1;
            is_kept |= *seen == 1;
        }
        let lost = is_kept && self.kept.len() >= VALUES_MAX;
        if is_kept && !lost {
            let mut entry = entry.clone();
            // Only the measure `Share` may name any entry in the end. The other measures name the first ones.
            if !is_evidence && measure != Measure::Share {
                entry.events = Arc::new([]);
            }
            self.kept.insert(entry.key, entry);
        } else {
            on_drop(entry);
        }
        u64::from(lost)
    }

    /// Evaluates the window if it ended before `until_ms`. Returns `None` while it is open and if it is not satisfied.
    pub(super) fn close(
        &mut self,
        plan: &CorrelationPlan,
        (measure, bounds): (Measure, &[Bound]),
        until_ms: u64,
        on_drop: &mut dyn FnMut(&Entry),
    ) -> Option<Satisfied> {
        let (first, _) = self.kept.first_key_value()?;
        let first = *first;
        if first.time_ms.saturating_add(plan.timespan_ms) >= until_ms {
            return self.unusual(plan, (measure, bounds), first);
        }
        let unusual = self.unusual(plan, (measure, bounds), first);
        let mut window = std::mem::take(self);
        self.baseline = std::mem::take(&mut window.baseline);
        window.kept.values().for_each(on_drop);
        if let Some(factor) = plan.shape.times_usual() {
            let now = window.measure(measure, plan);
            let usual = window.judged.and(self.baseline.usual(first.time_ms));
            // A reported window raises the baseline only a little, so that one fraud does not hide the next. A lasting
            // change is still learned within days.
            self.baseline
                .learn(first.time_ms, usual.map_or(now, |usual| (1.5 * usual).max(now / factor / 4.0).min(now)));
            return unusual;
        }
        let evidence: Vec<&Entry> = match measure {
            Measure::Share => window.with_share_within(bounds),
            _ if within(bounds, window.measure(measure, plan)) => window.kept.values().take(EVIDENCE_MAX).collect(),
            _ => Vec::new(),
        };
        (!evidence.is_empty()).then(|| Satisfied::of(first, evidence))
    }

    /// Reports a window once, as soon as it exceeds its baseline, so that a fraud cannot run until the window ends.
    fn unusual(
        &mut self,
        plan: &CorrelationPlan,
        (measure, bounds): (Measure, &[Bound]),
        first: OrderKey,
    ) -> Option<Satisfied> {
        let factor = plan.shape.times_usual().filter(|_| self.judged.is_none())?;
        let now = Some(self.measure(measure, plan)).filter(|now| within(bounds, *now))?;
        let usual = self.baseline.usual(first.time_ms).filter(|usual| now > factor * usual)?;
        self.judged = Some(first);
        Some(Satisfied {
            against: Some((now, usual)),
            ..Satisfied::of(first, self.kept.values().take(EVIDENCE_MAX).collect())
        })
    }

    fn measure(&self, measure: Measure, plan: &CorrelationPlan) -> f64 {
        match measure {
            Measure::Events => self.count as f64,
            Measure::Distinct => self.counts.len() as f64,
            Measure::InOrder => self.longest_order(plan) as f64,
            Measure::Sum => from_fixed(self.sum),
            Measure::Average => from_fixed(self.sum) / self.count.max(1) as f64,
            Measure::Percentile(percent) => {
                let kept: u64 = self.counts.values().sum();
                let rank = ((percent / 100.0 * kept as f64).ceil() as u64).max(1);
                let mut passed = 0;
                let at = self.counts.iter().find(|(_, count)| {
                    passed += **count;
                    passed >= rank
                });
                at.map_or(0.0, |(value, _)| if let Amount::Number(parts) = value { from_fixed(*parts) } else { 0.0 })
            }
            // `with_share_within` evaluates each value.
            Measure::Share => 0.0,
        }
    }

    /// Returns the entries whose value has a share within the bounds.
    fn with_share_within(&self, bounds: &[Bound]) -> Vec<&Entry> {
        let share = |value: &Amount| {
            let count = self.counts.get(value).copied().unwrap_or(0);
            100.0 * count as f64 / self.count.max(1) as f64
        };
        let is_evidence = |entry: &&Entry| entry.value.as_ref().is_some_and(|value| within(bounds, share(value)));
        self.kept.values().filter(is_evidence).take(EVIDENCE_MAX).collect()
    }

    /// Returns the length of the longest sequence of matches in the order of the rules.
    fn longest_order(&self, plan: &CorrelationPlan) -> usize {
        // The length of the longest sequence that ends with each rule of the list.
        let mut best = vec![0_usize; plan.slots.len()];
        for entry in self.kept.values() {
            for index in (0..best.len()).rev().filter(|index| plan.slots[*index] == entry.key.slot) {
                let before = best[..index].iter().copied().max().unwrap_or(0);
                best[index] = best[index].max(before + 1);
            }
        }
        best.into_iter().max().unwrap_or(0)
    }

    /// Returns whether a window is open and began before the given entry.
    pub(super) fn begins_before(&self, key: &OrderKey) -> bool {
        self.kept.first_key_value().is_some_and(|(first, _)| first < key)
    }

    pub(super) fn kept(&self) -> &BTreeMap<OrderKey, Entry> {
        &self.kept
    }
}
