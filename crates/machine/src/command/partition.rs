//! The commands that move a partition to another group, and their outcomes. Each command is safe to repeat.

use bytes::Bytes;
use model::{GroupId, Hlc, Origin, PartitionId, RegionId, VersionVector};
use replication::AppliedPosition;
use replication::convergence::DigestSum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One attempt to move a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveAttempt {
    pub partition: PartitionId,
    pub from: GroupId,
    pub to: GroupId,
    /// The generation that the partition has after the move: higher than any that either group has known.
    pub generation: u64,
    /// The number that the target has given to the attempt. A higher one ends all earlier attempts.
    pub number: u64,
}

/// One step of a move; [`crate::partitions`] gives their order. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MoveCommand {
    /// To the target: discards an earlier import, and begins a new attempt.
    Start {
        partition: PartitionId,
        from: GroupId,
        /// The generation of the source's ownership.
        generation: u64,
        /// The epoch of the topology that asks for the move.
        epoch: u64,
    },
    /// To the target: the next chunk of an encoded batch of writes, which takes effect with its last chunk.
    Import { attempt: MoveAttempt, sequence: u64, bytes: Bytes, is_last: bool },
    /// To the source: stops serving.
    Seal(MoveAttempt),
    /// To the target: begins to serve, if its records are those of the source.
    Open(MoveAttempt, SealedPartition),
    /// To the target: ends an attempt for good, unless it has opened.
    Abort(MoveAttempt),
    /// To the source, after an abort: serves again.
    Unseal(MoveAttempt),
    /// To the source, after the target has opened: deletes the rows.
    Release(MoveAttempt),
    /// To the home group: this group has had the partition in this generation.
    Route { partition: PartitionId, group: GroupId, generation: u64 },
    /// Like `Start`, but keeps the rows of an earlier import. The source has to compare them with its own.
    Resume { partition: PartitionId, from: GroupId, generation: u64, epoch: u64 },
}

/// The state of a sealed partition that the target needs in addition to the imported rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SealedPartition {
    /// The number of chunks, by which the target knows that it has the last one.
    pub(crate) chunk_count: u64,
    /// The sum of the records' hashes. The target computes its own from the imported rows, and opens only if they
    /// agree.
    pub(crate) sum: DigestSum,
    /// The source's clock, so that the target's next stamps follow those in the records.
    pub(crate) hlc: Hlc,
    /// The last change of each origin, from which the target continues its sequence and hash chain.
    pub(crate) positions: BTreeMap<Origin, AppliedPosition>,
    /// The changes whose effects snapshots of other regions may have put into the records, ahead of `positions`.
    pub(crate) merged_vector: Option<VersionVector>,
    /// The encoded progress of snapshots from other regions, so that they resume in the target.
    pub(crate) transfers: BTreeMap<RegionId, Vec<u8>>,
    /// The changes that each other region has confirmed. Remote durability and purges go by them.
    pub(crate) progress: BTreeMap<RegionId, VersionVector>,
}

/// The outcome of a [`MoveCommand`]. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveOutcome {
    /// The command has taken effect, now or earlier.
    Done,
    Started(MoveAttempt),
    /// The chunk is stored. The number is the size of the target's audit log, which grows while it serves clients.
    Imported(u64),
    /// The target has opened the partition, now or earlier.
    Opened,
    /// The target will never open this attempt.
    Aborted,
    /// The command is not valid for the current ownership. Nothing was done.
    Refused,
    /// The imported records are not those of the source. Nothing was done.
    HashMismatch,
}
