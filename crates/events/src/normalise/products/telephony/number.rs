//! Telephone numbers: extensions, the international form, and the calling codes of E.164.

use super::text::is_digits;

/// A number with more digits belongs to the public network.
const EXTENSION_DIGITS_MAX: usize = 6;
/// The area codes of `+1` outside the states of the USA and Canada. They have tariffs of their own.
const ISLAND_AREA_CODES: [&str; 27] = [
    "242", "246", "264", "268", "284", "340", "345", "441", "473", "649", "658", "664", "670", "671", "684", "721",
    "758", "767", "784", "787", "809", "829", "849", "868", "869", "876", "939",
];

pub fn is_extension(number: &str) -> bool {
    is_digits(number) && number.len() <= EXTENSION_DIGITS_MAX
}

/// Returns whether a number has too many digits for an extension or a feature code.
pub fn is_public(number: &str) -> bool {
    let number = strip_caller_id_code(number);
    !number.starts_with('*') && number.bytes().filter(u8::is_ascii_digit).count() > EXTENSION_DIGITS_MAX
}

/// Returns whether two public numbers differ in their prefixes at most.
pub fn is_same_number(left: &str, right: &str) -> bool {
    let last_digits = |number: &str| {
        number.bytes().rev().filter(u8::is_ascii_digit).take(EXTENSION_DIGITS_MAX + 1).collect::<Vec<_>>()
    };
    is_public(left) && last_digits(left) == last_digits(right)
}

/// Removes a code that withholds or shows the caller's number. Others, such as `*72`, only store the number.
fn strip_caller_id_code(number: &str) -> &str {
    ["*67", "*82", "#31#", "*31#", "*31*"].iter().find_map(|code| number.strip_prefix(code)).unwrap_or(number)
}

/// Returns `+` and the digits of a number that is international in the usual dial plans.
pub fn to_international(number: &str) -> Option<String> {
    let number = strip_punctuation(number);
    // 9 or 0 may fetch an outside line. Shorter numbers that begin with 900 or 901 are national.
    let after_outside_line =
        || strip_international_prefix(number.strip_prefix(['9', '0'])?).filter(|rest| rest.len() >= 8);
    let bare = || Some(number.as_str()).filter(|digits| is_bare_international(digits));
    with_plus(strip_international_prefix(&number).or_else(after_outside_line).or_else(bare)?)
}

pub fn strip_punctuation(number: &str) -> String {
    // Parameters may follow the number, and `#` ends dialling.
    let number = strip_caller_id_code(number).split(';').next().unwrap_or(number);
    // A trunk may want an account before a `#`.
    number.split('#').max_by_key(|part| part.len()).unwrap_or(number).replace([' ', '-', '.', '(', ')'], "")
}

/// Returns the international form of digits that can be a calling code and a number.
pub fn with_plus(digits: &str) -> Option<String> {
    (is_digits(digits) && is_public(digits) && !digits.starts_with('0')).then(|| format!("+{digits}"))
}

/// Returns the digits after `+`, `00`, `011` or Australia's `0011`.
fn strip_international_prefix(number: &str) -> Option<&str> {
    // Numbers of Johannesburg, Turin or Leeds, such as 0113 496 0000, only look like a call to a country.
    let is_national = |rest: &str| matches!((rest.len(), rest.as_bytes()), (7, _) | (8, [b'3'..=b'8', ..]));
    if number.strip_prefix("011").is_some_and(is_national) {
        return None;
    }
    let digits = ["+", "0011", "00", "011"].iter().find_map(|prefix| number.strip_prefix(*prefix))?;
    (!digits.starts_with('0')).then_some(digits)
}

/// Returns whether digits without any prefix begin with a calling code, because no common national plan explains them.
fn is_bare_international(digits: &str) -> bool {
    match (digits.len(), digits.as_bytes()) {
        (11, [b'1', _, _, _, b'2'..=b'9', ..]) => {
            digits.get(1..4).is_some_and(|area| ISLAND_AREA_CODES.contains(&area))
        }
        // Russia's 8 or an outside line before ten digits, and Brazil's mobile numbers.
        (11, [b'8' | b'9', ..] | [_, b'1'..=b'9', b'9', ..]) => false,
        // An outside line before a national prefix.
        (_, [b'9', b'0' | b'1', ..]) => false,
        (11..=15, [b'2'..=b'9', ..]) => true,
        _ => false,
    }
}

/// Returns the calling code of a result of [`to_international`].
pub fn calling_code(number: &str) -> Option<&str> {
    let digits = number.strip_prefix('+')?;
    let length = match digits.get(..2)?.parse::<u8>().ok()? {
        10..=19 if ISLAND_AREA_CODES.contains(&digits.get(1..4)?) => 4,
        10..=19 | 70..=79 => 1,
        20 | 27 | 30..=34 | 36 | 39..=41 | 43..=49 | 51..=58 | 60..=66 | 81 | 82 | 84 | 86 | 90..=95 | 98 => 2,
        _ => 3,
    };
    digits.get(..length)
}
