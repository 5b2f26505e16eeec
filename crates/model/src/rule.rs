//! Validation rules for the values of a field, beyond its type.
//!
//! They apply to what clients write, in the region that takes the write. Values that are stored already, or that arrive
//! from other regions, are never refused.

use crate::{Field, FieldKind, Merge, TableId, Value};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// Maximum number of allowed values in a rule.
pub const ALLOWED_MAX: usize = 256;
/// The size limit of a pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// The rules of a field. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FieldRule {
    /// Whether a record needs a value.
    pub required: bool,
    /// The smallest value. A counter allows only 0, which makes it stock: it never falls below zero.
    pub minimum: Option<Value>,
    pub maximum: Option<Value>,
    /// The minimum length: characters of a text, bytes, items of a list, members of a map.
    pub min_length: Option<u32>,
    pub max_length: Option<u32>,
    /// A regular expression that the whole text matches.
    pub pattern: Option<String>,
    /// The permitted values; any value is permitted if this is empty.
    pub allowed: Vec<Value>,
    /// The value of new records that do not name the field.
    pub default: Option<Value>,
    /// The table that the field is a foreign key of.
    pub references: Option<TableId>,
}

impl FieldRule {
    /// Returns whether the field is a counter that never falls below zero.
    pub fn is_floor(&self, merge: Merge) -> bool {
        merge == Merge::Counter && self.minimum.is_some()
    }

    /// Checks that the rules apply to the field and do not contradict each other.
    pub fn suits(&self, field: &Field) -> Result<(), String> {
        let kind = field.kind;
        let is_counter = field.merge == Merge::Counter;
        let has_length = matches!(kind, FieldKind::Text | FieldKind::Bytes) || kind.is_nested();
        let faults = [
            (
                is_counter
                    && *self != Self { minimum: Some(Value::Int(0)), ..Self::default() }
                    && *self != Self::default(),
                "a counter can have 'minimum' 0, and no other rule",
            ),
            (
                (self.minimum.is_some() || self.maximum.is_some()) && !kind.is_ordered(),
                "'minimum' and 'maximum' are for int, float, decimal, time and date",
            ),
            (
                (self.min_length.is_some() || self.max_length.is_some()) && !has_length,
                "'min_length' and 'max_length' are for text, bytes, list and map",
            ),
            (is_above(&self.minimum, &self.maximum), "'minimum' is above 'maximum', so that no value fits"),
            (
                self.min_length.zip(self.max_length).is_some_and(|(least, most)| least > most),
                "'min_length' is above 'max_length', so that no value fits",
            ),
            (self.pattern.is_some() && kind != FieldKind::Text, "'pattern' is for text"),
            (self.references.is_some() && kind != FieldKind::Text, "'references' is for text, which holds a key"),
            (
                self.pattern.as_ref().is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX),
                "the pattern has more than 1,024 bytes",
            ),
            (self.allowed.len() > ALLOWED_MAX, "'enum' has more than 256 values"),
        ];
        if let Some((_, fault)) = faults.iter().find(|(is_fault, _)| *is_fault) {
            return Err((*fault).to_owned());
        }
        // The default is not checked against the pattern, because this crate has no regex engine.
        let rest = Self { pattern: None, ..self.clone() };
        match &self.default {
            Some(default) => rest.check(default).map_err(|why| format!("its own 'default' is refused: {why}")),
            None => Ok(()),
        }
    }

    /// Checks a value that is written, except against the pattern. Null is refused only where a value is required.
    pub fn check(&self, value: &Value) -> Result<(), String> {
        if *value == Value::Null {
            return if self.required { Err("a value is required".into()) } else { Ok(()) };
        }
        let compare_to = |limit: &Option<Value>| limit.as_ref().and_then(|limit| crate::index::order(value, limit));
        let text = |value: &Option<Value>| value.as_ref().map(display).unwrap_or_default();
        if compare_to(&self.minimum) == Some(Ordering::Less) {
            return Err(format!("at least {}", text(&self.minimum)));
        }
        if compare_to(&self.maximum) == Some(Ordering::Greater) {
            return Err(format!("at most {}", text(&self.maximum)));
        }
        if self.min_length.is_some() || self.max_length.is_some() {
            let length = length(value);
            if let Some(least) = self.min_length.filter(|least| length < *least as usize) {
                return Err(format!("the length is {length}; at least {least}"));
            }
            if let Some(most) = self.max_length.filter(|most| length > *most as usize) {
                return Err(format!("the length is {length}; at most {most}"));
            }
        }
        let is_same = |one: &Value| crate::index::order(one, value) == Some(Ordering::Equal);
        if !self.allowed.is_empty() && !self.allowed.iter().any(is_same) {
            return Err(format!("one of {}", self.allowed.iter().map(display).collect::<Vec<_>>().join(", ")));
        }
        Ok(())
    }
}

fn length(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        other => match other.to_json() {
            serde_json::Value::Array(items) => items.len(),
            serde_json::Value::Object(members) => members.len(),
            _ => 0,
        },
    }
}

/// Formats a value for an error message.
fn display(value: &Value) -> String {
    match value.to_text_json() {
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }
}

fn is_above(one: &Option<Value>, other: &Option<Value>) -> bool {
    one.as_ref().zip(other.as_ref()).and_then(|(one, other)| crate::index::order(one, other)) == Some(Ordering::Greater)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FieldId;

    fn field(kind: FieldKind, merge: Merge) -> Field {
        Field { id: FieldId::new(1), name: "f".into(), kind, merge }
    }

    fn int(number: i64) -> Option<Value> {
        Some(Value::Int(number))
    }

    #[test]
    fn values_outside_the_rules_are_refused_with_the_limit() {
        let text = |text: &str| Value::Text(text.into());
        let age = FieldRule { minimum: int(0), maximum: int(150), required: true, ..FieldRule::default() };
        let code = FieldRule { min_length: Some(2), max_length: Some(3), ..FieldRule::default() };
        let state = FieldRule { allowed: vec![text("open"), text("done")], ..FieldRule::default() };
        let tags = FieldRule { max_length: Some(1), ..FieldRule::default() };
        let cases = [
            (&age, Value::Int(7), None),
            (&age, Value::Int(-1), Some("at least 0")),
            (&age, Value::Int(151), Some("at most 150")),
            (&age, Value::Null, Some("a value is required")),
            (&code, text("\u{fc}\u{fc}\u{fc}"), None),
            (&code, text("a"), Some("the length is 1; at least 2")),
            (&state, text("gone"), Some("one of open, done")),
            (&state, Value::Null, None),
            (&tags, Value::List("[1,2]".into()), Some("the length is 2; at most 1")),
        ];
        for (rule, value, why) in cases {
            assert_eq!(rule.check(&value).err().as_deref(), why, "{value:?}");
        }
    }

    #[test]
    fn rules_that_suit_no_field_are_refused() {
        let with = |change: fn(&mut FieldRule)| {
            let mut rule = FieldRule::default();
            change(&mut rule);
            rule
        };
        let floor = with(|rule| rule.minimum = int(0));
        assert_eq!(floor.suits(&field(FieldKind::Int, Merge::Counter)), Ok(()));
        assert!(floor.is_floor(Merge::Counter) && !floor.is_floor(Merge::Lww));
        let wrong = [
            (with(|rule| rule.minimum = int(1)), FieldKind::Int, Merge::Counter),
            (floor, FieldKind::Text, Merge::Lww),
            (with(|rule| rule.max_length = Some(1)), FieldKind::Int, Merge::Lww),
            (with(|rule| rule.pattern = Some("a".into())), FieldKind::Int, Merge::Lww),
            (with(|rule| (rule.maximum, rule.default) = (int(1), int(2))), FieldKind::Int, Merge::Lww),
            (with(|rule| (rule.minimum, rule.maximum) = (int(5), int(1))), FieldKind::Int, Merge::Lww),
            (with(|rule| (rule.min_length, rule.max_length) = (Some(5), Some(1))), FieldKind::Text, Merge::Lww),
        ];
        for (rule, kind, merge) in wrong {
            assert!(rule.suits(&field(kind, merge)).is_err(), "{rule:?}");
        }
    }
}
