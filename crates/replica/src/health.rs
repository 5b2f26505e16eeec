//! Readiness of this node, and the replication lag of its region's changes.

use crate::node::Node;
use api::ApiResult;
use api::problem::{Problem, Unavailable};
use api::types::Health;
use model::topology::NodeState;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Node {
    pub fn health_view(&self) -> Health {
        let (node, region) = (self.local.name.clone(), self.region.name.clone());
        Health { status: "ok", clock: self.clocks.fault(), node, region }
    }

    /// Checks that the node is set up and not stopping, and that every group has a leader.
    pub fn readiness(&self) -> ApiResult<Health> {
        let not_ready = |reason, detail: String| Err(Problem::unavailable(reason, detail, Duration::from_secs(1)));
        if self.stopping.load(Ordering::Acquire) {
            return not_ready(Unavailable::ShuttingDown, "the node is stopping".into());
        }
        // Setting up the cluster creates the first session key.
        if self.control().keys.is_empty() {
            return not_ready(Unavailable::Starting, "the control plane has not been set up or read yet".into());
        }
        let topology = self.topology();
        if topology.state_of(self.local.id) != Some(NodeState::Active) {
            return not_ready(Unavailable::ShuttingDown, "the node is drained, joining or being removed".into());
        }
        if !topology.is_serving(self.region.id) {
            return not_ready(Unavailable::ShuttingDown, "the region is joining, fenced or being removed".into());
        }
        let leaderless = self.held().find(|data| !data.group.is_led()).map(|data| data.group.id());
        match leaderless {
            Some(group) => {
                not_ready(Unavailable::NoQuorum, format!("group {} has no leader with a majority", group.get()))
            }
            None => Ok(self.health_view()),
        }
    }

    /// Returns, for each other region, the age of the oldest change of this region that it has not made durable.
    pub fn exposure_ms(&self, data: &crate::node::DataGroup) -> Vec<(model::RegionId, u64)> {
        let (origin, now_ms) = (self.region.origin(), self.world.clock.wall_ms());
        // By partition: the changes that this region has (`vectors`), and those that each other one has acknowledged.
        let (vectors, progress) = (data.machine.vectors(), data.machine.progress());
        let age_of = |region: model::RegionId| {
            let acked = progress.get(&region);
            let oldest = vectors.iter().filter_map(|(partition, vector)| {
                let durable = acked.and_then(|acked| acked.get(partition)).map_or(0, |acked| acked.get(origin));
                let missing = (vector.get(origin) > durable)
                    .then(|| data.machine.changes_after(*partition, origin, durable, 1).ok()?.pop())
                    .flatten()?;
                Some(now_ms.saturating_sub(missing.header.hlc.wall_ms()))
            });
            oldest.max().unwrap_or(0)
        };
        let cluster = self.cluster();
        let others = cluster.regions.iter().map(|region| region.id).filter(|region| *region != self.region.id);
        others.map(|region| (region, age_of(region))).collect()
    }
}
