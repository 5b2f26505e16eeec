//! The checks that every plan passes.
//!
//! Invariant: a plan passes only if each group whose voters change has a reachable majority before and after, and the
//! moves fit the free space that the nodes report.

use super::{ChangePlan, ClusterFacts, PlanError, format_size};
use model::topology::RegionState;
use model::{GroupId, NodeId, PartitionId, RegionId, Topology};
use std::collections::{BTreeMap, BTreeSet};

/// The share of a node's free space that moves may fill. Compactions need the rest.
pub(crate) const FILL_PERCENT_MAX: u64 = 80;

/// Refuses an impossible plan, and adds its moves, its bytes and the failures that the cluster survives afterwards.
pub(crate) fn review_plan(facts: ClusterFacts<'_>, plan: &mut ChangePlan) -> Result<(), PlanError> {
    let before = facts.topology;
    let next = &plan.update.topology;
    let mut steps = Vec::new();
    let mut incoming = BTreeMap::<NodeId, u64>::new();
    let control = (RegionId::default(), GroupId::CONTROL);
    for (region, group) in next.layout.replicas.keys().copied().chain([control]) {
        let voter_set = |topology: &Topology| topology.voters(region, group).iter().copied().collect::<BTreeSet<_>>();
        let old = voter_set(before);
        let new = voter_set(next);
        if old == new {
            continue;
        }
        let name = super::wait::group_name(next, region, group);
        check_quorum(facts, &name, &old, &new)?;
        let size_bytes = facts.survey.group_bytes(before, region, group);
        let copies = new.difference(&old).filter(|node| !holds_group(facts, **node, group));
        copies.for_each(|node| *incoming.entry(*node).or_default() += size_bytes);
        let gained = node_names(next, new.difference(&old));
        let lost = node_names(before, old.difference(&new));
        steps.push(match (gained.is_empty(), lost.is_empty()) {
            (false, true) => format!("{name}: add {gained} as voter"),
            (true, false) => format!("{name}: remove {lost} as voter"),
            _ => format!("{name}: move the vote of {lost} to {gained}"),
        });
    }
    steps.extend(partition_moves(facts, next, &mut incoming));
    for (node, needed) in &incoming {
        let free = facts.survey.0.get(node).and_then(|report| report.free_bytes);
        if let Some(free) = free.filter(|free| *needed > free / 100 * FILL_PERCENT_MAX) {
            return Err(format!(
                "{} would get {}, and has only {} free",
                next.node_name(*node),
                format_size(*needed),
                format_size(free)
            ));
        }
    }
    plan.fault_tolerance = describe_fault_tolerance(next);
    plan.copy_bytes += incoming.values().sum::<u64>();
    plan.steps.splice(..0, steps);
    Ok(())
}

fn holds_group(facts: ClusterFacts<'_>, node: NodeId, group: GroupId) -> bool {
    facts.survey.0.get(&node).and_then(|report| report.replicas.get(&group)).is_some_and(|replica| replica.is_held)
}

fn node_names<'a>(topology: &Topology, nodes: impl Iterator<Item = &'a NodeId>) -> String {
    nodes.map(|node| topology.node_name(*node)).collect::<Vec<_>>().join(", ")
}

fn check_quorum(
    facts: ClusterFacts<'_>,
    group: &str,
    old: &BTreeSet<NodeId>,
    new: &BTreeSet<NodeId>,
) -> Result<(), PlanError> {
    let down = |voters: &BTreeSet<NodeId>| -> Vec<NodeId> {
        voters.iter().copied().filter(|node| !facts.survey.is_reachable(*node)).collect()
    };
    if new.is_empty() {
        return Err(format!("{group} would lose its last copy"));
    }
    for (voters, verb) in [(old, "has"), (new, "would have")] {
        let down = down(voters);
        if !voters.is_empty() && 2 * down.len() >= voters.len() {
            return Err(format!(
                "{group} {verb} no majority: no response from {}",
                node_names(facts.topology, down.iter())
            ));
        }
    }
    match down(new).into_iter().find(|node| !old.contains(node)) {
        Some(node) => Err(format!("{group} would move to {}, which does not respond", facts.topology.node_name(node))),
        None => Ok(()),
    }
}

/// Describes the moves of partitions by their two groups, and adds their sizes to the nodes that receive them.
fn partition_moves(facts: ClusterFacts<'_>, next: &Topology, incoming: &mut BTreeMap<NodeId, u64>) -> Vec<String> {
    let before = facts.topology;
    let mut moves = BTreeMap::<(GroupId, GroupId), Vec<PartitionId>>::new();
    for partition in (0..before.cluster.partitions).map(PartitionId::new) {
        let from = before.partition_group(partition);
        let to = next.partition_group(partition);
        if from != to {
            moves.entry((from, to)).or_default().push(partition);
        }
    }
    for region in before.cluster.regions.iter().filter(|_| !moves.is_empty()) {
        let sizes = facts.survey.partition_bytes(before, region.id);
        for ((_, to), partitions) in &moves {
            let size_bytes: u64 = partitions.iter().filter_map(|partition| sizes.get(partition)).sum();
            next.voters(region.id, *to).iter().for_each(|node| *incoming.entry(*node).or_default() += size_bytes);
        }
    }
    let describe = |((from, to), partitions): (&(GroupId, GroupId), &Vec<PartitionId>)| {
        let subject = match partitions.as_slice() {
            [single] => format!("partition {}", single.get()),
            many => format!("{} partitions", many.len()),
        };
        format!("all regions: move {subject} from group {} to group {}", from.get(), to.get())
    };
    moves.iter().map(describe).collect()
}

fn describe_fault_tolerance(topology: &Topology) -> Vec<String> {
    let tolerated_failures = |voters: &[NodeId]| voters.len().saturating_sub(1) / 2;
    let describe_count = |count: usize| match count {
        0 => "no node".to_owned(),
        1 => "1 node".to_owned(),
        _ => format!("{count} nodes"),
    };
    let stays =
        |id: RegionId| topology.is_replication_source(id) && topology.regions.get(&id) != Some(&RegionState::Leaving);
    let staying: Vec<_> = topology.cluster.regions.iter().filter(|region| stays(region.id)).collect();
    let mut lines = Vec::new();
    for region in &staying {
        let groups = || (0..topology.group_count()).map(|group| topology.voters(region.id, GroupId::new(group)));
        let nodes = describe_count(groups().map(tolerated_failures).min().unwrap_or(0));
        let rack = |node: &NodeId| topology.members.get(node).and_then(|member| member.rack.as_ref());
        let survives_rack = |voters: &[NodeId]| {
            let in_rack = |rack_name| voters.iter().filter(|other| rack(other) == rack_name).count();
            voters.iter().all(|node| in_rack(rack(node)) <= tolerated_failures(voters))
        };
        let racks = match region.nodes.iter().any(|node| rack(&node.id).is_some()) {
            true if groups().all(survives_rack) => ", and of any rack",
            true => ", but not of every rack",
            false => "",
        };
        lines.push(format!("region {} survives the loss of {nodes}{racks}", region.name));
    }
    let voters = topology.layout.control.as_slice();
    let in_region = |id| voters.iter().filter(|node| topology.node_region(**node) == Some(id)).count();
    let regions = match staying.len() > 1 {
        true if staying.iter().all(|region| in_region(region.id) <= tolerated_failures(voters)) => {
            ", and of any region"
        }
        true => ", but not of every region",
        false => "",
    };
    lines.push(format!(
        "the control plane survives the loss of {}{regions}",
        describe_count(tolerated_failures(voters))
    ));
    lines
}
