//! The rights of an account. Every role passes through [`RightsContext::roles`], whether it was assigned directly, to a
//! service account, or granted by a request; nothing else adds a role. A tenant's register can narrow
//! them further (`machine::control::{instructions, duty}`).

use crate::access::{AccessGrant, AccessPolicy, GroupRole, NamedRole};
use crate::{Account, Action, Grant, Profile, Role};

/// An account, with everything that its rights depend on.
pub struct RightsContext<'a> {
    /// The account as it is stored.
    pub account: &'a Account,
    pub profile: &'a Profile,
    /// The person who is responsible for a service account, unless that person is disabled or has left.
    pub owner: Option<&'a Profile>,
    pub policy: &'a AccessPolicy,
    /// The active grants, oldest first, each with the roles that its approvers signed.
    pub access_grants: Vec<(&'a AccessGrant, &'a [GroupRole])>,
    pub is_strict: bool,
    /// Whether the direct roles and the policy are both from a release that demanded no attestations for such roles.
    /// They keep counting until one of them changes, so that an upgrade locks nobody out.
    pub is_grandfathered: bool,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// A role that an account was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedRole<'a> {
    /// The name of the role or of the custom role.
    pub name: &'a str,
    pub grant: Grant,
    /// The grant that gives the role; `None` if it was assigned directly.
    pub access_grant: Option<&'a AccessGrant>,
    /// The reason why the role is not in effect now.
    pub withheld: Option<WithheldReason>,
}

/// The reason why a role is not in effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WithheldReason {
    #[error("the attestation '{0}' is not on record, or has expired")]
    MissingAttestation(String),
    #[error("its owner's attestation '{0}' is not on record, or has expired")]
    OwnerMissingAttestation(String),
    #[error("separation of duties: nobody may be {0} and {1}")]
    SeparationOfDuties(String, String),
    #[error("the group no longer has this role")]
    RemovedFromGroup,
    #[error("in strict mode this role needs a request that three people approve")]
    Unapproved,
    #[error("in strict mode a service account must be bound to networks")]
    NotBoundToNetworks,
    #[error("in strict mode a service account needs an owner in its tenant who has not left")]
    MissingOwner,
    #[error("{0}")]
    NotInstructed(String),
    #[error("the policy '{0}' has to be acknowledged first: `holdfast registers acknowledge policy {0}`")]
    Unacknowledged(String),
    #[error("{0}")]
    Device(String),
    /// More than one attestation or acknowledgement is missing.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Multiple(Vec<Self>),
}

impl WithheldReason {
    /// Returns one reason that names all of these.
    pub fn combine(mut reasons: Vec<Self>) -> Option<Self> {
        if reasons.len() > 1 { Some(Self::Multiple(reasons)) } else { reasons.pop() }
    }
}

impl<'a> AssignedRole<'a> {
    /// Returns whether the role counts, or will as soon as attestations, acknowledgements and instructions allow it.
    pub const fn is_effective_or_pending(&self) -> bool {
        use WithheldReason::{Device, MissingAttestation, Multiple, NotInstructed, Unacknowledged};
        matches!(
            self.withheld,
            None | Some(MissingAttestation(_) | NotInstructed(_) | Unacknowledged(_) | Device(_) | Multiple(_))
        )
    }

    pub const fn to_named_role(&self) -> NamedRole<'a> {
        (self.name, self.grant.role)
    }
}

impl<'a> RightsContext<'a> {
    /// Returns all roles that the account was given, with the reason for each that is withheld.
    pub fn roles(&self) -> Vec<AssignedRole<'a>> {
        let mut roles: Vec<AssignedRole<'a>> =
            self.account.grants.iter().map(|grant| self.direct_role(grant)).collect();
        for &(access_grant, signed) in &self.access_grants {
            roles.extend(signed.iter().flat_map(|role| self.granted_roles(access_grant, role)));
        }
        if !self.policy.separation_of_duties.is_empty() {
            self.enforce_separation(&mut roles);
        }
        roles
    }

    /// Returns the violation of a separation of duties among all roles, also those that are withheld for now.
    pub fn separation_violation(&self) -> Option<WithheldReason> {
        let roles = self.roles();
        let named_roles: Vec<_> = roles
            .iter()
            .filter(|role| role.withheld != Some(WithheldReason::RemovedFromGroup))
            .map(AssignedRole::to_named_role)
            .collect();
        self.policy
            .conflicting_roles(&named_roles)
            .map(|(first, second)| WithheldReason::SeparationOfDuties(first.into(), second.into()))
    }

    fn direct_role(&self, grant: &Grant) -> AssignedRole<'a> {
        let needs_request =
            self.is_strict && self.profile.service_account.is_none() && !self.account.may_hold_directly(grant.role);
        // Administrators record the attestations, and reach no values. Without them a tenant would be locked out.
        let withheld = if grant.role.is_administrator() || self.is_grandfathered && !self.is_strict {
            None
        } else if needs_request {
            Some(WithheldReason::Unapproved)
        } else {
            self.disqualification()
        };
        AssignedRole {
            name: grant.role.name(),
            grant: with_table_limit_enforced(grant.clone()),
            access_grant: None,
            withheld,
        }
    }

    /// Returns the parts of a signed role that the group still has. Editing a group therefore takes rights away at
    /// once, but never adds any.
    fn granted_roles(&self, access_grant: &'a AccessGrant, signed: &'a GroupRole) -> Vec<AssignedRole<'a>> {
        let to_assigned_role =
            |grant, withheld| AssignedRole { name: &signed.name, grant, access_grant: Some(access_grant), withheld };
        let current = self.policy.groups.get(&access_grant.request.group).map_or(&[][..], |group| &group.roles[..]);
        let signed_grant = signed.effective_grant();
        let parts: Vec<Grant> = match current.contains(signed) {
            true => vec![signed_grant.clone()],
            false => current.iter().filter_map(|role| signed_grant.intersection(&role.effective_grant())).collect(),
        };
        if parts.is_empty() {
            return vec![to_assigned_role(signed_grant, Some(WithheldReason::RemovedFromGroup))];
        }
        let unapproved = (self.is_strict && access_grant.is_automatic()).then_some(WithheldReason::Unapproved);
        let withheld = unapproved.or_else(|| self.disqualification());
        parts.into_iter().map(|grant| to_assigned_role(with_table_limit_enforced(grant), withheld.clone())).collect()
    }

    /// Returns the reason why the account may hold no roles. In strict mode, a service account depends on its owner.
    fn disqualification(&self) -> Option<WithheldReason> {
        let missing_attestation = |person: &Profile| {
            self.policy.required_attestations.iter().find(|name| !person.is_attested(name, self.now_ms)).cloned()
        };
        match (&self.profile.service_account, self.owner) {
            (None, _) => missing_attestation(self.profile).map(WithheldReason::MissingAttestation),
            (Some(_), _) if !self.is_strict => None,
            (Some(service_account), _) if !service_account.is_bound_to_networks() => {
                Some(WithheldReason::NotBoundToNetworks)
            }
            (Some(_), None) => Some(WithheldReason::MissingOwner),
            (Some(_), Some(owner)) => missing_attestation(owner).map(WithheldReason::OwnerMissingAttestation),
        }
    }

    /// Withholds each role that conflicts with an earlier one. Direct roles of administrators come first.
    fn enforce_separation(&self, roles: &mut [AssignedRole<'a>]) {
        roles.sort_by_key(|role| !(role.access_grant.is_none() && role.grant.role.is_administrator()));
        let mut accepted = Vec::with_capacity(roles.len());
        for role in roles.iter_mut().filter(|role| role.withheld.is_none()) {
            accepted.push(role.to_named_role());
            if let Some((first, second)) = self.policy.conflicting_roles(&accepted) {
                role.withheld = Some(WithheldReason::SeparationOfDuties(first.into(), second.into()));
                accepted.pop();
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
fn with_table_limit_enforced(mut grant: Grant) -> Grant {
    if grant.role == Role::TenantAdmin && grant.tables.is_some() {
        let actions = grant.actions.get_or_insert_with(|| Action::ALL.iter().copied().collect());
        actions.retain(|action| !matches!(action, Action::TableManage | Action::BucketManage));
    }
    grant
}
