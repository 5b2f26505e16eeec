//! Requests on tenants, users and tables, the objects of the control plane.

use super::credentials::NewPassword;
use super::program::owner_of;
use super::quota;
use super::resolve::ABSENT;
use super::table::described;
use crate::node::Node;
use crate::problems::{failed_in_control, internal};
use api::core::Answer;
use api::problem::Problem;
use api::types::{
    Caller, CreatedUser, DroppedTable, Grant as GrantView, NewCopy, NewTable, NewTenant, NewUser, TableChanges,
    TableCopy, TableList, TableView, TenantChanges, TenantList, TenantView, UserChanges, UserList, UserView,
};
use identity::totp::TotpSecret;
use identity::{Account, AccountError, Action, Grant, Login, Role, Session};
use machine::control::destroy::Discarded;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{FieldId, Table, TableId, Tenant, TenantId, UserId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The size limit of a change request's name, in bytes.
const CHANGE_BYTES_MAX: usize = 64;
/// The highest continuity class, for tenants that can wait longest.
const CONTINUITY_CLASS_MAX: u8 = 3;

#[async_trait::async_trait]
impl api::core::Admin for Node {
    async fn create_tenant(&self, caller: &Caller, session: &Session, request: NewTenant) -> Answer<TenantView> {
        let resource = format!("tenants/{}", request.name);
        self.permit(caller, session, Action::TenantManage, TenantId::PLATFORM, &resource).await?;
        let allowed_regions = if request.allowed_regions.is_empty() {
            self.cluster.regions.iter().map(|region| region.id).collect()
        } else {
            let region = |name: &String| self.cluster.region_named(name).map(|region| region.id);
            let found: Option<Vec<_>> = request.allowed_regions.iter().map(region).collect();
            let known =
                || self.cluster.regions.iter().map(|region| region.name.as_str()).collect::<Vec<_>>().join(", ");
            let found =
                found.ok_or_else(|| Problem::invalid("allowed_regions", format!("the cluster has {}", known())))?;
            // The first one is the home region, so that their order stays.
            let mut named = BTreeSet::new();
            found.into_iter().filter(|region| named.insert(*region)).collect()
        };
        if request.continuity_class > CONTINUITY_CLASS_MAX {
            return Err(Problem::invalid("continuity_class", format!("0 to {CONTINUITY_CLASS_MAX}")));
        }
        if self.control().tenant_ids.get(&request.name).is_some_and(|tenant| self.control().is_deleted(*tenant)) {
            return Err(Problem::conflict("a tenant of this name was deleted, and the audit log still has the name"));
        }
        let values = serde_json::json!({"name": request.name, "allowed_regions": request.allowed_regions, "continuity_class": request.continuity_class});
        let draft = described(self.draft(caller, session, audit::Action::TenantCreate), resource, &values);
        let command = ControlCommand::CreateTenant {
            name: request.name,
            allowed_regions,
            continuity_class: request.continuity_class,
            draft,
        };
        match self.command(&command, "tenant").await? {
            ControlOutcome::Tenant(tenant) => Ok(self.tenant_view(&tenant)),
            other => Err(internal("a tenant came to something else", &format!("{other:?}"))),
        }
    }

    async fn tenants(&self, caller: &Caller, session: &Session) -> Answer<TenantList> {
        let capability = self.capability(session);
        let control = self.control();
        let seen = |tenant: &&Arc<Tenant>| {
            !control.is_deleted(tenant.id) && capability.permits(Action::TenantRead, tenant.id).is_ok()
        };
        let mut tenants: Vec<_> =
            control.tenants.values().filter(seen).map(|tenant| self.tenant_view(tenant)).collect();
        tenants.sort_by(|one, other| one.name.cmp(&other.name));
        self.viewed(caller, session, "tenants").await?;
        Ok(TenantList { tenants })
    }

    async fn tenant(&self, caller: &Caller, session: &Session, name: &str) -> Answer<TenantView> {
        let found = self.control().tenant(name).cloned();
        let capability = self.capability(session);
        match found.filter(|tenant| capability.permits(Action::TenantRead, tenant.id).is_ok()) {
            Some(tenant) => {
                self.viewed(caller, session, &format!("tenants/{}", tenant.name)).await?;
                Ok(self.tenant_view(&tenant))
            }
            None => {
                let resource =
                    format!("tenants/{}", name.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>());
                Err(self.deny(caller, session, resource, "no such tenant", Problem::not_found("tenant")).await)
            }
        }
    }

    async fn change_tenant(
        &self,
        caller: &Caller,
        session: &Session,
        name: &str,
        changes: TenantChanges,
    ) -> Answer<TenantView> {
        self.alter_tenant(caller, session, name, changes).await
    }

    async fn create_user(&self, caller: &Caller, session: &Session, request: NewUser) -> Answer<CreatedUser> {
        let tenant = match &request.tenant {
            None => Some(TenantId::PLATFORM),
            Some(name) => self.control().tenant(name).map(|tenant| tenant.id),
        };
        let resource = format!("users/{}", request.login);
        self.permit(caller, session, Action::UserManage, tenant.unwrap_or(ABSENT), &resource).await?;
        let tenant = tenant.ok_or(Problem::not_found("tenant"))?;
        let resource = match &request.change {
            Some(change) => format!("changes/{}/{resource}", change_name(change)?),
            None => resource,
        };
        let login = Login::parse(&request.login).map_err(|error| Problem::invalid("login", error.to_string()))?;
        let grants = self.grants(tenant, &request.grants)?;
        if grants.is_empty() {
            self.needs_new_nodes()?;
        }
        let values = serde_json::json!({"person": request.person, "tenant": request.tenant, "grants": request.grants});
        let password = self.hash_password(NewPassword::given(request.password, login.as_str())).await?;
        let needs_code = grants.iter().any(|grant| grant.role.needs_second_factor());
        let totp = needs_code.then(|| TotpSecret::generate(&*self.world.entropy));
        let totp_uri =
            totp.as_ref().map(|secret| secret.uri(login.as_str(), &format!("Holdfast {}", self.cluster.name)));
        let account = Account {
            id: UserId::new(0),
            login,
            person: request.person,
            tenant,
            grants,
            password,
            totp,
            totp_last: None,
            must_change: true,
            disabled: false,
            epoch: 1,
        };
        account.check().map_err(|error| {
            let at = if error == AccountError::Person { "person" } else { "grants" };
            Problem::invalid(at, error.to_string())
        })?;
        let draft = described(self.draft(caller, session, audit::Action::UserCreate), resource, &values);
        self.command(&ControlCommand::CreateUser { account: account.clone(), draft }, "user").await?;
        Ok(CreatedUser { user: self.user_view(&account), totp_uri })
    }

    async fn users(&self, caller: &Caller, session: &Session) -> Answer<UserList> {
        let capability = self.capability(session);
        let control = self.control();
        let seen = |account: &&Arc<Account>| {
            !control.is_deleted(account.tenant)
                && capability.permits(Action::UserManage, account.tenant).is_ok()
                && owner_of(&control, account).is_none()
        };
        let mut users: Vec<_> = control.users.values().filter(seen).map(|account| self.user_view(account)).collect();
        users.sort_by(|one, other| one.login.cmp(&other.login));
        self.viewed(caller, session, "users").await?;
        Ok(UserList { users })
    }

    async fn change_user(
        &self,
        caller: &Caller,
        session: &Session,
        login: &str,
        changes: UserChanges,
    ) -> Answer<CreatedUser> {
        self.alter_user(caller, session, login, changes).await
    }

    async fn drop_table(&self, caller: &Caller, session: &Session, tenant: &str, table: &str) -> Answer<()> {
        self.remove_table(caller, session, tenant, table).await
    }

    async fn restore_table(&self, caller: &Caller, session: &Session, tenant: &str, table: &str) -> Answer<TableView> {
        self.take_table_back(caller, session, tenant, table).await
    }

    async fn copy_table(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &str,
        table: &str,
        request: NewCopy,
    ) -> Answer<TableCopy> {
        self.begin_copy(caller, session, (tenant, table), request).await
    }

    async fn create_table(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &str,
        request: NewTable,
    ) -> Answer<TableView> {
        self.make_table(caller, session, tenant, request).await
    }

    async fn change_table(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &str,
        table: &str,
        changes: TableChanges,
    ) -> Answer<TableView> {
        self.alter_table(caller, session, (tenant, table), changes).await
    }

    async fn tables(&self, caller: &Caller, session: &Session, tenant: &str) -> Answer<TableList> {
        let owner = self.own_tenant(caller, session, tenant).await?;
        let capability = self.capability(session);
        let known = |table: &Table| {
            capability
                .allows(Action::TableRead, table.id)
                .ok()
                .map(|mask| self.table_view(owner.id, &mask.table(table)))
        };
        let mut tables: Vec<TableView> = owner.tables.iter().filter_map(known).collect::<Answer<_>>()?;
        tables.sort_by(|one, other| one.name.cmp(&other.name));
        self.viewed(caller, session, &format!("tenants/{tenant}/tables")).await?;
        let may_restore = capability.permits(Action::TableManage, owner.id).is_ok();
        let details = self.control();
        let now_ms = self.world.clock.wall_ms();
        let is_restorable = |table| may_restore && details.is_restorable(Discarded::Table(owner.id, table), now_ms);
        let dropped = details.dropped_tables(owner.id).filter(|(table, _)| is_restorable(table.id));
        let dropped = dropped.map(|(table, dropped_ms)| DroppedTable { name: table.name.clone(), dropped_ms });
        let copies = details.copies(owner.id).filter(|_| may_restore);
        let copying = copies.map(|(copy, from)| self.copy_view(&owner, copy, from)).collect::<Answer<_>>()?;
        Ok(TableList { tables, dropped: dropped.collect(), copying })
    }

    async fn table(&self, caller: &Caller, session: &Session, tenant: &str, table: &str) -> Answer<TableView> {
        let target = self.target(caller, session, Action::TableRead, tenant, table).await?;
        self.viewed(caller, session, &format!("tenants/{tenant}/tables/{table}")).await?;
        self.table_view(target.tenant.id, &target.table)
    }
}

impl Node {
    /// Proposes a control command, and converts refusals to problems.
    pub(super) async fn command(&self, command: &ControlCommand, what: &'static str) -> Answer<ControlOutcome> {
        match self.propose_control(command).await.map_err(failed_in_control)? {
            ControlOutcome::Exists => Err(Problem::conflict(format!("a {what} of this name exists"))),
            ControlOutcome::Missing => Err(Problem::not_found("tenant")),
            ControlOutcome::Invalid(reason) => Err(Problem::invalid(what, reason)),
            done => Ok(done),
        }
    }

    pub(super) fn tenant_view(&self, tenant: &Tenant) -> TenantView {
        TenantView {
            id: tenant.id.get(),
            name: tenant.name.clone(),
            allowed_regions: tenant.allowed_regions.iter().map(|region| self.region_name(*region)).collect(),
            continuity_class: tenant.continuity_class,
            quota: quota::view(self.control().quotas.get(&tenant.id).copied().unwrap_or_default()),
        }
    }

    /// Audits a read of something other than records.
    pub(crate) async fn viewed(&self, caller: &Caller, session: &Session, resource: &str) -> Answer<()> {
        let draft =
            AuditDraft { resource: Some(resource.to_owned()), ..self.draft(caller, session, audit::Action::View) };
        self.record(session.tenant(), draft).await
    }

    /// Converts names of tables and fields in grants to ids. Ids are never reused, so that a grant does not become
    /// wider if a name is used again.
    pub(super) fn grants(&self, tenant: TenantId, grants: &[GrantView]) -> Answer<Vec<Grant>> {
        let control = self.control();
        let tables = control.tenants.get(&tenant);
        let mut result = Vec::with_capacity(grants.len());
        for (index, grant) in grants.iter().enumerate() {
            let at = format!("grants[{index}]");
            let known = || Role::ALL.iter().map(|role| role.name()).collect::<Vec<_>>().join(", ");
            let role = Role::parse(&grant.role).ok_or_else(|| {
                Problem::invalid(format!("{at}.role"), format!("no such role; there are {}", known()))
            })?;
            // The first release could not read an account with this role.
            if role == Role::Provisioner {
                self.needs_new_nodes()?;
            }
            let Some(narrowed) = &grant.tables else {
                result.push(Grant::whole(role));
                continue;
            };
            let mut named: BTreeMap<TableId, Option<BTreeSet<FieldId>>> = BTreeMap::new();
            for (name, fields) in narrowed {
                let table = tables.and_then(|tenant| tenant.table(name));
                let table = table.ok_or_else(|| Problem::invalid(format!("{at}.tables.{name}"), "no such table"))?;
                let field = |name: &String| table.field(name).map(|field| field.id);
                let ids = match fields {
                    None => None,
                    Some(names) => Some(
                        names
                            .iter()
                            .map(field)
                            .collect::<Option<BTreeSet<_>>>()
                            .ok_or_else(|| Problem::invalid(format!("{at}.tables.{name}"), "no such field"))?,
                    ),
                };
                named.insert(table.id, ids);
            }
            result.push(Grant { role, tables: Some(named), actions: None });
        }
        Ok(result)
    }

    pub(crate) fn user_view(&self, account: &Account) -> UserView {
        let control = self.control();
        let tenant = control.tenants.get(&account.tenant);
        let table = |id: TableId| tenant.and_then(|tenant| tenant.tables.iter().find(|table| table.id == id));
        let narrowed = |tables: &BTreeMap<TableId, Option<BTreeSet<FieldId>>>| {
            let named = tables.iter().filter_map(|(id, fields)| {
                let table = table(*id)?;
                let name = |id: &FieldId| Some(table.field_by_id(*id)?.name.clone());
                Some((table.name.clone(), fields.as_ref().map(|fields| fields.iter().filter_map(name).collect())))
            });
            named.collect()
        };
        let grant =
            |grant: &Grant| GrantView { role: grant.role.name().into(), tables: grant.tables.as_ref().map(narrowed) };
        let profile = control.profile(account.id);
        UserView {
            login: account.login.as_str().into(),
            person: account.person.clone(),
            tenant: tenant.filter(|tenant| tenant.id != TenantId::PLATFORM).map(|tenant| tenant.name.clone()),
            grants: account.grants.iter().map(grant).collect(),
            mfa: profile.has_second_factor(account),
            disabled: account.disabled,
            password_expires_ms: control.password_expires_ms(account),
            email: profile.email.clone(),
            sso_name: profile.sso_name.clone(),
            left: profile.has_left,
        }
    }
}

/// Checks the name of a change request, which becomes part of a resource name.
pub(super) fn change_name(name: &str) -> Answer<&str> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if (1..=CHANGE_BYTES_MAX).contains(&name.len()) && name.bytes().all(fits) {
        return Ok(name);
    }
    Err(Problem::invalid(
        "change",
        format!("letters, digits, -, _ and ., at most {CHANGE_BYTES_MAX}, such as CHG-1042"),
    ))
}
