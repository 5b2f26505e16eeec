//! The commands that stop writes to data (fences, see [`crate::retention::fence`]) and purge it (see
//! [`crate::retention::cleanup`]).

use crate::draft::AuditDraft;
use model::{FieldHistories, FieldId, Hlc, NodeId, Origin, PartitionId, RegionId, TableId, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A fence for a tenant's writes. Raising it again changes nothing. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fence {
    /// Writes that were built from an older version of the table than this one are deferred.
    Constraints(TableId, u32),
    /// Writes of records last changed before this time are deferred until the home region has decided on their expiry.
    Expiry(TableId, Hlc),
    /// The tenant takes no more writes.
    Tenant,
    /// Erases these records, including everything that this region has written to them so far.
    Erasure(RecordErasure),
    /// Writes of records whose time in `field` is before `before` are deferred until the home region has deleted them.
    /// It includes `Constraints` for `version`, because a write from an older table may not know the field.
    FieldExpiry { table: TableId, version: u32, field: FieldId, before: Hlc },
    /// Like `Erasure`, for an erasure that a restore has restarted. The first fences distinguish erased writes from new
    /// ones. Since feature version 4.
    RestartedErasure(RecordErasure, FirstFences),
}

/// The changes that each region had made at its first fence for an erasure.
pub type FirstFences = BTreeMap<RegionId, VersionVector>;

/// The records of an erasure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordErasure {
    /// The number of the erasure.
    pub erasure: u64,
    /// The time of the request, in Unix milliseconds.
    pub requested_ms: u64,
    pub keys: BTreeMap<TableId, BTreeSet<String>>,
    /// This region's changes at its first fence for the erasure, if a restore has restarted the erasure.
    pub first_fence: Option<VersionVector>,
    pub draft: AuditDraft,
}

/// A command that purges data. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PurgeCommand {
    /// Truncates the change log of each partition and origin, up to and including this sequence.
    Changes(Vec<(PartitionId, Origin, u64)>),
    /// Records the first received event that a node still needs.
    RetainEvents { node: NodeId, event: u64 },
    /// Removes received events before this number.
    Events(u64),
    /// Removes the expired results of idempotent requests, by row key.
    IdempotencyRows(Vec<Vec<u8>>),
    /// Removes a tenant's conflicts that were found before this time.
    Conflicts(TenantId, Hlc),
    /// Removes these earlier versions of records.
    Versions(Vec<Vec<u8>>),
    /// Removes records of which only the tombstone is left.
    Tombstones {
        partition: PartitionId,
        /// The changes that all regions have.
        stable: VersionVector,
        /// Tombstones of this time or later stay. The delay covers clock skew: a tombstone from a fast clock may be
        /// later than the next write of its record, and would hide that write only in the regions that still have it.
        before: Hlc,
        /// The keys.
        records: Vec<Vec<u8>>,
    },
    /// Deletes records of a table or tenant that takes no more writes. This is a change like any other, for all
    /// regions.
    Records(ExpiredRecords),
    /// Removes what is left of erased data.
    Erase(EraseCommand),
    /// Removes the entries of the audit log before this one.
    AuditEntries(u64, AuditDraft),
    /// Deletes expired records in all regions, and spares concurrent writes. Since feature version 3.
    Expire(ExpiredRecords),
    /// Like `Expire`, but compares the time in a field with [`ExpiredRecords::before`]. Since feature version 3.
    ExpireByField(ExpiredRecords, FieldExpiry),
    /// Sets stock to zero if it is below. Since feature version 4.
    WriteOffStock(OverdrawnStock),
}

/// Stock that is below zero, because a region has spent units that an erasure has removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OverdrawnStock {
    pub tenant: TenantId,
    pub table: TableId,
    pub key: String,
    pub field: FieldId,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    pub draft: AuditDraft,
}

/// The field by which records expire.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FieldExpiry {
    pub field: FieldId,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    /// The changes that every region had before it raised its fence. The fence may not have protected a record whose
    /// time was written later, so that one stays.
    pub fenced_vector: VersionVector,
}

/// Records of one table that are to be deleted because they have expired.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExpiredRecords {
    pub tenant: TenantId,
    pub table: TableId,
    pub schema_version: u32,
    /// The keys of the records, at most as many as a transaction has operations.
    pub keys: Vec<String>,
    /// Records that were changed at this time or later stay.
    pub before: Hlc,
    /// The audit draft. The entry does not contain the values, which would then be kept longer than the records.
    pub draft: AuditDraft,
}

/// A command that removes what is left of erased data. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum EraseCommand {
    /// Removes the rows of deleted records, by row key. Unlike [`PurgeCommand::Tombstones`], it also removes the totals
    /// of counters: nobody may use the keys again, as in an erased tenant or a destroyed table.
    DeletedRecords(Vec<Vec<u8>>),
    /// Removes rows by keyspace and key: earlier versions, conflicts, results of requests, and values of audit entries.
    Rows(Vec<(u8, Vec<u8>)>),
    /// Removes everything that belongs to a tenant, except for its records.
    Tenant(TenantId),
    /// Replaces the lists of keys that audit entries have as their values, by index. Since feature version 5.
    AuditKeyLists(Vec<(u64, Vec<u8>)>),
}
