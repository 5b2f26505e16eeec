//! Describes the differences between the layout and what the nodes report. A change waits until there are none.
//!
//! Invariant: a group whose leader has not responded counts as a difference.

use super::{Facts, size};
use model::{GroupId, NodeId, RegionId, Topology};
use std::collections::BTreeSet;

pub(super) fn group_name(topology: &Topology, region: RegionId, group: GroupId) -> String {
    match group {
        GroupId::CONTROL => "control group".into(),
        _ => format!("group {} of {}", group.get(), topology.region_name(region)),
    }
}

/// Returns the differences in one group.
pub(crate) fn group_waits(facts: Facts<'_>, region: RegionId, group: GroupId) -> Vec<String> {
    let topology = facts.topology;
    let name = group_name(facts.topology, region, group);
    let Some((_, led)) = facts.survey.leader(topology, region, group) else {
        return vec![format!("{name} has no leader with a majority")];
    };
    let wanted: BTreeSet<NodeId> = topology.voters(region, group).iter().copied().collect();
    let copying = |node: &NodeId| {
        let to = topology.node_name(*node);
        match facts.survey.0.get(node).map(|report| report.replicas.get(&group)) {
            None => format!("{name} waits for {to}, which does not respond"),
            Some(Some(replica)) if replica.is_held => format!("{name} gives {to} its vote"),
            Some(_) if group == GroupId::CONTROL => format!("{name} is copied to {to}"),
            Some(_) => {
                format!("{name} is copied to {to} ({})", size(facts.survey.group_bytes(topology, region, group)))
            }
        }
    };
    let mut waits: Vec<String> = wanted.difference(&led.voters).map(copying).collect();
    let members = topology.target_members(region, group);
    let mut leaving = led.voters.difference(&wanted).chain(led.learners.difference(&members));
    if let Some(node) = leaving.next().filter(|_| waits.is_empty()) {
        waits.push(format!("{name} still has {}", topology.node_name(*node)));
    }
    if waits.is_empty() && !led.is_settled {
        waits.push(format!("{name} commits its new members"));
    }
    waits
}

/// Returns the differences in the data groups of a region and in the control group.
pub(crate) fn region_waits(facts: Facts<'_>, region: RegionId) -> Vec<String> {
    let groups = facts.topology.group_ids().chain([GroupId::CONTROL]);
    groups.flat_map(|group| group_waits(facts, region, group)).collect()
}

/// Returns the regions in which unsettled partitions have not arrived yet. A fenced region catches up when it returns.
pub(crate) fn partition_waits(facts: Facts<'_>) -> Vec<String> {
    let topology = facts.topology;
    let waits = |region: &model::cluster::Region| {
        let led = |group| facts.survey.leader(topology, region.id, group).map(|(_, led)| led);
        let has_arrived = |partition, sources: &BTreeSet<GroupId>| {
            let has_left = |source: &GroupId| led(*source).is_some_and(|led| !led.moving.contains(partition));
            led(topology.partition_group(*partition)).is_some_and(|led| led.owned.contains(partition))
                && sources.iter().all(has_left)
        };
        let left = topology.unsettled.iter().filter(|(partition, sources)| !has_arrived(*partition, sources)).count();
        (left > 0).then(|| {
            format!("region {} has yet to move {left} of {} partitions", region.name, topology.unsettled.len())
        })
    };
    topology
        .cluster
        .regions
        .iter()
        .filter(|region| topology.is_replication_source(region.id))
        .filter_map(waits)
        .collect()
}
