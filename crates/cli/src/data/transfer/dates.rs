//! Dates as people and spreadsheets write them, such as 18.12.2026, 18-Dec-2026 or 12/18/2026 1:45 PM.

use jiff::civil::Time;

/// The accepted formats of a time of day after the date.
const TIME_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
const MONTHS: &str = "january february march april may june july august september october november december";

/// The part that comes first in dates with slashes or hyphens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum DateOrder {
    /// 18/12/2026
    #[default]
    DayFirst,
    /// 12/18/2026
    MonthFirst,
}

/// Returns the three numbers of a date whose year comes last, their separator, and the rest of the text.
fn split_numeric_date(text: &str) -> Option<([&str; 3], char, &str)> {
    let (date, time) = text.split_once(' ').unwrap_or((text, ""));
    let date = date.trim_end_matches(',');
    let separator = date.chars().find(|c| ['.', '/', '-'].contains(c))?;
    let parts: Vec<&str> = date.split(separator).collect();
    let &[first, second, year] = parts.as_slice() else { return None };
    let is_date = is_number(first, [1, 2]) && is_number(second, [1, 2]) && is_number(year, [2, 4]);
    is_date.then_some(([first, second, year], separator, time))
}

fn is_number(part: &str, lengths: [usize; 2]) -> bool {
    lengths.contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the year, month and day of a date that shows its order, such as `2026/12/18` or `Dec 18, 2026`, and the rest
/// of the text.
fn parse_unambiguous(text: &str) -> Option<(&str, usize, &str, &str)> {
    let (first, rest) = split_word(text);
    let (second, rest) = split_word(rest);
    let (third, time) = split_word(rest);
    let (year, month, day) = match (month_from_name(first), month_from_name(second)) {
        (Some(month), _) => (third, month, second),
        (_, Some(month)) if first.len() == 4 => (first, month, third),
        (_, Some(month)) => (third, month, first),
        _ if first.len() == 4 && text[4..].starts_with(['/', '.']) => (first, second.parse::<usize>().ok()?, third),
        _ => return None,
    };
    (is_number(year, [2, 4]) && is_number(day, [1, 2])).then_some((year, month, day, time))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '-', '/', '.', ',']).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Returns the number of a month from its English name, or from three or more of its first letters.
fn month_from_name(word: &str) -> Option<usize> {
    let matches_name = |name: &str| name.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
    if word.len() < 3 { None } else { MONTHS.split(' ').position(matches_name).map(|index| index + 1) }
}

/// Returns the order and the separator of a date that is valid in only one order.
pub(super) fn detect_order(text: &str) -> Option<(DateOrder, char)> {
    // A short year may be any of the three numbers.
    let ([first, second, _], separator, _) = split_numeric_date(text).filter(|(numbers, ..)| numbers[2].len() == 4)?;
    match (first.parse::<u8>().ok()?, second.parse::<u8>().ok()?) {
        (13..=31, 1..=12) => Some((DateOrder::DayFirst, separator)),
        (1..=12, 13..=31) => Some((DateOrder::MonthFirst, separator)),
        _ => None,
    }
}

/// Splits a time from a zone that follows a space, such as `UTC`, `+0100` or `GMT+01:00`.
fn split_zone(text: &str) -> (&str, &str) {
    let Some((local, zone)) = text.rsplit_once(' ').filter(|(local, _)| local.contains(':')) else { return (text, "") };
    match zone.strip_prefix("UTC").or_else(|| zone.strip_prefix("GMT")).unwrap_or(zone) {
        "" | "Z" => (local, "Z"),
        offset if offset.starts_with(['+', '-']) => (local, offset),
        _ => (text, ""),
    }
}

/// Rewrites a localised date as `YYYY-MM-DD`, followed by `HH:MM:SS` if it has a time. Any other text is returned
/// unchanged. `dotted_order` applies to dates with dots, and `order` to all others. Two-digit years count from
/// `years_from` on.
pub(super) fn to_iso(
    text: &str,
    order: Option<DateOrder>,
    dotted_order: DateOrder,
    years_from: Option<u16>,
) -> Result<String, String> {
    let (local, zone) = split_zone(text);
    let (year, month, day, time) = if let Some((year, month, day, time)) = parse_unambiguous(local) {
        (year, month.to_string(), day, time)
    } else if let Some(([first, second, year], separator, time)) = split_numeric_date(local) {
        match if separator == '.' { Some(dotted_order) } else { order } {
            Some(DateOrder::DayFirst) => (year, second.to_owned(), first, time),
            Some(DateOrder::MonthFirst) => (year, first.to_owned(), second, time),
            None => return Err(format!("'{text}': --dates day-first or month-first says what comes first")),
        }
    } else {
        return Ok(format!("{local}{zone}"));
    };
    let year = match (year.parse::<u32>(), years_from.map(u32::from)) {
        (Ok(short), Some(from)) if year.len() == 2 => (from + (short + 100 - from % 100) % 100).to_string(),
        _ if year.len() == 2 => {
            return Err(format!("'{text}' has no century: --years-from 1950 reads such years as 1950 to 2049"));
        }
        _ => year.to_owned(),
    };
    let date = format!("{year}-{month:0>2}-{day:0>2}");
    if time.trim().is_empty() {
        return Ok(date);
    }
    let time = TIME_FORMATS.iter().find_map(|format| Time::strptime(format, time.trim()).ok());
    Ok(time.map_or_else(|| text.to_owned(), |time| format!("{date} {time}{zone}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localised_dates_are_converted_to_iso() {
        let [day, month] = [Some(DateOrder::DayFirst), Some(DateOrder::MonthFirst)];
        for (text, order, expected) in [
            ("18.12.2026", None, "2026-12-18"),
            ("8.2.2026", month, "2026-02-08"),
            ("18.12.2026, 13:45", None, "2026-12-18 13:45:00"),
            ("18/12/2026 9:05", day, "2026-12-18 09:05:00"),
            ("12/18/2026 1:45:10 PM", month, "2026-12-18 13:45:10"),
            ("12/18/2026 12:00 am", month, "2026-12-18 00:00:00"),
            ("18-12-2026", day, "2026-12-18"),
            ("2026-12-18", None, "2026-12-18"),
            ("2026-12-18T01:00:00Z", None, "2026-12-18T01:00:00Z"),
            ("18.12.26", None, "2026-12-18"),
            ("5/6/65", month, "1965-05-06"),
            ("2026/12/18 13:45", None, "2026-12-18 13:45:00"),
            ("18-Dec-2026", None, "2026-12-18"),
            ("December 8, 2026 1:45 PM", None, "2026-12-08 13:45:00"),
            ("2026-12-18 13:45:00 UTC", None, "2026-12-18 13:45:00Z"),
            ("18.12.2026 soon", None, "18.12.2026 soon"),
            ("", None, ""),
        ] {
            assert_eq!(to_iso(text, order, DateOrder::DayFirst, Some(1950)).as_deref(), Ok(expected), "{text}");
        }
        for text in ["12/18/2026", "02-03-2026 10:00"] {
            assert!(to_iso(text, None, DateOrder::DayFirst, None).unwrap_err().contains("--dates"), "{text}");
        }
        assert!(to_iso("12/18/26", month, DateOrder::DayFirst, None).unwrap_err().contains("--years-from"));
    }
}
