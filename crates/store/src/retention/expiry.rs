//! Deletes the records of destroyed tables, and those that nobody has changed for as long as their table keeps them.
//!
//! Another region may have changed a record without this one knowing. So all regions first stop writing to the records
//! in question, and their earlier writes arrive here.

use super::decide::is_destroyed;
use super::round::{RetentionError, purge};
use crate::replication::{fence, home};
use machine::Defect;
use machine::control::destroy::Discarded;
use machine::draft::AuditDraft;
use machine::fence::Fence;
use machine::forget::{Expired, ForgetCommand};
use model::{Hlc, TableId, TenantId, limit};
use replica::{DataGroup, Node};
use std::collections::{BTreeMap, BTreeSet};

/// The time before which all records of a destroyed table were changed.
const EVER: Hlc = Hlc::from_bits(u64::MAX);

/// The expiry of one round.
pub(super) struct Expiry<'a> {
    node: &'a Node,
    data: &'a DataGroup,
    now_ms: u64,
    /// The fences that stand in all regions.
    fenced: BTreeMap<(TenantId, TableId), Hlc>,
    /// The tenants of which a region does not respond.
    waiting: BTreeSet<TenantId>,
}

impl<'a> Expiry<'a> {
    pub fn new(node: &'a Node, data: &'a DataGroup, now_ms: u64) -> Self {
        Self { node, data, now_ms, fenced: BTreeMap::new(), waiting: BTreeSet::new() }
    }

    /// Returns the time before which a table's records have expired, if this region deletes them.
    pub fn before(&self, tenant: TenantId, table: TableId) -> Option<Hlc> {
        let control = self.node.control();
        let is_home = home::of(self.node, control.tenants.get(&tenant)?) == self.node.region.id;
        if !is_home || control.retention.holds.contains_key(&tenant) {
            return None;
        }
        if is_destroyed(self.node, Discarded::Table(tenant, table)) {
            return Some(EVER);
        }
        Some(Hlc::new(self.now_ms.saturating_sub(*control.retention.tables.get(&(tenant, table))?), 0))
    }

    /// Deletes those of the records that have expired, unless a region keeps them waiting.
    pub async fn delete(&mut self, tenant: TenantId, table: TableId, keys: &[String]) -> Result<(), RetentionError> {
        let is_early = self.data.machine.has(Defect::ExpiryEarly);
        for keys in keys.chunks(limit::TRANSACTION_OPERATIONS_MAX) {
            let Some(before) = self.before(tenant, table) else { break };
            let command = if before == EVER || is_early {
                ForgetCommand::Records(self.expired(tenant, table, before, keys))
            } else if self.fence(tenant, table, before).await && self.before(tenant, table) == Some(before) {
                ForgetCommand::Expire(self.expired(tenant, table, before, keys))
            } else {
                break;
            };
            purge(self.node, self.data, command).await?;
        }
        Ok(())
    }

    /// Returns whether no region writes to records that were last changed before a time.
    async fn fence(&mut self, tenant: TenantId, table: TableId, before: Hlc) -> bool {
        if self.fenced.get(&(tenant, table)) == Some(&before) {
            return true;
        }
        let owner = self.node.control().tenants.get(&tenant).cloned();
        let Some(owner) = owner.filter(|_| !self.waiting.contains(&tenant)) else { return false };
        if !fence::raise(self.node, &owner, Fence::Expiry(table, before)).await.is_empty() {
            self.waiting.insert(tenant);
            return false;
        }
        self.fenced.insert((tenant, table), before);
        true
    }

    fn expired(&self, tenant: TenantId, table: TableId, before: Hlc, keys: &[String]) -> Expired {
        let control = self.node.control();
        let owner = control.tenants.get(&tenant);
        let known = control.all_tables(tenant).find(|known| known.id == table);
        let name = owner.map_or_else(|| tenant.to_string(), |owner| owner.name.clone());
        let of_table = known.map_or_else(|| table.to_string(), |table| table.name.clone());
        let draft = AuditDraft {
            tenant: Some(name.clone()),
            resource: Some(format!("tenants/{name}/tables/{of_table}")),
            node: self.node.local.id,
            ..AuditDraft::new(audit::Action::RecordExpire)
        };
        let schema_version = known.map_or(1, |table| table.version);
        Expired { tenant, table, schema_version, keys: keys.to_vec(), before, draft }
    }
}
