//! Readiness of this node, the regions that serve, and the replication lag of this region's changes.

use crate::node::Node;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Health;
use model::RegionId;
use model::topology::{NodeState, RegionState};
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Node {
    pub fn health_view(&self) -> Health {
        let node = self.local.name.clone();
        let region = self.region.name.clone();
        Health { status: "ok", clock: self.clocks.skew_warning(), node, region }
    }

    /// Checks that the node should get clients: it is set up, active and not stopping, and every group has a leader and
    /// has caught up with it.
    pub fn readiness(&self) -> ApiResult<Health> {
        self.readiness_in(&[NodeState::Active])
    }

    /// Like [`Self::readiness`], but a drained node passes too: it serves its groups, and relays other requests.
    pub fn serving_readiness(&self) -> ApiResult<Health> {
        self.readiness_in(&[NodeState::Active, NodeState::Draining])
    }

    fn readiness_in(&self, states: &[NodeState]) -> ApiResult<Health> {
        let not_ready = |reason, detail: String| Err(Problem::unavailable(reason, detail, Duration::from_secs(1)));
        if self.stopping.load(Ordering::Acquire) {
            return not_ready(UnavailableReason::ShuttingDown, "the node is stopping".into());
        }
        // Setting up the cluster creates the first session key.
        if self.control().session_keys.is_empty() {
            return not_ready(UnavailableReason::Starting, "the control plane has not been set up or read yet".into());
        }
        let topology = self.topology();
        if !topology.node_state(self.local.id).is_some_and(|state| states.contains(&state)) {
            return not_ready(UnavailableReason::ShuttingDown, "the node is drained, joining or being removed".into());
        }
        if !topology.is_serving(self.region.id) {
            return not_ready(UnavailableReason::ShuttingDown, "the region is joining, fenced or being removed".into());
        }
        // The first election of an added group concerns no client.
        let is_used = |data_group: &&crate::DataGroup| {
            data_group.group.id().get() < self.partitioning.groups || data_group.machine.audit_head().0 > 0
        };
        if let Some(data_group) =
            self.held_groups().filter(is_used).find(|data_group| !data_group.group.has_live_leader())
        {
            let group = data_group.group.id().get();
            return not_ready(UnavailableReason::NoQuorum, format!("group {group} has no leader with a majority"));
        }
        if let Some(data_group) =
            self.held_groups().filter(is_used).find(|data_group| !data_group.group.has_caught_up())
        {
            let group = data_group.group.id().get();
            let applied = data_group.group.applied_index().unwrap_or(0);
            return not_ready(
                UnavailableReason::Starting,
                format!("group {group} is catching up, and is at entry {applied}"),
            );
        }
        if self.held_groups().any(|data_group| !self.rollback_check.is_writable(data_group.group.id())) {
            return not_ready(UnavailableReason::Starting, "the node's rollback check has not finished".into());
        }
        Ok(self.health_view())
    }

    /// Returns the regions that neither join, leave nor are fenced, in their order.
    pub fn serving_regions(&self) -> Vec<RegionId> {
        self.known_topology.with(|topology| {
            topology.cluster.regions.iter().map(|region| region.id).filter(|id| topology.is_serving(*id)).collect()
        })
    }

    /// Returns the regions whose unfinished work this region does: its own and, if it is the first serving region, the
    /// regions that were removed.
    pub fn represented_regions(&self) -> Vec<RegionId> {
        let mut regions = vec![self.region.id];
        if self.serving_regions().first() == Some(&self.region.id) {
            regions.extend(self.topology().former_regions.keys());
        }
        regions
    }

    /// Returns, for each other region that has joined, the age of the oldest change of this region that it has not made
    /// durable. It is empty for a group that this node does not hold.
    pub fn replication_lag_ms(&self, data_group: &crate::node::DataGroup) -> Vec<(RegionId, u64)> {
        if !self.holds(data_group.group.id()) {
            return Vec::new();
        }
        let origin = self.region.origin();
        let now_ms = self.world.clock.wall_ms();
        // By partition: the changes that this region has (`vectors`), and those that each other one has acknowledged.
        let vectors = data_group.machine.vectors();
        let progress = data_group.machine.region_progress();
        let lag_of = |region: RegionId| {
            let acked = progress.get(&region);
            let owned = vectors.iter().filter(|(partition, _)| data_group.machine.owns(**partition));
            let oldest = owned.filter_map(|(partition, vector)| {
                let durable = acked.and_then(|acked| acked.get(partition)).map_or(0, |acked| acked.get(origin));
                let missing = (vector.get(origin) > durable)
                    .then(|| data_group.machine.changes_after(*partition, origin, durable, 1).ok()?.pop())
                    .flatten()?;
                Some(now_ms.saturating_sub(missing.header.hlc.wall_ms()))
            });
            oldest.max().unwrap_or(0)
        };
        let topology = self.topology();
        let is_joining = |region: &RegionId| matches!(topology.regions.get(region), Some(RegionState::Joining { .. }));
        let regions = topology.cluster.regions.iter().map(|region| region.id);
        regions
            .filter(|region| *region != self.region.id && !is_joining(region))
            .map(|region| (region, lag_of(region)))
            .collect()
    }
}
