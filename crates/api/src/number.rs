//! Functions for `#[serde(deserialize_with)]` that accept integers as `7`, `7.0` or `"7"`, and times also as RFC 3339.
//! They are for parameters and members of requests; [`model::Value`] reads the fields of records by the same rules.

use model::value::{parse_integer, parse_time};
use serde::de::{Deserialize, Deserializer, Error};
use serde_json::Value;
use std::collections::BTreeMap;

/// Converts a number. Refuses numbers beyond a signed 64-bit integer, the range given in the OpenAPI document, even if
/// `T` could hold them.
fn fit<T: TryFrom<i64>, E: Error>(number: i128) -> Result<T, E> {
    let fitting = i64::try_from(number).ok().and_then(|number| T::try_from(number).ok());
    fitting.ok_or_else(|| E::custom(format!("{number} is out of range")))
}

/// Reads an optional whole number.
pub fn optional_integer<'de, D: Deserializer<'de>, T: TryFrom<i64>>(input: D) -> Result<Option<T>, D::Error> {
    let value = Option::<Value>::deserialize(input)?;
    value.map(|value| fit(parse_integer(&value).map_err(D::Error::custom)?)).transpose()
}

/// Reads a whole number.
pub fn a_whole<'de, D: Deserializer<'de>, T: TryFrom<i64>>(input: D) -> Result<T, D::Error> {
    fit(parse_integer(&Value::deserialize(input)?).map_err(D::Error::custom)?)
}

/// Reads an optional time in Unix milliseconds.
pub fn optional_time<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    let value = Option::<Value>::deserialize(input)?;
    value.map(|value| fit(parse_time(&value).map_err(D::Error::custom)?)).transpose()
}

/// Reads a time in Unix milliseconds.
pub fn a_moment<'de, D: Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    fit(parse_time(&Value::deserialize(input)?).map_err(D::Error::custom)?)
}

/// Reads a map of whole numbers.
pub fn wholes<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, i64>, D::Error> {
    let read = |(name, value): (String, Value)| {
        let number = parse_integer(&value).and_then(model::value::to_i64);
        number.map_err(|error| D::Error::custom(format!("{name}: {error}"))).map(|number| (name, number))
    };
    BTreeMap::<String, Value>::deserialize(input)?.into_iter().map(read).collect()
}
