//! Access control, for all access to data: resolves the names in a request to objects that the session may access.
//!
//! A *capability* is a session's permissions: cached decisions of the Cedar policy. Every denial is audited, and every
//! use of a permission is recorded for access reviews. A field whose merge rule was changed stores its values under one
//! id for each rule that it has had: its *slots*.

use super::POLICY;
use crate::defects;
use crate::node::Node;
use crate::problems::submit_problem;
use crate::raft::batch::SubmitError;
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use api::types::Requester;
use identity::{
    Account, Action, Capability, FieldMask, Grant, Resource, Role, ScopeError, Session, SessionKeys, Subject,
};
use machine::control::ControlState;
use machine::control::restriction::Restrictions;
use machine::control::table::TableDetails;
use model::topology::Topology;
use model::{Field, FieldHistories, FieldId, FieldRule, Table, TableId, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of cached capabilities. When it is reached, the cache is cleared.
const CAPABILITIES_MAX: usize = 10_000;
/// Replaces the id of a tenant that does not exist during a permission check. Sessions without permission thus get the
/// same response whether the tenant exists or not.
pub const NONEXISTENT_TENANT: TenantId = TenantId::new(u64::MAX);

/// A table of the session's own tenant, with the fields that the session may see.
pub struct AuthorizedTable {
    pub tenant: Arc<Tenant>,
    /// The table, with the fields that the session may see.
    pub table: Table,
    pub mask: FieldMask,
    /// The rules and indexes of the table, if it has any.
    pub details: Option<Arc<TableDetails>>,
    /// The records that do not exist for any session: [`crate::release::mask::mask_record`] leaves nothing of them.
    pub restricted: Restrictions,
    /// The state of the control plane that all this is from.
    pub control: Arc<ControlState>,
}

impl AuthorizedTable {
    pub fn rule(&self, field: FieldId) -> Option<&FieldRule> {
        self.details.as_ref()?.rules.get(&field)
    }
    /// Returns the fields whose type or merge rule was changed.
    pub fn field_histories(&self) -> &FieldHistories {
        static NO_FIELD_HISTORIES: FieldHistories = FieldHistories::new();
        self.details.as_ref().map_or(&NO_FIELD_HISTORIES, |details| &details.evolved)
    }
    /// Returns whether `stored_id`, the id under which an operation stores a value, is `field` or one of its slots.
    pub fn is_slot_of(&self, field: FieldId, stored_id: FieldId) -> bool {
        let history = self.field_histories().get(&field);
        field == stored_id || history.is_some_and(|field| field.slots.iter().any(|slot| slot.id == stored_id))
    }
    /// Returns the fields that determine entity tags, or `None` if the session may see all fields.
    pub fn visible_fields(&self) -> Option<BTreeSet<FieldId>> {
        (!self.mask.allows_all()).then(|| self.table.fields.iter().map(|field| field.id).collect())
    }
    /// Returns the names of the fields by field id and by slot id, for the audit log.
    pub fn field_names(&self) -> BTreeMap<FieldId, String> {
        let slots =
            |field: &Field| self.field_histories().get(&field.id).map(|field| field.slots.clone()).unwrap_or_default();
        let ids = |field: &Field| slots(field).into_iter().map(|slot| slot.id).chain([field.id]);
        let ids_with_name = |field| ids(field).map(|id| (id, field.name.clone())).collect::<Vec<_>>();
        self.table.fields.iter().flat_map(ids_with_name).collect()
    }
    /// Returns the name of a record in the audit log.
    pub fn record_resource(&self, key: &str) -> String {
        ["tenants/", &self.tenant.name, "/tables/", &self.table.name, "/records/", key].concat()
    }
}

impl Node {
    /// Returns the permissions of a session, from a cache. Every request takes its lock, so Cedar is not run under it.
    pub fn capability(&self, session: &Session) -> Arc<Capability> {
        let account = session.account();
        // A password expires without a change of the account.
        let key = (account.id, account.epoch, session.has_second_factor(), account.must_change);
        let mut cache = self.auth.capabilities.lock();
        // The roles of groups change without a change of the account too.
        if let Some(capability) = cache.get(&key).filter(|capability| capability.is_current_for(account)) {
            return Arc::clone(capability);
        }
        let subject = || {
            Subject::new(
                account,
                session.has_second_factor() || self.home_group().machine.has_defect(defects::FACTOR_IGNORED),
            )
        };
        // Accounts that no policy can tell apart share their cached decisions.
        let equivalent = cache.values().find_map(|other| other.for_equivalent_subject(subject()));
        if cache.len() >= CAPABILITIES_MAX {
            cache.clear();
        }
        let capability = Arc::new(equivalent.unwrap_or_else(|| Capability::new(&POLICY, subject())));
        cache.insert(key, Arc::clone(&capability));
        capability
    }

    /// Returns the current session keys of the control plane, or `None` before the cluster is set up.
    pub fn session_keys(&self) -> Option<Arc<SessionKeys>> {
        let control = self.control();
        let mut cache = self.auth.session_keys.lock();
        if let Some((version, keys)) = &*cache
            && *version == control.version
        {
            return Some(Arc::clone(keys));
        }
        let announced = control.secrets.announced_key.as_ref().map(|(key, _)| key);
        let keys = Arc::new(
            SessionKeys::new(&control.session_keys)
                .ok()?
                .with_announced_and_retired(announced, &control.secrets.retired_keys),
        );
        *cache = Some((control.version, Arc::clone(&keys)));
        Some(keys)
    }

    /// Returns the session's own tenant if the request names it. Any other tenant is treated as if it did not exist.
    pub async fn authorize_tenant(&self, requester: &Requester, name: &str) -> ApiResult<Arc<Tenant>> {
        let resource = || format!("tenants/{}", name.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        let Some(tenant) = self.control().tenant(name).cloned() else {
            return Err(self.deny(requester, resource(), "no such tenant", Problem::not_found("tenant")).await);
        };
        match requester.session.scope(tenant.id) {
            Ok(_) => Ok(tenant),
            Err(ScopeError::OtherTenant) if self.home_group().machine.has_defect(defects::TENANT_IGNORED) => Ok(tenant),
            Err(ScopeError::SecondFactorNeeded) if self.home_group().machine.has_defect(defects::FACTOR_IGNORED) => {
                Ok(tenant)
            }
            Err(ScopeError::OtherTenant) => {
                Err(self.deny(requester, resource(), "another tenant", Problem::not_found("tenant")).await)
            }
            Err(ScopeError::SecondFactorNeeded) => Err(Problem::Unauthenticated(AuthFailure::MfaRequired)),
            Err(ScopeError::PasswordChangeNeeded) => Err(Problem::MustChangePassword),
        }
    }

    /// Refuses access if the tenant's data must not be stored in this region.
    pub fn check_residency(&self, tenant: &Tenant) -> ApiResult<()> {
        if tenant.allows_region(self.region.id) {
            return self.has_complete_copy(tenant.id).then_some(()).ok_or_else(|| submit_problem(SubmitError::Moved));
        }
        if self.is_taking_over(tenant.id) {
            return Err(submit_problem(SubmitError::Moved));
        }
        let allowed: Vec<String> = tenant.allowed_regions.iter().map(|region| self.region_name(*region)).collect();
        let detail = format!("this tenant's data is not in region {}; use {}", self.region.name, allowed.join(", "));
        Err(Problem::forbidden(detail))
    }

    /// Returns whether a tenant is being handed over to this region, or has just been. Its old regions may learn of the
    /// end first, and send clients here.
    fn is_taking_over(&self, tenant: TenantId) -> bool {
        let control = self.control();
        let local_region = self.region.id;
        let has_barrier = |topology: &Topology| {
            let moving = topology.residences.get(&tenant).and_then(|residence| residence.moving.as_ref());
            moving.is_some_and(|moving| moving.barrier.is_some() && moving.to.contains(&local_region))
        };
        // The known topology can be ahead of the applied one.
        self.known_topology.with(has_barrier)
            || has_barrier(&control.topology)
            || control.tenants.get(&tenant).is_some_and(|owner| owner.allows_region(local_region))
    }

    /// Returns whether this node's copy of a moved tenant is complete. True on a node that has no copy to check.
    fn has_complete_copy(&self, tenant: TenantId) -> bool {
        let is_added = self
            .known_topology
            .with(|topology| Some(topology.residences.get(&tenant)?.added.contains(&self.region.id)));
        let Some(is_added) = is_added.filter(|_| self.serves(tenant)) else { return true };
        let presence = self.tenant_group(tenant).machine.presence(tenant);
        presence.is_ok_and(|presence| presence.map_or(!is_added, |local| local.role.has_full_copy()))
    }

    /// Checks access to a table for an action, and returns the table as the session may see it.
    pub async fn authorize_table(
        &self,
        requester: &Requester,
        action: Action,
        tenant: &str,
        table: &str,
    ) -> ApiResult<AuthorizedTable> {
        let target = self.authorize_table_with(Tenant::table, requester, action, tenant, table).await?;
        self.require_data(action, &target.tenant, target.table.id).map(|()| target)
    }

    /// Refuses an action on the content of a table or bucket that this region has not got back after a loss.
    pub fn require_data(&self, action: Action, owner: &Tenant, table: TableId) -> ApiResult<()> {
        let control = self.control();
        if action == Action::TableRead || control.gap(self.region.id, owner.id, table).is_none() {
            return Ok(());
        }
        let detail = match control.is_missing_everywhere(owner, table) {
            true => {
                "this data was lost with the disks of its regions: it needs `holdfast restore tenant`, or `holdfast \
                     tenants accept-loss`"
            }
            false => "this region has lost its disks, and waits for this data from the tenant's other regions",
        };
        Err(Problem::unavailable(api::UnavailableReason::DataMissing, detail, std::time::Duration::from_secs(1)))
    }

    /// Like [`Node::authorize_table`], for what `find` returns: a table or a bucket. It leaves out [`Node::require_data`].
    pub async fn authorize_table_with(
        &self,
        find: for<'a> fn(&'a Tenant, &str) -> Option<&'a Table>,
        requester: &Requester,
        action: Action,
        tenant: &str,
        table: &str,
    ) -> ApiResult<AuthorizedTable> {
        let tenant = self.authorize_tenant(requester, tenant).await?;
        self.check_residency(&tenant)?;
        // The fields and their details have to be of one version.
        let control = self.control();
        let tenant = control.tenants.get(&tenant.id).map_or(tenant, Arc::clone);
        let Some(stored_table) = find(&tenant, table) else { return Err(Problem::not_found("table")) };
        let capability = self.capability(&requester.session);
        match capability.check_table(action, stored_table.id) {
            Ok(mask) => {
                self.auth.permission_uses.record(
                    &requester.session,
                    action,
                    Resource::Table(tenant.id, stored_table.id),
                );
                // A read for a recipient can still be refused, so it is noted when its records leave.
                if action != Action::RecordRead || self.recipient_with(&control, requester).is_none() {
                    self.record_table_use(&control, &requester.session, action, stored_table);
                }
                let ignores_mask = self.home_group().machine.has_defect(defects::FIELDS_IGNORED);
                let mask = if ignores_mask {
                    identity::Grant::unrestricted(identity::Role::Reader).mask(stored_table.id)
                } else {
                    mask
                };
                let table = mask.apply_to_table(stored_table).into_owned();
                let details = control.details(tenant.id, stored_table.id);
                let ignores_restrictions = self.home_group().machine.has_defect(defects::COPY_UNRESTRICTED)
                    && control.table_sources.contains_key(&(tenant.id, stored_table.id));
                let restricted = if ignores_restrictions {
                    Default::default()
                } else {
                    control.restrictions(tenant.id, stored_table.id)
                };
                Ok(AuthorizedTable { tenant, table, mask, details, restricted, control })
            }
            Err(denied) => {
                let resource = format!("tenants/{}/tables/{}", tenant.name, stored_table.name);
                // Without any permission on the table, the response is the same as if it did not exist.
                let is_hidden = capability.check_table(Action::TableRead, stored_table.id).is_err();
                let account = control.account(requester.session.user());
                let now_ms = self.world.clock.wall_ms();
                if let Some(detail) =
                    account.and_then(|account| control.instruction_refusal(account, action, stored_table, now_ms))
                {
                    return Err(self
                        .deny(requester, resource, "not-instructed", Problem::NotInstructed { detail })
                        .await);
                }
                let problem = if is_hidden {
                    Problem::not_found("table")
                } else {
                    let roles = permitting_roles(
                        &requester.session,
                        tenant.id,
                        action,
                        Resource::Table(tenant.id, stored_table.id),
                    );
                    let scope = if action == Action::RecordDelete { "all fields of the table" } else { "the table" };
                    let hint = roles.map(|roles| format!(": it needs the role {roles} for {scope}"));
                    Problem::forbidden(format!("{denied}{}", hint.unwrap_or_default()))
                };
                Err(self.deny(requester, resource, &denied.to_string(), problem).await)
            }
        }
    }

    /// Checks permission for an action on a tenant or on the platform.
    pub async fn authorize(
        &self,
        requester: &Requester,
        action: Action,
        tenant: TenantId,
        resource: &str,
    ) -> ApiResult<Arc<Capability>> {
        if requester.session.account().must_change {
            return Err(Problem::MustChangePassword);
        }
        let capability = self.capability(&requester.session);
        match capability.check_tenant(action, tenant) {
            Ok(()) => {
                self.auth.permission_uses.record(&requester.session, action, Resource::Tenant(tenant));
                Ok(capability)
            }
            Err(denied) if denied.needs_second_factor() => Err(Problem::Unauthenticated(AuthFailure::MfaRequired)),
            Err(denied) => {
                let reason = denied.to_string();
                let problem =
                    Problem::forbidden(reason.clone() + &role_hint(&requester.session, &capability, action, tenant));
                Err(self.deny_for_tenant(requester, tenant, resource.to_owned(), &reason, problem).await)
            }
        }
    }

    /// Returns the actions that a session may take in its own tenant, or on at least one of its tables.
    pub fn permissions(&self, session: &Session) -> Vec<String> {
        let capability = self.capability(session);
        let control = self.control();
        let tables = control.tenants.get(&session.tenant()).map_or(&[][..], |tenant| &tenant.tables[..]);
        let is_allowed = |action: &&Action| {
            capability.check_tenant(**action, session.tenant()).is_ok()
                || tables.iter().any(|table| capability.check_table(**action, table.id).is_ok())
        };
        Action::ALL.iter().filter(is_allowed).map(|action| action.name().to_owned()).collect()
    }
}

/// Names the roles that a denied action needs. The text reveals neither which tenants exist nor where an account is.
fn role_hint(session: &Session, capability: &Capability, action: Action, tenant: TenantId) -> String {
    if action == Action::UserManage && capability.check_tenant(action, session.tenant()).is_ok() {
        return ": you can manage only the accounts of your own tenant".into();
    }
    // Tries each role on an imaginary account of the platform. Another tenant is replaced by `NONEXISTENT_TENANT`.
    let is_other_tenant = action != Action::UserManage && tenant != session.tenant();
    let resource = Resource::Tenant(if is_other_tenant && tenant != TenantId::PLATFORM {
        NONEXISTENT_TENANT
    } else {
        TenantId::PLATFORM
    });
    let scope = if is_other_tenant { " in the tenant `platform`" } else { "" };
    let roles = permitting_roles(session, TenantId::PLATFORM, action, resource);
    roles.map(|roles| format!(": it needs the role {roles}{scope}")).unwrap_or_default()
}

/// Names the roles of which each would permit an action to an account of `tenant`, if there are any.
fn permitting_roles(session: &Session, tenant: TenantId, action: Action, resource: Resource) -> Option<String> {
    let permits = |role: &&Role| {
        let grants = vec![Grant::unrestricted(**role)];
        let account = Account { tenant, grants, ..Account::clone(session.account()) };
        // `true`: as if the session had passed a second factor.
        POLICY.decide(Subject::new(&account, true), action, resource).is_ok()
    };
    let roles: Vec<_> = Role::ALL.iter().filter(permits).map(|role| format!("`{}`", role.name())).collect();
    (!roles.is_empty()).then(|| roles.join(" or "))
}
