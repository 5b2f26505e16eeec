//! The commands of a data group, and their outcomes.
//!
//! Everything in a command was decided before it was proposed, except what depends on the state.

mod checkpoint;
mod guarded;
mod outcome;
pub(crate) mod partition;
pub(crate) mod remove;
pub(crate) mod residence;
mod search;
pub(crate) mod snapshot;
pub(crate) mod write;

pub use checkpoint::{LeaseCheckpoint, RowUpdate};
pub use guarded::{Guard, GuardedWrite};
pub use outcome::{
    FieldDiff, IDEMPOTENCY_TTL_MS, IdempotencyRow, Outcome, ReadResult, RefusedTransactions, TransactionRefusal,
    WriteResult,
};
pub use search::{IndexSpan, RecordSearch, SearchPlan, TextOrder};
pub use write::{
    ConstraintsByTable, Deferral, DiffCommand, EvolvedTables, IdempotencyToken, OperationChange, RecordOperation,
    RecordTransaction, TableConstraints, ValueConditions, WriteCommand, WriteCommandV2, WriteCondition,
    platform_upsert,
};

use crate::draft::AuditDraft;
use model::{
    FieldHistories, FieldId, Index, MergeRule, NodeId, PartitionId, RegionId, TableId, TenantId, VersionVector,
};
use remove::{Fence, PurgeCommand};
use replication::Change;
use serde::{Deserialize, Serialize};
use snapshot::SnapshotCommand;
use std::collections::{BTreeMap, BTreeSet};
use write::StockHandover;

/// A command to a data group. New variants go last, and old ones stay because logs and older nodes have them.
///
/// A transaction has three forms: `Write` is the current one, `WriteV2` occurs in old logs, and `Transact` is the first
/// one, which the platform still uses for its own records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// A transaction of one tenant, in the form of feature version 1.
    Transact(RecordTransaction),
    /// A linearizable read at a position in the log: the fallback when the leader gives no read index.
    Read(ReadCommand),
    /// Only appends an entry to the audit log: a read, a login, a refusal.
    Audit(AuditDraft),
    /// Changes of other regions, in order.
    Replicate {
        /// The region that they were pulled from.
        from: RegionId,
        /// The changes. The flag tells whether this region may store the tenant's data.
        changes: Vec<(Change, bool)>,
    },
    /// The changes that another region has made durable.
    Acknowledge {
        region: RegionId,
        /// The last durable change of each origin, by partition.
        vectors: BTreeMap<PartitionId, VersionVector>,
    },
    /// Events of other systems, for the detector.
    Ingest(IngestCommand),
    /// Assigns a leased task to a node of the region. The previous lease ends.
    AssignLease { task: String, to: NodeId },
    /// Claims a task for one boot of the node that it was assigned to. A lease is bound to a boot because checkpoints
    /// that the process sent before a crash may still be on their way.
    ClaimLease {
        task: String,
        /// The epoch of the lease as assigned.
        epoch: u64,
        /// A random number generated at the start of the process.
        boot_id: u64,
    },
    /// The results of a node's work under a lease.
    Checkpoint(LeaseCheckpoint),
    /// Work on secondary indexes.
    Index(IndexCommand),
    /// A transaction of one tenant, in the form of feature version 2.
    WriteV2(WriteCommandV2),
    /// The audit log entries of reads that a node has served.
    ReadAudits(ReadAuditBatch),
    /// Work on the copy of a table.
    Copy(CopyCommand),
    /// A chunk of another region's snapshot, for a region that lacks changes which are purged from the change log.
    Snapshot(SnapshotCommand),
    /// Purges expired or erased data.
    Purge(PurgeCommand),
    /// A transaction of one tenant, with the constraints of its tables. The current form, since feature version 3.
    Write(WriteCommand),
    /// Raises a fence: writes built without knowing of a control plane decision are deferred. Since feature version 3.
    Fence(TenantId, Fence),
    /// Hands stock (units of a bounded counter) to another region. Since feature version 3.
    StockHandover(StockHandover),
    /// A step of moving a partition to another group. Since feature version 3.
    Move(partition::MoveCommand),
    /// A step of changing the regions of a tenant. Since feature version 3.
    Residence(residence::ResidenceCommand),
    /// Writes rows of a bucket if all guards hold. Since feature version 3.
    Guarded(GuardedWrite),
    /// Adds earlier entries of the audit log to the index of listens. Since feature version 4.
    IndexListens,
    /// A transaction that reports its differences, or its dry run. Since feature version 5.
    Diff(DiffCommand),
}

impl Command {
    /// Returns the tenant that the command serves; the platform's own tenant for work of the platform.
    pub const fn tenant(&self) -> TenantId {
        match self {
            Self::Transact(transaction) => transaction.tenant,
            Self::Read(read) => read.tenant,
            Self::WriteV2(WriteCommandV2 { transaction, .. }) | Self::Write(WriteCommand { transaction, .. }) => {
                transaction.tenant
            }
            Self::Diff(diff) => diff.write.transaction.tenant,
            Self::Fence(tenant, _) | Self::StockHandover(StockHandover { tenant, .. }) => *tenant,
            Self::Residence(command) => command.tenant,
            Self::Guarded(command) => command.tenant,
            _ => TenantId::PLATFORM,
        }
    }
}

/// The audit log entries of reads that a node has served. Each is written once, however often it arrives.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReadAuditBatch {
    pub node: NodeId,
    /// A random number generated at the start of the process.
    pub boot_id: u64,
    /// The number of the first read, counted from the start of the process.
    pub first_sequence: u64,
    /// The entries, in order, each with the time of the read in milliseconds.
    pub drafts: Vec<(u64, AuditDraft)>,
}

/// Work on the indexes of a table. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum IndexCommand {
    /// The table has exactly these indexes. Others are dropped, and new ones still have to be built.
    Define {
        tenant: TenantId,
        table: TableId,
        indexes: Vec<Index>,
        /// The number of days for which earlier versions of records are kept; 0 for none.
        history_days: u16,
        /// The fields whose type or merge rule was changed.
        evolved: FieldHistories,
    },
    /// Indexes the next batch of existing records, or removes the next batch of entries of a dropped index.
    Build { tenant: TenantId, table: TableId },
    /// A `Define` for this version of the table; ignored after one for a later version. Since feature version 3.
    Versioned(u32, Box<IndexCommand>),
}

/// A step of copying a table: begins the copy, or copies the next batch of records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyCommand {
    pub tenant: TenantId,
    /// The table that is copied.
    pub from: TableId,
    /// The new table. Earlier feature versions send `None` once the copy is complete.
    pub to: Option<TableId>,
    /// The fields to copy, with their merge rules and names.
    pub fields: BTreeMap<FieldId, (MergeRule, String)>,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    /// The version of the tables.
    pub schema_version: u32,
    /// The audit draft, with the new table as its resource. Each copied record gets its own entry.
    pub draft: AuditDraft,
}

/// Events received from other systems.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IngestCommand {
    /// The encoded raw events.
    pub events: Vec<Vec<u8>>,
    pub dedup: DedupKey,
    /// The audit draft of the request that brought them.
    pub draft: AuditDraft,
}

/// The deduplication of events that are delivered more than once.
///
/// New variants go last. The first two have the same encoding as the `Option` that earlier versions stored here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DedupKey {
    /// No deduplication.
    Off,
    /// By position, for sources that are read again in order after a crash: the stream, and each event's sequence.
    Positions(String, Vec<u64>),
    /// By an identity for each event. Events without one are always stored.
    Identities(Vec<Option<EventIdentity>>),
    /// By the client's idempotency key: all of the events are stored or none.
    Request(IdempotencyToken),
}

/// A hash that identifies an event for deduplication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventIdentity([u8; 16]);

impl EventIdentity {
    /// Hashes the parts that only this event has. `context` names the kind of parts.
    pub fn from_parts(context: &str, parts: &[&[u8]]) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key(context);
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Self(bytes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub holder: NodeId,
    /// The fencing token, which increases with each assignment and each claim.
    pub epoch: u64,
    /// The boot of the holder that claimed the lease; `None` before the claim.
    pub boot_id: Option<u64>,
    /// The number of the last checkpoint.
    pub last_checkpoint: u64,
}

/// A read of one record or of a range of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReadCommand {
    pub tenant: TenantId,
    pub table: TableId,
    pub select: RecordSelection,
    pub draft: AuditDraft,
}

/// A selection of records. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordSelection {
    /// One record.
    Key(String),
    /// Records with `from <= key < to`, after `after` if given.
    Range {
        from: String,
        /// The end of the range, exclusive.
        to: Option<String>,
        /// The key after which to continue.
        after: Option<String>,
        /// The highest number of records.
        limit: u32,
    },
    /// Records in the order of an index.
    Index(IndexRange),
    /// A selection for a caller with a [field mask](crate::records::mask). Since feature version 3.
    Masked(Box<RecordSelection>, BTreeSet<FieldId>),
    /// Records that fulfil a filter. Since feature version 3.
    Search(Box<RecordSearch>),
    /// Several records, in this order. Since feature version 3.
    Keys(Vec<String>),
    /// An `Index` or a `Search` that is ordered by texts, which index entries truncate. Since feature version 5.
    Ordered(Box<RecordSelection>, TextOrder),
}

/// A range of an index, and conditions that its records have to fulfil. Keys are those of index entries, without the
/// prefix that all entries of the index share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IndexRange {
    pub index: u16,
    pub from: Vec<u8>,
    /// The end of the range, exclusive; none for the end of the index.
    pub to: Option<Vec<u8>>,
    /// The key after which to continue.
    pub after: Option<Vec<u8>>,
    /// Whether the last records come first.
    pub descending: bool,
    pub conditions: Vec<model::index::Condition>,
    /// The fields whose type or merge rule was changed, as the caller knows them.
    pub evolved: FieldHistories,
    /// The highest number of records.
    pub limit: u32,
}

/// The stored size in bytes at which a page ends, after the current record.
pub const PAGE_BYTES: usize = 1024 * 1024;
