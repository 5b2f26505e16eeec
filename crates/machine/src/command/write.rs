//! Transactions, and what their caller knows about their tables. A data group never reads the control plane.

use crate::draft::AuditDraft;
use model::{EvolvedFields, FieldId, Hlc, Merge, RegionId, Stamp, TableId, TenantId, Value};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A transaction with the constraints of its tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Write {
    /// The transaction.
    pub transact: Transact,
    /// The tables that it changes.
    pub tables: KnownTables,
    /// The tenant's home region.
    pub home: RegionId,
    /// Whether all other regions were asked for stock just now, so that a lack of it is final.
    pub has_asked: bool,
    /// The audit draft of reading the records that the transaction leaves, if the caller gets them.
    pub view: Option<AuditDraft>,
}

impl Write {
    /// Returns whether the second edition needs an [`Exact`] for this transaction.
    pub fn is_exact(&self) -> bool {
        self.view.is_some() || self.tables.values().any(|table| !table.floors.is_empty() || !table.evolved.is_empty())
    }
}

/// The tables of a transaction.
pub type KnownTables = BTreeMap<TableId, KnownTable>;

/// A table as the node that took the request knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KnownTable {
    pub version: u32,
    /// The counters that must not fall below zero.
    pub floors: BTreeSet<FieldId>,
    /// The ids of the unique indexes.
    pub unique: Vec<u16>,
    /// The fields whose type or merge rule was changed.
    pub evolved: EvolvedFields,
    /// The time before which unchanged records are over; zero if none expire.
    pub expires_before: Hlc,
}

/// The reason why a transaction cannot be judged yet. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// The node that took the request does not know of a constraint, or of the tenant's end.
    Outdated,
    /// A unique index does not have all records yet.
    Index,
    /// The home region is deciding whether a record expires.
    Expiring,
    /// Other regions have, or may have, stock that the transaction takes.
    Stock(Vec<Want>),
}

/// A transaction of the second edition with further checks, or with an answer that has the records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exact {
    /// The transaction.
    pub transact: Transact,
    /// The counters that must not fall below zero.
    pub floors: BTreeSet<(TableId, FieldId)>,
    /// The fields whose type or merge rule was changed, as the caller knows them.
    pub evolved: EvolvedTables,
    /// The audit draft of reading the records that the transaction leaves, if the caller gets them.
    pub view: Option<AuditDraft>,
}

/// The changed fields of several tables.
pub type EvolvedTables = BTreeMap<TableId, EvolvedFields>;

/// Stock that a transaction lacks in its region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    pub table: TableId,
    /// The key of the record.
    pub key: String,
    /// The counter.
    pub field: FieldId,
    /// The missing amount.
    pub amount: i64,
}

/// The request of another region for stock. Carrying it out twice only moves more.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Handover {
    pub tenant: TenantId,
    /// The region that asks.
    pub to: RegionId,
    /// The tenant's home region.
    pub home: RegionId,
    /// The number of the tenant's regions. A region hands over its share for each of them at least, so that it is not asked
    /// for every unit.
    pub regions: u16,
    /// The stock, at most one counter of each record.
    pub wants: Vec<Want>,
    /// The fields whose type or merge rule was changed.
    pub evolved: EvolvedTables,
    /// The audit draft.
    pub draft: AuditDraft,
}

/// A transaction: all operations take effect, or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Transact {
    pub tenant: TenantId,
    /// The version of the tables that the operations were made for.
    pub schema_version: u32,
    /// The operations, in order.
    pub operations: Vec<RecordOperation>,
    /// The client's idempotency key with a digest of the request.
    pub idempotency: Option<Idempotency>,
    /// The common part of the audit log entries. Each operation gets its own entry.
    pub draft: AuditDraft,
    /// The trace that the transaction belongs to, if it is recorded.
    pub trace: Option<replication::Trace>,
}

/// Returns a transaction on one record of the platform.
pub fn record(
    table: TableId,
    key: String,
    condition: Condition,
    set: Vec<(FieldId, Merge, Value)>,
    draft: AuditDraft,
) -> Transact {
    let resource = draft.resource.clone().unwrap_or_else(|| format!("platform/{}/{key}", table.get()));
    let change = OperationChange::Upsert { set, increment: Vec::new() };
    let operation = RecordOperation { table, key, condition, seen: None, change, resource, names: BTreeMap::new() };
    Transact {
        tenant: TenantId::PLATFORM,
        schema_version: 1,
        operations: vec![operation],
        idempotency: None,
        draft,
        trace: None,
    }
}

/// An operation on one record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordOperation {
    pub table: TableId,
    /// The key of the record.
    pub key: String,
    /// The precondition.
    pub condition: Condition,
    /// The fields that the caller may see, which determine the entity tag; `None` for all.
    pub seen: Option<BTreeSet<FieldId>>,
    pub change: OperationChange,
    /// The name of the record in the audit log.
    pub resource: String,
    /// The names of the fields in the audit log.
    pub names: BTreeMap<FieldId, String>,
}

/// A change of a record. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OperationChange {
    /// Replaces the fields that the caller may see; omitted ones are removed. In the first edition they become null.
    Put(Vec<(FieldId, Merge, Value)>),
    /// Changes some fields.
    Patch {
        /// The new values.
        set: Vec<(FieldId, Merge, Value)>,
        /// The amounts to add to counters.
        increment: Vec<(FieldId, i64)>,
    },
    /// Changes some fields, and creates the record if it does not exist. Used for the platform's own tables.
    Upsert {
        /// The new values.
        set: Vec<(FieldId, Merge, Value)>,
        /// The amounts to add to counters.
        increment: Vec<(FieldId, i64)>,
    },
    /// Deletes the record.
    Delete,
    /// Changes nothing; only the precondition is checked.
    Check,
}

/// The precondition of an operation. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// No precondition.
    Nothing,
    /// For a put without a precondition: it may create the record, but not overwrite it.
    BeAbsentOrStated,
    /// The record exists.
    Exist,
    /// The record does not exist.
    BeAbsent,
    /// The record exists and has one of these versions.
    BeAt(Vec<Stamp>),
    /// The record does not exist, or has none of these versions.
    NotBeAt(Vec<Stamp>),
}

/// An idempotency key with the digest of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The client's key.
    pub key: String,
    /// The digest of the request.
    pub digest: [u8; 32],
}

/// For tables of which a command says nothing.
pub(crate) static PLAIN: KnownTable = KnownTable {
    version: 0,
    floors: BTreeSet::new(),
    unique: Vec::new(),
    evolved: BTreeMap::new(),
    expires_before: Hlc::ZERO,
};

/// The rules by which a transaction is judged.
#[derive(Default)]
pub(crate) struct Rules {
    pub(crate) tables: KnownTables,
    /// The tenant's home region; `None` for commands of earlier editions, and for the platform's own records.
    pub(crate) home: Option<RegionId>,
    /// See [`crate::command::Write::has_asked`].
    pub(crate) has_asked: bool,
}

impl Rules {
    pub(crate) fn of(&self, table: TableId) -> &KnownTable {
        self.tables.get(&table).unwrap_or(&PLAIN)
    }
}
