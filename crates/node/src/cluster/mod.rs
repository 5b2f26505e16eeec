//! The status and the metrics of the whole cluster, which any node can report. Start at `status.rs`.

mod availability;
pub(crate) mod counters;
pub(crate) mod groups;
pub mod history;
pub(crate) mod load;
pub(crate) mod missing;
pub(crate) mod peer_health;
mod recordings;
mod region_links;
pub(crate) mod replica_check;
pub(crate) mod routes;
pub(crate) mod sampler;
mod status;
mod stoppable;
pub(crate) mod usage;

use crate::types::SlowRequest;
use backup::schedule::BackupScheduler;
use history::MetricsHistory;
use model::GroupId;
use parking_lot::Mutex;
use replica::Node;
use siem::ingest::Ingestion;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use store::replication::links::ReplicationLinks;
use tokio::time::Instant;

/// The handlers of requests about the cluster.
pub struct ClusterOverview {
    pub(crate) node: Arc<Node>,
    pub(crate) links: Arc<ReplicationLinks>,
    pub(crate) ingestion: Arc<Ingestion>,
    pub(crate) recordings: Arc<::recordings::Recordings>,
    pub(crate) backups: Arc<BackupScheduler>,
    /// The main metrics of all nodes over the last hours. Simulated nodes take no samples.
    pub(crate) history: Mutex<MetricsHistory>,
    /// This node's last slow requests, newest first.
    pub(crate) slow_requests: Mutex<VecDeque<SlowRequest>>,
    /// The last difference between the replicas of each group, with the time at which it was found.
    pub(crate) replica_differences: Mutex<BTreeMap<GroupId, (String, Instant)>>,
    /// The time at which a slice last matched on all replicas of each group.
    pub(crate) replicas_matched_at: Mutex<BTreeMap<GroupId, Instant>>,
}
