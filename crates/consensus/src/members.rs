//! Changes the members of a group, one node at a time.
//!
//! A change names only its own node, and takes effect only on the members for which it was decided. So concurrent
//! changes never undo each other: one of them is [`ChangeError::Busy`].

use crate::error::ChangeError;
use crate::group::{Group, leader};
use crate::types::{LogId, Raft, Types};
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Precondition};
use std::collections::BTreeSet;

impl Group {
    /// Adds a learner and waits until it has every entry that was committed before this call. Has no timeout. Works on
    /// the leader only.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ChangeError> {
        self.teach(node).await.map(|_| ())
    }

    /// Does the same as [`Group::add_learner`], then makes the node a voter.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.teach(node).await?;
        change(self.raft(), ChangeMembers::AddVoterIds([node.get()].into()), members).await
    }

    /// Removes a voter or a learner, and all that the leader knows about its log. Commits an entry even if the node is
    /// no member, so that a leader that was replaced cannot succeed. Works on the leader only.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.raft().metrics().borrow_watched().membership_config.clone();
        let nodes = BTreeSet::from([node.get()]);
        let is_voter = members.voter_ids().any(|id| id == node.get());
        let removal = if is_voter { ChangeMembers::RemoveVoters(nodes) } else { ChangeMembers::RemoveNodes(nodes) };
        change(self.raft(), removal, *members.log_id()).await
    }

    /// Returns the entry with the members at the time at which the learner had caught up.
    async fn teach(&self, node: NodeId) -> Result<Option<LogId>, ChangeError> {
        // openraft's own wait ends while thousands of entries are missing, which may be all.
        let added = self.raft().add_learner(node.get(), EmptyNode {}, false).await.map_err(refusal)?.log_id;
        let mut changes = self.raft().metrics();
        loop {
            {
                let metrics = changes.borrow_watched();
                let members = &metrics.membership_config;
                let Some(matched) = &metrics.replication else {
                    return Err(ChangeError::NotLeader { leader: metrics.current_leader.map(NodeId::new) });
                };
                if matched.get(&node.get()).is_some_and(|matched| *matched >= Some(added)) {
                    return Ok(*members.log_id());
                }
                if *members.log_id() >= Some(added) && members.get_node(&node.get()).is_none() {
                    return Err(ChangeError::Refused { reason: "the learner was removed meanwhile".into() });
                }
            }
            changes.changed().await.map_err(|_| ChangeError::Stopped)?;
        }
    }
}

/// Returns the second step of a change of voters whose leader was lost after the first. Until it is taken, the group
/// needs a majority of both the old and the new voters.
pub(crate) fn abandoned_step(raft: &Raft) -> Option<impl Future<Output = ()> + use<>> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = *metrics.membership_config.log_id();
    let is_inherited = members.is_some_and(|id| id.committed_leader_id().term < metrics.current_term);
    (is_inherited && metrics.membership_config.get_joint_config().len() > 1).then(|| {
        let raft = raft.clone();
        // After a failure the step is still abandoned, and is tried again.
        async move { change(&raft, ChangeMembers::AddVoterIds(BTreeSet::new()), members).await.unwrap_or_default() }
    })
}

async fn change(raft: &Raft, change: ChangeMembers<u64, EmptyNode>, members: Option<LogId>) -> Result<(), ChangeError> {
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: members };
    raft.change_membership_if(change, false, [unchanged]).await.map(|_| ()).map_err(refusal)
}

fn refusal(error: RaftError<Types, ClientWriteError<Types>>) -> ChangeError {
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
