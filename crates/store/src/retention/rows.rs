//! Purges the results of requests whose idempotency keys have expired, and old conflicts.

use super::records::SweepState;
use super::round::{RetentionError, cutoff_at, propose_purge};
use super::settled::SettledPartitions;
use machine::control::retention::RetentionKind;
use machine::retention::cleanup::PurgeCommand;
use model::TenantId;
use replica::{DataGroup, Node};
use std::time::Duration;
use tokio::time::Instant;

const SCAN_ROWS_MAX: usize = 1_000;
/// The time that one round spends on results of requests.
const TIME_BUDGET: Duration = Duration::from_secs(2);

/// Returns whether the time ran out while there was something to purge.
pub(super) async fn purge_requests(
    node: &Node,
    data: &DataGroup,
    sweep: &mut SweepState,
) -> Result<bool, RetentionError> {
    let now_ms = node.world.clock.wall_ms();
    let deadline = Instant::now() + TIME_BUDGET;
    let mut has_purged = false;
    loop {
        let (mut requests, next) =
            data.machine.expired_idempotency_keys(&sweep.request_cursor, now_ms, SCAN_ROWS_MAX)?;
        let settled = SettledPartitions::capture(node, data);
        // A key begins with the id of its tenant.
        requests.retain(|key| {
            key.first_chunk().is_some_and(|id| settled.contains_tenant(TenantId::new(u64::from_be_bytes(*id))))
        });
        if !requests.is_empty() {
            has_purged = true;
            propose_purge(node, data, PurgeCommand::IdempotencyRows(requests)).await?;
        }
        let is_end = next.is_none();
        sweep.request_cursor = next.unwrap_or_default();
        if is_end || Instant::now() >= deadline {
            return Ok(has_purged && !is_end);
        }
        tokio::task::yield_now().await;
    }
}

pub(super) async fn purge_conflicts(node: &Node, data: &DataGroup, now_ms: u64) -> Result<(), RetentionError> {
    let control = node.control();
    let cutoff = cutoff_at(node, RetentionKind::Conflicts, now_ms);
    let settled = SettledPartitions::capture(node, data);
    let may_purge = |tenant| settled.contains_tenant(tenant) && !control.retention.holds.contains_key(&tenant);
    for tenant in control.tenants.keys().copied().filter(|tenant| may_purge(*tenant)) {
        if data.machine.has_conflicts_before(tenant, cutoff)? {
            propose_purge(node, data, PurgeCommand::Conflicts(tenant, cutoff)).await?;
        }
    }
    Ok(())
}
