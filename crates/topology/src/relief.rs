//! Moves data off disks that are nearly full: first slots of recordings, which clients do not notice, then replicas.
//!
//! Invariant: data moves only to nodes on which it fits the [`DiskBudget`].

use crate::disk_budget::DiskBudget;
use crate::placement::{active_nodes, count_in_same_rack};
use crate::plan::{ClusterFacts, format_size};
use blobs::placement::holders;
use model::topology::REPLICATION_FACTOR;
use model::{GroupId, NodeId, RegionId, Topology};

#[derive(Default)]
pub(crate) struct ReliefPlan {
    pub steps: Vec<String>,
    /// The estimated size of the recordings that move.
    pub file_bytes: u64,
}

/// Relieves the full nodes, and returns slots to those that have room again.
pub(crate) fn plan(facts: ClusterFacts<'_>, next: &mut Topology, budget: &mut DiskBudget) -> ReliefPlan {
    let mut relief = ReliefPlan::default();
    let regions = facts.topology.cluster.regions.iter().map(|region| region.id);
    for region in regions.filter(|region| facts.topology.is_serving(*region)) {
        // Ids are random, so all slots are about equally large.
        let slot_bytes = facts.survey.file_bytes(next, region).div_ceil(256 * REPLICATION_FACTOR as u64);
        for node in active_nodes(next, region) {
            let name = next.node_name(node);
            let Some(excess) = budget.excess.get(&node).copied() else {
                let slots = take_slots_back(next, budget, node, slot_bytes);
                relief.file_bytes += slots * slot_bytes;
                relief.steps.extend((slots > 0).then(|| format!("return {slots} slots of recordings to {name}")));
                continue;
            };
            let shed_bytes =
                if slot_bytes > 0 { shed_slots(next, budget, (region, node), slot_bytes, excess) } else { 0 };
            relief.file_bytes += shed_bytes;
            let groups = shed_replicas(facts, next, budget, (region, node), excess.saturating_sub(shed_bytes));
            let files = (shed_bytes > 0).then(|| format!("{} of recordings", format_size(shed_bytes)));
            let items = files.into_iter().chain(groups.iter().map(|group| format!("group {}", group.get())));
            relief.steps.extend(items.map(|item| format!("relieve the disk of {name} of {item}")));
        }
    }
    // A node that gets its last slots back stays listed, so that the rebalance waits for their files.
    let had_shed = |node: &NodeId| facts.topology.extension.shed_slots.get(node).is_some_and(|slots| !slots.is_empty());
    next.extension.shed_slots.retain(|node, slots| !slots.is_empty() || had_shed(node));
    relief
}

/// Gives slots to other nodes with space, until `excess` bytes are freed. Returns the freed bytes.
fn shed_slots(
    next: &mut Topology,
    budget: &mut DiskBudget,
    (region, node): (RegionId, NodeId),
    slot_bytes: u64,
    excess: u64,
) -> u64 {
    let mut freed = 0;
    // Scattered, because nodes estimate their volume from their first slots.
    for slot in (0..=u8::MAX).map(u8::reverse_bits) {
        let before = holders(next, region, slot);
        if freed >= excess
            || !before.contains(&node)
            || !next.extension.shed_slots.entry(node).or_default().insert(slot)
        {
            continue;
        }
        let mut gaining = holders(next, region, slot);
        let has_left = !gaining.contains(&node);
        gaining.retain(|to| !before.contains(to));
        if has_left && gaining.iter().all(|to| budget.fits_files(*to, slot_bytes)) {
            gaining.into_iter().for_each(|to| budget.consume(to, slot_bytes));
            freed += slot_bytes;
        } else {
            next.extension.shed_slots.entry(node).or_default().remove(&slot);
        }
    }
    freed
}

/// Returns the number of slots that a node gets back.
fn take_slots_back(next: &mut Topology, budget: &mut DiskBudget, node: NodeId, slot_bytes: u64) -> u64 {
    let mut count = 0;
    while budget.fits_files(node, slot_bytes)
        && next.extension.shed_slots.get_mut(&node).is_some_and(|slots| slots.pop_last().is_some())
    {
        budget.consume(node, slot_bytes);
        count += 1;
    }
    count
}

/// Moves the largest replicas to other nodes with room, until `excess` bytes are freed. Returns their groups.
fn shed_replicas(
    facts: ClusterFacts<'_>,
    next: &mut Topology,
    budget: &mut DiskBudget,
    (region, node): (RegionId, NodeId),
    mut excess: u64,
) -> Vec<GroupId> {
    // Every node has the home group, so its vote goes last.
    let home = next.cluster.home_group();
    let size_of =
        |group: &GroupId| if *group == home { 0 } else { facts.survey.group_bytes(facts.topology, region, *group) };
    let mut groups = Vec::from_iter(next.group_ids());
    let mut moved = Vec::new();
    groups.retain(|group| next.voters(region, *group).contains(&node));
    groups.sort_by_key(size_of);
    while let Some(group) = groups.pop().filter(|_| excess > 0) {
        let mut voters: Vec<NodeId> =
            next.voters(region, group).iter().copied().filter(|voter| *voter != node).collect();
        let candidates = active_nodes(next, region)
            .into_iter()
            .filter(|to| !voters.contains(to) && budget.fits(*to, size_of(&group)));
        let Some(to) = candidates.min_by_key(|to| count_in_same_rack(next, *to, &voters)) else { continue };
        budget.consume(to, size_of(&group));
        excess = excess.saturating_sub(size_of(&group));
        voters.push(to);
        next.layout.replicas.insert((region, group), voters);
        moved.push(group);
    }
    moved
}
