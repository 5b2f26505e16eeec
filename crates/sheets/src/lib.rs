//! A streaming reader for CSV and JSON files, used to import records. It accepts files as spreadsheets save them: any
//! common delimiter and line end, with or without rows above the header. [`FileEncoding`] decodes such a file, and
//! [`workbook`] reads Excel's own format.

pub mod cell;
mod encoding;
pub mod framing;
pub mod header;
mod hidden;
mod number_format;
mod split;
mod text_stream;
mod western;
pub mod workbook;

use crate::framing::DELIMITERS;
use events::source::text::decode_line;
use split::{RawCell, SplitRow, split_row};
use std::io::{self, Read};
use text_stream::TextStream;

pub use encoding::FileEncoding;
pub use events::source::text::decode_document;

/// An iterator over the rows of a CSV file.
pub struct CsvReader {
    column_names: Vec<String>,
    /// For each column, whether its name is quoted although the key column's name is not.
    quoted: Vec<bool>,
    /// The index of the key column, which [`ImportFile::open`] looked for. `None` if its name has quotes: in a file that
    /// quotes everything, quotes carry no information.
    key_column: Option<usize>,
    delimiter: u8,
    /// Whether a space follows each delimiter, as people type it.
    is_spaced: bool,
    /// Whether all rows are taken as they are, like those whose key has quotes.
    is_verbatim: bool,
    stream: TextStream,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsvRow {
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
    pub has_line_end: bool,
    /// Whether a quote is not closed at the end of a cell, so that the cells are not those that were meant.
    pub has_unclosed_quote: bool,
}

/// An opened file. It is JSON if it begins with `{` or `[`, and CSV otherwise.
pub enum ImportFile {
    /// A table with a header.
    Csv(CsvReader),
    Json(JsonReader),
}

/// The reason why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// No row has the wanted column. These are the names in the first row.
    #[error("no such column: {}", .0.join(", "))]
    NoHeader(Vec<String>),
}

/// Returns the content of a gzip file.
pub fn gunzip(reader: impl Read + Send + 'static) -> Box<dyn Read + Send> {
    Box::new(flate2::read::MultiGzDecoder::new(reader))
}

/// Whether decoding leaves a text unchanged. Otherwise its combining accents are joined with their letters (NFC),
/// except in a row whose key has quotes.
pub fn is_normalised(text: &str) -> bool {
    decode_line(text.as_bytes()) == text
}

/// Whether a row repeats the header, as in files that were joined.
///
/// # Errors
/// Fails if it is a header with other columns, since the rows after it would go to the wrong ones.
pub fn repeats_header(names: &[String], cells: &[String], line: u64) -> io::Result<bool> {
    let is_name = |cell: &String, name: &String| cell.trim_matches(['\u{feff}', '"', ' ']).eq_ignore_ascii_case(name);
    let is_missing = |name: &&String| !cells.iter().any(|cell| is_name(cell, name));
    let mut non_empty_names = names.iter().filter(|name| !name.is_empty());
    // One of three or more names may be missing, but not the first.
    if non_empty_names.next().is_none_or(|first| is_missing(&first))
        || non_empty_names.clone().filter(is_missing).count() > usize::from(non_empty_names.count() > 1)
    {
        return Ok(false);
    }
    let empty = String::new();
    if (0..names.len().max(cells.len()))
        .all(|index| is_name(cells.get(index).unwrap_or(&empty), names.get(index).unwrap_or(&empty)))
    {
        return Ok(true);
    }
    Err(io::Error::other(format!("line {line} is a header with other columns than the first: split the file there")))
}

impl ImportFile {
    /// Opens a file without a header as a table with one column.
    pub fn open_single_column(reader: impl Read + Send + 'static, column: &str) -> Result<Self, OpenError> {
        let stream = TextStream::open(reader)?;
        let delimiter = stream.buffered().iter().copied().find(|byte| DELIMITERS.contains(byte)).unwrap_or(b',');
        let column_names = vec![column.to_owned()];
        let quoted = Vec::new();
        Ok(Self::Csv(CsvReader {
            column_names,
            quoted,
            key_column: None,
            delimiter,
            is_spaced: false,
            is_verbatim: false,
            stream,
        }))
    }

    /// Opens a table without a header. Its delimiter is the one that gives the first row the most fitting width.
    pub fn open_with_columns(reader: impl Read + Send + 'static, names: &[String]) -> Result<Self, OpenError> {
        let stream = TextStream::open(reader)?;
        let mismatch_score = |delimiter: &u8| {
            let first = split_row(stream.buffered().trim_ascii_start(), *delimiter, false);
            (first.has_unclosed_quote, first.cells.len() < names.len().min(2), first.cells.len().abs_diff(names.len()))
        };
        let delimiter = [b','].into_iter().chain(DELIMITERS).min_by_key(mismatch_score).unwrap_or(b',');
        let names = names.to_vec();
        let quoted = Vec::new();
        Ok(Self::Csv(CsvReader {
            column_names: names,
            quoted,
            key_column: None,
            delimiter,
            is_spaced: false,
            is_verbatim: false,
            stream,
        }))
    }

    /// Opens a file. The header of a table is the first row with a column of this name.
    ///
    /// # Errors
    /// [`OpenError::NoHeader`] if no row is the header.
    pub fn open(reader: impl Read + Send + 'static, column: &str) -> Result<Self, OpenError> {
        let stream = TextStream::open(reader)?;
        match stream.buffered().trim_ascii_start() {
            [b'{', ..] => Ok(Self::Json(JsonReader { stream, is_list: false, last_number: 0 })),
            [b'[', ..] => Ok(Self::Json(JsonReader { stream, is_list: true, last_number: 0 })),
            _ => CsvReader::open(stream, column).map(Self::Csv),
        }
    }
}

impl CsvReader {
    fn open(mut stream: TextStream, column: &str) -> Result<Self, OpenError> {
        // Tries the first rows with each common delimiter until one is accepted as the header.
        let header_result = header::find(stream.buffered(), b',', |row, delimiter, _| {
            let cells = header::parse_cells(row, delimiter);
            let is_spaced = cells.len() > 1 && cells.iter().skip(1).all(|name| name.starts_with(' '));
            let column_names: Vec<String> = cells.iter().map(|name| name.trim().to_owned()).collect();
            if !column_names.iter().any(|name| name.eq_ignore_ascii_case(column)) {
                return Err(column_names);
            }
            // An export begins with `_key` if a field is named `key`.
            let key_column =
                column_names.iter().position(|name| name.trim_start_matches('_').eq_ignore_ascii_case(column));
            let header = split_row(row, delimiter, is_spaced).cells;
            let key_column =
                key_column.filter(|key_column| header.get(*key_column).is_some_and(|cell| !cell.is_quoted));
            let quoted = header.iter().map(|cell| cell.is_quoted && key_column.is_some()).collect();
            Ok((column_names, quoted, key_column, delimiter, is_spaced))
        });
        let ((column_names, quoted, key_column, delimiter, is_spaced), body_offset) =
            header_result.map_err(|column_names| OpenError::NoHeader(column_names.unwrap_or_default()))?;
        stream.skip(body_offset);
        Ok(Self { column_names, quoted, key_column, delimiter, is_spaced, is_verbatim: false, stream })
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
    pub fn column_names(&self) -> &[String] {
        &self.column_names
    }

    /// Whether the name of a column is quoted although the key column's name is not.
    pub fn is_quoted(&self, column: usize) -> bool {
        self.quoted.get(column) == Some(&true)
    }

    fn next_row(&mut self) -> io::Result<Option<CsvRow>> {
        loop {
            let SplitRow { cells, length, mut has_unclosed_quote } =
                split_row(self.stream.buffered(), self.delimiter, self.is_spaced);
            let may_continue = length == self.stream.buffered().len();
            if may_continue && self.stream.read_more()? {
                continue;
            }
            if length == 0 {
                return Ok(None);
            }
            let line = self.stream.line();
            let has_line_end = matches!(self.stream.buffered()[length - 1], b'\n' | b'\r');
            self.stream.skip(length);
            if may_continue {
                has_unclosed_quote |= self.stream.discard_rest();
            }
            let last_line = self.stream.line() - u64::from(has_line_end);
            let quoted: Vec<bool> = cells.iter().map(|cell| cell.is_quoted && self.key_column.is_some()).collect();
            let key = self.key_column.and_then(|key| cells.get(key));
            let is_verbatim = key.is_some_and(|key| (key.is_quoted || self.is_verbatim) && !key.bytes.is_empty());
            let cells: Vec<String> = cells.into_iter().map(|cell| decode_cell(cell, is_verbatim)).collect();
            if is_verbatim
                || cells.iter().any(|cell| !cell.trim().is_empty())
                    && !repeats_header(&self.column_names, &cells, line)?
            {
                let is_last = self.stream.is_at_end()?;
                return Ok(Some(CsvRow { line, cells, quoted, last_line, is_last, has_line_end, has_unclosed_quote }));
            }
        }
    }
}

fn decode_cell(cell: RawCell, is_verbatim: bool) -> String {
    match String::from_utf8(cell.bytes) {
        // Inside quotes, a byte-order mark is a part of the text.
        Ok(text) if is_verbatim || text.is_ascii() || cell.is_quoted && text.starts_with('\u{feff}') => text,
        Ok(text) => decode_line(text.as_bytes()).into_owned(),
        Err(error) => decode_line(error.as_bytes()).into_owned(),
    }
}

impl Iterator for CsvReader {
    type Item = io::Result<CsvRow>;

    /// Returns the next row that is neither empty nor the header again.
    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

/// An iterator over the objects of a JSON file, each with its line number. Objects may span lines and be in a list. If
/// several objects share a line, the later ones get the following numbers, so that each number is unique.
pub struct JsonReader {
    stream: TextStream,
    is_list: bool,
    /// The number of the last object.
    last_number: u64,
}

impl Iterator for JsonReader {
    type Item = io::Result<(u64, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = if self.is_list { self.stream.next_list_item() } else { self.stream.next_object() };
            let record = match next {
                Ok(record) => record?,
                Err(error) => return Some(Err(error)),
            };
            let object = decode_line(&record.text);
            // In a list, a piece also has the brackets and commas around its object, or nothing else.
            let object = object.trim().trim_start_matches(['[', ',']).trim_end_matches([']', ',']).trim();
            if !object.is_empty() {
                self.last_number = record.line.max(self.last_number + 1);
                return Some(Ok((self.last_number, object.to_owned())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn read_rows(document: impl Into<Vec<u8>>) -> Result<Vec<CsvRow>, OpenError> {
        match ImportFile::open(Cursor::new(document.into()), "id")? {
            ImportFile::Csv(sheet) => Ok(sheet.collect::<Result<_, _>>()?),
            ImportFile::Json(_) => panic!("expected CSV, found JSON"),
        }
    }

    fn read_cells(document: impl Into<Vec<u8>>) -> Vec<(u64, Vec<String>)> {
        let rows = read_rows(document).expect("the file has a header");
        rows.into_iter().map(|row| (row.line, row.cells)).collect()
    }

    #[test]
    fn csv_parses_across_delimiters_and_encodings() {
        let rows = |lines: [u64; 2]| {
            let cells = [["1", "Müller, Ann", "a\nb"], ["2", "", "c"]].map(|row| row.map(str::to_owned).to_vec());
            lines.into_iter().zip(cells).collect::<Vec<_>>()
        };
        let plain = "id,name,note\n1,\"Müller, Ann\",\"a\nb\"\n2,,c\n";
        assert_eq!(read_cells(plain), rows([2, 4]));
        assert_eq!(
            read_cells(format!("\u{feff}{}", plain.replace('\n', "\r\n").replace("a\r\nb", "a\nb"))),
            rows([2, 4])
        );
        let semicolons = "sep=;\r\nID ;name;note\r\n1;Müller, Ann;\"a\nb\"\r\n;;\r\n2;;c";
        assert_eq!(read_cells(semicolons), rows([3, 6]));
        let utf16: Vec<u8> = plain.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_cells(utf16), rows([2, 4]));
        let latin: Vec<u8> = plain.chars().map(|letter| letter as u8).collect();
        assert_eq!(read_cells(latin), rows([2, 4]));
        assert!(matches!(read_rows("a,b\n1,2\n"), Err(OpenError::NoHeader(names)) if names == ["a", "b"]));
        assert_eq!(read_cells("id, a\n1, x y \n"), [(2, vec!["1".to_owned(), "x y ".to_owned()])]);
        let unclosed = |text: &'static str| {
            read_rows(text).unwrap().into_iter().map(|row| row.has_unclosed_quote).collect::<Vec<_>>()
        };
        assert_eq!(unclosed("id,a\n1,\"x\ny\"\n2,\"z\n\""), [false, false]);
        assert_eq!(unclosed("id,a\n1,x\n2,\"y\n3,z\n"), [false, true]);
        assert_eq!(unclosed("id,a\n1,\"x\n2,\"y\"\n3,z\n"), [true, false]);
        assert_eq!(unclosed("id,a\n1,x;\"y\n2,z\n"), [false, false]);
    }

    #[test]
    fn json_import_accepts_object_sequences_and_arrays() {
        let read = |text: &'static str| match ImportFile::open(text.as_bytes(), "id").unwrap() {
            ImportFile::Json(objects) => objects.collect::<Result<Vec<_>, _>>().unwrap(),
            ImportFile::Csv(_) => panic!("expected JSON, found CSV"),
        };
        let both = |first, second| vec![(first, "{\"a\":1}".to_owned()), (second, "{\"b\":[2]}".to_owned())];
        assert_eq!(read("{\"a\":1}\n\n{\"b\":[2]}"), both(1, 3));
        assert_eq!(read("[\n{\"a\":1},\n{\"b\":[2]}\n]\n"), both(2, 3));
        assert_eq!(read("[{\"a\":1}, {\"b\":[2]}]"), both(1, 2));
        assert_eq!(read("{\n\"a\": 1\n}\n{}"), [(1, "{\n\"a\": 1\n}".to_owned()), (4, "{}".to_owned())]);
    }
}
