//! Brings the indexes of tables to the region's data, as the control plane describes them.
//!
//! The leader of a group does it for the group's tenants: it tells the state machine which indexes a table has, and has
//! existing records indexed, one piece after the other, so that writes go on in between.

use machine::command::{Command, IndexCommand, Outcome};
use machine::control::table::TableDetails;
use machine::entry::Edition;
use machine::index::{Derived, IndexState, Phase};
use model::{GroupId, Table, TableId, TenantId};
use replica::raft::batch::ProposeFailed;
use replica::{DataGroup, Node};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a change of leaders is noticed, and failed work is tried again.
const TICK: Duration = Duration::from_secs(2);
/// The number of commands for one table after which the others have their turn.
const STEPS_AT_ONCE: usize = 16;

/// The reason why indexes could not be worked on.
#[derive(Debug, thiserror::Error)]
enum IndexError {
    #[error("the state cannot be read: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] ProposeFailed),
}

/// Works on indexes until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut changes = node.control.machine.changes();
    let mut done = None;
    loop {
        let led: BTreeSet<GroupId> =
            node.data.iter().filter(|(_, data)| data.group.is_leader()).map(|(group, _)| *group).collect();
        let now = (node.control().version, led);
        if !now.1.is_empty() && done.as_ref() != Some(&now) {
            match step_all(&node, &now.1).await {
                Ok(Left::Nothing) => done = Some(now),
                Ok(Left::Steps) => continue,
                Ok(Left::Waiting) => {}
                Err(error) => tracing::warn!(%error, "indexes are not up to date; retrying"),
            }
        }
        let _ = tokio::time::timeout(node.world.until_beat(TICK), changes.changed()).await;
    }
}

/// The work that a round leaves.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Left {
    Nothing,
    Waiting,
    Steps,
}

/// Takes a few steps for each table, so that a large one does not hold up the others.
async fn step_all(node: &Node, led: &BTreeSet<GroupId>) -> Result<Left, IndexError> {
    let control = node.control();
    let mut left = Left::Nothing;
    for ((tenant, table), details) in &control.table_details {
        let data = node.data_of(*tenant);
        let Some(owner) = control.tenants.get(tenant).filter(|owner| owner.allows(node.region.id)) else { continue };
        // The records of a copy are complete before anything is derived from them.
        if control.is_deleted(*tenant) || details.copying.is_some() || !led.contains(&data.group.id()) {
            continue;
        }
        let mut known = owner.tables.iter().chain(details.dropped.iter().map(|(dropped, _)| dropped));
        let Some(table) = known.find(|known| known.id == *table) else { continue };
        // A node of the first release does not know these commands. A node that leads no more may lead again before
        // this is noticed.
        let may_work = data.group.is_leader() && data.machine.is_past_first()?;
        left = left.max(if may_work { step(node, data, *tenant, table, details).await? } else { Left::Waiting });
    }
    Ok(left)
}

async fn step(
    node: &Node,
    data: &DataGroup,
    tenant: TenantId,
    table: &Table,
    details: &TableDetails,
) -> Result<Left, IndexError> {
    for _ in 0..STEPS_AT_ONCE {
        let command = match next(tenant, table.id, &data.machine.derived(tenant, table.id)?, details) {
            None => return Ok(Left::Nothing),
            Some(define @ IndexCommand::Define { .. }) if node.control().edition >= Edition::Third => {
                IndexCommand::Versioned(table.version, Box::new(define))
            }
            Some(command) => command,
        };
        // An earlier leader knew a later version of the table than this node does.
        if node.propose_and_see(data.group.id(), &Command::Index(command)).await? != Outcome::Noted {
            return Ok(Left::Waiting);
        }
    }
    Ok(Left::Steps)
}

/// Returns the next step towards what the table describes.
fn next(tenant: TenantId, table: TableId, derived: &Derived, details: &TableDetails) -> Option<IndexCommand> {
    // A leader that knew an older description may have dropped an index that is wanted. Its entries are outdated, so it
    // is built anew after they are gone.
    let is_wanted = |state: &IndexState| details.indexes.iter().any(|index| index.id == state.index.id);
    let is_dropped = derived.indexes.iter().any(|state| state.phase == Phase::Dropped && is_wanted(state));
    if !is_dropped && !is_as_described(derived, details) {
        let (indexes, evolved) = (details.indexes.clone(), details.evolved.clone());
        return Some(IndexCommand::Define { tenant, table, indexes, history_days: details.history_days, evolved });
    }
    let is_ready = derived.indexes.iter().all(|state| state.phase == Phase::Ready);
    (!is_ready).then_some(IndexCommand::Build { tenant, table })
}

/// Returns whether the region derives what the table describes, except for indexes that are being removed.
fn is_as_described(derived: &Derived, details: &TableDetails) -> bool {
    let mut stored = derived.indexes.iter().filter(|state| state.phase != Phase::Dropped).map(|state| &state.index);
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
    fn an_index_that_was_dropped_by_mistake_is_built_anew() {
        let (tenant, table) = (TenantId::new(1), TableId::new(2));
        let index = Index { id: 1, fields: vec![FieldId::new(1)], unique: false };
        let details = TableDetails { indexes: vec![index.clone()], ..TableDetails::default() };
        let derived = |phase| {
            let state = IndexState { index: index.clone(), phase };
            Derived { indexes: vec![state], ..Derived::default() }
        };
        let next = |derived| next(tenant, table, &derived, &details);
        let build = Some(IndexCommand::Build { tenant, table });
        assert_eq!(next(derived(Phase::Dropped)), build, "the outdated entries go first");
        assert!(matches!(next(Derived::default()), Some(IndexCommand::Define { .. })));
        assert_eq!(next(derived(Phase::Building(String::new()))), build);
        assert_eq!(next(derived(Phase::Ready)), None);
    }
}
