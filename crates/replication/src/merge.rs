//! Merges one operation into one record. Every change of a record, local or replicated, goes through this function.
//!
//! Invariant: merging is commutative, associative and idempotent for every delivery that keeps each origin's own order.
//! The result depends only on stamps, dependencies and values, never on a clock, a schema or the order of arrival.
//!
//! - `lww`: the greatest stamp (HLC, origin, sequence) wins.
//! - `max`, `min`: the most extreme value that no deletion removed. Later, less extreme values are kept in case a
//!   deletion removes it.
//! - `counter`: a running total per account. A deletion or a new value subtracts the totals that its writer had seen,
//!   and no others; of concurrent values the later one counts.
//! - deletion: the greatest stamp is kept as the tombstone. A field is visible if its stamp is later.
//!   Other values are dropped at once, except for counters, whose totals continue.
//!
//! A field that changes its rule gets another id for its values ([`crate::evolve`]). If different rules still meet under
//! one id, counters take precedence over extremes, and extremes over registers.

use crate::conflict::{Conflict, ConflictSide};
use crate::op::{FieldWrite, Op, OpKind};
use model::counter::{CounterAccount, RunningTotal, Totals};
use model::{FieldId, FieldState, MergeRule, Record, Stamp, TenantId, Value, VersionVector};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The writer of an operation: from the change's header, or from the future header of a local write.
#[derive(Clone, Copy, Debug)]
pub struct WriteContext<'a> {
    pub tenant: TenantId,
    pub stamp: Stamp,
    /// The version of the writer's partition over other origins.
    pub deps: &'a VersionVector,
}

impl WriteContext<'_> {
    /// Returns whether the writer had seen the change with this stamp. It has always seen its own earlier changes.
    pub fn had_seen(&self, stamp: Stamp) -> bool {
        if stamp.origin == self.stamp.origin {
            stamp.sequence <= self.stamp.sequence
        } else {
            stamp.sequence <= self.deps.get(stamp.origin)
        }
    }
}

/// The effect of a merge on one field, as readers see it.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldChange {
    pub field: FieldId,
    /// The value before the merge, or `None` if there was none.
    pub before: Option<Value>,
    /// The value after the merge, or `None` if there is none.
    pub after: Option<Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct MergeOutcome {
    pub record: Record,
    /// The conflicts of this merge. They are exact if each change is merged once, which admission ensures.
    pub conflicts: Vec<Conflict>,
    /// The fields affected by the operation, in order, for the audit entry. Includes fields whose value did not change.
    pub touched: Vec<FieldChange>,
}

/// Completes a local operation with the current state of the record; the result goes into the change. A deletion or a
/// counter's new value gets the totals that it observes. A `max` or `min` that does not exceed the current value is removed.
#[must_use]
pub fn with_observed_state(old: Option<&Record>, op: Op) -> Op {
    let Some(old) = old else { return op };
    let kind = match op.kind {
        OpKind::Upsert { mut fields } => {
            fields.retain(|(id, write)| match (write, old.fields.get(id)) {
                (FieldWrite::Set { value, merge }, Some(state @ FieldState::Extreme { .. })) => {
                    !is_at_least_as_extreme(*merge, &state.value(), value)
                }
                _ => true,
            });
            for (id, write) in &mut fields {
                if let (FieldWrite::Reset { observed, .. }, Some(FieldState::Counter { added, .. })) =
                    (write, old.fields.get(id))
                {
                    observed.clone_from(added);
                }
            }
            OpKind::Upsert { fields }
        }
        OpKind::Delete { .. } => {
            let counters = old.fields.iter().filter_map(|(id, state)| match state {
                FieldState::Counter { added, .. } => Some((*id, added.clone())),
                FieldState::Register { .. } | FieldState::Extreme { .. } => None,
            });
            OpKind::Delete { observed: counters.collect() }
        }
        purge @ OpKind::Purge { .. } => purge,
    };
    Op { kind, ..op }
}

/// Merges one operation of the writer's change into a record.
pub fn merge(old: Option<&Record>, writer: WriteContext<'_>, op: &Op) -> MergeOutcome {
    let before = old.cloned().unwrap_or_default();
    let mut record = before.clone();
    let mut conflicts = Vec::new();
    let fields: Vec<FieldId> = match &op.kind {
        OpKind::Upsert { fields } => {
            for (id, write) in fields {
                conflicts.extend(write_conflicts(&before, writer, op, *id, write));
                merge_field(&mut record, writer.stamp, *id, write);
            }
            fields.iter().map(|(id, _)| *id).collect()
        }
        OpKind::Delete { observed } => {
            conflicts.extend(delete_conflicts(&before, writer, op));
            merge_delete(&mut record, writer.stamp, observed);
            before.visible_fields().map(|(id, _)| id).collect()
        }
        OpKind::Purge { until, observed } => {
            merge_delete(&mut record, *until, observed);
            before.visible_fields().map(|(id, _)| id).collect()
        }
    };
    let visible_value =
        |record: &Record, id| record.visible_fields().find(|(field, _)| *field == id).map(|(_, state)| state.value());
    let mut touched: Vec<FieldChange> = fields
        .into_iter()
        .map(|field| FieldChange { field, before: visible_value(&before, field), after: visible_value(&record, field) })
        .collect();
    touched.sort_by_key(|change| change.field);
    MergeOutcome { record, conflicts, touched }
}

fn merge_field(record: &mut Record, stamp: Stamp, id: FieldId, write: &FieldWrite) {
    let is_deleted = record.tombstone.is_some_and(|tombstone| stamp <= tombstone);
    match write {
        FieldWrite::Set { .. } if is_deleted => {}
        FieldWrite::Set { value, merge: merge @ (MergeRule::Max | MergeRule::Min) } => {
            add_candidate(&mut record.fields, stamp, id, value, *merge);
        }
        // `op::validate_ops` refuses a `Set` of a counter, so only `lww` gets here.
        FieldWrite::Set { value, merge: MergeRule::Lww | MergeRule::Counter } => {
            let incoming = FieldState::Register { value: value.clone(), stamp };
            match record.fields.get_mut(&id) {
                Some(FieldState::Register { stamp: existing_stamp, .. }) if stamp < *existing_stamp => {}
                Some(existing @ FieldState::Register { .. }) => *existing = incoming,
                Some(FieldState::Extreme { .. } | FieldState::Counter { .. }) => {}
                None => {
                    record.fields.insert(id, incoming);
                }
            }
        }
        FieldWrite::Increment { by } => {
            let (added, _, latest) = counter_mut(&mut record.fields, id);
            add_to_account(added, CounterAccount::Own(stamp.origin), stamp, *by);
            *latest = stamp.max(*latest);
        }
        // Subtracts the observed totals. A new counter's value is an increment; otherwise the latest base value wins.
        FieldWrite::Reset { to, observed, is_new } => {
            let (added, removed, latest) = counter_mut(&mut record.fields, id);
            merge_totals(removed, observed);
            match is_new {
                true => add_to_account(added, CounterAccount::Own(stamp.origin), stamp, *to),
                false => added
                    .entry(CounterAccount::Base)
                    .or_default()
                    .merge(RunningTotal { total: *to, sequence: stamp.hlc.bits() }),
            }
            *latest = stamp.max(*latest);
        }
        // Moves stock to an account of the region `to`; the sum stays the same.
        FieldWrite::Handover { to, amount } => {
            let (added, ..) = counter_mut(&mut record.fields, id);
            add_to_account(added, CounterAccount::Own(stamp.origin), stamp, amount.wrapping_neg());
            add_to_account(added, CounterAccount::Handed(stamp.origin, *to), stamp, *amount);
        }
    }
}

/// Adds to an account. Its total includes each change of its writer once, however often it arrives.
fn add_to_account(added: &mut Totals, account: CounterAccount, stamp: Stamp, amount: i64) {
    let running = added.entry(account).or_default();
    if stamp.sequence > running.sequence {
        *running = RunningTotal { total: running.total.wrapping_add(amount), sequence: stamp.sequence };
    }
}

/// Merges `totals` into `target`, keeping the newer total of each account.
pub(crate) fn merge_totals(target: &mut Totals, totals: &Totals) {
    for (account, running) in totals {
        target.entry(*account).or_default().merge(*running);
    }
}

/// Adds a candidate and removes every candidate that is both earlier and not more extreme than another.
pub(crate) fn add_candidate(
    fields: &mut BTreeMap<FieldId, FieldState>,
    stamp: Stamp,
    id: FieldId,
    value: &Value,
    rule: MergeRule,
) {
    let single_candidate = || FieldState::Extreme { candidates: BTreeMap::from([(stamp, value.clone())]) };
    match fields.get_mut(&id) {
        Some(FieldState::Extreme { candidates }) => {
            if candidates.range(stamp..).any(|(_, later)| is_at_least_as_extreme(rule, later, value)) {
                return;
            }
            candidates.retain(|candidate_stamp, candidate| {
                *candidate_stamp > stamp || !is_at_least_as_extreme(rule, value, candidate)
            });
            candidates.insert(stamp, value.clone());
        }
        Some(FieldState::Counter { .. }) => {}
        Some(register @ FieldState::Register { .. }) => *register = single_candidate(),
        None => {
            fields.insert(id, single_candidate());
        }
    }
}

fn merge_delete(record: &mut Record, stamp: Stamp, observed: &BTreeMap<FieldId, Totals>) {
    for (id, totals) in observed {
        let (_, removed, _) = counter_mut(&mut record.fields, *id);
        merge_totals(removed, totals);
    }
    record.tombstone = record.tombstone.max(Some(stamp));
    drop_hidden(&mut record.fields, record.tombstone.expect("the tombstone was just set"));
}

/// Drops the values that a deletion hides, except for counters, whose totals continue.
pub(crate) fn drop_hidden(fields: &mut BTreeMap<FieldId, FieldState>, tombstone: Stamp) {
    fields.retain(|_, state| match state {
        FieldState::Register { stamp, .. } => *stamp > tombstone,
        FieldState::Extreme { candidates } => {
            candidates.retain(|stamp, _| *stamp > tombstone);
            !candidates.is_empty()
        }
        FieldState::Counter { .. } => true,
    });
}

/// Returns the counter with this id. Replaces any other kind of field.
fn counter_mut(fields: &mut BTreeMap<FieldId, FieldState>, id: FieldId) -> (&mut Totals, &mut Totals, &mut Stamp) {
    let empty = || FieldState::Counter { added: BTreeMap::new(), removed: BTreeMap::new(), stamp: Stamp::default() };
    let state = fields.entry(id).or_insert_with(empty);
    if !matches!(state, FieldState::Counter { .. }) {
        *state = empty();
    }
    match state {
        FieldState::Counter { added, removed, stamp } => (added, removed, stamp),
        _ => unreachable!("the field was just made a counter"),
    }
}

/// Returns the conflicts of an `lww` write with the current value and with a deletion, unless the writer had seen them.
fn write_conflicts(
    old: &Record,
    writer: WriteContext<'_>,
    op: &Op,
    field: FieldId,
    write: &FieldWrite,
) -> Vec<Conflict> {
    let FieldWrite::Set { value, merge: MergeRule::Lww } = write else { return Vec::new() };
    let incoming = ConflictSide { stamp: writer.stamp, value: Some(value.clone()) };
    let mut concurrent = Vec::new();
    if let Some((_, FieldState::Register { value, stamp })) = old.visible_fields().find(|(id, _)| *id == field) {
        concurrent.push(ConflictSide { stamp: *stamp, value: Some(value.clone()) });
    }
    concurrent.extend(old.tombstone.map(|stamp| ConflictSide { stamp, value: None }));
    concurrent.retain(|side| is_concurrent(writer, side.stamp));
    let mut conflicts: Vec<Conflict> = concurrent
        .into_iter()
        .map(|side| Conflict::between(writer.tenant, op.table, &op.key, field, incoming.clone(), side))
        .collect();
    // If the write lost to both, both conflicts have the same id, and the one with the visible value is kept.
    conflicts.dedup_by_key(|conflict| conflict.id);
    conflicts
}

/// Returns the conflicts of a deletion with every visible `lww` value that its writer had not seen. Counters and
/// extremes never conflict.
fn delete_conflicts(old: &Record, writer: WriteContext<'_>, op: &Op) -> Vec<Conflict> {
    let unseen = old.visible_fields().filter_map(|(field, state)| match state {
        FieldState::Register { value, stamp } if is_concurrent(writer, *stamp) => Some((field, value, stamp)),
        _ => None,
    });
    unseen
        .map(|(field, value, stamp)| {
            let deletion = ConflictSide { stamp: writer.stamp, value: None };
            let existing = ConflictSide { stamp: *stamp, value: Some(value.clone()) };
            Conflict::between(writer.tenant, op.table, &op.key, field, deletion, existing)
        })
        .collect()
}

/// Returns whether neither of two writes was made knowing the other. A later write of the same origin can be here first
/// if the record was joined.
fn is_concurrent(writer: WriteContext<'_>, stamp: Stamp) -> bool {
    stamp.origin != writer.stamp.origin && !writer.had_seen(stamp)
}

/// Returns whether `left` is at least as extreme as `right`. Null is the least extreme value under both rules.
fn is_at_least_as_extreme(rule: MergeRule, left: &Value, right: &Value) -> bool {
    match (left, right) {
        (_, Value::Null) => true,
        (Value::Null, _) => false,
        _ => match rule {
            MergeRule::Min => compare_values(left, right).is_le(),
            MergeRule::Lww | MergeRule::Counter | MergeRule::Max => compare_values(left, right).is_ge(),
        },
    }
}

/// Orders values by their type, then by their content.
fn compare_values(left: &Value, right: &Value) -> Ordering {
    match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Int(left), Value::Int(right)) | (Value::Time(left), Value::Time(right)) => left.cmp(right),
        (Value::Float(left), Value::Float(right)) => left.total_cmp(right),
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::Bytes(left), Value::Bytes(right)) => left.cmp(right),
        (Value::Date(left), Value::Date(right)) => left.cmp(right),
        (Value::Decimal(left), Value::Decimal(right)) => left.cmp_value(*right),
        (Value::List(left), Value::List(right)) | (Value::Map(left), Value::Map(right)) => left.cmp(right),
        (
            Value::Null
            | Value::Bool(_)
            | Value::Int(_)
            | Value::Float(_)
            | Value::Text(_)
            | Value::Bytes(_)
            | Value::Time(_)
            | Value::Date(_)
            | Value::Decimal(_)
            | Value::List(_)
            | Value::Map(_),
            _,
        ) => type_rank(left).cmp(&type_rank(right)),
    }
}

const fn type_rank(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Int(_) => 2,
        Value::Float(_) => 3,
        Value::Text(_) => 4,
        Value::Bytes(_) => 5,
        Value::Time(_) => 6,
        Value::Date(_) => 7,
        Value::Decimal(_) => 8,
        Value::List(_) => 9,
        Value::Map(_) => 10,
    }
}
