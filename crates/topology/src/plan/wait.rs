//! Describes the differences between the layout and what the nodes report. A change waits until there are none.
//!
//! Invariant: a group whose leader has not responded counts as a difference.

use super::{ClusterFacts, format_size};
use model::{GroupId, NodeId, RegionId, Topology};
use std::collections::BTreeSet;

pub(super) fn group_name(topology: &Topology, region: RegionId, group: GroupId) -> String {
    match group {
        GroupId::CONTROL => "control group".into(),
        _ => format!("group {} of {}", group.get(), topology.region_name(region)),
    }
}

/// Returns the differences in one group.
pub(crate) fn group_waits(facts: ClusterFacts<'_>, region: RegionId, group: GroupId) -> Vec<String> {
    let topology = facts.topology;
    let name = group_name(facts.topology, region, group);
    let Some((_, leader_state)) = facts.survey.leader(topology, region, group) else {
        return vec![format!("{name} has no leader with a majority")];
    };
    let target_voters: BTreeSet<NodeId> = topology.voters(region, group).iter().copied().collect();
    let copying = |node: &NodeId| {
        let target = topology.node_name(*node);
        match facts.survey.0.get(node).map(|report| report.replicas.get(&group)) {
            None => format!("{name} waits for {target}, which does not respond"),
            Some(Some(replica)) if replica.is_held => format!("{name} gives {target} its vote"),
            Some(_) if group == GroupId::CONTROL => format!("{name} is copied to {target}"),
            Some(_) => {
                format!(
                    "{name} is copied to {target} ({})",
                    format_size(facts.survey.group_bytes(topology, region, group))
                )
            }
        }
    };
    let mut waits: Vec<String> = target_voters.difference(&leader_state.voters).map(copying).collect();
    let members = topology.target_members(region, group);
    let mut leaving = leader_state.voters.difference(&target_voters).chain(leader_state.learners.difference(&members));
    if let Some(node) = leaving.next().filter(|_| waits.is_empty()) {
        waits.push(format!("{name} still has {}", topology.node_name(*node)));
    }
    if waits.is_empty() && !leader_state.is_settled {
        waits.push(format!("{name} commits its new members"));
    }
    waits
}

/// Returns the differences in the data groups of a region and in the control group.
pub(crate) fn region_waits(facts: ClusterFacts<'_>, region: RegionId) -> Vec<String> {
    let groups = facts.topology.group_ids().chain([GroupId::CONTROL]);
    groups.flat_map(|group| group_waits(facts, region, group)).collect()
}

/// Returns the regions in which unsettled partitions have not arrived yet. A fenced region catches up when it returns.
pub(crate) fn partition_waits(facts: ClusterFacts<'_>) -> Vec<String> {
    let topology = facts.topology;
    let waits = |region: &model::cluster::Region| {
        let leader_state =
            |group| facts.survey.leader(topology, region.id, group).map(|(_, leader_state)| leader_state);
        let has_arrived = |partition, sources: &BTreeSet<GroupId>| {
            let has_left = |source: &GroupId| {
                leader_state(*source).is_some_and(|leader_state| !leader_state.moving.contains(partition))
            };
            leader_state(topology.partition_group(*partition))
                .is_some_and(|leader_state| leader_state.owned.contains(partition))
                && sources.iter().all(has_left)
        };
        let remaining =
            topology.unsettled.iter().filter(|(partition, sources)| !has_arrived(*partition, sources)).count();
        (remaining > 0).then(|| {
            format!("region {} has yet to move {remaining} of {} partitions", region.name, topology.unsettled.len())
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
