//! The tenant in which `holdfast drill` writes, and the service account that it uses.
//!
//! The control plane knows the tenant by its id, so a tenant that only has its name is never touched. Each step follows
//! from the state, so a request that was interrupted is repeated.

use super::Continuity;
use crate::types::DrillAccess;
use api::types::Requester;
use api::{ApiResult, Problem};
use identity::password::PasswordHash;
use identity::service_account::{Network, ServiceAccount};
use identity::{Account, Grant, Login, Profile, Role};
use machine::control::register::DRILL_TENANT;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::cluster::Environment;
use model::duration::HOUR_MS;
use model::{FieldKind, MergeRule, TableId, Tenant, TenantId, UserId};
use replica::problems::starting_problem;
use std::collections::BTreeMap;
use std::sync::Arc;

const RESOURCE: &str = "bia/drills/access";
const TABLE: &str = "load";
/// The prefixes of the logins. A random suffix follows, because another tenant could have taken any fixed login.
const OWNER_LOGIN_PREFIX: &str = "drill-owner-";
const WRITER_LOGIN_PREFIX: &str = "drill-writer-";
/// The lifetime of a secret. It exceeds the duration of the longest drill that a plan can describe.
const SECRET_LIFETIME_MS: u64 = 4 * HOUR_MS;

impl Continuity {
    /// Creates the tenant of drills unless it exists, and gives its service account a new secret.
    pub(super) async fn drill_access(&self, requester: &Requester) -> ApiResult<DrillAccess> {
        let node = &self.node;
        node.authorize(requester, identity::Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        if node.cluster().environment == Environment::Production {
            let problem = Problem::forbidden("drills never run in production: use a staging cluster");
            return Err(node.deny(requester, RESOURCE.into(), "production", problem).await);
        }
        if node.control().drill_tenant.is_none() {
            if node.control().tenant(DRILL_TENANT).is_some() {
                return Err(Problem::conflict(format!("drills need the name {DRILL_TENANT}, which a tenant has")));
            }
            let draft = AuditDraft {
                resource: Some(RESOURCE.into()),
                ..node.caller_draft(requester, audit::Action::DrillSetup)
            };
            node.execute_control(&ControlCommand::CreateDrillTenant { draft }, "tenant").await?;
        }
        let tenant = self.drill_tenant()?.id;
        let table = self.ensure_drill_table(requester).await?;
        let owner = self.ensure_drill_owner(requester, tenant).await?;
        let (secret, expires_ms) = self.rotate_drill_secret(requester, tenant, table, owner).await?;
        let group = node.tenant_group_id(tenant).get().to_string();
        Ok(DrillAccess { tenant: DRILL_TENANT.into(), table: TABLE.into(), group, secret, expires_ms })
    }

    fn drill_tenant(&self) -> ApiResult<Arc<Tenant>> {
        let control = self.node.control();
        control.drill_tenant.and_then(|id| control.tenants.get(&id).cloned()).ok_or_else(starting_problem)
    }

    /// Returns an entry that names the person, but no session: the command is the node's own, and was approved with the
    /// tenant.
    fn sessionless_draft(&self, requester: &Requester, action: audit::Action, resource: String) -> AuditDraft {
        AuditDraft { session: None, resource: Some(resource), ..self.node.caller_draft(requester, action) }
    }

    async fn ensure_drill_table(&self, requester: &Requester) -> ApiResult<TableId> {
        let tenant = self.drill_tenant()?;
        if tenant.table(TABLE).is_none() {
            let draft = self.sessionless_draft(
                requester,
                audit::Action::TableCreate,
                format!("tenants/{DRILL_TENANT}/tables/{TABLE}"),
            );
            let fields = vec![("value".to_owned(), FieldKind::Text, MergeRule::Lww)];
            let command = ControlCommand::CreateTable { tenant: tenant.id, name: TABLE.into(), fields, draft };
            self.node.execute_control(&command, "table").await?;
        }
        self.drill_tenant()?.table(TABLE).map(|table| table.id).ok_or_else(starting_problem)
    }

    /// Returns the owner that strict mode demands for a service account. It has no password and no role.
    async fn ensure_drill_owner(&self, requester: &Requester, tenant: TenantId) -> ApiResult<UserId> {
        let account = self.drill_account(tenant, OWNER_LOGIN_PREFIX)?;
        if account.id != UserId::new(0) {
            return Ok(account.id);
        }
        let draft = self.sessionless_draft(requester, audit::Action::UserCreate, format!("users/{}", account.login));
        self.store_drill_account(account, Profile::default(), draft).await
    }

    async fn rotate_drill_secret(
        &self,
        requester: &Requester,
        tenant: TenantId,
        table: TableId,
        owner: UserId,
    ) -> ApiResult<(String, u64)> {
        let stored = self.drill_account(tenant, WRITER_LOGIN_PREFIX)?;
        let grants = vec![Grant { tables: Some(BTreeMap::from([(table, None)])), ..Grant::unrestricted(Role::Agent) }];
        let account = Account { grants, disabled: false, epoch: stored.epoch + 1, ..stored };
        let network: Network =
            requester.caller.address.to_canonical().to_string().parse().map_err(|_| Problem::Internal)?;
        let now_ms = self.node.world.clock.wall_ms();
        let expires_ms = now_ms + SECRET_LIFETIME_MS;
        let mut service = ServiceAccount { owner, expires_ms, networks: vec![network], secrets: Vec::new() };
        let secret = service.rotate(&account.login, now_ms, &*self.node.world.entropy);
        let version = self.node.control().profile(account.id).version + 1;
        let profile =
            Profile { service_account: Some(service), reviewed_ms: Some(now_ms), version, ..Profile::default() };
        let draft = self.sessionless_draft(
            requester,
            audit::Action::ServiceAccountSecret,
            format!("programs/{}", account.login),
        );
        self.store_drill_account(account, profile, draft).await?;
        Ok((secret, expires_ms))
    }

    /// Returns the tenant's account whose login has the prefix, or a new one with the id 0.
    fn drill_account(&self, tenant: TenantId, prefix: &str) -> ApiResult<Account> {
        let control = self.node.control();
        let stored = control
            .users
            .values()
            .find(|account| account.tenant == tenant && account.login.as_str().starts_with(prefix));
        if let Some(stored) = stored {
            return Ok(Account::clone(stored));
        }
        let mut suffix = [0; 6];
        self.node.world.entropy.fill(&mut suffix);
        Ok(Account {
            id: UserId::new(0),
            login: Login::parse(&format!("{prefix}{}", hex::encode(suffix))).map_err(|_| Problem::Internal)?,
            person: "Drills".into(),
            tenant,
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: false,
            epoch: 0,
        })
    }

    async fn store_drill_account(&self, account: Account, profile: Profile, draft: AuditDraft) -> ApiResult<UserId> {
        match self.node.submit_control(&ControlCommand::UpsertUser { account, profile, draft }).await? {
            ControlOutcome::User(id) => Ok(id),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::conflict("another drill is starting: wait for its end")),
        }
    }
}
