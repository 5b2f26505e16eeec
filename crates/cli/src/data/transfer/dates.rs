//! Dates as people and spreadsheets write them, such as 18.12.2026 or 12/18/2026 1:45 PM.

use jiff::civil::Time;
use std::borrow::Cow;

/// The accepted formats of a time of day after the date.
const TIMES: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];

/// The part that comes first in dates with slashes or hyphens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Order {
    /// 18/12/2026
    #[default]
    DayFirst,
    /// 12/18/2026
    MonthFirst,
}

/// Returns the three numbers of a date whose year comes last, their separator, and the rest of the text.
fn parts(text: &str) -> Option<([&str; 3], char, &str)> {
    let (date, time) = text.split_once(' ').unwrap_or((text, ""));
    let date = date.trim_end_matches(',');
    let separator = date.chars().find(|letter| ['.', '/', '-'].contains(letter))?;
    let parts: Vec<&str> = date.split(separator).collect();
    let is_number = |part: &str, lengths: std::ops::RangeInclusive<usize>| {
        lengths.contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
    };
    let &[first, second, year] = parts.as_slice() else { return None };
    let is_date = is_number(first, 1..=2) && is_number(second, 1..=2) && is_number(year, 4..=4);
    is_date.then_some(([first, second, year], separator, time))
}

/// Returns the only order in which a text is a date, and its separator.
pub(super) fn proven(text: &str) -> Option<(Order, char)> {
    let ([first, second, _], separator, _) = parts(text)?;
    match (first.parse::<u8>().ok()?, second.parse::<u8>().ok()?) {
        (13..=31, 1..=12) => Some((Order::DayFirst, separator)),
        (1..=12, 13..=31) => Some((Order::MonthFirst, separator)),
        _ => None,
    }
}

/// Rewrites such a date as `YYYY-MM-DD`, followed by `HH:MM:SS` if it has a time. Any other text is returned unchanged.
/// `dotted` is the order of dates with dots, and `order` that of the others.
pub(super) fn to_iso(text: &str, order: Option<Order>, dotted: Order) -> Result<Cow<'_, str>, String> {
    let Some(([first, second, year], separator, time)) = parts(text) else { return Ok(text.into()) };
    let (day, month) = match if separator == '.' { Some(dotted) } else { order } {
        Some(Order::DayFirst) => (first, second),
        Some(Order::MonthFirst) => (second, first),
        None => {
            return Err(format!(
                "'{text}': --dates says what comes first in such dates, for example --dates day-first"
            ));
        }
    };
    let date = format!("{year}-{month:0>2}-{day:0>2}");
    if time.trim().is_empty() {
        return Ok(date.into());
    }
    let time = TIMES.iter().find_map(|format| Time::strptime(format, time.trim()).ok());
    Ok(time.map_or_else(|| text.into(), |time| format!("{date} {time}").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_in_the_order_of_their_country() {
        let [day, month] = [Some(Order::DayFirst), Some(Order::MonthFirst)];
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
            ("18.12.26", None, "18.12.26"),
            ("18.12.2026 soon", None, "18.12.2026 soon"),
            ("", None, ""),
        ] {
            assert_eq!(to_iso(text, order, Order::DayFirst).as_deref(), Ok(expected), "{text}");
        }
        for text in ["12/18/2026", "02-03-2026 10:00"] {
            assert!(to_iso(text, None, Order::DayFirst).unwrap_err().contains("--dates"), "{text}");
        }
    }
}
