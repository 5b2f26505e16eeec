//! Joins the states that a record has in two regions, without the changes in between.
//!
//! The result is the one that the changes would have led to. Version vectors take their place: a value that one region
//! lacks although it had seen the change that wrote it was removed there, and any other is new to it.

use crate::conflict::{Conflict, Side};
use crate::merge::{add_candidate, bury, raise};
use model::counter::Tallies;
use model::{FieldId, FieldState, Merge, Record, Stamp, TableId, TenantId, Value, VersionVector};
use std::collections::{BTreeMap, BTreeSet};

/// A record as one region has it.
#[derive(Clone, Copy, Debug)]
pub struct Copy<'a> {
    /// The record, if there is one.
    pub record: Option<&'a Record>,
    /// The changes that the region had applied at least when the record was read.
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

/// The place of a record.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub tenant: TenantId,
    pub table: TableId,
    pub key: &'a str,
}

/// Joins two copies of a record. Returns nothing if nothing is left of it, and the conflicts between writes of which
/// neither region had seen the other's. `minima` are the fields with the merge rule `min`.
pub fn join(
    place: Place<'_>,
    one: Copy<'_>,
    other: Copy<'_>,
    minima: &BTreeSet<(TableId, FieldId)>,
) -> (Option<Record>, Vec<Conflict>) {
    let mut joined = Record { fields: BTreeMap::new(), tombstone: one.tombstone().max(other.tombstone()) };
    let ids = |copy: &Copy<'_>| copy.record.into_iter().flat_map(|record| record.fields.keys().copied()).collect();
    let (mut ids, more): (BTreeSet<FieldId>, BTreeSet<FieldId>) = (ids(&one), ids(&other));
    ids.extend(more);
    for id in &ids {
        let rule = if minima.contains(&(place.table, *id)) { Merge::Min } else { Merge::Max };
        join_field(&mut joined, *id, (one, other), rule);
    }
    if let Some(tombstone) = joined.tombstone {
        bury(&mut joined.fields, tombstone);
    }
    let mut conflicts: Vec<Conflict> = ids.iter().flat_map(|id| conflicts(place, *id, one, other)).collect();
    // If a write lost to a value and to a deletion, the conflict with the visible value is kept.
    conflicts.sort_by_key(|conflict| (conflict.id, conflict.winner.value.is_none()));
    conflicts.dedup_by_key(|conflict| conflict.id);
    let is_left = !joined.fields.is_empty() || joined.tombstone.is_some();
    (is_left.then_some(joined), conflicts)
}

fn join_field(joined: &mut Record, id: FieldId, (one, other): (Copy<'_>, Copy<'_>), rule: Merge) {
    let (ours, theirs) = (one.field(id), other.field(id));
    // A value that the other side lacks counts only if it is new there.
    let is_kept = |stamp: &Stamp, by: &Copy<'_>| !by.has_seen(*stamp);
    let state = match (ours, theirs) {
        (Some(FieldState::Counter { .. }), _) | (_, Some(FieldState::Counter { .. })) => {
            Some(join_counters(ours, theirs))
        }
        (Some(FieldState::Extreme { .. }), _) | (_, Some(FieldState::Extreme { .. })) => {
            let (ours, theirs) = (candidates(ours), candidates(theirs));
            let of_ours = ours.iter().filter(|(stamp, _)| theirs.contains_key(*stamp) || is_kept(stamp, &other));
            let of_theirs = theirs.iter().filter(|(stamp, _)| ours.contains_key(*stamp) || is_kept(stamp, &one));
            for (stamp, value) in of_ours.chain(of_theirs) {
                add_candidate(&mut joined.fields, *stamp, id, value, rule);
            }
            return;
        }
        (Some(ours), Some(theirs)) => Some(if ours.stamp() >= theirs.stamp() { ours } else { theirs }.clone()),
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

fn join_counters(ours: Option<&FieldState>, theirs: Option<&FieldState>) -> FieldState {
    let (mut added, mut removed, mut latest) = (Tallies::new(), Tallies::new(), Stamp::default());
    for state in [ours, theirs].into_iter().flatten() {
        if let FieldState::Counter { added: more, removed: less, stamp } = state {
            raise(&mut added, more);
            raise(&mut removed, less);
            latest = latest.max(*stamp);
        }
    }
    FieldState::Counter { added, removed, stamp: latest }
}

/// Returns the conflicts of an `lww` field between two regions of which neither had seen the other's write.
fn conflicts(place: Place<'_>, id: FieldId, one: Copy<'_>, other: Copy<'_>) -> Vec<Conflict> {
    let sides = |copy: Copy<'_>, by: Copy<'_>| -> Vec<Side> {
        let value = copy.field(id).and_then(|state| match state {
            FieldState::Register { value, stamp } => Some(Side { stamp: *stamp, value: Some(value.clone()) }),
            _ => None,
        });
        let deletion = copy.tombstone().map(|stamp| Side { stamp, value: None });
        value.into_iter().chain(deletion).filter(|side| !by.has_seen(side.stamp)).collect()
    };
    let (ours, theirs) = (sides(one, other), sides(other, one));
    let pairs = ours.iter().flat_map(|ours| theirs.iter().map(move |theirs| (ours, theirs)));
    pairs
        .filter(|(ours, theirs)| ours.stamp != theirs.stamp && (ours.value.is_some() || theirs.value.is_some()))
        .map(|(ours, theirs)| Conflict::between(place.tenant, place.table, place.key, id, ours.clone(), theirs.clone()))
        .collect()
}
