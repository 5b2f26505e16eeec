//! The leased task that sets the blocks of this region's alerts, and deletes blocks that have ended.
//!
//! The task stores no position, so it writes nothing while there are no blocks. Only recent alerts cause blocks. A node
//! that takes over reads the recent alerts again, and skips the ones whose blocks are already stored.

use super::Blocks;
use super::records::{self, BLOCKS_MAX, Block, BlockCause};
use super::target;
use crate::incidents::change_log::{self, ChangeLogEntry};
use api::problem::Problem;
use async_trait::async_trait;
use detection::Alert;
use machine::command::{Command, RecordOperation, RecordTransaction};
use machine::control::erasure::ErasureScope;
use machine::control::platform::{ALERTS, BLOCKS, JSON_FIELD, SEARCHES};
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::duration::{HOUR_MS, MINUTE_MS};
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{Hlc, TableId, TenantId};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask, propose_with_retry};
use replica::platform::platform_transaction;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::retention::erasure::task::is_erased;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// An alert blocks nothing if its last event is older than this.
const AGE_MS_MAX: u64 = 10 * MINUTE_MS;
/// The time for which an ended block is kept. It exceeds [`AGE_MS_MAX`], so its alert cannot set it again.
const RETENTION_MS: u64 = HOUR_MS;

/// The reason why a round ended early.
enum BlockTaskError {
    LeaseLost,
    Unreadable(String),
}

impl From<LeaseLost> for BlockTaskError {
    fn from(_: LeaseLost) -> Self {
        Self::LeaseLost
    }
}

impl From<io::Error> for BlockTaskError {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error.to_string())
    }
}

impl From<Problem> for BlockTaskError {
    fn from(problem: Problem) -> Self {
        Self::Unreadable(problem.to_string())
    }
}

struct BlockTask(Arc<Blocks>);

pub fn tasks(blocks: &Arc<Blocks>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::new(BlockTask(Arc::clone(blocks)))]
}

#[async_trait]
impl LeasedTask for BlockTask {
    fn name(&self) -> String {
        "blocks".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let topic = &*self.0;
        let node = &*self.0.node;
        if let Some(name) = topic.unknown_rule() {
            lease.alert_degraded(format!("detection.blocks.rules: no rule has the name or id '{name}'")).await;
        }
        let mut position = None;
        let mut last_sweep = node.world.clock.monotonic();
        loop {
            let mut result = topic.process_new_alerts(&mut lease, &mut position).await;
            if result.is_ok() && node.world.clock.monotonic() >= last_sweep + SWEEP_INTERVAL {
                last_sweep = node.world.clock.monotonic();
                result = topic.sweep(&mut lease).await;
            }
            match result {
                Ok(()) if position.is_none() => tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await,
                Ok(()) => change_log::wait_for_changes(node, node.world.until_next_tick(POLL_INTERVAL)).await,
                Err(BlockTaskError::LeaseLost) => return LeaseLost,
                Err(BlockTaskError::Unreadable(error)) => {
                    tracing::error!(%error, "alerts or blocks cannot be read; retrying");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
    }
}

impl Blocks {
    fn unknown_rule(&self) -> Option<String> {
        let rules = Arc::clone(&self.rules.borrow().rules);
        let config = self.config();
        config.rules.iter().find(|name| rules.header(name).is_none()).cloned()
    }

    /// Sets the blocks for the alerts after a position in the change log. The position is `None` while no rule is
    /// configured to block.
    async fn process_new_alerts(
        &self,
        lease: &mut LeaseHandle,
        position: &mut Option<u64>,
    ) -> Result<(), BlockTaskError> {
        if self.config().rules.is_empty() {
            *position = None;
            return Ok(());
        }
        loop {
            let from = position.map_or_else(|| last_expired_position(&self.node), Ok)?;
            let (entries, end) = change_log::read_after(&self.node, from)?;
            if entries.iter().any(|entry| self.block_for_alert(entry).is_some()) {
                self.resolve_nodes().await;
            }
            let candidates: Vec<(Block, u64)> =
                entries.iter().filter_map(|entry| self.block_for_alert(entry)).collect();
            self.store_blocks(lease, candidates).await?;
            *position = Some(end);
            if end == from {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the block that a new alert calls for, and the time of the alert's last event.
    fn block_for_alert(&self, entry: &ChangeLogEntry) -> Option<(Block, u64)> {
        let alert: Alert = serde_json::from_str(entry.text(JSON_FIELD).filter(|_| entry.table == ALERTS)?).ok()?;
        let rules = Arc::clone(&self.rules.borrow().rules);
        let config = self.config();
        let name = rules.header(&alert.rule.id).and_then(|header| header.name.as_deref());
        let rule = config.rules.iter().find(|rule| rule.as_str() == &*alert.rule.id || Some(rule.as_str()) == name)?;
        let now_ms = self.node.world.clock.wall_ms();
        // An event from a clock that is ahead did not happen after its alert.
        let last_ms = alert.last_ms.min(entry.at_ms);
        let until_ms = entry.at_ms + config.minutes * MINUTE_MS;
        if last_ms + AGE_MS_MAX < now_ms || until_ms <= now_ms {
            return None;
        }
        let control = self.node.control();
        let tenant = control
            .tenant(target::target_tenant(&alert)?)
            .filter(|tenant| tenant.allows_region(self.node.region.id))?
            .id;
        let address = target::target_address(&alert).filter(|address| !self.is_exempt(*address))?;
        let cause = BlockCause { alert: Some(alert.id.to_string()), by: None, why: Some(rule.clone()) };
        Some((Block { tenant, address, id: alert.id.to_string(), until_ms, cause }, last_ms))
    }

    /// Stores blocks. Skips an address that already has a block which lasts at least until the alert's last event.
    async fn store_blocks(&self, lease: &mut LeaseHandle, candidates: Vec<(Block, u64)>) -> Result<(), BlockTaskError> {
        let node = &*self.node;
        let now_ms = self.node.world.clock.wall_ms();
        let mut lists = BTreeMap::<TenantId, Vec<Block>>::new();
        let mut writes = Vec::new();
        let mut full_tenant = None;
        for (block, last_ms) in candidates {
            let list = match lists.entry(block.tenant) {
                Entry::Occupied(list) => list.into_mut(),
                Entry::Vacant(list) => list.insert(records::load_all(node, Some(block.tenant))?),
            };
            if list.iter().any(|other| other.address == block.address && other.until_ms >= last_ms) {
                continue;
            }
            if list.iter().filter(|other| other.until_ms > now_ms).count() >= BLOCKS_MAX {
                full_tenant = node.tenant_name(block.tenant);
                continue;
            }
            writes.push(audited_transaction(node, audit::Action::BlockSet, &block, block.insert_operation()));
            list.push(block);
        }
        if !writes.is_empty() {
            lease.checkpoint(Vec::new(), writes).await?;
        }
        if let Some(tenant) = full_tenant {
            lease
                .alert_degraded(format!("{tenant} has {BLOCKS_MAX} blocks in force: further alerts block nothing"))
                .await;
        }
        Ok(())
    }

    /// Lifts the blocks of addresses that have become exempt, and deletes old blocks. Also deletes the blocks and the
    /// saved searches of erased tenants; the platform stores no other records for a tenant's analysts.
    async fn sweep(&self, lease: &mut LeaseHandle) -> Result<(), BlockTaskError> {
        let node = &*self.node;
        let now_ms = self.node.world.clock.wall_ms();
        let mut lifts = Vec::new();
        let mut keys = Vec::new();
        for block in records::load_all(node, None)? {
            let is_resident =
                || node.control().tenants.get(&block.tenant).is_some_and(|tenant| tenant.allows_region(node.region.id));
            if block.until_ms + RETENTION_MS < now_ms || is_erased(node, block.tenant) {
                keys.push(block.key());
            } else if block.until_ms > now_ms && self.is_exempt(block.address) && is_resident() {
                lifts.push(audited_transaction(node, audit::Action::BlockLift, &block, block.lift_operation(now_ms)));
            }
        }
        if !lifts.is_empty() {
            lease.checkpoint(Vec::new(), lifts).await?;
        }
        purge(node, BLOCKS, &keys, platform_draft(node, audit::Action::BlockPurge, "blocks".to_owned())).await;
        let mut searches = Vec::new();
        for erasure in node.control().erasures.values().filter(|candidate| candidate.subject == ErasureScope::Tenant) {
            if is_erased(node, erasure.tenant) {
                node.for_each_record(SEARCHES, &format!("{}/", erasure.tenant.get()), |key, _| searches.push(key))?;
            }
        }
        purge(
            node,
            SEARCHES,
            &searches,
            platform_draft(node, audit::Action::SearchDelete, "events/searches".to_owned()),
        )
        .await;
        Ok(())
    }
}

/// Deletes records of the platform. Unlike a transaction, a purge does not copy the values into the audit log.
async fn purge(node: &Node, table: TableId, keys: &[String], draft: AuditDraft) {
    let tenant = TenantId::PLATFORM;
    let before = Hlc::new(node.world.clock.wall_ms(), 0);
    for chunk in keys.chunks(TRANSACTION_OPERATIONS_MAX) {
        let expired =
            ExpiredRecords { tenant, table, schema_version: 1, keys: chunk.to_vec(), before, draft: draft.clone() };
        propose_with_retry(node, &Command::Purge(PurgeCommand::Records(expired))).await;
    }
}

/// Returns the transaction of an operation, whose audit log entry belongs to the tenant of the block.
fn audited_transaction(
    node: &Node,
    action: audit::Action,
    block: &Block,
    operation: RecordOperation,
) -> RecordTransaction {
    let entry = AuditDraft { tenant: node.tenant_name(block.tenant), ..platform_draft(node, action, block.resource()) };
    platform_transaction(vec![operation], entry)
}

/// Returns the position of this region's last change that is too old to block.
fn last_expired_position(node: &Node) -> io::Result<u64> {
    let partition = node.tenant_partition(TenantId::PLATFORM);
    let origin = node.region.origin();
    let machine = &node.home_group().machine;
    let head = machine.positions().remove(&partition).and_then(|mut by_origin| by_origin.remove(&origin));
    let Some(head) = head else { return Ok(0) };
    let time = Hlc::new(node.world.clock.wall_ms().saturating_sub(AGE_MS_MAX), 0);
    Ok(machine.last_change_before(partition, origin, head, time)?.unwrap_or(0))
}
