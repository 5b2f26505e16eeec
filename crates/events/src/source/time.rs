//! Parsing of times as programs, devices and people write them. All sources use it.
//!
//! The module is pure. [`TimeContext`] supplies what a time omits: the year comes from the time of receipt, the zone from
//! the caller, who knows the sender. Ambiguous dates such as `06/07/2026` are refused. Times before 1973 are refused
//! too, because such values are durations, counters or clocks that were never set.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

/// The earliest valid time. From here on seconds have at least nine digits, milliseconds twelve, and so on.
const EARLIEST_MS: u64 = 100_000_000_000;
/// A time of receipt for checks whose result does not depend on it.
pub const ANY_RECEIVED_MS: u64 = 1_800_000_000_000;
/// A time without a year that is further ahead of its receipt than this belongs to an earlier year.
const AHEAD_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
const DAY_MS: i64 = model::duration::DAY_MS.cast_signed();
const MINUTE_MS: i64 = model::duration::MINUTE_MS.cast_signed();

/// The defaults for the parts that a time omits: year and zone.
#[derive(Clone, Copy, Debug)]
pub struct TimeContext<'a> {
    /// The time of receipt in milliseconds since 1970.
    pub received_ms: u64,
    /// The zone of times that name none. The default is UTC.
    pub zone: Option<&'a TimeZone>,
}

impl From<u64> for TimeContext<'_> {
    fn from(received_ms: u64) -> Self {
        Self { received_ms, zone: None }
    }
}

/// Parses a number, or a text that contains only a time. Returns milliseconds since 1970.
pub fn parse_value(value: &Value, context: TimeContext<'_>) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_f64().and_then(parse_number),
        Value::String(text) => parse_text(text, context),
        _ => None,
    }
}

/// Converts a number to milliseconds since 1970. Accepts seconds, milliseconds, microseconds and nanoseconds since
/// 1970, distinguished by their size, `YYYYMMDDhhmmss`, and the Windows unit of 100 nanoseconds since 1601.
pub fn parse_number(number: f64) -> Option<u64> {
    // As milliseconds, these numbers would be in years after 2570.
    if (19e12..22e12).contains(&number) && number.fract() == 0.0 {
        return parse_compact(number as u64);
    }
    let ms = match number {
        1e8..1e11 => number * 1e3,
        1e11..1e14 => number,
        1e14..1e17 => number / 1e3,
        1.2e17..1.5e17 => number / 1e4 - 11_644_473_600_000.0,
        1e18..1e20 => number / 1e6,
        _ => return None,
    };
    Some(ms as u64)
}

/// Converts `YYYYMMDDhhmmss` in UTC.
fn parse_compact(number: u64) -> Option<u64> {
    let part = |unit: u64, size: u64| number / unit % size;
    let date = Date { year: Some(number / 10_000_000_000), month: part(100_000_000, 100), day: part(1_000_000, 100) };
    let time_of_day_ms = ms_since_midnight(part(10_000, 100), part(100, 100), part(1, 100), 0)?;
    ParsedTime { date, time_of_day_ms, zone: None, offset_minutes: None }.to_unix_ms(0.into())
}

/// Parses a text that contains only a time. Returns milliseconds since 1970.
pub fn parse_text(text: &str, context: TimeContext<'_>) -> Option<u64> {
    let text = text.trim();
    // Apache's access logs have brackets around the time.
    let text = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_number(text) {
        return text.parse().ok().and_then(parse_number);
    }
    if let Some(dot_net) = text.strip_prefix("/Date(") {
        return dot_net.strip_suffix(")/")?.split(['+', '-']).next()?.parse().ok().and_then(parse_number);
    }
    // Asterisk writes seconds and microseconds.
    if let Some((seconds, _)) = text.split_once('-').filter(|(seconds, rest)| seconds.len() == 10 && is_number(rest)) {
        return seconds.parse().ok().and_then(parse_number);
    }
    let mut cursor = TextCursor(text);
    let parsed = ParsedTime::parse(&mut cursor, Placement::WholeText)?;
    // Programs may append `(CEST)`, `[Europe/Berlin]` or Go's `m=+0.01`.
    let rest = cursor.0.trim_start();
    let is_fully_parsed = rest.is_empty() || rest.starts_with(['(', '[']) || rest.starts_with("m=");
    parsed.to_unix_ms(context).filter(|_| is_fully_parsed)
}

/// Parses the time at the beginning of a line. Returns it with the rest of the line. A number counts as a time only if
/// it has a fraction.
pub fn parse_prefix<'a>(text: &'a str, context: TimeContext<'_>) -> Option<(u64, &'a str)> {
    let mut cursor = TextCursor(text);
    if let Some(parsed) = ParsedTime::parse(&mut cursor, Placement::LineStart) {
        return Some((parsed.to_unix_ms(context)?, cursor.0));
    }
    let (word, rest) = text.split_once(' ').filter(|(word, _)| word.find('.') == Some(10))?;
    Some((word.parse().ok().and_then(parse_number)?, rest))
}

/// The surroundings of a time, which decide whether a following word can belong to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// The text contains only the time.
    WholeText,
    /// The time begins a line. The next word may be a host called `pm` or `MET`.
    LineStart,
}

#[derive(Clone, Copy)]
struct Date {
    year: Option<u64>,
    month: u64,
    day: u64,
}

/// A time as written.
#[derive(Clone, Copy)]
struct ParsedTime<'a> {
    date: Date,
    time_of_day_ms: i64,
    /// The name of its zone.
    zone: Option<&'a str>,
    /// The offset from UTC in minutes, positive to the east.
    offset_minutes: Option<i64>,
}

impl<'a> ParsedTime<'a> {
    /// Parses date, time and zone.
    fn parse(cursor: &mut TextCursor<'a>, placement: Placement) -> Option<Self> {
        let mut date = Date::parse(cursor)?;
        cursor.take_one_of(b"T t:_,-")?;
        cursor.skip(b' ');
        let time_of_day_ms = parse_time_of_day(cursor, placement)?;
        let mut zone = None;
        let mut offset_minutes = None;
        // Year, offset and zone may follow in any order: `… 02:04:59 UTC 2026`, `… 02:04:59 2026 +0200`.
        while let Some(next) = cursor.after_spaces() {
            // In a line, `Z` or `+2` after a space may be the next word instead of an offset.
            let is_unambiguous = placement == Placement::WholeText || next.0.len() == cursor.0.len();
            // Digits before a colon belong to an address such as `2001:db8::1`.
            let is_year = |rest: &TextCursor<'_>| !rest.0.starts_with(':') || rest.0 == ":" || rest.0.starts_with(": ");
            if let Some((year, rest)) = next.peek_year().filter(|(_, rest)| date.year.is_none() && is_year(rest)) {
                date.year = Some(year);
                *cursor = rest;
            } else if let Some((minutes, rest)) = next.peek_offset(is_unambiguous).filter(|_| offset_minutes.is_none())
            {
                offset_minutes = Some(minutes);
                *cursor = rest;
            } else if let Some((name, rest)) = next.peek_zone(placement).filter(|_| zone.is_none()) {
                zone = Some(name);
                *cursor = rest;
            } else {
                break;
            }
        }
        Some(Self { date, time_of_day_ms, zone, offset_minutes })
    }

    /// Converts to milliseconds since 1970. A missing year is the latest one that [`AHEAD_MS_MAX`] allows.
    fn to_unix_ms(self, context: TimeContext<'_>) -> Option<u64> {
        if let Some(year) = self.date.year {
            return self.to_unix_ms_in_year(year, context);
        }
        // The divisor is the mean length of a year.
        let year = 1970 + context.received_ms / 31_556_952_000;
        // The latest 29th of February may be some years back.
        let latest = context.received_ms.saturating_add(AHEAD_MS_MAX);
        let years = (year.saturating_sub(8)..=year + 1).rev();
        years.filter_map(|year| self.to_unix_ms_in_year(year, context)).find(|time_ms| *time_ms <= latest)
    }

    fn to_unix_ms_in_year(self, year: u64, context: TimeContext<'_>) -> Option<u64> {
        let days = days_since_1970(year, self.date.month, self.date.day)?;
        let local_ms = days.cast_signed() * DAY_MS + self.time_of_day_ms;
        let with_offset = |minutes: i64| u64::try_from(local_ms - minutes * MINUTE_MS).ok();
        let time_ms = match (self.offset_minutes, self.zone, context.zone) {
            (Some(offset_minutes), ..) => with_offset(offset_minutes)?,
            // Some names stand for several zones. The one that gives the time closest to the receipt is used.
            (None, Some(name), _) => zone_offsets(name)
                .filter_map(with_offset)
                .min_by_key(|time_ms| time_ms.abs_diff(context.received_ms))?,
            (None, None, None) => with_offset(0)?,
            (None, None, Some(zone)) => {
                let local = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(local_ms).ok()?);
                u64::try_from(zone.to_timestamp(local).ok()?.as_millisecond()).ok()?
            }
        };
        (time_ms >= EARLIEST_MS).then_some(time_ms)
    }
}

impl Date {
    fn parse(cursor: &mut TextCursor<'_>) -> Option<Self> {
        if let Some((_, rest)) = cursor.peek_word().filter(|(word, _)| is_weekday(word)) {
            *cursor = rest;
            cursor.take_one_of(b",");
            cursor.skip(b' ');
        }
        if !cursor.is_at_digit() {
            // `Jun 15`, `Jun 15 2026`, `June 15, 2026`
            let month = cursor.take_month()?;
            cursor.skip(b' ');
            let (day, 1..=2) = cursor.take_digits()? else { return None };
            let mut next = *cursor;
            next.take_one_of(b",");
            return Some(Self { year: cursor.take_year(next.after_spaces()), month, day });
        }
        let (first, digit_count) = cursor.take_digits()?;
        if digit_count == 8 {
            return Some(Self { year: Some(first / 10_000), month: first / 100 % 100, day: first % 100 });
        }
        let separator = cursor.take_one_of(b"-/. ")?;
        cursor.skip(b' ');
        let has_month_name = !cursor.is_at_digit();
        let month = if has_month_name { cursor.take_month()? } else { cursor.take_digits()?.0 };
        let mut next = *cursor;
        next.skip(separator);
        next.skip(b' ');
        match digit_count {
            // `2026-06-15`, `2026/6/15`, `2026 Jun 15`
            4 => {
                let (day, 1..=2) = next.take_digits()? else { return None };
                *cursor = next;
                Some(Self { year: Some(first), month, day })
            }
            // `15/Jun/2026`, `15 Jun 2026`, `15 Jun`
            1..=2 if has_month_name => Some(Self { year: cursor.take_year(Some(next)), month, day: first }),
            // If dots separate the parts, the day comes first.
            1..=2 if separator == b'.' => Some(Self { year: Some(cursor.take_year(Some(next))?), month, day: first }),
            _ => None,
        }
    }
}

/// Parses a time of day: `02:04:59` with or without a fraction, `2:04 PM`, or `020459`.
fn parse_time_of_day(cursor: &mut TextCursor<'_>, placement: Placement) -> Option<i64> {
    let two_digits = |cursor: &mut TextCursor<'_>| {
        cursor.take_digits().filter(|(_, digit_count)| *digit_count == 2).map(|(number, _)| number)
    };
    let (mut hour, minute, second) = match cursor.take_digits()? {
        (hhmmss, 6) => (hhmmss / 10_000, hhmmss / 100 % 100, hhmmss % 100),
        (hour, 1..=2) => {
            cursor.take_one_of(b":")?;
            (hour, two_digits(cursor)?, if cursor.take_one_of(b":").is_some() { two_digits(cursor)? } else { 0 })
        }
        _ => return None,
    };
    let mut fraction_ms = 0;
    if cursor.0.starts_with(['.', ',']) && TextCursor(&cursor.0[1..]).is_at_digit() {
        let digit_count = cursor.0.bytes().skip(1).take_while(u8::is_ascii_digit).count();
        let digits = cursor.0.bytes().skip(1).take(digit_count).chain([b'0'; 3]).take(3);
        fraction_ms = digits.fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
        cursor.0 = &cursor.0[1 + digit_count..];
    }
    if let Some((meridiem, rest)) =
        cursor.after_spaces().filter(|_| placement == Placement::WholeText).and_then(TextCursor::peek_word)
        && (meridiem.eq_ignore_ascii_case("AM") || meridiem.eq_ignore_ascii_case("PM"))
    {
        (1..=12).contains(&hour).then_some(())?;
        hour = hour % 12 + if meridiem.eq_ignore_ascii_case("PM") { 12 } else { 0 };
        *cursor = rest;
    }
    ms_since_midnight(hour, minute, second, fraction_ms)
}

/// Returns milliseconds since midnight. A leap second is valid.
fn ms_since_midnight(hour: u64, minute: u64, second: u64, fraction_ms: u64) -> Option<i64> {
    let is_valid = hour < 24 && minute < 60 && second <= 60;
    is_valid.then(|| ((hour * 3_600 + minute * 60 + second) * 1_000 + fraction_ms).cast_signed())
}

/// The names of zones by their offset from UTC in minutes. Some names have several offsets.
const ZONES: [(i64, &str); 29] = [
    (0, "UTC GMT UT WET"),
    (60, "CET MET MEZ WEST BST WAT IST"),
    (120, "CEST MEST MESZ EET SAST CAT IST"),
    (180, "EEST MSK TRT EAT IDT AST"),
    (240, "GST"),
    (300, "PKT"),
    (330, "IST"),
    (360, "BST"),
    (420, "ICT WIB"),
    (480, "CST SGT HKT PHT AWST"),
    (540, "JST KST"),
    (570, "ACST"),
    (600, "AEST"),
    (630, "ACDT"),
    (660, "AEDT"),
    (720, "NZST"),
    (780, "NZDT"),
    (-150, "NDT"),
    (-180, "BRT ART ADT"),
    (-210, "NST"),
    (-240, "EDT AST"),
    (-300, "EST CDT"),
    (-360, "CST MDT"),
    (-420, "MST PDT"),
    (-480, "PST AKDT"),
    (-540, "AKST"),
    (-600, "HST"),
    (345, "NPT"),
    (210, "IRST"),
];

fn zone_offsets(name: &str) -> impl Iterator<Item = i64> {
    ZONES
        .iter()
        .filter(move |(_, names)| names.split(' ').any(|candidate| candidate == name))
        .map(|(minutes, _)| *minutes)
}

const ENGLISH_MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// The beginnings of month names in English and some other European languages.
const MONTH_PREFIXES: [&str; 12] = [
    "jan jän ene gen",
    "feb fév fev",
    "mar mär mrz mrt maa",
    "apr avr abr",
    "may mai mag mei maj",
    "jun juin giu",
    "jul juil lug",
    "aug aoû ago",
    "sep set",
    "oct okt ott out",
    "nov",
    "dec dez déc dic des",
];

fn is_weekday(word: &str) -> bool {
    let names = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    names.iter().any(|name| word.starts_with(name)) && (word.len() == 3 || word.ends_with("day"))
}

/// The rest of a text that is being parsed.
#[derive(Clone, Copy)]
struct TextCursor<'a>(&'a str);

impl<'a> TextCursor<'a> {
    fn is_at_digit(&self) -> bool {
        self.0.as_bytes().first().is_some_and(u8::is_ascii_digit)
    }

    fn is_at_end_of_word(&self) -> bool {
        self.0.chars().next().is_none_or(|next| !next.is_alphanumeric() && !"-_.".contains(next))
    }

    /// Skips one character if it is among the given ASCII characters, and returns it.
    fn take_one_of(&mut self, allowed: &[u8]) -> Option<u8> {
        let byte = self.0.bytes().next().filter(|byte| allowed.contains(byte))?;
        self.0 = &self.0[1..];
        Some(byte)
    }

    fn skip(&mut self, byte: u8) {
        self.0 = self.0.trim_start_matches(char::from(byte));
    }

    /// Returns the text after leading spaces, or `None` if it is empty.
    fn after_spaces(self) -> Option<Self> {
        let rest = self.0.trim_start_matches(' ');
        (!rest.is_empty()).then_some(Self(rest))
    }

    /// Reads digits. Returns their value and their number.
    fn take_digits(&mut self) -> Option<(u64, usize)> {
        let digit_count = self.0.bytes().take(15).take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(digit_count);
        self.0 = rest;
        (digit_count > 0)
            .then(|| (digits.bytes().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')), digit_count))
    }

    /// Returns a word of letters and the text after it.
    fn peek_word(self) -> Option<(&'a str, Self)> {
        let end = self.0.find(|character: char| !character.is_alphabetic()).unwrap_or(self.0.len());
        (end > 0).then(|| (&self.0[..end], Self(&self.0[end..])))
    }

    fn take_month(&mut self) -> Option<u64> {
        // Most sources write the month in this form.
        if let Some(index) = ENGLISH_MONTHS.iter().position(|name| self.0.starts_with(name))
            && let Some(b' ' | b'-' | b'/') = self.0.as_bytes().get(3)
        {
            self.0 = &self.0[3..];
            return Some(index as u64 + 1);
        }
        let (word, rest) = self.peek_word()?;
        let word = word.to_lowercase();
        let index =
            MONTH_PREFIXES.iter().position(|prefixes| prefixes.split(' ').any(|prefix| word.starts_with(prefix)))?;
        *self = rest;
        self.take_one_of(b".");
        Some(index as u64 + 1)
    }

    /// Returns a year of four digits, if it stands alone, and the text after it.
    fn peek_year(mut self) -> Option<(u64, Self)> {
        let (year, 4) = self.take_digits()? else { return None };
        let is_delimited = matches!(self.0.as_bytes(), [] | [b' ' | b',' | b':' | b'T', ..]);
        (is_delimited && (1970..2200).contains(&year)).then_some((year, self))
    }

    /// Returns the year at the beginning of `next` and continues after it, if there is one.
    fn take_year(&mut self, next: Option<Self>) -> Option<u64> {
        let (year, rest) = next?.peek_year()?;
        *self = rest;
        Some(year)
    }

    /// Returns an offset such as `+02:00` or `-0700` in minutes. `Z` and `+2` are accepted only if `is_unambiguous`.
    fn peek_offset(mut self, is_unambiguous: bool) -> Option<(i64, Self)> {
        if is_unambiguous && self.take_one_of(b"Zz").is_some() {
            return self.is_at_end_of_word().then_some((0, self));
        }
        let sign = if self.take_one_of(b"+-")? == b'-' { -1 } else { 1 };
        let minutes = match self.take_digits()? {
            (hours, 1..=2) if self.take_one_of(b":").is_some() => hours * 60 + self.take_digits()?.0,
            (hours, 1..=2) if is_unambiguous => hours * 60,
            (hhmm, 4) => hhmm / 100 * 60 + hhmm % 100,
            _ => return None,
        };
        (minutes <= 18 * 60 && self.is_at_end_of_word()).then(|| (sign * minutes.cast_signed(), self))
    }

    /// Returns the name of a zone. If a host may follow, the name must be `UTC` or `GMT`, or a colon, a year or the end
    /// of the text must follow it.
    fn peek_zone(self, placement: Placement) -> Option<(&'a str, Self)> {
        let (name, rest) = self.peek_word()?;
        let is_zone = placement == Placement::WholeText
            || matches!(name, "UTC" | "GMT")
            || matches!(rest.0.as_bytes(), [] | [b':', ..])
            || rest.after_spaces().is_some_and(|next| next.peek_year().is_some());
        let is_delimited = rest.is_at_end_of_word() || rest.peek_offset(true).is_some();
        (is_zone && is_delimited && zone_offsets(name).next().is_some()).then_some((name, rest))
    }
}

/// Returns the days from 1970-01-01 to a date, or `None` if there is no such date or it is out of range.
fn days_since_1970(year: u64, month: u64, day: u64) -> Option<u64> {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    let lengths = [31, if is_leap { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let length = *lengths.get(usize::try_from(month).ok()?.checked_sub(1)?)?;
    if !(1970..10_000).contains(&year) || !(1..=length).contains(&day) {
        return None;
    }
    let previous_year = year - 1;
    // There were 477 leap years before 1970.
    let leap_days = previous_year / 4 - previous_year / 100 + previous_year / 400 - 477;
    let days_before_month: u64 = lengths[..usize::try_from(month).ok()? - 1].iter().sum();
    Some((year - 1970) * 365 + leap_days + days_before_month + day - 1)
}

#[cfg(test)]
mod tests;
