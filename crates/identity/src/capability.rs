//! Capabilities: cached decisions of Cedar about a subject, so that authorising a request costs one map lookup.
//!
//! Cedar decides, and the capability only caches. Policies can distinguish tables only by how much of them a grant
//! covers, and tenants only as own, platform or other. Therefore a few questions cover all cases.
//! A capability belongs to one combination of account, epoch and second factor and must never be used for another:
//! derive it again when the account changes. Deriving asks dozens of questions for each grant, so that callers keep the
//! result in a bounded cache.

use crate::policy::{Denied, Policy, Resource, Subject, Verdict};
use crate::role::{Action, Cover, Grant};
use crate::{Decision, FieldMask};
use model::{TableId, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The permissions of a subject, in its own tenant and in others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capability {
    tenant: TenantId,
    grants: Vec<Grant>,
    /// One verdict for each grant, by action, kind of tenant and coverage.
    verdicts: Arc<BTreeMap<(Action, Place, Cover), Vec<Verdict>>>,
    /// Whether the session began with a second factor, and whether the password must be changed.
    facts: (bool, bool),
}

/// The kinds of tenant that policies can distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// Asks Cedar every question that can arise.
    pub fn derive(policy: &Policy, subject: Subject<'_>) -> Self {
        let own = subject.account.tenant;
        // Represents all tenants other than the subject's own and the platform.
        let customer = TenantId::new(if own.get() == u64::MAX { 1 } else { u64::MAX });
        let places = [(Place::Own, own), (Place::Platform, TenantId::PLATFORM), (Place::Customer, customer)];
        let mut verdicts = BTreeMap::new();
        for (place, tenant) in places {
            if Place::of(own, tenant) != place {
                continue;
            }
            let table = policy.scene(subject, Resource::Table(tenant, TableId::new(0)));
            let whole = policy.scene(subject, Resource::Tenant(tenant));
            for action in Action::ALL.iter().copied() {
                let (scene, covers) =
                    if action.is_of_table() { (&table, &Cover::ALL[..]) } else { (&whole, &[Cover::Whole][..]) };
                // Without a scene there is no verdict, and a missing verdict denies.
                let Some(scene) = scene else { continue };
                for cover in covers.iter().copied() {
                    let grants = subject.account.grants.iter();
                    let judged = grants.map(|grant| policy.judge(scene, grant, cover, action)).collect();
                    verdicts.insert((action, place, cover), judged);
                }
            }
        }
        let facts = (subject.second_factor, subject.account.must_change);
        Self { tenant: own, grants: subject.account.grants.clone(), verdicts: Arc::new(verdicts), facts }
    }

    /// Returns the capability of another subject without asking Cedar, if no policy can tell the two apart.
    pub fn for_alike(&self, subject: Subject<'_>) -> Option<Self> {
        let account = subject.account;
        let own = self.grants.iter().map(|grant| (grant.role, &grant.actions));
        let is_alike = self.facts == (subject.second_factor, account.must_change)
            && (self.tenant == TenantId::PLATFORM) == (account.tenant == TenantId::PLATFORM)
            && own.eq(account.grants.iter().map(|grant| (grant.role, &grant.actions)));
        is_alike.then(|| Self {
            tenant: account.tenant,
            grants: account.grants.clone(),
            verdicts: Arc::clone(&self.verdicts),
            facts: self.facts,
        })
    }

    /// Returns whether this is the capability of an account with these grants.
    pub fn is_of(&self, grants: &[Grant]) -> bool {
        self.grants == grants
    }

    /// The tenant whose data the subject can access.
    pub const fn tenant(&self) -> TenantId {
        self.tenant
    }

    /// Returns whether `action` is allowed on a table of the subject's tenant, and for which fields.
    pub fn allows(&self, action: Action, table: TableId) -> Decision {
        self.decide(action, Resource::Table(self.tenant, table))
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
        let place = Place::of(self.tenant, tenant);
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
            match self.verdicts.get(&(action, place, cover)).and_then(|verdicts| verdicts.get(index)) {
                Some(Ok(())) => shown = Some(shown.map_or(mask.clone(), |shown| shown.union(mask))),
                Some(Err(fences)) => denied.fences.extend(fences.iter().cloned()),
                None => {}
            }
        }
        shown.ok_or(denied)
    }
}
