//! The node's services that the server and [`crate::guard`] need for every request, whatever its route.

use crate::problem::ApiResult;
use crate::types::{Caller, Who};
use model::TenantId;
use std::time::Duration;

/// The clock, ids, metrics and sessions of a node. No method may block.
#[async_trait::async_trait]
pub trait Gateway: Send + Sync + 'static {
    /// Returns the time since an arbitrary start. It never goes back.
    fn monotonic(&self) -> Duration;
    /// Returns a random id for a request.
    fn request_id(&self) -> u128;
    /// Verifies the bearer token of a caller for its address.
    async fn authenticate(&self, caller: Caller) -> ApiResult<Who>;
    /// Records the metrics of a response. `route` is the route's template (`/v1/tenants/{tenant}`), never the requested
    /// path, or `unmatched` if no route matched. `method` is a standard method or `OTHER`.
    fn observe(&self, method: &'static str, route: &str, status: u16, elapsed: Duration);
    /// Counts the bytes of a request and its response for the quota of a tenant.
    fn transferred(&self, tenant: TenantId, bytes: u64);
    /// Returns whether this node is about to stop. If so, each connection closes after its next response, so that clients
    /// move to other nodes before the shutdown.
    fn is_leaving(&self) -> bool;
}
