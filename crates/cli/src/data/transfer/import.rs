//! `holdfast records import`: writes the rows of a file as records, with memory that does not depend on its size.
//!
//! The file is read twice: first to find keys that come more than once. Rows are checked here, where their lines are
//! known, and written in transactions, several at once. Each transaction can be repeated, since it gives records the same
//! fields again.

use super::convert::{Cells, cell};
use super::progress::{Progress, Saved, Subject};
use super::repeated::Keys;
use super::rows::{Fitting, Reading, Refused, Rows};
use super::{dates, numbers};
use crate::connection::Client;
use crate::data::name::TableName;
use anyhow::{Context as _, Result, bail};
use api::types::{FieldSpec as Field, TableView};
use clap::Args;
use futures::{StreamExt as _, stream};
use holdfast_client::{Kind, Problem, Violation};
use indicatif::{ProgressBar, ProgressStyle};
use jiff::tz::TimeZone;
use model::FieldKind;
use serde_json::json;
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The number of records in a transaction, and of refused values that are kept until it is done.
const BATCH_RECORDS: usize = 100;
/// The size of the fields in a transaction, in bytes, from which on it takes no more records.
const BATCH_BYTES: usize = 256 * 1024;
/// The number of transactions at once.
const AT_ONCE: usize = 8;

#[derive(Args)]
#[command(
    after_help = "A record gets exactly the fields of its row, whether it exists or not, so an import can be repeated.\n\
    Empty cells are left out. Text files may have any encoding and delimiter.\n\nExamples:\n  \
    holdfast records import acme/contacts contacts.csv --key id\n  \
    holdfast records import acme/calls calls.ndjson --refused refused.csv\n  \
    holdfast records import acme/visits visits.parquet --zone UTC"
)]
pub struct Import {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The file: CSV with a header, JSON objects, one on each line or in a list, or Parquet.
    file: PathBuf,
    /// The column with the keys of the records.
    #[arg(long, default_value = "key")]
    key: String,
    /// Begin at this line, or at this row of a Parquet file.
    #[arg(long, default_value_t = 1)]
    from_line: u64,
    /// Continue an interrupted import from FILE.progress, if there is one.
    #[arg(long, conflicts_with = "from_line")]
    resume: bool,
    /// Leave out columns that the table does not have.
    #[arg(long)]
    skip_unknown: bool,
    /// The time zone of times without one, such as UTC or Europe/Zurich.
    #[arg(long, value_parser = TimeZone::get)]
    zone: Option<TimeZone>,
    /// The part that comes first in dates such as 12/18/2026.
    #[arg(long, value_name = "ORDER")]
    dates: Option<dates::Order>,
    /// The decimal separator, for numbers such as 1,234.
    #[arg(long, value_name = "MARK")]
    decimal: Option<numbers::Mark>,
    /// Also write the refused rows to this file: line, column and reason.
    #[arg(long, value_name = "FILE")]
    refused: Option<PathBuf>,
}

/// Rows that follow each other: those of a transaction, and those that were refused between them.
#[derive(Default)]
struct Batch {
    rows: Vec<Fitting>,
    size_bytes: usize,
    refused: Vec<Refused>,
    next_line: u64,
}

impl Import {
    pub async fn run(&self, client: &Client) -> Result<()> {
        let (file, fields) = (self.file.as_path(), client.read::<TableView>(&self.table.path()).await?.fields);
        // The content of a pipe is kept, because it is read twice.
        let kept = if file.is_file() { None } else { Some(keep(file)?) };
        let read = kept.as_ref().map_or(file, |kept| kept.path());
        let subject = Subject::of(read, self.table.to_string(), &self.key)?;
        let mut saved = kept.is_none().then(|| Saved::beside(file));
        let earlier = match &saved {
            Some(saved) if self.resume => saved.load(&subject)?,
            _ => None,
        };
        // Rows that were refused in an earlier part are told at the end, with or without its progress.
        let told_from = earlier.as_ref().map_or(0, |progress| progress.next_line);
        let mut progress = earlier.unwrap_or_else(|| Progress::new(subject, self.from_line));
        let mut report = Report::open(self.refused.as_deref(), &mut progress)?;
        let reading = self.reading(&fields);
        let (repeated, count) = check(&reading, read, progress.next_line)?;

        let (bar, before) = (bar("writing", count)?, progress.written + progress.refused);
        let rows = reading.open(read, &ProgressBar::hidden())?;
        let batches = batches(rows, progress.next_line, told_from, |row| self.first(row, &repeated));
        let mut written = stream::iter(batches).map(|batch| self.write(client, batch)).buffered(AT_ONCE);
        while let Some(done) = written.next().await {
            let done = match done.and_then(|batch| report.add(&batch, &mut progress).map(|()| batch)) {
                Ok(batch) => batch,
                Err(error) => {
                    let is_saved = saved.as_mut().is_some_and(|saved| saved.save(&progress, true));
                    let way = if is_saved { "--resume, or " } else { "" };
                    let line = progress.next_line;
                    let told = format!("all rows before line {line} are done; continue with {way}--from-line {line}");
                    return Err(error.context(told));
                }
            };
            progress.add(done.next_line, done.rows.len(), &done.refused);
            saved.as_mut().map(|saved| saved.save(&progress, false));
            bar.set_position(progress.written + progress.refused - before);
            bar.set_message(format!("{} records written", progress.written));
        }
        drop(written);
        bar.finish_and_clear();
        saved.iter().for_each(Saved::remove);
        conclude(&progress)
    }

    fn reading<'a>(&'a self, fields: &'a [Field]) -> Reading<'a> {
        let cells = Cells { zone: self.zone.clone(), dates: self.dates, decimal: self.decimal };
        Reading { key: &self.key, fields, skips_unknown: self.skip_unknown, cells }
    }

    /// Refuses a row whose key an earlier one has.
    fn first(&self, row: Fitting, repeated: &HashMap<u64, u64>) -> Result<Fitting, Vec<Refused>> {
        let Some(line) = repeated.get(&row.line) else { return Ok(row) };
        let reason = format!("'{}' is the key of line {line} too", row.key);
        Err(vec![Refused { line: row.line, column: self.key.to_owned(), reason }])
    }

    /// Writes a transaction, without the rows that the cluster refuses.
    async fn write(&self, client: &Client, batch: Result<Batch>) -> Result<Batch> {
        let mut batch = batch?;
        while let Err(error) = self.transact(client, &batch.rows).await {
            let Some(holdfast_client::Error::Refused(problem)) = error.downcast_ref() else { return Err(error) };
            let refused = refused(problem, &batch.rows);
            if refused.is_empty() {
                return Err(error);
            }
            batch.rows.retain(|row| refused.iter().all(|one| one.line != row.line));
            batch.refused.extend(refused);
        }
        batch.refused.sort_by_key(|one| one.line);
        Ok(batch)
    }

    async fn transact(&self, client: &Client, rows: &[Fitting]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let TableName { tenant, table } = &self.table;
        let operation = |row: &Fitting| json!({"op": "put", "table": table, "key": row.key, "fields": row.fields, "overwrite": true});
        let body = json!({"operations": rows.iter().map(operation).collect::<Vec<_>>()});
        client.post(&format!("/v1/tenants/{tenant}/transactions"), &body).await.map(drop)
    }
}

/// Copies a pipe into a temporary file.
fn keep(file: &Path) -> Result<tempfile::NamedTempFile> {
    let mut kept = tempfile::NamedTempFile::new()?;
    let mut from = File::open(file).with_context(|| file.display().to_string())?;
    std::io::copy(&mut from, &mut kept).with_context(|| file.display().to_string())?;
    Ok(kept)
}

/// Returns the lines whose keys an earlier line has, with that line, and the number of rows from a line on.
fn check(reading: &Reading<'_>, file: &Path, from_line: u64) -> Result<(HashMap<u64, u64>, u64)> {
    let bar = bar("checking", std::fs::metadata(file)?.len())?;
    let (mut keys, mut count) = (Keys::new()?, 0);
    for row in reading.open(file, &bar)? {
        let line = match row? {
            Ok(row) => {
                keys.add(&row.key, row.line)?;
                row.line
            }
            Err(refused) => refused[0].line,
        };
        count += u64::from(line >= from_line);
    }
    bar.finish_and_clear();
    Ok((keys.repeated()?, count))
}

fn bar(doing: &'static str, length: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {percent}%, {eta} left {msg}")?;
    Ok(ProgressBar::new(length).with_style(style).with_prefix(doing))
}

/// Returns the rows of a transaction that the cluster refuses, with its reasons; none if the reason is not in the rows.
fn refused(problem: &Problem, rows: &[Fitting]) -> Vec<Refused> {
    let one = |place: usize, column: &str, reason: &str| {
        let line = rows.get(place)?.line;
        Some(Refused { line, column: column.to_owned(), reason: reason.to_owned() })
    };
    match (problem.kind, problem.operation) {
        (Kind::Conflict, _) if rows.len() == 1 => one(0, "all", &problem.detail).into_iter().collect(),
        (Kind::Conflict, Some(place)) => {
            let prefix = format!("operations[{place}]: ");
            let reason = problem.detail.strip_prefix(&prefix).unwrap_or(&problem.detail);
            one(place, "all", reason).into_iter().collect()
        }
        (Kind::Invalid, _) => {
            let violation = |one: &Violation| {
                let (place, column) = one.at.strip_prefix("operations[")?.split_once(']')?;
                let column = column.rsplit('.').next().filter(|column| !column.is_empty()).unwrap_or("all");
                Some((place.parse::<usize>().ok()?, column.to_owned()))
            };
            let violations = problem.violations.iter().filter_map(|found| Some((violation(found)?, &found.message)));
            violations.filter_map(|((place, column), reason)| one(place, &column, reason)).collect()
        }
        _ => Vec::new(),
    }
}

/// Groups rows into transactions: those from one line on, with what is refused from another line on.
fn batches<'a>(
    mut rows: Rows<'a>,
    from_line: u64,
    told_from: u64,
    check: impl Fn(Fitting) -> Result<Fitting, Vec<Refused>> + 'a,
) -> impl Iterator<Item = Result<Batch>> + 'a {
    std::iter::from_fn(move || {
        let mut batch = Batch::default();
        while batch.rows.len() < BATCH_RECORDS && batch.refused.len() < BATCH_RECORDS && batch.size_bytes < BATCH_BYTES
        {
            let Some(row) = rows.next() else { break };
            let line = match row {
                Err(error) => return Some(Err(error)),
                Ok(row) => match row.and_then(&check) {
                    Ok(row) if row.line < from_line => continue,
                    Err(refused) if refused[0].line < told_from => continue,
                    Ok(row) => {
                        let size = row.fields.values().map(|value| value.as_str().map_or(8, str::len)).sum::<usize>();
                        batch.size_bytes += size;
                        batch.rows.push(row);
                        batch.rows[batch.rows.len() - 1].line
                    }
                    Err(refused) => {
                        batch.refused.extend(refused);
                        batch.refused[batch.refused.len() - 1].line
                    }
                },
            };
            batch.next_line = from_line.max(line + 1);
        }
        (batch.next_line > 0).then_some(Ok(batch))
    })
}

/// The file with all refused values, if there is to be one.
struct Report {
    file: Option<File>,
}

impl Report {
    fn open(path: Option<&Path>, progress: &mut Progress) -> Result<Self> {
        let Some(path) = path else { return Ok(Self { file: None }) };
        let named = || path.display().to_string();
        let file = File::options().create(true).append(true).open(path).with_context(named)?;
        // Lines after the saved progress are written again. A shorter file is not that of the earlier part.
        if file.metadata().with_context(named)?.len() < progress.refused_bytes {
            progress.refused_bytes = 0;
        }
        file.set_len(progress.refused_bytes).with_context(named)?;
        let mut report = Self { file: Some(file) };
        if progress.refused_bytes == 0 {
            report.write("line,column,reason\n", progress)?;
        }
        Ok(report)
    }

    fn add(&mut self, batch: &Batch, progress: &mut Progress) -> Result<()> {
        let text = |text: &str| cell(FieldKind::Text, &json!(text));
        let line = |one: &Refused| format!("{},{},{}\n", one.line, text(&one.column), text(&one.reason));
        if batch.refused.is_empty() {
            Ok(())
        } else {
            self.write(&batch.refused.iter().map(line).collect::<String>(), progress)
        }
    }

    fn write(&mut self, text: &str, progress: &mut Progress) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(text.as_bytes()).context("the list of refused rows")?;
        progress.refused_bytes += text.len() as u64;
        Ok(())
    }
}

/// Says what was written and what was not.
fn conclude(progress: &Progress) -> Result<()> {
    println!("{} records written", progress.written);
    if progress.refused == 0 {
        return Ok(());
    }
    for one in &progress.shown {
        println!("line {}, {}: {}", one.line, one.column, crate::terminal::show::plain(&one.reason));
    }
    let more = progress.reasons - progress.shown.len() as u64;
    if more > 0 {
        println!("and {more} more; --refused FILE has all");
    }
    bail!("refused rows: {}", progress.refused)
}
