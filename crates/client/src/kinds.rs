//! The kinds of a table's fields. They convert the values of a response to the forms that the usual types of Rust read,
//! and detect times that are written in the wrong unit.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a table is described again.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// The years 2001 to 2065, in seconds. As milliseconds, these are three weeks of 1970.
const RECENT_UNIX_SECONDS: Range<u64> = 1_000_000_000..3_000_000_000;
const UNITS: [(&str, u64); 3] = [("seconds", 1), ("microseconds", 1_000_000), ("nanoseconds", 1_000_000_000)];
const QUARTER_HOUR_MS: u64 = 900_000;

/// The kinds of a table's fields, by their names.
#[derive(Debug, Default)]
pub(crate) struct FieldKinds {
    by_name: HashMap<String, String>,
    /// Whether a wrong unit was logged, which happens once for each description.
    has_warned: AtomicBool,
}

impl FieldKinds {
    /// Reads the description of a table.
    pub(crate) fn from_description(table: &Value) -> Self {
        let kind = |field: &Value| Some((field["name"].as_str()?.to_owned(), field["kind"].as_str()?.to_owned()));
        let by_name = table["fields"].as_array().into_iter().flatten().filter_map(kind).collect();
        Self { by_name, has_warned: AtomicBool::new(false) }
    }

    fn get(&self, name: &str) -> &str {
        self.by_name.get(name).map_or("", String::as_str)
    }

    /// Returns whether the table has all of these fields.
    pub(crate) fn has_all(&self, fields: &Map<String, Value>) -> bool {
        fields.keys().all(|name| self.by_name.contains_key(name))
    }

    /// Returns whether the fields of a response can have these kinds.
    pub(crate) fn matches(&self, fields: &Map<String, Value>) -> bool {
        fields.iter().all(|(name, value)| match self.get(name) {
            "" => false,
            _ if value.is_null() => true,
            "bool" => value.is_boolean(),
            "int" | "float" | "time" => value.is_number(),
            "list" => value.is_array(),
            "map" => value.is_object(),
            _ => value.is_string(),
        })
    }

    pub(crate) fn decode_fields(&self, fields: &mut Map<String, Value>) {
        for (name, value) in fields {
            decode_value(self.get(name), value);
        }
    }

    /// Returns the advice for a time in another unit than milliseconds.
    pub(crate) fn wrong_unit_message(&self, fields: &Map<String, Value>) -> Option<String> {
        let mut times = fields.iter().filter(|(name, _)| self.get(name) == "time");
        let (name, value, unit) = times.find_map(|(name, value)| Some((name, value, wrong_time_unit(value)?)))?;
        Some(format!(
            "{name} is a field of the kind time: it counts milliseconds, and {value} looks like {unit}; give a text in \
             RFC 3339"
        ))
    }

    pub(crate) fn warn_once(&self, message: &str) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("{message}");
        }
    }

    /// Turns the lists that serde makes of bytes into base64, where a field has that kind.
    pub(crate) fn encode_fields(&self, fields: &mut Map<String, Value>) {
        for (_, value) in fields.iter_mut().filter(|(name, _)| self.get(name) == "bytes") {
            if let Some(bytes) = as_byte_list(value) {
                *value = STANDARD.encode(bytes).into();
            }
        }
    }
}

/// The kinds of the tables that a client has used, by their paths, each with the time of its description.
#[derive(Debug, Default)]
pub(crate) struct KindsCache(Mutex<HashMap<String, (Instant, Arc<FieldKinds>)>>);

impl KindsCache {
    pub(crate) fn get(&self, path: &str) -> Option<Arc<FieldKinds>> {
        self.tables().get(path).filter(|(since, _)| since.elapsed() < CACHE_TTL).map(|(_, kinds)| Arc::clone(kinds))
    }

    pub(crate) fn insert(&self, path: &str, kinds: Arc<FieldKinds>) {
        self.tables().insert(path.to_owned(), (Instant::now(), kinds));
    }

    pub(crate) fn clear(&self) {
        self.tables().clear();
    }

    fn tables(&self) -> MutexGuard<'_, HashMap<String, (Instant, Arc<FieldKinds>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Turns a time into a text in RFC 3339, and bytes into a list. A time beyond the years 0 to 9999 stays a number.
pub(crate) fn decode_value(kind: &str, value: &mut Value) {
    let converted = match kind {
        "time" => value.as_i64().and_then(|unix_ms| {
            let text = format_time(unix_ms);
            if text.is_none() {
                tracing::warn!("a time lies outside the years 0 to 9999, so it stays a number of milliseconds");
            }
            text.map(Value::from)
        }),
        "bytes" => value.as_str().and_then(|text| STANDARD.decode(text).ok()).map(Value::from),
        _ => None,
    };
    if let Some(converted) = converted {
        *value = converted;
    }
}

/// Returns whether the kind of its field decides how a value is written.
pub(crate) fn is_ambiguous(value: &Value, is_typed: bool) -> bool {
    wrong_time_unit(value).is_some() || is_typed && as_byte_list(value).is_some()
}

fn format_time(unix_ms: i64) -> Option<String> {
    // `jiff::Timestamp` lacks the last day of 9999, which many programs use for "never".
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    let time = epoch.checked_add(jiff::SignedDuration::from_millis(unix_ms)).ok()?;
    (time.year() >= 0).then(|| format!("{time:.3}Z"))
}

fn as_byte_list(value: &Value) -> Option<Vec<u8>> {
    value.as_array()?.iter().map(|byte| u8::try_from(byte.as_u64()?).ok()).collect()
}

/// Returns the unit in which a value would be a recent time, unless that is the millisecond.
fn wrong_time_unit(value: &Value) -> Option<&'static str> {
    let float = || value.as_f64().map(|number| number as u64);
    let number = value.as_u64().or_else(float).or_else(|| value.as_str()?.parse().ok())?;
    // A birthday in 1970 begins at a full quarter of an hour, in every zone.
    if RECENT_UNIX_SECONDS.contains(&number) && number.is_multiple_of(QUARTER_HOUR_MS) {
        return None;
    }
    UNITS.into_iter().find(|(_, scale)| RECENT_UNIX_SECONDS.contains(&(number / scale))).map(|(unit, _)| unit)
}
