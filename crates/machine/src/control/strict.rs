//! Strict mode: its switch, and the people who can be the second person. `admission` applies it to commands.
//!
//! An *approver* is an administrator of the tenant, or a person whom its access policy names as the owner of a group,
//! the holder of an office or a deputy. A tenant is *set up* once it has had two.

use super::state::{ControlOutcome, ControlState};
use crate::keys;
use crate::view::StateView;
use identity::rights::AssignedRole;
use identity::strict::{DelegationScope, StrictChange, StrictMode};
use identity::{Account, Action, Role};
use model::codec::encode;
use model::duration::HOUR_MS;
use model::register::{kind, safeguard};
use model::{Tenant, TenantId, UserId};
use std::collections::BTreeSet;

impl ControlState {
    /// Returns whether a tenant is in strict mode, by its own switch or that of the cluster.
    pub fn is_strict(&self, tenant: TenantId) -> bool {
        self.strict_mode(tenant).is_enabled || self.strict_mode(TenantId::PLATFORM).is_enabled
    }

    pub fn strict_mode(&self, tenant: TenantId) -> StrictMode {
        self.strict_modes.get(&tenant).copied().unwrap_or_default()
    }

    /// Returns whether the platform's staff may use a right in a tenant: it is not strict, or has delegated the right.
    pub fn admits_platform(&self, tenant: TenantId, scope: DelegationScope, now_ms: u64) -> bool {
        let is_delegated = self.strict_mode(tenant).delegated_until(scope, now_ms).is_some();
        tenant == TenantId::PLATFORM || !self.is_strict(tenant) || is_delegated
    }

    /// Returns a tenant's enabled administrators.
    pub fn administrators(&self, tenant: TenantId, now_ms: u64) -> impl Iterator<Item = UserId> {
        let enabled = self.accounts_in(tenant).filter(|account| !account.disabled);
        enabled.filter(move |account| self.is_administrator(account, now_ms)).map(|account| account.id)
    }

    /// Returns whether an account has an administrator's role directly, or by an approved grant. The latter counts once
    /// the safeguard `grants` has been on, which leaves no direct ones.
    pub fn is_administrator(&self, account: &Account, now_ms: u64) -> bool {
        let is_granted = |role: &AssignedRole<'_>| {
            let is_approved = role.access_grant.is_some_and(|access| !access.is_emergency) && role.withheld.is_none();
            is_approved && role.grant.role.is_administrator() && !role.grant.omits(Action::UserManage)
        };
        account.grants.iter().any(|grant| grant.role.is_administrator())
            || self.was_grants_safeguard_enabled()
                && self.rights_context(account, now_ms).roles().iter().any(is_granted)
    }

    /// Returns whether the safeguard `grants` is or was on.
    pub fn was_grants_safeguard_enabled(&self) -> bool {
        self.register(TenantId::PLATFORM).get(kind::SAFEGUARD, safeguard::GRANTS).is_some()
    }

    /// Returns a tenant's enabled approvers at a time; without one, also those whose term is over or has not begun.
    pub fn approvers(&self, tenant: TenantId, now_ms: Option<u64>) -> BTreeSet<UserId> {
        let policy = self.access.policy(tenant);
        let named = policy.approvers(now_ms).filter(|id| self.users.get(id).is_some_and(|account| !account.disabled));
        named.chain(self.administrators(tenant, now_ms.unwrap_or(0))).collect()
    }

    pub fn is_set_up(&self, tenant: TenantId) -> bool {
        self.strict_mode(tenant).is_set_up || self.approvers(tenant, None).len() >= 2
    }

    /// Returns whether a tenant was created after the probes' tenant, and none of its accounts may write its data or
    /// ever had a grant to do so.
    pub fn has_had_no_writer(&self, tenant: TenantId) -> bool {
        let is_writer = |account: &Account| {
            let granted = self.access.for_user(account.id).filter(|access| access.was_granted());
            let granted = granted.flat_map(|access| self.access.signed_roles(access)).map(|role| &role.grant);
            account.grants.iter().chain(granted).any(|grant| matches!(grant.role, Role::Agent | Role::Soc))
        };
        self.probe_tenant.is_some_and(|probes| probes < tenant)
            && !self.accounts_in(tenant).any(|account| is_writer(account))
    }

    /// Returns all tenants, including deleted ones, except the built-in tenants of the platform, the probes and the
    /// drills.
    pub fn customers(&self) -> impl Iterator<Item = &Tenant> {
        let built_in = [Some(TenantId::PLATFORM), self.probe_tenant, self.drill_tenant];
        self.tenants.values().map(|tenant| &**tenant).filter(move |tenant| !built_in.contains(&Some(tenant.id)))
    }

    /// Returns the people who can approve an action of `author` in a tenant. If a tenant that is set up has lost all
    /// its other approvers, the platform's administrators stand in, so that it can appoint new ones.
    pub fn eligible_approvers(&self, tenant: TenantId, author: UserId, now_ms: u64) -> BTreeSet<UserId> {
        let mut approvers = self.approvers(tenant, Some(now_ms));
        approvers.remove(&author);
        // The owner of a service account may know its secret.
        let owner = self.profile(author).service_account.as_ref().map(|service_account| service_account.owner);
        approvers.retain(|id| Some(*id) != owner);
        if approvers.is_empty() && self.is_set_up(tenant) {
            approvers.extend(self.administrators(TenantId::PLATFORM, now_ms).filter(|id| *id != author));
        }
        approvers
    }
}

pub(super) fn apply_change(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    change: StrictChange,
    now_ms: u64,
) -> ControlOutcome {
    if !control.tenants.contains_key(&tenant) {
        return ControlOutcome::Missing;
    }
    if tenant == TenantId::PLATFORM && change == StrictChange::Disable {
        pin_strict_tenants(control, view);
    }
    let mut mode = control.strict_mode(tenant);
    let until_ms = |hours: u32| now_ms + u64::from(hours) * HOUR_MS;
    match change {
        StrictChange::Enable => mode.is_enabled = true,
        StrictChange::Disable => mode = StrictMode { is_set_up: mode.is_set_up, ..StrictMode::default() },
        StrictChange::Delegate(DelegationScope::Accounts, 0) => mode.accounts_until_ms = 0,
        StrictChange::Delegate(DelegationScope::Accounts, hours) => mode.accounts_until_ms = until_ms(hours),
        StrictChange::Delegate(DelegationScope::Values, 0) => mode.values_until_ms = 0,
        StrictChange::Delegate(DelegationScope::Values, hours) => mode.values_until_ms = until_ms(hours),
    }
    put(control, view, tenant, mode);
    ControlOutcome::Done
}

/// Turns on the own switch of each strict tenant that is set up, so that only its own people can end its strict mode.
/// The platform's two approvers may be one person: its first administrator creates the second alone.
fn pin_strict_tenants(control: &mut ControlState, view: &mut StateView) {
    let stays_strict = |id: &TenantId| *id != TenantId::PLATFORM && control.is_strict(*id) && control.is_set_up(*id);
    let strict_tenants: Vec<TenantId> = control.tenants.keys().copied().filter(stays_strict).collect();
    for tenant in strict_tenants {
        let mode = StrictMode { is_enabled: true, is_set_up: true, ..control.strict_mode(tenant) };
        put(control, view, tenant, mode);
    }
}

/// Keeps a restored state at least as strict as the `latest` one: loosening needs two people, and a restore only one.
pub(super) fn carry_over(control: &mut ControlState, view: &mut StateView, latest: &ControlState) {
    for (tenant, latest_mode) in &latest.strict_modes {
        let restored_mode = control.strict_mode(*tenant);
        let mode = StrictMode {
            is_enabled: restored_mode.is_enabled || latest_mode.is_enabled,
            is_set_up: restored_mode.is_set_up || latest_mode.is_set_up,
            accounts_until_ms: restored_mode.accounts_until_ms.min(latest_mode.accounts_until_ms),
            values_until_ms: restored_mode.values_until_ms.min(latest_mode.values_until_ms),
        };
        if control.tenants.contains_key(tenant) {
            put(control, view, *tenant, mode);
        }
    }
}

/// Stores that a strict tenant is set up. Call it before any action that could remove an approver.
pub(super) fn persist_set_up(control: &mut ControlState, view: &mut StateView, tenant: TenantId) {
    let mode = control.strict_mode(tenant);
    if !mode.is_set_up && control.is_strict(tenant) && control.is_set_up(tenant) {
        put(control, view, tenant, StrictMode { is_set_up: true, ..mode });
    }
}

fn put(control: &mut ControlState, view: &mut StateView, tenant: TenantId, mode: StrictMode) {
    view.put(keys::DATA, [b"m".as_slice(), &tenant.get().to_be_bytes()].concat(), encode(&(tenant, mode)));
    control.strict_modes.insert(tenant, mode);
}
