//! Parts of a point in time in UTC, which the modifiers `minute` to `year` compare.

use events::source::time;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The limit below which a number means seconds since 1970 instead of milliseconds.
const EPOCH_SECONDS_MAX: f64 = 1e11;
/// The last millisecond of the year 9999.
const TIME_MAX_MS: f64 = 253_402_300_799_999.0;

/// A part of a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimePart {
    Minute,
    Hour,
    /// The day of the month.
    Day,
    /// The week of the year according to ISO 8601.
    Week,
    Month,
    Year,
}

impl TimePart {
    /// Returns the part that a modifier names.
    pub(crate) fn from_modifier(word: &str) -> Option<Self> {
        Some(match word {
            "minute" => Self::Minute,
            "hour" => Self::Hour,
            "day" => Self::Day,
            "week" => Self::Week,
            "month" => Self::Month,
            "year" => Self::Year,
            _ => return None,
        })
    }

    /// Returns this part of the time in a text. The text is a time as [`time::parse_text`] reads it, or a number of
    /// seconds or milliseconds since 1970.
    pub(crate) fn extract(self, text: &str) -> Option<f64> {
        let datetime = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(parse_time_ms(text.trim())?).ok()?);
        Some(f64::from(match self {
            Self::Minute => i16::from(datetime.minute()),
            Self::Hour => i16::from(datetime.hour()),
            Self::Day => i16::from(datetime.day()),
            Self::Week => i16::from(datetime.date().iso_week_date().week()),
            Self::Month => i16::from(datetime.month()),
            Self::Year => datetime.year(),
        }))
    }
}

fn parse_time_ms(text: &str) -> Option<i64> {
    if let Ok(number) = text.parse::<f64>() {
        let ms = if number < EPOCH_SECONDS_MAX { number * 1_000.0 } else { number };
        return (0.0..=TIME_MAX_MS).contains(&ms).then_some(ms as i64);
    }
    // A time without a year is not accepted here.
    i64::try_from(time::parse_text(text, 0.into())?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_parts_are_extracted_from_every_timestamp_format() {
        let parts = [TimePart::Minute, TimePart::Hour, TimePart::Day, TimePart::Week, TimePart::Month, TimePart::Year];
        for text in ["2026-11-24T01:07:09Z", "2026-11-24 01:07:09", "1795482429", "1795482429000"] {
            assert_eq!(
                parts.map(|part| part.extract(text)),
                [7, 1, 24, 48, 11, 2026].map(|n| Some(f64::from(n))),
                "{text}"
            );
        }
        assert_eq!(TimePart::Hour.extract("noon"), None);
    }
}
