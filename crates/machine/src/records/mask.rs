//! Field masks in the state machine: a record that has only hidden fields does not exist for the caller.
//!
//! A mask here is the set of ids under which the visible fields are stored; `None` stands for all fields.

use model::{FieldId, Index, Record};
use std::collections::BTreeSet;

/// Returns whether a record passes a mask: there is no mask, or the record has one of its fields.
pub(crate) fn is_visible(mask: Option<&BTreeSet<FieldId>>, record: &Record) -> bool {
    mask.is_none_or(|mask| record.visible_fields().any(|(id, _)| mask.contains(&id)))
}

/// Returns the position of the first hidden field of an index. For this caller, the index acts like an index on only
/// the fields before that position.
pub fn first_hidden(mask: Option<&BTreeSet<FieldId>>, index: &Index) -> Option<usize> {
    let mask = mask?;
    index.fields.iter().position(|column| !mask.contains(&column.field))
}
