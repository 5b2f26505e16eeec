//! Merges the states that a record has in two regions, without the changes in between. Snapshots of a partition use it.
//!
//! Version vectors stand in for the changes: if a region lacks a value although it has seen the change that wrote it,
//! the value was removed there; otherwise the value is new to that region.
//!
//! Invariant: joining two copies gives the same record as merging all changes that led to them.

use crate::conflict::{Conflict, Side};
use crate::merge::{add_candidate, drop_hidden, raise};
use model::counter::Totals;
use model::{FieldId, FieldState, MergeRule, Record, Stamp, TableId, TenantId, Value, VersionVector};
use std::collections::{BTreeMap, BTreeSet};

/// A record as one region has it.
#[derive(Clone, Copy, Debug)]
pub struct Copy<'a> {
    pub record: Option<&'a Record>,
    /// A lower bound of the changes that the region had applied when the record was read.
    pub seen: &'a VersionVector,
}

impl Copy<'_> {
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
pub struct Place<'a> {
    pub tenant: TenantId,
    pub table: TableId,
    pub key: &'a str,
}

/// Joins two copies of a record. Returns the record (`None` if it has neither fields nor a tombstone), and the
/// conflicts of concurrent writes. `minima` lists the fields with the merge rule `min`; other extremes use `max`.
pub fn join(
    place: Place<'_>,
    one: Copy<'_>,
    other: Copy<'_>,
    minima: &BTreeSet<(TableId, FieldId)>,
) -> (Option<Record>, Vec<Conflict>) {
    let mut joined = Record { fields: BTreeMap::new(), tombstone: one.tombstone().max(other.tombstone()) };
    let ids = |copy: &Copy<'_>| copy.record.into_iter().flat_map(|record| record.fields.keys().copied()).collect();
    let more: BTreeSet<FieldId> = ids(&other);
    let mut ids: BTreeSet<FieldId> = ids(&one);
    ids.extend(more);
    for id in &ids {
        let rule = if minima.contains(&(place.table, *id)) { MergeRule::Min } else { MergeRule::Max };
        join_field(&mut joined, *id, (one, other), rule);
    }
    if let Some(tombstone) = joined.tombstone {
        drop_hidden(&mut joined.fields, tombstone);
    }
    let mut conflicts: Vec<Conflict> = ids.iter().flat_map(|id| conflicts(place, *id, one, other)).collect();
    // If a write lost to a value and to a deletion, the conflict with the visible value is kept.
    conflicts.sort_by_key(|conflict| (conflict.id, conflict.winner.value.is_none()));
    conflicts.dedup_by_key(|conflict| conflict.id);
    let has_state = !joined.fields.is_empty() || joined.tombstone.is_some();
    (has_state.then_some(joined), conflicts)
}

/// Counters keep each account's newer total, extremes (`max`, `min`) pool their candidates, and the later `lww` wins.
fn join_field(joined: &mut Record, id: FieldId, (one, other): (Copy<'_>, Copy<'_>), rule: MergeRule) {
    let left = one.field(id);
    let right = other.field(id);
    // A value that the other side lacks counts only if it is new there.
    let is_kept = |stamp: &Stamp, by: &Copy<'_>| !by.has_seen(*stamp);
    let state = match (left, right) {
        (Some(FieldState::Counter { .. }), _) | (_, Some(FieldState::Counter { .. })) => {
            Some(join_counters(left, right))
        }
        (Some(FieldState::Extreme { .. }), _) | (_, Some(FieldState::Extreme { .. })) => {
            let left = candidates(left);
            let right = candidates(right);
            let of_left = left.iter().filter(|(stamp, _)| right.contains_key(*stamp) || is_kept(stamp, &other));
            let of_right = right.iter().filter(|(stamp, _)| left.contains_key(*stamp) || is_kept(stamp, &one));
            for (stamp, value) in of_left.chain(of_right) {
                add_candidate(&mut joined.fields, *stamp, id, value, rule);
            }
            return;
        }
        (Some(left), Some(right)) => Some(if left.stamp() >= right.stamp() { left } else { right }.clone()),
        (Some(only), None) => Some(only.clone()).filter(|only| is_kept(&only.stamp(), &other)),
        (None, Some(only)) => Some(only.clone()).filter(|only| is_kept(&only.stamp(), &one)),
        (None, None) => None,
    };
    joined.fields.extend(state.map(|state| (id, state)));
}

fn candidates(state: Option<&FieldState>) -> BTreeMap<Stamp, Value> {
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
        if let FieldState::Counter { added: more, removed: less, stamp } = state {
            raise(&mut added, more);
            raise(&mut removed, less);
            latest = latest.max(*stamp);
        }
    }
    FieldState::Counter { added, removed, stamp: latest }
}

/// Returns the conflicts of an `lww` field: pairs of writes that the other region had not seen, except two deletions.
fn conflicts(place: Place<'_>, id: FieldId, one: Copy<'_>, other: Copy<'_>) -> Vec<Conflict> {
    let sides = |copy: Copy<'_>, by: Copy<'_>| -> Vec<Side> {
        let value = copy.field(id).and_then(|state| match state {
            FieldState::Register { value, stamp } => Some(Side { stamp: *stamp, value: Some(value.clone()) }),
            _ => None,
        });
        let deletion = copy.tombstone().map(|stamp| Side { stamp, value: None });
        value.into_iter().chain(deletion).filter(|side| !by.has_seen(side.stamp)).collect()
    };
    let left = sides(one, other);
    let right = sides(other, one);
    let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
    pairs
        .filter(|(left, right)| left.stamp != right.stamp && (left.value.is_some() || right.value.is_some()))
        .map(|(left, right)| Conflict::between(place.tenant, place.table, place.key, id, left.clone(), right.clone()))
        .collect()
}
