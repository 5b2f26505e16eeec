//! The commands that stop writes to data and remove it.

use crate::draft::AuditDraft;
use model::{Hlc, NodeId, Origin, PartitionId, TableId, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A fence for a tenant's writes. Raising it again changes nothing. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fence {
    /// Writes of the table have to know this version of it.
    Constraints(TableId, u32),
    /// Records of the table that were last changed before this time wait until the home region has judged them.
    Expiry(TableId, Hlc),
    /// The tenant takes no more writes.
    Tenant,
    /// Records are erased, with everything that this region has written to them so far.
    Records(ErasedRecords),
}

/// The records of an erasure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErasedRecords {
    /// The number of the erasure.
    pub erasure: u64,
    /// The time of the request, in Unix milliseconds.
    pub at_ms: u64,
    /// The keys, by table.
    pub keys: BTreeMap<TableId, BTreeSet<String>>,
    /// The changes that this region had made with its first fence, if the erasure was begun again.
    pub earlier: Option<VersionVector>,
    /// The audit draft.
    pub draft: AuditDraft,
}

/// A command that removes something. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ForgetCommand {
    /// Removes the change log up to these changes.
    Changes(Vec<(PartitionId, Origin, u64)>),
    /// Tells the first received event that a node still needs.
    Needs {
        node: NodeId,
        /// The number of the event.
        event: u64,
    },
    /// Removes received events before this number.
    Events(u64),
    /// Removes the results of requests whose time is over, by key.
    Requests(Vec<Vec<u8>>),
    /// Removes a tenant's conflicts that were found before this time.
    Conflicts(TenantId, Hlc),
    /// Removes these earlier versions of records.
    Versions(Vec<Vec<u8>>),
    /// Removes records of which only the deletion is left.
    Deletions {
        partition: PartitionId,
        /// The changes that all regions have.
        stable: VersionVector,
        /// Records that were deleted at this time or later stay. A clock that was ahead by less cannot have stamped the
        /// deletion later than the next write of the record, which would stay hidden where the deletion is still there.
        before: Hlc,
        /// The keys.
        records: Vec<Vec<u8>>,
    },
    /// Deletes records of a table or tenant that takes no more writes. This is a change like any other, for all regions.
    Records(Expired),
    /// Removes what is left of erased data.
    Erase(EraseCommand),
    /// Removes the entries of the audit log before this one.
    Entries(u64, AuditDraft),
    /// Deletes records whose time is over, in all regions, and spares writes that come meanwhile. Third edition.
    Expire(Expired),
}

/// Records of a table whose time is over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expired {
    pub tenant: TenantId,
    pub table: TableId,
    /// The version of the table.
    pub schema_version: u32,
    /// The keys, at most as many as a transaction has operations.
    pub keys: Vec<String>,
    /// Records that were changed at this time or later stay.
    pub before: Hlc,
    /// The audit draft. The entry does not contain the values, which would then be kept longer than the records.
    pub draft: AuditDraft,
}

/// A command that removes what is left of erased data. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum EraseCommand {
    /// Removes rows of records of which nothing is visible, by key. Unlike a forgotten deletion, the totals of counters go
    /// too: nobody may use the keys again.
    Remains(Vec<Vec<u8>>),
    /// Removes rows beside the records: earlier versions, conflicts, answers to requests, and the old and new values of audit
    /// log entries.
    Rows(Vec<(u8, Vec<u8>)>),
    /// Removes everything that belongs to a tenant, except for its records.
    Tenant(TenantId),
}
