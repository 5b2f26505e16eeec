//! Routes for the keys of the nodes' disks.

use super::KeyRotations;
use crate::types::{NewRotation, RotationList, RotationView};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<KeyRotations>> {
    OpenApiRouter::new().routes(routes!(rotate_keys, rotations))
}

/// Replace the store keys
///
/// Each node generates a new key and destroys its old one while it serves. A node that is down does so when it is back.
#[utoipa::path(post, path = "/v1/keys/rotations", tag = "cluster", request_body = NewRotation,
    responses((status = 202, body = RotationView)))]
async fn rotate_keys(
    topic: State<KeyRotations>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewRotation>,
) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &topic.rotate_keys(&requester, request.value).await?)
}

/// List rotations of the store keys
///
/// Each one says which node has destroyed which keys.
#[utoipa::path(get, path = "/v1/keys/rotations", tag = "cluster", responses((status = 200, body = RotationList)))]
async fn rotations(topic: State<KeyRotations>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_rotations(&requester).await?)
}
