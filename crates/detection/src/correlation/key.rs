//! The state of one group key: the final state after all entries that the watermark has passed, and the pending
//! entries, whose results may still change. [`KeyState::finalise`] moves entries from the second to the first.
//!
//! An eager condition evaluates pending entries at once. An on-close condition only stores them, and evaluates its
//! windows while it finalises them. A burst is a run of satisfied windows with one alert.
//!
//! Invariant: every finalised entry is older than every pending one, and a deferred entry is evaluated before it is
//! finalised.

use super::burst::Bursts;
use super::delta::Delta;
use super::entry::{Entry, GroupKey, KEY_BYTES, OrderKey, PENDING_MAX, Pace, Role, Usage, Watermarks};
use super::pending::PendingEntries;
use super::reading::{Context, Evaluator, Growth, Outcome};
use super::window_state::{Chain, ExtraState, WindowState};
use crate::id::AlertId;
use crate::rules::{CorrelationPlan, Origin, Shape};
use model::codec::{CodecError, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The resolution at which the last receipt of a key is recorded.
const TOUCH_EVERY_MS: u64 = 5_000;
/// The number of pending entries from which a key is busy, and saves memory if its condition allows that.
const BUSY_ENTRIES: usize = 4_096;
/// A key with a baseline is busy only if its pending entries lie within this time.
const BUSY_MS: u64 = 120_000;

#[derive(Clone, Debug)]
pub(super) struct KeyState {
    folded: Evaluator,
    /// Entries before this time are late.
    folded_until_ms: u64,
    /// The watermark when the key was created. Earlier entries may be missing.
    since_ms: u64,
    /// Entries before this time were finalised to make room, without waiting for the watermark.
    hurried_until_ms: u64,
    /// The number of pending entries at which they are compacted next.
    thin_at: usize,
    pending: PendingEntries,
    bursts: Bursts,
    streams: BTreeSet<u32>,
    /// The time at which its last entry was received, rounded up.
    touched_ms: u64,
    /// The approximate memory use in bytes.
    bytes: usize,
    pub(super) changed: Changed,
}

/// The changes to a key since it was last stored.
#[derive(Clone, Debug, Default)]
pub(super) struct Changed {
    /// Whether the key is on its correlation's list of changed keys.
    pub(super) is_listed: bool,
    /// Whether its row exists.
    pub(super) is_stored: bool,
    /// Entries that were added or are no longer needed.
    pub(super) entries: Delta<OrderKey>,
}

/// The stored row of a key. The rest of its state is rebuilt by replaying its entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyRow {
    pub(super) group: GroupKey,
    folded_until_ms: u64,
    since_ms: u64,
    pub(super) streams: BTreeSet<u32>,
    touched_ms: u64,
    /// The end of the last satisfied window, and the number of events of the burst.
    chain: (Option<u64>, u64),
    alert: Option<AlertId>,
    /// The part of the window state that its entries do not determine.
    beyond: ExtraState,
}

impl KeyRow {
    pub(super) fn encode(&self) -> Vec<u8> {
        // A baseline is appended to the row only if there is one, so `decode` tries both forms.
        if self.beyond.baseline == Default::default() { encode(self) } else { encode(&(self, &self.beyond.baseline)) }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let with = |(row, baseline): (Self, _)| Self { beyond: ExtraState { baseline, ..row.beyond }, ..row };
        decode(bytes).or_else(|_| decode(bytes).map(with))
    }

    #[cfg(test)]
    pub(super) fn example(alert: AlertId, last_evaluated: Option<OrderKey>) -> Self {
        Self {
            group: vec!["ann".into(), "b".into()],
            folded_until_ms: 1,
            since_ms: 300,
            streams: BTreeSet::from([1, 2]),
            touched_ms: 5_000,
            chain: (Some(400), 3),
            alert: Some(alert),
            beyond: ExtraState { count: 2, sum: -1, last_evaluated, ..ExtraState::default() },
        }
    }
}

impl KeyState {
    pub(super) fn new(plan: &CorrelationPlan, group: &GroupKey) -> Self {
        let reading = Evaluator::new(plan);
        Self {
            folded: reading.clone(),
            folded_until_ms: 0,
            since_ms: 0,
            hurried_until_ms: 0,
            thin_at: BUSY_ENTRIES,
            pending: PendingEntries::new(reading),
            bursts: Bursts::default(),
            streams: BTreeSet::new(),
            touched_ms: 0,
            bytes: KEY_BYTES + group.iter().map(String::len).sum::<usize>(),
            changed: Changed::default(),
        }
    }

    pub(super) fn row(&self, group: &GroupKey) -> KeyRow {
        KeyRow {
            group: group.clone(),
            folded_until_ms: self.folded_until_ms,
            since_ms: self.since_ms,
            streams: self.streams.clone(),
            touched_ms: self.touched_ms,
            chain: (self.folded.chain.last_ms, self.bursts.count()),
            alert: self.folded.alert,
            beyond: self.folded.window_state.extra_state(),
        }
    }

    /// Restores a key from its row, its entries in order, and its row of bursts if it has one.
    pub(super) fn restore(
        ctx: Context<'_>,
        row: KeyRow,
        entries: impl Iterator<Item = Entry>,
        bursts: Option<Bursts>,
    ) -> Self {
        let mut state = Self::new(ctx.plan, &row.group);
        for entry in entries {
            state.bytes += entry.bytes;
            if entry.key.time_ms < row.folded_until_ms {
                let mut on_drop = drop_accounting(&mut state.changed.entries, &mut state.bytes);
                let _ = state.folded.window_state.step(ctx.plan, &entry, &mut on_drop);
            } else {
                state.pending.insert_only(entry);
            }
        }
        state.folded.window_state.restore(&row.beyond);
        let (last_ms, count) = row.chain;
        state.folded.chain = Chain { last_ms };
        state.folded.alert = row.alert;
        let of_count = || Some(Bursts::of_count(row.alert?, count, last_ms?));
        state.bursts = bursts.or_else(of_count).unwrap_or_default();
        state.folded_until_ms = row.folded_until_ms;
        state.since_ms = row.since_ms;
        state.streams = row.streams;
        state.touched_ms = row.touched_ms;
        state.changed.is_stored = true;
        state.reevaluate(ctx);
        state
    }

    /// Evaluates pending entries again after a restore or a change of the plan. The results were reported before.
    pub(super) fn reevaluate(&mut self, ctx: Context<'_>) {
        self.bursts.recount_from(OrderKey::at(0));
        if !ctx.plan.shape.is_closed() {
            self.pending.reevaluate(ctx, &self.folded);
        }
    }

    pub(super) fn bursts(&self) -> &Bursts {
        &self.bursts
    }

    /// Returns the bursts whose growth must be reported now, and whether the row of the bursts changes.
    pub(super) fn growth(&mut self, plan: &CorrelationPlan, now_ms: u64, is_over: bool) -> (Vec<Growth>, bool) {
        // Pending entries have no results if windows are evaluated at their end.
        self.bursts.take_reports(now_ms, is_over, Some(&self.pending).filter(|_| !plan.shape.is_closed()))
    }

    /// Returns a pending or finalised entry.
    pub(super) fn entry(&self, key: &OrderKey) -> Option<&Entry> {
        self.pending.entries().get(key).or_else(|| self.folded.window_state.entry(key))
    }

    /// Returns all pending and finalised entries; some may occur more than once.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.folded.window_state.entries().chain(self.pending.entries().values())
    }

    pub(super) fn usage(&self) -> Usage {
        let entries = self.pending.entries().len() + self.folded.window_state.len();
        Usage { entries, bytes: self.bytes + self.bursts.bytes() }
    }

    pub(super) fn touch(&mut self, received_ms: u64, streams: &[u32]) {
        // Rounding to the needed resolution keeps the row from changing with every entry.
        let received_ms = received_ms.checked_next_multiple_of(TOUCH_EVERY_MS).unwrap_or(received_ms);
        self.touched_ms = self.touched_ms.max(received_ms);
        self.streams.extend(streams);
    }

    pub(super) fn streams(&self) -> Vec<u32> {
        self.streams.iter().copied().collect()
    }

    /// Returns whether an entry of that time is older than the finalised state.
    pub(super) fn is_behind(&self, time_ms: u64) -> bool {
        time_ms < self.folded_until_ms
    }

    /// Returns whether an entry of that time is behind the finalised state only because the key had to make room.
    pub(super) fn was_not_awaited(&self, time_ms: u64, watermarks: Watermarks<'_>) -> bool {
        time_ms < self.hurried_until_ms && self.watermark(false, watermarks).is_none_or(|mark_ms| mark_ms <= time_ms)
    }

    /// Returns whether an entry behind an early finalisation needs no reprocessing, because [`Self::add_late`] can
    /// still count it in the open window. A baseline also tolerates missing a few entries at the end of a window with
    /// thousands.
    pub(super) fn absorbs(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        let is_recent = key.time_ms.saturating_add(BUSY_MS) >= self.hurried_until_ms;
        self.is_window_open_for(key) || (plan.shape.times_usual().is_some() && is_recent)
    }

    pub(super) fn is_window_open_for(&self, key: &OrderKey) -> bool {
        matches!(&self.folded.window_state, WindowState::Window(window) if window.begins_before(key))
    }

    /// Returns whether a late entry may start the window of a baseline, because that window would still be open. Those
    /// windows are never reprocessed, so a sender that delivers in batches would otherwise lose an entry each hour.
    pub(super) fn may_begin_window(&self, plan: &CorrelationPlan, key: &OrderKey) -> bool {
        let end_ms = key.time_ms.saturating_add(plan.timespan_ms);
        plan.shape.times_usual().is_some() && key.slot == 0 && end_ms >= self.folded_until_ms
    }

    pub(super) fn holds(&self, key: &OrderKey) -> bool {
        self.pending.entries().contains_key(key)
    }

    pub(super) fn touched_ms(&self) -> u64 {
        self.touched_ms
    }

    /// Returns the earliest watermark of the live streams that feed this key. If there is none, returns the latest
    /// watermark of the idle streams or the earliest of the lagging ones, whichever is later. Returns `None` if no
    /// stream is known.
    ///
    /// If `waits_for_watermark` is set, idle streams advance with the clock, so that their windows close. Otherwise
    /// nothing is finalised before all live streams have passed it, whether they feed this key or not.
    pub(super) fn watermark(&self, closes: bool, watermarks: Watermarks<'_>) -> Option<u64> {
        let all = || self.streams.iter().filter_map(|stream| (watermarks.of)(*stream));
        let of = |pace| all().filter(move |watermark| watermark.pace == pace);
        let own_ms = of(Pace::Steady).map(|watermark| watermark.time_ms).min().or_else(|| {
            let silent = of(Pace::Silent).map(|mark| if closes { mark.quiet_ms } else { mark.time_ms }).max();
            silent.max(of(Pace::Behind).map(|watermark| watermark.time_ms).min())
        });
        own_ms.map(|own_ms| if closes { own_ms } else { own_ms.min(watermarks.floor_ms) })
    }

    /// Returns the watermark as it would be if event time had advanced with the clock since the last entry.
    pub(super) fn quiet_ms(&self, read_ms: u64, grace_ms: u64) -> u64 {
        self.newest_ms().saturating_add(read_ms.saturating_sub(self.touched_ms)).saturating_sub(grace_ms)
    }

    /// Returns the time of the newest entry or satisfied window.
    pub(super) fn newest_ms(&self) -> u64 {
        let pending_ms = self.pending.entries().last_key().map_or(0, |key| key.time_ms);
        pending_ms.max(self.folded.window_state.newest_ms()).max(self.folded.chain.last_ms.unwrap_or(0))
    }

    /// Removes the streams that the detector has evicted. Returns whether there were any.
    pub(super) fn forget_streams(&mut self, watermarks: Watermarks<'_>) -> bool {
        let before = self.streams.len();
        self.streams.retain(|stream| (watermarks.of)(*stream).is_some());
        before != self.streams.len()
    }

    /// Returns whether no later event can complete a window that began here.
    pub(super) fn is_over(&self, watermark_ms: u64, span_ms: u64) -> bool {
        self.pending.entries().is_empty() && watermark_ms > self.newest_ms().saturating_add(span_ms)
    }

    /// Returns whether no entry arrived for `after_ms`. A key whose windows wait for the watermark is never abandoned
    /// while it has entries.
    pub(super) fn is_abandoned(&self, read_ms: u64, after_ms: u64, closes: bool) -> bool {
        let waits = closes && self.entries().next().is_some();
        !waits && read_ms > self.touched_ms.saturating_add(after_ms)
    }

    /// Sets the time before which entries may be missing.
    pub(super) fn begin(&mut self, since_ms: u64) {
        self.since_ms = since_ms;
    }

    /// Returns whether it holds all entries that matter to windows around that time.
    pub(super) fn is_complete_at(&self, plan: &CorrelationPlan, time_ms: u64) -> bool {
        !self.is_behind(time_ms) && time_ms >= self.since_ms.saturating_add(plan.timespan_ms)
    }

    /// Inserts an entry that is older than the finalised state. Later windows count it; windows that have ended are
    /// evaluated by the reprocessing of late events.
    pub(super) fn add_late(&mut self, ctx: Context<'_>, entry: &Entry) -> Outcome {
        if self.folded.window_state.entry(&entry.key).is_some() {
            return Outcome::default();
        }
        self.bytes += entry.bytes;
        self.changed.entries.put(entry.key);
        self.bursts.add_late(entry.key.time_ms, &entry.events);
        let may_begin_window = self.may_begin_window(ctx.plan, &entry.key);
        let mut on_drop = drop_accounting(&mut self.changed.entries, &mut self.bytes);
        let lost = if may_begin_window {
            self.folded.window_state.step(ctx.plan, entry, &mut on_drop).lost
        } else {
            self.folded.window_state.add_late(ctx.plan, entry, &mut on_drop)
        };
        let closed = ctx.plan.shape.is_closed();
        let mut outcome = if closed { Outcome::default() } else { self.pending.replay_all(ctx, &self.folded) };
        outcome.lost.entries += lost;
        outcome
    }

    /// Inserts an entry. If it is out of order, [`Self::settle`] returns what changes.
    pub(super) fn insert(&mut self, ctx: Context<'_>, entry: Entry) -> Outcome {
        if self.pending.entries().contains_key(&entry.key) {
            return Outcome::default();
        }
        self.bytes += entry.bytes;
        self.changed.entries.put(entry.key);
        self.bursts.mark_dirty(entry.key);
        let mut outcome = Outcome::default();
        if ctx.plan.shape.is_closed() {
            self.pending.insert_only(entry);
        } else {
            outcome = self.pending.put(ctx, entry);
        }
        if self.pending.entries().len() >= self.thin_at {
            self.thin_out(ctx);
        }
        if self.is_crowded(ctx.plan) {
            outcome.add(self.hurry(ctx));
        }
        outcome
    }

    /// Drops pending repetitions of a value if distinct values are counted. A key in a burst keeps them, because its
    /// alert counts them. So does a key that other correlations feed, because they may withdraw an entry.
    fn thin_out(&mut self, ctx: Context<'_>) {
        let plan = ctx.plan;
        let is_of_values = matches!(plan.shape, Shape::Distinct { .. })
            && plan.feeds.iter().all(|feed| matches!(feed.origin, Origin::Rule(_)));
        let is_recent = |last_ms: u64| self.pending.first_ms() <= last_ms.saturating_add(plan.timespan_ms);
        if !is_of_values || !self.pending.is_unsatisfied() || self.folded.chain.last_ms.is_some_and(is_recent) {
            return;
        }
        self.pending.thin_out(ctx, &self.folded, &mut drop_accounting(&mut self.changed.entries, &mut self.bytes));
        self.bursts.recount_from(OrderKey::at(0));
        self.thin_at = BUSY_ENTRIES.max(2 * self.pending.entries().len());
    }

    fn is_crowded(&self, plan: &CorrelationPlan) -> bool {
        let is_dense = || self.newest_ms().saturating_sub(self.pending.first_ms()) <= BUSY_MS;
        let count = self.pending.entries().len();
        count > PENDING_MAX || (count > BUSY_ENTRIES && plan.shape.times_usual().is_some() && is_dense())
    }

    /// Finalises the older half of the pending entries. That loses nothing, unless an earlier entry follows.
    fn hurry(&mut self, ctx: Context<'_>) -> Outcome {
        let entries = self.pending.entries();
        // The middle entry's own time is included, because all entries may have the same time.
        let until_ms = entries.keys().nth(entries.len() / 2).map_or(0, |key| key.time_ms).saturating_add(1);
        self.hurried_until_ms = until_ms;
        self.thin_at = BUSY_ENTRIES;
        self.fold(ctx, until_ms).0
    }

    /// Returns whether deferred entries wait for [`Self::flush`].
    pub(super) fn is_unsettled(&self) -> bool {
        self.pending.first_unsettled().is_some()
    }

    /// Evaluates the entries that were inserted out of order.
    pub(super) fn settle(&mut self, ctx: Context<'_>) -> Outcome {
        if let Some(first) = self.pending.first_unsettled() {
            self.bursts.recount_from(first);
        }
        self.pending.settle(ctx, &self.folded)
    }

    pub(super) fn remove(&mut self, ctx: Context<'_>, key: &OrderKey) -> Outcome {
        let mut outcome = self.settle(ctx);
        let Some(removed) = self.pending.take(key) else { return outcome };
        self.bytes = self.bytes.saturating_sub(removed.bytes);
        self.changed.entries.remove(*key);
        self.bursts.mark_dirty(*key);
        if !ctx.plan.shape.is_closed() {
            outcome.add(self.pending.replay_without(ctx, &self.folded, *key));
        }
        outcome
    }

    /// Finalises the entries before the watermark, and evaluates the windows that ended before it. Their results no
    /// longer change. Returns the outcome and whether the state changed.
    pub(super) fn fold(&mut self, ctx: Context<'_>, watermark_ms: u64) -> (Outcome, bool) {
        // Out-of-order entries must be evaluated before they become final.
        let is_due = self.pending.first_unsettled().is_some_and(|first| first.time_ms < watermark_ms);
        let mut outcome = if is_due { self.settle(ctx) } else { Outcome::default() };
        let first_deferred = self.pending.first_unsettled();
        assert!(first_deferred.is_none_or(|first| first.time_ms >= watermark_ms), "deferred entry would be finalised");
        let mut changed = false;
        let before_lost = self.folded.lost;
        let is_closed = ctx.plan.shape.is_closed();
        let mut on_drop = drop_accounting(&mut self.changed.entries, &mut self.bytes);
        let mut close = |folded: &mut Evaluator, bursts: &mut Bursts, until_ms, on_drop: &mut dyn FnMut(&Entry)| {
            while let Some(matched) = folded.close(ctx, until_ms, on_drop) {
                outcome.record(&matched);
                bursts.fold(matched.occurrence.key, &matched.occurrence.events, &Role::of(Some(&matched)));
            }
        };
        // Move the entries in order. An on-close condition first evaluates the windows that end before each entry, and
        // after the loop those that end before the watermark. An eager one reuses the entry's pending result.
        while let Some((entry, matched)) = self.pending.pop_before(watermark_ms) {
            if is_closed {
                close(&mut self.folded, &mut self.bursts, entry.key.time_ms, &mut on_drop);
            }
            let role = self.folded.step_again(ctx, &entry, matched.as_ref(), &mut on_drop);
            if !is_closed {
                self.bursts.fold(entry.key, &entry.events, &role);
            }
            changed = true;
        }
        if is_closed {
            let before = self.folded.window_state.extra_state();
            close(&mut self.folded, &mut self.bursts, watermark_ms, &mut on_drop);
            changed |= self.folded.window_state.extra_state() != before;
        }
        if changed {
            self.folded_until_ms = self.folded_until_ms.max(watermark_ms);
        }
        outcome.lost.entries += self.folded.lost - before_lost;
        (outcome, changed)
    }
}

/// Returns a callback that accounts for entries that are no longer kept.
fn drop_accounting<'a>(changed: &'a mut Delta<OrderKey>, bytes: &'a mut usize) -> impl FnMut(&Entry) + 'a {
    move |entry: &Entry| {
        changed.remove(entry.key);
        *bytes = bytes.saturating_sub(entry.bytes);
    }
}
