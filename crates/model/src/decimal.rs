//! Decimal numbers, which are exact and keep the digits that were written.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// Maximum number of digits after the point.
pub const SCALE_MAX: u8 = 18;
/// Maximum number of digits before the point.
pub const INTEGER_DIGITS_MAX: usize = 20;

/// A decimal number. `1.50` and `1.5` differ under `==`, but are equal under [`Decimal::cmp_value`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decimal {
    /// All digits as an integer: the value is `digits / 10^scale`.
    digits: i128,
    /// The number of digits after the point.
    scale: u8,
}

/// The text is not a decimal number, or has too many digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseDecimalError;

impl Decimal {
    /// Returns the value scaled to [`SCALE_MAX`] decimal places, as an integer that sorts like it.
    pub fn sort_key(self) -> i128 {
        // Parsed values never saturate. Damaged stored ones may, and must not panic.
        let missing = u32::from(SCALE_MAX.saturating_sub(self.scale));
        self.digits.saturating_mul(10_i128.pow(missing))
    }

    pub fn cmp_value(self, other: Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl From<i64> for Decimal {
    fn from(number: i64) -> Self {
        Self { digits: number.into(), scale: 0 }
    }
}

impl FromStr for Decimal {
    type Err = ParseDecimalError;

    /// Parses `[sign]digits[.digits][e[sign]digits]`.
    fn from_str(text: &str) -> Result<Self, ParseDecimalError> {
        let (number, exponent) = match text.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i16>().map_err(|_| ParseDecimalError)?),
            None => (text, 0),
        };
        let (is_negative, number) = match number.strip_prefix(['-', '+']) {
            Some(rest) => (number.starts_with('-'), rest),
            None => (false, number),
        };
        let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
        let mut digits: String = [integer, fraction].concat();
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number || integer.is_empty() || (fraction.is_empty() && number.contains('.')) {
            return Err(ParseDecimalError);
        }
        // The value is `digits / 10^scale`. A negative scale becomes trailing zeros.
        let mut scale = i32::try_from(fraction.len()).map_err(|_| ParseDecimalError)? - i32::from(exponent);
        let significant = digits.trim_start_matches('0').len();
        if scale < 0 && significant > 0 {
            // The cap bounds the allocation; a capped number still fails the check below.
            let zeros = usize::try_from(-scale).map_err(|_| ParseDecimalError)?;
            digits.extend(std::iter::repeat_n('0', zeros.min(INTEGER_DIGITS_MAX + 1)));
        }
        scale = scale.max(0);
        let significant = i32::try_from(digits.trim_start_matches('0').len()).map_err(|_| ParseDecimalError)?;
        if scale > i32::from(SCALE_MAX) || significant - scale > INTEGER_DIGITS_MAX as i32 {
            return Err(ParseDecimalError);
        }
        let magnitude: i128 = digits.parse().map_err(|_| ParseDecimalError)?;
        let scale = u8::try_from(scale).map_err(|_| ParseDecimalError)?;
        Ok(Self { digits: if is_negative { -magnitude } else { magnitude }, scale })
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale);
        let digits = format!("{:0>width$}", self.digits.unsigned_abs(), width = scale + 1);
        let (integer, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.digits < 0 { "-" } else { "" };
        let point = if scale == 0 { "" } else { "." };
        write!(f, "{sign}{integer}{point}{fraction}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn round_trip(text: &str) -> Option<String> {
        text.parse::<Decimal>().ok().map(|decimal| decimal.to_string())
    }

    #[test]
    fn decimal_parser_preserves_written_digits() {
        let cases = [
            ("12.50", "12.50"),
            ("-0.05", "-0.05"),
            ("+7", "7"),
            ("007.1", "7.1"),
            ("1e3", "1000"),
            ("1.5E-3", "0.0015"),
            ("1.25e1", "12.5"),
            ("0e99", "0"),
            ("99999999999999999999.999999999999999999", "99999999999999999999.999999999999999999"),
        ];
        for (text, expected) in cases {
            assert_eq!(round_trip(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn decimal_parser_rejects_malformed_and_oversized_numbers() {
        let too_large = format!("1{}", "0".repeat(INTEGER_DIGITS_MAX));
        let too_precise = format!("0.{}1", "0".repeat(usize::from(SCALE_MAX)));
        for text in
            ["", ".", "1.", ".5", "-", "1,5", "1 000", "0x1", "1e", "1e99999", "1e30", "NaN", &too_large, &too_precise]
        {
            assert_eq!(round_trip(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn decimals_sort_by_value(a in -100_000_i64..100_000, b in -100_000_i64..100_000, zeros in 0..4_usize) {
            let text = |number: i64, zeros| format!("{number}.{}", "0".repeat(zeros + 1));
            let left: Decimal = text(a, zeros).parse().unwrap();
            let right: Decimal = text(b, 0).parse().unwrap();
            prop_assert_eq!(left.cmp_value(right), a.cmp(&b));
        }

        #[test]
        fn decimal_never_panics_on_arbitrary_text_or_stored_digits(text in "[-+0-9.eE]{0,24}", digits: i128, scale: u8) {
            let _ = round_trip(&text);
            let stored = Decimal { digits, scale };
            let _ = (stored.to_string(), stored.sort_key());
        }
    }
}
