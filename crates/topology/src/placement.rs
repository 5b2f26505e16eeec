//! Chooses the voters of groups when nodes come and go. It moves no more than it must; `balance` evens the load out.
//!
//! Invariant: an active voter keeps its vote, and a new vote goes only to an active node of the same region.

use crate::disk_budget::DiskBudget;
use crate::survey::Survey;
use model::topology::{NodeState, REPLICATION_FACTOR};
use model::{GroupId, NodeId, RegionId, Topology};
use std::collections::BTreeMap;

/// The least weight of a group in bytes, so that empty groups are spread too.
pub(crate) const GROUP_BYTES_MIN: u64 = 64 * 1024;

pub(crate) fn active_nodes(topology: &Topology, region: RegionId) -> Vec<NodeId> {
    let nodes = topology.nodes_in(region).into_iter();
    nodes.filter(|node| topology.node_state(*node) == Some(NodeState::Active)).collect()
}

/// Returns how many of `others` are in the rack of a node. A node without a rack shares it with none.
pub(crate) fn count_in_same_rack(topology: &Topology, node: NodeId, others: &[NodeId]) -> usize {
    let rack = |node: &NodeId| topology.members.get(node).and_then(|member| member.rack.as_ref());
    others.iter().filter(|other| **other != node && rack(other).is_some() && rack(other) == rack(&node)).count()
}

/// Replaces the voters that are not active, and adds voters up to [`REPLICATION_FACTOR`], in the data groups of a region and in the
/// control group. A draining node keeps a vote that no other can take, unless it is `evicted`.
pub(crate) fn refill_voters(next: &mut Topology, survey: &Survey, region: RegionId, evicted: Option<NodeId>) {
    let groups: Vec<GroupId> = next.group_ids().collect();
    let weights: Vec<u64> =
        groups.iter().map(|group| survey.group_bytes(next, region, *group) + GROUP_BYTES_MIN).collect();
    let mut loads = BTreeMap::<NodeId, u64>::new();
    for (group, weight) in groups.iter().zip(&weights) {
        next.voters(region, *group).iter().for_each(|node| *loads.entry(*node).or_default() += weight);
    }
    for (group, weight) in groups.into_iter().zip(weights) {
        let old = next.voters(region, group).to_vec();
        let new = choose_voters(next, survey, region, (&old, evicted), (&loads, weight));
        new.iter().filter(|node| !old.contains(node)).for_each(|node| *loads.entry(*node).or_default() += weight);
        next.layout.replicas.insert((region, group), new);
    }
    refill_control_voters(next, survey, evicted);
}

/// Like [`refill_voters`], for the control group alone. Only regions that serve have voters in it.
pub(crate) fn refill_control_voters(next: &mut Topology, survey: &Survey, evicted: Option<NodeId>) {
    let serving = next.cluster.regions.iter().map(|region| region.id).filter(|region| next.is_serving(*region));
    let region_voters = |region| {
        let old: Vec<NodeId> =
            next.layout.control.iter().copied().filter(|node| next.node_region(*node) == Some(region)).collect();
        choose_voters(next, survey, region, (&old, evicted), (&BTreeMap::new(), 0))
    };
    next.layout.control = serving.flat_map(region_voters).collect();
}

fn choose_voters(
    topology: &Topology,
    survey: &Survey,
    region: RegionId,
    (old, evicted): (&[NodeId], Option<NodeId>),
    (loads, size_bytes): (&BTreeMap<NodeId, u64>, u64),
) -> Vec<NodeId> {
    let active = active_nodes(topology, region);
    let budget = DiskBudget::from_survey(topology, survey);
    let mut voters: Vec<NodeId> = old.iter().copied().filter(|node| active.contains(node)).collect();
    while voters.len() < REPLICATION_FACTOR {
        let candidates = active.iter().copied().filter(|node| !voters.contains(node));
        let cost = |node: &NodeId| {
            (
                !survey.is_reachable(*node),
                !budget.fits(*node, size_bytes),
                count_in_same_rack(topology, *node, &voters),
                loads.get(node).copied(),
                *node,
            )
        };
        let Some(best) = candidates.min_by_key(cost) else { break };
        voters.push(best);
    }
    let stays = |node: &NodeId| topology.node_state(*node) == Some(NodeState::Draining) && Some(*node) != evicted;
    let vacancies = REPLICATION_FACTOR.saturating_sub(voters.len());
    voters.extend(old.iter().copied().filter(stays).take(vacancies));
    assert!(old.iter().all(|node| voters.contains(node) || !active.contains(node)), "an active voter loses its vote");
    assert!(voters.iter().all(|node| old.contains(node) || active.contains(node)), "an inactive node gets a vote");
    voters
}
