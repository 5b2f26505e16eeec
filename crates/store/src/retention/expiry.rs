//! Deletes the records of destroyed tables, and records that were last changed before their table's retention period.
//!
//! Another region may have changed a record without this one knowing. So a fence first stops all regions from writing
//! to the expired records, and waits for their earlier writes.
//!
//! Invariant: unless its table is destroyed, a record is deleted only after all regions have confirmed that fence.

use super::decide::is_destroyed;
use super::round::{RetentionError, propose_purge};
use crate::defects;
use crate::replication::{fence, home};
use machine::control::destroy::DiscardedData;
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use machine::retention::fence::Fence;
use model::{Hlc, TableId, TenantId, limit};
use replica::{DataGroup, Node};
use std::collections::{BTreeMap, BTreeSet};

/// The cutoff of a destroyed table: all its records have expired.
pub(super) const END_OF_TIME: Hlc = Hlc::from_bits(u64::MAX);

/// The expiry of one round.
pub(super) struct ExpiryRound<'a> {
    node: &'a Node,
    data: &'a DataGroup,
    now_ms: u64,
    /// The cutoffs of the fences that all regions have confirmed.
    fenced: BTreeMap<(TenantId, TableId), Hlc>,
    /// The tenants with a region that did not confirm a fence. They are skipped for the rest of the round.
    unreachable: BTreeSet<TenantId>,
}

impl<'a> ExpiryRound<'a> {
    pub fn new(node: &'a Node, data: &'a DataGroup, now_ms: u64) -> Self {
        Self { node, data, now_ms, fenced: BTreeMap::new(), unreachable: BTreeSet::new() }
    }

    /// Returns the time before which a table's records have expired, if this region deletes them.
    pub fn cutoff(&self, tenant: TenantId, table: TableId) -> Option<Hlc> {
        let control = self.node.control();
        let is_home = home::home_region(self.node, control.tenants.get(&tenant)?) == self.node.region.id;
        if !is_home || control.retention.holds.contains_key(&tenant) {
            return None;
        }
        if is_destroyed(self.node, DiscardedData::Table(tenant, table)) {
            return Some(END_OF_TIME);
        }
        if self.data.machine.has_defect(defects::EXPIRY_SKIPPED) {
            return None;
        }
        // Recordings have locks, so their own collector applies the period of a bucket.
        let period_ms = control.retention_ms(tenant, table).filter(|_| !control.is_bucket(tenant, table))?;
        Some(Hlc::new(self.now_ms.saturating_sub(period_ms), 0))
    }

    /// Deletes the records in `keys` that have expired, unless a region does not confirm the fence.
    pub async fn delete(&mut self, tenant: TenantId, table: TableId, keys: &[String]) -> Result<(), RetentionError> {
        let skips_fence = self.data.machine.has_defect(defects::EXPIRY_EARLY);
        for keys in deletable_keys(self.node, tenant, table, keys).chunks(limit::TRANSACTION_OPERATIONS_MAX) {
            let Some(cutoff) = self.cutoff(tenant, table) else { break };
            // A destroyed table takes no writes, so it needs no fence. A hold or a new period may arrive during one.
            let command = if cutoff == END_OF_TIME || skips_fence {
                PurgeCommand::Records(expired_records(self.node, tenant, table, cutoff, keys))
            } else if self.raise_fence(tenant, table, cutoff).await && self.cutoff(tenant, table) == Some(cutoff) {
                PurgeCommand::Expire(expired_records(self.node, tenant, table, cutoff, keys))
            } else {
                break;
            };
            propose_purge(self.node, self.data, command).await?;
        }
        Ok(())
    }

    /// Raises a fence for records last changed before `cutoff`. Returns whether all regions have confirmed it.
    async fn raise_fence(&mut self, tenant: TenantId, table: TableId, cutoff: Hlc) -> bool {
        if self.fenced.get(&(tenant, table)) == Some(&cutoff) {
            return true;
        }
        let tenant_info = self.node.control().tenants.get(&tenant).cloned();
        let Some(tenant_info) = tenant_info.filter(|_| !self.unreachable.contains(&tenant)) else { return false };
        if !fence::raise(self.node, &tenant_info, Fence::Expiry(table, cutoff)).await.is_empty() {
            self.unreachable.insert(tenant);
            return false;
        }
        self.fenced.insert((tenant, table), cutoff);
        true
    }
}

/// Leaves out restricted records, unless the table is destroyed. Such a table has only copies of restricted records,
/// and a restriction protects only the record that it names.
pub(super) fn deletable_keys<'a>(
    node: &Node,
    tenant: TenantId,
    table: TableId,
    keys: impl IntoIterator<Item = &'a String>,
) -> Vec<String> {
    let restricted = node.control().restrictions(tenant, table);
    let is_table_destroyed = is_destroyed(node, DiscardedData::Table(tenant, table));
    keys.into_iter().filter(|key| is_table_destroyed || !restricted.contains(key)).cloned().collect()
}

/// Returns the records to delete, with the audit draft of their expiry. A restriction may have arrived during the fence.
pub(super) fn expired_records(
    node: &Node,
    tenant: TenantId,
    table: TableId,
    cutoff: Hlc,
    keys: &[String],
) -> ExpiredRecords {
    let control = node.control();
    let tenant_info = control.tenants.get(&tenant);
    let definition = control.all_tables(tenant).find(|definition| definition.id == table);
    let name = tenant_info.map_or_else(|| tenant.to_string(), |tenant_info| tenant_info.name.clone());
    let table_name = definition.map_or_else(|| table.to_string(), |table| table.name.clone());
    let draft = AuditDraft {
        tenant: Some(name.clone()),
        resource: Some(format!("tenants/{name}/tables/{table_name}")),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::RecordExpire)
    };
    let schema_version = definition.map_or(1, |table| table.version);
    ExpiredRecords {
        tenant,
        table,
        schema_version,
        keys: deletable_keys(node, tenant, table, keys),
        before: cutoff,
        draft,
    }
}
