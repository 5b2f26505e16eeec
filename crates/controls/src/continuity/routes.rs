//! Routes for the business impact analysis and its drills.

use super::Continuity;
use crate::types::{BiaDiff, BiaFirewalls, BiaView, DrillAccess, DrillList, NewBia, NewDrills};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Continuity>> {
    OpenApiRouter::new()
        .routes(routes!(apply_bia, show_bia))
        .routes(routes!(diff_bia))
        .routes(routes!(bia_firewalls))
        .routes(routes!(import_drills, list_drills))
        .routes(routes!(drill_access))
}

/// Apply a business impact analysis
///
/// It must be complete; a refusal names the faults with their lines. Its recovery points limit the writes of tenants
/// that have chosen that; the schedule of backups follows them too.
#[utoipa::path(put, path = "/v1/bia", tag = "controls", request_body = NewBia,
    responses((status = 200, body = BiaView)))]
async fn apply_bia(
    continuity: State<Continuity>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewBia>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.apply(&requester, request.value).await?)
}

/// Show the business impact analysis
#[utoipa::path(get, path = "/v1/bia", tag = "controls",
    responses((status = 200, body = BiaView), (status = 404, description = "No analysis has been applied.")))]
async fn show_bia(continuity: State<Continuity>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.show(&requester).await?)
}

/// Compare the analysis with the cluster
///
/// Lists the nodes, tables, listeners and flows that only one of them has.
#[utoipa::path(get, path = "/v1/bia/diff", tag = "controls", responses((status = 200, body = BiaDiff)))]
async fn diff_bia(continuity: State<Continuity>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.diff(&requester).await?)
}

/// Show the firewall rules of all nodes
///
/// They pass the existing flows of the analysis, and drop everything else.
#[utoipa::path(get, path = "/v1/bia/firewalls", tag = "controls", responses((status = 200, body = BiaFirewalls)))]
async fn bia_firewalls(continuity: State<Continuity>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.firewalls(&requester).await?)
}

/// Import reports of drills
///
/// The latest report of each scenario is kept, whether it has passed or not.
#[utoipa::path(post, path = "/v1/bia/drills", tag = "controls", request_body = NewDrills,
    responses((status = 200, body = DrillList)))]
async fn import_drills(
    continuity: State<Continuity>,
    requester: Requester,
    _: NoQuery,
    body: Json<NewDrills>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.import_drills(&requester, body.value).await?)
}

/// List drills beside their targets
#[utoipa::path(get, path = "/v1/bia/drills", tag = "controls", responses((status = 200, body = DrillList)))]
async fn list_drills(continuity: State<Continuity>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.list_drills(&requester).await?)
}

/// Get access to the tenant of drills
///
/// The first request creates the tenant; if the platform has two approvers, the second has to approve it. A production
/// cluster refuses the request.
#[utoipa::path(post, path = "/v1/bia/drills/access", tag = "controls", responses((status = 200, body = DrillAccess)))]
async fn drill_access(continuity: State<Continuity>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &continuity.drill_access(&requester).await?)
}
