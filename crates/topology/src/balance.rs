//! Plans a rebalance: evens out the bytes of the nodes by moving replicas and partitions, and then spreads the leaders.
//!
//! It is a local search on the sum of the squared loads: each round makes the move that lowers it most. It stops once
//! no node is much above the mean, so a second plan has nothing to do.
//!
//! Invariant: the platform's partition never leaves the home group, and a replica that moves for load never ends up
//! with more voters in its rack than before.

use crate::disk_budget::DiskBudget;
use crate::placement::{GROUP_BYTES_MIN, active_nodes, count_in_same_rack, refill_voters};
use crate::plan::{ChangePlan, ClusterFacts, PlanError, mark_unsettled};
use crate::relief;
use model::topology::REPLICATION_FACTOR;
use model::{GroupId, NodeId, PartitionId, RegionId, TenantId, Topology};
use std::collections::BTreeMap;

/// The least weight of a partition with tenants, in bytes. Small tenants are thus spread by their number.
const PARTITION_BYTES_MIN: u64 = 16 * 1024;

/// Partitions move only while a node is this far above its region's mean.
const TOLERANCE_PERCENT: i128 = 110;

/// The sizes of the partitions of each region that has more nodes than copies.
type PartitionSizes = BTreeMap<RegionId, BTreeMap<PartitionId, u64>>;

type NodeLoads = BTreeMap<NodeId, i128>;

pub(crate) fn plan_rebalance(facts: ClusterFacts<'_>) -> ChangePlan {
    let mut next = facts.topology.next();
    let mut sizes = PartitionSizes::new();
    let regions: Vec<RegionId> =
        next.cluster.regions.iter().map(|region| region.id).filter(|id| next.is_serving(*id)).collect();
    for region in &regions {
        refill_voters(&mut next, facts.survey, *region, None);
        if active_nodes(&next, *region).len() > REPLICATION_FACTOR {
            let mut region_sizes = facts.survey.partition_bytes(&next, *region);
            region_sizes.values_mut().for_each(|size_bytes| *size_bytes += PARTITION_BYTES_MIN);
            sizes.insert(*region, region_sizes);
        }
    }
    let mut budget = DiskBudget::from_survey(facts.topology, facts.survey);
    spread_over_racks(&mut next, &regions, facts, &budget);
    let relief = relief::plan(facts, &mut next, &mut budget);
    for (region, region_sizes) in &sizes {
        while move_replica(facts, &mut next, &mut budget, *region, region_sizes) {}
    }
    empty_home_group(&mut next, &budget, &sizes);
    while move_partition(&mut next, &mut budget, &sizes) {}
    let platform_group = |topology: &Topology| topology.partition_group(topology.cluster.partition(TenantId::PLATFORM));
    assert_eq!(platform_group(&next), platform_group(facts.topology), "a rebalance moves the platform's partition");
    let leaders: usize = regions.iter().map(|region| spread_leaders(&mut next, *region)).sum();
    mark_unsettled(facts.topology, &mut next);
    let groups = usize::from(next.group_count());
    let is_large = |region: &&RegionId| active_nodes(&next, **region).len() > REPLICATION_FACTOR * (groups - 1).max(1);
    let large_regions: Vec<String> = regions.iter().filter(is_large).map(|region| next.region_name(*region)).collect();
    let mut plan = ChangePlan::new("rebalance".into(), next);
    plan.steps = relief.steps;
    plan.copy_bytes = relief.file_bytes;
    plan.steps.extend((leaders > 0).then(|| format!("move {leaders} leaders")));
    let unused_nodes_warning = |name: &String| {
        format!("region {name} has more nodes than its {groups} groups can use for records: see `cluster add-groups`")
    };
    plan.warnings.extend(large_regions.iter().map(unused_nodes_warning));
    plan
}

/// Plans to move only leaders, if that leaves the busiest node of a region fewer groups to lead.
pub(crate) fn plan_leader_spread(facts: ClusterFacts<'_>) -> Option<ChangePlan> {
    let mut next = facts.topology.next();
    let mut is_improvement = false;
    let busiest_count = |leaders: Vec<NodeId>| {
        leaders.iter().map(|leader| leaders.iter().filter(|other| *other == leader).count()).max()
    };
    for region in facts.topology.cluster.regions.iter().map(|region| region.id) {
        spread_leaders(&mut next, region);
        let current = next.group_ids().filter_map(|group| Some(facts.survey.leader(&next, region, group)?.0));
        let planned = next.group_ids().filter_map(|group| next.voters(region, group).first().copied());
        is_improvement |= busiest_count(planned.collect()) < busiest_count(current.collect());
    }
    is_improvement.then(|| ChangePlan::new("spread the leaders".into(), next))
}

pub(crate) fn plan_partition_move(
    facts: ClusterFacts<'_>,
    partition: PartitionId,
    to: GroupId,
) -> Result<ChangePlan, PlanError> {
    let cluster = &facts.topology.cluster;
    if partition == cluster.partition(TenantId::PLATFORM) {
        return Err("this partition has the platform's own records, and stays in the home group".into());
    }
    if to.get() >= facts.topology.group_count() {
        return Err(format!(
            "there is no group {}: the groups are 0 to {}",
            to.get(),
            facts.topology.group_count() - 1
        ));
    }
    let mut next = facts.topology.next();
    assign_partition(&mut next, partition, to);
    mark_unsettled(facts.topology, &mut next);
    Ok(ChangePlan::new(format!("move partition {} to group {}", partition.get(), to.get()), next))
}

fn assign_partition(next: &mut Topology, partition: PartitionId, to: GroupId) {
    if partition.group(next.cluster.groups) == to {
        next.layout.moved_partitions.remove(&partition);
    } else {
        next.layout.moved_partitions.insert(partition, to);
    }
}

/// Returns the groups other than the home group. Only their voters store them.
fn non_home_groups(topology: &Topology) -> Vec<GroupId> {
    topology.group_ids().filter(|group| *group != topology.cluster.home_group()).collect()
}

/// Leaves each group [`REPLICATION_FACTOR`] voters in each region, in as many racks as possible.
fn spread_over_racks(next: &mut Topology, regions: &[RegionId], facts: ClusterFacts<'_>, budget: &DiskBudget) {
    let spread = |topology: &Topology, region, size_bytes, mut voters: Vec<NodeId>| {
        while let Some(index) =
            (0..voters.len()).max_by_key(|index| count_in_same_rack(topology, voters[*index], &voters))
        {
            let worst = voters.remove(index);
            if voters.len() >= REPLICATION_FACTOR {
                continue;
            }
            let candidates = active_nodes(topology, region)
                .into_iter()
                .filter(|node| !voters.contains(node) && budget.fits(*node, size_bytes));
            let rack_neighbours = |node: &NodeId| count_in_same_rack(topology, *node, &voters);
            let better =
                candidates.min_by_key(rack_neighbours).filter(|node| rack_neighbours(node) < rack_neighbours(&worst));
            voters.insert(index, better.unwrap_or(worst));
            if better.is_none() {
                break;
            }
        }
        voters
    };
    let mut control = Vec::new();
    for region in regions {
        for group in next.group_ids() {
            let voters = spread(
                next,
                *region,
                facts.survey.group_bytes(next, *region, group),
                next.voters(*region, group).to_vec(),
            );
            next.layout.replicas.insert((*region, group), voters);
        }
        let region_voters = next.layout.control.iter().copied().filter(|node| next.node_region(*node) == Some(*region));
        control.extend(spread(next, *region, 0, region_voters.collect()));
    }
    next.layout.control = control;
}

fn group_weights(topology: &Topology, sizes: &BTreeMap<PartitionId, u64>) -> BTreeMap<GroupId, i128> {
    let mut weights: BTreeMap<GroupId, i128> =
        non_home_groups(topology).into_iter().map(|id| (id, GROUP_BYTES_MIN.into())).collect();
    for (partition, size_bytes) in sizes {
        weights.entry(topology.partition_group(*partition)).and_modify(|weight| *weight += i128::from(*size_bytes));
    }
    weights
}

fn node_loads(topology: &Topology, region: RegionId, sizes: &BTreeMap<PartitionId, u64>) -> NodeLoads {
    let mut loads: NodeLoads = active_nodes(topology, region).into_iter().map(|node| (node, 0)).collect();
    for (group, weight) in group_weights(topology, sizes) {
        topology.voters(region, group).iter().for_each(|node| *loads.entry(*node).or_default() += weight);
    }
    loads
}

/// Makes the best move of a replica. Returns `false` if none is worth its copying.
fn move_replica(
    facts: ClusterFacts<'_>,
    next: &mut Topology,
    budget: &mut DiskBudget,
    region: RegionId,
    sizes: &BTreeMap<PartitionId, u64>,
) -> bool {
    let loads = node_loads(next, region, sizes);
    let active = active_nodes(next, region);
    let size_of = |group| facts.survey.group_bytes(facts.topology, region, group);
    let mut best: Option<(i128, GroupId, usize, NodeId)> = None;
    for (group, weight) in group_weights(next, sizes) {
        let voters = next.voters(region, group);
        let size_bytes = size_of(group);
        for (index, from) in voters.iter().enumerate() {
            let others: Vec<NodeId> = voters.iter().copied().filter(|node| node != from).collect();
            for to in active.iter().filter(|to| !voters.contains(to) && budget.fits(**to, size_bytes)) {
                let gap = loads[from] - loads[to] - weight;
                let keeps_racks = count_in_same_rack(next, *to, &others) <= count_in_same_rack(next, *from, &others);
                // The move lowers the sum of the squared loads by `2 * gap * weight`. A small gap is not worth the
                // copy.
                if keeps_racks && gap > weight / 4 && best.is_none_or(|(gain, ..)| gap * weight > gain) {
                    best = Some((gap * weight, group, index, *to));
                }
            }
        }
    }
    let Some((_, group, index, to)) = best else { return false };
    next.layout.replicas.entry((region, group)).and_modify(|voters| voters[index] = to);
    budget.consume(to, size_of(group));
    true
}

/// Returns by how much the sum of the squared loads rises if a partition moves.
fn move_cost(
    topology: &Topology,
    region_loads: &[(RegionId, NodeLoads)],
    sizes: &PartitionSizes,
    partition: PartitionId,
    to: GroupId,
) -> i128 {
    let from = topology.partition_group(partition);
    let mut cost = 0;
    for (region, loads) in region_loads {
        let weight = i128::from(sizes[region].get(&partition).copied().unwrap_or(0));
        let old = if from == topology.cluster.home_group() { &[][..] } else { topology.voters(*region, from) };
        let new = topology.voters(*region, to);
        cost +=
            new.iter().filter(|node| !old.contains(node)).map(|node| weight * (weight + 2 * loads[node])).sum::<i128>();
        cost +=
            old.iter().filter(|node| !new.contains(node)).map(|node| weight * (weight - 2 * loads[node])).sum::<i128>();
    }
    cost
}

/// Returns the nodes that store a partition in a group, each with its size there.
fn receiving_nodes(
    topology: &Topology,
    sizes: &PartitionSizes,
    partition: PartitionId,
    to: GroupId,
) -> Vec<(NodeId, u64)> {
    let regions = sizes.iter().filter_map(|(region, region_sizes)| Some((*region, *region_sizes.get(&partition)?)));
    regions.flat_map(|(region, size)| topology.voters(region, to).iter().map(move |node| (*node, size))).collect()
}

fn all_fit(budget: &DiskBudget, receivers: &[(NodeId, u64)]) -> bool {
    receivers.iter().all(|(node, size_bytes)| budget.fits(*node, *size_bytes))
}

fn loads_by_region(topology: &Topology, sizes: &PartitionSizes) -> Vec<(RegionId, NodeLoads)> {
    sizes.iter().map(|(region, region_sizes)| (*region, node_loads(topology, *region, region_sizes))).collect()
}

/// Returns the partitions with tenants that may move, the largest first.
fn movable_partitions(topology: &Topology, sizes: &PartitionSizes) -> Vec<PartitionId> {
    let mut totals = BTreeMap::<PartitionId, u64>::new();
    sizes.values().flatten().for_each(|(partition, size_bytes)| *totals.entry(*partition).or_default() += size_bytes);
    totals.remove(&topology.cluster.partition(TenantId::PLATFORM));
    let mut partitions: Vec<PartitionId> = totals.keys().copied().collect();
    partitions.sort_by_key(|partition| std::cmp::Reverse(totals[partition]));
    partitions
}

/// Moves the tenants out of the home group, which every node stores, if there are at least two other groups. With only
/// one other group, that group's nodes would stay as full as before, and all tenants would share one leader.
fn empty_home_group(next: &mut Topology, budget: &DiskBudget, sizes: &PartitionSizes) {
    if non_home_groups(next).len() < 2 {
        return;
    }
    for partition in movable_partitions(next, sizes) {
        if next.partition_group(partition) == next.cluster.home_group() {
            let region_loads = loads_by_region(next, sizes);
            let best = non_home_groups(next).into_iter().min_by_key(|to| {
                (
                    !all_fit(budget, &receiving_nodes(next, sizes, partition, *to)),
                    move_cost(next, &region_loads, sizes, partition, *to),
                )
            });
            best.into_iter().for_each(|to| assign_partition(next, partition, to));
        }
    }
}

/// Makes the best move of a partition. Returns `false` if the loads are even enough, or no move helps.
fn move_partition(next: &mut Topology, budget: &mut DiskBudget, sizes: &PartitionSizes) -> bool {
    let region_loads = loads_by_region(next, sizes);
    let is_even = |loads: &NodeLoads| {
        let total = loads.values().sum::<i128>();
        let count = loads.len() as i128;
        loads.values().all(|load| load * count * 100 <= total * TOLERANCE_PERCENT)
    };
    if region_loads.iter().all(|(_, loads)| is_even(loads)) {
        return false;
    }
    let groups = non_home_groups(next);
    let moves =
        movable_partitions(next, sizes).into_iter().flat_map(|partition| groups.iter().map(move |to| (partition, *to)));
    let mut gains: Vec<_> = moves
        .map(|(partition, to)| (move_cost(next, &region_loads, sizes, partition, to), partition, to))
        .filter(|(cost, ..)| *cost < 0)
        .collect();
    gains.sort_unstable();
    let best =
        gains.into_iter().find(|(_, partition, to)| all_fit(budget, &receiving_nodes(next, sizes, *partition, *to)));
    let Some((_, partition, to)) = best else { return false };
    receiving_nodes(next, sizes, partition, to)
        .into_iter()
        .for_each(|(node, size_bytes)| budget.consume(node, size_bytes));
    assign_partition(next, partition, to);
    true
}

/// Puts the voter that leads the fewest groups first in each group, which makes it the preferred leader. Returns the
/// number of groups with a new first voter.
fn spread_leaders(next: &mut Topology, region: RegionId) -> usize {
    let active = active_nodes(next, region);
    let mut lead_counts = BTreeMap::<NodeId, usize>::new();
    let mut moved = 0;
    for (_, voters) in next.layout.replicas.iter_mut().filter(|((group_region, _), _)| *group_region == region) {
        let best = (0..voters.len())
            .min_by_key(|index| (!active.contains(&voters[*index]), lead_counts.get(&voters[*index]).copied()));
        let Some(index) = best else { continue };
        voters.swap(0, index);
        *lead_counts.entry(voters[0]).or_default() += 1;
        moved += usize::from(index > 0);
    }
    moved
}
