//! The pass over all rows of a file before any is written. It finds duplicate rows and missing values.

use super::progress::{Mode, Refused};
use super::repeated::Keys;
use super::rows::{Checked, RowReader, ValidRow};
use anyhow::Result;
use indicatif::ProgressBar;
use model::column::ColumnName;
use model::{MergeRule, Value};
use serde_json::Value as Json;
use std::collections::HashMap;
use store::types::{FieldSpec as Field, IndexView};

pub(super) struct Scan<'a> {
    reader: &'a RowReader<'a>,
    /// The number of rows from the first line of the import on.
    pub(super) count: u64,
    /// The lines with a duplicate key, each with the first line that has it.
    keys: HashMap<u64, u64>,
    /// The same for duplicate values in `unique_indexes`.
    values: HashMap<u64, u64>,
    unique: Vec<&'a IndexView>,
    /// For each field, whether a row lacks it, and whether one has a null.
    gaps: Vec<(bool, bool)>,
}

impl<'a> Scan<'a> {
    /// `unique` are the indexes in which rows must differ. A dry run needs them, since it stores no earlier row.
    pub(super) fn of(
        reader: &'a RowReader<'a>,
        unique: Vec<&'a IndexView>,
        from_line: u64,
        bar: &ProgressBar,
    ) -> Result<Self> {
        let fields = reader.layout.fields;
        let mut keys = Keys::new()?;
        let mut values = (!unique.is_empty()).then(Keys::new).transpose()?;
        let mut count = 0;
        let mut gaps = vec![(false, false); fields.len()];
        for row in reader.open(bar)? {
            let row = row?;
            count += u64::from(row.as_ref().map_or_else(|refused| refused[0].line, |row| row.line) >= from_line);
            let Ok(row) = row else { continue };
            keys.add(&row.key, row.line)?;
            for (at, index) in unique.iter().enumerate() {
                if let Some((values, entry)) = values.as_mut().zip(entry(index, fields, &row)) {
                    values.add(&format!("{at} {entry}"), row.line)?;
                }
            }
            // A row with only a key replaces nothing.
            let is_bare = row.fields.is_empty() && reader.mode == Mode::Replace;
            for (field, (is_absent, is_null)) in fields.iter().zip(&mut gaps).filter(|_| !is_bare) {
                *is_absent |= !row.fields.contains_key(&field.name);
                *is_null |= row.fields.get(&field.name).is_some_and(Json::is_null);
            }
        }
        let keys = keys.repeated()?;
        let values = values.map(Keys::repeated).transpose()?.unwrap_or_default();
        Ok(Self { reader, count, keys, values, unique, gaps })
    }

    /// Refuses a row that has the key or the unique values of an earlier one.
    pub(super) fn refuse_repeated(&self, row: ValidRow) -> Checked {
        let (column, reason) = match (self.keys.get(&row.line), self.values.get(&row.line)) {
            (Some(line), _) if self.reader.layout.generates_keys() => {
                ("all", format!("the row equals line {line}: add a column with keys to keep both"))
            }
            (Some(line), _) => (self.reader.layout.key, format!("'{}' is the key of line {line} too", row.key)),
            (None, Some(line)) => {
                let names: Vec<String> = self.unique.iter().map(|index| index.fields.join(", ")).collect();
                ("all", format!("line {line} has the same {}, which must be unique", names.join(" or ")))
            }
            (None, None) => return Ok(row),
        };
        Err(vec![Refused { line: row.line, column: column.to_owned(), reason }])
    }

    /// Returns the fields whose stored value some row removes or resets. Nothing removes that of a `max` or `min`.
    pub(super) fn at_risk(&self) -> Vec<&'a str> {
        let fields = self.reader.layout.fields.iter().zip(&self.gaps);
        let replaces = self.reader.mode == Mode::Replace;
        let at_risk = fields.filter(|(field, (is_absent, is_null))| {
            matches!(field.merge, MergeRule::Lww | MergeRule::Counter) && (*is_null || *is_absent && replaces)
        });
        at_risk.map(|(field, _)| field.name.as_str()).collect()
    }

    /// Returns the fields whose column has an empty cell.
    pub(super) fn partly_empty(&self) -> Vec<&'a str> {
        let columns = self.reader.survey.columns.iter().filter(|at| self.gaps[**at].0);
        columns.map(|at| self.reader.layout.fields[*at].name.as_str()).collect()
    }
}

/// Returns the values of a row in an index; `None` if one is missing, since such a row conflicts with no other.
fn entry(index: &IndexView, fields: &[Field], row: &ValidRow) -> Option<Json> {
    let value = |column: &String| {
        let column = ColumnName::parse(column);
        let field = fields.iter().find(|field| field.name == column.field)?;
        let json = row.fields.get(&field.name).filter(|json| !json.is_null())?;
        Some(column.form.convert(Value::from_json(field.kind, json).ok()?).to_text_json())
    };
    index.fields.iter().map(value).collect()
}
