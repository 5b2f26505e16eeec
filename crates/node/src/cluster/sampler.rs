//! Samples the counters of all nodes, and serves this node's counters to the others.

use super::Overview;
use super::history::SAMPLE_INTERVAL;
use super::load::ReadLoad;
use super::reading::Reading;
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
struct Read;

impl Call for Read {
    const NAME: &'static str = "cluster.reading";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = Reading;
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<Overview>) {
    calls.register(topic, |topic, _, Read| async move {
        Some(Reading::of(&topic.node, topic.history.lock().disk_used_percent))
    });
}

/// Returns the readings of all nodes that respond.
pub(crate) async fn read_all(topic: &Overview) -> BTreeMap<NodeId, Reading> {
    let ids = Vec::from_iter(topic.node.cluster().nodes().map(|(_, one)| one.id));
    let calls = ids.into_iter().map(async |id| Some((id, topic.node.call(id, &Read).await.ok()?)));
    join_all(calls).await.into_iter().flatten().collect()
}

/// Samples all nodes until this one stops.
pub(crate) async fn run(topic: Arc<Overview>, data: PathBuf) {
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut read_at = Instant::now();
    loop {
        ticks.tick().await;
        let elapsed = std::mem::replace(&mut read_at, Instant::now()).elapsed();
        let used = disk_used_percent(&data);
        topic.history.lock().disk_used_percent = used;
        let time_ms = topic.node.world.clock.wall_ms();
        let mut readings = read_all(&topic).await;
        let node = &*topic.node;
        let mut asked = Vec::new();
        for (id, reading) in &mut readings {
            asked.push(async move { reading.load = node.call(*id, &ReadLoad).await.ok() });
        }
        join_all(asked).await;
        topic.history.lock().add(time_ms, elapsed, readings);
    }
}

fn disk_used_percent(data: &Path) -> Option<f64> {
    let disk = rustix::fs::statvfs(data).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some(100.0 * used as f64 / (used + disk.f_bavail).max(1) as f64)
}
