//! Purges expired data: the leader of each group does it for its region, in rounds.
//!
//! Records are deleted by changes like any other, in the tenant's home region. Everything else is removed in each
//! region once nothing there needs it any more.
//!
//! Invariant: tenants and tables are destroyed only after a decision of the control plane, and other data of tenants
//! only if it had expired at a time up to which this node's copy of it is confirmed to be complete (`now_ms`). An
//! outdated copy could be missing a restore or a legal hold.

use super::records::{self, SweepState};
use super::round::RetentionError;
use super::{Retention, RetentionConsumers, audit_entries, audit_values, changes, decide, due, events, rows, versions};
use crate::defects;
use machine::control::ControlState;
use machine::control::retention::RetentionKind;
use model::GroupId;
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The longest interval between two rounds.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The longest interval after a round that left expired data. Otherwise data could expire faster than it is purged.
const ROUND_INTERVAL_WHEN_BEHIND: Duration = Duration::from_secs(10);
/// The shortest interval between two rounds.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The number of rounds per shortest retention period.
const ROUNDS_PER_PERIOD: u32 = 8;

/// Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    // The rounds watch the control plane anyway, so nothing else wakes up in a cluster without `expires_at`.
    let expiry_needed = Notify::new();
    let deletions = async {
        loop {
            expiry_needed.notified().await;
            due::run(&topic.node).await;
        }
    };
    tokio::select! {
        biased;
        () = run_rounds(&topic, &expiry_needed) => {}
        () = deletions => {}
    }
}

async fn run_rounds(topic: &Retention, expiry_needed: &Notify) {
    let node = &*topic.node;
    let consumers = &*topic.consumers;
    let mut sweeps: BTreeMap<GroupId, SweepState> = BTreeMap::new();
    let mut postponed = decide::PostponedDestructions::new();
    let mut changes = node.control.machine.subscribe();
    let mut next_interval_max = ROUND_INTERVAL_MAX;
    loop {
        let last_round = Instant::now();
        let interval_max = std::mem::replace(&mut next_interval_max, ROUND_INTERVAL_MAX);
        // An administrator may shorten a period meanwhile, and with it the interval.
        loop {
            if due::is_needed(&node.control()) {
                expiry_needed.notify_one();
            }
            let Ok(Ok(())) =
                timeout_at(last_round + round_interval(&node.control()).min(interval_max), changes.changed()).await
            else {
                break;
            };
        }
        // A node without the control plane knows no periods and no holds.
        if node.control().session_keys.is_empty() {
            continue;
        }
        if let Err(error) = events::report_position(node, consumers).await {
            tracing::debug!(%error, "this node's position in the event log could not be reported");
        }
        let is_any_leader =
            node.control.group.is_leader() || node.data_groups.values().any(|data| data.group.is_leader());
        let now_ms = if is_any_leader { confirmed_now(node).await } else { None };
        if let Some(now_ms) = now_ms.filter(|_| node.control.group.is_leader())
            && let Err(error) = run_control_round(topic, &mut postponed, now_ms).await
        {
            tracing::warn!(%error, "expired data of the control plane could not be purged; retrying");
        }
        for (group, data) in node.data_groups.iter() {
            if !data.group.is_leader() {
                sweeps.remove(group);
                continue;
            }
            match run_group_round(node, consumers, data, sweeps.entry(*group).or_default(), now_ms).await {
                Ok(true) => next_interval_max = ROUND_INTERVAL_WHEN_BEHIND,
                // The partition's next group purges it.
                Ok(false) | Err(RetentionError::Propose(SubmitError::Moved)) => {}
                Err(RetentionError::Disk(error)) if error.kind() == machine::partitions::MOVED => {}
                Err(error) => {
                    tracing::warn!(group = group.name(), %error, "expired data could not be purged; retrying")
                }
            }
        }
    }
}

async fn confirmed_now(node: &Node) -> Option<u64> {
    match node.home_group().machine.has_defect(defects::DESTROYED_WITHOUT_DECISION) {
        true => Some(node.world.clock.wall_ms()),
        false => node.confirmed_now_ms().await,
    }
}

async fn run_control_round(
    topic: &Retention,
    postponed: &mut decide::PostponedDestructions,
    now_ms: u64,
) -> Result<(), RetentionError> {
    let node = &*topic.node;
    decide::destroy_due(topic, postponed, now_ms).await?;
    audit_entries::purge_control_log(node, now_ms).await
}

/// Purges one group. Without `now_ms` (the region is cut off) it purges only the logs and stored responses, which would
/// fill the disks. The audit log has their values too. Returns whether expired data is probably left.
async fn run_group_round(
    node: &Node,
    consumers: &dyn RetentionConsumers,
    data: &DataGroup,
    sweep: &mut SweepState,
    now_ms: Option<u64>,
) -> Result<bool, RetentionError> {
    sweep.reset_if_scope_changed(node, data);
    changes::purge(node, consumers, data, &mut sweep.ages, &mut sweep.lagging).await?;
    if data.group.id() == node.home_group_id() {
        events::purge(node, consumers, data).await?;
    }
    let mut is_behind = rows::purge_requests(node, data, sweep).await?;
    let Some(now_ms) = now_ms else { return Ok(is_behind) };
    audit_entries::purge(node, data, now_ms).await?;
    rows::purge_conflicts(node, data, now_ms).await?;
    is_behind |= audit_values::sweep(node, data, &mut sweep.values, now_ms).await?;
    is_behind |= versions::sweep(node, data, &mut sweep.versions, now_ms).await?;
    Ok(records::sweep(node, data, sweep, now_ms).await? || is_behind)
}

fn round_interval(control: &ControlState) -> Duration {
    let periods_ms = RetentionKind::ALL.into_iter().map(|kind| control.retention.period_ms(kind));
    let shortest_ms = periods_ms.chain(control.retention.tables.values().copied()).min().unwrap_or(u64::MAX);
    (Duration::from_millis(shortest_ms) / ROUNDS_PER_PERIOD).clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX)
}
