//! The pass over all rows of a file before any is written. It finds duplicate rows and missing values.

use super::duplicates::DuplicateFinder;
use super::progress::{ImportMode, Refusal};
use super::rows::{RowReader, RowResult, ValidRow};
use anyhow::Result;
use indicatif::ProgressBar;
use model::column::ColumnName;
use model::{MergeRule, Value};
use serde_json::Value as Json;
use std::collections::HashMap;
use store::types::{FieldSpec as Field, IndexView};

pub(super) struct ImportScan<'a> {
    reader: &'a RowReader<'a>,
    /// The number of rows from the first line of the import on.
    pub(super) row_count: u64,
    /// The lines with a duplicate key, each with the first line that has it.
    duplicate_keys: HashMap<u64, u64>,
    /// The lines with duplicate values in one of `unique_indexes`, each with the first line that has these values.
    duplicate_values: HashMap<u64, u64>,
    unique_indexes: Vec<&'a IndexView>,
    /// For each field, whether a row lacks it, and whether one has a null.
    gaps: Vec<(bool, bool)>,
}

impl<'a> ImportScan<'a> {
    /// `unique_indexes` are the indexes in which rows must differ. A dry run needs them, since it stores no earlier row.
    pub(super) fn run(
        reader: &'a RowReader<'a>,
        unique_indexes: Vec<&'a IndexView>,
        from_line: u64,
        bar: &ProgressBar,
    ) -> Result<Self> {
        let fields = reader.layout.fields;
        let mut keys = DuplicateFinder::new()?;
        let mut values = (!unique_indexes.is_empty()).then(DuplicateFinder::new).transpose()?;
        let mut row_count = 0;
        let mut gaps = vec![(false, false); fields.len()];
        for row in reader.open(bar)? {
            let row = row?;
            row_count += u64::from(row.as_ref().map_or_else(|refused| refused[0].line, |row| row.line) >= from_line);
            let Ok(row) = row else { continue };
            keys.add(&row.key, row.line)?;
            for (position, index) in unique_indexes.iter().enumerate() {
                if let Some((values, entry)) = values.as_mut().zip(index_entry(index, fields, &row)) {
                    values.add(&format!("{position} {entry}"), row.line)?;
                }
            }
            // A row with only a key replaces nothing.
            let is_key_only = row.fields.is_empty() && reader.mode == ImportMode::Replace;
            for (field, (is_absent, is_null)) in fields.iter().zip(&mut gaps).filter(|_| !is_key_only) {
                *is_absent |= !row.fields.contains_key(&field.name);
                *is_null |= row.fields.get(&field.name).is_some_and(Json::is_null);
            }
        }
        let keys = keys.into_duplicates()?;
        let values = values.map(DuplicateFinder::into_duplicates).transpose()?.unwrap_or_default();
        Ok(Self { reader, row_count, duplicate_keys: keys, duplicate_values: values, unique_indexes, gaps })
    }

    /// Refuses a row that has the key or the unique values of an earlier one.
    pub(super) fn refuse_duplicate(&self, row: ValidRow) -> RowResult {
        let (column, reason) = match (self.duplicate_keys.get(&row.line), self.duplicate_values.get(&row.line)) {
            (Some(line), _) if self.reader.layout.generates_keys() => {
                ("all", format!("the row equals line {line}: add a column with keys to keep both"))
            }
            (Some(line), _) => (self.reader.layout.key, format!("'{}' is the key of line {line} too", row.key)),
            (None, Some(line)) => {
                let names: Vec<String> = self.unique_indexes.iter().map(|index| index.fields.join(", ")).collect();
                ("all", format!("line {line} has the same {}, which must be unique", names.join(" or ")))
            }
            (None, None) => return Ok(row),
        };
        Err(vec![Refusal { line: row.line, column: column.to_owned(), reason }])
    }

    /// Returns the fields whose stored value some row removes or resets. Fields with the merge rule `max` or `min`
    /// never lose their value.
    pub(super) fn fields_at_risk(&self) -> Vec<&'a str> {
        let fields = self.reader.layout.fields.iter().zip(&self.gaps);
        let replaces = self.reader.mode == ImportMode::Replace;
        let at_risk = fields.filter(|(field, (is_absent, is_null))| {
            matches!(field.merge, MergeRule::Lww | MergeRule::Counter) && (*is_null || *is_absent && replaces)
        });
        at_risk.map(|(field, _)| field.name.as_str()).collect()
    }

    /// Returns the fields whose column has an empty cell.
    pub(super) fn partly_empty_fields(&self) -> Vec<&'a str> {
        let columns = self.reader.survey.columns.iter().filter(|position| self.gaps[**position].0);
        columns.map(|position| self.reader.layout.fields[*position].name.as_str()).collect()
    }
}

/// Returns the values of a row in an index; `None` if one is missing, since such a row conflicts with no other.
fn index_entry(index: &IndexView, fields: &[Field], row: &ValidRow) -> Option<Json> {
    let value = |column: &String| {
        let column = ColumnName::parse(column);
        let field = fields.iter().find(|field| field.name == column.field)?;
        let json = row.fields.get(&field.name).filter(|json| !json.is_null())?;
        Some(column.form.convert(Value::from_json(field.kind, json).ok()?).to_text_json())
    };
    index.fields.iter().map(value).collect()
}
