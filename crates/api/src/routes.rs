//! The routes: each parses a request, calls [`crate::Core`] once and builds the response.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod count;
pub(crate) mod detection;
pub(crate) mod duplicates;
pub(crate) mod erasure;
pub(crate) mod escalation;
pub(crate) mod history;
pub(crate) mod incident_acts;
pub(crate) mod incidents;
pub(crate) mod keys;
pub(crate) mod list;
pub(crate) mod notices;
pub(crate) mod oidc;
pub(crate) mod passkey;
pub(crate) mod pipeline;
pub(crate) mod programs;
pub(crate) mod records;
pub(crate) mod retention;
pub(crate) mod saved_searches;
pub(crate) mod scim;
pub(crate) mod search;
pub(crate) mod session;
pub(crate) mod tickets;
pub(crate) mod transactions;

use crate::problem::Problem;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;

/// The size limit of a reason, in bytes.
pub(crate) const REASON_BYTES_MAX: usize = 2 * 1024;
/// The memory reserved for an answer, in bytes.
const USUAL_BYTES: usize = 512;
/// The number of headers for which an answer has room at first.
const USUAL_HEADERS: usize = 12;

/// Refuses a reason that is too long. An empty one is allowed.
pub(crate) fn check_reason_size(why: Option<&String>) -> Result<(), Problem> {
    match why {
        Some(why) if why.len() > REASON_BYTES_MAX => {
            Err(Problem::invalid("why", format!("at most {REASON_BYTES_MAX} bytes")))
        }
        _ => Ok(()),
    }
}

/// Serialises an answer.
pub(crate) fn serialised(value: &impl Serialize) -> Result<Bytes, Problem> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    serde_json::to_writer(&mut bytes, value).map_err(|error| {
        tracing::error!(%error, "an answer could not be serialised");
        Problem::Internal
    })?;
    Ok(bytes.into())
}

/// Returns a JSON response.
pub(crate) fn json(status: StatusCode, value: &impl Serialize) -> Result<Response, Problem> {
    Ok(raw(status, "application/json", serialised(value)?))
}

/// Returns a response with a body of bytes.
pub(crate) fn raw(status: StatusCode, content_type: &'static str, bytes: Bytes) -> Response {
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    response.headers_mut().reserve(USUAL_HEADERS);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a response without a body.
pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Converts text of the platform to a header value.
pub(crate) fn header(text: &str) -> Result<HeaderValue, Problem> {
    HeaderValue::from_str(text).map_err(|_| {
        tracing::error!("a header of an answer is not visible ASCII");
        Problem::Internal
    })
}
