//! Routes for logins at an identity provider.

use crate::extract::{Anyone, NoQuery, StrangersJson};
use crate::guard::Api;
use crate::problem::Problem;
use crate::routes::json;
use crate::types::{LoggedIn, OidcLogin, OidcOptions, OidcStart};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(oidc_options)).routes(routes!(oidc_login))
}

/// Get the login page of an identity provider
#[utoipa::path(post, path = "/v1/sessions/oidc/options", tag = "sessions", request_body = OidcStart, security(()),
    responses((status = 200, body = OidcOptions)))]
async fn oidc_options(
    State(api): State<Api>,
    Anyone(caller): Anyone,
    _: NoQuery,
    StrangersJson(request): StrangersJson<OidcStart>,
) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.oidc_options(&caller, request).await?)
}

/// Begin a session after a login at an identity provider
///
/// The account is the one of the provider's tenant whose `sso_name` the provider names.
#[utoipa::path(post, path = "/v1/sessions/oidc", tag = "sessions", request_body = OidcLogin, security(()),
    responses((status = 201, body = LoggedIn)))]
async fn oidc_login(
    State(api): State<Api>,
    Anyone(caller): Anyone,
    _: NoQuery,
    StrangersJson(request): StrangersJson<OidcLogin>,
) -> Result<Response, Problem> {
    json(StatusCode::CREATED, &api.core.oidc_login(&caller, request).await?)
}
