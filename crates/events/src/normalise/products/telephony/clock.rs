//! The times of a call, which all follow from its end.

use crate::event::Fields;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

/// Returns the time from the start of a call to the time of its event.
pub fn length_ms(fields: &Fields) -> Option<u64> {
    let number = |name: &str| fields.get(name).and_then(Value::as_u64);
    Some(number("time")?.saturating_sub(number("call.start_ms")?))
}

/// Sets the start of a call, with its hour and weekday in the exchange's zone.
pub fn set_start(fields: &mut Fields, start_ms: u64, zone: &TimeZone) {
    let Ok(start) = Timestamp::from_millisecond(start_ms.cast_signed()).map(|at| zone.to_datetime(at)) else { return };
    fields.insert("call.start_ms".into(), start_ms.into());
    fields.insert("call.start_hour".into(), start.hour().into());
    fields.insert("call.start_weekday".into(), start.weekday().to_monday_one_offset().into());
}
