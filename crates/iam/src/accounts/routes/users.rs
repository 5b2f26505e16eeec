//! The routes for users.

use crate::accounts::Accounts;
use crate::types::{CreatedUser, NewUser, UserChanges, UserList};
use api::ApiResult;
use api::extract::{Json, NoQuery, State, UserPath};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc};
use api::openapi::parameters::UserDoc;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new().routes(routes!(create_user, users)).routes(routes!(change_user))
}

/// Create a user
///
/// For roles that need a second factor, the response contains the TOTP enrolment, which is not shown again. The user
/// must change the password at the first login.
#[utoipa::path(post, path = "/v1/users", tag = "users", request_body = NewUser,
    responses((status = 201, body = CreatedUser)))]
async fn create_user(
    topic: State<Accounts>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewUser>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.create_user(&requester, request.value).await?)
}

/// Change a user
///
/// Ends all sessions of the user, in other regions once it has replicated. If the user gets a second factor, the
/// response contains its TOTP enrolment, which is not shown again.
#[utoipa::path(patch, path = "/v1/users/{login}", tag = "users", request_body = UserChanges,
    params(UserDoc, IfMatchHeaderDoc), responses((status = 200, body = CreatedUser)))]
async fn change_user(
    topic: State<Accounts>,
    requester: Requester,
    UserPath(login): UserPath,
    _: NoQuery,
    conditions: ConditionalHeaders,
    request: Json<UserChanges>,
) -> ApiResult<Response> {
    // `change` only names a change request (a ticket), so it is no change by itself.
    if request.value == (UserChanges { change: request.value.change.clone(), ..UserChanges::default() }) {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &topic.change_user(&requester, &login, request.value, &conditions).await?)
}

/// List the users that the session may see
#[utoipa::path(get, path = "/v1/users", tag = "users", responses((status = 200, body = UserList)))]
async fn users(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_users(&requester).await?)
}
