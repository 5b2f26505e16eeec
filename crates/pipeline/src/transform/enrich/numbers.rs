//! Numbers in the cells of a list. The decimal mark is decided for a column, never for a cell. Pure.

use super::settings::{ListLineError, quote_excerpt};
use serde_json::{Number, Value};

/// The maximum number of digits before the decimal mark. A longer number is a code.
const WHOLE_DIGITS_MAX: usize = 17;
/// The cells that stand for no value in a column of numbers.
const PLACEHOLDERS: [&str; 13] = ["-", "--", "–", "—", "?", "n/a", "#n/a", "na", "n.a.", "none", "null", "nan", "tbd"];

/// A decimal mark. The other one separates thousands.
#[derive(Clone, Copy, Debug)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    /// Reads a decimal number, perhaps with the sign of a currency. Texts such as `007`, `+49` and `12e4` are codes.
    pub(super) fn parse(self, text: &str) -> Option<Number> {
        let (decimal, thousands) = match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        };
        let text = text.trim_matches(|sign: char| sign.is_whitespace() || "$€£".contains(sign));
        let (sign, text) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit() || b".,".contains(&byte)) {
            return None;
        }
        let (whole, fraction) = text.split_at(text.find(decimal).unwrap_or(text.len()));
        let has_valid_groups = whole.split_once(thousands).is_none_or(|(first, rest)| {
            let is_first_valid = (1..=3).contains(&first.len()) && !first.starts_with('0');
            is_first_valid && rest.split(thousands).all(|group| group.len() == 3)
        });
        let whole = if whole.is_empty() { "0".to_owned() } else { whole.replace(thousands, "") };
        if !has_valid_groups || whole.len() > WHOLE_DIGITS_MAX {
            return None;
        }
        serde_json::from_str(&format!("{sign}{whole}{}", fraction.replace(decimal, "."))).ok()
    }
}

/// Statistics on a column's cells, from which its decimal mark is inferred.
#[derive(Default)]
pub(super) struct ColumnStats {
    point: MarkStats,
    comma: MarkStats,
    /// The first cell such as `1,250`, which both marks read.
    first_ambiguous: Option<ListLineError>,
    pub(super) has_number: bool,
    pub(super) has_fraction: bool,
    /// Whether a number has a comma.
    pub(super) has_comma: bool,
}

#[derive(Default)]
struct MarkStats {
    /// The number of cells that a mark reads.
    count: u32,
    /// The first cell that it does not read.
    first_invalid: Option<ListLineError>,
}

impl ColumnStats {
    pub(super) fn add(&mut self, line: u64, value: &Value) {
        self.has_number |= value.is_number();
        self.has_fraction |= value.is_f64();
        let Some(text) = value.as_str() else { return };
        if PLACEHOLDERS.iter().any(|placeholder| text.eq_ignore_ascii_case(placeholder)) {
            return;
        }
        let point = DecimalMark::Point.parse(text);
        let comma = DecimalMark::Comma.parse(text);
        if point.is_some() && comma.is_some() && text.contains(',') {
            self.first_ambiguous.get_or_insert_with(|| (line, quote_excerpt(text)));
        }
        for (stats, number) in [(&mut self.point, point), (&mut self.comma, comma)] {
            let Some(number) = number else {
                stats.first_invalid.get_or_insert_with(|| (line, quote_excerpt(text)));
                continue;
            };
            stats.count += 1;
            self.has_number = true;
            self.has_fraction |= number.is_f64();
            self.has_comma |= text.contains(',');
        }
    }

    /// Returns the mark that parses all cells, or else the cell to correct. Semicolons between cells suggest the comma.
    pub(super) fn infer_mark(&self, name: &str, has_semicolons: bool) -> Result<DecimalMark, ListLineError> {
        let cell_error = |(line, cell): &ListLineError, reason: &str| {
            (*line, format!("{cell} in the column {} {reason}", quote_excerpt(name)))
        };
        match (&self.point.first_invalid, &self.comma.first_invalid, &self.first_ambiguous) {
            (None, None, Some(_)) if has_semicolons => Ok(DecimalMark::Comma),
            (None, None, Some(cell)) => {
                Err(cell_error(cell, "may have decimals or thousands: write it with a decimal point"))
            }
            (None, ..) => Ok(DecimalMark::Point),
            (Some(_), None, _) if self.has_comma => Ok(DecimalMark::Comma),
            (Some(point), comma, _) => {
                let comma = comma.as_ref().filter(|_| self.has_comma && self.comma.count > self.point.count);
                Err(cell_error(
                    comma.unwrap_or(point),
                    "is not a number like the others: correct it, or leave the cell empty",
                ))
            }
        }
    }
}
