//! Capabilities: cached decisions of Cedar about a subject, so that authorising a request costs one lookup.
//!
//! Cedar decides, and the capability only caches. Policies can distinguish tables only by how much of them a grant
//! covers, and tenants only as own, platform or other. Therefore a few questions cover all cases. Each is asked when it
//! first arises: all of them at once would hold up the thread of a request for milliseconds.
//! A capability belongs to one combination of account, epoch and second factor and must never be used for another:
//! create it again when the account changes.

use crate::policy::{Denied, Policy, Principal, Resource, Subject, Verdict};
use crate::role::{Action, Cover, Grant};
use crate::{Decision, FieldMask};
use model::{TableId, TenantId};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// Cedar's answers by action, kind of tenant and coverage: one verdict for each grant.
type Answers = [[[OnceLock<Vec<Verdict>>; Cover::ALL.len()]; PLACES]; Action::ALL.len()];

/// The permissions of a subject, in its own tenant and in others.
#[derive(Clone, Debug)]
pub struct Capability {
    policy: Arc<Policy>,
    principal: Principal,
    grants: Vec<Grant>,
    answers: Arc<Answers>,
}

const PLACES: usize = 3;

/// The kinds of tenant that policies can distinguish.
#[derive(Clone, Copy, Debug)]
enum Place {
    Own,
    Platform,
    Customer,
}

impl Place {
    fn of(own: TenantId, tenant: TenantId) -> Self {
        match tenant {
            tenant if tenant == own => Self::Own,
            TenantId::PLATFORM => Self::Platform,
            _ => Self::Customer,
        }
    }
}

impl Capability {
    /// Creates the capability of a subject. Asks Cedar nothing yet.
    pub fn new(policy: &Arc<Policy>, subject: Subject<'_>) -> Self {
        let grants = subject.account.grants.clone();
        Self { policy: Arc::clone(policy), principal: subject.principal(), grants, answers: Arc::default() }
    }

    /// Returns a capability of another subject that shares this one's answers, if no policy can tell the two apart.
    pub fn for_alike(&self, subject: Subject<'_>) -> Option<Self> {
        let (own, account) = (&self.principal, subject.account);
        let roles = self.grants.iter().map(|grant| (grant.role, &grant.actions));
        let is_alike = (own.second_factor, own.must_change) == (subject.second_factor, account.must_change)
            && (own.tenant == TenantId::PLATFORM) == (account.tenant == TenantId::PLATFORM)
            && roles.eq(account.grants.iter().map(|grant| (grant.role, &grant.actions)));
        is_alike.then(|| Self { answers: Arc::clone(&self.answers), ..Self::new(&self.policy, subject) })
    }

    /// Returns whether this is the capability of an account with these grants.
    pub fn is_of(&self, grants: &[Grant]) -> bool {
        self.grants == grants
    }

    /// The tenant whose data the subject can access.
    pub const fn tenant(&self) -> TenantId {
        self.principal.tenant
    }

    /// Returns whether `action` is allowed on a table of the subject's tenant, and for which fields.
    pub fn allows(&self, action: Action, table: TableId) -> Decision {
        self.decide(action, Resource::Table(self.tenant(), table))
    }

    /// Returns whether `action` is allowed on a tenant or on the platform.
    pub fn permits(&self, action: Action, tenant: TenantId) -> Result<(), Denied> {
        self.decide(action, Resource::Tenant(tenant)).map(|_| ())
    }

    /// Returns the same decision as [`Policy::decide`].
    pub fn decide(&self, action: Action, resource: Resource) -> Decision {
        let (tenant, table) = match resource {
            Resource::Tenant(tenant) => (tenant, None),
            Resource::Table(tenant, table) => (tenant, Some(table)),
        };
        let place = Place::of(self.tenant(), tenant);
        let mut shown: Option<FieldMask> = None;
        let mut denied = Denied { action, fences: BTreeSet::new() };
        if action.is_of_table() != table.is_some() {
            return Err(denied);
        }
        for (index, grant) in self.grants.iter().enumerate() {
            let (cover, mask) = match table {
                None => (Cover::Whole, FieldMask::whole()),
                Some(table) => (grant.cover(table), grant.mask(table)),
            };
            let answer = &self.answers[action as usize][place as usize][cover as usize];
            match answer.get_or_init(|| self.ask(action, resource, cover)).get(index) {
                Some(Ok(())) => shown = Some(shown.map_or(mask.clone(), |shown| shown.union(mask))),
                Some(Err(fences)) => denied.fences.extend(fences.iter().cloned()),
                None => {}
            }
        }
        shown.ok_or(denied)
    }

    /// Asks Cedar about each grant. Without a scene there is no verdict, and a missing verdict denies.
    fn ask(&self, action: Action, resource: Resource, cover: Cover) -> Vec<Verdict> {
        let Some(scene) = self.policy.scene(&self.principal, resource) else { return Vec::new() };
        self.grants.iter().map(|grant| self.policy.judge(&scene, grant, cover, action)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Role;
    use model::UserId;

    #[test]
    fn cedar_is_asked_only_what_arises() {
        let (tenant, roles) = (TenantId::new(5), [Role::Agent, Role::Auditor]);
        let principal =
            Principal { id: UserId::new(1), tenant, roles: roles.into(), second_factor: false, must_change: false };
        let grants = roles.map(Grant::whole).into();
        let capability = Capability { policy: Arc::default(), principal, grants, answers: Arc::default() };
        for table in 0..3 {
            assert_eq!(capability.allows(Action::RecordRead, TableId::new(table)), Ok(FieldMask::whole()));
        }
        let answers = capability.answers.as_flattened().as_flattened();
        assert_eq!(answers.iter().filter_map(OnceLock::get).count(), 1);
    }
}
