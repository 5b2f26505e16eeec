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

use crate::conflict::{Conflict, Side};
use crate::join::Place;
use crate::merge::add_candidate;
use crate::op::FieldWrite;
use model::counter::{CounterAccount, RunningTotal};
use model::{FieldHistories, FieldHistory, FieldId, FieldState, MergeRule, Record, Stamp, Value, limit};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns a record as readers see it: each changed field has one value, of its current type, under its own id.
pub fn seen<'a>(record: &'a Record, evolved: &FieldHistories) -> Cow<'a, Record> {
    if evolved.is_empty() {
        return Cow::Borrowed(record);
    }
    let mut seen = record.clone();
    for (id, field) in evolved {
        for slot in &field.slots {
            seen.fields.remove(&slot.id);
        }
        seen.fields.extend(state(record, field).map(|state| (*id, state)));
    }
    Cow::Owned(seen)
}

/// Returns the fields that are null in `resolved` only because their text in `stored` does not fit their current type.
pub fn unconverted(stored: &Record, seen: &Record, evolved: &FieldHistories) -> impl Iterator<Item = FieldId> {
    evolved.iter().filter_map(|(id, field)| {
        let FieldState::Register { value: Value::Null, stamp } = seen.fields.get(id)? else { return None };
        let mut states = field.slots.iter().filter_map(|slot| stored.fields.get(&slot.id));
        states.any(|state| state.stamp() == *stamp && matches!(state.value(), Value::Text(_))).then_some(*id)
    })
}

/// Returns the state that a field would have if its current rule had merged all of its values.
fn state(record: &Record, field: &FieldHistory) -> Option<FieldState> {
    let is_visible = |state: &FieldState| record.tombstone.is_none_or(|tombstone| state.stamp() > tombstone);
    let mut found: Option<FieldState> = None;
    for slot in &field.slots {
        let own = record.fields.get(&slot.id).cloned();
        found = match found.filter(is_visible) {
            Some(older) => {
                let value = field.convert(older.value(), slot.kind);
                Some(fold(older.stamp(), value, own, slot.merge))
            }
            None => own,
        };
    }
    Some(match found? {
        FieldState::Register { value, stamp } => {
            FieldState::Register { value: field.convert(value, field.current_slot().kind), stamp }
        }
        other => other,
    })
}

/// Merges the value of the older slots into `slot_state`, the state of the next slot, by the rule of that slot.
fn fold(stamp: Stamp, value: Value, own: Option<FieldState>, merge: MergeRule) -> FieldState {
    let has_no_value = value.is_absent() || value == Value::Null;
    match (merge, own) {
        (MergeRule::Lww, Some(own)) if own.stamp() >= stamp => own,
        (MergeRule::Max | MergeRule::Min | MergeRule::Counter, Some(own)) if has_no_value => own,
        (MergeRule::Lww, _) => FieldState::Register { value, stamp },
        (_, None) if has_no_value => FieldState::Register { value, stamp },
        (MergeRule::Max | MergeRule::Min, own) => {
            // `add_candidate` works on a map of fields, so the state is wrapped in one under an arbitrary id.
            let id = FieldId::new(0);
            let mut fields: BTreeMap<FieldId, FieldState> = own.into_iter().map(|own| (id, own)).collect();
            add_candidate(&mut fields, stamp, id, &value, merge);
            fields.remove(&id).expect("adding a candidate leaves the field in the map")
        }
        (MergeRule::Counter, Some(own)) if value_set_after(&own, stamp).is_some() => own,
        (MergeRule::Counter, own) => {
            let (mut added, removed, latest) = match own {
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
pub fn conflicts(
    place: Place<'_>,
    (old, new): (Option<&Record>, &Record),
    evolved: &FieldHistories,
    are_concurrent: impl Fn(Stamp, Stamp) -> bool,
) -> Vec<Conflict> {
    let known: Vec<_> = old.into_iter().flat_map(|old| replaced(place, old, evolved)).map(|one| one.id).collect();
    let mut found = replaced(place, new, evolved);
    found.retain(|one| !known.contains(&one.id) && are_concurrent(one.loser.stamp, one.winner.stamp));
    found
}

/// Returns each value that readers do not see because another slot of its field has a later one.
fn replaced(place: Place<'_>, record: &Record, evolved: &FieldHistories) -> Vec<Conflict> {
    let mut found = Vec::new();
    for field in evolved.values().filter(|field| field.slots.len() > 1) {
        let state = |id: FieldId| record.visible_fields().find(|(known, _)| *known == id).map(|(_, state)| state);
        let slots: Vec<_> = field.slots.iter().filter_map(|slot| Some((slot, state(slot.id)?))).collect();
        for (at, (slot, own)) in slots.iter().enumerate() {
            // An absent value is a slot that `route_writes` has cleared.
            for (older_slot, older) in slots[..at].iter().filter(|(_, older)| !older.value().is_absent()) {
                let value = match slot.merge {
                    MergeRule::Lww => Some(own.value()),
                    MergeRule::Counter => value_set_after(own, older.stamp()).map(Value::Int),
                    MergeRule::Max | MergeRule::Min => None,
                };
                if value.is_some() {
                    let lost_in = if older.stamp() < own.stamp() { older_slot.id } else { slot.id };
                    let older = Side { stamp: older.stamp(), value: Some(older.value()) };
                    let own = Side { stamp: own.stamp(), value };
                    found.push(Conflict::between(place.tenant, place.table, place.key, lost_in, older, own));
                }
            }
        }
    }
    found
}

/// Redirects the writes of changed fields to their newest slots. If the last write wins there, the older slots are
/// cleared, so that the overwritten value does not stay in the record.
pub fn route_writes(writes: &mut Vec<(FieldId, FieldWrite)>, old: Option<&Record>, evolved: &FieldHistories) {
    let mut replaced = Vec::new();
    for (id, _) in writes.iter_mut() {
        let Some(field) = evolved.get(id) else { continue };
        let present = field.current_slot();
        *id = present.id;
        if present.merge != MergeRule::Lww {
            // The older slots still count towards a counter, maximum or minimum.
            continue;
        }
        let registers = field.slots.iter().filter(|slot| slot.id != present.id).filter(|slot| {
            let state = old.and_then(|old| old.fields.get(&slot.id));
            matches!(state, Some(FieldState::Register { value, .. }) if !value.is_absent())
        });
        let clear = || FieldWrite::Set { value: Value::ABSENT, merge: MergeRule::Lww };
        replaced.extend(registers.map(|slot| (slot.id, clear())));
    }
    replaced.truncate(limit::FIELDS_MAX.saturating_sub(writes.len()));
    writes.append(&mut replaced);
}
