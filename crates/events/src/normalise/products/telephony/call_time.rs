//! The start and duration of a call. An event has the time of the call's end, from which they are derived.

use super::text::SenderTime;
use crate::event::Fields;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

/// Returns the time from the start of a call to the time of its event.
pub fn duration_ms(fields: &Fields) -> Option<u64> {
    let number = |name: &str| fields.get(name).and_then(Value::as_u64);
    Some(number("time")?.saturating_sub(number("call.start_ms")?))
}

/// Returns the Unix time with which an id of Asterisk begins, after the name of the system.
pub fn unix_seconds_in_id(fields: &Fields) -> Option<u32> {
    fields.get("call.id")?.as_str()?.rsplit_once('.')?.0.rsplit('-').next()?.parse().ok()
}

/// Resolves a local time that occurs twice when the clocks go back. `time_ms` is its first occurrence. Returns the
/// occurrence that is nearest to `near_ms`.
pub fn resolve_ambiguous_time(time_text: &str, time_ms: u64, near_ms: u64, zone: &TimeZone) -> u64 {
    let to_local =
        |ms: u64| Timestamp::from_millisecond(ms.cast_signed()).ok().map(|timestamp| zone.to_datetime(timestamp));
    let later_ms = time_ms.saturating_add(3_600_000);
    let is_ambiguous = to_local(later_ms) == to_local(time_ms)
        && SenderTime::parse(time_text, near_ms).is_some_and(|time| !time.has_zone);
    if is_ambiguous && later_ms.abs_diff(near_ms) < time_ms.abs_diff(near_ms) { later_ms } else { time_ms }
}

/// Sets the start of a call, with its hour and weekday in the exchange's zone.
pub fn set_start(fields: &mut Fields, start_ms: u64, zone: &TimeZone) {
    let Ok(start) = Timestamp::from_millisecond(start_ms.cast_signed()).map(|timestamp| zone.to_datetime(timestamp))
    else {
        return;
    };
    fields.insert("call.start_ms".into(), start_ms.into());
    fields.insert("call.start_hour".into(), start.hour().into());
    fields.insert("call.start_weekday".into(), start.weekday().to_monday_one_offset().into());
}
