//! Cells that fit their field, but probably mean something else. They are imported unchanged, with a warning.

use super::convert::Cell;
use super::texts::{has_word, is_telephone};
use std::collections::{BTreeMap, BTreeSet};

/// The marks that MySQL, PostgreSQL, SQL Server, their clients, R and Python write for a missing value.
const NULL_MARKERS: [&str; 11] =
    ["\\N", "NULL", "null", "(null)", "(NULL)", "<null>", "[NULL]", "[null]", "NA", "N/A", "None"];
/// Words in the names of columns with postal codes.
const POSTCODE_WORDS: [&str; 5] = ["zip", "zipcode", "postcode", "postal", "plz"];
/// The numbers of digits of a telephone number that is no extension.
const TELEPHONE_DIGITS: std::ops::RangeInclusive<usize> = 7..=15;
/// The numbers of digits of a code that can have lost its zeros. A spreadsheet shortens longer ones.
const CODE_DIGITS: std::ops::RangeInclusive<usize> = 3..=15;

/// The cells of a column that are suspicious for the same reason.
#[derive(Clone)]
struct Occurrences {
    count: u64,
    /// The line and the text of the first one.
    first: (u64, String),
}

/// The suspicious cells of a column, by reason.
#[derive(Clone, Default)]
pub(super) struct ColumnWarnings {
    nulls: Option<Occurrences>,
    garbled: Option<Occurrences>,
    /// Texts with spaces around them, or with control characters.
    untidy: Option<Occurrences>,
    /// Short whole numbers that end in `.0`. They are versions or grades if the column `has_fractions`.
    short_floats: Option<Occurrences>,
    has_fractions: bool,
    /// Long whole numbers that end in `.0`. The import removes that ending.
    long_floats: Option<Occurrences>,
    /// Texts of digits without a leading zero, by their length.
    unpadded: BTreeMap<usize, Option<Occurrences>>,
    /// The lengths of the texts of digits that have a leading zero.
    padded: BTreeSet<usize>,
}

impl ColumnWarnings {
    /// Checks a cell. `is_text` says that its field takes any text.
    pub(super) fn add(&mut self, line: u64, cell: &Cell, is_text: bool) {
        let Some(text) = cell.text().filter(|text| !text.is_empty()) else { return };
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_untidy = matches!(cell, Cell::Unquoted(whole) if whole.trim() != whole)
            || text.contains(|c: char| c.is_control() && !c.is_whitespace());
        self.has_fractions |= text.split_once('.').is_some_and(|(_, fraction)| is_digits(fraction) && fraction != "0");
        let occurrences = match text.strip_suffix(".0") {
            _ if NULL_MARKERS.contains(&text) => &mut self.nulls,
            _ if !is_text => return,
            _ if is_garbled(text) => &mut self.garbled,
            Some(whole) if is_digits(whole) && TELEPHONE_DIGITS.contains(&whole.len()) => &mut self.long_floats,
            Some(whole) if is_digits(whole) => &mut self.short_floats,
            _ if is_untidy => &mut self.untidy,
            _ if !is_digits(text) || !CODE_DIGITS.contains(&text.len()) => return,
            _ if text.starts_with('0') => {
                self.padded.insert(text.len());
                return;
            }
            _ => self.unpadded.entry(text.len()).or_default(),
        };
        occurrences.get_or_insert_with(|| Occurrences { count: 0, first: (line, text.to_owned()) }).count += 1;
    }

    /// Checks a key. Keys are trimmed, so spaces around one cause no warning.
    pub(super) fn add_key(&mut self, line: u64, cell: &Cell) {
        self.add(line, &Cell::Verbatim(cell.text().unwrap_or_default().to_owned()), true);
    }

    /// Returns the warnings about the column with this name.
    pub(super) fn describe(&self, name: &str) -> impl Iterator<Item = String> {
        let checks = [
            (self.nulls.clone(), "may stand for no value; --null TEXT reads such cells as empty"),
            (self.garbled.clone(), "may have been read in a wrong encoding before the file was saved"),
            (self.untidy.clone(), "may have stray spaces or control characters"),
            (
                self.short_floats.clone().filter(|_| !self.has_fractions),
                "may be a whole number to which a program added .0",
            ),
            (
                self.lost_leading_zeros(name),
                "may have lost a leading 0 or +; save the column as text, or give --keep-texts",
            ),
        ];
        checks.into_iter().filter_map(move |(occurrences, message)| {
            let Occurrences { count, first: (line, text) } = occurrences?;
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            Some(format!("{name}: '{text}' on line {line}{others} {message}"))
        })
    }

    /// Returns the cells that were probably stored as numbers, and so lost their leading zeros.
    fn lost_leading_zeros(&self, name: &str) -> Option<Occurrences> {
        let longest = self.unpadded.keys().chain(&self.padded).max().copied().unwrap_or(0);
        let is_short = |length: usize| {
            self.padded.range(length + 1..=length + 2).next().is_some()
                || is_telephone(name) && TELEPHONE_DIGITS.contains(&length)
                || has_word(name, &POSTCODE_WORDS) && (length + 1..=length + 2).contains(&longest)
        };
        let short = self.unpadded.iter().filter(|(length, _)| is_short(**length)).map(|(_, occurrences)| occurrences);
        let join =
            |a: Occurrences, b: Occurrences| Occurrences { count: a.count + b.count, first: a.first.min(b.first) };
        short.chain([&self.long_floats]).flatten().cloned().reduce(join)
    }
}

/// Whether a text has the replacement character, or an accented letter of UTF-8 that was read as Windows-1252.
fn is_garbled(text: &str) -> bool {
    let continues = |rest: &str| rest.starts_with(|c| matches!(c, '\u{a1}'..='\u{bf}' | 'Ÿ' | '„' | 'œ'));
    text.contains(char::REPLACEMENT_CHARACTER) || text.split('Ã').skip(1).any(continues)
}
