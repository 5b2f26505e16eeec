//! Validation rules for the values of a field, beyond its type.
//!
//! They apply to what clients write, in the region that takes the write. Values that are stored already, or that arrive
//! from other regions, are never refused.

use crate::{Field, FieldKind, MergeRule, TableId, Value};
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
    pub fn is_stock(&self, merge: MergeRule) -> bool {
        merge == MergeRule::Counter && self.minimum.is_some()
    }

    /// Checks that the rules apply to the field and do not contradict each other.
    pub fn check_field(&self, field: &Field) -> Result<(), String> {
        let kind = field.kind;
        let is_counter = field.merge == MergeRule::Counter;
        let has_length = matches!(kind, FieldKind::Text | FieldKind::Bytes) || kind.is_nested();
        let checks = [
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
            (is_greater(&self.minimum, &self.maximum), "'minimum' is above 'maximum', so that no value fits"),
            (
                self.min_length.zip(self.max_length).is_some_and(|(min, max)| min > max),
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
        if let Some((_, message)) = checks.iter().find(|(is_violated, _)| *is_violated) {
            return Err((*message).to_owned());
        }
        // The default is not checked against the pattern, because this crate has no regex engine.
        let without_pattern = Self { pattern: None, ..self.clone() };
        match &self.default {
            Some(default) => {
                without_pattern.check(default).map_err(|reason| format!("its own 'default' is refused: {reason}"))
            }
            None => Ok(()),
        }
    }

    /// Checks a value that is written, except against the pattern. Null is refused only where a value is required.
    pub fn check(&self, value: &Value) -> Result<(), String> {
        if *value == Value::Null {
            return if self.required { Err("a value is required".into()) } else { Ok(()) };
        }
        let compare_to =
            |limit: &Option<Value>| limit.as_ref().and_then(|limit| crate::index::compare_values(value, limit));
        let text = |value: &Option<Value>| value.as_ref().map(format_value).unwrap_or_default();
        if compare_to(&self.minimum) == Some(Ordering::Less) {
            return Err(format!("at least {}", text(&self.minimum)));
        }
        if compare_to(&self.maximum) == Some(Ordering::Greater) {
            return Err(format!("at most {}", text(&self.maximum)));
        }
        if self.min_length.is_some() || self.max_length.is_some() {
            let length = value_length(value);
            if let Some(min) = self.min_length.filter(|min| length < *min as usize) {
                return Err(format!("the length is {length}; at least {min}"));
            }
            if let Some(max) = self.max_length.filter(|max| length > *max as usize) {
                return Err(format!("the length is {length}; at most {max}"));
            }
        }
        let is_same = |allowed: &Value| crate::index::compare_values(allowed, value) == Some(Ordering::Equal);
        if !self.allowed.is_empty() && !self.allowed.iter().any(is_same) {
            return Err(format!("one of {}", self.allowed.iter().map(format_value).collect::<Vec<_>>().join(", ")));
        }
        Ok(())
    }
}

fn value_length(value: &Value) -> usize {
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
fn format_value(value: &Value) -> String {
    match value.to_text_json() {
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }
}

fn is_greater(a: &Option<Value>, b: &Option<Value>) -> bool {
    a.as_ref().zip(b.as_ref()).and_then(|(a, b)| crate::index::compare_values(a, b)) == Some(Ordering::Greater)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FieldId;

    fn field(kind: FieldKind, merge: MergeRule) -> Field {
        Field { id: FieldId::new(1), name: "f".into(), kind, merge }
    }

    fn int(number: i64) -> Option<Value> {
        Some(Value::Int(number))
    }

    #[test]
    fn field_rule_error_states_violated_limit() {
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
        for (rule, value, reason) in cases {
            assert_eq!(rule.check(&value).err().as_deref(), reason, "{value:?}");
        }
    }

    #[test]
    fn inapplicable_and_contradictory_field_rules_are_rejected() {
        let rule_with = |change: fn(&mut FieldRule)| {
            let mut rule = FieldRule::default();
            change(&mut rule);
            rule
        };
        let stock = rule_with(|rule| rule.minimum = int(0));
        assert_eq!(stock.check_field(&field(FieldKind::Int, MergeRule::Counter)), Ok(()));
        assert!(stock.is_stock(MergeRule::Counter) && !stock.is_stock(MergeRule::Lww));
        let invalid = [
            (rule_with(|rule| rule.minimum = int(1)), FieldKind::Int, MergeRule::Counter),
            (stock, FieldKind::Text, MergeRule::Lww),
            (rule_with(|rule| rule.max_length = Some(1)), FieldKind::Int, MergeRule::Lww),
            (rule_with(|rule| rule.pattern = Some("a".into())), FieldKind::Int, MergeRule::Lww),
            (rule_with(|rule| (rule.maximum, rule.default) = (int(1), int(2))), FieldKind::Int, MergeRule::Lww),
            (rule_with(|rule| (rule.minimum, rule.maximum) = (int(5), int(1))), FieldKind::Int, MergeRule::Lww),
            (
                rule_with(|rule| (rule.min_length, rule.max_length) = (Some(5), Some(1))),
                FieldKind::Text,
                MergeRule::Lww,
            ),
        ];
        for (rule, kind, merge) in invalid {
            assert!(rule.check_field(&field(kind, merge)).is_err(), "{rule:?}");
        }
    }
}
