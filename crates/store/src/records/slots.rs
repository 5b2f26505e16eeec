//! Limits the SQL queries that run at the same time, so that no tenant can starve another.

use api::ApiResult;
use api::problem::Problem;
use model::TenantId;
use parking_lot::Mutex;
use replica::problems::RETRY_AFTER;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const TENANT_QUERIES_MAX: usize = 2;
const NODE_QUERIES_MAX: usize = 4;
/// The time that a query waits for a permit, before it gets `429`.
const WAIT: Duration = Duration::from_secs(2);

pub(super) struct Slots {
    node: Arc<Semaphore>,
    /// The tenants with running or waiting queries.
    tenants: Mutex<BTreeMap<TenantId, Arc<Semaphore>>>,
}

/// The right to run a query, until it is dropped.
pub(super) struct Slot {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Default for Slots {
    fn default() -> Self {
        Self { node: Arc::new(Semaphore::new(NODE_QUERIES_MAX)), tenants: Mutex::default() }
    }
}

impl Slots {
    pub(super) async fn take(&self, tenant: TenantId) -> ApiResult<Slot> {
        let own = self.of(tenant);
        let node = Arc::clone(&self.node);
        // The tenant's permit comes first, so that its backlog is not in the queue of the node.
        let both = async { Some([own.acquire_owned().await.ok()?, node.acquire_owned().await.ok()?]) };
        let permits = tokio::time::timeout(WAIT, both).await.ok().flatten();
        permits.map(|permits| Slot { _permits: permits }).ok_or_else(|| {
            let detail = format!(
                "other queries are running: a node runs {TENANT_QUERIES_MAX} of a tenant at once, and \
                 {NODE_QUERIES_MAX} of all; retry, or use another node"
            );
            Problem::OverQuota { detail, retry_after: RETRY_AFTER }
        })
    }

    fn of(&self, tenant: TenantId) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, slots| Arc::strong_count(slots) > 1);
        Arc::clone(tenants.entry(tenant).or_insert_with(|| Arc::new(Semaphore::new(TENANT_QUERIES_MAX))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_tenant_leaves_slots_to_others_and_the_node_has_a_limit() {
        let slots = Slots::default();
        let mut taken = Vec::new();
        for tenant in [1, 1, 1, 2, 3, 4] {
            taken.push(slots.take(TenantId::new(tenant)).await.ok());
        }
        assert_eq!(taken.iter().map(Option::is_some).collect::<Vec<_>>(), [true, true, false, true, true, false]);
        taken.remove(0);
        assert!(slots.take(TenantId::new(4)).await.is_ok());
    }
}
