//! Routes for passkeys: logins, and those of the current user.

use crate::accounts::Accounts;
use crate::types::{EnrolledPasskey, LoginResponse, NewPasskey, PasskeyList, PasskeyLogin, PasskeyOptions};
use api::ApiResult;
use api::extract::{AnonymousJson, Json, NoQuery, Path, State, UnverifiedCaller};
use api::openapi::parameters::IdDoc;
use api::response::{empty, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new()
        .routes(routes!(passkey_login_options))
        .routes(routes!(passkey_login))
        .routes(routes!(passkey_options))
        .routes(routes!(passkeys, add_passkey))
        .routes(routes!(remove_passkey))
}

/// Get the challenge for a login with a passkey
#[utoipa::path(post, path = "/v1/sessions/passkey/options", tag = "sessions", security(()),
    responses((status = 200, body = PasskeyOptions)))]
async fn passkey_login_options(
    topic: State<Accounts>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.passkey_login_options(&caller).await?)
}

/// Start a session with a passkey
///
/// The passkey counts as two factors, and works also while wrong passwords lock the account.
#[utoipa::path(post, path = "/v1/sessions/passkey", tag = "sessions", request_body = PasskeyLogin, security(()),
    responses((status = 201, body = LoginResponse)))]
async fn passkey_login(
    topic: State<Accounts>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<PasskeyLogin>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.passkey_login(&caller, request).await?)
}

/// Get the challenge for a new passkey of the current user
///
/// Needs a login of the last ten minutes.
#[utoipa::path(post, path = "/v1/me/passkeys/options", tag = "sessions",
    responses((status = 200, body = PasskeyOptions)))]
async fn passkey_options(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.passkey_enrolment_options(&requester).await?)
}

/// Enrol a passkey for the current user
///
/// Needs a login of the last ten minutes. The password alone begins no session afterwards.
#[utoipa::path(post, path = "/v1/me/passkeys", tag = "sessions", request_body = NewPasskey,
    responses((status = 201, body = EnrolledPasskey)))]
async fn add_passkey(
    topic: State<Accounts>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewPasskey>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.add_passkey(&requester, request.value).await?)
}

/// List the passkeys of the current user
#[utoipa::path(get, path = "/v1/me/passkeys", tag = "sessions", responses((status = 200, body = PasskeyList)))]
async fn passkeys(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_passkeys(&requester).await?)
}

/// Remove a passkey of the current user
///
/// Needs a login of the last ten minutes. Ends all sessions of the user, including this one.
#[utoipa::path(delete, path = "/v1/me/passkeys/{id}", tag = "sessions", params(IdDoc), responses((status = 204)))]
async fn remove_passkey(
    topic: State<Accounts>,
    requester: Requester,
    Path(id): Path<String>,
    _: NoQuery,
) -> ApiResult<Response> {
    topic.remove_passkey(&requester, &id).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
