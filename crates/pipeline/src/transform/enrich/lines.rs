//! Lists of lines as their publishers write them: one value a line, or CSV with a header, with one in a comment, or
//! without any.

use super::index::{Builder, Index};
use super::ranges;
use super::shape::{BadLine, COUNTRY, LISTED, Matches, Shape, no_column};
use events::source::text;
use serde_json::Value;
use sheets::framing::{DELIMITERS, Framing};
use sheets::header;
use std::net::IpAddr;

const COMMENTS: &[&str] = &["#", ";", "//"];
/// The lines to skip in lists of addresses or numbers: comments, and what Tor says about an exit beside its address.
const SKIPPED: &[&str] = &["#", ";", "//", "ExitNode ", "Published ", "LastStatus "];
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
struct Cursor<'a> {
    rest: &'a [u8],
    line: u64,
}

impl<'a> Cursor<'a> {
    /// Returns the next row that is not empty and begins with none of `skipped`, with its line.
    fn next_row(&mut self, delimiter: Option<u8>, skipped: &[&str]) -> Option<(u64, &'a [u8])> {
        while !self.rest.is_empty() {
            let all = self.rest;
            let line = self.line;
            let line_end = memchr::memchr(b'\n', all).map_or(all.len(), |at| at + 1);
            let start = all[..line_end].trim_ascii();
            let is_skipped = start.is_empty() || skipped.iter().any(|mark| start.starts_with(mark.as_bytes()));
            let end = match delimiter.filter(|_| !is_skipped) {
                Some(delimiter) => Framing::Csv { delimiter }.record_end(all).unwrap_or(all.len()),
                None => line_end,
            };
            let (row, rest) = all.split_at(end);
            self.rest = rest;
            self.line = line + newlines(row);
            if !is_skipped {
                return Some((line, row));
            }
        }
        None
    }
}

/// The arrangement of a file's rows.
struct Layout<'a> {
    /// The rows after the header.
    rows: Cursor<'a>,
    names: Vec<String>,
    /// The column of the key.
    key: usize,
    /// `None` if each line has one value.
    delimiter: Option<u8>,
    skipped: &'static [&'static str],
    /// Whether a row of the file has the name of the key's column.
    has_header: bool,
    /// Whether the columns have only their numbers as names.
    is_numbered: bool,
}

/// Reads a list from its text, whose lines end with newlines.
pub(super) fn read(text: &[u8], shape: &Shape) -> Result<Index, BadLine> {
    let mut layout = with_header(text, shape).map_or_else(|| without_header(text, shape), Ok)?;
    let last = layout.range_end(shape)?;
    if shape.is_countries
        && layout.is_numbered
        && let Some(name) = layout.names.get_mut(last.unwrap_or(layout.key) + 1)
    {
        *name = COUNTRY.to_owned();
    }
    let mut builder = Builder::new(shape);
    builder.has_semicolons = layout.delimiter == Some(b';');
    let mut rows = layout.rows;
    let mut is_first = true;
    while let Some((line, row)) = rows.next_row(layout.delimiter, layout.skipped) {
        let cells = layout.cells(row, shape);
        if cells.iter().all(String::is_empty) {
            continue;
        }
        let may_be_title = is_first && shape.key_name().is_none();
        let bad = |why: String| (line, if may_be_title { format!("{why}: {KEY_ADVICE}") } else { why });
        if cells.len() != layout.names.len() {
            return Err(bad(format!("has {} columns, and the list has {}", cells.len(), layout.names.len())));
        }
        let key = &cells[layout.key];
        if let Some(mut names) = hosts(key).filter(|_| layout.delimiter.is_none() && shape.matches == Matches::Same) {
            names.try_for_each(|name| builder.add(line, name, None, Vec::new())).map_err(bad)?;
        } else {
            let all = layout.names.iter().zip(&cells).enumerate();
            let others = all.filter(|(at, _)| *at != layout.key && Some(*at) != last);
            let values = others.map(|(_, (name, cell))| (name.as_str(), Value::from(cell.as_str()))).collect();
            builder.add(line, key, last.map(|at| cells[at].as_str()), values).map_err(bad)?;
        }
        is_first = false;
    }
    let mut named = shape
        .columns
        .iter()
        .chain(&shape.numbers)
        .filter(|_| !is_first && !shape.is_countries && !shape.is_forgiving());
    match named.find(|name| *name != LISTED && !layout.names.contains(*name)) {
        Some(name) => Err((1, no_column(name))),
        None => builder.finish(layout.has_header),
    }
}

impl Layout<'_> {
    fn cells(&self, row: &[u8], shape: &Shape) -> Vec<String> {
        match self.delimiter {
            Some(delimiter) if self.has_header => split(row, delimiter),
            // abuse.ch leaves a space before a cell's quote, where a reader of CSV would take the quote for text.
            Some(delimiter) => split(text::decode_line(row).replace("\", \"", "\",\"").as_bytes(), delimiter),
            None => vec![only_value(&text::decode_line(row), shape).to_owned()],
        }
    }

    /// Returns the column in which ranges end. Without a header it is the one after the key, if that fits.
    fn range_end(&self, shape: &Shape) -> Result<Option<usize>, BadLine> {
        if let Some(name) = &shape.key_end {
            return self.names.iter().position(|own| own == name).map(Some).ok_or_else(|| (1, no_column(name)));
        }
        let mut rows = self.rows;
        let first = rows.next_row(self.delimiter, self.skipped).map(|(_, row)| self.cells(row, shape));
        let pair = first.as_ref().and_then(|cells| cells.get(self.key..self.key + 2));
        let is_range = pair.is_some_and(|pair| ranges::between(&pair[0], &pair[1]).is_some());
        Ok((is_range && shape.matches == Matches::Network && !self.has_header).then_some(self.key + 1))
    }
}

/// Finds the header, which is the first row with the name of the key's column.
fn with_header<'a>(text: &'a [u8], shape: &Shape) -> Option<Layout<'a>> {
    let name = shape.key_name().filter(|_| shape.header.is_empty())?;
    let found = header::find(text, b',', |row, delimiter, _| {
        let names = if row.starts_with(b"#") { Vec::new() } else { names_in(row, delimiter, shape) };
        names.iter().position(|own| own == name).map(|key| (names, key, delimiter)).ok_or(())
    });
    let ((names, key, delimiter), begin) = found.ok()?;
    let rows = Cursor { rest: &text[begin..], line: 1 + newlines(&text[..begin]) };
    let is_plain = names.len() == 1 && !shape.is_text();
    let (delimiter, skipped) = if is_plain { (None, SKIPPED) } else { (Some(delimiter), &COMMENTS[..1]) };
    Some(Layout { rows, names, key, delimiter, skipped, has_header: true, is_numbered: false })
}

/// Derives the layout from the settings, the comments and the first row.
fn without_header<'a>(text: &'a [u8], shape: &Shape) -> Result<Layout<'a>, BadLine> {
    let rows = Cursor { rest: text, line: 1 };
    let skipped = if shape.is_text() { COMMENTS } else { SKIPPED };
    let mut after = rows;
    let first = after.next_row(None, skipped).map_or(&[][..], |(_, row)| row);
    // A value that is a text may contain delimiters, as URLs do.
    let is_whole = shape.is_text() && shape.key.is_none() && shape.header.is_empty();
    let delimiter = delimiter_of(without_comment(&text::decode_line(first))).filter(|_| !is_whole);
    if is_whole && !shape.is_lenient && is_table(first, after) {
        return Err((
            1,
            "has columns: set key to the one to compare, or put each line in quotes if it is one value".into(),
        ));
    }
    let names = shape.header.clone();
    let mut layout = Layout { rows, names, key: 0, delimiter, skipped, has_header: false, is_numbered: false };
    let cells = layout.cells(first, shape);
    if let Some(delimiter) = delimiter.filter(|_| layout.names.is_empty()) {
        let above = text[..text.len() - after.rest.len() - first.len()].rsplit(|byte| *byte == b'\n');
        let mut headers = above.filter_map(|line| Some(names_in(line.strip_prefix(b"#")?, delimiter, shape)));
        let has_key = |names: &[String]| names.iter().any(|name| Some(name.as_str()) == shape.key_name());
        layout.names = headers.find(|names| names.len() == cells.len() && has_key(names)).unwrap_or_default();
    }
    if layout.names.is_empty() {
        layout.names = (1..=cells.len()).map(|number| format!("column_{number}")).collect();
        layout.is_numbered = true;
    }
    let key = layout.names.iter().position(|name| Some(name.as_str()) == shape.key_name());
    layout.key = key.unwrap_or(0);
    let is_value = !shape.is_text() && cells.get(layout.key).is_some_and(|cell| looks_like_key(cell));
    if let Some(name) = &shape.key
        && key.is_none()
        && delimiter.is_some()
        && !(layout.is_numbered && is_value)
    {
        return Err((1, no_column(name)));
    }
    let mut further = after;
    let second = further.next_row(None, skipped).map(|(_, row)| layout.cells(row, shape));
    if !shape.is_text() && second.is_some_and(|second| is_header(&cells, &second, &layout)) {
        layout.rows = after;
        if layout.is_numbered {
            layout.names = cells.iter().map(|name| shape.configured_name(name)).collect();
            layout.is_numbered = false;
        }
    }
    Ok(layout)
}

/// Returns whether the first rows all have the same columns, and are not URLs or distinguished names.
fn is_table(first: &[u8], mut rest: Cursor<'_>) -> bool {
    let Some(delimiter) = delimiter_of(without_comment(&text::decode_line(first))) else { return false };
    let cells = split(first, delimiter);
    let mut rows = std::iter::from_fn(|| rest.next_row(Some(delimiter), COMMENTS)).take(SAMPLE_ROWS);
    cells.first().is_some_and(|cell| !cell.contains(['/', '=']) && hosts(&text::decode_line(first)).is_none())
        && rows.all(|(_, row)| split(row, delimiter).len() == cells.len())
}

/// Returns whether the first row names the columns, in words that the settings need not know. Any other row is data,
/// so that a damaged one is refused.
fn is_header(first: &[String], second: &[String], layout: &Layout<'_>) -> bool {
    let Some(key) = first.get(layout.key).map(|key| key.to_lowercase()) else { return false };
    let is_title = first.iter().filter(|cell| !cell.is_empty()).count() * 2 <= first.len();
    if is_title || key.contains(['.', ':']) || first.iter().any(|cell| looks_like_key(cell)) {
        return false;
    }
    let mut words = key.split(|letter: char| !letter.is_alphabetic());
    let is_known = words.any(|word| KEY_WORDS.iter().any(|known| word.starts_with(known) || word.ends_with(known)));
    let is_configured = layout.names.get(layout.key).is_some_and(|name| name.to_lowercase() == key);
    let is_above_numbers = second.iter().enumerate().any(|(at, cell)| at != layout.key && looks_like_key(cell));
    is_known || is_configured || is_above_numbers
}

/// Returns the blocked names, if this is a line of a hosts file.
fn hosts(line: &str) -> Option<impl Iterator<Item = &str>> {
    let (address, names) = line.split_once([' ', '\t'])?;
    address.parse::<IpAddr>().ok().filter(|address| address.is_loopback() || address.is_unspecified())?;
    let is_local =
        |name: &str| LOCAL_NAMES.contains(&name) || name.starts_with("ip6-") || name.ends_with(".localdomain");
    Some(names.split_whitespace().filter(move |name| !is_local(name)))
}

fn looks_like_key(cell: &str) -> bool {
    cell.starts_with(|first: char| first.is_ascii_digit() || "+(".contains(first)) || ranges::bounds(cell).is_some()
}

fn newlines(text: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', text).count() as u64
}

fn split(row: &[u8], delimiter: u8) -> Vec<String> {
    header::parse_cells(row, delimiter).iter().map(|cell| cell.trim().to_owned()).collect()
}

fn names_in(row: &[u8], delimiter: u8, shape: &Shape) -> Vec<String> {
    split(row, delimiter).iter().map(|name| shape.configured_name(name.trim_matches('"'))).collect()
}

/// Returns the first delimiter outside quotes.
fn delimiter_of(line: &str) -> Option<u8> {
    line.split('"').step_by(2).flat_map(str::bytes).find(|byte| DELIMITERS.contains(byte))
}

/// Removes a comment that follows white space.
fn without_comment(line: &str) -> &str {
    let mut after_spaces = line.match_indices([' ', '\t']).map(|(at, _)| at + 1);
    let start = after_spaces.find(|at| COMMENTS.iter().any(|mark| line[*at..].starts_with(mark)));
    line[..start.unwrap_or(line.len())].trim()
}

/// Returns the value of a line that has one.
fn only_value<'a>(line: &'a str, shape: &Shape) -> &'a str {
    let line = without_comment(line).trim_matches('"');
    let mut words = line.split_whitespace();
    let uncommented = |value: &'a str| value.split(['#', ';']).next().unwrap_or(value);
    match (shape.matches, words.next(), words.next()) {
        (Matches::Network, Some("ExitAddress"), Some(address)) => address,
        // Words after an address describe it, unless they end its range.
        (Matches::Network, Some(first), Some(next)) if !first.ends_with('-') && !next.starts_with('-') => {
            uncommented(first)
        }
        (Matches::Network | Matches::Prefix, ..) => uncommented(line),
        (Matches::Same | Matches::Exactly, ..) => line,
    }
}
