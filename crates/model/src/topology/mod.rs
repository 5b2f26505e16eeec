//! The topology: the current nodes and regions of a cluster, and the target placement of each replica and partition.
//!
//! The control group stores it, and each change increments its epoch. Until a cluster is adopted, its topology has
//! epoch 0 and is derived from `cluster.toml`: every node votes in every group. Groups converge on the [`Layout`] by
//! themselves, so it says where data should be, and never proves where it is.
//!
//! Invariant: a topology whose extension has only default values is encoded in the first format, so nodes of older
//! releases can decode it.

mod change;
mod extension;
mod layout;
mod node;
mod region;
mod reseed;
mod residence;
mod trust;

pub use change::{ChangeKind, FinishedChange, HEALING_AUTHOR, RunningChange};
pub use extension::{HealingSettings, Outage, TopologyExtension};
pub use layout::{GROUPS_MAX, Layout, REPLICATION_FACTOR};
pub use node::{FormerNode, JoinToken, KeyDestruction, Member, NodeState};
pub use region::*;
pub use residence::*;
pub use trust::*;

use crate::cluster::{Cluster, Environment};
use crate::{GroupId, NodeId, PartitionId, RegionId, TenantId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Topology {
    /// The version; 0 until the cluster is adopted.
    #[serde(skip)]
    pub epoch: u64,
    /// The current regions and nodes, including those that are joining or leaving.
    pub cluster: Cluster,
    /// The description at the time of adoption. Earlier log entries were applied with it, and must be replayed with it.
    pub founding: Cluster,
    pub members: BTreeMap<NodeId, Member>,
    /// The regions that are joining, fenced or leaving. All others are serving.
    pub regions: BTreeMap<RegionId, RegionState>,
    pub layout: Layout,
    /// The groups in which some region may still have a partition, besides the one in the layout.
    pub unsettled: BTreeMap<PartitionId, BTreeSet<GroupId>>,
    /// The tenants whose regions were changed.
    pub residences: BTreeMap<TenantId, Residence>,
    /// The unexpired tokens for new nodes, by their hash.
    pub tokens: BTreeMap<[u8; 32], JoinToken>,
    pub trust: Trust,
    pub running: Option<RunningChange>,
    /// The latest changes that have ended, oldest first.
    pub finished: Vec<FinishedChange>,
    pub former_nodes: BTreeMap<NodeId, FormerNode>,
    pub former_regions: BTreeMap<RegionId, FormerRegion>,
    /// The known losses of the regions that were fenced, as of their last cut.
    pub losses: BTreeMap<RegionId, RegionLosses>,
    #[serde(skip)]
    pub extension: TopologyExtension,
}

/// Takes the place of the epoch at the start of the second format; the extension and the first format follow it.
const EXTENDED_FORMAT_MARKER: u64 = u64::MAX;

impl Serialize for Topology {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Rest<'a>(#[serde(with = "Topology")] &'a Topology);
        match self.extension == TopologyExtension::default() {
            true => (self.epoch, Rest(self)).serialize(serializer),
            false => (EXTENDED_FORMAT_MARKER, (&self.extension, self.epoch), Rest(self)).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Topology {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, TopologyVisitor)
    }
}

struct TopologyVisitor;

impl<'de> de::Visitor<'de> for TopologyVisitor {
    type Value = Topology;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a topology")
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut parts: A) -> Result<Topology, A::Error> {
        #[derive(Deserialize)]
        struct Rest(#[serde(with = "Topology")] Topology);
        let truncated = || de::Error::custom("truncated topology");
        let (extension, epoch) = match parts.next_element()?.ok_or_else(truncated)? {
            EXTENDED_FORMAT_MARKER => parts.next_element()?.ok_or_else(truncated)?,
            epoch => (TopologyExtension::default(), epoch),
        };
        let Rest(rest) = parts.next_element()?.ok_or_else(truncated)?;
        Ok(Topology { epoch, extension, ..rest })
    }
}

impl Default for Topology {
    /// Returns the topology of a cluster without nodes.
    fn default() -> Self {
        let name = String::new();
        let environment = Environment::Development;
        let regions = Vec::new();
        let links = Vec::new();
        Self::seed(&Cluster { name, environment, partitions: 1, groups: 1, detection_shards: 1, regions, links })
    }
}

impl Topology {
    /// Returns the topology of a cluster that is not adopted.
    pub fn seed(cluster: &Cluster) -> Self {
        Self {
            epoch: 0,
            cluster: cluster.clone(),
            founding: cluster.clone(),
            members: cluster.nodes().map(|(_, node)| (node.id, Member::default())).collect(),
            regions: BTreeMap::new(),
            layout: Layout::fully_replicated(cluster),
            unsettled: BTreeMap::new(),
            residences: BTreeMap::new(),
            tokens: BTreeMap::new(),
            trust: Trust::default(),
            running: None,
            finished: Vec::new(),
            former_nodes: BTreeMap::new(),
            former_regions: BTreeMap::new(),
            losses: BTreeMap::new(),
            extension: TopologyExtension::default(),
        }
    }

    pub const fn is_adopted(&self) -> bool {
        self.epoch > 0
    }

    /// Returns a copy with the next epoch, to be changed and committed.
    #[must_use]
    pub fn next(&self) -> Self {
        Self { epoch: self.epoch + 1, ..self.clone() }
    }

    /// Returns the state of a node, or `None` if it is not in the cluster.
    pub fn node_state(&self, node: NodeId) -> Option<NodeState> {
        self.members.get(&node).map(|member| member.state)
    }

    /// Returns whether healing has drained a node because it seemed dead.
    pub fn is_evacuated(&self, node: NodeId) -> bool {
        matches!(self.extension.outages.get(&node), Some(Outage::First | Outage::Repeated))
    }

    /// Returns whether the running change is to remove a node, alone or with its region.
    pub fn is_removing(&self, node: NodeId) -> bool {
        match self.running.as_ref().map(|running| &running.change) {
            Some(ChangeKind::RemoveNode { node: removed, .. }) => *removed == node,
            Some(ChangeKind::RemoveRegion(region)) => self.node_region(node) == Some(*region),
            _ => false,
        }
    }

    pub fn node_region(&self, node: NodeId) -> Option<RegionId> {
        self.cluster.node(node).map(|(region, _)| region.id)
    }

    /// Returns the nodes of a region, in any state.
    pub fn nodes_in(&self, region: RegionId) -> Vec<NodeId> {
        self.cluster.region(region).into_iter().flat_map(|region| &region.nodes).map(|node| node.id).collect()
    }

    /// Returns the name of a current or former node, or else its id.
    pub fn node_name(&self, id: NodeId) -> String {
        let current = self.cluster.node(id).map(|(_, node)| &node.name);
        current.or_else(|| Some(&self.former_nodes.get(&id)?.name)).map_or_else(|| id.to_string(), String::clone)
    }

    /// Returns the name of a current or former region, or else its id.
    pub fn region_name(&self, id: RegionId) -> String {
        let current = self.cluster.region(id).map(|region| &region.name);
        current.or_else(|| Some(&self.former_regions.get(&id)?.name)).map_or_else(|| id.to_string(), String::clone)
    }

    /// Returns the number of data groups in each region. `cluster.groups` is only the initial number.
    pub fn group_count(&self) -> u16 {
        self.layout.replicas.last_key_value().map_or(self.cluster.groups, |((_, last), _)| last.get() + 1)
    }

    pub fn group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..self.group_count()).map(GroupId::new)
    }

    /// Returns the target group of a partition, which is the same in every region.
    pub fn partition_group(&self, partition: PartitionId) -> GroupId {
        self.layout.moved_partitions.get(&partition).copied().unwrap_or_else(|| partition.group(self.cluster.groups))
    }

    /// Returns the target voters of a group, the preferred leader first. `region` is ignored for the control group.
    pub fn voters(&self, region: RegionId, group: GroupId) -> &[NodeId] {
        match group {
            GroupId::CONTROL => &self.layout.control,
            _ => self.layout.replicas.get(&(region, group)).map_or(&[], Vec::as_slice),
        }
    }

    /// Returns the target members of a group. Every node is in the control group and in its region's home group.
    pub fn target_members(&self, region: RegionId, group: GroupId) -> BTreeSet<NodeId> {
        match group {
            GroupId::CONTROL => self.members.keys().copied().collect(),
            _ if group == self.cluster.home_group() => self.nodes_in(region).into_iter().collect(),
            _ => self.voters(region, group).iter().copied().collect(),
        }
    }

    /// Returns the nodes of a region in the order in which to try them for a group: its target voters first. Those are
    /// rotated by `rotation`, to spread the load.
    pub fn candidates(&self, region: RegionId, group: GroupId, rotation: usize) -> Vec<NodeId> {
        let mut nodes = self.voters(region, group).to_vec();
        let count = nodes.len().max(1);
        nodes.rotate_left(rotation % count);
        let others: Vec<NodeId> = self.nodes_in(region).into_iter().filter(|node| !nodes.contains(node)).collect();
        [nodes, others].concat()
    }
}
