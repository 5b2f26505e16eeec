//! Capabilities: cached decisions of Cedar about a subject, so that authorising a request costs one lookup.
//!
//! Cedar decides, and the capability only caches. Policies can distinguish tables only by how much of them a grant
//! covers, and tenants only as own, platform or other. Therefore a few decisions cover all cases. Each is computed on
//! first use: all of them at once would hold up the thread of a request for milliseconds. A capability is valid for one
//! combination of account, epoch and second factor only: create it again when the account changes.

use crate::policy::{DeniedError, Policy, Principal, Resource, Subject, Verdict};
use crate::role::{Action, Grant, TableCoverage};
use crate::{Account, Decision, FieldMask};
use model::{TableId, TenantId};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// Cedar's decisions by action, kind of tenant and coverage (no, some or all fields of a table). Each slot has one
/// verdict for each grant, in order: permitted, or the names of the deny policies (`fences`) that forbid it.
type VerdictCache = [[[OnceLock<Vec<Verdict>>; TableCoverage::ALL.len()]; TENANT_KINDS]; Action::ALL.len()];

/// The permissions of a subject, in its own tenant and in others.
#[derive(Clone, Debug)]
pub struct Capability {
    policy: Arc<Policy>,
    principal: Principal,
    grants: Vec<Grant>,
    cache: Arc<VerdictCache>,
}

const TENANT_KINDS: usize = 3;

/// The kinds of tenant that policies can distinguish.
#[derive(Clone, Copy, Debug)]
enum TenantKind {
    Own,
    Platform,
    Customer,
}

impl TenantKind {
    fn classify(own_tenant: TenantId, tenant: TenantId) -> Self {
        match tenant {
            tenant if tenant == own_tenant => Self::Own,
            TenantId::PLATFORM => Self::Platform,
            _ => Self::Customer,
        }
    }
}

impl Capability {
    /// Creates the capability of a subject, with an empty cache.
    pub fn new(policy: &Arc<Policy>, subject: Subject<'_>) -> Self {
        let grants = subject.account.grants.clone();
        Self { policy: Arc::clone(policy), principal: subject.principal(), grants, cache: Arc::default() }
    }

    /// Returns a capability for another subject that shares this one's cache, or `None` if a policy could treat the two
    /// subjects differently.
    pub fn for_equivalent_subject(&self, subject: Subject<'_>) -> Option<Self> {
        let principal = &self.principal;
        let account = subject.account;
        let roles = self.grants.iter().map(|grant| (grant.role, &grant.actions));
        let is_equivalent = (principal.second_factor, principal.must_change)
            == (subject.second_factor, account.must_change)
            && principal.is_factor_required == account.is_factor_required
            && (principal.tenant == TenantId::PLATFORM) == (account.tenant == TenantId::PLATFORM)
            && roles.eq(account.grants.iter().map(|grant| (grant.role, &grant.actions)));
        is_equivalent.then(|| Self { cache: Arc::clone(&self.cache), ..Self::new(&self.policy, subject) })
    }

    /// Returns whether the account still has the rights that this capability was made for.
    pub fn is_current_for(&self, account: &Account) -> bool {
        self.grants == account.grants && self.principal.is_factor_required == account.is_factor_required
    }

    /// The tenant whose data the subject can access.
    pub const fn tenant(&self) -> TenantId {
        self.principal.tenant
    }

    /// Returns whether `action` is allowed on a table of the subject's tenant, and for which fields.
    pub fn check_table(&self, action: Action, table: TableId) -> Decision {
        self.decide(action, Resource::Table(self.tenant(), table))
    }

    /// Returns whether `action` is allowed on a tenant or on the platform.
    pub fn check_tenant(&self, action: Action, tenant: TenantId) -> Result<(), DeniedError> {
        self.decide(action, Resource::Tenant(tenant)).map(|_| ())
    }

    /// Returns the grants that permit an action on a tenant. Their limits on tables and fields are the caller's to apply.
    pub fn permitting_grants(&self, action: Action, tenant: TenantId) -> impl Iterator<Item = &Grant> {
        let cached = &self.cache[action as usize][TenantKind::classify(self.tenant(), tenant) as usize]
            [TableCoverage::Full as usize];
        let verdicts = match action.is_table_action() {
            true => &[][..],
            false => cached.get_or_init(|| self.evaluate_grants(action, Resource::Tenant(tenant), TableCoverage::Full)),
        };
        self.grants.iter().zip(verdicts).filter(|(_, verdict)| verdict.is_ok()).map(|(grant, _)| grant)
    }

    /// Returns the same decision as [`Policy::decide`].
    pub fn decide(&self, action: Action, resource: Resource) -> Decision {
        let (tenant, table) = match resource {
            Resource::Tenant(tenant) => (tenant, None),
            Resource::Table(tenant, table) => (tenant, Some(table)),
        };
        let kind = TenantKind::classify(self.tenant(), tenant);
        let mut allowed: Option<FieldMask> = None;
        let mut denied = DeniedError { action, fences: BTreeSet::new() };
        if action.is_table_action() != table.is_some() {
            return Err(denied);
        }
        for (index, grant) in self.grants.iter().enumerate() {
            let (coverage, mask) = match table {
                None => (TableCoverage::Full, FieldMask::all()),
                Some(table) => (grant.coverage(table), grant.mask(table)),
            };
            // A slot has every grant's verdict for one coverage; only this grant's is used. One permit is enough.
            let cached = &self.cache[action as usize][kind as usize][coverage as usize];
            match cached.get_or_init(|| self.evaluate_grants(action, resource, coverage)).get(index) {
                Some(Ok(())) => allowed = Some(allowed.map_or(mask.clone(), |allowed| allowed.union(mask))),
                Some(Err(fences)) => denied.fences.extend(fences.iter().cloned()),
                None => {}
            }
        }
        allowed.ok_or(denied)
    }

    /// Evaluates each grant. Returns no verdicts if the request does not fit the schema; a missing verdict denies.
    fn evaluate_grants(&self, action: Action, resource: Resource, coverage: TableCoverage) -> Vec<Verdict> {
        let Some(base) = self.policy.request_base(&self.principal, resource) else { return Vec::new() };
        self.grants.iter().map(|grant| self.policy.evaluate(&base, grant, coverage, action)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;
    use model::UserId;

    #[test]
    fn permission_cache_evaluates_policies_lazily() {
        let tenant = TenantId::new(5);
        let roles = [Role::Agent, Role::Auditor];
        let principal = Principal {
            id: UserId::new(1),
            tenant,
            roles: roles.into(),
            second_factor: false,
            is_factor_required: false,
            must_change: false,
        };
        let grants = roles.map(Grant::unrestricted).into();
        let capability = Capability { policy: Arc::default(), principal, grants, cache: Arc::default() };
        for table in 0..3 {
            assert_eq!(capability.check_table(Action::RecordRead, TableId::new(table)), Ok(FieldMask::all()));
        }
        let cache = capability.cache.as_flattened().as_flattened();
        assert_eq!(cache.iter().filter_map(OnceLock::get).count(), 1);
    }
}
