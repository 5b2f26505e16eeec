//! Purges expired data: the leader of each group does it for its region, in rounds.
//!
//! Records are deleted by changes like any other, in the tenant's home region. Everything else is removed in each
//! region once nothing there needs it any more.
//!
//! Invariant: tenants and tables are destroyed only after a decision of the control plane, and other data of tenants
//! only if it had expired at a time up to which this node's copy of it is confirmed to be complete (`now_ms`). An
//! outdated copy could be missing a restore or a legal hold.

use super::records::{self, Sweep};
use super::round::RetentionError;
use super::{Consumers, Retention, changes, decide, due, entries, events, rows, values, versions};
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
const ROUND_MAX: Duration = Duration::from_secs(600);
/// The longest interval after a round that left expired data. Otherwise data could expire faster than it is purged.
const ROUND_BEHIND: Duration = Duration::from_secs(10);
/// The shortest interval between two rounds.
const ROUND_MIN: Duration = Duration::from_millis(500);
/// The number of rounds per shortest retention period.
const ROUNDS: u32 = 8;

/// Runs until the node stops.
pub async fn run(topic: Arc<Retention>) {
    // The rounds watch the control plane anyway, so nothing else wakes up in a cluster without `expires_at`.
    let is_needed = Notify::new();
    let deletions = async {
        loop {
            is_needed.notified().await;
            due::run(&topic.node).await;
        }
    };
    tokio::select! {
        biased;
        () = run_rounds(&topic, &is_needed) => {}
        () = deletions => {}
    }
}

async fn run_rounds(topic: &Retention, is_due_needed: &Notify) {
    let node = &*topic.node;
    let consumers = &*topic.consumers;
    let mut sweeps: BTreeMap<GroupId, Sweep> = BTreeMap::new();
    let mut postponed = decide::Postponed::new();
    let mut changes = node.control.machine.subscribe();
    let mut pause_max = ROUND_MAX;
    loop {
        let ended = Instant::now();
        let longest = std::mem::replace(&mut pause_max, ROUND_MAX);
        // An administrator may shorten a period meanwhile, and with it the interval.
        loop {
            if due::is_needed(&node.control()) {
                is_due_needed.notify_one();
            }
            let Ok(Ok(())) = timeout_at(ended + pause(&node.control()).min(longest), changes.changed()).await else {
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
        let leads = node.control.group.is_leader() || node.data_groups.values().any(|data| data.group.is_leader());
        let now_ms = if leads { confirmed_now(node).await } else { None };
        if let Some(now_ms) = now_ms.filter(|_| node.control.group.is_leader())
            && let Err(error) = round_of_control(topic, &mut postponed, now_ms).await
        {
            tracing::warn!(%error, "expired data of the control plane could not be purged; retrying");
        }
        for (group, data) in node.data_groups.iter() {
            if !data.group.is_leader() {
                sweeps.remove(group);
                continue;
            }
            match round(node, consumers, data, sweeps.entry(*group).or_default(), now_ms).await {
                Ok(true) => pause_max = ROUND_BEHIND,
                // The partition's next group purges it.
                Ok(false) | Err(RetentionError::Refused(SubmitError::Moved)) => {}
                Err(RetentionError::Disk(error)) if error.kind() == machine::partitions::MOVED => {}
                Err(error) => {
                    tracing::warn!(group = group.name(), %error, "expired data could not be purged; retrying")
                }
            }
        }
    }
}

async fn confirmed_now(node: &Node) -> Option<u64> {
    match node.home_group().machine.has_defect(defects::UNDECIDED) {
        true => Some(node.world.clock.wall_ms()),
        false => node.confirmed_now_ms().await,
    }
}

async fn round_of_control(
    topic: &Retention,
    postponed: &mut decide::Postponed,
    now_ms: u64,
) -> Result<(), RetentionError> {
    let node = &*topic.node;
    decide::destroy(topic, postponed, now_ms).await?;
    entries::purge_of_control(node, now_ms).await
}

/// Purges one group. Without `now_ms` (the region is cut off) it purges only the logs and stored responses, which would
/// fill the disks. The audit log has their values too. Returns whether expired data is probably left.
async fn round(
    node: &Node,
    consumers: &dyn Consumers,
    data: &DataGroup,
    sweep: &mut Sweep,
    now_ms: Option<u64>,
) -> Result<bool, RetentionError> {
    sweep.follow(node, data);
    changes::purge(node, consumers, data, &mut sweep.ages, &mut sweep.lagging).await?;
    if data.group.id() == node.home_group_id() {
        events::purge(node, consumers, data).await?;
    }
    let mut is_behind = rows::purge_requests(node, data, sweep).await?;
    let Some(now_ms) = now_ms else { return Ok(is_behind) };
    entries::purge(node, data, now_ms).await?;
    rows::purge_conflicts(node, data, now_ms).await?;
    is_behind |= values::sweep(node, data, &mut sweep.values, now_ms).await?;
    is_behind |= versions::sweep(node, data, &mut sweep.versions, now_ms).await?;
    Ok(records::sweep(node, data, sweep, now_ms).await? || is_behind)
}

fn pause(control: &ControlState) -> Duration {
    let times = RetentionKind::ALL.into_iter().map(|kept| control.retention.period_ms(kept));
    let shortest = times.chain(control.retention.tables.values().copied()).min().unwrap_or(u64::MAX);
    (Duration::from_millis(shortest) / ROUNDS).clamp(ROUND_MIN, ROUND_MAX)
}
