//! The functions and casts that differ in the legacy dialect. These overloads take the place of those with the same
//! name and parameters.
//!
//! The dialect has no readings of a clock. Every time is a moment, and its style names the zone in which it is shown.

use super::interval::{self, DAY, HOUR, MINUTE, NO_UNIT, SECOND, Span};
use super::kernel::overloads;
use super::numeric::{divisor, fitting};
use super::regex::native;
use super::values::{OUT_OF_RANGE, Outcome};
use super::{Scalars, pattern, time};
use crate::sql::refusal::refuse;
use crate::sql::term::{Form, Kind, SCALE, Term};
use chrono::{SecondsFormat, TimeZone as _};
use datafusion::arrow::compute::kernels::cast_utils::string_to_datetime;
use datafusion::common::Result;

/// The digits that a quotient of decimals has beyond those of its dividend.
const QUOTIENT_DIGITS: u8 = 4;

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
    "::"(a: Bytes) -> Text = String::from_utf8(a.to_vec()).map_err(|_| "bytes are no text in UTF-8")?;
    "::"(a: Text) -> Bytes = a.as_bytes().to_vec();
    "like pattern"(like: Text, escape: Text) -> Text = pattern::like_pattern(like, escape.chars().next())
        .or_else(|_| pattern::like_pattern(&[like, escape].concat(), escape.chars().next()))?;
    "regexp_like"(a: Text, pattern: Text, flags: Text) -> Bool = native(pattern, flags)?.is_match(a);
    "regexp_count"(a: Text, pattern: Text, from: BigInt, flags: Text) -> Int = count(a, pattern, from, flags)?;
    "regexp_replace"(a: Text, pattern: Text, new: Text, flags: Text) -> Text = replace(a, pattern, new, flags)?;

    "-"(a: Instant, b: Instant) -> Interval = Span::of_micros(a.saturating_sub(b));
    "total of"(part: Text, a: Interval) -> Int = a.length() / length_of(&interval::unit(part))?;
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

impl Scalars {
    pub(super) fn call_legacy(self, name: &str, arguments: Vec<Term>) -> Result<Term> {
        let there = self.in_zone_of(&arguments);
        let mut term = match (name, arguments.as_slice()) {
            ("timezone", [zone, time]) => return self.at_time_zone(zone, time),
            ("extract", [part, of]) => {
                let function = if of.style.form == Form::Duration { "total of" } else { name };
                let is_epoch = part.as_text().is_some_and(|part| interval::unit(part) == "epoch");
                return self.cast(there.resolve(function, &arguments)?, if is_epoch { Kind::Float } else { Kind::Int });
            }
            ("round", [whole, digits @ ..]) if matches!(whole.kind, Kind::Int | Kind::BigInt) => {
                let exact = [&[self.cast(whole.clone(), Kind::Numeric)?], digits].concat();
                return self.cast(self.resolve(name, &exact)?, whole.kind);
            }
            ("/", [a, b]) if a.kind.max(b.kind) == Kind::Numeric => {
                let scale = self.cast(a.clone(), Kind::Numeric)?.style.scale;
                let scale = scale.map(|scale| SCALE.min(scale + QUOTIENT_DIGITS));
                let all: Vec<Term> = arguments.iter().cloned().chain(scale.map(|n| Term::int(n.into()))).collect();
                let mut quotient = self.resolve(name, &all)?;
                quotient.style.scale = scale;
                return Ok(quotient);
            }
            ("||", [a, b]) if a.kind != b.kind => {
                return self.resolve(name, &[self.cast(a.clone(), Kind::Text)?, self.cast(b.clone(), Kind::Text)?]);
            }
            _ => there.resolve(name, &arguments)?,
        };
        if term.kind == Kind::Local && term.style.form == Form::Date {
            term = self.cast(term, Kind::Date)?;
        } else if term.kind == Kind::Local && arguments.iter().any(|one| one.kind == Kind::Interval) {
            // Hours are added to the moment of midnight, also on a day on which the clock changes.
            let moment = |one: &Term| self.cast(one.clone(), one.kind.max(Kind::Instant));
            term = self.resolve(name, &arguments.iter().map(moment).collect::<Result<Vec<_>>>()?)?;
        } else if term.kind == Kind::Local {
            term = self.cast(term, Kind::Instant)?;
        }
        term.style.has_nanos = ["to_timestamp", "date_bin"].contains(&name)
            || arguments.iter().any(|one| one.style.has_nanos && one.kind >= Kind::Instant);
        term.style.is_bare |= name.starts_with("to_timestamp") || arguments.iter().any(|one| one.kind == Kind::Date);
        Ok(term)
    }

    /// A moment stays the same. A text or a date is read in that zone.
    fn at_time_zone(self, name: &Term, time: &Term) -> Result<Term> {
        let name = name.as_text().map(|name| if name.eq_ignore_ascii_case("utc") { "UTC" } else { name });
        let Some(zone) = name.and_then(|name| name.parse().ok()) else {
            refuse!("name a time zone by a constant, such as 'Europe/Berlin' or '+01:00'")
        };
        let mut moment = Self { zone, ..self }.cast(time.clone(), Kind::Instant)?;
        (moment.style.zone, moment.style.is_bare, moment.style.has_nanos) = (Some(zone), false, true);
        Ok(moment)
    }

    /// Returns the builder for the zone of the first time among some values.
    pub(super) fn in_zone_of(self, terms: &[Term]) -> Self {
        let first = terms.iter().find(|one| one.kind == Kind::Instant).filter(|_| self.is_legacy());
        Self { zone: first.and_then(|one| one.style.zone).unwrap_or(self.zone), ..self }
    }

    /// Turns some floats into decimals if a decimal is among the values, which would otherwise become a float.
    pub(super) fn exact_beside_decimals(self, terms: Vec<Term>, is_meant: fn(&Term) -> bool) -> Result<Vec<Term>> {
        if !self.is_legacy() || terms.iter().all(|one| one.kind != Kind::Numeric) {
            return Ok(terms);
        }
        let scale = terms.iter().find_map(|one| one.style.scale);
        let exact = |one: Term| {
            let mut exact = self.resolve("as written", &[one])?;
            exact.style.scale = scale;
            Ok(exact)
        };
        terms
            .into_iter()
            .map(|one| if one.kind == Kind::Float && is_meant(&one) { exact(one) } else { Ok(one) })
            .collect()
    }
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
    let (days, hours, minutes) = (micros / DAY, micros % DAY / HOUR, micros % HOUR / MINUTE);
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
    let (regex, mut result, mut copied) = (native(pattern, &flags.replace('g', ""))?, String::new(), 0);
    for groups in regex.first.captures_iter(text).take(if flags.contains('g') { usize::MAX } else { 1 }) {
        let found = groups.get_match().expect("the iterator yields only matches");
        result.push_str(&text[copied..found.start()]);
        groups.interpolate_string_into(text, new, &mut result);
        copied = found.end();
    }
    Ok(result + &text[copied..])
}
