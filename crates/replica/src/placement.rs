//! The location of data, as this node knows it: the nodes and regions, the group of each partition, its own replicas.
//!
//! A node has an object for every group of its region, but an empty state in those that it does not hold. Code that
//! reads a group's state must therefore check [`Node::holds`], or run for a request that was routed to a holder.
//!
//! Invariant: a tenant counts as served here only while this node holds its group and that group owns its partition.

use crate::{DataGroup, Node};
use api::relay::TenantLocation;
use model::cluster::{Cluster, Node as NodeConfig};
use model::{GroupId, NodeId, PartitionId, RegionId, TenantId, Topology};
use std::sync::Arc;

impl Node {
    /// Returns the newest topology that this node knows. The topology in [`Node::control`] may be older.
    pub fn topology(&self) -> Arc<Topology> {
        self.known_topology.get()
    }

    pub fn is_adopted(&self) -> bool {
        self.known_topology.with(Topology::is_adopted)
    }

    /// Returns the current regions and nodes, with the current incarnation of this node's region.
    pub fn cluster(&self) -> Arc<Cluster> {
        let topology = self.topology();
        let mut cached = self.cluster_cache.lock();
        if let Some((_, cluster)) = cached.as_ref().filter(|(epoch, _)| *epoch >= topology.epoch) {
            return Arc::clone(cluster);
        }
        let mut cluster = topology.cluster.clone();
        let local_region = cluster.regions.iter_mut().filter(|region| region.id == self.region.id);
        local_region.for_each(|region| region.incarnation = self.region.incarnation);
        Arc::clone(&cached.insert((topology.epoch, Arc::new(cluster))).1)
    }

    /// Returns the current nodes of this region, including this one.
    pub fn region_nodes(&self) -> Vec<NodeConfig> {
        self.known_topology
            .with(|topology| topology.cluster.region(self.region.id).map(|region| region.nodes.clone()))
            .unwrap_or_default()
    }

    /// Returns the nodes of any region in the order in which to ask them for a group.
    pub fn candidate_nodes(&self, region: RegionId, group: GroupId) -> Vec<NodeId> {
        let topology = self.topology();
        let local_index = topology.nodes_in(self.region.id).iter().position(|id| *id == self.local.id);
        topology.candidates(region, group, local_index.unwrap_or(0))
    }

    pub fn tenant_partition(&self, tenant: TenantId) -> PartitionId {
        tenant.partition(self.partitioning.partitions)
    }

    /// Returns the group that has a tenant in this region.
    pub fn tenant_group_id(&self, tenant: TenantId) -> GroupId {
        self.partition_group_id(self.tenant_partition(tenant))
    }

    /// Returns the group that has a partition in this region, as the home group has recorded it.
    pub fn partition_group_id(&self, partition: PartitionId) -> GroupId {
        // Until this node has opened an added group, it acts like one whose route is outdated.
        self.home_group()
            .machine
            .route(partition)
            .filter(|group| self.data_groups.contains_key(group))
            .unwrap_or_else(|| partition.group(self.partitioning.groups))
    }

    /// Returns the id of [`Node::home_group`]. The platform's partition never moves.
    pub fn home_group_id(&self) -> GroupId {
        self.tenant_partition(TenantId::PLATFORM).group(self.partitioning.groups)
    }

    /// Returns whether this node has a replica of a group that has caught up. It may lag like any follower.
    pub fn holds(&self, group: GroupId) -> bool {
        if !self.is_adopted() || group == GroupId::CONTROL || group == self.home_group_id() {
            return true;
        }
        // A node that was removed from a group may never be told.
        let is_voter =
            || self.known_topology.with(|topology| topology.voters(self.region.id, group).contains(&self.local.id));
        self.data_groups.get(&group).is_some_and(|data_group| {
            data_group.group.is_member() && (is_voter() || data_group.group.has_live_leader())
        })
    }

    /// Returns the nodes that store archives of events in the previous release: the voters of the home group, or all
    /// nodes if healing was never configured.
    pub fn archive_nodes(&self) -> Vec<NodeId> {
        let topology = self.topology();
        let voters = topology.voters(self.region.id, self.home_group_id());
        let is_shared = self.control().heals_by_default || topology.extension.healing.is_enabled.is_some();
        if is_shared && voters.len() >= model::topology::REPLICATION_FACTOR {
            voters.to_vec()
        } else {
            topology.nodes_in(self.region.id)
        }
    }

    /// Returns the data groups that this node holds.
    pub fn held_groups(&self) -> impl Iterator<Item = &DataGroup> {
        self.data_groups.values().filter(|data_group| self.holds(data_group.group.id()))
    }

    /// Returns whether [`Node::tenant_group`] has a tenant's partition.
    pub fn serves(&self, tenant: TenantId) -> bool {
        self.tenant_location(tenant) != TenantLocation::Elsewhere
    }

    /// Returns where a tenant's requests are served. Compare it before and after a read outside of a routed request.
    pub fn tenant_location(&self, tenant: TenantId) -> TenantLocation {
        let partition = self.tenant_partition(tenant);
        let data_group = self.tenant_group(tenant);
        let version =
            (data_group.group.id().get(), data_group.machine.generation(partition), data_group.group.deletion_count());
        if !self.holds(data_group.group.id()) || !data_group.machine.owns(partition) {
            return TenantLocation::Elsewhere;
        }
        let may_move = self
            .known_topology
            .with(|topology| topology.running.is_some() || topology.unsettled.contains_key(&partition));
        TenantLocation::Here { version, may_move }
    }
}
