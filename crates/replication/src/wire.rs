//! The messages of a pull stream between two regions. The receiver sends requests; the source sends changes.

use crate::Change;
use model::codec::{self, CodecError};
use model::{GroupId, Origin, PartitionId, RegionId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The applied version of each partition of a group.
pub type PartitionVersions = BTreeMap<PartitionId, VersionVector>;

/// A message from the receiver to the source. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReceiverMessage {
    /// Starts the stream. A later pull restarts it from the versions that are durable at the receiver.
    Pull {
        /// The group whose partitions are pulled.
        group: GroupId,
        /// The receiver's current incarnation. Its changes are not sent back, but those of earlier incarnations are.
        receiver: Origin,
        /// The versions that are durable at the receiver. Also counts as an acknowledgement.
        durable: PartitionVersions,
        /// Third regions whose changes this source must relay.
        relay: BTreeSet<RegionId>,
        /// The total credit, in units of [`Change::weight`].
        credit: u64,
    },
    /// Grants more credit.
    GrantCredit {
        /// The additional credit, in units of [`Change::weight`].
        credit: u64,
    },
    /// Acknowledges the versions that a quorum of the receiver's region has on disk, for the partitions that changed.
    Ack {
        /// The versions over all origins, including the receiver's own region.
        durable: PartitionVersions,
    },
    /// Names the partitions that the receiver wants, before the first pull. The source serves the named partitions that
    /// its group has, and lists each of them in its heads. Nodes of the fourth release omit this message until the
    /// cluster is adopted, and then get all partitions.
    Partitions(BTreeSet<PartitionId>),
}

/// A message from the source to the receiver. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SourceMessage {
    /// Changes in each origin's order. Within a partition they are also in causal order.
    Changes(Vec<Change>),
    /// The source's versions. They show the receiver's lag, and how much it would lose if the source disappeared.
    Heads(PartitionVersions),
    /// The receiver needs a snapshot of this partition: the source has truncated changes that it lacks, or never had the
    /// content of changes that the receiver made before it lost its disks.
    Truncated { partition: PartitionId, origin: Origin },
}

macro_rules! message {
    ($name:ident) => {
        impl $name {
            /// Encodes the message as one frame.
            pub fn encode(&self) -> Vec<u8> {
                codec::encode(self)
            }
            /// Decodes a frame. Never panics, whatever the bytes. Does not check the changes inside.
            pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                codec::decode(bytes)
            }
        }
    };
}
message!(ReceiverMessage);
message!(SourceMessage);
