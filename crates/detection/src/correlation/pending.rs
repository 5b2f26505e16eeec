//! The pending entries of a key, which the watermark has not passed yet.
//!
//! An entry that arrives in order is evaluated at once. After an insertion out of order or a removal, entries are
//! replayed from the last checkpoint before it; a checkpoint is a copy of the [`Evaluator`]. The replay stops at the
//! first later checkpoint whose state is unchanged, since most such entries change little. Out-of-order entries are
//! deferred until the caller flushes, so that a batch of them needs one replay.
//!
//! Invariant: for an eager condition without deferred entries, the results equal those of evaluating all pending
//! entries in order.

use super::entry::{Amount, Entry, Match, OrderKey, Role};
use super::ordered::OrderedMap;
use super::reading::{Context, Evaluator, Outcome};
use crate::alert::Alert;
use crate::id::AlertId;
use crate::rules::{CorrelationPlan, Shape};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The minimum number of entries between two checkpoints. The distance grows with the size of the window state.
const CHECKPOINT_EVERY: usize = 64;

/// Pending entries and the results of their evaluation.
#[derive(Clone, Debug)]
pub(super) struct PendingEntries {
    entries: OrderedMap<OrderKey, Entry>,
    /// The state after all entries.
    live: Evaluator,
    /// The satisfied windows, by the entry that completed them.
    results: OrderedMap<OrderKey, Match>,
    /// Checkpoints: the state after some of the entries.
    checkpoints: BTreeMap<OrderKey, Evaluator>,
    since_checkpoint: usize,
    /// The first and the last deferred entry: those that were inserted without being evaluated.
    unsettled: Option<(OrderKey, OrderKey)>,
}

impl PendingEntries {
    /// Returns an empty list. `initial` is the state before its first entry.
    pub(super) fn new(initial: Evaluator) -> Self {
        Self {
            entries: OrderedMap::default(),
            live: initial,
            results: OrderedMap::default(),
            checkpoints: BTreeMap::new(),
            since_checkpoint: 0,
            unsettled: None,
        }
    }

    pub(super) fn entries(&self) -> &OrderedMap<OrderKey, Entry> {
        &self.entries
    }

    /// Returns the time of the first entry, or 0.
    pub(super) fn first_ms(&self) -> u64 {
        self.entries.first_key().map_or(0, |key| key.time_ms)
    }

    /// Returns whether all entries are evaluated, and none completes a satisfied window.
    pub(super) fn is_unsatisfied(&self) -> bool {
        self.unsettled.is_none() && self.results.is_empty()
    }

    /// Drops each entry between two of the same value that lie within one timespan. Every window still has the same
    /// distinct values, so a threshold is reached at the same time, whatever arrives later.
    pub(super) fn thin_out(&mut self, ctx: Context<'_>, folded: &Evaluator, on_drop: &mut dyn FnMut(&Entry)) {
        // For each value, the last entry that is certainly retained, and the last entry overall.
        let mut last_of: BTreeMap<&Option<Amount>, (OrderKey, OrderKey)> = BTreeMap::new();
        let mut surplus = Vec::new();
        for entry in self.entries.values() {
            let key = &entry.key;
            let (kept, last) = last_of.entry(&entry.value).or_insert((*key, *key));
            if last != kept && key.time_ms - kept.time_ms <= ctx.plan.timespan_ms {
                surplus.push(*last);
            } else {
                *kept = *last;
            }
            *last = *key;
        }
        surplus.iter().filter_map(|key| self.entries.remove(key)).for_each(|entry| on_drop(&entry));
        self.reevaluate(ctx, folded);
    }

    /// Returns whether an entry completes a satisfied window.
    pub(super) fn has_matches(&self) -> bool {
        !self.results.is_empty()
    }

    /// Returns the entries after a key, or all of them, each with its role in bursts.
    pub(super) fn roles_after(&self, key: Option<OrderKey>) -> impl Iterator<Item = (&Entry, Role)> {
        let mut results = self.results.values_after(key).peekable();
        self.entries.values_after(key).map(move |entry| {
            // The result of an entry that was just removed may still be there.
            while results.next_if(|matched| matched.occurrence.key < entry.key).is_some() {}
            (entry, Role::of(results.next_if(|matched| matched.occurrence.key == entry.key)))
        })
    }

    /// Inserts an entry without evaluating it.
    pub(super) fn insert_only(&mut self, entry: Entry) {
        self.entries.insert(entry.key, entry);
    }

    /// Inserts an entry and returns what changes. An entry that is out of order may wait for [`Self::settle`].
    pub(super) fn put(&mut self, ctx: Context<'_>, entry: Entry) -> Outcome {
        let key = entry.key;
        // A replay is already due, so the entry only widens its range.
        if let Some((first, last)) = self.unsettled {
            self.entries.insert(key, entry);
            self.unsettled = Some((first.min(key), last.max(key)));
            return Outcome::default();
        }
        // In order: evaluate it now. Otherwise patch the later states, or defer it until `flush`.
        if self.entries.last_key().is_none_or(|last| last < key) {
            let mut outcome = Outcome::default();
            let matched = self.live.step(ctx, &entry, None, &mut |_| {});
            self.entries.insert(key, entry);
            self.add_checkpoint(key);
            if let Some(matched) = matched {
                outcome.record(&matched);
                self.results.insert(key, matched);
            }
            return outcome;
        }
        if !self.try_patch(ctx.plan, &entry) {
            self.unsettled = Some((key, key));
        }
        self.entries.insert(key, entry);
        Outcome::default()
    }

    /// Returns the first entry that waits to be evaluated.
    pub(super) fn first_unsettled(&self) -> Option<OrderKey> {
        self.unsettled.map(|(first, _)| first)
    }

    /// Replays the deferred entries and returns what changes. `finalised` is the state before all pending entries.
    pub(super) fn settle(&mut self, ctx: Context<'_>, folded: &Evaluator) -> Outcome {
        self.unsettled.map_or_else(Outcome::default, |(first, last)| self.replay(ctx, folded, first..=last))
    }

    /// Evaluates all entries from scratch. The results are not returned, because they were reported before.
    pub(super) fn reevaluate(&mut self, ctx: Context<'_>, folded: &Evaluator) {
        self.checkpoints.clear();
        self.results = OrderedMap::default();
        let _ = self.replay_all(ctx, folded);
    }

    /// Removes the first entry if it is older than `time_ms`. Returns it with the satisfied window that it completed.
    pub(super) fn pop_before(&mut self, time_ms: u64) -> Option<(Entry, Option<Match>)> {
        let first = self.entries.first_key().filter(|first| first.time_ms < time_ms)?;
        let entry = self.entries.remove(&first)?;
        self.checkpoints.remove(&entry.key);
        let matched = self.results.remove(&entry.key);
        Some((entry, matched))
    }

    /// Removes an entry without evaluating the later ones again.
    pub(super) fn take(&mut self, key: &OrderKey) -> Option<Entry> {
        self.entries.remove(key)
    }

    /// Stores a checkpoint of the current state if the last one is far enough behind.
    fn add_checkpoint(&mut self, key: OrderKey) {
        self.since_checkpoint += 1;
        let size = self.live.window_state.len();
        self.live.peak = self.live.peak.max(size);
        if self.since_checkpoint >= CHECKPOINT_EVERY.max(size) {
            self.since_checkpoint = 0;
            self.checkpoints.insert(key, self.live.clone());
            self.live.peak = size;
        }
    }

    /// A shortcut for counts of distinct values that stay below the threshold even with this entry: adds it to all
    /// later checkpoints and to the current state without a replay. Returns whether it did so.
    fn try_patch(&mut self, plan: &CorrelationPlan, entry: &Entry) -> bool {
        let Shape::Distinct { at_least } = plan.shape else { return false };
        let Some(last) = self.entries.last_key() else { return false };
        let after = || self.checkpoints.range(entry.key..).map(|(_, mark)| mark).chain([&self.live]);
        if after().any(|state| state.peak + 1 >= at_least as usize) {
            return false;
        }
        let after =
            self.checkpoints.range_mut(entry.key..).map(|(key, mark)| (*key, mark)).chain([(last, &mut self.live)]);
        for (until, state) in after {
            state.window_state.patch(plan, entry, until);
            state.peak += 1;
        }
        true
    }

    /// Evaluates all entries again and returns what changed.
    pub(super) fn replay_all(&mut self, ctx: Context<'_>, folded: &Evaluator) -> Outcome {
        let last = self.unsettled.map_or(OrderKey::at(0), |(_, last)| last);
        self.replay(ctx, folded, OrderKey::at(0)..=last)
    }

    /// Evaluates the entries again after the one with this key was removed, and returns what changed.
    pub(super) fn replay_without(&mut self, ctx: Context<'_>, folded: &Evaluator, key: OrderKey) -> Outcome {
        self.replay(ctx, folded, key..=key)
    }

    /// Replays the `changed` range, and further entries until the state equals a checkpoint. Returns what changed.
    fn replay(&mut self, ctx: Context<'_>, folded: &Evaluator, changed: RangeInclusive<OrderKey>) -> Outcome {
        let (from, until) = changed.into_inner();
        self.unsettled = None;
        let mark = self.checkpoints.range(..from).next_back();
        let (begin, start) = mark.map_or((None, folded), |(key, state)| (Some(*key), state));
        // The peak is counted from this checkpoint on.
        let peak = start.window_state.len();
        let before = std::mem::replace(&mut self.live, Evaluator { peak, ..start.clone() });
        let since_checkpoint = std::mem::replace(&mut self.since_checkpoint, 0);
        let mut change = Change::default();
        // If the entry at `from` was removed, its checkpoint and result go too.
        if !self.entries.contains_key(&from) {
            self.checkpoints.remove(&from);
            change.compare(from, self.results.remove(&from), None);
        }
        let mut is_same = false;
        for entry in self.entries.values_after(begin) {
            let key = &entry.key;
            // Entries before the range only rebuild the state; the results of the others are compared with the old.
            if *key < from {
                self.live.step_again(ctx, entry, self.results.get(key), &mut |_| {});
            } else {
                let was = self.results.remove(key);
                let now = self.live.step(ctx, entry, was.as_ref(), &mut |_| {});
                change.compare(*key, was, now.as_ref());
                if let Some(now) = now {
                    self.results.insert(*key, now);
                }
            }
            let size = self.live.window_state.len();
            self.live.peak = self.live.peak.max(size);
            self.since_checkpoint += 1;
            // Stop at an unchanged checkpoint at or after the end of the range. Checkpoints before that are stale.
            match self.checkpoints.get_mut(key) {
                Some(mark) if *key >= until && mark.is_equivalent(&self.live) => {
                    is_same = true;
                    mark.peak = self.live.peak;
                    break;
                }
                Some(_) => drop(self.checkpoints.remove(key)),
                None => {}
            }
            if self.since_checkpoint >= CHECKPOINT_EVERY.max(size) {
                self.since_checkpoint = 0;
                self.checkpoints.insert(*key, self.live.clone());
                self.live.peak = size;
            }
        }
        if is_same {
            // All later states are unchanged.
            self.live = before;
            self.since_checkpoint = since_checkpoint;
        }
        change.outcome(&self.results, folded.alert.or(self.live.alert))
    }
}

/// The difference between earlier and new results.
#[derive(Default)]
struct Change {
    outcome: Outcome,
    old_alerts: BTreeMap<AlertId, Arc<Alert>>,
    new_alerts: BTreeMap<AlertId, Arc<Alert>>,
}

impl Change {
    /// Records how an entry's result changed: its satisfied window (`occurrence`), its alert, or both.
    fn compare(&mut self, key: OrderKey, was: Option<Match>, now: Option<&Match>) {
        let is_same = was.as_ref().map(|was| &was.occurrence) == now.map(|now| &now.occurrence);
        let id = |matched: &Match| matched.alert.as_ref().map(|alert| alert.id);
        if is_same && was.as_ref().map(id) == now.map(id) {
            return;
        }
        if let Some(now) = now {
            if !is_same {
                self.outcome.appeared.push(now.occurrence.clone());
            }
            self.new_alerts.extend(now.alert.iter().map(|alert| (alert.id, Arc::clone(alert))));
        }
        if let Some(was) = was {
            if !is_same {
                self.outcome.vanished.push(key);
            }
            self.old_alerts.extend(was.alert.map(|alert| (alert.id, alert)));
        }
    }

    /// Raises the new alerts. An alert that no longer holds is superseded by the latest one that begins no later than
    /// its end, or else by `fallback`.
    fn outcome(self, results: &OrderedMap<OrderKey, Match>, fallback: Option<AlertId>) -> Outcome {
        let Self { mut outcome, old_alerts, new_alerts } = self;
        for old in old_alerts.values().filter(|old| !new_alerts.contains_key(&old.id)) {
            let all = results.values().filter_map(|matched| matched.alert.as_deref());
            let covering = all.filter(|by| by.first_ms <= old.last_ms).max_by_key(|by| (by.last_ms, by.id));
            outcome.superseded.push((old.id, covering.map(|by| by.id).or(fallback)));
        }
        outcome.raised = new_alerts.into_values().filter(|alert| !old_alerts.contains_key(&alert.id)).collect();
        outcome
    }
}
