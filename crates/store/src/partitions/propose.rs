//! The Raft proposals and the wait for changes that `mover` and `recover` share.
//!
//! Invariant: the source releases a partition's rows only after the route to the target is committed.

use machine::command::{Command, Outcome};
use machine::partitions::{MoveAttempt, MoveCommand, MoveOutcome};
use model::GroupId;
use replica::raft::batch::SubmitError;
use replica::{DataGroup, Node};
use std::io;
use std::time::Duration;

/// The pause before failed work is tried again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of times that a command is proposed. After that, the attempt to move fails.
const PROPOSE_ATTEMPTS_MAX: usize = 4;
const PROPOSE_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error("the partition cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Propose(#[from] SubmitError),
    #[error("unexpected outcome of a move command: {0:?}")]
    UnexpectedOutcome(MoveOutcome),
    #[error("{0}")]
    Deferred(&'static str),
}

/// Commits a command. Retries after an unknown outcome, which is safe for every move command.
pub(super) async fn commit(node: &Node, group: GroupId, command: MoveCommand) -> Result<MoveOutcome, MoveError> {
    // No later step reads the target's state on this node, and the seal must not wait for it.
    let should_await_apply = !matches!(command, MoveCommand::Import { .. } | MoveCommand::Open(..));
    let command = Command::Move(command);
    let mut attempts = 1;
    loop {
        let outcome = match should_await_apply {
            true => node.propose_and_apply(group, &command).await,
            false => node.propose(group, &command).await,
        };
        match outcome {
            Ok(Outcome::Move(outcome)) => return Ok(outcome),
            Ok(_) => return Err(MoveError::UnexpectedOutcome(MoveOutcome::Refused)),
            Err(SubmitError::OutcomeUnknown | SubmitError::NoLeader | SubmitError::Busy)
                if attempts < PROPOSE_ATTEMPTS_MAX =>
            {
                attempts += 1
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PROPOSE_BACKOFF).await;
    }
}

/// Commits a command that must have a certain outcome.
pub(super) async fn commit_expecting(
    node: &Node,
    group: GroupId,
    command: MoveCommand,
    expected: MoveOutcome,
) -> Result<(), MoveError> {
    let outcome = commit(node, group, command).await?;
    if outcome == expected { Ok(()) } else { Err(MoveError::UnexpectedOutcome(outcome)) }
}

/// Ends a move whose target has opened: requests go there, then the source deletes its rows.
pub(super) async fn complete_move(node: &Node, attempt: MoveAttempt) -> Result<(), MoveError> {
    let route = MoveCommand::Route { partition: attempt.partition, group: attempt.to, generation: attempt.generation };
    commit_expecting(node, node.home_group_id(), route, MoveOutcome::Done).await?;
    commit_expecting(node, attempt.from, MoveCommand::Release(attempt), MoveOutcome::Done).await?;
    tracing::info!(
        partition = attempt.partition.get(),
        from = attempt.from.get(),
        to = attempt.to.get(),
        "a partition has moved"
    );
    Ok(())
}

/// Returns a future that ends once a group's ownerships or leader, a route or the topology have changed after this
/// call.
pub(super) fn next_change(node: &Node, data: &DataGroup) -> impl Future<Output = ()> + Send + use<> {
    let mut ownerships = data.machine.subscribe_ownership();
    let mut routes = node.home_group().machine.subscribe_ownership();
    let mut leader = data.group.watch_leadership();
    let mut topology = node.known_topology.subscribe();
    async move {
        tokio::select! {
            biased;
            Ok(()) = ownerships.changed() => {}
            Ok(()) = routes.changed() => {}
            Ok(()) = leader.changed() => {}
            Ok(()) = topology.changed() => {}
            else => std::future::pending::<()>().await,
        }
    }
}
