//! The fake core's logins without a password. It has no accounts for them.

use super::Fake;
use api::types::*;
use api::{Answer, Problem, Unauthenticated};
use identity::Session;

#[async_trait::async_trait]
impl api::core::Passkeys for Fake {
    async fn passkey_login_options(&self, _: &Caller) -> Answer<PasskeyOptions> {
        self.trip().map(|()| PasskeyOptions { public_key: serde_json::json!({}) })
    }
    async fn passkey_login(&self, _: &Caller, _: PasskeyLogin) -> Answer<LoggedIn> {
        Err(Problem::Unauthenticated(Unauthenticated::CredentialsRefused))
    }
    async fn passkey_options(&self, caller: &Caller, _: &Session) -> Answer<PasskeyOptions> {
        self.passkey_login_options(caller).await
    }
    async fn add_passkey(&self, _: &Caller, _: &Session, _: NewPasskey) -> Answer<EnrolledPasskey> {
        Err(Problem::invalid("credential", "no challenge was issued"))
    }
    async fn passkeys(&self, _: &Caller, _: &Session) -> Answer<PasskeyList> {
        self.trip().map(|()| PasskeyList { passkeys: Vec::new() })
    }
    async fn remove_passkey(&self, _: &Caller, _: &Session, _: &str) -> Answer<()> {
        Err(Problem::not_found("passkey"))
    }
}

#[async_trait::async_trait]
impl api::core::Oidc for Fake {
    async fn oidc_options(&self, _: &Caller, _: OidcStart) -> Answer<OidcOptions> {
        Err(Problem::not_found("provider"))
    }
    async fn oidc_login(&self, _: &Caller, _: OidcLogin) -> Answer<LoggedIn> {
        Err(Problem::Unauthenticated(Unauthenticated::CredentialsRefused))
    }
}

#[async_trait::async_trait]
impl api::core::Scim for Fake {
    async fn scim_users(&self, _: &Caller, _: &Session) -> Answer<Vec<ScimUser>> {
        self.trip().map(|()| Vec::new())
    }
    async fn scim_user(&self, _: &Caller, _: &Session, _: &str) -> Answer<ScimUser> {
        Err(Problem::not_found("user"))
    }
    async fn scim_create(&self, _: &Caller, _: &Session, user: identity::scim::User) -> Answer<ScimUser> {
        self.trip().map(|()| ScimUser { login: "ann".into(), user })
    }
    async fn scim_change(&self, _: &Caller, _: &Session, _: &str, _: ScimChange) -> Answer<ScimUser> {
        Err(Problem::not_found("user"))
    }
    async fn scim_delete(&self, _: &Caller, _: &Session, _: &str) -> Answer<()> {
        Err(Problem::not_found("user"))
    }
}
