//! Operations of a tenant's directory.

use super::Answer;
use crate::types::{Caller, ScimChange, ScimUser};
use identity::Session;
use identity::scim::User;

/// Joiners and leavers of the session's own tenant. Accounts without an `sso_name` do not exist here.
#[async_trait::async_trait]
pub trait Scim {
    /// Lists the accounts, oldest first.
    async fn scim_users(&self, caller: &Caller, session: &Session) -> Answer<Vec<ScimUser>>;
    /// Returns an account.
    async fn scim_user(&self, caller: &Caller, session: &Session, login: &str) -> Answer<ScimUser>;
    /// Creates an account without roles and without a password.
    async fn scim_create(&self, caller: &Caller, session: &Session, user: User) -> Answer<ScimUser>;
    /// Changes an account.
    async fn scim_change(
        &self,
        caller: &Caller,
        session: &Session,
        login: &str,
        change: ScimChange,
    ) -> Answer<ScimUser>;
    /// Ends an account for good.
    async fn scim_delete(&self, caller: &Caller, session: &Session, login: &str) -> Answer<()>;
}
