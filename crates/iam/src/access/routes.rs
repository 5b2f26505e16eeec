//! Routes for access: requests, decisions, reviews, the access policy, and strict mode.

use super::AccessWorkflow;
use crate::types::{
    AccessDecisionRequest, AccessGrantFilter, AccessGrantList, AccessGrantView, AccessPeople, AccessPerson,
    AccessPersonChanges, AccessPolicyView, LogKind, LogReview, NewAccessRequest, ProposalDecision, ProposalList,
    ProposalView, SignLogReview, StrictChanges, StrictView,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State, TenantPath, UserPath};
use api::openapi::parameters::{AccessGrantDoc, ProposalDoc, TenantDoc, UserDoc};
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

pub fn router() -> OpenApiRouter<Arc<AccessWorkflow>> {
    OpenApiRouter::new()
        .routes(routes!(get_access_policy, set_access_policy))
        .routes(routes!(list_grants, request_access))
        .routes(routes!(get_grant, edit_access, act_on_access))
        .routes(routes!(log_review, sign_log_review))
        .routes(routes!(access_people))
        .routes(routes!(change_access_person))
        .routes(routes!(proposals))
        .merge(super::plans::router())
        .routes(routes!(proposal, decide_proposal))
        .routes(routes!(strict_mode, change_strict_mode))
}

/// The log in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[allow(dead_code, reason = "only its description is used")]
struct LogKindDoc {
    /// The log.
    #[param(inline)]
    kind: LogKind,
}

/// The parameters of a list of accesses.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccessQuery {
    /// Which accesses to list: one's own by default.
    #[serde(default)]
    #[param(inline)]
    of: AccessGrantFilter,
}

/// The parameters of the review of a log.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogQuery {
    /// The end of what is reviewed; two seconds ago by default.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    until_ms: Option<u64>,
}

/// Get the access policy of one's own tenant
#[utoipa::path(get, path = "/v1/access/concept", operation_id = "access_concept", tag = "access", responses((status = 200, body = AccessPolicyView)))]
async fn get_access_policy(topic: State<AccessWorkflow>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.access_policy(&requester).await?)
}

/// Replace the access policy of one's own tenant
///
/// It has groups, custom roles, roles that exclude each other, and the people who decide. `version` must be that of the
/// current one, 0 for the first.
#[utoipa::path(put, path = "/v1/access/concept", operation_id = "set_access_concept", tag = "access", request_body = AccessPolicyView,
    responses((status = 200, body = AccessPolicyView)))]
async fn set_access_policy(
    topic: State<AccessWorkflow>,
    requester: Requester,
    _: NoQuery,
    request: Json<AccessPolicyView>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.set_access_policy(&requester, request.value).await?)
}

/// List accesses, newest first
#[utoipa::path(get, path = "/v1/access/requests", operation_id = "accesses", tag = "access", params(AccessQuery),
    responses((status = 200, body = AccessGrantList)))]
async fn list_grants(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Query(query): Query<AccessQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_grants(&requester, query.of).await?)
}

/// Request access
///
/// The superior signs it, the CIO or CTO approves it, and the owner of the group grants it.
#[utoipa::path(post, path = "/v1/access/requests", tag = "access", request_body = NewAccessRequest,
    responses((status = 201, body = AccessGrantView)))]
async fn request_access(
    topic: State<AccessWorkflow>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewAccessRequest>,
) -> ApiResult<Response> {
    check_reason_size(Some(&request.value.why))?;
    json(StatusCode::CREATED, &topic.request_access(&requester, request.value).await?)
}

/// Get an access
#[utoipa::path(get, path = "/v1/access/requests/{number}", operation_id = "access", tag = "access", params(AccessGrantDoc),
    responses((status = 200, body = AccessGrantView)))]
async fn get_grant(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_grant(&requester, id).await?)
}

/// Amend an access request
///
/// All approvals are void.
#[utoipa::path(put, path = "/v1/access/requests/{number}", tag = "access", request_body = NewAccessRequest, params(AccessGrantDoc),
    responses((status = 200, body = AccessGrantView)))]
async fn edit_access(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
    request: Json<NewAccessRequest>,
) -> ApiResult<Response> {
    check_reason_size(Some(&request.value.why))?;
    json(StatusCode::OK, &topic.edit_request(&requester, id, request.value).await?)
}

/// Decide on an access request
///
/// Nobody decides on their own, but everybody can withdraw it or give it back. Sessions of the person end with the
/// access.
#[utoipa::path(post, path = "/v1/access/requests/{number}", tag = "access", request_body = AccessDecisionRequest, params(AccessGrantDoc),
    responses((status = 200, body = AccessGrantView)))]
async fn act_on_access(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
    request: Json<AccessDecisionRequest>,
) -> ApiResult<Response> {
    check_reason_size(request.value.why.as_ref())?;
    json(StatusCode::OK, &topic.act_on_grant(&requester, id, request.value).await?)
}

/// Get the items of a log review
///
/// Failed logins are reviewed every week, access to records every quarter. Each region has logs of its own.
/// If a period takes longer to read than one request, the response is `cut`: repeat the request with its `until_ms`.
#[utoipa::path(get, path = "/v1/access/logs/{kind}", tag = "access", params(LogKindDoc, LogQuery),
    responses((status = 200, body = LogReview)))]
async fn log_review(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(kind): Path<LogKind>,
    Query(query): Query<LogQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.log_review(&requester, kind, query.until_ms).await?)
}

/// Sign the review of a log
#[utoipa::path(post, path = "/v1/access/logs/{kind}", tag = "access", request_body = SignLogReview, params(LogKindDoc),
    responses((status = 200, body = LogReview)))]
async fn sign_log_review(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(kind): Path<LogKind>,
    _: NoQuery,
    request: Json<SignLogReview>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.sign_log_review(&requester, kind, request.value).await?)
}

/// List people's records in the access workflow
#[utoipa::path(get, path = "/v1/access/people", tag = "access", responses((status = 200, body = AccessPeople)))]
async fn access_people(topic: State<AccessWorkflow>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_people(&requester).await?)
}

/// Change a person's record in the access workflow
///
/// Direct roles are those from before the workflow. They are kept or taken away in a review.
#[utoipa::path(patch, path = "/v1/access/people/{login}", tag = "access", request_body = AccessPersonChanges,
    params(UserDoc), responses((status = 200, body = AccessPerson)))]
async fn change_access_person(
    topic: State<AccessWorkflow>,
    requester: Requester,
    UserPath(login): UserPath,
    _: NoQuery,
    request: Json<AccessPersonChanges>,
) -> ApiResult<Response> {
    if request.value == AccessPersonChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &topic.change_person(&requester, &login, request.value).await?)
}

/// List proposals, newest first
///
/// In strict mode, a request that needs a second person is refused with `approval-required`, and opens a proposal.
#[utoipa::path(get, path = "/v1/access/proposals", tag = "access", responses((status = 200, body = ProposalList)))]
async fn proposals(topic: State<AccessWorkflow>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_proposals(&requester).await?)
}

/// Get a proposal
#[utoipa::path(get, path = "/v1/access/proposals/{number}", tag = "access", params(ProposalDoc),
    responses((status = 200, body = ProposalView)))]
async fn proposal(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_proposal(&requester, id).await?)
}

/// Approve or refuse a proposal
///
/// After the approval, its author repeats the request, which then succeeds once.
#[utoipa::path(post, path = "/v1/access/proposals/{number}", tag = "access", request_body = ProposalDecision,
    params(ProposalDoc), responses((status = 200, body = ProposalView)))]
async fn decide_proposal(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
    request: Json<ProposalDecision>,
) -> ApiResult<Response> {
    check_reason_size(request.value.why.as_ref())?;
    json(StatusCode::OK, &topic.decide_proposal(&requester, id, request.value).await?)
}

/// Get the strict mode of a tenant, and what it refuses or would refuse
///
/// The tenant `platform` stands for the whole cluster.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/strict", tag = "access", params(TenantDoc),
    responses((status = 200, body = StrictView)))]
async fn strict_mode(
    topic: State<AccessWorkflow>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.strict_mode(&requester, &tenant).await?)
}

/// Turn strict mode on or off, or delegate a right to the platform
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/strict", tag = "access", request_body = StrictChanges,
    params(TenantDoc), responses((status = 200, body = StrictView)))]
async fn change_strict_mode(
    topic: State<AccessWorkflow>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<StrictChanges>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.change_strict_mode(&requester, &tenant, request.value).await?)
}
