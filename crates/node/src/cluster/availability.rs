//! Health, endpoints, and metrics of groups and links.

use super::ClusterOverview;
use crate::types::{Endpoints, RegionEndpoints};
use api::ApiResult;
use api::types::Health;
use model::cluster::{Node as NodeConfig, Region};
use model::topology::NodeState;
use store::replication::links::link_state_name;

impl ClusterOverview {
    /// Checks that the process works at all. `Err` becomes 503.
    pub async fn health(&self) -> ApiResult<Health> {
        Ok(self.node.health_view())
    }

    /// Checks that this node can take traffic: groups have leaders, state is recovered. `Err` becomes 503.
    pub async fn ready(&self) -> ApiResult<Health> {
        self.node.readiness()
    }

    /// Returns the API addresses of all nodes that serve. They are public, so that clients can fail over.
    pub async fn endpoints(&self) -> ApiResult<Endpoints> {
        let topology = self.node.topology();
        let is_active = |node: &&NodeConfig| topology.node_state(node.id) == Some(NodeState::Active);
        let to_view = |region: &Region| RegionEndpoints {
            name: region.name.clone(),
            api: region.nodes.iter().filter(is_active).map(|node| format!("https://{}", node.api)).collect(),
        };
        Ok(Endpoints {
            cluster: self.node.cluster().name.clone(),
            region: self.node.region.name.clone(),
            regions: topology
                .cluster
                .regions
                .iter()
                .filter(|region| topology.is_serving(region.id))
                .map(to_view)
                .collect(),
        })
    }

    /// Updates the metrics of groups and links.
    pub(crate) fn update_group_metrics(&self) {
        let metrics = &self.node.metrics;
        let topology = self.node.topology();
        metrics.held_groups.set(self.node.held_groups().count() as f64);
        metrics.topology_epoch.set(topology.epoch as f64);
        metrics.change_running.set(f64::from(topology.running.is_some()));
        for (id, data_group) in self.node.data_groups.iter() {
            let group_label = id.get().to_string();
            if !self.node.holds(*id) {
                // Gauges that were never set cannot be removed, which is no error.
                for gauges in [&metrics.applied_index, &metrics.leading, &metrics.audit_leaves] {
                    let _ = gauges.remove_label_values(&[&group_label]);
                }
                continue;
            }
            metrics
                .applied_index
                .with_label_values(&[&group_label])
                .set(data_group.group.applied_index().unwrap_or(0).cast_signed());
            metrics.leading.with_label_values(&[&group_label]).set(i64::from(data_group.group.is_leader()));
            metrics
                .audit_leaves
                .with_label_values(&[&group_label])
                .set(data_group.machine.audit_head().0.cast_signed());
        }
        for group in
            self.node.data_groups.values().map(|data_group| &data_group.group).chain([&self.node.control.group])
        {
            // A follower does not know whether its leader reaches a majority, so that only leaders report it.
            let leads_with_quorum = group.is_leader() && group.has_live_leader();
            metrics.leading_with_quorum.with_label_values(&[&group.id().name()]).set(i64::from(leads_with_quorum));
        }
        // Groups and regions may have gone.
        metrics.exposure_seconds.reset();
        for (id, data_group) in self.node.data_groups.iter() {
            for (region, age_ms) in self.node.replication_lag_ms(data_group) {
                let labels = [id.get().to_string(), self.node.region_name(region)];
                metrics
                    .exposure_seconds
                    .with_label_values(&labels.each_ref().map(String::as_str))
                    .set(age_ms as f64 / 1000.0);
            }
        }
        metrics.link_state.reset();
        for ((group, region), link) in self.links.views.lock().iter() {
            let labels =
                [group.get().to_string(), self.node.region_name(*region), link_state_name(link.state).to_owned()];
            metrics.link_state.with_label_values(&labels.each_ref().map(String::as_str)).set(1);
        }
    }
}
