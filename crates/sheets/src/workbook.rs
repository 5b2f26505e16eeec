//! Reads a sheet of an Excel workbook (`.xlsx`) row by row. Formulas are never computed: their saved values count.

pub use super::shown::Shown;

use super::hidden::Hidden;
use calamine::{DataRef, Dimensions, ExcelDateTime, Reader as _, SheetType, SheetVisible, Xlsx};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};

/// The size above which a workbook is refused. It is held in memory, and so are its texts.
const FILE_BYTES_MAX: u64 = 128 << 20;
/// The bounds against zip bombs: a workbook may unpack to so many times its size, within the range.
const RATIO_MAX: u64 = 100;
const UNPACKED_BYTES: (u64, u64) = (16 << 20, 1 << 30);
const PARTS_MAX: usize = 10_000;
/// Cells share texts, so all cells together may be so many times larger than the unpacked file may be.
const SHARING_MAX: u64 = 4;
/// The limit of Excel.
const COLUMNS_MAX: u32 = 16_384;
/// The number of formulas without a value above which the whole sheet is refused.
const UNCOMPUTED_MAX: usize = 100_000;
/// The same for cells that are merged with others.
const MERGED_MAX: usize = 1_000_000;
/// The number of rows among which the header must be.
const HEADER_ROWS_MAX: usize = 20;
/// The serial day number of 9999-12-31, plus one.
const DAYS_MAX: f64 = 2_958_466.0;
const UNCOMPUTED: &str =
    "a formula has no saved value: open the file in a spreadsheet program, recalculate, and save it";
const MERGED: &str = "the cell is merged with another one: unmerge them, and give each its value";

type Book<'a> = Xlsx<Cursor<&'a [u8]>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Cell {
    /// A text; also a truth value, and a date or time in ISO 8601 without a zone.
    Text(String),
    /// A number, and the text that its format makes of it.
    Number { value: f64, shown: Shown },
    /// The reason why the cell has no value.
    Error(String),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The number of the row, from 1.
    pub line: u64,
    /// The cells that are not empty, each with its column, from 0 and ascending.
    pub cells: Vec<(usize, Cell)>,
}

impl Row {
    /// Returns the cells as the names of columns.
    pub fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (column, cell) in &self.cells {
            names.resize(*column, String::new());
            names.push(match cell {
                Cell::Text(text) | Cell::Error(text) => text.trim().to_owned(),
                Cell::Number { value, .. } => value.to_string(),
            });
        }
        names
    }

    fn has(&self, column: &str) -> bool {
        self.cells.iter().any(|(_, cell)| matches!(cell, Cell::Text(text) if text.trim().eq_ignore_ascii_case(column)))
    }
}

/// The sheet that was read.
pub struct Sheet {
    pub name: String,
    /// Sentences about its hidden rows and columns, which are read like the others.
    pub remarks: Vec<String>,
}

/// Passes the header of a sheet and the rows below it to `each`. The header is the first row with `column`.
/// Without `sheet`, only one visible sheet may have such a row.
///
/// # Errors
/// Fails if the file is no workbook or is too large, if the sheet is not found, or if `each` fails.
pub fn read(
    from: impl Read,
    sheet: Option<&str>,
    column: &str,
    mut each: impl FnMut(Row) -> io::Result<()>,
) -> io::Result<Sheet> {
    let mut bytes = Vec::new();
    from.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    let size_bytes_max = (bytes.len() as u64 * RATIO_MAX).clamp(UNPACKED_BYTES.0, UNPACKED_BYTES.1);
    if bytes.len() as u64 > FILE_BYTES_MAX || !unpacks_within(&bytes, size_bytes_max) {
        return Err(too_large());
    }
    let mut book: Book<'_> = Xlsx::new(Cursor::new(bytes.as_slice())).map_err(damaged)?;
    let name = choose(&mut book, sheet, column, size_bytes_max)?;
    let uncomputed = uncomputed(&mut book, &name, awaits_calculation(&bytes))?;
    let mut merged = Merged::new(&book.merge_cells_by_sheet_name(&name).map_err(damaged)?);
    let position = book.sheet_names().iter().position(|other| *other == name).unwrap_or_default();
    let hidden = Hidden::of(&bytes, position, size_bytes_max).map_err(damaged)?;
    let mut has_begun = false;
    let mut remarks = Vec::new();
    let mut hidden_lines = Vec::new();
    rows(&mut book, &name, &uncomputed, size_bytes_max, |mut row| {
        if has_begun {
            hidden_lines.extend(hidden.has_row(row.line).then_some(row.line));
        } else if row.has(column) {
            has_begun = true;
            let names =
                row.names().into_iter().enumerate().filter(|(at, name)| hidden.has_column(*at) && !name.is_empty());
            remarks.extend(names.map(|(_, name)| format!("the column '{name}' is hidden in the sheet, but is read")));
        }
        if has_begun {
            merged.mark(&mut row)?;
            each(row)?;
        }
        Ok(true)
    })?;
    if let [line, others @ ..] = hidden_lines.as_slice() {
        let rows = if others.is_empty() { "is".to_owned() } else { format!("and {} more are", others.len()) };
        remarks.push(format!("row {line} {rows} hidden or filtered out, but read: delete rows that are not meant"));
    }
    Ok(Sheet { name, remarks })
}

/// Finds the cells of named columns that the value of a merged cell covers. They would read as empty cells.
#[derive(Default)]
struct Merged {
    /// The last row and column of each range, by its first ones.
    ranges: BTreeMap<(u64, usize), (u64, usize)>,
    /// The columns that have a name.
    named: BTreeSet<usize>,
    /// The last row up to which a column is covered.
    covered: BTreeMap<usize, u64>,
    count: usize,
}

impl Merged {
    fn new(ranges: &[Dimensions]) -> Self {
        let place = |(row, column): (u32, u32)| (u64::from(row) + 1, column as usize);
        Self { ranges: ranges.iter().map(|range| (place(range.start), place(range.end))).collect(), ..Self::default() }
    }

    /// Adds an error for each such cell. Takes the rows in their order, from the header on.
    fn mark(&mut self, row: &mut Row) -> io::Result<()> {
        if self.named.is_empty() {
            self.named = row.cells.iter().map(|(column, _)| *column).collect();
        }
        for (column, _) in &row.cells {
            let Some(&(line, last)) = self.ranges.get(&(row.line, *column)) else { continue };
            self.covered.extend(self.named.range(*column..=last.max(*column)).map(|column| (*column, line)));
        }
        self.covered.retain(|_, line| *line >= row.line);
        for column in self.covered.keys() {
            if let Err(at) = row.cells.binary_search_by_key(column, |cell| cell.0) {
                row.cells.insert(at, (*column, Cell::Error(MERGED.into())));
                self.count += 1;
            }
        }
        if self.count > MERGED_MAX {
            return Err(io::Error::other("the sheet has too many merged cells: unmerge them"));
        }
        Ok(())
    }
}

fn too_large() -> io::Error {
    io::Error::other("the workbook is too large, packed or unpacked: save the sheet as CSV")
}

fn damaged(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("not a readable .xlsx workbook: unpack it, or save it as .xlsx or CSV ({error})"))
}

/// Returns the name of everything that begins like a part of a zip file, and the bytes from its content on.
fn parts(zip: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    memchr::memmem::find_iter(zip, b"PK\x03\x04").filter_map(move |at| {
        // The header of a part has 30 bytes, and ends with the lengths of two fields that follow it.
        let (header, rest) = zip[at..].split_at_checked(30)?;
        let length = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        Some((rest.get(..length(26)).unwrap_or_default(), rest.get(length(26) + length(28)..).unwrap_or_default()))
    })
}

/// Returns whether all parts unpack within a size. It unpacks them, because the sizes that a zip file declares may be
/// false.
fn unpacks_within(zip: &[u8], mut left: u64) -> bool {
    for (count, (_, packed)) in parts(zip).enumerate() {
        let mut part = flate2::bufread::DeflateDecoder::new(packed);
        // A part that is not packed fails here, and is no larger than the file.
        let _ = io::copy(&mut (&mut part).take(left), &mut io::sink());
        left = left.saturating_sub(part.total_in().max(part.total_out()));
        if left == 0 || count >= PARTS_MAX {
            return false;
        }
    }
    true
}

fn choose(book: &mut Book<'_>, wanted: Option<&str>, column: &str, size_bytes_max: u64) -> io::Result<String> {
    let mut sheets = book.sheets_metadata().to_vec();
    let all = book.sheet_names().join(", ");
    sheets.retain(|sheet| {
        let is_wanted = |wanted: &str| sheet.name.to_lowercase() == wanted.to_lowercase();
        sheet.typ == SheetType::WorkSheet && wanted.map_or(sheet.visible == SheetVisible::Visible, is_wanted)
    });
    let mut found = Vec::new();
    for sheet in &sheets {
        let mut count = 0;
        let mut has_header = false;
        rows(book, &sheet.name, &BTreeSet::new(), size_bytes_max, |row| {
            count += 1;
            has_header = row.has(column);
            Ok(!has_header && count < HEADER_ROWS_MAX)
        })?;
        found.extend(has_header.then(|| sheet.name.clone()));
    }
    Err(io::Error::other(match found.as_slice() {
        [name] => return Ok(name.clone()),
        [] if sheets.is_empty() => format!("there is no such sheet; --sheet names one of: {all}"),
        [] => format!("no column is named '{column}'; --key names the one with the keys, and --sheet one of: {all}"),
        several => format!("several sheets have the column '{column}'; --sheet names one of: {}", several.join(", ")),
    }))
}

/// Whether the workbook asks to be calculated when it is opened, as those of libraries do.
fn awaits_calculation(zip: &[u8]) -> bool {
    let asks = |xml: &[u8]| {
        ["fullCalcOnLoad=\"1\"", "fullCalcOnLoad=\"true\""]
            .iter()
            .any(|wish| memchr::memmem::find(xml, wish.as_bytes()).is_some())
    };
    // A part that is not packed is found in the file itself.
    asks(zip)
        || parts(zip).filter(|(name, _)| name.ends_with(b"workbook.xml")).any(|(_, packed)| {
            let mut xml = Vec::new();
            let _ = flate2::bufread::DeflateDecoder::new(packed).take(UNPACKED_BYTES.0).read_to_end(&mut xml);
            asks(&xml)
        })
}

/// Returns the positions of formulas without a value. Libraries write no value, or 0 in a workbook that needs
/// recalculation (`is_stale`).
fn uncomputed(book: &mut Book<'_>, sheet: &str, is_pending: bool) -> io::Result<BTreeSet<(u32, u32)>> {
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let mut found = BTreeSet::new();
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
        let is_missing = match cell.value {
            DataRef::Empty => true,
            DataRef::Int(value) => is_pending && value == 0,
            DataRef::Float(value) => is_pending && value == 0.0,
            _ => false,
        };
        if cell.formula.is_some() && is_missing {
            found.insert(cell.pos);
        }
        if found.len() > UNCOMPUTED_MAX {
            return Err(io::Error::other(UNCOMPUTED));
        }
    }
    Ok(found)
}

/// Passes the rows that are not empty to `each`, while it returns true.
fn rows(
    book: &mut Book<'_>,
    sheet: &str,
    uncomputed: &BTreeSet<(u32, u32)>,
    size_bytes_max: u64,
    mut each: impl FnMut(Row) -> io::Result<bool>,
) -> io::Result<()> {
    let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
    let mut row = Row::default();
    let mut last = None;
    let mut left = size_bytes_max * SHARING_MAX;
    while let Some((found, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
        let position = found.get_position();
        if last.replace(position) >= Some(position) || position.1 >= COLUMNS_MAX {
            return Err(damaged("its cells are out of order"));
        }
        let line = u64::from(position.0) + 1;
        if line != row.line && !row.cells.is_empty() && !each(std::mem::take(&mut row))? {
            return Ok(());
        }
        row.line = line;
        let format = cells.styles().get(style).and_then(|style| style.number_format.as_ref());
        let cell = if uncomputed.contains(&position) {
            Some(Cell::Error(UNCOMPUTED.into()))
        } else {
            read_cell(found.get_value(), format.map_or("", |format| format.format_code.as_str()))
        };
        if let Some(Cell::Text(text)) = &cell {
            left = left.checked_sub(text.len() as u64).ok_or_else(too_large)?;
        }
        row.cells.extend(cell.map(|cell| (position.1 as usize, cell)));
    }
    if row.cells.is_empty() { Ok(()) } else { each(row).map(drop) }
}

fn read_cell(value: &DataRef<'_>, format: &str) -> Option<Cell> {
    let text = |text: &str| (!text.trim().is_empty()).then(|| Cell::Text(text.to_owned()));
    let number = |value: f64| Some(Cell::Number { value, shown: Shown::of(value, format) });
    match value {
        DataRef::Empty => None,
        DataRef::SharedString(shared) => text(shared),
        DataRef::String(own) | DataRef::DateTimeIso(own) | DataRef::DurationIso(own) => text(own),
        DataRef::Bool(value) => text(&value.to_string()),
        DataRef::Int(value) => number(*value as f64),
        DataRef::Float(value) if value.is_finite() => number(*value),
        DataRef::Float(value) => Some(Cell::Error(format!("{value} is not a finite number"))),
        DataRef::DateTime(moment) => Some(read_moment(moment)),
        DataRef::Error(error) => Some(Cell::Error(format!("the cell shows the error {error}"))),
    }
}

fn read_moment(moment: &ExcelDateTime) -> Cell {
    let days = moment.as_f64();
    if !(0.0..DAYS_MAX).contains(&days) {
        return Cell::Error(format!("{days} is formatted as a date, but is out of range"));
    }
    let clock = |seconds: u64, milliseconds: u64| {
        let fraction = if milliseconds == 0 { String::new() } else { format!(".{milliseconds:03}") };
        format!("{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
    };
    if moment.is_duration() || days < 1.0 {
        let length_ms = (days * 86_400_000.0).round() as u64;
        return Cell::Text(clock(length_ms / 1_000, length_ms % 1_000));
    }
    let (year, month, day, hour, minute, second, milliseconds) = moment.to_ymd_hms_milli();
    let date = format!("{year:04}-{month:02}-{day:02}");
    Cell::Text(match (u64::from(hour) * 3_600 + u64::from(minute) * 60 + u64::from(second), milliseconds) {
        (0, 0) => date,
        (seconds, _) => format!("{date} {}", clock(seconds, milliseconds.into())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn a_bomb_is_refused_whatever_size_it_declares() {
        let header = [b"PK\x03\x04".as_slice(), &[0; 26]].concat();
        let mut part = flate2::write::DeflateEncoder::new(header, flate2::Compression::fast());
        part.write_all(&vec![b' '; 1 << 20]).unwrap();
        let zip = part.finish().unwrap();
        assert!(unpacks_within(&zip, 2 << 20));
        assert!(!unpacks_within(&zip.repeat(3), 2 << 20));
    }
}
