//! Compares a cluster at rest with its topology, and describes both for the report of a failed run.
//!
//! Invariant: once faults stop, every change ends, and each node has exactly the replicas, members and partitions that
//! the topology assigns to it.

use crate::world::{World, groups_of};
use consensus::RaftGroup;
use machine::partitions::OwnershipStage;
use model::{PartitionId, Topology};
use replica::Node;
use std::collections::BTreeSet;

fn partitions(topology: &Topology) -> impl Iterator<Item = PartitionId> + use<> {
    (0..topology.cluster.partitions).map(PartitionId::new)
}

/// Describes the first part of a change that is unfinished.
// Invariant (topology): Every change of the topology ends after crashes and cuts.
pub fn every_change_ends(world: &World) -> Option<String> {
    let topology = world.topology()?;
    let is_moving = topology.residences.values().any(|one| !one.filling.is_empty());
    let why = if topology.running.is_some() || !topology.unsettled.is_empty() || is_moving {
        Some("a change has not ended".to_owned())
    } else if !world.all().iter().eq(topology.members.keys()) {
        Some(format!("the machines are {:?}, and the members {:?}", world.all(), topology.members.keys()))
    } else {
        world.nodes().find_map(|node| Some(format!("{} {}", node.local.name, misplaced(&node, &topology)?)))
    };
    why.map(|why| format!("progress: {why}"))
}

/// Returns how a node differs from the topology.
fn misplaced(node: &Node, topology: &Topology) -> Option<String> {
    if node.control().topology.epoch != topology.epoch {
        return Some("has an outdated topology".into());
    }
    for group in groups_of(node) {
        let id = group.id();
        let members = group.members();
        let wanted = topology.target_members(node.region.id, id);
        let name = id.name();
        if !wanted.contains(&node.local.id) {
            if group.status().last_log_index.is_some() {
                return Some(format!("still has a replica of group {name}"));
            }
            continue;
        }
        let voters: BTreeSet<_> = topology.voters(node.region.id, id).iter().copied().collect();
        if !node.holds(id) || members.voters != voters || !members.learners.iter().eq(wanted.difference(&voters)) {
            return Some(format!("has {members:?} in group {name}, expected voters {voters:?} of {wanted:?}"));
        }
        let Some(data) = node.data_groups.get(&id) else { continue };
        let is_wrong =
            |partition: &PartitionId| data.machine.owns(*partition) != (topology.partition_group(*partition) == id);
        if let Some(partition) =
            partitions(topology).find(is_wrong).or(data.machine.moving_partitions().first().copied())
        {
            return Some(format!("has {partition} in group {name} as {:?}", data.machine.ownership(partition)));
        }
    }
    let partition = partitions(topology).find(|one| node.partition_group_id(*one) != topology.partition_group(*one))?;
    Some(format!("routes {partition} to {}", node.partition_group_id(partition)))
}

/// Describes the newest topology, and the groups on each node.
pub fn describe(world: &World) -> Vec<String> {
    let Some(topology) = world.topology() else { return vec!["no node runs".into()] };
    let running = topology.running.as_ref().map(|one| (one.id, &one.title, &one.change, one.stage));
    let mut lines = vec![
        format!("epoch {}; running (id, title, change, stage): {running:?}", topology.epoch),
        format!("wanted voters: control {:?}, data {:?}", topology.layout.control, topology.layout.replicas),
        format!("moved partitions {:?}, unsettled {:?}", topology.layout.moved_partitions, topology.unsettled),
        format!("regions {:.400}; residences {:?}", format!("{:?}", topology.regions), topology.residences),
    ];
    for tenant in world.newest().iter().flat_map(|node| node.control().tenants.values().cloned().collect::<Vec<_>>()) {
        let partition = topology.cluster.partition(tenant.id);
        lines
            .push(format!("tenant {} {} in {partition}, regions {:?}", tenant.name, tenant.id, tenant.allowed_regions));
    }
    for id in topology.members.keys().copied().chain(world.all()).collect::<BTreeSet<_>>() {
        let head = format!("{} {id} {:?}", topology.node_name(id), topology.node_state(id));
        let Some(node) = world.nodes().find(|node| node.local.id == id) else {
            lines.push(format!("{head}: {}", if world.all().contains(&id) { "down" } else { "destroyed" }));
            continue;
        };
        let known = node.topology().epoch;
        let applied = node.control().topology.epoch;
        let serves = world.is_serving(id);
        let routes: Vec<u16> = partitions(&topology).map(|one| node.partition_group_id(one).get()).collect();
        lines.push(format!("{head}: serves {serves}, epoch {known} (applied {applied}), routes {routes:?}"));
        lines.extend(groups_of(&node).iter().map(|group| replica(&node, group, &topology)));
    }
    lines
}

fn replica(node: &Node, group: &RaftGroup, topology: &Topology) -> String {
    let id = group.id();
    let status = group.status();
    let members = group.members();
    if status.last_log_index.is_none() && status.applied.is_none() {
        return format!("  {}: empty, joined {}", id.name(), group.has_joined());
    }
    let marks = [
        (!node.holds(id), " NOT-HELD"),
        (!group.has_joined(), " JOINING"),
        (!status.has_live_leader, " UNLED"),
        (!members.is_settled, " UNSETTLED"),
    ];
    let marks: String = marks.into_iter().filter(|(is, _)| *is).map(|(_, mark)| mark).collect();
    let mut line =
        format!("  {}: {:?}{marks}, term {}, leader {:?}", id.name(), status.role, status.term, status.leader);
    line += &format!(", applied {:?} of {:?}", status.applied, status.last_log_index);
    line += &format!(", voters {:?}, learners {:?}", members.voters, members.learners);
    if let Some(data) = node.data_groups.get(&id) {
        let open: Vec<PartitionId> = partitions(topology).filter(|one| data.machine.owns(*one)).collect();
        let moving: Vec<(PartitionId, OwnershipStage)> =
            data.machine.moving_partitions().into_iter().map(|one| (one, data.machine.ownership(one).stage)).collect();
        line += &format!(", open {open:?}, moving {moving:?}");
        if group.is_leader() {
            line += &format!(", vectors {:?}", data.machine.vectors());
        }
    }
    line
}
