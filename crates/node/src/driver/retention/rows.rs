//! Removes the results of requests whose idempotency keys are over, and old conflicts.

use super::records::Sweep;
use super::{RetentionError, forget as remove, over_at};
use crate::node::{DataGroup, Node};
use machine::control::retention::Kept;
use machine::forget::ForgetCommand;
use std::time::Duration;
use tokio::time::Instant;

/// The number of rows that are read at once.
const ROWS: usize = 1_000;
/// The time that one round spends on results of requests.
const WORK: Duration = Duration::from_secs(2);

pub(super) async fn forget_requests(node: &Node, data: &DataGroup, sweep: &mut Sweep) -> Result<(), RetentionError> {
    let (now_ms, until) = (node.world.clock.wall_ms(), Instant::now() + WORK);
    loop {
        let (requests, next) = data.machine.outdated_requests(&sweep.request, now_ms, ROWS)?;
        if !requests.is_empty() {
            remove(node, data, ForgetCommand::Requests(requests)).await?;
        }
        let is_end = next.is_none();
        sweep.request = next.unwrap_or_default();
        if is_end || Instant::now() >= until {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

pub(super) async fn forget_conflicts(node: &Node, data: &DataGroup, now_ms: u64) -> Result<(), RetentionError> {
    let (control, before) = (node.control(), over_at(node, Kept::Conflicts, now_ms));
    let is_here =
        |tenant| node.cluster.group(tenant) == data.group.id() && !control.retention.holds.contains_key(&tenant);
    for tenant in control.tenants.keys().copied().filter(|tenant| is_here(*tenant)) {
        if data.machine.has_conflicts_before(tenant, before)? {
            remove(node, data, ForgetCommand::Conflicts(tenant, before)).await?;
        }
    }
    Ok(())
}
