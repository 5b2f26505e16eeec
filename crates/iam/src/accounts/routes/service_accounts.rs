//! Routes for service accounts.

use crate::accounts::Accounts;
use crate::types::{NewSecret, NewServiceAccount, ServiceAccountChanges, ServiceAccountList, ServiceAccountView};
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
        .routes(routes!(create_service_account, list_service_accounts))
        .routes(routes!(change_service_account))
        .routes(routes!(rotate_secret))
}

/// Create a service account
///
/// A service account is for software. Its secret is its bearer token: it needs no login, and works in every
/// region.
#[utoipa::path(post, path = "/v1/programs", operation_id = "create_program", tag = "programs", request_body = NewServiceAccount,
    responses((status = 201, body = NewSecret)))]
async fn create_service_account(
    topic: State<Accounts>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewServiceAccount>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.create_service_account(&requester, request.value).await?)
}

/// List the service accounts that the session may manage
#[utoipa::path(get, path = "/v1/programs", operation_id = "programs", tag = "programs", responses((status = 200, body = ServiceAccountList)))]
async fn list_service_accounts(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_service_accounts(&requester).await?)
}

/// Change a service account
#[utoipa::path(patch, path = "/v1/programs/{program}", operation_id = "change_program", tag = "programs", request_body = ServiceAccountChanges,
    params(ServiceAccountDoc, IfMatchHeaderDoc), responses((status = 200, body = ServiceAccountView)))]
async fn change_service_account(
    topic: State<Accounts>,
    requester: Requester,
    UserPath(name): UserPath,
    _: NoQuery,
    conditions: ConditionalHeaders,
    request: Json<ServiceAccountChanges>,
) -> ApiResult<Response> {
    if request.value == ServiceAccountChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &topic.change_service_account(&requester, &name, request.value, &conditions).await?)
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
    requester: Requester,
    UserPath(name): UserPath,
    Query(query): Query<RotationQuery>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.rotate_secret(&requester, &name, query.revoke == Some(true)).await?)
}
