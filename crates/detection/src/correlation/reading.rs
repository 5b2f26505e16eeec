//! The evaluator, which steps through a key's entries in order, and the outcome that a correlation reports to the
//! detector.
//!
//! A burst is a run of satisfied windows, each within the timespan of the one before.
//!
//! Invariant: only the first window of a burst raises an alert.

use super::entry::{Entry, Match, Occurrence, OrderKey, Role, Satisfied};
use super::window::EVIDENCE_MAX;
use super::window_state::{Chain, WindowState};
use crate::alert::Alert;
use crate::entity_counts::EntityCounts;
use crate::id::AlertId;
use crate::rules::CorrelationPlan;
use crate::summary::EventSummary;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// A correlation and the function that makes its alert from a satisfying set of events.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) plan: &'a CorrelationPlan,
    pub(super) make: &'a dyn Fn(&[Arc<EventSummary>]) -> Alert,
}

/// The changes caused by an insertion or removal.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) raised: Vec<Arc<Alert>>,
    /// Alerts that no longer hold, each with the alert that covers its events, if there is one.
    pub(crate) superseded: Vec<(AlertId, Option<AlertId>)>,
    /// Bursts that have grown.
    pub(crate) extended: Vec<Growth>,
    /// Windows that are now satisfied; `removed_windows` are those that no longer are. Both feed other correlations.
    pub(crate) appeared: Vec<Occurrence>,
    pub(crate) vanished: Vec<OrderKey>,
    /// Whether the entry came too late for this state, so that stored events must be read again.
    pub(crate) late: bool,
    /// Whether the entry is late only in relation to other streams. It was evaluated together with its own stream.
    pub(crate) isolated: bool,
    /// State that was dropped because of a limit.
    pub(crate) lost: EvictionCounts,
}

/// A burst that has grown since it was last reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Growth {
    pub(crate) alert: AlertId,
    /// The number of events so far.
    pub(crate) count: u64,
    pub(crate) last_ms: u64,
    /// The entities that the events concern.
    pub(crate) whom: EntityCounts,
}

/// State that was dropped because of a limit. Detection may miss something from then on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EvictionCounts {
    /// Group keys.
    pub(crate) keys: u64,
    /// Entries of windows.
    pub(crate) entries: u64,
    /// Entries that came in time, but after their key had finalised later ones to make room.
    pub(crate) early: u64,
    /// Event ids that were stored to recognise duplicates.
    pub(crate) remembered: u64,
    pub(crate) streams: u64,
    /// Late entries that will not be reprocessed.
    pub(crate) late: u64,
    /// Streams whose timestamps do not advance, so that they are not correlated with other streams.
    pub(crate) stalled: u64,
    /// Stored rows that cannot be read.
    pub(crate) rows: u64,
}

impl fmt::Display for EvictionCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (self.keys, "group keys evicted"),
            (self.entries, "window entries evicted"),
            (self.early, "entries arrived after early finalisation"),
            (self.remembered, "deduplication ids evicted"),
            (self.streams, "streams evicted"),
            (self.late, "late entries not evaluated"),
            (self.stalled, "stalled streams"),
            (self.rows, "damaged state rows"),
        ];
        let parts: Vec<String> =
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
        f.write_str(&parts.join(", "))
    }
}

impl EvictionCounts {
    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.entries += other.entries;
        self.early += other.early;
        self.remembered += other.remembered;
        self.streams += other.streams;
        self.late += other.late;
        self.stalled += other.stalled;
        self.rows += other.rows;
    }
}

impl Outcome {
    pub(crate) fn is_empty(&self) -> bool {
        self.raised.is_empty()
            && self.superseded.is_empty()
            && self.extended.is_empty()
            && self.appeared.is_empty()
            && self.vanished.is_empty()
            && !self.late
            && self.lost.is_none()
    }

    /// Appends a later outcome.
    pub(super) fn add(&mut self, other: Self) {
        self.appeared.retain(|occurrence| !other.vanished.contains(&occurrence.key));
        // Alerts are reported before supersessions, so one that holds again would end up superseded.
        self.superseded.retain(|(old, _)| other.raised.iter().all(|alert| alert.id != *old));
        self.raised.extend(other.raised);
        self.superseded.extend(other.superseded);
        self.extended.extend(other.extended);
        self.appeared.extend(other.appeared);
        self.vanished.extend(other.vanished);
        self.late |= other.late;
        self.lost.add(other.lost);
    }

    /// Records a newly satisfied window and its alert.
    pub(super) fn record(&mut self, matched: &Match) {
        self.appeared.push(matched.occurrence.clone());
        self.raised.extend(matched.alert.clone());
    }
}

/// The state after some of a key's entries: the window state, the end of the current burst, and that burst's alert.
#[derive(Clone, Debug)]
pub(super) struct Evaluator {
    pub(super) window_state: WindowState,
    pub(super) chain: Chain,
    pub(super) alert: Option<AlertId>,
    /// The number of entries dropped because of a limit.
    pub(super) lost: u64,
    /// The highest number of entries in the window state since the last checkpoint.
    pub(super) peak: usize,
}

impl Evaluator {
    pub(super) fn new(plan: &CorrelationPlan) -> Self {
        Self { window_state: WindowState::new(plan), chain: Chain::default(), alert: None, lost: 0, peak: 0 }
    }

    /// Reads the next entry and returns the satisfied window that it completes, if any. `previous` is the result of the
    /// entry's previous evaluation, if there was one.
    pub(super) fn step(
        &mut self,
        ctx: Context<'_>,
        entry: &Entry,
        previous: Option<&Match>,
        on_drop: &mut dyn FnMut(&Entry),
    ) -> Option<Match> {
        let step = self.window_state.step(ctx.plan, entry, on_drop);
        self.lost += step.lost;
        if !step.satisfied {
            return None;
        }
        let begins = self.chain.begins(entry.key.time_ms, ctx.plan.timespan_ms);
        // An alert names all events of its window. Other correlations get only as many events as they may keep.
        let satisfied = match (begins, ctx.plan.feeds_others) {
            (true, _) => self.window_state.satisfied(entry.key, usize::MAX),
            // A large window passed on its first events when the burst started. Later windows pass on only the last.
            (false, true) if self.window_state.is_large() => {
                Satisfied::with_limit(entry.key, vec![entry], EVIDENCE_MAX)
            }
            (false, true) => self.window_state.satisfied(entry.key, EVIDENCE_MAX),
            (false, false) => Satisfied { key: entry.key, events: Arc::default(), is_clamped: false, against: None },
        };
        Some(self.build_match(ctx, begins, satisfied, previous))
    }

    /// Steps over an entry again, after the same entries as before, so that its result `previous` is still valid.
    /// Returns its role in the bursts.
    pub(super) fn step_again(
        &mut self,
        ctx: Context<'_>,
        entry: &Entry,
        previous: Option<&Match>,
        on_drop: &mut dyn FnMut(&Entry),
    ) -> Role {
        let step = self.window_state.step(ctx.plan, entry, on_drop);
        self.lost += step.lost;
        if !step.satisfied {
            return Role::Unsatisfied;
        }
        if !self.chain.begins(entry.key.time_ms, ctx.plan.timespan_ms) {
            return Role::Continues;
        }
        if let Some(alert) = previous.and_then(|previous| previous.alert.as_ref()) {
            self.alert = Some(alert.id);
            return Role::Begins(Arc::clone(alert));
        }
        let satisfied = self.window_state.satisfied(entry.key, usize::MAX);
        Role::of(Some(&self.build_match(ctx, true, satisfied, None)))
    }

    /// Returns whether further entries have the same results from both states.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.alert == other.alert && self.chain == other.chain && self.window_state.is_equivalent(&other.window_state)
    }

    /// For on-close conditions: returns the next satisfied window that ended before `until_ms`.
    pub(super) fn close(&mut self, ctx: Context<'_>, until_ms: u64, on_drop: &mut dyn FnMut(&Entry)) -> Option<Match> {
        let satisfied = self.window_state.close(ctx.plan, until_ms, on_drop)?;
        let begins = self.chain.begins(satisfied.key.time_ms, ctx.plan.timespan_ms);
        Some(self.build_match(ctx, begins, satisfied, None))
    }

    /// Turns a satisfied window into a match, with an alert if it starts a burst.
    fn build_match(&mut self, ctx: Context<'_>, begins: bool, satisfied: Satisfied, previous: Option<&Match>) -> Match {
        let Satisfied { key, events, is_clamped, against } = satisfied;
        let is_same = |alert: &&Arc<Alert>| {
            alert.clamped == is_clamped
                && alert.events.len() == events.len()
                && alert.events.iter().zip(&events[..]).all(|(one, other)| Arc::ptr_eq(one, other))
        };
        // The previous alert is reused if it has the same events, because building one from many events is slow.
        let reused = previous.and_then(|previous| previous.alert.as_ref()).filter(is_same).cloned();
        let make = || {
            let mut alert = Alert { clamped: is_clamped, ..(ctx.make)(&events) };
            if let Some((now, usual)) = against {
                let round = |measure: f64| (measure * 100.0).round() / 100.0;
                alert.rule.title =
                    format!("{}: {}, usually at most {}", alert.rule.title, round(now), round(usual)).into();
            }
            Arc::new(alert)
        };
        let alert = begins.then(|| reused.unwrap_or_else(make));
        self.alert = alert.as_ref().map(|alert| alert.id).or(self.alert);
        let events = if events.len() > EVIDENCE_MAX { events[..EVIDENCE_MAX].into() } else { events };
        Match { occurrence: Occurrence { key, is_clamped, events }, alert }
    }
}
