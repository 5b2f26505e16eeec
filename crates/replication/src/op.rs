//! The operations of a transaction in the form in which every region applies them.
//!
//! Invariant: each operation contains the merge rules of its fields, so a region can apply it without the table's
//! schema.

use model::counter::Totals;
use model::{FieldId, MergeRule, RegionId, Stamp, TableId, Value, limit};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    pub table: TableId,
    pub key: String,
    pub kind: OpKind,
}

/// The kind of change to a record. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OpKind {
    /// Writes some fields. Creates the record if it does not exist.
    Upsert {
        /// The written fields, each at most once.
        fields: Vec<(FieldId, FieldWrite)>,
    },
    /// Deletes the record.
    Delete {
        /// The counter values that the delete observed and therefore subtracts. Filled in by
        /// [`crate::with_observed_state`].
        observed: BTreeMap<FieldId, Totals>,
    },
    /// Deletes the values stamped up to `until`, for expiry and erasure. Unlike a deletion it spares later writes that
    /// its writer had not seen, and never conflicts. Since feature version 3.
    Purge {
        /// The stamp of the last change whose values are deleted; it becomes the tombstone.
        until: Stamp,
        /// The totals to subtract from counters.
        observed: BTreeMap<FieldId, Totals>,
    },
}

/// A write of one field. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FieldWrite {
    /// Sets a value that is merged with concurrent values by `merge`, which is never [`MergeRule::Counter`].
    Set {
        value: Value,
        /// The merge rule of the field.
        merge: MergeRule,
    },
    /// Increments a counter.
    Increment {
        /// The increment, which may be negative.
        by: i64,
    },
    /// Sets a counter. Increments that the writer had not seen are added to the value. Since feature version 3.
    Reset {
        to: i64,
        /// The totals that the value replaces. Filled in by [`crate::with_observed_state`].
        observed: Totals,
        /// Whether the counter was invisible before. The value then counts as an increment, and adds to others.
        is_new: bool,
    },
    /// Moves stock to another region's account. The counter's value and version stay. Since feature version 3.
    Handover { to: RegionId, amount: i64 },
}

/// An error that rejects the operations of a transaction. `index` is the position of the invalid operation, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpError {
    /// There are more than [`limit::TRANSACTION_OPERATIONS_MAX`] operations.
    #[error("{count} operations; a transaction has at most {max}", max = limit::TRANSACTION_OPERATIONS_MAX)]
    TooManyOps { count: usize },
    /// A key is empty or longer than [`limit::KEY_BYTES_MAX`].
    #[error("operation {index}: a key must have 1 to {max} bytes", max = limit::KEY_BYTES_MAX)]
    InvalidKey { index: usize },
    /// Two operations refer to one record.
    #[error("operation {index}: this record already has an operation in the transaction")]
    DuplicateRecord { index: usize },
    /// A field is given twice, or there are more than [`limit::FIELDS_MAX`] fields.
    #[error("operation {index}: a field is given twice, or there are more than {max}", max = limit::FIELDS_MAX)]
    InvalidFields { index: usize },
    /// A value is longer than [`limit::VALUE_BYTES_MAX`].
    #[error("operation {index}: a value has at most {max} bytes", max = limit::VALUE_BYTES_MAX)]
    ValueTooLarge { index: usize },
    /// The operation sets a counter, which can only be incremented.
    #[error("operation {index}: a counter cannot be set, only incremented")]
    SetOnCounter { index: usize },
}

impl Op {
    /// Returns the weight for flow control: roughly the encoded size in bytes, with estimates for the fixed parts.
    pub fn weight(&self) -> usize {
        let content: usize = match &self.kind {
            OpKind::Upsert { fields } => fields.iter().map(|(_, write)| write.weight()).sum(),
            OpKind::Delete { observed } | OpKind::Purge { observed, .. } => {
                observed.values().map(|totals| 8 + totals.len() * 24).sum()
            }
        };
        self.key.len() + 16 + content
    }
    /// Returns whether the operation only hands stock to other regions, which no reader can see.
    pub fn is_handover(&self) -> bool {
        let is_handover_write = |(_, write): &(FieldId, FieldWrite)| matches!(write, FieldWrite::Handover { .. });
        matches!(&self.kind, OpKind::Upsert { fields } if fields.first().is_some_and(is_handover_write))
    }
    pub fn upsert(table: TableId, key: impl Into<String>, fields: Vec<(FieldId, FieldWrite)>) -> Self {
        Self { table, key: key.into(), kind: OpKind::Upsert { fields } }
    }
    /// Creates an operation that deletes a record. [`crate::with_observed_state`] adds the observed counter values.
    pub fn delete(table: TableId, key: impl Into<String>) -> Self {
        Self { table, key: key.into(), kind: OpKind::Delete { observed: BTreeMap::new() } }
    }
}

impl FieldWrite {
    fn weight(&self) -> usize {
        match self {
            Self::Set { value, .. } => value.size_bytes() + 8,
            Self::Increment { .. } | Self::Handover { .. } => 12,
            Self::Reset { observed, .. } => 12 + observed.len() * 24,
        }
    }
}

/// Checks the rules that every region relies on: limits, one operation per record, one write per field.
pub fn validate_ops(ops: &[Op]) -> Result<(), OpError> {
    if ops.len() > limit::TRANSACTION_OPERATIONS_MAX {
        return Err(OpError::TooManyOps { count: ops.len() });
    }
    let mut seen = BTreeSet::new();
    for (index, op) in ops.iter().enumerate() {
        if op.key.is_empty() || op.key.len() > limit::KEY_BYTES_MAX {
            return Err(OpError::InvalidKey { index });
        }
        if !seen.insert((op.table, op.key.as_str())) {
            return Err(OpError::DuplicateRecord { index });
        }
        match &op.kind {
            OpKind::Upsert { fields } => validate_fields(index, fields)?,
            OpKind::Delete { observed } if observed.len() > limit::FIELDS_MAX => {
                return Err(OpError::InvalidFields { index });
            }
            OpKind::Delete { .. } | OpKind::Purge { .. } => {}
        }
    }
    Ok(())
}

fn validate_fields(index: usize, fields: &[(FieldId, FieldWrite)]) -> Result<(), OpError> {
    let ids: BTreeSet<FieldId> = fields.iter().map(|(id, _)| *id).collect();
    if ids.len() != fields.len() || fields.len() > limit::FIELDS_MAX {
        return Err(OpError::InvalidFields { index });
    }
    for (_, write) in fields {
        match write {
            FieldWrite::Set { merge: MergeRule::Counter, .. } => return Err(OpError::SetOnCounter { index }),
            FieldWrite::Set { value, .. } if value.size_bytes() > limit::VALUE_BYTES_MAX => {
                return Err(OpError::ValueTooLarge { index });
            }
            _ => {}
        }
    }
    Ok(())
}
