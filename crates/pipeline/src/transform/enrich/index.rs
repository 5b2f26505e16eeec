//! The rows of a list in memory, by key. Rows with equal values are stored once.

use super::numbers::{Column, Mark};
use super::prefixes;
use super::ranges::{self, Range, Ranges};
use super::shape::{BadLine, COUNTRY, LISTED, Matches, Shape, fold, quoted};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The maximum number of rows in a list, and of prefixes in them.
const ROWS_MAX: u32 = 10_000_000;
/// The maximum length of a country, in bytes.
const COUNTRY_BYTES_MAX: usize = 64;
/// A number without `+` or `00` that has fewer digits is an extension or a short code, and has no calling code.
const NUMBER_DIGITS_MIN: usize = 7;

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
    numbers: BTreeMap<String, Mark>,
    is_marking: bool,
    /// The number of rows in the file.
    pub(super) count: u32,
}

impl Index {
    pub(super) fn find(&self, value: &str) -> Option<Row> {
        let row = match self.matches {
            Matches::Same => *self.texts.get(fold(value).as_str())?,
            Matches::Exactly => *self.texts.get(value)?,
            Matches::Network => self.ranges.find(ranges::bits(ranges::address(value)?))?,
            Matches::Prefix => self.find_prefix(value)?,
        };
        let mut row: Row = serde_json::from_str(&self.rows[row as usize]).ok()?;
        // A text that is no number in a column of numbers is a placeholder.
        row.retain_mut(|(column, value)| {
            let (Some(mark), Some(text)) = (self.numbers.get(column.as_str()), value.as_str()) else { return true };
            let Some(number) = mark.read(text) else { return false };
            *value = Value::Number(number);
            true
        });
        row.extend(self.is_marking.then(|| (LISTED.to_owned(), Value::Bool(true))));
        Some(row)
    }

    fn find_prefix(&self, value: &str) -> Option<u32> {
        // The number may be the user of a URI: `sip:+49…@host;user=phone`.
        let user = value.split(['@', ';']).next()?.rsplit(':').next()?;
        let (digits, is_international) = prefixes::digits(user)?;
        let shortest = if is_international || digits.len() >= NUMBER_DIGITS_MIN { 1 } else { digits.len() };
        let mut lengths = (shortest..=digits.len().min(prefixes::DIGITS_MAX)).rev();
        lengths.find_map(|length| self.texts.get(&digits[..length]).copied())
    }
}

/// An index that is being filled.
pub(super) struct Builder<'a> {
    shape: &'a Shape,
    index: Index,
    ranges: Vec<Range>,
    known: HashMap<Arc<str>, u32>,
    evidence: BTreeMap<String, Column>,
    prefix_count: u32,
    has_values: bool,
    /// Whether the file separates cells by semicolons, as those with decimal commas do.
    pub(super) has_semicolons: bool,
}

impl<'a> Builder<'a> {
    pub(super) fn new(shape: &'a Shape) -> Self {
        let index = Index { matches: shape.matches, ..Index::default() };
        let ranges = Vec::new();
        let known = HashMap::new();
        let evidence = BTreeMap::new();
        Self { shape, index, ranges, known, evidence, prefix_count: 0, has_values: false, has_semicolons: false }
    }

    /// Adds a row. `range_end` is the end of the range that begins at `key`. Of rows with the same key the first
    /// counts. `line` locates the row in an error of [`Self::finish`].
    pub(super) fn add(
        &mut self,
        line: u64,
        key: &str,
        last: Option<&str>,
        cells: Vec<(&str, Value)>,
    ) -> Result<(), String> {
        if self.index.count == ROWS_MAX {
            return Err(format!("more than {ROWS_MAX} rows"));
        }
        let row = self.row(line, cells)?;
        let place = self.index.count;
        self.index.count += 1;
        let text = match self.shape.matches {
            Matches::Same => fold(key),
            Matches::Exactly => key.to_owned(),
            Matches::Prefix => return prefixes::read(key, |prefix| self.add_prefix(prefix, row)),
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

    fn add_prefix(&mut self, prefix: String, row: u32) -> Result<(), String> {
        if self.prefix_count == ROWS_MAX {
            return Err(format!("more than {ROWS_MAX} prefixes"));
        }
        self.prefix_count += 1;
        self.index.texts.entry(prefix.into()).or_insert(row);
        Ok(())
    }

    /// Returns the number of the row with these values, and stores it if it is new.
    fn row(&mut self, line: u64, mut cells: Vec<(&str, Value)>) -> Result<u32, String> {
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
        cells.iter().try_for_each(|(column, value)| self.check(line, column, value))?;
        let json: Arc<str> = json.into();
        let row: u32 = self.index.rows.len() as u32;
        self.index.rows.push(Arc::clone(&json));
        self.known.insert(json, row);
        Ok(row)
    }

    fn check(&mut self, line: u64, column: &str, value: &Value) -> Result<(), String> {
        self.has_values = true;
        if self.shape.is_countries && value.as_str().is_none_or(|text| text.len() > COUNTRY_BYTES_MAX) {
            return Err(format!("a {COUNTRY} is a text of at most {COUNTRY_BYTES_MAX} bytes, such as \"DE\""));
        }
        self.evidence.entry(column.to_owned()).or_default().add(line, value);
        Ok(())
    }

    /// Builds the index. With `has_header`, the file has an ordinary header row: its cells stay texts unless the
    /// settings say otherwise, and a match adds only them, without the column `listed`.
    pub(super) fn finish(self, has_header: bool) -> Result<Index, BadLine> {
        let Self { shape, mut index, ranges, evidence, has_values, has_semicolons, .. } = self;
        index.ranges = Ranges::new(ranges);
        if shape.is_countries {
            return if has_values { Ok(index) } else { Err((1, format!("no row has a '{COUNTRY}'"))) };
        }
        let is_rates = shape.matches == Matches::Prefix;
        for (name, column) in evidence {
            let mark = column.mark(&name, has_semicolons);
            // Rules compare rates as numbers, and would silently miss all of them as texts.
            if shape.numbers.contains(&name) || (is_rates && column.has_fraction) {
                index.numbers.insert(name, mark?);
            } else if (is_rates || !has_header) && column.has_number && (has_semicolons || !column.has_comma) {
                index.numbers.extend(mark.ok().map(|mark| (name, mark)));
            }
        }
        let is_wanted = !has_header || index.columns.is_empty() || !shape.columns.is_empty();
        index.is_marking = is_wanted && shape.wants(LISTED) && index.columns.insert(LISTED.to_owned());
        Ok(index)
    }
}
