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
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct QueryLimiter {
    node: Arc<Semaphore>,
    /// The tenants with running or waiting queries.
    tenants: Mutex<BTreeMap<TenantId, Arc<Semaphore>>>,
}

/// The right to run a query, until it is dropped.
pub(super) struct QueryPermit {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Default for QueryLimiter {
    fn default() -> Self {
        Self { node: Arc::new(Semaphore::new(NODE_QUERIES_MAX)), tenants: Mutex::default() }
    }
}

impl QueryLimiter {
    pub(super) async fn acquire(&self, tenant: TenantId) -> ApiResult<QueryPermit> {
        let tenant_semaphore = self.tenant_semaphore(tenant);
        let node_semaphore = Arc::clone(&self.node);
        // The tenant's permit comes first, so that its backlog is not in the queue of the node.
        let acquire_both =
            async { Some([tenant_semaphore.acquire_owned().await.ok()?, node_semaphore.acquire_owned().await.ok()?]) };
        let permits = tokio::time::timeout(ACQUIRE_TIMEOUT, acquire_both).await.ok().flatten();
        permits.map(|permits| QueryPermit { _permits: permits }).ok_or_else(|| {
            let detail = format!(
                "other queries are running: a node runs {TENANT_QUERIES_MAX} of a tenant at once, and \
                 {NODE_QUERIES_MAX} of all; retry, or use another node"
            );
            Problem::OverQuota { detail, retry_after: RETRY_AFTER }
        })
    }

    fn tenant_semaphore(&self, tenant: TenantId) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        Arc::clone(tenants.entry(tenant).or_insert_with(|| Arc::new(Semaphore::new(TENANT_QUERIES_MAX))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_sql_queries_are_limited_per_tenant_and_node() {
        let limiter = QueryLimiter::default();
        let mut permits = Vec::new();
        for tenant in [1, 1, 1, 2, 3, 4] {
            permits.push(limiter.acquire(TenantId::new(tenant)).await.ok());
        }
        assert_eq!(permits.iter().map(Option::is_some).collect::<Vec<_>>(), [true, true, false, true, true, false]);
        permits.remove(0);
        assert!(limiter.acquire(TenantId::new(4)).await.is_ok());
    }
}
