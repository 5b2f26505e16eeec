//! Bounded waiting for the state of a group.

pub use consensus::run_throttled;

use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, internal_problem, submit_problem};
use crate::raft::batch::SubmitError;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use consensus::RaftGroup;
use machine::data::DataMachine;
use model::{RegionId, Tenant, TenantId, VersionVector};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The time that a read or write waits for the changes in its consistency token.
pub const CONSISTENCY_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a replica has to catch up in [`wait_caught_up`].
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Waits at most `timeout` until this node has the changes in `required`, and returns whether it has them.
    pub async fn wait_for_version(&self, tenant: TenantId, required: &VersionVector, timeout: Duration) -> bool {
        let data_group = self.tenant_group(tenant);
        let partition = self.tenant_partition(tenant);
        let has_all = || data_group.machine.vector(partition).covers(required);
        // Nothing arrives in a group that the partition has left.
        let has_left = || !self.holds(data_group.group.id()) || !data_group.machine.owns(partition);
        let mut arrived = std::pin::pin!(async {
            wait_until(&data_group.machine, timeout, || has_all() || has_left()).await && has_all()
        });
        tokio::select! {
            biased;
            arrived = &mut arrived => arrived,
            // The request makes the leader announce its last commit at once.
            _ = self.tenant_group(tenant).group.read_index() => arrived.await,
        }
    }

    /// Returns the other regions that may store the tenant's data.
    pub fn other_regions(&self, tenant: &Tenant) -> Vec<RegionId> {
        tenant.allowed_regions.iter().copied().filter(|region| *region != self.region.id).collect()
    }
}

/// Waits at most [`CONSISTENCY_TIMEOUT`] until this node has applied the entry at `index`.
pub async fn wait_for_index(data_group: &DataGroup, index: u64) -> ApiResult<()> {
    match tokio::time::timeout(CONSISTENCY_TIMEOUT, data_group.group.wait_applied(index)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(submit_problem(SubmitError::Stopped)),
        Err(_) => Err(Problem::unavailable(
            UnavailableReason::Timeout,
            "this node lags behind its region: retry, or use another node",
            RETRY_AFTER,
        )),
    }
}

/// Waits until this node has applied all that a group has acknowledged. Returns whether it has in time.
pub async fn wait_caught_up(group: &RaftGroup) -> bool {
    wait_caught_up_within(group, CATCH_UP_TIMEOUT).await
}

/// Like [`wait_caught_up`], with another time limit.
pub(crate) async fn wait_caught_up_within(group: &RaftGroup, timeout: Duration) -> bool {
    let applied = async { group.wait_applied(group.commit_index().await?).await.ok() };
    tokio::time::timeout(timeout, applied).await.is_ok_and(|applied| applied.is_some())
}

/// Runs long work on a blocking thread. In the simulator it runs inline, to stay deterministic.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> ApiResult<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| internal_problem("a blocking task failed", &error))
}

/// Waits for a condition that depends on the state machine. Checks it after every applied batch.
pub async fn wait_until(machine: &DataMachine, timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let mut changes = machine.subscribe();
    let waiting = async {
        while !condition() {
            if changes.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(timeout, waiting).await.unwrap_or(false)
}
