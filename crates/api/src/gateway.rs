//! The node's services that the server and [`crate::guard`] need for every request, whatever its route.

use crate::problem::ApiResult;
use crate::relay::{RelayError, RelayedRequest, RelayedResponse, TenantLocation};
use crate::types::{Caller, Requester, TraceParent};
use model::TenantId;
use std::sync::Arc;
use std::time::Duration;
use tracing::Span;

/// The clock, ids, metrics and sessions of a node. No method may block.
#[async_trait::async_trait]
pub trait Gateway: Send + Sync + 'static {
    /// Returns the time since an arbitrary start. It never goes back.
    fn monotonic(&self) -> Duration;
    /// Returns a random id for a request.
    fn request_id(&self) -> u128;
    /// Verifies the bearer token of a caller for its address.
    async fn authenticate(&self, caller: Caller) -> ApiResult<Requester>;
    /// Records the metrics of a response. `route` is the route's template (`/v1/tenants/{tenant}`), never the requested
    /// path, or `unmatched` if no route matched. `method` is a standard method or `OTHER`.
    fn record_metrics(&self, method: &'static str, route: &str, status: u16, elapsed: Duration);
    /// Counts the bytes of a request and its response for the quota of a tenant.
    fn record_traffic(&self, tenant: TenantId, bytes: u64);
    /// Returns whether this node is about to stop. If so, each connection closes after its next response, so that clients
    /// move to other nodes before the shutdown.
    fn is_stopping(&self) -> bool;

    /// Records a slow request that had a session.
    fn record_slow_request(&self, _slow: &SlowRequestInfo<'_>) {}

    /// Starts the span of a request as a child of `parent`. Returns its context, or `None` without a collector.
    fn start_span(&self, _span: &Span, _parent: Option<TraceParent>) -> Option<TraceParent> {
        None
    }

    /// Returns the name of a tenant, for the span of a request.
    fn tenant_name(&self, _tenant: TenantId) -> Option<String> {
        None
    }

    /// Returns the epoch of the topology. With 0, every node has every tenant, and only search jobs are routed.
    fn topology_epoch(&self) -> u64 {
        0
    }

    /// Returns whether this node's region is being removed, and takes no more writes.
    fn is_region_closing(&self) -> bool {
        false
    }

    /// Returns the URL of the node that leads a tenant's group, unless the client sent the request to that node.
    fn leader_url(&self, _tenant: TenantId, _is_relayed: bool) -> Option<String> {
        None
    }

    /// Returns where the requests for a tenant of this name are served.
    fn tenant_location(&self, _tenant: &str) -> TenantLocation {
        TenantLocation::Here { version: (0, 0, 0), may_move: false }
    }

    /// Lets a request run under the approval of a proposal, if the proposal's plan contains this step.
    async fn start_plan_step(&self, _caller: &Caller, _proposal: u64, _step: String) -> ApiResult<()> {
        Err(crate::Problem::not_found("proposal"))
    }

    /// Like [`Gateway::authenticate`], but uses no quota.
    async fn verify(&self, _caller: &Caller) -> ApiResult<()> {
        Ok(())
    }

    /// Returns the name of the tenant of a caller's session, if that is valid. Uses no quota.
    async fn session_tenant(&self, _caller: &Caller) -> Option<String> {
        None
    }

    /// Sends a request to a node that has the tenant.
    async fn relay(&self, _tenant: &str, _request: &RelayedRequest) -> Result<RelayedResponse, RelayError> {
        Err(RelayError::NotExecuted)
    }

    /// Sends a request for a search job to the region's other nodes, and returns the response of the node that has the
    /// job. Fails if a node that may have the job does not respond.
    async fn find_job(&self, _request: &RelayedRequest) -> Result<Option<RelayedResponse>, RelayError> {
        Ok(None)
    }
}

/// The extension in which the guard passes a request's caller to the extractors.
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) caller: Caller,
    pub(crate) gateway: Arc<dyn Gateway>,
}

/// The details of a slow request.
pub struct SlowRequestInfo<'a> {
    /// The id of the request.
    pub id: u128,
    /// The tenant of its session.
    pub tenant: TenantId,
    /// The method, as for [`Gateway::record_metrics`].
    pub method: &'static str,
    /// The route's template.
    pub route: &'a str,
    /// The path of a `GET`, which may contain a key.
    pub path: Option<&'a str>,
    /// The status of the response.
    pub status: u16,
    /// The time until the response.
    pub elapsed: Duration,
}
