//! The errors of a group, one variant per decision that the caller can take.

use model::{GroupId, NodeId};

/// An error that prevents a group from starting. The node must not vote in it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The timing options or thresholds contradict each other.
    #[error("{group}: invalid timing options: {reason}")]
    InvalidOptions { group: GroupId, reason: String },
    /// The log or the stored position has a gap or does not decode. This node must be rebuilt as a new learner.
    #[error("{group}: the log is damaged at index {index}: {reason}")]
    Damaged { group: GroupId, index: u64, reason: &'static str },
    /// The disk failed.
    #[error("{group}: reading the disk failed")]
    Disk {
        group: GroupId,
        #[source]
        source: std::io::Error,
    },
    /// openraft refused the stored state.
    #[error("{group}: Raft rejected the stored state: {reason}")]
    Refused {
        group: GroupId,
        /// The reason given by openraft.
        reason: String,
    },
}

/// An error in a proposal or a read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied, because this node is not the leader. Retry at the leader, if it is known.
    #[error("not the leader")]
    NotLeader {
        /// The leader as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The command may have been applied, or may still be.
    #[error("the outcome is not known")]
    OutcomeUnknown,
    /// The command was not applied, because it is longer than [`crate::COMMAND_BYTES_MAX`].
    #[error("a command of {size_bytes} bytes is too large")]
    TooLarge { size_bytes: usize },
    /// The group has stopped on this node. A command proposed earlier may have been applied.
    #[error("the group has stopped on this node")]
    Stopped,
}

/// An error in a membership or leadership change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader as far as this node knows.
        leader: Option<NodeId>,
    },
    /// Another change is in progress, or the leader has not committed an entry yet. Retry later.
    #[error("another change is under way")]
    Busy,
    /// The change is impossible, for example because no voters would remain or a new voter was never a learner.
    #[error("the change is refused: {reason}")]
    Refused {
        /// The reason given by openraft.
        reason: String,
    },
    /// The change may have been applied, or may still be. Read the members again.
    #[error("the outcome is not known")]
    OutcomeUnknown,
    /// The group has stopped on this node.
    #[error("the group has stopped on this node")]
    Stopped,
}
