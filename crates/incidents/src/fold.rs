//! The fold from changes to incidents: replays them in their total order, leaving out those that were undone.
//!
//! A change that a concurrent one made impossible is *void*: it stays in the history with the reason, but has no
//! effect. `apply.rs` has the effect of each kind of change.
//!
//! Invariant: the result depends only on the set of changes, so regions with the same changes have the same incidents.

use crate::change::{Change, ChangeKind, Order};
use crate::refusal::Refusal;
use crate::state::{Cause, Entry, Incident};
use detection::id::{AlertId, ChangeId, IncidentId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Folded {
    pub(super) incidents: BTreeMap<IncidentId, Incident>,
    /// The incident of each alert.
    pub(super) home: BTreeMap<AlertId, IncidentId>,
    /// Maps the incident that a void split would have created to the one that kept the alerts. Another region may have
    /// changed the former before it learned that the split is void.
    pub(super) void_splits: BTreeMap<IncidentId, IncidentId>,
}

/// Folds changes, which must be sorted and free of duplicates.
pub(super) fn fold(sorted: &[(Order, Arc<Change>)]) -> Folded {
    let undone = undone(sorted);
    let mut folded = Folded::default();
    let mut undo_targets: BTreeSet<ChangeId> = BTreeSet::new();
    for (order, change) in sorted {
        let outcome = match &change.kind {
            // An undone change is skipped. So a valid undo has nothing left to do, and a repeated one is void.
            _ if undone.contains(&order.id) => Err(Refusal::Undone),
            ChangeKind::Undone { change: target } if !undone.contains(target) => Err(Refusal::NotUndoable),
            ChangeKind::Undone { change: target } if !undo_targets.insert(*target) => Err(Refusal::NoEffect),
            ChangeKind::Undone { .. } => Ok(()),
            _ => folded.apply(order, change),
        };
        if let (ChangeKind::Split { into, .. }, Err(_)) = (&change.kind, &outcome) {
            folded.record_void_split(change.incident, *into);
        }
        folded.append_history(order, change, outcome.err());
    }
    for incident in folded.incidents.values_mut() {
        incident.refresh();
    }
    folded
}

/// Returns the undone changes. Goes from the last to the first, because an undo may itself be undone.
fn undone(sorted: &[(Order, Arc<Change>)]) -> BTreeSet<ChangeId> {
    let mut undone = BTreeSet::new();
    let undos = sorted.iter().filter(|(_, change)| matches!(change.kind, ChangeKind::Undone { .. }));
    if undos.count() == 0 {
        return undone;
    }
    let indexes: BTreeMap<ChangeId, usize> = sorted.iter().enumerate().map(|(at, (order, _))| (order.id, at)).collect();
    for (at, (order, change)) in sorted.iter().enumerate().rev() {
        let ChangeKind::Undone { change: target } = &change.kind else { continue };
        let Some((target_at, (_, before))) = indexes.get(target).map(|at| (*at, &sorted[*at])) else { continue };
        let is_undoable =
            matches!(before.kind, ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. });
        // An undo counts if it follows its target in the same incident, and is not undone itself.
        if target_at < at && is_undoable && before.incident == change.incident && !undone.contains(&order.id) {
            undone.insert(*target);
        }
    }
    undone
}

impl Folded {
    /// Resolves `id` to the incident that now has its alerts, following merges and void splits.
    pub(super) fn survivor(&self, mut id: IncidentId) -> Option<IncidentId> {
        // The links have no cycle: when one is made, its target is an existing incident that is not merged.
        loop {
            id = match self.incidents.get(&id) {
                Some(incident) => match incident.merged_into {
                    Some(into) => into,
                    None => return Some(id),
                },
                None => *self.void_splits.get(&id)?,
            };
        }
    }

    /// Records that a split was void, so that the alerts, comments and deadlines of the split-off incident go to the
    /// original.
    fn record_void_split(&mut self, whole: IncidentId, part: IncidentId) {
        if let Some(whole) = self.survivor(whole)
            && !self.incidents.contains_key(&part)
        {
            self.void_splits.entry(part).or_insert(whole);
        }
    }

    /// Appends a change to the history of its incident, and to that of an incident created by a split.
    fn append_history(&mut self, order: &Order, change: &Arc<Change>, void: Option<Refusal>) {
        let created = match &change.kind {
            ChangeKind::Split { into, .. } if void.is_none() => Some(*into),
            _ => None,
        };
        for id in [Some(change.incident), created].into_iter().flatten() {
            if let Some(incident) = self.incidents.get_mut(&id) {
                let revision = incident.revision() + 1;
                let reopens = incident.alarm.cause == Cause::Reopened { change: order.id };
                incident.history.push(Entry { id: order.id, revision, change: Arc::clone(change), void, reopens });
            }
        }
    }
}
