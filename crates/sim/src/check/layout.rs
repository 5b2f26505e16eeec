//! Compares a cluster at rest with its topology, and describes both for the report of a failed run.
//!
//! Invariant: once faults stop, every change ends, and each node has exactly the replicas, members and partitions that
//! the topology assigns to it.

use crate::world::{SimWorld, raft_groups};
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
pub fn every_change_ends(world: &SimWorld) -> Option<String> {
    let topology = world.topology()?;
    let is_moving = topology.residences.values().any(|residence| !residence.filling.is_empty());
    let reason = if topology.running.is_some() || !topology.unsettled.is_empty() || is_moving {
        Some("a change has not ended".to_owned())
    } else if !world.node_ids().iter().eq(topology.members.keys()) {
        Some(format!("the machines are {:?}, and the members {:?}", world.node_ids(), topology.members.keys()))
    } else {
        world
            .running_nodes()
            .find_map(|node| Some(format!("{} {}", node.local.name, find_misplacement(&node, &topology)?)))
    };
    reason.map(|reason| format!("progress: {reason}"))
}

/// Returns how a node differs from the topology.
fn find_misplacement(node: &Node, topology: &Topology) -> Option<String> {
    if node.control().topology.epoch != topology.epoch {
        return Some("has an outdated topology".into());
    }
    for group in raft_groups(node) {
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
    let partition = partitions(topology)
        .find(|partition| node.partition_group_id(*partition) != topology.partition_group(*partition))?;
    Some(format!("routes {partition} to {}", node.partition_group_id(partition)))
}

/// Describes the newest topology, and the groups on each node.
pub fn describe(world: &SimWorld) -> Vec<String> {
    let Some(topology) = world.topology() else { return vec!["no node runs".into()] };
    let running = topology.running.as_ref().map(|item| (item.id, &item.title, &item.change, item.stage));
    let mut lines = vec![
        format!("epoch {}; running (id, title, change, stage): {running:?}", topology.epoch),
        format!("wanted voters: control {:?}, data {:?}", topology.layout.control, topology.layout.replicas),
        format!("moved partitions {:?}, unsettled {:?}", topology.layout.moved_partitions, topology.unsettled),
        format!("regions {:.400}; residences {:?}", format!("{:?}", topology.regions), topology.residences),
    ];
    for tenant in
        world.newest_node().iter().flat_map(|node| node.control().tenants.values().cloned().collect::<Vec<_>>())
    {
        let partition = topology.cluster.partition(tenant.id);
        lines
            .push(format!("tenant {} {} in {partition}, regions {:?}", tenant.name, tenant.id, tenant.allowed_regions));
    }
    for id in topology.members.keys().copied().chain(world.node_ids()).collect::<BTreeSet<_>>() {
        let heading = format!("{} {id} {:?}", topology.node_name(id), topology.node_state(id));
        let Some(node) = world.running_nodes().find(|node| node.local.id == id) else {
            lines.push(format!("{heading}: {}", if world.node_ids().contains(&id) { "down" } else { "destroyed" }));
            continue;
        };
        let known_epoch = node.topology().epoch;
        let applied_epoch = node.control().topology.epoch;
        let is_serving = world.is_serving(id);
        let routes: Vec<u16> = partitions(&topology).map(|item| node.partition_group_id(item).get()).collect();
        lines.push(format!(
            "{heading}: serves {is_serving}, epoch {known_epoch} (applied {applied_epoch}), routes {routes:?}"
        ));
        lines.extend(raft_groups(&node).iter().map(|group| describe_replica(&node, group, &topology)));
    }
    lines
}

fn describe_replica(node: &Node, group: &RaftGroup, topology: &Topology) -> String {
    let id = group.id();
    let status = group.status();
    let members = group.members();
    if status.last_log_index.is_none() && status.applied.is_none() {
        return format!("  {}: empty, joined {}", id.name(), group.has_joined());
    }
    let flags = [
        (!node.holds(id), " NOT-HELD"),
        (!group.has_joined(), " JOINING"),
        (!status.has_live_leader, " UNLED"),
        (!members.is_settled, " UNSETTLED"),
    ];
    let flags: String = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
    let mut line =
        format!("  {}: {:?}{flags}, term {}, leader {:?}", id.name(), status.role, status.term, status.leader);
    line += &format!(", applied {:?} of {:?}", status.applied, status.last_log_index);
    line += &format!(", voters {:?}, learners {:?}", members.voters, members.learners);
    if let Some(data) = node.data_groups.get(&id) {
        let open: Vec<PartitionId> = partitions(topology).filter(|partition| data.machine.owns(*partition)).collect();
        let moving: Vec<(PartitionId, OwnershipStage)> = data
            .machine
            .moving_partitions()
            .into_iter()
            .map(|partition| (partition, data.machine.ownership(partition).stage))
            .collect();
        line += &format!(", open {open:?}, moving {moving:?}");
        if group.is_leader() {
            line += &format!(", vectors {:?}", data.machine.vectors());
        }
    }
    line
}
