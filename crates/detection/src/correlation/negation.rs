//! Conditions with negated rules, such as `a and not b`. They are evaluated once no relevant entry can arrive any more.
//!
//! Each entry starts a window that lasts the timespan, and one [`Term`] must hold in it. Without an order, a negated
//! rule must not match within one timespan of all the positive matches. With an order, it must not match between its
//! neighbours in the rule list. A rule's slot is its position in that list.
//!
//! Invariant: windows are evaluated in order, at most once each, and only after their end has passed.

use super::entry::{OrderKey, SatisfiedWindow, WindowEntry};
use crate::id::EventId;
use crate::rules::{CorrelationPlan, Term};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The maximum number of entries. Beyond it the oldest are dropped.
const ENTRIES_MAX: usize = 4_096;

/// Entries whose windows are open, and earlier entries that may matter to them.
#[derive(Clone, Debug, Default)]
pub(super) struct NegationState {
    entries: BTreeMap<OrderKey, WindowEntry>,
    /// The last entry whose window was evaluated.
    pub(super) last_evaluated: Option<OrderKey>,
}

impl NegationState {
    /// Adds the next entry. Returns how many entries were dropped before their windows were evaluated.
    pub(super) fn step(
        &mut self,
        plan: &CorrelationPlan,
        terms: &[Term],
        entry: &WindowEntry,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> u64 {
        self.entries.insert(entry.key, entry.clone());
        if self.entries.len() > ENTRIES_MAX / 2 {
            self.redundant_entry(plan, terms).and_then(|key| self.entries.remove(&key)).iter().for_each(&mut *on_drop);
        }
        let mut lost = 0;
        while self.entries.len() > ENTRIES_MAX {
            if let Some((key, first)) = self.entries.pop_first() {
                lost += u64::from(self.last_evaluated.is_none_or(|last_evaluated| last_evaluated < key));
                on_drop(&first);
            }
        }
        lost
    }

    /// Returns the middle one of the last three entries if they are matches of one negated rule within a timespan. Any
    /// window that it would negate also contains one of the other two, so it can be dropped.
    fn redundant_entry(&self, plan: &CorrelationPlan, terms: &[Term]) -> Option<OrderKey> {
        let mut keys = self.entries.keys().rev();
        let last = keys.next()?;
        let middle = keys.next()?;
        let first = keys.next()?;
        let only_negates = terms.iter().all(|term| !term.positive.is_empty() && !term.positive.contains(&last.slot));
        let is_run = [first.slot, middle.slot] == [last.slot; 2] && last.time_ms - first.time_ms <= plan.timespan_ms;
        (only_negates && is_run).then_some(*middle)
    }

    /// Evaluates the windows that ended before `until_ms` until one is satisfied, and returns that one.
    pub(super) fn close(
        &mut self,
        plan: &CorrelationPlan,
        (terms, ordered): (&[Term], bool),
        until_ms: u64,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> Option<SatisfiedWindow> {
        let mut satisfied = None;
        // `first` is the oldest entry whose window is not evaluated yet. Stop if there is none or its window is open.
        while satisfied.is_none() {
            let from = self.last_evaluated.map_or(Unbounded, Excluded);
            let Some((&first, _)) = self.entries.range((from, Unbounded)).next() else { break };
            if first.time_ms.saturating_add(plan.timespan_ms) >= until_ms {
                break;
            }
            assert!(self.last_evaluated < Some(first), "windows are evaluated in order, once each");
            self.last_evaluated = Some(first);
            let match_term = |term| {
                if ordered { self.match_ordered(plan, term, first) } else { self.match_unordered(plan, term, first) }
            };
            satisfied = terms
                .iter()
                .find_map(match_term)
                .map(|keys| SatisfiedWindow::new(first, keys.iter().filter_map(|key| self.entries.get(key)).collect()));
        }
        if let Some(last_evaluated) = self.last_evaluated {
            // Later windows start no earlier than the one evaluated last, and look back at most one timespan.
            let needed_ms = last_evaluated.time_ms.saturating_sub(plan.timespan_ms);
            while let Some(first) = self.entries.first_entry().filter(|first| first.key().time_ms < needed_ms) {
                on_drop(&first.remove());
            }
        }
        satisfied
    }

    /// Returns the first match of each positive rule, if no negated rule matches near them.
    fn match_unordered(&self, plan: &CorrelationPlan, term: &Term, first: OrderKey) -> Option<Vec<OrderKey>> {
        if !term.positive.is_empty() && !term.positive.contains(&first.slot) {
            return None;
        }
        let end_ms = first.time_ms.saturating_add(plan.timespan_ms);
        let mut keys = vec![first];
        for slot in term.positive.iter().filter(|slot| **slot != first.slot) {
            keys.push(self.keys_between(first, end_ms).find(|key| key.slot == *slot)?);
        }
        let last_ms = keys.iter().map(|key| key.time_ms).max().unwrap_or(first.time_ms);
        let lookback = OrderKey::min_at(last_ms.saturating_sub(plan.timespan_ms));
        let is_negated = self.keys_between(lookback, end_ms).any(|key| term.negative.contains(&key.slot));
        if is_negated { None } else { Some(keys) }
    }

    /// Returns matches of the positive rules in order, if no negated rule matches at its position among them.
    fn match_ordered(&self, plan: &CorrelationPlan, term: &Term, first: OrderKey) -> Option<Vec<OrderKey>> {
        let first_slot = term.positive.first().copied();
        // The window must begin with the first positive rule, if the term has one, and never with a negated rule.
        if first_slot.is_some_and(|slot| slot != first.slot) || term.negative.contains(&first.slot) {
            return None;
        }
        // A negated rule's rank is the number of positive rules before it. Rank 0 also looks one timespan back.
        let rank = |slot: u32| term.positive.iter().take_while(|positive| **positive < slot).count();
        let lookback = OrderKey::min_at(first.time_ms.saturating_sub(plan.timespan_ms));
        let is_leading_negation = |key: &OrderKey| term.negative.contains(&key.slot) && rank(key.slot) == 0;
        if self.entries.range((Included(lookback), Excluded(first))).any(|(key, _)| is_leading_negation(key)) {
            return None;
        }
        // `prefixes[n]` holds matches of the first n positive rules. A negated match of rank n discards it.
        let mut prefixes: Vec<Option<Vec<OrderKey>>> = vec![None; term.positive.len() + 1];
        prefixes[usize::from(first_slot.is_some())] = Some(vec![first]);
        let end_ms = first.time_ms.saturating_add(plan.timespan_ms);
        for key in self.keys_between(first, end_ms).filter(|key| *key != first) {
            if term.negative.contains(&key.slot) {
                prefixes[rank(key.slot)] = None;
            }
            for step in (1..term.positive.len()).rev().filter(|step| term.positive[*step] == key.slot) {
                if let Some(mut sequence) = prefixes[step].clone() {
                    sequence.push(key);
                    prefixes[step + 1] = Some(sequence);
                }
            }
        }
        prefixes.pop().flatten()
    }

    fn keys_between(&self, from: OrderKey, until_ms: u64) -> impl Iterator<Item = OrderKey> {
        self.entries
            .range((Included(from), Unbounded))
            .map(|(key, _)| *key)
            .take_while(move |key| key.time_ms <= until_ms)
    }

    /// Returns whether a window that is not evaluated yet may need the entry.
    pub(super) fn may_need(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        self.last_evaluated
            .is_none_or(|last_evaluated| key.time_ms.saturating_add(plan.timespan_ms) >= last_evaluated.time_ms)
    }

    pub(super) fn entries(&self) -> &BTreeMap<OrderKey, WindowEntry> {
        &self.entries
    }
}

impl OrderKey {
    /// Returns a key that sorts before all entries of that time.
    pub(super) fn min_at(time_ms: u64) -> Self {
        Self { time_ms, sequence: 0, id: EventId::from_bytes([0; 16]), slot: 0 }
    }
}
