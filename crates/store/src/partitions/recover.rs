//! Finishes or aborts abandoned moves. It needs only the groups' own rows, and not the control group.
//!
//! Invariant: the source unseals a partition only after the target has committed the abort of that attempt, so the two
//! never both open it.

use super::propose::{MoveError, RETRY_INTERVAL, commit, commit_expecting, complete_move, next_change};
use crate::defects;
use machine::partitions::{MoveAttempt, MoveCommand, MoveOutcome, OwnershipStage};
use model::PartitionId;
use replica::{DataGroup, Node};

/// Acts while this node leads the group, until the node stops.
pub(super) async fn run(node: &Node, data: &DataGroup) {
    loop {
        let change = next_change(node, data);
        let mut has_failed = false;
        for partition in 0..node.partitioning.partitions {
            if data.group.is_leader()
                && let Err(error) = recover_partition(node, data, PartitionId::new(partition)).await
            {
                tracing::warn!(%error, partition, "the move of a partition is unfinished; retrying");
                has_failed = true;
            }
        }
        if has_failed { tokio::time::sleep(RETRY_INTERVAL).await } else { change.await }
    }
}

async fn recover_partition(node: &Node, data: &DataGroup, partition: PartitionId) -> Result<(), MoveError> {
    let group = data.group.id();
    let ownership = data.machine.ownership(partition);
    match ownership.stage {
        // This leader is not sending it: the mover has failed, or ran on an earlier leader.
        OwnershipStage::Sealed(attempt)
            if data.machine.current_export() != Some(attempt) && !data.machine.has_defect(defects::SEAL_ABANDONED) =>
        {
            resolve_sealed_move(node, attempt).await
        }
        // The mover has stopped before it recorded the route, or a restore has left the route in doubt.
        OwnershipStage::Open
            if node.home_group().machine.full_route(partition).is_superseded_by(group, ownership.generation) =>
        {
            let route = MoveCommand::Route { partition, group, generation: ownership.generation };
            commit_expecting(node, node.home_group_id(), route, MoveOutcome::Done).await
        }
        OwnershipStage::Importing(import) => {
            let topology = node.topology();
            // Only a newer topology proves that the import is unwanted; this node's may be older than the mover's.
            if topology.epoch > import.epoch && topology.partition_group(partition) != group {
                commit(node, group, MoveCommand::Abort(import.attempt)).await?;
            }
            Ok(())
        }
        OwnershipStage::Sealed(_) | OwnershipStage::Open | OwnershipStage::Gone => Ok(()),
    }
}

/// Lets the target decide a sealed move, and follows its decision.
async fn resolve_sealed_move(node: &Node, attempt: MoveAttempt) -> Result<(), MoveError> {
    // A read is not enough: an `Open` may still be in flight. The target's log orders the abort relative to it.
    match commit(node, attempt.to, MoveCommand::Abort(attempt)).await? {
        MoveOutcome::Opened => complete_move(node, attempt).await,
        // It is refused if another leader was faster.
        MoveOutcome::Aborted => commit(node, attempt.from, MoveCommand::Unseal(attempt)).await.map(drop),
        other => Err(MoveError::UnexpectedOutcome(other)),
    }
}
