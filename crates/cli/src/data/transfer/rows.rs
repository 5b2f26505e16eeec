//! Parses the rows of a file, and validates them against the table. Start at [`RowReader::new`].

use super::convert::{Cell, ParseOptions, is_total};
use super::input::InputFile;
use super::legacy;
use super::lines::{ColumnLayout, RawRow};
use super::progress::{ImportMode, Refusal};
use super::survey::FileSurvey;
use anyhow::Result;
use indicatif::ProgressBar;
use model::limit::KEY_BYTES_MAX;
use serde_json::{Map, Value};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ValidRow {
    pub(super) line: u64,
    pub(super) key: String,
    pub(super) fields: Map<String, Value>,
}

pub(super) struct RowReader<'a> {
    pub(super) input: InputFile,
    pub(super) layout: ColumnLayout<'a>,
    pub(super) options: &'a ParseOptions,
    pub(super) mode: ImportMode,
    pub(super) survey: FileSurvey,
}

/// A row of a file, or all reasons why it does not fit.
pub(super) type RowResult = Result<ValidRow, Vec<Refusal>>;
/// The rows of a file. An outer error means that the file cannot be read any further.
pub(super) type RowIter<'a> = Box<dyn Iterator<Item = Result<RowResult>> + 'a>;

impl<'a> RowReader<'a> {
    /// Reads the whole file once, to decide the formats of its columns. `bar` shows how much of it was read.
    pub(super) fn new(
        input: InputFile,
        layout: ColumnLayout<'a>,
        options: &'a ParseOptions,
        mode: ImportMode,
        bar: &ProgressBar,
    ) -> Result<Self> {
        let (legacy_export, warnings) = legacy::detect(&input, layout.key, layout.fields, options)?;
        let layout = ColumnLayout {
            legacy_export: legacy_export.filter(|_| !layout.is_key_list && layout.column_names.is_empty()),
            ..layout
        };
        let mut survey = FileSurvey::run(layout.open(&input, bar)?, layout, options)?;
        survey.warnings.extend(warnings);
        Ok(Self { input, layout, options, mode, survey })
    }

    pub(super) fn open(&'a self, bar: &ProgressBar) -> Result<RowIter<'a>> {
        let lines = self.layout.open(&self.input, bar)?;
        Ok(Box::new(lines.rows.map(move |line| line.map(|line| self.parse_row(line)))))
    }

    fn parse_row(&self, mut line: RawRow) -> RowResult {
        // `1,Smith, John,Leeds,` has only an empty cell too many, and all others in the wrong column.
        if line.extra_cells.is_some_and(|extra_cells| extra_cells > self.survey.extra_cells) {
            line.refuse("all", "the row has more cells than the others: put quotes around values with the delimiter");
        }
        if let Some(reason) = self.survey.shape.refusal_reason(&line.shape, self.options.short_rows) {
            line.refuse("all", reason);
        }
        if !line.refusals.is_empty() {
            return Err(line.refusals);
        }
        let cells = std::mem::take(&mut line.cells);
        let mut fields = Map::new();
        let names: Vec<&String> = cells.iter().map(|(index, _)| &self.layout.fields[*index].name).collect();
        let is_keys_only = self.survey.is_keys_only() && !line.shape.is_short;
        for (index, cell) in cells {
            let field = &self.layout.fields[index];
            match self.options.parse_cell(
                field.kind,
                self.options.null_to_empty(cell),
                self.survey.formats[index].unwrap_or_default(),
            ) {
                Ok(value) => fields.extend(value.map(|value| (field.name.clone(), value))),
                Err(reason) => line.refuse(&field.name, reason),
            }
        }
        let cleared = match self.mode {
            ImportMode::Replace if fields.is_empty() && line.is_complete => names,
            ImportMode::Clear => self.survey.columns.iter().map(|index| &self.layout.fields[*index].name).collect(),
            ImportMode::Replace | ImportMode::Merge => Vec::new(),
        };
        cleared.into_iter().for_each(|name| _ = fields.entry(name).or_insert(Value::Null));
        match self.parse_key(self.options.null_to_empty(std::mem::take(&mut line.key)), line.is_last) {
            Err(reason) => line.refuse(self.layout.key, reason),
            Ok(_) if !line.refusals.is_empty() => {}
            Ok(_)
                if fields.is_empty() && !is_keys_only && (self.mode == ImportMode::Replace || line.shape.is_short) =>
            {
                line.refuse("all", "a record needs at least one value");
            }
            Ok(key) => return Ok(ValidRow { line: line.line_number, key, fields }),
        }
        Err(line.refusals)
    }

    fn parse_key(&self, cell: Cell, is_last: bool) -> Result<String, String> {
        let key = match cell {
            Cell::Quoted(text) if !self.survey.key_format.has_needless_quotes => {
                self.options.strip_formula_guard(&text)
            }
            Cell::Unquoted(text) | Cell::Quoted(text) if is_last && is_total(text.trim()) => {
                return Err(format!("'{}' in the last row is taken for a sum, not for a key", text.trim()));
            }
            Cell::Unquoted(text) | Cell::Quoted(text) => {
                self.options.restore_text(text.trim(), self.survey.key_format)?
            }
            Cell::Verbatim(text) | Cell::Number(text) => text,
            Cell::Json(json) => crate::terminal::show::to_text(&json),
            Cell::Duration { .. } => return Err("a duration cannot be a key".to_owned()),
            Cell::Empty => String::new(),
            Cell::Invalid(reason) => return Err(reason),
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX || key == "." || key == ".." {
            return Err(format!("a key has 1 to {KEY_BYTES_MAX} bytes, and is not '.' or '..'"));
        }
        Ok(key)
    }
}
