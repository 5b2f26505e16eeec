//! Window states. Each reads the entries of one key in event-time order and reports when a window is satisfied.
//!
//! The rule's threshold K bounds the state: it retains only the newest entries that could still be part of a satisfied
//! window. Each variant belongs to the [`Condition`] of the same name; a term is a set of rules that satisfies it.
//!
//! Invariant: replaying the retained entries and applying the [`ExtraState`] yields the same state, which is how it is
//! restored.

use super::baseline::Baseline;
use super::entry::{EntryValue, OrderKey, SatisfiedWindow, WindowEntry};
use super::negation::NegationState;
use super::window::{EVIDENCE_MAX, TumblingWindow};
use crate::rules::{Condition, CorrelationPlan, from_fixed};
use crate::sigma::INTERVALS_MAX;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher as _;

/// The maximum number of values kept for a sum. Beyond it the oldest are dropped.
const SUM_ENTRIES_MAX: usize = 100_000;

/// For each length from 1, the matches of a term's first rules. Of several candidates, the one that began last is kept.
type Prefixes = Vec<Option<Vec<WindowEntry>>>;

/// The state of one key after all entries read so far.
#[derive(Clone, Debug)]
pub(super) enum WindowState {
    /// The newest K entries; for [`Condition::FirstSeen`] the newest one.
    Count(VecDeque<WindowEntry>),
    /// The intervals that ended last.
    Overlap(VecDeque<WindowEntry>),
    /// The newest entry of each of the K newest distinct values.
    Distinct { newest: BTreeMap<OrderKey, WindowEntry>, by_value: BTreeMap<(u64, EntryValue), OrderKey> },
    /// The partial sequences of each term, and the index of the term that was satisfied last.
    Ordered { terms: Vec<Prefixes>, matched_term: usize },
    /// The newest entry of each rule, by slot, and the term that was satisfied last.
    Unordered { newest: BTreeMap<u32, WindowEntry>, matched_term: Vec<u32> },
    /// The newest values and their sum.
    Sum { newest: VecDeque<WindowEntry>, sum: i128 },
    /// A window that is evaluated once it has ended.
    Window(TumblingWindow),
    /// Entries whose windows are evaluated once they have ended.
    Negation(NegationState),
}

/// The part of a state that cannot be derived from its kept entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExtraState {
    pub(super) count: u64,
    pub(super) sum: i128,
    pub(super) last_evaluated: Option<OrderKey>,
    /// Stored after the key's row, and only by a correlation that has one.
    #[serde(skip)]
    pub(super) baseline: Baseline,
}

/// The result of reading an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StepResult {
    /// Whether the entry completes a satisfied window.
    pub(super) is_satisfied: bool,
    /// The number of entries dropped because of a limit.
    pub(super) lost: u64,
}

impl WindowState {
    pub(super) fn new(plan: &CorrelationPlan) -> Self {
        match &plan.condition {
            Condition::Count { .. } | Condition::FirstSeen => Self::Count(VecDeque::new()),
            Condition::Overlap { .. } => Self::Overlap(VecDeque::new()),
            Condition::Distinct { .. } => Self::Distinct { newest: BTreeMap::new(), by_value: BTreeMap::new() },
            Condition::Ordered { terms } => {
                Self::Ordered { terms: terms.iter().map(|term| vec![None; term.len()]).collect(), matched_term: 0 }
            }
            Condition::Unordered { .. } => Self::Unordered { newest: BTreeMap::new(), matched_term: Vec::new() },
            Condition::Sum { .. } => Self::Sum { newest: VecDeque::new(), sum: 0 },
            Condition::Window { .. } => Self::Window(TumblingWindow::default()),
            Condition::Negation { .. } => Self::Negation(NegationState::default()),
        }
    }

    /// Reads the next entry. Calls `on_drop` for entries that are no longer kept.
    pub(super) fn step(
        &mut self,
        plan: &CorrelationPlan,
        entry: &WindowEntry,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> StepResult {
        let span_ms = plan.timespan_ms;
        let is_in_window = |first: &OrderKey| entry.key.time_ms.saturating_sub(first.time_ms) <= span_ms;
        let mut lost = 0;
        let satisfied = match (self, &plan.condition) {
            (Self::Count(newest), Condition::Count { at_least }) => {
                let at_least = *at_least as usize;
                newest.push_back(entry.clone());
                while let Some(first) = newest.pop_front_if(|first| !is_in_window(&first.key)) {
                    on_drop(&first);
                }
                if newest.len() > at_least {
                    newest.pop_front().iter().for_each(&mut *on_drop);
                }
                assert!(newest.len() <= at_least, "count window holds more entries than its threshold");
                newest.len() == at_least
            }
            (Self::Distinct { newest, by_value }, Condition::Distinct { at_least }) => {
                let at_least = *at_least as usize;
                let value = hashed_value(entry);
                if let Some(previous_key) = by_value.insert(value, entry.key) {
                    newest.remove(&previous_key).iter().for_each(&mut *on_drop);
                }
                newest.insert(entry.key, entry.clone());
                while let Some(first) = newest.first_entry() {
                    // Drop the oldest value until the rest lie within the timespan and are at most K.
                    if is_in_window(first.key()) && by_value.len() <= at_least {
                        break;
                    }
                    let first = first.remove();
                    by_value.remove(&hashed_value(&first));
                    on_drop(&first);
                }
                newest.len() == at_least
            }
            (Self::Ordered { terms: states, matched_term }, Condition::Ordered { terms }) => {
                let mut satisfied = None;
                let mut replaced = BTreeMap::from([(entry.key, entry.clone())]);
                for (index, (prefixes, term)) in states.iter_mut().zip(terms).enumerate() {
                    if extend_sequence(prefixes, term, entry, &is_in_window, &mut replaced) {
                        satisfied = satisfied.or(Some(index));
                    }
                }
                // The new entry and those of overwritten sequences are dropped unless some sequence holds them.
                let is_referenced =
                    |key: &OrderKey| states.iter().flatten().flatten().flatten().any(|entry| entry.key == *key);
                replaced.values().filter(|entry| !is_referenced(&entry.key)).for_each(on_drop);
                *matched_term = satisfied.unwrap_or(*matched_term);
                satisfied.is_some()
            }
            (Self::Unordered { newest, matched_term }, Condition::Unordered { terms }) => {
                let expired = newest.extract_if(.., |slot, first| *slot == entry.key.slot || !is_in_window(&first.key));
                expired.for_each(|(_, first)| on_drop(&first));
                newest.insert(entry.key.slot, entry.clone());
                let is_complete = |slots: &&Vec<u32>| {
                    slots.contains(&entry.key.slot) && slots.iter().all(|slot| newest.contains_key(slot))
                };
                let term = terms.iter().find(is_complete);
                if let Some(term) = term {
                    matched_term.clone_from(term);
                }
                term.is_some()
            }
            (Self::Sum { newest, sum }, Condition::Sum { at_least }) => {
                let amount =
                    |entry: &WindowEntry| if let Some(EntryValue::Number(units)) = entry.value { units } else { 0 };
                if amount(entry) <= 0 {
                    on_drop(entry);
                    return StepResult::default();
                }
                newest.push_back(entry.clone());
                *sum += amount(entry);
                while let Some(first) = newest.front() {
                    // Drop the oldest value if the rest reach the threshold, it has expired, or there are too many.
                    let is_redundant = *sum - amount(first) >= *at_least || !is_in_window(&first.key);
                    let is_lost = newest.len() > SUM_ENTRIES_MAX;
                    if !is_redundant && !is_lost {
                        break;
                    }
                    lost += u64::from(!is_redundant);
                    *sum -= amount(first);
                    newest.pop_front().iter().for_each(&mut *on_drop);
                }
                *sum >= *at_least
            }
            (Self::Count(newest), Condition::FirstSeen) => {
                let previous = newest.pop_front();
                previous.iter().for_each(&mut *on_drop);
                newest.push_back(entry.clone());
                previous.is_none_or(|previous| !is_in_window(&previous.key))
            }
            (Self::Overlap(newest), Condition::Overlap { at_least }) => {
                let satisfied = add_interval(newest, entry, &is_in_window, on_drop) >= *at_least as usize;
                // Evicted intervals ended before the first retained one, and may overlap this one too.
                let reaches_back = newest.front().is_some_and(|first| start_ms(entry) < first.key.time_ms);
                lost = u64::from(!satisfied && reaches_back && newest.len() == INTERVALS_MAX);
                satisfied
            }
            // A baseline measures only its first rule. Matches of the others just record that the key was active.
            (Self::Window(window), condition) if entry.key.slot > 0 && condition.baseline_factor().is_some() => {
                window.baseline.record(entry.key.time_ms, 0.0);
                on_drop(entry);
                false
            }
            (Self::Window(window), Condition::Window { measure, .. }) => {
                lost = window.step(*measure, entry, on_drop);
                false
            }
            (Self::Negation(negation), Condition::Negation { terms, .. }) => {
                lost = negation.step(plan, terms, entry, on_drop);
                false
            }
            _ => false,
        };
        StepResult { is_satisfied: satisfied, lost }
    }

    /// Inserts an entry that is older than some that were read, so that later windows count it. Returns the number of
    /// entries dropped because of a limit.
    pub(super) fn add_late(
        &mut self,
        plan: &CorrelationPlan,
        entry: &WindowEntry,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> u64 {
        match (&mut *self, &plan.condition) {
            (Self::Window(window), Condition::Window { .. }) if window.starts_before(&entry.key) => {
                self.step(plan, entry, on_drop).lost
            }
            (Self::Negation(negation), Condition::Negation { terms, .. }) if negation.may_need(plan, &entry.key) => {
                negation.step(plan, terms, entry, on_drop)
            }
            // No open window needs it. The eager states below are rebuilt from their entries and the new one.
            (Self::Window(_) | Self::Negation(_), _) => {
                on_drop(entry);
                0
            }
            _ => {
                let retained: BTreeMap<OrderKey, WindowEntry> =
                    self.entries().chain([entry]).map(|entry| (entry.key, entry.clone())).collect();
                *self = Self::new(plan);
                retained.values().map(|entry| self.step(plan, entry, on_drop).lost).sum()
            }
        }
    }

    /// Inserts an out-of-order entry without evaluating windows; the caller has checked that no result changes. `last`
    /// is the last entry that this state has read.
    pub(super) fn patch(&mut self, plan: &CorrelationPlan, entry: &WindowEntry, last: OrderKey) {
        let Self::Distinct { newest, by_value } = self else { return };
        let is_expired = last.time_ms.saturating_sub(entry.key.time_ms) > plan.timespan_ms;
        let value = hashed_value(entry);
        // The state would not keep an entry that has expired, or whose value occurs again later.
        if is_expired || by_value.get(&value).is_some_and(|newer| *newer > entry.key) {
            return;
        }
        if let Some(older) = by_value.insert(value, entry.key) {
            newest.remove(&older);
        }
        newest.insert(entry.key, entry.clone());
    }

    /// Returns whether it keeps the same entries as another state of its kind.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let keys = |entries: &[WindowEntry]| entries.iter().map(|entry| entry.key).collect::<Vec<_>>();
        if let (Self::Ordered { terms, .. }, Self::Ordered { terms: others, .. }) = (self, other) {
            let mut steps = terms.iter().flatten().zip(others.iter().flatten());
            return steps.all(|(sequence, other)| sequence.as_deref().map(keys) == other.as_deref().map(keys));
        }
        self.len() == other.len() && self.entries().map(|entry| entry.key).eq(other.entries().map(|entry| entry.key))
    }

    /// For on-close conditions: returns the next satisfied window that ended before `until_ms`.
    pub(super) fn close(
        &mut self,
        plan: &CorrelationPlan,
        until_ms: u64,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> Option<SatisfiedWindow> {
        match (self, &plan.condition) {
            (Self::Window(window), Condition::Window { measure, bounds }) => {
                window.close(plan, (*measure, bounds), until_ms, on_drop)
            }
            (Self::Negation(negation), Condition::Negation { terms, ordered }) => {
                negation.close(plan, (terms, *ordered), until_ms, on_drop)
            }
            _ => None,
        }
    }

    /// Returns the kept entries; an entry of a sequence may occur more than once.
    pub(super) fn entries(&self) -> Box<dyn Iterator<Item = &WindowEntry> + '_> {
        match self {
            Self::Count(newest) | Self::Overlap(newest) | Self::Sum { newest, .. } => Box::new(newest.iter()),
            Self::Distinct { newest, .. } => Box::new(newest.values()),
            Self::Ordered { terms, .. } => Box::new(terms.iter().flatten().flatten().flatten()),
            Self::Unordered { newest, .. } => Box::new(newest.values()),
            Self::Window(window) => Box::new(window.entries().values()),
            Self::Negation(negation) => Box::new(negation.entries().values()),
        }
    }

    pub(super) fn entry(&self, key: &OrderKey) -> Option<&WindowEntry> {
        match self {
            Self::Count(newest) | Self::Overlap(newest) | Self::Sum { newest, .. } => {
                newest.get(newest.binary_search_by(|entry| entry.key.cmp(key)).ok()?)
            }
            Self::Distinct { newest, .. } => newest.get(key),
            Self::Window(window) => window.entries().get(key),
            Self::Negation(negation) => negation.entries().get(key),
            Self::Ordered { .. } | Self::Unordered { .. } => self.entries().find(|entry| entry.key == *key),
        }
    }

    /// Returns the approximate number of kept entries.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Count(newest) | Self::Overlap(newest) | Self::Sum { newest, .. } => newest.len(),
            Self::Distinct { newest, .. } => newest.len(),
            Self::Unordered { newest, .. } => newest.len(),
            Self::Window(window) => window.entries().len(),
            Self::Negation(negation) => negation.entries().len(),
            Self::Ordered { terms, .. } => terms.iter().flatten().filter(|step| step.is_some()).count(),
        }
    }

    /// Returns whether a satisfied window has more events than it can pass on.
    pub(super) fn is_large(&self) -> bool {
        matches!(self, Self::Count(_) | Self::Distinct { .. } | Self::Sum { .. }) && self.len() > EVIDENCE_MAX
    }

    /// Returns the time of the newest kept entry, or 0.
    pub(super) fn newest_ms(&self) -> u64 {
        let newest = match self {
            Self::Count(newest) | Self::Overlap(newest) | Self::Sum { newest, .. } => newest.back(),
            Self::Distinct { newest, .. } => newest.values().next_back(),
            Self::Window(window) if window.entries().is_empty() => return window.baseline.newest_ms(),
            Self::Window(window) => window.entries().values().next_back(),
            Self::Negation(negation) => negation.entries().values().next_back(),
            Self::Ordered { .. } | Self::Unordered { .. } => self.entries().max_by_key(|entry| entry.key),
        };
        newest.map_or(0, |entry| entry.key.time_ms)
    }

    /// Returns the window that the entry just read has satisfied, with at most `events_max` events.
    pub(super) fn satisfied_window(&self, key: OrderKey, events_max: usize) -> SatisfiedWindow {
        let entries = match self {
            Self::Ordered { terms, matched_term } => {
                terms[*matched_term].last().into_iter().flatten().flatten().collect()
            }
            Self::Unordered { newest, matched_term } => {
                matched_term.iter().filter_map(|slot| newest.get(slot)).collect()
            }
            Self::Overlap(newest) => overlapping_last(newest).collect(),
            state => state.entries().collect(),
        };
        SatisfiedWindow::with_limit(key, entries, events_max)
    }

    /// Returns the part of the state that cannot be derived from the kept entries.
    pub(super) fn extra_state(&self) -> ExtraState {
        match self {
            Self::Window(window) => ExtraState {
                count: window.count,
                sum: window.sum,
                last_evaluated: window.reported,
                baseline: window.baseline.clone(),
            },
            Self::Negation(negation) => ExtraState { last_evaluated: negation.last_evaluated, ..ExtraState::default() },
            _ => ExtraState::default(),
        }
    }

    /// Restores the [`ExtraState`], after all kept entries were read.
    pub(super) fn restore(&mut self, extra: &ExtraState) {
        match self {
            Self::Window(window) => {
                window.reported = extra.last_evaluated;
                (window.count, window.sum, window.baseline) = (extra.count, extra.sum, extra.baseline.clone())
            }
            Self::Negation(negation) => negation.last_evaluated = extra.last_evaluated,
            _ => {}
        }
    }
}

/// Returns an entry's value, preceded by its hash, so that a lookup rarely has to compare strings.
fn hashed_value(entry: &WindowEntry) -> (u64, EntryValue) {
    let value = entry.value.clone().unwrap_or(EntryValue::Number(0));
    (FxBuildHasher.hash_one(&value), value)
}

/// Extends the partial sequences of an ordered term by an entry, longest first, so that the entry is used once in each.
/// Adds the entries of overwritten sequences to `replaced`. Returns whether the term is complete.
fn extend_sequence(
    prefixes: &mut Prefixes,
    term: &[u32],
    entry: &WindowEntry,
    is_in_window: &dyn Fn(&OrderKey) -> bool,
    replaced: &mut BTreeMap<OrderKey, WindowEntry>,
) -> bool {
    let mut complete = false;
    for step in (0..term.len()).rev().filter(|step| term[*step] == entry.key.slot) {
        let mut sequence = match step.checked_sub(1) {
            None => Vec::with_capacity(term.len()),
            Some(previous_step) => {
                match prefixes[previous_step].clone().filter(|sequence| is_in_window(&sequence[0].key)) {
                    Some(sequence) => sequence,
                    None => continue,
                }
            }
        };
        sequence.push(entry.clone());
        complete |= step + 1 == term.len();
        replaced.extend(prefixes[step].replace(sequence).into_iter().flatten().map(|entry| (entry.key, entry)));
    }
    complete
}

/// Adds the interval that an entry ends. Returns the highest number of intervals that overlap at any time within it.
fn add_interval(
    newest: &mut VecDeque<WindowEntry>,
    entry: &WindowEntry,
    is_in_window: &dyn Fn(&OrderKey) -> bool,
    on_drop: &mut dyn FnMut(&WindowEntry),
) -> usize {
    if start_ms(entry) >= entry.key.time_ms {
        on_drop(entry);
        return 0;
    }
    newest.push_back(entry.clone());
    while newest.len() > INTERVALS_MAX || newest.front().is_some_and(|first| !is_in_window(&first.key)) {
        newest.pop_front().iter().for_each(&mut *on_drop);
    }
    let mut starts: Vec<u64> = overlapping_last(newest).map(start_ms).collect();
    starts.sort_unstable();
    // The number is highest just before an end: all intervals that began earlier, less those that have ended.
    let started =
        overlapping_last(newest).map(|interval| starts.partition_point(|start| *start < interval.key.time_ms));
    started.enumerate().map(|(ended, started)| started.saturating_sub(ended)).max().unwrap_or(0)
}

/// Returns the last interval and those that overlap it, in the order of their ends.
fn overlapping_last(newest: &VecDeque<WindowEntry>) -> impl Iterator<Item = &WindowEntry> {
    let from_ms = newest.back().map_or(0, start_ms);
    newest.range(newest.partition_point(|entry| entry.key.time_ms <= from_ms)..)
}

fn start_ms(entry: &WindowEntry) -> u64 {
    if let Some(EntryValue::Number(units)) = entry.value { from_fixed(units).round() as u64 } else { u64::MAX }
}

/// The current burst of a key. Satisfied windows that follow each other within the timespan form one burst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BurstTracker {
    /// The end of the last satisfied window.
    pub(super) last_ms: Option<u64>,
}

impl BurstTracker {
    /// Records a satisfied window and returns whether a new burst begins with it.
    pub(super) fn record_window(&mut self, end_ms: u64, span_ms: u64) -> bool {
        let starts_burst = self.last_ms.is_none_or(|last_ms| end_ms.saturating_sub(last_ms) > span_ms);
        self.last_ms = Some(end_ms);
        starts_burst
    }
}
