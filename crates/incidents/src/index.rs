//! The incident index: incidents folded from the changes received so far.
//!
//! Incidents that are related by a merge, a split or a common alert are folded together, and a new change refolds only
//! those. [`IncidentIndex::extend`] never refuses a change: an impossible one is void, that is, recorded without
//! effect.
//!
//! Invariant: two indexes with the same changes have the same incidents, in whatever order and batches the changes
//! came.

use crate::LOG_MAX;
use crate::change::{Change, ChangeKind, ChangeOrder};
use crate::fold::{FoldState, fold};
use crate::refusal::IncidentRefusal;
use crate::state::{HistoryEntry, Incident};
use detection::id::{AlertId, IdHasher, IncidentId, VersionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct IncidentIndex {
    /// The changes addressed to each incident, from which the incidents are computed.
    logs: BTreeMap<IncidentId, BTreeMap<ChangeOrder, Arc<Change>>>,
    state: FoldState,
    groups: IncidentGroups,
}

/// A union-find of related incidents. Groups only grow: folding too many incidents together is slower, never wrong.
#[derive(Debug, Default)]
struct IncidentGroups {
    /// The incident that identifies the group of each incident.
    root: BTreeMap<IncidentId, IncidentId>,
    members: BTreeMap<IncidentId, BTreeSet<IncidentId>>,
    /// The incident whose change first named an alert.
    by_alert: BTreeMap<AlertId, IncidentId>,
}

impl IncidentIndex {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds changes, and ignores those that are already recorded. Returns the incidents that changed.
    pub fn extend(&mut self, changes: impl IntoIterator<Item = Change>) -> BTreeSet<IncidentId> {
        let mut touched = BTreeSet::new();
        for change in changes {
            let order = change.order();
            let id = change.incident;
            let log = self.logs.entry(id).or_default();
            if log.contains_key(&order) {
                continue;
            }
            self.groups.add(&change);
            log.insert(order, Arc::new(change));
            if log.len() > LOG_MAX {
                // Keep the first in order, so that the result does not depend on the order of arrival.
                log.pop_last();
            }
            touched.insert(id);
        }
        self.refold(&touched)
    }

    /// Adds a change only if it is not void, so that an invalid command is refused before anything is stored.
    pub fn try_apply(&mut self, change: Change) -> Result<(HistoryEntry, BTreeSet<IncidentId>), IncidentRefusal> {
        let order = change.order();
        let id = change.incident;
        let changed = self.extend([change]);
        let entry = self.state.incidents.get(&id).and_then(|incident| {
            let entry = incident.history.iter().rev().find(|entry| entry.id == order.id)?;
            Some(entry.clone())
        });
        let refusal = match entry {
            Some(entry) if entry.void.is_none() => return Ok((entry, changed)),
            Some(entry) => entry.void.unwrap_or(IncidentRefusal::Unknown),
            None => IncidentRefusal::Unknown,
        };
        // The change is void, or is in no history: take it out again, and recompute the incidents without it.
        if let Some(log) = self.logs.get_mut(&id) {
            log.remove(&order);
            if log.is_empty() {
                self.logs.remove(&id);
            }
        }
        self.refold(&BTreeSet::from([id]));
        Err(refusal)
    }

    pub fn get(&self, id: IncidentId) -> Option<&Incident> {
        self.state.incidents.get(&id)
    }
    /// Returns all incidents, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Incident> {
        self.state.incidents.values()
    }
    /// Resolves `id` to the incident that now has its alerts, following merges and void splits.
    pub fn survivor(&self, id: IncidentId) -> Option<&Incident> {
        self.get(self.state.survivor(id)?)
    }
    /// Returns a hash that changes with the incident or the one it was merged into, to detect concurrent edits.
    /// Notifications and continued bursts do not change it.
    pub fn version(&self, id: IncidentId) -> Option<VersionId> {
        let mut hash = IdHasher::new("holdfast incident version 1");
        self.get(id)?.hash_visible_state(&mut hash);
        self.survivor(id)?.hash_visible_state(&mut hash);
        Some(VersionId::from_hasher(hash))
    }
    /// Returns the incident that contains an alert.
    pub fn incident_of_alert(&self, alert: AlertId) -> Option<IncidentId> {
        self.state.incident_by_alert.get(&alert).copied()
    }
    pub fn len(&self) -> usize {
        self.state.incidents.len()
    }
    pub fn is_empty(&self) -> bool {
        self.state.incidents.is_empty()
    }
    /// Returns the number of recorded changes of an incident, including void ones but not those of merged incidents.
    pub fn log_len(&self, id: IncidentId) -> usize {
        self.logs.get(&id).map_or(0, BTreeMap::len)
    }

    /// Evicts groups whose incidents are all closed or merged, the oldest last event first, until at most `retained_max`
    /// incidents of such groups are left. Returns the evicted incidents; the store keeps them.
    pub fn evict_settled(&mut self, retained_max: usize) -> BTreeSet<IncidentId> {
        // The evictable groups, as (time of the last event, root); `count` is the number of their incidents.
        let mut settled: Vec<(u64, IncidentId)> = Vec::new();
        let mut count = 0;
        for (root, members) in &self.groups.members {
            let incidents = || members.iter().filter_map(|id| self.get(*id));
            if incidents().all(Incident::is_settled) {
                settled.push((incidents().map(|incident| incident.last_ms).max().unwrap_or(0), *root));
                count += members.len();
            }
        }
        settled.sort_unstable();
        let mut evicted = BTreeSet::new();
        for (_, root) in settled {
            if count <= retained_max {
                break;
            }
            let Some(members) = self.groups.remove(root) else { continue };
            count -= members.len().min(count);
            for id in &members {
                self.logs.remove(id);
                self.state.incidents.remove(id);
                self.state.void_splits.remove(id);
            }
            evicted.extend(members);
        }
        self.state.incident_by_alert.retain(|_, id| !evicted.contains(id));
        evicted
    }

    /// Recomputes the groups of the touched incidents from their logs. Returns the incidents that changed.
    fn refold(&mut self, touched: &BTreeSet<IncidentId>) -> BTreeSet<IncidentId> {
        let roots: BTreeSet<IncidentId> = touched.iter().map(|id| self.groups.find_root(*id)).collect();
        let mut changed = BTreeSet::new();
        for root in roots {
            let members = self.groups.members.get(&root).cloned().unwrap_or_else(|| BTreeSet::from([root]));
            let logs = members.iter().filter_map(|id| self.logs.get(id)).flatten();
            let mut sorted: Vec<(ChangeOrder, Arc<Change>)> =
                logs.map(|(order, change)| (*order, Arc::clone(change))).collect();
            sorted.sort_unstable_by_key(|(order, _)| *order);
            let folded = fold(&sorted);
            // Removes the group's old results, and notes which incidents differ, before the new ones are added.
            for id in &members {
                let before = self.state.incidents.remove(id);
                self.state.void_splits.remove(id);
                for alert in before.iter().flat_map(|incident| incident.alerts.keys().chain(incident.superseded.keys()))
                {
                    self.state.incident_by_alert.remove(alert);
                }
                if before.as_ref() != folded.incidents.get(id) {
                    changed.insert(*id);
                }
            }
            self.state.incidents.extend(folded.incidents);
            self.state.incident_by_alert.extend(folded.incident_by_alert);
            self.state.void_splits.extend(folded.void_splits);
        }
        changed
    }
}

impl IncidentGroups {
    fn find_root(&self, id: IncidentId) -> IncidentId {
        self.root.get(&id).copied().unwrap_or(id)
    }

    /// Puts the incident of a change into one group with the incidents that the change names, directly or through an
    /// alert.
    fn add(&mut self, change: &Change) {
        let id = change.incident;
        self.root.entry(id).or_insert(id);
        self.members.entry(self.find_root(id)).or_default().insert(id);
        let (alerts, related) = match &change.kind {
            ChangeKind::Opened { alert, .. }
            | ChangeKind::AlertJoined { alert, .. }
            | ChangeKind::AlertExtended { alert, .. } => (vec![*alert], None),
            ChangeKind::AlertSuperseded { old, by } => (vec![*old, *by], None),
            ChangeKind::Merged { from } => (Vec::new(), Some(*from)),
            ChangeKind::Split { into, .. } => (Vec::new(), Some(*into)),
            _ => return,
        };
        for alert in alerts {
            let other = *self.by_alert.entry(alert).or_insert(id);
            self.union(id, other);
        }
        if let Some(other) = related {
            self.union(id, other);
        }
    }

    fn union(&mut self, left: IncidentId, right: IncidentId) {
        let left = self.find_root(left);
        let right = self.find_root(right);
        if left == right {
            return;
        }
        let mut joined = self.members.remove(&right).unwrap_or_default();
        joined.insert(right);
        for id in &joined {
            self.root.insert(*id, left);
        }
        self.members.entry(left).or_default().append(&mut joined);
    }

    fn remove(&mut self, root: IncidentId) -> Option<BTreeSet<IncidentId>> {
        let members = self.members.remove(&root)?;
        for id in &members {
            self.root.remove(id);
        }
        self.by_alert.retain(|_, id| !members.contains(id));
        Some(members)
    }
}
