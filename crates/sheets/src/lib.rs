//! A streaming reader for CSV and JSON files, used to import records. It accepts files as spreadsheets save them: any
//! common delimiter and line end, with or without rows above the header. [`Encoding`] decodes such a file, and
//! [`workbook`] reads Excel's own format.

pub mod cell;
mod encoding;
pub mod framing;
pub mod header;
mod hidden;
mod shown;
mod split;
mod text;
mod western;
pub mod workbook;

use crate::framing::DELIMITERS;
use events::source::text::decode_line;
use split::{Cell, Split, split};
use std::io::{self, Read};
use text::Text;

pub use encoding::Encoding;
pub use events::source::text::decode_document;

/// An iterator over the rows of a CSV file.
pub struct Sheet {
    names: Vec<String>,
    /// For each column, whether its name has quotes although that of the key column has none.
    quoted: Vec<bool>,
    /// The index of the key column, which [`File::open`] looked for. `None` if its name has quotes: in a file that
    /// quotes everything, quotes carry no information.
    key: Option<usize>,
    delimiter: u8,
    /// Whether a space follows each delimiter, as people type it.
    is_spaced: bool,
    /// Whether all rows are taken as they are, like those whose key has quotes.
    is_verbatim: bool,
    text: Text,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The line on which it begins, from 1.
    pub line: u64,
    /// The cells, in the order of the names; fewer if the row ends early.
    pub cells: Vec<String>,
    /// For each cell, whether it has quotes although the header has none.
    pub quoted: Vec<bool>,
    /// The line on which it ends.
    pub last_line: u64,
    /// Whether no row follows.
    pub is_last: bool,
    /// Whether it has a line end.
    pub has_end: bool,
    /// Whether a quote is not closed at the end of a cell, so that the cells are not those that were meant.
    pub is_open: bool,
}

/// An opened file. It is JSON if it begins with `{` or `[`, and CSV otherwise.
pub enum File {
    /// A table with a header.
    Sheet(Sheet),
    Objects(Objects),
}

/// The reason why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// No row has the wanted column. These are the names in the first row.
    #[error("no such column: {}", .0.join(", "))]
    NoHeader(Vec<String>),
}

/// Returns the content of a gzip file.
pub fn gunzip(from: impl Read + Send + 'static) -> Box<dyn Read + Send> {
    Box::new(flate2::read::MultiGzDecoder::new(from))
}

/// Whether decoding leaves a text unchanged. Otherwise its combining accents are joined with their letters (NFC),
/// except in a row whose key has quotes.
pub fn is_normal(text: &str) -> bool {
    decode_line(text.as_bytes()) == text
}

/// Whether a row repeats the header, as in files that were joined.
///
/// # Errors
/// Fails if it is a header with other columns, since the rows after it would go to the wrong ones.
pub fn repeats_header(names: &[String], cells: &[String], line: u64) -> io::Result<bool> {
    let is_name = |cell: &String, name: &String| cell.trim_matches(['\u{feff}', '"', ' ']).eq_ignore_ascii_case(name);
    let is_missing = |name: &&String| !cells.iter().any(|cell| is_name(cell, name));
    let mut named = names.iter().filter(|name| !name.is_empty());
    // One of three or more names may be missing, but not the first.
    if named.next().is_none_or(|first| is_missing(&first))
        || named.clone().filter(is_missing).count() > usize::from(named.count() > 1)
    {
        return Ok(false);
    }
    let empty = String::new();
    if (0..names.len().max(cells.len()))
        .all(|at| is_name(cells.get(at).unwrap_or(&empty), names.get(at).unwrap_or(&empty)))
    {
        return Ok(true);
    }
    Err(io::Error::other(format!("line {line} is a header with other columns than the first: split the file there")))
}

impl File {
    /// Opens a file without a header as a table with one column.
    pub fn open_list(from: impl Read + Send + 'static, column: &str) -> Result<Self, OpenError> {
        let text = Text::open(from)?;
        let delimiter = text.buffered().iter().copied().find(|byte| DELIMITERS.contains(byte)).unwrap_or(b',');
        let names = vec![column.to_owned()];
        let quoted = Vec::new();
        Ok(Self::Sheet(Sheet { names, quoted, key: None, delimiter, is_spaced: false, is_verbatim: false, text }))
    }

    /// Opens a table without a header. Its delimiter is the one that gives the first row the most fitting width.
    pub fn open_with(from: impl Read + Send + 'static, names: &[String]) -> Result<Self, OpenError> {
        let text = Text::open(from)?;
        let misfit = |delimiter: &u8| {
            let first = split(text.buffered().trim_ascii_start(), *delimiter, false);
            (first.is_open, first.cells.len() < names.len().min(2), first.cells.len().abs_diff(names.len()))
        };
        let delimiter = [b','].into_iter().chain(DELIMITERS).min_by_key(misfit).unwrap_or(b',');
        let names = names.to_vec();
        let quoted = Vec::new();
        Ok(Self::Sheet(Sheet { names, quoted, key: None, delimiter, is_spaced: false, is_verbatim: false, text }))
    }

    /// Opens a file. The header of a table is the first row with a column of this name.
    ///
    /// # Errors
    /// [`OpenError::NoHeader`] if no row is the header.
    pub fn open(from: impl Read + Send + 'static, column: &str) -> Result<Self, OpenError> {
        let text = Text::open(from)?;
        match text.buffered().trim_ascii_start() {
            [b'{', ..] => Ok(Self::Objects(Objects { text, is_list: false, number: 0 })),
            [b'[', ..] => Ok(Self::Objects(Objects { text, is_list: true, number: 0 })),
            _ => Sheet::read(text, column).map(Self::Sheet),
        }
    }
}

impl Sheet {
    fn read(mut text: Text, column: &str) -> Result<Self, OpenError> {
        // Tries the first rows with each common delimiter until one is accepted as the header.
        let found = header::find(text.buffered(), b',', |row, delimiter, _| {
            let cells = header::cells(row, delimiter);
            let is_spaced = cells.len() > 1 && cells.iter().skip(1).all(|name| name.starts_with(' '));
            let names: Vec<String> = cells.iter().map(|name| name.trim().to_owned()).collect();
            if !names.iter().any(|name| name.eq_ignore_ascii_case(column)) {
                return Err(names);
            }
            // An export begins with `_key` if a field is named `key`.
            let key = names.iter().position(|name| name.trim_start_matches('_').eq_ignore_ascii_case(column));
            let header = split(row, delimiter, is_spaced).cells;
            let key = key.filter(|key| header.get(*key).is_some_and(|cell| !cell.is_quoted));
            let quoted = header.iter().map(|cell| cell.is_quoted && key.is_some()).collect();
            Ok((names, quoted, key, delimiter, is_spaced))
        });
        let ((names, quoted, key, delimiter, is_spaced), at) =
            found.map_err(|names| OpenError::NoHeader(names.unwrap_or_default()))?;
        text.skip(at);
        Ok(Self { names, quoted, key, delimiter, is_spaced, is_verbatim: false, text })
    }

    /// Keeps combining accents, and rows that look like the header, for a file that a program has written exactly.
    #[must_use]
    pub fn verbatim(self) -> Self {
        Self { is_verbatim: true, ..self }
    }

    pub fn delimiter(&self) -> char {
        self.delimiter.into()
    }

    /// Returns the names of the columns.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Whether the name of a column has quotes although that of the key column has none.
    pub fn is_quoted(&self, column: usize) -> bool {
        self.quoted.get(column) == Some(&true)
    }

    fn row(&mut self) -> io::Result<Option<Row>> {
        loop {
            let Split { cells, length, mut is_open } = split(self.text.buffered(), self.delimiter, self.is_spaced);
            let may_go_on = length == self.text.buffered().len();
            if may_go_on && self.text.read_more()? {
                continue;
            }
            if length == 0 {
                return Ok(None);
            }
            let line = self.text.line();
            let has_end = matches!(self.text.buffered()[length - 1], b'\n' | b'\r');
            self.text.skip(length);
            if may_go_on {
                is_open |= self.text.discard_rest();
            }
            let last_line = self.text.line() - u64::from(has_end);
            let quoted: Vec<bool> = cells.iter().map(|cell| cell.is_quoted && self.key.is_some()).collect();
            let key = self.key.and_then(|key| cells.get(key));
            let is_verbatim = key.is_some_and(|key| (key.is_quoted || self.is_verbatim) && !key.bytes.is_empty());
            let cells: Vec<String> = cells.into_iter().map(|cell| decode(cell, is_verbatim)).collect();
            if is_verbatim
                || cells.iter().any(|cell| !cell.trim().is_empty()) && !repeats_header(&self.names, &cells, line)?
            {
                let is_last = self.text.is_at_end()?;
                return Ok(Some(Row { line, cells, quoted, last_line, is_last, has_end, is_open }));
            }
        }
    }
}

fn decode(cell: Cell, is_verbatim: bool) -> String {
    match String::from_utf8(cell.bytes) {
        // Inside quotes, a byte-order mark is a part of the text.
        Ok(text) if is_verbatim || text.is_ascii() || cell.is_quoted && text.starts_with('\u{feff}') => text,
        Ok(text) => decode_line(text.as_bytes()).into_owned(),
        Err(error) => decode_line(error.as_bytes()).into_owned(),
    }
}

impl Iterator for Sheet {
    type Item = io::Result<Row>;

    /// Returns the next row that is neither empty nor the header again.
    fn next(&mut self) -> Option<Self::Item> {
        self.row().transpose()
    }
}

/// An iterator over the objects of a JSON file, each with its line number. Objects may span lines and be in a list.
/// Those of a list may share a line; they are then counted on, so that no two have the same number.
pub struct Objects {
    text: Text,
    is_list: bool,
    /// The number of the last object.
    number: u64,
}

impl Iterator for Objects {
    type Item = io::Result<(u64, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = if self.is_list { self.text.next_item() } else { self.text.next_object() };
            let record = match next {
                Ok(record) => record?,
                Err(error) => return Some(Err(error)),
            };
            let object = decode_line(&record.text);
            // In a list, a piece also has the brackets and commas around its object, or nothing else.
            let object = object.trim().trim_start_matches(['[', ',']).trim_end_matches([']', ',']).trim();
            if !object.is_empty() {
                self.number = record.line.max(self.number + 1);
                return Some(Ok((self.number, object.to_owned())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn sheet(document: impl Into<Vec<u8>>) -> Result<Vec<Row>, OpenError> {
        match File::open(Cursor::new(document.into()), "id")? {
            File::Sheet(sheet) => Ok(sheet.collect::<Result<_, _>>()?),
            File::Objects(_) => panic!("expected CSV, found JSON"),
        }
    }

    fn read(document: impl Into<Vec<u8>>) -> Vec<(u64, Vec<String>)> {
        let rows = sheet(document).expect("the file has a header");
        rows.into_iter().map(|row| (row.line, row.cells)).collect()
    }

    #[test]
    fn a_file_is_read_as_it_was_saved() {
        let rows = |lines: [u64; 2]| {
            let cells = [["1", "Müller, Ann", "a\nb"], ["2", "", "c"]].map(|row| row.map(str::to_owned).to_vec());
            lines.into_iter().zip(cells).collect::<Vec<_>>()
        };
        let plain = "id,name,note\n1,\"Müller, Ann\",\"a\nb\"\n2,,c\n";
        assert_eq!(read(plain), rows([2, 4]));
        assert_eq!(read(format!("\u{feff}{}", plain.replace('\n', "\r\n").replace("a\r\nb", "a\nb"))), rows([2, 4]));
        let semicolons = "sep=;\r\nID ;name;note\r\n1;Müller, Ann;\"a\nb\"\r\n;;\r\n2;;c";
        assert_eq!(read(semicolons), rows([3, 6]));
        let utf16: Vec<u8> = plain.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(utf16), rows([2, 4]));
        let latin: Vec<u8> = plain.chars().map(|letter| letter as u8).collect();
        assert_eq!(read(latin), rows([2, 4]));
        assert!(matches!(sheet("a,b\n1,2\n"), Err(OpenError::NoHeader(names)) if names == ["a", "b"]));
        assert_eq!(read("id, a\n1, x y \n"), [(2, vec!["1".to_owned(), "x y ".to_owned()])]);
        let open = |text: &'static str| sheet(text).unwrap().into_iter().map(|row| row.is_open).collect::<Vec<_>>();
        assert_eq!(open("id,a\n1,\"x\ny\"\n2,\"z\n\""), [false, false]);
        assert_eq!(open("id,a\n1,x\n2,\"y\n3,z\n"), [false, true]);
        assert_eq!(open("id,a\n1,\"x\n2,\"y\"\n3,z\n"), [true, false]);
        assert_eq!(open("id,a\n1,x;\"y\n2,z\n"), [false, false]);
    }

    #[test]
    fn objects_are_found_on_lines_over_several_and_in_lists() {
        let read = |text: &'static str| match File::open(text.as_bytes(), "id").unwrap() {
            File::Objects(objects) => objects.collect::<Result<Vec<_>, _>>().unwrap(),
            File::Sheet(_) => panic!("expected JSON, found CSV"),
        };
        let both = |first, second| vec![(first, "{\"a\":1}".to_owned()), (second, "{\"b\":[2]}".to_owned())];
        assert_eq!(read("{\"a\":1}\n\n{\"b\":[2]}"), both(1, 3));
        assert_eq!(read("[\n{\"a\":1},\n{\"b\":[2]}\n]\n"), both(2, 3));
        assert_eq!(read("[{\"a\":1}, {\"b\":[2]}]"), both(1, 2));
        assert_eq!(read("{\n\"a\": 1\n}\n{}"), [(1, "{\n\"a\": 1\n}".to_owned()), (4, "{}".to_owned())]);
    }
}
