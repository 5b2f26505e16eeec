//! Reads a sheet of an Excel workbook (`.xlsx`) row by row. Formulas are never computed: their saved values count.

pub use super::number_format::FormattedNumber;

use super::hidden::HiddenCells;
use calamine::{DataRef, Dimensions, ExcelDateTime, Reader as _, SheetType, SheetVisible, Xlsx};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};

/// The size above which a workbook is refused. It is held in memory, and so are its texts.
const FILE_BYTES_MAX: u64 = 128 << 20;
/// The bounds against zip bombs: a workbook may unpack to so many times its size, within the range.
const COMPRESSION_RATIO_MAX: u64 = 100;
const UNPACKED_LIMIT_RANGE_BYTES: (u64, u64) = (16 << 20, 1 << 30);
const PARTS_MAX: usize = 10_000;
/// Cells share texts, so all cells together may be so many times larger than the unpacked file may be.
const SHARED_TEXT_FACTOR_MAX: u64 = 4;
/// The limit of Excel.
const COLUMNS_MAX: u32 = 16_384;
/// The number of formulas without a value above which the whole sheet is refused.
const UNCOMPUTED_FORMULAS_MAX: usize = 100_000;
/// The number of merged cells above which the whole sheet is refused.
const MERGED_CELLS_MAX: usize = 1_000_000;
/// The number of rows among which the header must be.
const HEADER_ROWS_MAX: usize = 20;
/// The serial day number of 9999-12-31, plus one.
const DAYS_MAX: f64 = 2_958_466.0;
const UNCOMPUTED_MESSAGE: &str =
    "a formula has no saved value: open the file in a spreadsheet program, recalculate, and save it";
const MERGED_MESSAGE: &str = "the cell is merged with another one: unmerge them, and give each its value";

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WorkbookCell {
    /// A text; also a truth value, and a date or time in ISO 8601 without a zone.
    Text(String),
    /// A number, and the text that its format makes of it.
    Number { value: f64, shown: FormattedNumber },
    /// The reason why the cell has no value.
    Error(String),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkbookRow {
    /// The number of the row, from 1.
    pub line: u64,
    /// The cells that are not empty, each with its column, from 0 and ascending.
    pub cells: Vec<(usize, WorkbookCell)>,
}

impl WorkbookRow {
    /// Returns the cells as the names of columns.
    pub fn to_column_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (column, cell) in &self.cells {
            names.resize(*column, String::new());
            names.push(match cell {
                WorkbookCell::Text(text) | WorkbookCell::Error(text) => text.trim().to_owned(),
                WorkbookCell::Number { value, .. } => value.to_string(),
            });
        }
        names
    }

    fn has_column_name(&self, column: &str) -> bool {
        self.cells
            .iter()
            .any(|(_, cell)| matches!(cell, WorkbookCell::Text(text) if text.trim().eq_ignore_ascii_case(column)))
    }
}

/// The sheet that was read.
pub struct SheetSummary {
    pub name: String,
    /// Sentences about its hidden rows and columns, which are read like the others.
    pub warnings: Vec<String>,
}

/// Passes the header of a sheet and the rows below it to `on_row`. The header is the first row with `column`.
/// Without `sheet`, only one visible sheet may have such a row.
///
/// # Errors
/// Fails if the file is no workbook or is too large, if the sheet is not found, or if `on_row` fails.
pub fn read(
    reader: impl Read,
    sheet: Option<&str>,
    column: &str,
    mut on_row: impl FnMut(WorkbookRow) -> io::Result<()>,
) -> io::Result<SheetSummary> {
    let mut bytes = Vec::new();
    reader.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    let size_bytes_max =
        (bytes.len() as u64 * COMPRESSION_RATIO_MAX).clamp(UNPACKED_LIMIT_RANGE_BYTES.0, UNPACKED_LIMIT_RANGE_BYTES.1);
    if bytes.len() as u64 > FILE_BYTES_MAX || !unpacks_within(&bytes, size_bytes_max) {
        return Err(too_large_error());
    }
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes.as_slice())).map_err(invalid_workbook_error)?;
    let name = select_sheet(&mut workbook, sheet, column, size_bytes_max)?;
    let uncomputed = find_uncomputed_formulas(&mut workbook, &name, needs_recalculation(&bytes))?;
    let mut merged = MergedCells::new(&workbook.merge_cells_by_sheet_name(&name).map_err(invalid_workbook_error)?);
    let sheet_index = workbook.sheet_names().iter().position(|other| *other == name).unwrap_or_default();
    let hidden = HiddenCells::read(&bytes, sheet_index, size_bytes_max).map_err(invalid_workbook_error)?;
    let mut has_seen_header = false;
    let mut warnings = Vec::new();
    let mut hidden_lines = Vec::new();
    for_each_row(&mut workbook, &name, &uncomputed, size_bytes_max, |mut row| {
        if has_seen_header {
            hidden_lines.extend(hidden.has_row(row.line).then_some(row.line));
        } else if row.has_column_name(column) {
            has_seen_header = true;
            let names = row
                .to_column_names()
                .into_iter()
                .enumerate()
                .filter(|(index, name)| hidden.has_column(*index) && !name.is_empty());
            warnings.extend(names.map(|(_, name)| format!("the column '{name}' is hidden in the sheet, but is read")));
        }
        if has_seen_header {
            merged.mark_covered(&mut row)?;
            on_row(row)?;
        }
        Ok(true)
    })?;
    if let [line, others @ ..] = hidden_lines.as_slice() {
        let count_phrase = if others.is_empty() { "is".to_owned() } else { format!("and {} more are", others.len()) };
        warnings.push(format!(
            "row {line} {count_phrase} hidden or filtered out, but read: delete rows that are not meant"
        ));
    }
    Ok(SheetSummary { name, warnings })
}

/// Finds the cells of named columns that the value of a merged cell covers. They would read as empty cells.
#[derive(Default)]
struct MergedCells {
    /// The last row and column of each range, by its first ones.
    ranges: BTreeMap<(u64, usize), (u64, usize)>,
    /// The columns that have a name.
    header_columns: BTreeSet<usize>,
    /// The last row up to which a column is covered.
    covered_until_line: BTreeMap<usize, u64>,
    error_count: usize,
}

impl MergedCells {
    fn new(ranges: &[Dimensions]) -> Self {
        let to_position = |(row, column): (u32, u32)| (u64::from(row) + 1, column as usize);
        Self {
            ranges: ranges.iter().map(|range| (to_position(range.start), to_position(range.end))).collect(),
            ..Self::default()
        }
    }

    /// Adds an error for each such cell. Takes the rows in their order, from the header on.
    fn mark_covered(&mut self, row: &mut WorkbookRow) -> io::Result<()> {
        if self.header_columns.is_empty() {
            self.header_columns = row.cells.iter().map(|(column, _)| *column).collect();
        }
        for (column, _) in &row.cells {
            let Some(&(line, last_column)) = self.ranges.get(&(row.line, *column)) else { continue };
            self.covered_until_line
                .extend(self.header_columns.range(*column..=last_column.max(*column)).map(|column| (*column, line)));
        }
        self.covered_until_line.retain(|_, line| *line >= row.line);
        for column in self.covered_until_line.keys() {
            if let Err(index) = row.cells.binary_search_by_key(column, |cell| cell.0) {
                row.cells.insert(index, (*column, WorkbookCell::Error(MERGED_MESSAGE.into())));
                self.error_count += 1;
            }
        }
        if self.error_count > MERGED_CELLS_MAX {
            return Err(io::Error::other("the sheet has too many merged cells: unmerge them"));
        }
        Ok(())
    }
}

fn too_large_error() -> io::Error {
    io::Error::other("the workbook is too large, packed or unpacked: save the sheet as CSV")
}

fn invalid_workbook_error(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("not a readable .xlsx workbook: unpack it, or save it as .xlsx or CSV ({error})"))
}

/// Returns the name of everything that begins like a part of a zip file, and the bytes from its content on.
fn zip_parts(zip: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    memchr::memmem::find_iter(zip, b"PK\x03\x04").filter_map(move |offset| {
        // The header of a part has 30 bytes, and ends with the lengths of two fields that follow it.
        let (header, rest) = zip[offset..].split_at_checked(30)?;
        let length = |offset: usize| usize::from(u16::from_le_bytes([header[offset], header[offset + 1]]));
        Some((rest.get(..length(26)).unwrap_or_default(), rest.get(length(26) + length(28)..).unwrap_or_default()))
    })
}

/// Returns whether all parts unpack within a size. It unpacks them, because the sizes that a zip file declares may be
/// false.
fn unpacks_within(zip: &[u8], mut remaining_bytes: u64) -> bool {
    for (count, (_, packed)) in zip_parts(zip).enumerate() {
        let mut part = flate2::bufread::DeflateDecoder::new(packed);
        // A part that is not packed fails here, and is no larger than the file.
        let _ = io::copy(&mut (&mut part).take(remaining_bytes), &mut io::sink());
        remaining_bytes = remaining_bytes.saturating_sub(part.total_in().max(part.total_out()));
        if remaining_bytes == 0 || count >= PARTS_MAX {
            return false;
        }
    }
    true
}

fn select_sheet(
    workbook: &mut Workbook<'_>,
    requested_sheet: Option<&str>,
    column: &str,
    size_bytes_max: u64,
) -> io::Result<String> {
    let mut sheets = workbook.sheets_metadata().to_vec();
    let sheet_names = workbook.sheet_names().join(", ");
    sheets.retain(|sheet| {
        let has_name = |requested_sheet: &str| sheet.name.to_lowercase() == requested_sheet.to_lowercase();
        sheet.typ == SheetType::WorkSheet && requested_sheet.map_or(sheet.visible == SheetVisible::Visible, has_name)
    });
    let mut candidates = Vec::new();
    for sheet in &sheets {
        let mut count = 0;
        let mut has_header = false;
        for_each_row(workbook, &sheet.name, &BTreeSet::new(), size_bytes_max, |row| {
            count += 1;
            has_header = row.has_column_name(column);
            Ok(!has_header && count < HEADER_ROWS_MAX)
        })?;
        candidates.extend(has_header.then(|| sheet.name.clone()));
    }
    Err(io::Error::other(match candidates.as_slice() {
        [name] => return Ok(name.clone()),
        [] if sheets.is_empty() => format!("there is no such sheet; --sheet names one of: {sheet_names}"),
        [] => format!(
            "no column is named '{column}'; --key names the one with the keys, and --sheet one of: {sheet_names}"
        ),
        several => format!("several sheets have the column '{column}'; --sheet names one of: {}", several.join(", ")),
    }))
}

/// Whether the workbook asks to be calculated when it is opened, as those of libraries do.
fn needs_recalculation(zip: &[u8]) -> bool {
    let has_flag = |xml: &[u8]| {
        ["fullCalcOnLoad=\"1\"", "fullCalcOnLoad=\"true\""]
            .iter()
            .any(|flag| memchr::memmem::find(xml, flag.as_bytes()).is_some())
    };
    // A part that is not packed is found in the file itself.
    has_flag(zip)
        || zip_parts(zip).filter(|(name, _)| name.ends_with(b"workbook.xml")).any(|(_, packed)| {
            let mut xml = Vec::new();
            let _ =
                flate2::bufread::DeflateDecoder::new(packed).take(UNPACKED_LIMIT_RANGE_BYTES.0).read_to_end(&mut xml);
            has_flag(&xml)
        })
}

/// Returns the positions of formulas without a value. Libraries write no value, or 0 in a workbook that needs
/// recalculation (`is_stale`).
fn find_uncomputed_formulas(
    workbook: &mut Workbook<'_>,
    sheet: &str,
    is_stale: bool,
) -> io::Result<BTreeSet<(u32, u32)>> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(invalid_workbook_error)?;
    let mut positions = BTreeSet::new();
    while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(invalid_workbook_error)? {
        let is_missing = match cell.value {
            DataRef::Empty => true,
            DataRef::Int(value) => is_stale && value == 0,
            DataRef::Float(value) => is_stale && value == 0.0,
            _ => false,
        };
        if cell.formula.is_some() && is_missing {
            positions.insert(cell.pos);
        }
        if positions.len() > UNCOMPUTED_FORMULAS_MAX {
            return Err(io::Error::other(UNCOMPUTED_MESSAGE));
        }
    }
    Ok(positions)
}

/// Passes the rows that are not empty to `on_row`, while it returns true.
fn for_each_row(
    workbook: &mut Workbook<'_>,
    sheet: &str,
    uncomputed: &BTreeSet<(u32, u32)>,
    size_bytes_max: u64,
    mut on_row: impl FnMut(WorkbookRow) -> io::Result<bool>,
) -> io::Result<()> {
    let mut cells = workbook.worksheet_cells_reader(sheet).map_err(invalid_workbook_error)?;
    let mut row = WorkbookRow::default();
    let mut previous_position = None;
    let mut remaining_bytes = size_bytes_max * SHARED_TEXT_FACTOR_MAX;
    while let Some((raw_cell, style)) = cells.next_cell_with_style_id().map_err(invalid_workbook_error)? {
        let position = raw_cell.get_position();
        if previous_position.replace(position) >= Some(position) || position.1 >= COLUMNS_MAX {
            return Err(invalid_workbook_error("its cells are out of order"));
        }
        let line = u64::from(position.0) + 1;
        if line != row.line && !row.cells.is_empty() && !on_row(std::mem::take(&mut row))? {
            return Ok(());
        }
        row.line = line;
        let format = cells.styles().get(style).and_then(|style| style.number_format.as_ref());
        let cell = if uncomputed.contains(&position) {
            Some(WorkbookCell::Error(UNCOMPUTED_MESSAGE.into()))
        } else {
            read_cell(raw_cell.get_value(), format.map_or("", |format| format.format_code.as_str()))
        };
        if let Some(WorkbookCell::Text(text)) = &cell {
            remaining_bytes = remaining_bytes.checked_sub(text.len() as u64).ok_or_else(too_large_error)?;
        }
        row.cells.extend(cell.map(|cell| (position.1 as usize, cell)));
    }
    if row.cells.is_empty() { Ok(()) } else { on_row(row).map(drop) }
}

fn read_cell(value: &DataRef<'_>, format: &str) -> Option<WorkbookCell> {
    let text = |text: &str| (!text.trim().is_empty()).then(|| WorkbookCell::Text(text.to_owned()));
    let number = |value: f64| Some(WorkbookCell::Number { value, shown: FormattedNumber::new(value, format) });
    match value {
        DataRef::Empty => None,
        DataRef::SharedString(shared) => text(shared),
        DataRef::String(string) | DataRef::DateTimeIso(string) | DataRef::DurationIso(string) => text(string),
        DataRef::Bool(value) => text(&value.to_string()),
        DataRef::Int(value) => number(*value as f64),
        DataRef::Float(value) if value.is_finite() => number(*value),
        DataRef::Float(value) => Some(WorkbookCell::Error(format!("{value} is not a finite number"))),
        DataRef::DateTime(date_time) => Some(read_date_time(date_time)),
        DataRef::Error(error) => Some(WorkbookCell::Error(format!("the cell shows the error {error}"))),
    }
}

fn read_date_time(date_time: &ExcelDateTime) -> WorkbookCell {
    let days = date_time.as_f64();
    if !(0.0..DAYS_MAX).contains(&days) {
        return WorkbookCell::Error(format!("{days} is formatted as a date, but is out of range"));
    }
    let format_time = |seconds: u64, milliseconds: u64| {
        let fraction = if milliseconds == 0 { String::new() } else { format!(".{milliseconds:03}") };
        format!("{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
    };
    if date_time.is_duration() || days < 1.0 {
        let duration_ms = (days * 86_400_000.0).round() as u64;
        return WorkbookCell::Text(format_time(duration_ms / 1_000, duration_ms % 1_000));
    }
    let (year, month, day, hour, minute, second, milliseconds) = date_time.to_ymd_hms_milli();
    let date = format!("{year:04}-{month:02}-{day:02}");
    WorkbookCell::Text(match (u64::from(hour) * 3_600 + u64::from(minute) * 60 + u64::from(second), milliseconds) {
        (0, 0) => date,
        (seconds, _) => format!("{date} {}", format_time(seconds, milliseconds.into())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn zip_bomb_is_rejected_despite_declared_size() {
        let header = [b"PK\x03\x04".as_slice(), &[0; 26]].concat();
        let mut part = flate2::write::DeflateEncoder::new(header, flate2::Compression::fast());
        part.write_all(&vec![b' '; 1 << 20]).unwrap();
        let zip = part.finish().unwrap();
        assert!(unpacks_within(&zip, 2 << 20));
        assert!(!unpacks_within(&zip.repeat(3), 2 << 20));
    }
}
