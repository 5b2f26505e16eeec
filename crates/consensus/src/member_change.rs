//! Proposes membership changes to openraft.
//!
//! Invariant: a change takes effect only on the membership for which it was decided. So concurrent changes never undo
//! each other: one of them fails with [`MembershipError::Busy`].

use crate::error::MembershipError;
use crate::state_machine::Raft;
use crate::status::leader_hint;
use crate::types::{LogId, TypeConfig};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Precondition};
use std::collections::BTreeSet;

/// Returns a task that leaves joint consensus, if an earlier leader entered it and was lost. Until then the group needs
/// a majority of both the old and the new voters. Adding no voters makes openraft commit the final configuration.
pub(crate) fn finish_joint_consensus(raft: &Raft) -> Option<impl Future<Output = ()> + use<>> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership_id = *metrics.membership_config.log_id();
    let is_inherited = membership_id.is_some_and(|id| id.committed_leader_id().term < metrics.current_term);
    (is_inherited && metrics.membership_config.get_joint_config().len() > 1).then(|| {
        let raft = raft.clone();
        // After a failure the group is still in joint consensus, so the next heartbeat retries.
        async move {
            propose_change(&raft, ChangeMembers::AddVoterIds(BTreeSet::new()), membership_id).await.unwrap_or_default()
        }
    })
}

/// Applies a change if `membership_id` is still the latest membership entry. Removed voters do not stay as learners.
pub(crate) async fn propose_change(
    raft: &Raft,
    change: ChangeMembers<u64, EmptyNode>,
    membership_id: Option<LogId>,
) -> Result<(), MembershipError> {
    propose_change_with(raft, change, membership_id, false).await
}

/// Like [`propose_change`], but removed voters may stay as learners.
pub(crate) async fn propose_change_with(
    raft: &Raft,
    change: ChangeMembers<u64, EmptyNode>,
    membership_id: Option<LogId>,
    retain_as_learners: bool,
) -> Result<(), MembershipError> {
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: membership_id };
    raft.change_membership_if(change, retain_as_learners, [unchanged]).await.map(|_| ()).map_err(to_membership_error)
}

pub(crate) fn to_membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MembershipError::NotLeader { leader: leader_hint(&forward) }
        }
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )
            | ClientWriteError::PreconditionFailed(_),
        ) => MembershipError::Busy,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            MembershipError::Refused { reason: error.to_string() }
        }
        RaftError::APIError(_) => MembershipError::OutcomeUnknown,
        RaftError::Fatal(_) => MembershipError::Stopped,
    }
}
