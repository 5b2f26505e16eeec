//! The fold from changes to incidents: total order, undo, and the effect of each kind of change.
//!
//! Depends on the set of changes alone. Changes that concurrent ones made impossible are void, never an error.

use crate::change::{Change, ChangeKind, Order};
use crate::refusal::Refusal;
use crate::state::{Cause, Entry, Incident};
use detection::id::{AlertId, ChangeId, IncidentId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a fold.
#[derive(Debug, Default)]
pub(super) struct Folded {
    pub(super) incidents: BTreeMap<IncidentId, Incident>,
    /// The incident of each alert.
    pub(super) home: BTreeMap<AlertId, IncidentId>,
    /// Incidents that a void split would have created, each with the incident that still contains them. Another region
    /// may have changed them before it received the reason for the void.
    pub(super) unmade: BTreeMap<IncidentId, IncidentId>,
}

/// Folds changes, which must be sorted and free of duplicates.
pub(super) fn fold(sorted: &[(Order, Arc<Change>)]) -> Folded {
    let undone = undone(sorted);
    let mut folded = Folded::default();
    let mut undoings: BTreeSet<ChangeId> = BTreeSet::new();
    for (order, change) in sorted {
        let outcome = match &change.kind {
            _ if undone.contains(&order.id) => Err(Refusal::Undone),
            ChangeKind::Undone { change: target } if !undone.contains(target) => Err(Refusal::NotUndoable),
            ChangeKind::Undone { change: target } if !undoings.insert(*target) => Err(Refusal::NoEffect),
            ChangeKind::Undone { .. } => Ok(()),
            _ => folded.apply(order, change),
        };
        if let (ChangeKind::Split { into, .. }, Err(_)) = (&change.kind, &outcome) {
            folded.leave_whole(change.incident, *into);
        }
        folded.note(order, change, outcome.err());
    }
    for incident in folded.incidents.values_mut() {
        incident.refresh();
    }
    folded
}

/// Returns the undone changes. Goes from the last to the first, because an undo may itself be undone.
fn undone(sorted: &[(Order, Arc<Change>)]) -> BTreeSet<ChangeId> {
    let mut undone = BTreeSet::new();
    let wants = sorted.iter().filter(|(_, change)| matches!(change.kind, ChangeKind::Undone { .. }));
    if wants.count() == 0 {
        return undone;
    }
    let places: BTreeMap<ChangeId, usize> = sorted.iter().enumerate().map(|(at, (order, _))| (order.id, at)).collect();
    for (at, (order, change)) in sorted.iter().enumerate().rev() {
        let ChangeKind::Undone { change: target } = &change.kind else { continue };
        let Some((place, (_, before))) = places.get(target).map(|place| (*place, &sorted[*place])) else { continue };
        let fits =
            matches!(before.kind, ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. });
        if place < at && fits && before.incident == change.incident && !undone.contains(&order.id) {
            undone.insert(*target);
        }
    }
    undone
}

impl Folded {
    /// Returns the incident that now stands for `id`: itself, the one it was merged into, or the one it was never split
    /// from.
    pub(super) fn survivor(&self, mut id: IncidentId) -> Option<IncidentId> {
        // This loop ends: only an unmerged incident absorbs others, and only an existing incident stands for one that
        // was not created.
        loop {
            id = match self.incidents.get(&id) {
                Some(incident) => match incident.merged_into {
                    Some(into) => into,
                    None => return Some(id),
                },
                None => *self.unmade.get(&id)?,
            };
        }
    }

    /// Records that a split was void, so that changes to the part apply to the whole.
    fn leave_whole(&mut self, whole: IncidentId, part: IncidentId) {
        if let Some(whole) = self.survivor(whole)
            && !self.incidents.contains_key(&part)
        {
            self.unmade.entry(part).or_insert(whole);
        }
    }

    /// Appends a change to the history of its incident, and to that of an incident created by a split.
    fn note(&mut self, order: &Order, change: &Arc<Change>, void: Option<Refusal>) {
        let made = match &change.kind {
            ChangeKind::Split { into, .. } if void.is_none() => Some(*into),
            _ => None,
        };
        for id in [Some(change.incident), made].into_iter().flatten() {
            if let Some(incident) = self.incidents.get_mut(&id) {
                let revision = incident.revision() + 1;
                let reopens = incident.alarm.cause == Cause::Reopened { change: order.id };
                incident.history.push(Entry { id: order.id, revision, change: Arc::clone(change), void, reopens });
            }
        }
    }
}
