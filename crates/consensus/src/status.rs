//! Status of a group on this node.

use crate::state_machine::Raft;
use crate::types::TypeConfig;
use model::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ForwardToLeader;
use openraft::{RaftMetrics, ServerState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The role of this node in the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRole {
    /// Receives the log but has no vote.
    #[default]
    Learner,
    /// Votes and follows a leader.
    Follower,
    /// Is running for election.
    Candidate,
    /// Leads the group and orders its commands.
    Leader,
    /// The group has stopped on this node.
    Stopped,
}

/// This node's view of a group's leadership. The applied index is left out, so that not every entry wakes the watchers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeadershipState {
    pub role: RaftRole,
    pub term: u64,
    /// The leader as far as this node knows.
    pub leader: Option<NodeId>,
}

/// The status of a group on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub group: GroupId,
    pub node: NodeId,
    pub role: RaftRole,
    pub term: u64,
    /// The leader as far as this node knows.
    pub leader: Option<NodeId>,
    /// The last index in the log of this node.
    pub last_log_index: Option<u64>,
    /// The last index known to be committed.
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    /// The last index covered by the newest checkpoint.
    pub snapshot: Option<u64>,
    /// The last index removed from the log.
    pub purged: Option<u64>,
    /// The members with a vote.
    pub voters: BTreeSet<NodeId>,
    /// The members without a vote.
    pub learners: BTreeSet<NodeId>,
    /// On the leader: milliseconds since a quorum last responded.
    pub last_quorum_acked_ms: Option<u64>,
    /// On the leader: milliseconds since each other member last responded. Members that never responded are absent.
    pub ack_age_ms: BTreeMap<NodeId, u64>,
    /// On the leader: the last index known to be in the log of each other member.
    pub matched: BTreeMap<NodeId, Option<u64>>,
    /// Whether there was recent contact with a leader that has a quorum. `leader` may name a dead leader.
    pub has_live_leader: bool,
    /// On a leader without responses from a quorum: whether it sends nothing, so that the others can elect a new one.
    pub is_silent: bool,
    /// The error that stopped the group on this node, if any.
    pub fatal_error: Option<String>,
}

pub(crate) fn leader_hint(forward: &ForwardToLeader<TypeConfig>) -> Option<NodeId> {
    forward.leader_id.map(NodeId::new)
}

pub(crate) fn current_role(metrics: &RaftMetrics<TypeConfig>) -> RaftRole {
    match (&metrics.running_state, metrics.state) {
        (Err(_), _) | (_, ServerState::Shutdown) => RaftRole::Stopped,
        (_, ServerState::Learner) => RaftRole::Learner,
        (_, ServerState::Follower) => RaftRole::Follower,
        (_, ServerState::Candidate) => RaftRole::Candidate,
        (_, ServerState::Leader) => RaftRole::Leader,
    }
}

pub(crate) fn current_leadership(raft: &Raft) -> LeadershipState {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    LeadershipState {
        role: current_role(&metrics),
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId::new),
    }
}

/// Returns the time since the leader sent the last message that a quorum has acknowledged.
pub(crate) fn time_since_quorum_ack(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    metrics.last_quorum_acked.as_ref().map(|acked| openraft::Instant::elapsed(&**acked))
}
