//! Operations on the cluster as a whole.

use super::Answer;
use crate::types::{Backups, Caller, ClusterMetrics, ClusterStatus, Convergence};
use identity::Session;

/// The state of the cluster, and the comparison of its regions.
#[async_trait::async_trait]
pub trait Cluster {
    /// Returns the state of nodes, groups and links, and what makes no progress.
    async fn cluster_status(&self, caller: &Caller, session: &Session) -> Answer<ClusterStatus>;
    /// Returns the hash and version vector of each partition here, for comparing regions. Equal vectors must have equal
    /// hashes.
    async fn convergence(&self, caller: &Caller, session: &Session) -> Answer<Convergence>;
    /// Returns the schedule of the region's backups, and the last one.
    async fn backups(&self, caller: &Caller, session: &Session) -> Answer<Backups>;
    /// Has the region backed up at once. Does not wait for that.
    async fn back_up(&self, caller: &Caller, session: &Session, is_full: bool) -> Answer<Backups>;
    /// Returns the main metrics of all nodes for the last minutes.
    async fn cluster_metrics(&self, caller: &Caller, session: &Session, minutes: u64) -> Answer<ClusterMetrics>;
}
