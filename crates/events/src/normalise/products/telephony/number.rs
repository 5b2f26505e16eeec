//! Telephone numbers: extensions, the international form, and the calling codes of E.164.

use super::text::is_digits;

/// A number with more digits belongs to the public network.
const EXTENSION_DIGITS_MAX: usize = 6;
/// The area codes of `+1` outside the states of the USA and Canada. They have tariffs of their own.
const ISLANDS: [&str; 27] = [
    "242", "246", "264", "268", "284", "340", "345", "441", "473", "649", "658", "664", "670", "671", "684", "721",
    "758", "767", "784", "787", "809", "829", "849", "868", "869", "876", "939",
];

pub fn is_extension(number: &str) -> bool {
    is_digits(number) && number.len() <= EXTENSION_DIGITS_MAX
}

/// Returns whether a number has too many digits for an extension or a feature code.
pub fn is_public(number: &str) -> bool {
    !number.starts_with('*') && number.bytes().filter(u8::is_ascii_digit).count() > EXTENSION_DIGITS_MAX
}

/// Returns `+` and the digits of a number that is written with `+`, `00`, `011` or Australia's `0011`.
pub fn international(number: &str) -> Option<String> {
    // Parameters may follow the number, and `#` ends dialling.
    let number = number.split([';', '#']).next()?.replace([' ', '-', '.', '(', ')'], "");
    // British numbers such as 0113 496 0000 only look like a call to a country.
    if number.len() == 11 && matches!(number.as_bytes(), [b'0', b'1', b'1', b'3'..=b'8', ..]) {
        return None;
    }
    let digits = ["+", "0011", "00", "011"].iter().find_map(|prefix| number.strip_prefix(*prefix))?;
    (is_digits(digits) && is_public(digits) && !digits.starts_with('0')).then(|| format!("+{digits}"))
}

/// Returns the calling code of a result of [`international`].
pub fn country(number: &str) -> Option<&str> {
    let digits = number.strip_prefix('+')?;
    let length = match digits.get(..2)?.parse::<u8>().ok()? {
        10..=19 if ISLANDS.contains(&digits.get(1..4)?) => 4,
        10..=19 | 70..=79 => 1,
        20 | 27 | 30..=34 | 36 | 39..=41 | 43..=49 | 51..=58 | 60..=66 | 81 | 82 | 84 | 86 | 90..=95 | 98 => 2,
        _ => 3,
    };
    digits.get(..length)
}
