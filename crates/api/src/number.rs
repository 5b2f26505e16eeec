//! Functions for `#[serde(deserialize_with)]` that accept integers as `7`, `7.0` or `"7"`, and times also as RFC 3339.
//! They are for parameters and members of requests; [`model::Value`] reads the fields of records by the same rules.

use model::value::{parse_integer, parse_time};
use serde::de::{Deserialize, Deserializer, Error};
use serde_json::Value;
use std::collections::BTreeMap;

/// Converts a number. Refuses numbers beyond a signed 64-bit integer, the range given in the OpenAPI document, even if
/// `T` could hold them.
fn convert_in_range<T: TryFrom<i64>, E: Error>(number: i128) -> Result<T, E> {
    let converted = i64::try_from(number).ok().and_then(|number| T::try_from(number).ok());
    converted.ok_or_else(|| E::custom(format!("{number} is out of range")))
}

/// Reads an optional whole number.
pub fn optional_integer<'de, D: Deserializer<'de>, T: TryFrom<i64>>(deserializer: D) -> Result<Option<T>, D::Error> {
    let value = Option::<Value>::deserialize(deserializer)?;
    value.map(|value| convert_in_range(parse_integer(&value).map_err(D::Error::custom)?)).transpose()
}

/// Reads a whole number.
pub fn integer<'de, D: Deserializer<'de>, T: TryFrom<i64>>(deserializer: D) -> Result<T, D::Error> {
    convert_in_range(parse_integer(&Value::deserialize(deserializer)?).map_err(D::Error::custom)?)
}

/// Reads an optional time in Unix milliseconds.
pub fn optional_timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = Option::<Value>::deserialize(deserializer)?;
    value.map(|value| convert_in_range(parse_time(&value).map_err(D::Error::custom)?)).transpose()
}

/// Reads a time in Unix milliseconds.
pub fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    convert_in_range(parse_time(&Value::deserialize(deserializer)?).map_err(D::Error::custom)?)
}

/// Reads a map of whole numbers.
pub fn integer_map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, i64>, D::Error> {
    let parse_entry = |(name, value): (String, Value)| {
        let number = parse_integer(&value).and_then(model::value::to_i64);
        number.map_err(|error| D::Error::custom(format!("{name}: {error}"))).map(|number| (name, number))
    };
    BTreeMap::<String, Value>::deserialize(deserializer)?.into_iter().map(parse_entry).collect()
}
