//! The replication of recordings' files, for the cluster's status. Files are copied separately from their rows, and may
//! lag behind them.

use super::report::Probe;
use crate::types::Stuck;
use model::{GroupId, NodeId, RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope, RepairBacklog};
use std::collections::BTreeMap;

/// The repair backlog of each region, by tenant.
pub(super) struct Backlogs(BTreeMap<RegionId, BTreeMap<TenantId, RepairBacklog>>);

impl Backlogs {
    /// Queries the reachable nodes of the regions that have a bucket.
    pub(super) async fn read(node: &Node, peers: &BTreeMap<NodeId, Probe>) -> Self {
        let control = node.control();
        let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
        let mut all = BTreeMap::new();
        for region in &control.topology.cluster.regions {
            if control.topology.is_replication_source(region.id)
                && !backlog::stored_buckets(&control, region.id).is_empty()
            {
                let mut nodes = control.topology.nodes_in(region.id);
                nodes.retain(|id| matches!(peers.get(id), Some(Probe::Reported(_))));
                let mut found = request.send(node, nodes).await;
                // A region that is being filled is not relied on yet.
                found.retain(|id, _| control.tenants.get(id).is_some_and(|tenant| tenant.allows_region(region.id)));
                all.insert(region.id, found);
            }
        }
        Self(all)
    }

    /// Returns the age of the oldest file of `from` that is missing in `to`, among the tenants of one group or of all.
    pub(super) fn exposed_ms(
        &self,
        node: &Node,
        (from, to): (RegionId, RegionId),
        group: Option<GroupId>,
    ) -> Option<u64> {
        let control = node.control();
        let counts = |tenant: TenantId| {
            group.is_none_or(|group| node.tenant_group_id(tenant) == group)
                && control
                    .tenants
                    .get(&tenant)
                    .is_some_and(|owner| owner.allows_region(from) && owner.allows_region(to))
        };
        let of = |region: RegionId| self.0.get(&region).into_iter().flatten().filter(|(tenant, _)| counts(**tenant));
        let unsent = of(from).filter_map(|(_, arrears)| arrears.unreplicated_since_ms);
        let unreceived = of(to).filter_map(|(_, arrears)| arrears.below_majority_since_ms.get(&from).copied());
        unsent.chain(unreceived).min().map(|since_ms| node.world.clock.wall_ms().saturating_sub(since_ms))
    }

    /// Reports absent recordings, and those that have had too few copies for longer than `late_ms`.
    pub(super) fn stuck(&self, node: &Node, late_ms: u64) -> Vec<Stuck> {
        let now_ms = node.world.clock.wall_ms();
        let mut stuck = Vec::new();
        let is_late = |since_ms: &u64| since_ms + late_ms < now_ms;
        for ((region, all), is_archive) in self.0.iter().flat_map(|region| [(region, false), (region, true)]) {
            let tenants = Vec::from_iter(all.iter().filter(|(id, _)| (**id == TenantId::PLATFORM) == is_archive));
            let kind = if is_archive { "archived events" } else { "recordings" };
            let mut sum = RepairBacklog::default();
            tenants.iter().for_each(|(_, arrears)| sum.add(arrears));
            let mut report = |why: String, since_ms: Option<u64>| {
                stuck.push(Stuck { what: format!("{kind} in region {}", node.region_name(*region)), why, since_ms });
            };
            if sum.absent > 0 {
                let owners =
                    tenants.iter().filter(|(_, one)| one.absent > 0).filter_map(|(id, _)| node.tenant_name(**id));
                let owners = if is_archive { "the archive".into() } else { owners.collect::<Vec<_>>().join(", ") };
                let remedy = match is_archive {
                    true => "`holdfast restore events`, or `holdfast tenants accept-loss platform`",
                    false => "`holdfast restore recordings`, or `holdfast tenants accept-loss`",
                };
                report(
                    format!("no node that responds has a copy of {} files of {owners}: see {remedy}", sum.absent),
                    None,
                );
            }
            // A change of the topology reports the files that it moves.
            if sum.below_majority_since_ms.values().any(is_late) && node.topology().running.is_none() {
                report(format!("{} files are on fewer than a majority of their nodes", sum.below_majority.files), None);
            }
            if let Some(since_ms) = sum.unreplicated_since_ms.filter(is_late) {
                report(format!("{} files are in no other region", sum.unreplicated), Some(since_ms));
            }
        }
        stuck
    }
}

/// Returns the reasons why this region is not known to have the files of all rows that it has applied.
pub(super) async fn lacking(node: &Node) -> Vec<String> {
    let tenants = backlog::tenants_with_blobs(&node.control(), node.region.id);
    let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
    if tenants.is_empty() {
        return Vec::new();
    }
    let found = request.send(node, node.topology().nodes_in(node.region.id)).await;
    let reason = |tenant: TenantId| {
        let state = match found.get(&tenant) {
            Some(RepairBacklog { absent: count @ 1.., .. }) => format!("{count} files have no copy that can be read"),
            None | Some(RepairBacklog { is_partial: true, .. }) => "their files are not checked yet".to_owned(),
            Some(arrears) if arrears.below_majority.files == 0 => return None,
            Some(arrears) => format!("{} files are not yet on a majority of their nodes", arrears.below_majority.files),
        };
        Some(format!("{}: {state}", backlog::describe_blobs(node, tenant)))
    };
    tenants.into_iter().filter_map(reason).collect()
}
