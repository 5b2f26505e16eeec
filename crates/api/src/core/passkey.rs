//! Operations on passkeys.

use super::Answer;
use crate::types::{Caller, EnrolledPasskey, LoggedIn, NewPasskey, PasskeyList, PasskeyLogin, PasskeyOptions};
use identity::Session;

/// Logins with passkeys, and the passkeys of the session's own user.
#[async_trait::async_trait]
pub trait Passkeys {
    /// Returns the challenge for a login.
    async fn passkey_login_options(&self, caller: &Caller) -> Answer<PasskeyOptions>;
    /// Begins a session with a second factor. The implementation audits failures.
    async fn passkey_login(&self, caller: &Caller, request: PasskeyLogin) -> Answer<LoggedIn>;
    /// Returns the challenge for an enrolment.
    async fn passkey_options(&self, caller: &Caller, session: &Session) -> Answer<PasskeyOptions>;
    /// Enrols a passkey.
    async fn add_passkey(&self, caller: &Caller, session: &Session, request: NewPasskey) -> Answer<EnrolledPasskey>;
    /// Lists the passkeys.
    async fn passkeys(&self, caller: &Caller, session: &Session) -> Answer<PasskeyList>;
    /// Removes a passkey. Earlier sessions become void.
    async fn remove_passkey(&self, caller: &Caller, session: &Session, id: &str) -> Answer<()>;
}
