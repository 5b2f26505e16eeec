//! Arithmetic. Nothing wraps around, and only floats have binary fractions.

use super::kernel::overloads;
use super::number_pattern::NumberPattern;
use super::values::{Codec, Numeric, OUT_OF_RANGE, Outcome};
use crate::sql::term::SCALE;
use bigdecimal::num_bigint::{BigInt, Sign};
use bigdecimal::{BigDecimal, RoundingMode};
use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::datatypes::{Decimal256Type, Float64Type, i256};
use datafusion::common::ScalarValue;
use std::sync::LazyLock;

const BY_ZERO: &str = "division by zero: write x / nullif(y, 0)";
const NO_NUMBER: &str = "a text is not a valid number of that type: TRY_CAST gives NULL for such texts";
const UNDEFINED: &str = "a root, power or logarithm is not defined for a number: leave it out with CASE";
const NO_AMOUNT: &str = "an amount is out of range for a float, which would lose cents: write (…)::numeric around it";
/// All powers of ten that fit.
static TENS: LazyLock<[i256; 77]> = LazyLock::new(|| std::array::from_fn(|n| i256::from(10).wrapping_pow(n as u32)));
const ONE: i256 = i256::from_i128(10_i128.pow(SCALE as u32));
/// The bound of a numeric, which has up to 39 integer digits, and that of a summand, so that billions can be added.
const LIMIT: i256 = i256::from_parts(0, 1 << 123);
const SUMMAND_LIMIT: i256 = i256::from_parts(0, 1 << 94);

overloads! { _;
    "+"(a: BigInt, b: BigInt) -> BigInt = a.checked_add(b).ok_or(OUT_OF_RANGE)?;
    "-"(a: BigInt, b: BigInt) -> BigInt = a.checked_sub(b).ok_or(OUT_OF_RANGE)?;
    "*"(a: BigInt, b: BigInt) -> BigInt = a.checked_mul(b).ok_or(OUT_OF_RANGE)?;
    "/"(a: BigInt, b: BigInt) -> BigInt = a.checked_div(divisor(b)?).ok_or(OUT_OF_RANGE)?;
    "%" | "mod"(a: BigInt, b: BigInt) -> BigInt = a.wrapping_rem(divisor(b)?);
    "-"(a: BigInt) -> BigInt = a.checked_neg().ok_or(OUT_OF_RANGE)?;
    "abs"(a: BigInt) -> BigInt = a.checked_abs().ok_or(OUT_OF_RANGE)?;
    "&"(a: BigInt, b: BigInt) -> BigInt = a & b;
    "|"(a: BigInt, b: BigInt) -> BigInt = a | b;
    "<<"(a: BigInt, b: BigInt) -> BigInt = fitting(i128::from(a) << shift(b)?)?;
    ">>"(a: BigInt, b: BigInt) -> BigInt = a >> shift(b)?;

    "+"(a: Numeric, b: Numeric) -> Numeric = a.plus(b).ok_or(OUT_OF_RANGE)?;
    "-"(a: Numeric, b: Numeric) -> Numeric = Exact(a.0.checked_sub(b.0).ok_or(OUT_OF_RANGE)?);
    "*"(a: Numeric, b: Numeric) -> Numeric = a.multiply(b)?;
    "/"(a: Numeric, b: Numeric) -> Numeric = a.divide(divisor(b)?)?;
    "%" | "mod"(a: Numeric, b: Numeric) -> Numeric = Exact(a.0 % divisor(b)?.0);
    "-"(a: Numeric) -> Numeric = Exact(-a.0);
    "abs"(a: Numeric) -> Numeric = Exact(a.0.wrapping_abs());
    "sign" | "signum"(a: Numeric) -> Numeric = Exact(a.0.signum() * ONE);
    "ceil" | "ceiling"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Ceiling)?;
    "floor"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Floor)?;
    "round"(a: Numeric) -> Numeric = a.round(0, RoundingMode::HalfUp)?;
    "round to even"(a: Numeric) -> Numeric = a.round(0, RoundingMode::HalfEven)?;
    "trunc"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Down)?;
    "round"(a: Numeric, digits: BigInt) -> Numeric = a.round(digits, RoundingMode::HalfUp)?;
    "trunc"(a: Numeric, digits: BigInt) -> Numeric = a.round(digits, RoundingMode::Down)?;
    "power" | "pow" | "^"(a: Numeric, b: Numeric) -> Numeric = a.power(b)?;
    "sqrt"(a: Numeric) -> Numeric = Exact::of(&a.big().sqrt().ok_or(UNDEFINED)?)?;
    "as summand"(a: Numeric) -> Numeric = (a.0.wrapping_abs() < SUMMAND_LIMIT).then_some(a).ok_or(OUT_OF_RANGE)?;
    "with digits"(a: Numeric, digits: BigInt) -> Numeric = a.with_whole_digits(digits)?;
    "with bits"(a: BigInt, bits: BigInt) -> BigInt =
        matches!(a >> (bits - 1), 0 | -1).then_some(a).ok_or(OUT_OF_RANGE)?;

    "+"(a: Float, b: Float) -> Float = a + b;
    "-"(a: Float, b: Float) -> Float = a - b;
    "*"(a: Float, b: Float) -> Float = a * b;
    "/"(a: Float, b: Float) -> Float = a / divisor(b)?;
    "%"(a: Float, b: Float) -> Float = a % divisor(b)?;
    "-"(a: Float) -> Float = -a;
    "abs"(a: Float) -> Float = a.abs();
    "sign" | "signum"(a: Float) -> Float = if a == 0.0 { a } else { a.signum() };
    "ceil" | "ceiling"(a: Float) -> Float = a.ceil();
    "floor"(a: Float) -> Float = a.floor();
    "round"(a: Float) -> Float = a.round_ties_even();
    "trunc"(a: Float) -> Float = a.trunc();
    "power" | "pow" | "^"(a: Float, b: Float) -> Float = defined(a.powf(b))?;
    "sqrt"(a: Float) -> Float = defined(a.sqrt())?;
    "exp"(a: Float) -> Float = a.exp();
    "ln"(a: Float) -> Float = (a > 0.0).then(|| a.ln()).ok_or(UNDEFINED)?;
    "log10" | "log"(a: Float) -> Float = (a > 0.0).then(|| a.log10()).ok_or(UNDEFINED)?;
    "in range"(a: Float) -> Float = a;
    "as written"(a: Float) -> Numeric = Exact::parse(&format!("{a:e}"))?;
    "variance of"(count: BigInt, sum: Numeric, squares: Numeric) -> Float = variance(count, sum, squares);
    "as amount"(a: Numeric) -> Float = a.amount()?;
    "as real"(a: Float) -> Float = f64::from(a as f32);
    "to_char"(a: Numeric, pattern: Text) -> Text = a.format(&NumberPattern::parse(pattern)?)?;
    "to_char"(a: Float, pattern: Text) -> Text = format_float(a, &NumberPattern::parse(pattern)?)?;
    "percentile of"(floats: Floats, fraction: Float) -> Float = percentile(&floats, fraction)?;
    "is single"(rows: BigInt) -> Bool =
        (rows < 2).then_some(true).ok_or("a subquery for one value has several rows: add LIMIT 1, or use IN")?;

    "::"(a: BigInt) -> Numeric = Exact::scaled(a, 0);
    "::"(a: BigInt) -> Float = a as f64;
    "::"(a: BigInt) -> Bool = a != 0;
    "::"(a: BigInt) -> Text = a.to_string();
    "::"(a: Bool) -> BigInt = i64::from(a);
    "::"(a: Numeric) -> BigInt = a.round(0, RoundingMode::HalfUp)?.whole()?;
    "::"(a: Numeric) -> Float = a.float();
    "::"(a: Numeric) -> Text = a.text();
    "as text"(a: Numeric, scale: BigInt) -> Text = a.big().with_scale(scale).to_plain_string();
    "::"(a: Float) -> BigInt = fitting(a.round_ties_even() as i128)?;
    "::"(a: Float) -> Numeric = Exact::parse(&format!("{a:.14e}"))?;
    "::"(a: Float) -> Bool = a != 0.0;
    "::"(a: Float) -> Text = float_text(a);
    "::"(a: Text) -> BigInt = a.trim().parse::<i64>().map_err(|_| NO_NUMBER)?;
    "::"(a: Text) -> Numeric = Exact::parse(a)?;
    "::"(a: Text) -> Float = a.trim().parse::<f64>().map_err(|_| NO_NUMBER)?;
}

/// A numeric, in units of 10^-[`SCALE`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Exact(i256);

impl Codec for Numeric {
    type Argument<'a> = Exact;
    type Result = Exact;
    fn read(array: &ArrayRef, row: usize) -> Exact {
        Exact(array.as_primitive::<Decimal256Type>().value(row))
    }
    fn write(value: Option<Exact>) -> Outcome<ScalarValue> {
        Ok(ScalarValue::Decimal256(value.map(Exact::checked).transpose()?, 76, SCALE as i8))
    }
}

impl Exact {
    pub(super) fn scaled(units: impl Into<i128>, scale: u8) -> Self {
        Self(i256::from_i128(units.into()) * step(scale.into()))
    }

    fn checked(self) -> Outcome<i256> {
        (-LIMIT < self.0 && self.0 < LIMIT).then_some(self.0).ok_or(OUT_OF_RANGE)
    }

    fn parse(text: &str) -> Outcome<Self> {
        // `BigDecimal` also accepts underscores, and exponents so large that rescaling takes minutes.
        text.trim().parse::<f64>().map_err(|_| NO_NUMBER)?;
        let number: BigDecimal = text.trim().parse().map_err(|_| NO_NUMBER)?;
        if number.fractional_digit_count().unsigned_abs() > 1_000 { Err(OUT_OF_RANGE) } else { Self::of(&number) }
    }

    fn of(number: &BigDecimal) -> Outcome<Self> {
        // The library would round by way of the decimal digits, which is slow.
        let (tenths, _) = number.with_scale(i64::from(SCALE) + 1).into_bigint_and_exponent();
        let units: BigInt = (&tenths + if tenths.sign() == Sign::Minus { -5 } else { 5 }) / 10;
        let short = units.to_signed_bytes_le();
        let mut bytes = [if units.sign() == Sign::Minus { 0xff } else { 0 }; 32];
        bytes.get_mut(..short.len()).ok_or(OUT_OF_RANGE)?.copy_from_slice(&short);
        Ok(Self(i256::from_le_bytes(bytes)))
    }

    pub(super) fn plus(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }

    pub(super) fn text(self) -> String {
        self.big().normalized().to_plain_string()
    }

    fn format(self, pattern: &NumberPattern) -> Outcome<String> {
        let text = self.round(pattern.scale() as i64, RoundingMode::HalfUp)?.text();
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        Ok(pattern.format(&format!("{whole}.{fraction:0<scale$}", scale = pattern.scale())))
    }

    fn big(self) -> BigDecimal {
        BigDecimal::new(wide(self.0), SCALE.into())
    }

    /// Returns the number in units of 10^-`scale`, unless it has more digits. This fast path avoids `BigDecimal`.
    fn units(self, scale: i64) -> Option<i256> {
        Some(self.0 / step(scale)).filter(|units| units.wrapping_mul(step(scale)) == self.0)
    }

    fn float(self) -> f64 {
        match self.units(6).and_then(i256::to_i128) {
            // Both floats are exact, so their quotient is the nearest one.
            Some(units) if units.unsigned_abs() < 1 << f64::MANTISSA_DIGITS => units as f64 / 1e6,
            _ => format!("{}e-{SCALE}", self.0).parse().expect("digits with an exponent are a float"),
        }
    }

    /// Returns the nearest float, unless that differs by half a cent or more.
    fn amount(self) -> Outcome<f64> {
        let float = self.float();
        let is_near = |written: Self| (written.0 - self.0).wrapping_abs() < step(2) >> 1_u8;
        Self::parse(&format!("{float:e}")).is_ok_and(is_near).then_some(float).ok_or(NO_AMOUNT)
    }

    fn round(self, digits: i64, mode: RoundingMode) -> Outcome<Self> {
        let step = step(digits);
        let rest = self.0 % step;
        let goes_away = match mode {
            RoundingMode::HalfEven if rest.wrapping_abs() == step >> 1_u8 => (self.0 / step).as_i128() % 2 != 0,
            RoundingMode::HalfUp | RoundingMode::HalfEven => rest.wrapping_abs() >= step - rest.wrapping_abs(),
            RoundingMode::Ceiling => rest.is_positive(),
            RoundingMode::Floor => rest.is_negative(),
            _ => false,
        };
        let away = if goes_away { step.wrapping_mul(rest.signum()) } else { i256::ZERO };
        (self.0 - rest).checked_add(away).map(Self).ok_or(OUT_OF_RANGE)
    }

    fn multiply(self, by: Self) -> Outcome<Self> {
        let exact = |scale| self.units(scale)?.checked_mul(by.units(i64::from(SCALE) - scale)?).map(Self);
        // Either factor may be a quotient, which has more digits than a field.
        [28, 8].into_iter().find_map(exact).map_or_else(|| Self::of(&(self.big() * by.big())), Ok)
    }

    fn with_whole_digits(self, digits: i64) -> Outcome<Self> {
        let fits = self.big().abs() < BigDecimal::new(1.into(), -digits);
        fits.then_some(self).ok_or("a number has more digits than its NUMERIC(…) allows: raise the precision")
    }

    /// Rounds where PostgreSQL does: after at least 16 significant digits, which it counts in groups of four.
    fn divide(self, by: Self) -> Outcome<Self> {
        let describe = |number: Self| {
            let size = number.0.wrapping_abs();
            let groups = TENS[1..].partition_point(|power| *power <= size) / 4;
            (groups as i64, size / TENS[4 * groups])
        };
        let (groups, first) = describe(self);
        let (by_groups, by_first) = describe(by);
        let weight = groups - by_groups - i64::from(first <= by_first);
        let mut scales = (16 - 4 * weight).max(0)..SCALE.into();
        let (scale, a, b) = scales.find_map(|scale| Some((scale, self.units(scale)?, by.units(scale)?))).unwrap_or((
            SCALE.into(),
            self.0,
            by.0,
        ));
        let half = (b.wrapping_abs() >> 1_u8).wrapping_mul(a.signum());
        if let Some(dividend) = a.checked_mul(TENS[scale as usize]).and_then(|a| a.checked_add(half)) {
            return (dividend / b).checked_mul(step(scale)).map(Self).ok_or(OUT_OF_RANGE);
        }
        Self::of(&BigDecimal::new((wide(a) * wide(TENS[scale as usize]) + wide(half)) / wide(b), scale))
    }

    /// Divides, and drops all digits after `scale`.
    pub(super) fn quotient(self, by: Self, scale: i64) -> Outcome<Self> {
        Self::of(&BigDecimal::new(wide(self.0) * wide(TENS[scale as usize]) / wide(by.0), scale))
    }

    /// Drops the fraction.
    pub(super) fn whole(self) -> Outcome<i64> {
        fitting((self.0 / ONE).to_i128().ok_or(OUT_OF_RANGE)?)
    }

    fn power(self, exponent: Self) -> Outcome<Self> {
        let times = exponent.float();
        let (units, scale) = self.big().into_bigint_and_exponent();
        if times.fract() == 0.0 && (0.0..=1_000.0).contains(&times) {
            return Self::of(&BigDecimal::new(units.pow(times as u32), scale * times as i64));
        }
        Self::parse(&format!("{:.14e}", defined(self.float().powf(times))?)).map_err(|_| OUT_OF_RANGE)
    }
}

/// Returns the value of the last digit of a numeric with this scale.
fn step(scale: i64) -> i256 {
    TENS[i64::from(SCALE).saturating_sub(scale).clamp(0, 76) as usize]
}

fn wide(number: i256) -> BigInt {
    BigInt::from_signed_bytes_le(&number.to_le_bytes())
}

pub(super) fn divisor<T: Default + PartialEq>(number: T) -> Outcome<T> {
    if number == T::default() { Err(BY_ZERO) } else { Ok(number) }
}

pub(super) fn fitting(number: i128) -> Outcome<i64> {
    number.try_into().map_err(|_| OUT_OF_RANGE)
}

fn shift(bits: i64) -> Outcome<i64> {
    (0..64).contains(&bits).then_some(bits).ok_or("a shift is by 0 to 63 bits")
}

fn defined(result: f64) -> Outcome<f64> {
    if result.is_nan() { Err(UNDEFINED) } else { Ok(result) }
}

/// Refuses more than the 15 significant digits of a float, after which PostgreSQL would cut the pattern.
fn format_float(number: f64, pattern: &NumberPattern) -> Outcome<String> {
    let text = format!("{number:.scale$}", scale = pattern.scale());
    let fits = text.bytes().filter(u8::is_ascii_digit).count() <= f64::DIGITS as usize;
    fits.then(|| pattern.format(&text)).ok_or("a float is out of range for its pattern: write x::numeric")
}

fn float_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 15..)))) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

fn variance(count: i64, sum: Exact, squares: Exact) -> Option<f64> {
    let spread: f64 = (squares.big() * count - sum.big().square()).to_string().parse().ok()?;
    (count > 1).then(|| spread.max(0.0) / (count as f64 * (count - 1) as f64))
}

/// The engine's own percentile interpolates with six digits only.
fn percentile(all: &ArrayRef, fraction: f64) -> Outcome<Option<f64>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err("a percentile is between 0 and 1");
    }
    let mut all: Vec<f64> = all.as_primitive::<Float64Type>().iter().flatten().collect();
    all.sort_unstable_by(f64::total_cmp);
    Ok(all.len().checked_sub(1).map(|last| {
        let place = fraction * last as f64;
        let low = all[place.floor() as usize];
        let high = all[place.ceil() as usize];
        low + (high - low) * place.fract()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn numbers() -> impl Strategy<Value = Exact> {
        let parts = (any::<i128>(), 0..128, 0..=SCALE);
        parts.prop_map(|(units, shift, scale)| Exact::scaled(units >> shift, scale))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        /// Covers long numbers, which the generated queries do not have.
        #[test]
        fn numbers_of_any_length_agree_with_the_library(
            a in numbers(), b in numbers(), digits in -45..40_i64
        ) {
            let nearest = |number: BigDecimal, scale| number.with_scale_round(scale, RoundingMode::HalfUp);
            prop_assert_eq!(a.multiply(b), Exact::of(&nearest(a.big() * b.big(), SCALE.into())));
            let rounded = Exact::of(&nearest(a.big(), digits));
            prop_assert_eq!(a.round(digits, RoundingMode::HalfUp), rounded);
            prop_assert_eq!(Ok(a.float()), a.big().to_string().parse());
            if divisor(b).is_ok() {
                let exact = a.big() / b.big();
                let mut scales = (15 - exact.order_of_magnitude()).clamp(0, SCALE.into())..=SCALE.into();
                let quotient = a.divide(b);
                prop_assert!(scales.any(|scale| quotient == Exact::of(&nearest(exact.clone(), scale))));
            }
        }
    }
}
