//! `holdfast records export`: writes all records of a table to a file, or prints them.

use super::convert::{cell, read};
use crate::connection::Client;
use crate::data::name::TableName;
use anyhow::{Context as _, Result, ensure};
use api::headers::NO_RECIPIENT;
use api::types::{FieldSpec as Field, TableView};
use archive::table;
use clap::{Args, ValueEnum};
use holdfast_client::{Find, Record};
use model::sensitive::MASKED;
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
    holdfast records export acme/contacts --output contacts.parquet\n  \
    holdfast records export acme/contacts --recipient printer --fields name,city > labels.csv"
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
    /// The registered recipient of the export. A tenant with a processing agreement needs one.
    #[arg(long, value_name = "ID")]
    recipient: Option<String>,
    /// The fields to export, separated by commas. Default: all that you may read.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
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
        let format = self.format;
        let Some(path) = &self.output else {
            let format = format.unwrap_or(Format::Csv);
            let is_shown = std::io::stdout().is_terminal();
            ensure!(format != Format::Parquet || !is_shown, "Parquet cannot be printed on a terminal: give --output");
            return write(client, self, format, BufWriter::new(std::io::stdout())).await;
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
        write(client, self, format, BufWriter::new(file.as_file_mut())).await?;
        file.persist(path).with_context(named)?;
        Ok(())
    }
}

/// Returns the mode of an ordinary new file, to which the umask applies. A temporary file would have 0600.
fn permissions() -> std::fs::Permissions {
    std::os::unix::fs::PermissionsExt::from_mode(0o666)
}

async fn write(client: &Client, export: &Export, format: Format, out: impl Write + Send) -> Result<()> {
    let table = &export.table;
    let mut fields = client.read::<TableView>(&table.path()).await?.fields;
    let mut find =
        Find::all().parameter("values", "text").recipient(export.recipient.as_deref().unwrap_or(NO_RECIPIENT));
    if !export.fields.is_empty() {
        fields.retain(|field| export.fields.contains(&field.name));
        find = find.parameter("fields", &export.fields.join(","));
    }
    let mut records = client.retrying().cluster().table(&table.tenant, &table.table).find(find);
    // A refused export prints nothing, not even the header.
    let mut next = records.next().await?;
    let mut writer = Writer::new(format, out, &fields)?;
    while let Some(record) = next {
        writer.push(&fields, record)?;
        next = records.next().await?;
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
                // A column of numbers cannot hold the text that stands for a masked one.
                let is_masked = |json: &Json| json.as_str().is_some_and(|text| text.contains(MASKED));
                let values = fields.iter().map(|field| {
                    let json = record.fields.get(&field.name);
                    read(field.kind, json.filter(|json| field.kind == FieldKind::Text || !is_masked(json)))
                });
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
