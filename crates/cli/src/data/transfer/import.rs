//! `holdfast records import`: writes the rows of a file as records, with memory that does not depend on its size.
//!
//! The file is read several times: to decide its formats, to find duplicate keys, and to write. Rows are validated
//! here, where their line numbers are known, and written in concurrent transactions. Repeating one is harmless: it
//! writes the same fields.

use super::convert::{Cells, KEY, cell};
use super::input::Input;
use super::lines::Layout;
use super::preview;
use super::progress::{Progress, ProgressFile, Refused, Subject};
use super::repeated::Keys;
use super::rows::{RowReader, Rows, ValidRow};
use crate::connection::Client;
use crate::data::name::TableName;
use crate::terminal::show::plain;
use anyhow::{Context as _, Result, bail};
use clap::Args;
use futures::{StreamExt as _, stream};
use holdfast_client::{Kind, Problem, Violation};
use indicatif::{ProgressBar, ProgressStyle};
use pipeline::sheet::Encoding;
use serde_json::json;
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use store::types::{FieldSpec as Field, LookupResult, TableView};

/// The number of records, or of refused values, at which a batch is full.
const BATCH_RECORDS: usize = 100;
/// The size of the keys and of the fields in JSON at which a batch is full, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
const CONCURRENCY: usize = 8;

#[derive(Args)]
#[command(
    after_help = "A record gets exactly the fields of its row, whether it exists or not, so an import can be repeated.\n\
    A cell that could mean two things is refused, with the option that decides it.\n\nExamples:\n  \
    holdfast records import acme/contacts contacts.csv --key id --dry-run\n  \
    holdfast records import acme/contacts contacts.xlsx --sheet Customers\n  \
    holdfast records import acme/calls calls.ndjson --refused refused.csv\n  \
    holdfast records import acme/visits visits.parquet --zone UTC"
)]
pub struct Import {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The file: CSV with a header, JSON objects, Parquet or .xlsx; text may be packed with gzip. - is standard input.
    file: PathBuf,
    /// The column with the keys of the records.
    #[arg(long, default_value = KEY)]
    key: String,
    /// Read a text file as a list of keys, one on each line.
    #[arg(long)]
    no_header: bool,
    /// Begin at this line, or at this row of a Parquet file.
    #[arg(long, default_value_t = 1)]
    from_line: u64,
    /// Continue an interrupted import from FILE.progress, if there is one.
    #[arg(long, conflicts_with = "from_line")]
    resume: bool,
    /// Leave out columns that the table does not have.
    #[arg(long)]
    skip_unknown: bool,
    /// Show how the file and its first rows are read, check all rows, and write no record.
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    /// The encoding of a text file, such as windows-1250. Default: Unicode, or Windows-1252 if that is plausible.
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// The sheet of a workbook. Default: the only one that has the column with the keys.
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    #[command(flatten)]
    cells: Cells,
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
        // A pipe is copied to a temporary file, because it is read several times. Its progress is not saved.
        let spooled = if file.is_file() && !is_standard_input(file) { None } else { Some(spool(file)?) };
        let input = spooled.as_ref().map_or(file, |spooled| spooled.path());
        let subject = Subject::of(input, self.table.to_string(), &self.key)?;
        let mut saved = (spooled.is_none() && !self.dry_run).then(|| ProgressFile::beside(file));
        let earlier = match &saved {
            Some(saved) if self.resume => saved.load(&subject)?,
            _ => None,
        };
        // Saved progress has counted the earlier refused rows. Without it, those before `--from-line` are reported too.
        let report_from = earlier.as_ref().map_or(0, |progress| progress.next_line);
        let mut progress = earlier.unwrap_or_else(|| Progress::new(subject, self.from_line));
        let mut report = Report::open(self.refused.as_deref(), &mut progress)?;
        let reader = self.reader(input, &fields).with_context(|| file.display().to_string())?;
        reader.survey.assumptions.iter().for_each(|assumption| eprintln!("warning: {}", plain(assumption)));
        if self.encoding.is_none() && !reader.input.is_unicode() {
            eprintln!("warning: the file is taken for Windows-1252 by its spelling; --encoding names the encoding");
        }
        let (repeated, count) = scan(&reader, input, progress.next_line)?;
        if self.dry_run {
            println!("{}", preview::describe(&reader)?);
        }

        let (bar, before) = (bar("writing", count)?, progress.written + progress.refused);
        let rows = reader.open(&ProgressBar::hidden())?;
        let batches = batches(rows, progress.next_line, report_from, |row| self.refuse_duplicate(row, &repeated));
        // A row may refer to one of the batch before, which must be written by then.
        let is_chained = fields.iter().any(|field| field.references.as_ref() == Some(&self.table.table));
        let concurrency = if is_chained { 1 } else { CONCURRENCY };
        // `buffered` yields the batches in order, so all rows before `progress.next_line` are done.
        let mut written =
            stream::iter(batches).map(|batch| self.write(client, batch, reader.survey.is_bare())).buffered(concurrency);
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
        print_summary(&progress, self.dry_run)
    }

    fn reader<'a>(&'a self, file: &Path, fields: &'a [Field]) -> Result<RowReader<'a>> {
        let bar = bar("reading", std::fs::metadata(file)?.len())?;
        let input = Input::new(file, &self.key, self.encoding, self.sheet.as_deref());
        // The error may have names from the file.
        let input = input.map_err(|error| anyhow::Error::msg(plain(&format!("{error:#}"))))?;
        let layout = Layout { key: &self.key, fields, skips_unknown: self.skip_unknown, is_list: self.no_header };
        let reader = RowReader::new(input, layout, &self.cells, &bar);
        bar.finish_and_clear();
        reader
    }

    /// Refuses a row whose key an earlier one has.
    fn refuse_duplicate(&self, row: ValidRow, repeated: &HashMap<u64, u64>) -> Result<ValidRow, Vec<Refused>> {
        let Some(line) = repeated.get(&row.line) else { return Ok(row) };
        let reason = format!("'{}' is the key of line {line} too", row.key);
        Err(vec![Refused { line: row.line, column: self.key.to_owned(), reason }])
    }

    /// Writes a batch. If the cluster refuses some rows, moves them to `refused` and retries with the others. If it
    /// finds the transaction too large, writes it in parts.
    async fn write(&self, client: &Client, batch: Result<Batch>, is_bare: bool) -> Result<Batch> {
        let mut batch = batch?;
        let (mut done, mut count) = (0, batch.rows.len());
        if is_bare && count > 0 && !self.dry_run {
            // A bare key says nothing about fields, so a record that exists keeps its own, and counts as done.
            let body = json!({"keys": batch.rows.iter().map(|row| &row.key).collect::<Vec<_>>()});
            let found: LookupResult = client.post(&format!("{}/lookup", self.table.path()), &body).await?.read()?;
            batch.rows.sort_by_cached_key(|row| found.missing.contains(&row.key));
            done = found.records.len();
        }
        while done < batch.rows.len() && !self.dry_run {
            let rows = &batch.rows[done..batch.rows.len().min(done + count)];
            let Err(error) = self.transact(client, rows, is_bare).await else {
                done += rows.len();
                continue;
            };
            let Some(holdfast_client::Error::Refused(problem)) = error.downcast_ref() else { return Err(error) };
            if matches!(problem.kind, Kind::TooLarge) && rows.len() > 1 {
                count = rows.len() / 2;
                continue;
            }
            let refused = refused(problem, rows);
            if refused.is_empty() {
                return Err(error);
            }
            batch.rows.retain(|row| refused.iter().all(|one| one.line != row.line));
            batch.refused.extend(refused);
        }
        batch.refused.sort_by_key(|one| one.line);
        Ok(batch)
    }

    async fn transact(&self, client: &Client, rows: &[ValidRow], is_bare: bool) -> Result<()> {
        let TableName { tenant, table } = &self.table;
        let operation = |row: &ValidRow| json!({"op": "put", "table": table, "key": row.key, "fields": row.fields, "overwrite": !is_bare});
        let body = json!({"operations": rows.iter().map(operation).collect::<Vec<_>>()});
        client.post(&format!("/v1/tenants/{tenant}/transactions"), &body).await.map(drop)
    }
}

fn is_standard_input(file: &Path) -> bool {
    file == Path::new("-") || file == Path::new("/dev/stdin")
}

/// Copies a pipe into a temporary file.
fn spool(file: &Path) -> Result<tempfile::NamedTempFile> {
    let mut spooled = tempfile::NamedTempFile::new()?;
    let copied = if is_standard_input(file) {
        std::io::copy(&mut std::io::stdin(), &mut spooled)
    } else {
        File::open(file).and_then(|mut from| std::io::copy(&mut from, &mut spooled))
    };
    copied.with_context(|| file.display().to_string())?;
    Ok(spooled)
}

/// Returns a map from each line with a duplicate key to the first line with that key, and the number of rows
/// from `from_line` on.
fn scan(reader: &RowReader<'_>, file: &Path, from_line: u64) -> Result<(HashMap<u64, u64>, u64)> {
    let bar = bar("checking", std::fs::metadata(file)?.len())?;
    let (mut keys, mut count) = (Keys::new()?, 0);
    for row in reader.open(&bar)? {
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
        (Kind::Conflict | Kind::TooLarge, _) if rows.len() == 1 => {
            refusal(0, "all", &problem.detail).into_iter().collect()
        }
        (Kind::Conflict | Kind::PreconditionRequired, Some(index)) => {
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
                        let size = serde_json::to_vec(&row.fields).map_or(0, |json| json.len());
                        batch.size_bytes += row.key.len() + size;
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
        let text = |text: &str| cell(&json!(text), model::FieldKind::Text, true);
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

fn print_summary(progress: &Progress, is_dry: bool) -> Result<()> {
    let verb = if is_dry { "can be read; this dry run wrote none, and checked no rules" } else { "written" };
    println!("{} records {verb}", progress.written);
    if progress.refused == 0 {
        return Ok(());
    }
    for one in &progress.shown {
        println!("line {}, {}: {}", one.line, plain(&one.column), plain(&one.reason));
    }
    let more = progress.reasons - progress.shown.len() as u64;
    if more > 0 {
        println!("and {more} more; --refused FILE has all");
    }
    bail!("refused rows: {}", progress.refused)
}
