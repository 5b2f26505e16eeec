//! The recent history of the cluster's metrics, and its use by tenants.

use serde::{Deserialize, Serialize};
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
    /// The mean processor time of the node's process; 100 is one core.
    pub processor_percent: Vec<Option<f64>>,
    /// The highest resident memory of that process.
    pub memory_bytes: Vec<Option<f64>>,
    /// The mean number of responses with a status from 500 on in a minute, on all routes but health checks.
    pub errors_per_minute: Vec<Option<f64>>,
}

/// The sizes of tenants, and their slow requests.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct ClusterUsage {
    /// The 100 tenants with the largest tables, largest first.
    pub tenants: Vec<TenantSize>,
    /// The last 100 requests for the data of tenants that took 250 ms or more, newest first. A node forgets its own
    /// when it restarts.
    pub slow: Vec<SlowRequest>,
    /// The nodes that did not respond.
    pub silent: Vec<String>,
}

/// The estimated size of one copy of a tenant's data.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TenantSize {
    /// The tenant's name.
    pub tenant: String,
    /// The bytes of each table's records before compression, without indexes and earlier versions.
    pub tables: std::collections::BTreeMap<String, u64>,
    /// The bytes of its recordings in the responding region; `null` if they are not counted there.
    pub recordings_bytes: Option<u64>,
}

/// A slow request, without its keys, filters and values.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SlowRequest {
    /// The time of the response, in Unix milliseconds.
    pub at_ms: u64,
    /// The time from its arrival to the response.
    pub took_ms: u64,
    /// The node that served it.
    pub node: String,
    /// The tenant of its session.
    pub tenant: String,
    /// The table that a `GET` has read.
    pub table: Option<String>,
    /// The method and the route's template.
    pub route: String,
    /// The status of the response.
    pub status: u16,
    /// The id in the header `Holdfast-Request` and in the audit log.
    pub id: String,
}
