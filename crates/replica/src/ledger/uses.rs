//! The purposes for which tables were read and written, for the record of processing.
//!
//! A request pays for one look-up in a set. Only a user's first use of a table since the last flush works out the
//! purposes, and each is stored once a day at most.

use super::counts::{DayRange, TableUse};
use super::row::{record_key, system_draft, tenant_prefix};
use crate::node::Node;
use crate::platform::put_operation;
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
pub const SET_UP_GRACE_MS: u64 = 7 * DAY_MS;

/// The name and the purpose of a tenant's events in the record of processing. No table can have that name.
const EVENTS_TABLE: &str = "(events)";
const EVENTS_PURPOSE: &str = "security";

/// The maximum size of each set in memory. Further uses are noted after the next flush.
const USES_MAX: usize = 100_000;

impl Node {
    /// Notes a permitted action on a table, if the probes are set up or the tenant has an agreement.
    pub(crate) fn record_table_use(&self, control: &ControlState, session: &Session, action: Action, table: &Table) {
        let tenant = session.tenant();
        if action == Action::TableRead || control.probe_tenant.is_none() && control.agreement(tenant).is_none() {
            return;
        }
        let is_first = {
            let mut pending = self.ledger.uses.lock();
            pending.seen.len().max(pending.latest_days.len()) < USES_MAX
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
                let table_use =
                    TableUse { tenant, table, purpose: purpose.into(), is_write, category: category.into(), region };
                self.ledger.uses.lock().latest_days.insert(table_use, now_ms / DAY_MS);
            }
        }
    }

    /// Notes that events of other systems were stored for a customer, if the probes are set up.
    pub fn record_event_use(&self, tenant: &str) {
        let control = self.control();
        let is_customer = |id: &TenantId| {
            *id != TenantId::PLATFORM && control.probe_tenant.is_some_and(|probe_tenant| probe_tenant != *id)
        };
        let Some(tenant) = control.tenant_ids.get(tenant).copied().filter(is_customer) else { return };
        let mut pending = self.ledger.uses.lock();
        if pending.latest_days.len() < USES_MAX {
            let table = EVENTS_TABLE.into();
            let purpose = EVENTS_PURPOSE.into();
            let category = SECURITY_EVENTS.into();
            let table_use =
                TableUse { tenant, table, purpose, is_write: true, category, region: self.region.name.clone() };
            pending.latest_days.insert(table_use, self.world.clock.wall_ms() / DAY_MS);
        }
    }

    /// Returns whether a region has noted events of a tenant.
    pub fn has_events(&self, tenant: TenantId) -> bool {
        matches!(
            self.first_json_record::<(TableUse, DayRange)>(PROCESSING, &record_key(tenant, &[EVENTS_TABLE])),
            Ok(Some(_))
        )
    }

    /// Returns whether a tenant holds no data yet: no account has ever had permission to write, and no use of tables or
    /// events is recorded. The recorded uses are complete only if the tenant was created after the probes were set up.
    pub fn is_being_set_up(&self, control: &ControlState, tenant: &Tenant) -> bool {
        control.has_had_no_writer(tenant.id)
            && matches!(self.first_json_record::<(TableUse, DayRange)>(PROCESSING, &tenant_prefix(tenant.id)), Ok(None))
    }

    /// Returns whether the cluster began with its safeguards less than [`SET_UP_GRACE_MS`] ago, and no customer has data yet.
    pub fn is_cluster_being_set_up(&self, control: &ControlState, now_ms: u64) -> bool {
        let baseline = control.safeguard(TenantId::PLATFORM, safeguard::BASELINE).filter(|entry| entry.by.is_none());
        baseline.is_some_and(|entry| now_ms < entry.created_ms + SET_UP_GRACE_MS)
            && control.customers().all(|tenant| self.is_being_set_up(control, tenant))
    }

    /// Returns the uses of a tenant's tables: the uses that any node has stored, plus this node's uses that are not
    /// stored yet.
    pub fn table_uses(&self, tenant: TenantId) -> ApiResult<BTreeMap<TableUse, DayRange>> {
        let stored = self.json_records::<(TableUse, DayRange)>(PROCESSING, &tenant_prefix(tenant))?;
        let mut days_by_use: BTreeMap<TableUse, DayRange> = stored.into_iter().map(|(_, _, stored)| stored).collect();
        let empty = String::new;
        let first_key =
            TableUse { tenant, table: empty(), purpose: empty(), is_write: false, category: empty(), region: empty() };
        for (table_use, day) in self
            .ledger
            .uses
            .lock()
            .latest_days
            .range(first_key..)
            .take_while(|(pending_use, _)| pending_use.tenant == tenant)
        {
            let days = days_by_use.entry(table_use.clone()).or_insert(DayRange::single(*day));
            *days = days.union(DayRange::single(*day));
        }
        Ok(days_by_use)
    }

    pub(super) async fn flush_uses(&self) -> ApiResult<()> {
        let due: Vec<(TableUse, u64)> = {
            let mut pending = self.ledger.uses.lock();
            pending.seen.clear();
            pending.latest_days.iter().map(|(table_use, day)| (table_use.clone(), *day)).collect()
        };
        for chunk in due.chunks(TRANSACTION_OPERATIONS_MAX) {
            let mut operations = BTreeMap::new();
            for (table_use, day) in chunk {
                let operation = if table_use.is_write { "write" } else { "read" };
                let key = record_key(
                    table_use.tenant,
                    &[&table_use.table, operation, &table_use.region, &table_use.category, &table_use.purpose],
                );
                let stored = self.json_record::<(TableUse, DayRange)>(PROCESSING, &key)?.map(|(_, (_, days))| days);
                let days = stored.map_or(DayRange::single(*day), |days| days.union(DayRange::single(*day)));
                if stored != Some(days) {
                    let resource = format!(
                        "processing/{}/{}",
                        self.tenant_name(table_use.tenant).unwrap_or_default(),
                        table_use.table
                    );
                    operations.insert(
                        key.clone(),
                        put_operation(PROCESSING, key, WriteCondition::Always, &(table_use, days), resource)?,
                    );
                }
            }
            if !operations.is_empty() {
                let draft = system_draft(self, audit::Action::ProcessingLog, String::new());
                self.store_records(operations.into_values().collect(), draft).await?;
            }
            for (table_use, _) in chunk {
                self.ledger.uses.lock().latest_days.remove(table_use);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
