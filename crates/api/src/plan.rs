//! Requests that are steps of an approved plan. They name its proposal in a header.

use crate::extract::parse_json;
use crate::limit::BODY_BYTES_MAX;
use crate::types::Caller;
use crate::{ApiResult, Gateway, Problem};
use axum::body::to_bytes;
use axum::extract::Request;
use serde_json::Value;

/// The header with the number of the proposal.
pub const PROPOSAL_HEADER: &str = "holdfast-proposal";

/// Returns a request as approvers read it. A first password is left out: it is secret, and new in each attempt.
pub fn step_text(method: &str, path: &str, mut body: Value) -> String {
    if let Some(password) = body.get_mut("password").filter(|value| value.is_string()) {
        *password = "(hidden)".into();
    }
    body.sort_all_objects();
    if body.is_null() { format!("{method} {path}") } else { format!("{method} {path} {body}") }
}

/// Checks that a request is a step of the approved plan that it names, and returns it with its body buffered.
pub(crate) async fn start_step(gateway: &dyn Gateway, caller: &Caller, request: Request) -> ApiResult<Request> {
    let (parts, body) = request.into_parts();
    let proposal = parts.headers.get(PROPOSAL_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    let proposal = proposal.ok_or_else(|| Problem::invalid(PROPOSAL_HEADER, "must be the number of a proposal"))?;
    // Authenticate before buffering the body, so that anonymous clients cannot use up memory.
    gateway.verify(caller).await?;
    let bytes =
        to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| Problem::TooLarge { max_bytes: BODY_BYTES_MAX as u64 })?;
    let body = if bytes.is_empty() { Value::Null } else { parse_json(&bytes)? };
    let path = parts.uri.path_and_query().map_or("", |path| path.as_str());
    gateway.start_plan_step(caller, proposal, step_text(parts.method.as_str(), path, body)).await?;
    Ok(Request::from_parts(parts, bytes.into()))
}
