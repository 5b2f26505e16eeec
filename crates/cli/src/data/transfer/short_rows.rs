//! Distinguishes a CSV row that only omits its empty trailing cells from one that has lost a cell.

/// The kinds of values, as bits. The kinds of a column are the union of the kinds of its cells.
const NUMBER: u8 = 1;
const ADDRESS: u8 = 2;
const WORDS: u8 = 4;

/// The kinds of a row's cells. It is empty in other formats than CSV.
#[derive(Default)]
pub(super) struct RowShape {
    /// The kind of each cell; 0 if it is empty.
    kinds: Vec<u8>,
    pub(super) is_short: bool,
    has_line_end: bool,
}

/// The combined shapes of all rows of a file.
#[derive(Default)]
pub(super) struct FileShape {
    /// The kinds that each column has in complete rows.
    kinds: Vec<u8>,
    /// Whether a complete row ends with an empty cell.
    writes_empty_cells: bool,
    /// The first short row that has a line end.
    first_short_line: Option<u64>,
}

impl RowShape {
    /// `width` is the number of columns, and `has_line_end` says that the row has a line end.
    pub(super) fn new(cells: &[String], width: usize, has_line_end: bool) -> Self {
        let kind = |cell: &String| match cell.trim() {
            "" => 0,
            text if text.contains('@') => ADDRESS,
            text if text.contains(char::is_alphabetic) => WORDS,
            _ => NUMBER,
        };
        Self { kinds: cells.iter().take(width).map(kind).collect(), is_short: cells.len() < width, has_line_end }
    }
}

impl FileShape {
    pub(super) fn add(&mut self, row: &RowShape, line: u64) {
        if row.is_short {
            self.first_short_line = self.first_short_line.or(row.has_line_end.then_some(line));
            return;
        }
        self.writes_empty_cells |= row.kinds.last() == Some(&0);
        self.kinds.resize(self.kinds.len().max(row.kinds.len()), 0);
        self.kinds.iter_mut().zip(&row.kinds).for_each(|(column, kind)| *column |= *kind);
    }

    /// Returns the reason why a short row is refused. `is_allowed` says that rows may leave out their last cells.
    pub(super) fn refusal_reason(&self, row: &RowShape, is_allowed: bool) -> Option<&'static str> {
        if !row.is_short || is_allowed {
            None
        } else if !row.has_line_end {
            Some("the last row has fewer cells and no line end, as if the file is cut off: complete the row")
        } else if self.writes_empty_cells {
            Some("the row has fewer cells than the others: add a delimiter for each empty cell")
        } else if self.is_shifted(row) {
            Some(
                "the row has fewer cells, and its last one looks like a later column: add the missing delimiter, or \
                  give --short-rows if only last cells are left out",
            )
        } else {
            None
        }
    }

    /// Returns a warning that says how short rows are read, if there are any.
    pub(super) fn warning(&self) -> Option<String> {
        let line = self.first_short_line.filter(|_| !self.writes_empty_cells)?;
        Some(format!("rows with fewer cells than the header, first on line {line}, are taken to lack their last cells"))
    }

    /// Whether the last cell is of a kind that its own column never has, and a later one has.
    fn is_shifted(&self, row: &RowShape) -> bool {
        let Some((&last, before)) = row.kinds.split_last() else { return false };
        let Some([own_kinds, later @ ..]) = self.kinds.get(before.len()..) else { return false };
        *own_kinds != 0 && (*own_kinds & last) == 0 && later.iter().any(|kinds| (*kinds & last) != 0)
    }
}
