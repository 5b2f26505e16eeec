//! Tables and their typed fields, each with its own merge rule.

use crate::{FieldId, TableId, limit};
use serde::{Deserialize, Serialize};

/// The type of a field's values. New variants go last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FieldKind {
    Bool,
    Int,
    Float,
    /// UTF-8 text.
    #[default]
    Text,
    /// Bytes, as base64 in JSON.
    Bytes,
    /// Milliseconds since 1970 UTC.
    Time,
    /// A day of the calendar, without a zone.
    Date,
    /// A decimal number, which is exact.
    Decimal,
    /// A list, as in JSON.
    List,
    /// An object with members, as in JSON.
    Map,
}

impl FieldKind {
    pub const ALL: [Self; 10] = [
        Self::Bool,
        Self::Int,
        Self::Float,
        Self::Text,
        Self::Bytes,
        Self::Time,
        Self::Date,
        Self::Decimal,
        Self::List,
        Self::Map,
    ];

    /// Returns the name used in the API and in errors.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Float => "float",
            Self::Text => "text",
            Self::Bytes => "bytes",
            Self::Time => "time",
            Self::Date => "date",
            Self::Decimal => "decimal",
            Self::List => "list",
            Self::Map => "map",
        }
    }

    /// Returns whether the merge rules `max` and `min` support this type.
    pub const fn is_ordered(self) -> bool {
        matches!(self, Self::Int | Self::Float | Self::Time | Self::Date | Self::Decimal)
    }

    /// Returns whether values consist of other values, so that they cannot be indexed.
    pub const fn is_nested(self) -> bool {
        matches!(self, Self::List | Self::Map)
    }

    /// Returns whether the first release can read values of this kind.
    pub const fn is_in_first_release(self) -> bool {
        !matches!(self, Self::Date | Self::Decimal | Self::List | Self::Map)
    }
}

/// The rule that merges concurrent writes of a field in several regions. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MergeRule {
    /// The last write by (HLC, origin, sequence) wins. A concurrent write that loses becomes a conflict.
    #[default]
    Lww,
    /// The increments of all regions are added up. Only for `int`.
    Counter,
    /// The largest value wins.
    Max,
    /// The smallest value wins.
    Min,
}

impl MergeRule {
    pub const ALL: [Self; 4] = [Self::Lww, Self::Counter, Self::Max, Self::Min];

    /// Returns the name used in the API and in errors.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lww => "lww",
            Self::Counter => "counter",
            Self::Max => "max",
            Self::Min => "min",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// The id, never reused.
    pub id: FieldId,
    /// The name, unique in the table.
    pub name: String,
    pub kind: FieldKind,
    pub merge: MergeRule,
}

/// The kinds that [`FieldKind::is_ordered`] accepts, for error messages.
const ORDERED_KINDS: &str = "int, float, decimal, time or date";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// The id, never reused.
    pub id: TableId,
    /// The name, unique in the tenant.
    pub name: String,
    /// The fields, in order of their ids.
    pub fields: Vec<Field>,
    /// The version, raised by every change of the table.
    pub version: u32,
}

/// An error in a table or a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The name has other characters than `a-z`, `0-9`, `_` and `-`, does not start with a letter, or is too long.
    #[error("'{name}' is not a name: 1 to {max} of a-z, 0-9, '_' or '-', starting with a letter", max = limit::NAME_BYTES_MAX)]
    Name {
        /// The rejected name, truncated.
        name: String,
    },
    /// Two fields have the same name.
    #[error("field '{name}' is given twice")]
    Duplicate { name: String },
    /// The number of fields is not between one and [`limit::FIELDS_MAX`].
    #[error("a table has 1 to {max} fields, not {count}", max = limit::FIELDS_MAX)]
    FieldCount { count: usize },
    /// The merge rule does not support the field's kind.
    #[error("field '{name}': merge '{merge}' needs kind {needs}")]
    Merge {
        name: String,
        merge: &'static str,
        /// The supported kinds.
        needs: &'static str,
    },
}

/// Checks the name of a tenant, table, field or login.
pub fn check_name(name: &str) -> Result<(), SchemaError> {
    let mut bytes = name.bytes();
    let is_first_valid = bytes.next().is_some_and(|b| b.is_ascii_lowercase());
    let is_rest_valid = bytes.all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-');
    if is_first_valid && is_rest_valid && name.len() <= limit::NAME_BYTES_MAX {
        Ok(())
    } else {
        Err(SchemaError::Name { name: name.chars().take(limit::NAME_BYTES_MAX).collect() })
    }
}

impl Table {
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }
    pub fn field_by_id(&self, id: FieldId) -> Option<&Field> {
        self.fields.iter().find(|field| field.id == id)
    }
    /// Checks names, the number of fields, and that merge rules match the kinds.
    pub fn check(&self) -> Result<(), SchemaError> {
        check_name(&self.name)?;
        if self.fields.is_empty() || self.fields.len() > limit::FIELDS_MAX {
            return Err(SchemaError::FieldCount { count: self.fields.len() });
        }
        for (index, field) in self.fields.iter().enumerate() {
            check_name(&field.name)?;
            if self.fields[..index].iter().any(|other| other.name == field.name) {
                return Err(SchemaError::Duplicate { name: field.name.clone() });
            }
            let (merge, needs) = match field.merge {
                MergeRule::Counter if field.kind != FieldKind::Int => ("counter", "int"),
                MergeRule::Max if !field.kind.is_ordered() => ("max", ORDERED_KINDS),
                MergeRule::Min if !field.kind.is_ordered() => ("min", ORDERED_KINDS),
                _ => continue,
            };
            return Err(SchemaError::Merge { name: field.name.clone(), merge, needs });
        }
        Ok(())
    }
}
