//! The disk space of each node that a plan may still use.

use crate::survey::Survey;
use model::topology::NodeState;
use model::{NodeId, Topology};
use std::collections::BTreeMap;

/// A disk with less free space is relieved, and one with less than `RESERVE_PERCENT` gets nothing more. Both hold only
/// if another node of the region has twice as much.
const FULL_PERCENT: u64 = 15;
const SPARE_PERCENT: u64 = 25;

#[derive(Default)]
pub(crate) struct Room {
    /// The bytes that each node can take, if it has measured its disk.
    left: BTreeMap<NodeId, u64>,
    /// The part of that which recordings may take.
    left_for_files: BTreeMap<NodeId, u64>,
    /// The nodes whose disks are nearly full, with the bytes that they should give up.
    pub excess: BTreeMap<NodeId, u64>,
}

impl Room {
    pub fn of(topology: &Topology, survey: &Survey) -> Self {
        let mut room = Self::default();
        let disk = |node| survey.0.get(&node).and_then(|one| Some((node, one.free_bytes?, one.disk_bytes?)));
        for region in &topology.cluster.regions {
            let active = region
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|id| topology.node_state(*id) == Some(NodeState::Active));
            let disks: Vec<_> = active.filter_map(disk).collect();
            let most_free = disks.iter().map(|(_, free, _)| *free).max().unwrap_or(0);
            for (node, free, size) in disks {
                let spare = (size / 100 * SPARE_PERCENT).min(most_free / 2);
                room.left.insert(node, free.saturating_sub(spare));
                room.left_for_files.insert(node, free.saturating_sub(spare).min(survey.0[&node].file_room));
                if free < spare.min(size / 100 * FULL_PERCENT) {
                    room.excess.insert(node, spare - free);
                }
            }
        }
        room
    }

    pub fn fits(&self, node: NodeId, size_bytes: u64) -> bool {
        self.left.get(&node).is_none_or(|left| *left > size_bytes)
    }

    /// Unlike replicas, recordings go to no node whose free space is unknown.
    pub fn fits_files(&self, node: NodeId, size_bytes: u64) -> bool {
        self.left_for_files.get(&node).is_some_and(|left| *left > size_bytes)
    }

    pub fn take(&mut self, node: NodeId, size_bytes: u64) {
        for all in [&mut self.left, &mut self.left_for_files] {
            all.entry(node).and_modify(|left| *left = left.saturating_sub(size_bytes));
        }
    }
}
