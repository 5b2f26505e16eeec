//! Reads the rows of a CSV, JSON or Parquet file, and validates them against the table. Start at [`RowReader::open`].

use super::convert::{Cells, checked, unescape_formula};
use anyhow::{Context as _, Result, bail};
use api::types::FieldSpec as Field;
use archive::table;
use indicatif::ProgressBar;
use model::FieldKind;
use pipeline::sheet::{self, OpenError, Row};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// The first bytes of a Parquet file.
const PARQUET: &[u8] = b"PAR1";
/// The words with which spreadsheets begin a last row of sums.
const TOTALS: [&str; 6] = ["total", "totals", "grand total", "sum", "summe", "gesamt"];
/// The beginning of the names of columns that pandas adds for its row numbers.
const INDEX: &str = "__index_level_";

/// A refused value, with its position in the file. The column `all` stands for the whole row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refused {
    pub(super) line: u64,
    pub(super) column: String,
    pub(super) reason: String,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ValidRow {
    pub(super) line: u64,
    pub(super) key: String,
    pub(super) fields: Map<String, Value>,
}

/// The settings that map the columns of a file to the key and the fields of a table.
pub(super) struct RowReader<'a> {
    /// The column with the keys.
    pub(super) key: &'a str,
    pub(super) fields: &'a [Field],
    /// Whether columns that the table lacks are left out.
    pub(super) skips_unknown: bool,
    pub(super) cells: Cells,
}

/// A row of a file, or all reasons why it does not fit.
pub(super) type Checked = Result<ValidRow, Vec<Refused>>;
/// The rows of a file. An outer error means that the file cannot be read any further.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<Checked>> + 'a>;

enum Column<'a> {
    Key,
    Field(&'a Field),
    /// A column without a name, as spreadsheets leave them behind, or the row numbers of pandas.
    Ignored,
    Unknown(String),
}

impl<'a> RowReader<'a> {
    /// Opens a file, whichever of the formats it has. `bar` shows how much of it was read.
    pub(super) fn open(&'a self, path: &Path, bar: &ProgressBar) -> Result<Rows<'a>> {
        let named = || path.display().to_string();
        let mut file = File::open(path).with_context(named)?;
        let mut first = Vec::new();
        (&mut file).take(PARQUET.len() as u64).read_to_end(&mut first).with_context(named)?;
        if first == PARQUET {
            return self.parquet(path, bar);
        }
        // A pipe cannot be read from its beginning again.
        self.text(std::io::Cursor::new(first).chain(bar.wrap_read(file))).with_context(named)
    }

    fn text(&'a self, from: impl std::io::Read + Send + 'static) -> Result<Rows<'a>> {
        match sheet::File::open(from, self.key) {
            Ok(sheet::File::Objects(objects)) => {
                Ok(Box::new(objects.map(|object| Ok(object.map(|(line, text)| self.json_row(line, &text))?))))
            }
            Ok(sheet::File::Sheet(sheet)) => {
                let columns = self.columns(sheet.names())?;
                Ok(Box::new(sheet.map(move |row| Ok(self.csv_row(&row?, &columns)))))
            }
            Err(OpenError::NoHeader(names)) => Err(self.no_key(&names)),
            Err(error) => Err(error.into()),
        }
    }

    fn parquet(&'a self, path: &Path, bar: &ProgressBar) -> Result<Rows<'a>> {
        let table = table::Table::open(path)?;
        let columns = self.columns(&table.names())?;
        if !columns.iter().any(|column| matches!(column, Column::Key)) {
            return Err(self.no_key(&table.names()));
        }
        bar.set_length(table.row_count());
        let is_read = |column: &Column<'_>| matches!(column, Column::Key | Column::Field(_));
        let chosen: Vec<usize> = (0..).zip(&columns).filter(|(_, column)| is_read(column)).map(|(at, _)| at).collect();
        let is_text = |at: usize| !matches!(columns[at], Column::Field(field) if field.kind == FieldKind::Bytes);
        let rows = table.rows(&chosen, is_text)?;
        let columns: Vec<Column<'a>> = columns.into_iter().filter(is_read).collect();
        let bar = bar.clone();
        Ok(Box::new(rows.map(move |row| {
            let row = row?;
            bar.set_position(row.number);
            Ok(self.parquet_row(row.number, &columns, row.cells))
        })))
    }

    fn no_key(&self, names: &[String]) -> anyhow::Error {
        anyhow::anyhow!("no column is named '{}'; --key names the one with the keys: {}", self.key, names.join(", "))
    }

    fn columns(&self, names: &[String]) -> Result<Vec<Column<'a>>> {
        let columns: Vec<Column<'a>> = names.iter().map(|name| self.column(name)).collect();
        let unknown = columns.iter().find(|column| !self.skips_unknown && matches!(column, Column::Unknown(_)));
        if let Some(Column::Unknown(name)) = unknown {
            let known: Vec<&str> = self.fields.iter().map(|field| field.name.as_str()).collect();
            bail!(
                "the table has no field '{name}', only {}: add it, or leave the column out with --skip-unknown",
                known.join(", ")
            );
        }
        Ok(columns)
    }

    fn column(&self, name: &str) -> Column<'a> {
        if name.eq_ignore_ascii_case(self.key) {
            return Column::Key;
        }
        let has_name = |field: &&Field| {
            field.name.eq_ignore_ascii_case(name) || field.name == name.to_lowercase().replace(' ', "_")
        };
        match self.fields.iter().find(has_name) {
            Some(field) => Column::Field(field),
            None if name.is_empty() || name.starts_with(INDEX) => Column::Ignored,
            None => Column::Unknown(name.to_owned()),
        }
    }

    fn csv_row(&self, row: &Row, columns: &[Column<'_>]) -> Checked {
        let Row { line, cells, is_last, is_open } = row;
        let line = *line;
        if *is_open {
            let reason = "a quote is never closed, so that the rows after it belong to this one".to_owned();
            return Err(vec![Refused { line, column: "all".to_owned(), reason }]);
        }
        let (mut key, mut fields, mut refused) = (String::new(), Map::new(), Vec::new());
        for (column, cell) in columns.iter().zip(cells) {
            match column {
                Column::Key => unescape_formula(cell.trim()).clone_into(&mut key),
                Column::Field(field) => match self.cells.value(field.kind, cell) {
                    Ok(Some(value)) => drop(fields.insert(field.name.clone(), value)),
                    Ok(None) => {}
                    Err(reason) => refused.push(Refused { line, column: field.name.clone(), reason }),
                },
                Column::Ignored | Column::Unknown(_) => {}
            }
        }
        if *is_last && TOTALS.contains(&key.to_lowercase().as_str()) {
            let reason = format!("'{key}' in the last row is taken for a sum, not for a key");
            refused.push(Refused { line, column: self.key.to_owned(), reason });
        }
        self.finish_row(line, key, fields, refused)
    }

    /// Validates a row of a Parquet file. Its texts are taken verbatim, even empty ones.
    fn parquet_row(&self, line: u64, columns: &[Column<'_>], cells: Vec<Option<String>>) -> Checked {
        let (mut key, mut fields, mut refused) = (String::new(), Map::new(), Vec::new());
        for (column, cell) in columns.iter().zip(cells) {
            match (column, cell) {
                (Column::Key, cell) => key = cell.unwrap_or_default(),
                (Column::Field(field), Some(cell)) => match self.cells.typed(field.kind, cell) {
                    Ok(Some(value)) => drop(fields.insert(field.name.clone(), value)),
                    Ok(None) => {}
                    Err(reason) => refused.push(Refused { line, column: field.name.clone(), reason }),
                },
                _ => {}
            }
        }
        self.finish_row(line, key, fields, refused)
    }

    fn json_row(&self, line: u64, text: &str) -> Checked {
        let refuse = |column: &str, reason: String| Refused { line, column: column.to_owned(), reason };
        let object: Map<String, Value> =
            serde_json::from_str(text).map_err(|error| vec![refuse("all", format!("no JSON object: {error}"))])?;
        let (mut key, mut given, mut refused) = (String::new(), Map::new(), Vec::new());
        for (name, json) in object {
            if name == self.key {
                key = crate::terminal::show::text(&json);
                continue;
            }
            let Some(field) = self.fields.iter().find(|field| field.name == name) else {
                if !self.skips_unknown {
                    refused.push(refuse(&name, "the table has no such field".into()));
                }
                continue;
            };
            // Some programs write every value as text.
            let read = match &json {
                Value::String(text) if field.kind != FieldKind::Text => self.cells.value(field.kind, text),
                _ => checked(field.kind, json).map(Some),
            };
            match read {
                Ok(value) => drop(given.insert(name, value.unwrap_or_default())),
                Err(reason) => refused.push(refuse(&name, reason)),
            }
        }
        self.finish_row(line, key, given, refused)
    }

    /// Checks the key, and that the row has a value. `refused` has the errors of its cells.
    fn finish_row(&self, line: u64, key: String, fields: Map<String, Value>, mut refused: Vec<Refused>) -> Checked {
        if key.is_empty() || key.len() > model::limit::KEY_BYTES_MAX || key == "." || key == ".." {
            let reason = format!("a key has 1 to {} bytes, and is not '.' or '..'", model::limit::KEY_BYTES_MAX);
            refused.push(Refused { line, column: self.key.to_owned(), reason });
        } else if fields.is_empty() && refused.is_empty() {
            refused.push(Refused { line, column: "all".into(), reason: "a record needs at least one value".into() });
        }
        if refused.is_empty() { Ok(ValidRow { line, key, fields }) } else { Err(refused) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::collections::BTreeMap;

    fn read(text: &'static str) -> Vec<Checked> {
        let field = |name: &str, kind| Field { name: name.into(), kind, ..Field::default() };
        let fields = [field("first_name", FieldKind::Text), field("age", FieldKind::Int)];
        let reader = RowReader { key: "id", fields: &fields, skips_unknown: false, cells: Cells::default() };
        reader.text(text.as_bytes()).unwrap().collect::<Result<_>>().unwrap()
    }

    #[test]
    fn both_formats_give_the_same_records_and_name_what_is_wrong() {
        let sheet = read("ID;First Name;AGE;\n7;Ann;40;\n8;Bob;old;\n;Eve;1;\n");
        let lines =
            read("{\"id\":7,\"first_name\":\"Ann\",\"age\":\"40\"}\n{\"id\":\"8\",\"age\":\"old\"}\n{\"x\":1}\nno\n");
        let ann = |line| {
            let fields = json!({"first_name": "Ann", "age": "40"}).as_object().unwrap().clone();
            Ok(ValidRow { line, key: "7".into(), fields })
        };
        assert_eq!((&sheet[0], &lines[0]), (&ann(2), &ann(1)));
        let sums = read("id,age\ntotal,1\nTotal,1\n");
        assert!(sums[0].is_ok() && sums[1].is_err(), "a key may be called so, but not in the last row");
        let open = read("id,first_name\n1,\"Ann\n2,Bob\n");
        let names = |row: &Checked| -> Vec<(u64, String)> {
            row.as_ref().unwrap_err().iter().map(|one| (one.line, one.column.clone())).collect()
        };
        assert_eq!((open.len(), names(&open[0])), (1, vec![(2, "all".to_owned())]));
        assert_eq!(names(&sheet[1]), [(3, "age".to_owned())]);
        assert_eq!(names(&sheet[2]), [(4, "id".to_owned())]);
        assert_eq!(names(&lines[1]), [(2, "age".to_owned())]);
        assert_eq!(names(&lines[2]), [(3, "x".to_owned()), (3, "id".to_owned())]);
        assert_eq!(names(&lines[3]), [(4, "all".to_owned())]);
    }

    /// Returns the records of a file, and what is refused, without their lines.
    fn records(file: &str) -> Vec<Result<(String, BTreeMap<String, model::Value>), Vec<(String, String)>>> {
        let kinds = [
            ("active", FieldKind::Bool),
            ("small", FieldKind::Int),
            ("large", FieldKind::Int),
            ("huge", FieldKind::Int),
            ("price", FieldKind::Decimal),
            ("ratio", FieldKind::Float),
            ("at", FieldKind::Time),
            ("seen", FieldKind::Time),
            ("day", FieldKind::Date),
            ("kind", FieldKind::Text),
            ("note", FieldKind::Text),
            ("tags", FieldKind::List),
        ];
        let fields = kinds.map(|(name, kind)| Field { name: name.into(), kind, ..Field::default() });
        let cells = Cells { zone: Some(jiff::tz::TimeZone::UTC), ..Cells::default() };
        let reader = RowReader { key: "id", fields: &fields, skips_unknown: false, cells };
        let path = Path::new("tests/tables").join(file);
        let rows = reader.open(&path, &ProgressBar::hidden()).unwrap();
        let rows = rows.map(|row| match row.unwrap() {
            Ok(row) => {
                let typed = |(name, value)| {
                    let kind = fields.iter().find(|field| field.name == name).unwrap().kind;
                    (name, model::Value::from_json(kind, &value).unwrap())
                };
                Ok((row.key, row.fields.into_iter().map(typed).collect()))
            }
            Err(refused) => Err(refused.into_iter().map(|one| (one.column, one.reason)).collect()),
        });
        rows.collect()
    }

    #[test]
    fn tables_of_other_programs_give_the_same_records_as_their_csv() {
        for (table, sheet) in [
            ("pandas.parquet", "pandas.csv"),
            ("duckdb.parquet", "duckdb.csv"),
            ("polars.parquet", "polars.csv"),
            ("spark-times.parquet", "polars.csv"),
        ] {
            let (mut typed, plain) = (records(table), records(sheet));
            let (_, first) = typed[0].as_mut().unwrap();
            assert_eq!(first.remove("tags"), Some(model::Value::List("[\"a\",\"b\\\"\"]".into())), "{table}");
            assert_eq!(typed, plain, "{table}");
            assert_eq!(typed[0].as_ref().unwrap().1.len(), 11, "{table}");
            assert_eq!(typed[1].as_ref().unwrap_err()[0].0, "huge", "{table}");
        }
    }
}
