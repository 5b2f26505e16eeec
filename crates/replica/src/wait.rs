//! Bounded waiting for the state of a group.

pub use consensus::run_throttled;

use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, failed, internal};
use crate::raft::batch::ProposeFailed;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use consensus::RaftGroup;
use machine::data::DataMachine;
use model::{RegionId, Tenant, TenantId, VersionVector};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The time that a read or write waits for the changes in its consistency token.
pub const SEEN_WAIT: Duration = Duration::from_secs(2);
/// The time that a replica has to catch up in [`is_current`].
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Waits at most `wait` until this node has the changes in `wanted`, and returns whether it has them.
    pub async fn has_seen(&self, tenant: TenantId, wanted: &VersionVector, wait: Duration) -> bool {
        let data = self.data_of(tenant);
        let partition = self.partition_of(tenant);
        let has_all = || data.machine.vector(partition).covers(wanted);
        // Nothing arrives in a group that the partition has left.
        let has_left = || !self.holds(data.group.id()) || !data.machine.owns(partition);
        let mut seen =
            std::pin::pin!(async { until(&data.machine, wait, || has_all() || has_left()).await && has_all() });
        tokio::select! {
            biased;
            seen = &mut seen => seen,
            // The request makes the leader announce its last commit at once.
            _ = self.data_of(tenant).group.read_index() => seen.await,
        }
    }

    /// Returns the other regions that may store the tenant's data.
    pub fn other_regions(&self, tenant: &Tenant) -> Vec<RegionId> {
        tenant.allowed_regions.iter().copied().filter(|region| *region != self.region.id).collect()
    }
}

/// Waits at most [`SEEN_WAIT`] until this node has applied the entry at `index`.
pub async fn reach(data: &DataGroup, index: u64) -> ApiResult<()> {
    match tokio::time::timeout(SEEN_WAIT, data.group.wait_applied(index)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(failed(ProposeFailed::Stopped)),
        Err(_) => Err(Problem::unavailable(
            UnavailableReason::Timeout,
            "this node lags behind its region: retry, or use another node",
            RETRY_AFTER,
        )),
    }
}

/// Waits until this node has applied all that a group has acknowledged. Returns whether it has in time.
pub async fn is_current(group: &RaftGroup) -> bool {
    wait_caught_up_within(group, CATCH_UP_TIMEOUT).await
}

/// Like [`wait_caught_up`], with another time limit.
pub(crate) async fn wait_caught_up_within(group: &RaftGroup, timeout: Duration) -> bool {
    let applied = async { group.wait_applied(group.commit_index().await?).await.ok() };
    tokio::time::timeout(timeout, applied).await.is_ok_and(|applied| applied.is_some())
}

/// Runs long work on a blocking thread. In the simulator it runs inline, to stay deterministic.
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> ApiResult<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| internal("a blocking task failed", &error))
}

/// Waits for a condition that depends on the state machine. Checks it after every applied batch.
pub async fn until(machine: &DataMachine, wait: Duration, holds: impl Fn() -> bool) -> bool {
    let mut changes = machine.subscribe();
    let waiting = async {
        while !holds() {
            if changes.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(wait, waiting).await.unwrap_or(false)
}
