//! Parses the rows of a file, and validates them against the table. Start at [`RowReader::new`].

use super::convert::{Cell, Cells, is_total};
use super::earlier;
use super::input::Input;
use super::lines::{Layout, Line};
use super::progress::{Mode, Refused};
use super::survey::Survey;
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
    pub(super) input: Input,
    pub(super) layout: Layout<'a>,
    pub(super) cells: &'a Cells,
    pub(super) mode: Mode,
    pub(super) survey: Survey,
}

/// A row of a file, or all reasons why it does not fit.
pub(super) type Checked = Result<ValidRow, Vec<Refused>>;
/// The rows of a file. An outer error means that the file cannot be read any further.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<Checked>> + 'a>;

impl<'a> RowReader<'a> {
    /// Reads the whole file once, to decide the formats of its columns. `bar` shows how much of it was read.
    pub(super) fn new(
        input: Input,
        layout: Layout<'a>,
        cells: &'a Cells,
        mode: Mode,
        bar: &ProgressBar,
    ) -> Result<Self> {
        let (old_export, warnings) = earlier::recognise(&input, layout.key, layout.fields, cells)?;
        let layout = Layout { old_export: old_export.filter(|_| !layout.is_list && layout.names.is_empty()), ..layout };
        let mut survey = Survey::of(layout.open(&input, bar)?, layout, cells)?;
        survey.assumptions.extend(warnings);
        Ok(Self { input, layout, cells, mode, survey })
    }

    pub(super) fn open(&'a self, bar: &ProgressBar) -> Result<Rows<'a>> {
        let lines = self.layout.open(&self.input, bar)?;
        Ok(Box::new(lines.rows.map(move |line| line.map(|line| self.row(line)))))
    }

    fn row(&self, mut line: Line) -> Checked {
        // `1,Smith, John,Leeds,` has only an empty cell too many, and all others in the wrong column.
        if line.surplus.is_some_and(|surplus| surplus > self.survey.surplus) {
            line.refuse("all", "the row has more cells than the others: put quotes around values with the delimiter");
        }
        if let Some(reason) = self.survey.widths.fault(&line.outline, self.cells.short_rows) {
            line.refuse("all", reason);
        }
        if !line.refused.is_empty() {
            return Err(line.refused);
        }
        let cells = std::mem::take(&mut line.cells);
        let mut fields = Map::new();
        let names: Vec<&String> = cells.iter().map(|(at, _)| &self.layout.fields[*at].name).collect();
        let is_bare = self.survey.is_bare() && !line.outline.is_short;
        for (at, cell) in cells {
            let field = &self.layout.fields[at];
            match self.cells.value(field.kind, self.cells.emptied(cell), self.survey.formats[at].unwrap_or_default()) {
                Ok(value) => fields.extend(value.map(|value| (field.name.clone(), value))),
                Err(reason) => line.refuse(&field.name, reason),
            }
        }
        let cleared = match self.mode {
            Mode::Replace if fields.is_empty() && line.is_whole => names,
            Mode::Clear => self.survey.columns.iter().map(|at| &self.layout.fields[*at].name).collect(),
            Mode::Replace | Mode::Merge => Vec::new(),
        };
        cleared.into_iter().for_each(|name| _ = fields.entry(name).or_insert(Value::Null));
        match self.key(self.cells.emptied(std::mem::take(&mut line.key)), line.is_last) {
            Err(reason) => line.refuse(self.layout.key, reason),
            Ok(_) if !line.refused.is_empty() => {}
            Ok(_) if fields.is_empty() && !is_bare && (self.mode == Mode::Replace || line.outline.is_short) => {
                line.refuse("all", "a record needs at least one value");
            }
            Ok(key) => return Ok(ValidRow { line: line.number, key, fields }),
        }
        Err(line.refused)
    }

    fn key(&self, cell: Cell, is_last: bool) -> Result<String, String> {
        let key = match cell {
            Cell::Quoted(text) if !self.survey.key.has_idle_quotes => self.cells.unguarded(&text),
            Cell::Written(text) | Cell::Quoted(text) if is_last && is_total(text.trim()) => {
                return Err(format!("'{}' in the last row is taken for a sum, not for a key", text.trim()));
            }
            Cell::Written(text) | Cell::Quoted(text) => self.cells.restored(text.trim(), self.survey.key)?,
            Cell::Exact(text) | Cell::Number(text) => text,
            Cell::Json(json) => crate::terminal::show::text(&json),
            Cell::Duration { .. } => return Err("a duration cannot be a key".to_owned()),
            Cell::Empty => String::new(),
            Cell::Broken(reason) => return Err(reason),
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX || key == "." || key == ".." {
            return Err(format!("a key has 1 to {KEY_BYTES_MAX} bytes, and is not '.' or '..'"));
        }
        Ok(key)
    }
}
