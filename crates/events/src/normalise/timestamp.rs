//! The time of an event, found in its fields by their usual names.

use super::names::TIME_FIELDS;
use crate::event::Fields;
use crate::source::time::{self, TimeContext};
use serde_json::Value;

/// Pairs of separate fields for date and time, which a zone may accompany. All of them are among [`TIME_FIELDS`].
const DATE_AND_TIME: [[&str; 2]; 2] = [["date", "time"], ["Date", "Time"]];
/// The names of that zone, used by Fortinet and Sophos.
const ZONES: [&str; 2] = ["tz", "timezone"];

/// Returns the time of an event, if a field with a known name contains it.
pub fn when(fields: &Fields, received_ms: u64) -> Option<u64> {
    let around = TimeContext::from(received_ms);
    let named = TIME_FIELDS.iter().find_map(|field| time::of_value(fields.get(*field)?, around));
    named.or_else(|| {
        let text = |field: &str| fields.get(field).and_then(Value::as_str);
        let zone = ZONES.iter().find_map(|field| text(field)).unwrap_or_default();
        DATE_AND_TIME
            .iter()
            .find_map(|[date, time]| time::of_text(&format!("{} {} {zone}", text(date)?, text(time)?), around))
    })
}
