//! Routes for the status of detection and for its rules.

use super::Detection;
use crate::types::{DetectionStatus, PromoteRule, RuleDetail, RuleExceptionList, RuleFilter, RuleList};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State};
use api::list::{ListQuery, seal_next_position};
use api::page::PageSealer;
use api::response::{check_reason_size, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Detection>> {
    OpenApiRouter::new()
        .routes(routes!(detection))
        .routes(routes!(rules))
        .routes(routes!(rule))
        .routes(routes!(promote_rule))
        .routes(routes!(rule_exceptions))
}

/// Get the status of detection in this region
///
/// For every shard: the node that runs it, the active rules and those on trial, counters and backlog. Any node of the
/// region answers.
#[utoipa::path(get, path = "/v1/detection", tag = "detection", responses((status = 200, body = DetectionStatus)))]
async fn detection(topic: State<Detection>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_status(&requester).await?)
}

/// List the rules that the responding node has loaded
///
/// A tenant's own SOC sees the rules that apply to the tenant.
#[utoipa::path(get, path = "/v1/detection/rules", tag = "detection", params(ListQuery),
    responses((status = 200, body = RuleList)))]
async fn rules(topic: State<Detection>, requester: Requester, Query(query): Query<ListQuery>) -> ApiResult<Response> {
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "detection/rules", &[]);
    let filter = RuleFilter { page: query.page(&seal)? };
    let mut list = topic.list_rules(&requester, &filter).await?;
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Get a rule with its description, its runbook and the alerts that it would have raised during its trial
#[utoipa::path(get, path = "/v1/detection/rules/{id}", tag = "detection",
    params(("id" = String, Path, description = "The rule's id or name.")),
    responses((status = 200, body = RuleDetail)))]
async fn rule(
    topic: State<Detection>,
    requester: Requester,
    Path(id): Path<String>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_rule(&requester, &id).await?)
}

/// List the exceptions that the responding node has loaded
///
/// An exception is a Sigma filter in a file of rules, and changes only with that file.
#[utoipa::path(get, path = "/v1/detection/exceptions", tag = "detection", params(ListQuery),
    responses((status = 200, body = RuleExceptionList)))]
async fn rule_exceptions(
    topic: State<Detection>,
    requester: Requester,
    Query(query): Query<ListQuery>,
) -> ApiResult<Response> {
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "detection/exceptions", &[]);
    let page = query.page(&seal)?;
    let mut list = topic.list_exceptions(&requester, &page).await?;
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Activate a rule now
///
/// Ends the shadow phase of the rule, and of the rules it depends on or that depend on it, within seconds. The rule is
/// still watched: if it raises too many alerts, the previous rules are restored.
#[utoipa::path(post, path = "/v1/detection/rules/{id}/charge", operation_id = "charge", tag = "detection",
    params(("id" = String, Path, description = "The rule's id or name.")), request_body = PromoteRule,
    responses((status = 202, body = RuleDetail)))]
async fn promote_rule(
    topic: State<Detection>,
    requester: Requester,
    Path(id): Path<String>,
    _: NoQuery,
    request: Json<PromoteRule>,
) -> ApiResult<Response> {
    check_reason_size(request.value.why.as_ref())?;
    json(StatusCode::ACCEPTED, &topic.promote_now(&requester, &id, request.value).await?)
}
