//! Timestamps in a configured format or time zone. For all others [`events::source::time`] is enough.

use events::source::time::{self, TimeContext};
use jiff::Timestamp;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::TimeZone;
use serde_json::Value;

/// The format and time zone of a sender's timestamps.
#[derive(Clone, Debug)]
pub(crate) struct TimeParser {
    format: Option<String>,
    pub(crate) zone: TimeZone,
}

impl TimeParser {
    /// Takes an optional strftime format, and the zone of timestamps that name none.
    ///
    /// # Errors
    /// The zone is unknown or the format is invalid.
    pub(crate) fn new(format: Option<&str>, zone: &str) -> Result<Self, jiff::Error> {
        if let Some(format) = format {
            strtime::format(format, &Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC))?;
        }
        Ok(Self { format: format.map(str::to_owned), zone: TimeZone::get(zone)? })
    }

    /// Parses a value into milliseconds since 1970.
    pub(crate) fn parse(&self, value: &Value, received_ms: u64) -> Option<u64> {
        match (&self.format, value) {
            (Some(format), Value::String(text)) => self.parse_formatted(format, text),
            _ => time::parse_value(value, TimeContext { received_ms, zone: Some(&self.zone) }),
        }
    }

    fn parse_formatted(&self, format: &str, text: &str) -> Option<u64> {
        let parsed = BrokenDownTime::parse(format, text.trim()).ok()?;
        let time = match parsed.offset() {
            Some(_) => parsed.to_timestamp().ok()?,
            None => self.zone.to_timestamp(parsed.to_datetime().ok()?).ok()?,
        };
        u64::try_from(time.as_millisecond()).ok()
    }
}
