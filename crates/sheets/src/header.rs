//! Rows and headers of CSV files as people and spreadsheets save them: other rows may precede the header, which also
//! reveals the delimiter.
//!
//! Pure.

use crate::framing::{DELIMITERS, Framing, line_count};
use csv_core::ReadRecordResult;
use events::source::text;
use std::cell::RefCell;

pub use csv::StringRecord;

/// The maximum number of rows before the header, such as titles, dates or `sep=;`. Comments do not count.
const PREAMBLE_ROWS_MAX: usize = 20;

/// Finds the header row, trying `delimiter` and then the common ones. `parse_header` receives the bytes of a row, the
/// delimiter and the line number, from 1, and returns the parsed header. Returns it with the offset of the next row.
///
/// # Errors
/// The error of `parse_header` for the first row, if no row is a header.
pub fn find<T, E>(
    text: &[u8],
    delimiter: u8,
    mut parse_header: impl FnMut(&[u8], u8, u64) -> Result<T, E>,
) -> Result<(T, usize), Option<E>> {
    let mut first_error = None;
    for delimiter in [delimiter].into_iter().chain(DELIMITERS) {
        let mut offset = 0;
        let mut line = 1;
        let mut skipped = 0;
        while skipped < PREAMBLE_ROWS_MAX && offset < text.len() {
            let rest = &text[offset..];
            let row = &rest[..Framing::Csv { delimiter }.record_end(rest).unwrap_or(rest.len())];
            offset += row.len();
            match parse_header(row, delimiter, line) {
                Ok(header) => return Ok((header, offset)),
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
            line += line_count(row);
            skipped += usize::from(!row.starts_with(b"#"));
        }
    }
    Err(first_error)
}

thread_local! {
    /// The last parser used, with its delimiter. Building a parser takes much longer than reading a row.
    static PARSER: RefCell<(u8, csv_core::Reader)> = RefCell::new((b',', csv_core::Reader::new()));
}

/// Returns the cells of a row; none if it is empty.
pub fn parse_cells(row: &[u8], delimiter: u8) -> StringRecord {
    let text = text::decode_line(row);
    PARSER.with_borrow_mut(|(cached_delimiter, parser)| {
        if *cached_delimiter != delimiter {
            *cached_delimiter = delimiter;
            *parser = csv_core::ReaderBuilder::new().delimiter(delimiter).build();
        }
        parser.reset();
        parse_row(parser, &text, delimiter)
    })
}

fn parse_row(parser: &mut csv_core::Reader, text: &str, delimiter: u8) -> StringRecord {
    let mut cells = StringRecord::new();
    // A cell is never longer than its text, and each but the last has a delimiter. The parser needs one spare slot.
    let mut output = vec![0; text.len() + 1];
    let mut ends = vec![0; memchr::memchr_iter(delimiter, text.as_bytes()).count() + 2];
    let (mut result, _, length, mut count) = parser.read_record(text.as_bytes(), &mut output, &mut ends);
    if result == ReadRecordResult::InputEmpty {
        // The row has no line end, or could go on after it.
        let (final_result, _, _, final_count) = parser.read_record(&[], &mut output[length..], &mut ends[count..]);
        result = final_result;
        count += final_count;
    }
    let mut start = 0;
    for end in ends[..count].iter().filter(|_| result == ReadRecordResult::Record) {
        cells.push_field(&String::from_utf8_lossy(&output[start..*end]));
        start = *end;
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn csv_cell_parser_agrees_with_csv_crate(row in "[ab\"ü,; ]{0,12}(\r|\r\n|\n|)") {
            for delimiter in *b",;x" {
                let mut reader = csv::ReaderBuilder::new();
                let reader = reader.has_headers(false).flexible(true).delimiter(delimiter);
                let mut expected = StringRecord::new();
                reader.from_reader(row.as_bytes()).read_record(&mut expected).unwrap();
                prop_assert_eq!(parse_cells(row.as_bytes(), delimiter), expected);
            }
        }
    }
}
