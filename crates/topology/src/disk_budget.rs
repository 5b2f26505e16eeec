//! The disk space of each node that a plan may still use.

use crate::survey::Survey;
use model::topology::NodeState;
use model::{NodeId, Topology};
use std::collections::BTreeMap;

/// Data is moved off a disk with less than this share of free space, and no data is moved onto a disk with less than
/// `RESERVE_PERCENT`. Both rules apply only if another node of the region has twice as much free space.
const NEARLY_FULL_FREE_PERCENT: u64 = 15;
const RESERVE_PERCENT: u64 = 25;

#[derive(Default)]
pub(crate) struct DiskBudget {
    /// The bytes that each node can take, if it has measured its disk.
    available: BTreeMap<NodeId, u64>,
    /// The part of that which recordings may take.
    available_for_files: BTreeMap<NodeId, u64>,
    /// The nodes whose disks are nearly full, with the bytes that they should give up.
    pub excess: BTreeMap<NodeId, u64>,
}

impl DiskBudget {
    pub fn from_survey(topology: &Topology, survey: &Survey) -> Self {
        let mut budget = Self::default();
        let disk = |node| survey.0.get(&node).and_then(|report| Some((node, report.free_bytes?, report.disk_bytes?)));
        for region in &topology.cluster.regions {
            let active = region
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|id| topology.node_state(*id) == Some(NodeState::Active));
            let disks: Vec<_> = active.filter_map(disk).collect();
            let most_free = disks.iter().map(|(_, free, _)| *free).max().unwrap_or(0);
            for (node, free, size) in disks {
                let reserve = (size / 100 * RESERVE_PERCENT).min(most_free / 2);
                budget.available.insert(node, free.saturating_sub(reserve));
                budget.available_for_files.insert(node, free.saturating_sub(reserve).min(survey.0[&node].file_room));
                if free < reserve.min(size / 100 * NEARLY_FULL_FREE_PERCENT) {
                    budget.excess.insert(node, reserve - free);
                }
            }
        }
        budget
    }

    pub fn fits(&self, node: NodeId, size_bytes: u64) -> bool {
        self.available.get(&node).is_none_or(|available_bytes| *available_bytes > size_bytes)
    }

    /// Unlike replicas, recordings go to no node whose free space is unknown.
    pub fn fits_files(&self, node: NodeId, size_bytes: u64) -> bool {
        self.available_for_files.get(&node).is_some_and(|available_bytes| *available_bytes > size_bytes)
    }

    pub fn consume(&mut self, node: NodeId, size_bytes: u64) {
        for available in [&mut self.available, &mut self.available_for_files] {
            available
                .entry(node)
                .and_modify(|available_bytes| *available_bytes = available_bytes.saturating_sub(size_bytes));
        }
    }
}
