//! The routes for accounts and sessions.

mod oidc;
mod passkeys;
mod scim;
mod service_accounts;
mod sessions;
mod users;

use super::Accounts;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub fn router() -> OpenApiRouter<Arc<Accounts>> {
    oidc::router()
        .merge(passkeys::router())
        .merge(scim::router())
        .merge(service_accounts::router())
        .merge(sessions::router())
        .merge(users::router())
}
