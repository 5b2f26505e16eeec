//! Dates and times. Days and months follow the local time of the query's zone; times are in microseconds.

use super::interval::{DAY, HOUR, MINUTE, NO_UNIT, SECOND, Span, clock_text, micros_of, parse_clock, unit};
use super::kernel::overloads;
use super::numeric::Exact;
use super::time_pattern::{self, Calendar, Fields};
use super::values::Outcome;
use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike as _, Months, NaiveDate, NaiveDateTime, Offset as _, TimeZone as _};
use datafusion::arrow::array::timezone::Tz;
use std::fmt::{Display, Write as _};

const OUT_OF_RANGE: &str = "a date or time is out of range";
const NO_TIME: &str = "a text is no date or time: write one as '2026-12-29 09:00:00', or use TRY_CAST";
const NO_PATTERN: &str = "a pattern with % is one of strftime, such as '%Y-%m-%d %H:%M', and this one is invalid";
const NO_SECONDS: &str =
    "a number that becomes a time counts seconds, up to the year 9999: write to_timestamp_millis(x) for milliseconds";
const NO_DAYS: &str = "a number that becomes a date counts days, up to the year 9999: give the date as a text";
/// The first day of the year 10000. A number beyond it has another unit, and would silently match nothing.
const END_DAYS: i64 = 2_932_897;
/// The days of the years 1900 to 2099.
const USUAL_DAYS: std::ops::Range<i64> = -25_567..47_482;
const YEAR_2000: i64 = 10_957 * DAY;

overloads! { zone;
    "+"(a: Date, days: BigInt) -> Date = date_of(days.saturating_add(a.into()).saturating_mul(DAY))?;
    "+"(days: BigInt, a: Date) -> Date = date_of(days.saturating_add(a.into()).saturating_mul(DAY))?;
    "-"(a: Date, days: BigInt) -> Date = date_of(i64::from(a).saturating_sub(days).saturating_mul(DAY))?;
    "-"(a: Date, b: Date) -> Int = i64::from(a) - i64::from(b);
    "+"(a: Date, b: Time) -> Local = midnight(a)? + b;
    "+"(a: Date, b: Interval) -> Local = add(midnight(a)?, b, None)?;
    "+"(b: Interval, a: Date) -> Local = add(midnight(a)?, b, None)?;
    "-"(a: Date, b: Interval) -> Local = add(midnight(a)?, b.negated(), None)?;
    "+"(a: Instant, b: Interval) -> Instant = add(a, b, Some(zone))?;
    "+"(b: Interval, a: Instant) -> Instant = add(a, b, Some(zone))?;
    "-"(a: Instant, b: Interval) -> Instant = add(a, b.negated(), Some(zone))?;
    "-"(a: Instant, b: Instant) -> Interval = difference(a, b)?;
    "+"(a: Local, b: Interval) -> Local = add(a, b, None)?;
    "+"(b: Interval, a: Local) -> Local = add(a, b, None)?;
    "-"(a: Local, b: Interval) -> Local = add(a, b.negated(), None)?;
    "-"(a: Local, b: Local) -> Interval = difference(a, b)?;
    "+"(a: Time, b: Interval) -> Time = (a + b.micros).rem_euclid(DAY);
    "-"(a: Time, b: Interval) -> Time = (a - b.micros).rem_euclid(DAY);
    "-"(a: Time, b: Time) -> Interval = Span::of_micros(a - b);

    "timezone"(name: Text, a: Instant) -> Local = local(a, named_zone(name)?)?;
    "timezone"(name: Text, a: Local) -> Instant = instant(a, named_zone(name)?)?;
    "extract"(part: Text, a: Instant) -> Numeric = extract(part, local(a, zone)?, a)?;
    "extract"(part: Text, a: Local) -> Numeric = extract(part, a, a)?;
    "extract"(part: Text, a: Date) -> Numeric = extract(part, midnight(a)?, midnight(a)?)?;
    "extract"(part: Text, a: Time) -> Numeric = extract_clock(&unit(part), a)?;
    "date_trunc" | "datetrunc"(part: Text, a: Instant) -> Instant = truncate_in(&unit(part), a, zone)?;
    "date_trunc"(part: Text, a: Instant, name: Text) -> Instant =
        truncate_in(&unit(part), a, named_zone(name)?)?;
    "date_trunc" | "datetrunc"(part: Text, a: Local) -> Local = truncate(&unit(part), a)?;
    "date_trunc"(part: Text, a: Time) -> Time = a - a % micros_of(&unit(part)).ok_or(NO_UNIT)?;
    "date_bin"(stride: Interval, a: Instant) -> Instant = bin_by_clock(stride, a, 0, zone)?;
    "date_bin"(stride: Interval, a: Local) -> Local = bin(stride, a, 0)?;
    "date_bin"(stride: Interval, a: Instant, origin: Instant) -> Instant = if stride.months == 0 {
        bin(stride, a, origin)?
    } else {
        bin_by_clock(stride, a, local(origin, zone)?, zone)?
    };
    "date_bin"(stride: Interval, a: Local, origin: Local) -> Local = bin(stride, a, origin)?;
    "make_date"(year: BigInt, month: BigInt, day: BigInt) -> Date = date_of(make_date(year, month, day)?)?;
    "to_timestamp" | "from_unixtime"(seconds: Float) -> Instant = from_seconds(seconds)?;
    "to_timestamp_millis"(millis: BigInt) -> Instant = checked(millis.saturating_mul(1_000))?;
    "to_timestamp" | "to_timestamp_millis"(a: Instant) -> Instant = a;
    "to_timestamp" | "to_timestamp_millis"(a: Text, pattern: Text) -> Instant =
        scan(a, pattern)?.instant(zone)?;
    "to_date"(a: Text, pattern: Text) -> Date = date_of(scan(a, pattern)?.local)?;
    "to_unixtime"(a: Instant) -> BigInt = a / SECOND;
    "to_char" | "date_format"(a: Instant, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(print(zone.from_utc_datetime(&civil(a)?).format(pattern))?)
    } else {
        format(fields(local(a, zone)?, offset(a, zone)?)?, pattern)?
    };
    "to_char" | "date_format"(a: Local, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(print(civil(a)?.format(pattern))?)
    } else {
        format(fields(a, 0)?, pattern)?
    };
    "to_char" | "date_format"(a: Time, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(print(civil(a)?.time().format(pattern))?)
    } else {
        format_interval(Span::of_micros(a), pattern)?
    };
    "to_char"(a: Interval, pattern: Text) -> Text = format_interval(a, pattern)?;
    "round time"(a: Instant, unit: BigInt) -> Instant = round(checked(a)?, unit);
    "in frame"(a: Instant, offset: Interval) -> Instant = check_frame(a, offset, zone)?;

    "::"(a: Date) -> Local = midnight(a)?;
    "::"(a: Date) -> Instant = instant(midnight(a)?, zone)?;
    "::"(a: Date) -> Text = civil(midnight(a)?)?.date().to_string();
    "::"(days: BigInt) -> Date =
        (days < END_DAYS).then(|| date_of(days.saturating_mul(DAY))).ok_or(NO_DAYS)??;
    "::"(a: Date) -> BigInt = i64::from(a);
    "::"(a: Local) -> Date = date_of(a)?;
    "::"(a: Local) -> Time = a.rem_euclid(DAY);
    "::"(a: Local) -> Instant = instant(a, zone)?;
    "::"(a: Local) -> Text = local_text(a)?;
    "::"(a: Instant) -> Date = date_of(local(a, zone)?)?;
    "::"(a: Instant) -> Time = local(a, zone)?.rem_euclid(DAY);
    "::"(a: Instant) -> Local = local(a, zone)?;
    "::"(a: Instant) -> Text = instant_text(a, zone)?;
    "::"(a: Instant) -> BigInt = a.div_euclid(1_000);
    "::"(a: Interval) -> BigInt = a.length() / 1_000;
    "::"(a: Time) -> Text = clock_text(a);
    "::"(a: Text) -> Date = date_of(parse(a).ok_or(NO_TIME)?.midnight)?;
    "::"(a: Text) -> Local = parse(a).ok_or(NO_TIME)?.local;
    "::"(a: Text) -> Instant = parse_instant(a, zone)?;
    "::"(a: Text) -> Time = parse_time(&a.trim().to_ascii_lowercase()).ok_or(NO_TIME)?;
}

/// Refuses offsets and abbreviations, which PostgreSQL reads with the other sign or without summer time.
pub(super) fn named_zone(name: &str) -> Outcome<Tz> {
    let is_offset = name.starts_with(['+', '-']) && name.contains(|digit| matches!(digit, '1'..='9'));
    let zone = if name.eq_ignore_ascii_case("utc") { "UTC" } else { name }.parse().ok();
    zone.filter(|_| !is_offset && !["CET", "EET", "MET", "WET"].contains(&name))
        .ok_or("name a time zone by its place, such as 'Europe/Berlin', or write 'UTC'")
}

/// Keeps times within about 140,000 years of 1970, so that no sum of two overflows.
fn checked(micros: i64) -> Outcome<i64> {
    (micros.unsigned_abs() < 1 << 62).then_some(micros).ok_or(OUT_OF_RANGE)
}

pub(super) fn civil(micros: i64) -> Outcome<NaiveDateTime> {
    Ok(DateTime::from_timestamp_micros(checked(micros)?).ok_or(OUT_OF_RANGE)?.naive_utc())
}

fn micros(time: impl Into<NaiveDateTime>) -> i64 {
    time.into().and_utc().timestamp_micros()
}

fn midnight(date: i32) -> Outcome<i64> {
    checked(i64::from(date).saturating_mul(DAY))
}

fn date_of(local: i64) -> Outcome<i32> {
    Ok(checked(local)?.div_euclid(DAY) as i32)
}

fn offset(instant: i64, zone: Tz) -> Outcome<i64> {
    Ok(i64::from(zone.offset_from_utc_datetime(&civil(instant)?).fix().local_minus_utc()) * SECOND)
}

pub(super) fn local(instant: i64, zone: Tz) -> Outcome<i64> {
    Ok(instant + offset(instant, zone)?)
}

/// A local time that occurs twice means its second occurrence, and a skipped one has the offset from before the change.
fn instant(local: i64, zone: Tz) -> Outcome<i64> {
    match zone.from_local_datetime(&civil(local)?).latest() {
        Some(time) => Ok(time.timestamp_micros()),
        None => Ok(local - offset(local - DAY, zone)?),
    }
}

fn add_months(local: i64, months: i64) -> Outcome<i64> {
    let time = civil(local)?;
    let count = Months::new(months.unsigned_abs() as u32);
    let moved = if months < 0 { time.checked_sub_months(count) } else { time.checked_add_months(count) };
    checked(micros(moved.ok_or(OUT_OF_RANGE)?))
}

pub(super) fn add(mut time: i64, span: Span, zone: Option<Tz>) -> Outcome<i64> {
    for (months, days) in [(span.months, 0), (0, span.days)].into_iter().filter(|step| *step != (0, 0)) {
        let moved = add_months(zone.map_or(Ok(time), |zone| local(time, zone))?, months)? + days * DAY;
        time = zone.map_or(Ok(moved), |zone| instant(moved, zone))?;
    }
    checked(time.saturating_add(span.micros))
}

/// Refuses a frame bound at a skipped or repeated local time, which the engine would treat as unbounded.
fn check_frame(time: i64, offset: Span, zone: Tz) -> Outcome<i64> {
    let moved = add_months(local(time, zone)?, offset.months)?;
    for (count, reading) in [(offset.months, moved), (offset.days, moved + offset.days * DAY)] {
        if count != 0 && zone.from_local_datetime(&civil(reading)?).single().is_none() {
            return Err(
                "a window's frame ends where the clock changes: give its RANGE in hours, or order by x::timestamp",
            );
        }
    }
    Ok(time)
}

fn difference(a: i64, b: i64) -> Outcome<Span> {
    let micros = a.checked_sub(b).ok_or(OUT_OF_RANGE)?;
    Ok(Span { months: 0, days: micros / DAY, micros: micros % DAY })
}

fn from_seconds(seconds: f64) -> Outcome<i64> {
    if seconds.abs() >= (END_DAYS * (DAY / SECOND)) as f64 {
        return Err(NO_SECONDS);
    }
    checked((seconds as i64).saturating_mul(SECOND).saturating_add((seconds.fract() * 1e6).round_ties_even() as i64))
}

/// Returns whether a number of seconds is so far from our time that it is more likely one of milliseconds. The last
/// day of the year 9999 stands for "never".
pub(super) fn may_be_millis(seconds: i64) -> bool {
    let day = seconds.div_euclid(DAY / SECOND);
    !USUAL_DAYS.contains(&day) && day != END_DAYS - 1
}

/// Rounds a half away from the year 2000, from which PostgreSQL counts.
fn round(time: i64, unit: i64) -> i64 {
    let since = time - YEAR_2000;
    YEAR_2000 + (since + since.signum() * (unit / 2)) / unit * unit
}

fn make_date(year: i64, month: i64, day: i64) -> Outcome<i64> {
    let date = || NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
    date().filter(|_| year > 0).map(micros).ok_or(OUT_OF_RANGE)
}

fn extract(part: &str, local: i64, since_epoch: i64) -> Outcome<Exact> {
    let time = civil(local)?;
    let number: i64 = match unit(part).as_str() {
        "epoch" => return Ok(Exact::scaled(since_epoch, 6)),
        "year" => time.year().into(),
        "isoyear" => time.iso_week().year().into(),
        "quarter" => (time.month0() / 3 + 1).into(),
        "month" => time.month().into(),
        "week" => time.iso_week().week().into(),
        "day" => time.day().into(),
        "doy" => time.ordinal().into(),
        "dow" => time.weekday().num_days_from_sunday().into(),
        "isodow" => time.weekday().number_from_monday().into(),
        other => return Span::of_micros(local.rem_euclid(DAY)).extract(other),
    };
    Ok(Exact::scaled(number, 0))
}

fn extract_clock(unit: &str, time: i64) -> Outcome<Exact> {
    if ["year", "quarter", "month", "week", "day"].contains(&unit) {
        return Err("a time of day has no date: write hour, minute or second");
    }
    Span::of_micros(time).extract(unit)
}

fn truncate(unit: &str, local: i64) -> Outcome<i64> {
    let time = civil(local)?;
    let midnight = local - local.rem_euclid(DAY);
    let first_of = |month: u32| make_date(time.year().into(), month.into(), 1);
    match unit {
        "year" => first_of(1),
        "quarter" => first_of(time.month0() / 3 * 3 + 1),
        "month" => first_of(time.month()),
        "week" => Ok(midnight - i64::from(time.weekday().num_days_from_monday()) * DAY),
        "day" => Ok(midnight),
        _ => Ok(local - local.rem_euclid(micros_of(unit).ok_or(NO_UNIT)?)),
    }
}

fn truncate_in(unit: &str, time: i64, zone: Tz) -> Outcome<i64> {
    let offset = offset(time, zone)?;
    let start = truncate(unit, time + offset)?;
    if micros_of(unit).is_some() { Ok(start - offset) } else { instant(start, zone) }
}

pub(super) fn bin(stride: Span, time: i64, origin: i64) -> Outcome<i64> {
    let at = civil(time)?;
    let from = civil(origin)?;
    match stride {
        Span { months: 0, .. } if stride.length() > 0 => checked(time - (time - origin).rem_euclid(stride.length())),
        Span { months: step @ 1.., days: 0, micros: 0 } => {
            let months = i64::from(at.year() - from.year()) * 12 + i64::from(at.month()) - i64::from(from.month());
            let months = months - months.rem_euclid(step);
            add_months(origin, if add_months(origin, months)? > time { months - step } else { months })
        }
        _ => Err("the stride of date_bin is positive, and has either months or days and time"),
    }
}

pub(super) fn bin_by_clock(stride: Span, time: i64, origin: i64, zone: Tz) -> Outcome<i64> {
    let offset = offset(time, zone)?;
    let start = bin(stride, time + offset, origin)?;
    // Keeping the offset distinguishes the two occurrences of a repeated hour, unless the offset has changed since.
    if local(start - offset, zone)? == start { Ok(start - offset) } else { instant(start, zone) }
}

/// A time parsed from a text, with its zone if the text names one.
struct Written {
    midnight: i64,
    local: i64,
    zone: Option<Tz>,
}

impl Written {
    fn instant(&self, zone: Tz) -> Outcome<i64> {
        instant(self.local, self.zone.unwrap_or(zone))
    }
}

/// Cuts a time to milliseconds, as a write does, so that it finds the record that was written with it.
pub(super) fn as_stored(text: &str) -> String {
    let Some((whole, rest)) = text.split_once('.') else { return text.to_owned() };
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    format!("{whole}.{}{}", &rest[..digits.min(3)], &rest[digits..])
}

pub(super) fn parse_instant(text: &str, zone: Tz) -> Outcome<i64> {
    parse(text).ok_or(NO_TIME)?.instant(zone)
}

fn parse(text: &str) -> Option<Written> {
    let text = text.trim();
    let pattern = match text.bytes().take_while(u8::is_ascii_digit).count() {
        4 => "%Y-%m-%d",
        8 => "%Y%m%d",
        _ => return None,
    };
    let (date, rest) = NaiveDate::parse_and_remainder(text, pattern).ok()?;
    let rest = rest.trim_start_matches(['T', 't', ' ']);
    let (clock, zone) = rest.split_at(rest.find(|c| !matches!(c, '0'..='9' | ':' | '.')).unwrap_or(rest.len()));
    let time = if clock.is_empty() { 0 } else { parse_clock(clock).filter(|time| *time <= DAY)? };
    let zone = match zone.trim() {
        "" => None,
        "Z" | "z" => named_zone("UTC").ok(),
        offset if offset.starts_with(['+', '-']) => Some(offset.parse().ok()?),
        name => Some(named_zone(name).ok()?),
    };
    Some(Written { midnight: micros(date), local: micros(date) + time, zone })
}

fn parse_time(text: &str) -> Option<i64> {
    let Some(clock) = text.strip_suffix("am").or(text.strip_suffix("pm")) else {
        return parse_clock(text).filter(|time| (0..=DAY).contains(time));
    };
    let time = parse_clock(clock.trim_end()).filter(|time| (0..13 * HOUR).contains(time))? % (12 * HOUR);
    Some(if text.ends_with("pm") { time + 12 * HOUR } else { time })
}

fn is_strftime(pattern: &str) -> bool {
    pattern.contains('%')
}

fn fields(local: i64, offset: i64) -> Outcome<Fields> {
    let time = Some(civil(local)?).filter(|time| time.year() > 0).ok_or(OUT_OF_RANGE)?;
    let calendar = Calendar {
        day_of_year: time.ordinal().into(),
        weekday: time.weekday().number_from_monday().into(),
        iso_year: time.iso_week().year().into(),
        iso_week: time.iso_week().week().into(),
        offset_minutes: offset / MINUTE,
    };
    let micros = local.rem_euclid(DAY);
    Ok(Fields {
        year: time.year().into(),
        month: time.month().into(),
        day: time.day().into(),
        micros,
        calendar: Some(calendar),
    })
}

/// An empty pattern gives null.
fn format(fields: Fields, pattern: &str) -> Outcome<Option<String>> {
    (!pattern.is_empty()).then(|| time_pattern::format(fields, pattern)).transpose()
}

fn format_interval(Span { months, days, micros }: Span, pattern: &str) -> Outcome<Option<String>> {
    if is_strftime(pattern) {
        return Err("an interval takes no pattern with %: write to_char(x, 'HH24:MI:SS'), or x::text");
    }
    format(Fields { year: months / 12, month: months % 12, day: days, micros, calendar: None }, pattern)
}

fn scan(text: &str, pattern: &str) -> Outcome<Written> {
    let mut parsed = Parsed::new();
    let mismatch = |_| "a text does not match the pattern of its date or time";
    let pattern = if is_strftime(pattern) { pattern.to_owned() } else { time_pattern::to_strftime(pattern)? };
    chrono::format::parse(&mut parsed, text, StrftimeItems::new(&pattern)).map_err(mismatch)?;
    let (time, zone) = match parsed.to_datetime() {
        Ok(time) => (time.naive_local(), time.offset().to_string().parse().ok()),
        Err(_) if parsed.hour_mod_12().is_none() => (parsed.to_naive_date().map_err(mismatch)?.into(), None),
        Err(_) => (parsed.to_naive_datetime_with_offset(0).map_err(mismatch)?, None),
    };
    Ok(Written { midnight: micros(time.date()), local: micros(time), zone })
}

fn print(formatted: impl Display) -> Outcome<String> {
    let mut text = String::new();
    write!(text, "{formatted}").map(|()| text).map_err(|_| NO_PATTERN)
}

pub(super) fn local_text(local: i64) -> Outcome<String> {
    Ok(format!("{} {}", civil(local)?.date(), clock_text(local.rem_euclid(DAY))))
}

pub(super) fn instant_text(time: i64, zone: Tz) -> Outcome<String> {
    let offset = offset(time, zone)?;
    let sign = if offset < 0 { '-' } else { '+' };
    let length = clock_text(offset.abs());
    Ok(format!("{}{sign}{}", local_text(time + offset)?, length.trim_end_matches(":00")))
}
