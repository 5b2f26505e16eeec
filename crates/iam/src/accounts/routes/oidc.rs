//! Routes for logins at an identity provider.

use crate::accounts::Accounts;
use crate::types::{LoginResponse, OidcLogin, OidcOptions, OidcProviders, OidcStart};
use api::ApiResult;
use api::extract::{AnonymousJson, NoQuery, State, UnverifiedCaller};
use api::response::json;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Accounts>> {
    OpenApiRouter::new().routes(routes!(oidc_providers)).routes(routes!(oidc_options)).routes(routes!(oidc_login))
}

/// List the identity providers that the console offers
///
/// A provider is listed if one of its `redirect_uris` is a console's address.
#[utoipa::path(get, path = "/v1/sessions/oidc/providers", tag = "sessions", security(()),
    responses((status = 200, body = OidcProviders)))]
async fn oidc_providers(topic: State<Accounts>, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.oidc_providers())
}

/// Get the login page of an identity provider
#[utoipa::path(post, path = "/v1/sessions/oidc/options", tag = "sessions", request_body = OidcStart, security(()),
    responses((status = 200, body = OidcOptions)))]
async fn oidc_options(
    topic: State<Accounts>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<OidcStart>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.oidc_options(&caller, request).await?)
}

/// Start a session after a login at an identity provider
///
/// The account is the one of the provider's tenant whose `sso_name` or `externalId` the provider names.
#[utoipa::path(post, path = "/v1/sessions/oidc", tag = "sessions", request_body = OidcLogin, security(()),
    responses((status = 201, body = LoginResponse)))]
async fn oidc_login(
    topic: State<Accounts>,
    UnverifiedCaller(caller): UnverifiedCaller,
    _: NoQuery,
    api::extract::LimitedJson(request): AnonymousJson<OidcLogin>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.oidc_login(&caller, request).await?)
}
