//! Routes for the keys of the nodes' disks.

use crate::extract::{Json, NoQuery, Who};
use crate::guard::Api;
use crate::problem::Problem;
use crate::routes::json;
use crate::types::{NewRotation, RotationList, RotationView};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(rotate_keys, rotations))
}

/// Replace the store keys
///
/// Each node draws a new key and destroys its old one while it serves. A node that is down does so when it is back.
#[utoipa::path(post, path = "/v1/keys/rotations", tag = "cluster", security(("session" = [])),
    request_body = NewRotation, responses((status = 202, body = RotationView)))]
async fn rotate_keys(
    State(api): State<Api>,
    who: Who,
    _: NoQuery,
    request: Json<NewRotation>,
) -> Result<Response, Problem> {
    json(StatusCode::ACCEPTED, &api.core.rotate_keys(&who.caller, &who.session, request.value).await?)
}

/// List rotations of the store keys
///
/// Each one says which node has destroyed which keys.
#[utoipa::path(get, path = "/v1/keys/rotations", tag = "cluster", security(("session" = [])),
    responses((status = 200, body = RotationList)))]
async fn rotations(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.rotations(&who.caller, &who.session).await?)
}
