//! Changes of the topology. One runs at a time.

use super::Layout;
use crate::{GroupId, NodeId, PartitionId, RegionId, TenantId};
use serde::{Deserialize, Serialize};

/// The operation that a topology change performs. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Assigns replicas to a node that has joined. It starts automatically once the node runs.
    Admit(NodeId),
    Drain(NodeId),
    Undrain(NodeId),
    RemoveNode {
        node: NodeId,
        /// Whether the node will never run again, and so cannot destroy its key.
        is_dead: bool,
        allows_fewer_copies: bool,
    },
    SetRack(NodeId, Option<String>),
    /// Spreads replicas and partitions evenly over the active nodes.
    Rebalance,
    MovePartition(PartitionId, GroupId),
    /// Gives a tenant these regions; the first one becomes its home.
    MoveTenant(TenantId, Vec<RegionId>),
    FenceRegion(RegionId),
    UnfenceRegion(RegionId),
    ForgetRegion {
        region: RegionId,
        /// Whether tenants may lose their only copy.
        accepts_loss: bool,
    },
    RemoveRegion(RegionId),
    /// Adds empty groups to all regions, up to this number.
    AddGroups(u16),
    SetHealing(super::extension::HealingSettings),
}

/// The author of the changes that the cluster starts by itself. It is not a valid login.
pub const HEALING_AUTHOR: &str = "(healing)";

/// The change that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningChange {
    /// The epoch in which it started.
    pub id: u64,
    pub change: ChangeKind,
    /// A description for people, such as `remove node eu-2`.
    pub title: String,
    /// The login of the person who started it, or [`HEALING_AUTHOR`].
    pub author: String,
    pub started_ms: u64,
    /// The number of the current stage, from 0. Each kind of change has its own stages.
    pub stage: u8,
    /// The layout before it, to which a cancellation returns.
    pub previous_layout: Layout,
}

/// A change that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedChange {
    pub id: u64,
    pub title: String,
    pub author: String,
    pub started_ms: u64,
    pub ended_ms: u64,
    pub is_cancelled: bool,
}
