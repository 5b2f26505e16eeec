//! The rights of an account. Every role passes through [`Holder::roles`], whether it was assigned directly, to a
//! service account, or granted by a request; nothing else adds a role. A tenant's register can narrow
//! them further (`machine::control::{instructions, duty}`).

use crate::access::{Access, AccessPolicy, GroupRole, NamedRole};
use crate::{Account, Action, Grant, Profile, Role};

/// An account, with everything that its rights depend on.
pub struct Holder<'a> {
    /// The account as it is stored.
    pub account: &'a Account,
    pub profile: &'a Profile,
    /// The person who is responsible for a service account, unless that person is disabled or has left.
    pub owner: Option<&'a Profile>,
    pub policy: &'a AccessPolicy,
    /// The active grants, oldest first, each with the roles that its approvers signed.
    pub accesses: Vec<(&'a Access, &'a [GroupRole])>,
    pub is_strict: bool,
    /// Whether the direct roles and the policy are both from a release that demanded no attestations for such roles.
    /// They keep counting until one of them changes, so that an upgrade locks nobody out.
    pub is_grandfathered: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// A role that an account was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    /// The name of the role or of the custom role.
    pub name: &'a str,
    pub grant: Grant,
    /// The grant that gives the role; `None` if it was assigned directly.
    pub access: Option<&'a Access>,
    /// The reason why the role is not in effect now.
    pub withheld: Option<Withheld>,
}

/// The reason why a role is not in effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Withheld {
    #[error("the attestation '{0}' is not on record, or has expired")]
    Unattested(String),
    #[error("its owner's attestation '{0}' is not on record, or has expired")]
    OwnerUnattested(String),
    #[error("separation of duties: nobody may be {0} and {1}")]
    Separation(String, String),
    #[error("the group no longer has this role")]
    Removed,
    #[error("in strict mode this role needs a request that three people approve")]
    Unapproved,
    #[error("in strict mode a service account must be bound to networks")]
    Unbound,
    #[error("in strict mode a service account needs an owner in its tenant who has not left")]
    Orphaned,
    #[error("{0}")]
    NotInstructed(String),
    #[error("the policy '{0}' has to be acknowledged first: `holdfast registers acknowledge policy {0}`")]
    Unacknowledged(String),
    #[error("{0}")]
    Device(String),
    /// More than one attestation or acknowledgement is missing.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Several(Vec<Self>),
}

impl Withheld {
    /// Returns one reason that names all of these.
    pub fn all(mut reasons: Vec<Self>) -> Option<Self> {
        if reasons.len() > 1 { Some(Self::Several(reasons)) } else { reasons.pop() }
    }
}

impl<'a> Held<'a> {
    /// Returns whether the role counts, or will as soon as attestations, acknowledgements and instructions allow it.
    pub const fn is_given(&self) -> bool {
        use Withheld::{Device, NotInstructed, Several, Unacknowledged, Unattested};
        matches!(
            self.withheld,
            None | Some(Unattested(_) | NotInstructed(_) | Unacknowledged(_) | Device(_) | Several(_))
        )
    }

    pub const fn named(&self) -> NamedRole<'a> {
        (self.name, self.grant.role)
    }
}

impl<'a> Holder<'a> {
    /// Returns all roles that the account was given, with the reason for each that is withheld.
    pub fn roles(&self) -> Vec<Held<'a>> {
        let mut roles: Vec<Held<'a>> = self.account.grants.iter().map(|grant| self.direct(grant)).collect();
        for &(access, signed) in &self.accesses {
            roles.extend(signed.iter().flat_map(|role| self.granted(access, role)));
        }
        if !self.policy.apart.is_empty() {
            self.separate(&mut roles);
        }
        roles
    }

    /// Returns the violation of a separation of duties among all roles, also those that are withheld for now.
    pub fn conflict(&self) -> Option<Withheld> {
        let roles = self.roles();
        let named: Vec<_> =
            roles.iter().filter(|role| role.withheld != Some(Withheld::Removed)).map(Held::named).collect();
        self.policy.conflicting_roles(&named).map(|(one, other)| Withheld::Separation(one.into(), other.into()))
    }

    fn direct(&self, grant: &Grant) -> Held<'a> {
        let needs_request =
            self.is_strict && self.profile.program.is_none() && !self.account.may_hold_directly(grant.role);
        // Administrators record the attestations, and reach no values. Without them a tenant would be locked out.
        let withheld = if grant.role.is_administrator() || self.is_grandfathered && !self.is_strict {
            None
        } else if needs_request {
            Some(Withheld::Unapproved)
        } else {
            self.disqualification()
        };
        Held { name: grant.role.name(), grant: with_limit_enforced(grant.clone()), access: None, withheld }
    }

    /// Returns the parts of a signed role that the group still has. Editing a group therefore takes rights away at
    /// once, but never adds any.
    fn granted(&self, access: &'a Access, signed: &'a GroupRole) -> Vec<Held<'a>> {
        let held = |grant, withheld| Held { name: &signed.name, grant, access: Some(access), withheld };
        let current = self.policy.groups.get(&access.request.group).map_or(&[][..], |group| &group.roles[..]);
        let whole = signed.narrowed();
        let parts: Vec<Grant> = match current.contains(signed) {
            true => vec![whole.clone()],
            false => current.iter().filter_map(|role| whole.intersection(&role.narrowed())).collect(),
        };
        if parts.is_empty() {
            return vec![held(whole, Some(Withheld::Removed))];
        }
        let unapproved = (self.is_strict && access.is_automatic()).then_some(Withheld::Unapproved);
        let withheld = unapproved.or_else(|| self.disqualification());
        parts.into_iter().map(|grant| held(with_limit_enforced(grant), withheld.clone())).collect()
    }

    /// Returns the reason why the account may hold no roles. In strict mode, a service account depends on its owner.
    fn disqualification(&self) -> Option<Withheld> {
        let missing =
            |person: &Profile| self.policy.needs.iter().find(|name| !person.is_attested(name, self.now_ms)).cloned();
        match (&self.profile.program, self.owner) {
            (None, _) => missing(self.profile).map(Withheld::Unattested),
            (Some(_), _) if !self.is_strict => None,
            (Some(program), _) if !program.is_bound() => Some(Withheld::Unbound),
            (Some(_), None) => Some(Withheld::Orphaned),
            (Some(_), Some(owner)) => missing(owner).map(Withheld::OwnerUnattested),
        }
    }

    /// Withholds each role that conflicts with an earlier one. Direct roles of administrators come first.
    fn separate(&self, roles: &mut [Held<'a>]) {
        roles.sort_by_key(|role| !(role.access.is_none() && role.grant.role.is_administrator()));
        let mut kept = Vec::with_capacity(roles.len());
        for role in roles.iter_mut().filter(|role| role.withheld.is_none()) {
            kept.push(role.named());
            if let Some((one, other)) = self.policy.conflicting_roles(&kept) {
                role.withheld = Some(Withheld::Separation(one.into(), other.into()));
                kept.pop();
            }
        }
    }
}

impl Account {
    /// Returns whether a person may have a role without a request in strict mode. Administrators of the platform may
    /// have any, because the deny policies keep them from all tenants' values.
    pub fn may_hold_directly(&self, role: Role) -> bool {
        role.is_administrator() || self.grants.iter().any(|grant| grant.role == Role::PlatformAdmin)
    }
}

/// Enforces a limit on the tables of a tenant's administrator, which released versions stored and ignored. Tables and
/// buckets are managed for the whole tenant, so the grant loses those actions.
fn with_limit_enforced(mut grant: Grant) -> Grant {
    if grant.role == Role::TenantAdmin && grant.tables.is_some() {
        let actions = grant.actions.get_or_insert_with(|| Action::ALL.iter().copied().collect());
        actions.retain(|action| !matches!(action, Action::TableManage | Action::BucketManage));
    }
    grant
}
