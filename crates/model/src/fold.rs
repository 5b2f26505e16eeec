//! Text folding (removal of case and accents), and splitting into words.
//!
//! Indexes store the results, so they must be the same on every node and in every release.

use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

/// Returns a text in NFKD and lower case, without the accents of Latin, Greek and Cyrillic letters. The marks of other
/// scripts stay: many of them are vowels.
pub fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(text.len());
    for letter in text.nfkd().flat_map(char::to_lowercase) {
        match letter {
            // The Cyrillic short i is a letter of its own.
            '\u{306}' if folded.ends_with('и') => folded.push(letter),
            '\u{300}'..='\u{36f}' | '\u{1ab0}'..='\u{1aff}' | '\u{1dc0}'..='\u{1dff}' | '\u{fe20}'..='\u{fe2f}' => {}
            'ß' => folded.push_str("ss"),
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'þ' => folded.push_str("th"),
            'đ' | 'ð' => folded.push('d'),
            'ħ' => folded.push('h'),
            'ı' => folded.push('i'),
            'ł' => folded.push('l'),
            'ø' => folded.push('o'),
            'ŧ' => folded.push('t'),
            'ς' => folded.push('σ'),
            _ => folded.push(letter),
        }
    }
    folded
}

/// Returns the folded words of a text: its runs of letters, digits and marks.
pub fn words(text: &str) -> Vec<String> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !is_combining_mark(letter);
    fold(text).split(is_separator).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_folding_removes_case_and_accents() {
        let cases = [
            ("Änne A\u{308}NNE", "anne anne"),
            ("Straße STRAẞE", "strasse strasse"),
            ("Łukasz Dvořák", "lukasz dvorak"),
            ("Søren Ærø Œuvre Þórður Đặng", "soren aero oeuvre thordur dang"),
            ("İstanbul Işık", "istanbul isik"),
            ("ΟΔΥΣΣΕΎΣ Οδυσσεύς", "οδυσσευσ οδυσσευσ"),
            ("Пётр Май", "петр маи\u{306}"),
            ("ﬁ Ａ１", "fi a1"),
        ];
        for (text, expected) in cases {
            assert_eq!(fold(text), expected);
        }
        for (a, b) in [("कुल", "कल"), ("ก็", "ก"), ("が", "か")] {
            assert_ne!(fold(a), fold(b));
        }
        assert_eq!(words("Anne-Marie  O'Müller, 3. OG"), ["anne", "marie", "o", "muller", "3", "og"]);
        assert_eq!(words("हिन्दी नाम").len(), 2);
    }

    /// A later Unicode version assigns more characters. `fold` and `words` must continue to treat those as unassigned,
    /// or indexes retain entries that no write removes.
    #[test]
    fn unicode_version_used_by_stored_indexes_is_unchanged() {
        assert_eq!((unicode_normalization::UNICODE_VERSION, char::UNICODE_VERSION), ((18, 0, 0), (17, 0, 0)));
    }
}
