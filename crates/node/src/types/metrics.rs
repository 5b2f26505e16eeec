//! The recent history of the cluster's metrics.

use serde::Serialize;
use utoipa::ToSchema;

/// The metrics of all nodes over time, as the responding node has sampled them since its start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, ToSchema)]
pub struct ClusterMetrics {
    /// The end of each interval, in Unix milliseconds, oldest first.
    pub times_ms: Vec<u64>,
    /// The nodes.
    pub nodes: Vec<NodeMetrics>,
}

/// The metrics of a node. Each list has a value for each interval, or `null` if the node did not respond.
///
/// Requests are those for the tables and records of tenants, except for following changes, which waits on purpose.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct NodeMetrics {
    /// The node's name.
    pub node: String,
    /// Its region.
    pub region: String,
    /// The mean number of requests in a second.
    pub requests_per_second: Vec<Option<f64>>,
    /// The highest 99th percentile of response times among the samples; `null` without requests.
    pub latency_p99_ms: Vec<Option<f64>>,
    /// The highest used share of the disk with the node's data.
    pub disk_used_percent: Vec<Option<f64>>,
    /// The highest age of a change of the node's region that another region had not made durable.
    pub exposed_ms: Vec<Option<f64>>,
}
