//! Conditions that require some rules not to match, judged once no relevant entry can arrive any more.
//!
//! Each entry begins a window that lasts the timespan. Without an order, a negated rule must not match within one
//! timespan of all the positive matches. With an order, it must not match at its place in the order.

use super::entry::{Entry, OrderKey, Satisfied};
use super::shape::Way;
use crate::id::EventId;
use crate::rules::CorrelationPlan;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The maximum number of kept entries. Beyond it the oldest are dropped.
const KEPT_MAX: usize = 4_096;

/// Entries whose windows are open, and earlier entries that may matter to them.
#[derive(Clone, Debug, Default)]
pub(super) struct Absent {
    kept: BTreeMap<OrderKey, Entry>,
    /// The last entry whose window was judged.
    pub(super) judged: Option<OrderKey>,
}

impl Absent {
    /// Reads the next entry. Returns how many entries were dropped before their windows were judged.
    pub(super) fn step(&mut self, entry: &Entry, drop: &mut dyn FnMut(&Entry)) -> u64 {
        self.kept.insert(entry.key, entry.clone());
        let mut lost = 0;
        while self.kept.len() > KEPT_MAX {
            if let Some((key, first)) = self.kept.pop_first() {
                lost += u64::from(self.judged.is_none_or(|judged| judged < key));
                drop(&first);
            }
        }
        lost
    }

    /// Judges windows that ended before `until_ms` until one is satisfied, and returns that one.
    pub(super) fn close(
        &mut self,
        plan: &CorrelationPlan,
        (ways, ordered): (&[Way], bool),
        until_ms: u64,
        drop: &mut dyn FnMut(&Entry),
    ) -> Option<Satisfied> {
        let mut found = None;
        while found.is_none() {
            let from = self.judged.map_or(Unbounded, Excluded);
            let Some((&first, _)) = self.kept.range((from, Unbounded)).next() else { break };
            if first.time_ms.saturating_add(plan.timespan_ms) >= until_ms {
                break;
            }
            self.judged = Some(first);
            let judge = |way| if ordered { self.in_order(plan, way, first) } else { self.together(plan, way, first) };
            found = ways
                .iter()
                .find_map(judge)
                .map(|keys| Satisfied::of(first, keys.iter().filter_map(|key| self.kept.get(key)).collect()));
        }
        if let Some(judged) = self.judged {
            // Later windows begin no earlier than the one judged last.
            let needed_ms = judged.time_ms.saturating_sub(plan.timespan_ms);
            while let Some(first) = self.kept.first_entry().filter(|first| first.key().time_ms < needed_ms) {
                drop(&first.remove());
            }
        }
        found
    }

    /// Returns the first match of each positive rule, if no negated rule matches near them.
    fn together(&self, plan: &CorrelationPlan, way: &Way, first: OrderKey) -> Option<Vec<OrderKey>> {
        if !way.positive.is_empty() && !way.positive.contains(&first.slot) {
            return None;
        }
        let end_ms = first.time_ms.saturating_add(plan.timespan_ms);
        let mut keys = vec![first];
        for slot in way.positive.iter().filter(|slot| **slot != first.slot) {
            keys.push(self.between(first, end_ms).find(|key| key.slot == *slot)?);
        }
        let last_ms = keys.iter().map(|key| key.time_ms).max().unwrap_or(first.time_ms);
        let begin = OrderKey::at(last_ms.saturating_sub(plan.timespan_ms));
        let is_there = self.between(begin, end_ms).any(|key| way.negative.contains(&key.slot));
        if is_there { None } else { Some(keys) }
    }

    /// Returns matches of the positive rules in order, if no negated rule matches at its place among them.
    fn in_order(&self, plan: &CorrelationPlan, way: &Way, first: OrderKey) -> Option<Vec<OrderKey>> {
        let begin = way.positive.first().copied();
        if begin.is_some_and(|slot| slot != first.slot) || way.negative.contains(&first.slot) {
            return None;
        }
        // The number of positive rules that come before a negated one.
        let place = |slot: u32| way.positive.iter().take_while(|positive| **positive < slot).count();
        let lead = OrderKey::at(first.time_ms.saturating_sub(plan.timespan_ms));
        let leads = |key: &OrderKey| way.negative.contains(&key.slot) && place(key.slot) == 0;
        if self.kept.range((Included(lead), Excluded(first))).any(|(key, _)| leads(key)) {
            return None;
        }
        // For each length, the sequence that is still possible.
        let mut alive: Vec<Option<Vec<OrderKey>>> = vec![None; way.positive.len() + 1];
        alive[usize::from(begin.is_some())] = Some(vec![first]);
        let end_ms = first.time_ms.saturating_add(plan.timespan_ms);
        for key in self.between(first, end_ms).filter(|key| *key != first) {
            if way.negative.contains(&key.slot) {
                alive[place(key.slot)] = None;
            }
            for step in (1..way.positive.len()).rev().filter(|step| way.positive[*step] == key.slot) {
                if let Some(mut sequence) = alive[step].clone() {
                    sequence.push(key);
                    alive[step + 1] = Some(sequence);
                }
            }
        }
        alive.pop().flatten()
    }

    fn between(&self, from: OrderKey, until_ms: u64) -> impl Iterator<Item = OrderKey> {
        self.kept.range((Included(from), Unbounded)).map(|(key, _)| *key).take_while(move |key| key.time_ms <= until_ms)
    }

    /// Returns whether a window that is not judged yet may need the entry.
    pub(super) fn may_need(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        self.judged.is_none_or(|judged| key.time_ms.saturating_add(plan.timespan_ms) >= judged.time_ms)
    }

    /// Returns the kept entries.
    pub(super) fn kept(&self) -> &BTreeMap<OrderKey, Entry> {
        &self.kept
    }
}

impl OrderKey {
    /// Returns a key that sorts before all entries of that time.
    pub(super) fn at(time_ms: u64) -> Self {
        Self { time_ms, sequence: 0, id: EventId::from_bytes([0; 16]), slot: 0 }
    }
}
