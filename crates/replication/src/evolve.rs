//! Reads and writes of fields whose type or merge rule was changed.
//!
//! A field has one slot (a field id in the record) for each merge rule that it has had. Writes go to the newest slot
//! that the writing region knows. Reads fold the slots from oldest to newest, and treat the value so far as one write
//! under the next rule.
//!
//! For example, `visits` (id 3, last write wins) becomes a counter, which gets slot 7:
//!
//! | write | slot 3 | slot 7 | reads return |
//! |---|---|---|---|
//! | `visits = 10`, before the change | 10 | | 10 |
//! | `visits += 1`, after the change | 10 | +1 | 11 |
//! | `visits = 20`, in a region that has not seen the change | 20 | +1 | 21 |
//!
//! Invariant: the value that readers see depends only on the record and the table, so regions with equal records return
//! equal values.

use crate::conflict::{Conflict, ConflictSide};
use crate::join::RecordRef;
use crate::merge::add_candidate;
use crate::op::FieldWrite;
use model::counter::{CounterAccount, RunningTotal};
use model::{FieldHistories, FieldHistory, FieldId, FieldState, MergeRule, Record, Stamp, Value, limit};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns a record as readers see it: each changed field has one value, of its current type, under its own id.
pub fn resolve_record<'a>(record: &'a Record, field_histories: &FieldHistories) -> Cow<'a, Record> {
    if field_histories.is_empty() {
        return Cow::Borrowed(record);
    }
    let mut resolved = record.clone();
    for (id, field) in field_histories {
        for slot in &field.slots {
            resolved.fields.remove(&slot.id);
        }
        resolved.fields.extend(resolve_field(record, field).map(|state| (*id, state)));
    }
    Cow::Owned(resolved)
}

/// Returns the fields that are null in `resolved` only because their text in `stored` does not fit their current type.
pub fn unconvertible_fields(
    stored: &Record,
    resolved: &Record,
    field_histories: &FieldHistories,
) -> impl Iterator<Item = FieldId> {
    field_histories.iter().filter_map(|(id, field)| {
        let FieldState::Register { value: Value::Null, stamp } = resolved.fields.get(id)? else { return None };
        let mut states = field.slots.iter().filter_map(|slot| stored.fields.get(&slot.id));
        states.any(|state| state.stamp() == *stamp && matches!(state.value(), Value::Text(_))).then_some(*id)
    })
}

/// Returns the state that a field would have if its current rule had merged all of its values.
fn resolve_field(record: &Record, field: &FieldHistory) -> Option<FieldState> {
    let is_visible = |state: &FieldState| record.tombstone.is_none_or(|tombstone| state.stamp() > tombstone);
    let mut folded: Option<FieldState> = None;
    for slot in &field.slots {
        let slot_state = record.fields.get(&slot.id).cloned();
        folded = match folded.filter(is_visible) {
            Some(older) => {
                let value = field.convert(older.value(), slot.kind);
                Some(fold_into_slot(older.stamp(), value, slot_state, slot.merge))
            }
            None => slot_state,
        };
    }
    Some(match folded? {
        FieldState::Register { value, stamp } => {
            FieldState::Register { value: field.convert(value, field.current_slot().kind), stamp }
        }
        other => other,
    })
}

/// Merges the value of the older slots into `slot_state`, the state of the next slot, by the rule of that slot.
fn fold_into_slot(stamp: Stamp, value: Value, slot_state: Option<FieldState>, rule: MergeRule) -> FieldState {
    let has_no_value = value.is_absent() || value == Value::Null;
    match (rule, slot_state) {
        (MergeRule::Lww, Some(slot_state)) if slot_state.stamp() >= stamp => slot_state,
        (MergeRule::Max | MergeRule::Min | MergeRule::Counter, Some(slot_state)) if has_no_value => slot_state,
        (MergeRule::Lww, _) => FieldState::Register { value, stamp },
        (_, None) if has_no_value => FieldState::Register { value, stamp },
        (MergeRule::Max | MergeRule::Min, slot_state) => {
            // `add_candidate` works on a map of fields, so the state is wrapped in one under an arbitrary id.
            let id = FieldId::new(0);
            let mut fields: BTreeMap<FieldId, FieldState> =
                slot_state.into_iter().map(|slot_state| (id, slot_state)).collect();
            add_candidate(&mut fields, stamp, id, &value, rule);
            fields.remove(&id).expect("adding a candidate leaves the field in the map")
        }
        (MergeRule::Counter, Some(slot_state)) if value_set_after(&slot_state, stamp).is_some() => slot_state,
        (MergeRule::Counter, slot_state) => {
            let (mut added, removed, latest) = match slot_state {
                Some(FieldState::Counter { added, removed, stamp }) => (added, removed, stamp),
                _ => (BTreeMap::new(), BTreeMap::new(), Stamp::default()),
            };
            // The older value counts as an increment by the origin that wrote it.
            let running = added
                .entry(CounterAccount::Own(stamp.origin))
                .or_insert(RunningTotal { total: 0, sequence: stamp.sequence });
            running.total = running.total.wrapping_add(if let Value::Int(number) = value { number } else { 0 });
            FieldState::Counter { added, removed, stamp: latest.max(stamp) }
        }
    }
}

/// Returns the value to which a counter was set after `write`, and which replaces that write's value.
fn value_set_after(state: &FieldState, write: Stamp) -> Option<i64> {
    let FieldState::Counter { added, .. } = state else { return None };
    added.get(&CounterAccount::Base).filter(|base| base.sequence > write.hlc.bits()).map(|base| base.total)
}

/// Returns the conflicts between the slots of a field that have arisen since `old`. A merge cannot see them, because
/// it knows no table. `are_concurrent` says whether neither of two writes had seen the other.
pub fn new_slot_conflicts(
    record_ref: RecordRef<'_>,
    (old, new): (Option<&Record>, &Record),
    field_histories: &FieldHistories,
    are_concurrent: impl Fn(Stamp, Stamp) -> bool,
) -> Vec<Conflict> {
    let known_ids: Vec<_> = old
        .into_iter()
        .flat_map(|old| slot_conflicts(record_ref, old, field_histories))
        .map(|conflict| conflict.id)
        .collect();
    let mut conflicts = slot_conflicts(record_ref, new, field_histories);
    conflicts.retain(|conflict| {
        !known_ids.contains(&conflict.id) && are_concurrent(conflict.loser.stamp, conflict.winner.stamp)
    });
    conflicts
}

/// Returns each value that readers do not see because another slot of its field has a later one.
fn slot_conflicts(record_ref: RecordRef<'_>, record: &Record, field_histories: &FieldHistories) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    for field in field_histories.values().filter(|field| field.slots.len() > 1) {
        let visible_state = |id: FieldId| {
            record.visible_fields().find(|(field_id, _)| *field_id == id).map(|(_, visible_state)| visible_state)
        };
        let slots: Vec<_> = field.slots.iter().filter_map(|slot| Some((slot, visible_state(slot.id)?))).collect();
        for (index, (slot, newer)) in slots.iter().enumerate() {
            // An absent value is a slot that `route_writes` has cleared.
            for (older_slot, older) in slots[..index].iter().filter(|(_, older)| !older.value().is_absent()) {
                let value = match slot.merge {
                    MergeRule::Lww => Some(newer.value()),
                    MergeRule::Counter => value_set_after(newer, older.stamp()).map(Value::Int),
                    MergeRule::Max | MergeRule::Min => None,
                };
                if value.is_some() {
                    let losing_slot = if older.stamp() < newer.stamp() { older_slot.id } else { slot.id };
                    let older = ConflictSide { stamp: older.stamp(), value: Some(older.value()) };
                    let newer = ConflictSide { stamp: newer.stamp(), value };
                    conflicts.push(Conflict::between(
                        record_ref.tenant,
                        record_ref.table,
                        record_ref.key,
                        losing_slot,
                        older,
                        newer,
                    ));
                }
            }
        }
    }
    conflicts
}

/// Redirects the writes of changed fields to their newest slots. If the last write wins there, the older slots are
/// cleared, so that the overwritten value does not stay in the record.
pub fn route_writes(writes: &mut Vec<(FieldId, FieldWrite)>, old: Option<&Record>, field_histories: &FieldHistories) {
    let mut clearing_writes = Vec::new();
    for (id, _) in writes.iter_mut() {
        let Some(field) = field_histories.get(id) else { continue };
        let current_slot = field.current_slot();
        *id = current_slot.id;
        if current_slot.merge != MergeRule::Lww {
            // The older slots still count towards a counter, maximum or minimum.
            continue;
        }
        let registers = field.slots.iter().filter(|slot| slot.id != current_slot.id).filter(|slot| {
            let state = old.and_then(|old| old.fields.get(&slot.id));
            matches!(state, Some(FieldState::Register { value, .. }) if !value.is_absent())
        });
        let clear = || FieldWrite::Set { value: Value::ABSENT, merge: MergeRule::Lww };
        clearing_writes.extend(registers.map(|slot| (slot.id, clear())));
    }
    clearing_writes.truncate(limit::FIELDS_MAX.saturating_sub(writes.len()));
    writes.append(&mut clearing_writes);
}
