//! Joiners and leavers from a tenant's directory. It reaches only linked accounts of its tenant, and gives no roles.

use super::Accounts;
use super::service_accounts::next_profile;
use api::ApiResult;
use api::problem::Problem;
use api::types::{Caller, ScimChange, ScimUser};
use identity::password::PasswordHash;
use identity::scim::User;
use identity::{Account, Action, Profile, Session};
use machine::control::{Control, ControlCommand, ControlOutcome};
use model::{TenantId, UserId};
use replica::audit_log::record::described;
use replica::problems::{RETRY_AFTER, failed_in_control, internal};
use serde_json::{Value, json};
use std::sync::Arc;

impl Accounts {
    /// Lists the accounts, oldest first.
    pub async fn scim_users(&self, caller: &Caller, session: &Session) -> ApiResult<Vec<ScimUser>> {
        let control = self.directory(caller, session).await?;
        self.node.viewed(caller, session, "users").await?;
        control.linked(session.tenant()).map(|(account, _)| view(account, &control.profile(account.id))).collect()
    }

    /// Returns an account.
    pub async fn scim_user(&self, caller: &Caller, session: &Session, login: &str) -> ApiResult<ScimUser> {
        let control = self.directory(caller, session).await?;
        let account = self.provisioned(caller, session, &control, login).await?;
        self.node.viewed(caller, session, &format!("users/{login}")).await?;
        view(&account, &control.profile(account.id))
    }

    /// Creates an account without roles and without a password.
    pub async fn scim_create(&self, caller: &Caller, session: &Session, user: User) -> ApiResult<ScimUser> {
        let control = self.directory(caller, session).await?;
        let tenant = self.node.tenant_name(session.tenant()).unwrap_or_default();
        let account = Account {
            id: UserId::new(0),
            login: user.login(&tenant, |login| control.user_ids.contains_key(login))?,
            person: user.person(),
            tenant: session.tenant(),
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            must_change: false,
            disabled: user.is_active() == Some(false),
            epoch: 1,
        };
        let superior = superior(&control, &account, &user);
        let profile = with_attributes(Profile { superior, ..Profile::default() }, &user);
        let made = view(&account, &profile)?;
        self.provision(caller, session, audit::Action::UserCreate, (account, profile), user.attributes()).await?;
        Ok(made)
    }

    /// Changes an account.
    pub async fn scim_change(
        &self,
        caller: &Caller,
        session: &Session,
        login: &str,
        change: ScimChange,
    ) -> ApiResult<ScimUser> {
        let control = self.directory(caller, session).await?;
        let known = self.provisioned(caller, session, &control, login).await?;
        let before = view(&known, &control.profile(known.id))?.user;
        let user = match change {
            ScimChange::Replace(user) => user,
            ScimChange::Patch(patch) => before.patched(&patch)?,
        };
        let disabled = user.is_active().map_or(known.disabled, |is_active| !is_active);
        let mut account = Account { person: user.person(), disabled, ..Account::clone(&known) };
        // Directories repeat themselves, which must end no session.
        account.epoch += u32::from(account != *known || user.user_name() != before.user_name());
        let mut profile = with_attributes(next_profile(&control, known.id), &user);
        if user.manager() != before.manager() || profile.superior.is_none() {
            profile.superior = superior(&control, &account, &user);
        }
        let action = match (known.disabled, disabled) {
            (false, true) => audit::Action::UserDisable,
            (true, false) => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let changed = view(&account, &profile)?;
        self.provision(caller, session, action, (account, profile), user.attributes()).await?;
        Ok(changed)
    }

    /// Ends an account permanently.
    pub async fn scim_delete(&self, caller: &Caller, session: &Session, login: &str) -> ApiResult<()> {
        let control = self.directory(caller, session).await?;
        let known = self.provisioned(caller, session, &control, login).await?;
        let left = control.profile(known.id).left(&known);
        self.provision(caller, session, audit::Action::UserDelete, left, &json!({})).await
    }

    /// Checks that a session is that of a directory, and returns the state that it works on.
    async fn directory(&self, caller: &Caller, session: &Session) -> ApiResult<Arc<Control>> {
        self.node.permit(caller, session, Action::UserProvision, session.tenant(), "users").await?;
        Ok(self.node.control())
    }

    async fn provisioned(
        &self,
        caller: &Caller,
        session: &Session,
        control: &Control,
        login: &str,
    ) -> ApiResult<Arc<Account>> {
        if let Some(account) = find(control, session.tenant(), login) {
            return Ok(Arc::clone(account));
        }
        let resource = format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        Err(self.node.deny(caller, session, resource, "no such user", Problem::not_found("user")).await)
    }

    async fn provision(
        &self,
        caller: &Caller,
        session: &Session,
        action: audit::Action,
        (account, profile): (Account, Profile),
        values: &Value,
    ) -> ApiResult<()> {
        let draft = described(self.node.draft(caller, session, action), format!("users/{}", account.login), values);
        let command = ControlCommand::KeepUser { account, profile, draft };
        match self.node.propose_control(&command).await.map_err(failed_in_control)? {
            ControlOutcome::User(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            // Another change came first. A directory would take a conflict for final, and the leaver would stay.
            _ => Err(Problem::TooMany { retry_after: RETRY_AFTER }),
        }
    }
}

fn find<'a>(control: &'a Control, tenant: TenantId, login: &str) -> Option<&'a Arc<Account>> {
    control.user(login).filter(|account| account.tenant == tenant && control.profile(account.id).sso_name.is_some())
}

/// Returns the account of a user's manager. Not every manager has one, which must keep no joiner out.
fn superior(control: &Control, account: &Account, user: &User) -> Option<UserId> {
    find(control, account.tenant, user.manager()?).map(|superior| superior.id).filter(|id| *id != account.id)
}

fn with_attributes(profile: Profile, user: &User) -> Profile {
    Profile {
        sso_name: Some(user.user_name().to_owned()),
        email: user.email().map(str::to_owned),
        scim: Some(user.attributes().to_string()),
        ..profile
    }
}

/// Returns the attributes that the directory wrote, with the name and the state that count now.
fn view(account: &Account, profile: &Profile) -> ApiResult<ScimUser> {
    let written = profile.scim.as_deref().and_then(|text| serde_json::from_str(text).ok());
    let mut attributes: Value =
        written.unwrap_or_else(|| json!({"displayName": account.person, "emails": [{"value": profile.email}]}));
    attributes["userName"] = json!(profile.sso_name);
    attributes["active"] = json!(!account.disabled);
    let user = User::parse(&attributes).map_err(|error| internal("an account is no user of SCIM", &error))?;
    Ok(ScimUser { login: account.login.as_str().to_owned(), user })
}
