//! The evaluator, which steps through a key's entries in order, and the outcome that a correlation reports to the
//! detector.
//!
//! A burst is a run of satisfied windows, each within the timespan of the one before.
//!
//! Invariant: only the first window of a burst raises an alert.

use super::entry::{BurstRole, Occurrence, OrderKey, SatisfiedWindow, WindowEntry, WindowMatch};
use super::window::EVIDENCE_MAX;
use super::window_state::{BurstTracker, WindowState};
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
pub(super) struct EvaluationContext<'a> {
    pub(super) plan: &'a CorrelationPlan,
    pub(super) make_alert: &'a dyn Fn(&[Arc<EventSummary>]) -> Alert,
}

/// The changes caused by an insertion or removal.
#[derive(Debug, Default)]
pub(crate) struct CorrelationOutcome {
    pub(crate) raised: Vec<Arc<Alert>>,
    /// Alerts that no longer hold, each with the alert that covers its events, if there is one.
    pub(crate) superseded: Vec<(AlertId, Option<AlertId>)>,
    /// Bursts that have grown.
    pub(crate) extended: Vec<BurstUpdate>,
    /// Windows that are now satisfied; `removed_windows` are those that no longer are. Both feed other correlations.
    pub(crate) added_windows: Vec<Occurrence>,
    pub(crate) removed_windows: Vec<OrderKey>,
    /// Whether the entry came too late for this state, so that stored events must be read again.
    pub(crate) is_late: bool,
    /// Whether the entry is late only in relation to other streams. It was evaluated together with its own stream.
    pub(crate) is_isolated: bool,
    /// State that was dropped because of a limit.
    pub(crate) lost: LossCounts,
}

/// A burst that has grown since it was last reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BurstUpdate {
    pub(crate) alert: AlertId,
    /// The number of events so far.
    pub(crate) count: u64,
    pub(crate) last_ms: u64,
    /// The entities that the events concern.
    pub(crate) entities: EntityCounts,
}

/// State that was dropped because of a limit. Detection may miss something from then on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossCounts {
    /// Group keys.
    pub(crate) keys: u64,
    /// Entries of windows.
    pub(crate) entries: u64,
    /// Entries that came in time, but after their key had finalised later ones to make room.
    pub(crate) finalised_early: u64,
    /// Event ids that were stored to recognise duplicates.
    pub(crate) dedup_ids: u64,
    pub(crate) streams: u64,
    /// Late entries that will not be reprocessed.
    pub(crate) late: u64,
    /// Streams whose timestamps do not advance, so that they are not correlated with other streams.
    pub(crate) stalled: u64,
    /// Stored rows that cannot be read.
    pub(crate) rows: u64,
}

impl fmt::Display for LossCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (self.keys, "group keys evicted"),
            (self.entries, "window entries evicted"),
            (self.finalised_early, "entries arrived after early finalisation"),
            (self.dedup_ids, "deduplication ids evicted"),
            (self.streams, "streams evicted"),
            (self.late, "late entries not evaluated"),
            (self.stalled, "stalled streams"),
            (self.rows, "damaged state rows"),
        ];
        let parts: Vec<String> =
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
        f.write_str(&parts.join(", "))
    }
}

impl LossCounts {
    pub(crate) fn is_zero(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.entries += other.entries;
        self.finalised_early += other.finalised_early;
        self.dedup_ids += other.dedup_ids;
        self.streams += other.streams;
        self.late += other.late;
        self.stalled += other.stalled;
        self.rows += other.rows;
    }
}

impl CorrelationOutcome {
    pub(crate) fn is_empty(&self) -> bool {
        self.raised.is_empty()
            && self.superseded.is_empty()
            && self.extended.is_empty()
            && self.added_windows.is_empty()
            && self.removed_windows.is_empty()
            && !self.is_late
            && self.lost.is_zero()
    }

    /// Appends a later outcome.
    pub(super) fn merge(&mut self, other: Self) {
        self.added_windows.retain(|occurrence| !other.removed_windows.contains(&occurrence.key));
        // Alerts are reported before supersessions, so one that holds again would end up superseded.
        self.superseded.retain(|(old, _)| other.raised.iter().all(|alert| alert.id != *old));
        self.raised.extend(other.raised);
        self.superseded.extend(other.superseded);
        self.extended.extend(other.extended);
        self.added_windows.extend(other.added_windows);
        self.removed_windows.extend(other.removed_windows);
        self.is_late |= other.is_late;
        self.lost.add(other.lost);
    }

    /// Records a newly satisfied window and its alert.
    pub(super) fn record(&mut self, matched: &WindowMatch) {
        self.added_windows.push(matched.occurrence.clone());
        self.raised.extend(matched.alert.clone());
    }
}

/// The state after some of a key's entries: the window state, the end of the current burst, and that burst's alert.
#[derive(Clone, Debug)]
pub(super) struct Evaluator {
    pub(super) window_state: WindowState,
    pub(super) burst: BurstTracker,
    pub(super) alert: Option<AlertId>,
    /// The number of entries dropped because of a limit.
    pub(super) lost: u64,
    /// The highest number of entries in the window state since the last checkpoint.
    pub(super) peak_entries: usize,
}

impl Evaluator {
    pub(super) fn new(plan: &CorrelationPlan) -> Self {
        Self {
            window_state: WindowState::new(plan),
            burst: BurstTracker::default(),
            alert: None,
            lost: 0,
            peak_entries: 0,
        }
    }

    /// Reads the next entry and returns the satisfied window that it completes, if any. `previous` is the result of the
    /// entry's previous evaluation, if there was one.
    pub(super) fn step(
        &mut self,
        ctx: EvaluationContext<'_>,
        entry: &WindowEntry,
        previous: Option<&WindowMatch>,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> Option<WindowMatch> {
        let step = self.window_state.step(ctx.plan, entry, on_drop);
        self.lost += step.lost;
        if !step.is_satisfied {
            return None;
        }
        let starts_burst = self.burst.record_window(entry.key.time_ms, ctx.plan.timespan_ms);
        // An alert names all events of its window. Other correlations get only as many events as they may keep.
        let satisfied = match (starts_burst, ctx.plan.feeds_others) {
            (true, _) => self.window_state.satisfied_window(entry.key, usize::MAX),
            // A large window passed on its first events when the burst started. Later windows pass on only the last.
            (false, true) if self.window_state.is_large() => {
                SatisfiedWindow::with_limit(entry.key, vec![entry], EVIDENCE_MAX)
            }
            (false, true) => self.window_state.satisfied_window(entry.key, EVIDENCE_MAX),
            (false, false) => {
                SatisfiedWindow { key: entry.key, events: Arc::default(), is_clamped: false, baseline_comparison: None }
            }
        };
        Some(self.build_match(ctx, starts_burst, satisfied, previous))
    }

    /// Steps over an entry again, after the same entries as before, so that its result `previous` is still valid.
    /// Returns its role in the bursts.
    pub(super) fn replay_step(
        &mut self,
        ctx: EvaluationContext<'_>,
        entry: &WindowEntry,
        previous: Option<&WindowMatch>,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> BurstRole {
        let step = self.window_state.step(ctx.plan, entry, on_drop);
        self.lost += step.lost;
        if !step.is_satisfied {
            return BurstRole::Unsatisfied;
        }
        if !self.burst.record_window(entry.key.time_ms, ctx.plan.timespan_ms) {
            return BurstRole::Continues;
        }
        if let Some(alert) = previous.and_then(|previous| previous.alert.as_ref()) {
            self.alert = Some(alert.id);
            return BurstRole::Starts(Arc::clone(alert));
        }
        let satisfied = self.window_state.satisfied_window(entry.key, usize::MAX);
        BurstRole::from_match(Some(&self.build_match(ctx, true, satisfied, None)))
    }

    /// Returns whether further entries have the same results from both states.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.alert == other.alert && self.burst == other.burst && self.window_state.is_equivalent(&other.window_state)
    }

    /// For on-close conditions: returns the next satisfied window that ended before `until_ms`.
    pub(super) fn close(
        &mut self,
        ctx: EvaluationContext<'_>,
        until_ms: u64,
        on_drop: &mut dyn FnMut(&WindowEntry),
    ) -> Option<WindowMatch> {
        let satisfied = self.window_state.close(ctx.plan, until_ms, on_drop)?;
        let starts_burst = self.burst.record_window(satisfied.key.time_ms, ctx.plan.timespan_ms);
        Some(self.build_match(ctx, starts_burst, satisfied, None))
    }

    /// Turns a satisfied window into a match, with an alert if it starts a burst.
    fn build_match(
        &mut self,
        ctx: EvaluationContext<'_>,
        starts_burst: bool,
        satisfied: SatisfiedWindow,
        previous: Option<&WindowMatch>,
    ) -> WindowMatch {
        let SatisfiedWindow { key, events, is_clamped, baseline_comparison } = satisfied;
        let is_same = |alert: &&Arc<Alert>| {
            alert.clamped == is_clamped
                && alert.events.len() == events.len()
                && alert.events.iter().zip(&events[..]).all(|(left, right)| Arc::ptr_eq(left, right))
        };
        // The previous alert is reused if it has the same events, because building one from many events is slow.
        let reused = previous.and_then(|previous| previous.alert.as_ref()).filter(is_same).cloned();
        let build_alert = || {
            let mut alert = Alert { clamped: is_clamped, ..(ctx.make_alert)(&events) };
            if let Some((measured, usual)) = baseline_comparison {
                let round = |measure: f64| (measure * 100.0).round() / 100.0;
                alert.rule.title =
                    format!("{}: {}, usually at most {}", alert.rule.title, round(measured), round(usual)).into();
            }
            Arc::new(alert)
        };
        let alert = starts_burst.then(|| reused.unwrap_or_else(build_alert));
        self.alert = alert.as_ref().map(|alert| alert.id).or(self.alert);
        let events = if events.len() > EVIDENCE_MAX { events[..EVIDENCE_MAX].into() } else { events };
        WindowMatch { occurrence: Occurrence { key, is_clamped, events }, alert }
    }
}
