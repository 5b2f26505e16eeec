//! Texts and keys that a spreadsheet or pandas has converted to numbers or errors. They are restored only if the
//! original is certain.

use super::numbers::{is_shortened_text, lost_digits_message};

/// The errors of spreadsheets in English and German, and the missing values of pandas.
const ERROR_MARKERS: [&str; 16] = [
    "#N/A", "#NAME?", "#VALUE!", "#REF!", "#DIV/0!", "#NUM!", "#NULL!", "#ERROR!", "#NV", "#WERT!", "#BEZUG!",
    "#ZAHL!", "nan", "NaN", "NaT", "<NA>",
];
/// Words in the names of columns with telephone numbers.
const TELEPHONE_WORDS: [&str; 10] =
    ["phone", "telephone", "tel", "telefon", "mobile", "fax", "msisdn", "caller", "callee", "did"];
/// The number of digits up to which `12.0` is taken for a version or a grade.
const VERSION_DIGITS_MAX: usize = 2;
/// The numbers of digits with which `4411349.0` can only have been a whole number, and a float keeps all of them.
const WHOLE_DIGITS: std::ops::RangeInclusive<usize> = 7..=15;

/// The evidence that a column of whole numbers became floats, as pandas makes them if one is missing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FloatEvidence {
    /// The most digits before `.0`.
    digits_max: usize,
    /// Whether a number has another fraction.
    has_fractions: bool,
    /// Whether the column has telephone numbers, which do not survive as numbers: they lose their leading 0 or +.
    is_telephone: bool,
}

impl FloatEvidence {
    pub(super) fn for_column(self, name: &str) -> Self {
        Self { is_telephone: is_telephone(name), ..self }
    }

    pub(super) fn add(&mut self, text: &str) {
        match split_decimal(text) {
            Some((whole, "0")) => self.digits_max = self.digits_max.max(whole.len()),
            other => self.has_fractions |= other.is_some(),
        }
    }
}

/// Returns the original text, or the reason why it cannot be restored.
pub(super) fn restore_text(text: &str, column: FloatEvidence) -> Result<&str, String> {
    let cell = text.trim();
    let reason = match split_decimal(cell) {
        _ if ERROR_MARKERS.contains(&cell) || is_placeholder(cell) => {
            format!("'{cell}' stands for an error or a missing value: correct or empty the cell")
        }
        _ if is_shortened_text(cell) => lost_digits_message(cell),
        Some((whole, "0"))
            if (!column.has_fractions || whole.len() >= *WHOLE_DIGITS.start())
                && column.digits_max > VERSION_DIGITS_MAX =>
        {
            let is_whole = column.digits_max >= *WHOLE_DIGITS.start() && whole.len() <= *WHOLE_DIGITS.end();
            if is_whole && !column.has_fractions && !column.is_telephone {
                return Ok(&cell[..cell.len() - ".0".len()]);
            }
            format!(
                "'{cell}' looks like a text that became a number, and may have lost digits: save the column as text"
            )
        }
        _ => return Ok(text),
    };
    Err(format!("{reason}; --keep-texts stores it as it is"))
}

/// Whether a cell shows that its column was too narrow, or an error of LibreOffice.
fn is_placeholder(cell: &str) -> bool {
    cell.len() > 4 && cell.bytes().all(|byte| byte == b'#')
        || cell.strip_prefix("Err:").is_some_and(|code| matches!(code.parse(), Ok(500..600_u16)))
}

/// Whether [`restore_text`] changes or refuses a text in some column.
pub(super) fn is_suspect(text: &str) -> bool {
    restore_text(text, FloatEvidence { digits_max: usize::MAX, ..FloatEvidence::default() }) != Ok(text)
}

/// Whether the name of a column says that it has telephone numbers.
pub(super) fn is_telephone(name: &str) -> bool {
    name.eq_ignore_ascii_case("number") || has_word(name, &TELEPHONE_WORDS)
}

pub(super) fn has_word(name: &str, words: &[&str]) -> bool {
    let is_known = |word: &str| words.iter().any(|candidate| candidate.eq_ignore_ascii_case(word));
    name.split(|c: char| !c.is_alphabetic()).any(is_known)
}

/// Returns the digits before and after the point of a number.
fn split_decimal(text: &str) -> Option<(&str, &str)> {
    let (whole, fraction) = text.strip_prefix('-').unwrap_or(text).split_once('.')?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    (is_number(whole) && is_number(fraction) && (whole == "0" || !whole.starts_with('0'))).then_some((whole, fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_refuses_text_cells_irreversibly_mangled_by_spreadsheet() {
        let is_refused = |text| {
            restore_text(text, FloatEvidence { digits_max: 12, has_fractions: true, is_telephone: false }).is_err()
        };
        assert_eq!(
            ["441134960001.0", "########", "Err:502", "2.0", "##"].map(is_refused),
            [true, true, true, false, false]
        );
    }
}
