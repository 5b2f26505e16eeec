//! The topology with which a restored cluster starts. Its nodes know only `cluster.toml`, and its Raft logs start
//! empty.
//!
//! Invariant: the new epoch is higher than those of the restored topology and of the last backup, and every node or
//! region of those two that the new description omits is recorded as former, so that its id is never reused.

use super::{Cuts, FormerNode, FormerRegion, Layout, REPLICATION_FACTOR, Residence, Topology};
use crate::cluster::Cluster;
use crate::{GroupId, NodeId, PartitionId, RegionId, Tenant};
use std::collections::{BTreeMap, BTreeSet};

/// The number of epochs that a restore skips, because backups of other regions may know later ones.
const EPOCHS_SKIPPED: u64 = 1_000;

impl Topology {
    /// Returns the topology that follows this one after a restore. `latest` is the topology in the last backup.
    ///
    /// # Errors
    /// The description has a node or region that was gone at the restored point in time, or gives an id to another
    /// region.
    pub fn reseed(&self, latest: &Self, description: &Cluster, now_ms: u64) -> Result<Self, String> {
        self.check_ids(latest, description)?;
        let mut next = Self { epoch: self.epoch.max(latest.epoch) + EPOCHS_SKIPPED, ..Self::seed(description) };
        for (id, member) in &mut next.members {
            member.rack = self.members.get(id).and_then(|before| before.rack.clone());
        }
        next.layout = Layout {
            moved_partitions: self.layout.moved_partitions.clone(),
            ..next.balanced_layout(self.group_count().max(latest.group_count()))
        };
        next.extension.healing = latest.extension.healing;
        // Each region is restored at a different stage of its own moves, so a partition that has ever moved may be in
        // any group.
        let moved = [self, latest]
            .into_iter()
            .flat_map(|topology| topology.layout.moved_partitions.keys().chain(topology.unsettled.keys()));
        for partition in moved.copied().collect::<BTreeSet<PartitionId>>() {
            let target = next.partition_group(partition);
            let others = next.group_ids().filter(|group| *group != target).collect();
            next.unsettled.insert(partition, others);
        }
        next.finished.clone_from(&self.finished);
        next.record_former_members(self, latest, now_ms);
        Ok(next)
    }

    /// Carries over the revoked nodes and retired authorities of the last backup. Its online authorities are retired
    /// too: their signature was safe only together with the pinned keys, which the new machines do not have.
    ///
    /// Fails if this topology has a node whose key may be compromised.
    pub fn inherit_revocations(&mut self, before: &Self, latest: &Self) -> Result<(), String> {
        for root in
            [before, latest].into_iter().flat_map(|source| source.trust.retired.iter().chain(&source.trust.online))
        {
            if !self.trust.retired.contains(root) {
                self.trust.retired.push(root.clone());
            }
        }
        let is_distrusted = |id: &&NodeId| {
            latest.trust.revoked.contains(id)
                || latest.former_nodes.get(id).is_some_and(|source| source.destruction.is_none())
        };
        match self.members.keys().find(is_distrusted).map(|id| self.node_name(*id)) {
            Some(name) => Err(format!("node {name} was revoked or struck off later, and needs another id and name")),
            None => Ok(()),
        }
    }

    /// Carries a tenant's residence over from the topology `before` the restore. Returns its regions that still exist.
    ///
    /// A move in progress is abandoned: regions that were copying the tenant erase their copy.
    pub fn restore_residence(&mut self, before: &Self, tenant: &Tenant) -> Vec<RegionId> {
        let exists = |region: &RegionId| self.cluster.region(*region).is_some();
        let regions: Vec<RegionId> = tenant.allowed_regions.iter().copied().filter(exists).collect();
        let old = before.residences.get(&tenant.id);
        if old.is_some() || regions != tenant.allowed_regions {
            let mut residence = Residence { epoch: self.epoch, moving: None, ..old.cloned().unwrap_or_default() };
            residence.former.extend(&residence.filling);
            residence.leaving.append(&mut residence.filling);
            residence.leaving.retain(exists);
            residence.added.retain(exists);
            self.residences.insert(tenant.id, residence);
        }
        regions
    }

    fn check_ids(&self, latest: &Self, description: &Cluster) -> Result<(), String> {
        for region in &description.regions {
            let name = &region.name;
            let id = region.id;
            if self.former_regions.contains_key(&id) {
                return Err(format!("region {name} has id = {}, which is that of a removed region", id.get()));
            }
            let is_known =
                |topology: &&Self| topology.cluster.region(id).is_some() || topology.former_regions.contains_key(&id);
            let mut names = [self, latest].into_iter().filter(is_known).map(|topology| topology.region_name(id));
            if let Some(other) = names.find(|other| other != name) {
                return Err(format!("region {name} has id = {}, which is that of region {other}", id.get()));
            }
        }
        match description.nodes().find(|(_, node)| self.former_nodes.contains_key(&node.id)) {
            Some((_, node)) => {
                Err(format!("node {} has id = {}, which is that of a removed node", node.name, node.id.get()))
            }
            None => Ok(()),
        }
    }

    /// Returns voters for all groups: in different racks if possible, and the same number of groups for each node.
    fn balanced_layout(&self, groups: u16) -> Layout {
        let mut layout = Layout::default();
        let mut loads = BTreeMap::new();
        for region in self.cluster.regions.iter().map(|region| region.id) {
            layout.control.extend(self.choose_voters(region, &mut BTreeMap::new()));
            for group in (0..groups).map(GroupId::new) {
                layout.replicas.insert((region, group), self.choose_voters(region, &mut loads));
            }
        }
        layout
    }

    fn choose_voters(&self, region: RegionId, loads: &mut BTreeMap<NodeId, u32>) -> Vec<NodeId> {
        let rack = |node: NodeId| self.members.get(&node).and_then(|member| member.rack.as_deref());
        let mut voters: Vec<NodeId> = Vec::new();
        while voters.len() < REPLICATION_FACTOR {
            let voters_in_rack = |node: NodeId| {
                voters.iter().filter(|voter| rack(node).is_some() && rack(**voter) == rack(node)).count()
            };
            let candidates = self.nodes_in(region).into_iter().filter(|node| !voters.contains(node));
            let Some(best) = candidates.min_by_key(|node| (voters_in_rack(*node), loads.get(node).copied(), *node))
            else {
                break;
            };
            *loads.entry(best).or_default() += 1;
            voters.push(best);
        }
        voters
    }

    /// Records the nodes and regions that the description omits, so that their ids are never reused.
    fn record_former_members(&mut self, before: &Self, latest: &Self, now_ms: u64) {
        let mut nodes = before.former_nodes.clone();
        let mut regions = before.former_regions.clone();
        nodes.extend(latest.former_nodes.clone());
        // The changes that such a region had handed over since the restored point in time are gone.
        let lost = |name: &str| FormerRegion { name: name.to_owned(), removed_ms: now_ms, cuts: Some(Cuts::new()) };
        for region in before.cluster.regions.iter().chain(&latest.cluster.regions) {
            regions.entry(region.id).or_insert_with(|| lost(&region.name));
            for node in &region.nodes {
                let name = node.name.clone();
                let region = region.name.clone();
                nodes.entry(node.id).or_insert(FormerNode { name, region, removed_ms: now_ms, destruction: None });
            }
        }
        for (id, region) in &latest.former_regions {
            regions.entry(*id).or_insert_with(|| lost(&region.name));
        }
        nodes.retain(|id, _| !self.members.contains_key(id));
        regions.retain(|id, _| self.cluster.region(*id).is_none());
        self.former_nodes = nodes;
        self.former_regions = regions;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TenantId;

    /// Returns a cluster with five groups, and regions with these ids and nodes.
    fn cluster(regions: &[(u16, &[u64])]) -> Cluster {
        let mut text = "name = 'c'\nenvironment = 'qa'\ngroups = 5\n".to_owned();
        for (region, nodes) in regions {
            text += &format!("[[regions]]\nid = {region}\nname = 'r{region}'\n");
            for id in *nodes {
                text += &format!("[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n");
                text += &format!("link = 'h:{id}'\napi = 'h:{id}'\nmetrics = 'h:{}'\n", 100 + id);
            }
        }
        Cluster::parse(&text).unwrap()
    }

    fn adopted_topology(epoch: u64, regions: &[(u16, &[u64])]) -> Topology {
        Topology { epoch, ..Topology::seed(&cluster(regions)) }
    }

    #[test]
    fn restored_topology_never_reuses_ids_of_removed_nodes_or_regions() {
        let mut restored = adopted_topology(3, &[(1, &[1, 2]), (2, &[3])]);
        let latest = adopted_topology(9, &[(1, &[1, 4]), (3, &[5])]);
        restored.layout.moved_partitions.insert(PartitionId::new(7), GroupId::new(0));
        let description = cluster(&[(1, &[1, 6, 7, 8, 9])]);
        let next = restored.reseed(&latest, &description, 50).unwrap();
        assert!(
            next.epoch > latest.epoch
                && next.founding == description
                && next.layout.control.len() == REPLICATION_FACTOR
        );
        for node in next.members.keys() {
            assert_eq!(
                next.layout.replicas.values().filter(|voters| voters.contains(node)).count(),
                REPLICATION_FACTOR
            );
        }
        assert_eq!(next.partition_group(PartitionId::new(7)), GroupId::new(0));
        assert_eq!(next.unsettled[&PartitionId::new(7)].len(), 4);
        assert!(next.former_nodes.keys().map(|id| id.get()).eq([2, 3, 4, 5]));
        assert!(next.former_regions.keys().map(|id| id.get()).eq([2, 3]));
        let reseed_error = |regions: &[(u16, &[u64])]| next.reseed(&next, &cluster(regions), 60).unwrap_err();
        assert!(reseed_error(&[(1, &[1, 2])]).contains("removed node"));
        assert!(reseed_error(&[(1, &[1]), (2, &[10])]).contains("removed region"));
    }

    #[test]
    fn cluster_restore_discards_unfinished_tenant_copy() {
        let [one, two, three] = [1, 2, 3].map(RegionId::new);
        let id = TenantId::new(5);
        let allowed_regions = vec![three, one];
        let tenant = Tenant { id, name: "acme".into(), allowed_regions, continuity_class: 1, tables: Vec::new() };
        let mut restored = adopted_topology(3, &[(1, &[1]), (2, &[2]), (3, &[3])]);
        restored.residences.insert(id, Residence { filling: [two].into(), ..Residence::default() });
        let mut next = restored.reseed(&restored, &cluster(&[(1, &[1]), (2, &[2])]), 0).unwrap();
        assert_eq!(next.restore_residence(&restored, &tenant), [one]);
        let Residence { leaving, former, .. } = &next.residences[&id];
        assert!(!next.replicates_to(&tenant, two) && leaving.contains(&two) && former.contains(&two));
    }
}
