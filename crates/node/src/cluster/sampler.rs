//! Samples the counters of all nodes, and serves this node's counters to the others.

use super::Overview;
use super::history::SAMPLE_INTERVAL;
use super::load::ReadLoad;
use super::reading::Reading;
use bytes::Bytes;
use futures::future::join_all;
use machine::compat::since;
use model::NodeId;
use model::codec::{decode, encode};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use transport::Service;

/// The request, with the version of the response. Nodes that do not know it refuse it, and have no reading.
const REQUEST: &str = "reading 1";

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Responds to another node's request for a reading, or returns `None` if the request is a different one.
pub(crate) fn answer(topic: &Overview, request: &[u8]) -> Option<Bytes> {
    decode::<String>(request).ok().filter(|text| text == REQUEST)?;
    Some(encode(&own(topic)).into())
}

/// Returns the readings of this node and of all others that respond.
pub(crate) async fn read_all(topic: &Overview) -> BTreeMap<NodeId, Reading> {
    let node = &*topic.node;
    let own = (node.local.id, own(topic));
    let cluster = node.cluster();
    let others = cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.local.id);
    let calls = others.map(async |id| {
        let response =
            node.world.link.call(id, Service::Status, encode(&REQUEST).into(), RESPONSE_TIMEOUT).await.ok()?;
        Some((id, decode::<Reading>(&response).ok()?))
    });
    join_all(calls).await.into_iter().flatten().chain([own]).collect()
}

fn own(topic: &Overview) -> Reading {
    Reading::of(&topic.node, topic.history.lock().disk_used_percent)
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
        let (time_ms, mut readings) = (topic.node.world.clock.wall_ms(), read_all(&topic).await);
        if topic.node.control().edition >= since::TOPOLOGY {
            let (node, mut asked) = (&*topic.node, Vec::new());
            for (id, reading) in &mut readings {
                asked.push(async move { reading.load = node.call(*id, &ReadLoad).await.ok() });
            }
            join_all(asked).await;
        }
        topic.history.lock().add(time_ms, elapsed, readings);
    }
}

fn disk_used_percent(data: &Path) -> Option<f64> {
    let disk = rustix::fs::statvfs(data).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    Some(100.0 * used as f64 / (used + disk.f_bavail).max(1) as f64)
}
