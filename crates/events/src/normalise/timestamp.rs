//! The time of an event, found in its fields by their usual names.

use super::names::TIME_FIELDS;
use crate::event::Fields;
use crate::source::time::{self, TimeContext};
use serde_json::Value;

/// Pairs of separate fields for date and time, which a zone may accompany. All of them are among [`TIME_FIELDS`].
const DATE_AND_TIME_FIELDS: [[&str; 2]; 2] = [["date", "time"], ["Date", "Time"]];
/// The names of that zone, used by Fortinet and Sophos.
const ZONE_FIELDS: [&str; 2] = ["tz", "timezone"];

/// Returns the time of an event, if a field with a known name contains it.
pub fn find_time_ms(fields: &Fields, received_ms: u64) -> Option<u64> {
    let context = TimeContext::from(received_ms);
    let time_ms = TIME_FIELDS.iter().find_map(|field| time::parse_value(fields.get(*field)?, context));
    time_ms.or_else(|| {
        let text = |field: &str| fields.get(field).and_then(Value::as_str);
        let zone = ZONE_FIELDS.iter().find_map(|field| text(field)).unwrap_or_default();
        DATE_AND_TIME_FIELDS
            .iter()
            .find_map(|[date, time]| time::parse_text(&format!("{} {} {zone}", text(date)?, text(time)?), context))
    })
}
