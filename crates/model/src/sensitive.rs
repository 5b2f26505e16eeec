//! Finds and masks card, bank account and social insurance numbers in data that leaves the platform.
//!
//! A number counts only as a whole word with a valid form and check digit, so that ids and hashes stay as they are.

use serde_json::Value;
use std::collections::BTreeSet;

/// The category for which a recipient gets card numbers and IBANs unmasked.
pub const PAYMENT: &str = "payment";
/// The category for which a recipient gets national insurance and social security numbers unmasked.
pub const GOVERNMENT_ID: &str = "government-id";
/// The start of the placeholder for a number, as in `[masked card]`.
pub const MASK_PREFIX: &str = "[masked ";
/// The possible lengths of a card number, in digits (ISO/IEC 7812-1).
const CARD_DIGITS: std::ops::RangeInclusive<usize> = 13..=19;
/// The lengths of IBANs, each with the countries that use it (ISO 13616).
const IBAN_LENGTHS: [(usize, &str); 17] = [
    (15, "NO"),
    (16, "BE"),
    (18, "DK FI FK FO GL NL"),
    (19, "MK SI"),
    (20, "AT BA EE KZ LT LU MN XK"),
    (21, "CH HR LI LV"),
    (22, "BG BH CR DE GB GE IE ME RS VA"),
    (23, "AE GI IL IQ TL"),
    (24, "AD CZ ES MD PK RO SA SE SK TN VG"),
    (25, "LY PT ST"),
    (26, "IS TR"),
    (27, "BI DJ FR GR IT MC MR SM"),
    (28, "AL AZ BY CY DO GT HN HU LB NI PL SV"),
    (29, "BR EG PS QA UA"),
    (30, "JO KW MU"),
    (31, "MT SC"),
    (32, "LC"),
];

/// A kind of number: its name, its category, and a function that returns the length of such a number at the start of a
/// non-empty text.
type Pattern = (&'static str, &'static str, fn(&[u8]) -> Option<usize>);

const PATTERNS: [Pattern; 4] = [
    ("iban", PAYMENT, iban_length),
    ("card", PAYMENT, issued_card_length),
    ("national insurance number", GOVERNMENT_ID, national_insurance_length),
    ("social security number", GOVERNMENT_ID, social_security_length),
];

/// Masks the numbers that a recipient is not allowed to receive.
pub struct Masker {
    patterns: Vec<Pattern>,
    /// The kinds of numbers that were masked so far.
    pub masked_kinds: BTreeSet<&'static str>,
}

impl Masker {
    /// Returns a masker for all categories except these, for which the recipient is registered.
    pub fn except<'a>(categories: impl IntoIterator<Item = &'a str>) -> Self {
        let allowed: Vec<&str> = categories.into_iter().collect();
        let patterns = PATTERNS.into_iter().filter(|(_, category, _)| !allowed.contains(category)).collect();
        Self { patterns, masked_kinds: BTreeSet::new() }
    }

    /// Returns a masker that masks nothing.
    pub fn disabled() -> Self {
        Self::except([PAYMENT, GOVERNMENT_ID])
    }

    pub fn is_disabled(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Masks the numbers in a text. Returns whether there were any.
    pub fn mask_text(&mut self, text: &mut String) -> bool {
        let bytes = text.as_bytes();
        let mut masked = String::new();
        let mut copied = 0;
        let mut offset = 0;
        while offset < bytes.len() {
            let Some((name, length)) = self.number_at(bytes, offset) else {
                offset += 1;
                continue;
            };
            self.masked_kinds.insert(name);
            masked.extend([&text[copied..offset], MASK_PREFIX, name, "]"]);
            offset += length;
            copied = offset;
        }
        if copied > 0 {
            *text = masked + &text[copied..];
        }
        copied > 0
    }

    /// Masks the numbers in all strings, numbers and keys of a JSON value. Returns whether there were any.
    pub fn mask_json(&mut self, value: &mut Value) -> bool {
        let mut is_masked = false;
        match value {
            Value::String(text) => is_masked = self.mask_text(text),
            Value::Number(number) => {
                let mut text = number.to_string();
                is_masked = self.mask_text(&mut text);
                if is_masked {
                    *value = text.into();
                }
            }
            Value::Array(values) => values.iter_mut().for_each(|value| is_masked |= self.mask_json(value)),
            Value::Object(members) => {
                // Different keys can mask to the same text. Numbering them keeps all values.
                let mut repeats = 1;
                for (mut name, mut value) in std::mem::take(members) {
                    is_masked |= self.mask_text(&mut name) | self.mask_json(&mut value);
                    let mut unique_name = name.clone();
                    while members.contains_key(&unique_name) {
                        repeats += 1;
                        unique_name = format!("{name} ({repeats})");
                    }
                    members.insert(unique_name, value);
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
        is_masked
    }

    /// Returns the kinds of numbers that were masked, separated by commas.
    pub fn summary(&self) -> String {
        self.masked_kinds.iter().copied().collect::<Vec<_>>().join(", ")
    }

    fn number_at(&self, bytes: &[u8], offset: usize) -> Option<(&'static str, usize)> {
        let (before, rest) = bytes.split_at(offset);
        let starts_word = match before {
            // A line of JSON has escapes such as `\n`.
            [.., b'\\', _] | [] => true,
            // Digits after a decimal point are not a card number.
            [.., b'0'..=b'9', b'.'] => !rest[0].is_ascii_digit(),
            [.., last] => !last.is_ascii_alphanumeric(),
        };
        if !starts_word || !rest[0].is_ascii_alphanumeric() {
            return None;
        }
        let ends_word = |length: &usize| !rest.get(*length).is_some_and(u8::is_ascii_alphanumeric);
        self.patterns.iter().find_map(|(name, _, length)| Some((*name, length(rest).filter(ends_word)?)))
    }
}

/// Returns the length of the longest card number at the beginning.
///
/// Digits may be grouped by single spaces or hyphens. A card number consists of whole groups, begins with a digit that
/// issuers use, and has a valid check digit.
fn card_length(bytes: &[u8]) -> Option<usize> {
    if !(b'2'..=b'6').contains(bytes.first()?) {
        return None;
    }
    let mut digits = Vec::with_capacity(*CARD_DIGITS.end());
    let mut length = None;
    let mut offset = 0;
    while offset < bytes.len() && digits.len() < *CARD_DIGITS.end() {
        if bytes[offset].is_ascii_digit() {
            digits.push(bytes[offset] - b'0');
            let ends_group = !bytes.get(offset + 1).is_some_and(u8::is_ascii_digit);
            // The last group has at least four digits: in `4111 1111 1111 1111 22` the number ends before `22`.
            if ends_group
                && CARD_DIGITS.contains(&digits.len())
                && is_luhn_valid(&digits)
                && bytes[offset - 3..=offset].iter().all(u8::is_ascii_digit)
            {
                length = Some(offset + 1);
            }
        } else {
            let is_separator =
                matches!(bytes[offset], b' ' | b'-') && bytes.get(offset + 1).is_some_and(u8::is_ascii_digit);
            if !is_separator {
                break;
            }
        }
        offset += 1;
    }
    length
}

/// Verifies the check digit (ISO/IEC 7812-1, annex B).
pub fn is_luhn_valid(digits: &[u8]) -> bool {
    let sum: u32 = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(index, digit)| {
            let digit = u32::from(*digit);
            if index % 2 == 1 { digit * 2 - if digit > 4 { 9 } else { 0 } } else { digit }
        })
        .sum();
    sum.is_multiple_of(10)
}

/// Returns the length of the card number at the beginning. Below 16 digits, only American Express and Diners Club
/// count. Otherwise one telephone number or IMEI in ten would be masked.
pub fn issued_card_length(bytes: &[u8]) -> Option<usize> {
    let length = card_length(bytes)?;
    let digits = bytes[..length].iter().filter(|byte| byte.is_ascii_digit()).count();
    matches!((digits, bytes[0], bytes[1]), (16.., _, _) | (15, b'3', b'4' | b'7') | (14, b'3', b'0' | b'6' | b'8'))
        .then_some(length)
}

fn iban_length(bytes: &[u8]) -> Option<usize> {
    let [first, second, b'0'..=b'9', b'0'..=b'9', ..] = bytes else { return None };
    let is_country =
        |code: &str| first.is_ascii_alphabetic() && code.as_bytes().eq_ignore_ascii_case(&[*first, *second]);
    let (count, _) = IBAN_LENGTHS.iter().find(|(_, countries)| countries.split(' ').any(is_country))?;
    let (iban, length) = take_alphanumerics(bytes, *count)?;
    // ISO 7064, MOD 97-10: the first four characters go last, and the letters count from 10.
    let remainder = iban[4..].iter().chain(&iban[..4]).fold(0_u32, |remainder, byte| match byte {
        b'0'..=b'9' => (remainder * 10 + u32::from(byte - b'0')) % 97,
        _ => (remainder * 100 + u32::from(byte - b'A') + 10) % 97,
    });
    (remainder == 1).then_some(length)
}

/// Finds a British number: two letters that are allocated, six digits, and one of `A` to `D`.
fn national_insurance_length(bytes: &[u8]) -> Option<usize> {
    if !bytes[0].is_ascii_alphabetic() || !matches!(bytes.get(2), Some(b' ' | b'0'..=b'9')) {
        return None;
    }
    let (number, length) = take_alphanumerics(bytes, 9)?;
    let prefix = &number[..2];
    let digits = &number[2..8];
    let is_allocated = prefix.iter().all(|letter| letter.is_ascii_alphabetic() && !b"DFIQUV".contains(letter))
        && prefix[1] != b'O'
        && ["BG", "GB", "KN", "NK", "NT", "TN", "ZZ"].iter().all(|unused| unused.as_bytes() != prefix);
    (is_allocated && digits.iter().all(u8::is_ascii_digit) && b"ABCD".contains(&number[8])).then_some(length)
}

/// Finds a number of the United States, `123-45-6789`. Without its hyphens it cannot be told from other numbers.
fn social_security_length(bytes: &[u8]) -> Option<usize> {
    let number = bytes.get(..11)?;
    let fits =
        |(offset, byte): (usize, &u8)| if offset == 3 || offset == 6 { *byte == b'-' } else { byte.is_ascii_digit() };
    let is_unassigned = matches!(number, [b'9', ..] | [b'6', b'6', b'6', ..])
        || number.split(|byte| *byte == b'-').any(|group| group.iter().all(|digit| *digit == b'0'));
    (number.iter().enumerate().all(fits) && !is_unassigned).then_some(number.len())
}

/// Returns the first `count` letters and digits in upper case, and their length with the spaces or hyphens among them.
fn take_alphanumerics(bytes: &[u8], count: usize) -> Option<(Vec<u8>, usize)> {
    let mut characters = Vec::with_capacity(count);
    let mut offset = 0;
    while characters.len() < count {
        offset += usize::from(matches!(bytes.get(offset), Some(b' ' | b'-')));
        characters.push(bytes.get(offset).filter(|byte| byte.is_ascii_alphanumeric())?.to_ascii_uppercase());
        offset += 1;
    }
    Some((characters, offset))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn mask(allowed: &[&str], text: &str) -> String {
        let mut text = text.to_owned();
        Masker::except(allowed.iter().copied()).mask_text(&mut text);
        text
    }

    #[test]
    fn masker_hides_valid_sensitive_numbers_in_any_digit_grouping() {
        let cases = [
            ("é4111 1111 1111 1111é, 340000000000009", "é[masked card]é, [masked card]"),
            (r"paid\n4111-1111-1111-1111", r"paid\n[masked card]"),
            ("to DE89 3704 0044 0532 0130 00 now", "to [masked iban] now"),
            ("gb29nwbk60161331926819;NO9386011117947", "[masked iban];[masked iban]"),
            ("AB 12 34 56 C, ab123456c", "[masked national insurance number], [masked national insurance number]"),
            ("ssn=219-09-9999.", "ssn=[masked social security number]."),
        ];
        for (text, expected) in cases {
            assert_eq!(mask(&[], text), expected);
        }
    }

    #[test]
    fn masker_leaves_invalid_numbers_and_ids_unchanged() {
        let cards = ["4111111111111112", "af4111111111111111", "4111111111111111af", "0.4111111111111111"];
        let others = ["+4222222222222", "DE88370400440532013000", "QQ123456C", "GB123456A"];
        for text in cards.into_iter().chain(others).chain(["666-12-3456", "219-00-9999", "2026-12-18"]) {
            assert_eq!(mask(&[], text), text);
        }
    }

    #[test]
    fn masking_leaves_allowed_kinds_of_sensitive_data_unchanged() {
        let text = "4111111111111111 and 219-09-9999";
        assert_eq!(mask(&[PAYMENT], text), "4111111111111111 and [masked social security number]");
        assert_eq!(mask(&[GOVERNMENT_ID], text), "[masked card] and 219-09-9999");
    }

    #[test]
    fn masker_covers_json_numbers_arrays_and_keys() {
        let mut value = json!({"n": 4_111_111_111_111_111_u64, "list": ["219-09-9999", 5], "AB123456C": null});
        assert!(Masker::except([]).mask_json(&mut value));
        let expected = json!({"n": "[masked card]", "list": ["[masked social security number]", 5],
            "[masked national insurance number]": null});
        assert_eq!(value, expected);
    }

    #[test]
    fn masking_keeps_both_json_entries_when_masked_keys_collide() {
        let mut value = json!({"4111111111111111": 1, "5555555555554444": 2});
        assert!(Masker::except([]).mask_json(&mut value));
        assert_eq!(value, json!({"[masked card]": 1, "[masked card] (2)": 2}));
    }

    proptest! {
        #[test]
        fn mask_text_reports_whether_text_changed(text in r"([0-9ABCDE +.\\é-]|DE89|NO93|4111){0,40}") {
            let mut after = text.clone();
            let is_masked = Masker::except([]).mask_text(&mut after);
            prop_assert_eq!(is_masked, after != text);
        }
    }
}
