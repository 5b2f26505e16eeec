//! The state of one group key: the final state after all entries that the watermark has passed, and the pending
//! entries, whose results may still change. [`KeyState::finalise`] moves entries from the second to the first.
//!
//! An eager condition evaluates pending entries at once. An on-close condition only stores them, and evaluates its
//! windows while it finalises them. A burst is a run of satisfied windows with one alert.
//!
//! Invariant: every finalised entry is older than every pending one, and a deferred entry is evaluated before it is
//! finalised.

use super::burst::Bursts;
use super::delta::SetDelta;
use super::entry::{
    BurstRole, GroupKey, KEY_BYTES, OrderKey, PENDING_MAX, StateUsage, StreamActivity, Watermarks, WindowEntry,
};
use super::evaluator::{BurstUpdate, CorrelationOutcome, EvaluationContext, Evaluator};
use super::pending::PendingEntries;
use super::window_state::{BurstTracker, ExtraState, WindowState};
use crate::id::AlertId;
use crate::rules::{Condition, CorrelationPlan, RuleIndex};
use model::codec::{CodecError, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The resolution at which the last receipt of a key is recorded.
const TOUCH_RESOLUTION_MS: u64 = 5_000;
/// The number of pending entries from which a key is busy, and saves memory if its condition allows that.
const BUSY_ENTRIES_MIN: usize = 4_096;
/// A key with a baseline is busy only if its pending entries lie within this time.
const BUSY_SPAN_MS: u64 = 120_000;

#[derive(Clone, Debug)]
pub(super) struct KeyState {
    finalised: Evaluator,
    /// Entries before this time are late.
    finalised_until_ms: u64,
    /// The watermark when the key was created. Earlier entries may be missing.
    complete_since_ms: u64,
    /// Entries before this time were finalised to make room, without waiting for the watermark.
    finalised_early_until_ms: u64,
    /// The number of pending entries at which they are compacted next.
    compact_threshold: usize,
    pending: PendingEntries,
    bursts: Bursts,
    streams: BTreeSet<u32>,
    /// The time at which its last entry was received, rounded up.
    last_received_ms: u64,
    /// The approximate memory use in bytes.
    bytes: usize,
    pub(super) changes: KeyChanges,
}

/// The changes to a key since it was last stored.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyChanges {
    /// Whether the key is on its correlation's list of changed keys.
    pub(super) is_listed: bool,
    /// Whether its row exists.
    pub(super) is_stored: bool,
    /// Entries that were added or are no longer needed.
    pub(super) entries: SetDelta<OrderKey>,
}

/// The stored row of a key. The rest of its state is rebuilt by replaying its entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyRow {
    pub(super) group: GroupKey,
    finalised_until_ms: u64,
    complete_since_ms: u64,
    pub(super) streams: BTreeSet<u32>,
    last_received_ms: u64,
    /// The end of the last satisfied window, and the number of events of the burst.
    last_burst: (Option<u64>, u64),
    alert: Option<AlertId>,
    /// The part of the window state that its entries do not determine.
    extra: ExtraState,
}

impl KeyRow {
    pub(super) fn encode(&self) -> Vec<u8> {
        // A baseline is appended to the row only if there is one, so `decode` tries both forms.
        if self.extra.baseline == Default::default() { encode(self) } else { encode(&(self, &self.extra.baseline)) }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let with_baseline = |(row, baseline): (Self, _)| Self { extra: ExtraState { baseline, ..row.extra }, ..row };
        decode(bytes).or_else(|_| decode(bytes).map(with_baseline))
    }

    #[cfg(test)]
    pub(super) fn example(alert: AlertId, last_evaluated: Option<OrderKey>) -> Self {
        Self {
            group: vec!["ann".into(), "b".into()],
            finalised_until_ms: 1,
            complete_since_ms: 300,
            streams: BTreeSet::from([1, 2]),
            last_received_ms: 5_000,
            last_burst: (Some(400), 3),
            alert: Some(alert),
            extra: ExtraState { count: 2, sum: -1, last_evaluated, ..ExtraState::default() },
        }
    }
}

impl KeyState {
    pub(super) fn new(plan: &CorrelationPlan, group: &GroupKey) -> Self {
        let evaluator = Evaluator::new(plan);
        Self {
            finalised: evaluator.clone(),
            finalised_until_ms: 0,
            complete_since_ms: 0,
            finalised_early_until_ms: 0,
            compact_threshold: BUSY_ENTRIES_MIN,
            pending: PendingEntries::new(evaluator),
            bursts: Bursts::default(),
            streams: BTreeSet::new(),
            last_received_ms: 0,
            bytes: KEY_BYTES + group.iter().map(String::len).sum::<usize>(),
            changes: KeyChanges::default(),
        }
    }

    pub(super) fn to_row(&self, group: &GroupKey) -> KeyRow {
        KeyRow {
            group: group.clone(),
            finalised_until_ms: self.finalised_until_ms,
            complete_since_ms: self.complete_since_ms,
            streams: self.streams.clone(),
            last_received_ms: self.last_received_ms,
            last_burst: (self.finalised.burst.last_ms, self.bursts.count()),
            alert: self.finalised.alert,
            extra: self.finalised.window_state.extra_state(),
        }
    }

    /// Restores a key from its row, its entries in order, and its row of bursts if it has one.
    pub(super) fn restore(
        ctx: EvaluationContext<'_>,
        row: KeyRow,
        entries: impl Iterator<Item = WindowEntry>,
        bursts: Option<Bursts>,
    ) -> Self {
        let mut state = Self::new(ctx.plan, &row.group);
        for entry in entries {
            state.bytes += entry.bytes;
            if entry.key.time_ms < row.finalised_until_ms {
                let mut on_drop = drop_accounting(&mut state.changes.entries, &mut state.bytes);
                let _ = state.finalised.window_state.step(ctx.plan, &entry, &mut on_drop);
            } else {
                state.pending.insert_unevaluated(entry);
            }
        }
        state.finalised.window_state.restore(&row.extra);
        let (last_ms, count) = row.last_burst;
        state.finalised.burst = BurstTracker { last_ms };
        state.finalised.alert = row.alert;
        let from_count = || Some(Bursts::from_count(row.alert?, count, last_ms?));
        state.bursts = bursts.or_else(from_count).unwrap_or_default();
        state.finalised_until_ms = row.finalised_until_ms;
        state.complete_since_ms = row.complete_since_ms;
        state.streams = row.streams;
        state.last_received_ms = row.last_received_ms;
        state.changes.is_stored = true;
        state.reevaluate(ctx);
        state
    }

    /// Evaluates pending entries again after a restore or a change of the plan. The results were reported before.
    pub(super) fn reevaluate(&mut self, ctx: EvaluationContext<'_>) {
        self.bursts.invalidate_from(OrderKey::min_at(0));
        if !ctx.plan.condition.evaluates_on_close() {
            self.pending.reevaluate(ctx, &self.finalised);
        }
    }

    pub(super) fn bursts(&self) -> &Bursts {
        &self.bursts
    }

    /// Returns the bursts whose growth must be reported now, and whether the row of the bursts changes.
    pub(super) fn take_burst_updates(
        &mut self,
        plan: &CorrelationPlan,
        now_ms: u64,
        is_final: bool,
    ) -> (Vec<BurstUpdate>, bool) {
        // Pending entries have no results if windows are evaluated at their end.
        self.bursts.take_reports(now_ms, is_final, Some(&self.pending).filter(|_| !plan.condition.evaluates_on_close()))
    }

    /// Returns a pending or finalised entry.
    pub(super) fn entry(&self, key: &OrderKey) -> Option<&WindowEntry> {
        self.pending.entries().get(key).or_else(|| self.finalised.window_state.entry(key))
    }

    /// Returns all pending and finalised entries; some may occur more than once.
    pub(super) fn entries(&self) -> impl Iterator<Item = &WindowEntry> {
        self.finalised.window_state.entries().chain(self.pending.entries().values())
    }

    pub(super) fn usage(&self) -> StateUsage {
        let entries = self.pending.entries().len() + self.finalised.window_state.len();
        StateUsage { entries, bytes: self.bytes + self.bursts.bytes() }
    }

    pub(super) fn touch(&mut self, received_ms: u64, streams: &[u32]) {
        // Rounding to the needed resolution keeps the row from changing with every entry.
        let received_ms = received_ms.checked_next_multiple_of(TOUCH_RESOLUTION_MS).unwrap_or(received_ms);
        self.last_received_ms = self.last_received_ms.max(received_ms);
        self.streams.extend(streams);
    }

    pub(super) fn streams(&self) -> Vec<u32> {
        self.streams.iter().copied().collect()
    }

    /// Returns whether an entry of that time is older than the finalised state.
    pub(super) fn is_finalised_at(&self, time_ms: u64) -> bool {
        time_ms < self.finalised_until_ms
    }

    /// Returns whether an entry of that time is behind the finalised state only because the key had to make room.
    pub(super) fn was_finalised_early(&self, time_ms: u64, watermarks: Watermarks<'_>) -> bool {
        time_ms < self.finalised_early_until_ms
            && self.watermark(false, watermarks).is_none_or(|watermark_ms| watermark_ms <= time_ms)
    }

    /// Returns whether an entry behind an early finalisation needs no reprocessing, because [`Self::add_late`] can
    /// still count it in the open window. A baseline also tolerates missing a few entries at the end of a window with
    /// thousands.
    pub(super) fn can_absorb(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        let is_recent = key.time_ms.saturating_add(BUSY_SPAN_MS) >= self.finalised_early_until_ms;
        self.is_window_open_for(key) || (plan.condition.baseline_factor().is_some() && is_recent)
    }

    pub(super) fn is_window_open_for(&self, key: &OrderKey) -> bool {
        matches!(&self.finalised.window_state, WindowState::Window(window) if window.starts_before(key))
    }

    /// Returns whether a late entry may start the window of a baseline, because that window would still be open. Those
    /// windows are never reprocessed, so a sender that delivers in batches would otherwise lose an entry each hour.
    pub(super) fn may_start_window(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        let end_ms = key.time_ms.saturating_add(plan.timespan_ms);
        plan.condition.baseline_factor().is_some() && key.slot == 0 && end_ms >= self.finalised_until_ms
    }

    pub(super) fn is_pending(&self, key: &OrderKey) -> bool {
        self.pending.entries().contains_key(key)
    }

    pub(super) fn last_received_ms(&self) -> u64 {
        self.last_received_ms
    }

    /// Returns the earliest watermark of the live streams that feed this key. If there is none, returns the latest
    /// watermark of the idle streams or the earliest of the lagging ones, whichever is later. Returns `None` if no
    /// stream is known.
    ///
    /// If `waits_for_watermark` is set, idle streams advance with the clock, so that their windows close. Otherwise
    /// nothing is finalised before all live streams have passed it, whether they feed this key or not.
    pub(super) fn watermark(&self, waits_for_watermark: bool, watermarks: Watermarks<'_>) -> Option<u64> {
        let known_watermarks = || self.streams.iter().filter_map(|stream| (watermarks.by_stream)(*stream));
        let with_activity = |activity| known_watermarks().filter(move |watermark| watermark.activity == activity);
        let key_watermark_ms =
            with_activity(StreamActivity::Live).map(|watermark| watermark.time_ms).min().or_else(|| {
                let idle_ms = with_activity(StreamActivity::Idle)
                    .map(
                        |stream_watermark| {
                            if waits_for_watermark { stream_watermark.projected_ms } else { stream_watermark.time_ms }
                        },
                    )
                    .max();
                idle_ms.max(with_activity(StreamActivity::Lagging).map(|watermark| watermark.time_ms).min())
            });
        key_watermark_ms.map(|key_watermark_ms| {
            if waits_for_watermark { key_watermark_ms } else { key_watermark_ms.min(watermarks.floor_ms) }
        })
    }

    /// Returns the watermark as it would be if event time had advanced with the clock since the last entry.
    pub(super) fn projected_watermark_ms(&self, read_ms: u64, grace_ms: u64) -> u64 {
        self.newest_ms().saturating_add(read_ms.saturating_sub(self.last_received_ms)).saturating_sub(grace_ms)
    }

    /// Returns the time of the newest entry or satisfied window.
    pub(super) fn newest_ms(&self) -> u64 {
        let pending_ms = self.pending.entries().last_key().map_or(0, |key| key.time_ms);
        pending_ms.max(self.finalised.window_state.newest_ms()).max(self.finalised.burst.last_ms.unwrap_or(0))
    }

    /// Removes the streams that the detector has evicted. Returns whether there were any.
    pub(super) fn remove_evicted_streams(&mut self, watermarks: Watermarks<'_>) -> bool {
        let count_before = self.streams.len();
        self.streams.retain(|stream| (watermarks.by_stream)(*stream).is_some());
        count_before != self.streams.len()
    }

    /// Returns whether no later event can complete a window that began here.
    pub(super) fn is_expired(&self, watermark_ms: u64, span_ms: u64) -> bool {
        self.pending.entries().is_empty() && watermark_ms > self.newest_ms().saturating_add(span_ms)
    }

    /// Returns whether no entry arrived for `after_ms`. A key whose windows wait for the watermark is never abandoned
    /// while it has entries.
    pub(super) fn is_abandoned(&self, read_ms: u64, after_ms: u64, waits_for_watermark: bool) -> bool {
        let has_open_windows = waits_for_watermark && self.entries().next().is_some();
        !has_open_windows && read_ms > self.last_received_ms.saturating_add(after_ms)
    }

    /// Sets the time before which entries may be missing.
    pub(super) fn set_complete_since(&mut self, complete_since_ms: u64) {
        self.complete_since_ms = complete_since_ms;
    }

    /// Returns whether the key holds all entries that matter to windows around `time_ms`.
    pub(super) fn is_complete_at(&self, plan: &CorrelationPlan, time_ms: u64) -> bool {
        !self.is_finalised_at(time_ms) && time_ms >= self.complete_since_ms.saturating_add(plan.timespan_ms)
    }

    /// Inserts an entry that is older than the finalised state. Later windows count it; windows that have ended are
    /// evaluated by the reprocessing of late events.
    pub(super) fn add_late(&mut self, ctx: EvaluationContext<'_>, entry: &WindowEntry) -> CorrelationOutcome {
        if self.finalised.window_state.entry(&entry.key).is_some() {
            return CorrelationOutcome::default();
        }
        self.bytes += entry.bytes;
        self.changes.entries.insert(entry.key);
        self.bursts.add_late(entry.key.time_ms, &entry.events);
        let may_start_window = self.may_start_window(ctx.plan, &entry.key);
        let mut on_drop = drop_accounting(&mut self.changes.entries, &mut self.bytes);
        let lost = if may_start_window {
            self.finalised.window_state.step(ctx.plan, entry, &mut on_drop).lost
        } else {
            self.finalised.window_state.add_late(ctx.plan, entry, &mut on_drop)
        };
        let evaluates_on_close = ctx.plan.condition.evaluates_on_close();
        let mut outcome = if evaluates_on_close {
            CorrelationOutcome::default()
        } else {
            self.pending.replay_all(ctx, &self.finalised)
        };
        outcome.lost.entries += lost;
        outcome
    }

    /// Inserts an entry. If it is out of order, [`Self::flush`] returns what changes.
    pub(super) fn insert(&mut self, ctx: EvaluationContext<'_>, entry: WindowEntry) -> CorrelationOutcome {
        if self.pending.entries().contains_key(&entry.key) {
            return CorrelationOutcome::default();
        }
        self.bytes += entry.bytes;
        self.changes.entries.insert(entry.key);
        self.bursts.mark_dirty(entry.key);
        let mut outcome = CorrelationOutcome::default();
        if ctx.plan.condition.evaluates_on_close() {
            self.pending.insert_unevaluated(entry);
        } else {
            outcome = self.pending.insert(ctx, entry);
        }
        if self.pending.entries().len() >= self.compact_threshold {
            self.compact(ctx);
        }
        if self.is_over_capacity(ctx.plan) {
            outcome.merge(self.finalise_early(ctx));
        }
        outcome
    }

    /// Drops pending repetitions of a value if distinct values are counted. A key in a burst keeps the repetitions,
    /// because its alert counts them. A key that other correlations feed keeps them too, because those correlations may
    /// withdraw an entry.
    fn compact(&mut self, ctx: EvaluationContext<'_>) {
        let plan = ctx.plan;
        let counts_distinct_values = matches!(plan.condition, Condition::Distinct { .. })
            && plan.feeds.iter().all(|feed| matches!(feed.input, RuleIndex::Rule(_)));
        let is_recent = |last_ms: u64| self.pending.first_ms() <= last_ms.saturating_add(plan.timespan_ms);
        if !counts_distinct_values
            || !self.pending.is_unsatisfied()
            || self.finalised.burst.last_ms.is_some_and(is_recent)
        {
            return;
        }
        self.pending.compact(ctx, &self.finalised, &mut drop_accounting(&mut self.changes.entries, &mut self.bytes));
        self.bursts.invalidate_from(OrderKey::min_at(0));
        self.compact_threshold = BUSY_ENTRIES_MIN.max(2 * self.pending.entries().len());
    }

    fn is_over_capacity(&self, plan: &CorrelationPlan) -> bool {
        let is_dense = || self.newest_ms().saturating_sub(self.pending.first_ms()) <= BUSY_SPAN_MS;
        let count = self.pending.entries().len();
        count > PENDING_MAX || (count > BUSY_ENTRIES_MIN && plan.condition.baseline_factor().is_some() && is_dense())
    }

    /// Finalises the older half of the pending entries. That loses nothing, unless an earlier entry follows.
    fn finalise_early(&mut self, ctx: EvaluationContext<'_>) -> CorrelationOutcome {
        let entries = self.pending.entries();
        // The middle entry's own time is included, because all entries may have the same time.
        let until_ms = entries.keys().nth(entries.len() / 2).map_or(0, |key| key.time_ms).saturating_add(1);
        self.finalised_early_until_ms = until_ms;
        self.compact_threshold = BUSY_ENTRIES_MIN;
        self.finalise(ctx, until_ms).0
    }

    /// Returns whether deferred entries wait for [`Self::flush`].
    pub(super) fn has_deferred(&self) -> bool {
        self.pending.first_deferred().is_some()
    }

    /// Evaluates the entries that were inserted out of order.
    pub(super) fn flush(&mut self, ctx: EvaluationContext<'_>) -> CorrelationOutcome {
        if let Some(first) = self.pending.first_deferred() {
            self.bursts.invalidate_from(first);
        }
        self.pending.flush(ctx, &self.finalised)
    }

    pub(super) fn remove(&mut self, ctx: EvaluationContext<'_>, key: &OrderKey) -> CorrelationOutcome {
        let mut outcome = self.flush(ctx);
        let Some(removed) = self.pending.remove(key) else { return outcome };
        self.bytes = self.bytes.saturating_sub(removed.bytes);
        self.changes.entries.remove(*key);
        self.bursts.mark_dirty(*key);
        if !ctx.plan.condition.evaluates_on_close() {
            outcome.merge(self.pending.replay_without(ctx, &self.finalised, *key));
        }
        outcome
    }

    /// Finalises the entries before the watermark, and evaluates the windows that ended before it. Their results no
    /// longer change. Returns the outcome and whether the state changed.
    pub(super) fn finalise(&mut self, ctx: EvaluationContext<'_>, watermark_ms: u64) -> (CorrelationOutcome, bool) {
        // Out-of-order entries must be evaluated before they become final.
        let needs_flush = self.pending.first_deferred().is_some_and(|first| first.time_ms < watermark_ms);
        let mut outcome = if needs_flush { self.flush(ctx) } else { CorrelationOutcome::default() };
        let first_deferred = self.pending.first_deferred();
        assert!(first_deferred.is_none_or(|first| first.time_ms >= watermark_ms), "deferred entry would be finalised");
        let mut is_changed = false;
        let lost_before = self.finalised.lost;
        let evaluates_on_close = ctx.plan.condition.evaluates_on_close();
        let mut on_drop = drop_accounting(&mut self.changes.entries, &mut self.bytes);
        let mut close =
            |finalised: &mut Evaluator, bursts: &mut Bursts, until_ms, on_drop: &mut dyn FnMut(&WindowEntry)| {
                while let Some(matched) = finalised.close(ctx, until_ms, on_drop) {
                    outcome.record(&matched);
                    bursts.add_finalised(
                        matched.occurrence.key,
                        &matched.occurrence.events,
                        &BurstRole::from_match(Some(&matched)),
                    );
                }
            };
        // Move the entries in order. An on-close condition first evaluates the windows that end before each entry, and
        // after the loop those that end before the watermark. An eager one reuses the entry's pending result.
        while let Some((entry, matched)) = self.pending.pop_before(watermark_ms) {
            if evaluates_on_close {
                close(&mut self.finalised, &mut self.bursts, entry.key.time_ms, &mut on_drop);
            }
            let role = self.finalised.replay_step(ctx, &entry, matched.as_ref(), &mut on_drop);
            if !evaluates_on_close {
                self.bursts.add_finalised(entry.key, &entry.events, &role);
            }
            is_changed = true;
        }
        if evaluates_on_close {
            let before = self.finalised.window_state.extra_state();
            close(&mut self.finalised, &mut self.bursts, watermark_ms, &mut on_drop);
            is_changed |= self.finalised.window_state.extra_state() != before;
        }
        if is_changed {
            self.finalised_until_ms = self.finalised_until_ms.max(watermark_ms);
        }
        outcome.lost.entries += self.finalised.lost - lost_before;
        (outcome, is_changed)
    }
}

/// Returns a callback that accounts for entries that are no longer kept.
fn drop_accounting<'a>(delta: &'a mut SetDelta<OrderKey>, bytes: &'a mut usize) -> impl FnMut(&WindowEntry) + 'a {
    move |entry: &WindowEntry| {
        delta.remove(entry.key);
        *bytes = bytes.saturating_sub(entry.bytes);
    }
}
