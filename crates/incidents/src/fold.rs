//! The fold from changes to incidents: replays them in their total order, leaving out those that were undone.
//!
//! A change that a concurrent one made impossible is *void*: it stays in the history with the reason, but has no
//! effect. `apply.rs` has the effect of each kind of change.
//!
//! Invariant: the result depends only on the set of changes, so regions with the same changes have the same incidents.

use crate::change::{Change, ChangeKind, ChangeOrder};
use crate::refusal::IncidentRefusal;
use crate::state::{AlarmCause, HistoryEntry, Incident};
use detection::id::{AlertId, ChangeId, IncidentId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct FoldState {
    pub(super) incidents: BTreeMap<IncidentId, Incident>,
    /// The incident of each alert.
    pub(super) incident_by_alert: BTreeMap<AlertId, IncidentId>,
    /// Maps the incident that a void split would have created to the incident that kept the alerts. Another region may
    /// have changed the split-off incident before it learned that the split is void.
    pub(super) void_splits: BTreeMap<IncidentId, IncidentId>,
}

/// Folds changes, which must be sorted and free of duplicates.
pub(super) fn fold(sorted: &[(ChangeOrder, Arc<Change>)]) -> FoldState {
    let undone = undone_changes(sorted);
    let mut state = FoldState::default();
    let mut undo_targets: BTreeSet<ChangeId> = BTreeSet::new();
    for (order, change) in sorted {
        let outcome = match &change.kind {
            // An undone change is skipped. So a valid undo has nothing left to do, and a repeated one is void.
            _ if undone.contains(&order.id) => Err(IncidentRefusal::Undone),
            ChangeKind::Undone { change: target } if !undone.contains(target) => Err(IncidentRefusal::NotUndoable),
            ChangeKind::Undone { change: target } if !undo_targets.insert(*target) => Err(IncidentRefusal::NoEffect),
            ChangeKind::Undone { .. } => Ok(()),
            _ => state.apply(order, change),
        };
        if let (ChangeKind::Split { into, .. }, Err(_)) = (&change.kind, &outcome) {
            state.record_void_split(change.incident, *into);
        }
        state.append_history(order, change, outcome.err());
    }
    for incident in state.incidents.values_mut() {
        incident.recompute_derived();
    }
    state
}

/// Returns the undone changes. Goes from the last to the first, because an undo may itself be undone.
fn undone_changes(sorted: &[(ChangeOrder, Arc<Change>)]) -> BTreeSet<ChangeId> {
    let mut undone = BTreeSet::new();
    let undos = sorted.iter().filter(|(_, change)| matches!(change.kind, ChangeKind::Undone { .. }));
    if undos.count() == 0 {
        return undone;
    }
    let indexes: BTreeMap<ChangeId, usize> =
        sorted.iter().enumerate().map(|(index, (order, _))| (order.id, index)).collect();
    for (index, (order, change)) in sorted.iter().enumerate().rev() {
        let ChangeKind::Undone { change: target } = &change.kind else { continue };
        let Some((target_index, (_, target_change))) = indexes.get(target).map(|index| (*index, &sorted[*index]))
        else {
            continue;
        };
        let is_undoable = matches!(
            target_change.kind,
            ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. }
        );
        // An undo counts if it follows its target in the same incident, and is not undone itself.
        if target_index < index
            && is_undoable
            && target_change.incident == change.incident
            && !undone.contains(&order.id)
        {
            undone.insert(*target);
        }
    }
    undone
}

impl FoldState {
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
    fn record_void_split(&mut self, original: IncidentId, split_off: IncidentId) {
        if let Some(original) = self.survivor(original)
            && !self.incidents.contains_key(&split_off)
        {
            self.void_splits.entry(split_off).or_insert(original);
        }
    }

    /// Appends a change to the history of its incident. A split is also appended to the history of the incident that it
    /// creates.
    fn append_history(&mut self, order: &ChangeOrder, change: &Arc<Change>, void: Option<IncidentRefusal>) {
        let created = match &change.kind {
            ChangeKind::Split { into, .. } if void.is_none() => Some(*into),
            _ => None,
        };
        for id in [Some(change.incident), created].into_iter().flatten() {
            if let Some(incident) = self.incidents.get_mut(&id) {
                let revision = incident.revision() + 1;
                let reopens = incident.alarm.cause == AlarmCause::Reopened { change: order.id };
                incident.history.push(HistoryEntry {
                    id: order.id,
                    revision,
                    change: Arc::clone(change),
                    void,
                    reopens,
                });
            }
        }
    }
}
