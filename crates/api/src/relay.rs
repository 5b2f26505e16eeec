//! Serves a tenant's request on a node that has the tenant: here, or else by relaying the whole request.
//!
//! The other node authenticates, authorises and audits it, with the client's address. A request is repeated only if it
//! is a read, or if it is certain that nothing was done.

use crate::guard::{Arrival, Peer};
use crate::limit::BODY_BYTES_MAX;
use crate::{Gateway, Problem, Unavailable};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, ORIGIN};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use tower::Service;

/// The time for which a request looks for its tenant.
const MOVE_WAIT: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The interval at which a waiting read checks that its tenant is still here.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The place at which a tenant's requests are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// This node.
    Here {
        /// Differs after each move or deletion of the tenant's data here.
        version: (u16, u64, u64),
        /// Whether a move of the tenant's partition is in progress.
        may_move: bool,
    },
    /// Another node, or for a moment none.
    Elsewhere,
}

/// A client's request, as sent between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RelayedRequest {
    id: u128,
    address: IpAddr,
    method: String,
    target: String,
    headers: Vec<(String, Vec<u8>)>,
    body: Bytes,
}

/// The response to a [`RelayedRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RelayedResponse {
    status: u16,
    headers: Vec<(String, Vec<u8>)>,
    body: Bytes,
}

/// The reason why a relayed request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayFailed {
    /// No node has served it.
    NothingDone,
    /// The other node was lost, and may have served it.
    Unknown,
}

/// The extension of a request that another node has relayed, with its id. It is not relayed again.
#[derive(Clone, Copy)]
pub(crate) struct Relayed(pub(crate) u128);

/// The extension of the response to a relayed request whose tenant is not here.
#[derive(Clone, Copy)]
struct NotHere;

/// Returns whether a path is served on a node that has its tenant: the one that it names, or else the session's.
pub(crate) fn is_routed(path: &str) -> bool {
    path.starts_with("/v1/tenants/") || path.starts_with("/v1/subject-requests/")
}

/// Returns the tenant that a path names. Names contain nothing that needs escaping, but a client may escape anyway.
fn tenant_of(path: &str) -> Option<String> {
    let name = path.strip_prefix("/v1/tenants/")?.split('/').next()?;
    form_urlencoded::parse(name.as_bytes()).next().map(|(name, _)| name.into_owned())
}

/// Serves a request whose path [`is_routed`].
pub(crate) async fn serve(gateway: &dyn Gateway, mut route: Route, request: Request) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let Some(caller) = request.extensions().get::<Arrival>().map(|arrival| arrival.caller.clone()) else {
        return call(&mut route, request).await;
    };
    let mut tenant = tenant_of(request.uri().path());
    if tenant.is_none() {
        tenant = gateway.own_tenant(&caller).await;
    }
    // Without a tenant the route refuses the request.
    let Some(tenant) = tenant.as_deref() else { return call(&mut route, request).await };
    if !is_read {
        if matches!(gateway.place(tenant), Place::Here { may_move: false, .. }) {
            return call(&mut route, request).await;
        }
        // Only those who have a session can make this node hold a body.
        if let Err(problem) = gateway.verify(&caller).await {
            return problem.into_response();
        }
    }
    let (parts, body) = request.into_parts();
    let body = if is_read { Ok(Bytes::new()) } else { to_bytes(body, BODY_BYTES_MAX).await };
    let Ok(body) = body else { return Problem::TooLarge { max_bytes: BODY_BYTES_MAX as u64 }.into_response() };
    let (is_relayed, deadline) = (parts.extensions.get::<Relayed>().is_some(), gateway.monotonic() + MOVE_WAIT);
    loop {
        let response = match gateway.place(tenant) {
            Place::Here { version, .. } => {
                let is_here = || matches!(gateway.place(tenant), Place::Here { version: now, .. } if now == version);
                let request = Request::from_parts(parts.clone(), body.clone().into());
                serve_here(&mut route, request, is_read, is_here).await
            }
            Place::Elsewhere if is_relayed => None,
            Place::Elsewhere => {
                let request = RelayedRequest::of(caller.request, caller.address, &parts, body.clone());
                match gateway.relay(tenant, &request).await {
                    Ok(response) => Some(response.into_response()),
                    Err(RelayFailed::Unknown) if !is_read => Some(unknown().into_response()),
                    Err(_) => None,
                }
            }
        };
        match response {
            Some(response) => return response,
            None if is_relayed || gateway.monotonic() >= deadline => break,
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
    let detail = "no node of this region that has the tenant can be reached; nothing was done";
    let mut response = Problem::unavailable(Unavailable::Moved, detail, Duration::from_secs(1)).into_response();
    response.extensions_mut().insert(NotHere);
    response
}

/// Returns the response, or `None` if the tenant has moved and the request may be repeated.
async fn serve_here(
    route: &mut Route,
    request: Request,
    is_read: bool,
    is_here: impl Fn() -> bool + Send + Sync,
) -> Option<Response> {
    let mut work = std::pin::pin!(call(route, request));
    let response = loop {
        match tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
            Ok(response) => break response,
            Err(_) if is_read && !is_here() => return None,
            Err(_) => {}
        }
    };
    let problem = response.extensions().get::<Problem>();
    let has_moved = matches!(problem, Some(Problem::Unavailable { reason: Unavailable::Moved, .. }));
    // A read or a refusal may rest on rows that were outdated or deleted by then.
    let is_void = (is_read || response.status().is_client_error()) && !is_here();
    (!has_moved && !is_void).then_some(response)
}

async fn call(route: &mut Route, request: Request) -> Response {
    let Ok(response) = route.call(request).await;
    response
}

fn unknown() -> Problem {
    let detail = "the node that has the tenant was lost: the outcome is unknown; retry with the same Idempotency-Key";
    Problem::unavailable(Unavailable::Timeout, detail, Duration::from_secs(1))
}

fn pairs(headers: &HeaderMap) -> Vec<(String, Vec<u8>)> {
    // The node at which the request has arrived compresses the response, and adds the headers of CORS.
    let relayed = headers.iter().filter(|(name, _)| **name != ACCEPT_ENCODING && **name != ORIGIN);
    relayed.map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec())).collect()
}

fn header_map(pairs: Vec<(String, Vec<u8>)>) -> HeaderMap {
    let parse =
        |(name, value): (String, Vec<u8>)| HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
    pairs.into_iter().filter_map(parse).collect()
}

impl RelayedRequest {
    fn of(id: u128, address: IpAddr, parts: &Parts, body: Bytes) -> Self {
        let target = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
        Self { id, address, method: parts.method.to_string(), target, headers: pairs(&parts.headers), body }
    }

    /// Serves the request with this node's router. Returns `None` if nothing was done, because the tenant is not here.
    pub async fn serve(self, mut router: Router) -> Option<RelayedResponse> {
        if !is_routed(&self.target) {
            return None;
        }
        let mut request =
            Request::builder().method(self.method.as_str()).uri(self.target).body(Body::from(self.body)).ok()?;
        *request.headers_mut() = header_map(self.headers);
        request.extensions_mut().insert(Peer(self.address));
        request.extensions_mut().insert(Relayed(self.id));
        let Ok(response) = router.call(request).await;
        let (parts, body) = response.into_parts();
        if parts.extensions.get::<NotHere>().is_some() {
            return None;
        }
        Some(match to_bytes(body, usize::MAX).await {
            Ok(body) => RelayedResponse { status: parts.status.as_u16(), headers: pairs(&parts.headers), body },
            Err(_) => RelayedResponse { status: 500, headers: Vec::new(), body: Bytes::new() },
        })
    }
}

impl IntoResponse for RelayedResponse {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        *response.headers_mut() = header_map(self.headers);
        response
    }
}
