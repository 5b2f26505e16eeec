//! Plans a rebalance: evens out the bytes of the nodes by moving replicas and partitions, and then spreads the leaders.
//!
//! It is a local search on the sum of the squared loads: each round makes the move that lowers it most. It stops once
//! no node is much above the mean, so a second plan has nothing to do.
//!
//! Invariant: the platform's partition never leaves the home group, and a replica that moves for load never ends up
//! with more voters in its rack than before.

use crate::place::{GROUP_BYTES_MIN, active_nodes, rack_mates, refill};
use crate::plan::{Facts, Plan, Refusal, unsettle};
use crate::relief;
use crate::room::Room;
use model::topology::REPLICATION_FACTOR;
use model::{GroupId, NodeId, PartitionId, RegionId, TenantId, Topology};
use std::collections::BTreeMap;

/// The least weight of a partition with tenants, in bytes. Small tenants are thus spread by their number.
const PARTITION_BYTES_MIN: u64 = 16 * 1024;

/// Partitions move only while a node is this far above its region's mean.
const TOLERANCE_PERCENT: i128 = 110;

/// The sizes of the partitions of each region that has more nodes than copies.
type Sizes = BTreeMap<RegionId, BTreeMap<PartitionId, u64>>;

type Loads = BTreeMap<NodeId, i128>;

pub(crate) fn plan(facts: Facts<'_>) -> Plan {
    let mut next = facts.topology.next();
    let mut sizes = Sizes::new();
    let regions: Vec<RegionId> =
        next.cluster.regions.iter().map(|region| region.id).filter(|id| next.is_serving(*id)).collect();
    for region in &regions {
        refill(&mut next, facts.survey, *region, None);
        if active_nodes(&next, *region).len() > REPLICATION_FACTOR {
            let mut of_region = facts.survey.partition_bytes(&next, *region);
            of_region.values_mut().for_each(|size_bytes| *size_bytes += PARTITION_BYTES_MIN);
            sizes.insert(*region, of_region);
        }
    }
    let mut room = Room::of(facts.topology, facts.survey);
    spread_over_racks(&mut next, &regions, facts, &room);
    let relief = relief::plan(facts, &mut next, &mut room);
    for (region, of_region) in &sizes {
        while move_replica(facts, &mut next, &mut room, *region, of_region) {}
    }
    empty_home(&mut next, &room, &sizes);
    while move_partition(&mut next, &mut room, &sizes) {}
    let leaders: usize = regions.iter().map(|region| spread_leaders(&mut next, *region)).sum();
    unsettle(facts.topology, &mut next);
    let groups = usize::from(next.group_count());
    let is_large = |region: &&RegionId| active_nodes(&next, **region).len() > REPLICATION_FACTOR * (groups - 1).max(1);
    let large: Vec<String> = regions.iter().filter(is_large).map(|region| next.region_name(*region)).collect();
    let mut plan = Plan::new("rebalance".into(), next);
    plan.steps = relief.steps;
    plan.bytes = relief.file_bytes;
    plan.steps.extend((leaders > 0).then(|| format!("move {leaders} leaders")));
    let unused = |name: &String| {
        format!("region {name} has more nodes than its {groups} groups can use for records: see `cluster add-groups`")
    };
    plan.warnings.extend(large.iter().map(unused));
    plan
}

/// Plans to move only leaders, if that leaves the busiest node of a region fewer groups to lead.
pub(crate) fn plan_leaders(facts: Facts<'_>) -> Option<Plan> {
    let mut next = facts.topology.next();
    let mut helps = false;
    let most = |all: Vec<NodeId>| all.iter().map(|one| all.iter().filter(|other| *other == one).count()).max();
    for region in facts.topology.cluster.regions.iter().map(|region| region.id) {
        spread_leaders(&mut next, region);
        let present = next.group_ids().filter_map(|group| Some(facts.survey.leader(&next, region, group)?.0));
        let planned = next.group_ids().filter_map(|group| next.voters(region, group).first().copied());
        helps |= most(planned.collect()) < most(present.collect());
    }
    helps.then(|| Plan::new("spread the leaders".into(), next))
}

pub(crate) fn plan_partition(facts: Facts<'_>, partition: PartitionId, to: GroupId) -> Result<Plan, Refusal> {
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
    assign(&mut next, partition, to);
    unsettle(facts.topology, &mut next);
    Ok(Plan::new(format!("move partition {} to group {}", partition.get(), to.get()), next))
}

fn assign(next: &mut Topology, partition: PartitionId, to: GroupId) {
    if partition.group(next.cluster.groups) == to {
        next.layout.moved_partitions.remove(&partition);
    } else {
        next.layout.moved_partitions.insert(partition, to);
    }
}

/// Returns the groups other than the home group. Only their voters store them.
fn spread_groups(topology: &Topology) -> Vec<GroupId> {
    topology.group_ids().filter(|group| *group != topology.cluster.home_group()).collect()
}

/// Leaves each group [`REPLICATION_FACTOR`] voters in each region, in as many racks as possible.
fn spread_over_racks(next: &mut Topology, regions: &[RegionId], facts: Facts<'_>, room: &Room) {
    let spread = |topology: &Topology, region, size_bytes, mut voters: Vec<NodeId>| {
        while let Some(at) = (0..voters.len()).max_by_key(|at| rack_mates(topology, voters[*at], &voters)) {
            let worst = voters.remove(at);
            if voters.len() >= REPLICATION_FACTOR {
                continue;
            }
            let free = active_nodes(topology, region)
                .into_iter()
                .filter(|node| !voters.contains(node) && room.fits(*node, size_bytes));
            let mates = |node: &NodeId| rack_mates(topology, *node, &voters);
            let better = free.min_by_key(mates).filter(|node| mates(node) < mates(&worst));
            voters.insert(at, better.unwrap_or(worst));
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
        let own = next.layout.control.iter().copied().filter(|node| next.node_region(*node) == Some(*region));
        control.extend(spread(next, *region, 0, own.collect()));
    }
    next.layout.control = control;
}

fn weights(topology: &Topology, sizes: &BTreeMap<PartitionId, u64>) -> BTreeMap<GroupId, i128> {
    let mut weights: BTreeMap<GroupId, i128> =
        spread_groups(topology).into_iter().map(|id| (id, GROUP_BYTES_MIN.into())).collect();
    for (partition, size_bytes) in sizes {
        weights.entry(topology.partition_group(*partition)).and_modify(|weight| *weight += i128::from(*size_bytes));
    }
    weights
}

fn loads(topology: &Topology, region: RegionId, sizes: &BTreeMap<PartitionId, u64>) -> Loads {
    let mut loads: Loads = active_nodes(topology, region).into_iter().map(|node| (node, 0)).collect();
    for (group, weight) in weights(topology, sizes) {
        topology.voters(region, group).iter().for_each(|node| *loads.entry(*node).or_default() += weight);
    }
    loads
}

/// Makes the best move of a replica. Returns `false` if none is worth its copying.
fn move_replica(
    facts: Facts<'_>,
    next: &mut Topology,
    room: &mut Room,
    region: RegionId,
    sizes: &BTreeMap<PartitionId, u64>,
) -> bool {
    let loads = loads(next, region, sizes);
    let active = active_nodes(next, region);
    let size_of = |group| facts.survey.group_bytes(facts.topology, region, group);
    let mut best: Option<(i128, GroupId, usize, NodeId)> = None;
    for (group, weight) in weights(next, sizes) {
        let voters = next.voters(region, group);
        let size_bytes = size_of(group);
        for (at, from) in voters.iter().enumerate() {
            let others: Vec<NodeId> = voters.iter().copied().filter(|node| node != from).collect();
            for to in active.iter().filter(|to| !voters.contains(to) && room.fits(**to, size_bytes)) {
                let gap = loads[from] - loads[to] - weight;
                let keeps_racks = rack_mates(next, *to, &others) <= rack_mates(next, *from, &others);
                // The move lowers the sum of the squared loads by `2 * gap * weight`. A small gap is not worth the
                // copy.
                if keeps_racks && gap > weight / 4 && best.is_none_or(|(gain, ..)| gap * weight > gain) {
                    best = Some((gap * weight, group, at, *to));
                }
            }
        }
    }
    let Some((_, group, at, to)) = best else { return false };
    next.layout.replicas.entry((region, group)).and_modify(|voters| voters[at] = to);
    room.take(to, size_of(group));
    true
}

/// Returns by how much the sum of the squared loads rises if a partition moves.
fn cost(topology: &Topology, all: &[(RegionId, Loads)], sizes: &Sizes, partition: PartitionId, to: GroupId) -> i128 {
    let from = topology.partition_group(partition);
    let mut cost = 0;
    for (region, loads) in all {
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
fn arrivals(topology: &Topology, sizes: &Sizes, partition: PartitionId, to: GroupId) -> Vec<(NodeId, u64)> {
    let regions = sizes.iter().filter_map(|(region, all)| Some((*region, *all.get(&partition)?)));
    regions.flat_map(|(region, size)| topology.voters(region, to).iter().map(move |node| (*node, size))).collect()
}

fn fits(room: &Room, arrivals: &[(NodeId, u64)]) -> bool {
    arrivals.iter().all(|(node, size_bytes)| room.fits(*node, *size_bytes))
}

fn all_loads(topology: &Topology, sizes: &Sizes) -> Vec<(RegionId, Loads)> {
    sizes.iter().map(|(region, of_region)| (*region, loads(topology, *region, of_region))).collect()
}

/// Returns the partitions with tenants that may move, the largest first.
fn movable(topology: &Topology, sizes: &Sizes) -> Vec<PartitionId> {
    let mut totals = BTreeMap::<PartitionId, u64>::new();
    sizes.values().flatten().for_each(|(partition, size_bytes)| *totals.entry(*partition).or_default() += size_bytes);
    totals.remove(&topology.cluster.partition(TenantId::PLATFORM));
    let mut partitions: Vec<PartitionId> = totals.keys().copied().collect();
    partitions.sort_by_key(|partition| std::cmp::Reverse(totals[partition]));
    partitions
}

/// Moves the tenants out of the home group, which every node stores, if there are several other groups. A single one
/// would leave its nodes as full as before, and give all tenants one leader.
fn empty_home(next: &mut Topology, room: &Room, sizes: &Sizes) {
    if spread_groups(next).len() < 2 {
        return;
    }
    for partition in movable(next, sizes) {
        if next.partition_group(partition) == next.cluster.home_group() {
            let all = all_loads(next, sizes);
            let best = spread_groups(next).into_iter().min_by_key(|to| {
                (!fits(room, &arrivals(next, sizes, partition, *to)), cost(next, &all, sizes, partition, *to))
            });
            best.into_iter().for_each(|to| assign(next, partition, to));
        }
    }
}

/// Makes the best move of a partition. Returns `false` if the loads are even enough, or no move helps.
fn move_partition(next: &mut Topology, room: &mut Room, sizes: &Sizes) -> bool {
    let all = all_loads(next, sizes);
    let is_even = |loads: &Loads| {
        let total = loads.values().sum::<i128>();
        let count = loads.len() as i128;
        loads.values().all(|load| load * count * 100 <= total * TOLERANCE_PERCENT)
    };
    if all.iter().all(|(_, loads)| is_even(loads)) {
        return false;
    }
    let groups = spread_groups(next);
    let moves = movable(next, sizes).into_iter().flat_map(|partition| groups.iter().map(move |to| (partition, *to)));
    let mut gains: Vec<_> = moves
        .map(|(partition, to)| (cost(next, &all, sizes, partition, to), partition, to))
        .filter(|(cost, ..)| *cost < 0)
        .collect();
    gains.sort_unstable();
    let best = gains.into_iter().find(|(_, partition, to)| fits(room, &arrivals(next, sizes, *partition, *to)));
    let Some((_, partition, to)) = best else { return false };
    arrivals(next, sizes, partition, to).into_iter().for_each(|(node, size_bytes)| room.take(node, size_bytes));
    assign(next, partition, to);
    true
}

/// Puts the voter that leads the fewest groups first in each group, which makes it the preferred leader. Returns the
/// number of groups with a new first voter.
fn spread_leaders(next: &mut Topology, region: RegionId) -> usize {
    let active = active_nodes(next, region);
    let mut led = BTreeMap::<NodeId, usize>::new();
    let mut moved = 0;
    for (_, voters) in next.layout.replicas.iter_mut().filter(|((of, _), _)| *of == region) {
        let best = (0..voters.len()).min_by_key(|at| (!active.contains(&voters[*at]), led.get(&voters[*at]).copied()));
        let Some(at) = best else { continue };
        voters.swap(0, at);
        *led.entry(voters[0]).or_default() += 1;
        moved += usize::from(at > 0);
    }
    moved
}
