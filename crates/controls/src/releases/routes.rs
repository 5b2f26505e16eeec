//! Routes for releases.

use super::Releases;
use crate::types::{NewRelease, ReleaseList, ReleaseView};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Releases>> {
    OpenApiRouter::new().routes(routes!(releases, propose_release))
}

/// List the releases that were signed off
#[utoipa::path(get, path = "/v1/releases", tag = "controls", responses((status = 200, body = ReleaseList)))]
async fn releases(releases: State<Releases>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &releases.list(&requester).await?)
}

/// Propose a release with its reports
///
/// The response is `approval-required` until a signer has approved the proposal; then the same request registers it.
#[utoipa::path(post, path = "/v1/releases", tag = "controls", request_body = NewRelease,
    responses((status = 201, body = ReleaseView)))]
async fn propose_release(
    releases: State<Releases>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewRelease>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &releases.propose(&requester, request.value).await?)
}
