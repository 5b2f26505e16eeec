//! Applies the number formats with which workbooks show phone numbers and postcodes, such as `"+"0` and `0000-0000`.

use serde::{Deserialize, Serialize};

/// The length of a format above which it is not applied.
const FORMAT_BYTES_MAX: usize = 64;

/// The text that a spreadsheet shows for a number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormattedNumber {
    /// The number has no format.
    Plain,
    As(String),
    /// The format rounds, has conditions, or depends on the country.
    Unknown,
}

#[derive(Clone, Copy)]
enum FormatToken {
    Literal(char),
    /// The place of a digit. `is_padded` says that it shows a zero if the number is shorter.
    Digit {
        is_padded: bool,
    },
}

impl FormattedNumber {
    pub(super) fn new(value: f64, format: &str) -> Self {
        if format.is_empty() || format == "@" || format.eq_ignore_ascii_case("general") {
            return Self::Plain;
        }
        let is_supported = format.len() <= FORMAT_BYTES_MAX && value.fract() == 0.0;
        is_supported.then(|| apply_format(value, &parse_format(format)?)).flatten().map_or(Self::Unknown, Self::As)
    }
}

fn parse_format(format: &str) -> Option<Vec<FormatToken>> {
    let mut characters = format.chars();
    let mut tokens = Vec::new();
    while let Some(character) = characters.next() {
        match character {
            '0' | '#' => tokens.push(FormatToken::Digit { is_padded: character == '0' }),
            '"' => {
                tokens.extend(characters.by_ref().take_while(|character| *character != '"').map(FormatToken::Literal))
            }
            '\\' => tokens.push(FormatToken::Literal(characters.next()?)),
            ' ' | '+' | '-' | '(' | ')' => tokens.push(FormatToken::Literal(character)),
            _ => return None,
        }
    }
    Some(tokens)
}

/// Fills the places from the right. The first one takes all digits that are left.
fn apply_format(value: f64, tokens: &[FormatToken]) -> Option<String> {
    let first_digit = tokens.iter().position(|token| matches!(token, FormatToken::Digit { .. }))?;
    let digits = value.abs().to_string();
    let mut digits = digits.trim_start_matches('0').chars().rev();
    let mut text = Vec::<char>::new();
    for (index, token) in tokens.iter().enumerate().rev() {
        text.extend(match *token {
            FormatToken::Literal(character) => Some(character),
            FormatToken::Digit { is_padded } => digits.next().or(is_padded.then_some('0')),
        });
        if index == first_digit {
            text.extend(digits.by_ref());
        }
    }
    text.extend((value < 0.0).then_some('-'));
    Some(text.into_iter().rev().collect::<String>().trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn excel_number_formats_are_applied() {
        for (value, format, expected) in [
            (441_134_960_000.0, "\"+\"0", "+441134960000"),
            (2_125_551_234.0, "\\0#", "02125551234"),
            (12_345.0, "0000-0000", "0001-2345"),
            (2_125_551_234.0, "\\(###\\)\\ ###\\-####", "(212) 555-1234"),
            (1_067.0, "00000", "01067"),
            (0.0, "0", "0"),
            (-7.0, "0", "-7"),
        ] {
            assert_eq!(FormattedNumber::new(value, format), FormattedNumber::As(expected.into()), "{format}");
        }
        assert_eq!(FormattedNumber::new(1.5, "General"), FormattedNumber::Plain);
        for (value, format) in [(1.5, "0"), (1.0, "0%"), (1.0, "[<=9999999]###-####;(###) ###-####")] {
            assert_eq!(FormattedNumber::new(value, format), FormattedNumber::Unknown, "{format}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_excel_number_formats_never_panic(value: i64, format in "[0#\"\\\\ü;+]{0,8}") {
            let _ = FormattedNumber::new(value as f64, &format);
        }
    }
}
