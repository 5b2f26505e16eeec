//! The main counters of a node at one moment. Every node can request them from all others.

use super::metrics::SECONDS;
use crate::node::Node;
use bytes::Bytes;
use futures::future::join_all;
use model::codec::{decode, encode};
use model::{NodeId, RegionId};
use prometheus::core::Collector as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use transport::Service;

/// The request, with the version of the answer. Nodes that do not know it refuse it, and have no reading.
const QUESTION: &str = "reading 1";
/// The time that a node has to answer.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// The counters of a node. They begin at 0 with each start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Reading {
    /// The number of requests for the data of tenants.
    pub requests: u64,
    /// The number of them that were answered within each of [`SECONDS`].
    pub within: [u64; SECONDS.len()],
    /// The used share of the disk.
    pub disk_used_percent: Option<f64>,
    /// The age of the oldest change that another region has not made durable, in the groups that the node leads.
    pub exposed_ms: BTreeMap<RegionId, u64>,
    /// The number of changes that arrived from a region, and the sum of their delays in seconds, by its name.
    pub arrivals: BTreeMap<String, (u64, f64)>,
}

impl Reading {
    fn of(node: &Node) -> Self {
        let mut reading = Self { disk_used_percent: node.history.lock().disk_used_percent, ..Self::default() };
        for metric in node.metrics.request_seconds.collect().iter().flat_map(|family| family.get_metric()) {
            if metric.get_label().iter().any(|label| is_for_data(label.value())) {
                let histogram = metric.get_histogram();
                reading.requests += histogram.get_sample_count();
                let buckets = reading.within.iter_mut().zip(histogram.get_bucket());
                buckets.for_each(|(sum, bucket)| *sum += bucket.cumulative_count());
            }
        }
        for metric in node.metrics.remote_durable_seconds.collect().iter().flat_map(|family| family.get_metric()) {
            let histogram = metric.get_histogram();
            let totals = (histogram.get_sample_count(), histogram.get_sample_sum());
            reading.arrivals.extend(metric.get_label().first().map(|from| (from.value().to_owned(), totals)));
        }
        let led = node.data.values().filter(|data| data.group.is_leader());
        for (region, age_ms) in led.flat_map(|data| node.exposure_ms(data)) {
            let oldest_ms = reading.exposed_ms.entry(region).or_default();
            *oldest_ms = age_ms.max(*oldest_ms);
        }
        reading
    }
}

/// Whether a route serves the data of tenants. Following changes is left out, because it waits on purpose.
fn is_for_data(route: &str) -> bool {
    route.starts_with("/v1/tenants/{tenant}/") && !route.ends_with("/changes")
}

/// Answers another node, or returns `None` if the request is a different one.
pub(crate) fn answer(node: &Node, question: &[u8]) -> Option<Bytes> {
    decode::<String>(question).ok().filter(|asked| asked == QUESTION)?;
    Some(encode(&Reading::of(node)).into())
}

/// Returns the readings of this node and of all others that answer.
pub(crate) async fn read_all(node: &Node) -> BTreeMap<NodeId, Reading> {
    let own = (node.place.id, Reading::of(node));
    let others = node.cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.place.id);
    let asking = others.map(async |id| {
        let answer = node.world.link.call(id, Service::Status, encode(&QUESTION).into(), ANSWER_WAIT).await.ok()?;
        Some((id, decode::<Reading>(&answer).ok()?))
    });
    join_all(asking).await.into_iter().flatten().chain([own]).collect()
}
