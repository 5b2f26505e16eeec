//! Routes for setting the probes up and running them.

use super::Prober;
use crate::types::{ProbeNames, ProbeRun, ProbeTenant};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Prober>> {
    OpenApiRouter::new().routes(routes!(set_up_probes)).routes(routes!(run_probes))
}

/// Create the tenant in which probes try violations
///
/// If the platform has two approvers, the second has to approve it. The request can be repeated.
#[utoipa::path(post, path = "/v1/controls/setup", tag = "controls", responses((status = 200, body = ProbeTenant)))]
async fn set_up_probes(prober: State<Prober>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &prober.set_up(&requester).await?)
}

/// Run probes now, in this region
///
/// Their results are stored like those of the hourly runs. Ask again for the `remaining` ones.
#[utoipa::path(post, path = "/v1/controls/probes", tag = "controls", request_body = ProbeNames,
    responses((status = 200, body = ProbeRun)))]
async fn run_probes(
    prober: State<Prober>,
    requester: Requester,
    _: NoQuery,
    request: Json<ProbeNames>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &prober.run_probes(&requester, &request.value).await?)
}
