//! Logins at an identity provider, with OpenID Connect.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The identity providers that the console offers.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OidcProviders {
    /// The names, in alphabetical order.
    pub providers: Vec<String>,
}

/// The beginning of a login at a provider.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcStart {
    /// The provider's name in the configuration.
    #[schema(example = "acme")]
    pub provider: String,
    /// The page to which the browser comes back: a configured one, `http://127.0.0.1:PORT/callback` or
    /// `http://localhost:PORT/callback`.
    pub redirect_uri: String,
}

/// The way to a provider.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct OidcOptions {
    /// The provider's login page.
    pub url: String,
    /// The `state` with which the browser comes back. A client ignores answers with another one.
    pub state: String,
    /// The secret that finishes the login: within five minutes, in this region and from this address.
    pub ticket: String,
}

/// The end of a login at a provider.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcLogin {
    /// The ticket from the beginning.
    pub ticket: String,
    /// The `code` with which the browser came back.
    pub code: String,
    /// The `iss` with which it came back, if any (RFC 9207).
    #[serde(default)]
    pub iss: Option<String>,
    /// A one-time code, if the account has a second factor and the provider checks none.
    #[serde(default)]
    pub totp: Option<String>,
}
