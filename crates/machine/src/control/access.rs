//! Access policies, and the requests and grants of group membership under them.
//!
//! An [`AccessGrant`] is one access request, with its history and the grant that it leads to. Comments here call it a
//! grant in all of its stages.

pub use super::state::{AccessState, ReviewMark, ReviewMarks};

use super::state::{ControlOutcome, ControlState};
use crate::compat::since;
use crate::draft::AuditDraft;
use crate::keys;
use crate::view::StateView;
use identity::access::{
    AccessGrant, AccessPolicy, AccessRequest, Group, GroupRole, LogKind, WorkflowAction, WorkflowContext, WorkflowError,
};
use identity::rights::AssignedRole;
use identity::{Account, Grant};
use model::codec::encode;
use model::register::safeguard;
use model::{RegionId, TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The highest number of undecided requests of one person.
pub const PENDING_REQUESTS_MAX: usize = 16;

/// An action on a grant, such as requesting, approving or revoking it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessCommand {
    pub tenant: TenantId,
    /// The id of the grant; `None` for a new request.
    pub id: Option<u64>,
    /// The request, if it is a new request.
    pub request: Option<AccessRequest>,
    pub act: WorkflowAction,
    /// The person who acts.
    pub actor: UserId,
    /// Whether that person manages the accounts of the tenant.
    pub is_manager: bool,
    /// The hash that the person saw, for actions that sign it.
    pub reviewed_hash: Option<[u8; 32]>,
    pub reason: Option<String>,
}

impl AccessState {
    /// Returns a tenant's access policy; an empty one if it has none.
    pub fn policy(&self, tenant: TenantId) -> Arc<AccessPolicy> {
        self.policies.get(&tenant).cloned().unwrap_or_default()
    }
    /// Returns whether a tenant's policy and a person's direct roles are both from before feature version 3.
    pub fn is_grandfathered(&self, tenant: TenantId, user: UserId) -> bool {
        let needs_attestations = self.attestation_required.contains(&(tenant, None))
            || self.attestation_required.contains(&(tenant, Some(user)));
        !needs_attestations && self.policies.contains_key(&tenant)
    }

    /// Returns the roles that the approvers of a grant signed, or have to sign.
    pub fn signed_roles(&self, access: &AccessGrant) -> &[GroupRole] {
        let current =
            || self.policies.get(&access.tenant)?.groups.get(&access.request.group).map(|group| &group.roles[..]);
        self.signed_roles.get(&access.id).map(|roles| &roles[..]).or_else(current).unwrap_or_default()
    }

    /// Returns the access policy for decisions about a grant: its group has the roles that were signed.
    pub fn signed_policy(&self, access: &AccessGrant) -> Arc<AccessPolicy> {
        let mut policy = self.policy(access.tenant);
        if let Some(roles) = self.signed_roles.get(&access.id) {
            let placeholder = || Group {
                owner: access.user,
                roles: Vec::new(),
                purposes: BTreeSet::new(),
                days_max: 0,
                is_automatic: false,
                emergency_hours: 0,
            };
            let group =
                Arc::make_mut(&mut policy).groups.entry(access.request.group.clone()).or_insert_with(placeholder);
            group.roles.clone_from(roles);
        }
        policy
    }

    /// Returns the end of the last review of a log, or the time from which on it has to be reviewed.
    pub fn reviewed_until(&self, tenant: TenantId, kind: LogKind, region: RegionId) -> u64 {
        self.reviewed_until_ms.get(&(tenant, kind, region)).copied().unwrap_or_else(|| self.policy(tenant).since_ms)
    }
    /// Returns a person's grants, oldest first.
    pub fn for_user(&self, user: UserId) -> impl Iterator<Item = &Arc<AccessGrant>> {
        self.ids_by_user.get(&user).into_iter().flatten().filter_map(|id| self.grants.get(id))
    }
    pub(super) fn insert(&mut self, access: AccessGrant) {
        self.ids_by_user.entry(access.user).or_default().insert(access.id);
        self.grants.insert(access.id, Arc::new(access));
    }
}

impl ControlState {
    /// Calls `decide` with the context of a decision about a grant. Returns `None` if its user does not exist.
    pub fn with_decision_context<T>(
        &self,
        access: &AccessGrant,
        (actor, is_manager): (UserId, bool),
        now_ms: u64,
        decide: impl FnOnce(WorkflowContext<'_>) -> T,
    ) -> Option<T> {
        let policy = self.access.signed_policy(access);
        let account = self.users.get(&access.user)?;
        // An owner acts for their service account, and so may approve none of its requests.
        let requester = self.requester(access.user);
        let profile = self.profile(requester);
        let actor = if actor == requester { access.user } else { actor };
        let attested = profile.valid_attestations(now_ms);
        let held: Vec<_> = self
            .roles(account, now_ms)
            .iter()
            .filter(|role| role.is_effective_or_pending())
            .map(AssignedRole::to_named_role)
            .collect();
        let superior = profile.superior;
        let is_strict = self.is_strict(access.tenant);
        let context = WorkflowContext {
            access_policy: &policy,
            superior,
            attestations: &attested,
            held_roles: &held,
            is_strict,
            actor,
            is_manager,
            now_ms,
        };
        Some(decide(context))
    }

    /// Validates an action, and returns the grant as it is afterwards. Stores nothing.
    ///
    /// # Errors
    /// The reason why it is refused; `None` if there is no such grant.
    pub fn validate_access_command(
        &self,
        command: &AccessCommand,
        now_ms: u64,
    ) -> Result<AccessGrant, Option<WorkflowError>> {
        let access = match (command.id, &command.request) {
            (Some(id), _) => self.access.grants.get(&id).map(|access| AccessGrant::clone(access)),
            (None, Some(request)) => {
                let next_id = self.access.grants.last_key_value().map_or(1, |(id, _)| id + 1);
                Some(AccessGrant::new(next_id, command.tenant, command.actor, request.clone()))
            }
            (None, None) => None,
        };
        let access = access.as_ref().filter(|access| access.tenant == command.tenant).ok_or(None)?;
        // Nobody can approve a request whose time is over.
        let has_lapsed = |existing: &AccessGrant| {
            self.feature_version >= since::PURGED_GRANTS && existing.request.until_ms <= now_ms
        };
        let pending =
            self.access.for_user(command.actor).filter(|existing| existing.is_open() && !has_lapsed(existing));
        if command.id.is_none() && pending.count() >= PENDING_REQUESTS_MAX {
            return Err(Some(WorkflowError::WrongStage("too many of your requests wait already")));
        }
        let mut changed = access.clone();
        let act = |context: WorkflowContext<'_>| {
            changed.perform(command.act.clone(), command.reviewed_hash, command.reason.clone(), context)
        };
        let result = self.with_decision_context(access, (command.actor, command.is_manager), now_ms, act);
        result.ok_or(None)?.map_err(Some)?;
        if self.requester(changed.user) != changed.user {
            if let Some(step) = changed.steps.get_mut(access.steps.len()) {
                step.actor = Some(self.requester(command.actor));
            }
            let roles = self.access.signed_roles(&changed);
            let is_for_people = roles.is_empty() || roles.iter().any(|role| !role.grant.role.is_for_service_accounts());
            if changed.is_emergency || is_for_people && (changed.is_open() || changed.is_active(now_ms)) {
                let message = "emergencies, administrators' roles and groups without roles are for people".to_owned();
                return Err(Some(WorkflowError::PolicyViolation { field: "group", message }));
            }
        }
        // A new request for a group that needs no approval would bypass a suspension.
        let is_suspended = |other: &Arc<AccessGrant>| {
            other.id != changed.id && other.request.group == changed.request.group && other.is_suspended(now_ms)
        };
        if self.requester(command.actor) == self.requester(changed.user)
            && changed.is_active(now_ms)
            && self.access.for_user(changed.user).any(is_suspended)
        {
            return Err(Some(WorkflowError::WrongStage(
                "your access to this group is suspended: its owner can resume it",
            )));
        }
        Ok(changed)
    }
}

/// Replaces the access policy of a tenant if nobody has changed it in the meantime.
pub(super) fn set_policy(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    policy: AccessPolicy,
) -> ControlOutcome {
    if !control.tenants.contains_key(&tenant) {
        return ControlOutcome::Missing;
    }
    if policy.version != control.access.policy(tenant).version + 1 {
        return ControlOutcome::Exists;
    }
    view.put(keys::DATA, [b"c".as_slice(), &tenant.get().to_be_bytes()].concat(), encode(&(tenant, &policy)));
    control.access.policies.insert(tenant, Arc::new(policy));
    ControlOutcome::Done
}

/// Makes the policy's attestations apply to the direct roles of one person, or of all people of a tenant.
pub(super) fn require_attestations(
    control: &mut ControlState,
    view: &mut StateView,
    scope: (TenantId, Option<UserId>),
) {
    view.put(keys::DATA, [b"b".as_slice(), &encode(&scope)].concat(), encode(&scope));
    control.access.attestation_required.insert(scope);
}

/// Updates a tenant's grants after its policy has changed from `before`. If a grant's group has other roles now, stores
/// the roles that were signed; if the group is gone, ends the grant. Returns the audit drafts of the ended grants.
pub(super) fn on_policy_change(
    control: &mut ControlState,
    view: &mut StateView,
    (tenant, before): (TenantId, &AccessPolicy),
    now_ms: u64,
    cause: &AuditDraft,
) -> Vec<AuditDraft> {
    let after = control.access.policy(tenant);
    let tenant_grants: Vec<_> =
        control.access.grants.values().filter(|access| access.tenant == tenant).cloned().collect();
    for access in tenant_grants.iter().filter(|access| access.was_granted()) {
        let [old, new] =
            [before, &*after].map(|policy| policy.groups.get(&access.request.group).map(|group| &group.roles));
        if let Some(roles) = old.filter(|_| old != new && !control.access.signed_roles.contains_key(&access.id)) {
            put_signed_roles(control, view, access.id, roles.clone());
        }
    }
    // Earlier releases ended no grant with its group, and a new group of that name must not revive one.
    let has_group =
        |access: &AccessGrant| [before, &*after].iter().all(|policy| policy.groups.contains_key(&access.request.group));
    let orphaned = tenant_grants.into_iter().filter(|access| !has_group(access)).collect();
    end_grants(control, view, orphaned, ("the group was removed", now_ms), cause)
}

/// Applies `update` to the role grants of all groups of a tenant, and to the signed roles.
pub(super) fn update_role_grants(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    update: impl Fn(&mut Grant),
) {
    let before = control.access.policy(tenant);
    let mut policy = AccessPolicy { version: before.version + 1, ..AccessPolicy::clone(&before) };
    policy.groups.values_mut().flat_map(|group| &mut group.roles).for_each(|role| update(&mut role.grant));
    if policy.groups != before.groups {
        set_policy(control, view, tenant, policy);
    }
    for (id, signed) in signed_roles_in_tenant(control, tenant) {
        let mut roles = Vec::clone(&signed);
        roles.iter_mut().for_each(|role| update(&mut role.grant));
        if roles != *signed {
            put_signed_roles(control, view, id, roles);
        }
    }
}

fn signed_roles_in_tenant(control: &ControlState, tenant: TenantId) -> Vec<(u64, Arc<Vec<GroupRole>>)> {
    let is_in_tenant = |id: &u64| control.access.grants.get(id).is_some_and(|access| access.tenant == tenant);
    control
        .access
        .signed_roles
        .iter()
        .filter(|(id, _)| is_in_tenant(id))
        .map(|(id, roles)| (*id, Arc::clone(roles)))
        .collect()
}

fn put_signed_roles(control: &mut ControlState, view: &mut StateView, id: u64, roles: Vec<GroupRole>) {
    view.put(keys::DATA, [b"y".as_slice(), &id.to_be_bytes()].concat(), encode(&(id, &roles)));
    control.access.signed_roles.insert(id, Arc::new(roles));
}

/// Blanks a tenant's access requests and its access policy. The ids stay, so that none is used again.
pub(super) fn clear_tenant(control: &mut ControlState, view: &mut StateView, tenant: TenantId) {
    let version = control.access.policy(tenant).version;
    if version > 0 {
        set_policy(control, view, tenant, AccessPolicy { version: version + 1, ..AccessPolicy::default() });
    }
    let blanked = control.access.grants.values().filter(|access| access.tenant == tenant);
    let empty = || AccessRequest { group: String::new(), purpose: String::new(), why: String::new(), until_ms: 0 };
    let blanked: Vec<AccessGrant> =
        blanked.map(|access| AccessGrant::new(access.id, tenant, access.user, empty())).collect();
    for access in blanked {
        put(control, view, access);
    }
    for (id, _) in signed_roles_in_tenant(control, tenant) {
        put_signed_roles(control, view, id, Vec::new());
    }
}

/// Ends all grants and requests of a person who has left. Returns their audit drafts.
pub(super) fn end_for_leaver(
    control: &mut ControlState,
    view: &mut StateView,
    user: UserId,
    now_ms: u64,
    cause: &AuditDraft,
) -> Vec<AuditDraft> {
    let user_grants = control.access.for_user(user).cloned().collect();
    end_grants(control, view, user_grants, ("the person has left", now_ms), cause)
}

fn end_grants(
    control: &mut ControlState,
    view: &mut StateView,
    grants: Vec<Arc<AccessGrant>>,
    (reason, now_ms): (&str, u64),
    cause: &AuditDraft,
) -> Vec<AuditDraft> {
    let mut drafts = Vec::new();
    for mut access in grants.into_iter().map(Arc::unwrap_or_clone) {
        let policy = control.access.signed_policy(&access);
        let Some(act) = access.end(&policy, reason, now_ms) else { continue };
        drafts.push(AuditDraft {
            action: if act == WorkflowAction::Revoke {
                audit::Action::AccessRevoke
            } else {
                audit::Action::AccessRefuse
            },
            tenant: control.tenants.get(&access.tenant).map(|tenant| tenant.name.clone()),
            resource: Some(format!("access/{}", access.id)),
            fields: vec![format!("sha256:{}", hex::encode(access.hash(&policy)))],
            values: None,
            ..cause.clone()
        });
        put(control, view, access);
    }
    drafts
}

pub(super) fn put(control: &mut ControlState, view: &mut StateView, access: AccessGrant) {
    view.put(keys::DATA, [b"x".as_slice(), &access.id.to_be_bytes()].concat(), encode(&access));
    control.access.insert(access);
}

pub(super) fn delete(control: &mut ControlState, view: &mut StateView, access: &AccessGrant) {
    let access_state = &mut control.access;
    view.delete(keys::DATA, [b"x".as_slice(), &access.id.to_be_bytes()].concat());
    access_state.grants.remove(&access.id);
    access_state.ids_by_user.entry(access.user).or_default().remove(&access.id);
    if access_state.signed_roles.remove(&access.id).is_some() {
        view.delete(keys::DATA, [b"y".as_slice(), &access.id.to_be_bytes()].concat());
    }
}

/// Records up to which time a log was reviewed, unless an earlier review covers that time.
pub(super) fn sign_log(
    control: &mut ControlState,
    view: &mut StateView,
    key: (TenantId, LogKind, RegionId),
    until_ms: u64,
    marks: ReviewMarks,
) -> ControlOutcome {
    let (tenant, kind, region) = key;
    if control.access.reviewed_until_ms.get(&key).is_some_and(|reviewed_ms| until_ms <= *reviewed_ms) {
        return ControlOutcome::Exists;
    }
    let row = [b"l".as_slice(), &tenant.get().to_be_bytes(), kind.name().as_bytes(), &region.get().to_be_bytes()];
    let value = if marks.is_empty() { encode(&(key, until_ms)) } else { encode(&(key, until_ms, &marks)) };
    view.put(keys::DATA, row.concat(), value);
    control.access.review_marks.insert(key, Arc::new(marks));
    control.access.reviewed_until_ms.insert(key, until_ms);
    ControlOutcome::Done
}

/// Executes an action on a grant and completes its `draft`. Also returns the drafts for roles granted or revoked.
pub(super) fn execute(
    control: &mut ControlState,
    view: &mut StateView,
    command: &AccessCommand,
    now_ms: u64,
    draft: &mut AuditDraft,
) -> (ControlOutcome, Vec<AuditDraft>) {
    let access = match control.validate_access_command(command, now_ms) {
        Ok(access) => access,
        Err(Some(refusal)) => return (ControlOutcome::Invalid(refusal.to_string()), Vec::new()),
        Err(None) => return (ControlOutcome::Missing, Vec::new()),
    };
    let policy = control.access.signed_policy(&access);
    draft.resource = Some(format!("access/{}", access.id));
    draft.fields = vec![format!("sha256:{}", hex::encode(access.hash(&policy)))];
    let was_active =
        command.id.and_then(|id| control.access.grants.get(&id)).is_some_and(|previous| previous.is_active(now_ms));
    let action = match (was_active, access.is_active(now_ms)) {
        (false, true) => Some(audit::Action::RoleGrant),
        (true, false) => Some(audit::Action::RoleRevoke),
        _ => None,
    };
    let login = control.users.get(&access.user).map(|account| account.login.as_str().to_owned()).unwrap_or_default();
    let group = policy.groups.get(&access.request.group);
    let roles = group.map(|group| group.roles.iter().map(|role| role.grant.role.name().to_owned()).collect());
    let roles: Vec<String> = roles.unwrap_or_default();
    let role_draft = |action| AuditDraft {
        action,
        resource: Some(format!("changes/access-{}/users/{login}", access.id)),
        fields: roles,
        values: None,
        ..draft.clone()
    };
    let mut extra_drafts: Vec<_> = action.map(role_draft).into_iter().collect();
    if command.act == WorkflowAction::Grant
        && control.is_bound_by_safeguard(access.tenant, safeguard::GRANTS)
        && let Some(old) = control.users.get(&access.user).cloned()
    {
        // The grant replaces the direct roles that it includes, which would outlast it.
        let mut account = Account::clone(&old);
        let roles = control.access.signed_roles(&access);
        account.grants.retain(|direct| !roles.iter().any(|role| role.effective_grant().includes(direct)));
        extra_drafts.extend(crate::draft::grant::role_change_drafts(Some(&old), &account, draft));
        super::user::put(control, view, account);
    }
    put(control, view, access.clone());
    (ControlOutcome::Access(Box::new(access)), extra_drafts)
}
