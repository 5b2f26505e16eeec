//! The target voters of each group, and the target group of each partition.

use crate::cluster::Cluster;
use crate::{GroupId, NodeId, PartitionId, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of voters of a data group, and of a region's voters in the control group, if it has enough nodes.
pub const REPLICATION_FACTOR: usize = 3;
/// Maximum number of data groups in a region.
pub const GROUPS_MAX: u16 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The voters of the control group.
    pub control: Vec<NodeId>,
    /// The voters of each data group, the preferred leader first.
    pub replicas: BTreeMap<(RegionId, GroupId), Vec<NodeId>>,
    /// The partitions that are not in the group `partition mod groups`. It is the same in all regions.
    pub moved_partitions: BTreeMap<PartitionId, GroupId>,
}

impl Layout {
    /// Returns the layout in which every node votes in every group.
    pub fn fully_replicated(cluster: &Cluster) -> Self {
        let mut replicas = BTreeMap::new();
        for region in &cluster.regions {
            let nodes: Vec<NodeId> = region.nodes.iter().map(|node| node.id).collect();
            replicas.extend((0..cluster.groups).map(|group| ((region.id, GroupId::new(group)), nodes.clone())));
        }
        Self {
            control: cluster.nodes().map(|(_, node)| node.id).collect(),
            replicas,
            moved_partitions: BTreeMap::new(),
        }
    }
}
