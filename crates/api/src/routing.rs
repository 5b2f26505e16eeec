//! Serves a tenant's request on a node that has the tenant: here, or else by relaying the whole request.
//!
//! The other node authenticates, authorises and audits it, with the client's address.
//!
//! Invariant: while a tenant moves, a request is retried only if it is a read or has certainly not been executed, so no
//! write takes effect twice.

use crate::gateway::RequestContext;
use crate::limit::BODY_BYTES_MAX;
use crate::relay::{
    ARCHIVE_TENANT, RelayError, RelayedId, RelayedRequest, TenantLocation, TenantNotHere, reads_archive,
};
use crate::{Gateway, Problem, UnavailableReason};
use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use bytes::Bytes;
use http::{Method, StatusCode};
use std::time::Duration;
use tower::Service;

/// The time for which a request is retried while its tenant moves.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The interval at which a waiting read checks that its tenant is still here.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the tenant that a path names. Names contain nothing that needs escaping, but a client may escape anyway.
fn tenant_in_path(path: &str) -> Option<String> {
    let name = path.strip_prefix("/v1/tenants/")?.split('/').next()?;
    form_urlencoded::parse(name.as_bytes()).next().map(|(name, _)| name.into_owned())
}

/// Returns whether a path names a search job. A job stays on the node that started it, so it is routed separately.
pub(crate) fn is_job_path(path: &str) -> bool {
    path.starts_with("/v1/events/jobs/")
}

/// Serves a request whose path [`crate::relay::is_routed`].
pub(crate) async fn serve(gateway: &dyn Gateway, mut route: Route, request: Request) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let Some(caller) = request.extensions().get::<RequestContext>().map(|context| context.caller.clone()) else {
        return call_route(&mut route, request).await;
    };
    let mut tenant = tenant_in_path(request.uri().path())
        .or_else(|| reads_archive(request.uri().path()).then(|| ARCHIVE_TENANT.into()));
    if tenant.is_none() {
        tenant = gateway.session_tenant(&caller).await;
    }
    // Without a tenant the route refuses the request.
    let Some(tenant) = tenant.as_deref() else { return call_route(&mut route, request).await };
    if !is_read {
        if matches!(gateway.tenant_location(tenant), TenantLocation::Here { may_move: false, .. })
            && !is_job_path(request.uri().path())
        {
            return call_route(&mut route, request).await;
        }
        // Authenticate before buffering the body, so that anonymous clients cannot use up memory.
        if let Err(problem) = gateway.verify(&caller).await {
            return problem.into_response();
        }
    }
    let (parts, body) = request.into_parts();
    let body = if is_read { Ok(Bytes::new()) } else { to_bytes(body, BODY_BYTES_MAX).await };
    let Ok(body) = body else { return Problem::TooLarge { max_bytes: BODY_BYTES_MAX as u64 }.into_response() };
    let is_relayed = parts.extensions.get::<RelayedId>().is_some();
    let deadline = gateway.monotonic() + MOVE_TIMEOUT;
    loop {
        let response = match gateway.tenant_location(tenant) {
            TenantLocation::Here { version, .. } => {
                let is_here = || matches!(gateway.tenant_location(tenant), TenantLocation::Here { version: current, .. } if current == version);
                let request = Request::from_parts(parts.clone(), body.clone().into());
                serve_here(&mut route, request, is_read, is_here).await
            }
            TenantLocation::Elsewhere if is_relayed => None,
            TenantLocation::Elsewhere => {
                let request = RelayedRequest::new(caller.request_id, caller.address, &parts, body.clone());
                match gateway.relay(tenant, &request).await {
                    Ok(response) => Some(response.into_response()),
                    Err(RelayError::OutcomeUnknown) if !is_read => Some(outcome_unknown().into_response()),
                    Err(_) => None,
                }
            }
        };
        match response {
            Some(response)
                if !is_relayed && response.status() == StatusCode::NOT_FOUND && is_job_path(parts.uri.path()) =>
            {
                let request = RelayedRequest::new(caller.request_id, caller.address, &parts, body);
                let Ok(job_response) = gateway.find_job(&request).await else {
                    return job_unreachable().into_response();
                };
                return job_response.map_or(response, IntoResponse::into_response);
            }
            Some(response) => return response,
            None if is_relayed || gateway.monotonic() >= deadline => break,
            None => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    let detail = "no node of this region that has the data can be reached; nothing was done";
    let mut response = Problem::unavailable(UnavailableReason::Moved, detail, Duration::from_secs(1)).into_response();
    response.extensions_mut().insert(TenantNotHere);
    response
}

/// Returns the response, or `None` if the tenant has moved and the request may be repeated.
async fn serve_here(
    route: &mut Route,
    request: Request,
    is_read: bool,
    is_here: impl Fn() -> bool + Send + Sync,
) -> Option<Response> {
    let mut handler = std::pin::pin!(call_route(route, request));
    let response = loop {
        match tokio::time::timeout(CHECK_INTERVAL, &mut handler).await {
            Ok(response) => break response,
            Err(_) if is_read && !is_here() => return None,
            Err(_) => {}
        }
    };
    let problem = response.extensions().get::<Problem>();
    let has_moved = matches!(problem, Some(Problem::Unavailable { reason: UnavailableReason::Moved, .. }));
    // A read or a refusal may rest on rows that were outdated or deleted by then.
    let is_stale = (is_read || response.status().is_client_error()) && !is_here();
    (!has_moved && !is_stale).then_some(response)
}

async fn call_route(route: &mut Route, request: Request) -> Response {
    let Ok(response) = route.call(request).await;
    response
}

fn job_unreachable() -> Problem {
    let detail = "a node that may have this job does not respond; retry, or repeat the search";
    Problem::unavailable(UnavailableReason::Timeout, detail, Duration::from_secs(1))
}

fn outcome_unknown() -> Problem {
    let detail = "lost contact with the tenant's node: the outcome is unknown; retry with the same Idempotency-Key";
    Problem::unavailable(UnavailableReason::Timeout, detail, Duration::from_secs(1))
}
