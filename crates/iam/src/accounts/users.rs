//! Requests by administrators to create, list and change users.
//!
//! Service accounts are left out. A missing tenant is authorised as `NONEXISTENT_TENANT`, and a missing user as the
//! platform's, so that a refusal does not reveal whether they exist.

use super::Accounts;
use super::credentials::NewPassword;
use super::scim::{may_directory_enable, set_directory_may_enable};
use crate::defects;
use crate::types::{CreatedUser, NewUser, UserChanges, UserList};
use crate::view::{check_separation, etag, parse_grants, user_view};
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::Problem;
use api::types::Requester;
use identity::account::PERSON_BYTES_MAX;
use identity::password::{self, PasswordHash};
use identity::profile::{NAME_BYTES_MAX, is_email, is_valid_name};
use identity::role::GRANTS_MAX;
use identity::totp::TotpSecret;
use identity::{Account, AccountError, Action, Login, Profile};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{TenantId, UserId};
use replica::audit_log::record::with_resource_and_values;
use replica::auth::authorize::NONEXISTENT_TENANT;
use replica::auth::session::service_account_owner;
use std::sync::Arc;

/// The size limit of the name of a change request (a ticket such as `CHG-1042`), in bytes.
const CHANGE_NAME_BYTES_MAX: usize = 64;

impl Accounts {
    /// Changes an account, and ends all its sessions by raising its epoch. `changes.left` closes it permanently.
    pub async fn change_user(
        &self,
        requester: &Requester,
        login: &str,
        changes: UserChanges,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<CreatedUser> {
        self.node.confirm_control_if_conditional(conditions).await?;
        let control = self.node.control();
        let target = control.user(login).filter(|account| service_account_owner(&control, account).is_none()).cloned();
        let resource = format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        let tenant = target.as_ref().map_or(TenantId::PLATFORM, |account| account.tenant);
        self.node.authorize(requester, Action::UserManage, tenant, &resource).await?;
        validate_changes(login, &changes)?;
        let stored = target.ok_or(Problem::not_found("user"))?;
        let old_profile = control.profile(stored.id);
        conditions.require(Some(&etag(&stored, &old_profile)))?;
        if old_profile.has_left {
            return Err(Problem::conflict("a leaver's account is permanently closed: create a new one"));
        }
        let is_sensitive = changes.disabled.is_some() || changes.grants.is_some() || changes.sso_name.is_some();
        if stored.id == requester.session.user() && (is_sensitive || changes.left || changes.unlock) {
            return Err(Problem::conflict(
                "you cannot disable, unlock or link your own account, or grant it roles: ask another administrator",
            ));
        }
        let action = match changes.disabled {
            _ if changes.left => audit::Action::UserDelete,
            Some(true) => audit::Action::UserDisable,
            Some(false) if stored.disabled => audit::Action::UserEnable,
            _ => audit::Action::UserUpdate,
        };
        let values = serde_json::json!({"person": changes.person, "grants": changes.grants, "disabled": changes.disabled,
            "password": changes.password.as_ref().map(|_| "replaced"), "new_second_factor": changes.new_second_factor,
            "email": changes.email, "sso_name": changes.sso_name});
        let resource = match &changes.change {
            Some(change) => format!("changes/{}/{resource}", validate_change_name(change)?),
            None => resource,
        };
        let mut draft = with_resource_and_values(self.node.caller_draft(requester, action), resource, &values);
        // Planted bug: without a session, a reset passes as the system's own command, which needs no second person.
        draft.session.take_if(|_| {
            changes.password.is_some() && self.node.home_group().machine.has_defect(defects::RESET_UNREVIEWED)
        });
        let unlock_draft = AuditDraft {
            action: audit::Action::UserUnlock,
            tenant: self.node.tenant_name(stored.tenant),
            values: None,
            ..draft.clone()
        };
        let (account, mut profile) = if changes.left {
            old_profile.after_leaving(&stored)
        } else {
            self.apply_user_changes(&stored, &old_profile, &changes).await?
        };
        let was_disabled_by_directory = may_directory_enable(&stored, &old_profile);
        if was_disabled_by_directory {
            set_directory_may_enable(&account, &mut profile, changes.disabled.is_none() && !changes.left);
        }
        // These changes are in the profile, which only `UpsertUser` stores.
        let command =
            if changes.left || was_disabled_by_directory || changes.email.is_some() || changes.sso_name.is_some() {
                ControlCommand::UpsertUser { account: account.clone(), profile, draft }
            } else {
                ControlCommand::UpdateUser { account: account.clone(), draft }
            };
        self.submit_user_change(&command).await?;
        if changes.unlock {
            self.reset_lockout(&account, unlock_draft).await?;
        }
        let secret = account.totp.as_ref().filter(|_| account.totp != stored.totp);
        let totp_uri = secret.map(|secret| secret.uri(login, &format!("Holdfast {}", self.node.cluster().name)));
        Ok(CreatedUser { user: user_view(&self.node, &account), totp_uri })
    }

    async fn submit_user_change(&self, command: &ControlCommand) -> ApiResult<()> {
        match self.node.submit_control(command).await? {
            ControlOutcome::User(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::conflict("the account was changed concurrently: read it again and retry")),
        }
    }

    /// Returns an account and its profile after changes. An empty `email` or `sso_name` removes the old one.
    async fn apply_user_changes(
        &self,
        stored: &Account,
        old_profile: &Profile,
        changes: &UserChanges,
    ) -> ApiResult<(Account, Profile)> {
        let merge =
            |new: &Option<String>, old: &Option<String>| new.clone().or(old.clone()).filter(|text| !text.is_empty());
        let email = merge(&changes.email, &old_profile.email);
        let sso_name = merge(&changes.sso_name, &old_profile.sso_name);
        let mut account = Account { epoch: stored.epoch + 1, ..stored.clone() };
        account.person = changes.person.clone().unwrap_or(account.person);
        account.disabled = changes.disabled.unwrap_or(account.disabled);
        if let Some(grants) = &changes.grants {
            account.grants = parse_grants(&self.node, stored.tenant, grants)?;
            check_separation(&self.node, &account)?;
        }
        if let Some(password) = changes.password.clone() {
            account.password =
                self.hash_password(NewPassword::from_administrator(password, stored.login.as_str())).await?;
            account.must_change = true;
        } else if sso_name.is_some() && old_profile.sso_name.is_none() {
            // Linking removes the password, which would otherwise bypass the identity provider.
            account.password = PasswordHash::none();
            account.must_change = false;
        }
        // Enrol a one-time code if a role needs a second factor, the user has none, and no identity provider is linked.
        let needs_totp = account.needs_second_factor() && !old_profile.has_second_factor(stored) && sso_name.is_none();
        if changes.new_second_factor || needs_totp {
            account.totp = Some(TotpSecret::generate(&*self.node.world.entropy));
        }
        validate_account(&account)?;
        let profile = Profile {
            email,
            sso_name,
            ..old_profile.after_account_change(stored, &account, self.node.world.clock.wall_ms())
        };
        Ok((account, profile))
    }

    /// Creates a user. For roles that need a second factor, the response contains the TOTP enrolment; it is never shown
    /// again.
    pub async fn create_user(&self, requester: &Requester, request: NewUser) -> ApiResult<CreatedUser> {
        let tenant = match &request.tenant {
            None => Some(TenantId::PLATFORM),
            Some(name) => self.node.control().tenant(name).map(|tenant| tenant.id),
        };
        let resource = format!("users/{}", request.login);
        self.node.authorize(requester, Action::UserManage, tenant.unwrap_or(NONEXISTENT_TENANT), &resource).await?;
        let tenant = tenant.ok_or(Problem::not_found("tenant"))?;
        let resource = match &request.change {
            Some(change) => format!("changes/{}/{resource}", validate_change_name(change)?),
            None => resource,
        };
        let login = Login::parse(&request.login).map_err(|error| Problem::invalid("login", error.to_string()))?;
        let grants = parse_grants(&self.node, tenant, &request.grants)?;
        let values = serde_json::json!({"person": request.person, "tenant": request.tenant, "grants": request.grants});
        let password = self.hash_password(NewPassword::from_administrator(request.password, login.as_str())).await?;
        let needs_totp = grants.iter().any(|grant| grant.role.needs_second_factor());
        let totp = needs_totp.then(|| TotpSecret::generate(&*self.node.world.entropy));
        let totp_uri =
            totp.as_ref().map(|secret| secret.uri(login.as_str(), &format!("Holdfast {}", self.node.cluster().name)));
        let account = Account {
            id: UserId::new(0),
            login,
            person: request.person,
            tenant,
            grants,
            password,
            totp,
            totp_last: None,
            is_factor_required: false,
            must_change: true,
            disabled: false,
            epoch: 1,
        };
        validate_account(&account)?;
        check_separation(&self.node, &account)?;
        let draft =
            with_resource_and_values(self.node.caller_draft(requester, audit::Action::UserCreate), resource, &values);
        self.node.execute_control(&ControlCommand::CreateUser { account: account.clone(), draft }, "user").await?;
        Ok(CreatedUser { user: user_view(&self.node, &account), totp_uri })
    }

    /// Lists the users that the session may see, by login.
    pub async fn list_users(&self, requester: &Requester) -> ApiResult<UserList> {
        let capability = self.node.capability(&requester.session);
        let control = self.node.control();
        let is_visible = |account: &&Arc<Account>| {
            !control.is_deleted(account.tenant)
                && capability.check_tenant(Action::UserManage, account.tenant).is_ok()
                && service_account_owner(&control, account).is_none()
        };
        let mut users: Vec<_> =
            control.users.values().filter(is_visible).map(|account| user_view(&self.node, account)).collect();
        users.sort_by(|left, right| left.login.cmp(&right.login));
        self.node.audit_view(requester, "users").await?;
        Ok(UserList { users })
    }
}

fn validate_account(account: &Account) -> ApiResult<()> {
    account.validate().map_err(|error| {
        let member = if error == AccountError::InvalidPersonName { "person" } else { "grants" };
        Problem::invalid(member, error.to_string())
    })
}

/// Checks everything that does not depend on the account.
fn validate_changes(login: &str, changes: &UserChanges) -> ApiResult<()> {
    if changes.person.as_ref().is_some_and(|person| !(1..=PERSON_BYTES_MAX).contains(&person.len())) {
        return Err(Problem::invalid("person", format!("1 to {PERSON_BYTES_MAX} bytes")));
    }
    if changes.grants.as_ref().is_some_and(|grants| grants.len() > GRANTS_MAX) {
        return Err(Problem::invalid("grants", format!("at most {GRANTS_MAX}")));
    }
    if changes.email.as_ref().is_some_and(|email| !email.is_empty() && !is_email(email)) {
        return Err(Problem::invalid("email", "an address such as carol@example.org, or nothing"));
    }
    if changes.sso_name.as_ref().is_some_and(|name| !name.is_empty() && (name.trim() != name || !is_valid_name(name))) {
        return Err(Problem::invalid(
            "sso_name",
            format!("at most {NAME_BYTES_MAX} bytes on one line, without spaces around"),
        ));
    }
    if let Some(change) = &changes.change {
        validate_change_name(change)?;
    }
    let broken_rules = changes.password.as_ref().and_then(|password| password::check_policy(password, login).err());
    match broken_rules.into_iter().flatten().next() {
        Some(rule) => Err(Problem::invalid("password", rule.to_string())),
        None => Ok(()),
    }
}

/// Checks the name of a change request, which becomes part of a resource name.
fn validate_change_name(name: &str) -> ApiResult<&str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if (1..=CHANGE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(name);
    }
    Err(Problem::invalid(
        "change",
        format!("letters, digits, -, _ and ., at most {CHANGE_NAME_BYTES_MAX}, such as CHG-1042"),
    ))
}
