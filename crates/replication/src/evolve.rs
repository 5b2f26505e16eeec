//! Records whose fields have changed their type or merge rule: as readers see them, and the places of new writes.
//!
//! The values that readers see depend only on the record and the table, so that regions with equal records show equal values. A
//! region that does not know of a change yet goes on writing to the place before. The present rule then merges that
//! value with later ones, as if it had been written by this rule.

use crate::merge::add_candidate;
use crate::op::FieldWrite;
use model::counter::{Account, Tally};
use model::{Evolved, EvolvedFields, FieldId, FieldState, Merge, Record, Stamp, Value, limit};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Returns a record with the present type and merge rule of all fields.
pub fn seen<'a>(record: &'a Record, evolved: &EvolvedFields) -> Cow<'a, Record> {
    if evolved.is_empty() {
        return Cow::Borrowed(record);
    }
    let mut seen = record.clone();
    for (id, field) in evolved {
        for place in &field.places {
            seen.fields.remove(&place.id);
        }
        seen.fields.extend(state(record, field).map(|state| (*id, state)));
    }
    Cow::Owned(seen)
}

/// Returns the state that a field would have if its present rule had merged all of its values.
fn state(record: &Record, field: &Evolved) -> Option<FieldState> {
    let is_visible = |state: &FieldState| record.tombstone.is_none_or(|tombstone| state.stamp() > tombstone);
    let mut found: Option<FieldState> = None;
    for place in &field.places {
        let own = record.fields.get(&place.id).cloned();
        found = match found.filter(is_visible) {
            Some(before) => {
                let value = field.convert(before.value(), place.kind);
                Some(joined(before.stamp(), value, own, place.merge))
            }
            None => own,
        };
    }
    Some(match found? {
        FieldState::Register { value, stamp } => {
            FieldState::Register { value: field.convert(value, field.present().kind), stamp }
        }
        other => other,
    })
}

/// Merges the value that a field had by its rules before into the state by the next one.
fn joined(stamp: Stamp, value: Value, own: Option<FieldState>, merge: Merge) -> FieldState {
    let is_nothing = value.is_absent() || value == Value::Null;
    match (merge, own) {
        (Merge::Lww, Some(own)) if own.stamp() >= stamp => own,
        (Merge::Max | Merge::Min | Merge::Counter, Some(own)) if is_nothing => own,
        (Merge::Lww, _) => FieldState::Register { value, stamp },
        (_, None) if is_nothing => FieldState::Register { value, stamp },
        (Merge::Max | Merge::Min, own) => {
            let id = FieldId::new(0);
            let mut fields: BTreeMap<FieldId, FieldState> = own.into_iter().map(|own| (id, own)).collect();
            add_candidate(&mut fields, stamp, id, &value, merge);
            fields.remove(&id).expect("it was merged into")
        }
        (Merge::Counter, Some(own)) if was_set_after(&own, stamp) => own,
        (Merge::Counter, own) => {
            let (mut added, removed, latest) = match own {
                Some(FieldState::Counter { added, removed, stamp }) => (added, removed, stamp),
                _ => (BTreeMap::new(), BTreeMap::new(), Stamp::default()),
            };
            // The region that wrote the value has it as its part.
            let tally = added.entry(Account::Own(stamp.origin)).or_insert(Tally { total: 0, sequence: stamp.sequence });
            tally.total = tally.total.wrapping_add(if let Value::Int(number) = value { number } else { 0 });
            FieldState::Counter { added, removed, stamp: latest.max(stamp) }
        }
    }
}

/// Returns whether a counter got a new value after a write, which that value replaces.
fn was_set_after(state: &FieldState, write: Stamp) -> bool {
    let FieldState::Counter { added, .. } = state else { return false };
    added.get(&Account::Base).is_some_and(|base| base.sequence > write.hlc.bits())
}

/// Puts the writes of changed fields where their values belong now. A value of before that is replaced does not stay in
/// the record.
pub fn place(writes: &mut Vec<(FieldId, FieldWrite)>, old: Option<&Record>, evolved: &EvolvedFields) {
    let mut replaced = Vec::new();
    for (id, _) in writes.iter_mut() {
        let Some(field) = evolved.get(id) else { continue };
        let present = field.present();
        *id = present.id;
        if present.merge != Merge::Lww {
            // The value of before is still a part of the present one.
            continue;
        }
        let registers = field.places.iter().filter(|place| place.id != present.id).filter(|place| {
            let state = old.and_then(|old| old.fields.get(&place.id));
            matches!(state, Some(FieldState::Register { value, .. }) if !value.is_absent())
        });
        let nothing = || FieldWrite::Set { value: Value::ABSENT, merge: Merge::Lww };
        replaced.extend(registers.map(|place| (place.id, nothing())));
    }
    replaced.truncate(limit::FIELDS_MAX.saturating_sub(writes.len()));
    writes.append(&mut replaced);
}
