//! The rows of a list in memory, by key. Rows with equal values are stored once.

use super::numbers::{ColumnStats, DecimalMark};
use super::prefixes;
use super::ranges::{self, AddressRange, RangeIndex};
use super::settings::{
    COUNTRY_COLUMN, LISTED_COLUMN, ListLineError, ListSettings, MatchMode, fold_case, quote_excerpt,
};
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
pub(super) type ListRow = Vec<(String, Value)>;

#[derive(Debug, Default)]
pub(super) struct ListIndex {
    mode: MatchMode,
    texts: HashMap<Box<str>, u32>,
    ranges: RangeIndex,
    /// Each distinct [`ListRow`] as JSON, which takes a fraction of the memory.
    rows: Vec<Arc<str>>,
    /// The columns that rows can add.
    pub(super) columns: BTreeSet<String>,
    /// The columns whose texts are added as numbers.
    numeric_columns: BTreeMap<String, DecimalMark>,
    adds_listed_column: bool,
    /// The number of rows in the file.
    pub(super) row_count: u32,
}

impl ListIndex {
    pub(super) fn find(&self, value: &str) -> Option<ListRow> {
        let row = match self.mode {
            MatchMode::Same => *self.texts.get(fold_case(value).as_str())?,
            MatchMode::Exactly => *self.texts.get(value)?,
            MatchMode::Network => self.ranges.find(ranges::to_bits(ranges::parse_address(value)?))?,
            MatchMode::Prefix => self.find_prefix(value)?,
        };
        let mut row: ListRow = serde_json::from_str(&self.rows[row as usize]).ok()?;
        // A text that is no number in a column of numbers is a placeholder.
        row.retain_mut(|(column, value)| {
            let (Some(mark), Some(text)) = (self.numeric_columns.get(column.as_str()), value.as_str()) else {
                return true;
            };
            let Some(number) = mark.parse(text) else { return false };
            *value = Value::Number(number);
            true
        });
        row.extend(self.adds_listed_column.then(|| (LISTED_COLUMN.to_owned(), Value::Bool(true))));
        Some(row)
    }

    fn find_prefix(&self, value: &str) -> Option<u32> {
        // The number may be the user of a URI: `sip:+49…@host;user=phone`.
        let user = value.split(['@', ';']).next()?.rsplit(':').next()?;
        let (digits, is_international) = prefixes::parse_digits(user)?;
        let shortest = if is_international || digits.len() >= NUMBER_DIGITS_MIN { 1 } else { digits.len() };
        let mut lengths = (shortest..=digits.len().min(prefixes::DIGITS_MAX)).rev();
        lengths.find_map(|length| self.texts.get(&digits[..length]).copied())
    }
}

/// An index that is being filled.
pub(super) struct ListIndexBuilder<'a> {
    settings: &'a ListSettings,
    index: ListIndex,
    ranges: Vec<AddressRange>,
    row_numbers: HashMap<Arc<str>, u32>,
    column_stats: BTreeMap<String, ColumnStats>,
    prefix_count: u32,
    has_values: bool,
    /// Whether the file separates cells by semicolons, as those with decimal commas do.
    pub(super) has_semicolons: bool,
}

impl<'a> ListIndexBuilder<'a> {
    pub(super) fn new(settings: &'a ListSettings) -> Self {
        let index = ListIndex { mode: settings.matches, ..ListIndex::default() };
        let ranges = Vec::new();
        let row_numbers = HashMap::new();
        let column_stats = BTreeMap::new();
        Self {
            settings,
            index,
            ranges,
            row_numbers,
            column_stats,
            prefix_count: 0,
            has_values: false,
            has_semicolons: false,
        }
    }

    /// Adds a row. `range_end` is the end of the range that begins at `key`. Of rows with the same key the first
    /// counts. `line` locates the row in an error of [`Self::finish`].
    pub(super) fn add(
        &mut self,
        line: u64,
        key: &str,
        range_end: Option<&str>,
        cells: Vec<(&str, Value)>,
    ) -> Result<(), String> {
        if self.index.row_count == ROWS_MAX {
            return Err(format!("more than {ROWS_MAX} rows"));
        }
        let row = self.intern_row(line, cells)?;
        let position = self.index.row_count;
        self.index.row_count += 1;
        let text = match self.settings.matches {
            MatchMode::Same => fold_case(key),
            MatchMode::Exactly => key.to_owned(),
            MatchMode::Prefix => return prefixes::for_each_prefix(key, |prefix| self.add_prefix(prefix, row)),
            MatchMode::Network => {
                let bounds = range_end.map_or_else(
                    || ranges::parse_bounds(key.trim()),
                    |range_end| ranges::parse_endpoints(key, range_end),
                );
                let bounds = bounds.ok_or_else(|| match range_end {
                    Some(range_end) => {
                        format!("{} to {} is not a range of IP addresses", quote_excerpt(key), quote_excerpt(range_end))
                    }
                    None => format!("{} is not an IP address or network", quote_excerpt(key)),
                })?;
                self.ranges.push(AddressRange { bounds, position, row });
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
    fn intern_row(&mut self, line: u64, mut cells: Vec<(&str, Value)>) -> Result<u32, String> {
        cells.retain(|(column, _)| self.settings.includes_column(column));
        for (column, _) in &cells {
            if !self.index.columns.contains(*column) {
                self.index.columns.insert((*column).to_owned());
            }
        }
        cells.retain(|(_, value)| value.as_str() != Some(""));
        let json = serde_json::to_string(&cells).map_err(|error| error.to_string())?;
        if let Some(row) = self.row_numbers.get(json.as_str()) {
            return Ok(*row);
        }
        cells.iter().try_for_each(|(column, value)| self.check_cell(line, column, value))?;
        let json: Arc<str> = json.into();
        let row: u32 = self.index.rows.len() as u32;
        self.index.rows.push(Arc::clone(&json));
        self.row_numbers.insert(json, row);
        Ok(row)
    }

    fn check_cell(&mut self, line: u64, column: &str, value: &Value) -> Result<(), String> {
        self.has_values = true;
        if self.settings.is_countries && value.as_str().is_none_or(|text| text.len() > COUNTRY_BYTES_MAX) {
            return Err(format!("a {COUNTRY_COLUMN} is a text of at most {COUNTRY_BYTES_MAX} bytes, such as \"DE\""));
        }
        self.column_stats.entry(column.to_owned()).or_default().add(line, value);
        Ok(())
    }

    /// Builds the index. With `has_header`, the file has an ordinary header row: its cells stay texts unless the
    /// settings say otherwise, and a match adds only them, without the column `listed`.
    pub(super) fn finish(self, has_header: bool) -> Result<ListIndex, ListLineError> {
        let Self { settings, mut index, ranges, column_stats, has_values, has_semicolons, .. } = self;
        index.ranges = RangeIndex::new(ranges);
        if settings.is_countries {
            return if has_values { Ok(index) } else { Err((1, format!("no row has a '{COUNTRY_COLUMN}'"))) };
        }
        let is_rates = settings.matches == MatchMode::Prefix;
        for (name, column) in column_stats {
            let mark = column.infer_mark(&name, has_semicolons);
            // Rules compare rates as numbers, and would silently miss all of them as texts.
            if settings.numbers.contains(&name) || (is_rates && column.has_fraction) {
                index.numeric_columns.insert(name, mark?);
            } else if (is_rates || !has_header) && column.has_number && (has_semicolons || !column.has_comma) {
                index.numeric_columns.extend(mark.ok().map(|mark| (name, mark)));
            }
        }
        let needs_marker = !has_header || index.columns.is_empty() || !settings.columns.is_empty();
        index.adds_listed_column =
            needs_marker && settings.includes_column(LISTED_COLUMN) && index.columns.insert(LISTED_COLUMN.to_owned());
        Ok(index)
    }
}
