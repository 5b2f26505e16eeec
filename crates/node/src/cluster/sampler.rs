//! Samples the counters of all nodes, and serves this node's counters to the others.

use super::ClusterOverview;
use super::counters::NodeCounters;
use super::history::SAMPLE_INTERVAL;
use super::load::ReadLoad;
use futures::future::join_all;
use model::NodeId;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};

#[derive(Serialize, Deserialize)]
struct ReadCounters;

impl Call for ReadCounters {
    const NAME: &'static str = "cluster.reading";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = NodeCounters;
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<ClusterOverview>) {
    calls.register(topic, |topic, _, ReadCounters| async move {
        Some(NodeCounters::collect(&topic.node, topic.history.lock().disk_used_percent))
    });
}

/// Returns the readings of all nodes that respond.
pub(crate) async fn read_all_counters(topic: &ClusterOverview) -> BTreeMap<NodeId, NodeCounters> {
    let ids = Vec::from_iter(topic.node.cluster().nodes().map(|(_, node)| node.id));
    let calls = ids.into_iter().map(async |id| Some((id, topic.node.call(id, &ReadCounters).await.ok()?)));
    join_all(calls).await.into_iter().flatten().collect()
}

/// Samples all nodes until this one stops.
pub(crate) async fn run(topic: Arc<ClusterOverview>, data_dir: PathBuf) {
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sampled_at = Instant::now();
    loop {
        ticks.tick().await;
        let elapsed = std::mem::replace(&mut sampled_at, Instant::now()).elapsed();
        let used_percent = disk_used_percent(&data_dir);
        topic.history.lock().disk_used_percent = used_percent;
        let time_ms = topic.node.world.clock.wall_ms();
        let mut by_node = read_all_counters(&topic).await;
        let node = &*topic.node;
        let mut requests = Vec::new();
        for (id, counters) in &mut by_node {
            requests.push(async move { counters.load = node.call(*id, &ReadLoad).await.ok() });
        }
        join_all(requests).await;
        topic.history.lock().add_sample(time_ms, elapsed, by_node);
    }
}

fn disk_used_percent(data_dir: &Path) -> Option<f64> {
    let disk = rustix::fs::statvfs(data_dir).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some(100.0 * used as f64 / (used + disk.f_bavail).max(1) as f64)
}
