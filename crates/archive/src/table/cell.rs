//! Formats the values of Arrow columns as the text that they would have in a CSV file.

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type, Float16Type, Float32Type, Float64Type,
    Int8Type, Int16Type, Int32Type, Int64Type, Time32MillisecondType, Time64MicrosecondType, Time64NanosecondType,
    TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, UInt8Type, UInt16Type, UInt32Type,
    UInt64Type,
};
use arrow_array::{Array, ArrowPrimitiveType, PrimitiveArray};
use arrow_schema::{DataType, FieldRef, TimeUnit};
use base64::Engine as _;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use model::decimal;
use serde_json::{Map, Value};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_NS: i128 = 86_400 * 1_000_000_000;

/// The interpretation of a binary column, which its Arrow type does not specify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BinaryFormat {
    /// Arbitrary bytes, formatted as base64.
    Base64,
    /// Characters in UTF-8, as older programs store them.
    Text,
    /// The 16 bytes of a UUID.
    Uuid,
}

/// The kind of value that the texts of a column represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnKind {
    /// Whole or decimal numbers, with a point before the fraction.
    Number,
    /// Floating-point numbers that hold every whole number below 2 to the power of `bits`.
    Float {
        bits: u32,
    },
    /// Dates and times in ISO 8601; beyond the year 9999 in milliseconds since 1970.
    Time,
    /// Lengths of time, as whole numbers of the unit that is 10 to the power of `-digits` seconds. They may be inside
    /// lists, structs and maps; `digits` is `None` if those mix units.
    Duration {
        digits: Option<i32>,
    },
    Other,
}

impl ColumnKind {
    pub(super) fn from_data_type(data_type: &DataType) -> Self {
        match data_type {
            DataType::Float16 => Self::Float { bits: 11 },
            DataType::Float32 => Self::Float { bits: f32::MANTISSA_DIGITS },
            DataType::Float64 => Self::Float { bits: f64::MANTISSA_DIGITS },
            DataType::Timestamp(..) | DataType::Date32 => Self::Time,
            DataType::Duration(TimeUnit::Second) => Self::Duration { digits: Some(0) },
            DataType::Duration(TimeUnit::Millisecond) => Self::Duration { digits: Some(3) },
            DataType::Duration(TimeUnit::Microsecond) => Self::Duration { digits: Some(6) },
            DataType::Duration(TimeUnit::Nanosecond) => Self::Duration { digits: Some(9) },
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::FixedSizeList(item, _)
            | DataType::Map(item, _) => Self::from_members(std::slice::from_ref(item)),
            DataType::Struct(members) => Self::from_members(members),
            other if other.is_numeric() => Self::Number,
            _ => Self::Other,
        }
    }

    fn from_members(members: &[FieldRef]) -> Self {
        let kinds = members.iter().map(|member| Self::from_data_type(member.data_type()));
        let durations = kinds.filter(|kind| matches!(kind, Self::Duration { .. }));
        durations
            .reduce(|left, right| if left == right { left } else { Self::Duration { digits: None } })
            .unwrap_or(Self::Other)
    }
}

/// Whether a binary value should be text, but is not valid UTF-8.
pub(super) fn is_invalid_utf8(array: &dyn Array, row: usize, binary_format: BinaryFormat) -> bool {
    let binary = array.as_binary_opt::<i32>().filter(|_| binary_format == BinaryFormat::Text && array.is_valid(row));
    binary.is_some_and(|binary| std::str::from_utf8(binary.value(row)).is_err())
}

/// Whether values of this type can be read.
pub(super) fn is_supported(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            is_supported(item.data_type())
        }
        DataType::Struct(members) => members.iter().all(|member| is_supported(member.data_type())),
        DataType::Map(entries, _) => is_supported(entries.data_type()),
        DataType::Interval(_) | DataType::Duration(_) | DataType::Union(..) | DataType::RunEndEncoded(..) => false,
        _ => true,
    }
}

/// Returns a value as text; nothing for null, and for NaN, which programs write for missing numbers.
pub(super) fn to_text(array: &dyn Array, row: usize, binary_format: BinaryFormat) -> Option<String> {
    match to_json(array, row, binary_format) {
        Value::Null => None,
        Value::String(text) => Some(text),
        Value::Number(number) if number.is_f64() => float32_text(array, row).or_else(|| Some(number.to_string())),
        other => Some(other.to_string()),
    }
}

/// Formats a 32-bit float at its own precision: 0.1, not 0.10000000149. Returns `None` for other types.
fn float32_text(array: &dyn Array, row: usize) -> Option<String> {
    Some(format!("{:?}", array.as_primitive_opt::<Float32Type>()?.value(row)))
}

fn to_json(array: &dyn Array, row: usize, binary_format: BinaryFormat) -> Value {
    if array.is_null(row) {
        return Value::Null;
    }
    match array.data_type() {
        DataType::Boolean => array.as_boolean().value(row).into(),
        DataType::Int8 => number_value::<Int8Type, i64>(array, row),
        DataType::Int16 => number_value::<Int16Type, i64>(array, row),
        DataType::Int32 => number_value::<Int32Type, i64>(array, row),
        DataType::Int64 => number_value::<Int64Type, i64>(array, row),
        DataType::UInt8 => number_value::<UInt8Type, u64>(array, row),
        DataType::UInt16 => number_value::<UInt16Type, u64>(array, row),
        DataType::UInt32 => number_value::<UInt32Type, u64>(array, row),
        DataType::UInt64 => number_value::<UInt64Type, u64>(array, row),
        DataType::Float16 => float_value(primitive::<Float16Type>(array).value(row).into()),
        DataType::Float32 => float_value(primitive::<Float32Type>(array).value(row).into()),
        DataType::Float64 => float_value(primitive::<Float64Type>(array).value(row)),
        DataType::Decimal32(..) => primitive::<Decimal32Type>(array).value_as_string(row).into(),
        DataType::Decimal64(..) => primitive::<Decimal64Type>(array).value_as_string(row).into(),
        DataType::Decimal128(_, scale) => {
            let text = primitive::<Decimal128Type>(array).value_as_string(row);
            // Exports pad every decimal to the maximum scale, so trailing zeros are not significant there.
            let is_max_scale = *scale == decimal::SCALE_MAX as i8;
            if is_max_scale { text.trim_end_matches('0').trim_end_matches('.').into() } else { text.into() }
        }
        DataType::Decimal256(..) => primitive::<Decimal256Type>(array).value_as_string(row).into(),
        DataType::Utf8 => array.as_string::<i32>().value(row).into(),
        DataType::Binary => format_bytes(array.as_binary::<i32>().value(row), binary_format).into(),
        DataType::FixedSizeBinary(_) => format_bytes(array.as_fixed_size_binary().value(row), binary_format).into(),
        DataType::Date32 => {
            format_ns(i128::from(primitive::<Date32Type>(array).value(row)) * DAY_NS, |civil| civil.date().to_string())
        }
        DataType::Time32(_) => time_value(i128::from(primitive::<Time32MillisecondType>(array).value(row)) * 1_000_000),
        DataType::Time64(TimeUnit::Microsecond) => {
            time_value(i128::from(primitive::<Time64MicrosecondType>(array).value(row)) * 1_000)
        }
        DataType::Time64(_) => time_value(primitive::<Time64NanosecondType>(array).value(row).into()),
        DataType::Timestamp(unit, zone) => {
            let ns = match unit {
                TimeUnit::Nanosecond => i128::from(primitive::<TimestampNanosecondType>(array).value(row)),
                TimeUnit::Microsecond => i128::from(primitive::<TimestampMicrosecondType>(array).value(row)) * 1_000,
                _ => i128::from(primitive::<TimestampMillisecondType>(array).value(row)) * 1_000_000,
            };
            // Parquet stores no zone: a timestamp is either in UTC or a local time.
            let suffix = if zone.is_some() { "Z" } else { "" };
            format_ns(ns, |civil| format!("{civil}{suffix}"))
        }
        DataType::List(_) => list_value(&*array.as_list::<i32>().value(row), binary_format),
        DataType::LargeList(_) => list_value(&*array.as_list::<i64>().value(row), binary_format),
        DataType::FixedSizeList(..) => list_value(&*array.as_fixed_size_list().value(row), binary_format),
        DataType::Struct(members) => {
            let columns = members.iter().zip(array.as_struct().columns());
            columns
                .map(|(member, column)| (member.name().clone(), to_json(column, row, binary_format)))
                .collect::<Map<_, _>>()
                .into()
        }
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            let keys = entries.column(0);
            let values = entries.column(1);
            let entry =
                |row| (to_text(keys, row, binary_format).unwrap_or_default(), to_json(values, row, binary_format));
            (0..entries.len()).map(entry).collect::<Map<_, _>>().into()
        }
        _ => Value::Null,
    }
}

fn primitive<T: ArrowPrimitiveType>(array: &dyn Array) -> &PrimitiveArray<T> {
    array.as_primitive()
}

fn number_value<T: ArrowPrimitiveType, N: From<T::Native> + Into<Value>>(array: &dyn Array, row: usize) -> Value {
    N::from(primitive::<T>(array).value(row)).into()
}

/// Converts a float. NaN becomes null; an infinity becomes a text, which numeric fields reject.
fn float_value(number: f64) -> Value {
    if number.is_infinite() { number.to_string().into() } else { number.into() }
}

fn list_value(items: &dyn Array, binary_format: BinaryFormat) -> Value {
    (0..items.len()).map(|row| to_json(items, row, binary_format)).collect()
}

fn format_bytes(value: &[u8], binary_format: BinaryFormat) -> String {
    match (binary_format, std::str::from_utf8(value)) {
        (BinaryFormat::Text, Ok(text)) => text.to_owned(),
        (BinaryFormat::Uuid, _) => {
            let digits: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
            let part = |from, to| digits.get(from..to).unwrap_or_default();
            [part(0, 8), part(8, 12), part(12, 16), part(16, 20), part(20, 32)].join("-")
        }
        _ => base64::engine::general_purpose::STANDARD.encode(value),
    }
}

fn time_value(ns: i128) -> Value {
    format_ns(ns, |civil| civil.time().to_string())
}

/// Formats nanoseconds since 1970 with `write`, or as milliseconds if they are outside the range of dates.
fn format_ns(ns: i128, write: impl Fn(DateTime) -> String) -> Value {
    let since_epoch = i64::try_from(ns.div_euclid(1_000_000_000)).ok();
    let since_epoch = since_epoch.map(|seconds| SignedDuration::new(seconds, ns.rem_euclid(1_000_000_000) as i32));
    let civil = since_epoch.and_then(|since_epoch| EPOCH.checked_add(since_epoch).ok());
    civil.map_or_else(|| ns.div_euclid(1_000_000).to_string(), write).into()
}
