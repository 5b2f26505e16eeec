//! Rotations of the store keys of all nodes, and each node's report of completion. Only names of keys are stored here.

pub use super::state::{KeyReplacement, StoreKeyRotation};

use super::state::{ControlOutcome, ControlState};
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::register::safeguard;
use model::{NodeId, TenantId, Topology};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time between two nodes' reports beyond which the later node is assumed to have been down.
const OUTAGE_MS: u64 = 10 * model::duration::MINUTE_MS;

/// A change of rotations. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RotationChange {
    Start {
        /// See [`StoreKeyRotation::destroys`].
        destroys: bool,
    },
    /// A node has replaced its key, which completes its part of all rotations up to this number.
    Replaced(u64, NodeId, KeyReplacement),
}

/// Makes a change at a time, in Unix milliseconds.
pub(super) fn apply_change(
    control: &mut ControlState,
    view: &mut StateView,
    change: RotationChange,
    now_ms: u64,
) -> ControlOutcome {
    match change {
        RotationChange::Start { destroys } => {
            let id = control.rotations.last_key_value().map_or(1, |(id, _)| id + 1);
            let erasures = if destroys { control.erasures_awaiting_key_destruction() } else { BTreeSet::new() };
            put(control, view, id, StoreKeyRotation { at_ms: now_ms, destroys, erasures, nodes: BTreeMap::new() });
            ControlOutcome::Rotation(id)
        }
        RotationChange::Replaced(last_id, node, report) => {
            for (id, rotation) in control.rotations_due(node).into_iter().filter(|(id, _)| *id <= last_id) {
                let mut rotation = StoreKeyRotation::clone(&rotation);
                rotation.nodes.insert(node, report.clone());
                put(control, view, id, rotation);
            }
            ControlOutcome::Done
        }
    }
}

/// Exempts the new nodes of the next topology from the rotations that are complete. They take part in the others,
/// because they may copy files from a node that has yet to rewrite them.
pub(super) fn exempt_new_nodes(control: &mut ControlState, view: &mut StateView, next: &Topology) {
    let current = Arc::clone(&control.topology);
    let new_nodes: Vec<NodeId> =
        next.members.keys().copied().filter(|node| !current.members.contains_key(node)).collect();
    if new_nodes.is_empty() {
        return;
    }
    for (id, rotation) in control.rotations.clone() {
        if current.members.keys().all(|node| rotation.nodes.contains_key(node)) {
            let mut rotation = StoreKeyRotation::clone(&rotation);
            rotation.nodes.extend(new_nodes.iter().map(|node| (*node, KeyReplacement::default())));
            put(control, view, id, rotation);
        }
    }
}

fn put(control: &mut ControlState, view: &mut StateView, id: u64, rotation: StoreKeyRotation) {
    view.put(keys::DATA, [b"z".as_slice(), &id.to_be_bytes()].concat(), encode(&(id, &rotation)));
    control.rotations.insert(id, Arc::new(rotation));
}

impl StoreKeyRotation {
    /// Returns whether a node has joined after the end of the rotation. Its report is empty.
    pub fn is_exempt(&self, node: NodeId) -> bool {
        self.nodes.get(&node) == Some(&KeyReplacement::default())
    }

    /// Returns whether erased data may have survived the rotation, because nodes may have copied old files from a node
    /// that rotated late.
    fn must_be_repeated(&self) -> bool {
        let times =
            || self.nodes.values().filter(|report| **report != KeyReplacement::default()).map(|report| report.at_ms);
        !self.erasures.is_empty()
            && times().max().zip(times().min()).is_some_and(|(last, first)| last > first + OUTAGE_MS)
    }

    /// Returns the time at which a node has destroyed its old keys; 0 if it is exempt. `None` while it has not, and if
    /// its data is not encrypted.
    pub fn destroyed_ms(&self, node: NodeId) -> Option<u64> {
        let report = self.nodes.get(&node)?;
        (self.is_exempt(node) || !report.destroyed.is_empty()).then_some(report.at_ms)
    }
}

impl ControlState {
    /// Returns the time at which the store keys have to be replaced, if the safeguard `baseline` is on.
    pub fn rotation_due_ms(&self) -> Option<u64> {
        let since_ms = self.safeguard(TenantId::PLATFORM, safeguard::BASELINE)?.created_ms;
        Some(self.rotations.values().last().map_or(since_ms, |last| last.at_ms) + 90 * model::duration::DAY_MS)
    }

    /// Returns the rotations in which a node has not done its part, newest first.
    pub fn rotations_due(&self, node: NodeId) -> Vec<(u64, Arc<StoreKeyRotation>)> {
        let due = self.rotations.iter().rev().take_while(|(_, rotation)| !rotation.nodes.contains_key(&node));
        due.map(|(id, rotation)| (*id, Arc::clone(rotation))).collect()
    }

    /// Returns the rotation that destroys the keys of an erasure: its first one, or the repetition of that.
    pub fn destroying_rotation(&self, erasure: u64) -> Option<&StoreKeyRotation> {
        let (id, first) = self.rotations.iter().find(|(_, rotation)| rotation.erasures.contains(&erasure))?;
        if first.must_be_repeated() { self.repeating_rotation(*id, first) } else { Some(first) }
    }

    /// Returns the first destroying rotation that began after all nodes had done their part of another.
    fn repeating_rotation(&self, id: u64, first: &StoreKeyRotation) -> Option<&StoreKeyRotation> {
        let is_complete = self.topology.members.keys().all(|node| first.nodes.contains_key(node));
        let later = self.rotations.range(id + 1..).map(|(_, rotation)| &**rotation);
        // A node that was down reports once for all rotations that it has missed.
        let is_after = |rotation: &&StoreKeyRotation| {
            let is_new_report = |(node, report): (&NodeId, &KeyReplacement)| {
                *report == KeyReplacement::default() || first.nodes.get(node) != Some(report)
            };
            rotation.nodes.iter().all(is_new_report)
        };
        later.filter(|rotation| is_complete && rotation.destroys).find(is_after)
    }

    /// Returns whether all nodes have done a destroying rotation that has yet to be repeated.
    pub fn is_repetition_due(&self) -> bool {
        self.rotations.iter().any(|(id, first)| {
            first.must_be_repeated()
                && self.topology.members.keys().all(|node| first.nodes.contains_key(node))
                && self.repeating_rotation(*id, first).is_none()
        })
    }

    /// Returns the erasures that have ended, and whose keys no rotation destroys yet.
    pub fn erasures_awaiting_key_destruction(&self) -> BTreeSet<u64> {
        let covered: BTreeSet<&u64> = self.rotations.values().flat_map(|rotation| &rotation.erasures).collect();
        let ended = self.erasures.iter().filter(|(id, erasure)| erasure.ended_ms.is_some() && !covered.contains(id));
        ended.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_destruction_is_repeated_after_long_node_outage() {
        let rotation = |erasures: &[u64], times_ms: [u64; 2]| {
            let report = |at_ms| KeyReplacement { at_ms, key: None, destroyed: vec!["key".into()] };
            let nodes = (1..).map(NodeId::new).zip(times_ms.map(report)).collect();
            Arc::new(StoreKeyRotation {
                at_ms: times_ms[0],
                destroys: true,
                erasures: erasures.iter().copied().collect(),
                nodes,
            })
        };
        let mut control = ControlState::default();
        let late_ms = 2 * OUTAGE_MS;
        let state = |control: &ControlState| {
            (control.destroying_rotation(7).map(|destroying| destroying.at_ms), control.is_repetition_due())
        };
        control.rotations.insert(1, rotation(&[7], [1, 2]));
        assert_eq!(state(&control), (Some(1), false));
        control.rotations.extend([(1, rotation(&[7], [1, late_ms])), (2, rotation(&[], [5, late_ms]))]);
        assert_eq!(state(&control), (None, true));
        control.rotations.insert(3, rotation(&[], [late_ms + 1, 9 * late_ms]));
        assert_eq!(state(&control), (Some(late_ms + 1), false));
    }
}
