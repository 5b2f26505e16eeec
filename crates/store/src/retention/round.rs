//! The error type, proposals and cutoff times that all parts of a retention round share.

use machine::command::Command;
use machine::compat::since;
use machine::control::retention::RetentionKind;
use machine::retention::cleanup::PurgeCommand;
use model::{Hlc, PartitionId};
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use std::collections::BTreeSet;
use std::io;

/// The reason why something was not removed. The next round tries it again.
#[derive(Debug, thiserror::Error)]
pub(super) enum RetentionError {
    #[error("cannot read the group's state: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Propose(#[from] SubmitError),
}

pub(super) async fn propose_purge(node: &Node, data: &DataGroup, command: PurgeCommand) -> Result<(), RetentionError> {
    node.propose(data.group.id(), &Command::Purge(command)).await?;
    Ok(())
}

/// Returns the time before which data of a kind has expired.
pub(super) fn cutoff(node: &Node, kind: RetentionKind) -> Hlc {
    cutoff_at(node, kind, node.world.clock.wall_ms())
}

/// Like [`cutoff`], as of `now_ms`.
pub(super) fn cutoff_at(node: &Node, kind: RetentionKind, now_ms: u64) -> Hlc {
    Hlc::new(now_ms.saturating_sub(node.control().retention.period_ms(kind)), 0)
}

/// Returns the partitions whose change logs a legal hold keeps, because nodes of the previous release keep no versions.
pub(super) fn partitions_on_hold(node: &Node) -> BTreeSet<PartitionId> {
    let control = node.control();
    let tenants = control.retention.holds.keys().filter(|_| control.feature_version < since::HELD_VERSIONS);
    tenants.map(|tenant| node.tenant_partition(*tenant)).collect()
}
