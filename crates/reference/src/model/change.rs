//! The effects of writes on the fields of a record.

use super::write_set::WriteId;
use serde_json::Value;
use std::collections::BTreeMap;

/// The write of a field.
#[derive(Clone, Debug)]
pub enum FieldEffect {
    Set(Value),
    Add(i64),
}

/// The fields of a write, by their stems: the part of the name that a rename keeps.
pub type FieldEffects = BTreeMap<String, FieldEffect>;

#[derive(Clone, Debug)]
pub enum RecordChange {
    Put(FieldEffects),
    Patch(FieldEffects),
    Delete,
}

/// The part of a write that concerns one record.
#[derive(Clone, Debug)]
pub struct RecordWrite {
    pub write: WriteId,
    pub change: RecordChange,
    /// Whether the node had the table's current schema. Otherwise `score` may have had either merge rule there.
    pub has_current_schema: bool,
    /// Whether it is a patch that creates a missing record.
    pub creates: bool,
}
