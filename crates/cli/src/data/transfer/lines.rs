//! Maps the columns of a file in any format to the key and the fields of a table. Start at [`ColumnLayout::open`].

use super::convert::{ALT_KEY_COLUMN, Cell, KEY_COLUMN, keeps_nulls, may_have_quotes, needs_quotes, nulls_flag};
use super::input::{InputFile, InputReader};
use super::legacy::LegacyExport;
use super::progress::Refusal;
use super::short_rows::RowShape;
use super::texts::is_suspect;
use crate::terminal::show::sanitise;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use archive::table::{ColumnKind, TableReader};
use indicatif::ProgressBar;
use model::FieldKind;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use sheets::OpenError;
use sheets::workbook::{self, FormattedNumber};
use store::types::FieldSpec as Field;

/// The beginning of the names of columns that pandas adds for its row numbers.
const PANDAS_INDEX_PREFIX: &str = "__index_level_";
/// The name in `--columns` of a column that is left out.
const SKIPPED_COLUMN: &str = "-";
/// The number of hexadecimal digits of a generated key.
const GENERATED_KEY_DIGITS: usize = 32;
/// Spreadsheets keep 15 digits of a number, and replace further ones with zeros.
const SPREADSHEET_EXACT_MAX: f64 = 1e15;
const UNKNOWN_FORMAT: &str = "the number is shown otherwise than it is stored: format the column as text or as General";

/// A row of a file, whose cells are not parsed yet.
#[derive(Default)]
pub(super) struct RawRow {
    pub(super) line_number: u64,
    pub(super) key: Cell,
    /// The cells, each with the position of its field in the table.
    pub(super) cells: Vec<(usize, Cell)>,
    pub(super) refusals: Vec<Refusal>,
    /// The number of empty cells beyond the header; `None` if the row ends early, or its format is not CSV.
    pub(super) extra_cells: Option<usize>,
    pub(super) shape: RowShape,
    /// Whether the format has a cell for each field, so that a row of empty ones is a record of nulls.
    pub(super) is_complete: bool,
    /// Whether it is the last row of a sheet, where sums are.
    pub(super) is_last: bool,
}

pub(super) struct RawRows<'a> {
    pub(super) style: SourceStyle,
    /// The names of the columns that are not imported.
    pub(super) skipped_columns: Vec<String>,
    /// The positions of the fields that have a column. JSON has none.
    pub(super) columns: Vec<usize>,
    /// An error means that the file cannot be read any further.
    pub(super) rows: Box<dyn Iterator<Item = Result<RawRow>> + 'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceStyle {
    Delimited(char),
    /// JSON or Parquet.
    Typed,
    Workbook,
}

/// The settings that map columns to a table.
#[derive(Clone, Copy, Default)]
pub(super) struct ColumnLayout<'a> {
    /// The column with the keys.
    pub(super) key: &'a str,
    pub(super) fields: &'a [Field],
    /// Whether columns that the table lacks are left out.
    pub(super) skips_unknown: bool,
    /// Whether the file is a list of keys without a header.
    pub(super) is_key_list: bool,
    /// The names of the columns of a file without a header.
    pub(super) column_names: &'a [String],
    pub(super) legacy_export: Option<LegacyExport>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnRole {
    Key,
    Field(usize),
    /// A column without a name, as spreadsheets leave them behind.
    Unnamed,
    Skipped,
}

impl RawRow {
    pub(super) fn refuse(&mut self, column: &str, reason: impl Into<String>) {
        self.refusals.push(Refusal { line: self.line_number, column: column.to_owned(), reason: reason.into() });
    }

    /// Whether a cell has quotes that it does not need.
    pub(super) fn has_needless_quotes(&self, fields: &[Field]) -> bool {
        let is_needless = |text: &str, index: usize| !needs_quotes(text, fields[index].kind) && !may_have_quotes(text);
        self.cells.iter().any(|(index, cell)| matches!(cell, Cell::Quoted(text) if is_needless(text, *index)))
    }

    fn set(&mut self, column: ColumnRole, cell: Cell) {
        match column {
            ColumnRole::Key => self.key = cell,
            ColumnRole::Field(field) => self.cells.push((field, cell)),
            ColumnRole::Unnamed | ColumnRole::Skipped => {}
        }
    }

    /// Refuses a value in a column without a name, except for the row numbers that pandas and R write first.
    fn check_unnamed(&mut self, index: usize, text: &str) {
        let text = text.trim();
        if !text.is_empty() && (index > 0 || text.parse::<u64>().is_err()) {
            let reason = "a value has no column: name the column, or put quotes around values with the delimiter";
            self.refuse(&format!("column {}", index + 1), reason);
        }
    }
}

impl<'a> ColumnLayout<'a> {
    /// Returns whether each row gets a key that is made of its cells.
    pub(super) fn generates_keys(self) -> bool {
        let key = self.key_column(self.column_names.iter());
        !self.column_names.is_empty()
            && self.key == KEY_COLUMN
            && !self.column_names.iter().any(|name| name.eq_ignore_ascii_case(key))
    }

    pub(super) fn open(self, input: &InputFile, bar: &ProgressBar) -> Result<RawRows<'a>> {
        let is_json = input.begins_with("{")? || input.begins_with("[")?;
        ensure!(
            self.column_names.is_empty() || !is_json,
            "--columns is for CSV, and the file is JSON: leave the option out"
        );
        match input.open(bar)? {
            InputReader::Text(text) => self.open_text(text),
            _ if self.is_key_list => bail!("--no-header is for text files: name the column with --key"),
            _ if !self.column_names.is_empty() => bail!("--columns is for text files: name the columns in the file"),
            InputReader::Parquet(table) => self.open_parquet(table, bar.clone()),
            InputReader::Workbook(mut rows) => {
                let names = rows.next().context("the sheet is empty")??.to_column_names();
                let (columns, skipped_columns) = self.map_columns(&names)?;
                let field_columns = field_indexes(&columns);
                let skip_header = move |row: Result<workbook::WorkbookRow>| {
                    let row = row?;
                    anyhow::Ok((!sheets::repeats_header(&names, &row.to_column_names(), row.line)?).then_some(row))
                };
                let mut rows = rows.map(skip_header).filter_map(Result::transpose).peekable();
                let rows = std::iter::from_fn(move || {
                    let row = rows.next()?;
                    Some(row.map(|row| RawRow {
                        is_last: rows.peek().is_none(),
                        ..self.raw_row_from_workbook(row, &columns)
                    }))
                });
                Ok(RawRows {
                    style: SourceStyle::Workbook,
                    skipped_columns,
                    columns: field_columns,
                    rows: Box::new(rows),
                })
            }
        }
    }

    fn open_text(self, text: Box<dyn std::io::Read + Send>) -> Result<RawRows<'a>> {
        let opened = match self.column_names {
            _ if self.is_key_list => sheets::ImportFile::open_single_column(text, self.key),
            [] => sheets::ImportFile::open(text, self.key),
            names => sheets::ImportFile::open_with_columns(text, names),
        };
        match opened {
            Ok(sheets::ImportFile::Json(objects)) => {
                let rows = objects.map(move |object| {
                    anyhow::Ok(object.map(|(position, text)| self.raw_row_from_json(position, &text))?)
                });
                Ok(RawRows {
                    style: SourceStyle::Typed,
                    skipped_columns: Vec::new(),
                    columns: Vec::new(),
                    rows: Box::new(rows),
                })
            }
            Ok(sheets::ImportFile::Csv(sheet)) => {
                let style = SourceStyle::Delimited(sheet.delimiter());
                let (columns, skipped_columns) = self.map_columns(sheet.column_names())?;
                let is_field = |name: &String| self.fields.iter().any(|field| field.name == *name);
                let has_nulls = |(position, name)| {
                    sheet.is_quoted(position) && is_field(name) || self.has_legacy_nulls(columns[position])
                };
                let nulls: Vec<bool> = sheet.column_names().iter().enumerate().map(has_nulls).collect();
                let sheet = if self.legacy_export.is_some() { sheet.verbatim() } else { sheet };
                let field_columns = field_indexes(&columns);
                let rows = sheet.map(move |row| anyhow::Ok(self.raw_row_from_csv(row?, &columns, &nulls)));
                Ok(RawRows { style, skipped_columns, columns: field_columns, rows: Box::new(rows) })
            }
            Err(OpenError::NoHeader(names)) => Err(self.missing_key_error(&names)),
            Err(error) => Err(error.into()),
        }
    }

    fn open_parquet(self, table: TableReader, bar: ProgressBar) -> Result<RawRows<'a>> {
        let (columns, skipped_columns) = self.map_columns(&table.column_names())?;
        let kinds = table.column_kinds();
        bar.set_length(table.row_count());
        let field_columns = field_indexes(&columns);
        let has_nulls = |(name, column): (&String, &ColumnRole)| {
            table.has_flag(&nulls_flag(name)) || self.has_legacy_nulls(*column)
        };
        let nulls: Vec<bool> = table.column_names().iter().zip(&columns).map(has_nulls).collect();
        let is_read = |index: &usize| matches!(columns[*index], ColumnRole::Key | ColumnRole::Field(_));
        let selected: Vec<usize> = (0..columns.len()).filter(is_read).collect();
        let rows = table.rows(&selected, |index| self.kind(columns[index]) != FieldKind::Bytes)?.map(move |row| {
            let row = row?;
            bar.set_position(row.number);
            let mut line = RawRow { line_number: row.number, is_complete: true, ..RawRow::default() };
            for (position, (index, text)) in selected.iter().zip(row.cells).enumerate() {
                let column = columns[*index];
                let kind = self.kind(columns[*index]);
                let cell = match (text, kinds[*index]) {
                    (None, _) if nulls[*index] && column != ColumnRole::Key => Cell::Json(Json::Null),
                    (None, _) => Cell::Empty,
                    _ if row.invalid_utf8.contains(&position) => Cell::Invalid("the bytes are not UTF-8".into()),
                    (Some(text), ColumnKind::Number) => Cell::Number(text),
                    (Some(text), ColumnKind::Float { bits }) => Cell::from_float(text, (1_u64 << bits) as f64, kind),
                    (Some(count), ColumnKind::Duration { digits }) => Cell::Duration { count, digits },
                    (Some(text), ColumnKind::Time) if kind == FieldKind::Time && text.parse::<i64>().is_ok() => {
                        Cell::Json(text.into())
                    }
                    (Some(text), _) => Cell::Verbatim(text),
                };
                line.set(column, cell);
            }
            anyhow::Ok(line)
        });
        Ok(RawRows { style: SourceStyle::Typed, skipped_columns, columns: field_columns, rows: Box::new(rows) })
    }

    fn kind(self, column: ColumnRole) -> FieldKind {
        if let ColumnRole::Field(field) = column { self.fields[field].kind } else { FieldKind::Text }
    }

    /// Whether the empty cells of a column are nulls in a legacy export, which had no way to mark that.
    fn has_legacy_nulls(self, column: ColumnRole) -> bool {
        self.legacy_export.is_some_and(|export| export.is_explicit)
            && matches!(column, ColumnRole::Field(field) if keeps_nulls(&self.fields[field]))
    }

    fn missing_key_error(self, names: &[String]) -> anyhow::Error {
        if names.iter().any(|name| name.contains(|c: char| c.is_control() && !c.is_whitespace())) {
            return anyhow!("the file is not CSV, JSON, Parquet or an .xlsx workbook");
        }
        let hint = match names {
            _ if !self.column_names.is_empty() => "",
            [_] => "; a list of keys without a header needs --no-header",
            _ => "; --columns is for a file without a header, or without keys",
        };
        let names = sanitise(&names.join(", "));
        anyhow!("no column is named '{}'; --key names the one with the keys: {names}{hint}", self.key)
    }

    /// Returns the name of the column with the keys, among those of a file.
    fn key_column<'n>(self, mut names: impl Iterator<Item = &'n String>) -> &'a str {
        let is_field = self.key == KEY_COLUMN && self.fields.iter().any(|field| field.name == KEY_COLUMN);
        if is_field && names.any(|name| name == ALT_KEY_COLUMN) { ALT_KEY_COLUMN } else { self.key }
    }

    /// Returns the meaning of each column, and the names of those that are left out.
    fn map_columns(self, names: &[String]) -> Result<(Vec<ColumnRole>, Vec<String>)> {
        let key = self.key_column(names.iter());
        let key = names.iter().position(|name| name.eq_ignore_ascii_case(key));
        if key.is_none() && !self.generates_keys() {
            return Err(self.missing_key_error(names));
        }
        let mut columns = Vec::new();
        let mut skipped_columns = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let snake = name.to_lowercase().replace(' ', "_");
            let has_name = |field: &Field| field.name.eq_ignore_ascii_case(name) || field.name == snake;
            let column = match self.fields.iter().position(has_name) {
                _ if Some(index) == key => ColumnRole::Key,
                None if name == SKIPPED_COLUMN && !self.column_names.is_empty() => ColumnRole::Skipped,
                Some(field) => ColumnRole::Field(field),
                None if name.is_empty() => ColumnRole::Unnamed,
                None if self.skips_unknown || name.starts_with(PANDAS_INDEX_PREFIX) => ColumnRole::Skipped,
                None => {
                    let field_names: Vec<&str> = self.fields.iter().map(|field| field.name.as_str()).collect();
                    bail!(
                        "the table has no field '{}', only {}: add it, or leave the column out with --skip-unknown",
                        sanitise(name),
                        field_names.join(", ")
                    );
                }
            };
            let is_repeated = matches!(column, ColumnRole::Field(_)) && columns.contains(&column);
            ensure!(
                !is_repeated,
                "column {}, '{}', repeats an earlier one: rename or remove it",
                index + 1,
                sanitise(name)
            );
            skipped_columns.extend((column == ColumnRole::Skipped && name != SKIPPED_COLUMN).then(|| name.clone()));
            columns.push(column);
        }
        Ok((columns, skipped_columns))
    }

    /// `nulls` says of each column whether its empty cells are nulls.
    fn raw_row_from_csv(self, row: sheets::CsvRow, columns: &[ColumnRole], nulls: &[bool]) -> RawRow {
        let mut line = RawRow { line_number: row.line, is_last: row.is_last, ..RawRow::default() };
        if row.has_unclosed_quote {
            let reason = format!(
                "a quote is not closed at the end of its cell, so nothing up to line {} is read: close it, and double \
                 the quotes inside a cell",
                row.last_line
            );
            line.refuse("all", reason);
            return line;
        }
        if self.generates_keys() {
            line.key = Cell::Verbatim(generated_key(&row.cells));
        }
        let width = columns.iter().rposition(|column| *column != ColumnRole::Unnamed).map_or(0, |last| last + 1);
        line.shape = RowShape::new(&row.cells, width, row.has_line_end);
        let extra_cells = row.cells.len().checked_sub(columns.len());
        let is_verbatim =
            columns.iter().zip(&row.quoted).any(|(column, is_quoted)| *column == ColumnRole::Key && *is_quoted);
        for (index, (text, is_quoted)) in row.cells.into_iter().zip(row.quoted).enumerate() {
            match columns.get(index) {
                Some(ColumnRole::Unnamed) if self.skips_unknown => {}
                None | Some(ColumnRole::Unnamed) => line.check_unnamed(index, &text),
                Some(column) if nulls[index] && text.is_empty() && !is_quoted => {
                    line.set(*column, Cell::Json(Json::Null))
                }
                Some(column) if let Some(export) = self.legacy_export => {
                    line.set(*column, export.parse_cell(text, is_quoted, self.kind(*column)));
                }
                // A cell such as `4,4E+11` is quoted anyway because of its comma, so only quotes around the key can
                // mark it as intended.
                Some(column)
                    if text.contains(',') && is_suspect(&text) && (!is_verbatim || *column == ColumnRole::Key) =>
                {
                    line.set(*column, Cell::Unquoted(text));
                }
                Some(column) => line.set(*column, if is_quoted { Cell::Quoted(text) } else { Cell::Unquoted(text) }),
            }
        }
        RawRow {
            extra_cells: extra_cells.filter(|_| line.refusals.is_empty()),
            is_complete: extra_cells.is_some(),
            ..line
        }
    }

    fn raw_row_from_workbook(self, row: workbook::WorkbookRow, columns: &[ColumnRole]) -> RawRow {
        let mut line = RawRow { line_number: row.line, ..RawRow::default() };
        for (index, cell) in row.cells {
            let column = columns.get(index).copied().unwrap_or(ColumnRole::Unnamed);
            let kind = self.kind(column);
            let cell = match cell {
                workbook::WorkbookCell::Text(text) => Cell::Unquoted(text),
                workbook::WorkbookCell::Error(reason) => Cell::Invalid(reason),
                workbook::WorkbookCell::Number { value, .. } if kind == FieldKind::Float => {
                    Cell::Number(value.to_string())
                }
                workbook::WorkbookCell::Number { value, shown } => {
                    // A spreadsheet shows 15 digits; further ones are noise of its arithmetic.
                    let rounded = format!("{value:.14e}").parse::<f64>().unwrap_or(value);
                    match (Cell::from_float(rounded.to_string(), SPREADSHEET_EXACT_MAX, kind), shown, kind) {
                        (Cell::Number(_), FormattedNumber::As(text), FieldKind::Text) => Cell::Verbatim(text),
                        (Cell::Number(_), FormattedNumber::Unknown, FieldKind::Text) => {
                            Cell::Invalid(UNKNOWN_FORMAT.into())
                        }
                        (other, ..) => other,
                    }
                }
            };
            if column == ColumnRole::Unnamed && !self.skips_unknown {
                line.check_unnamed(index, cell.text().unwrap_or("an error"));
            }
            line.set(column, cell);
        }
        line
    }

    fn raw_row_from_json(self, number: u64, text: &str) -> RawRow {
        let mut line = RawRow { line_number: number, ..RawRow::default() };
        let mut parser = serde_json::Deserializer::from_str(text);
        let members = (&mut parser).deserialize_map(MembersVisitor).and_then(|members| parser.end().map(|()| members));
        let members = members.unwrap_or_else(|error| {
            line.refuse("all", format!("no JSON object, or more than one on a line: {error}"));
            Vec::new()
        });
        let key = self.key_column(members.iter().map(|(name, _)| name));
        let mut seen = std::collections::HashSet::new();
        for (name, raw) in &members {
            let column = match self.fields.iter().position(|field| field.name == *name) {
                _ if name == key => ColumnRole::Key,
                Some(field) => ColumnRole::Field(field),
                None if self.skips_unknown => continue,
                None => {
                    line.refuse(name, "the table has no such field");
                    continue;
                }
            };
            if !seen.insert(name) {
                line.refuse(name, "the object has this name twice");
            }
            line.set(column, json_cell(raw.get(), self.kind(column)));
        }
        line
    }
}

/// Returns a hash of a row, so that importing a file again, or after it has grown, adds no record twice.
fn generated_key(cells: &[String]) -> String {
    let mut hasher = blake3::Hasher::new();
    for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
        hasher.update(format!("{index} {} {cell}", cell.len()).as_bytes());
    }
    hasher.finalize().to_hex()[..GENERATED_KEY_DIGITS].to_owned()
}

fn field_indexes(columns: &[ColumnRole]) -> Vec<usize> {
    columns
        .iter()
        .filter_map(|column| if let ColumnRole::Field(field) = column { Some(*field) } else { None })
        .collect()
}

/// Converts a member of an object. Numbers are taken from their digits, since a parser rounds long ones.
fn json_cell(raw: &str, kind: FieldKind) -> Cell {
    match (serde_json::from_str::<Json>(raw), kind) {
        (Err(error), _) => Cell::Invalid(error.to_string()),
        (Ok(Json::String(text)), FieldKind::Text | FieldKind::Bytes) => Cell::Verbatim(text),
        (Ok(Json::String(text)), _) if text.trim().is_empty() => Cell::Json(Json::Null),
        // Some programs write every value as text.
        (Ok(Json::String(text)), _) => Cell::Verbatim(text),
        (Ok(Json::Number(_)), FieldKind::Text) if raw.ends_with(".0") || raw.contains(['e', 'E']) => {
            Cell::from_float(raw.to_owned(), (1_u64 << f64::MANTISSA_DIGITS) as f64, kind)
        }
        // `12.50` and `12.5` are the same JSON, and so the same decimal.
        (Ok(Json::Number(number)), FieldKind::Decimal) if raw.len() <= 15 => Cell::Number(number.to_string()),
        (Ok(Json::Number(_)), _) if kind != FieldKind::Bytes => Cell::Number(raw.to_owned()),
        (Ok(other), _) => Cell::Json(other),
    }
}

/// Reads the members of an object as they are written, also repeated ones.
struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| object.next_entry::<String, &'de RawValue>().transpose()).collect()
    }
}
