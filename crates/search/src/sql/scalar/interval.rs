//! Intervals. Months, days and time are stored separately, but compare as if a month had 30 days of 24 hours.

use super::kernel::overloads;
use super::numeric::{NumericValue, check_divisor};
use super::values::{Interval, ScalarCodec, ScalarResult};
use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::datatypes::{Decimal256Type, IntervalMonthDayNano, i256};
use datafusion::common::ScalarValue;

pub(super) const SECOND_US: i64 = 1_000_000;
pub(super) const MINUTE_US: i64 = 60 * SECOND_US;
pub(super) const HOUR_US: i64 = 60 * MINUTE_US;
pub(super) const DAY_US: i64 = 24 * HOUR_US;
pub(super) const UNKNOWN_UNIT: &str =
    "this type has no such unit: write year, quarter, month, day, hour, minute or second";
const INTERVAL_OUT_OF_RANGE: &str = "an interval is out of range";
const INVALID_INTERVAL: &str = "a text is no interval: write one as '1 day 2 hours' or '01:30:00'";
/// The bound of each part's length in microseconds, about 70,000 years. Sums of a few then fit into 64 bits.
const PART_US_MAX: i64 = 1 << 61;

overloads! { _;
    "+"(a: Interval, b: Interval) -> Interval = a.plus(b);
    "-"(a: Interval, b: Interval) -> Interval = a.plus(b.negated());
    "-"(a: Interval) -> Interval = a.negated();
    "*"(a: Interval, b: Float) -> Interval = a.scaled(|part| part * b);
    "*"(b: Float, a: Interval) -> Interval = a.scaled(|part| part * b);
    "/"(a: Interval, b: Float) -> Interval = check_divisor(b).map(|b| a.scaled(|part| part / b))?;
    "extract"(part: Text, a: Interval) -> Numeric = a.extract(&canonical_unit(part))?;
    "in range"(a: Interval) -> Interval = a;
    "length of"(a: Interval) -> BigInt = a.total_micros();
    "::"(a: Text) -> Interval = IntervalValue::parse(a).ok_or(INVALID_INTERVAL)?;
    "::"(a: Interval) -> Text = a.to_text();
    "as words"(a: Interval) -> Text = a.to_words();
}

#[derive(Clone, Copy, Default)]
pub(in crate::sql) struct IntervalValue {
    pub(in crate::sql) months: i64,
    pub(in crate::sql) days: i64,
    pub(in crate::sql) micros: i64,
}

impl ScalarCodec for Interval {
    type Argument<'a> = IntervalValue;
    type Result = IntervalValue;
    fn read(array: &ArrayRef, row: usize) -> IntervalValue {
        IntervalValue::unpack(array.as_primitive::<Decimal256Type>().value(row))
    }
    fn write(value: Option<IntervalValue>) -> ScalarResult<ScalarValue> {
        Ok(ScalarValue::Decimal256(value.map(IntervalValue::pack).transpose()?, 76, 0))
    }
}

impl IntervalValue {
    pub(super) fn from_micros(micros: i64) -> Self {
        Self { months: 0, days: 0, micros }
    }

    /// Returns one number that the engine can sort and sum: the length, and the months and days as its last digits.
    fn pack(self) -> ScalarResult<i256> {
        let parts = [self.months.saturating_mul(30 * DAY_US), self.days.saturating_mul(DAY_US), self.micros];
        if parts.iter().any(|part| part.saturating_abs() > PART_US_MAX) {
            return Err(INTERVAL_OUT_OF_RANGE);
        }
        Ok([self.total_micros(), self.months, self.days]
            .iter()
            .fold(i256::ZERO, |packed, part| (packed << 64) + i256::from(*part)))
    }

    pub(in crate::sql) fn unpack(mut packed: i256) -> Self {
        let [days, months] = [(); 2].map(|()| {
            let part = packed.as_i128() as i64;
            packed = (packed - i256::from(part)) >> 64;
            part
        });
        let micros = packed.as_i128() - (i128::from(months) * 30 + i128::from(days)) * i128::from(DAY_US);
        Self { months, days, micros: micros.try_into().unwrap_or(i64::MAX) }
    }

    pub(in crate::sql) fn to_arrow(self) -> Option<IntervalMonthDayNano> {
        Some(IntervalMonthDayNano::new(self.months as i32, self.days as i32, self.micros.checked_mul(1_000)?))
    }

    pub(in crate::sql) fn total_micros(self) -> i64 {
        (self.months * 30 + self.days) * DAY_US + self.micros
    }

    pub(super) fn negated(self) -> Self {
        Self { months: -self.months, days: -self.days, micros: -self.micros }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            months: self.months.saturating_add(other.months),
            days: self.days.saturating_add(other.days),
            micros: self.micros.saturating_add(other.micros),
        }
    }

    /// Scales each part. Fractions of months become days, and fractions of days become time.
    fn scaled(self, scale: impl Fn(f64) -> f64) -> Self {
        let round_to_micros = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let months = scale(self.months as f64);
        let days = scale(self.days as f64);
        let carried_days = round_to_micros(months.fract() * 30.0);
        let seconds = round_to_micros((days.fract() + carried_days - carried_days.trunc()) * 86_400.0);
        Self {
            months: months as i64,
            days: (days.trunc() + carried_days.trunc() + (seconds / 86_400.0).trunc()) as i64,
            micros: (scale(self.micros as f64) + seconds % 86_400.0 * 1e6).round_ties_even() as i64,
        }
    }

    pub(super) fn extract(self, unit: &str) -> ScalarResult<NumericValue> {
        let Self { months, days, micros } = self;
        let (units, scale) = match unit {
            "year" => (months / 12, 0),
            "quarter" => (months % 12 / 3 + 1, 0),
            "month" => (months % 12, 0),
            "week" => (days / 7, 0),
            "day" => (days, 0),
            "hour" => (micros / HOUR_US, 0),
            "minute" => (micros % HOUR_US / MINUTE_US, 0),
            "second" => (micros % MINUTE_US, 6),
            "millisecond" => (micros % MINUTE_US, 3),
            "microsecond" => (micros % MINUTE_US, 0),
            "nanosecond" => (micros % MINUTE_US * 1_000, 0),
            // A year has 365.25 days here.
            "epoch" => (self.total_micros() + months / 12 * (5 * DAY_US + 6 * HOUR_US), 6),
            _ => return Err(UNKNOWN_UNIT),
        };
        Ok(NumericValue::from_units(units, scale))
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.replace("- ", "-").replace("+ ", "+");
        let (text, is_past) = text.trim().strip_suffix(" ago").map_or((text.trim(), false), |text| (text, true));
        let mut rest = text;
        let mut sum = Self::default();
        loop {
            let (number, after) =
                rest.split_at(rest.find(|c: char| c.is_alphabetic() || c == ' ').unwrap_or(rest.len()));
            let after = after.trim_start();
            let (name, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
            rest = after.trim_start_matches([' ', ',']);
            sum = sum.plus(match name {
                "" if number.contains(':') => Self::from_micros(parse_clock(number)?),
                "" if rest.contains(':') => Self::from_unit(number.parse().ok()?, "day")?,
                "" if rest.is_empty() => Self::from_unit(number.parse().ok()?, "second")?,
                _ => Self::from_unit(number.parse().ok()?, &canonical_unit(name))?,
            });
            sum.pack().ok()?;
            if rest.is_empty() {
                return Some(if is_past { sum.negated() } else { sum });
            }
        }
    }

    fn from_unit(count: f64, unit: &str) -> Option<Self> {
        let years = |years: f64| Self { months: (count * years * 12.0).round_ties_even() as i64, ..Self::default() };
        let single_unit = match unit {
            "century" => return Some(years(100.0)),
            "decade" => return Some(years(10.0)),
            "year" => return Some(years(1.0)),
            "month" => Self { months: 1, ..Self::default() },
            "week" => Self { days: 7, ..Self::default() },
            "day" => Self { days: 1, ..Self::default() },
            _ => Self::from_micros(unit_micros(unit)?),
        };
        Some(single_unit.scaled(|part| part * count))
    }

    fn to_text(self) -> String {
        let mut parts = Vec::new();
        let mut follows_minus = false;
        for (count, name) in [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")] {
            if count != 0 {
                let plus = if follows_minus && count > 0 { "+" } else { "" };
                parts.push(format!("{plus}{count} {name}{}", if count == 1 { "" } else { "s" }));
                follows_minus = count < 0;
            }
        }
        if self.micros != 0 || parts.is_empty() {
            let plus = if follows_minus { "+" } else { "" };
            parts.push(format!("{}{}", if self.micros < 0 { "-" } else { plus }, format_clock(self.micros.abs())));
        }
        parts.join(" ")
    }

    /// Formats the interval as results of the HTTP API show it, such as `1 days 2 hours`.
    pub(super) fn to_words(self) -> String {
        let Self { months, days, micros } = self;
        let counts =
            [(months, "mons"), (days, "days"), (micros / HOUR_US, "hours"), (micros % HOUR_US / MINUTE_US, "mins")];
        let counts = counts.iter().filter(|(count, _)| *count != 0);
        let mut parts: Vec<String> = counts.map(|(count, name)| format!("{count} {name}")).collect();
        if micros % MINUTE_US != 0 {
            parts.push(format!("{:.9} secs", (micros % MINUTE_US) as f64 / 1e6));
        }
        if parts.is_empty() { "0 secs".into() } else { parts.join(" ") }
    }
}

/// Returns the canonical name of a unit: singular, in lower case and not abbreviated.
pub(super) fn canonical_unit(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let singular = if name.len() > 2 { name.strip_suffix('s').unwrap_or(&name) } else { &name };
    let canonical = match singular {
        "centurie" => "century",
        "y" | "yr" => "year",
        "qtr" => "quarter",
        "mon" => "month",
        "w" => "week",
        "d" => "day",
        "h" | "hr" => "hour",
        "m" | "min" => "minute",
        "s" | "sec" => "second",
        "ms" | "msec" => "millisecond",
        "us" | "usec" => "microsecond",
        other => other,
    };
    canonical.to_owned()
}

/// Returns the length of a unit that is shorter than a day.
pub(super) fn unit_micros(unit: &str) -> Option<i64> {
    let units =
        [("hour", HOUR_US), ("minute", MINUTE_US), ("second", SECOND_US), ("millisecond", 1_000), ("microsecond", 1)];
    units.iter().find(|(name, _)| *name == unit).map(|(_, micros)| *micros)
}

/// Parses `[-]H:MM[:SS[.F]]` to microseconds.
pub(super) fn parse_clock(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let mut parts = text.splitn(3, ':');
    let hours: u32 = parts.next()?.parse().ok()?;
    let minutes: u8 = parts.next()?.parse().ok()?;
    let seconds: f64 = parts.next().unwrap_or("0").parse().ok()?;
    let rest = (minutes < 60 && (0.0..=60.0).contains(&seconds))
        .then(|| i64::from(minutes) * MINUTE_US + (seconds * 1e6).round_ties_even() as i64)?;
    Some(sign * i64::from(hours).checked_mul(HOUR_US)?.checked_add(rest)?)
}

pub(super) fn format_clock(micros: i64) -> String {
    let hours = micros / HOUR_US;
    let minutes = micros % HOUR_US / MINUTE_US;
    let seconds = micros % MINUTE_US / SECOND_US;
    let text = format!("{hours:02}:{minutes:02}:{seconds:02}.{:06}", micros % SECOND_US);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
