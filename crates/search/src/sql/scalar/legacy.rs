//! The functions and casts that differ in the legacy dialect. These overloads take the place of those with the same
//! name and parameters.

use super::interval::{self, DAY, HOUR, MINUTE, NO_UNIT, SECOND, Span};
use super::kernel::overloads;
use super::numeric::{divisor, fitting};
use super::regex::native;
use super::values::{OUT_OF_RANGE, Outcome};
use super::{pattern, time};
use chrono::{SecondsFormat, TimeZone as _};
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;

overloads! { zone;
    "/"(a: Float, b: Float) -> Float = a / b;
    "%"(a: Float, b: Float) -> Float = a % b;
    "/"(a: Numeric, b: Numeric, scale: BigInt) -> Numeric = a.quotient(divisor(b)?, scale)?;
    "power" | "pow" | "^"(a: Float, b: Float) -> Float = a.powf(b);
    "ln"(a: Float) -> Float = a.ln();
    "log10" | "log"(a: Float) -> Float = a.log10();
    "round"(a: Float) -> Float = a.round();
    "round"(a: Float, digits: BigInt) -> Float = at_digit(a, digits, f64::round);
    "trunc"(a: Float, digits: BigInt) -> Float = at_digit(a, digits, f64::trunc);
    "::"(a: Float) -> BigInt = whole(a)?;
    "::"(a: Numeric) -> BigInt = a.whole()?;
    "::"(a: Float) -> Text = if (1e-5..1e-4).contains(&a.abs()) { a.to_string() } else { format!("{a:?}") };
    "as unsigned"(a: BigInt) -> BigInt = (a >= 0).then_some(a).ok_or(OUT_OF_RANGE)?;

    "lower"(a: Text) -> Text = a.to_lowercase();
    "upper"(a: Text) -> Text = a.to_uppercase();
    "::"(a: Bytes) -> Text = String::from_utf8(a.to_vec()).map_err(|_| "bytes are not valid UTF-8")?;
    "::"(a: Text) -> Bytes = a.as_bytes().to_vec();
    "like pattern"(like: Text, escape: Text) -> Text = pattern::like_pattern(like, escape.chars().next())
        .or_else(|_| pattern::like_pattern(&[like, escape].concat(), escape.chars().next()))?;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = native(pattern, flags)?.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int = count(a, pattern, from, flags)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;

    "-"(a: Instant, b: Instant) -> Interval = Span::of_micros(a.saturating_sub(b));
    "total of"(part: Text, a: Interval) -> Int =
        a.length() / length_of(&interval::unit(part))?;
    "date_bin"(stride: Interval, a: Instant, origin: Instant) -> Instant =
        time::bin_by_clock(stride, a, time::local(origin, zone)?, zone)?;
    "date_bin"(stride: Interval, a: Time) -> Time = time::bin(stride, a, 0)?;
    "to_unixtime"(seconds: Float) -> BigInt = whole(seconds)?;
    "::"(a: Text) -> Instant =
        string_to_datetime(&zone, a).map(|time| time.timestamp_micros()).or_else(|_| time::parse_instant(a, zone))?;
    "::"(a: Instant) -> Text = zone.from_utc_datetime(&time::civil(a)?).to_rfc3339_opts(SecondsFormat::AutoSi, true);
    "::"(a: Time) -> Text = time::civil(a)?.time().to_string();
    "::"(a: Interval) -> Text = a.words();
    "as duration"(a: Interval, digits: BigInt) -> Text = duration_text(a.length(), digits as usize);
}

fn at_digit(number: f64, digits: i64, round: fn(f64) -> f64) -> f64 {
    let factor = 10_f64.powi(digits.clamp(-300, 300) as i32);
    round(number * factor) / factor
}

fn whole(number: f64) -> Outcome<i64> {
    if number.is_nan() { Err(OUT_OF_RANGE) } else { fitting(number as i128) }
}

/// Returns the length of a unit in microseconds.
fn length_of(unit: &str) -> Outcome<i64> {
    match unit {
        "week" => Ok(7 * DAY),
        "day" => Ok(DAY),
        "epoch" => Ok(SECOND),
        _ => interval::micros_of(unit).ok_or(NO_UNIT),
    }
}

fn duration_text(micros: i64, digits: usize) -> String {
    let days = micros / DAY;
    let hours = micros % DAY / HOUR;
    let minutes = micros % HOUR / MINUTE;
    format!("{days} days {hours} hours {minutes} mins {:.digits$} secs", (micros % MINUTE) as f64 / 1e6)
}

fn count(text: &str, pattern: &str, from: i64, flags: &str) -> Outcome<i64> {
    let skipped = usize::try_from(from.saturating_sub(1)).map_err(|_| "regexp_count counts from 1")?;
    let rest: String = text.chars().skip(skipped).collect();
    Ok(native(pattern, flags)?.first.find_iter(&rest).count() as i64)
}

/// A group is `$1`, `${name}` or `\1` in the replacement.
fn replace(text: &str, pattern: &str, new: &str, flags: &str) -> Outcome<String> {
    let new = if new.contains('\\') { &replace_all(new, r"\\{1,2}([0-9]+)", "$${$1}", "g")? } else { new };
    replace_all(text, pattern, new, flags)
}

fn replace_all(text: &str, pattern: &str, new: &str, flags: &str) -> Outcome<String> {
    let regex = native(pattern, &flags.replace('g', ""))?;
    let mut result = String::new();
    let mut copied = 0;
    for groups in regex.first.captures_iter(text).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        let found = groups.get_match().expect("the iterator yields only matches");
        result.push_str(&text[copied..found.start()]);
        groups.interpolate_string_into(text, new, &mut result);
        copied = found.end();
    }
    Ok(result + &text[copied..])
}
