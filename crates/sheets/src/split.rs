//! Splits a CSV row into cells (RFC 4180). Unlike a CSV library, it reports which cells have quotes, and whether a
//! quote is misplaced.

#[derive(Default)]
pub(super) struct Cell {
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
}

pub(super) struct Split {
    pub(super) cells: Vec<Cell>,
    /// The length of the row with its line end.
    pub(super) length: usize,
    /// Whether a quote is not closed at the end of a cell.
    pub(super) is_open: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Before the space that follows a delimiter.
    Space,
    Start,
    Plain,
    Quoted,
    /// After a quote that ends the cell, unless another one follows.
    Closed,
    /// In spaces after the closing quote.
    Padding,
}

/// Splits the first row of a text. `is_spaced` says that a space follows each delimiter.
pub(super) fn split(text: &[u8], delimiter: u8, is_spaced: bool) -> Split {
    let first = if is_spaced { State::Space } else { State::Start };
    let mut row = Split { cells: Vec::new(), length: text.len(), is_open: false };
    let mut cell = Cell::default();
    let mut state = first;
    for (at, &byte) in text.iter().enumerate() {
        state = match (state, byte) {
            (State::Quoted, b'"') => State::Closed,
            (State::Quoted, _) | (State::Closed, b'"') => {
                cell.bytes.push(byte);
                State::Quoted
            }
            (_, b'\r' | b'\n') => {
                row.length = at + 1 + usize::from(text[at..].starts_with(b"\r\n"));
                break;
            }
            _ if byte == delimiter => {
                row.cells.push(std::mem::take(&mut cell));
                first
            }
            (State::Space, b' ') => State::Start,
            (State::Space | State::Start, b'"') => {
                cell.is_quoted = true;
                State::Quoted
            }
            (State::Closed | State::Padding, b' ') => State::Padding,
            _ => {
                row.is_open |= matches!(state, State::Closed | State::Padding);
                cell.bytes.push(byte);
                State::Plain
            }
        };
    }
    row.is_open |= state == State::Quoted;
    row.cells.push(cell);
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cells_are_those_that_a_library_wrote(cells in prop::collection::vec("[a\"ü,; \\r\\n]{0,5}", 1..5)) {
            let mut writer = csv::Writer::from_writer(Vec::new());
            writer.write_record(&cells).unwrap();
            writer.write_record(&cells).unwrap();
            let text = writer.into_inner().unwrap();
            let row = split(&text, b',', false);
            prop_assert_eq!((row.length, row.is_open), (text.len() / 2, false));
            let found: Vec<String> = row.cells.into_iter().map(|cell| String::from_utf8(cell.bytes).unwrap()).collect();
            prop_assert_eq!(found, cells);
        }

        #[test]
        fn any_bytes_give_a_row_within_them(text: Vec<u8>, is_spaced: bool) {
            let length = split(&text, b',', is_spaced).length;
            prop_assert!(length <= text.len() && (length > 0 || text.is_empty()));
        }
    }
}
