//! The command with which a topic writes rows of its own format into a tenant's table.

use super::write::ResidenceInfo;
use crate::draft::AuditDraft;
use model::{Stamp, TableId, TenantId};
use replication::Op;
use serde::{Deserialize, Serialize};

/// Operations that become one change if all guards hold. Unlike a transaction, it brings its own entries for the audit
/// log, so that the values of the rows stay out of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GuardedWrite {
    pub tenant: TenantId,
    /// The table to which the guards refer.
    pub table: TableId,
    /// `None` in a cluster that is not adopted.
    pub residence: Option<ResidenceInfo>,
    pub guards: Vec<Guard>,
    pub ops: Vec<Op>,
    pub drafts: Vec<AuditDraft>,
}

/// A condition on the state. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// The key has neither a record nor a tombstone.
    KeyUnused(String),
    /// The record exists in this version.
    AtVersion(String, Stamp),
    /// The first entry of an index from `from` on and before `to` is that of this record, or there is none.
    FirstInIndex { index: u16, from: Vec<u8>, to: Vec<u8>, key: Option<String> },
    /// The leader's clock has not reached this time, in Unix milliseconds.
    BeforeDeadline(u64),
}
