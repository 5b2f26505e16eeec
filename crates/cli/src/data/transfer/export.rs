//! `holdfast records export`: writes the records of a table to a file, or prints them.

use super::convert::{ALT_KEY_COLUMN, KEY_COLUMN, csv_cell, is_total, keeps_nulls, nulls_flag, to_typed_value};
use super::legacy::is_misread;
use super::texts::is_suspect;
use crate::connection::{Client, error_kind, with_query};
use crate::data::name::TableName;
use anyhow::{Context as _, Result, ensure};
use api::headers::NO_RECIPIENT;
use api::types::RecordList;
use archive::table;
use clap::{Args, ValueEnum};
use holdfast_client::{Kind, Method, Request};
use model::limit::PAGE_RECORDS_MAX;
use model::sensitive::MASK_PREFIX;
use model::{FieldKind, Value};
use serde_json::{Map, Value as Json};
use sheets::cell::quote_cell;
use sheets::{is_normalised, repeats_header};
use std::io::{BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use store::types::{EXPORT_ENDED, FieldSpec as Field, TableView};

/// The routes below a table: for the records of one snapshot, and for a new snapshot with each page.
const SNAPSHOT_ROUTE: &str = "export";
const LIST_ROUTE: &str = "records";
/// The number of attempts of an export to a file, which restarts if its snapshot is lost.
const ATTEMPTS_MAX: usize = 3;
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
#[command(
    after_help = "In CSV, a text that a spreadsheet would take for a formula gets an apostrophe in front, which an \
    import removes.\n\nExamples:\n  \
    holdfast records export acme/contacts > contacts.csv\n  \
    holdfast records export acme/contacts --output contacts.parquet\n  \
    holdfast records export acme/contacts --filter 'city = \"Basel\"' > basel.csv\n  \
    holdfast records export acme/contacts --recipient printer --fields name,city > labels.csv"
)]
pub struct ExportRecordsArgs {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// Only records that match a filter such as 'city = "Basel"'.
    #[arg(long)]
    filter: Option<String>,
    /// Read each page as it is then, for an export that takes more than 15 minutes. A filter then needs an index.
    #[arg(long)]
    no_snapshot: bool,
    /// The format. Default: that of the file's name, or CSV.
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// The file to write. It appears when it is complete.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The registered recipient of the export. A tenant with a processing agreement needs one.
    #[arg(long, value_name = "ID")]
    recipient: Option<String>,
    /// The fields to export, separated by commas. Default: all that you may read.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    /// Write texts such as +4411 and =1 without an apostrophe, for programs. A spreadsheet would run them as formulas.
    #[arg(long)]
    no_formula_guard: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FileFormat {
    /// Rows with commas, and a header.
    Csv,
    /// A JSON object on each line.
    #[value(alias = "jsonl")]
    Ndjson,
    /// Columns with types, for pandas, DuckDB, Spark and others.
    Parquet,
}

pub(super) enum ExportWriter<W: Write + Send> {
    Csv { out: W, names: Vec<String>, is_guarded: bool },
    Ndjson(W),
    Parquet(table::TableWriter<W>),
}

impl ExportRecordsArgs {
    pub async fn run(&self, client: &Client) -> Result<()> {
        let format = self.format;
        let Some(path) = &self.output else {
            let format = format.unwrap_or(FileFormat::Csv);
            let is_terminal = std::io::stdout().is_terminal();
            ensure!(
                format != FileFormat::Parquet || !is_terminal,
                "Parquet cannot be printed on a terminal: give --output"
            );
            return write_records(client, self, format, BufWriter::new(std::io::stdout())).await;
        };
        let path_text = || path.display().to_string();
        let format =
            format.or_else(|| FileFormat::from_str(path.extension()?.to_str()?, true).ok()).with_context(|| {
                format!("{}: the name does not end with .csv, .ndjson or .parquet: give --format", path_text())
            })?;
        // Written under a temporary name and renamed at the end, so that nobody mistakes a partial export for the
        // table.
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut attempts = 1;
        loop {
            let mut file = tempfile::Builder::new()
                .permissions(default_permissions())
                .tempfile_in(folder)
                .with_context(path_text)?;
            let written = write_records(client, self, format, BufWriter::new(file.as_file_mut())).await;
            if attempts == ATTEMPTS_MAX || !written.as_ref().is_err_and(is_snapshot_lost) {
                written?;
                file.persist(path).with_context(path_text)?;
                return Ok(());
            }
            eprintln!("holdfast: the snapshot of the export was lost: it begins again");
            attempts += 1;
        }
    }

    async fn fetch_page(&self, client: &Client, route: &str, token: Option<String>) -> Result<RecordList> {
        self.request(client, route, token, None).await
    }

    /// Releases the snapshot of an unfinished export. After a failure, the node does so by itself.
    async fn release_snapshot(&self, client: &Client, token: String) {
        drop(self.request(&client.with_timeout(RELEASE_TIMEOUT), SNAPSHOT_ROUTE, Some(token), Some(true)).await);
    }

    async fn request(
        &self,
        client: &Client,
        route: &str,
        token: Option<String>,
        end: Option<bool>,
    ) -> Result<RecordList> {
        let parameters = [
            ("values", Some("text".to_owned())),
            ("limit", Some(PAGE_RECORDS_MAX.to_string())),
            ("filter", self.filter.clone()),
            ("fields", (!self.fields.is_empty()).then(|| self.fields.join(","))),
            ("page_token", token),
            ("end", end.map(|end| end.to_string())),
        ];
        let path = with_query(&format!("{}/{route}", self.table.path()), parameters);
        let recipient = self.recipient.as_deref().unwrap_or(NO_RECIPIENT);
        client
            .send(Method::GET, &path, |request: Request| request.header("holdfast-recipient", recipient))
            .await?
            .parse()
    }
}

/// Returns the mode of an ordinary new file, to which the umask applies. A temporary file would have 0600.
fn default_permissions() -> std::fs::Permissions {
    std::os::unix::fs::PermissionsExt::from_mode(0o666)
}

/// Returns whether the node has lost the snapshot of an export.
fn is_snapshot_lost(error: &anyhow::Error) -> bool {
    error_kind(error) == Some(Kind::Invalid) && format!("{error:#}").contains(EXPORT_ENDED)
}

async fn write_records(
    client: &Client,
    export: &ExportRecordsArgs,
    format: FileFormat,
    out: impl Write + Send,
) -> Result<()> {
    let mut fields = client.read::<TableView>(&export.table.path()).await?.fields;
    if !export.fields.is_empty() {
        fields.retain(|field| export.fields.contains(&field.name));
    }
    let client = client.with_retries();
    let mut route = if export.no_snapshot { LIST_ROUTE } else { SNAPSHOT_ROUTE };
    let mut first = export.fetch_page(&client, route, None).await;
    // The table exists, so the route is missing.
    if route == SNAPSHOT_ROUTE && first.as_ref().is_err_and(|error| error_kind(error) == Some(Kind::NotFound)) {
        eprintln!("holdfast: the node runs an earlier release: the export is not of one moment");
        route = LIST_ROUTE;
        first = export.fetch_page(&client, route, None).await;
    }
    // A refused export prints nothing, not even the header.
    let mut page = first?;
    let mut writer = ExportWriter::new(format, out, &fields, !export.no_formula_guard)?;
    loop {
        let mut records = page.records.into_iter();
        let written =
            records.try_for_each(|record| writer.push(&fields, record.key, record.fields.into_iter().collect()));
        let Some(token) = page.next_page_token else { return written.and_then(|()| writer.finish()) };
        // The output of `| head` is closed early.
        if written.is_err() && route == SNAPSHOT_ROUTE {
            export.release_snapshot(&client, token.clone()).await;
        }
        written?;
        page = export.fetch_page(&client, route, Some(token)).await?;
    }
}

impl<W: Write + Send> ExportWriter<W> {
    pub(super) fn new(format: FileFormat, mut out: W, fields: &[Field], is_guarded: bool) -> Result<Self> {
        Ok(match format {
            FileFormat::Csv => {
                let name =
                    |field: &Field| if keeps_nulls(field) { quote_cell(&field.name) } else { field.name.clone() };
                writeln!(out, "{},{}", key_column(fields), fields.iter().map(name).collect::<Vec<_>>().join(","))?;
                let names = fields.iter().map(|field| field.name.clone());
                Self::Csv {
                    out,
                    names: std::iter::once(key_column(fields).to_owned()).chain(names).collect(),
                    is_guarded,
                }
            }
            FileFormat::Ndjson => Self::Ndjson(out),
            FileFormat::Parquet => {
                let columns = fields.iter().map(|field| (field.name.as_str(), field.kind));
                let columns: Vec<_> = std::iter::once((key_column(fields), FieldKind::Text)).chain(columns).collect();
                let mut out = table::TableWriter::new(out, &columns)?;
                fields
                    .iter()
                    .filter(|field| keeps_nulls(field))
                    .for_each(|field| out.add_flag(nulls_flag(&field.name)));
                Self::Parquet(out)
            }
        })
    }

    pub(super) fn push(&mut self, fields: &[Field], key: String, mut values: Map<String, Json>) -> Result<()> {
        match self {
            Self::Csv { out, names, is_guarded } => {
                writeln!(out, "{}", csv_row(fields, names, key, &values, *is_guarded))?
            }
            Self::Ndjson(out) => {
                values.insert(key_column(fields).to_owned(), key.into());
                writeln!(out, "{}", json_row(values))?;
            }
            Self::Parquet(out) => {
                // A column of numbers cannot hold the text that stands for a masked one.
                let is_masked = |json: &Json| json.as_str().is_some_and(|text| text.contains(MASK_PREFIX));
                let typed = fields.iter().map(|field| {
                    let json = values.get(&field.name);
                    ensure!(
                        field.kind == FieldKind::Text || !json.is_some_and(is_masked),
                        "a value of {} is masked, which Parquet cannot show: export CSV, or leave the field out",
                        field.name
                    );
                    to_typed_value(field.kind, json)
                });
                let typed: Vec<Option<Value>> = typed.collect::<Result<_>>()?;
                let key = Value::Text(key);
                out.push(std::iter::once(Some(&key)).chain(typed.iter().map(Option::as_ref)))?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        match self {
            Self::Csv { mut out, .. } | Self::Ndjson(mut out) => out.flush()?,
            Self::Parquet(out) => out.finish()?.flush()?,
        }
        Ok(())
    }
}

fn key_column(fields: &[Field]) -> &'static str {
    if fields.iter().any(|field| field.name == KEY_COLUMN) { ALT_KEY_COLUMN } else { KEY_COLUMN }
}

fn csv_row(fields: &[Field], names: &[String], key: String, values: &Map<String, Json>, is_guarded: bool) -> String {
    let value = |field: &Field| csv_cell(values.get(&field.name).unwrap_or(&Json::Null), field.kind, is_guarded);
    let is_sum = is_total(&key);
    let mut cells = vec![csv_cell(&key.into(), FieldKind::Text, is_guarded)];
    cells.extend(fields.iter().map(value));
    // Quotes around the key make an import take the row as it is.
    let is_plain =
        |text: &str| is_normalised(text) && !(text.contains(',') && is_suspect(text) || is_guarded && is_misread(text));
    let needs_quoted_key = is_sum
        || !cells.iter().all(|cell| is_plain(cell.trim_matches('"')))
        || repeats_header(names, &cells, 0).unwrap_or(true);
    if needs_quoted_key && !cells[0].starts_with('"') {
        cells[0] = quote_cell(&cells[0]);
    }
    cells.join(",")
}

/// Returns an object on one line. If an import would join its accents with their letters, they are escaped.
fn json_row(values: Map<String, Json>) -> String {
    let row = Json::from(values).to_string();
    if is_normalised(&row) {
        return row;
    }
    let escaped = |unit: u16| if unit < 0x80 { char::from(unit as u8).to_string() } else { format!("\\u{unit:04x}") };
    row.encode_utf16().map(escaped).collect()
}
