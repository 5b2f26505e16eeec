//! The replication of recordings' files, for the cluster's status. Files are copied separately from their rows, and may
//! lag behind them.

use super::peer_health::PeerHealth;
use crate::types::StuckItem;
use model::{GroupId, NodeId, RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope, RepairBacklog};
use std::collections::BTreeMap;

/// The repair backlog of each region, by tenant.
pub(super) struct RecordingBacklogs(BTreeMap<RegionId, BTreeMap<TenantId, RepairBacklog>>);

impl RecordingBacklogs {
    /// Queries the reachable nodes of the regions that have a bucket.
    pub(super) async fn fetch(node: &Node, peers: &BTreeMap<NodeId, PeerHealth>) -> Self {
        let control = node.control();
        let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
        let mut by_region = BTreeMap::new();
        for region in &control.topology.cluster.regions {
            if control.topology.is_replication_source(region.id)
                && !backlog::stored_buckets(&control, region.id).is_empty()
            {
                let mut nodes = control.topology.nodes_in(region.id);
                nodes.retain(|id| matches!(peers.get(id), Some(PeerHealth::Reported(_))));
                let mut by_tenant = request.send(node, nodes).await;
                // A region that is being filled is not relied on yet.
                by_tenant.retain(|id, _| control.tenants.get(id).is_some_and(|tenant| tenant.allows_region(region.id)));
                by_region.insert(region.id, by_tenant);
            }
        }
        Self(by_region)
    }

    /// Returns the age of the oldest file of `from` that is missing in `to`, among the tenants of one group or of all.
    pub(super) fn exposed_ms(
        &self,
        node: &Node,
        (from, to): (RegionId, RegionId),
        group: Option<GroupId>,
    ) -> Option<u64> {
        let control = node.control();
        let is_relevant = |tenant: TenantId| {
            group.is_none_or(|group| node.tenant_group_id(tenant) == group)
                && control
                    .tenants
                    .get(&tenant)
                    .is_some_and(|tenant_info| tenant_info.allows_region(from) && tenant_info.allows_region(to))
        };
        let backlogs_in =
            |region: RegionId| self.0.get(&region).into_iter().flatten().filter(|(tenant, _)| is_relevant(**tenant));
        let unsent = backlogs_in(from).filter_map(|(_, backlog)| backlog.unreplicated_since_ms);
        let unreceived = backlogs_in(to).filter_map(|(_, backlog)| backlog.below_majority_since_ms.get(&from).copied());
        unsent.chain(unreceived).min().map(|since_ms| node.world.clock.wall_ms().saturating_sub(since_ms))
    }

    /// Reports absent recordings, and those that have had too few copies for longer than `threshold_ms`.
    pub(super) fn stuck_items(&self, node: &Node, threshold_ms: u64) -> Vec<StuckItem> {
        let now_ms = node.world.clock.wall_ms();
        let mut stuck = Vec::new();
        let is_late = |since_ms: &u64| since_ms + threshold_ms < now_ms;
        for ((region, by_tenant), is_archive) in self.0.iter().flat_map(|region| [(region, false), (region, true)]) {
            let tenants = Vec::from_iter(by_tenant.iter().filter(|(id, _)| (**id == TenantId::PLATFORM) == is_archive));
            let kind = if is_archive { "archived events" } else { "recordings" };
            let mut total = RepairBacklog::default();
            tenants.iter().for_each(|(_, backlog)| total.add(backlog));
            let mut report = |reason: String, since_ms: Option<u64>| {
                stuck.push(StuckItem {
                    what: format!("{kind} in region {}", node.region_name(*region)),
                    why: reason,
                    since_ms,
                });
            };
            if total.absent > 0 {
                let owners = tenants
                    .iter()
                    .filter(|(_, backlog)| backlog.absent > 0)
                    .filter_map(|(id, _)| node.tenant_name(**id));
                let owners = if is_archive { "the archive".into() } else { owners.collect::<Vec<_>>().join(", ") };
                let remedy = match is_archive {
                    true => "`holdfast restore events`, or `holdfast tenants accept-loss platform`",
                    false => "`holdfast restore recordings`, or `holdfast tenants accept-loss`",
                };
                report(
                    format!("no node that responds has a copy of {} files of {owners}: see {remedy}", total.absent),
                    None,
                );
            }
            // A change of the topology reports the files that it moves.
            if total.below_majority_since_ms.values().any(is_late) && node.topology().running.is_none() {
                report(
                    format!("{} files are on fewer than a majority of their nodes", total.below_majority.files),
                    None,
                );
            }
            if let Some(since_ms) = total.unreplicated_since_ms.filter(is_late) {
                report(format!("{} files are in no other region", total.unreplicated), Some(since_ms));
            }
        }
        stuck
    }
}

/// Returns the reasons why this region is not known to have the files of all rows that it has applied.
pub(super) async fn describe_missing_files(node: &Node) -> Vec<String> {
    let tenants = backlog::tenants_with_blobs(&node.control(), node.region.id);
    let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
    if tenants.is_empty() {
        return Vec::new();
    }
    let by_tenant = request.send(node, node.topology().nodes_in(node.region.id)).await;
    let reason = |tenant: TenantId| {
        let state = match by_tenant.get(&tenant) {
            Some(RepairBacklog { absent: count @ 1.., .. }) => format!("{count} files have no copy that can be read"),
            None | Some(RepairBacklog { is_partial: true, .. }) => "their files are not checked yet".to_owned(),
            Some(backlog) if backlog.below_majority.files == 0 => return None,
            Some(backlog) => format!("{} files are not yet on a majority of their nodes", backlog.below_majority.files),
        };
        Some(format!("{}: {state}", backlog::describe_blobs(node, tenant)))
    };
    tenants.into_iter().filter_map(reason).collect()
}
