//! Correlation on event time, with a small exact state for each group key. Start at [`Correlator::insert`].
//!
//! - A [`WindowEntry`] is one match of a feeding rule, or one satisfied window of a feeding correlation.
//! - A condition is *eager* (evaluated with each entry) or *on-close* (evaluated once its window has ended).
//! - Entries before the watermark are *finalised*: applied to the key's final state (`key`, `window_state`).
//! - Later entries are *pending*. One that is out of order is *deferred* until a flush replays the entries after it.
//! - Satisfied windows that follow each other within the timespan form a *burst*, which raises one alert.
//!
//! `plan.delay_ms` is 0 unless on-close correlations feed this one: their windows arrive up to that long behind the
//! watermark.
//!
//! Invariant: within the allowed lateness and the state limits, the final alerts depend only on the set of events, and
//! not on their order of arrival.

mod baseline;
mod burst;
mod delta;
mod entry;
mod evaluator;
mod key;
mod negation;
mod ordered_map;
mod pending;
mod window;
mod window_state;

pub(crate) use delta::SetDelta;
pub(crate) use entry::{
    EntrySource, EntryValue, GroupKey, Occurrence, OrderKey, StateUsage, StreamActivity, Watermark, Watermarks,
    WindowEntry,
};
pub(crate) use evaluator::{BurstUpdate, CorrelationOutcome, LossCounts};

use crate::alert::{Alert, RuleReference};
use crate::id::{EventId, IdHasher};
use crate::rules::CorrelationPlan;
use crate::summary::EventSummary;
use burst::Bursts;
use evaluator::EvaluationContext;
use key::{KeyRow, KeyState};
use model::codec::{CodecError, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of advancing the watermarks.
#[derive(Debug, Default)]
pub(crate) struct SweepResult {
    /// The outcome of each key, with the streams that feed it.
    pub(crate) outcomes: Vec<(GroupKey, Vec<u32>, CorrelationOutcome)>,
    /// Streams that fed abandoned keys. Their events up to the given time may have belonged to those keys.
    pub(crate) gaps: Vec<(u32, u64)>,
}

/// One correlation and the state of all its keys.
#[derive(Clone, Debug)]
pub(crate) struct Correlator {
    pub(crate) plan: Arc<CorrelationPlan>,
    tenant: Arc<str>,
    keys: BTreeMap<GroupKey, KeyState>,
    keys_max: usize,
    /// The size of all keys.
    usage: StateUsage,
    /// The prefix of its rows: a hash of the rule's id and semantic hash, so state survives a reload that changes
    /// neither.
    state_id: StateId,
    bursts_id: StateId,
    /// Keys that changed since they were last stored.
    changed_keys: BTreeSet<GroupKey>,
    /// Keys with deferred entries, which wait for [`Self::flush`].
    deferred_keys: BTreeSet<GroupKey>,
    /// Stored rows that must be deleted.
    deleted_rows: BTreeSet<Vec<u8>>,
}

impl Correlator {
    pub(crate) fn new(plan: Arc<CorrelationPlan>, tenant: Arc<str>, keys_max: usize) -> Self {
        let [state_id, bursts_id] = state_ids(&plan.header.reference);
        let changed_keys = BTreeSet::new();
        let deleted_rows = BTreeSet::new();
        Self {
            plan,
            tenant,
            keys: BTreeMap::new(),
            keys_max: keys_max.max(1),
            usage: StateUsage::default(),
            state_id,
            bursts_id,
            changed_keys,
            deferred_keys: BTreeSet::new(),
            deleted_rows,
        }
    }

    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn usage(&self) -> StateUsage {
        self.usage
    }

    /// Replaces the plan with one of the same semantic hash. Title, severity, audience and dependents may differ.
    pub(crate) fn replace_plan(&mut self, plan: Arc<CorrelationPlan>) {
        let old = &self.plan;
        let new = &plan;
        let has_same_output = old.feeds_others == new.feeds_others
            && old.header.reference == new.header.reference
            && old.header.severity == new.header.severity
            && old.header.audience == new.header.audience;
        self.plan = plan;
        if has_same_output {
            return;
        }
        for (group, state) in &mut self.keys {
            let make_alert = alert_maker(&self.plan, &self.tenant, group);
            state.reevaluate(EvaluationContext { plan: &self.plan, make_alert: &make_alert });
        }
    }

    /// Inserts an entry into the state of its group. If it is out of order, [`Self::flush`] returns what changes.
    pub(crate) fn insert(
        &mut self,
        group: &GroupKey,
        source: EntrySource<'_>,
        watermarks: Watermarks<'_>,
        entry: WindowEntry,
    ) -> CorrelationOutcome {
        let mut lost = LossCounts::default();
        let time_ms = entry.key.time_ms;
        let is_too_old = |state: &KeyState| {
            let is_passed = || state.watermark(false, watermarks).is_some_and(|watermark_ms| time_ms < watermark_ms);
            state.is_finalised_at(time_ms) || (self.plan.delay_ms == 0 && is_passed())
        };
        // 1. Choose the key. An entry that is in time for its own stream but behind the group's state or watermark gets
        // an isolated key, so that a replayed log can satisfy an eager rule on its own.
        let may_be_isolated = !source.is_late && !self.plan.condition.evaluates_on_close();
        let existing = self.keys.get_mut(group);
        let finalised_early =
            existing.as_deref().filter(|state| !source.is_late && state.was_finalised_early(time_ms, watermarks));
        let is_absorbed = finalised_early.is_some_and(|state| state.can_absorb(&self.plan, &entry.key));
        lost.finalised_early = u64::from(finalised_early.is_some() && !is_absorbed);
        let is_isolated = may_be_isolated && existing.as_deref().is_some_and(is_too_old);
        let isolated_group = is_isolated.then(|| isolated_key(group, source.streams));
        let group = isolated_group.as_ref().unwrap_or(group);
        let existing = if is_isolated { self.keys.get_mut(group) } else { existing };
        let is_new = existing.is_none();
        let state = if let Some(state) = existing {
            state
        } else {
            if self.keys.len() >= self.keys_max {
                lost.keys = self.evict_oldest();
            }
            let state = KeyState::new(&self.plan, group);
            self.usage.replace(StateUsage::default(), state.usage());
            self.keys.entry(group.clone()).or_insert(state)
        };
        let make_alert = alert_maker(&self.plan, &self.tenant, group);
        let ctx = EvaluationContext { plan: &self.plan, make_alert: &make_alert };
        let usage_before = state.usage();
        mark_changed(&mut self.changed_keys, group, state);
        state.touch(source.received_ms, source.streams);
        let watermark_ms = state.watermark(self.plan.waits_for_watermark(), watermarks).unwrap_or(0);
        // A new key may miss entries up to the watermark at its creation, or up to `gap_ms` if an abandoned key had
        // them. Closed windows of other correlations always arrive late, so gaps do not apply to them.
        let gaps = source.streams.iter().filter_map(|stream| Some((watermarks.by_stream)(*stream)?.gap_ms));
        let gap_ms = gaps.filter(|_| self.plan.delay_ms == 0).max().unwrap_or(0);
        if is_new {
            state.set_complete_since(watermark_ms.max(gap_ms));
        }
        let mut outcome = CorrelationOutcome::default();
        // 2. Finalise the entries before the watermark. With a delay more of them may arrive, so only `sweep` does it.
        if self.plan.delay_ms == 0 && !source.is_late {
            outcome = state.finalise(ctx, watermark_ms).0;
        }
        // 3. Insert. `outcome.is_late` makes the caller reprocess stored events for the windows that have ended or may
        // miss entries. Later windows count the entry here.
        let is_too_old = state.is_finalised_at(time_ms);
        let may_lack_entries = source.is_late || time_ms <= gap_ms;
        outcome.is_late = is_isolated || is_too_old || (may_lack_entries && !state.is_complete_at(&self.plan, time_ms));
        // Reprocessing has no baseline, and would withdraw its alerts.
        outcome.is_late &= self.plan.condition.baseline_factor().is_none() && !is_absorbed;
        let has_window = || state.is_window_open_for(&entry.key) || state.may_start_window(&self.plan, &entry.key);
        let is_dropped = is_too_old && entry.key.slot == 0 && !is_absorbed && !has_window();
        lost.late =
            u64::from(self.plan.condition.baseline_factor().is_some() && is_dropped && lost.finalised_early == 0);
        outcome.is_isolated = is_isolated && !is_too_old;
        outcome.merge(if is_too_old { state.add_late(ctx, &entry) } else { state.insert(ctx, entry) });
        if state.has_deferred() {
            // The results of a late entry are marked as late, so it does not wait for others.
            if source.is_late {
                outcome.merge(state.flush(ctx));
            } else if !self.deferred_keys.contains(group) {
                self.deferred_keys.insert(group.clone());
            }
        }
        self.usage.replace(usage_before, state.usage());
        outcome.lost.add(lost);
        outcome
    }

    /// Returns whether deferred entries wait for [`Self::flush`].
    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred_keys.is_empty()
    }

    /// Evaluates the entries that were inserted out of order. Returns each key's outcome and the streams that feed it.
    pub(crate) fn flush(&mut self) -> Vec<(GroupKey, Vec<u32>, CorrelationOutcome)> {
        let mut outcomes = Vec::new();
        for group in std::mem::take(&mut self.deferred_keys) {
            let Some(state) = self.keys.get_mut(&group) else { continue };
            let outcome = {
                let make_alert = alert_maker(&self.plan, &self.tenant, &group);
                state.flush(EvaluationContext { plan: &self.plan, make_alert: &make_alert })
            };
            if !outcome.is_empty() {
                outcomes.push((group, state.streams(), outcome));
            }
        }
        outcomes
    }

    /// Removes an entry because the window that it stands for was replaced.
    pub(crate) fn remove(&mut self, group: &GroupKey, streams: &[u32], key: &OrderKey) -> CorrelationOutcome {
        let isolated_group = isolated_key(group, streams);
        let group =
            if self.keys.get(group).is_some_and(|state| state.is_pending(key)) { group } else { &isolated_group };
        let Some(state) = self.keys.get_mut(group) else { return CorrelationOutcome::default() };
        let make_alert = alert_maker(&self.plan, &self.tenant, group);
        let usage_before = state.usage();
        mark_changed(&mut self.changed_keys, group, state);
        let outcome = state.remove(EvaluationContext { plan: &self.plan, make_alert: &make_alert }, key);
        self.usage.replace(usage_before, state.usage());
        outcome
    }

    /// Finalises the entries that the watermark has passed, evaluates the windows that it has closed, and drops keys
    /// that can complete no more windows.
    ///
    /// All events received before `read_ms` have been read. `grace_ms` is the minimum silence before the clock closes
    /// windows and before keys are dropped.
    pub(crate) fn sweep(&mut self, read_ms: u64, grace_ms: u64, watermarks: Watermarks<'_>) -> SweepResult {
        // Closed windows of other correlations arrive as late as the slowest stream, even one that has fed none yet.
        let slowest_ms = if self.plan.delay_ms > 0 { watermarks.slowest_ms } else { u64::MAX };
        let plan = &self.plan;
        let tenant = &self.tenant;
        let waits_for_watermark = plan.waits_for_watermark();
        let retention_ms = plan.timespan_ms + plan.condition.baseline_factor().map_or(0, |_| baseline::HISTORY_MS);
        let abandoned_after_ms = retention_ms.saturating_add(plan.delay_ms).saturating_add(grace_ms);
        let mut expired = Vec::new();
        let mut result = SweepResult::default();
        for (group, state) in &mut self.keys {
            let watermark = state.watermark(waits_for_watermark, watermarks);
            // If none of the key's streams is known any more, the clock closes its windows.
            let projected_ms = || if waits_for_watermark { state.projected_watermark_ms(read_ms, grace_ms) } else { 0 };
            let watermark_ms = watermark.unwrap_or_else(projected_ms).min(slowest_ms).saturating_sub(plan.delay_ms);
            let make_alert = alert_maker(plan, tenant, group);
            let (mut outcome, is_changed) =
                state.finalise(EvaluationContext { plan, make_alert: &make_alert }, watermark_ms);
            // A key expires if no window can be completed any more, or if it has been idle too long by the clock.
            let is_expired = state.is_expired(watermark_ms, retention_ms);
            let is_abandoned = !is_expired && state.is_abandoned(read_ms, abandoned_after_ms, waits_for_watermark);
            let (extended, is_reported) = state.take_burst_updates(plan, read_ms, is_expired || is_abandoned);
            outcome.extended = extended;
            if !outcome.is_empty() {
                result.outcomes.push((group.clone(), state.streams(), outcome));
            }
            if is_abandoned {
                let until_ms = state.newest_ms().saturating_add(plan.timespan_ms);
                result.gaps.extend(state.streams().into_iter().map(|stream| (stream, until_ms)));
            }
            if is_expired || is_abandoned {
                expired.push(group.clone());
            } else if state.remove_evicted_streams(watermarks) || is_changed || is_reported {
                mark_changed(&mut self.changed_keys, group, state);
            }
        }
        for group in &expired {
            self.remove_key(group);
        }
        self.usage = self.keys.values().map(KeyState::usage).sum();
        result
    }

    /// Drops the quarter of the keys that received no entry for the longest time, at least one. Returns their number.
    pub(crate) fn evict_oldest(&mut self) -> u64 {
        let mut by_age: Vec<(u64, GroupKey)> =
            self.keys.iter().map(|(group, state)| (state.last_received_ms(), group.clone())).collect();
        by_age.sort_unstable();
        by_age.truncate((self.keys.len() / 4).max(1));
        for (_, group) in &by_age {
            self.remove_key(group);
        }
        by_age.len() as u64
    }
}

fn mark_changed(changed_keys: &mut BTreeSet<GroupKey>, group: &GroupKey, state: &mut KeyState) {
    if !std::mem::replace(&mut state.changes.is_listed, true) {
        changed_keys.insert(group.clone());
    }
}

/// Returns a separate key for a stream that lies so far behind the others that the group's state no longer accepts its
/// entries, for example a replayed log. Alerts still name the group alone.
fn isolated_key(group: &GroupKey, streams: &[u32]) -> GroupKey {
    group.iter().cloned().chain(streams.first().map(u32::to_string)).collect()
}

/// Returns a function that makes the alert for a satisfying set of events.
fn alert_maker<'a>(
    plan: &'a CorrelationPlan,
    tenant: &'a Arc<str>,
    group: &'a GroupKey,
) -> impl Fn(&[Arc<EventSummary>]) -> Alert + 'a {
    move |events| {
        let key = plan.group_by.iter().cloned().zip(group.iter().cloned()).collect();
        let owner = plan.header.audience.owner(tenant, group).unwrap_or_else(|| tenant.clone());
        Alert::new(owner, plan.header.reference.clone(), plan.header.severity, key, events.iter().cloned())
    }
}

/// The size of a [`StateId`] in bytes.
pub(crate) const STATE_ID_BYTES: usize = 16;

/// A hash that identifies a correlation, or one of its group keys, in the keys of stored rows.
pub(crate) type StateId = [u8; STATE_ID_BYTES];

/// The stored form of an entry, without its order key.
#[derive(Debug, Serialize, Deserialize)]
struct EntryRow {
    value: Option<EntryValue>,
    is_clamped: bool,
    events: Vec<Arc<EventSummary>>,
}

/// Returns the ids of a correlation's state and of its bursts. They derive from the rule's id and semantic hash.
pub(crate) fn state_ids(rule: &RuleReference) -> [StateId; 2] {
    ["holdfast correlation state 1", "holdfast correlation bursts 1"].map(|domain| {
        let mut hash = IdHasher::new(domain);
        hash.add_part(rule.id.as_bytes()).add_part(rule.semantic_hash.as_bytes());
        *EventId::from_hasher(hash).as_bytes()
    })
}

fn group_hash(group: &GroupKey) -> StateId {
    let mut hash = IdHasher::new("holdfast correlation key 1");
    for part in group {
        hash.add_part(part.as_bytes());
    }
    *EventId::from_hasher(hash).as_bytes()
}

/// The decoded rows of one key: its own, its entries and its bursts.
#[derive(Debug, Default)]
pub(crate) struct StoredKey {
    key: Option<KeyRow>,
    entries: BTreeMap<OrderKey, WindowEntry>,
    bursts: Option<Bursts>,
}

impl StoredKey {
    /// Decodes a row. `suffix` is the part of its key after the ids of the correlation and the group key.
    pub(crate) fn decode_row(&mut self, suffix: &[u8], bytes: &[u8]) -> Result<(), CodecError> {
        if suffix.is_empty() {
            self.key = Some(KeyRow::decode(bytes)?);
            return Ok(());
        }
        let key = OrderKey::from_bytes(suffix).ok_or(CodecError::Malformed)?;
        let EntryRow { value, is_clamped, events } = decode(bytes)?;
        let occurrence = Occurrence { key, is_clamped, events: events.into() };
        self.entries.insert(key, WindowEntry::new(key, value, occurrence));
        Ok(())
    }

    pub(crate) fn decode_bursts(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        self.bursts = Some(decode(bytes)?);
        Ok(())
    }

    pub(crate) fn highest_stream(&self) -> Option<u32> {
        self.key.as_ref()?.streams.last().copied()
    }
}

impl Correlator {
    pub(crate) fn state_id(&self) -> StateId {
        self.state_id
    }

    pub(crate) fn bursts_id(&self) -> StateId {
        self.bursts_id
    }

    pub(crate) fn restore(&mut self, stored: StoredKey) -> Result<(), CodecError> {
        // A key's row is deleted together with its entries, so entries without it are damaged.
        let row = stored.key.ok_or(CodecError::Malformed)?;
        let group = row.group.clone();
        let state = {
            let make_alert = alert_maker(&self.plan, &self.tenant, &group);
            let ctx = EvaluationContext { plan: &self.plan, make_alert: &make_alert };
            KeyState::restore(ctx, row, stored.entries.into_values(), stored.bursts)
        };
        self.usage.replace(StateUsage::default(), state.usage());
        self.keys.insert(group, state);
        Ok(())
    }

    /// Returns the keys of all its stored rows, which are to be deleted.
    pub(crate) fn into_stored_rows(mut self) -> BTreeSet<Vec<u8>> {
        let groups: Vec<GroupKey> = self.keys.keys().cloned().collect();
        groups.iter().for_each(|group| self.remove_key(group));
        self.deleted_rows
    }

    /// Marks the whole state as changed, because the detector that takes it over has stored none of it.
    pub(crate) fn mark_all_changed(&mut self) {
        self.deleted_rows.clear();
        for (group, state) in &mut self.keys {
            let mut entries = SetDelta::default();
            state.entries().for_each(|entry| entries.insert(entry.key));
            state.changes.entries = entries;
            state.changes.is_stored = false;
            state.changes.is_listed = true;
            self.changed_keys.insert(group.clone());
        }
    }

    /// Drops a key and lists its stored rows for deletion.
    fn remove_key(&mut self, group: &GroupKey) {
        let Some(state) = self.keys.remove(group) else { return };
        self.usage.replace(state.usage(), StateUsage::default());
        self.changed_keys.remove(group);
        if !state.changes.is_stored {
            return;
        }
        let prefix = self.row_prefix(group);
        // Rows exist for the kept entries that are not new, and for those that were removed since the last store.
        let stored_entries = state.entries().filter(|entry| !state.changes.entries.is_added(&entry.key));
        self.deleted_rows.extend(stored_entries.map(|entry| [&prefix[..], &entry.key.to_bytes()].concat()));
        if !state.bursts().is_empty() {
            self.deleted_rows.insert(row_key(&self.bursts_id, group));
        }
        let mut changes = state.changes.entries;
        changes.drain(|key, is_added| {
            if !is_added {
                self.deleted_rows.insert([&prefix[..], &key.to_bytes()].concat());
            }
        });
        self.deleted_rows.insert(prefix);
    }

    /// Adds the rows that changed since the last call to `rows`; `None` deletes a row. A key's own row is stored under
    /// `ROW_KIND`, the state id and the hash of the group. The row of each entry appends its order key to that.
    pub(crate) fn take_changed_rows(&mut self, rows: &mut BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        rows.extend(std::mem::take(&mut self.deleted_rows).into_iter().map(|key| (key, None)));
        for group in std::mem::take(&mut self.changed_keys) {
            let prefix = self.row_prefix(&group);
            let Some(state) = self.keys.get_mut(&group) else { continue };
            let mut entries = std::mem::take(&mut state.changes.entries);
            entries.drain(|key, is_added| {
                let entry = state.entry(&key).filter(|_| is_added);
                let row = entry.map(|entry| {
                    let value = entry.value.clone();
                    let is_clamped = entry.is_clamped;
                    encode(&EntryRow { value, is_clamped, events: entry.events.to_vec() })
                });
                rows.insert([&prefix[..], &key.to_bytes()].concat(), row);
            });
            rows.insert(prefix, Some(state.to_row(&group).encode()));
            let bursts = Some(state.bursts()).filter(|bursts| !bursts.is_empty()).map(encode);
            let bursts = bursts.map(|row| (row_key(&self.bursts_id, &group), Some(row)));
            rows.extend(bursts);
            state.changes.is_listed = false;
            state.changes.is_stored = true;
        }
    }

    fn row_prefix(&self, group: &GroupKey) -> Vec<u8> {
        row_key(&self.state_id, group)
    }
}

/// Returns the key of a group's row under one of its correlation's state ids.
fn row_key(state_id: &StateId, group: &GroupKey) -> Vec<u8> {
    [&[ROW_KIND][..], state_id, &group_hash(group)].concat()
}

/// The first byte in the key of every row of a correlation.
pub(crate) const ROW_KIND: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entity::{Entity, EntityKind};
    use crate::id::AlertId;
    use std::fmt::Debug;

    /// The encoding of an entry after its value.
    const ENTRY_HEX: &str =
        "0101203037303730373037303730373037303730373037303730373037303730373037ac02ba170102696e010003616e6e";
    /// The encoding of a key's row up to the last evaluated entry.
    const KEY_HEX: &str = "010203616e6e016201ac0202010288270190030301403039303930393039303930393039303930393039\
                       30393039303930393039303930393039303930393039303930393039303930393039303930393039303930390201";

    /// Checks that a row is encoded as expected and decodes to the same value.
    #[track_caller]
    fn assert_encoding<T: Serialize + for<'a> Deserialize<'a> + Debug>(row: &T, golden: &str) {
        let hex: String = encode(row).iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden, "row encoding changed: add a new state id and keep decoding the old format");
        let decoded: T = decode(&encode(row)).expect("encoded row decodes");
        assert_eq!(format!("{decoded:?}"), format!("{row:?}"));
    }

    fn entry_row(value: Option<EntryValue>) -> EntryRow {
        let entities = BTreeSet::from([Entity { kind: EntityKind::User, name: "ann".into() }]);
        let id = EventId::from_bytes([7; 16]);
        let event = EventSummary { id, time_ms: 300, class_uid: 3002, activity_id: 1, text: "in".into(), entities };
        EntryRow { value, is_clamped: true, events: vec![Arc::new(event)] }
    }

    #[test]
    fn correlation_window_entry_encoding_is_stable() {
        assert_encoding(&entry_row(None), &format!("0100{ENTRY_HEX}"));
        assert_encoding(&entry_row(Some(EntryValue::Text("x".into()))), &format!("0101000178{ENTRY_HEX}"));
        assert_encoding(&entry_row(Some(EntryValue::Number(-3))), &format!("01010105{ENTRY_HEX}"));
        let key = OrderKey { time_ms: 1, sequence: 2, id: EventId::from_bytes([3; 16]), slot: 4 };
        assert_eq!(OrderKey::from_bytes(&key.to_bytes()), Some(key));
        assert_eq!(key.to_bytes()[..17], [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 3]);
        assert_eq!(key.to_bytes()[32..], [0, 0, 0, 4]);
    }

    #[test]
    fn correlation_key_row_encoding_is_stable() {
        assert_encoding(&KeyRow::example(AlertId::from_bytes([9; 32]), None), &format!("{KEY_HEX}00"));
        let last_evaluated = OrderKey { time_ms: 1, sequence: 2, id: EventId::from_bytes([3; 16]), slot: 4 };
        let id = "3033".repeat(16);
        assert_encoding(
            &KeyRow::example(AlertId::from_bytes([9; 32]), Some(last_evaluated)),
            &format!("{KEY_HEX}01010220{id}04"),
        );
    }
}
