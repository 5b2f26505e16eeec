//! Truncates audit logs: purges expired entries with their old and new values.
//!
//! Invariant: the hashes of purged entries stay, so proofs still verify. No log is truncated that may have entries of a
//! tenant under a legal hold.

use super::round::{RetentionError, cutoff_at};
use audit::AuditEvent;
use audit::tile::TILE_WIDTH;
use machine::control::ControlCommand;
use machine::control::retention::RetentionKind;
use machine::draft::AuditDraft;
use machine::keys;
use machine::retention::cleanup::PurgeCommand;
use machine::state::log_writer::first_audit_entry;
use model::PartitionId;
use replica::{DataGroup, Node};
use std::io;
use storage::StateStore;

pub(super) async fn purge(node: &Node, data: &DataGroup, now_ms: u64) -> Result<(), RetentionError> {
    let control = node.control();
    // An entry may be about any tenant that is or was in the group.
    if control.retention.holds.keys().any(|tenant| may_have_entries(node, data, node.tenant_partition(*tenant))) {
        return Ok(());
    }
    let size = data.machine.audit_head().0;
    if let Some(first_retained) = first_unexpired_entry(node, &*data.machine.read_store(), size, now_ms)? {
        crate::retention::round::propose_purge(
            node,
            data,
            PurgeCommand::AuditEntries(first_retained, truncate_draft(node)),
        )
        .await?;
    }
    Ok(())
}

/// Returns whether a group has or had a partition. The home group learns of a move after the new group has opened it.
fn may_have_entries(node: &Node, data: &DataGroup, partition: PartitionId) -> bool {
    let group = data.group.id();
    data.machine.owns(partition)
        || node.partition_group_id(partition) == group
        || node.home_group().machine.former_groups(partition).contains(&group)
}

pub(super) async fn purge_control_log(node: &Node, now_ms: u64) -> Result<(), RetentionError> {
    let machine = &node.control.machine;
    if !node.control().retention.holds.is_empty() {
        return Ok(());
    }
    if let Some(first_retained) = first_unexpired_entry(node, &*machine.read_store(), machine.audit_head().0, now_ms)? {
        node.propose_control(&ControlCommand::TruncateAuditLog { before: first_retained, draft: truncate_draft(node) })
            .await?;
    }
    Ok(())
}

/// Returns the first unexpired entry, if at least a whole tile precedes it. A binary search is good enough, because
/// entries are nearly in time order.
fn first_unexpired_entry(node: &Node, state_store: &dyn StateStore, size: u64, now_ms: u64) -> io::Result<Option<u64>> {
    let cutoff_ms = cutoff_at(node, RetentionKind::AuditLog, now_ms).wall_ms();
    let first = first_audit_entry(state_store)?;
    let mut low = first;
    let mut high = size.saturating_sub(1);
    while low < high {
        let middle = low + (high - low) / 2;
        let leaf = state_store.get(keys::AUDIT_LEAF, &keys::number(middle))?;
        // An entry that is missing or cannot be read stays for the verification to find.
        let time_ms = leaf.and_then(|leaf| AuditEvent::decode(&leaf).ok()).map_or(u64::MAX, |event| event.time_ms);
        if time_ms < cutoff_ms { low = middle + 1 } else { high = middle }
    }
    assert!(low == first || low < size, "a truncation would take the newest audit entry");
    Ok(Some(low).filter(|low| low - first >= u64::from(TILE_WIDTH)))
}

fn truncate_draft(node: &Node) -> AuditDraft {
    AuditDraft { node: node.local.id, ..AuditDraft::new(audit::Action::AuditTruncate) }
}
