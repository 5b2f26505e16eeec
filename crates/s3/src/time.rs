//! Converts between Unix milliseconds and the timestamps of `s3s`.

use s3s::dto::{Timestamp, TimestampFormat};
use std::time::{Duration, UNIX_EPOCH};

pub fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from(UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Returns a time as `Last-Modified` has it. Tools compare that with the time in a list.
pub fn last_modified(unix_ms: u64) -> Timestamp {
    timestamp(unix_ms - unix_ms % 1_000)
}

/// Returns 0 for a time before 1970.
pub fn unix_ms(timestamp: &Timestamp) -> u64 {
    let seconds: f64 = format_timestamp(timestamp, TimestampFormat::EpochSeconds).parse().unwrap_or_default();
    (seconds * 1_000.0).round() as u64
}

pub fn format_timestamp(timestamp: &Timestamp, format: TimestampFormat) -> String {
    let mut bytes = Vec::new();
    timestamp.format(format, &mut bytes).ok().and_then(|()| String::from_utf8(bytes).ok()).unwrap_or_default()
}

pub fn http_date(unix_ms: u64) -> String {
    format_timestamp(&timestamp(unix_ms), TimestampFormat::HttpDate)
}

/// Parses a date in any of the three forms of HTTP. Only `s3s` takes one before 1970.
pub fn parse_http_date(text: &str) -> Option<u64> {
    let obsolete = || httpdate::parse_http_date(text).ok().map(Timestamp::from);
    Timestamp::parse(TimestampFormat::HttpDate, text).ok().or_else(obsolete).as_ref().map(unix_ms)
}

/// Parses a time of RFC 3339.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    Timestamp::parse(TimestampFormat::DateTime, text).ok().as_ref().map(unix_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_timestamp_conversion_respects_milliseconds_and_utc_offset() {
        assert_eq!(parse_rfc3339("2030-01-01T01:00:00.001+01:00"), Some(1_893_456_000_001));
        assert_eq!(unix_ms(&timestamp(4_893_456_000_999)), 4_893_456_000_999);
        assert_eq!(parse_rfc3339("1969-01-01T00:00:00Z"), Some(0));
    }
}
