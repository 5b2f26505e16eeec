//! Durations in milliseconds: their units, and the one parser and formatter for text that people write and read.

use jiff::fmt::friendly::SpanParser;

pub const SECOND_MS: u64 = 1_000;
pub const MINUTE_MS: u64 = 60 * SECOND_MS;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
/// A day of 24 hours in milliseconds.
pub const DAY_MS: u64 = 24 * HOUR_MS;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a duration: use a whole number and a unit, such as 500ms, 90s, 15m, 2h or 3d")]
pub struct ParseDurationError(String);

/// Parses whole numbers with units from milliseconds to days, such as `90s`, `15 min` or `1d 12h`, into milliseconds.
pub fn parse(text: &str) -> Result<u64, ParseDurationError> {
    parse_ms(&text.trim().replace(char::is_whitespace, " ")).ok_or_else(|| ParseDurationError(text.to_owned()))
}

fn parse_ms(text: &str) -> Option<u64> {
    // For jiff the length of a day depends on the calendar. Here it is always 24 hours.
    let days = text.split_once('d').and_then(|(days, rest)| Some((days.trim().parse::<u64>().ok()?, rest.trim())));
    let (days, rest) = days.unwrap_or((0, text));
    let rest_ms = match rest {
        "" if !text.is_empty() => 0,
        _ if rest.contains(['.', ',', ':']) => return None,
        _ => {
            let rest = SpanParser::new().parse_unsigned_duration(rest).ok();
            rest.filter(|rest| rest.subsec_nanos().is_multiple_of(1_000_000))?.as_millis()
        }
    };
    days.checked_mul(DAY_MS)?.checked_add(rest_ms.try_into().ok()?)
}

/// Formats milliseconds in their two largest units, down to seconds: `3d 4h`, `12m 5s`.
pub fn format(ms: u64) -> String {
    match (ms / DAY_MS, ms / HOUR_MS % 24, ms / MINUTE_MS % 60, ms / SECOND_MS % 60) {
        (0, 0, 0, seconds) => format!("{seconds}s"),
        (0, 0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (0, hours, minutes, _) => format!("{hours}h {minutes}m"),
        (days, hours, ..) => format!("{days}d {hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn duration_parser_accepts_units_and_rejects_other_text() {
        let short = [("500 ms", 500), ("2s", 2_000), ("+2s", 2_000), ("2 seconds", 2_000), ("30m", 1_800_000)];
        let long = [(" 15 min ", 900_000), ("4\u{a0}h", 14_400_000), ("3 d", 259_200_000), ("7d", 604_800_000)];
        for (text, ms) in short.into_iter().chain(long) {
            assert_eq!(parse(text), Ok(ms), "{text}");
        }
        let huge = ["9999999999999999d", "18446744073709551615 d", "99999999999999999999d", "18446744073709551615h"];
        let invalid = ["", "m", "d", "5", "-5 s", "-1m", "-1h", "1.5 s", "1us", "1w", "5 weeks", "1M", "é", "1ä"];
        for text in invalid.into_iter().chain(huge) {
            assert_eq!(parse(text), Err(ParseDurationError(text.to_owned())));
        }
    }

    #[test]
    fn duration_is_formatted_in_two_largest_units() {
        for (ms, text) in [(5_000, "5s"), (65_000, "1m 5s"), (3_660_000, "1h 1m"), (90_000_000, "1d 1h")] {
            assert_eq!((format(ms).as_str(), parse(text)), (text, Ok(ms)));
        }
    }

    proptest! {
        #[test]
        fn duration_parser_covers_full_u64_range(ms: u64) {
            for (unit, unit_ms) in [("ms", 1), ("s", SECOND_MS), ("min", MINUTE_MS), ("h", HOUR_MS), ("d", DAY_MS)] {
                prop_assert_eq!(parse(&format!("{} {unit}", ms / unit_ms)), Ok(ms - ms % unit_ms));
            }
        }

        #[test]
        fn duration_parser_never_panics_on_arbitrary_text(text in ".{0,20}") {
            let _ = parse(&text);
        }
    }
}
