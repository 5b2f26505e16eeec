//! Arithmetic. Nothing wraps around, and only floats have binary fractions.

use super::kernel::overloads;
use super::number_pattern::NumberPattern;
use super::values::{Numeric, OUT_OF_RANGE, ScalarCodec, ScalarResult};
use crate::sql::term::NUMERIC_SCALE;
use bigdecimal::num_bigint::{BigInt, Sign};
use bigdecimal::{BigDecimal, RoundingMode};
use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::datatypes::{Decimal256Type, Float64Type, i256};
use datafusion::common::ScalarValue;
use std::sync::LazyLock;

const DIVISION_BY_ZERO: &str = "division by zero: write x / nullif(y, 0)";
const INVALID_NUMBER: &str = "a text is not a valid number of that type: TRY_CAST gives NULL for such texts";
const UNDEFINED_RESULT: &str = "a root, power or logarithm is not defined for a number: leave it out with CASE";
const AMOUNT_OUT_OF_RANGE: &str =
    "an amount is out of range for a float, which would lose cents: write (…)::numeric around it";
/// All powers of ten that fit.
static POWERS_OF_TEN: LazyLock<[i256; 77]> =
    LazyLock::new(|| std::array::from_fn(|n| i256::from(10).wrapping_pow(n as u32)));
const ONE: i256 = i256::from_i128(10_i128.pow(NUMERIC_SCALE as u32));
/// The bound of a numeric, which has up to 39 integer digits. The bound of a summand is lower, so that billions can be
/// added.
const NUMERIC_MAX: i256 = i256::from_parts(0, 1 << 123);
const SUMMAND_MAX: i256 = i256::from_parts(0, 1 << 94);

overloads! { _;
    "+"(a: BigInt, b: BigInt) -> BigInt = a.checked_add(b).ok_or(OUT_OF_RANGE)?;
    "-"(a: BigInt, b: BigInt) -> BigInt = a.checked_sub(b).ok_or(OUT_OF_RANGE)?;
    "*"(a: BigInt, b: BigInt) -> BigInt = a.checked_mul(b).ok_or(OUT_OF_RANGE)?;
    "/"(a: BigInt, b: BigInt) -> BigInt = a.checked_div(check_divisor(b)?).ok_or(OUT_OF_RANGE)?;
    "%" | "mod"(a: BigInt, b: BigInt) -> BigInt = a.wrapping_rem(check_divisor(b)?);
    "-"(a: BigInt) -> BigInt = a.checked_neg().ok_or(OUT_OF_RANGE)?;
    "abs"(a: BigInt) -> BigInt = a.checked_abs().ok_or(OUT_OF_RANGE)?;
    "&"(a: BigInt, b: BigInt) -> BigInt = a & b;
    "|"(a: BigInt, b: BigInt) -> BigInt = a | b;
    "<<"(a: BigInt, b: BigInt) -> BigInt = narrow_to_i64(i128::from(a) << check_shift(b)?)?;
    ">>"(a: BigInt, b: BigInt) -> BigInt = a >> check_shift(b)?;

    "+"(a: Numeric, b: Numeric) -> Numeric = a.checked_add(b).ok_or(OUT_OF_RANGE)?;
    "-"(a: Numeric, b: Numeric) -> Numeric = NumericValue(a.0.checked_sub(b.0).ok_or(OUT_OF_RANGE)?);
    "*"(a: Numeric, b: Numeric) -> Numeric = a.multiply(b)?;
    "/"(a: Numeric, b: Numeric) -> Numeric = a.divide(check_divisor(b)?)?;
    "%" | "mod"(a: Numeric, b: Numeric) -> Numeric = NumericValue(a.0 % check_divisor(b)?.0);
    "-"(a: Numeric) -> Numeric = NumericValue(-a.0);
    "abs"(a: Numeric) -> Numeric = NumericValue(a.0.wrapping_abs());
    "sign" | "signum"(a: Numeric) -> Numeric = NumericValue(a.0.signum() * ONE);
    "ceil" | "ceiling"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Ceiling)?;
    "floor"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Floor)?;
    "round"(a: Numeric) -> Numeric = a.round(0, RoundingMode::HalfUp)?;
    "round to even"(a: Numeric) -> Numeric = a.round(0, RoundingMode::HalfEven)?;
    "trunc"(a: Numeric) -> Numeric = a.round(0, RoundingMode::Down)?;
    "round"(a: Numeric, digits: BigInt) -> Numeric = a.round(digits, RoundingMode::HalfUp)?;
    "trunc"(a: Numeric, digits: BigInt) -> Numeric = a.round(digits, RoundingMode::Down)?;
    "power" | "pow" | "^"(a: Numeric, b: Numeric) -> Numeric = a.power(b)?;
    "sqrt"(a: Numeric) -> Numeric = NumericValue::from_big(&a.to_big().sqrt().ok_or(UNDEFINED_RESULT)?)?;
    "as summand"(a: Numeric) -> Numeric = (a.0.wrapping_abs() < SUMMAND_MAX).then_some(a).ok_or(OUT_OF_RANGE)?;
    "with digits"(a: Numeric, digits: BigInt) -> Numeric = a.check_integer_digits(digits)?;
    "with bits"(a: BigInt, bits: BigInt) -> BigInt =
        matches!(a >> (bits - 1), 0 | -1).then_some(a).ok_or(OUT_OF_RANGE)?;

    "+"(a: Float, b: Float) -> Float = a + b;
    "-"(a: Float, b: Float) -> Float = a - b;
    "*"(a: Float, b: Float) -> Float = a * b;
    "/"(a: Float, b: Float) -> Float = a / check_divisor(b)?;
    "%"(a: Float, b: Float) -> Float = a % check_divisor(b)?;
    "-"(a: Float) -> Float = -a;
    "abs"(a: Float) -> Float = a.abs();
    "sign" | "signum"(a: Float) -> Float = if a == 0.0 { a } else { a.signum() };
    "ceil" | "ceiling"(a: Float) -> Float = a.ceil();
    "floor"(a: Float) -> Float = a.floor();
    "round"(a: Float) -> Float = a.round_ties_even();
    "trunc"(a: Float) -> Float = a.trunc();
    "power" | "pow" | "^"(a: Float, b: Float) -> Float = check_defined(a.powf(b))?;
    "sqrt"(a: Float) -> Float = check_defined(a.sqrt())?;
    "exp"(a: Float) -> Float = a.exp();
    "ln"(a: Float) -> Float = (a > 0.0).then(|| a.ln()).ok_or(UNDEFINED_RESULT)?;
    "log10" | "log"(a: Float) -> Float = (a > 0.0).then(|| a.log10()).ok_or(UNDEFINED_RESULT)?;
    "in range"(a: Float) -> Float = a;
    "as written"(a: Float) -> Numeric = NumericValue::parse(&format!("{a:e}"))?;
    "variance of"(count: BigInt, sum: Numeric, squares: Numeric) -> Float = variance(count, sum, squares);
    "as amount"(a: Numeric) -> Float = a.to_amount()?;
    "as real"(a: Float) -> Float = f64::from(a as f32);
    "to_char"(a: Numeric, pattern: Text) -> Text = a.format(&NumberPattern::parse(pattern)?)?;
    "to_char"(a: Float, pattern: Text) -> Text = format_float(a, &NumberPattern::parse(pattern)?)?;
    "percentile of"(floats: Floats, fraction: Float) -> Float = percentile(&floats, fraction)?;
    "is single"(rows: BigInt) -> Bool =
        (rows < 2).then_some(true).ok_or("a subquery for one value has several rows: add LIMIT 1, or use IN")?;

    "::"(a: BigInt) -> Numeric = NumericValue::from_units(a, 0);
    "::"(a: BigInt) -> Float = a as f64;
    "::"(a: BigInt) -> Bool = a != 0;
    "::"(a: BigInt) -> Text = a.to_string();
    "::"(a: Bool) -> BigInt = i64::from(a);
    "::"(a: Numeric) -> BigInt = a.round(0, RoundingMode::HalfUp)?.truncate_to_i64()?;
    "::"(a: Numeric) -> Float = a.to_f64();
    "::"(a: Numeric) -> Text = a.to_text();
    "as text"(a: Numeric, scale: BigInt) -> Text = a.to_big().with_scale(scale).to_plain_string();
    "::"(a: Float) -> BigInt = narrow_to_i64(a.round_ties_even() as i128)?;
    "::"(a: Float) -> Numeric = NumericValue::parse(&format!("{a:.14e}"))?;
    "::"(a: Float) -> Bool = a != 0.0;
    "::"(a: Float) -> Text = float_to_text(a);
    "::"(a: Text) -> BigInt = a.trim().parse::<i64>().map_err(|_| INVALID_NUMBER)?;
    "::"(a: Text) -> Numeric = NumericValue::parse(a)?;
    "::"(a: Text) -> Float = a.trim().parse::<f64>().map_err(|_| INVALID_NUMBER)?;
}

/// A numeric, in units of 10^-[`NUMERIC_SCALE`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NumericValue(i256);

impl ScalarCodec for Numeric {
    type Argument<'a> = NumericValue;
    type Result = NumericValue;
    fn read(array: &ArrayRef, row: usize) -> NumericValue {
        NumericValue(array.as_primitive::<Decimal256Type>().value(row))
    }
    fn write(value: Option<NumericValue>) -> ScalarResult<ScalarValue> {
        Ok(ScalarValue::Decimal256(value.map(NumericValue::check_range).transpose()?, 76, NUMERIC_SCALE as i8))
    }
}

impl NumericValue {
    pub(super) fn from_units(units: impl Into<i128>, scale: u8) -> Self {
        Self(i256::from_i128(units.into()) * unit_at_scale(scale.into()))
    }

    fn check_range(self) -> ScalarResult<i256> {
        (-NUMERIC_MAX < self.0 && self.0 < NUMERIC_MAX).then_some(self.0).ok_or(OUT_OF_RANGE)
    }

    fn parse(text: &str) -> ScalarResult<Self> {
        // `BigDecimal` also accepts underscores, and exponents so large that rescaling takes minutes.
        text.trim().parse::<f64>().map_err(|_| INVALID_NUMBER)?;
        let number: BigDecimal = text.trim().parse().map_err(|_| INVALID_NUMBER)?;
        if number.fractional_digit_count().unsigned_abs() > 1_000 { Err(OUT_OF_RANGE) } else { Self::from_big(&number) }
    }

    fn from_big(number: &BigDecimal) -> ScalarResult<Self> {
        // The library would round by way of the decimal digits, which is slow.
        let (tenths, _) = number.with_scale(i64::from(NUMERIC_SCALE) + 1).into_bigint_and_exponent();
        let units: BigInt = (&tenths + if tenths.sign() == Sign::Minus { -5 } else { 5 }) / 10;
        let unpadded = units.to_signed_bytes_le();
        let mut bytes = [if units.sign() == Sign::Minus { 0xff } else { 0 }; 32];
        bytes.get_mut(..unpadded.len()).ok_or(OUT_OF_RANGE)?.copy_from_slice(&unpadded);
        Ok(Self(i256::from_le_bytes(bytes)))
    }

    pub(super) fn checked_add(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }

    pub(super) fn to_text(self) -> String {
        self.to_big().normalized().to_plain_string()
    }

    fn format(self, pattern: &NumberPattern) -> ScalarResult<String> {
        let text = self.round(pattern.scale() as i64, RoundingMode::HalfUp)?.to_text();
        let (integer, fraction) = text.split_once('.').unwrap_or((&text, ""));
        Ok(pattern.format(&format!("{integer}.{fraction:0<scale$}", scale = pattern.scale())))
    }

    fn to_big(self) -> BigDecimal {
        BigDecimal::new(to_big_int(self.0), NUMERIC_SCALE.into())
    }

    /// Returns the number in units of 10^-`scale`, unless it has more digits. This fast path avoids `BigDecimal`.
    fn to_units(self, scale: i64) -> Option<i256> {
        Some(self.0 / unit_at_scale(scale)).filter(|units| units.wrapping_mul(unit_at_scale(scale)) == self.0)
    }

    fn to_f64(self) -> f64 {
        match self.to_units(6).and_then(i256::to_i128) {
            // Both floats are exact, so their quotient is the nearest one.
            Some(units) if units.unsigned_abs() < 1 << f64::MANTISSA_DIGITS => units as f64 / 1e6,
            _ => format!("{}e-{NUMERIC_SCALE}", self.0).parse().expect("digits with an exponent are a float"),
        }
    }

    /// Returns the nearest float, unless that differs by half a cent or more.
    fn to_amount(self) -> ScalarResult<f64> {
        let float = self.to_f64();
        let is_near = |reparsed: Self| (reparsed.0 - self.0).wrapping_abs() < unit_at_scale(2) >> 1_u8;
        Self::parse(&format!("{float:e}")).is_ok_and(is_near).then_some(float).ok_or(AMOUNT_OUT_OF_RANGE)
    }

    fn round(self, digits: i64, mode: RoundingMode) -> ScalarResult<Self> {
        let step = unit_at_scale(digits);
        let remainder = self.0 % step;
        let rounds_away = match mode {
            RoundingMode::HalfEven if remainder.wrapping_abs() == step >> 1_u8 => (self.0 / step).as_i128() % 2 != 0,
            RoundingMode::HalfUp | RoundingMode::HalfEven => {
                remainder.wrapping_abs() >= step - remainder.wrapping_abs()
            }
            RoundingMode::Ceiling => remainder.is_positive(),
            RoundingMode::Floor => remainder.is_negative(),
            _ => false,
        };
        let adjustment = if rounds_away { step.wrapping_mul(remainder.signum()) } else { i256::ZERO };
        (self.0 - remainder).checked_add(adjustment).map(Self).ok_or(OUT_OF_RANGE)
    }

    fn multiply(self, other: Self) -> ScalarResult<Self> {
        let exact =
            |scale| self.to_units(scale)?.checked_mul(other.to_units(i64::from(NUMERIC_SCALE) - scale)?).map(Self);
        // Either factor may be a quotient, which has more digits than a field.
        [28, 8].into_iter().find_map(exact).map_or_else(|| Self::from_big(&(self.to_big() * other.to_big())), Ok)
    }

    fn check_integer_digits(self, digits: i64) -> ScalarResult<Self> {
        let fits = self.to_big().abs() < BigDecimal::new(1.into(), -digits);
        fits.then_some(self).ok_or("a number has more digits than its NUMERIC(…) allows: raise the precision")
    }

    /// Rounds where PostgreSQL does: after at least 16 significant digits, which it counts in groups of four.
    fn divide(self, divisor: Self) -> ScalarResult<Self> {
        let groups_and_leading = |number: Self| {
            let magnitude = number.0.wrapping_abs();
            let groups = POWERS_OF_TEN[1..].partition_point(|power| *power <= magnitude) / 4;
            (groups as i64, magnitude / POWERS_OF_TEN[4 * groups])
        };
        let (groups, leading) = groups_and_leading(self);
        let (divisor_groups, divisor_leading) = groups_and_leading(divisor);
        let weight = groups - divisor_groups - i64::from(leading <= divisor_leading);
        let mut scales = (16 - 4 * weight).max(0)..NUMERIC_SCALE.into();
        let (scale, a, b) = scales
            .find_map(|scale| Some((scale, self.to_units(scale)?, divisor.to_units(scale)?)))
            .unwrap_or((NUMERIC_SCALE.into(), self.0, divisor.0));
        let half = (b.wrapping_abs() >> 1_u8).wrapping_mul(a.signum());
        if let Some(dividend) = a.checked_mul(POWERS_OF_TEN[scale as usize]).and_then(|a| a.checked_add(half)) {
            return (dividend / b).checked_mul(unit_at_scale(scale)).map(Self).ok_or(OUT_OF_RANGE);
        }
        Self::from_big(&BigDecimal::new(
            (to_big_int(a) * to_big_int(POWERS_OF_TEN[scale as usize]) + to_big_int(half)) / to_big_int(b),
            scale,
        ))
    }

    /// Divides, and drops all digits after `scale`.
    pub(super) fn divide_truncating(self, divisor: Self, scale: i64) -> ScalarResult<Self> {
        Self::from_big(&BigDecimal::new(
            to_big_int(self.0) * to_big_int(POWERS_OF_TEN[scale as usize]) / to_big_int(divisor.0),
            scale,
        ))
    }

    /// Drops the fraction.
    pub(super) fn truncate_to_i64(self) -> ScalarResult<i64> {
        narrow_to_i64((self.0 / ONE).to_i128().ok_or(OUT_OF_RANGE)?)
    }

    fn power(self, exponent: Self) -> ScalarResult<Self> {
        let float_exponent = exponent.to_f64();
        let (units, scale) = self.to_big().into_bigint_and_exponent();
        if float_exponent.fract() == 0.0 && (0.0..=1_000.0).contains(&float_exponent) {
            return Self::from_big(&BigDecimal::new(units.pow(float_exponent as u32), scale * float_exponent as i64));
        }
        Self::parse(&format!("{:.14e}", check_defined(self.to_f64().powf(float_exponent))?)).map_err(|_| OUT_OF_RANGE)
    }
}

/// Returns the value of the last digit of a numeric with this scale.
fn unit_at_scale(scale: i64) -> i256 {
    POWERS_OF_TEN[i64::from(NUMERIC_SCALE).saturating_sub(scale).clamp(0, 76) as usize]
}

fn to_big_int(number: i256) -> BigInt {
    BigInt::from_signed_bytes_le(&number.to_le_bytes())
}

pub(super) fn check_divisor<T: Default + PartialEq>(number: T) -> ScalarResult<T> {
    if number == T::default() { Err(DIVISION_BY_ZERO) } else { Ok(number) }
}

pub(super) fn narrow_to_i64(number: i128) -> ScalarResult<i64> {
    number.try_into().map_err(|_| OUT_OF_RANGE)
}

fn check_shift(bits: i64) -> ScalarResult<i64> {
    (0..64).contains(&bits).then_some(bits).ok_or("a shift is by 0 to 63 bits")
}

fn check_defined(result: f64) -> ScalarResult<f64> {
    if result.is_nan() { Err(UNDEFINED_RESULT) } else { Ok(result) }
}

/// Refuses more than the 15 significant digits of a float, after which PostgreSQL would cut the pattern.
fn format_float(number: f64, pattern: &NumberPattern) -> ScalarResult<String> {
    let text = format!("{number:.scale$}", scale = pattern.scale());
    let fits = text.bytes().filter(u8::is_ascii_digit).count() <= f64::DIGITS as usize;
    fits.then(|| pattern.format(&text)).ok_or("a float is out of range for its pattern: write x::numeric")
}

fn float_to_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 15..)))) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

fn variance(count: i64, sum: NumericValue, squares: NumericValue) -> Option<f64> {
    let spread: f64 = (squares.to_big() * count - sum.to_big().square()).to_string().parse().ok()?;
    (count > 1).then(|| spread.max(0.0) / (count as f64 * (count - 1) as f64))
}

/// The engine's own percentile interpolates with six digits only.
fn percentile(values: &ArrayRef, fraction: f64) -> ScalarResult<Option<f64>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err("a percentile is between 0 and 1");
    }
    let mut values: Vec<f64> = values.as_primitive::<Float64Type>().iter().flatten().collect();
    values.sort_unstable_by(f64::total_cmp);
    Ok(values.len().checked_sub(1).map(|last| {
        let rank = fraction * last as f64;
        let low = values[rank.floor() as usize];
        let high = values[rank.ceil() as usize];
        low + (high - low) * rank.fract()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn arbitrary_numeric() -> impl Strategy<Value = NumericValue> {
        let parts = (any::<i128>(), 0..128, 0..=NUMERIC_SCALE);
        parts.prop_map(|(units, shift, scale)| NumericValue::from_units(units >> shift, scale))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        /// Covers long numbers, which the generated queries do not have.
        #[test]
        fn sql_numeric_arithmetic_agrees_with_bigdecimal(
            a in arbitrary_numeric(), b in arbitrary_numeric(), digits in -45..40_i64
        ) {
            let nearest = |number: BigDecimal, scale| number.with_scale_round(scale, RoundingMode::HalfUp);
            prop_assert_eq!(a.multiply(b), NumericValue::from_big(&nearest(a.to_big() * b.to_big(), NUMERIC_SCALE.into())));
            let rounded = NumericValue::from_big(&nearest(a.to_big(), digits));
            prop_assert_eq!(a.round(digits, RoundingMode::HalfUp), rounded);
            prop_assert_eq!(Ok(a.to_f64()), a.to_big().to_string().parse());
            if check_divisor(b).is_ok() {
                let exact = a.to_big() / b.to_big();
                let mut scales = (15 - exact.order_of_magnitude()).clamp(0, NUMERIC_SCALE.into())..=NUMERIC_SCALE.into();
                let quotient = a.divide(b);
                prop_assert!(scales.any(|scale| quotient == NumericValue::from_big(&nearest(exact.clone(), scale))));
            }
        }
    }
}
