//! Deletes records at the time in their table's field `expires_at`. The leader in the tenant's home region finds them
//! by the index on that field.
//!
//! Another region may have extended a record without this one knowing. So a fence first stops all regions from writing
//! to records that are due, and waits for their earlier writes; the state machine then looks at each record again.
//!
//! Invariant: no record is deleted unless every region of the tenant has confirmed the fence.

use super::expiry::{deletable_keys, expired_records};
use super::round::{RetentionError, propose_purge};
use super::scan::TIME_BUDGET;
use super::settled::SettledPartitions;
use crate::defects;
use crate::replication::{fence, home};
use futures::future::join_all;
use machine::command::{IndexRange, RecordSelection};
use machine::control::ControlState;
use machine::retention::cleanup::{FieldExpiry, PurgeCommand};
use machine::retention::fence::Fence;
use model::index::{append_type_tag, append_value};
use model::{FieldHistories, FieldId, Hlc, TableId, Tenant, TenantId, Value, VersionVector, limit};
use replica::Node;
use replica::raft::batch::SubmitError;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between two rounds. It is shorter than the time for which a write to a due record waits.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// The number of tables that are worked on together, so that one whose region is away delays few others.
const CONCURRENT_TABLES_MAX: usize = 64;

/// Returns whether any table has records that expire at a time of their own.
pub(super) fn is_needed(control: &ControlState) -> bool {
    control.table_details.values().any(|details| details.expires_at.is_some() && details.dropped.is_none())
}

/// Runs for as long as it [`is_needed`].
pub(super) async fn run(node: &Node) {
    while is_needed(&node.control()) {
        for tables in ExpiringTable::load_all(node).chunks(CONCURRENT_TABLES_MAX) {
            let mut rounds = Vec::with_capacity(tables.len());
            for table in tables {
                rounds.push(table.delete_due(node));
            }
            for result in join_all(rounds).await {
                match result {
                    // The partition's next group deletes them, or this one once its index is ready.
                    Ok(()) | Err(RetentionError::Propose(SubmitError::Moved)) => {}
                    Err(RetentionError::Disk(error))
                        if [machine::partitions::MOVED, io::ErrorKind::NotFound].contains(&error.kind()) => {}
                    Err(error) => tracing::warn!(%error, "records that are due could not be deleted; retrying"),
                }
            }
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// A table whose records this node deletes. A fence is valid only while all of this stays the same.
#[derive(PartialEq)]
struct ExpiringTable {
    tenant: Arc<Tenant>,
    table: TableId,
    version: u32,
    field: FieldId,
    index: u16,
    evolved: FieldHistories,
}

impl ExpiringTable {
    fn load_all(node: &Node) -> Vec<Self> {
        let control = node.control();
        let tables = control.table_details.iter().filter(|(_, details)| details.expires_at.is_some());
        tables.filter_map(|((tenant, table), _)| Self::load(node, *tenant, *table)).collect()
    }

    fn load(node: &Node, tenant: TenantId, id: TableId) -> Option<Self> {
        let control = node.control();
        let data = node.tenant_group(tenant);
        let tenant_info = control
            .tenants
            .get(&tenant)
            .filter(|tenant_info| home::home_region(node, tenant_info) == node.region.id)?;
        let is_protected = control.retention.holds.contains_key(&tenant) || control.is_deleted(tenant);
        if is_protected || !data.group.is_leader() || !SettledPartitions::capture(node, data).contains_tenant(tenant) {
            return None;
        }
        let table = tenant_info.tables.iter().find(|table| table.id == id)?;
        let details = control.details(tenant, id)?;
        Some(Self {
            tenant: Arc::clone(tenant_info),
            table: id,
            version: table.version,
            field: details.expires_at?,
            index: details.expiry_index()?.id,
            evolved: details.evolved.clone(),
        })
    }

    /// Deletes the records that are due now, for at most [`TIME_BUDGET`].
    async fn delete_due(&self, node: &Node) -> Result<(), RetentionError> {
        let tenant = self.tenant.id;
        let cutoff = Hlc::new(node.world.clock.wall_ms(), 0);
        let deadline = Instant::now() + TIME_BUDGET;
        let mut fenced = None;
        let mut after = None;
        loop {
            let (keys, more) = self.read_due_page(node, cutoff, after)?;
            if !keys.is_empty() {
                if fenced.is_none() {
                    fenced = self.raise_fence(node, cutoff).await;
                }
                let is_same = Self::load(node, tenant, self.table).as_ref() == Some(self);
                let Some(applied) = fenced.clone().filter(|_| is_same) else { return Ok(()) };
                let due = FieldExpiry { field: self.field, evolved: self.evolved.clone(), fenced_vector: applied };
                let command =
                    PurgeCommand::ExpireByField(expired_records(node, tenant, self.table, cutoff, &keys), due);
                propose_purge(node, node.tenant_group(tenant), command).await?;
            }
            if more.is_none() || Instant::now() >= deadline {
                return Ok(());
            }
            after = more;
            tokio::task::yield_now().await;
        }
    }

    /// Returns the keys of records that are due, and the position in the index after which more may follow.
    fn read_due_page(
        &self,
        node: &Node,
        cutoff: Hlc,
        after: Option<Vec<u8>>,
    ) -> io::Result<(Vec<String>, Option<Vec<u8>>)> {
        let time = Value::Time(cutoff.wall_ms().cast_signed());
        let mut from = Vec::new();
        let mut to = Vec::new();
        append_type_tag(&mut from, &time);
        append_value(&mut to, &time);
        let limit = limit::TRANSACTION_OPERATIONS_MAX as u32;
        let range = IndexRange { index: self.index, from, to: Some(to), after, limit, ..IndexRange::default() };
        let page = node.tenant_group(self.tenant.id).machine.read_local(
            self.tenant.id,
            self.table,
            &RecordSelection::Index(range),
        )?;
        let keys = deletable_keys(node, self.tenant.id, self.table, page.records.iter().map(|(key, _)| key));
        Ok((keys, page.next_cursor.and_then(|more| hex::decode(more).ok())))
    }

    /// Raises the fence in all regions. Returns the changes that each had before it did, or `None` if one is away.
    async fn raise_fence(&self, node: &Node, cutoff: Hlc) -> Option<VersionVector> {
        // The clock may have been corrected since `cutoff` was read.
        node.confirmed_now_ms().await.filter(|now_ms| *now_ms >= cutoff.wall_ms())?;
        let applied = node.tenant_group(self.tenant.id).machine.vector(node.tenant_partition(self.tenant.id));
        // Planted bug: deletes without a fence.
        if node.home_group().machine.has_defect(defects::EXTENSION_IGNORED) {
            return Some(applied);
        }
        // The first fence stops no write. It brings `applied` to every region, and records stay writable if one is
        // away.
        let due = Fence::FieldExpiry { table: self.table, version: self.version, field: self.field, before: cutoff };
        for step in [Fence::Expiry(self.table, Hlc::ZERO), due] {
            if !fence::raise(node, &self.tenant, step).await.is_empty() {
                return None;
            }
        }
        // Afterwards this node knows every legal hold and change of the table that came before the fence.
        node.confirmed_now_ms().await.map(|_| applied)
    }
}
