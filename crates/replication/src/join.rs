//! Merges the states that a record has in two regions, without the changes in between. Snapshots of a partition use it.
//!
//! Version vectors stand in for the changes: if a region lacks a value although it has seen the change that wrote it,
//! the value was removed there; otherwise the value is new to that region.
//!
//! Invariant: joining two copies gives the same record as merging all changes that led to them.

use crate::conflict::{Conflict, ConflictSide};
use crate::merge::{add_candidate, drop_hidden, merge_totals};
use model::counter::Totals;
use model::{FieldId, FieldState, MergeRule, Record, Stamp, TableId, TenantId, Value, VersionVector};
use std::collections::{BTreeMap, BTreeSet};

/// A record as one region has it.
#[derive(Clone, Copy, Debug)]
pub struct RecordCopy<'a> {
    pub record: Option<&'a Record>,
    /// A lower bound of the changes that the region had applied when the record was read.
    pub seen: &'a VersionVector,
}

impl RecordCopy<'_> {
    fn field(&self, id: FieldId) -> Option<&FieldState> {
        self.record?.fields.get(&id)
    }
    fn tombstone(&self) -> Option<Stamp> {
        self.record?.tombstone
    }
    fn has_seen(&self, stamp: Stamp) -> bool {
        stamp.sequence <= self.seen.get(stamp.origin)
    }
}

/// The identity of a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    pub tenant: TenantId,
    pub table: TableId,
    pub key: &'a str,
}

/// Joins two copies of a record. Returns the record (`None` if it has neither fields nor a tombstone), and the
/// conflicts of concurrent writes. `min_fields` lists the fields with the merge rule `min`; other extremes use `max`.
pub fn join(
    record_ref: RecordRef<'_>,
    left_copy: RecordCopy<'_>,
    right_copy: RecordCopy<'_>,
    min_fields: &BTreeSet<(TableId, FieldId)>,
) -> (Option<Record>, Vec<Conflict>) {
    let mut joined = Record { fields: BTreeMap::new(), tombstone: left_copy.tombstone().max(right_copy.tombstone()) };
    let ids =
        |copy: &RecordCopy<'_>| copy.record.into_iter().flat_map(|record| record.fields.keys().copied()).collect();
    let right_ids: BTreeSet<FieldId> = ids(&right_copy);
    let mut ids: BTreeSet<FieldId> = ids(&left_copy);
    ids.extend(right_ids);
    for id in &ids {
        let rule = if min_fields.contains(&(record_ref.table, *id)) { MergeRule::Min } else { MergeRule::Max };
        join_field(&mut joined, *id, (left_copy, right_copy), rule);
    }
    if let Some(tombstone) = joined.tombstone {
        drop_hidden(&mut joined.fields, tombstone);
    }
    let mut conflicts: Vec<Conflict> =
        ids.iter().flat_map(|id| lww_conflicts(record_ref, *id, left_copy, right_copy)).collect();
    // If a write lost to a value and to a deletion, the conflict with the visible value is kept.
    conflicts.sort_by_key(|conflict| (conflict.id, conflict.winner.value.is_none()));
    conflicts.dedup_by_key(|conflict| conflict.id);
    let has_state = !joined.fields.is_empty() || joined.tombstone.is_some();
    (has_state.then_some(joined), conflicts)
}

/// Counters keep each account's newer total, extremes (`max`, `min`) pool their candidates, and the later `lww` wins.
fn join_field(
    joined: &mut Record,
    id: FieldId,
    (left_copy, right_copy): (RecordCopy<'_>, RecordCopy<'_>),
    rule: MergeRule,
) {
    let left = left_copy.field(id);
    let right = right_copy.field(id);
    // A value that the other side lacks counts only if it is new there.
    let is_new_to = |stamp: &Stamp, other_copy: &RecordCopy<'_>| !other_copy.has_seen(*stamp);
    let state = match (left, right) {
        (Some(FieldState::Counter { .. }), _) | (_, Some(FieldState::Counter { .. })) => {
            Some(join_counters(left, right))
        }
        (Some(FieldState::Extreme { .. }), _) | (_, Some(FieldState::Extreme { .. })) => {
            let left = extreme_candidates(left);
            let right = extreme_candidates(right);
            let from_left =
                left.iter().filter(|(stamp, _)| right.contains_key(*stamp) || is_new_to(stamp, &right_copy));
            let from_right =
                right.iter().filter(|(stamp, _)| left.contains_key(*stamp) || is_new_to(stamp, &left_copy));
            for (stamp, value) in from_left.chain(from_right) {
                add_candidate(&mut joined.fields, *stamp, id, value, rule);
            }
            return;
        }
        (Some(left), Some(right)) => Some(if left.stamp() >= right.stamp() { left } else { right }.clone()),
        (Some(only), None) => Some(only.clone()).filter(|only| is_new_to(&only.stamp(), &right_copy)),
        (None, Some(only)) => Some(only.clone()).filter(|only| is_new_to(&only.stamp(), &left_copy)),
        (None, None) => None,
    };
    joined.fields.extend(state.map(|state| (id, state)));
}

fn extreme_candidates(state: Option<&FieldState>) -> BTreeMap<Stamp, Value> {
    match state {
        Some(FieldState::Extreme { candidates }) => candidates.clone(),
        _ => BTreeMap::new(),
    }
}

fn join_counters(left: Option<&FieldState>, right: Option<&FieldState>) -> FieldState {
    let mut added = Totals::new();
    let mut removed = Totals::new();
    let mut latest = Stamp::default();
    for state in [left, right].into_iter().flatten() {
        if let FieldState::Counter { added: state_added, removed: state_removed, stamp } = state {
            merge_totals(&mut added, state_added);
            merge_totals(&mut removed, state_removed);
            latest = latest.max(*stamp);
        }
    }
    FieldState::Counter { added, removed, stamp: latest }
}

/// Returns the conflicts of an `lww` field: pairs of writes that the other region had not seen, except two deletions.
fn lww_conflicts(
    record_ref: RecordRef<'_>,
    id: FieldId,
    left_copy: RecordCopy<'_>,
    right_copy: RecordCopy<'_>,
) -> Vec<Conflict> {
    let unseen_writes = |copy: RecordCopy<'_>, other_copy: RecordCopy<'_>| -> Vec<ConflictSide> {
        let value = copy.field(id).and_then(|state| match state {
            FieldState::Register { value, stamp } => Some(ConflictSide { stamp: *stamp, value: Some(value.clone()) }),
            _ => None,
        });
        let deletion = copy.tombstone().map(|stamp| ConflictSide { stamp, value: None });
        value.into_iter().chain(deletion).filter(|side| !other_copy.has_seen(side.stamp)).collect()
    };
    let left = unseen_writes(left_copy, right_copy);
    let right = unseen_writes(right_copy, left_copy);
    let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
    pairs
        .filter(|(left, right)| left.stamp != right.stamp && (left.value.is_some() || right.value.is_some()))
        .map(|(left, right)| {
            Conflict::between(record_ref.tenant, record_ref.table, record_ref.key, id, left.clone(), right.clone())
        })
        .collect()
}
