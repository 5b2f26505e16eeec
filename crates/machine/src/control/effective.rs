//! The effective account: an account as requests see it, with the roles that [`identity::rights`] lets count.

use super::state::ControlState;
use super::user::FALLBACK_ID;
use identity::access::{AccessPolicy, WorkflowStage};
use identity::rights::{AssignedRole, RightsContext, WithheldReason};
use identity::{Account, Action, Grant, Profile, Role};
use model::{SessionId, UserId};
use std::sync::{Arc, LazyLock};

/// The highest number of grants that an account can have with all its groups.
const GRANTS_MAX: usize = 64;

static NO_PROFILE: LazyLock<Profile> = LazyLock::new(Profile::default);
static NO_POLICY: LazyLock<AccessPolicy> = LazyLock::new(Default::default);

impl ControlState {
    /// Returns the effective account at a time. Every loss of a grant increases its epoch, so that sessions from
    /// before it end. `must_change` is also set if its password has expired, or in strict mode was generated.
    pub fn effective_account(&self, user: UserId, now_ms: u64) -> Option<Arc<Account>> {
        let stored = self.account(user)?;
        let mut grants: Vec<Grant> = Vec::with_capacity(stored.grants.len());
        for AssignedRole { grant, access_grant: access, withheld, .. } in self.roles(stored, now_ms) {
            if withheld.is_none() && (access.is_none() || !grants.contains(&grant)) && grants.len() < GRANTS_MAX {
                grants.push(grant);
            }
        }
        let interruption_count: u32 = self.access.for_user(user).map(|access| access.interruption_count(now_ms)).sum();
        let is_factor_required = self.is_strict(stored.tenant) && self.profile_ref(user).service_account.is_none();
        let mut effective = Arc::clone(stored);
        if interruption_count > 0 || is_factor_required || grants != stored.grants {
            let epoch = stored.epoch + interruption_count;
            effective = Arc::new(Account { grants, epoch, is_factor_required, ..Account::clone(stored) });
        }
        // Passwords of the first release, which applications may use, do not expire until their account is changed.
        let can_expire = self.profiles.contains_key(&user);
        let is_expired =
            can_expire && self.password_expires_ms(&effective).is_some_and(|expires_ms| expires_ms <= now_ms);
        if (is_expired || is_factor_required && self.has_generated_password(stored)) && !effective.must_change {
            Arc::make_mut(&mut effective).must_change = true;
        }
        Some(effective)
    }

    /// Returns the next time after `now_ms` at which an effective account can change by the clock alone, in Unix
    /// milliseconds.
    pub fn effective_until_ms(&self, effective: &Account, now_ms: u64) -> u64 {
        let profile = self.profile_ref(effective.id);
        let owner = profile.service_account.as_ref().map(|service_account| self.profile_ref(service_account.owner));
        let attestations = [profile].into_iter().chain(owner).flat_map(|person| person.attestations.values());
        let grant_times = self.access.for_user(effective.id).flat_map(|access| match access.stage {
            WorkflowStage::Granted(from_ms) => [from_ms, access.request.until_ms],
            _ => [access.request.until_ms; 2],
        });
        let deadlines = attestations
            .filter_map(|attestation| attestation.until_ms)
            .chain(grant_times)
            .chain(self.password_expires_ms(effective));
        deadlines
            .chain(self.register_deadlines(effective))
            .filter(|deadline_ms| *deadline_ms > now_ms)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Returns the roles that a stored account was given, also those that are withheld, as its tenant's instructions
    /// narrow them.
    pub fn roles<'a>(&'a self, account: &'a Account, now_ms: u64) -> Vec<AssignedRole<'a>> {
        let mut roles = self.narrow_roles(account, self.rights_context(account, now_ms).roles(), now_ms);
        let obligations = self.unmet_obligations(account, now_ms);
        for role in roles.iter_mut().filter(|role| !role.grant.role.is_administrator()) {
            match role.withheld {
                None => role.withheld = WithheldReason::combine(obligations.clone()),
                Some(WithheldReason::MissingAttestation(_)) => {
                    let profile = self.profile_ref(account.id);
                    let policy = self.access.policy(account.tenant);
                    let missing =
                        policy.required_attestations.iter().filter(|name| !profile.is_attested(name, now_ms)).cloned();
                    let combined = WithheldReason::combine(
                        missing.map(WithheldReason::MissingAttestation).chain(obligations.clone()).collect(),
                    );
                    role.withheld = combined.or(role.withheld.take());
                }
                Some(_) => {}
            }
        }
        roles
    }

    /// Returns everything that the rights of a stored account depend on.
    pub fn rights_context<'a>(&'a self, account: &'a Account, now_ms: u64) -> RightsContext<'a> {
        let profile = self.profile_ref(account.id);
        let owner = profile.service_account.as_ref().and_then(|service_account| self.users.get(&service_account.owner));
        let owner = owner.filter(|owner| !owner.disabled && owner.tenant == account.tenant);
        let active = self.access.for_user(account.id).filter(|access| access.is_active(now_ms));
        RightsContext {
            account,
            profile,
            owner: owner.map(|owner| self.profile_ref(owner.id)),
            policy: self.access.policies.get(&account.tenant).map_or(&*NO_POLICY, |policy| &**policy),
            access_grants: active.map(|access| (&**access, self.access.signed_roles(access))).collect(),
            is_strict: self.is_strict(account.tenant),
            is_grandfathered: self.access.is_grandfathered(account.tenant, account.id),
            now_ms,
        }
    }

    /// Returns whether this is the cluster's first administrator, still with the password from `holdfast init`. Every
    /// other generated password has `must_change` stored.
    pub fn has_generated_password(&self, account: &Account) -> bool {
        let is_first = self.users.first_key_value().is_some_and(|(id, _)| *id == account.id);
        is_first && !account.password.is_none() && self.profile_ref(account.id).password_history.is_empty()
    }

    /// Returns whether the owner of a service account is disabled or has left.
    pub fn is_orphaned(&self, user: UserId) -> bool {
        let service_account = self.profile_ref(user).service_account.as_ref();
        service_account
            .is_some_and(|service_account| self.users.get(&service_account.owner).is_none_or(|owner| owner.disabled))
    }

    /// Returns whether a former owner of a service account may know the secret with this session id.
    pub fn is_exposed(&self, user: UserId, secret: SessionId) -> bool {
        self.is_orphaned(user)
            || self.access.exposed_secrets.get(&user).is_some_and(|secrets| secrets.contains(&secret))
    }

    /// Returns whether a secret belongs to a directory's service account that strict mode would refuse. The secret may
    /// still disable accounts, because otherwise people who leave later would keep their access.
    pub fn may_only_disable(&self, user: UserId, secret: SessionId, now_ms: u64) -> bool {
        use WithheldReason::{MissingOwner, NotBoundToNetworks, OwnerMissingAttestation, Unapproved};
        let is_service_account = self.profile_ref(user).service_account.is_some();
        let Some(account) =
            self.account(user).filter(|candidate| is_service_account && self.is_strict(candidate.tenant))
        else {
            return false;
        };
        let mut roles = self.roles(account, now_ms);
        roles.retain(|role| role.grant.role == Role::Provisioner && !role.grant.omits(Action::UserProvision));
        match roles.iter().any(|role| role.withheld.is_none()) {
            true => self.is_exposed(user, secret),
            false => roles.iter().any(|role| {
                matches!(
                    role.withheld,
                    Some(MissingOwner | OwnerMissingAttestation(_) | Unapproved | NotBoundToNetworks)
                )
            }),
        }
    }

    /// Like [`Self::profile`], but without cloning the `Arc`: every request calls this.
    fn profile_ref(&self, user: UserId) -> &Profile {
        self.profiles.get(&user).or_else(|| self.profiles.get(&FALLBACK_ID)).map_or(&*NO_PROFILE, |profile| &**profile)
    }
}
