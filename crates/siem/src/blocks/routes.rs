//! Routes for blocks.

use super::Blocks;
use crate::types::{BlockFormat, BlockList, BlockView, NewBlock};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State};
use api::response::{empty, json, raw};
use api::types::Who;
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

/// List the blocks of your tenant
#[utoipa::path(get, path = "/v1/blocks", tag = "detection", responses((status = 200, body = BlockList)))]
async fn blocks(topic: State<Blocks>, who: Who, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list(&who).await?)
}

/// Block an address for a while
#[utoipa::path(post, path = "/v1/blocks", tag = "detection", request_body = NewBlock,
    responses((status = 201, body = BlockView)))]
async fn add_block(topic: State<Blocks>, who: Who, _: NoQuery, request: Json<NewBlock>) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.add(&who, request.value).await?)
}

/// Lift the blocks of an address
///
/// Only an alert with later events blocks it again.
#[utoipa::path(delete, path = "/v1/blocks/{address}", tag = "detection",
    params(("address" = String, Path, description = "The IP address.", example = "203.0.113.7")),
    responses((status = 204)))]
async fn lift_block(topic: State<Blocks>, who: Who, Path(address): Path<String>, _: NoQuery) -> ApiResult<Response> {
    topic.lift(&who, &address).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Get the blocked addresses of your tenant for nftables, Kamailio or another program
#[utoipa::path(get, path = "/v1/blocklist", tag = "detection", params(BlocklistQuery),
    responses((status = 200, body = String, content_type = "text/plain")))]
async fn blocklist(topic: State<Blocks>, who: Who, Query(query): Query<BlocklistQuery>) -> ApiResult<Response> {
    let text = topic.export(&who, query.format.unwrap_or_default()).await?;
    Ok(raw(StatusCode::OK, "text/plain; charset=utf-8", text.into()))
}
