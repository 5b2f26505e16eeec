//! The effects of writes on the fields of a record.

use super::seen::WriteId;
use serde_json::Value;
use std::collections::BTreeMap;

/// The write of a field.
#[derive(Clone, Debug)]
pub enum Effect {
    Set(Value),
    Add(i64),
}

/// The fields of a write, by their stems: the part of the name that a rename keeps.
pub type Effects = BTreeMap<String, Effect>;

#[derive(Clone, Debug)]
pub enum Change {
    Put(Effects),
    Patch(Effects),
    Delete,
}

/// The part of a write that concerns one record.
#[derive(Clone, Debug)]
pub struct Entry {
    pub write: WriteId,
    pub change: Change,
    /// Whether the node had the table's current schema. Otherwise `score` may have had either merge rule there.
    pub is_settled: bool,
    /// Whether it is a patch that creates a missing record.
    pub creates: bool,
}
