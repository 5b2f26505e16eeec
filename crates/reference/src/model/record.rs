//! The states in which a request may find a record.
//!
//! A request *must* see some writes: those acknowledged in its region before it, and those of its session. It *may* see
//! any other write that was sent and not refused. A write replaces those that it certainly saw; of concurrent ones any
//! may win. With one writer and no faults that leaves exactly one state.
//!
//! Each write of the record becomes a [`HistoryStep`], and `RecordHistory::live_steps` drops those that are certainly replaced
//! or erased. `Write::predecessors` has the writes that its region certainly had before it.

pub use super::change::{FieldEffect, FieldEffects, RecordChange, RecordWrite};

use super::state::{Erasure, TenantModel, Write};
use super::table::{MergeRule, merge_rule};
use super::write_set::{WriteId, WriteSet};
use crate::Check;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::time::Duration;

/// One write of a record, as one request may see it.
struct HistoryStep<'a> {
    id: WriteId,
    entry: &'a RecordWrite,
    write: &'a Write,
    /// Whether the request must see it.
    must_be_seen: bool,
    /// Whether it may have expired or been erased.
    may_be_removed: bool,
    /// Whether the request must see that it was erased.
    is_erased: bool,
}

impl HistoryStep<'_> {
    fn is_delete(&self) -> bool {
        matches!(self.entry.change, RecordChange::Delete)
    }

    fn effect(&self, field: &str) -> Option<&FieldEffect> {
        let (RecordChange::Put(fields) | RecordChange::Patch(fields)) = &self.entry.change else { return None };
        fields.get(field)
    }

    fn value(&self, field: &str) -> Option<&Value> {
        if let FieldEffect::Set(value) = self.effect(field)? { Some(value) } else { None }
    }

    /// Returns whether it gives a field a value, or removes the one that it had.
    fn replaces(&self, field: &str) -> bool {
        !matches!(self.entry.change, RecordChange::Patch(_)) || self.value(field).is_some()
    }

    /// Returns whether none of `others` can have undone this write: the request must see it, it cannot have been
    /// removed, and all `others` came before it.
    fn supersedes<'a>(&self, mut others: impl Iterator<Item = &'a HistoryStep<'a>>) -> bool {
        self.must_be_seen && !self.may_be_removed && others.all(|other| self.write.predecessors.contains(other.id))
    }
}

/// The writes of a record as one request may see them, the newest first.
pub struct RecordHistory<'a> {
    steps: Vec<HistoryStep<'a>>,
}

impl<'a> RecordHistory<'a> {
    pub(super) fn new(
        model: &'a TenantModel,
        table: usize,
        key: &'a str,
        visible: &'a WriteSet,
        now: Duration,
    ) -> Self {
        let entries = model.tables[table].records.get(key).into_iter().flatten();
        let entries = entries.map(|entry| (entry, &model.writes[entry.write])).filter(|(_, write)| !write.is_refused);
        let writes: Vec<(&RecordWrite, &Write)> = entries.collect();
        let erasures = model
            .erasures
            .iter()
            .filter(|erasure| erasure.table == table && erasure.keys.iter().any(|erased_key| erased_key == key));
        let erasures: Vec<&Erasure> = erasures.filter(|erasure| !model.writes[erasure.write].is_refused).collect();
        let expired = model.tables[table].lifetime.and_then(|lifetime| expired_until(model, &writes, lifetime, now));
        let field_expiries = model.tables[table]
            .run_start_ms
            .map(|epoch_ms| expired_by_field(model, &writes, epoch_ms, now))
            .unwrap_or_default();
        let step = |(entry, write): &(&'a RecordWrite, &'a Write)| HistoryStep {
            id: entry.write,
            entry,
            write,
            must_be_seen: visible.contains(entry.write),
            may_be_removed: expired.is_some_and(|until| write.sent_at < until)
                || field_expiries.iter().any(|(expiry_write, until)| {
                    write.sent_at < *until && !replaces_expiry((entry, write), *expiry_write)
                })
                || erasures.iter().any(|erasure| may_erase(model, erasure, write, &writes)),
            is_erased: erasures
                .iter()
                .any(|erasure| visible.contains(erasure.write) && must_erase(model, erasure, (entry, write), &writes)),
        };
        Self { steps: writes.iter().rev().map(step).collect() }
    }

    /// Leaves out a write, for checking its own precondition.
    #[must_use]
    pub fn without(mut self, write: WriteId) -> Self {
        self.steps.retain(|step| step.id != write);
        self
    }

    /// Returns the steps that may still have an effect: not erased, and not replaced by a write that the request must
    /// see.
    fn live_steps(&self, replaces: impl Fn(&HistoryStep<'_>) -> bool) -> Vec<&HistoryStep<'a>> {
        let mut replaced = WriteSet::default();
        let mut live = Vec::new();
        for step in &self.steps {
            if step.must_be_seen && replaces(step) {
                replaced.union_with(&step.write.predecessors);
            }
            if !replaced.contains(step.id) && !step.is_erased {
                live.push(step);
            }
        }
        live
    }

    pub fn may_exist(&self) -> bool {
        self.live_steps(|step| step.is_delete()).iter().any(|step| !step.is_delete())
    }

    /// Returns false only if a put or patch certainly supersedes all live deletions.
    pub fn may_be_absent(&self) -> bool {
        let live = self.live_steps(|step| step.is_delete());
        let deletes = || live.iter().copied().filter(|step| step.is_delete());
        !live.iter().any(|step| !step.is_delete() && step.supersedes(deletes()))
    }

    /// Returns whether the request must see all writes, and nothing else can have changed the record.
    pub fn is_stable(&self) -> bool {
        self.steps.iter().all(|step| step.must_be_seen && !step.may_be_removed)
    }

    /// Returns the writes that the request must see as erased.
    pub fn erased_writes(&self) -> impl Iterator<Item = WriteId> {
        self.steps.iter().filter(|step| step.is_erased).map(|step| step.id)
    }

    /// Returns the values that an `lww` field may have, with their writes. `None` stands for no value.
    pub fn possible_values(&self, field: &str) -> Vec<Option<(WriteId, &Value)>> {
        let mut live = self.live_steps(|step| step.replaces(field));
        live.retain(|step| step.replaces(field));
        let may_have_none = !live.iter().any(|step| step.must_be_seen) || live.iter().any(|step| step.may_be_removed);
        let written = live.into_iter().map(|step| Some((step.id, step.value(field)?)));
        written.chain(may_have_none.then_some(None)).collect()
    }

    /// Returns the range of a counter. One without a value counts as zero.
    pub fn counter_range(&self, field: &str) -> RangeInclusive<i64> {
        // If a deletion hides a counter, a put without that field does not reset it: the increments that the deletion
        // had not seen remain.
        let may_be_hidden = self.steps.iter().any(|step| step.is_delete() || step.may_be_removed);
        let resets = |step: &HistoryStep<'_>| {
            let is_clear = step.value(field).is_some() || !may_be_hidden;
            // `score` turns from `lww` into a counter, so a reset is certain only if the node had the current schema.
            step.is_delete() || step.replaces(field) && is_clear && (field != "score" || step.entry.has_current_schema)
        };
        let live = self.live_steps(resets);
        let sets = || live.iter().copied().filter(|step| step.replaces(field));
        let value = |step: &HistoryStep<'_>| step.value(field).and_then(Value::as_i64).unwrap_or(0);
        let may_start_at_zero = !sets().any(|step| step.must_be_seen) || sets().any(|step| step.may_be_removed);
        // If two regions create a counter concurrently, both values count. Setting stock adds the difference to the
        // value that each region saw.
        let is_unbounded = merge_rule(field) == MergeRule::Stock && sets().count() > 1;
        let mut min = if may_start_at_zero { 0 } else { sets().map(value).min().unwrap_or(0) };
        let mut max: i64 = sets().map(value).sum();
        // A certain increment moves both bounds; any other only widens the range.
        for step in &live {
            let Some(FieldEffect::Add(delta)) = step.effect(field) else { continue };
            let is_certain = step.supersedes(sets());
            min += if is_certain { *delta } else { (*delta).min(0) };
            max += if is_certain { *delta } else { (*delta).max(0) };
        }
        if is_unbounded { i64::MIN..=i64::MAX } else { min..=max }
    }

    /// Returns whether a `max` field may have the value `actual`. For a `min` field, `sign` is -1.
    fn may_be_extreme(&self, field: &str, actual: Option<i64>, sign: i64) -> bool {
        let live = self.live_steps(|step| step.is_delete());
        let deletes = || live.iter().copied().filter(|step| step.is_delete());
        let value = |step: &HistoryStep<'_>| step.value(field).and_then(Value::as_i64).map(|value| value * sign);
        let min = live.iter().filter(|step| step.supersedes(deletes())).filter_map(|step| value(step)).max();
        let actual = actual.map(|actual| actual * sign);
        // It is at least the largest certain value, and a live write has it. `None` sorts below every number.
        actual >= min && (actual.is_none() || live.iter().any(|step| value(step) == actual))
    }

    /// Checks the value of a field in a record that exists. Returns the write that it is from, if only one can be.
    pub fn check_field(&self, field: &str, actual: Option<&Value>) -> Result<Option<WriteId>, (Check, String)> {
        let number = actual.and_then(Value::as_i64);
        let violation =
            |check, allowed: String| Err((check, format!("'{field}' is {}, not {allowed}", abbreviate(actual))));
        match merge_rule(field) {
            MergeRule::Lww => {
                let values = self.possible_values(field);
                let mut writes = values.iter().filter(|value| is_same_value(value.map(|(_, value)| value), actual));
                match (writes.next(), writes.next()) {
                    (Some(only), None) => Ok(only.map(|(write, _)| write)),
                    (Some(_), Some(_)) => Ok(None),
                    (None, _) => {
                        let allowed = values.iter().map(|value| abbreviate(value.map(|(_, value)| value)));
                        violation(Check::Records, allowed.collect::<Vec<_>>().join(" or "))
                    }
                }
            }
            MergeRule::Counter | MergeRule::Stock if self.counter_range(field).contains(&number.unwrap_or(0)) => {
                Ok(None)
            }
            MergeRule::Counter | MergeRule::Stock => {
                violation(Check::Counters, format!("in {:?}", self.counter_range(field)))
            }
            MergeRule::Max if self.may_be_extreme(field, number, 1) => Ok(None),
            MergeRule::Min if self.may_be_extreme(field, number, -1) => Ok(None),
            MergeRule::Max | MergeRule::Min => violation(Check::Records, "the extreme of its writes".into()),
        }
    }

    /// Describes the newest writes, for the message of a violation.
    pub fn describe(&self) -> String {
        let describe = |step: &HistoryStep<'_>| {
            let kind = match step.entry.change {
                RecordChange::Put(_) => "put",
                RecordChange::Patch(_) => "patch",
                RecordChange::Delete => "delete",
            };
            let marks =
                [(step.must_be_seen, " seen"), (step.may_be_removed, " maybe-gone"), (step.is_erased, " erased")];
            let marks: String = marks.into_iter().filter(|(is_set, _)| *is_set).map(|(_, mark)| mark).collect();
            let Write { region, sent_at, acknowledged_at, .. } = step.write;
            format!("{} {kind} in {region:?} {sent_at:.3?}..{acknowledged_at:.3?}{marks}", step.id)
        };
        self.steps.iter().take(6).map(describe).collect::<Vec<_>>().join("; ")
    }
}

/// Returns whether a field shows a written value. A whole number shows as text once the field's type is changed.
pub fn is_same_value(written: Option<&Value>, actual: Option<&Value>) -> bool {
    match (written, actual) {
        (Some(Value::Number(number)), Some(Value::String(text))) => number.to_string() == *text,
        _ => written == actual,
    }
}

fn abbreviate(value: Option<&Value>) -> String {
    value.map_or("absent".into(), |value| value.to_string().chars().take(40).collect())
}

/// Returns the time before which writes may have expired: the record went unchanged for its lifetime, without a hold.
fn expired_until(
    model: &TenantModel,
    writes: &[(&RecordWrite, &Write)],
    lifetime: Duration,
    now: Duration,
) -> Option<Duration> {
    let lifetime = lifetime.saturating_sub(model.clock_skew);
    let renewals =
        writes.iter().filter(|(entry, write)| !matches!(entry.change, RecordChange::Delete) && !write.may_be_lost);
    let mut renewals: Vec<_> =
        renewals.filter_map(|(_, write)| Some((write.acknowledged_at?, write.sent_at))).collect();
    renewals.sort();
    // A renewal keeps the record until `sent + lifetime` at least. One acknowledged later may have found it expired.
    let mut alive_until = lifetime;
    let mut expired = None;
    for (acknowledged_at, sent_at) in renewals.into_iter().chain([(now, now)]) {
        if acknowledged_at > alive_until && !model.is_under_legal_hold(alive_until, acknowledged_at) {
            expired = Some(acknowledged_at - lifetime);
        }
        alive_until = alive_until.max(sent_at + lifetime);
    }
    expired
}

/// Returns whether a write replaces the expiry time that an earlier write has set.
fn replaces_expiry((entry, write): (&RecordWrite, &Write), expiry_write: WriteId) -> bool {
    write.predecessors.contains(expiry_write)
        && !matches!(&entry.change, RecordChange::Patch(fields) if !fields.contains_key("until"))
}

/// Returns the writes whose `until` may have passed without a hold, each with the latest time of the deletion.
fn expired_by_field(
    model: &TenantModel,
    writes: &[(&RecordWrite, &Write)],
    epoch_ms: u64,
    now: Duration,
) -> Vec<(WriteId, Duration)> {
    let expiry = |(entry, _): &(&RecordWrite, &Write)| {
        let (RecordChange::Put(fields) | RecordChange::Patch(fields)) = &entry.change else { return None };
        let FieldEffect::Set(time) = fields.get("until")? else { return None };
        let from = Duration::from_millis(time.as_u64()?.saturating_sub(epoch_ms)).saturating_sub(model.clock_skew);
        // Once any region has acknowledged another time, this one deletes nothing.
        let replacements =
            writes.iter().filter(|(other, write)| !write.may_be_lost && replaces_expiry((other, write), entry.write));
        let until = replacements.filter_map(|(_, write)| write.acknowledged_at).min().unwrap_or(now);
        (from < until && !model.is_under_legal_hold(from, until)).then_some((entry.write, until))
    };
    writes.iter().filter_map(expiry).collect()
}

/// Returns whether a write was in flight when an erasure was requested, or came after that.
fn is_concurrent_or_later(model: &TenantModel, erasure: &Erasure, write: &Write) -> bool {
    write
        .acknowledged_at
        .is_none_or(|acknowledged_at| acknowledged_at + model.clock_skew > model.writes[erasure.write].sent_at)
}

/// Returns whether a write's region had not executed an erasure when the erasure was acknowledged.
fn is_pending_in_region(erasure: &Erasure, write: &Write) -> bool {
    write.region.map_or(!erasure.pending_regions.is_empty(), |region| erasure.pending_regions.contains(&region))
}

/// Returns whether an erasure may remove a write. Writes that a region makes before it learns of the erasure are erased
/// too, and so is a new record that such a write is merged into.
fn may_erase(model: &TenantModel, erasure: &Erasure, write: &Write, writes: &[(&RecordWrite, &Write)]) -> bool {
    let Some(acknowledged_at) = model.writes[erasure.write].acknowledged_at else { return true };
    let is_open = erasure.deleted_at.is_none_or(|deleted| write.sent_at < deleted + model.clock_skew);
    let is_unaware =
        |other: &Write| is_pending_in_region(erasure, other) && is_concurrent_or_later(model, erasure, other);
    // A later write is at risk only if an unaware region wrote to the record, and until all regions have deleted it.
    write.sent_at <= acknowledged_at || is_open && writes.iter().any(|(_, other)| is_unaware(other))
}

/// Returns whether an erasure must remove a write: one from before it, or a patch of the erased record in a region that
/// had not learned of the erasure.
fn must_erase(
    model: &TenantModel,
    erasure: &Erasure,
    (entry, write): (&RecordWrite, &Write),
    writes: &[(&RecordWrite, &Write)],
) -> bool {
    let is_patch = |(other, other_write): &(&RecordWrite, &Write)| {
        matches!(other.change, RecordChange::Patch(_)) && !other.creates && other_write.region == write.region
    };
    let mut recent = writes.iter().filter(|(_, other)| is_concurrent_or_later(model, erasure, other));
    let patches_erased =
        matches!(entry.change, RecordChange::Patch(_)) && is_pending_in_region(erasure, write) && recent.all(is_patch);
    write.acknowledged_at.is_some_and(|acknowledged_at| {
        acknowledged_at < model.writes[erasure.write].sent_at || patches_erased && write.region.is_some()
    })
}
