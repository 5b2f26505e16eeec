//! Maps the columns of a file in any format to the key and the fields of a table. Start at [`ColumnLayout::open`].

use super::convert::{Cell, KEY, OTHER_KEY, keeps_nulls, may_have_quotes, needs_quotes, nulls_flag};
use super::earlier::OldExport;
use super::input::{Input, Opened};
use super::progress::Refused;
use super::texts::is_suspect;
use super::widths::Outline;
use crate::terminal::show::plain;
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
const INDEX: &str = "__index_level_";
/// The name in `--columns` of a column that is left out.
const SKIPPED: &str = "-";
/// The number of hexadecimal digits of a generated key.
const GENERATED_DIGITS: usize = 32;
/// Spreadsheets keep 15 digits of a number, and replace further ones with zeros.
const SPREADSHEET_EXACT: f64 = 1e15;
const UNKNOWN_FORMAT: &str = "the number is shown otherwise than it is stored: format the column as text or as General";

/// A row of a file, whose cells are not parsed yet.
#[derive(Default)]
pub(super) struct Line {
    pub(super) number: u64,
    pub(super) key: Cell,
    /// The cells, each with the position of its field in the table.
    pub(super) cells: Vec<(usize, Cell)>,
    pub(super) refused: Vec<Refused>,
    /// The number of empty cells beyond the header; `None` if the row ends early, or its format is not CSV.
    pub(super) surplus: Option<usize>,
    pub(super) outline: Outline,
    /// Whether the format has a cell for each field, so that a row of empty ones is a record of nulls.
    pub(super) is_whole: bool,
    /// Whether it is the last row of a sheet, where sums are.
    pub(super) is_last: bool,
}

pub(super) struct Lines<'a> {
    pub(super) style: Style,
    /// The names of the columns that are not imported.
    pub(super) left_out: Vec<String>,
    /// The positions of the fields that have a column. JSON has none.
    pub(super) columns: Vec<usize>,
    /// An error means that the file cannot be read any further.
    pub(super) rows: Box<dyn Iterator<Item = Result<Line>> + 'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Delimited(char),
    /// JSON or Parquet.
    Typed,
    Workbook,
}

/// The settings that map columns to a table.
#[derive(Clone, Copy, Default)]
pub(super) struct Layout<'a> {
    /// The column with the keys.
    pub(super) key: &'a str,
    pub(super) fields: &'a [Field],
    /// Whether columns that the table lacks are left out.
    pub(super) skips_unknown: bool,
    /// Whether the file is a list of keys without a header.
    pub(super) is_list: bool,
    /// The names of the columns of a file without a header.
    pub(super) names: &'a [String],
    pub(super) old_export: Option<OldExport>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Key,
    Field(usize),
    /// A column without a name, as spreadsheets leave them behind.
    Unnamed,
    Skipped,
}

impl Line {
    pub(super) fn refuse(&mut self, column: &str, reason: impl Into<String>) {
        self.refused.push(Refused { line: self.number, column: column.to_owned(), reason: reason.into() });
    }

    /// Whether a cell has quotes that it does not need.
    pub(super) fn has_idle_quotes(&self, fields: &[Field]) -> bool {
        let is_idle = |text: &str, at: usize| !needs_quotes(text, fields[at].kind) && !may_have_quotes(text);
        self.cells.iter().any(|(at, cell)| matches!(cell, Cell::Quoted(text) if is_idle(text, *at)))
    }

    fn set(&mut self, column: Column, cell: Cell) {
        match column {
            Column::Key => self.key = cell,
            Column::Field(field) => self.cells.push((field, cell)),
            Column::Unnamed | Column::Skipped => {}
        }
    }

    /// Refuses a value in a column without a name, except for the row numbers that pandas and R write first.
    fn check_unnamed(&mut self, at: usize, text: &str) {
        let text = text.trim();
        if !text.is_empty() && (at > 0 || text.parse::<u64>().is_err()) {
            let reason = "a value has no column: name the column, or put quotes around values with the delimiter";
            self.refuse(&format!("column {}", at + 1), reason);
        }
    }
}

impl<'a> Layout<'a> {
    /// Returns whether each row gets a key that is made of its cells.
    pub(super) fn generates_keys(self) -> bool {
        let key = self.key_among(self.names.iter());
        !self.names.is_empty() && self.key == KEY && !self.names.iter().any(|name| name.eq_ignore_ascii_case(key))
    }

    pub(super) fn open(self, input: &Input, bar: &ProgressBar) -> Result<Lines<'a>> {
        let is_json = input.begins_with("{")? || input.begins_with("[")?;
        ensure!(self.names.is_empty() || !is_json, "--columns is for CSV, and the file is JSON: leave the option out");
        match input.open(bar)? {
            Opened::Text(text) => self.text(text),
            _ if self.is_list => bail!("--no-header is for text files: name the column with --key"),
            _ if !self.names.is_empty() => bail!("--columns is for text files: name the columns in the file"),
            Opened::Parquet(table) => self.parquet(table, bar.clone()),
            Opened::Workbook(mut rows) => {
                let names = rows.next().context("the sheet is empty")??.to_column_names();
                let (columns, left_out) = self.columns(&names)?;
                let named = fields_of(&columns);
                let data = move |row: Result<workbook::WorkbookRow>| {
                    let row = row?;
                    anyhow::Ok((!sheets::repeats_header(&names, &row.to_column_names(), row.line)?).then_some(row))
                };
                let mut rows = rows.map(data).filter_map(Result::transpose).peekable();
                let rows = std::iter::from_fn(move || {
                    let row = rows.next()?;
                    Some(row.map(|row| Line { is_last: rows.peek().is_none(), ..self.workbook_line(row, &columns) }))
                });
                Ok(Lines { style: Style::Workbook, left_out, columns: named, rows: Box::new(rows) })
            }
        }
    }

    fn text(self, text: Box<dyn std::io::Read + Send>) -> Result<Lines<'a>> {
        let opened = match self.names {
            _ if self.is_list => sheets::ImportFile::open_single_column(text, self.key),
            [] => sheets::ImportFile::open(text, self.key),
            names => sheets::ImportFile::open_with_columns(text, names),
        };
        match opened {
            Ok(sheets::ImportFile::Json(objects)) => {
                let rows = objects.map(move |object| anyhow::Ok(object.map(|(at, text)| self.json_line(at, &text))?));
                Ok(Lines { style: Style::Typed, left_out: Vec::new(), columns: Vec::new(), rows: Box::new(rows) })
            }
            Ok(sheets::ImportFile::Csv(sheet)) => {
                let style = Style::Delimited(sheet.delimiter());
                let (columns, left_out) = self.columns(sheet.column_names())?;
                let is_field = |name: &String| self.fields.iter().any(|field| field.name == *name);
                let has_nulls = |(at, name)| sheet.is_quoted(at) && is_field(name) || self.has_old_nulls(columns[at]);
                let nulls: Vec<bool> = sheet.column_names().iter().enumerate().map(has_nulls).collect();
                let sheet = if self.old_export.is_some() { sheet.verbatim() } else { sheet };
                let named = fields_of(&columns);
                let rows = sheet.map(move |row| anyhow::Ok(self.csv_line(row?, &columns, &nulls)));
                Ok(Lines { style, left_out, columns: named, rows: Box::new(rows) })
            }
            Err(OpenError::NoHeader(names)) => Err(self.no_key(&names)),
            Err(error) => Err(error.into()),
        }
    }

    fn parquet(self, table: TableReader, bar: ProgressBar) -> Result<Lines<'a>> {
        let (columns, left_out) = self.columns(&table.column_names())?;
        let kinds = table.column_kinds();
        bar.set_length(table.row_count());
        let named = fields_of(&columns);
        let has_nulls =
            |(name, column): (&String, &Column)| table.has_flag(&nulls_flag(name)) || self.has_old_nulls(*column);
        let nulls: Vec<bool> = table.column_names().iter().zip(&columns).map(has_nulls).collect();
        let is_read = |at: &usize| matches!(columns[*at], Column::Key | Column::Field(_));
        let chosen: Vec<usize> = (0..columns.len()).filter(is_read).collect();
        let rows = table.rows(&chosen, |at| self.kind(columns[at]) != FieldKind::Bytes)?.map(move |row| {
            let row = row?;
            bar.set_position(row.number);
            let mut line = Line { number: row.number, is_whole: true, ..Line::default() };
            for (place, (at, text)) in chosen.iter().zip(row.cells).enumerate() {
                let column = columns[*at];
                let kind = self.kind(columns[*at]);
                let cell = match (text, kinds[*at]) {
                    (None, _) if nulls[*at] && column != Column::Key => Cell::Json(Json::Null),
                    (None, _) => Cell::Empty,
                    _ if row.invalid_utf8.contains(&place) => Cell::Broken("the bytes are not UTF-8".into()),
                    (Some(text), ColumnKind::Number) => Cell::Number(text),
                    (Some(text), ColumnKind::Float { bits }) => Cell::float(text, (1_u64 << bits) as f64, kind),
                    (Some(count), ColumnKind::Duration { digits }) => Cell::Duration { count, digits },
                    (Some(text), ColumnKind::Time) if kind == FieldKind::Time && text.parse::<i64>().is_ok() => {
                        Cell::Json(text.into())
                    }
                    (Some(text), _) => Cell::Exact(text),
                };
                line.set(column, cell);
            }
            anyhow::Ok(line)
        });
        Ok(Lines { style: Style::Typed, left_out, columns: named, rows: Box::new(rows) })
    }

    fn kind(self, column: Column) -> FieldKind {
        if let Column::Field(field) = column { self.fields[field].kind } else { FieldKind::Text }
    }

    /// Whether the empty cells of a column are nulls in a legacy export, which had no way to mark that.
    fn has_old_nulls(self, column: Column) -> bool {
        self.old_export.is_some_and(|export| export.is_stated)
            && matches!(column, Column::Field(field) if keeps_nulls(&self.fields[field]))
    }

    fn no_key(self, names: &[String]) -> anyhow::Error {
        if names.iter().any(|name| name.contains(|letter: char| letter.is_control() && !letter.is_whitespace())) {
            return anyhow!("the file is not CSV, JSON, Parquet or an .xlsx workbook");
        }
        let list = match names {
            _ if !self.names.is_empty() => "",
            [_] => "; a list of keys without a header needs --no-header",
            _ => "; --columns is for a file without a header, or without keys",
        };
        let names = plain(&names.join(", "));
        anyhow!("no column is named '{}'; --key names the one with the keys: {names}{list}", self.key)
    }

    /// Returns the name of the column with the keys, among those of a file.
    fn key_among<'n>(self, mut names: impl Iterator<Item = &'n String>) -> &'a str {
        let is_field = self.key == KEY && self.fields.iter().any(|field| field.name == KEY);
        if is_field && names.any(|name| name == OTHER_KEY) { OTHER_KEY } else { self.key }
    }

    /// Returns the meaning of each column, and the names of those that are left out.
    fn columns(self, names: &[String]) -> Result<(Vec<Column>, Vec<String>)> {
        let key = self.key_among(names.iter());
        let key = names.iter().position(|name| name.eq_ignore_ascii_case(key));
        if key.is_none() && !self.generates_keys() {
            return Err(self.no_key(names));
        }
        let mut columns = Vec::new();
        let mut left_out = Vec::new();
        for (at, name) in names.iter().enumerate() {
            let snake = name.to_lowercase().replace(' ', "_");
            let has_name = |field: &Field| field.name.eq_ignore_ascii_case(name) || field.name == snake;
            let column = match self.fields.iter().position(has_name) {
                _ if Some(at) == key => Column::Key,
                None if name == SKIPPED && !self.names.is_empty() => Column::Skipped,
                Some(field) => Column::Field(field),
                None if name.is_empty() => Column::Unnamed,
                None if self.skips_unknown || name.starts_with(INDEX) => Column::Skipped,
                None => {
                    let known: Vec<&str> = self.fields.iter().map(|field| field.name.as_str()).collect();
                    bail!(
                        "the table has no field '{}', only {}: add it, or leave the column out with --skip-unknown",
                        plain(name),
                        known.join(", ")
                    );
                }
            };
            let is_repeated = matches!(column, Column::Field(_)) && columns.contains(&column);
            ensure!(!is_repeated, "column {}, '{}', repeats an earlier one: rename or remove it", at + 1, plain(name));
            left_out.extend((column == Column::Skipped && name != SKIPPED).then(|| name.clone()));
            columns.push(column);
        }
        Ok((columns, left_out))
    }

    /// `nulls` says of each column whether its empty cells are nulls.
    fn csv_line(self, row: sheets::CsvRow, columns: &[Column], nulls: &[bool]) -> Line {
        let mut line = Line { number: row.line, is_last: row.is_last, ..Line::default() };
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
            line.key = Cell::Exact(generated_key(&row.cells));
        }
        let width = columns.iter().rposition(|column| *column != Column::Unnamed).map_or(0, |last| last + 1);
        line.outline = Outline::of(&row.cells, width, row.has_line_end);
        let surplus = row.cells.len().checked_sub(columns.len());
        let is_verbatim =
            columns.iter().zip(&row.quoted).any(|(column, is_quoted)| *column == Column::Key && *is_quoted);
        for (at, (text, is_quoted)) in row.cells.into_iter().zip(row.quoted).enumerate() {
            match columns.get(at) {
                Some(Column::Unnamed) if self.skips_unknown => {}
                None | Some(Column::Unnamed) => line.check_unnamed(at, &text),
                Some(column) if nulls[at] && text.is_empty() && !is_quoted => line.set(*column, Cell::Json(Json::Null)),
                Some(column) if let Some(export) = self.old_export => {
                    line.set(*column, export.cell(text, is_quoted, self.kind(*column)));
                }
                // The comma of `4,4E+11` needs its quotes anyway, so only those of the key can say that it is meant.
                Some(column) if text.contains(',') && is_suspect(&text) && (!is_verbatim || *column == Column::Key) => {
                    line.set(*column, Cell::Written(text));
                }
                Some(column) => line.set(*column, if is_quoted { Cell::Quoted(text) } else { Cell::Written(text) }),
            }
        }
        Line { surplus: surplus.filter(|_| line.refused.is_empty()), is_whole: surplus.is_some(), ..line }
    }

    fn workbook_line(self, row: workbook::WorkbookRow, columns: &[Column]) -> Line {
        let mut line = Line { number: row.line, ..Line::default() };
        for (at, cell) in row.cells {
            let column = columns.get(at).copied().unwrap_or(Column::Unnamed);
            let kind = self.kind(column);
            let cell = match cell {
                workbook::WorkbookCell::Text(text) => Cell::Written(text),
                workbook::WorkbookCell::Error(reason) => Cell::Broken(reason),
                workbook::WorkbookCell::Number { value, .. } if kind == FieldKind::Float => {
                    Cell::Number(value.to_string())
                }
                workbook::WorkbookCell::Number { value, shown } => {
                    // A spreadsheet shows 15 digits; further ones are noise of its arithmetic.
                    let rounded = format!("{value:.14e}").parse::<f64>().unwrap_or(value);
                    match (Cell::float(rounded.to_string(), SPREADSHEET_EXACT, kind), shown, kind) {
                        (Cell::Number(_), FormattedNumber::As(text), FieldKind::Text) => Cell::Exact(text),
                        (Cell::Number(_), FormattedNumber::Unknown, FieldKind::Text) => {
                            Cell::Broken(UNKNOWN_FORMAT.into())
                        }
                        (other, ..) => other,
                    }
                }
            };
            if column == Column::Unnamed && !self.skips_unknown {
                line.check_unnamed(at, cell.text().unwrap_or("an error"));
            }
            line.set(column, cell);
        }
        line
    }

    fn json_line(self, number: u64, text: &str) -> Line {
        let mut line = Line { number, ..Line::default() };
        let mut parser = serde_json::Deserializer::from_str(text);
        let members = (&mut parser).deserialize_map(Members).and_then(|members| parser.end().map(|()| members));
        let members = members.unwrap_or_else(|error| {
            line.refuse("all", format!("no JSON object, or more than one on a line: {error}"));
            Vec::new()
        });
        let key = self.key_among(members.iter().map(|(name, _)| name));
        let mut seen = std::collections::HashSet::new();
        for (name, raw) in &members {
            let column = match self.fields.iter().position(|field| field.name == *name) {
                _ if name == key => Column::Key,
                Some(field) => Column::Field(field),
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
    for (at, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
        hasher.update(format!("{at} {} {cell}", cell.len()).as_bytes());
    }
    hasher.finalize().to_hex()[..GENERATED_DIGITS].to_owned()
}

fn fields_of(columns: &[Column]) -> Vec<usize> {
    columns.iter().filter_map(|column| if let Column::Field(field) = column { Some(*field) } else { None }).collect()
}

/// Converts a member of an object. Numbers are taken from their digits, since a parser rounds long ones.
fn json_cell(raw: &str, kind: FieldKind) -> Cell {
    match (serde_json::from_str::<Json>(raw), kind) {
        (Err(error), _) => Cell::Broken(error.to_string()),
        (Ok(Json::String(text)), FieldKind::Text | FieldKind::Bytes) => Cell::Exact(text),
        (Ok(Json::String(text)), _) if text.trim().is_empty() => Cell::Json(Json::Null),
        // Some programs write every value as text.
        (Ok(Json::String(text)), _) => Cell::Exact(text),
        (Ok(Json::Number(_)), FieldKind::Text) if raw.ends_with(".0") || raw.contains(['e', 'E']) => {
            Cell::float(raw.to_owned(), (1_u64 << f64::MANTISSA_DIGITS) as f64, kind)
        }
        // `12.50` and `12.5` are the same JSON, and so the same decimal.
        (Ok(Json::Number(number)), FieldKind::Decimal) if raw.len() <= 15 => Cell::Number(number.to_string()),
        (Ok(Json::Number(_)), _) if kind != FieldKind::Bytes => Cell::Number(raw.to_owned()),
        (Ok(other), _) => Cell::Json(other),
    }
}

/// Reads the members of an object as they are written, also repeated ones.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| object.next_entry::<String, &'de RawValue>().transpose()).collect()
    }
}
