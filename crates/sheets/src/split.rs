//! Splits a CSV row into cells (RFC 4180). Unlike a CSV library, it reports which cells have quotes, and whether a
//! quote is misplaced.

#[derive(Default)]
pub(super) struct RawCell {
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
}

pub(super) struct SplitRow {
    pub(super) cells: Vec<RawCell>,
    /// The length of the row with its line end.
    pub(super) length: usize,
    /// Whether a quote is not closed at the end of a cell.
    pub(super) has_unclosed_quote: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellState {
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
pub(super) fn split_row(text: &[u8], delimiter: u8, is_spaced: bool) -> SplitRow {
    let initial_state = if is_spaced { CellState::Space } else { CellState::Start };
    let mut row = SplitRow { cells: Vec::new(), length: text.len(), has_unclosed_quote: false };
    let mut cell = RawCell::default();
    let mut state = initial_state;
    for (offset, &byte) in text.iter().enumerate() {
        state = match (state, byte) {
            (CellState::Quoted, b'"') => CellState::Closed,
            (CellState::Quoted, _) | (CellState::Closed, b'"') => {
                cell.bytes.push(byte);
                CellState::Quoted
            }
            (_, b'\r' | b'\n') => {
                row.length = offset + 1 + usize::from(text[offset..].starts_with(b"\r\n"));
                break;
            }
            _ if byte == delimiter => {
                row.cells.push(std::mem::take(&mut cell));
                initial_state
            }
            (CellState::Space, b' ') => CellState::Start,
            (CellState::Space | CellState::Start, b'"') => {
                cell.is_quoted = true;
                CellState::Quoted
            }
            (CellState::Closed | CellState::Padding, b' ') => CellState::Padding,
            _ => {
                row.has_unclosed_quote |= matches!(state, CellState::Closed | CellState::Padding);
                cell.bytes.push(byte);
                CellState::Plain
            }
        };
    }
    row.has_unclosed_quote |= state == CellState::Quoted;
    row.cells.push(cell);
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn row_splitter_recovers_cells_written_by_csv_crate(cells in prop::collection::vec("[a\"ü,; \\r\\n]{0,5}", 1..5)) {
            let mut writer = csv::Writer::from_writer(Vec::new());
            writer.write_record(&cells).unwrap();
            writer.write_record(&cells).unwrap();
            let text = writer.into_inner().unwrap();
            let row = split_row(&text, b',', false);
            prop_assert_eq!((row.length, row.has_unclosed_quote), (text.len() / 2, false));
            let actual: Vec<String> = row.cells.into_iter().map(|cell| String::from_utf8(cell.bytes).unwrap()).collect();
            prop_assert_eq!(actual, cells);
        }

        #[test]
        fn split_csv_row_is_never_longer_than_input(text: Vec<u8>, is_spaced: bool) {
            let length = split_row(&text, b',', is_spaced).length;
            prop_assert!(length <= text.len() && (length > 0 || text.is_empty()));
        }
    }
}
