//! Operations for logins at identity providers.

use super::Answer;
use crate::types::{Caller, LoggedIn, OidcLogin, OidcOptions, OidcStart};

/// Logins with OpenID Connect.
#[async_trait::async_trait]
pub trait Oidc {
    /// Returns the way to a provider's login page.
    async fn oidc_options(&self, caller: &Caller, request: OidcStart) -> Answer<OidcOptions>;
    /// Asks the provider who has logged in, and begins a session. The implementation audits failures.
    async fn oidc_login(&self, caller: &Caller, request: OidcLogin) -> Answer<LoggedIn>;
}
