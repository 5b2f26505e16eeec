//! Routes for passkeys: logins, and those of the current user.

use crate::extract::{Anyone, Json, NoQuery, Path, StrangersJson, Who};
use crate::guard::Api;
use crate::openapi::places::IdDoc;
use crate::problem::Problem;
use crate::routes::{empty, json};
use crate::types::{EnrolledPasskey, LoggedIn, NewPasskey, PasskeyList, PasskeyLogin, PasskeyOptions};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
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
    State(api): State<Api>,
    Anyone(caller): Anyone,
    _: NoQuery,
) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.passkey_login_options(&caller).await?)
}

/// Begin a session with a passkey
///
/// The passkey counts as two factors, and works also while wrong passwords lock the account.
#[utoipa::path(post, path = "/v1/sessions/passkey", tag = "sessions", request_body = PasskeyLogin, security(()),
    responses((status = 201, body = LoggedIn)))]
async fn passkey_login(
    State(api): State<Api>,
    Anyone(caller): Anyone,
    _: NoQuery,
    StrangersJson(request): StrangersJson<PasskeyLogin>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.passkey_login(&caller, request).await?)
}

/// Get the challenge for a new passkey of the current user
///
/// Needs a login of the last ten minutes.
#[utoipa::path(post, path = "/v1/me/passkeys/options", tag = "sessions", security(("session" = [])),
    responses((status = 200, body = PasskeyOptions)))]
async fn passkey_options(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.passkey_options(&who.caller, &who.session).await?)
}

/// Enrol a passkey for the current user
///
/// Needs a login of the last ten minutes. The password alone begins no session afterwards.
#[utoipa::path(post, path = "/v1/me/passkeys", tag = "sessions", request_body = NewPasskey,
    security(("session" = [])), responses((status = 201, body = EnrolledPasskey)))]
async fn add_passkey(
    State(api): State<Api>,
    who: Who,
    _: NoQuery,
    request: Json<NewPasskey>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.add_passkey(&who.caller, &who.session, request.value).await?)
}

/// List the passkeys of the current user
#[utoipa::path(get, path = "/v1/me/passkeys", tag = "sessions", security(("session" = [])),
    responses((status = 200, body = PasskeyList)))]
async fn passkeys(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.passkeys(&who.caller, &who.session).await?)
}

/// Remove a passkey of the current user
///
/// Needs a login of the last ten minutes. Ends all sessions of the user, including this one.
#[utoipa::path(delete, path = "/v1/me/passkeys/{id}", tag = "sessions", security(("session" = [])), params(IdDoc),
    responses((status = 204)))]
async fn remove_passkey(
    State(api): State<Api>,
    who: Who,
    Path(id): Path<String>,
    _: NoQuery,
) -> Result<Response, Problem> {
    api.core.remove_passkey(&who.caller, &who.session, &id).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
