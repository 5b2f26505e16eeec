//! Routes for service accounts.

use crate::accounts::Accounts;
use crate::types::{NewProgram, NewSecret, ProgramChanges, ProgramList, ProgramView};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State, UserPath};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc};
use api::openapi::parameters::ServiceAccountDoc;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new()
        .routes(routes!(create_program, programs))
        .routes(routes!(change_program))
        .routes(routes!(rotate_secret))
}

/// Create a service account
///
/// A service account is for software. Its secret is its bearer token: it needs no login, and works in every
/// region.
#[utoipa::path(post, path = "/v1/programs", tag = "programs", request_body = NewProgram,
    responses((status = 201, body = NewSecret)))]
async fn create_program(
    topic: State<Accounts>,
    who: Requester,
    _: NoQuery,
    request: Json<NewProgram>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.create_service_account(&who, request.value).await?)
}

/// List the service accounts that the session may manage
#[utoipa::path(get, path = "/v1/programs", tag = "programs", responses((status = 200, body = ProgramList)))]
async fn programs(topic: State<Accounts>, who: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.service_accounts(&who).await?)
}

/// Change a service account
#[utoipa::path(patch, path = "/v1/programs/{program}", tag = "programs", request_body = ProgramChanges,
    params(ServiceAccountDoc, IfMatchHeaderDoc), responses((status = 200, body = ProgramView)))]
async fn change_program(
    topic: State<Accounts>,
    who: Requester,
    UserPath(name): UserPath,
    _: NoQuery,
    conditions: ConditionalHeaders,
    request: Json<ProgramChanges>,
) -> ApiResult<Response> {
    if request.value == ProgramChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &topic.change_service_account(&who, &name, request.value, &conditions).await?)
}

/// The parameters of a rotation.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RotationQuery {
    /// Whether the previous secret and its credentials for S3 end at once, as after a leak.
    revoke: Option<bool>,
}

/// Rotate a service account's secret
///
/// The previous secret stays valid for a day. A service account may rotate its own secret.
#[utoipa::path(post, path = "/v1/programs/{program}/secret", tag = "programs", params(ServiceAccountDoc, RotationQuery),
    responses((status = 201, body = NewSecret)))]
async fn rotate_secret(
    topic: State<Accounts>,
    who: Requester,
    UserPath(name): UserPath,
    Query(query): Query<RotationQuery>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.rotate_secret(&who, &name, query.revoke == Some(true)).await?)
}
