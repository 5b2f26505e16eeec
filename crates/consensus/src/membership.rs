//! The members of a group: reading them, and the steps by which a leader changes them.
//!
//! Invariant: [`RaftGroup::add_voter`] promotes a learner only after it has every entry up to the one that added it, and a
//! step fails if the members have changed since it was decided.

use crate::error::MembershipError;
use crate::group::RaftGroup;
use crate::member_change::{propose_change, propose_change_with, to_membership_error};
use crate::snapshot_content::block_in_place;
use crate::types::LogId;
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, EmptyNode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

/// The state size from which sending a snapshot costs less than replaying the log entries that produced the state.
const REPLAYED_BYTES_MAX: u64 = 8 << 20;

/// The latest members in this node's log. A step that is decided for them fails if they have changed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// Whether they are committed, and not in joint consensus.
    pub is_settled: bool,
    log_id: Option<LogId>,
}

impl Members {
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}

/// One change of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    AddLearner(NodeId),
    /// Replaces the voters by joint consensus. New ones must be learners, and former ones become learners.
    SetVoters(BTreeSet<NodeId>),
    RemoveLearner(NodeId),
}

impl RaftGroup {
    pub fn members(&self) -> Members {
        let receiver = self.instance().raft.metrics();
        let metrics = receiver.borrow_watched();
        let log_id = *metrics.membership_config.log_id();
        let members = metrics.membership_config.membership();
        Members {
            voters: members.voter_ids().map(NodeId::new).collect(),
            learners: members.learner_ids().map(NodeId::new).collect(),
            is_settled: members.get_joint_config().len() == 1 && metrics.last_applied >= log_id,
            log_id,
        }
    }

    /// Returns whether this node has caught up with the group once, and is a member as far as it knows.
    pub fn is_member(&self) -> bool {
        let instance = self.instance();
        let receiver = instance.raft.metrics();
        let metrics = receiver.borrow_watched();
        instance.lifecycle.has_joined() && metrics.membership_config.get_node(&metrics.id).is_some()
    }

    /// Returns whether this node would vote if it were a voter: it has caught up since its replica was last empty.
    pub fn has_joined(&self) -> bool {
        self.instance().lifecycle.has_joined()
    }

    /// Refuses or accepts all messages of the group, so that no leader promotes a replica that is about to be deleted.
    pub fn set_closed(&self, is_closed: bool) {
        self.instance().lifecycle.set_closed(is_closed);
    }

    /// Makes the next learner start from a new snapshot, which is throttled and spares it the replay of the log.
    pub async fn prepare_snapshot(&self) -> Result<(), MembershipError> {
        let instance = self.instance();
        let state_store = instance.machine.state_store();
        let raft = &instance.raft;
        if state_store.size_bytes() < REPLAYED_BYTES_MAX {
            return Ok(());
        }
        // Flushes first, because a checkpoint blocks the group while it flushes. It also reports any error of this
        // call.
        let _ = block_in_place(|| state_store.flush());
        let mut metrics = raft.metrics();
        let applied = self.applied_index();
        raft.trigger().snapshot().await.map_err(|_| MembershipError::Stopped)?;
        while metrics.borrow_watched().snapshot.as_ref().map(LogId::index) < applied {
            metrics.changed().await.map_err(|_| MembershipError::Stopped)?;
        }
        // Purging the start of the log forces a snapshot for an empty learner. The rest stays, for members that lag.
        self.purge(1).await
    }

    /// Returns how much of its snapshot a receiver has, while this node sends one.
    pub fn snapshot_progress_bytes(&self) -> Option<u64> {
        let sends = &self.instance().snapshot_sends;
        (sends.active_count.load(Relaxed) > 0).then(|| sends.delivered_bytes.load(Relaxed))
    }

    /// Takes one step, if the members are still `expected`. Works on the leader only.
    pub async fn change_members(&self, expected: &Members, step: MembershipStep) -> Result<(), MembershipError> {
        let step = match step {
            MembershipStep::AddLearner(node) => ChangeMembers::AddNodes(BTreeMap::from([(node.get(), EmptyNode {})])),
            MembershipStep::SetVoters(voters) => {
                ChangeMembers::ReplaceAllVoters(voters.iter().map(|id| id.get()).collect())
            }
            MembershipStep::RemoveLearner(node) => ChangeMembers::RemoveNodes(BTreeSet::from([node.get()])),
        };
        propose_change_with(&self.instance().raft, step, expected.log_id, true).await
    }

    /// Adds a learner and waits until it has every entry committed before this call. Has no timeout. Leader only.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), MembershipError> {
        self.add_and_catch_up(node).await.map(|_| ())
    }

    /// Adds a learner, waits as [`RaftGroup::add_learner`] does, then promotes it to a voter.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), MembershipError> {
        let membership_id = self.add_and_catch_up(node).await?;
        propose_change(&self.instance().raft, ChangeMembers::AddVoterIds([node.get()].into()), membership_id).await
    }

    /// Removes a voter or a learner, and all that the leader knows about its log. Commits an entry even if the node is
    /// no member, so that a leader that was replaced cannot succeed. Works on the leader only.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), MembershipError> {
        let members = self.instance().raft.metrics().borrow_watched().membership_config.clone();
        let nodes = BTreeSet::from([node.get()]);
        let is_voter = members.voter_ids().any(|id| id == node.get());
        let removal = if is_voter { ChangeMembers::RemoveVoters(nodes) } else { ChangeMembers::RemoveNodes(nodes) };
        propose_change(&self.instance().raft, removal, *members.log_id()).await
    }

    /// Adds a learner and waits until it has caught up. Returns the id of the membership entry at that time.
    async fn add_and_catch_up(&self, node: NodeId) -> Result<Option<LogId>, MembershipError> {
        // `false` skips openraft's own wait, which ends while thousands of entries, possibly all, are still missing.
        let added = self
            .instance()
            .raft
            .add_learner(node.get(), EmptyNode {}, false)
            .await
            .map_err(to_membership_error)?
            .log_id;
        let mut changes = self.instance().raft.metrics();
        loop {
            {
                let metrics = changes.borrow_watched();
                let members = &metrics.membership_config;
                // Only a leader has replication progress: the last entry that each member is known to have.
                let Some(matched) = &metrics.replication else {
                    return Err(MembershipError::NotLeader { leader: metrics.current_leader.map(NodeId::new) });
                };
                if matched.get(&node.get()).is_some_and(|matched| *matched >= Some(added)) {
                    return Ok(*members.log_id());
                }
                if *members.log_id() >= Some(added) && members.get_node(&node.get()).is_none() {
                    return Err(MembershipError::Refused { reason: "the learner was removed meanwhile".into() });
                }
            }
            changes.changed().await.map_err(|_| MembershipError::Stopped)?;
        }
    }
}
