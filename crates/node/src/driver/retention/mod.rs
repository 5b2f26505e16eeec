//! Removes what is over: the leader of each group does it for its region, in rounds.
//!
//! Records are deleted by changes like any other, in the tenant's home region. Everything else is removed in each region
//! once nothing there needs it any more.
//!
//! A node's copy of the control plane may lack a restore or a legal hold. So tenants and tables are destroyed only after a
//! decision there, and other data of tenants only if its time was over at a moment for which the copy is confirmed.

mod changes;
mod decide;
mod entries;
mod events;
mod expiry;
mod records;
mod rows;
mod versions;

pub(crate) use decide::is_destroyed;

use crate::driver::raft::proposer::ProposeFailed;
use crate::node::{DataGroup, Node};
use machine::Defect;
use machine::command::Command;
use machine::control::Control;
use machine::control::retention::Kept;
use machine::entry::Edition;
use machine::forget::ForgetCommand;
use model::{GroupId, Hlc, PartitionId};
use records::Sweep;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The longest pause between two rounds.
const ROUND_MAX: Duration = Duration::from_secs(600);
/// The shortest pause between two rounds.
const ROUND_MIN: Duration = Duration::from_millis(500);
/// The number of rounds in the shortest time for which anything is kept.
const ROUNDS: u32 = 8;

/// The reason why something was not removed. The next round tries it again.
#[derive(Debug, thiserror::Error)]
enum RetentionError {
    #[error("the state cannot be read: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] ProposeFailed),
}

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut sweeps: BTreeMap<GroupId, Sweep> = BTreeMap::new();
    let mut changes = node.control.machine.changes();
    loop {
        let ended = Instant::now();
        // An administrator may shorten a time meanwhile, and with it the pause.
        while let Ok(Ok(())) = timeout_at(ended + pause(&node.control()), changes.changed()).await {}
        // A node of the first release would neither understand this, nor return after long without changes.
        if !node.control.machine.is_past_first().unwrap_or(false) {
            continue;
        }
        if let Err(error) = events::tell(&node).await {
            tracing::debug!(%error, "the events that this node needs could not be told");
        }
        let leads = node.control.group.is_leader() || node.data.values().any(|data| data.group.is_leader());
        let now_ms = if leads { confirmed_now(&node).await } else { None };
        if let Some(now_ms) = now_ms.filter(|_| node.control.group.is_leader())
            && let Err(error) = round_of_control(&node, now_ms).await
        {
            tracing::warn!(%error, "what is over in the control plane stays for now");
        }
        for (group, data) in &node.data {
            if !data.group.is_leader() || !data.machine.is_past_first().unwrap_or(false) {
                sweeps.remove(group);
                continue;
            }
            if let Err(error) = round(&node, data, sweeps.entry(*group).or_default(), now_ms).await {
                tracing::warn!(group = group.name(), %error, "what is over stays for now");
            }
        }
    }
}

async fn confirmed_now(node: &Node) -> Option<u64> {
    match node.home().machine.has(Defect::Undecided) {
        true => Some(node.world.clock.wall_ms()),
        false => node.confirmed_now().await,
    }
}

async fn round_of_control(node: &Node, now_ms: u64) -> Result<(), RetentionError> {
    if node.control().edition >= Edition::Third {
        decide::destroy(node, now_ms).await?;
    }
    entries::forget_of_control(node, now_ms).await
}

/// A region that is cut off still removes its logs, which would fill its disks. The audit log has their values too.
async fn round(node: &Node, data: &DataGroup, sweep: &mut Sweep, now_ms: Option<u64>) -> Result<(), RetentionError> {
    changes::forget(node, data, &mut sweep.ages).await?;
    if data.group.id() == node.cluster.home() {
        events::forget(node, data).await?;
    }
    rows::forget_requests(node, data, sweep).await?;
    let Some(now_ms) = now_ms else { return Ok(()) };
    entries::forget(node, data, now_ms).await?;
    rows::forget_conflicts(node, data, now_ms).await?;
    versions::sweep(node, data, &mut sweep.versions, now_ms).await?;
    records::sweep(node, data, sweep, now_ms).await
}

fn pause(control: &Control) -> Duration {
    let times = Kept::ALL.into_iter().map(|kept| control.retention.time_ms(kept));
    let shortest = times.chain(control.retention.tables.values().copied()).min().unwrap_or(u64::MAX);
    (Duration::from_millis(shortest) / ROUNDS).clamp(ROUND_MIN, ROUND_MAX)
}

async fn forget(node: &Node, data: &DataGroup, command: ForgetCommand) -> Result<(), RetentionError> {
    node.propose(data.group.id(), &Command::Forget(command)).await?;
    Ok(())
}

/// Returns the time before which data of a kind is over.
fn over(node: &Node, kept: Kept) -> Hlc {
    over_at(node, kept, node.world.clock.wall_ms())
}

/// Returns the time before which data of a kind was over at a moment.
fn over_at(node: &Node, kept: Kept, now_ms: u64) -> Hlc {
    Hlc::new(now_ms.saturating_sub(node.control().retention.time_ms(kept)), 0)
}

/// Returns the partitions with tenants under a legal hold. Nothing of them is removed.
fn held(node: &Node) -> BTreeSet<PartitionId> {
    node.control().retention.holds.keys().map(|tenant| node.cluster.partition(*tenant)).collect()
}
