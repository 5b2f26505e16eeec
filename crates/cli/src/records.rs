//! `holdfast records`: imports records from files, and exports them.

mod convert;
mod dates;
mod export;
mod import;
mod numbers;
mod progress;
mod repeated;
mod rows;

use crate::remote::Remote;
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use convert::Cells;
use jiff::tz::TimeZone;
use model::FieldKind;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Work on many records at once.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum RecordsCommand {
    /// Write the rows of a file as records. Rows that do not fit the table are listed, and all others are written.
    #[command(after_help = "Examples:\n  \
        holdfast records import contacts.csv --table acme/contacts --key id\n  \
        holdfast records import calls.ndjson --table acme/calls --refused refused.csv\n  \
        holdfast records import visits.parquet --table acme/visits --zone UTC\n\n\
        A record gets exactly the fields of its row, whether it exists or not, so an import can be repeated. Empty cells\n\
        are left out. Text files may be in any encoding, with any delimiter, as spreadsheets save them.")]
    Import {
        /// The file: CSV with a header, JSON objects, one on each line or in a list, or Parquet.
        file: PathBuf,
        #[command(flatten)]
        table: TableName,
        /// The column with the keys of the records.
        #[arg(long, default_value = "key")]
        key: String,
        /// Begin at this line, to go on with an import that was cut off. In Parquet, rows count.
        #[arg(long, default_value_t = 1)]
        from_line: u64,
        /// Go on where this import was cut off, as FILE.progress beside the file says; from the beginning if there is
        /// none.
        #[arg(long, conflicts_with = "from_line")]
        resume: bool,
        /// Leave out columns that the table does not have.
        #[arg(long)]
        skip_unknown: bool,
        /// The zone of times that name none, such as UTC or Europe/Zurich.
        #[arg(long, value_parser = zone)]
        zone: Option<TimeZone>,
        /// The part that comes first in dates such as 12/18/2026.
        #[arg(long, value_name = "ORDER")]
        dates: Option<dates::Order>,
        /// The mark before fractions, for numbers such as 1,234.
        #[arg(long, value_name = "MARK")]
        decimal: Option<numbers::Mark>,
        /// Also write the refused rows to this file: line, column and reason.
        #[arg(long, value_name = "FILE")]
        refused: Option<PathBuf>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Print the records of a table, or write them to a file, in the order of their keys.
    #[command(after_help = "Examples:\n  \
        holdfast records export --table acme/contacts > contacts.csv\n  \
        holdfast records export --table acme/contacts --output contacts.parquet\n\n\
        In CSV, a text that a spreadsheet would take for a formula gets an apostrophe in front, which an import removes.")]
    Export {
        #[command(flatten)]
        table: TableName,
        /// The format: that of the file's name, or CSV.
        #[arg(long, value_enum)]
        format: Option<Format>,
        /// The file to write. It appears when it is whole.
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        remote: Remote,
    },
}

/// A table of a tenant.
#[derive(Args)]
pub struct TableName {
    /// The tenant and the table, such as acme/contacts.
    #[arg(long, value_name = "TENANT/TABLE", value_parser = table_name)]
    table: (String, String),
}

/// Reads the name of a tenant and one of its tables, such as `acme/contacts`.
pub fn table_name(text: &str) -> Result<(String, String), String> {
    let parts = text
        .split_once('/')
        .filter(|(tenant, table)| [tenant, table].into_iter().all(|name| model::schema::check_name(name).is_ok()));
    parts.map(|(tenant, table)| (tenant.to_owned(), table.to_owned())).ok_or_else(|| "like acme/contacts".to_owned())
}

/// The format of exported records.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Rows with commas, and a header.
    Csv,
    /// A JSON object on each line.
    Ndjson,
    /// Columns with types, for pandas, DuckDB, Spark and others.
    Parquet,
}

impl Format {
    /// Returns the format of a file with this name.
    fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_lowercase().as_str() {
            "csv" => Some(Self::Csv),
            "ndjson" | "jsonl" => Some(Self::Ndjson),
            "parquet" => Some(Self::Parquet),
            _ => None,
        }
    }
}

fn zone(name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name).map_err(|error| error.to_string())
}

/// A field of the table.
#[derive(Deserialize)]
struct Field {
    name: String,
    kind: FieldKind,
}

impl TableName {
    fn path(&self) -> String {
        format!("/v1/tenants/{}/tables/{}", self.table.0, self.table.1)
    }

    async fn fields(&self, client: &crate::remote::Client) -> Result<Vec<Field>> {
        let mut table = client.get(&self.path()).await?;
        serde_json::from_value(table["fields"].take()).context("the table's fields cannot be read")
    }
}

/// Runs a command.
pub async fn run(command: &RecordsCommand) -> Result<()> {
    match command {
        RecordsCommand::Import {
            file,
            table,
            key,
            from_line,
            resume,
            skip_unknown,
            zone,
            dates,
            decimal,
            refused,
            remote,
        } => {
            let import = import::Import {
                client: remote.connect().await?.patient(),
                table,
                key,
                from_line: *from_line,
                resumes: *resume,
                skips_unknown: *skip_unknown,
                refused: refused.as_deref(),
                cells: Cells { zone: zone.clone(), dates: *dates, decimal: *decimal },
            };
            import.run(file).await
        }
        RecordsCommand::Export { table, format, output, remote } => {
            export::run(&remote.connect().await?, table, *format, output.as_deref()).await
        }
    }
}
