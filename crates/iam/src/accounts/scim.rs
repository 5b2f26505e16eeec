//! SCIM handlers: a tenant's directory creates, changes and closes accounts. It reaches only those accounts of its
//! tenant that have an `sso_name`, and gives no roles.
//!
//! Strict mode distrusts a directory whose owner has left, since that person may know its secret. Leavers must lose
//! access all the same, so it keeps [`DirectoryRights::DisableOnly`].

use super::Accounts;
use super::service_accounts::next_profile;
use crate::audit::deactivation;
use crate::types::{ScimChange, ScimUser};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::password::PasswordHash;
use identity::scim::DirectoryUser;
use identity::{Account, Action, Profile};
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use model::{TenantId, UserId};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::{RETRY_AFTER, internal_problem};
use serde_json::{Value, json};
use std::sync::Arc;

/// The JSON member of the stored attributes that holds the last epoch in which only the directory had disabled the
/// account. Earlier releases do not record a block by an administrator, but such a block raises the epoch.
/// [`DirectoryUser::parse`] drops this member.
const DISABLED_EPOCH_MEMBER: &str = "disabledEpoch";

/// The operations that a directory may perform.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryRights {
    Full,
    /// It finds accounts and disables them, which can be undone and gives nobody a right.
    DisableOnly,
}

impl DirectoryRights {
    /// Returns an account as the directory may see it.
    fn view(self, account: &Account, profile: &Profile) -> ApiResult<ScimUser> {
        if self == Self::Full {
            return to_scim_user(account, profile);
        }
        let scim_attributes = Some(json!({"externalId": profile.external_id()}).to_string());
        to_scim_user(account, &Profile { scim_attributes, sso_name: profile.sso_name.clone(), ..Profile::default() })
    }
}

impl Accounts {
    /// Lists the accounts, oldest first.
    pub async fn scim_list(&self, requester: &Requester) -> ApiResult<Vec<ScimUser>> {
        let (control, rights) = self.require_provisioner(requester).await?;
        self.node.audit_view(requester, "users").await?;
        let linked = control.linked_accounts(requester.session.tenant());
        linked.map(|(account, _)| rights.view(account, &control.profile(account.id))).collect()
    }

    pub async fn scim_get(&self, requester: &Requester, login: &str) -> ApiResult<ScimUser> {
        let (control, rights) = self.require_provisioner(requester).await?;
        let account = self.find_or_deny(requester, &control, login).await?;
        self.node.audit_view(requester, &format!("users/{login}")).await?;
        rights.view(&account, &control.profile(account.id))
    }

    /// Creates an account without roles and without a password.
    pub async fn scim_create(&self, requester: &Requester, user: DirectoryUser) -> ApiResult<ScimUser> {
        let (control, rights) = self.require_provisioner(requester).await?;
        if rights == DirectoryRights::DisableOnly {
            return Err(self.deny_disable_only(requester, "users".into()).await);
        }
        let tenant = self.node.tenant_name(requester.session.tenant()).unwrap_or_default();
        let account = Account {
            id: UserId::new(0),
            login: user.generate_login(&tenant, |login| control.user_ids.contains_key(login))?,
            person: user.person_name(),
            tenant: requester.session.tenant(),
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: user.is_active() == Some(false),
            epoch: 1,
        };
        let superior = find_superior(&control, &account, &user);
        let mut profile = with_attributes(Profile { superior, ..Profile::default() }, &user);
        set_directory_may_enable(&account, &mut profile, account.disabled);
        let created = to_scim_user(&account, &profile)?;
        self.provision(requester, audit::Action::UserCreate, (account, profile), user.attributes()).await?;
        Ok(created)
    }

    /// Changes an account. A deactivation takes effect even if a new name or id in the same request is refused.
    pub async fn scim_change(&self, requester: &Requester, login: &str, change: ScimChange) -> ApiResult<ScimUser> {
        let (mut control, rights) = self.require_provisioner(requester).await?;
        let mut stored = self.find_or_deny(requester, &control, login).await?;
        let previous = to_scim_user(&stored, &control.profile(stored.id))?.user;
        let user = match change {
            ScimChange::Replace(user) => user,
            ScimChange::Patch(patch) => previous.apply_patch(&patch)?,
        };
        let disabled = user.is_active().map_or(stored.disabled, |is_active| !is_active);
        let is_relinked = user.external_id() != previous.external_id() || user.user_name() != previous.user_name();
        // The name may be taken, or wait for a second person. The leaver must not stay active meanwhile.
        if disabled && !stored.disabled && (is_relinked || rights == DirectoryRights::DisableOnly) {
            self.disable_leaver(requester, &control, &stored).await?;
            control = self.node.control();
            stored = self.find_or_deny(requester, &control, login).await?;
        }
        match rights {
            DirectoryRights::Full => {}
            DirectoryRights::DisableOnly if disabled && !is_relinked => {
                return rights.view(&stored, &control.profile(stored.id));
            }
            DirectoryRights::DisableOnly => {
                return Err(self.deny_disable_only(requester, format!("users/{login}")).await);
            }
        }
        let is_blocked = stored.disabled && !may_directory_enable(&stored, &control.profile(stored.id));
        let directory = requester.session.account().login.as_str();
        if is_blocked
            && !disabled
            && !deactivation::was_disabled_by_directory(&self.node, stored.login.as_str(), directory).await?
        {
            let reason =
                "an administrator has disabled this account, or may have: ask one to run `holdfast users enable`";
            return Err(self.node.deny(requester, format!("users/{login}"), reason, Problem::forbidden(reason)).await);
        }
        let mut account = Account { person: user.person_name(), disabled, ..Account::clone(&stored) };
        // A new epoch ends all sessions, so it must not follow when a directory sends the same attributes again.
        account.epoch += u32::from(account != *stored || is_relinked);
        let mut profile = with_attributes(next_profile(&control, stored.id), &user);
        set_directory_may_enable(&account, &mut profile, disabled && !is_blocked);
        // Keep a superior that an administrator has set, unless the directory changes the manager.
        if user.manager() != previous.manager() || profile.superior.is_none() {
            profile.superior = find_superior(&control, &account, &user);
        }
        let action = match (stored.disabled, disabled) {
            (false, true) => audit::Action::UserDisable,
            (true, false) => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let changed = to_scim_user(&account, &profile)?;
        self.provision(requester, action, (account, profile), user.attributes()).await?;
        Ok(changed)
    }

    /// Closes an account permanently. With [`DirectoryRights::DisableOnly`] it disables the account and fails, so that
    /// the directory retries.
    pub async fn scim_delete(&self, requester: &Requester, login: &str) -> ApiResult<()> {
        let (control, rights) = self.require_provisioner(requester).await?;
        let stored = self.find_or_deny(requester, &control, login).await?;
        if rights == DirectoryRights::DisableOnly {
            if !stored.disabled {
                self.disable_leaver(requester, &control, &stored).await?;
            }
            return Err(self.deny_disable_only(requester, format!("users/{login}")).await);
        }
        let closed = control.profile(stored.id).after_leaving(&stored);
        self.provision(requester, audit::Action::UserDelete, closed, &json!({})).await
    }

    /// Disables an active account, and changes nothing else.
    async fn disable_leaver(&self, requester: &Requester, control: &ControlState, stored: &Account) -> ApiResult<()> {
        let scim_attributes = Some(to_scim_user(stored, &control.profile(stored.id))?.user.attributes().to_string());
        let account = Account { disabled: true, epoch: stored.epoch + 1, ..stored.clone() };
        let mut profile = Profile { scim_attributes, ..next_profile(control, stored.id) };
        set_directory_may_enable(&account, &mut profile, true);
        self.provision(requester, audit::Action::UserDisable, (account, profile), &json!({"active": false})).await
    }

    /// Checks that a session is that of a directory, and returns the state that it works on.
    async fn require_provisioner(&self, requester: &Requester) -> ApiResult<(Arc<ControlState>, DirectoryRights)> {
        let control = self.node.control();
        let session = &requester.session;
        // The roles may have changed since an exposed secret was let in.
        let is_exposed = control.is_strict(session.tenant()) && control.is_exposed(session.user(), session.id());
        if is_exposed || control.may_only_disable(session.user(), session.id(), self.node.now_ms()) {
            return Ok((control, DirectoryRights::DisableOnly));
        }
        self.node.authorize(requester, Action::UserProvision, session.tenant(), "users").await?;
        Ok((control, DirectoryRights::Full))
    }

    async fn deny_disable_only(&self, requester: &Requester, resource: String) -> Problem {
        let reason = "strict mode lets this directory only disable accounts: `holdfast strict show` names the reason";
        self.node.deny(requester, resource, reason, Problem::forbidden(reason)).await
    }

    async fn find_or_deny(
        &self,
        requester: &Requester,
        control: &ControlState,
        login: &str,
    ) -> ApiResult<Arc<Account>> {
        if let Some(account) = find_linked_account(control, requester.session.tenant(), login) {
            return Ok(Arc::clone(account));
        }
        let resource = format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        Err(self.node.deny(requester, resource, "no such user", Problem::not_found("user")).await)
    }

    async fn provision(
        &self,
        requester: &Requester,
        action: audit::Action,
        (account, profile): (Account, Profile),
        values: &Value,
    ) -> ApiResult<()> {
        // Directories may send any value, unless people log in by it.
        let tenant = self.node.tenant_name(account.tenant).unwrap_or_default();
        let is_used_for_login = self.login_methods.get().is_some_and(|logins| logins.matches_external_ids(&tenant));
        if is_used_for_login && self.node.control().duplicates_external_id(&account, &profile) {
            return Err(Problem::conflict("another account has this externalId"));
        }
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, action),
            format!("users/{}", account.login),
            values,
        );
        let command = ControlCommand::UpsertUser { account, profile, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::User(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            // Another change came first. A directory would not retry after a conflict error, and the leaver would keep
            // access.
            _ => Err(Problem::TooManyRequests { retry_after: RETRY_AFTER }),
        }
    }
}

/// Returns whether it is certain that the directory alone has disabled an account.
pub(super) fn may_directory_enable(account: &Account, profile: &Profile) -> bool {
    profile.is_disabled_by_directory()
        && stored_attributes(profile).is_some_and(|attributes| attributes[DISABLED_EPOCH_MEMBER] == account.epoch)
}

/// Notes whether the directory alone has disabled an account. The note holds until the account's epoch changes.
pub(super) fn set_directory_may_enable(account: &Account, profile: &mut Profile, may_enable: bool) {
    profile.set_disabled_by_directory(may_enable);
    if may_enable && let Some(mut attributes) = stored_attributes(profile) {
        attributes[DISABLED_EPOCH_MEMBER] = json!(account.epoch);
        profile.scim_attributes = Some(attributes.to_string());
    }
}

fn stored_attributes(profile: &Profile) -> Option<Value> {
    serde_json::from_str(profile.scim_attributes.as_deref()?).ok()
}

fn find_linked_account<'a>(control: &'a ControlState, tenant: TenantId, login: &str) -> Option<&'a Arc<Account>> {
    control.user(login).filter(|account| account.tenant == tenant && control.profile(account.id).sso_name.is_some())
}

/// Returns the account of a user's manager. A manager without an account is ignored, so that the user is still created.
fn find_superior(control: &ControlState, account: &Account, user: &DirectoryUser) -> Option<UserId> {
    find_linked_account(control, account.tenant, user.manager()?)
        .map(|superior| superior.id)
        .filter(|id| *id != account.id)
}

fn with_attributes(profile: Profile, user: &DirectoryUser) -> Profile {
    Profile {
        sso_name: Some(user.user_name().to_owned()),
        email: user.email().map(str::to_owned),
        scim_attributes: Some(user.attributes().to_string()),
        ..profile
    }
}

/// Returns the attributes that the directory wrote, with the account's current `userName` and `active`.
fn to_scim_user(account: &Account, profile: &Profile) -> ApiResult<ScimUser> {
    let mut attributes: Value = stored_attributes(profile)
        .unwrap_or_else(|| json!({"displayName": account.person, "emails": [{"value": profile.email}]}));
    attributes["userName"] = json!(profile.sso_name);
    attributes["active"] = json!(!account.disabled);
    let user = DirectoryUser::parse(&attributes)
        .map_err(|error| internal_problem("stored SCIM attributes are invalid", &error))?;
    Ok(ScimUser { login: account.login.as_str().to_owned(), user })
}
