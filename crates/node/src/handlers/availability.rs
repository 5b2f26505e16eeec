//! Health, endpoints, and metrics of groups and links.

use crate::node::Node;
use api::core::Answer;
use api::problem::{Problem, Unavailable};
use api::types::{Endpoints, Health, RegionEndpoints};
use replication::inbox::State;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[async_trait::async_trait]
impl api::core::Availability for Node {
    async fn health(&self) -> Answer<Health> {
        Ok(self.health_view())
    }

    async fn ready(&self) -> Answer<Health> {
        self.readiness()
    }

    async fn endpoints(&self) -> Answer<Endpoints> {
        let region = |region: &model::cluster::Region| RegionEndpoints {
            name: region.name.clone(),
            api: region.nodes.iter().map(|node| format!("https://{}", node.api)).collect(),
        };
        Ok(Endpoints {
            cluster: self.cluster.name.clone(),
            region: self.region.name.clone(),
            regions: self.cluster.regions.iter().map(region).collect(),
        })
    }
}

impl Node {
    pub(crate) fn health_view(&self) -> Health {
        let (node, region) = (self.place.name.clone(), self.region.name.clone());
        Health { status: "ok", clock: self.clocks.fault(), node, region }
    }

    /// Checks that the node is set up and not stopping, and that every group has a leader.
    pub(crate) fn readiness(&self) -> Answer<Health> {
        let not = |reason, detail: String| Err(Problem::unavailable(reason, detail, Duration::from_secs(1)));
        if self.stopping.load(Ordering::Acquire) {
            return not(Unavailable::ShuttingDown, "the node is stopping".into());
        }
        if self.control().keys.is_empty() {
            return not(Unavailable::Starting, "the control plane has not been set up or read yet".into());
        }
        let mute = self.data.iter().find(|(_, data)| !data.group.is_led());
        match mute {
            Some((group, _)) => {
                not(Unavailable::NoQuorum, format!("group {} has no leader with a majority", group.get()))
            }
            None => Ok(self.health_view()),
        }
    }

    /// Updates the metrics of groups and links.
    pub(crate) fn observe_groups(&self) {
        let metrics = &self.metrics;
        for (id, data) in &self.data {
            let name = id.get().to_string();
            metrics.applied_index.with_label_values(&[&name]).set(data.group.applied().unwrap_or(0).cast_signed());
            metrics.leading.with_label_values(&[&name]).set(i64::from(data.group.is_leader()));
            metrics.audit_leaves.with_label_values(&[&name]).set(data.machine.audit_head().0.cast_signed());
        }
        for group in self.data.values().map(|data| &data.group).chain([&self.control.group]) {
            // A follower does not know whether its leader reaches a majority, so that only leaders report it.
            let is_led = group.is_leader() && group.is_led();
            metrics.led.with_label_values(&[&group.id().name()]).set(i64::from(is_led));
        }
        for (id, data) in &self.data {
            for (region, age_ms) in self.exposure_ms(data) {
                let labels = [id.get().to_string(), self.region_name(region)];
                metrics
                    .exposure_seconds
                    .with_label_values(&labels.each_ref().map(String::as_str))
                    .set(age_ms as f64 / 1000.0);
            }
        }
        metrics.link_state.reset();
        for ((group, region), link) in self.links.lock().iter() {
            let labels = [group.get().to_string(), self.region_name(*region), link_state(link.state).to_owned()];
            metrics.link_state.with_label_values(&labels.each_ref().map(String::as_str)).set(1);
        }
    }

    /// Returns, for each other region, the age of the oldest change of this region that it has not made durable.
    pub(crate) fn exposure_ms(&self, data: &crate::node::DataGroup) -> Vec<(model::RegionId, u64)> {
        let (origin, now_ms) = (self.region.origin(), self.world.clock.wall_ms());
        let (vectors, progress) = (data.machine.vectors(), data.machine.progress());
        let age_of = |region: model::RegionId| {
            let has = progress.get(&region);
            let oldest = vectors.iter().filter_map(|(partition, vector)| {
                let durable = has.and_then(|has| has.get(partition)).map_or(0, |has| has.get(origin));
                let missing = (vector.get(origin) > durable)
                    .then(|| data.machine.changes_after(*partition, origin, durable, 1).ok()?.pop())
                    .flatten()?;
                Some(now_ms.saturating_sub(missing.header.hlc.wall_ms()))
            });
            oldest.max().unwrap_or(0)
        };
        let others = self.cluster.regions.iter().map(|region| region.id).filter(|region| *region != self.region.id);
        others.map(|region| (region, age_of(region))).collect()
    }
}

/// Returns the name of a link's state in the API and in metrics.
pub(crate) const fn link_state(state: State) -> &'static str {
    match state {
        State::Live => "live",
        State::Lagging => "lagging",
        State::NeedsSnapshot => "needs_snapshot",
        State::Bootstrapping => "bootstrapping",
        State::ClockQuarantine => "clock_quarantine",
        State::Fenced => "fenced",
    }
}
