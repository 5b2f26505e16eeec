//! The configuration, inputs and effects of an [`Inbox`](super::Inbox), the state machine that pulls the changes of one
//! group from one peer region over a stream (the link).

use crate::wire::{ReceiverMessage, SourceMessage};
use crate::{AppliedPosition, Change};
use model::{GroupId, NodeId, Origin, PartitionId, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxConfig {
    /// The peer's group that serves the stream.
    pub group: GroupId,
    /// The partitions to pull.
    pub partitions: BTreeSet<PartitionId>,
    /// The third regions that are fenced or gone. The peer relays their changes from the start.
    pub absent_regions: BTreeSet<RegionId>,
    /// This region and its current incarnation.
    pub local_origin: Origin,
    /// The region to pull from.
    pub peer: RegionId,
    /// The peer's nodes that may serve the stream, at least one.
    pub peer_nodes: Vec<NodeId>,
    /// The flow-control window: the credit that the peer starts with, in units of [`Change::weight`].
    pub window: u64,
    /// Maximum difference between clocks in milliseconds.
    pub skew_ms_max: u64,
    /// Time in milliseconds for which the link to a third region must be down before this peer is asked to relay.
    pub relay_after_ms: u64,
    /// The initial delay before reconnecting, in milliseconds. Doubles with each attempt up to `reconnect_ms_max`.
    pub reconnect_ms_min: u64,
    /// The longest delay before reconnecting, in milliseconds.
    pub reconnect_ms_max: u64,
}

impl InboxConfig {
    /// Creates a configuration with the default limits.
    pub fn new(
        group: GroupId,
        partitions: BTreeSet<PartitionId>,
        local_origin: Origin,
        peer: RegionId,
        peer_nodes: Vec<NodeId>,
    ) -> Self {
        Self {
            group,
            partitions,
            absent_regions: BTreeSet::new(),
            local_origin,
            peer,
            peer_nodes,
            window: 8 * 1024 * 1024,
            skew_ms_max: crate::stamp::SKEW_MS_MAX,
            relay_after_ms: 2_000,
            reconnect_ms_min: 50,
            reconnect_ms_max: 2_000,
        }
    }
}

/// The time of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct StepTime {
    /// Wall clock time, for stamps. May jump.
    pub wall_ms: u64,
    /// Monotonic time, for deadlines.
    pub monotonic_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LinkState {
    /// Connected, with at most [`super::LIVE_LAG_MAX`] missing changes.
    Live,
    /// Not connected, or with more missing changes.
    Lagging,
    /// The peer has truncated missing changes. A snapshot has been requested.
    NeedsSnapshot,
    /// A snapshot is being merged.
    Bootstrapping,
    /// The peer's changes are stamped ahead of this region's time, so one of the clocks is wrong.
    ClockQuarantine,
    /// The peer is fenced, so nothing is pulled.
    Fenced,
}

/// An event that the task which owns the inbox reports to it.
#[derive(Clone, Debug, PartialEq)]
pub enum InboxInput {
    /// The stream requested by [`InboxEffect::Open`] is open.
    Connected,
    /// The stream could not be opened, or it has ended.
    Disconnected,
    Message(SourceMessage),
    /// Positions that advanced, through this link, another link or a local write.
    Committed(Vec<(PartitionId, Origin, AppliedPosition)>),
    /// A proposal has ended. The positions that it committed were reported before, as [`InboxInput::Committed`].
    ProposalFinished {
        batch: u64,
    },
    /// This region's own link to a third region is up.
    SourceUp(RegionId),
    /// This region's own link to a third region is down.
    SourceDown(RegionId),
    /// The merge of a snapshot has begun.
    BootstrapStarted,
    /// The merge of a snapshot has succeeded or failed. Its positions were reported before, as [`InboxInput::Committed`].
    BootstrapFinished,
    /// The control plane fenced the peer.
    Fence,
    /// The control plane admits the peer again.
    Unfence,
    /// A deadline has passed.
    Tick,
}

/// An action that the task which owns the inbox must execute, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum InboxEffect {
    /// Open a stream to this node, and report `Connected` or `Disconnected`.
    Open(NodeId),
    /// Close the stream. `Disconnected` need not be reported, but does no harm.
    Close,
    /// Send a message on the stream.
    Send(ReceiverMessage),
    /// Propose changes to the group, and report `ProposalFinished`. Only one proposal is open at a time.
    Propose {
        /// The number of the batch, which `ProposalFinished` must repeat.
        batch: u64,
        /// The changes in causal order.
        changes: Vec<Change>,
    },
    /// Fetch a snapshot of this partition from the peer and merge it, and report the bootstrap inputs.
    FetchSnapshot(PartitionId),
    /// Notify the operators.
    Alarm(LinkAlarm),
}

/// A problem for the operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkAlarm {
    /// A change does not continue its origin's sequence.
    Gap { origin: Origin, expected: u64, actual: u64 },
    /// A change does not continue its origin's chain, because of damage or two histories of one origin.
    BrokenChain { origin: Origin, sequence: u64 },
    /// A change is invalid or was not requested.
    InvalidChange { origin: Origin, sequence: u64 },
    /// The peer sent more changes than its credit allows.
    CreditExceeded,
    /// A change is further in the future than clocks may differ.
    FutureTimestamp {
        origin: Origin,
        sequence: u64,
        /// The time by which it is ahead, in milliseconds.
        ahead_ms: u64,
    },
    /// A proposal ended without committing all of its changes.
    NotCommitted,
}
