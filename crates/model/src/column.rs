//! The columns of indexes and sort orders: a field, the form in which its value is compared, and a direction.

use crate::fold::{fold, words};
use crate::{FieldId, FieldKind, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::fmt;

/// The form in which the value of a field is compared. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ColumnForm {
    Plain,
    /// A text without case and accents.
    Fold,
    /// The texts, numbers and booleans in a list, each as a text.
    Each,
    /// The folded words of a text.
    Words,
}

impl ColumnForm {
    const ALL: [Self; 4] = [Self::Plain, Self::Fold, Self::Each, Self::Words];

    /// Returns the name of the function that stands for the form; empty for `Plain`.
    const fn name(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Fold => "fold",
            Self::Each => "each",
            Self::Words => "words",
        }
    }

    /// Returns whether a record has any number of values in this form, instead of one.
    pub const fn is_multi_valued(self) -> bool {
        matches!(self, Self::Each | Self::Words)
    }

    /// Checks that the form applies to a field of this kind.
    pub fn check_kind(self, kind: FieldKind) -> Result<(), String> {
        let required = match self {
            Self::Plain => kind,
            Self::Fold | Self::Words => FieldKind::Text,
            Self::Each => FieldKind::List,
        };
        match kind == required {
            true => Ok(()),
            false => {
                Err(format!("{}() needs a {} field, and this is of kind {}", self.name(), required.name(), kind.name()))
            }
        }
    }

    /// Converts a value to a form that is not multi-valued.
    pub fn convert(self, value: Value) -> Value {
        match (self, value) {
            (Self::Fold, Value::Text(text)) => Value::Text(fold(&text)),
            (_, value) => value,
        }
    }

    /// Converts a value to any form.
    pub fn expand(self, value: Value) -> Vec<Value> {
        let member = |member: Json| match member {
            Json::String(text) => Some(Value::Text(text)),
            Json::Number(_) | Json::Bool(_) => Some(Value::Text(member.to_string())),
            Json::Null | Json::Array(_) | Json::Object(_) => None,
        };
        match (self, value) {
            (Self::Plain | Self::Fold, value) => vec![self.convert(value)],
            (Self::Words, Value::Text(text)) => words(&text).into_iter().map(Value::Text).collect(),
            (Self::Each, Value::List(json)) => {
                serde_json::from_str::<Vec<Json>>(&json).unwrap_or_default().into_iter().filter_map(member).collect()
            }
            (Self::Words | Self::Each, _) => Vec::new(),
        }
    }
}

/// A column. It is stored as one number: the field's id, with the direction in bit 16 and the form above it. Postcard
/// writes numbers of all widths alike, so a plain column has the bytes of the [`FieldId`] that earlier releases stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Column {
    pub field: FieldId,
    pub form: ColumnForm,
    pub descending: bool,
}

impl Column {
    /// Returns whether the column is just a field, as in earlier releases.
    pub fn is_plain(self) -> bool {
        self == Self::from(self.field)
    }

    /// Returns whether both columns have the same values, in whichever direction.
    pub fn eq_ignore_direction(self, other: Self) -> bool {
        (self.field, self.form) == (other.field, other.form)
    }

    /// Returns the text form of the column, given the name of its field.
    pub const fn with_name(self, field: &str) -> ColumnName<'_> {
        ColumnName { field, form: self.form, descending: self.descending }
    }
}

impl From<FieldId> for Column {
    fn from(field: FieldId) -> Self {
        Self { field, form: ColumnForm::Plain, descending: false }
    }
}

impl From<Column> for u32 {
    fn from(column: Column) -> Self {
        Self::from(column.field.get()) | (Self::from(column.descending) << 16) | ((column.form as Self) << 17)
    }
}

impl TryFrom<u32> for Column {
    type Error = &'static str;

    fn try_from(bits: u32) -> Result<Self, Self::Error> {
        let form = *ColumnForm::ALL.get((bits >> 17) as usize).ok_or("unknown column form")?;
        Ok(Self { field: FieldId::new(bits as u16), form, descending: bits & (1 << 16) != 0 })
    }
}

/// The text form of a column: `name`, `fold(name) desc`, `each(phones)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnName<'a> {
    pub field: &'a str,
    pub form: ColumnForm,
    pub descending: bool,
}

impl<'a> ColumnName<'a> {
    /// Parses a column. Malformed text is taken as a field name, so that the caller reports an unknown field.
    pub fn parse(text: &'a str) -> Self {
        let (name, descending) = match text.trim().rsplit_once(' ') {
            Some((name, word)) if word.eq_ignore_ascii_case("desc") => (name.trim_end(), true),
            Some((name, word)) if word.eq_ignore_ascii_case("asc") => (name.trim_end(), false),
            _ => (text.trim(), false),
        };
        let call = name.strip_suffix(')').and_then(|call| call.split_once('(')).and_then(|(function, field)| {
            let form = ColumnForm::ALL[1..].iter().find(|form| form.name().eq_ignore_ascii_case(function))?;
            Some((*form, field.trim()))
        });
        let (form, field) = call.unwrap_or((ColumnForm::Plain, name));
        Self { field, form, descending }
    }

    /// Returns the column, given the id and kind of its field. The error says why records cannot be sorted by it.
    pub fn resolve(self, field: FieldId, kind: FieldKind) -> Result<Column, String> {
        self.form.check_kind(kind).map_err(|reason| format!("'{self}': {reason}"))?;
        if self.form == ColumnForm::Plain && kind.is_nested() {
            return Err(format!("'{self}': lists and maps have no order; each() indexes the members of a list"));
        }
        if self.form.is_multi_valued() && self.descending {
            return Err(format!("'{self}': {}() has no direction", self.form.name()));
        }
        Ok(Column { field, form: self.form, descending: self.descending })
    }
}

impl fmt::Display for ColumnName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.descending { " desc" } else { "" };
        match self.form {
            ColumnForm::Plain => write!(f, "{}{direction}", self.field),
            form => write!(f, "{}({}){direction}", form.name(), self.field),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn column_encodes_as_field_id_unless_it_has_sort_options() {
        for field in [0, 1, 127, 128, 16_384, u16::MAX].map(FieldId::new) {
            for (form, descending) in ColumnForm::ALL.into_iter().flat_map(|form| [(form, false), (form, true)]) {
                let column = Column { field, form, descending };
                assert_eq!(decode::<Column>(&encode(&column)), Ok(column));
                assert_eq!(decode::<FieldId>(&encode(&column)).ok(), column.is_plain().then_some(field));
                assert_eq!(ColumnName::parse(&column.with_name("desc").to_string()), column.with_name("desc"));
            }
        }
    }
}
