//! Transactions, and what their caller knows about their tables. A data group never reads the control plane.

use crate::draft::AuditDraft;
use model::filter::Filter;
use model::{FieldHistories, FieldId, Hlc, MergeRule, RegionId, Stamp, TableId, TenantId, Value};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A transaction with the constraints of its tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteCommand {
    pub transaction: RecordTransaction,
    /// The tables that it changes.
    pub tables: ConstraintsByTable,
    /// The tenant's home region.
    pub home: RegionId,
    /// Whether all other regions were asked for stock just now, so that a lack of it is final.
    pub has_requested_stock: bool,
    /// Set if the response contains the written records: the audit draft of that read.
    pub read_audit: Option<AuditDraft>,
    /// `None` in a cluster that is not adopted.
    pub residence: Option<ResidenceInfo>,
}

/// A transaction whose outcome names the fields that it changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DiffCommand {
    pub write: WriteCommand,
    /// Set if no record may change: the audit drafts of the reads that the outcome amounts to.
    pub dry_run: Option<Vec<AuditDraft>>,
}

/// A tenant's regions as the node that took the request knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResidenceInfo {
    /// See [`model::topology::Residence::epoch`].
    pub epoch: u64,
    /// The stock of any other region belongs to the home.
    pub regions: Vec<RegionId>,
    /// Whether the transaction may take effect in the home region only.
    pub is_strong: bool,
}

impl WriteCommand {
    /// Returns whether the metrics count this transaction as an [`WriteCommandV2`].
    pub fn counts_as_v2(&self) -> bool {
        self.read_audit.is_some()
            || self.tables.values().any(|table| !table.stock_fields.is_empty() || !table.evolved.is_empty())
    }
}

pub type ConstraintsByTable = BTreeMap<TableId, TableConstraints>;

/// A table as the node that took the request knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableConstraints {
    pub version: u32,
    /// The counters that must not fall below zero.
    pub stock_fields: BTreeSet<FieldId>,
    /// The ids of the unique indexes.
    pub unique_indexes: Vec<u16>,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    /// Records last changed before this time have expired; zero if none expire.
    pub expires_before: Hlc,
    /// The values that new records get in the fields that the caller may not write.
    pub hidden_defaults: Vec<(FieldId, MergeRule, Value)>,
    /// Whether new records need a value in a field that the caller may not write.
    pub requires_hidden: bool,
}

/// The reason why a transaction cannot be decided yet. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// The node that took the request does not know of a constraint, or that the tenant is deleted or moves.
    Outdated,
    /// A unique index does not have all records yet.
    IndexNotReady,
    /// The home region is deciding whether a record expires.
    Expiring,
    /// Other regions have, or may have, stock that the transaction takes.
    StockNeeded(Vec<StockShortfall>),
}

/// The form of [`WriteCommand`] in feature version 2. It has bounded counters and field histories, but no fences and no
/// handover of stock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteCommandV2 {
    pub transaction: RecordTransaction,
    /// The counters that must not fall below zero.
    pub stock_fields: BTreeSet<(TableId, FieldId)>,
    /// The fields whose type or merge rule was changed, as the caller knows them.
    pub evolved: EvolvedTables,
    /// Set if the response contains the written records: the audit draft of that read.
    pub read_audit: Option<AuditDraft>,
}

/// The changed fields of several tables.
pub type EvolvedTables = BTreeMap<TableId, FieldHistories>;

/// Stock that a transaction lacks in its region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StockShortfall {
    pub table: TableId,
    pub key: String,
    /// The counter.
    pub field: FieldId,
    /// The missing amount.
    pub amount: i64,
}

/// Another region's request for stock (units of a bounded counter). Executing it twice is safe: it only moves more.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StockHandover {
    pub tenant: TenantId,
    /// The region that asks.
    pub to: RegionId,
    /// The tenant's home region.
    pub home: RegionId,
    /// The number of the tenant's regions. At least `held / regions` is handed over, so that requests stay rare.
    pub region_count: u16,
    /// The stock, at most one counter of each record.
    pub shortfalls: Vec<StockShortfall>,
    /// The fields whose type or merge rule was changed.
    pub evolved: EvolvedTables,
    pub draft: AuditDraft,
    /// The residence known to the transaction that lacks the stock.
    pub residence: Option<ResidenceInfo>,
}

/// A transaction: all operations take effect, or none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordTransaction {
    pub tenant: TenantId,
    /// The version of the tables that the operations were made for.
    pub schema_version: u32,
    /// The operations, in order.
    pub operations: Vec<RecordOperation>,
    /// The client's idempotency key with a digest of the request.
    pub idempotency: Option<IdempotencyToken>,
    /// The common part of the audit log entries. Each operation gets its own entry.
    pub draft: AuditDraft,
    /// The trace that the transaction belongs to, if it is recorded.
    pub trace: Option<replication::ChangeTrace>,
}

/// Returns a transaction on one record of the platform.
pub fn platform_upsert(
    table: TableId,
    key: String,
    condition: WriteCondition,
    set: Vec<(FieldId, MergeRule, Value)>,
    draft: AuditDraft,
) -> RecordTransaction {
    let resource = draft.resource.clone().unwrap_or_else(|| format!("platform/{}/{key}", table.get()));
    let change = OperationChange::Upsert { set, increment: Vec::new() };
    let operation =
        RecordOperation { table, key, condition, visible_fields: None, change, resource, field_names: BTreeMap::new() };
    RecordTransaction {
        tenant: TenantId::PLATFORM,
        schema_version: 1,
        operations: vec![operation],
        idempotency: None,
        draft,
        trace: None,
    }
}

/// One operation of a transaction: a precondition and a change of one record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordOperation {
    pub table: TableId,
    pub key: String,
    pub condition: WriteCondition,
    /// The fields that the caller may see, which determine the entity tag; `None` for all.
    pub visible_fields: Option<BTreeSet<FieldId>>,
    pub change: OperationChange,
    /// The name of the record in the audit log.
    pub resource: String,
    /// The names of the fields in the audit log.
    pub field_names: BTreeMap<FieldId, String>,
}

/// A change of a record. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OperationChange {
    /// Replaces the fields that the caller may see; omitted ones are removed (set to null in feature version 1).
    Put(Vec<(FieldId, MergeRule, Value)>),
    /// Changes some fields.
    Patch {
        set: Vec<(FieldId, MergeRule, Value)>,
        /// The amounts to add to counters.
        increment: Vec<(FieldId, i64)>,
    },
    /// Changes some fields, and creates the record if it does not exist. Used for the platform's own tables.
    Upsert {
        set: Vec<(FieldId, MergeRule, Value)>,
        /// The amounts to add to counters.
        increment: Vec<(FieldId, i64)>,
    },
    Delete,
    /// Changes nothing; only the precondition is checked.
    Check,
    /// Changes some fields, and creates the record by the rules of its table if it does not exist. Since feature
    /// version 3.
    CreateOrPatch {
        set: Vec<(FieldId, MergeRule, Value)>,
        /// The amounts to add to counters.
        increment: Vec<(FieldId, i64)>,
        /// The values that only a new record gets.
        defaults: Vec<(FieldId, MergeRule, Value)>,
        /// A required field in which a new record would have no value.
        missing: Option<FieldId>,
    },
}

/// The precondition of an operation. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WriteCondition {
    Always,
    /// For a put without a precondition: it may create the record, but not overwrite it.
    NoBlindOverwrite,
    /// The record exists.
    Exists,
    /// The record does not exist.
    Absent,
    /// The record exists and has one of these versions.
    AtVersion(Vec<Stamp>),
    /// The record does not exist, or has none of these versions.
    NotAtVersion(Vec<Stamp>),
    /// The record is new, and the state machine [generates its key](crate::records::generated). Since feature version
    /// 3.
    NewKey,
    /// Another condition, with conditions on the record's values. Since feature version 3.
    OnValues(Box<ValueConditions>),
}

/// The conditions on the values of a record. They apply only if it exists.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ValueConditions {
    /// The condition on its existence and version.
    pub base: WriteCondition,
    /// The client's filter, with the names of its fields for the audit log.
    pub filter: Option<(Filter, Vec<String>)>,
    /// The field at whose time the record is deleted; `None` under a legal hold.
    pub expires_at: Option<FieldId>,
}

/// An idempotency key with the digest of its request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyToken {
    /// The key. In a transaction it is the request id of the change, which [`Self::split`] reads.
    pub key: String,
    pub digest: [u8; 32],
}

impl IdempotencyToken {
    /// Appends the digest to the key, so that the change takes it to other regions.
    #[must_use]
    pub fn with_digest_in_key(self) -> Self {
        Self { key: self.key + &hex::encode(self.digest), ..self }
    }

    /// Returns the key in a request id, and the digest if [`Self::with_digest_in_key`] has appended it.
    pub fn split(id: &str) -> (&str, Option<[u8; 32]>) {
        let mut digest = [0; 32];
        match id.split_at_checked(id.len().saturating_sub(2 * digest.len())) {
            Some((key, rest)) if !key.is_empty() && hex::decode_to_slice(rest, &mut digest).is_ok() => {
                (key, Some(digest))
            }
            _ => (id, None),
        }
    }

    /// Returns the key under which the result is stored.
    pub(crate) fn stored_key(&self) -> &str {
        Self::split(&self.key).0
    }
}

/// The default for tables that a command does not describe: no constraints.
pub(crate) static NO_CONSTRAINTS: TableConstraints = TableConstraints {
    version: 0,
    stock_fields: BTreeSet::new(),
    unique_indexes: Vec::new(),
    evolved: BTreeMap::new(),
    expires_before: Hlc::ZERO,
    hidden_defaults: Vec::new(),
    requires_hidden: false,
};

/// The constraints against which a transaction is checked, whatever form its command has.
#[derive(Default)]
pub(crate) struct WriteConstraints {
    pub(crate) tables: ConstraintsByTable,
    /// The tenant's home region; `None` before feature version 3, and for the platform's own records.
    pub(crate) home: Option<RegionId>,
    /// See [`crate::command::WriteCommand::has_requested_stock`].
    pub(crate) has_requested_stock: bool,
    pub(crate) residence: Option<ResidenceInfo>,
}

impl WriteConstraints {
    pub(crate) fn table(&self, table: TableId) -> &TableConstraints {
        self.tables.get(&table).unwrap_or(&NO_CONSTRAINTS)
    }

    /// Returns whether the transaction is correct only with the tenant's current home and regions.
    pub(crate) fn depends_on_regions(&self) -> bool {
        let has_stock = self.tables.values().any(|table| !table.stock_fields.is_empty());
        self.home.is_some() && (has_stock || self.residence.as_ref().is_none_or(|residence| residence.is_strong))
    }
}
