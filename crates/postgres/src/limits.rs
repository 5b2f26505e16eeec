//! Limits on connections, running queries and unread results, so that no tenant takes the port from another.

use crate::error::{OUT_OF_MEMORY, PgError, Result, TOO_MANY_CONNECTIONS};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

const TENANT_CONNECTIONS_MAX: usize = 100;
const NODE_CONNECTIONS_MAX: usize = 500;
/// The number of queries that a node runs at once for a tenant. Further queries wait here, in order of arrival.
const TENANT_QUERIES_MAX: usize = 2;
const TENANT_RESULT_BYTES_MAX: usize = 256 << 20;
const NODE_RESULT_BYTES_MAX: usize = 512 << 20;
/// Results are counted in whole units of this size, so a result smaller than one unit is never refused.
const UNIT_BYTES: usize = 64 << 10;

pub(crate) struct PortLimits {
    node: Limits,
    tenants: Mutex<BTreeMap<String, Weak<TenantLimits>>>,
}

#[derive(Clone)]
struct Limits {
    connections: Arc<Semaphore>,
    results: Arc<Semaphore>,
}

struct TenantLimits {
    limits: Limits,
    queries: Semaphore,
}

/// A part of the limits of the tenant and of the node, released when dropped.
pub(crate) type Permits = [OwnedSemaphorePermit; 2];

/// One connection's access to the limits of its tenant and its node.
pub(crate) struct ConnectionQuota {
    node: Limits,
    tenant: Arc<TenantLimits>,
    _connection: Permits,
}

impl Limits {
    fn new(connections: usize, result_bytes: usize) -> Self {
        Self {
            connections: Semaphore::new(connections).into(),
            results: Semaphore::new(result_bytes / UNIT_BYTES).into(),
        }
    }
}

impl Default for PortLimits {
    fn default() -> Self {
        Self { node: Limits::new(NODE_CONNECTIONS_MAX, NODE_RESULT_BYTES_MAX), tenants: Mutex::default() }
    }
}

impl PortLimits {
    /// Counts a connection whose password is valid for the tenant.
    pub(crate) fn admit(&self, name: &str) -> Result<ConnectionQuota> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, tenant| tenant.strong_count() > 0);
        let tenant = tenants.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let limits = Limits::new(TENANT_CONNECTIONS_MAX, TENANT_RESULT_BYTES_MAX);
            Arc::new(TenantLimits { limits, queries: Semaphore::new(TENANT_QUERIES_MAX) })
        });
        tenants.insert(name.to_owned(), Arc::downgrade(&tenant));
        let connection = try_acquire_both(&tenant.limits.connections, &self.node.connections, 1).ok_or_else(|| {
            let limits = format!("{TENANT_CONNECTIONS_MAX} of a tenant, and {NODE_CONNECTIONS_MAX} of all");
            PgError::new(TOO_MANY_CONNECTIONS, format!("too many connections: a node has {limits}; use a smaller pool"))
        })?;
        Ok(ConnectionQuota { node: self.node.clone(), tenant, _connection: connection })
    }
}

impl ConnectionQuota {
    pub(crate) async fn acquire_query_permit(&self) -> SemaphorePermit<'_> {
        self.tenant.queries.acquire().await.expect("the semaphore is never closed")
    }

    /// Counts a result until its client has read it.
    pub(crate) fn reserve_result(&self, size_bytes: usize) -> Result<Permits> {
        try_acquire_both(&self.tenant.limits.results, &self.node.results, (size_bytes / UNIT_BYTES) as u32).ok_or_else(
            || {
                PgError::new(
                    OUT_OF_MEMORY,
                    "the node has too many large results that are not read yet: retry, or use another node",
                )
            },
        )
    }
}

fn try_acquire_both(tenant: &Arc<Semaphore>, node: &Arc<Semaphore>, count: u32) -> Option<Permits> {
    Some([Arc::clone(tenant).try_acquire_many_owned(count).ok()?, Arc::clone(node).try_acquire_many_owned(count).ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_at_postgres_limits_does_not_block_other_tenants() {
        let limits = PortLimits::default();
        let mut connections: Vec<ConnectionQuota> = std::iter::from_fn(|| limits.admit("acme").ok()).collect();
        assert_eq!(connections.len(), TENANT_CONNECTIONS_MAX);
        let _large = connections[0].reserve_result(TENANT_RESULT_BYTES_MAX).unwrap();
        assert!(connections[1].reserve_result(UNIT_BYTES).is_err() && connections[1].reserve_result(100).is_ok());
        assert!(limits.admit("globex").unwrap().reserve_result(UNIT_BYTES).is_ok());
        connections.pop();
        assert!(limits.admit("acme").is_ok());
    }
}
