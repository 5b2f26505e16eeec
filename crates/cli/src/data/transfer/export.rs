//! `holdfast records export`: writes all records of a table to a file, or prints them.

use super::convert::{cell, read};
use crate::connection::Client;
use crate::data::name::TableName;
use anyhow::{Context as _, Result, ensure};
use api::types::{FieldSpec as Field, TableView};
use archive::table;
use clap::{Args, ValueEnum};
use holdfast_client::{Find, Record};
use model::{FieldKind, Value};
use serde_json::Value as Json;
use std::io::{BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

/// The column with the keys.
const KEY: &str = "key";

#[derive(Args)]
#[command(
    after_help = "In CSV, a text that a spreadsheet would take for a formula gets an apostrophe in front, which an \
    import removes.\n\nExamples:\n  \
    holdfast records export acme/contacts > contacts.csv\n  \
    holdfast records export acme/contacts --output contacts.parquet"
)]
pub struct Export {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The format. Default: that of the file's name, or CSV.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// The file to write. It appears when it is complete.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Rows with commas, and a header.
    Csv,
    /// A JSON object on each line.
    #[value(alias = "jsonl")]
    Ndjson,
    /// Columns with types, for pandas, DuckDB, Spark and others.
    Parquet,
}

enum Writer<W: Write + Send> {
    Csv(W),
    Ndjson(W),
    Parquet(table::Writer<W>),
}

impl Export {
    pub async fn run(&self, client: &Client) -> Result<()> {
        let (table, format) = (&self.table, self.format);
        let Some(path) = &self.output else {
            let format = format.unwrap_or(Format::Csv);
            let is_shown = std::io::stdout().is_terminal();
            ensure!(format != Format::Parquet || !is_shown, "Parquet cannot be printed on a terminal: give --output");
            return write(client, table, format, BufWriter::new(std::io::stdout())).await;
        };
        let named = || path.display().to_string();
        let format =
            format.or_else(|| Format::from_str(path.extension()?.to_str()?, true).ok()).with_context(|| {
                format!("{}: the name does not end with .csv, .ndjson or .parquet: give --format", named())
            })?;
        // Written under a temporary name and renamed at the end, so that nobody mistakes a partial export for the
        // table.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut file = tempfile::Builder::new().permissions(permissions()).tempfile_in(folder).with_context(named)?;
        write(client, table, format, BufWriter::new(file.as_file_mut())).await?;
        file.persist(path).with_context(named)?;
        Ok(())
    }
}

/// Returns the mode of an ordinary new file, to which the umask applies. A temporary file would have 0600.
fn permissions() -> std::fs::Permissions {
    std::os::unix::fs::PermissionsExt::from_mode(0o666)
}

async fn write(client: &Client, table: &TableName, format: Format, out: impl Write + Send) -> Result<()> {
    let fields = client.read::<TableView>(&table.path()).await?.fields;
    let mut writer = Writer::new(format, out, &fields)?;
    let mut records =
        client.retrying().cluster().table(&table.tenant, &table.table).find(Find::all().parameter("values", "text"));
    while let Some(record) = records.next().await? {
        writer.push(&fields, record)?;
    }
    writer.finish()
}

impl<W: Write + Send> Writer<W> {
    fn new(format: Format, mut out: W, fields: &[Field]) -> Result<Self> {
        Ok(match format {
            Format::Csv => {
                let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
                writeln!(out, "{KEY},{}", names.join(","))?;
                Self::Csv(out)
            }
            Format::Ndjson => Self::Ndjson(out),
            Format::Parquet => {
                let columns = fields.iter().map(|field| (field.name.as_str(), field.kind));
                let columns: Vec<_> = std::iter::once((KEY, FieldKind::Text)).chain(columns).collect();
                Self::Parquet(table::Writer::new(out, &columns)?)
            }
        })
    }

    fn push(&mut self, fields: &[Field], mut record: Record) -> Result<()> {
        match self {
            Self::Csv(out) => {
                let value = |field: &Field| record.fields.get(&field.name).unwrap_or(&Json::Null);
                let cells: Vec<String> = fields.iter().map(|field| cell(field.kind, value(field))).collect();
                writeln!(out, "{},{}", cell(FieldKind::Text, &record.key.into()), cells.join(","))?;
            }
            Self::Ndjson(out) => {
                record.fields.insert(KEY.to_owned(), record.key.into());
                writeln!(out, "{}", Json::from(record.fields))?;
            }
            Self::Parquet(out) => {
                let values = fields.iter().map(|field| read(field.kind, record.fields.get(&field.name)));
                let values: Vec<Option<Value>> = values.collect::<Result<_>>()?;
                let key = Value::Text(record.key);
                out.push(std::iter::once(Some(&key)).chain(values.iter().map(Option::as_ref)))?;
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        match self {
            Self::Csv(mut out) | Self::Ndjson(mut out) => out.flush()?,
            Self::Parquet(out) => out.finish()?.flush()?,
        }
        Ok(())
    }
}
