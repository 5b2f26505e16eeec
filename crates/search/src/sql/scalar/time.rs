//! Dates and times. Days and months follow the local time of the query's zone; times are in microseconds.

use super::interval::{
    DAY_US, HOUR_US, IntervalValue, MINUTE_US, SECOND_US, UNKNOWN_UNIT, canonical_unit, format_clock, parse_clock,
    unit_micros,
};
use super::kernel::overloads;
use super::numeric::NumericValue;
use super::time_pattern::{self, CalendarFields, TimeFields};
use super::values::ScalarResult;
use chrono::format::{Parsed, StrftimeItems};
use chrono::{DateTime, Datelike as _, Months, NaiveDate, NaiveDateTime, Offset as _, TimeZone as _};
use datafusion::arrow::array::timezone::Tz;
use std::fmt::{Display, Write as _};

const OUT_OF_RANGE: &str = "a date or time is out of range";
const INVALID_TIME: &str = "a text is no date or time: write one as '2026-12-29 09:00:00', or use TRY_CAST";
const INVALID_STRFTIME_PATTERN: &str =
    "a pattern with % is one of strftime, such as '%Y-%m-%d %H:%M', and this one is invalid";
const SECONDS_OUT_OF_RANGE: &str =
    "a number that becomes a time counts seconds, up to the year 9999: write to_timestamp_millis(x) for milliseconds";
const DAYS_OUT_OF_RANGE: &str =
    "a number that becomes a date counts days, up to the year 9999: give the date as a text";
/// The first day of the year 10000. A number beyond it has another unit, and would silently match nothing.
const YEAR_10000_DAYS: i64 = 2_932_897;
/// The days of the years 1900 to 2099.
const PLAUSIBLE_DAYS: std::ops::Range<i64> = -25_567..47_482;
const YEAR_2000_US: i64 = 10_957 * DAY_US;

overloads! { zone;
    "+"(a: Date, days: BigInt) -> Date = to_date(days.saturating_add(a.into()).saturating_mul(DAY_US))?;
    "+"(days: BigInt, a: Date) -> Date = to_date(days.saturating_add(a.into()).saturating_mul(DAY_US))?;
    "-"(a: Date, days: BigInt) -> Date = to_date(i64::from(a).saturating_sub(days).saturating_mul(DAY_US))?;
    "-"(a: Date, b: Date) -> Int = i64::from(a) - i64::from(b);
    "+"(a: Date, b: Time) -> Local = midnight(a)? + b;
    "+"(a: Date, b: Interval) -> Local = add_interval(midnight(a)?, b, None)?;
    "+"(b: Interval, a: Date) -> Local = add_interval(midnight(a)?, b, None)?;
    "-"(a: Date, b: Interval) -> Local = add_interval(midnight(a)?, b.negated(), None)?;
    "+"(a: Instant, b: Interval) -> Instant = add_interval(a, b, Some(zone))?;
    "+"(b: Interval, a: Instant) -> Instant = add_interval(a, b, Some(zone))?;
    "-"(a: Instant, b: Interval) -> Instant = add_interval(a, b.negated(), Some(zone))?;
    "-"(a: Instant, b: Instant) -> Interval = difference(a, b)?;
    "+"(a: Local, b: Interval) -> Local = add_interval(a, b, None)?;
    "+"(b: Interval, a: Local) -> Local = add_interval(a, b, None)?;
    "-"(a: Local, b: Interval) -> Local = add_interval(a, b.negated(), None)?;
    "-"(a: Local, b: Local) -> Interval = difference(a, b)?;
    "+"(a: Time, b: Interval) -> Time = (a + b.micros).rem_euclid(DAY_US);
    "-"(a: Time, b: Interval) -> Time = (a - b.micros).rem_euclid(DAY_US);
    "-"(a: Time, b: Time) -> Interval = IntervalValue::from_micros(a - b);

    "timezone"(name: Text, a: Instant) -> Local = to_local(a, parse_zone_name(name)?)?;
    "timezone"(name: Text, a: Local) -> Instant = to_instant(a, parse_zone_name(name)?)?;
    "extract"(part: Text, a: Instant) -> Numeric = extract(part, to_local(a, zone)?, a)?;
    "extract"(part: Text, a: Local) -> Numeric = extract(part, a, a)?;
    "extract"(part: Text, a: Date) -> Numeric = extract(part, midnight(a)?, midnight(a)?)?;
    "extract"(part: Text, a: Time) -> Numeric = extract_clock(&canonical_unit(part), a)?;
    "date_trunc" | "datetrunc"(part: Text, a: Instant) -> Instant = truncate_in_zone(&canonical_unit(part), a, zone)?;
    "date_trunc"(part: Text, a: Instant, name: Text) -> Instant =
        truncate_in_zone(&canonical_unit(part), a, parse_zone_name(name)?)?;
    "date_trunc" | "datetrunc"(part: Text, a: Local) -> Local = truncate(&canonical_unit(part), a)?;
    "date_trunc"(part: Text, a: Time) -> Time = a - a % unit_micros(&canonical_unit(part)).ok_or(UNKNOWN_UNIT)?;
    "date_bin"(stride: Interval, a: Instant) -> Instant = bin_in_zone(stride, a, 0, zone)?;
    "date_bin"(stride: Interval, a: Local) -> Local = bin(stride, a, 0)?;
    "date_bin"(stride: Interval, a: Instant, origin: Instant) -> Instant = if stride.months == 0 {
        bin(stride, a, origin)?
    } else {
        bin_in_zone(stride, a, to_local(origin, zone)?, zone)?
    };
    "date_bin"(stride: Interval, a: Local, origin: Local) -> Local = bin(stride, a, origin)?;
    "make_date"(year: BigInt, month: BigInt, day: BigInt) -> Date = to_date(make_date(year, month, day)?)?;
    "to_timestamp" | "from_unixtime"(seconds: Float) -> Instant = from_seconds(seconds)?;
    "to_timestamp_millis"(millis: BigInt) -> Instant = check_range(millis.saturating_mul(1_000))?;
    "to_timestamp" | "to_timestamp_millis"(a: Instant) -> Instant = a;
    "to_timestamp" | "to_timestamp_millis"(a: Text, pattern: Text) -> Instant =
        parse_with_pattern(a, pattern)?.to_instant(zone)?;
    "to_date"(a: Text, pattern: Text) -> Date = to_date(parse_with_pattern(a, pattern)?.local)?;
    "to_unixtime"(a: Instant) -> BigInt = a / SECOND_US;
    "to_char" | "date_format"(a: Instant, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(render_strftime(zone.from_utc_datetime(&to_naive(a)?).format(pattern))?)
    } else {
        format_fields(to_fields(to_local(a, zone)?, utc_offset(a, zone)?)?, pattern)?
    };
    "to_char" | "date_format"(a: Local, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(render_strftime(to_naive(a)?.format(pattern))?)
    } else {
        format_fields(to_fields(a, 0)?, pattern)?
    };
    "to_char" | "date_format"(a: Time, pattern: Text) -> Text = if is_strftime(pattern) {
        Some(render_strftime(to_naive(a)?.time().format(pattern))?)
    } else {
        format_interval(IntervalValue::from_micros(a), pattern)?
    };
    "to_char"(a: Interval, pattern: Text) -> Text = format_interval(a, pattern)?;
    "round time"(a: Instant, unit: BigInt) -> Instant = round(check_range(a)?, unit);
    "in frame"(a: Instant, offset: Interval) -> Instant = check_frame_bound(a, offset, zone)?;

    "::"(a: Date) -> Local = midnight(a)?;
    "::"(a: Date) -> Instant = to_instant(midnight(a)?, zone)?;
    "::"(a: Date) -> Text = to_naive(midnight(a)?)?.date().to_string();
    "::"(days: BigInt) -> Date =
        (days < YEAR_10000_DAYS).then(|| to_date(days.saturating_mul(DAY_US))).ok_or(DAYS_OUT_OF_RANGE)??;
    "::"(a: Date) -> BigInt = i64::from(a);
    "::"(a: Local) -> Date = to_date(a)?;
    "::"(a: Local) -> Time = a.rem_euclid(DAY_US);
    "::"(a: Local) -> Instant = to_instant(a, zone)?;
    "::"(a: Local) -> Text = format_local(a)?;
    "::"(a: Instant) -> Date = to_date(to_local(a, zone)?)?;
    "::"(a: Instant) -> Time = to_local(a, zone)?.rem_euclid(DAY_US);
    "::"(a: Instant) -> Local = to_local(a, zone)?;
    "::"(a: Instant) -> Text = format_instant(a, zone)?;
    "::"(a: Instant) -> BigInt = a.div_euclid(1_000);
    "::"(a: Interval) -> BigInt = a.total_micros() / 1_000;
    "::"(a: Time) -> Text = format_clock(a);
    "::"(a: Text) -> Date = to_date(parse_timestamp(a).ok_or(INVALID_TIME)?.midnight)?;
    "::"(a: Text) -> Local = parse_timestamp(a).ok_or(INVALID_TIME)?.local;
    "::"(a: Text) -> Instant = parse_instant(a, zone)?;
    "::"(a: Text) -> Time = parse_time_of_day(&a.trim().to_ascii_lowercase()).ok_or(INVALID_TIME)?;
}

/// Refuses offsets and abbreviations, which PostgreSQL reads with the other sign or without summer time.
pub(super) fn parse_zone_name(name: &str) -> ScalarResult<Tz> {
    let is_offset = name.starts_with(['+', '-']) && name.contains(|digit| matches!(digit, '1'..='9'));
    let zone = if name.eq_ignore_ascii_case("utc") { "UTC" } else { name }.parse().ok();
    zone.filter(|_| !is_offset && !["CET", "EET", "MET", "WET"].contains(&name))
        .ok_or("name a time zone by its place, such as 'Europe/Berlin', or write 'UTC'")
}

/// Keeps times within about 140,000 years of 1970, so that no sum of two overflows.
fn check_range(micros: i64) -> ScalarResult<i64> {
    (micros.unsigned_abs() < 1 << 62).then_some(micros).ok_or(OUT_OF_RANGE)
}

pub(super) fn to_naive(micros: i64) -> ScalarResult<NaiveDateTime> {
    Ok(DateTime::from_timestamp_micros(check_range(micros)?).ok_or(OUT_OF_RANGE)?.naive_utc())
}

fn to_micros(time: impl Into<NaiveDateTime>) -> i64 {
    time.into().and_utc().timestamp_micros()
}

fn midnight(date: i32) -> ScalarResult<i64> {
    check_range(i64::from(date).saturating_mul(DAY_US))
}

fn to_date(local: i64) -> ScalarResult<i32> {
    Ok(check_range(local)?.div_euclid(DAY_US) as i32)
}

fn utc_offset(instant: i64, zone: Tz) -> ScalarResult<i64> {
    Ok(i64::from(zone.offset_from_utc_datetime(&to_naive(instant)?).fix().local_minus_utc()) * SECOND_US)
}

pub(super) fn to_local(instant: i64, zone: Tz) -> ScalarResult<i64> {
    Ok(instant + utc_offset(instant, zone)?)
}

/// A local time that occurs twice means its second occurrence, and a skipped one has the offset from before the change.
fn to_instant(local: i64, zone: Tz) -> ScalarResult<i64> {
    match zone.from_local_datetime(&to_naive(local)?).latest() {
        Some(time) => Ok(time.timestamp_micros()),
        None => Ok(local - utc_offset(local - DAY_US, zone)?),
    }
}

fn add_months(local: i64, months: i64) -> ScalarResult<i64> {
    let time = to_naive(local)?;
    let count = Months::new(months.unsigned_abs() as u32);
    let shifted = if months < 0 { time.checked_sub_months(count) } else { time.checked_add_months(count) };
    check_range(to_micros(shifted.ok_or(OUT_OF_RANGE)?))
}

pub(super) fn add_interval(mut time: i64, interval: IntervalValue, zone: Option<Tz>) -> ScalarResult<i64> {
    for (months, days) in [(interval.months, 0), (0, interval.days)].into_iter().filter(|step| *step != (0, 0)) {
        let shifted = add_months(zone.map_or(Ok(time), |zone| to_local(time, zone))?, months)? + days * DAY_US;
        time = zone.map_or(Ok(shifted), |zone| to_instant(shifted, zone))?;
    }
    check_range(time.saturating_add(interval.micros))
}

/// Refuses a frame bound at a skipped or repeated local time, which the engine would treat as unbounded.
fn check_frame_bound(time: i64, offset: IntervalValue, zone: Tz) -> ScalarResult<i64> {
    let shifted = add_months(to_local(time, zone)?, offset.months)?;
    for (count, local_time) in [(offset.months, shifted), (offset.days, shifted + offset.days * DAY_US)] {
        if count != 0 && zone.from_local_datetime(&to_naive(local_time)?).single().is_none() {
            return Err(
                "a window's frame ends where the clock changes: give its RANGE in hours, or order by x::timestamp",
            );
        }
    }
    Ok(time)
}

fn difference(a: i64, b: i64) -> ScalarResult<IntervalValue> {
    let micros = a.checked_sub(b).ok_or(OUT_OF_RANGE)?;
    Ok(IntervalValue { months: 0, days: micros / DAY_US, micros: micros % DAY_US })
}

fn from_seconds(seconds: f64) -> ScalarResult<i64> {
    if seconds.abs() >= (YEAR_10000_DAYS * (DAY_US / SECOND_US)) as f64 {
        return Err(SECONDS_OUT_OF_RANGE);
    }
    check_range(
        (seconds as i64).saturating_mul(SECOND_US).saturating_add((seconds.fract() * 1e6).round_ties_even() as i64),
    )
}

/// Returns whether a number of seconds is so far from our time that it is more likely one of milliseconds. The last
/// day of the year 9999 stands for "never".
pub(super) fn may_be_millis(seconds: i64) -> bool {
    let day = seconds.div_euclid(DAY_US / SECOND_US);
    !PLAUSIBLE_DAYS.contains(&day) && day != YEAR_10000_DAYS - 1
}

/// Rounds a half away from the year 2000, from which PostgreSQL counts.
fn round(time: i64, unit: i64) -> i64 {
    let since_2000 = time - YEAR_2000_US;
    YEAR_2000_US + (since_2000 + since_2000.signum() * (unit / 2)) / unit * unit
}

fn make_date(year: i64, month: i64, day: i64) -> ScalarResult<i64> {
    let date = || NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
    date().filter(|_| year > 0).map(to_micros).ok_or(OUT_OF_RANGE)
}

fn extract(part: &str, local: i64, since_epoch: i64) -> ScalarResult<NumericValue> {
    let time = to_naive(local)?;
    let number: i64 = match canonical_unit(part).as_str() {
        "epoch" => return Ok(NumericValue::from_units(since_epoch, 6)),
        "year" => time.year().into(),
        "isoyear" => time.iso_week().year().into(),
        "quarter" => (time.month0() / 3 + 1).into(),
        "month" => time.month().into(),
        "week" => time.iso_week().week().into(),
        "day" => time.day().into(),
        "doy" => time.ordinal().into(),
        "dow" => time.weekday().num_days_from_sunday().into(),
        "isodow" => time.weekday().number_from_monday().into(),
        other => return IntervalValue::from_micros(local.rem_euclid(DAY_US)).extract(other),
    };
    Ok(NumericValue::from_units(number, 0))
}

fn extract_clock(unit: &str, time: i64) -> ScalarResult<NumericValue> {
    if ["year", "quarter", "month", "week", "day"].contains(&unit) {
        return Err("a time of day has no date: write hour, minute or second");
    }
    IntervalValue::from_micros(time).extract(unit)
}

fn truncate(unit: &str, local: i64) -> ScalarResult<i64> {
    let time = to_naive(local)?;
    let midnight = local - local.rem_euclid(DAY_US);
    let first_of = |month: u32| make_date(time.year().into(), month.into(), 1);
    match unit {
        "year" => first_of(1),
        "quarter" => first_of(time.month0() / 3 * 3 + 1),
        "month" => first_of(time.month()),
        "week" => Ok(midnight - i64::from(time.weekday().num_days_from_monday()) * DAY_US),
        "day" => Ok(midnight),
        _ => Ok(local - local.rem_euclid(unit_micros(unit).ok_or(UNKNOWN_UNIT)?)),
    }
}

fn truncate_in_zone(unit: &str, time: i64, zone: Tz) -> ScalarResult<i64> {
    let offset = utc_offset(time, zone)?;
    let start = truncate(unit, time + offset)?;
    if unit_micros(unit).is_some() { Ok(start - offset) } else { to_instant(start, zone) }
}

pub(super) fn bin(stride: IntervalValue, time: i64, origin: i64) -> ScalarResult<i64> {
    let naive_time = to_naive(time)?;
    let naive_origin = to_naive(origin)?;
    match stride {
        IntervalValue { months: 0, .. } if stride.total_micros() > 0 => {
            check_range(time - (time - origin).rem_euclid(stride.total_micros()))
        }
        IntervalValue { months: step @ 1.., days: 0, micros: 0 } => {
            let months = i64::from(naive_time.year() - naive_origin.year()) * 12 + i64::from(naive_time.month())
                - i64::from(naive_origin.month());
            let months = months - months.rem_euclid(step);
            add_months(origin, if add_months(origin, months)? > time { months - step } else { months })
        }
        _ => Err("the stride of date_bin is positive, and has either months or days and time"),
    }
}

pub(super) fn bin_in_zone(stride: IntervalValue, time: i64, origin: i64, zone: Tz) -> ScalarResult<i64> {
    let offset = utc_offset(time, zone)?;
    let start = bin(stride, time + offset, origin)?;
    // Keeping the offset distinguishes the two occurrences of a repeated hour, unless the offset has changed since.
    if to_local(start - offset, zone)? == start { Ok(start - offset) } else { to_instant(start, zone) }
}

/// A time parsed from a text, with its zone if the text names one.
struct ParsedTime {
    midnight: i64,
    local: i64,
    zone: Option<Tz>,
}

impl ParsedTime {
    fn to_instant(&self, zone: Tz) -> ScalarResult<i64> {
        to_instant(self.local, self.zone.unwrap_or(zone))
    }
}

/// Cuts a time to milliseconds, as a write does, so that it finds the record that was written with it.
pub(super) fn truncate_to_millis(text: &str) -> String {
    let Some((before_point, rest)) = text.split_once('.') else { return text.to_owned() };
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    format!("{before_point}.{}{}", &rest[..digits.min(3)], &rest[digits..])
}

pub(super) fn parse_instant(text: &str, zone: Tz) -> ScalarResult<i64> {
    parse_timestamp(text).ok_or(INVALID_TIME)?.to_instant(zone)
}

fn parse_timestamp(text: &str) -> Option<ParsedTime> {
    let text = text.trim();
    let pattern = match text.bytes().take_while(u8::is_ascii_digit).count() {
        4 => "%Y-%m-%d",
        8 => "%Y%m%d",
        _ => return None,
    };
    let (date, rest) = NaiveDate::parse_and_remainder(text, pattern).ok()?;
    let rest = rest.trim_start_matches(['T', 't', ' ']);
    let (clock, zone) = rest.split_at(rest.find(|c| !matches!(c, '0'..='9' | ':' | '.')).unwrap_or(rest.len()));
    let time = if clock.is_empty() { 0 } else { parse_clock(clock).filter(|time| *time <= DAY_US)? };
    let zone = match zone.trim() {
        "" => None,
        "Z" | "z" => parse_zone_name("UTC").ok(),
        offset if offset.starts_with(['+', '-']) => Some(offset.parse().ok()?),
        name => Some(parse_zone_name(name).ok()?),
    };
    Some(ParsedTime { midnight: to_micros(date), local: to_micros(date) + time, zone })
}

fn parse_time_of_day(text: &str) -> Option<i64> {
    let Some(clock) = text.strip_suffix("am").or(text.strip_suffix("pm")) else {
        return parse_clock(text).filter(|time| (0..=DAY_US).contains(time));
    };
    let time = parse_clock(clock.trim_end()).filter(|time| (0..13 * HOUR_US).contains(time))? % (12 * HOUR_US);
    Some(if text.ends_with("pm") { time + 12 * HOUR_US } else { time })
}

fn is_strftime(pattern: &str) -> bool {
    pattern.contains('%')
}

fn to_fields(local: i64, offset: i64) -> ScalarResult<TimeFields> {
    let time = Some(to_naive(local)?).filter(|time| time.year() > 0).ok_or(OUT_OF_RANGE)?;
    let calendar = CalendarFields {
        day_of_year: time.ordinal().into(),
        weekday: time.weekday().number_from_monday().into(),
        iso_year: time.iso_week().year().into(),
        iso_week: time.iso_week().week().into(),
        offset_minutes: offset / MINUTE_US,
    };
    let micros = local.rem_euclid(DAY_US);
    Ok(TimeFields {
        year: time.year().into(),
        month: time.month().into(),
        day: time.day().into(),
        micros,
        calendar: Some(calendar),
    })
}

/// An empty pattern gives null.
fn format_fields(fields: TimeFields, pattern: &str) -> ScalarResult<Option<String>> {
    (!pattern.is_empty()).then(|| time_pattern::format(fields, pattern)).transpose()
}

fn format_interval(
    IntervalValue { months, days, micros }: IntervalValue,
    pattern: &str,
) -> ScalarResult<Option<String>> {
    if is_strftime(pattern) {
        return Err("an interval takes no pattern with %: write to_char(x, 'HH24:MI:SS'), or x::text");
    }
    format_fields(TimeFields { year: months / 12, month: months % 12, day: days, micros, calendar: None }, pattern)
}

fn parse_with_pattern(text: &str, pattern: &str) -> ScalarResult<ParsedTime> {
    let mut parsed = Parsed::new();
    let mismatch = |_| "a text does not match the pattern of its date or time";
    let pattern = if is_strftime(pattern) { pattern.to_owned() } else { time_pattern::to_strftime(pattern)? };
    chrono::format::parse(&mut parsed, text, StrftimeItems::new(&pattern)).map_err(mismatch)?;
    let (time, zone) = match parsed.to_datetime() {
        Ok(time) => (time.naive_local(), time.offset().to_string().parse().ok()),
        Err(_) if parsed.hour_mod_12().is_none() => (parsed.to_naive_date().map_err(mismatch)?.into(), None),
        Err(_) => (parsed.to_naive_datetime_with_offset(0).map_err(mismatch)?, None),
    };
    Ok(ParsedTime { midnight: to_micros(time.date()), local: to_micros(time), zone })
}

fn render_strftime(formatted: impl Display) -> ScalarResult<String> {
    let mut text = String::new();
    write!(text, "{formatted}").map(|()| text).map_err(|_| INVALID_STRFTIME_PATTERN)
}

pub(super) fn format_local(local: i64) -> ScalarResult<String> {
    Ok(format!("{} {}", to_naive(local)?.date(), format_clock(local.rem_euclid(DAY_US))))
}

pub(super) fn format_instant(time: i64, zone: Tz) -> ScalarResult<String> {
    let offset = utc_offset(time, zone)?;
    let sign = if offset < 0 { '-' } else { '+' };
    let offset_text = format_clock(offset.abs());
    Ok(format!("{}{sign}{}", format_local(time + offset)?, offset_text.trim_end_matches(":00")))
}
