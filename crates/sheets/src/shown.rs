//! Applies the number formats with which workbooks show phone numbers and postcodes, such as `"+"0` and `0000-0000`.

use serde::{Deserialize, Serialize};

/// The length of a format above which it is not applied.
const FORMAT_BYTES_MAX: usize = 64;

/// The text that a spreadsheet shows for a number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shown {
    /// The number has no format.
    Plain,
    As(String),
    /// The format rounds, has conditions, or depends on the country.
    Unknown,
}

#[derive(Clone, Copy)]
enum Piece {
    Letter(char),
    /// The place of a digit. `is_padded` says that it shows a zero if the number is shorter.
    Digit {
        is_padded: bool,
    },
}

impl Shown {
    pub(super) fn of(value: f64, format: &str) -> Self {
        if format.is_empty() || format == "@" || format.eq_ignore_ascii_case("general") {
            return Self::Plain;
        }
        let is_fit = format.len() <= FORMAT_BYTES_MAX && value.fract() == 0.0;
        is_fit.then(|| fill(value, &pieces(format)?)).flatten().map_or(Self::Unknown, Self::As)
    }
}

fn pieces(format: &str) -> Option<Vec<Piece>> {
    let mut letters = format.chars();
    let mut pieces = Vec::new();
    while let Some(letter) = letters.next() {
        match letter {
            '0' | '#' => pieces.push(Piece::Digit { is_padded: letter == '0' }),
            '"' => pieces.extend(letters.by_ref().take_while(|letter| *letter != '"').map(Piece::Letter)),
            '\\' => pieces.push(Piece::Letter(letters.next()?)),
            ' ' | '+' | '-' | '(' | ')' => pieces.push(Piece::Letter(letter)),
            _ => return None,
        }
    }
    Some(pieces)
}

/// Fills the places from the right. The first one takes all digits that are left.
fn fill(value: f64, pieces: &[Piece]) -> Option<String> {
    let first = pieces.iter().position(|piece| matches!(piece, Piece::Digit { .. }))?;
    let digits = value.abs().to_string();
    let mut digits = digits.trim_start_matches('0').chars().rev();
    let mut text = Vec::<char>::new();
    for (at, piece) in pieces.iter().enumerate().rev() {
        text.extend(match *piece {
            Piece::Letter(letter) => Some(letter),
            Piece::Digit { is_padded } => digits.next().or(is_padded.then_some('0')),
        });
        if at == first {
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
    fn a_number_is_read_as_its_format_shows_it() {
        for (value, format, expected) in [
            (441_134_960_000.0, "\"+\"0", "+441134960000"),
            (2_125_551_234.0, "\\0#", "02125551234"),
            (12_345.0, "0000-0000", "0001-2345"),
            (2_125_551_234.0, "\\(###\\)\\ ###\\-####", "(212) 555-1234"),
            (1_067.0, "00000", "01067"),
            (0.0, "0", "0"),
            (-7.0, "0", "-7"),
        ] {
            assert_eq!(Shown::of(value, format), Shown::As(expected.into()), "{format}");
        }
        assert_eq!(Shown::of(1.5, "General"), Shown::Plain);
        for (value, format) in [(1.5, "0"), (1.0, "0%"), (1.0, "[<=9999999]###-####;(###) ###-####")] {
            assert_eq!(Shown::of(value, format), Shown::Unknown, "{format}");
        }
    }

    proptest! {
        #[test]
        fn any_format_is_applied_or_unknown(value: i64, format in "[0#\"\\\\ü;+]{0,8}") {
            let _ = Shown::of(value as f64, &format);
        }
    }
}
