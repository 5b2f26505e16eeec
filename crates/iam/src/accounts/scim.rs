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

/// The member of the stored attributes with the last epoch in which only the directory had disabled the account.
/// Earlier releases note no administrator's block, but raise the epoch with it. [`User::parse`] drops the member.
const DISABLED_EPOCH: &str = "disabledEpoch";

/// The operations that a directory may perform.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    All,
    /// It finds accounts and disables them, which can be undone and gives nobody a right.
    Leavers,
}

impl Reach {
    /// Returns an account as the directory may see it.
    fn view(self, account: &Account, profile: &Profile) -> ApiResult<ScimUser> {
        if self == Self::All {
            return view(account, profile);
        }
        let scim = Some(json!({"externalId": profile.external_id()}).to_string());
        view(account, &Profile { scim_attributes: scim, sso_name: profile.sso_name.clone(), ..Profile::default() })
    }
}

impl Accounts {
    /// Lists the accounts, oldest first.
    pub async fn scim_users(&self, who: &Requester) -> ApiResult<Vec<ScimUser>> {
        let (control, reach) = self.require_provisioner(who).await?;
        self.node.audit_view(who, "users").await?;
        let linked = control.linked_accounts(who.session.tenant());
        linked.map(|(account, _)| reach.view(account, &control.profile(account.id))).collect()
    }

    pub async fn scim_user(&self, who: &Requester, login: &str) -> ApiResult<ScimUser> {
        let (control, reach) = self.require_provisioner(who).await?;
        let account = self.find_or_deny(who, &control, login).await?;
        self.node.audit_view(who, &format!("users/{login}")).await?;
        reach.view(&account, &control.profile(account.id))
    }

    /// Creates an account without roles and without a password.
    pub async fn scim_create(&self, who: &Requester, user: DirectoryUser) -> ApiResult<ScimUser> {
        let (control, reach) = self.require_provisioner(who).await?;
        if reach == Reach::Leavers {
            return Err(self.beyond_reach(who, "users".into()).await);
        }
        let tenant = self.node.tenant_name(who.session.tenant()).unwrap_or_default();
        let account = Account {
            id: UserId::new(0),
            login: user.generate_login(&tenant, |login| control.user_ids.contains_key(login))?,
            person: user.person_name(),
            tenant: who.session.tenant(),
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: user.is_active() == Some(false),
            epoch: 1,
        };
        let superior = superior(&control, &account, &user);
        let mut profile = with_attributes(Profile { superior, ..Profile::default() }, &user);
        let_directory_enable(&account, &mut profile, account.disabled);
        let created = view(&account, &profile)?;
        self.provision(who, audit::Action::UserCreate, (account, profile), user.attributes()).await?;
        Ok(created)
    }

    /// Changes an account. A deactivation takes effect even if a new name or id in the same request is refused.
    pub async fn scim_change(&self, who: &Requester, login: &str, change: ScimChange) -> ApiResult<ScimUser> {
        let (mut control, reach) = self.require_provisioner(who).await?;
        let mut known = self.find_or_deny(who, &control, login).await?;
        let before = view(&known, &control.profile(known.id))?.user;
        let user = match change {
            ScimChange::Replace(user) => user,
            ScimChange::Patch(patch) => before.apply_patch(&patch)?,
        };
        let disabled = user.is_active().map_or(known.disabled, |is_active| !is_active);
        let is_relinked = user.external_id() != before.external_id() || user.user_name() != before.user_name();
        // The name may be taken, or wait for a second person. The leaver must not stay active meanwhile.
        if disabled && !known.disabled && (is_relinked || reach == Reach::Leavers) {
            self.disable_leaver(who, &control, &known).await?;
            control = self.node.control();
            known = self.find_or_deny(who, &control, login).await?;
        }
        match reach {
            Reach::All => {}
            Reach::Leavers if disabled && !is_relinked => return reach.view(&known, &control.profile(known.id)),
            Reach::Leavers => return Err(self.beyond_reach(who, format!("users/{login}")).await),
        }
        let is_blocked = known.disabled && !may_directory_enable(&known, &control.profile(known.id));
        let directory = who.session.account().login.as_str();
        if is_blocked
            && !disabled
            && !deactivation::is_by_directory(&self.node, known.login.as_str(), directory).await?
        {
            let why = "an administrator has disabled this account, or may have: ask one to run `holdfast users enable`";
            return Err(self.node.deny(who, format!("users/{login}"), why, Problem::forbidden(why)).await);
        }
        let mut account = Account { person: user.person_name(), disabled, ..Account::clone(&known) };
        // A new epoch ends all sessions, so it must not follow when a directory sends the same attributes again.
        account.epoch += u32::from(account != *known || is_relinked);
        let mut profile = with_attributes(next_profile(&control, known.id), &user);
        let_directory_enable(&account, &mut profile, disabled && !is_blocked);
        // Keep a superior that an administrator has set, unless the directory changes the manager.
        if user.manager() != before.manager() || profile.superior.is_none() {
            profile.superior = superior(&control, &account, &user);
        }
        let action = match (known.disabled, disabled) {
            (false, true) => audit::Action::UserDisable,
            (true, false) => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let changed = view(&account, &profile)?;
        self.provision(who, action, (account, profile), user.attributes()).await?;
        Ok(changed)
    }

    /// Closes an account permanently. With [`DirectoryRights::DisableOnly`] it disables the account and fails, so that
    /// the directory retries.
    pub async fn scim_delete(&self, who: &Requester, login: &str) -> ApiResult<()> {
        let (control, reach) = self.require_provisioner(who).await?;
        let known = self.find_or_deny(who, &control, login).await?;
        if reach == Reach::Leavers {
            if !known.disabled {
                self.disable_leaver(who, &control, &known).await?;
            }
            return Err(self.beyond_reach(who, format!("users/{login}")).await);
        }
        let left = control.profile(known.id).after_leaving(&known);
        self.provision(who, audit::Action::UserDelete, left, &json!({})).await
    }

    /// Disables an active account, and changes nothing else.
    async fn disable_leaver(&self, who: &Requester, control: &ControlState, known: &Account) -> ApiResult<()> {
        let scim = Some(view(known, &control.profile(known.id))?.user.attributes().to_string());
        let account = Account { disabled: true, epoch: known.epoch + 1, ..known.clone() };
        let mut profile = Profile { scim_attributes: scim, ..next_profile(control, known.id) };
        let_directory_enable(&account, &mut profile, true);
        self.provision(who, audit::Action::UserDisable, (account, profile), &json!({"active": false})).await
    }

    /// Checks that a session is that of a directory, and returns the state that it works on.
    async fn require_provisioner(&self, who: &Requester) -> ApiResult<(Arc<ControlState>, Reach)> {
        let control = self.node.control();
        let session = &who.session;
        // The roles may have changed since an exposed secret was let in.
        let is_exposed = control.is_strict(session.tenant()) && control.is_exposed(session.user(), session.id());
        if is_exposed || control.may_only_disable(session.user(), session.id(), self.node.now_ms()) {
            return Ok((control, Reach::Leavers));
        }
        self.node.authorize(who, Action::UserProvision, session.tenant(), "users").await?;
        Ok((control, Reach::All))
    }

    async fn beyond_reach(&self, who: &Requester, resource: String) -> Problem {
        let why = "strict mode lets this directory only disable accounts: `holdfast strict show` names the reason";
        self.node.deny(who, resource, why, Problem::forbidden(why)).await
    }

    async fn find_or_deny(&self, who: &Requester, control: &ControlState, login: &str) -> ApiResult<Arc<Account>> {
        if let Some(account) = find(control, who.session.tenant(), login) {
            return Ok(Arc::clone(account));
        }
        let resource = format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        Err(self.node.deny(who, resource, "no such user", Problem::not_found("user")).await)
    }

    async fn provision(
        &self,
        who: &Requester,
        action: audit::Action,
        (account, profile): (Account, Profile),
        values: &Value,
    ) -> ApiResult<()> {
        // Directories may send any value, unless people log in by it.
        let tenant = self.node.tenant_name(account.tenant).unwrap_or_default();
        let is_login = self.logins.get().is_some_and(|logins| logins.matches_external_ids(&tenant));
        if is_login && self.node.control().duplicates_external_id(&account, &profile) {
            return Err(Problem::conflict("another account has this externalId"));
        }
        let draft =
            with_resource_and_values(self.node.caller_draft(who, action), format!("users/{}", account.login), values);
        let command = ControlCommand::UpsertUser { account, profile, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::User(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            // Another change came first. A directory would take a conflict for final, and the leaver would stay.
            _ => Err(Problem::TooManyRequests { retry_after: RETRY_AFTER }),
        }
    }
}

/// Returns whether it is certain that the directory alone has disabled an account.
pub(super) fn may_directory_enable(account: &Account, profile: &Profile) -> bool {
    profile.is_disabled_by_directory() && written(profile).is_some_and(|all| all[DISABLED_EPOCH] == account.epoch)
}

/// Notes whether the directory alone has disabled an account. The note holds until the account's epoch changes.
pub(super) fn let_directory_enable(account: &Account, profile: &mut Profile, may_enable: bool) {
    profile.set_disabled_by_directory(may_enable);
    if may_enable && let Some(mut attributes) = written(profile) {
        attributes[DISABLED_EPOCH] = json!(account.epoch);
        profile.scim_attributes = Some(attributes.to_string());
    }
}

fn written(profile: &Profile) -> Option<Value> {
    serde_json::from_str(profile.scim_attributes.as_deref()?).ok()
}

fn find<'a>(control: &'a ControlState, tenant: TenantId, login: &str) -> Option<&'a Arc<Account>> {
    control.user(login).filter(|account| account.tenant == tenant && control.profile(account.id).sso_name.is_some())
}

/// Returns the account of a user's manager. A manager without an account is ignored, so that the user is still created.
fn superior(control: &ControlState, account: &Account, user: &DirectoryUser) -> Option<UserId> {
    find(control, account.tenant, user.manager()?).map(|superior| superior.id).filter(|id| *id != account.id)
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
fn view(account: &Account, profile: &Profile) -> ApiResult<ScimUser> {
    let mut attributes: Value = written(profile)
        .unwrap_or_else(|| json!({"displayName": account.person, "emails": [{"value": profile.email}]}));
    attributes["userName"] = json!(profile.sso_name);
    attributes["active"] = json!(!account.disabled);
    let user = DirectoryUser::parse(&attributes)
        .map_err(|error| internal_problem("stored SCIM attributes are invalid", &error))?;
    Ok(ScimUser { login: account.login.as_str().to_owned(), user })
}
