//! Routes for sessions: login, logout, the current user and their password.

use crate::accounts::Accounts;
use crate::types::{
    ChangePassword, ChangeSecondFactor, Login, LoginResponse, Me, PasswordChangeResponse, RecoveryCodes, S3Credentials,
};
use api::ApiResult;
use api::extract::{AnonymousJson, Json, NoQuery, State, UnverifiedCaller};
use api::headers::{PREFERENCE_APPLIED, PreferDoc, wants_representation};
use api::response::{empty, json};
use api::types::Requester;
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// A warning in a response that has no body.
const WARNING_HEADER: HeaderName = HeaderName::from_static("holdfast-warning");

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new()
        .routes(routes!(login))
        .routes(routes!(logout))
        .routes(routes!(me))
        .routes(routes!(change_password))
        .routes(routes!(change_second_factor))
        .routes(routes!(s3_credentials))
}

/// Start a session
///
/// The session is valid in every region, but only from the client address that began it.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Login, security(()),
    responses((status = 201, body = LoginResponse)))]
async fn login(
    topic: State<Accounts>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<Login>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.login(&caller, request).await?)
}

/// End the session in every region
#[utoipa::path(delete, path = "/v1/sessions/current", tag = "sessions", responses((status = 204)))]
async fn logout(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    topic.logout(&requester).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Get the current session and its user
#[utoipa::path(get, path = "/v1/me", tag = "sessions", responses((status = 200, body = Me)))]
async fn me(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.me(&requester).await?)
}

/// Change the password of the current user
///
/// Ends all sessions of the user, including this one. With `Prefer: return=representation` the response has a new
/// session. A password that is similar to the current one is accepted with a warning, and refused in strict mode.
#[utoipa::path(put, path = "/v1/me/password", tag = "sessions", request_body = ChangePassword, params(PreferDoc),
    responses((status = 200, body = PasswordChangeResponse), (status = 204, headers(("Holdfast-Warning" = String)))))]
async fn change_password(
    topic: State<Accounts>,
    requester: Requester,
    _: NoQuery,
    headers: HeaderMap,
    request: Json<ChangePassword>,
) -> ApiResult<Response> {
    let changed = topic.change_password(&requester, request.value).await?;
    if wants_representation(&headers) {
        let session = topic.session_after_password_change(&requester).await;
        let mut response = json(StatusCode::OK, &PasswordChangeResponse { session, ..changed })?;
        response.headers_mut().insert(PREFERENCE_APPLIED, HeaderValue::from_static("return=representation"));
        return Ok(response);
    }
    // Clients of earlier releases expect 204.
    let mut response = empty(StatusCode::NO_CONTENT);
    for warning in changed.warnings.iter().filter_map(|warning| HeaderValue::from_str(warning).ok()) {
        response.headers_mut().append(WARNING_HEADER, warning);
    }
    Ok(response)
}

/// Enrol a second factor for the current user, or replace it
///
/// Logins then need a code. Ends all sessions of the user, including this one.
#[utoipa::path(put, path = "/v1/me/second-factor", tag = "sessions", request_body = ChangeSecondFactor,
    responses((status = 200, body = RecoveryCodes)))]
async fn change_second_factor(
    topic: State<Accounts>,
    requester: Requester,
    _: NoQuery,
    request: Json<ChangeSecondFactor>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.change_second_factor(&requester, request.value).await?)
}

/// Get credentials for the S3 endpoint
///
/// They have the rights of this session or secret, end with it, and work from the same addresses. A person needs a
/// second factor.
#[utoipa::path(post, path = "/v1/s3-credentials", tag = "sessions", responses((status = 200, body = S3Credentials)))]
async fn s3_credentials(topic: State<Accounts>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.s3_credentials(&requester).await?)
}
