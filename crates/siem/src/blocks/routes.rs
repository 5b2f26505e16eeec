//! Routes for blocks.

use super::Blocks;
use crate::types::{BlockFormat, BlockList, BlockView, NewBlock};
use api::ApiResult;
use api::extract::{Json, Path, Query, State};
use api::response::{empty, json, raw};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Blocks>> {
    OpenApiRouter::new().routes(routes!(blocks, add_block)).routes(routes!(lift_block)).routes(routes!(blocklist))
}

/// The parameters of a list for another program.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlocklistQuery {
    /// The form of the list; `plain` if absent.
    #[param(inline)]
    format: Option<BlockFormat>,
}

/// The list that a request is about.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlocksQuery {
    /// The tenant, by default your own. The platform's `soc` may name any, and list the blocks of all with `*`.
    tenant: Option<String>,
}

/// List the blocks of a tenant
#[utoipa::path(get, path = "/v1/blocks", tag = "detection", params(BlocksQuery),
    responses((status = 200, body = BlockList)))]
async fn blocks(topic: State<Blocks>, requester: Requester, Query(query): Query<BlocksQuery>) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list(&requester, query.tenant.as_deref()).await?)
}

/// Block an address for a while
#[utoipa::path(post, path = "/v1/blocks", tag = "detection", params(BlocksQuery), request_body = NewBlock,
    responses((status = 201, body = BlockView)))]
async fn add_block(
    topic: State<Blocks>,
    requester: Requester,
    Query(query): Query<BlocksQuery>,
    request: Json<NewBlock>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.add(&requester, query.tenant.as_deref(), request.value).await?)
}

/// Lift the blocks of an address
///
/// Only an alert with later events blocks it again.
#[utoipa::path(delete, path = "/v1/blocks/{address}", tag = "detection",
    params(("address" = String, Path, description = "The IP address.", example = "203.0.113.7"), BlocksQuery),
    responses((status = 204)))]
async fn lift_block(
    topic: State<Blocks>,
    requester: Requester,
    Path(address): Path<String>,
    Query(query): Query<BlocksQuery>,
) -> ApiResult<Response> {
    topic.lift(&requester, query.tenant.as_deref(), &address).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Get the blocked addresses of your tenant for nftables, Kamailio or another program
#[utoipa::path(get, path = "/v1/blocklist", tag = "detection", params(BlocklistQuery),
    responses((status = 200, body = String, content_type = "text/plain")))]
async fn blocklist(
    topic: State<Blocks>,
    requester: Requester,
    Query(query): Query<BlocklistQuery>,
) -> ApiResult<Response> {
    let text = topic.export(&requester, query.format.unwrap_or_default()).await?;
    Ok(raw(StatusCode::OK, "text/plain; charset=utf-8", text.into()))
}
