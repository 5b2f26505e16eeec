//! Transactions with what their caller knows about their tables. A data group never reads the control plane.

use super::Transact;
use crate::draft::AuditDraft;
use crate::stock::Want;
use model::{EvolvedFields, FieldId, Hlc, RegionId, TableId};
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
    /// The version.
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
