//! Fields whose type or merge rule was changed.
//!
//! Stored values are never rewritten, because other regions may still write by the old definition; reads convert them.
//! Each new merge rule gets a new [`Slot`]: another field id in the same records. `replication::evolve` has an example.

use crate::{Field, FieldId, FieldKind, MergeRule, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The history of a field whose type or merge rule was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldHistory {
    /// All types that the field has had, the current one last.
    pub kinds: Vec<FieldKind>,
    /// The slots of its values in records, the current one last. The first one has the id of the field.
    #[serde(rename = "places")]
    pub slots: Vec<Slot>,
}

/// The field id under which records store the values of one merge rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The id in the records.
    pub id: FieldId,
    pub merge: MergeRule,
    /// The latest type of its values.
    pub kind: FieldKind,
}

/// The changed fields of a table, by their ids.
pub type FieldHistories = BTreeMap<FieldId, FieldHistory>;

impl FieldHistory {
    /// Creates the history of a field that has not changed yet.
    pub fn new(field: &Field) -> Self {
        let slot = Slot { id: field.id, merge: field.merge, kind: field.kind };
        Self { kinds: vec![field.kind], slots: vec![slot] }
    }

    /// Converts a value to `kind` through each type in between. A value of `kind` or a later type is returned as it is.
    pub fn convert(&self, value: Value, kind: FieldKind) -> Value {
        // A field can return to an earlier type, so the last occurrence of each type counts.
        let Some(to) = self.kinds.iter().rposition(|past_kind| *past_kind == kind) else { return value };
        match self.kinds[..=to].iter().rposition(|past_kind| Some(*past_kind) == value.kind()) {
            Some(from) => self.kinds[from + 1..=to].iter().fold(value, Value::convert_to),
            None => value,
        }
    }

    /// Changes the field's type or merge rule. If its values merge differently from now on, they get the slot
    /// `next_id`.
    pub fn change(&mut self, next_id: FieldId, kind: FieldKind, merge: MergeRule) {
        if self.kinds.last() != Some(&kind) {
            self.kinds.push(kind);
        }
        match self.slots.last_mut() {
            // The slot can be reused: under `lww` the later write wins, whatever its type.
            Some(current) if (current.merge, merge) == (MergeRule::Lww, MergeRule::Lww) => current.kind = kind,
            _ => self.slots.push(Slot { id: next_id, merge, kind }),
        }
    }

    /// Returns the slot of new values.
    pub fn current_slot(&self) -> Slot {
        *self.slots.last().expect("field history has at least one slot")
    }
}

impl FieldKind {
    /// Returns whether every value of this type has a counterpart in another one.
    pub const fn can_become(self, other: Self) -> bool {
        match other {
            Self::Text => !matches!(self, Self::Bytes),
            Self::Decimal => matches!(self, Self::Int),
            Self::Time => matches!(self, Self::Date),
            _ => false,
        }
    }

    /// Returns whether values of this type can be parsed as the type `other`. Values that fail to parse become null.
    pub const fn parses_as(self, other: Self) -> bool {
        matches!((self, other), (Self::Text, Self::Int | Self::Decimal | Self::Time | Self::Date))
    }
}

const DAY_MS: i64 = crate::duration::DAY_MS.cast_signed();

impl Value {
    /// Returns the type of the value; `None` for null and removed values.
    pub fn kind(&self) -> Option<FieldKind> {
        Some(match self {
            _ if self.is_absent() => return None,
            Self::Null => return None,
            Self::Bool(_) => FieldKind::Bool,
            Self::Int(_) => FieldKind::Int,
            Self::Float(_) => FieldKind::Float,
            Self::Text(_) => FieldKind::Text,
            Self::Bytes(_) => FieldKind::Bytes,
            Self::Time(_) => FieldKind::Time,
            Self::Date(_) => FieldKind::Date,
            Self::Decimal(_) => FieldKind::Decimal,
            Self::List(_) => FieldKind::List,
            Self::Map(_) => FieldKind::Map,
        })
    }

    /// Converts the value to a type that [`FieldKind::can_become`] or [`FieldKind::parses_as`] allows; otherwise
    /// returns it unchanged.
    fn convert_to(self, kind: &FieldKind) -> Self {
        match (self, kind) {
            (Self::Null, _) => Self::Null,
            (Self::Text(text), kind) if FieldKind::Text.parses_as(*kind) => {
                Self::from_json(*kind, &serde_json::Value::String(text)).unwrap_or(Self::Null)
            }
            (Self::Int(number), FieldKind::Decimal) => Self::Decimal(number.into()),
            (Self::Date(days), FieldKind::Time) => Self::Time(i64::from(days) * DAY_MS),
            (Self::List(json) | Self::Map(json), FieldKind::Text) => Self::Text(json),
            (value, FieldKind::Text) => Self::Text(match value.to_text_json() {
                serde_json::Value::String(text) => text,
                other => other.to_string(),
            }),
            (value, _) => value,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn field_values_convert_to_every_compatible_type() {
        let values = [
            (FieldKind::Bool, json!(true), "true"),
            (FieldKind::Int, json!(i64::MIN), "-9223372036854775808"),
            (FieldKind::Float, json!(1.5), "1.5"),
            (FieldKind::Text, json!("a"), "a"),
            (FieldKind::Bytes, json!("AAE="), ""),
            (FieldKind::Time, json!("2026-12-18T01:00:00Z"), "2026-12-18T01:00:00.000Z"),
            (FieldKind::Date, json!("2026-12-18"), "2026-12-18"),
            (FieldKind::Decimal, json!("12.50"), "12.50"),
            (FieldKind::List, json!(["a", 1]), "[\"a\",1]"),
            (FieldKind::Map, json!({"a": null}), "{\"a\":null}"),
        ];
        for (kind, json, text) in values {
            let value = Value::from_json(kind, &json).unwrap();
            assert_eq!(value.kind(), Some(kind));
            for other in FieldKind::ALL.into_iter().filter(|other| kind != *other && kind.can_become(*other)) {
                let history = FieldHistory { kinds: vec![kind, other], slots: Vec::new() };
                let converted = history.convert(value.clone(), other);
                assert_eq!(converted.kind(), Some(other), "{value:?}");
                assert!(other != FieldKind::Text || converted == Value::Text(text.into()), "{converted:?}");
                assert_eq!(history.convert(converted.clone(), kind), converted, "nothing is converted back");
            }
        }
        let history =
            FieldHistory { kinds: vec![FieldKind::Date, FieldKind::Time, FieldKind::Text], slots: Vec::new() };
        let convert = |value| history.convert(value, FieldKind::Text);
        assert_eq!(convert(Value::Date(1)), Value::Text("1970-01-02T00:00:00.000Z".into()));
        assert_eq!(convert(Value::Null), Value::Null);
        assert!(convert(Value::ABSENT).is_absent());
    }

    #[test]
    fn unparsable_text_reads_as_null_until_field_type_reverts() {
        let text = |text: &str| Value::Text(text.into());
        let mut history = FieldHistory { kinds: vec![FieldKind::Text, FieldKind::Int], slots: Vec::new() };
        let converted = ["12", "007", "x"].map(|input| history.convert(text(input), FieldKind::Int));
        assert_eq!(converted, [Value::Int(12), Value::Null, Value::Null]);
        history.kinds.push(FieldKind::Text);
        assert_eq!(
            [text("x"), Value::Int(3)].map(|input| history.convert(input, FieldKind::Text)),
            [text("x"), text("3")]
        );
        assert_eq!(history.convert(text("12"), FieldKind::Int), Value::Int(12), "a counter in between begins with it");
    }
}
