//! Parses line-based lists as their publishers write them: one value a line, or CSV. A CSV header may be an ordinary
//! row, be inside a comment, or be missing.

use super::index::{ListIndex, ListIndexBuilder};
use super::ranges;
use super::settings::{COUNTRY_COLUMN, LISTED_COLUMN, ListLineError, ListSettings, MatchMode, missing_column_message};
use events::source::text;
use serde_json::Value;
use sheets::framing::{DELIMITERS, Framing};
use sheets::header;
use std::net::IpAddr;

const COMMENT_PREFIXES: &[&str] = &["#", ";", "//"];
/// The lines to skip in lists of addresses or numbers: comments, and what Tor says about an exit beside its address.
const SKIPPED_PREFIXES: &[&str] = &["#", ";", "//", "ExitNode ", "Published ", "LastStatus "];
/// The words with which headers name a column of addresses or prefixes.
const KEY_WORDS: [&str; 12] =
    ["ip", "addr", "subnet", "netblock", "network", "cidr", "range", "start", "from", "prefix", "code", "number"];
/// The names that a hosts file has for the machine itself, besides those that begin with `ip6-`.
const LOCAL_NAMES: [&str; 6] = ["localhost", "localhost4", "localhost6", "local", "broadcasthost", "0.0.0.0"];
/// The number of rows by which a table is told from a list of values.
const SAMPLE_ROWS: usize = 20;
const KEY_ADVICE: &str = "if the list has a title or a header, set key to the name of the column to compare";

/// The rest of a text, and the number of its first line.
#[derive(Clone, Copy)]
struct RowCursor<'a> {
    rest: &'a [u8],
    line: u64,
}

impl<'a> RowCursor<'a> {
    /// Returns the next row that is not empty and begins with none of `skipped_prefixes`, with its line.
    fn next_row(&mut self, delimiter: Option<u8>, skipped_prefixes: &[&str]) -> Option<(u64, &'a [u8])> {
        while !self.rest.is_empty() {
            let remaining = self.rest;
            let line = self.line;
            let line_end = memchr::memchr(b'\n', remaining).map_or(remaining.len(), |index| index + 1);
            let start = remaining[..line_end].trim_ascii();
            let is_skipped =
                start.is_empty() || skipped_prefixes.iter().any(|prefix| start.starts_with(prefix.as_bytes()));
            let end = match delimiter.filter(|_| !is_skipped) {
                Some(delimiter) => Framing::Csv { delimiter }.record_end(remaining).unwrap_or(remaining.len()),
                None => line_end,
            };
            let (row, rest) = remaining.split_at(end);
            self.rest = rest;
            self.line = line + count_newlines(row);
            if !is_skipped {
                return Some((line, row));
            }
        }
        None
    }
}

/// The arrangement of a file's rows.
struct ListLayout<'a> {
    /// The rows after the header.
    rows: RowCursor<'a>,
    column_names: Vec<String>,
    /// The column of the key.
    key_column: usize,
    /// `None` if each line has one value.
    delimiter: Option<u8>,
    skipped_prefixes: &'static [&'static str],
    /// Whether a row of the file has the name of the key's column.
    has_header: bool,
    /// Whether the columns have only their numbers as names.
    is_numbered: bool,
}

/// Reads a list from its text, whose lines end with newlines.
pub(super) fn parse(text: &[u8], settings: &ListSettings) -> Result<ListIndex, ListLineError> {
    let mut layout = layout_from_header(text, settings).map_or_else(|| infer_layout(text, settings), Ok)?;
    let end_column = layout.range_end_column(settings)?;
    if settings.is_countries
        && layout.is_numbered
        && let Some(name) = layout.column_names.get_mut(end_column.unwrap_or(layout.key_column) + 1)
    {
        *name = COUNTRY_COLUMN.to_owned();
    }
    let mut builder = ListIndexBuilder::new(settings);
    builder.has_semicolons = layout.delimiter == Some(b';');
    let mut rows = layout.rows;
    let mut is_first = true;
    while let Some((line, row)) = rows.next_row(layout.delimiter, layout.skipped_prefixes) {
        let cells = layout.cells(row, settings);
        if cells.iter().all(String::is_empty) {
            continue;
        }
        let may_be_title = is_first && settings.key_name().is_none();
        let line_error = |reason: String| (line, if may_be_title { format!("{reason}: {KEY_ADVICE}") } else { reason });
        if cells.len() != layout.column_names.len() {
            return Err(line_error(format!(
                "has {} columns, and the list has {}",
                cells.len(),
                layout.column_names.len()
            )));
        }
        let key = &cells[layout.key_column];
        if let Some(mut names) =
            hosts_file_names(key).filter(|_| layout.delimiter.is_none() && settings.matches == MatchMode::Same)
        {
            names.try_for_each(|name| builder.add(line, name, None, Vec::new())).map_err(line_error)?;
        } else {
            let columns = layout.column_names.iter().zip(&cells).enumerate();
            let others = columns.filter(|(index, _)| *index != layout.key_column && Some(*index) != end_column);
            let values = others.map(|(_, (name, cell))| (name.as_str(), Value::from(cell.as_str()))).collect();
            builder.add(line, key, end_column.map(|index| cells[index].as_str()), values).map_err(line_error)?;
        }
        is_first = false;
    }
    let mut configured = settings
        .columns
        .iter()
        .chain(&settings.numbers)
        .filter(|_| !is_first && !settings.is_countries && !settings.is_legacy_lenient());
    match configured.find(|name| *name != LISTED_COLUMN && !layout.column_names.contains(*name)) {
        Some(name) => Err((1, missing_column_message(name))),
        None => builder.finish(layout.has_header),
    }
}

impl ListLayout<'_> {
    fn cells(&self, row: &[u8], settings: &ListSettings) -> Vec<String> {
        match self.delimiter {
            Some(delimiter) if self.has_header => split_cells(row, delimiter),
            // abuse.ch leaves a space before a cell's quote, where a reader of CSV would take the quote for text.
            Some(delimiter) => split_cells(text::decode_line(row).replace("\", \"", "\",\"").as_bytes(), delimiter),
            None => vec![single_value(&text::decode_line(row), settings).to_owned()],
        }
    }

    /// Returns the column in which ranges end. Without a header it is the one after the key, if that fits.
    fn range_end_column(&self, settings: &ListSettings) -> Result<Option<usize>, ListLineError> {
        if let Some(name) = &settings.key_end {
            return self
                .column_names
                .iter()
                .position(|column| column == name)
                .map(Some)
                .ok_or_else(|| (1, missing_column_message(name)));
        }
        let mut rows = self.rows;
        let first = rows.next_row(self.delimiter, self.skipped_prefixes).map(|(_, row)| self.cells(row, settings));
        let pair = first.as_ref().and_then(|cells| cells.get(self.key_column..self.key_column + 2));
        let is_range = pair.is_some_and(|pair| ranges::parse_endpoints(&pair[0], &pair[1]).is_some());
        Ok((is_range && settings.matches == MatchMode::Network && !self.has_header).then_some(self.key_column + 1))
    }
}

/// Finds the header, which is the first row with the name of the key's column.
fn layout_from_header<'a>(text: &'a [u8], settings: &ListSettings) -> Option<ListLayout<'a>> {
    let name = settings.key_name().filter(|_| settings.header.is_empty())?;
    let header_row = header::find(text, b',', |row, delimiter, _| {
        let names = if row.starts_with(b"#") { Vec::new() } else { header_names(row, delimiter, settings) };
        names.iter().position(|column| column == name).map(|key| (names, key, delimiter)).ok_or(())
    });
    let ((names, key, delimiter), rows_start) = header_row.ok()?;
    let rows = RowCursor { rest: &text[rows_start..], line: 1 + count_newlines(&text[..rows_start]) };
    let is_plain = names.len() == 1 && !settings.has_text_keys();
    let (delimiter, skipped_prefixes) =
        if is_plain { (None, SKIPPED_PREFIXES) } else { (Some(delimiter), &COMMENT_PREFIXES[..1]) };
    Some(ListLayout {
        rows,
        column_names: names,
        key_column: key,
        delimiter,
        skipped_prefixes,
        has_header: true,
        is_numbered: false,
    })
}

/// Derives the layout from the settings, the comments and the first row.
fn infer_layout<'a>(text: &'a [u8], settings: &ListSettings) -> Result<ListLayout<'a>, ListLineError> {
    let rows = RowCursor { rest: text, line: 1 };
    let skipped_prefixes = if settings.has_text_keys() { COMMENT_PREFIXES } else { SKIPPED_PREFIXES };
    let mut after = rows;
    let first = after.next_row(None, skipped_prefixes).map_or(&[][..], |(_, row)| row);
    // A value that is a text may contain delimiters, as URLs do.
    let is_single_value = settings.has_text_keys() && settings.key.is_none() && settings.header.is_empty();
    let delimiter = first_delimiter(strip_comment(&text::decode_line(first))).filter(|_| !is_single_value);
    if is_single_value && !settings.is_lenient && is_table(first, after) {
        return Err((
            1,
            "has columns: set key to the one to compare, or put each line in quotes if it is one value".into(),
        ));
    }
    let names = settings.header.clone();
    let mut layout = ListLayout {
        rows,
        column_names: names,
        key_column: 0,
        delimiter,
        skipped_prefixes,
        has_header: false,
        is_numbered: false,
    };
    let cells = layout.cells(first, settings);
    if let Some(delimiter) = delimiter.filter(|_| layout.column_names.is_empty()) {
        let above = text[..text.len() - after.rest.len() - first.len()].rsplit(|byte| *byte == b'\n');
        let mut headers = above.filter_map(|line| Some(header_names(line.strip_prefix(b"#")?, delimiter, settings)));
        let has_key = |names: &[String]| names.iter().any(|name| Some(name.as_str()) == settings.key_name());
        layout.column_names = headers.find(|names| names.len() == cells.len() && has_key(names)).unwrap_or_default();
    }
    if layout.column_names.is_empty() {
        layout.column_names = (1..=cells.len()).map(|number| format!("column_{number}")).collect();
        layout.is_numbered = true;
    }
    let key = layout.column_names.iter().position(|name| Some(name.as_str()) == settings.key_name());
    layout.key_column = key.unwrap_or(0);
    let is_value = !settings.has_text_keys() && cells.get(layout.key_column).is_some_and(|cell| looks_like_key(cell));
    if let Some(name) = &settings.key
        && key.is_none()
        && delimiter.is_some()
        && !(layout.is_numbered && is_value)
    {
        return Err((1, missing_column_message(name)));
    }
    let mut lookahead = after;
    let second = lookahead.next_row(None, skipped_prefixes).map(|(_, row)| layout.cells(row, settings));
    if !settings.has_text_keys() && second.is_some_and(|second| is_header(&cells, &second, &layout)) {
        layout.rows = after;
        if layout.is_numbered {
            layout.column_names = cells.iter().map(|name| settings.configured_name(name)).collect();
            layout.is_numbered = false;
        }
    }
    Ok(layout)
}

/// Returns whether the first rows all have the same columns, and are not URLs or distinguished names.
fn is_table(first: &[u8], mut rest: RowCursor<'_>) -> bool {
    let Some(delimiter) = first_delimiter(strip_comment(&text::decode_line(first))) else { return false };
    let cells = split_cells(first, delimiter);
    let mut rows = std::iter::from_fn(|| rest.next_row(Some(delimiter), COMMENT_PREFIXES)).take(SAMPLE_ROWS);
    cells
        .first()
        .is_some_and(|cell| !cell.contains(['/', '=']) && hosts_file_names(&text::decode_line(first)).is_none())
        && rows.all(|(_, row)| split_cells(row, delimiter).len() == cells.len())
}

/// Returns whether the first row names the columns, in words that the settings need not know. Any other row is data,
/// so that a damaged one is refused.
fn is_header(first: &[String], second: &[String], layout: &ListLayout<'_>) -> bool {
    let Some(key) = first.get(layout.key_column).map(|key| key.to_lowercase()) else { return false };
    let is_title = first.iter().filter(|cell| !cell.is_empty()).count() * 2 <= first.len();
    if is_title || key.contains(['.', ':']) || first.iter().any(|cell| looks_like_key(cell)) {
        return false;
    }
    let mut words = key.split(|letter: char| !letter.is_alphabetic());
    let has_key_word =
        words.any(|word| KEY_WORDS.iter().any(|key_word| word.starts_with(key_word) || word.ends_with(key_word)));
    let is_configured = layout.column_names.get(layout.key_column).is_some_and(|name| name.to_lowercase() == key);
    let is_above_numbers =
        second.iter().enumerate().any(|(index, cell)| index != layout.key_column && looks_like_key(cell));
    has_key_word || is_configured || is_above_numbers
}

/// Returns the blocked names, if this is a line of a hosts file.
fn hosts_file_names(line: &str) -> Option<impl Iterator<Item = &str>> {
    let (address, names) = line.split_once([' ', '\t'])?;
    address.parse::<IpAddr>().ok().filter(|address| address.is_loopback() || address.is_unspecified())?;
    let is_local =
        |name: &str| LOCAL_NAMES.contains(&name) || name.starts_with("ip6-") || name.ends_with(".localdomain");
    Some(names.split_whitespace().filter(move |name| !is_local(name)))
}

fn looks_like_key(cell: &str) -> bool {
    cell.starts_with(|first: char| first.is_ascii_digit() || "+(".contains(first))
        || ranges::parse_bounds(cell).is_some()
}

fn count_newlines(text: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', text).count() as u64
}

fn split_cells(row: &[u8], delimiter: u8) -> Vec<String> {
    header::parse_cells(row, delimiter).iter().map(|cell| cell.trim().to_owned()).collect()
}

fn header_names(row: &[u8], delimiter: u8, settings: &ListSettings) -> Vec<String> {
    split_cells(row, delimiter).iter().map(|name| settings.configured_name(name.trim_matches('"'))).collect()
}

/// Returns the first delimiter outside quotes.
fn first_delimiter(line: &str) -> Option<u8> {
    line.split('"').step_by(2).flat_map(str::bytes).find(|byte| DELIMITERS.contains(byte))
}

/// Removes a comment that follows white space.
fn strip_comment(line: &str) -> &str {
    let mut after_spaces = line.match_indices([' ', '\t']).map(|(index, _)| index + 1);
    let start = after_spaces.find(|index| COMMENT_PREFIXES.iter().any(|prefix| line[*index..].starts_with(prefix)));
    line[..start.unwrap_or(line.len())].trim()
}

/// Returns the value of a line in a list with one value a line.
fn single_value<'a>(line: &'a str, settings: &ListSettings) -> &'a str {
    let line = strip_comment(line).trim_matches('"');
    let mut words = line.split_whitespace();
    let uncommented = |value: &'a str| value.split(['#', ';']).next().unwrap_or(value);
    match (settings.matches, words.next(), words.next()) {
        (MatchMode::Network, Some("ExitAddress"), Some(address)) => address,
        // Words after an address describe it, unless they end its range.
        (MatchMode::Network, Some(first), Some(next)) if !first.ends_with('-') && !next.starts_with('-') => {
            uncommented(first)
        }
        (MatchMode::Network | MatchMode::Prefix, ..) => uncommented(line),
        (MatchMode::Same | MatchMode::Exactly, ..) => line,
    }
}
