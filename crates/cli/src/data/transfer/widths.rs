//! Tells a CSV row that only leaves out its empty last cells from one that has lost a cell.

/// The kinds of values, as bits. A column collects those of its cells.
const NUMBER: u8 = 1;
const ADDRESS: u8 = 2;
const WORDS: u8 = 4;

/// The outline of a row. It is empty in other formats than CSV.
#[derive(Default)]
pub(super) struct Outline {
    /// The kind of each cell; 0 if it is empty.
    kinds: Vec<u8>,
    pub(super) is_short: bool,
    has_end: bool,
}

/// The outlines of all rows of a file.
#[derive(Default)]
pub(super) struct Widths {
    /// The kinds that each column has in complete rows.
    kinds: Vec<u8>,
    /// Whether a complete row ends with an empty cell.
    writes_empty_cells: bool,
}

impl Outline {
    /// `width` is the number of columns, and `has_end` says that the row has a line end.
    pub(super) fn of(cells: &[String], width: usize, has_end: bool) -> Self {
        let kind = |cell: &String| match cell.trim() {
            "" => 0,
            text if text.contains('@') => ADDRESS,
            text if text.contains(char::is_alphabetic) => WORDS,
            _ => NUMBER,
        };
        Self { kinds: cells.iter().take(width).map(kind).collect(), is_short: cells.len() < width, has_end }
    }
}

impl Widths {
    pub(super) fn add(&mut self, row: &Outline) {
        if row.is_short {
            return;
        }
        self.writes_empty_cells |= row.kinds.last() == Some(&0);
        self.kinds.resize(self.kinds.len().max(row.kinds.len()), 0);
        self.kinds.iter_mut().zip(&row.kinds).for_each(|(column, kind)| *column |= *kind);
    }

    /// Returns the reason why a short row is refused. `is_allowed` says that rows may leave out their last cells.
    pub(super) fn fault(&self, row: &Outline, is_allowed: bool) -> Option<&'static str> {
        if !row.is_short || is_allowed {
            None
        } else if !row.has_end {
            Some("the last row has fewer cells and no line end, as if the file is cut off: complete the row")
        } else if self.writes_empty_cells {
            Some("the row has fewer cells than the others: add a delimiter for each empty cell")
        } else if self.may_be_shifted(row) {
            Some(
                "the row has fewer cells, and its last one may belong to a later column: add the missing delimiter, or \
                  give --short-rows if only last cells are left out",
            )
        } else {
            None
        }
    }

    /// Whether the last cell could be that of a later column, by the kinds that complete rows have there.
    fn may_be_shifted(&self, row: &Outline) -> bool {
        let Some((&last, before)) = row.kinds.split_last() else { return false };
        let Some([own, later @ ..]) = self.kinds.get(before.len()..) else { return true };
        (*own & last) == 0 || later.iter().any(|kinds| *kinds == 0 || (*kinds & last) != 0)
    }
}
