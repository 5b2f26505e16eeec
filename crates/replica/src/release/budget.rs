//! Budgets: the records of a table that a grant may read without naming a recipient. They count in the memory of the
//! node that leads the tenant's group, so that a reader gains nothing by asking several nodes.

use crate::call::{Call, CallRegistry};
use crate::node::Node;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use identity::rights::AssignedRole;
use identity::role::TableCoverage;
use machine::control::ControlState;
use model::register::{kind, safeguard};
use model::{NodeId, Table, TableId, Tenant, TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The time in which a spent budget refills.
const REFILL_PERIOD: Duration = Duration::from_secs(600);
/// The budget if the register has no entry for it: ten pages of the console at once, and one more each minute.
const DEFAULT_RECORDS: u32 = 500;
/// The highest budget of a person, so that no entry turns the safeguard off.
const PERSON_RECORDS_MAX: u32 = 10 * DEFAULT_RECORDS;

/// Takes from a budget. The response says whether enough was left.
#[derive(Serialize, Deserialize)]
struct SpendRequest {
    budget_key: (UserId, TenantId, TableId),
    /// The time that the budget takes to refill by these records.
    cost: Duration,
}

impl Call for SpendRequest {
    const NAME: &'static str = "budgets.spend";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = bool;
}

pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, request: SpendRequest| async move { Some(node.spend_locally(&request)) });
}

impl Node {
    /// Returns whether reads of a tenant's records have budgets. Without an agreement it has no recipients either.
    pub fn has_budgets(&self, tenant: TenantId) -> bool {
        let control = self.control();
        control.is_bound_by_safeguard(tenant, safeguard::BUDGETS) && control.needs_instructions(tenant)
    }

    /// Returns whether a session's lists are masked. Applications get true values, because they write them back.
    pub(super) fn masks_lists(&self, requester: &Requester, tenant: &Tenant) -> bool {
        self.has_budgets(tenant.id) && self.control().profile(requester.session.user()).service_account.is_none()
    }

    /// Like [`Self::spend_budget`], with the size of the budget in place of a refusal.
    pub(super) async fn try_spend_budget(
        &self,
        requester: &Requester,
        (tenant, table): (&Tenant, &Table),
        fields: &BTreeSet<String>,
        records: u64,
    ) -> Result<(), u32> {
        let user = requester.session.user();
        let size = budget_size(&self.control(), user, (tenant.id, table), fields, self.world.clock.wall_ms());
        let cost = REFILL_PERIOD * u32::try_from(records).unwrap_or(u32::MAX) / size;
        let request = SpendRequest { budget_key: (user, tenant.id, table.id), cost };
        let group = self.tenant_group_id(tenant.id);
        let leader = match self.data_groups.get(&group).filter(|_| self.holds(group)) {
            Some(data_group) => data_group.group.leader(),
            None => self.locator.find(group).await.map(|holder| holder.node),
        };
        let response = match leader.filter(|leader| *leader != self.local.id) {
            Some(leader) => self.spend_on_leader(leader, &request).await,
            None => None,
        };
        // If the leader does not respond, for example because it runs the previous release, count locally.
        response.unwrap_or_else(|| self.spend_locally(&request)).then_some(()).ok_or(size)
    }

    /// Asks a leader, unless it has just failed: a page of the audit log would wait for it once for each entry.
    async fn spend_on_leader(&self, leader: NodeId, request: &SpendRequest) -> Option<bool> {
        let clock = &self.world.clock;
        if self.ledger.unresponsive_leaders.lock().get(&leader).is_some_and(|until| clock.monotonic() < *until) {
            return None;
        }
        let response = self.call(leader, request).await.ok();
        if response.is_none() {
            self.ledger.unresponsive_leaders.lock().insert(leader, clock.monotonic() + SpendRequest::TIMEOUT);
        }
        response
    }

    fn spend_locally(&self, SpendRequest { budget_key, cost }: &SpendRequest) -> bool {
        let mut budgets = self.ledger.budgets.lock();
        let now = self.world.clock.monotonic();
        let full_at = budgets.entry(*budget_key).or_default();
        let new_full_at = now.max(*full_at).saturating_add(*cost);
        (new_full_at <= now + REFILL_PERIOD).then(|| *full_at = new_full_at).is_some()
    }

    /// Takes records with these fields from the session's budget for a table, or refuses the read.
    pub async fn spend_budget(
        &self,
        requester: &Requester,
        (tenant, table): (&Tenant, &Table),
        fields: &BTreeSet<String>,
        records: u64,
    ) -> ApiResult<()> {
        if records == 0 || !self.has_budgets(tenant.id) {
            return Ok(());
        }
        let Err(budget) = self.try_spend_budget(requester, (tenant, table), fields, records).await else {
            return Ok(());
        };
        let detail = format!(
            "this read exceeds your budget of {budget} records of {} in ten minutes: read fewer, wait, or have an \
             administrator raise it; exports of tables to a registered recipient need none",
            table.name
        );
        let resource = format!("tenants/{}/tables/{}/budget", tenant.name, table.name);
        Err(Box::pin(self.deny(requester, resource, "not-instructed", Problem::NotInstructed { detail })).await)
    }
}

/// Returns the budget for reading fields together. Each field has the largest budget among the grants that cover it,
/// and the smallest of these applies. A large budget for harmless fields thus does not apply to the other fields.
fn budget_size(
    control: &ControlState,
    user: UserId,
    (tenant, table): (TenantId, &Table),
    fields: &BTreeSet<String>,
    now_ms: u64,
) -> u32 {
    let Some(account) = control.account(user).filter(|account| account.tenant == tenant) else {
        return DEFAULT_RECORDS;
    };
    let role_budget = |role: &AssignedRole<'_>| {
        let id = role.access_grant.map_or(account.login.as_str(), |access_grant| &access_grant.request.group);
        let entry = control.register(tenant).get(kind::BUDGET, id).filter(|entry| entry.is_valid(now_ms));
        entry
            .and_then(|entry| entry.field("records").parse::<f64>().ok())
            .map_or(DEFAULT_RECORDS, |records| records as u32)
    };
    let mut roles = control.roles(account, now_ms);
    roles.retain(|AssignedRole { grant, withheld, .. }| {
        let can_read = grant.role.can_be_limited_to_tables()
            && !(grant.omits(Action::RecordRead) && grant.omits(Action::AuditValues));
        can_read && withheld.is_none() && grant.coverage(table.id) != TableCoverage::None
    });
    let field_budget = |name: &String| {
        let id = table.field(name)?.id;
        roles.iter().filter(|role| role.grant.mask(table.id).allows(id)).map(role_budget).max()
    };
    let budget = fields.iter().filter_map(field_budget).min().or_else(|| roles.iter().map(role_budget).max());
    budget
        .unwrap_or(DEFAULT_RECORDS)
        .clamp(1, if control.profile(user).service_account.is_some() { u32::MAX } else { PERSON_RECORDS_MAX })
}
