//! `holdfast records import`: writes the rows of a file as records, with memory that does not depend on its size.
//!
//! The file is read twice: first to find duplicate keys, then to write. Rows are validated here, where their line
//! numbers are known, and written in concurrent transactions. Repeating one is harmless: it writes the same fields.

use super::convert::{Cells, cell};
use super::progress::{Progress, ProgressFile, Subject};
use super::repeated::Keys;
use super::rows::{Refused, RowReader, Rows, ValidRow};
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

/// The number of records, or of refused values, at which a batch is full.
const BATCH_RECORDS: usize = 100;
/// The size of the fields at which a batch is full, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
const CONCURRENCY: usize = 8;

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

/// Consecutive rows of the file: the valid ones, which form one transaction, and those refused between them.
#[derive(Default)]
struct Batch {
    rows: Vec<ValidRow>,
    size_bytes: usize,
    refused: Vec<Refused>,
    next_line: u64,
}

impl Import {
    pub async fn run(&self, client: &Client) -> Result<()> {
        let (file, fields) = (self.file.as_path(), client.read::<TableView>(&self.table.path()).await?.fields);
        // A pipe is copied to a temporary file, because it must be read twice. Its progress is not saved.
        let spooled = if file.is_file() { None } else { Some(spool(file)?) };
        let input = spooled.as_ref().map_or(file, |spooled| spooled.path());
        let subject = Subject::of(input, self.table.to_string(), &self.key)?;
        let mut saved = spooled.is_none().then(|| ProgressFile::beside(file));
        let earlier = match &saved {
            Some(saved) if self.resume => saved.load(&subject)?,
            _ => None,
        };
        // Saved progress has counted the earlier refused rows. Without it, those before `--from-line` are reported too.
        let report_from = earlier.as_ref().map_or(0, |progress| progress.next_line);
        let mut progress = earlier.unwrap_or_else(|| Progress::new(subject, self.from_line));
        let mut report = Report::open(self.refused.as_deref(), &mut progress)?;
        let reader = self.reader(&fields);
        let (repeated, count) = scan(&reader, input, progress.next_line)?;

        let (bar, before) = (bar("writing", count)?, progress.written + progress.refused);
        let rows = reader.open(input, &ProgressBar::hidden())?;
        let batches = batches(rows, progress.next_line, report_from, |row| self.refuse_duplicate(row, &repeated));
        // `buffered` yields the batches in order, so all rows before `progress.next_line` are done.
        let mut written = stream::iter(batches).map(|batch| self.write(client, batch)).buffered(CONCURRENCY);
        while let Some(done) = written.next().await {
            // Refused rows are reported before the progress moves on. An error saves the progress, and ends the import.
            let done = match done.and_then(|batch| report.add(&batch, &mut progress).map(|()| batch)) {
                Ok(batch) => batch,
                Err(error) => {
                    let is_saved = saved.as_mut().is_some_and(|saved| saved.save(&progress, true));
                    let way = if is_saved { "--resume, or " } else { "" };
                    let line = progress.next_line;
                    let hint = format!("all rows before line {line} are done; continue with {way}--from-line {line}");
                    return Err(error.context(hint));
                }
            };
            progress.add(done.next_line, done.rows.len(), &done.refused);
            saved.as_mut().map(|saved| saved.save(&progress, false));
            bar.set_position(progress.written + progress.refused - before);
            bar.set_message(format!("{} records written", progress.written));
        }
        drop(written);
        bar.finish_and_clear();
        saved.iter().for_each(ProgressFile::remove);
        print_summary(&progress)
    }

    fn reader<'a>(&'a self, fields: &'a [Field]) -> RowReader<'a> {
        let cells = Cells { zone: self.zone.clone(), dates: self.dates, decimal: self.decimal };
        RowReader { key: &self.key, fields, skips_unknown: self.skip_unknown, cells }
    }

    /// Refuses a row whose key an earlier one has.
    fn refuse_duplicate(&self, row: ValidRow, repeated: &HashMap<u64, u64>) -> Result<ValidRow, Vec<Refused>> {
        let Some(line) = repeated.get(&row.line) else { return Ok(row) };
        let reason = format!("'{}' is the key of line {line} too", row.key);
        Err(vec![Refused { line: row.line, column: self.key.to_owned(), reason }])
    }

    /// Writes a batch. If the cluster refuses some rows, moves them to `refused` and retries with the others.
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

    async fn transact(&self, client: &Client, rows: &[ValidRow]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let TableName { tenant, table } = &self.table;
        let operation = |row: &ValidRow| json!({"op": "put", "table": table, "key": row.key, "fields": row.fields, "overwrite": true});
        let body = json!({"operations": rows.iter().map(operation).collect::<Vec<_>>()});
        client.post(&format!("/v1/tenants/{tenant}/transactions"), &body).await.map(drop)
    }
}

/// Copies a pipe into a temporary file.
fn spool(file: &Path) -> Result<tempfile::NamedTempFile> {
    let mut spooled = tempfile::NamedTempFile::new()?;
    let mut from = File::open(file).with_context(|| file.display().to_string())?;
    std::io::copy(&mut from, &mut spooled).with_context(|| file.display().to_string())?;
    Ok(spooled)
}

/// The first pass. Returns a map from each line with a duplicate key to the first line with that key, and the number of
/// rows from `from_line` on.
fn scan(reader: &RowReader<'_>, file: &Path, from_line: u64) -> Result<(HashMap<u64, u64>, u64)> {
    let bar = bar("checking", std::fs::metadata(file)?.len())?;
    let (mut keys, mut count) = (Keys::new()?, 0);
    for row in reader.open(file, &bar)? {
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

fn bar(label: &'static str, length: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {percent}%, {eta} left {msg}")?;
    Ok(ProgressBar::new(length).with_style(style).with_prefix(label))
}

/// Returns the rows of a transaction that a problem blames; none if it blames no row. The column `all` is a whole row.
fn refused(problem: &Problem, rows: &[ValidRow]) -> Vec<Refused> {
    let refusal = |index: usize, column: &str, reason: &str| {
        let line = rows.get(index)?.line;
        Some(Refused { line, column: column.to_owned(), reason: reason.to_owned() })
    };
    match (problem.kind, problem.operation) {
        (Kind::Conflict, _) if rows.len() == 1 => refusal(0, "all", &problem.detail).into_iter().collect(),
        (Kind::Conflict, Some(index)) => {
            let prefix = format!("operations[{index}]: ");
            let reason = problem.detail.strip_prefix(&prefix).unwrap_or(&problem.detail);
            refusal(index, "all", reason).into_iter().collect()
        }
        (Kind::Invalid, _) => {
            let violation = |one: &Violation| {
                let (index, column) = one.at.strip_prefix("operations[")?.split_once(']')?;
                let column = column.rsplit('.').next().filter(|column| !column.is_empty()).unwrap_or("all");
                Some((index.parse::<usize>().ok()?, column.to_owned()))
            };
            let violations = problem.violations.iter().filter_map(|found| Some((violation(found)?, &found.message)));
            violations.filter_map(|((index, column), reason)| refusal(index, &column, reason)).collect()
        }
        _ => Vec::new(),
    }
}

/// Groups rows into batches. Skips valid rows before `from_line`, and refused rows before `report_from`. A batch whose
/// `next_line` is still 0 got no row, so the file has ended.
fn batches<'a>(
    mut rows: Rows<'a>,
    from_line: u64,
    report_from: u64,
    check: impl Fn(ValidRow) -> Result<ValidRow, Vec<Refused>> + 'a,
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
                    Err(refused) if refused[0].line < report_from => continue,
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

/// The CSV file of `--refused`. Without that option, writes do nothing.
struct Report {
    file: Option<File>,
}

impl Report {
    fn open(path: Option<&Path>, progress: &mut Progress) -> Result<Self> {
        let Some(path) = path else { return Ok(Self { file: None }) };
        let named = || path.display().to_string();
        let file = File::options().create(true).append(true).open(path).with_context(named)?;
        // Truncated to the saved length, since later lines are written again. A shorter file is another one: restart.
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

fn print_summary(progress: &Progress) -> Result<()> {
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
