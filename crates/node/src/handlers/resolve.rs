//! Access control: resolves names in requests to objects that the session may access. All access to data goes through
//! here.

use crate::node::Node;
use api::core::Answer;
use api::problem::{Problem, Unauthenticated};
use api::types::Caller;
use identity::{Action, Capability, FieldMask, Resource, ScopeError, Session};
use machine::control::table::TableDetails;
use machine::draft::AuditDraft;
use model::id::Hex;
use model::{EvolvedFields, Field, FieldId, FieldRule, Table, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The highest number of characters of a reason in the audit log.
const WHY_CHARACTERS_MAX: usize = 300;

/// Replaces the id of a tenant that does not exist during a permission check. Sessions without permission thus get the
/// same answer whether the tenant exists or not.
pub(crate) const ABSENT: TenantId = TenantId::new(u64::MAX);

/// A table of the session's own tenant, with the fields that the session may see.
pub(crate) struct Target {
    pub tenant: Arc<Tenant>,
    pub table: Table,
    pub mask: FieldMask,
    /// The rules and indexes of the table, if it has any.
    pub details: Option<Arc<TableDetails>>,
}

impl Target {
    /// Returns the rules of a field.
    pub fn rule(&self, field: FieldId) -> Option<&FieldRule> {
        self.details.as_ref()?.rules.get(&field)
    }
    /// Returns the fields whose type or merge rule was changed.
    pub fn evolved(&self) -> &EvolvedFields {
        static NOTHING: EvolvedFields = EvolvedFields::new();
        self.details.as_ref().map_or(&NOTHING, |details| &details.evolved)
    }
    /// Returns whether an operation that writes the field with this id in a record writes this field of the table.
    pub fn is_place_of(&self, field: FieldId, written: FieldId) -> bool {
        let evolved = self.evolved().get(&field);
        field == written || evolved.is_some_and(|field| field.slots.iter().any(|place| place.id == written))
    }
    /// Returns the fields that determine entity tags, or `None` if the session may see all fields.
    pub fn seen(&self) -> Option<BTreeSet<FieldId>> {
        (!self.mask.is_whole()).then(|| self.table.fields.iter().map(|field| field.id).collect())
    }
    /// Returns the names of the fields, for the audit log.
    pub fn names(&self) -> BTreeMap<FieldId, String> {
        let places = |field: &Field| self.evolved().get(&field.id).map(|field| field.slots.clone()).unwrap_or_default();
        let ids = |field: &Field| places(field).into_iter().map(|place| place.id).chain([field.id]);
        let named = |field| ids(field).map(|id| (id, field.name.clone())).collect::<Vec<_>>();
        self.table.fields.iter().flat_map(named).collect()
    }
    /// Returns the name of a record in the audit log.
    pub fn resource(&self, key: &str) -> String {
        ["tenants/", &self.tenant.name, "/tables/", &self.table.name, "/records/", key].concat()
    }
}

impl Node {
    /// Creates an audit draft for an authenticated caller.
    pub(crate) fn draft(&self, caller: &Caller, session: &Session, action: audit::Action) -> AuditDraft {
        let account = session.account();
        AuditDraft {
            tenant: self.tenant_name(account.tenant),
            user: Some(account.login.as_str().to_owned()),
            session: Some(session.id()),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(Hex::of(caller.request).as_str().to_owned()),
            node: self.place.id,
            ..AuditDraft::new(action)
        }
    }

    /// Audits a denied request, and returns the problem to answer with.
    pub(crate) async fn deny(
        &self,
        caller: &Caller,
        session: &Session,
        resource: String,
        why: &str,
        problem: Problem,
    ) -> Problem {
        let draft = AuditDraft {
            resource: Some(resource),
            refused: Some(why.into()),
            ..self.draft(caller, session, audit::Action::Denied)
        };
        match self.record(session.tenant(), draft).await {
            Ok(()) => problem,
            // If the denial cannot be recorded, the request is still denied, but the answer is the error of the audit
            // log.
            Err(unrecorded) => unrecorded,
        }
    }

    /// Audits a refused operation on objects of the platform. Successful operations are audited when they commit.
    pub(crate) async fn noting<T>(
        &self,
        caller: &Caller,
        session: &Session,
        action: audit::Action,
        resource: String,
        done: Answer<T>,
    ) -> Answer<T> {
        let is_judged = |problem: &Problem| {
            matches!(
                problem,
                Problem::Invalid { .. }
                    | Problem::Conflict { .. }
                    | Problem::NotFound { .. }
                    | Problem::PreconditionFailed { .. }
                    | Problem::PreconditionRequired
            )
        };
        let Some(problem) = done.as_ref().err().filter(|problem| is_judged(problem)) else { return done };
        let refused = Some(problem.to_string().chars().take(WHY_CHARACTERS_MAX).collect());
        let draft = AuditDraft { resource: Some(resource), refused, ..self.draft(caller, session, action) };
        self.record(TenantId::PLATFORM, draft).await?;
        done
    }

    /// Returns the session's own tenant if the request names it. Any other tenant is treated as if it did not exist.
    pub(crate) async fn own_tenant(&self, caller: &Caller, session: &Session, name: &str) -> Answer<Arc<Tenant>> {
        let resource = || format!("tenants/{}", name.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
        let Some(tenant) = self.control().tenant(name).cloned() else {
            return Err(self.deny(caller, session, resource(), "no such tenant", Problem::not_found("tenant")).await);
        };
        match session.scope(tenant.id) {
            Ok(_) => Ok(tenant),
            Err(ScopeError::OtherTenant) => {
                Err(self.deny(caller, session, resource(), "another tenant", Problem::not_found("tenant")).await)
            }
            Err(ScopeError::SecondFactorNeeded) => Err(Problem::Unauthenticated(Unauthenticated::MfaRequired)),
            Err(ScopeError::MustChange) => Err(Problem::MustChangePassword),
        }
    }

    /// Refuses access if the tenant's data must not be stored in this region.
    pub(crate) fn resident(&self, tenant: &Tenant) -> Answer<()> {
        if tenant.allows(self.region.id) {
            return Ok(());
        }
        let allowed: Vec<String> = tenant.allowed_regions.iter().map(|region| self.region_name(*region)).collect();
        let detail = format!("this tenant's data is not in region {}; use {}", self.region.name, allowed.join(", "));
        Err(Problem::forbidden(detail))
    }

    /// Checks access to a table for an action, and returns the table as the session may see it.
    pub(crate) async fn target(
        &self,
        caller: &Caller,
        session: &Session,
        action: Action,
        tenant: &str,
        table: &str,
    ) -> Answer<Target> {
        let tenant = self.own_tenant(caller, session, tenant).await?;
        self.resident(&tenant)?;
        // The fields and their details have to be of one version.
        let control = self.control();
        let tenant = control.tenants.get(&tenant.id).map_or(tenant, Arc::clone);
        let Some(found) = tenant.table(table) else { return Err(Problem::not_found("table")) };
        let capability = self.capability(session);
        match capability.allows(action, found.id) {
            Ok(mask) => {
                self.uses.note(session, action, Resource::Table(tenant.id, found.id));
                let table = mask.table(found).into_owned();
                let details = control.details(tenant.id, found.id);
                Ok(Target { tenant, table, mask, details })
            }
            Err(denied) => {
                let resource = format!("tenants/{}/tables/{}", tenant.name, found.name);
                // If the session has no permission on the table at all, the answer is the same as if the table did not
                // exist.
                let hidden = capability.allows(Action::TableRead, found.id).is_err();
                let problem = if hidden { Problem::not_found("table") } else { Problem::forbidden(denied.to_string()) };
                Err(self.deny(caller, session, resource, &denied.to_string(), problem).await)
            }
        }
    }

    /// Checks permission for an action on a tenant or on the platform.
    pub(crate) async fn permit(
        &self,
        caller: &Caller,
        session: &Session,
        action: Action,
        tenant: TenantId,
        resource: &str,
    ) -> Answer<Arc<Capability>> {
        if session.account().must_change {
            return Err(Problem::MustChangePassword);
        }
        let capability = self.capability(session);
        match capability.permits(action, tenant) {
            Ok(()) => {
                self.uses.note(session, action, Resource::Tenant(tenant));
                Ok(capability)
            }
            Err(denied) if denied.needs_second_factor() => Err(Problem::Unauthenticated(Unauthenticated::MfaRequired)),
            Err(denied) => {
                let why = denied.to_string();
                Err(self.deny(caller, session, resource.to_owned(), &why, Problem::forbidden(why.clone())).await)
            }
        }
    }

    /// Returns the actions that a session may take in its own tenant, or on at least one of its tables.
    pub(super) fn permissions(&self, session: &Session) -> Vec<String> {
        let (capability, control) = (self.capability(session), self.control());
        let tables = control.tenants.get(&session.tenant()).map_or(&[][..], |tenant| &tenant.tables[..]);
        let may = |action: &&Action| {
            capability.permits(**action, session.tenant()).is_ok()
                || tables.iter().any(|table| capability.allows(**action, table.id).is_ok())
        };
        Action::ALL.iter().filter(may).map(|action| action.name().to_owned()).collect()
    }
}
