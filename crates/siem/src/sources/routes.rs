//! The route of the report on sources.

use super::Sources;
use crate::types::SourceReport;
use api::ApiResult;
use api::extract::{NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Sources>> {
    OpenApiRouter::new().routes(routes!(sources))
}

/// Get the understood share of each source's events, and the rules whose events or fields never arrive
///
/// Any node answers for its region. A tenant's own SOC sees the tenant's sources, and the rules that apply to it.
#[utoipa::path(get, path = "/v1/detection/sources", tag = "detection", responses((status = 200, body = SourceReport)))]
async fn sources(topic: State<Sources>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.report(&requester).await?)
}
