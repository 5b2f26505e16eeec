//! Filters: conditions on the values of a record, joined by and, or and not.

use crate::column::{Column, ColumnForm};
use crate::index::{CompareOp, field_value};
use crate::{FieldId, Record, Value};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A filter. It is true or false: unlike in SQL, null gives no third result. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Filter {
    Predicate(Predicate),
    /// True if all of these match, and so if the list is empty.
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Not(Box<Filter>),
    /// A comparison of the record's key with a text.
    Key(CompareOp, String),
}

/// A comparison that is true if any of the field's values in this form satisfies it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Predicate {
    pub field: FieldId,
    pub form: ColumnForm,
    pub compare: CompareOp,
    /// The value to compare with, already converted to `form`.
    pub value: Value,
}

impl Predicate {
    /// Returns the ascending column that has the values which are compared.
    pub const fn column(&self) -> Column {
        Column { field: self.field, form: self.form, descending: false }
    }
}

impl Filter {
    /// The filter that matches every record.
    pub const EVERYTHING: Self = Self::All(Vec::new());

    /// Returns whether a record, as readers see it, matches the filter.
    pub fn matches(&self, key: &str, record: &Record) -> bool {
        self.evaluate(key, record, &mut BTreeMap::new())
    }

    /// Returns whether the filter reads the key.
    pub fn uses_key(&self) -> bool {
        match self {
            Self::Predicate(_) => false,
            Self::All(parts) | Self::Any(parts) => parts.iter().any(Self::uses_key),
            Self::Not(part) => part.uses_key(),
            Self::Key(..) => true,
        }
    }

    /// Returns the fields that the filter reads.
    pub fn fields(&self) -> BTreeSet<FieldId> {
        match self {
            Self::Predicate(predicate) => [predicate.field].into(),
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::fields).collect(),
            Self::Not(part) => part.fields(),
            Self::Key(..) => BTreeSet::new(),
        }
    }

    /// `cache` holds converted values, so that a long `IN` folds a text only once.
    fn evaluate(&self, key: &str, record: &Record, cache: &mut BTreeMap<(FieldId, ColumnForm), Vec<Value>>) -> bool {
        match self {
            Self::Predicate(Predicate { field, form, compare, value }) => {
                let values = cache.entry((*field, *form)).or_insert_with(|| form.expand(field_value(record, *field)));
                values.iter().any(|actual| compare.evaluate(actual, value))
            }
            Self::All(parts) => parts.iter().all(|part| part.evaluate(key, record, cache)),
            Self::Any(parts) => parts.iter().any(|part| part.evaluate(key, record, cache)),
            Self::Not(part) => !part.evaluate(key, record, cache),
            Self::Key(compare, text) => compare.evaluate(&Value::Text(key.into()), &Value::Text(text.clone())),
        }
    }
}
