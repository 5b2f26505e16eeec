//! Numbers as people and spreadsheets write them, such as 1.234,50 or 1,234.50 or 1'234.50.

/// The mark before the fraction of a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mark {
    /// 1.234,50
    Comma,
    /// 1,234.50
    Point,
}

/// Characters that separate thousands and are never a decimal mark.
const GROUP_SEPARATORS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// Removes thousands separators, and makes the decimal mark a point. Any other text is returned unchanged. `mark` is
/// that of the column; without it, `1,234` and `1.234` are errors.
pub(super) fn plain(text: &str, mark: Option<Mark>) -> Result<String, String> {
    match (read(text, Mark::Comma), read(text, Mark::Point), mark) {
        (Some(comma), Some(point), None) if comma != point => {
            Err(format!("'{text}' can mean two numbers: --decimal says whether a comma or a point is before fractions"))
        }
        (Some(number), _, Some(Mark::Comma) | None) | (_, Some(number), _) => Ok(number),
        _ => Ok(text.to_owned()),
    }
}

/// Returns the only decimal mark with which a text is a number.
pub(super) fn proven(text: &str) -> Option<Mark> {
    match (read(text, Mark::Comma), read(text, Mark::Point)) {
        (Some(_), None) => Some(Mark::Comma),
        (None, Some(_)) => Some(Mark::Point),
        _ => None,
    }
}

fn read(text: &str, mark: Mark) -> Option<String> {
    let unsigned = text.trim_start_matches(['-', '+']);
    let (decimal, grouping) = if mark == Mark::Comma { (',', '.') } else { ('.', ',') };
    let (whole, fraction) = unsigned.split_once(decimal).map_or((unsigned, None), |(whole, rest)| (whole, Some(rest)));
    let found = whole.chars().find(|letter| *letter == grouping || GROUP_SEPARATORS.contains(letter));
    let whole = match found {
        Some(found) if is_grouped(whole, found) => whole.replace(found, ""),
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
    fn numbers_are_read_as_their_country_writes_them() {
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
            assert_eq!(plain(text, None).as_deref(), Ok(expected), "{text}");
        }
        assert!(plain("1.234", None).unwrap_err().contains("--decimal"));
        assert!(plain("1,234", None).unwrap_err().contains("--decimal"));
        assert_eq!(plain("1,234", Some(Mark::Comma)).as_deref(), Ok("1.234"));
        assert_eq!(plain("1,234", Some(Mark::Point)).as_deref(), Ok("1234"));
        assert_eq!(plain("1.234", Some(Mark::Comma)).as_deref(), Ok("1234"));
    }
}
