//! The functions and casts that differ in the legacy dialect. Each replaces the standard overload with the same name
//! and parameters.

use super::interval::{self, DAY_US, HOUR_US, IntervalValue, MINUTE_US, SECOND_US, UNKNOWN_UNIT};
use super::kernel::overloads;
use super::numeric::{check_divisor, narrow_to_i64};
use super::regex::compile_native;
use super::values::{OUT_OF_RANGE, ScalarResult};
use super::{pattern, time};
use chrono::{SecondsFormat, TimeZone as _};
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;

overloads! { zone;
    "/"(a: Float, b: Float) -> Float = a / b;
    "%"(a: Float, b: Float) -> Float = a % b;
    "/"(a: Numeric, b: Numeric, scale: BigInt) -> Numeric = a.divide_truncating(check_divisor(b)?, scale)?;
    "power" | "pow" | "^"(a: Float, b: Float) -> Float = a.powf(b);
    "ln"(a: Float) -> Float = a.ln();
    "log10" | "log"(a: Float) -> Float = a.log10();
    "round"(a: Float) -> Float = a.round();
    "round"(a: Float, digits: BigInt) -> Float = round_at_digit(a, digits, f64::round);
    "trunc"(a: Float, digits: BigInt) -> Float = round_at_digit(a, digits, f64::trunc);
    "::"(a: Float) -> BigInt = truncate_to_i64(a)?;
    "::"(a: Numeric) -> BigInt = a.truncate_to_i64()?;
    "::"(a: Float) -> Text = if (1e-5..1e-4).contains(&a.abs()) { a.to_string() } else { format!("{a:?}") };
    "as unsigned"(a: BigInt) -> BigInt = (a >= 0).then_some(a).ok_or(OUT_OF_RANGE)?;

    "lower"(a: Text) -> Text = a.to_lowercase();
    "upper"(a: Text) -> Text = a.to_uppercase();
    "::"(a: Bytes) -> Text = String::from_utf8(a.to_vec()).map_err(|_| "bytes are not valid UTF-8")?;
    "::"(a: Text) -> Bytes = a.as_bytes().to_vec();
    "like pattern"(like: Text, escape: Text) -> Text = pattern::normalise_like_pattern(like, escape.chars().next())
        .or_else(|_| pattern::normalise_like_pattern(&[like, escape].concat(), escape.chars().next()))?;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = compile_native(pattern, flags)?.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int = count_matches(a, pattern, from, flags)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;

    "-"(a: Instant, b: Instant) -> Interval = IntervalValue::from_micros(a.saturating_sub(b));
    "total of"(part: Text, a: Interval) -> Int =
        a.total_micros() / unit_length_micros(&interval::canonical_unit(part))?;
    "date_bin"(stride: Interval, a: Instant, origin: Instant) -> Instant =
        time::bin_in_zone(stride, a, time::to_local(origin, zone)?, zone)?;
    "date_bin"(stride: Interval, a: Time) -> Time = time::bin(stride, a, 0)?;
    "to_unixtime"(seconds: Float) -> BigInt = truncate_to_i64(seconds)?;
    "::"(a: Text) -> Instant =
        string_to_datetime(&zone, a).map(|time| time.timestamp_micros()).or_else(|_| time::parse_instant(a, zone))?;
    "::"(a: Instant) -> Text = zone.from_utc_datetime(&time::to_naive(a)?).to_rfc3339_opts(SecondsFormat::AutoSi, true);
    "::"(a: Time) -> Text = time::to_naive(a)?.time().to_string();
    "::"(a: Interval) -> Text = a.to_words();
    "as duration"(a: Interval, digits: BigInt) -> Text = format_duration(a.total_micros(), digits as usize);
}

fn round_at_digit(number: f64, digits: i64, round: fn(f64) -> f64) -> f64 {
    let factor = 10_f64.powi(digits.clamp(-300, 300) as i32);
    round(number * factor) / factor
}

fn truncate_to_i64(number: f64) -> ScalarResult<i64> {
    if number.is_nan() { Err(OUT_OF_RANGE) } else { narrow_to_i64(number as i128) }
}

/// Returns the length of a unit in microseconds.
fn unit_length_micros(unit: &str) -> ScalarResult<i64> {
    match unit {
        "week" => Ok(7 * DAY_US),
        "day" => Ok(DAY_US),
        "epoch" => Ok(SECOND_US),
        _ => interval::unit_micros(unit).ok_or(UNKNOWN_UNIT),
    }
}

fn format_duration(micros: i64, digits: usize) -> String {
    let days = micros / DAY_US;
    let hours = micros % DAY_US / HOUR_US;
    let minutes = micros % HOUR_US / MINUTE_US;
    format!("{days} days {hours} hours {minutes} mins {:.digits$} secs", (micros % MINUTE_US) as f64 / 1e6)
}

fn count_matches(text: &str, pattern: &str, from: i64, flags: &str) -> ScalarResult<i64> {
    let skipped = usize::try_from(from.saturating_sub(1)).map_err(|_| "regexp_count counts from 1")?;
    let rest: String = text.chars().skip(skipped).collect();
    Ok(compile_native(pattern, flags)?.leftmost_first.find_iter(&rest).count() as i64)
}

/// A group is `$1`, `${name}` or `\1` in the replacement.
fn replace(text: &str, pattern: &str, replacement: &str, flags: &str) -> ScalarResult<String> {
    let replacement = if replacement.contains('\\') {
        &replace_matches(replacement, r"\\{1,2}([0-9]+)", "$${$1}", "g")?
    } else {
        replacement
    };
    replace_matches(text, pattern, replacement, flags)
}

fn replace_matches(text: &str, pattern: &str, replacement: &str, flags: &str) -> ScalarResult<String> {
    let regex = compile_native(pattern, &flags.replace('g', ""))?;
    let mut result = String::new();
    let mut copied_until = 0;
    for groups in regex.leftmost_first.captures_iter(text).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        let matched = groups.get_match().expect("the iterator yields only matches");
        result.push_str(&text[copied_until..matched.start()]);
        groups.interpolate_string_into(text, replacement, &mut result);
        copied_until = matched.end();
    }
    Ok(result + &text[copied_until..])
}
