//! Replication between each pair of regions, put together from the reports of both ends.

use super::ClusterOverview;
use super::counters::NodeCounters;
use super::peer_health::PeerHealth;
use super::recordings::RecordingBacklogs;
use crate::types::RegionLink;
use bia::Disruption;
use model::cluster::Region;
use model::{NodeId, TenantId};
use replication::inbox::LinkState;
use std::collections::BTreeMap;
use store::replication::links::link_state_name;

impl ClusterOverview {
    /// Returns a link for each direction between two regions.
    pub(super) fn region_links(
        &self,
        peers: &BTreeMap<NodeId, PeerHealth>,
        counters: &BTreeMap<NodeId, NodeCounters>,
        backlogs: &RecordingBacklogs,
    ) -> Vec<RegionLink> {
        let regions = &self.node.cluster().regions;
        let pairs = regions.iter().flat_map(|from| regions.iter().map(move |to| (from, to)));
        let link = |(from, to): (&Region, &Region)| {
            let is_source = self.node.topology().is_replication_source(from.id);
            let (state, behind) = if is_source { link_progress(peers, from, to) } else { ("fenced", None) };
            // A follower that lags knows fewer acknowledgements than its leader, so only leaders report exposure.
            let exposed = from.nodes.iter().filter_map(|node| counters.get(&node.id)?.exposed_ms.get(&to.id));
            RegionLink {
                from: from.name.clone(),
                to: to.name.clone(),
                state: state.into(),
                behind,
                lag_ms: behind.and_then(|_| self.history.lock().lag_ms(from, to)),
                exposed_ms: exposed.max().copied().max(backlogs.exposed_ms(&self.node, (from.id, to.id), None)),
                target_ms: self.recovery_point_ms(from, to),
            }
        };
        pairs.filter(|(from, to)| from.id != to.id).map(link).collect()
    }

    /// Returns the strictest recovery point objective for the loss of a region, among the tenants of both regions.
    fn recovery_point_ms(&self, from: &Region, to: &Region) -> Option<u64> {
        let control = self.node.control();
        let tenants = control.tenants.values().filter(|tenant| tenant.id != TenantId::PLATFORM);
        let shared = tenants.filter(|tenant| tenant.allows_region(from.id) && tenant.allows_region(to.id));
        let shared: Vec<_> = shared.map(|tenant| &**tenant).collect();
        self.backups.objectives().rpo_ms(&shared, Disruption::RegionDestroyed)
    }
}

/// Returns the first state other than `Live` among the groups' links, and the number of changes that `to` lacks.
fn link_progress(peers: &BTreeMap<NodeId, PeerHealth>, from: &Region, to: &Region) -> (&'static str, Option<u64>) {
    let is_silent =
        |region: &Region| region.nodes.iter().all(|node| matches!(peers.get(&node.id), Some(PeerHealth::Unreachable)));
    let reported = to.nodes.iter().filter_map(|node| match peers.get(&node.id) {
        Some(PeerHealth::Reported(report)) => Some(&report.links),
        _ => None,
    });
    let links: Vec<_> = reported.flatten().filter(|(_, source, _)| *source == from.id).map(|(.., link)| link).collect();
    if is_silent(from) || links.is_empty() {
        return ("unreachable", None);
    }
    let worst = links.iter().map(|link| link.state).find(|state| *state != LinkState::Live);
    (link_state_name(worst.unwrap_or(LinkState::Live)), links.iter().map(|link| link.behind).sum())
}
