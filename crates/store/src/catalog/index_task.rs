//! The task that reconciles the indexes in this region with the table definitions in the control plane.
//!
//! The leader of a group does so for the group's tenants: it defines a table's indexes in the state machine, and then
//! indexes the existing records in batches, so that writes continue in between.

use machine::command::{Command, IndexCommand, Outcome};
use machine::control::table::TableDetails;
use machine::records::index::{IndexPhase, IndexState, TableState};
use model::{GroupId, PartitionId, Table, TableId, TenantId};
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which leadership is checked, and failed work is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of commands for one table in a round.
const STEPS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
enum IndexError {
    #[error("cannot read the group's state: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Propose(#[from] SubmitError),
}

/// Works on indexes until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut changes = node.control.machine.subscribe();
    // The control plane's version and the led partitions at the last round that left nothing to do.
    let mut reconciled = None;
    loop {
        let current = ((node.control().version, node.control().topology.epoch), led_partitions(&node));
        if !current.1.is_empty() && reconciled.as_ref() != Some(&current) {
            match reconcile_all(&node, &current.1).await {
                Ok(Backlog::Done) => reconciled = Some(current),
                Ok(Backlog::MoreWork) => continue,
                Ok(Backlog::RetryLater) | Err(IndexError::Propose(SubmitError::Moved)) => {}
                Err(error) => tracing::warn!(%error, "indexes are not up to date; retrying"),
            }
        }
        let _ = tokio::time::timeout(node.world.until_next_tick(POLL_INTERVAL), changes.changed()).await;
    }
}

/// The open partitions of the groups that this node leads, each with its group and generation.
type LedPartitions = BTreeMap<PartitionId, (GroupId, u64)>;

fn led_partitions(node: &Node) -> LedPartitions {
    let mut partitions = LedPartitions::new();
    for (group, data) in node.data_groups.iter().filter(|(_, data)| data.group.is_leader()) {
        let owned =
            (0..node.partitioning.partitions).map(PartitionId::new).filter(|partition| data.machine.owns(*partition));
        partitions.extend(owned.map(|partition| (partition, (*group, data.machine.generation(partition)))));
    }
    partitions
}

/// The work left after a round, in rising order of urgency: none, a retry after a pause, or more steps at once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Backlog {
    Done,
    RetryLater,
    MoreWork,
}

/// Takes a few steps for each table, so that a large one does not hold up the others.
async fn reconcile_all(node: &Node, partitions: &LedPartitions) -> Result<Backlog, IndexError> {
    let control = node.control();
    let mut backlog = Backlog::Done;
    // A region that is being filled has its indexes before it serves.
    let owners = control.tenants.values().filter(|tenant| control.topology.replicates_to(tenant, node.region.id));
    for tenant in owners.filter(|tenant| !control.is_deleted(tenant.id)) {
        let Some((group, _)) = partitions.get(&node.tenant_partition(tenant.id)) else { continue };
        let data = &node.data_groups[group];
        // The records of a copy are complete before anything is derived from them.
        for table in tenant.tables.iter().chain(control.dropped_tables(tenant.id).map(|(dropped, _)| dropped)) {
            let mut details = control.details(tenant.id, table.id).unwrap_or_default();
            let days = match node.home_group().machine.has_defect(crate::defects::HOLD_UNVERSIONED) {
                true => control.details(tenant.id, table.id).map_or(0, |details| details.history_days),
                false => control.version_days(tenant.id, table.id),
            };
            if details.history_days != days {
                Arc::make_mut(&mut details).history_days = days;
            }
            // A node that has lost leadership may regain it unnoticed, so the round must not count as done.
            backlog = backlog.max(if data.group.is_leader() {
                reconcile_table(node, data, tenant.id, table, &details).await?
            } else {
                Backlog::RetryLater
            });
        }
    }
    Ok(backlog)
}

async fn reconcile_table(
    node: &Node,
    data: &DataGroup,
    tenant: TenantId,
    table: &Table,
    details: &TableDetails,
) -> Result<Backlog, IndexError> {
    for _ in 0..STEPS_MAX {
        let command = match next_command(tenant, table.id, &data.machine.table_state(tenant, table.id)?, details) {
            None => return Ok(Backlog::Done),
            // A definition carries the table's version, so that an older one is refused.
            Some(define @ IndexCommand::Define { .. }) => IndexCommand::Versioned(table.version, Box::new(define)),
            Some(command) => command,
        };
        // The command is refused if an earlier leader knew a later version of the table than this node does.
        if node.propose_and_apply(data.group.id(), &Command::Index(command)).await? != Outcome::Done {
            return Ok(Backlog::RetryLater);
        }
    }
    Ok(Backlog::MoreWork)
}

/// Returns the next command that brings the region's state (`derived`) closer to the definition (`details`).
fn next_command(
    tenant: TenantId,
    table: TableId,
    derived: &TableState,
    details: &TableDetails,
) -> Option<IndexCommand> {
    // A leader with an older definition may have dropped an index that is wanted. Its entries are outdated, so `Build`
    // removes them first, and the index is then defined again.
    let is_wanted = |state: &IndexState| details.indexes.iter().any(|index| index.id == state.index.id);
    let is_dropped = derived.indexes.iter().any(|state| state.phase == IndexPhase::Dropped && is_wanted(state));
    if !is_dropped && !is_up_to_date(derived, details) {
        let indexes = details.indexes.clone();
        let evolved = details.evolved.clone();
        return Some(IndexCommand::Define { tenant, table, indexes, history_days: details.history_days, evolved });
    }
    let is_ready = derived.indexes.iter().all(|state| state.phase == IndexPhase::Ready);
    (!is_ready).then_some(IndexCommand::Build { tenant, table })
}

/// Returns whether the region's state matches the definition, except for indexes that are being removed.
fn is_up_to_date(derived: &TableState, details: &TableDetails) -> bool {
    let mut stored =
        derived.indexes.iter().filter(|state| state.phase != IndexPhase::Dropped).map(|state| &state.index);
    derived.history_days == details.history_days
        && derived.evolved == details.evolved
        && stored.clone().count() == details.indexes.len()
        && stored.all(|index| details.indexes.contains(index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{FieldId, Index};

    #[test]
    fn index_dropped_by_outdated_leader_is_rebuilt() {
        let tenant = TenantId::new(1);
        let table = TableId::new(2);
        let index = Index { id: 1, fields: vec![FieldId::new(1).into()], unique: false };
        let details = TableDetails { indexes: vec![index.clone()], ..TableDetails::default() };
        let derived = |phase| {
            let state = IndexState { index: index.clone(), phase };
            TableState { indexes: vec![state], ..TableState::default() }
        };
        let next = |derived| next_command(tenant, table, &derived, &details);
        let build = Some(IndexCommand::Build { tenant, table });
        assert_eq!(next(derived(IndexPhase::Dropped)), build, "outdated entries are removed first");
        assert!(matches!(next(TableState::default()), Some(IndexCommand::Define { .. })));
        assert_eq!(next(derived(IndexPhase::Building(String::new()))), build);
        assert_eq!(next(derived(IndexPhase::Ready)), None);
    }
}
