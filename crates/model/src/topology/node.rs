//! The life cycle of a node in the topology: its join token, its membership, and the record of its removal.

use crate::NodeId;
use serde::{Deserialize, Serialize};

/// New variants go last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has used its token, and serves no client yet.
    Joining,
    #[default]
    Active,
    /// It leads nothing, runs no leased task, and gets no replica.
    Draining,
    /// It has no vote any more, and is to destroy its key.
    Leaving,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub state: NodeState,
    /// The failure domain. The replicas of a group are in different ones if possible.
    pub rack: Option<String>,
    /// The node whose replicas this joining node takes over, and which is then removed.
    pub replaces: Option<NodeId>,
    /// Set once a leaving node has reported the destruction of its key.
    pub destruction: Option<KeyDestruction>,
}

/// The permission for one node to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    pub name: String,
    /// The name of the region, which the node founds if it is new.
    pub region: String,
    pub zone: String,
    pub rack: Option<String>,
    pub replaces: Option<NodeId>,
    /// The login of the person who requested the token.
    pub created_by: String,
    pub expires_ms: u64,
    /// The node that has used it, with the hash of its public key. Only that key may repeat the request.
    pub used_by: Option<(NodeId, [u8; 32])>,
}

/// A node that was removed. Its id and name are never used again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerNode {
    pub name: String,
    /// The name of its region.
    pub region: String,
    pub removed_ms: u64,
    /// `None` while its disk may still be readable.
    pub destruction: Option<KeyDestruction>,
}

/// The record that the disk of a removed node cannot be read any more. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyDestruction {
    /// The node has reported the destruction. `keys` names the destroyed keys; it is empty if the data was not
    /// encrypted.
    Reported { at_ms: u64, keys: Vec<String> },
    /// A person has stated that the disk is destroyed.
    Attested { at_ms: u64, author: String, evidence: String },
}

impl KeyDestruction {
    /// Returns whether the disk is unreadable. Deleting files that were not encrypted does not make it so.
    pub const fn is_effective(&self) -> bool {
        match self {
            Self::Reported { keys, .. } => !keys.is_empty(),
            Self::Attested { .. } => true,
        }
    }
}

impl FormerNode {
    /// Returns whether its disk is known to be unreadable.
    pub fn is_unreadable(&self) -> bool {
        self.destruction.as_ref().is_some_and(KeyDestruction::is_effective)
    }
}
