//! The purposes for which tables were read and written, for the record of processing.
//!
//! A request pays for one look-up in a set. Only a user's first use of a table since the last flush works out the
//! purposes, and each is stored once a day at most.

use super::counts::{Days, Use};
use super::row::{key, prefix, system_draft};
use crate::node::Node;
use crate::platform::put;
use api::ApiResult;
use identity::role::TableCoverage;
use identity::{Action, Role, Session};
use machine::command::WriteCondition;
use machine::control::ControlState;
use machine::control::platform::PROCESSING;
use machine::control::transfer::SECURITY_EVENTS;
use model::duration::DAY_MS;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::register::safeguard;
use model::{Table, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};

/// The grace period in which a new cluster or tenant may lack its required documents without raising an alert.
pub const SET_UP_MS: u64 = 7 * DAY_MS;

/// The name and the purpose of a tenant's events in the record of processing. No table can have that name.
const EVENTS: &str = "(events)";
const EVENTS_PURPOSE: &str = "security";

/// The maximum size of each set in memory. Further uses are noted after the next flush.
const USES_MAX: usize = 100_000;

impl Node {
    /// Notes a permitted action on a table, if the probes are set up or the tenant has an agreement.
    pub(crate) fn note_use(&self, control: &ControlState, session: &Session, action: Action, table: &Table) {
        let tenant = session.tenant();
        if action == Action::TableRead || control.probe_tenant.is_none() && control.agreement(tenant).is_none() {
            return;
        }
        let is_first = {
            let mut pending = self.ledger.uses.lock();
            pending.seen.len().max(pending.found.len()) < USES_MAX
                && pending.seen.insert((session.user(), table.id, action))
        };
        if !is_first {
            return;
        }
        let Some(account) = control.account(session.user()) else { return };
        let now_ms = self.world.clock.wall_ms();
        let is_write = action != Action::RecordRead;
        for role in control.roles(account, now_ms) {
            let grant = &role.grant;
            let permits =
                grant.role.includes(if is_write { Role::Agent } else { Role::Reader }) && !grant.omits(action);
            if role.withheld.is_some() || !permits || grant.coverage(table.id) == TableCoverage::None {
                continue;
            }
            let mask = grant.mask(table.id);
            let purpose = control.purpose(account, &role, now_ms).unwrap_or_default();
            let fields = table.fields.iter().filter(|field| mask.allows(field.id));
            let categories: BTreeSet<&str> = fields.map(|field| control.category(tenant, table.id, field.id)).collect();
            for category in categories {
                let table = table.name.clone();
                let region = self.region.name.clone();
                let found = Use { tenant, table, purpose: purpose.into(), is_write, category: category.into(), region };
                self.ledger.uses.lock().found.insert(found, now_ms / DAY_MS);
            }
        }
    }

    /// Notes that events of other systems were stored for a customer, if the probes are set up.
    pub fn note_events(&self, tenant: &str) {
        let control = self.control();
        let is_customer =
            |id: &TenantId| *id != TenantId::PLATFORM && control.probe_tenant.is_some_and(|probes| probes != *id);
        let Some(tenant) = control.tenant_ids.get(tenant).copied().filter(is_customer) else { return };
        let mut pending = self.ledger.uses.lock();
        if pending.found.len() < USES_MAX {
            let table = EVENTS.into();
            let purpose = EVENTS_PURPOSE.into();
            let category = SECURITY_EVENTS.into();
            let found = Use { tenant, table, purpose, is_write: true, category, region: self.region.name.clone() };
            pending.found.insert(found, self.world.clock.wall_ms() / DAY_MS);
        }
    }

    /// Returns whether a region has noted events of a tenant.
    pub fn has_events(&self, tenant: TenantId) -> bool {
        matches!(self.first_json_record::<(Use, Days)>(PROCESSING, &key(tenant, &[EVENTS])), Ok(Some(_)))
    }

    /// Returns whether a tenant holds no data yet: no account has ever had permission to write, and no use of tables or
    /// events is recorded. The recorded uses are complete only if the tenant was created after the probes were set up.
    pub fn is_being_set_up(&self, control: &ControlState, tenant: &Tenant) -> bool {
        control.has_had_no_writer(tenant.id)
            && matches!(self.first_json_record::<(Use, Days)>(PROCESSING, &prefix(tenant.id)), Ok(None))
    }

    /// Returns whether the cluster began with its safeguards less than [`SET_UP_MS`] ago, and no customer has data yet.
    pub fn is_cluster_being_set_up(&self, control: &ControlState, now_ms: u64) -> bool {
        let first = control.safeguard(TenantId::PLATFORM, safeguard::BASELINE).filter(|entry| entry.by.is_none());
        first.is_some_and(|entry| now_ms < entry.created_ms + SET_UP_MS)
            && control.customers().all(|tenant| self.is_being_set_up(control, tenant))
    }

    /// Returns the uses of a tenant's tables: those that any node has stored, and the latest of this one.
    pub fn uses(&self, tenant: TenantId) -> ApiResult<BTreeMap<Use, Days>> {
        let stored = self.json_records::<(Use, Days)>(PROCESSING, &prefix(tenant))?;
        let mut all: BTreeMap<Use, Days> = stored.into_iter().map(|(_, _, stored)| stored).collect();
        let empty = String::new;
        let first =
            Use { tenant, table: empty(), purpose: empty(), is_write: false, category: empty(), region: empty() };
        for (found, day) in self.ledger.uses.lock().found.range(first..).take_while(|(one, _)| one.tenant == tenant) {
            let days = all.entry(found.clone()).or_insert(Days::of(*day));
            *days = days.with(Days::of(*day));
        }
        Ok(all)
    }

    pub(super) async fn flush_uses(&self) -> ApiResult<()> {
        let due: Vec<(Use, u64)> = {
            let mut pending = self.ledger.uses.lock();
            pending.seen.clear();
            pending.found.iter().map(|(found, day)| (found.clone(), *day)).collect()
        };
        for some in due.chunks(TRANSACTION_OPERATIONS_MAX) {
            let mut operations = BTreeMap::new();
            for (found, day) in some {
                let operation = if found.is_write { "write" } else { "read" };
                let key = key(found.tenant, &[&found.table, operation, &found.region, &found.category, &found.purpose]);
                let stored = self.json_record::<(Use, Days)>(PROCESSING, &key)?.map(|(_, (_, days))| days);
                let days = stored.map_or(Days::of(*day), |days| days.with(Days::of(*day)));
                if stored != Some(days) {
                    let resource =
                        format!("processing/{}/{}", self.tenant_name(found.tenant).unwrap_or_default(), found.table);
                    operations
                        .insert(key.clone(), put(PROCESSING, key, WriteCondition::Always, &(found, days), resource)?);
                }
            }
            if !operations.is_empty() {
                let draft = system_draft(self, audit::Action::ProcessingLog, String::new());
                self.keep_all(operations.into_values().collect(), draft).await?;
            }
            for (found, _) in some {
                self.ledger.uses.lock().found.remove(found);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
