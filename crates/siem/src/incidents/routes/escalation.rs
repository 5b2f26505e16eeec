//! Routes for escalation: the policy, the people on call and the running escalations.

use super::incidents::json_with_etag;
use crate::incidents::Incidents;
use crate::types::{ApplyPolicy, EscalationList, OnCallList, PolicyView};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State};
use api::headers::{ConditionalHeaders, IfNoneMatchHeaderDoc, PreconditionDoc, ReadHeaders};
use api::problem::Problem;
use api::response::{check_reason_size, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of a policy document, in bytes: it is stored in one field.
const POLICY_BYTES_MAX: usize = 48 * 1024;

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new().routes(routes!(policy, apply_policy)).routes(routes!(on_call)).routes(routes!(escalations))
}

/// Get the current escalation policy
#[utoipa::path(get, path = "/v1/escalation/policy", tag = "escalation", params(IfNoneMatchHeaderDoc),
    responses((status = 200, body = PolicyView, headers(("ETag" = String))), (status = 304)))]
async fn policy(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let view = topic.escalation_policy(&requester).await?;
    json_with_etag(&view, Some(&view.etag), &headers.conditions)
}

/// Replace the escalation policy
///
/// The whole document is checked. If it has faults, it is refused, and the response lists each fault with its line.
/// Replacing an existing policy needs `If-Match`. Earlier revisions are kept.
#[utoipa::path(put, path = "/v1/escalation/policy", tag = "escalation", params(PreconditionDoc),
    request_body = ApplyPolicy, responses((status = 200, body = PolicyView, headers(("ETag" = String)))))]
async fn apply_policy(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    headers: ReadHeaders,
    request: Json<ApplyPolicy>,
) -> ApiResult<Response> {
    let ApplyPolicy { text, why } = &request.value;
    if text.trim().is_empty() || text.len() > POLICY_BYTES_MAX {
        return Err(Problem::invalid("text", format!("1 to {POLICY_BYTES_MAX} bytes of TOML")));
    }
    check_reason_size(why.as_ref())?;
    let view = topic.apply_escalation_policy(&requester, request.value, headers.conditions.into_precondition()).await?;
    json_with_etag(&view, Some(&view.etag), &ConditionalHeaders::default())
}

/// The parameters of a query for the people on call.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct OnCallQuery {
    /// The time to query, in Unix milliseconds or RFC 3339; now if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    at_ms: Option<u64>,
}

/// List who is on call
#[utoipa::path(get, path = "/v1/escalation/on-call", tag = "escalation", params(OnCallQuery),
    responses((status = 200, body = OnCallList)))]
async fn on_call(
    topic: State<Incidents>,
    requester: Requester,
    Query(query): Query<OnCallQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.on_call(&requester, query.at_ms).await?)
}

/// List the escalations of incidents
#[utoipa::path(get, path = "/v1/escalations", tag = "escalation", responses((status = 200, body = EscalationList)))]
async fn escalations(topic: State<Incidents>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_escalations(&requester).await?)
}
