//! The rows of a list in memory, by key. Rows with equal values are stored once.

use super::ranges::{self, Range, Ranges};
use super::shape::{COUNTRY, LISTED, Matches, Shape, fold, quoted};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The maximum number of rows in a list.
const ROWS_MAX: u32 = 10_000_000;
/// The maximum length of a country, in bytes.
const COUNTRY_BYTES_MAX: usize = 64;
/// The maximum number of digits in a prefix, as in a whole number of E.164.
const PREFIX_DIGITS_MAX: usize = 15;
/// A number without `+` or `00` that has fewer digits is an extension or a short code, and has no calling code.
const NUMBER_DIGITS_MIN: usize = 7;
/// The maximum length of a cell that is read as a number. Longer ones would be rounded.
const NUMBER_BYTES_MAX: usize = 17;

/// The values of a row with their columns.
pub(super) type Row = Vec<(String, Value)>;

#[derive(Debug, Default)]
pub(super) struct Index {
    matches: Matches,
    texts: HashMap<Box<str>, u32>,
    ranges: Ranges,
    /// Each distinct [`Row`] as JSON, which takes a fraction of the memory.
    rows: Vec<Arc<str>>,
    /// The columns that rows can add.
    pub(super) columns: BTreeSet<String>,
    /// The columns whose texts are added as numbers.
    numbers: BTreeSet<String>,
    is_marking: bool,
    /// The number of rows in the file.
    pub(super) count: u32,
}

impl Index {
    pub(super) fn find(&self, value: &str) -> Option<Row> {
        let row = match self.matches {
            Matches::Same => *self.texts.get(fold(value).as_str())?,
            Matches::Exactly => *self.texts.get(value)?,
            Matches::Network => self.ranges.find(ranges::bits(value.parse().ok()?))?,
            Matches::Prefix => self.find_prefix(value)?,
        };
        let mut row: Row = serde_json::from_str(&self.rows[row as usize]).ok()?;
        for (_, value) in row.iter_mut().filter(|(column, _)| self.numbers.contains(column)) {
            if let Some(number) = value.as_str().and_then(|text| number(text, true)) {
                *value = number;
            }
        }
        row.extend(self.is_marking.then(|| (LISTED.to_owned(), Value::Bool(true))));
        Some(row)
    }

    fn find_prefix(&self, value: &str) -> Option<u32> {
        // The number may be the user of a URI: `sip:+49…@host;user=phone`.
        let user = value.split(['@', ';']).next()?.rsplit(':').next()?;
        let (digits, is_international) = digits(user)?;
        let shortest = if is_international || digits.len() >= NUMBER_DIGITS_MIN { 1 } else { digits.len() };
        let mut lengths = (shortest..=digits.len().min(PREFIX_DIGITS_MAX)).rev();
        lengths.find_map(|length| self.texts.get(&digits[..length]).copied())
    }
}

/// An index that is being filled.
pub(super) struct Builder<'a> {
    shape: &'a Shape,
    index: Index,
    ranges: Vec<Range>,
    known: HashMap<Arc<str>, u32>,
    /// The columns with a value that is no number.
    worded: BTreeSet<String>,
    has_values: bool,
    /// Whether `0,5` is a number, as in files that separate cells by semicolons.
    pub(super) has_decimal_comma: bool,
}

impl<'a> Builder<'a> {
    pub(super) fn new(shape: &'a Shape) -> Self {
        let index = Index { matches: shape.matches, ..Index::default() };
        let (ranges, known, worded) = (Vec::new(), HashMap::new(), BTreeSet::new());
        Self { shape, index, ranges, known, worded, has_values: false, has_decimal_comma: false }
    }

    /// Adds a row. `last` is the end of the range that begins at `key`. Of rows with the same key the first counts.
    pub(super) fn add(&mut self, key: &str, last: Option<&str>, cells: Vec<(&str, Value)>) -> Result<(), String> {
        if self.index.count == ROWS_MAX {
            return Err(format!("more than {ROWS_MAX} rows"));
        }
        let (row, place) = (self.row(cells)?, self.index.count);
        self.index.count += 1;
        let text = match self.shape.matches {
            Matches::Same => fold(key),
            Matches::Exactly => key.to_owned(),
            Matches::Prefix => {
                let prefix = digits(key.trim_end_matches('*')).filter(|(digits, _)| digits.len() <= PREFIX_DIGITS_MAX);
                prefix.ok_or_else(|| format!("{} is not the beginning of a telephone number", quoted(key)))?.0
            }
            Matches::Network => {
                let bounds = last.map_or_else(|| ranges::bounds(key.trim()), |last| ranges::between(key, last));
                let bounds = bounds.ok_or_else(|| match last {
                    Some(last) => format!("{} to {} is not a range of IP addresses", quoted(key), quoted(last)),
                    None => format!("{} is not an IP address or network", quoted(key)),
                })?;
                self.ranges.push(Range { bounds, place, row });
                return Ok(());
            }
        };
        self.index.texts.entry(text.into()).or_insert(row);
        Ok(())
    }

    /// Returns the number of the row with these values, and stores it if it is new.
    fn row(&mut self, mut cells: Vec<(&str, Value)>) -> Result<u32, String> {
        cells.retain(|(column, _)| self.shape.wants(column));
        for (column, _) in &cells {
            if !self.index.columns.contains(*column) {
                self.index.columns.insert((*column).to_owned());
            }
        }
        cells.retain(|(_, value)| value.as_str() != Some(""));
        let json = serde_json::to_string(&cells).map_err(|error| error.to_string())?;
        if let Some(row) = self.known.get(json.as_str()) {
            return Ok(*row);
        }
        cells.iter().try_for_each(|(column, value)| self.check(column, value))?;
        let (json, row): (Arc<str>, u32) = (json.into(), self.index.rows.len() as u32);
        self.index.rows.push(Arc::clone(&json));
        self.known.insert(json, row);
        Ok(row)
    }

    fn check(&mut self, column: &str, value: &Value) -> Result<(), String> {
        self.has_values = true;
        if self.shape.is_countries && value.as_str().is_none_or(|text| text.len() > COUNTRY_BYTES_MAX) {
            return Err(format!("a {COUNTRY} is a text of at most {COUNTRY_BYTES_MAX} bytes, such as \"DE\""));
        }
        let Some(text) = value.as_str() else { return Ok(()) };
        if self.worded.contains(column) || number(text, self.has_decimal_comma).is_some() {
            return Ok(());
        }
        if self.shape.numbers.iter().any(|name| name == column) {
            return Err(format!("{} in the column {} is not a number", quoted(text), quoted(column)));
        }
        self.worded.insert(column.to_owned());
        Ok(())
    }

    /// `has_header` says that the file names its columns in the usual way. Its cells then stay texts unless the
    /// settings say otherwise, and a match adds only them.
    pub(super) fn finish(self, has_header: bool) -> Result<Index, String> {
        let Self { shape, mut index, ranges, worded, has_values, .. } = self;
        index.ranges = Ranges::new(ranges);
        if shape.is_countries {
            return if has_values { Ok(index) } else { Err(format!("no row has a '{COUNTRY}'")) };
        }
        index.numbers = shape.numbers.iter().cloned().collect();
        if !has_header || shape.matches == Matches::Prefix {
            index.numbers.extend(index.columns.difference(&worded).cloned());
        }
        let is_wanted = !has_header || index.columns.is_empty() || !shape.columns.is_empty();
        index.is_marking = is_wanted && shape.wants(LISTED) && index.columns.insert(LISTED.to_owned());
        Ok(index)
    }
}

/// Returns the digits of a telephone number without `+` or `00`, and whether it had one of them.
fn digits(text: &str) -> Option<(String, bool)> {
    let mut text = text.replace("(0)", "");
    text.retain(|character| !character.is_whitespace() && !"-./()".contains(character));
    let rest = text.strip_prefix('+').or_else(|| text.strip_prefix("00"));
    let digits = rest.unwrap_or(&text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| (digits.to_owned(), rest.is_some()))
}

/// Reads a decimal number. Texts such as `007`, `+49` and `12e4` are codes.
fn number(text: &str, has_decimal_comma: bool) -> Option<Value> {
    let fits = |byte: u8| byte.is_ascii_digit() || b".-".contains(&byte) || (byte == b',' && has_decimal_comma);
    if text.len() > NUMBER_BYTES_MAX || !text.bytes().all(fits) {
        return None;
    }
    let zero = if text.starts_with(['.', ',']) { "0" } else { "" };
    serde_json::from_str(&format!("{zero}{}", text.replace(',', "."))).ok()
}
