//! Chooses the nodes of a region that store a blob: rendezvous hashing of its slot, across racks.
//!
//! Invariant: the placement depends only on the topology and the slot, and is the same on every node and in every
//! release. A new or removed node moves only its share of the slots.

use model::topology::{NodeState, REPLICATION_FACTOR};
use model::{NodeId, RegionId, Topology};

/// The fitness of a node for a slot, the best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum NodeRank {
    Active,
    /// The node has given up the slot for lack of space.
    Full,
    /// It still has its files.
    Draining,
    Joining,
    /// It is about to destroy its files.
    Leaving,
}

/// Returns all nodes of a region, the best for a slot first.
pub fn ranked_nodes(topology: &Topology, region: RegionId, slot: u8) -> Vec<NodeId> {
    let mut nodes = topology.nodes_in(region);
    nodes.sort_by_cached_key(|node| (node_rank(topology, *node, slot), score(*node, slot)));
    let rack = |node: &NodeId| topology.members.get(node)?.rack.as_deref();
    let active_count = nodes.partition_point(|node| node_rank(topology, *node, slot) == NodeRank::Active);
    for position in 1..REPLICATION_FACTOR.min(active_count) {
        let (chosen, rest) = nodes[..active_count].split_at_mut(position);
        let is_in_new_rack =
            |node: &NodeId| rack(node).is_none() || chosen.iter().all(|other| rack(other) != rack(node));
        if let Some(next) = rest.iter().position(is_in_new_rack) {
            rest[..=next].rotate_right(1);
        }
    }
    nodes
}

/// Returns the [`ranked_nodes`] that may accept an upload. Joining and leaving nodes are left out unless there are no
/// others, because a small region would otherwise depend on them for its majority.
pub fn eligible_nodes(topology: &Topology, region: RegionId, slot: u8) -> Vec<NodeId> {
    let mut nodes = ranked_nodes(topology, region, slot);
    let serving_count = nodes.partition_point(|node| node_rank(topology, *node, slot) <= NodeRank::Draining);
    if serving_count > 0 {
        nodes.truncate(serving_count);
    }
    nodes
}

/// Returns the nodes of a region that should store a slot: three, or all [`eligible_nodes`] of a smaller region.
pub fn holders(topology: &Topology, region: RegionId, slot: u8) -> Vec<NodeId> {
    let mut nodes = eligible_nodes(topology, region, slot);
    nodes.truncate(REPLICATION_FACTOR);
    nodes
}

/// Returns the number of copies that make a blob durable.
pub const fn majority(holder_count: usize) -> usize {
    holder_count / 2 + 1
}

fn node_rank(topology: &Topology, node: NodeId, slot: u8) -> NodeRank {
    let is_shed = topology.extension.shed_slots.get(&node).is_some_and(|slots| slots.contains(&slot));
    match topology.node_state(node) {
        Some(NodeState::Active) if is_shed => NodeRank::Full,
        Some(NodeState::Active) => NodeRank::Active,
        Some(NodeState::Draining) => NodeRank::Draining,
        Some(NodeState::Joining) => NodeRank::Joining,
        Some(NodeState::Leaving) | None => NodeRank::Leaving,
    }
}

/// SplitMix64 (Steele, Lea and Flood, 2014).
fn score(node: NodeId, slot: u8) -> u64 {
    let mut mixed = ((node.get() << 8) | u64::from(slot)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::cluster::Cluster;
    use std::collections::BTreeSet;

    const EU: RegionId = RegionId::new(1);

    fn topology_with_nodes(nodes: u64) -> Topology {
        let mut text = String::from("name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\n");
        text += "detection_shards = 1\n[[regions]]\nid = 1\nname = 'eu'\n";
        for id in 1..=nodes {
            text += &format!("[[regions.nodes]]\nid = {id}\nname = 'eu-{id}'\nlink = '127.0.0.{id}:1'\n");
            text += &format!("api = '127.0.0.{id}:2'\nmetrics = '127.0.0.{id}:3'\n");
        }
        Topology::seed(&Cluster::parse(&text).unwrap())
    }

    #[test]
    fn draining_node_moves_only_its_own_share_of_blobs() {
        let before = topology_with_nodes(5);
        let drained = NodeId::new(2);
        let mut after = before.clone();
        after.members.get_mut(&drained).unwrap().state = NodeState::Draining;
        for node in before.nodes_in(EU) {
            let share = (0..=u8::MAX).filter(|slot| holders(&before, EU, *slot).contains(&node)).count();
            assert!((128..=180).contains(&share), "{node} has {share} slots");
        }
        for slot in 0..=u8::MAX {
            let mut expected = ranked_nodes(&before, EU, slot);
            expected.sort_by_key(|node| *node == drained);
            assert_eq!(ranked_nodes(&after, EU, slot), expected);
        }
    }

    #[test]
    fn blob_placement_prefers_distinct_racks_and_active_nodes() {
        let mut topology = topology_with_nodes(5);
        for (member, rack) in topology.members.values_mut().zip(["a", "a", "a", "b", "c"]) {
            member.rack = Some(rack.into());
        }
        for slot in 0..=u8::MAX {
            let racks = holders(&topology, EU, slot).into_iter().map(|node| &topology.members[&node].rack);
            assert_eq!(racks.collect::<BTreeSet<_>>().len(), 3);
        }
        let states = [NodeState::Leaving, NodeState::Joining, NodeState::Draining];
        for (member, state) in topology.members.values_mut().zip(states) {
            member.state = state;
        }
        assert_eq!(ranked_nodes(&topology, EU, 7)[2..], [3, 2, 1].map(NodeId::new));
    }

    #[test]
    fn blob_placement_excludes_joining_and_leaving_nodes() {
        for (state, count) in [(NodeState::Joining, 1), (NodeState::Leaving, 1), (NodeState::Draining, 2)] {
            let mut topology = topology_with_nodes(3);
            topology.members.get_mut(&NodeId::new(2)).unwrap().state = state;
            topology.members.get_mut(&NodeId::new(3)).unwrap().state = NodeState::Joining;
            assert_eq!(holders(&topology, EU, 7), [1, 2].map(NodeId::new)[..count]);
        }
    }

    #[test]
    fn blob_placement_is_stable_across_releases() {
        let topology = topology_with_nodes(5);
        let placements = [0, 1, 255].map(|slot| holders(&topology, EU, slot));
        assert_eq!(placements, [[4, 5, 2], [3, 5, 4], [2, 1, 5]].map(|nodes| nodes.map(NodeId::new).to_vec()));
    }
}
