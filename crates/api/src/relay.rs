//! The requests and responses that nodes relay to each other. `routing` decides when to relay.

use crate::peer::ClientAddress;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, ORIGIN};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use tower::Service;

/// The node that serves a tenant's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantLocation {
    /// This node.
    Here {
        /// Differs after each move or deletion of the tenant's data here.
        version: (u16, u64, u64),
        /// Whether a move of the tenant's partition is in progress.
        may_move: bool,
    },
    /// Another node, or briefly none during a move.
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
pub enum RelayError {
    /// No node has served it.
    NotExecuted,
    /// The other node was lost, and may have served it.
    OutcomeUnknown,
}

/// The extension of a request that another node has relayed, with its id. It is not relayed again.
#[derive(Clone, Copy)]
pub(crate) struct RelayedId(pub(crate) u128);

/// The extension of the response to a relayed request whose tenant is not here.
#[derive(Clone, Copy)]
pub(crate) struct TenantNotHere;

/// Returns whether a request for this path must be served by a node that holds its tenant. That is the tenant named in
/// the path, or else the session's tenant.
pub(crate) fn is_routed(path: &str) -> bool {
    path.starts_with("/v1/tenants/") || path.starts_with("/v1/subject-requests/") || reads_archive(path)
}

/// The pseudo tenant name by which requests that need the archive of events are routed.
pub const ARCHIVE_TENANT: &str = "/archive";

pub(crate) fn reads_archive(target: &str) -> bool {
    let mut parts = target.split(['/', '?']).skip(2);
    matches!(
        [parts.next(), parts.next(), parts.next()],
        [Some("events"), Some("search" | "hunt" | "jobs" | "archive"), _] | [Some("alerts"), _, Some("events")]
    )
}

fn header_pairs(headers: &HeaderMap) -> Vec<(String, Vec<u8>)> {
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
    pub(crate) fn new(id: u128, address: IpAddr, parts: &Parts, body: Bytes) -> Self {
        let target = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
        Self { id, address, method: parts.method.to_string(), target, headers: header_pairs(&parts.headers), body }
    }

    /// Returns the id of the request, which is random.
    pub const fn id(&self) -> u128 {
        self.id
    }

    /// Serves the request with this node's router. Returns `None` if nothing was done, because the tenant is not here.
    pub async fn serve(self, mut router: Router) -> Option<RelayedResponse> {
        if !is_routed(&self.target) {
            return None;
        }
        let mut request =
            Request::builder().method(self.method.as_str()).uri(self.target).body(Body::from(self.body)).ok()?;
        *request.headers_mut() = header_map(self.headers);
        request.extensions_mut().insert(ClientAddress(self.address));
        request.extensions_mut().insert(RelayedId(self.id));
        let Ok(response) = router.call(request).await;
        let (parts, body) = response.into_parts();
        if parts.extensions.get::<TenantNotHere>().is_some() {
            return None;
        }
        Some(match to_bytes(body, usize::MAX).await {
            Ok(body) => RelayedResponse { status: parts.status.as_u16(), headers: header_pairs(&parts.headers), body },
            Err(_) => RelayedResponse { status: 500, headers: Vec::new(), body: Bytes::new() },
        })
    }
}

impl RelayedResponse {
    /// Returns the HTTP status.
    pub const fn status(&self) -> u16 {
        self.status
    }

    /// Returns the body, of which a sender may keep back a part.
    pub const fn body_mut(&mut self) -> &mut Bytes {
        &mut self.body
    }

    /// Returns the headers, to which a sender may add its own.
    pub const fn headers_mut(&mut self) -> &mut Vec<(String, Vec<u8>)> {
        &mut self.headers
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
