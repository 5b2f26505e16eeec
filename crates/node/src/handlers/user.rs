//! Changes of accounts by administrators.

use super::credentials::NewPassword;
use super::program::owner_of;
use super::table::described;
use crate::node::Node;
use crate::problems::failed_in_control;
use api::core::Answer;
use api::problem::Problem;
use api::types::{Caller, CreatedUser, UserChanges};
use identity::account::PERSON_BYTES_MAX;
use identity::role::GRANTS_MAX;
use identity::totp::TotpSecret;
use identity::{Account, AccountError, Action, Session, password};
use machine::control::{ControlCommand, ControlOutcome};
use model::TenantId;
use std::sync::Arc;

impl Node {
    /// See [`api::core::Admin::change_user`]. Ends all sessions of the account.
    pub(super) async fn alter_user(
        &self,
        caller: &Caller,
        session: &Session,
        login: &str,
        changes: UserChanges,
    ) -> Answer<CreatedUser> {
        let control = self.control();
        let found = control.user(login).filter(|account| owner_of(&control, account).is_none()).cloned();
        let resource = format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        let tenant = found.as_ref().map_or(TenantId::PLATFORM, |account| account.tenant);
        self.permit(caller, session, Action::UserManage, tenant, &resource).await?;
        check(login, &changes)?;
        let known = found.ok_or(Problem::not_found("user"))?;
        let is_own = known.id == session.user();
        if is_own && (changes.disabled.is_some() || changes.grants.is_some()) {
            return Err(Problem::conflict(
                "nobody disables an account of their own, or grants it roles: ask another administrator",
            ));
        }
        let action = match changes.disabled {
            Some(true) => audit::Action::UserDisable,
            Some(false) if known.disabled => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let values = serde_json::json!({"person": changes.person, "grants": changes.grants, "disabled": changes.disabled,
            "password": changes.password.as_ref().map(|_| "replaced"), "new_second_factor": changes.new_second_factor});
        let resource = match &changes.change {
            Some(change) => format!("changes/{}/{resource}", super::admin::change_name(change)?),
            None => resource,
        };
        let mut account = Account { epoch: known.epoch + 1, ..Account::clone(&known) };
        if let Some(person) = changes.person {
            account.person = person;
        }
        if let Some(grants) = &changes.grants {
            account.grants = self.grants(known.tenant, grants)?;
        }
        if let Some(disabled) = changes.disabled {
            account.disabled = disabled;
        }
        if let Some(password) = changes.password {
            account.password = self.hash_password(NewPassword::given(password, login)).await?;
            account.must_change = true;
        }
        let needs_code = account.grants.iter().any(|grant| grant.role.needs_second_factor());
        let is_new =
            changes.new_second_factor || (needs_code && !control.profile(known.id).has_second_factor(&account));
        if is_new {
            account.totp = Some(TotpSecret::generate(&*self.world.entropy));
        }
        let secret = account.totp.as_ref().filter(|_| is_new);
        let totp_uri = secret.map(|secret| secret.uri(login, &format!("Holdfast {}", self.cluster.name)));
        account.check().map_err(|error| {
            let at = if error == AccountError::Person { "person" } else { "grants" };
            Problem::invalid(at, error.to_string())
        })?;
        let draft = described(self.draft(caller, session, action), resource, &values);
        let command = ControlCommand::UpdateUser { account: account.clone(), draft };
        match self.propose_control(&command).await.map_err(failed_in_control)? {
            ControlOutcome::User(_) => Ok(CreatedUser { user: self.user_view(&Arc::new(account)), totp_uri }),
            _ => Err(Problem::conflict("the account has changed in the meantime: look again")),
        }
    }
}

/// Checks everything that does not depend on the account.
fn check(login: &str, changes: &UserChanges) -> Answer<()> {
    if changes.person.as_ref().is_some_and(|person| !(1..=PERSON_BYTES_MAX).contains(&person.len())) {
        return Err(Problem::invalid("person", format!("1 to {PERSON_BYTES_MAX} bytes")));
    }
    if changes.grants.as_ref().is_some_and(|grants| grants.len() > GRANTS_MAX) {
        return Err(Problem::invalid("grants", format!("at most {GRANTS_MAX}")));
    }
    if let Some(change) = &changes.change {
        super::admin::change_name(change)?;
    }
    let broken = changes.password.as_ref().and_then(|password| password::check_policy(password, login).err());
    match broken.into_iter().flatten().next() {
        Some(rule) => Err(Problem::invalid("password", rule.to_string())),
        None => Ok(()),
    }
}
