//! The pending entries of a key, which the watermark has not passed yet.
//!
//! They are evaluated in order, and again from the place where an entry is inserted or removed. The evaluation stops as
//! soon as it reaches the same state as before, since most out-of-order entries change little. Out-of-order entries that
//! arrive together are evaluated together, when the caller settles them.

use super::burst::Role;
use super::entry::{Entry, OrderKey, Said};
use super::reading::{Of, Outcome, Reading};
use super::shape::Shape;
use crate::alert::Alert;
use crate::id::AlertId;
use crate::rules::CorrelationPlan;
use crate::summary::EventSummary;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The minimum number of entries between two checkpoints. The distance grows with the size of the window state.
const MARK_EVERY: usize = 64;

/// Pending entries and the results of their evaluation.
#[derive(Clone, Debug)]
pub(super) struct PendingEntries {
    entries: BTreeMap<OrderKey, Entry>,
    /// The state after all entries.
    live: Reading,
    /// The satisfied windows, by the entry that completed them.
    said: BTreeMap<OrderKey, Said>,
    /// Checkpoints: the state after some of the entries.
    marks: BTreeMap<OrderKey, Reading>,
    since_mark: usize,
    /// The first and the last entry that were inserted without evaluating them.
    unsettled: Option<(OrderKey, OrderKey)>,
}

impl PendingEntries {
    /// Returns an empty list. `begun` is the state before its first entry.
    pub(super) fn new(begun: Reading) -> Self {
        let (entries, said, marks) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { entries, live: begun, said, marks, since_mark: 0, unsettled: None }
    }

    pub(super) fn entries(&self) -> &BTreeMap<OrderKey, Entry> {
        &self.entries
    }

    /// Returns the time, the events and the role in bursts of each entry.
    pub(super) fn read(&self) -> impl Iterator<Item = (u64, &[Arc<EventSummary>], Role)> {
        let read = |entry: &Entry| Role::of(self.said.get(&entry.key));
        self.entries.values().map(move |entry| (entry.key.time_ms, &entry.events[..], read(entry)))
    }

    /// Inserts an entry without evaluating it.
    pub(super) fn hold(&mut self, entry: Entry) {
        self.entries.insert(entry.key, entry);
    }

    /// Inserts an entry and returns what changes. An entry that is out of order may wait for [`Self::settle`].
    pub(super) fn put(&mut self, of: Of<'_>, entry: Entry) -> Outcome {
        let key = entry.key;
        if let Some((first, last)) = self.unsettled {
            self.entries.insert(key, entry);
            self.unsettled = Some((first.min(key), last.max(key)));
            return Outcome::default();
        }
        if self.entries.last_key_value().is_none_or(|(last, _)| *last < key) {
            let mut outcome = Outcome::default();
            let said = self.live.step(of, &entry, None, &mut |_| {});
            self.entries.insert(key, entry);
            self.mark(key);
            if let Some(said) = said {
                outcome.tell(&said);
                self.said.insert(key, said);
            }
            return outcome;
        }
        if !self.slip_in(of.plan, &entry) {
            self.unsettled = Some((key, key));
        }
        self.entries.insert(key, entry);
        Outcome::default()
    }

    /// Returns the time of the first entry that waits to be evaluated.
    pub(super) fn unsettled_ms(&self) -> Option<u64> {
        self.unsettled.map(|(first, _)| first.time_ms)
    }

    /// Evaluates the entries that wait for it and returns what changes. `folded` is the state before all pending
    /// entries.
    pub(super) fn settle(&mut self, of: Of<'_>, folded: &Reading) -> Outcome {
        self.unsettled.map_or_else(Outcome::default, |(first, last)| self.read_again(of, folded, first..=last))
    }

    /// Evaluates all entries again after the plan changed. The results are not returned, because they were reported
    /// before.
    pub(super) fn say_again(&mut self, of: Of<'_>, folded: &Reading) {
        self.marks.clear();
        self.said.clear();
        let _ = self.read_all_again(of, folded);
    }

    /// Removes the first entry if it is older than `time_ms`. Returns it with the satisfied window that it completed.
    pub(super) fn pop_before(&mut self, time_ms: u64) -> Option<(Entry, Option<Said>)> {
        let first = self.entries.first_entry().filter(|first| first.key().time_ms < time_ms)?;
        let entry = first.remove();
        self.marks.remove(&entry.key);
        let said = self.said.remove(&entry.key);
        Some((entry, said))
    }

    /// Removes an entry without evaluating the later ones again.
    pub(super) fn take(&mut self, key: &OrderKey) -> Option<Entry> {
        self.entries.remove(key)
    }

    /// Stores a checkpoint of the current state if the last one is far enough behind.
    fn mark(&mut self, key: OrderKey) {
        self.since_mark += 1;
        let size = self.live.window_state.len();
        self.live.peak = self.live.peak.max(size);
        if self.since_mark >= MARK_EVERY.max(size) {
            self.since_mark = 0;
            self.marks.insert(key, self.live.clone());
            self.live.peak = size;
        }
    }

    /// Inserts an entry into all later states if it cannot satisfy any further window. Returns whether it did so.
    fn slip_in(&mut self, plan: &CorrelationPlan, entry: &Entry) -> bool {
        let Shape::Distinct { at_least } = plan.shape else { return false };
        let Some((last, _)) = self.entries.last_key_value() else { return false };
        let after = || self.marks.range(entry.key..).map(|(_, mark)| mark).chain([&self.live]);
        if after().any(|reading| reading.peak + 1 >= at_least as usize) {
            return false;
        }
        let after = self.marks.range_mut(entry.key..).map(|(key, mark)| (*key, mark)).chain([(*last, &mut self.live)]);
        for (until, reading) in after {
            reading.window_state.slip_in(plan, entry, until);
            reading.peak += 1;
        }
        true
    }

    /// Evaluates all entries again and returns what changed.
    pub(super) fn read_all_again(&mut self, of: Of<'_>, folded: &Reading) -> Outcome {
        let last = self.unsettled.map_or(OrderKey::at(0), |(_, last)| last);
        self.read_again(of, folded, OrderKey::at(0)..=last)
    }

    /// Evaluates the entries again after the one with this key was removed, and returns what changed.
    pub(super) fn read_without(&mut self, of: Of<'_>, folded: &Reading, key: OrderKey) -> Outcome {
        self.read_again(of, folded, key..=key)
    }

    /// Evaluates entries again, from the first to the last changed one and on until nothing differs from before. Returns
    /// what changed.
    fn read_again(&mut self, of: Of<'_>, folded: &Reading, changed: RangeInclusive<OrderKey>) -> Outcome {
        let (from, until) = changed.into_inner();
        self.unsettled = None;
        let mark = self.marks.range(..from).next_back();
        let (begin, start) = mark.map_or((Unbounded, folded), |(key, reading)| (Excluded(*key), reading));
        // The peak is counted from this checkpoint on.
        let peak = start.window_state.len();
        let before = std::mem::replace(&mut self.live, Reading { peak, ..start.clone() });
        let since_mark = std::mem::replace(&mut self.since_mark, 0);
        let mut change = Change::default();
        if !self.entries.contains_key(&from) {
            self.marks.remove(&from);
            change.compare(from, self.said.remove(&from), None);
        }
        let mut is_same = false;
        for (key, entry) in self.entries.range((begin, Unbounded)) {
            if *key < from {
                self.live.step_again(of, entry, self.said.get(key), &mut |_| {});
            } else {
                let was = self.said.remove(key);
                let now = self.live.step(of, entry, was.as_ref(), &mut |_| {});
                change.compare(*key, was, now.as_ref());
                if let Some(now) = now {
                    self.said.insert(*key, now);
                }
            }
            let size = self.live.window_state.len();
            self.live.peak = self.live.peak.max(size);
            self.since_mark += 1;
            match self.marks.get_mut(key) {
                Some(mark) if *key >= until && mark.is_as(&self.live) => {
                    is_same = true;
                    mark.peak = self.live.peak;
                    break;
                }
                Some(_) => drop(self.marks.remove(key)),
                None => {}
            }
            if self.since_mark >= MARK_EVERY.max(size) {
                self.since_mark = 0;
                self.marks.insert(*key, self.live.clone());
                self.live.peak = size;
            }
        }
        if is_same {
            // All later states are unchanged.
            (self.live, self.since_mark) = (before, since_mark);
        }
        change.outcome(&self.said, folded.alert.or(self.live.alert))
    }
}

/// The difference between earlier and new results.
#[derive(Default)]
struct Change {
    outcome: Outcome,
    stood: BTreeMap<AlertId, Arc<Alert>>,
    stand: BTreeMap<AlertId, Arc<Alert>>,
}

impl Change {
    fn compare(&mut self, key: OrderKey, was: Option<Said>, now: Option<&Said>) {
        let is_same = was.as_ref().map(|was| &was.occurrence) == now.map(|now| &now.occurrence);
        let id = |said: &Said| said.alert.as_ref().map(|alert| alert.id);
        if is_same && was.as_ref().map(id) == now.map(id) {
            return;
        }
        if let Some(now) = now {
            if !is_same {
                self.outcome.appeared.push(now.occurrence.clone());
            }
            self.stand.extend(now.alert.iter().map(|alert| (alert.id, Arc::clone(alert))));
        }
        if let Some(was) = was {
            if !is_same {
                self.outcome.vanished.push(key);
            }
            self.stood.extend(was.alert.map(|alert| (alert.id, alert)));
        }
    }

    fn outcome(self, said: &BTreeMap<OrderKey, Said>, or: Option<AlertId>) -> Outcome {
        let Self { mut outcome, stood, stand } = self;
        for old in stood.values().filter(|old| !stand.contains_key(&old.id)) {
            let all = said.values().filter_map(|said| said.alert.as_deref());
            let covering = all.filter(|by| by.first_ms <= old.last_ms).max_by_key(|by| (by.last_ms, by.id));
            outcome.superseded.push((old.id, covering.map(|by| by.id).or(or)));
        }
        outcome.raised = stand.into_values().filter(|alert| !stood.contains_key(&alert.id)).collect();
        outcome
    }
}
