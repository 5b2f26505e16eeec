//! Rows and headers of CSV files as people and spreadsheets save them: other rows may precede the header, which also
//! reveals the delimiter.
//!
//! Pure.

use crate::source::{Cut, DELIMITERS, line_count};
use csv_core::ReadRecordResult;
use events::source::text;
use std::cell::RefCell;

/// The maximum number of rows before the header, such as titles, dates or `sep=;`. Comments do not count.
const ABOVE_MAX: usize = 20;

/// Finds the header row. `read` receives the bytes of a row, the delimiter to try and the line number, from 1, and
/// returns the parsed header. Returns it with the offset of the next row.
///
/// # Errors
/// The error of `read` for the first row, if no row is a header.
pub(crate) fn find<T, E>(
    text: &[u8],
    delimiter: u8,
    mut read: impl FnMut(&[u8], u8, u64) -> Result<T, E>,
) -> Result<(T, usize), Option<E>> {
    let mut first = None;
    for delimiter in [delimiter].into_iter().chain(DELIMITERS) {
        let (mut at, mut line, mut above) = (0, 1, 0);
        while above < ABOVE_MAX && at < text.len() {
            let rest = &text[at..];
            let row = &rest[..Cut::Csv { delimiter }.end(rest).unwrap_or(rest.len())];
            at += row.len();
            match read(row, delimiter, line) {
                Ok(found) => return Ok((found, at)),
                Err(reason) => {
                    first.get_or_insert(reason);
                }
            }
            line += line_count(row);
            above += usize::from(!row.starts_with(b"#"));
        }
    }
    Err(first)
}

thread_local! {
    /// The last parser. Making one takes much longer than reading a row, and most rows have the same delimiter.
    static PARSER: RefCell<(u8, csv_core::Reader)> = RefCell::new((b',', csv_core::Reader::new()));
}

/// Returns the cells of a row; none if it is empty.
pub(crate) fn cells(row: &[u8], delimiter: u8) -> csv::StringRecord {
    let text = text::line(row);
    PARSER.with_borrow_mut(|(known, parser)| {
        if *known != delimiter {
            (*known, *parser) = (delimiter, csv_core::ReaderBuilder::new().delimiter(delimiter).build());
        }
        parser.reset();
        parse(parser, &text, delimiter)
    })
}

fn parse(parser: &mut csv_core::Reader, text: &str, delimiter: u8) -> csv::StringRecord {
    let mut cells = csv::StringRecord::new();
    // A cell is never longer than its text, and each but the last has a delimiter. The parser wants room for one more.
    let mut found = vec![0; text.len() + 1];
    let mut ends = vec![0; memchr::memchr_iter(delimiter, text.as_bytes()).count() + 2];
    let (mut result, _, length, mut count) = parser.read_record(text.as_bytes(), &mut found, &mut ends);
    if result == ReadRecordResult::InputEmpty {
        // The row has no line end, or could go on after it.
        let (ended, _, _, last) = parser.read_record(&[], &mut found[length..], &mut ends[count..]);
        (result, count) = (ended, count + last);
    }
    let mut begin = 0;
    for end in ends[..count].iter().filter(|_| result == ReadRecordResult::Record) {
        cells.push_field(&String::from_utf8_lossy(&found[begin..*end]));
        begin = *end;
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cells_are_those_that_a_whole_reader_finds(row in "[ab\"ü,; ]{0,12}(\r|\r\n|\n|)") {
            for delimiter in *b",;x" {
                let mut reader = csv::ReaderBuilder::new();
                let reader = reader.has_headers(false).flexible(true).delimiter(delimiter);
                let mut expected = csv::StringRecord::new();
                reader.from_reader(row.as_bytes()).read_record(&mut expected).unwrap();
                prop_assert_eq!(cells(row.as_bytes(), delimiter), expected);
            }
        }
    }
}
