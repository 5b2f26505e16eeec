//! Secondary indexes: their fields, the order of their entries, and conditions on values.
//!
//! The entries of an index are sorted by the encoded values of its fields. The bytes of two encoded values sort like the
//! values: null, then false and true, numbers, and text by its characters. A descending column has all bits inverted.

use crate::{Column, FieldId, Record, Value};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The length of the prefix by which texts and byte strings are sorted. Values with equal prefixes sort as equal.
pub const TEXT_BYTES_MAX: usize = 256;
/// Maximum number of indexes of a table.
pub const INDEXES_MAX: usize = 16;
/// Maximum number of fields of an index.
pub const INDEX_FIELDS_MAX: usize = 8;
/// Marks the single overflow entry of a record that has too many values in a multi-valued column to index each one. No
/// type has this tag. Every search in the column reads the overflow entries too.
pub const OVERFLOW_TAG: u8 = 0x7f;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The id, never reused in the table.
    pub id: u16,
    /// The columns by which entries are sorted, the most significant first. At most one is multi-valued.
    pub fields: Vec<Column>,
    /// Whether no two records may have the same values, unless one of these is null.
    pub unique: bool,
}

impl Index {
    pub fn has_field(&self, field: FieldId) -> bool {
        self.fields.iter().any(|column| column.field == field)
    }

    /// Returns whether earlier releases know all of its columns.
    pub fn is_plain(&self) -> bool {
        self.fields.iter().all(|column| column.is_plain())
    }

    /// Returns whether a record has any number of entries, instead of one.
    pub fn is_multi_valued(&self) -> bool {
        self.fields.iter().any(|column| column.form.is_multi_valued())
    }

    /// Returns the full values of a record, as readers see it, in an index that is not multi-valued.
    pub fn values(&self, record: &Record) -> Vec<Value> {
        self.fields.iter().map(|column| column.form.convert(field_value(record, column.field))).collect()
    }
}

/// A comparison with a value. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareOp {
    Equal,
    /// The value differs, or is null.
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// The value is a text that begins with this one.
    Prefix,
}

/// A condition on a field of a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Condition {
    pub field: FieldId,
    pub compare: CompareOp,
    pub value: Value,
}

impl Condition {
    /// Returns whether a record satisfies the condition.
    pub fn matches(&self, record: &Record) -> bool {
        self.compare.evaluate(&field_value(record, self.field), &self.value)
    }
}

impl CompareOp {
    /// Compares `actual` with `value`. Null equals only null, and is neither less nor greater than anything.
    pub fn evaluate(self, actual: &Value, value: &Value) -> bool {
        let order = || compare_values(actual, value);
        match self {
            Self::Equal => order() == Some(Ordering::Equal),
            Self::NotEqual => order() != Some(Ordering::Equal),
            Self::Less => order() == Some(Ordering::Less),
            Self::LessOrEqual => matches!(order(), Some(Ordering::Less | Ordering::Equal)),
            Self::Greater => order() == Some(Ordering::Greater),
            Self::GreaterOrEqual => matches!(order(), Some(Ordering::Greater | Ordering::Equal)),
            Self::Prefix => {
                matches!((actual, value), (Value::Text(text), Value::Text(prefix)) if text.starts_with(prefix))
            }
        }
    }
}

/// Compares two values of the same type.
pub(crate) fn compare_values(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Null, Value::Null) => Some(Ordering::Equal),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        (Value::Int(a) | Value::Time(a), Value::Int(b) | Value::Time(b)) => Some(a.cmp(b)),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
        (Value::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
        (Value::Date(a), Value::Date(b)) => Some(a.cmp(b)),
        (Value::Decimal(a), Value::Decimal(b)) => Some(a.cmp_value(*b)),
        (Value::List(a), Value::List(b)) | (Value::Map(a), Value::Map(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

/// Returns the value of a field as readers see it; null if there is none.
pub fn field_value(record: &Record, field: FieldId) -> Value {
    let stored = record.visible_fields().find(|(id, _)| *id == field).map(|(_, state)| state.value());
    stored.filter(|value| !value.is_absent()).unwrap_or(Value::Null)
}

/// Appends a type tag and the order-preserving encoding of a value. It is self-delimiting, so another value may follow.
/// Numbers are big-endian with the sign bit flipped (negative floats: all bits), so that their bytes sort by value.
pub fn append_value(bytes: &mut Vec<u8>, value: &Value) {
    bytes.push(type_tag(value));
    match value {
        Value::Null => {}
        Value::Bool(value) => bytes.push(u8::from(*value)),
        Value::Int(value) | Value::Time(value) => {
            bytes.extend((value.cast_unsigned() ^ (1 << 63)).to_be_bytes());
        }
        Value::Float(value) => {
            // Zero has two encodings, which are equal.
            let bits = if *value == 0.0 { 0 } else { value.to_bits() };
            let sortable = if bits >> 63 == 0 { bits ^ (1 << 63) } else { !bits };
            bytes.extend(sortable.to_be_bytes());
        }
        Value::Date(days) => bytes.extend((days.cast_unsigned() ^ (1 << 31)).to_be_bytes()),
        Value::Decimal(value) => bytes.extend((value.sort_key().cast_unsigned() ^ (1 << 127)).to_be_bytes()),
        Value::Text(text) | Value::List(text) | Value::Map(text) => append_text(bytes, text.as_bytes()),
        Value::Bytes(text) => append_text(bytes, text),
    }
}

/// Appends a value that is already converted to the column's form, inverted if the column is descending.
pub fn append_column_value(bytes: &mut Vec<u8>, column: Column, value: &Value) {
    let offset = bytes.len();
    append_value(bytes, value);
    if column.descending {
        invert(&mut bytes[offset..]);
    }
}

/// Reverses the order of encoded values, none of which is a prefix of another.
pub fn invert(bytes: &mut [u8]) {
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
}

/// Appends the type tag, which is the common prefix of all encoded values of this type.
pub fn append_type_tag(bytes: &mut Vec<u8>, value: &Value) {
    bytes.push(type_tag(value));
}

/// Appends the common prefix of all encoded texts that start with `prefix`.
pub fn append_prefix(bytes: &mut Vec<u8>, prefix: &str) {
    bytes.push(TEXT_TAG);
    escape(bytes, prefix.as_bytes());
}

/// Returns the exclusive upper bound of the keys with this prefix, or `None` if the prefix is all `0xff`.
pub fn prefix_end(mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    while let Some(last) = bytes.pop() {
        if let Some(next) = last.checked_add(1) {
            bytes.push(next);
            return Some(bytes);
        }
    }
    None
}

/// Returns the size of the first `count` values that [`append_column_value`] has encoded in `bytes`; `None` if there are fewer.
pub fn encoded_values_size(bytes: &[u8], count: usize) -> Option<usize> {
    (0..count).try_fold(0_usize, |offset, _| {
        let (tag, rest) = bytes.get(offset..)?.split_first()?;
        let inverted = if *tag > OVERFLOW_TAG { u8::MAX } else { 0 };
        // The numbers are those of `type_tag`.
        let size = match *tag ^ inverted {
            0 | OVERFLOW_TAG => 0,
            1 => 1,
            2 | 3 => 8,
            6 => 4,
            7 => 16,
            _ => rest.windows(2).position(|pair| pair == [inverted, inverted])? + 2,
        };
        (size <= rest.len()).then_some(offset + 1 + size)
    })
}

const TEXT_TAG: u8 = 4;

const fn type_tag(value: &Value) -> u8 {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 1,
        Value::Int(_) | Value::Time(_) => 2,
        Value::Float(_) => 3,
        Value::Text(_) => TEXT_TAG,
        Value::Bytes(_) => 5,
        Value::Date(_) => 6,
        Value::Decimal(_) => 7,
        Value::List(_) => 8,
        Value::Map(_) => 9,
    }
}

/// Appends a text and the terminator `00 00`. A zero inside it is escaped as `00 ff`, which sorts after the terminator.
fn append_text(bytes: &mut Vec<u8>, text: &[u8]) {
    escape(bytes, text);
    bytes.extend([0, 0]);
}

fn escape(bytes: &mut Vec<u8>, text: &[u8]) {
    for byte in &text[..text.len().min(TEXT_BYTES_MAX)] {
        bytes.push(*byte);
        if *byte == 0 {
            bytes.push(0xff);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FieldState, Stamp};
    use proptest::prelude::*;

    fn encoded(value: &Value) -> Vec<u8> {
        let mut bytes = Vec::new();
        append_value(&mut bytes, value);
        bytes
    }

    #[test]
    fn condition_treats_null_as_unordered_and_equal_only_to_null() {
        let record = |value| {
            let state = FieldState::Register { value, stamp: Stamp { sequence: 1, ..Stamp::default() } };
            Record { fields: [(FieldId::new(1), state)].into(), tombstone: None }
        };
        let is_match =
            |compare, value, record: &Record| Condition { field: FieldId::new(1), compare, value }.matches(record);
        let null = record(Value::Null);
        let absent = record(Value::ABSENT);
        let five = record(Value::Int(5));
        for empty in [&null, &absent] {
            assert!(
                is_match(CompareOp::Equal, Value::Null, empty) && is_match(CompareOp::NotEqual, Value::Int(5), empty)
            );
            assert!(
                !is_match(CompareOp::Less, Value::Int(5), empty)
                    && !is_match(CompareOp::GreaterOrEqual, Value::Int(5), empty)
            );
        }
        assert!(
            is_match(CompareOp::Greater, Value::Int(4), &five) && !is_match(CompareOp::Greater, Value::Int(5), &five)
        );
        assert!(is_match(CompareOp::Prefix, Value::Text("An".into()), &record(Value::Text("Anna".into()))));
    }

    #[test]
    fn prefix_end_handles_trailing_ff_bytes() {
        assert_eq!(prefix_end(vec![1, 0xff]), Some(vec![2]));
        assert_eq!(prefix_end(vec![0xff]), None);
    }

    proptest! {
        #[test]
        fn index_key_encoding_preserves_value_order(
            numbers in any::<[i64; 2]>(),
            floats in any::<[f64; 2]>(),
            texts in proptest::array::uniform2("[\\x00-\\x02a-c\u{e9}]{0,4}"),
        ) {
            let mut pairs = vec![(Value::Int(numbers[0]), Value::Int(numbers[1]))];
            if floats.iter().all(|float| float.is_finite()) {
                pairs.push((Value::Float(floats[0]), Value::Float(floats[1])));
            }
            pairs.push((Value::Text(texts[0].clone()), Value::Text(texts[1].clone())));
            let days = numbers.map(|number| Value::Date(number as i32));
            pairs.push((days[0].clone(), days[1].clone()));
            let decimals = numbers.map(|number| Value::Decimal(format!("{number}.50").parse().unwrap()));
            pairs.push((decimals[0].clone(), decimals[1].clone()));
            for (a, b) in pairs {
                // Another value follows each, which must not change their order.
                let with_suffix = |value: &Value| [encoded(value), encoded(&Value::Int(numbers[0]))].concat();
                prop_assert_eq!(with_suffix(&a).cmp(&with_suffix(&b)), compare_values(&a, &b).unwrap(), "{:?} {:?}", a, b);
                let descending = |value: &Value| {
                    let mut bytes = Vec::new();
                    append_column_value(&mut bytes, Column { descending: true, ..FieldId::new(1).into() }, value);
                    bytes
                };
                let first = descending(&a);
                let second = descending(&b);
                prop_assert_eq!(second.cmp(&first), compare_values(&a, &b).unwrap());
                prop_assert_eq!(encoded_values_size(&[first.clone(), second].concat(), 1), Some(first.len()));
            }
            let mut prefix = Vec::new();
            append_prefix(&mut prefix, &texts[0]);
            let full = encoded(&Value::Text(texts[1].clone()));
            prop_assert_eq!(full.starts_with(&prefix), texts[1].starts_with(&texts[0]));
        }
    }
}
