//! A streaming reader for CSV and JSON files, used to import records. It accepts files as spreadsheets save them: any
//! common encoding, delimiter and line end, with or without rows above the header.

mod text;

use crate::source::Framing;
use crate::table;
use events::source::text::line;
use std::io::{self, Read};
use text::{RawRecord, Text};

pub use events::source::text::document;

/// An iterator over the rows of a CSV file.
pub struct Sheet {
    names: Vec<String>,
    framing: Framing,
    delimiter: u8,
    /// Whether a space follows each delimiter, as people type it.
    is_spaced: bool,
    text: Text,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The line on which it begins, from 1.
    pub line: u64,
    /// The cells, in the order of the names; fewer if the row ends early.
    pub cells: Vec<String>,
    /// Whether no row follows.
    pub is_last: bool,
    /// Whether a quote is never closed, so that the last cell holds the rest of the file.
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

impl File {
    /// Opens a file. The header of a table is the first row with a column of this name.
    ///
    /// # Errors
    /// [`OpenError::NoHeader`] if no row is the header.
    pub fn open(from: impl Read + Send + 'static, column: &str) -> Result<Self, OpenError> {
        let text = Text::open(from)?;
        match text.buffered().trim_ascii_start() {
            [b'{' | b'[', ..] => Ok(Self::Objects(Objects { text })),
            _ => Sheet::read(text, column).map(Self::Sheet),
        }
    }
}

impl Sheet {
    fn read(mut text: Text, column: &str) -> Result<Self, OpenError> {
        // Tries the first rows with each common delimiter until one is accepted. `at` is the offset after that row.
        let found = table::find(text.buffered(), b',', |row, delimiter, _| {
            let cells = table::cells(row, delimiter);
            let is_spaced = cells.len() > 1 && cells.iter().skip(1).all(|name| name.starts_with(' '));
            let names: Vec<String> = cells.iter().map(|name| name.trim().to_owned()).collect();
            let has_column = names.iter().any(|name| name.eq_ignore_ascii_case(column));
            if has_column { Ok((names, delimiter, is_spaced)) } else { Err(names) }
        });
        let ((names, delimiter, is_spaced), at) =
            found.map_err(|names| OpenError::NoHeader(names.unwrap_or_default()))?;
        text.skip(at);
        Ok(Self { names, framing: Framing::Csv { delimiter }, delimiter, is_spaced, text })
    }

    /// Returns the names of the columns.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    fn row(&mut self) -> io::Result<Option<Row>> {
        while let Some(RawRecord { line, text, is_open }) = self.text.next(self.framing)? {
            if is_open {
                self.text.discard_rest();
            }
            let space = if self.is_spaced { " " } else { "" };
            let cells = table::cells(&text, self.delimiter);
            let cells: Vec<String> =
                cells.iter().map(|cell| cell.strip_prefix(space).unwrap_or(cell).to_owned()).collect();
            if cells.iter().any(|cell| !cell.trim().is_empty()) {
                return Ok(Some(Row { line, cells, is_last: self.text.is_at_end()?, is_open }));
            }
        }
        Ok(None)
    }
}

impl Iterator for Sheet {
    type Item = io::Result<Row>;

    /// Returns the next row that is not empty.
    fn next(&mut self) -> Option<Self::Item> {
        self.row().transpose()
    }
}

/// An iterator over the objects of a JSON file, each with its line number. Objects may span lines and be in a list.
pub struct Objects {
    text: Text,
}

impl Iterator for Objects {
    type Item = io::Result<(u64, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record = match self.text.next(Framing::Json) {
                Ok(record) => record?,
                Err(error) => return Some(Err(error)),
            };
            let object = line(&record.text);
            // In a list, a piece also has the brackets and commas around its object, or nothing else.
            let object = object.trim().trim_start_matches(['[', ',']).trim_end_matches([']', ',']).trim();
            if !object.is_empty() {
                return Some(Ok((record.line, object.to_owned())));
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
            File::Objects(_) => panic!("it is a sheet"),
        }
    }

    fn read(document: impl Into<Vec<u8>>) -> Vec<(u64, Vec<String>)> {
        let rows = sheet(document).expect("it has a header");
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
    }

    #[test]
    fn objects_are_found_on_lines_over_several_and_in_lists() {
        let read = |text: &'static str| match File::open(text.as_bytes(), "id").unwrap() {
            File::Objects(objects) => objects.collect::<Result<Vec<_>, _>>().unwrap(),
            File::Sheet(_) => panic!("it has objects"),
        };
        let both = |first, second| vec![(first, "{\"a\":1}".to_owned()), (second, "{\"b\":[2]}".to_owned())];
        assert_eq!(read("{\"a\":1}\n\n{\"b\":[2]}"), both(1, 3));
        assert_eq!(read("[\n{\"a\":1},\n{\"b\":[2]}\n]\n"), both(2, 3));
        assert_eq!(read("{\n\"a\": 1\n}\n{}"), [(1, "{\n\"a\": 1\n}".to_owned()), (4, "{}".to_owned())]);
    }
}
