//! Field values and their JSON form.

use crate::{Decimal, decimal, limit};
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use jiff::fmt::temporal::Pieces;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The value of a field. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Value {
    Null,
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// A finite floating-point number.
    Float(f64),
    Text(String),
    /// Bytes, as base64 in JSON.
    Bytes(Vec<u8>),
    /// A time in milliseconds since 1970 UTC. In JSON a number, or text in RFC 3339.
    Time(i64),
    /// A day as the number of days since 1970-01-01. In JSON text such as `2026-12-18`.
    Date(i32),
    /// A decimal number. In JSON text, which no parser rounds.
    Decimal(Decimal),
    /// A list, as JSON without spaces.
    List(String),
    /// An object, as JSON without spaces.
    Map(String),
}

/// An error in converting a JSON value to a field value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// The field needs another JSON type.
    #[error("expected {expected}, found {found}")]
    Kind { expected: &'static str, found: &'static str },
    /// The number has a fractional part.
    #[error("{found} is not a whole number")]
    NotInteger { found: String },
    /// The number may have been rounded, because many JSON parsers use floating-point numbers.
    #[error("{found} may have been rounded: write it as text, or a whole number of up to 64 bits in digits only")]
    Rounded { found: String },
    /// No floating-point number has the digits of this integer.
    #[error("{found} would be rounded: write it as text into a field of kind int, decimal or text")]
    Inexact { found: String },
    /// The number does not fit into 64 bits.
    #[error("{found} is out of range: {} to {}", i64::MIN, i64::MAX)]
    OutOfRange { found: String },
    /// The text is not a time.
    #[error(
        "'{found}' is not a time: RFC 3339 with its zone, such as 2026-12-18T01:00:00Z, or milliseconds since 1970 UTC"
    )]
    NotTime {
        /// The received text, truncated.
        found: String,
    },
    /// The text is not a date.
    #[error("'{found}' is not a date: year, month and day, such as 2026-12-18")]
    NotDate {
        /// The received text, truncated.
        found: String,
    },
    /// The number is not a decimal, or has too many digits.
    #[error(
        "'{found}' is not a decimal number: at most {whole} digits before the point and {scale} after it, such as 12.50",
        whole = decimal::INTEGER_DIGITS_MAX,
        scale = decimal::SCALE_MAX
    )]
    NotDecimal {
        /// The received number, truncated.
        found: String,
    },
    /// The value is longer than [`limit::VALUE_BYTES_MAX`].
    #[error("the value has {size_bytes} bytes; {max} are allowed", max = limit::VALUE_BYTES_MAX)]
    TooLarge { size_bytes: usize },
    /// The text is not valid base64 (RFC 4648, section 4).
    #[error("bytes must be base64 (RFC 4648, section 4)")]
    NotBase64,
}

/// 2^53 - 1: up to here, every integer has an `f64` of its own.
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;
/// The number of significant digits that floating-point numbers keep.
const SAFE_DIGITS_MAX: usize = 15;
/// The zero point of times, in UTC.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// Maximum number of characters of a rejected text in an error.
const EXCERPT_CHARACTERS_MAX: usize = 64;

/// Parses an integer in any form that clients write: `7`, `7.0`, `7e0`, or any of these as text.
pub fn parse_integer(json: &Json) -> Result<i128, ValueError> {
    match json {
        Json::Number(number) => number_to_integer(number),
        Json::String(text) => match serde_json::from_str::<serde_json::Number>(text) {
            Ok(number) => number_to_integer(&number),
            Err(_) => Err(ValueError::NotInteger { found: format!("'{}'", excerpt(text)) }),
        },
        other => Err(ValueError::Kind { expected: "a whole number", found: describe_json(other) }),
    }
}

fn number_to_integer(number: &serde_json::Number) -> Result<i128, ValueError> {
    if let Some(number) = number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from)) {
        return Ok(number);
    }
    let float = number.as_f64().unwrap_or(f64::NAN);
    if float.fract() != 0.0 {
        return Err(ValueError::NotInteger { found: number.to_string() });
    }
    match float.abs() {
        small if small <= SAFE_INTEGER_MAX => Ok(float as i128),
        large if large < i64::MAX as f64 => Err(ValueError::Rounded { found: number.to_string() }),
        _ => Err(ValueError::OutOfRange { found: number.to_string() }),
    }
}

/// Parses a time as milliseconds since 1970 UTC: from RFC 3339 with a time zone, or from an integer. Truncates
/// fractions of a millisecond.
pub fn parse_time(json: &Json) -> Result<i128, ValueError> {
    let Json::String(text) = json else { return parse_integer(json) };
    if let Some(timestamp) = parse_rfc_3339(text) {
        return Ok(timestamp);
    }
    parse_integer(json).map_err(|_| ValueError::NotTime { found: excerpt(text) })
}

/// Accepts all of the year 9999, whose end many clients use for "never". `jiff::Timestamp` ends a day earlier.
fn parse_rfc_3339(text: &str) -> Option<i128> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
    let utc_offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
    Some((local - utc_offset).as_nanos().div_euclid(1_000_000))
}

/// The first day whose year can be written with four digits.
const FIRST_DAY: Date = Date::constant(0, 1, 1);

/// Parses `YYYY-MM-DD` into days since 1970-01-01.
fn parse_date(text: &str) -> Result<i32, ValueError> {
    let has_length = text.len() == "2026-12-18".len();
    let date = has_length.then(|| text.parse::<Date>().ok()).flatten().filter(|date| *date >= FIRST_DAY);
    let days = date.map(|date| date.duration_since(EPOCH.date()).as_hours() / 24);
    days.and_then(|days| i32::try_from(days).ok()).ok_or_else(|| ValueError::NotDate { found: excerpt(text) })
}

fn date_from_days(days: i32) -> Option<Date> {
    EPOCH.date().checked_add(SignedDuration::from_hours(i64::from(days) * 24)).ok().filter(|date| *date >= FIRST_DAY)
}

fn parse_decimal(text: &str) -> Result<Decimal, ValueError> {
    text.trim().parse().map_err(|_| ValueError::NotDecimal { found: excerpt(text) })
}

/// Converts a JSON number to a decimal, unless it has so many digits that the JSON parser may have rounded it.
fn exact_decimal(number: &serde_json::Number) -> Result<Decimal, ValueError> {
    let text = number.to_string();
    let digits = text.split(['e', 'E']).next().unwrap_or_default().bytes().filter(u8::is_ascii_digit).count();
    if number.is_f64() && digits > SAFE_DIGITS_MAX {
        return Err(ValueError::Rounded { found: text });
    }
    parse_decimal(&text)
}

/// Rejects an integer that a float would round. Many languages print large floats as integers padded with zeros, so
/// trailing zeros are ignored.
pub fn check_float(number: &str) -> Result<(), ValueError> {
    let unsigned = number.trim_start_matches(['-', '+', '0']);
    let digits = unsigned.trim_end_matches('0');
    if digits.len() <= SAFE_DIGITS_MAX || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(());
    }
    let prints_same = |float: f64| {
        let nearest = || format!("{float:.*e}", digits.len() - 1).replace('.', "");
        float.is_finite() && (float.to_string() == unsigned || nearest().starts_with(digits))
    };
    if unsigned.parse().is_ok_and(prints_same) { Ok(()) } else { Err(ValueError::Inexact { found: excerpt(number) }) }
}

/// Refuses JSON with an integer beyond 64 bits that the parser rounds. Once parsed, `30000000000000000001` is `3e19`.
pub fn check_integers(json: &[u8]) -> Result<(), ValueError> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let numbers = json.split(|byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')
    });
    let long = numbers.filter(|number| number.len() > SAFE_DIGITS_MAX).flat_map(std::str::from_utf8);
    long.filter(|number| number.parse::<i64>().is_err() && number.parse::<u64>().is_err()).try_for_each(check_float)
}

/// Checks that no number inside a JSON value may have been rounded.
fn check_unrounded(json: &Json) -> Result<(), ValueError> {
    match json {
        Json::Array(items) => items.iter().try_for_each(check_unrounded),
        Json::Object(members) => members.values().try_for_each(check_unrounded),
        Json::Number(number)
            if number.is_f64() && number.as_f64().is_some_and(|float| float.abs() > SAFE_INTEGER_MAX) =>
        {
            Err(ValueError::Rounded { found: number.to_string() })
        }
        _ => Ok(()),
    }
}

fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARACTERS_MAX).collect()
}

/// Converts a number to 64 bits, if it fits.
pub fn to_i64(number: i128) -> Result<i64, ValueError> {
    i64::try_from(number).map_err(|_| ValueError::OutOfRange { found: number.to_string() })
}

impl Value {
    /// Marks a field that was omitted when its record was replaced. Readers do not see the field.
    ///
    /// Infinity cannot occur in JSON input. A region with an older release shows it as null.
    pub const ABSENT: Self = Self::Float(f64::INFINITY);

    /// Returns whether the field is hidden from readers.
    pub fn is_absent(&self) -> bool {
        *self == Self::ABSENT
    }

    /// Returns the size that counts towards limits, in bytes.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) => 1,
            Self::Int(_) | Self::Float(_) | Self::Time(_) => 8,
            Self::Date(_) => 4,
            Self::Decimal(_) => 16,
            Self::Text(text) | Self::List(text) | Self::Map(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }

    pub fn to_json(&self) -> Json {
        use base64::Engine as _;
        match self {
            Self::Null => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) | Self::Time(value) => (*value).into(),
            Self::Float(value) => (*value).into(),
            Self::Text(value) => value.as_str().into(),
            Self::Bytes(value) => base64::engine::general_purpose::STANDARD.encode(value).into(),
            Self::Date(days) => match date_from_days(*days) {
                Some(date) => date.to_string().into(),
                None => (*days).into(),
            },
            Self::Decimal(value) => value.to_string().into(),
            Self::List(json) | Self::Map(json) => serde_json::from_str(json).unwrap_or_default(),
        }
    }

    /// Returns the JSON form for clients with floating-point numbers only: integers as text, times as RFC 3339.
    pub fn to_text_json(&self) -> Json {
        match self {
            Self::Int(value) => value.to_string().into(),
            Self::Time(value) => match EPOCH.checked_add(SignedDuration::from_millis(*value)) {
                Ok(timestamp) if timestamp.year() >= 0 => format!("{timestamp:.3}Z").into(),
                // The year does not have four digits, so the time is written as a number, which requests accept too.
                _ => value.to_string().into(),
            },
            other => other.to_json(),
        }
    }

    /// Like [`Value::from_json`], for a value of a record. Only the bounds of filters and rules may be rounded.
    pub fn from_json_exact(kind: crate::FieldKind, json: &Json) -> Result<Self, ValueError> {
        if kind == crate::FieldKind::Float && (json.is_i64() || json.is_u64()) {
            check_float(&json.to_string())?;
        }
        Self::from_json(kind, json)
    }

    /// Converts a JSON value to a value of a field of this kind.
    pub fn from_json(kind: crate::FieldKind, json: &Json) -> Result<Self, ValueError> {
        use crate::FieldKind as Kind;
        use base64::Engine as _;
        let mismatch = || ValueError::Kind { expected: describe_kind(kind), found: describe_json(json) };
        let value = match (kind, json) {
            (_, Json::Null) => Self::Null,
            (Kind::Bool, Json::Bool(value)) => Self::Bool(*value),
            (Kind::Int, Json::Number(_) | Json::String(_)) => Self::Int(to_i64(parse_integer(json)?)?),
            (Kind::Time, Json::Number(_) | Json::String(_)) => Self::Time(to_i64(parse_time(json)?)?),
            (Kind::Float, number) => Self::Float(number.as_f64().filter(|n| n.is_finite()).ok_or_else(mismatch)?),
            (Kind::Text, Json::String(text)) => Self::Text(text.clone()),
            (Kind::Bytes, Json::String(text)) => {
                Self::Bytes(base64::engine::general_purpose::STANDARD.decode(text).map_err(|_| ValueError::NotBase64)?)
            }
            (Kind::Date, Json::String(text)) => Self::Date(parse_date(text)?),
            (Kind::Decimal, Json::Number(number)) => Self::Decimal(exact_decimal(number)?),
            (Kind::Decimal, Json::String(text)) => Self::Decimal(parse_decimal(text)?),
            (Kind::List, Json::Array(items)) => {
                items.iter().try_for_each(check_unrounded)?;
                Self::List(json.to_string())
            }
            (Kind::Map, Json::Object(members)) => {
                members.values().try_for_each(check_unrounded)?;
                Self::Map(json.to_string())
            }
            (
                Kind::Bool
                | Kind::Int
                | Kind::Time
                | Kind::Text
                | Kind::Bytes
                | Kind::Date
                | Kind::Decimal
                | Kind::List
                | Kind::Map,
                _,
            ) => return Err(mismatch()),
        };
        let size_bytes = value.size_bytes();
        if size_bytes > limit::VALUE_BYTES_MAX {
            return Err(ValueError::TooLarge { size_bytes });
        }
        Ok(value)
    }
}

/// Describes the JSON form of a kind's values, for error messages.
const fn describe_kind(kind: crate::FieldKind) -> &'static str {
    use crate::FieldKind as Kind;
    match kind {
        Kind::Bool => "true or false",
        Kind::Int => "a whole number",
        Kind::Float => "a number",
        Kind::Text => "a string",
        Kind::Bytes => "a string of base64",
        Kind::Time => "a time (RFC 3339, or milliseconds since 1970 UTC)",
        Kind::Date => "a date such as 2026-12-18",
        Kind::Decimal => "a decimal number such as 12.50",
        Kind::List => "a list",
        Kind::Map => "an object",
    }
}

fn describe_json(json: &Json) -> &'static str {
    match json {
        Json::Null => "null",
        Json::Bool(_) => "a boolean",
        Json::Number(_) => "a number",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FieldKind as Kind;
    use proptest::prelude::*;
    use serde_json::json;

    fn parse(kind: Kind, text: &str) -> Result<Value, String> {
        Value::from_json(kind, &serde_json::from_str(text).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn integers_parse_from_any_notation() {
        let cases = [
            ("1.0", 1),
            ("1e3", 1000),
            ("-0", 0),
            ("-0.0", 0),
            ("\"12\"", 12),
            ("\"-1.2e1\"", -12),
            ("\"9223372036854775807\"", i64::MAX),
            ("-9223372036854775808", i64::MIN),
            ("9007199254740993", 9_007_199_254_740_993),
            ("9007199254740991.0", 9_007_199_254_740_991),
        ];
        for (text, number) in cases {
            assert_eq!(parse(Kind::Int, text), Ok(Value::Int(number)), "{text}");
        }
    }

    #[test]
    fn invalid_integer_error_gives_reason() {
        let cases = [
            ("1.5", "1.5 is not a whole number"),
            ("\"many\"", "'many' is not a whole number"),
            ("\"\"", "'' is not a whole number"),
            ("9223372036854775808", "9223372036854775808 is out of range"),
            ("1e30", "is out of range"),
            ("-1e300", "is out of range"),
            // Both are the same float.
            ("9007199254740992.0", "may have been rounded"),
            ("9007199254740993.0", "may have been rounded"),
            ("true", "expected a whole number, found a boolean"),
            ("[1]", "expected a whole number, found an array"),
        ];
        for (text, reason) in cases {
            let error = parse(Kind::Int, text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn time_parses_from_number_or_rfc_3339() {
        let cases = [
            ("\"2026-12-18T01:00:00Z\"", 1_797_555_600_000),
            ("\"2026-12-18T02:00:00.123456+01:00\"", 1_797_555_600_123),
            ("\"2026-12-18 01:00:00z\"", 1_797_555_600_000),
            ("\"1969-12-31T23:59:59.9999Z\"", -1),
            ("\"9999-12-31T23:59:59.999Z\"", 253_402_300_799_999),
            ("1797555600000", 1_797_555_600_000),
            ("1797555600000.0", 1_797_555_600_000),
            ("\"1797555600000\"", 1_797_555_600_000),
        ];
        for (text, ms) in cases {
            assert_eq!(parse(Kind::Time, text), Ok(Value::Time(ms)), "{text}");
        }
        for text in ["\"2026-12-18T01:00:00\"", "\"2026-12-18\"", "\"yesterday\"", "\"\""] {
            let error = parse(Kind::Time, text).unwrap_err();
            assert!(error.contains("RFC 3339 with its zone"), "{text}: {error}");
        }
        assert!(parse(Kind::Time, "{}").unwrap_err().contains("expected a time (RFC 3339"));
    }

    #[test]
    fn text_json_format_encodes_integers_and_timestamps_as_strings() {
        let time = Value::Time(1_797_555_600_000);
        assert_eq!(
            (time.to_json(), time.to_text_json()),
            (json!(1_797_555_600_000_i64), json!("2026-12-18T01:00:00.000Z"))
        );
        assert_eq!(Value::Time(253_402_300_799_000).to_text_json(), json!("9999-12-31T23:59:59.000Z"));
        assert_eq!(Value::Int(i64::MAX).to_text_json(), json!("9223372036854775807"));
        assert_eq!(Value::Time(i64::MAX).to_text_json(), json!("9223372036854775807"), "no year of four digits");
        assert_eq!(Value::Float(1.5).to_text_json(), json!(1.5));
        assert_eq!((Value::ABSENT.to_json(), Value::Null.is_absent()), (Json::Null, false));
    }

    #[test]
    fn date_value_accepts_only_yyyy_mm_dd() {
        for (text, days) in [("1970-01-01", 0), ("2026-12-18", 20_805), ("1969-12-31", -1), ("0000-01-01", -719_528)] {
            assert_eq!(parse(Kind::Date, &format!("{text:?}")), Ok(Value::Date(days)), "{text}");
            assert_eq!(Value::Date(days).to_json(), json!(text));
        }
        for text in ["2026-02-30", "18.12.2026", "2026-12-18T00:00:00Z", "20261218", "", "-000001-01-01"] {
            assert!(parse(Kind::Date, &format!("{text:?}")).unwrap_err().contains("is not a date"), "{text}");
        }
        assert_eq!(Value::Date(i32::MAX).to_json(), json!(i32::MAX));
    }

    #[test]
    fn decimal_value_keeps_its_digits_through_json() {
        for (text, formatted) in
            [("\"12.50\"", "12.50"), ("0.1", "0.1"), ("-3", "-3"), ("1e2", "100.0"), ("\" 7 \"", "7")]
        {
            assert_eq!(parse(Kind::Decimal, text).unwrap().to_json(), json!(formatted), "{text}");
        }
        assert!(parse(Kind::Decimal, "0.12345678901234567").unwrap_err().contains("rounded"));
        assert!(parse(Kind::Decimal, "\"12,50\"").unwrap_err().contains("such as 12.50"));
    }

    #[test]
    fn lists_and_maps_round_trip_as_json() {
        let list = json!(["a", 1, null, {"b": [1.5]}]);
        let map = json!({"b": 1, "a": ["x"]});
        assert_eq!(Value::from_json(Kind::List, &list).unwrap().to_json(), list);
        assert_eq!(Value::from_json(Kind::Map, &map).unwrap().to_json(), map);
        assert!(parse(Kind::List, "{}").unwrap_err().contains("expected a list, found an object"));
        assert!(parse(Kind::Map, "{\"id\": [12345678901234567890123]}").unwrap_err().contains("rounded"));
    }

    proptest! {
        #[test]
        fn float_validation_accepts_large_floats_in_integer_notation(float in 1e15..1e17_f64, scale in 0..200) {
            let float = float.trunc() * 2_f64.powi(scale);
            prop_assert_eq!(check_float(&float.to_string()).and(check_float(&format!("{float:.0}"))), Ok(()));
        }

        #[test]
        fn floats_round_trip_through_json_bit_for_bit(large in -SAFE_INTEGER_MAX..SAFE_INTEGER_MAX, small in -1.0..1.0_f64, bits: u64) {
            for number in [large, small, -0.0, f64::from_bits(bits)].into_iter().filter(|number| number.is_finite()) {
                let Ok(Value::Float(parsed)) = parse(Kind::Float, &format!("{number:?}")) else { panic!("{number}") };
                prop_assert_eq!(parsed.to_bits(), number.to_bits());
            }
            for (kind, json) in [(Kind::List, json!([large, small])), (Kind::Map, json!({"a": large, "b": [small]}))] {
                prop_assert_eq!(parse(kind, &json.to_string()).unwrap().to_json(), json);
            }
        }

        #[test]
        fn integers_and_times_round_trip_through_json(number: i64) {
            for (kind, value) in [(Kind::Int, Value::Int(number)), (Kind::Time, Value::Time(number))] {
                prop_assert_eq!(Value::from_json(kind, &value.to_json()), Ok(value.clone()));
                prop_assert_eq!(Value::from_json(kind, &value.to_text_json()), Ok(value.clone()));
            }
        }
    }
}
