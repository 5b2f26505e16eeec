//! Accounts and their profiles: creating and changing them.

use super::state::{ControlOutcome, ControlState};

use crate::keys;
use crate::view::StateView;
use identity::profile::CRITICAL_PASSWORD_MS_MAX;
use identity::{Account, Profile, Role};
use model::codec::encode;
use model::register::safeguard;
use model::{TenantId, UserId};
use std::sync::Arc;

/// The id of the shared profile of accounts that have none, because they are unchanged since the first release. No
/// account has this id, so in a command it also means "create".
pub(super) const FALLBACK_ID: UserId = UserId::new(0);

/// The time of the command in Unix milliseconds, if profiles may be written; `None` in the first release's log.
pub(super) type ProfileTime = Option<u64>;

/// Creates the shared profile once. Passwords that are older than profiles age from this time on.
pub(super) fn ensure_fallback_profile(control: &mut ControlState, view: &mut StateView, profile_time_ms: ProfileTime) {
    if let Some(now_ms) = profile_time_ms.filter(|_| !control.profiles.contains_key(&FALLBACK_ID)) {
        put_profile(control, view, FALLBACK_ID, Profile { password_set_ms: now_ms, ..Profile::default() });
    }
}

pub(super) fn create(
    control: &mut ControlState,
    view: &mut StateView,
    mut account: Account,
    profile_time_ms: ProfileTime,
) -> ControlOutcome {
    if control.user_ids.contains_key(account.login.as_str()) {
        return ControlOutcome::Exists;
    }
    if !control.tenants.contains_key(&account.tenant) {
        return ControlOutcome::Missing;
    }
    if let Err(error) = account.validate() {
        return ControlOutcome::Invalid(error.to_string());
    }
    account.id = UserId::new(
        control.users.last_key_value().map_or(1, |(id, _)| id.get() + 1).max(control.timeline.ids_from.into()),
    );
    let id = account.id;
    put(control, view, account);
    if let Some(password_ms) = profile_time_ms {
        put_profile(control, view, id, Profile { password_set_ms: password_ms, ..Profile::default() });
    }
    ControlOutcome::User(id)
}

pub(super) fn update(
    control: &mut ControlState,
    view: &mut StateView,
    account: Account,
    profile_time_ms: ProfileTime,
) -> ControlOutcome {
    let Some(current) = control.users.get(&account.id).cloned() else { return ControlOutcome::Missing };
    // Compare and set: any change in the meantime has increased the epoch.
    if account.epoch != current.epoch + 1 || account.login != current.login || account.tenant != current.tenant {
        return ControlOutcome::Exists;
    }
    if let Err(error) = account.validate() {
        return ControlOutcome::Invalid(error.to_string());
    }
    if let Some(now_ms) = profile_time_ms {
        let profile = control.profile(account.id).after_account_change(&current, &account, now_ms);
        put_profile(control, view, account.id, profile);
    }
    let id = account.id;
    put(control, view, account);
    ControlOutcome::User(id)
}

/// Creates or replaces an account with its profile.
pub(super) fn upsert(
    control: &mut ControlState,
    view: &mut StateView,
    account: Account,
    profile: Profile,
    profile_time_ms: ProfileTime,
) -> ControlOutcome {
    let is_taken = |name: &String| {
        control
            .linked_accounts(account.tenant)
            .any(|(other, existing)| other.id != account.id && existing.eq_ignore_ascii_case(name))
    };
    if profile.sso_name.as_ref().is_some_and(is_taken) {
        return ControlOutcome::Invalid("another account has this name at the identity provider".into());
    }
    if account.id == FALLBACK_ID {
        let outcome = create(control, view, account, profile_time_ms);
        if let ControlOutcome::User(id) = outcome {
            let password_ms = control.profile(id).password_set_ms;
            put_profile(control, view, id, Profile { password_set_ms: password_ms, ..profile });
        }
        return outcome;
    }
    // Compare and set on the profile's version. `Exists` means that somebody has changed it in the meantime.
    if profile.version != control.profile(account.id).version + 1 {
        return ControlOutcome::Exists;
    }
    let is_unchanged = control.users.get(&account.id).is_some_and(|current| **current == account);
    let id = account.id;
    if !is_unchanged {
        let outcome = update(control, view, account, profile_time_ms);
        if !matches!(outcome, ControlOutcome::User(_)) {
            return outcome;
        }
    }
    // The caller may not set the password's age or its history. A person who has left keeps no history.
    let existing = control.profile(id);
    let password_history = if profile.has_left { Vec::new() } else { existing.password_history.clone() };
    let profile = Profile { password_set_ms: existing.password_set_ms, password_history, ..profile };
    put_profile(control, view, id, profile);
    ControlOutcome::User(id)
}

pub(super) fn put(control: &mut ControlState, view: &mut StateView, account: Account) {
    view.put(keys::DATA, [b"u".as_slice(), &account.id.get().to_be_bytes()].concat(), encode(&account));
    control.insert_user(account);
}

pub(super) fn put_profile(control: &mut ControlState, view: &mut StateView, user: UserId, profile: Profile) {
    view.put(keys::DATA, [b"a".as_slice(), &user.get().to_be_bytes()].concat(), encode(&(user, &profile)));
    control.profiles.insert(user, Arc::new(profile));
}

impl ControlState {
    /// Returns a tenant's accounts that its identity provider knows, oldest first, each with its name there.
    pub fn linked_accounts(&self, tenant: TenantId) -> impl Iterator<Item = (&Arc<Account>, &str)> {
        self.profiles.iter().filter_map(move |(user, profile)| {
            let name = profile.sso_name.as_deref()?;
            Some((self.users.get(user).filter(|account| account.tenant == tenant)?, name))
        })
    }

    /// Returns a tenant's linked accounts that have an `externalId`.
    pub fn users_with_external_id(&self, tenant: TenantId, id: &str) -> Vec<UserId> {
        let quoted = serde_json::Value::from(id).to_string();
        let has_id = |user: &UserId| {
            let profile = self.profile(*user);
            // Searching the text first saves parsing the attributes of all others.
            profile.scim_attributes.as_ref().is_some_and(|text| text.contains(&quoted))
                && profile.external_id().as_deref() == Some(id)
        };
        self.linked_accounts(tenant).map(|(account, _)| account.id).filter(has_id).collect()
    }

    /// Returns whether an account's next profile gains the `externalId` of another. Accounts that already share one can
    /// still be changed and disabled.
    pub fn duplicates_external_id(&self, account: &Account, next: &Profile) -> bool {
        let external_id = |profile: &Profile| profile.sso_name.as_ref().and(profile.external_id());
        let gained = external_id(next).filter(|id| Some(id) != external_id(&self.profile(account.id)).as_ref());
        gained.is_some_and(|id| !self.users_with_external_id(account.tenant, &id).is_empty())
    }

    /// Returns an account's profile.
    pub fn profile(&self, user: UserId) -> Arc<Profile> {
        self.profiles.get(&user).or_else(|| self.profiles.get(&FALLBACK_ID)).cloned().unwrap_or_default()
    }

    /// Returns the time at which an account's password expires, in Unix milliseconds; `None` without one, and until
    /// the first entry after the first release.
    pub fn password_expires_ms(&self, account: &Account) -> Option<u64> {
        let profile = self.profile(account.id);
        let can_expire = self.profiles.contains_key(&FALLBACK_ID)
            && profile.service_account.is_none()
            && !account.password.is_none();
        let is_critical = || {
            account.tenant == TenantId::PLATFORM
                || account.grants.iter().any(|grant| !Role::Agent.includes(grant.role))
                || self.access.policy(account.tenant).approvers(None).any(|id| id == account.id)
        };
        can_expire.then(|| match self.is_bound_by_safeguard(account.tenant, safeguard::GRANTS) && is_critical() {
            true => profile.password_set_ms.saturating_add(CRITICAL_PASSWORD_MS_MAX),
            false => profile.password_expires_ms(account),
        })
    }

    /// Returns the person who requests access for an account: the account's holder, or the owner of a service account.
    pub fn requester(&self, user: UserId) -> UserId {
        self.profile(user).service_account.as_ref().map_or(user, |service_account| service_account.owner)
    }
}
