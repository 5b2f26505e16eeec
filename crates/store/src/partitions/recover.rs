//! Ends the moves that nobody continues, from a group's rows alone and without the control group.

use super::propose::{MoveError, RETRY_PAUSE, commit, complete, expect, next_change};
use crate::defects;
use machine::partitions::{Move, MoveCommand, MoveOutcome, Stage};
use model::PartitionId;
use replica::{DataGroup, Node};

/// Acts while this node leads the group, until the node stops.
pub(super) async fn run(node: &Node, data: &DataGroup) {
    loop {
        let (change, mut has_failed) = (next_change(node, data), false);
        for partition in 0..node.shape.partitions {
            if data.group.is_leader()
                && let Err(error) = recover(node, data, PartitionId::new(partition)).await
            {
                tracing::warn!(%error, partition, "the move of a partition is unfinished; retrying");
                has_failed = true;
            }
        }
        if has_failed { tokio::time::sleep(RETRY_PAUSE).await } else { change.await }
    }
}

async fn recover(node: &Node, data: &DataGroup, partition: PartitionId) -> Result<(), MoveError> {
    let (group, ownership) = (data.group.id(), data.machine.ownership(partition));
    match ownership.stage {
        Stage::Sealed(of) if data.machine.exported() != Some(of) && !data.machine.has(defects::SEAL_ABANDONED) => {
            resolve(node, of).await
        }
        Stage::Open if node.home().machine.full_route(partition).yields_to(group, ownership.generation) => {
            let route = MoveCommand::Route { partition, group, generation: ownership.generation };
            expect(node, node.home_id(), route, MoveOutcome::Done).await
        }
        Stage::Importing(import) => {
            let topology = node.topology();
            if topology.epoch > import.epoch && topology.group_of(partition) != group {
                commit(node, group, MoveCommand::Abort(import.of)).await?;
            }
            Ok(())
        }
        Stage::Sealed(_) | Stage::Open | Stage::Gone => Ok(()),
    }
}

/// Lets the target decide a sealed move, and follows its decision.
async fn resolve(node: &Node, of: Move) -> Result<(), MoveError> {
    match commit(node, of.to, MoveCommand::Abort(of)).await? {
        MoveOutcome::Opened => complete(node, of).await,
        // It is refused if another leader was faster.
        MoveOutcome::Aborted => commit(node, of.from, MoveCommand::Unseal(of)).await.map(drop),
        other => Err(MoveError::Unexpected(other)),
    }
}
