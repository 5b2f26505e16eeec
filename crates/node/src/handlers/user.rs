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
use identity::password::PasswordHash;
use identity::profile::{NAME_BYTES_MAX, is_email, is_name};
use identity::role::GRANTS_MAX;
use identity::totp::TotpSecret;
use identity::{Account, AccountError, Action, Profile, Session, password};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;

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
        let before = control.profile(known.id);
        if before.has_left {
            return Err(Problem::conflict("the person has left, and the account has ended for good: create another"));
        }
        let is_grave = changes.disabled.is_some() || changes.grants.is_some() || changes.sso_name.is_some();
        if known.id == session.user() && (is_grave || changes.left || changes.unlock) {
            return Err(Problem::conflict(
                "nobody disables, unlocks or links an account of their own, or grants it roles: ask another administrator",
            ));
        }
        let action = match changes.disabled {
            _ if changes.left => audit::Action::UserDelete,
            Some(true) => audit::Action::UserDisable,
            Some(false) if known.disabled => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let values = serde_json::json!({"person": changes.person, "grants": changes.grants, "disabled": changes.disabled,
            "password": changes.password.as_ref().map(|_| "replaced"), "new_second_factor": changes.new_second_factor,
            "email": changes.email, "sso_name": changes.sso_name});
        let resource = match &changes.change {
            Some(change) => format!("changes/{}/{resource}", super::admin::change_name(change)?),
            None => resource,
        };
        let draft = described(self.draft(caller, session, action), resource, &values);
        let unlock = AuditDraft { action: audit::Action::UserUnlock, values: None, ..draft.clone() };
        let (account, profile) =
            if changes.left { before.left(&known) } else { self.changed_user(&known, &before, &changes).await? };
        let command = if changes.left || changes.email.is_some() || changes.sso_name.is_some() {
            self.needs_new_nodes()?;
            ControlCommand::KeepUser { account: account.clone(), profile, draft }
        } else {
            ControlCommand::UpdateUser { account: account.clone(), draft }
        };
        self.keep_user(&command).await?;
        if changes.unlock {
            self.succeed(&account, unlock).await?;
        }
        let secret = account.totp.as_ref().filter(|_| account.totp != known.totp);
        let totp_uri = secret.map(|secret| secret.uri(login, &format!("Holdfast {}", self.cluster.name)));
        Ok(CreatedUser { user: self.user_view(&account), totp_uri })
    }

    /// Proposes the change of somebody's account.
    async fn keep_user(&self, command: &ControlCommand) -> Answer<()> {
        match self.propose_control(command).await.map_err(failed_in_control)? {
            ControlOutcome::User(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::conflict("the account has changed in the meantime: look again")),
        }
    }

    /// Returns an account and its profile after changes.
    async fn changed_user(
        &self,
        known: &Account,
        before: &Profile,
        changes: &UserChanges,
    ) -> Answer<(Account, Profile)> {
        let changed =
            |new: &Option<String>, old: &Option<String>| new.clone().or(old.clone()).filter(|text| !text.is_empty());
        let (email, sso_name) = (changed(&changes.email, &before.email), changed(&changes.sso_name, &before.sso_name));
        let mut account = Account { epoch: known.epoch + 1, ..known.clone() };
        account.person = changes.person.clone().unwrap_or(account.person);
        account.disabled = changes.disabled.unwrap_or(account.disabled);
        if let Some(grants) = &changes.grants {
            account.grants = self.grants(known.tenant, grants)?;
        }
        if let Some(password) = changes.password.clone() {
            account.password = self.hash_password(NewPassword::given(password, known.login.as_str())).await?;
            account.must_change = true;
        } else if sso_name.is_some() && before.sso_name.is_none() {
            // A password would let in people whom the provider keeps out.
            (account.password, account.must_change) = (PasswordHash::none(), false);
        }
        let lacks_code = account.needs_second_factor() && !before.has_second_factor(known) && sso_name.is_none();
        if changes.new_second_factor || lacks_code {
            account.totp = Some(TotpSecret::generate(&*self.world.entropy));
        }
        account.check().map_err(|error| {
            let at = if error == AccountError::Person { "person" } else { "grants" };
            Problem::invalid(at, error.to_string())
        })?;
        let profile = Profile { email, sso_name, ..before.after(known, &account, self.world.clock.wall_ms()) };
        Ok((account, profile))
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
    if changes.email.as_ref().is_some_and(|email| !email.is_empty() && !is_email(email)) {
        return Err(Problem::invalid("email", "an address such as carol@example.org, or nothing"));
    }
    if changes.sso_name.as_ref().is_some_and(|name| !name.is_empty() && (name.trim() != name || !is_name(name))) {
        return Err(Problem::invalid(
            "sso_name",
            format!("at most {NAME_BYTES_MAX} bytes on one line, without spaces around"),
        ));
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
