//! The states in which a request may find a record.
//!
//! A request *must* see some writes: those acknowledged in its region before it, and those of its session. It *may* see
//! any other write that was sent and not refused. A write replaces those that it certainly saw; of concurrent ones any
//! may win. With one writer and no faults that leaves exactly one state.
//!
//! Each write of the record becomes a [`Step`], and `History::live` drops those that are certainly replaced
//! or erased. `Write::saw` has the writes that its region certainly had before it.

pub use super::change::{Change, Effect, Effects, Entry};

use super::seen::{Seen, WriteId};
use super::state::{Erasure, Model, Write};
use super::table::{Rule, rule};
use crate::Check;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::time::Duration;

/// One write of a record, as one request may see it.
struct Step<'a> {
    id: WriteId,
    entry: &'a Entry,
    write: &'a Write,
    /// Whether the request must see it.
    is_seen: bool,
    /// Whether it may have expired or been erased.
    may_be_gone: bool,
    /// Whether the request must see that it was erased.
    is_gone: bool,
}

impl Step<'_> {
    fn is_delete(&self) -> bool {
        matches!(self.entry.change, Change::Delete)
    }

    fn effect(&self, field: &str) -> Option<&Effect> {
        let (Change::Put(fields) | Change::Patch(fields)) = &self.entry.change else { return None };
        fields.get(field)
    }

    fn value(&self, field: &str) -> Option<&Value> {
        if let Effect::Set(value) = self.effect(field)? { Some(value) } else { None }
    }

    /// Returns whether it gives a field a value, or removes the one that it had.
    fn replaces(&self, field: &str) -> bool {
        !matches!(self.entry.change, Change::Patch(_)) || self.value(field).is_some()
    }

    /// Returns whether the request sees it, it cannot be gone, and it saw all `others`, so none can have undone it.
    fn stands_after<'a>(&self, mut others: impl Iterator<Item = &'a Step<'a>>) -> bool {
        self.is_seen && !self.may_be_gone && others.all(|other| self.write.saw.has(other.id))
    }
}

/// The writes of a record as one request may see them, the newest first.
pub struct History<'a> {
    steps: Vec<Step<'a>>,
}

impl<'a> History<'a> {
    pub(super) fn new(model: &'a Model, table: usize, key: &'a str, seen: &'a Seen, now: Duration) -> Self {
        let entries = model.tables[table].records.get(key).into_iter().flatten();
        let entries = entries.map(|entry| (entry, &model.writes[entry.write])).filter(|(_, write)| !write.is_refused);
        let all: Vec<(&Entry, &Write)> = entries.collect();
        let erasures =
            model.erasures.iter().filter(|one| one.table == table && one.keys.iter().any(|named| named == key));
        let erasures: Vec<&Erasure> = erasures.filter(|erasure| !model.writes[erasure.write].is_refused).collect();
        let expired = model.tables[table].lifetime.and_then(|lifetime| expired_until(model, &all, lifetime, now));
        let due =
            model.tables[table].epoch_ms.map(|epoch_ms| due_until(model, &all, epoch_ms, now)).unwrap_or_default();
        let step = |(entry, write): &(&'a Entry, &'a Write)| Step {
            id: entry.write,
            entry,
            write,
            is_seen: seen.has(entry.write),
            may_be_gone: expired.is_some_and(|until| write.sent < until)
                || due.iter().any(|(of, until)| write.sent < *until && !moves_time((entry, write), *of))
                || erasures.iter().any(|erasure| may_erase(model, erasure, write, &all)),
            is_gone: erasures.iter().any(|one| seen.has(one.write) && must_erase(model, one, (entry, write), &all)),
        };
        Self { steps: all.iter().rev().map(step).collect() }
    }

    /// Leaves out a write, for checking its own precondition.
    #[must_use]
    pub fn without(mut self, write: WriteId) -> Self {
        self.steps.retain(|step| step.id != write);
        self
    }

    /// Returns the steps that may still have an effect: not erased, and not replaced by a write that the request must
    /// see.
    fn live(&self, replaces: impl Fn(&Step<'_>) -> bool) -> Vec<&Step<'a>> {
        let mut replaced = Seen::default();
        let mut live = Vec::new();
        for step in &self.steps {
            if step.is_seen && replaces(step) {
                replaced.join(&step.write.saw);
            }
            if !replaced.has(step.id) && !step.is_gone {
                live.push(step);
            }
        }
        live
    }

    pub fn may_exist(&self) -> bool {
        self.live(|step| step.is_delete()).iter().any(|step| !step.is_delete())
    }

    /// Returns false only if a put or patch certainly supersedes all live deletions.
    pub fn may_be_absent(&self) -> bool {
        let live = self.live(|step| step.is_delete());
        let deletes = || live.iter().copied().filter(|step| step.is_delete());
        !live.iter().any(|step| !step.is_delete() && step.stands_after(deletes()))
    }

    /// Returns whether the request must see all writes, and nothing else can have changed the record.
    pub fn is_at_rest(&self) -> bool {
        self.steps.iter().all(|step| step.is_seen && !step.may_be_gone)
    }

    /// Returns the writes that the request must see as erased.
    pub fn erased(&self) -> impl Iterator<Item = WriteId> {
        self.steps.iter().filter(|step| step.is_gone).map(|step| step.id)
    }

    /// Returns the values that an `lww` field may have, with their writes. `None` stands for no value.
    pub fn values(&self, field: &str) -> Vec<Option<(WriteId, &Value)>> {
        let mut live = self.live(|step| step.replaces(field));
        live.retain(|step| step.replaces(field));
        let may_have_none = !live.iter().any(|step| step.is_seen) || live.iter().any(|step| step.may_be_gone);
        let written = live.into_iter().map(|step| Some((step.id, step.value(field)?)));
        written.chain(may_have_none.then_some(None)).collect()
    }

    /// Returns the range of a counter. One without a value counts as zero.
    pub fn sum(&self, field: &str) -> RangeInclusive<i64> {
        // A put leaves a counter alone that is hidden by a deletion, with the increments that the deletion had not seen.
        let may_be_hidden = self.steps.iter().any(|step| step.is_delete() || step.may_be_gone);
        let resets = |step: &Step<'_>| {
            let is_clear = step.value(field).is_some() || !may_be_hidden;
            // `score` turns from `lww` into a counter, so a reset is certain only if the node had the current schema.
            step.is_delete() || step.replaces(field) && is_clear && (field != "score" || step.entry.is_settled)
        };
        let live = self.live(resets);
        let sets = || live.iter().copied().filter(|step| step.replaces(field));
        let value = |step: &Step<'_>| step.value(field).and_then(Value::as_i64).unwrap_or(0);
        let may_begin_at_zero = !sets().any(|step| step.is_seen) || sets().any(|step| step.may_be_gone);
        // Regions that create a counter at the same time both count. Stock is set by the difference to what each saw.
        let is_unbounded = rule(field) == Rule::Stock && sets().count() > 1;
        let mut least = if may_begin_at_zero { 0 } else { sets().map(value).min().unwrap_or(0) };
        let mut most: i64 = sets().map(value).sum();
        // A certain increment moves both bounds; any other only widens the range.
        for step in &live {
            let Some(Effect::Add(by)) = step.effect(field) else { continue };
            let is_certain = step.stands_after(sets());
            least += if is_certain { *by } else { (*by).min(0) };
            most += if is_certain { *by } else { (*by).max(0) };
        }
        if is_unbounded { i64::MIN..=i64::MAX } else { least..=most }
    }

    /// Returns whether a `max` field may have a value; a `min` field with the sign -1.
    fn may_be_extreme(&self, field: &str, found: Option<i64>, sign: i64) -> bool {
        let live = self.live(|step| step.is_delete());
        let deletes = || live.iter().copied().filter(|step| step.is_delete());
        let value = |step: &Step<'_>| step.value(field).and_then(Value::as_i64).map(|value| value * sign);
        let least = live.iter().filter(|step| step.stands_after(deletes())).filter_map(|step| value(step)).max();
        let found = found.map(|found| found * sign);
        // It is at least the largest certain value, and a live write has it. `None` sorts below every number.
        found >= least && (found.is_none() || live.iter().any(|step| value(step) == found))
    }

    /// Checks the value of a field in a record that exists. Returns the write that it is from, if only one can be.
    pub fn judge(&self, field: &str, found: Option<&Value>) -> Result<Option<WriteId>, (Check, String)> {
        let number = found.and_then(Value::as_i64);
        let wrong = |check, allowed: String| Err((check, format!("'{field}' is {}, not {allowed}", short(found))));
        match rule(field) {
            Rule::Lww => {
                let values = self.values(field);
                let mut writes = values.iter().filter(|value| is_same(value.map(|(_, value)| value), found));
                match (writes.next(), writes.next()) {
                    (Some(only), None) => Ok(only.map(|(write, _)| write)),
                    (Some(_), Some(_)) => Ok(None),
                    (None, _) => {
                        let allowed = values.iter().map(|value| short(value.map(|(_, value)| value)));
                        wrong(Check::Records, allowed.collect::<Vec<_>>().join(" or "))
                    }
                }
            }
            Rule::Counter | Rule::Stock if self.sum(field).contains(&number.unwrap_or(0)) => Ok(None),
            Rule::Counter | Rule::Stock => wrong(Check::Counters, format!("in {:?}", self.sum(field))),
            Rule::Max if self.may_be_extreme(field, number, 1) => Ok(None),
            Rule::Min if self.may_be_extreme(field, number, -1) => Ok(None),
            Rule::Max | Rule::Min => wrong(Check::Records, "the extreme of its writes".into()),
        }
    }

    /// Describes the newest writes, for the message of a violation.
    pub fn describe(&self) -> String {
        let describe = |step: &Step<'_>| {
            let kind = match step.entry.change {
                Change::Put(_) => "put",
                Change::Patch(_) => "patch",
                Change::Delete => "delete",
            };
            let marks = [(step.is_seen, " seen"), (step.may_be_gone, " maybe-gone"), (step.is_gone, " erased")];
            let marks: String = marks.into_iter().filter(|(is, _)| *is).map(|(_, mark)| mark).collect();
            let Write { region, sent, acknowledged, .. } = step.write;
            format!("{} {kind} in {region:?} {sent:.3?}..{acknowledged:.3?}{marks}", step.id)
        };
        self.steps.iter().take(6).map(describe).collect::<Vec<_>>().join("; ")
    }
}

/// Returns whether a field shows a written value. A whole number shows as text once the field's type is changed.
pub fn is_same(written: Option<&Value>, found: Option<&Value>) -> bool {
    match (written, found) {
        (Some(Value::Number(number)), Some(Value::String(text))) => number.to_string() == *text,
        _ => written == found,
    }
}

fn short(value: Option<&Value>) -> String {
    value.map_or("absent".into(), |value| value.to_string().chars().take(40).collect())
}

/// Returns the time before which writes may have expired: the record went unchanged for its lifetime, without a hold.
fn expired_until(model: &Model, all: &[(&Entry, &Write)], lifetime: Duration, now: Duration) -> Option<Duration> {
    let lifetime = lifetime.saturating_sub(model.skew);
    let renewals = all.iter().filter(|(entry, write)| !matches!(entry.change, Change::Delete) && !write.may_be_lost);
    let mut renewals: Vec<_> = renewals.filter_map(|(_, write)| Some((write.acknowledged?, write.sent))).collect();
    renewals.sort();
    // A renewal keeps the record until `sent + lifetime` at least. One acknowledged later may have found it expired.
    let mut alive_until = lifetime;
    let mut expired = None;
    for (acknowledged, sent) in renewals.into_iter().chain([(now, now)]) {
        if acknowledged > alive_until && !model.is_held(alive_until, acknowledged) {
            expired = Some(acknowledged - lifetime);
        }
        alive_until = alive_until.max(sent + lifetime);
    }
    expired
}

/// Returns whether a write replaces the expiry time that an earlier write has set.
fn moves_time((entry, write): (&Entry, &Write), of: WriteId) -> bool {
    write.saw.has(of) && !matches!(&entry.change, Change::Patch(fields) if !fields.contains_key("until"))
}

/// Returns the writes whose `until` may have passed without a hold, each with the latest time of the deletion.
fn due_until(model: &Model, all: &[(&Entry, &Write)], epoch_ms: u64, now: Duration) -> Vec<(WriteId, Duration)> {
    let due = |(entry, _): &(&Entry, &Write)| {
        let (Change::Put(fields) | Change::Patch(fields)) = &entry.change else { return None };
        let Effect::Set(time) = fields.get("until")? else { return None };
        let from = Duration::from_millis(time.as_u64()?.saturating_sub(epoch_ms)).saturating_sub(model.skew);
        // Once any region has acknowledged another time, this one deletes nothing.
        let movers = all.iter().filter(|(other, write)| !write.may_be_lost && moves_time((other, write), entry.write));
        let until = movers.filter_map(|(_, write)| write.acknowledged).min().unwrap_or(now);
        (from < until && !model.is_held(from, until)).then_some((entry.write, until))
    };
    all.iter().filter_map(due).collect()
}

/// Returns whether a write was in flight when an erasure was requested, or came after that.
fn is_recent(model: &Model, erasure: &Erasure, write: &Write) -> bool {
    write.acknowledged.is_none_or(|at| at + model.skew > model.writes[erasure.write].sent)
}

/// Returns whether a write's region had not executed an erasure when the erasure was acknowledged.
fn is_pending(erasure: &Erasure, write: &Write) -> bool {
    write.region.map_or(!erasure.pending.is_empty(), |region| erasure.pending.contains(&region))
}

/// Returns whether an erasure may remove a write. A region erases what it writes until it learns of the erasure, and
/// with it the new record that such a write is merged into.
fn may_erase(model: &Model, erasure: &Erasure, write: &Write, all: &[(&Entry, &Write)]) -> bool {
    let Some(acknowledged) = model.writes[erasure.write].acknowledged else { return true };
    let is_open = erasure.deleted.is_none_or(|deleted| write.sent < deleted + model.skew);
    let is_unaware = |other: &Write| is_pending(erasure, other) && is_recent(model, erasure, other);
    // A later write is at risk only if an unaware region wrote to the record, and until all regions have deleted it.
    write.sent <= acknowledged || is_open && all.iter().any(|(_, other)| is_unaware(other))
}

/// Returns whether an erasure must remove a write: one from before it, or a patch of the erased record in a region that
/// had not learned of the erasure.
fn must_erase(model: &Model, erasure: &Erasure, (entry, write): (&Entry, &Write), all: &[(&Entry, &Write)]) -> bool {
    let is_patch = |(other, of): &(&Entry, &Write)| {
        matches!(other.change, Change::Patch(_)) && !other.creates && of.region == write.region
    };
    let mut recent = all.iter().filter(|(_, other)| is_recent(model, erasure, other));
    let is_of_erased = matches!(entry.change, Change::Patch(_)) && is_pending(erasure, write) && recent.all(is_patch);
    write.acknowledged.is_some_and(|at| at < model.writes[erasure.write].sent || is_of_erased && write.region.is_some())
}
