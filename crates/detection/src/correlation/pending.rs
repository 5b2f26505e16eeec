//! The pending entries of a key, which the watermark has not passed yet.
//!
//! An entry that arrives in order is evaluated at once. After an insertion out of order or a removal, entries are
//! replayed from the last checkpoint before it; a checkpoint is a copy of the [`Evaluator`]. The replay stops at the
//! first later checkpoint whose state is unchanged, since most such entries change little. Out-of-order entries are
//! deferred until the caller flushes, so that a batch of them needs one replay.
//!
//! Invariant: for an eager condition without deferred entries, the results equal those of evaluating all pending
//! entries in order.

use super::entry::{BurstRole, EntryValue, OrderKey, WindowEntry, WindowMatch};
use super::evaluator::{CorrelationOutcome, EvaluationContext, Evaluator};
use super::ordered_map::OrderedMap;
use crate::alert::Alert;
use crate::id::AlertId;
use crate::rules::{Condition, CorrelationPlan};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The minimum number of entries between two checkpoints. The distance grows with the size of the window state.
const CHECKPOINT_INTERVAL_MIN: usize = 64;

/// Pending entries and the results of their evaluation.
#[derive(Clone, Debug)]
pub(super) struct PendingEntries {
    entries: OrderedMap<OrderKey, WindowEntry>,
    /// The state after all entries.
    current: Evaluator,
    /// The satisfied windows, by the entry that completed them.
    results: OrderedMap<OrderKey, WindowMatch>,
    /// Checkpoints: the state after some of the entries.
    checkpoints: BTreeMap<OrderKey, Evaluator>,
    since_checkpoint: usize,
    /// The first and the last deferred entry: those that were inserted without being evaluated.
    deferred: Option<(OrderKey, OrderKey)>,
}

impl PendingEntries {
    /// Returns an empty list. `initial` is the state before its first entry.
    pub(super) fn new(initial: Evaluator) -> Self {
        Self {
            entries: OrderedMap::default(),
            current: initial,
            results: OrderedMap::default(),
            checkpoints: BTreeMap::new(),
            since_checkpoint: 0,
            deferred: None,
        }
    }

    pub(super) fn entries(&self) -> &OrderedMap<OrderKey, WindowEntry> {
        &self.entries
    }

    /// Returns the time of the first entry, or 0.
    pub(super) fn first_ms(&self) -> u64 {
        self.entries.first_key().map_or(0, |key| key.time_ms)
    }

    /// Returns whether all entries are evaluated, and none completes a satisfied window.
    pub(super) fn is_unsatisfied(&self) -> bool {
        self.deferred.is_none() && self.results.is_empty()
    }

    /// Drops each entry between two of the same value that lie within one timespan. Every window still has the same
    /// distinct values, so a threshold is reached at the same time, whatever arrives later.
    pub(super) fn compact(
        &mut self,
        ctx: EvaluationContext<'_>,
        finalised: &Evaluator,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) {
        // For each value, the last entry that is certainly retained, and the last entry overall.
        let mut last_by_value: BTreeMap<&Option<EntryValue>, (OrderKey, OrderKey)> = BTreeMap::new();
        let mut redundant = Vec::new();
        for entry in self.entries.values() {
            let key = &entry.key;
            let (retained, last) = last_by_value.entry(&entry.value).or_insert((*key, *key));
            if last != retained && key.time_ms - retained.time_ms <= ctx.plan.timespan_ms {
                redundant.push(*last);
            } else {
                *retained = *last;
            }
            *last = *key;
        }
        redundant.iter().filter_map(|key| self.entries.remove(key)).for_each(|entry| on_drop(&entry));
        self.reevaluate(ctx, finalised);
    }

    /// Returns whether an entry completes a satisfied window.
    pub(super) fn has_matches(&self) -> bool {
        !self.results.is_empty()
    }

    /// Returns the entries after a key, or all of them, each with its role in bursts.
    pub(super) fn roles_after(&self, key: Option<OrderKey>) -> impl Iterator<Item = (&WindowEntry, BurstRole)> {
        let mut results = self.results.values_after(key).peekable();
        self.entries.values_after(key).map(move |entry| {
            // The result of an entry that was just removed may still be there.
            while results.next_if(|matched| matched.occurrence.key < entry.key).is_some() {}
            (entry, BurstRole::from_match(results.next_if(|matched| matched.occurrence.key == entry.key)))
        })
    }

    /// Inserts an entry without evaluating it.
    pub(super) fn insert_unevaluated(&mut self, entry: WindowEntry) {
        self.entries.insert(entry.key, entry);
    }

    /// Inserts an entry and returns what changes. An entry that is out of order may wait for [`Self::flush`].
    pub(super) fn insert(&mut self, ctx: EvaluationContext<'_>, entry: WindowEntry) -> CorrelationOutcome {
        let key = entry.key;
        // A replay is already due, so the entry only widens its range.
        if let Some((first, last)) = self.deferred {
            self.entries.insert(key, entry);
            self.deferred = Some((first.min(key), last.max(key)));
            return CorrelationOutcome::default();
        }
        // In order: evaluate it now. Otherwise patch the later states, or defer it until `flush`.
        if self.entries.last_key().is_none_or(|last| last < key) {
            let mut outcome = CorrelationOutcome::default();
            let matched = self.current.step(ctx, &entry, None, &mut |_| {});
            self.entries.insert(key, entry);
            self.add_checkpoint(key);
            if let Some(matched) = matched {
                outcome.record(&matched);
                self.results.insert(key, matched);
            }
            return outcome;
        }
        if !self.try_patch(ctx.plan, &entry) {
            self.deferred = Some((key, key));
        }
        self.entries.insert(key, entry);
        CorrelationOutcome::default()
    }

    /// Returns the first entry that waits to be evaluated.
    pub(super) fn first_deferred(&self) -> Option<OrderKey> {
        self.deferred.map(|(first, _)| first)
    }

    /// Replays the deferred entries and returns what changes. `finalised` is the state before all pending entries.
    pub(super) fn flush(&mut self, ctx: EvaluationContext<'_>, finalised: &Evaluator) -> CorrelationOutcome {
        self.deferred
            .map_or_else(CorrelationOutcome::default, |(first, last)| self.replay(ctx, finalised, first..=last))
    }

    /// Evaluates all entries from scratch. The results are not returned, because they were reported before.
    pub(super) fn reevaluate(&mut self, ctx: EvaluationContext<'_>, finalised: &Evaluator) {
        self.checkpoints.clear();
        self.results = OrderedMap::default();
        let _ = self.replay_all(ctx, finalised);
    }

    /// Removes the first entry if it is older than `time_ms`. Returns it with the satisfied window that it completed.
    pub(super) fn pop_before(&mut self, time_ms: u64) -> Option<(WindowEntry, Option<WindowMatch>)> {
        let first = self.entries.first_key().filter(|first| first.time_ms < time_ms)?;
        let entry = self.entries.remove(&first)?;
        self.checkpoints.remove(&entry.key);
        let matched = self.results.remove(&entry.key);
        Some((entry, matched))
    }

    /// Removes an entry without evaluating the later ones again.
    pub(super) fn remove(&mut self, key: &OrderKey) -> Option<WindowEntry> {
        self.entries.remove(key)
    }

    /// Stores a checkpoint of the current state if the last one is far enough behind.
    fn add_checkpoint(&mut self, key: OrderKey) {
        self.since_checkpoint += 1;
        let size = self.current.window_state.len();
        self.current.peak_entries = self.current.peak_entries.max(size);
        if self.since_checkpoint >= CHECKPOINT_INTERVAL_MIN.max(size) {
            self.since_checkpoint = 0;
            self.checkpoints.insert(key, self.current.clone());
            self.current.peak_entries = size;
        }
    }

    /// A shortcut for counts of distinct values that stay below the threshold even with this entry: adds it to all
    /// later checkpoints and to the current state without a replay. Returns whether it did so.
    fn try_patch(&mut self, plan: &CorrelationPlan, entry: &WindowEntry) -> bool {
        let Condition::Distinct { at_least } = plan.condition else { return false };
        let Some(last) = self.entries.last_key() else { return false };
        let later_states =
            || self.checkpoints.range(entry.key..).map(|(_, checkpoint)| checkpoint).chain([&self.current]);
        if later_states().any(|state| state.peak_entries + 1 >= at_least as usize) {
            return false;
        }
        let later_states = self
            .checkpoints
            .range_mut(entry.key..)
            .map(|(key, checkpoint)| (*key, checkpoint))
            .chain([(last, &mut self.current)]);
        for (until, state) in later_states {
            state.window_state.patch(plan, entry, until);
            state.peak_entries += 1;
        }
        true
    }

    /// Evaluates all entries again and returns what changed.
    pub(super) fn replay_all(&mut self, ctx: EvaluationContext<'_>, finalised: &Evaluator) -> CorrelationOutcome {
        let last = self.deferred.map_or(OrderKey::min_at(0), |(_, last)| last);
        self.replay(ctx, finalised, OrderKey::min_at(0)..=last)
    }

    /// Evaluates the entries again after the one with this key was removed, and returns what changed.
    pub(super) fn replay_without(
        &mut self,
        ctx: EvaluationContext<'_>,
        finalised: &Evaluator,
        key: OrderKey,
    ) -> CorrelationOutcome {
        self.replay(ctx, finalised, key..=key)
    }

    /// Replays the `changed` range, and further entries until the state equals a checkpoint. Returns what changed.
    fn replay(
        &mut self,
        ctx: EvaluationContext<'_>,
        finalised: &Evaluator,
        changed: RangeInclusive<OrderKey>,
    ) -> CorrelationOutcome {
        let (from, until) = changed.into_inner();
        self.deferred = None;
        let checkpoint = self.checkpoints.range(..from).next_back();
        let (start_key, start_state) = checkpoint.map_or((None, finalised), |(key, state)| (Some(*key), state));
        // The peak is counted from this checkpoint on.
        let peak = start_state.window_state.len();
        let previous_state =
            std::mem::replace(&mut self.current, Evaluator { peak_entries: peak, ..start_state.clone() });
        let since_checkpoint = std::mem::replace(&mut self.since_checkpoint, 0);
        let mut diff = ResultDiff::default();
        // If the entry at `from` was removed, its checkpoint and result go too.
        if !self.entries.contains_key(&from) {
            self.checkpoints.remove(&from);
            diff.compare(from, self.results.remove(&from), None);
        }
        let mut has_converged = false;
        for entry in self.entries.values_after(start_key) {
            let key = &entry.key;
            // Entries before the range only rebuild the state; the results of the others are compared with the old.
            if *key < from {
                self.current.replay_step(ctx, entry, self.results.get(key), &mut |_| {});
            } else {
                let old = self.results.remove(key);
                let new = self.current.step(ctx, entry, old.as_ref(), &mut |_| {});
                diff.compare(*key, old, new.as_ref());
                if let Some(new) = new {
                    self.results.insert(*key, new);
                }
            }
            let size = self.current.window_state.len();
            self.current.peak_entries = self.current.peak_entries.max(size);
            self.since_checkpoint += 1;
            // Stop at an unchanged checkpoint at or after the end of the range. Checkpoints before that are stale.
            match self.checkpoints.get_mut(key) {
                Some(checkpoint) if *key >= until && checkpoint.is_equivalent(&self.current) => {
                    has_converged = true;
                    checkpoint.peak_entries = self.current.peak_entries;
                    break;
                }
                Some(_) => drop(self.checkpoints.remove(key)),
                None => {}
            }
            if self.since_checkpoint >= CHECKPOINT_INTERVAL_MIN.max(size) {
                self.since_checkpoint = 0;
                self.checkpoints.insert(*key, self.current.clone());
                self.current.peak_entries = size;
            }
        }
        if has_converged {
            // All later states are unchanged.
            self.current = previous_state;
            self.since_checkpoint = since_checkpoint;
        }
        diff.into_outcome(&self.results, finalised.alert.or(self.current.alert))
    }
}

/// The difference between earlier and new results.
#[derive(Default)]
struct ResultDiff {
    outcome: CorrelationOutcome,
    old_alerts: BTreeMap<AlertId, Arc<Alert>>,
    new_alerts: BTreeMap<AlertId, Arc<Alert>>,
}

impl ResultDiff {
    /// Records how an entry's result changed: its satisfied window (`occurrence`), its alert, or both.
    fn compare(&mut self, key: OrderKey, old: Option<WindowMatch>, new: Option<&WindowMatch>) {
        let is_same = old.as_ref().map(|old| &old.occurrence) == new.map(|new| &new.occurrence);
        let id = |matched: &WindowMatch| matched.alert.as_ref().map(|alert| alert.id);
        if is_same && old.as_ref().map(id) == new.map(id) {
            return;
        }
        if let Some(new) = new {
            if !is_same {
                self.outcome.added_windows.push(new.occurrence.clone());
            }
            self.new_alerts.extend(new.alert.iter().map(|alert| (alert.id, Arc::clone(alert))));
        }
        if let Some(old) = old {
            if !is_same {
                self.outcome.removed_windows.push(key);
            }
            self.old_alerts.extend(old.alert.map(|alert| (alert.id, alert)));
        }
    }

    /// Raises the new alerts. An alert that no longer holds is superseded by the latest one that begins no later than
    /// its end, or else by `fallback`.
    fn into_outcome(
        self,
        results: &OrderedMap<OrderKey, WindowMatch>,
        fallback: Option<AlertId>,
    ) -> CorrelationOutcome {
        let Self { mut outcome, old_alerts, new_alerts } = self;
        for old in old_alerts.values().filter(|old| !new_alerts.contains_key(&old.id)) {
            let alerts = results.values().filter_map(|matched| matched.alert.as_deref());
            let covering = alerts
                .filter(|candidate| candidate.first_ms <= old.last_ms)
                .max_by_key(|candidate| (candidate.last_ms, candidate.id));
            outcome.superseded.push((old.id, covering.map(|candidate| candidate.id).or(fallback)));
        }
        outcome.raised = new_alerts.into_values().filter(|alert| !old_alerts.contains_key(&alert.id)).collect();
        outcome
    }
}
