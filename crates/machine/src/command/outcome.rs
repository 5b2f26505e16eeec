//! The outcomes of commands.

use super::write::Deferral;
use model::{FieldId, Hlc, Record, Stamp, VersionVector};
use serde::{Deserialize, Serialize};

/// The outcome of a command. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The transaction is durable in this region.
    Written(WriteResult),
    /// The transaction was refused and changed nothing.
    Refused(TransactionRefusal),
    /// The records that were read, with the version vector at that time.
    Records(ReadResult),
    /// The command was executed and has no result.
    Done,
    /// The command could not be decoded, and changed nothing.
    Malformed,
    /// The result of storing changes of other regions, or ingested events.
    Applied {
        /// The number of changes or events that were stored. Events that were stored before do not count.
        count: u32,
        /// The reason why the remaining ones were refused.
        refused: Option<String>,
    },
    /// The lease of the checkpoint has ended: nothing was done.
    Fenced,
    /// The checkpoint took effect, except for some of its transactions.
    PartlyApplied(RefusedTransactions),
    /// Nothing was read, because other reads of the same entry have reached the size limit. The caller reads the local
    /// state after the entry was applied.
    ReadLimitReached,
    /// Like `Written`, with each operation's record as it is after the transaction.
    WrittenWithRecords(WriteResult, Vec<Option<Record>>),
    /// The transaction cannot be decided yet, and must be retried. Nothing was changed or audited.
    Deferred(Deferral),
    /// The fence is raised. The vector covers every write that this region accepted before it.
    FenceRaised(VersionVector),
    /// Stock was handed over by a change that the vector covers. The flag tells whether the request was met in full.
    HandedOver(VersionVector, bool),
    /// Nothing was done, because the group does not own the command's partition.
    Moved,
    Move(super::partition::MoveOutcome),
    Residence(super::residence::ResidenceOutcome),
    /// Like `Written`, with the differences that each operation makes. A dry run has no stamp and no versions.
    WrittenWithDiff(WriteResult, Vec<Vec<FieldDiff>>),
}

/// A field that reads differently after an operation. Null and no value are the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldDiff {
    pub field: FieldId,
    pub had_value: bool,
}

/// Transactions of a checkpoint that were refused.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
pub struct RefusedTransactions {
    pub count: u32,
    /// The first few of them, each with its resource and reason.
    pub examples: Vec<(String, TransactionRefusal)>,
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
pub struct ReadResult {
    /// The existing records, by key.
    pub records: Vec<(String, Record)>,
    /// The key to continue after, if there may be more records; for an index the key of its entry, in hexadecimal.
    pub next_cursor: Option<String>,
    /// The partition's version vector.
    pub vector: VersionVector,
}

/// The result of a durable transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteResult {
    pub stamp: Stamp,
    /// The partition's version vector after it.
    pub vector: VersionVector,
    /// For each operation: whether the record existed before, and its new version as the caller sees it.
    pub operations: Vec<(bool, Option<Stamp>)>,
    /// Whether this is the stored result of an earlier request with the same idempotency key.
    pub replayed: bool,
}

/// The reason why a transaction was refused. Numbers are indexes of operations. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionRefusal {
    /// The record does not exist.
    NotFound(u32),
    /// The record exists, and overwriting it needs a precondition.
    PreconditionRequired(u32),
    /// The precondition does not hold.
    PreconditionFailed(u32),
    /// The idempotency key was used for another request.
    IdempotencyReuse,
    /// The transaction exceeds the limits of a replicated change.
    TooLarge,
    /// The counter in this field would leave its range.
    OutOfRange(u32, FieldId),
    /// The records to change are too large together.
    RecordsTooLarge,
    /// Another record has the same values in the unique index with this id.
    NotUnique(u32, u16),
    /// The counter in this field would fall below zero, or this region's part of it would.
    BelowZero(u32, FieldId),
    /// The record is new, and needs a value in a field that the caller may not write. Since feature version 3.
    HiddenFieldRequired(u32),
    /// The record does not match the operation's filter. Since feature version 3.
    FilterMismatch(u32),
    /// The record is new, and needs a value in this field. Since feature version 3.
    FieldRequired(u32, FieldId),
}

/// The time for which results are kept for idempotency keys.
pub const IDEMPOTENCY_TTL_MS: u64 = 24 * 3600 * 1000;

/// The stored result of a request with an idempotency key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IdempotencyRow {
    /// The digest of the request; `None` if it came by a snapshot, or from a region of an earlier release.
    pub digest: Option<[u8; 32]>,
    pub result: WriteResult,
    /// The time of the transaction.
    pub hlc: Hlc,
}
