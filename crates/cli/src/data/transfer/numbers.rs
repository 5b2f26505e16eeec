//! Numbers as people and spreadsheets write them, such as 1.234,50 or 1,234.50 or 1'234.50.

/// The mark before the fraction of a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DecimalMark {
    /// 1.234,50
    Comma,
    /// 1,234.50
    Point,
}

/// A value of `--decimal`: the mark of one field, or of all.
#[derive(Clone, Debug)]
pub(super) struct DecimalOption {
    pub(super) field: Option<String>,
    pub(super) mark: DecimalMark,
}

impl std::str::FromStr for DecimalOption {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (field, mark) = text.rsplit_once('=').map_or((None, text), |(field, mark)| (Some(field), mark));
        let mark = <DecimalMark as clap::ValueEnum>::from_str(mark, true);
        let mark = mark.map_err(|_| "expected comma, point, FIELD=comma or FIELD=point")?;
        Ok(Self { field: field.map(|field| field.to_lowercase().replace(' ', "_")), mark })
    }
}

/// The minus of typography and of Nordic locales, the dash that word processors put for it, and its full-width form.
const MINUS_SIGNS: [char; 3] = ['−', '–', '－'];
/// Characters that separate thousands and are never a decimal mark.
const GROUP_SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// Removes thousands separators, and makes the decimal mark a point. Any other text is returned unchanged. `mark` is
/// the column's decimal mark; without it, `1,234` and `1.234` are errors.
pub(super) fn normalise(text: &str, mark: Option<DecimalMark>) -> Result<String, String> {
    match (parse_with_mark(text, DecimalMark::Comma), parse_with_mark(text, DecimalMark::Point), mark) {
        (Some(comma), Some(point), None) if comma != point => Err(format!(
            "'{text}' can mean two numbers: --decimal comma or --decimal point says which is before fractions, \
                 and --decimal FIELD=point says it for one column"
        )),
        (Some(number), _, Some(DecimalMark::Comma) | None) | (_, Some(number), _) => Ok(number),
        _ => Ok(text.to_owned()),
    }
}

/// Returns the decimal mark of a text if the text parses as a number with only one of the two marks.
pub(super) fn detect_mark(text: &str) -> Option<DecimalMark> {
    match (parse_with_mark(text, DecimalMark::Comma), parse_with_mark(text, DecimalMark::Point)) {
        (Some(_), None) => Some(DecimalMark::Comma),
        (None, Some(_)) => Some(DecimalMark::Point),
        _ => None,
    }
}

/// Returns the comma or the point of a text that can mean two numbers, such as `1.234`.
pub(super) fn ambiguous_mark(text: &str) -> Option<DecimalMark> {
    let is_ambiguous = parse_with_mark(text, DecimalMark::Comma)? != parse_with_mark(text, DecimalMark::Point)?;
    is_ambiguous.then(|| if text.contains(',') { DecimalMark::Comma } else { DecimalMark::Point })
}

/// Whether a number such as `15.000` is ambiguous and ends with a zero, as thousands often do and floats never.
pub(super) fn looks_like_thousands(text: &str) -> bool {
    text.ends_with('0') && ambiguous_mark(text).is_some()
}

/// Whether a whole number looks like a long one that a program has rounded, such as `4.41135E+11`. Round amounts such
/// as `1E+3` and `2.5E+6` do not.
pub(super) fn is_shortened(text: &str) -> bool {
    parse_scientific(text).is_some_and(|(places, exponent)| {
        places < exponent && (places >= 1 && exponent >= 11 || places >= 2 && exponent >= 6)
    })
}

/// Like [`is_shortened`], for a text or a key. Only the notation of spreadsheets and pandas counts, since `1E5` may be
/// a name.
pub(super) fn is_shortened_text(text: &str) -> bool {
    (text.contains("E+") || text.contains("e+"))
        && parse_scientific(text).is_some_and(|(places, exponent)| places <= exponent && exponent >= 6)
}

pub(super) fn lost_digits_message(text: &str) -> String {
    format!("'{}' has lost digits: format the column as text in the spreadsheet, and save the file again", text.trim())
}

/// Returns the number of decimal places and the positive exponent of a number in scientific notation.
fn parse_scientific(text: &str) -> Option<(usize, usize)> {
    let (number, exponent) = text.trim().trim_start_matches(['-', '+']).split_once(['e', 'E'])?;
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let is_number = whole.len() == 1 && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    is_number.then_some((fraction.len(), exponent.parse::<usize>().ok()?))
}

fn parse_with_mark(text: &str, mark: DecimalMark) -> Option<String> {
    if let Some(unsigned) = text.strip_prefix(MINUS_SIGNS).filter(|rest| !rest.starts_with(MINUS_SIGNS)) {
        return parse_with_mark(&format!("-{unsigned}"), mark);
    }
    let unsigned = text.trim_start_matches(['-', '+']);
    let (decimal, grouping) = if mark == DecimalMark::Comma { (',', '.') } else { ('.', ',') };
    let (whole, fraction) = unsigned.split_once(decimal).map_or((unsigned, None), |(whole, rest)| (whole, Some(rest)));
    let separator = whole.chars().find(|c| *c == grouping || GROUP_SEPARATORS.contains(c));
    let whole = match separator {
        Some(separator) if is_grouped(whole, separator) => whole.replace(separator, ""),
        Some(_) => return None,
        None => whole.to_owned(),
    };
    let sign = &text[..text.len() - unsigned.len()];
    let number = fraction.map_or_else(|| format!("{sign}{whole}"), |fraction| format!("{sign}{whole}.{fraction}"));
    number.parse::<f64>().is_ok().then_some(number)
}

/// Returns whether a text is an integer in groups of three digits, such as `1,234,567`.
fn is_grouped(text: &str, grouping: char) -> bool {
    let mut groups = text.split(grouping);
    let first = groups.next().unwrap_or_default();
    let is_number = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && is_number(first)
        && groups.all(|group| group.len() == 3 && is_number(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localised_numbers_are_normalised_to_decimal_point() {
        for (text, expected) in [
            ("1234.5", "1234.5"),
            ("12,50", "12.50"),
            ("0,125", "0.125"),
            ("-1.234,50", "-1234.50"),
            ("1,234.50", "1234.50"),
            ("1.234.567", "1234567"),
            ("1,234,567", "1234567"),
            ("1'234.5", "1234.5"),
            ("1\u{a0}234,5", "1234.5"),
            ("0.234", "0.234"),
            ("-2.5e-3", "-2.5e-3"),
            ("12,34.5", "12,34.5"),
            ("1 2", "1 2"),
            ("NaN", "NaN"),
            ("", ""),
        ] {
            assert_eq!(normalise(text, None).as_deref(), Ok(expected), "{text}");
        }
        assert!(normalise("1.234", None).unwrap_err().contains("--decimal"));
        assert!(normalise("1,234", None).unwrap_err().contains("--decimal"));
        assert_eq!(normalise("1,234", Some(DecimalMark::Comma)).as_deref(), Ok("1.234"));
        assert_eq!(normalise("1,234", Some(DecimalMark::Point)).as_deref(), Ok("1234"));
        assert_eq!(normalise("1.234", Some(DecimalMark::Comma)).as_deref(), Ok("1234"));
    }
}
