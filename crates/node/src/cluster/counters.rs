//! A snapshot of a node's main counters. Every node can request it from all others.

use super::load::ProcessLoad;
use model::RegionId;
use prometheus::core::Collector as _;
use replica::Node;
use replica::telemetry::metrics::LATENCY_BUCKETS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The counters of a node. They restart at 0 with the process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeCounters {
    /// The number of requests for the data of tenants.
    pub requests: u64,
    /// A cumulative latency histogram: the number of those requests that took at most each bound of [`LATENCY_BUCKETS`].
    pub within: [u64; LATENCY_BUCKETS.len()],
    /// The used share of the disk.
    pub disk_used_percent: Option<f64>,
    /// The age of the oldest change that another region has not made durable, in the groups that the node leads.
    pub exposed_ms: BTreeMap<RegionId, u64>,
    /// By name of the source region: the number of changes that arrived, and the sum of their delays in seconds.
    pub arrivals: BTreeMap<String, (u64, f64)>,
    /// Filled in by the sampler, which requests it separately.
    #[serde(skip)]
    pub load: Option<ProcessLoad>,
}

impl NodeCounters {
    pub(super) fn collect(node: &Node, disk_used_percent: Option<f64>) -> Self {
        let mut counters = Self { disk_used_percent, ..Self::default() };
        for metric in node.metrics.request_seconds.collect().iter().flat_map(|family| family.get_metric()) {
            if metric.get_label().iter().any(|label| is_tenant_data_route(label.value())) {
                let histogram = metric.get_histogram();
                counters.requests += histogram.get_sample_count();
                let buckets = counters.within.iter_mut().zip(histogram.get_bucket());
                buckets.for_each(|(sum, bucket)| *sum += bucket.cumulative_count());
            }
        }
        for metric in node.metrics.remote_durable_seconds.collect().iter().flat_map(|family| family.get_metric()) {
            let histogram = metric.get_histogram();
            let totals = (histogram.get_sample_count(), histogram.get_sample_sum());
            counters.arrivals.extend(metric.get_label().first().map(|from| (from.value().to_owned(), totals)));
        }
        let led_groups = node.data_groups.values().filter(|data_group| data_group.group.is_leader());
        for (region, age_ms) in led_groups.flat_map(|data_group| node.replication_lag_ms(data_group)) {
            let oldest_ms = counters.exposed_ms.entry(region).or_default();
            *oldest_ms = age_ms.max(*oldest_ms);
        }
        counters
    }
}

/// Whether a route serves the data of tenants. The change feed is left out, because it waits on purpose.
pub(super) fn is_tenant_data_route(route: &str) -> bool {
    route.starts_with("/v1/tenants/{tenant}/") && !route.ends_with("/changes")
}
