//! Proposes membership changes to openraft.
//!
//! Invariant: a change takes effect only on the membership for which it was decided. So concurrent changes never undo
//! each other: one of them fails with [`ChangeError::Busy`].

use crate::error::ChangeError;
use crate::state::Raft;
use crate::status::leader;
use crate::types::{LogId, TypeConfig};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Precondition};
use std::collections::BTreeSet;

/// Returns a task that leaves joint consensus, if an earlier leader entered it and was lost. Until then the group needs
/// a majority of both the old and the new voters. Adding no voters makes openraft commit the final configuration.
pub(crate) fn abandoned_step(raft: &Raft) -> Option<impl Future<Output = ()> + use<>> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = *metrics.membership_config.log_id();
    let is_inherited = members.is_some_and(|id| id.committed_leader_id().term < metrics.current_term);
    (is_inherited && metrics.membership_config.get_joint_config().len() > 1).then(|| {
        let raft = raft.clone();
        // After a failure the group is still in joint consensus, so the next heartbeat retries.
        async move { change(&raft, ChangeMembers::AddVoterIds(BTreeSet::new()), members).await.unwrap_or_default() }
    })
}

/// Applies a change if `membership_id` is still the latest membership entry. Removed voters do not stay as learners.
pub(crate) async fn change(
    raft: &Raft,
    change: ChangeMembers<u64, EmptyNode>,
    members: Option<LogId>,
) -> Result<(), ChangeError> {
    change_retaining(raft, change, members, false).await
}

/// Like [`change`], but removed voters may stay as learners.
pub(crate) async fn change_retaining(
    raft: &Raft,
    change: ChangeMembers<u64, EmptyNode>,
    members: Option<LogId>,
    retains: bool,
) -> Result<(), ChangeError> {
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: members };
    raft.change_membership_if(change, retains, [unchanged]).await.map(|_| ()).map_err(change_error)
}

pub(crate) fn change_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ChangeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ChangeError::NotLeader { leader: leader(&forward) }
        }
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )
            | ClientWriteError::PreconditionFailed(_),
        ) => ChangeError::Busy,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            ChangeError::Refused { reason: error.to_string() }
        }
        RaftError::APIError(_) => ChangeError::Unknown,
        RaftError::Fatal(_) => ChangeError::Stopped,
    }
}
