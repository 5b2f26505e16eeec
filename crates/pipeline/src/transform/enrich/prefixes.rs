//! Telephone numbers, and their beginnings as the cells of a list have them. Pure.

use super::settings::quote_excerpt;
use std::ops::RangeInclusive;

/// The maximum number of digits in a prefix, as in a whole number of E.164.
pub(super) const DIGITS_MAX: usize = 15;
/// The maximum number of prefixes in a range. A wider one is refused.
const RANGE_PREFIXES_MAX: u64 = 10_000;

/// Returns the digits of a telephone number without `+` or `00`, and whether it had one of them.
pub(super) fn parse_digits(text: &str) -> Option<(String, bool)> {
    let mut text = text.replace("(0)", "");
    text.retain(|character| !character.is_whitespace() && !"-–./()".contains(character));
    let rest = text.strip_prefix('+').or_else(|| text.strip_prefix("00"));
    let digits = rest.unwrap_or(&text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| (digits.to_owned(), rest.is_some()))
}

/// Returns whether a number as it was dialled can be looked up: it has a `+`, or a `0` that no calling code has.
pub(super) fn is_unambiguous(number: &str) -> bool {
    number.starts_with('+') || parse_digits(number).is_some_and(|(digits, _)| digits.starts_with('0'))
}

/// Passes each prefix of a cell to `add`. A cell has prefixes and ranges, separated by commas or the like.
pub(super) fn for_each_prefix(cell: &str, mut add: impl FnMut(String) -> Result<(), String>) -> Result<(), String> {
    let mut zone = None;
    for part in cell.trim_end_matches([',', ';']).split([',', ';', '|', '\n']) {
        let range = parse_range(part)?;
        let start = range.as_ref().map_or(part, |(start, _)| *start);
        let (first, is_international) = parse_prefix(start)
            .ok_or_else(|| format!("{} is not the beginning of a telephone number", quote_excerpt(cell)))?;
        // `1 809, 829` leaves a calling code out, and `1,876` is a spreadsheet's 1876.
        let first_digit = first.chars().next();
        if *zone.get_or_insert(first_digit) != first_digit && !is_international {
            return Err(format!("{} may be one number or several: begin each prefix with +", quote_excerpt(cell)));
        }
        let width = first.len();
        match range {
            Some((_, mut numbers)) => numbers.try_for_each(|number| add(format!("{number:0width$}")))?,
            None => add(first)?,
        }
    }
    Ok(())
}

fn parse_prefix(text: &str) -> Option<(String, bool)> {
    parse_digits(text.trim().trim_end_matches('*')).filter(|(digits, _)| digits.len() <= DIGITS_MAX)
}

/// Returns the text before the dash and the prefixes, if the dash makes a range and is not punctuation.
fn parse_range(text: &str) -> Result<Option<(&str, RangeInclusive<u64>)>, String> {
    let Some((start, end)) = text.split_once(['-', '–']) else { return Ok(None) };
    let (Some((first, has_plus)), Some((last, has_second_plus))) = (parse_prefix(start), parse_prefix(end)) else {
        return Ok(None);
    };
    let (Ok(from), Ok(to)) = (first.parse::<u64>(), last.parse::<u64>()) else { return Ok(None) };
    if first.len() != last.len() {
        return Ok(None);
    }
    let is_range = (has_plus && has_second_plus) || (first.len() > 2 && first[..2] == last[..2]);
    if !is_range {
        // `91-98` is either India's 9198 or eight countries.
        return if has_plus || first.starts_with('0') || from >= to {
            Ok(None)
        } else {
            Err(format!("{} may be a prefix or a range: write +{first}{last} or +{first}-+{last}", quote_excerpt(text)))
        };
    }
    if from > to || to - from >= RANGE_PREFIXES_MAX {
        return Err(format!(
            "{} is not an ascending range of at most {RANGE_PREFIXES_MAX} prefixes",
            quote_excerpt(text)
        ));
    }
    Ok(Some((start, from..=to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(cell: &str) -> Result<String, String> {
        let mut prefixes = Vec::new();
        for_each_prefix(cell, |prefix| {
            prefixes.push(prefix);
            Ok(())
        })?;
        Ok(prefixes.join(" "))
    }

    #[test]
    fn phone_prefix_ranges_expand_only_if_unambiguous() {
        for (cell, prefixes) in [
            ("4915-4917", "4915 4916 4917"),
            ("+49 15 – +49 16", "4915 4916"),
            ("0900-0901", "0900 0901"),
            ("447, 4478-4479", "447 4478 4479"),
            ("+53; +882*", "53 882"),
            ("1-876", "1876"),
            ("+49-30", "4930"),
            ("+49-89", "4989"),
            ("0900-1234", "09001234"),
        ] {
            assert_eq!(expand(cell).as_deref(), Ok(prefixes));
        }
        for cell in ["91-98", "4917-4915", "4900000-4999999", "1 809, 829", "1,876", "4,47701E+11", ""] {
            assert!(expand(cell).is_err(), "{cell}");
        }
    }
}
