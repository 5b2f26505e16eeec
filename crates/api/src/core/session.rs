//! Operations on sessions.

use super::Answer;
use crate::types::{Caller, ChangePassword, ChangeSecondFactor, LoggedIn, Login, Me, PasswordChanged, RecoveryCodes};
use identity::Session;

/// Login, authentication and logout, and the password of the session's own user.
#[async_trait::async_trait]
pub trait Sessions {
    /// Begins a session that is bound to `caller.address`. The implementation audits failures. Refuses attempts during
    /// a lockout.
    async fn login(&self, caller: &Caller, request: Login) -> Answer<LoggedIn>;
    /// Verifies `caller.bearer` for `caller.address`. A missing bearer gives
    /// [`Problem::unauthenticated`](crate::Problem::unauthenticated).
    ///
    /// A session whose password must be changed is an `Ok` here; methods other than `me`, `change_password`,
    /// `change_second_factor` and `logout` then return [`Problem::MustChangePassword`](crate::Problem::MustChangePassword).
    async fn authenticate(&self, caller: &Caller) -> Answer<Session>;
    /// Ends the session: on this node immediately, elsewhere after replication.
    async fn logout(&self, caller: &Caller, session: &Session) -> Answer<()>;
    /// Changes the password of the session's own user. Earlier sessions become void.
    async fn change_password(
        &self,
        caller: &Caller,
        session: &Session,
        request: ChangePassword,
    ) -> Answer<PasswordChanged>;
    /// Enrols a second factor for the session's own user, or replaces it. Earlier sessions become void.
    async fn change_second_factor(
        &self,
        caller: &Caller,
        session: &Session,
        request: ChangeSecondFactor,
    ) -> Answer<RecoveryCodes>;
    /// Describes the session and its user.
    async fn me(&self, caller: &Caller, session: &Session) -> Answer<Me>;
}
