//! Dates as people and spreadsheets write them. A date that can be read in two ways is refused, never guessed.

use crate::types::DateOrder;
use jiff::Timestamp;
use jiff::civil::Time;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
/// The accepted formats of a time of day after the date.
const TIME_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
const AMBIGUITY_ADVICE: &str = "write it as YYYY-MM-DD, or import with `--dates day-first` or `--dates month-first`";

/// Parses a date, with or without a time, into Unix milliseconds. Without an offset it is in UTC, and a day stands for
/// its start.
pub fn parse(text: &str, order: Option<DateOrder>) -> Result<u64, String> {
    let text = text.trim();
    let excerpt: String = text.chars().take(40).collect();
    let unreadable = || format!("'{excerpt}' is not a date such as 2027-01-31");
    let timestamp = match text.parse::<Timestamp>() {
        Ok(timestamp) => timestamp,
        Err(_) => {
            let (date, time) = split_date_time(text).ok_or_else(unreadable)?;
            let (year, month, day) = match interpretations(date, order)[..] {
                [unique] => unique,
                [] => return Err(unreadable()),
                _ => return Err(format!("'{excerpt}' can be read in two ways: {AMBIGUITY_ADVICE}")),
            };
            format!("{year}-{month:02}-{day:02}T{time}Z").parse::<Timestamp>().map_err(|_| unreadable())?
        }
    };
    u64::try_from(timestamp.as_millisecond()).map_err(|_| format!("'{excerpt}' is before 1970"))
}

/// Formats the day of a time in UTC, as `2027-01-31`.
pub fn format_day(ms: u64) -> String {
    let timestamp =
        i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX);
    timestamp.to_string().chars().take("2027-01-31".len()).collect()
}

/// Splits a text into its date and its time of day as `HH:MM:SS`.
fn split_date_time(text: &str) -> Option<(&str, String)> {
    let Some((before_colon, _)) = text.split_once(':') else { return Some((text, "00:00:00".to_owned())) };
    let date = before_colon.trim_end_matches(|character: char| character.is_ascii_digit());
    let time = text[date.len()..].trim_end_matches("UTC").trim();
    let time = TIME_FORMATS.iter().find_map(|format| Time::strptime(format, time).ok())?;
    Some((date.strip_suffix('T').unwrap_or(date), time.to_string()))
}

/// Returns each year, month and day that a date can mean.
fn interpretations(date: &str, order: Option<DateOrder>) -> Vec<(u16, u16, u16)> {
    let is_separator = |character: char| character.is_whitespace() || ['.', '/', '-', ','].contains(&character);
    let parts: Vec<&str> = date.split(is_separator).filter(|part| !part.is_empty()).collect();
    let &[first, second, third] = parts.as_slice() else { return Vec::new() };
    let day_first = [third, second, first];
    let month_first = [third, first, second];
    let orders = match order {
        _ if first.len() == 4 && parse_number(first).is_some() => vec![[first, second, third]],
        _ if parse_number(first).is_none() => vec![month_first],
        // With dots the day always comes first.
        _ if parse_number(second).is_none() || date.contains('.') => vec![day_first],
        Some(DateOrder::DayFirst) => vec![day_first],
        Some(DateOrder::MonthFirst) => vec![month_first],
        None => vec![day_first, month_first],
    };
    let interpret = |[year, month, day]: [&str; 3]| {
        let year = match parse_number(year)? {
            // Spreadsheets write `31-Jan-27`. Among three short numbers any could be the year.
            short if year.len() == 2 && parse_month_name(month).is_some() => {
                short + if short < 70 { 2000 } else { 1900 }
            }
            long => long,
        };
        let month = parse_number(month).or_else(|| parse_month_name(month)).filter(|month| *month <= 12)?;
        (year >= 1000).then_some((year, month, parse_number(day)?))
    };
    let mut dates: Vec<_> = orders.into_iter().filter_map(interpret).collect();
    dates.dedup();
    dates
}

fn parse_number(part: &str) -> Option<u16> {
    part.parse().ok()
}

fn parse_month_name(part: &str) -> Option<u16> {
    let part = part.to_lowercase();
    (1..).zip(MONTHS).find(|(_, name)| part.len() >= 3 && name.starts_with(&part)).map(|(month, _)| month)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::duration::{HOUR_MS, MINUTE_MS};
    use proptest::prelude::*;

    /// 2026-12-18T00:00:00Z.
    const DAY_START_MS: u64 = 1_797_552_000_000;

    #[test]
    fn date_parser_accepts_common_formats() {
        let numeric = ["2026-12-18", "2026/12/18", "18.12.2026", "18. 12. 2026", "18/12/2026", " 12/18/2026 "];
        for text in numeric.into_iter().chain(["18 Dec 2026", "18-DEC-2026", "18-Dec-26", "December 18, 2026"]) {
            assert_eq!(parse(text, None), Ok(DAY_START_MS), "{text}");
        }
        for text in ["2026-12-18T13:45", "18.12.2026, 13:45", "12/18/2026 1:45 PM", "2026-12-18T14:45:00+01:00"] {
            assert_eq!(parse(text, None), Ok(DAY_START_MS + 13 * HOUR_MS + 45 * MINUTE_MS), "{text}");
        }
    }

    #[test]
    fn ambiguous_date_requires_explicit_day_month_order() {
        assert!(parse("01/02/2027", None).unwrap_err().contains("--dates day-first"));
        assert_eq!(parse("01/02/2027", Some(DateOrder::DayFirst)).map(format_day).unwrap(), "2027-02-01");
        assert_eq!(parse("01/02/2027", Some(DateOrder::MonthFirst)).map(format_day).unwrap(), "2027-01-02");
        assert_eq!(parse("02/02/2027", None).map(format_day).unwrap(), "2027-02-02");
        for text in ["", "soon", "18.12.26", "30.02.2027", "46374", "2026-12-18 25:00"] {
            assert!(parse(text, None).unwrap_err().contains("not a date"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn date_parser_never_panics_on_arbitrary_text(text in "[0-9TZ:./, ä-]{0,24}|.{0,24}") {
            let _ = parse(&text, None);
        }

        #[test]
        fn formatted_day_round_trips_through_date_parser(days in 0..100_000_u64) {
            prop_assert_eq!(parse(&format_day(days * 24 * HOUR_MS), None), Ok(days * 24 * HOUR_MS));
        }
    }
}
