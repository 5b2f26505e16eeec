//! `holdfast records import`: writes the rows of a file as records, with memory that does not depend on its size.
//!
//! The file is read several times: to decide its formats, to find duplicate keys, and to write. Rows are parsed here,
//! where their line numbers are known, and written in concurrent transactions. Repeating one is harmless: it writes
//! the same fields.

use super::convert::{KEY_COLUMN, ParseOptions, csv_cell};
use super::counts::ImportCounts;
use super::input::InputFile;
use super::lines::ColumnLayout;
use super::preview;
use super::progress::{ImportIdentity, ImportMode, ImportProgress, ProgressFile, Refusal};
use super::rows::{RowIter, RowReader, ValidRow};
use super::scan::ImportScan;
use super::sender::{BatchSender, ImportBatch};
use crate::connection::Client;
use crate::data::name::TableName;
use crate::terminal::prompt::{Confirmation, confirm_from};
use crate::terminal::show::sanitise;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use indicatif::{ProgressBar, ProgressStyle};
use model::MergeRule;
use serde_json::json;
use sheets::FileEncoding;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::pin::pin;
use store::types::{FieldSpec as Field, TableView};

/// The number of records, or of refused values, at which a batch is full.
const BATCH_RECORDS: usize = 100;
/// The size of the keys and of the fields in JSON at which a batch is full, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
const CONCURRENCY: usize = 8;
const MERGE_HINT: &str = "--merge keeps the fields for which a row has no value";

#[derive(Args)]
#[command(
    after_help = "With --merge, a record keeps the fields for which its row has no value. Without it, the record loses \
    them.\nA cell that could mean two things is refused, with the option that decides it.\n\nExamples:\n  \
    holdfast records import acme/contacts contacts.csv --key id --merge --dry-run\n  \
    holdfast records import acme/contacts contacts.xlsx --sheet Customers --merge\n  \
    holdfast records import acme/calls calls.ndjson --merge --refused refused.csv\n  \
    holdfast records import acme/calls calls.csv --columns at,caller,-,seconds --zone UTC\n  \
    holdfast records import acme/visits visits.parquet --zone UTC --merge"
)]
pub struct ImportRecordsArgs {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The file: CSV with a header, JSON objects, Parquet or .xlsx; text may be packed with gzip. - is standard input.
    file: PathBuf,
    /// The column with the keys of the records.
    #[arg(long, default_value = KEY_COLUMN)]
    key: String,
    /// Change only the fields for which a row has a value. Without it, a row replaces its record.
    #[arg(long)]
    merge: bool,
    /// With --merge, also remove the values of fields whose cells are empty.
    #[arg(long, requires = "merge")]
    clear_empty: bool,
    /// Read a text file as a list of keys, one on each line.
    #[arg(long)]
    no_header: bool,
    /// The columns of a CSV file without a header, with commas between them; - leaves one out. If none is `key`, and
    /// --key names no other, each key is a hash of its row.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', allow_hyphen_values = true, conflicts_with = "no_header",
        value_parser = |name: &str| Ok::<_, std::convert::Infallible>(name.trim().to_owned()))]
    columns: Vec<String>,
    /// Begin at this line, or at this row of a Parquet file.
    #[arg(long, default_value_t = 1)]
    from_line: u64,
    /// Continue an interrupted import from FILE.progress, if there is one.
    #[arg(long, conflicts_with = "from_line")]
    resume: bool,
    /// Leave out columns that the table does not have.
    #[arg(long)]
    skip_unknown: bool,
    /// Show how the file and its first rows are read, check all rows against the table, and write no record.
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    /// The encoding of a text file, such as windows-1250. Default: Unicode, or Windows-1252 if that is plausible.
    #[arg(long, value_name = "NAME")]
    encoding: Option<FileEncoding>,
    /// The sheet of a workbook. Default: the only one that has the column with the keys.
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    #[command(flatten)]
    cells: ParseOptions,
    /// Also write the refused rows to this file: line, column and reason.
    #[arg(long, value_name = "FILE")]
    refused: Option<PathBuf>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl ImportRecordsArgs {
    pub async fn run(&self, client: &Client, as_json: bool) -> Result<()> {
        let file = self.file.as_path();
        let table = client.read::<TableView>(&self.table.path()).await?;
        // A pipe is copied to a temporary file, because it is read several times. Its progress is not saved.
        let spooled = if file.is_file() && !is_standard_input(file) { None } else { Some(spool(file)?) };
        let input = spooled.as_ref().map_or(file, |spooled| spooled.path());
        let key = [std::slice::from_ref(&self.key), &self.columns].concat().join(",");
        let identity = ImportIdentity::new(input, self.table.to_string(), &key, self.mode())?;
        let mut progress_file = (spooled.is_none() && !self.dry_run).then(|| ProgressFile::beside(file));
        let resumed = match &progress_file {
            Some(progress_file) if self.resume => progress_file.load(&identity)?,
            _ => None,
        };
        // Saved progress has counted the earlier refused rows. Without it, those before `--from-line` are reported too.
        let report_from = resumed.as_ref().map_or(0, |progress| progress.next_line);
        let mut progress = resumed.unwrap_or_else(|| ImportProgress::new(identity, self.from_line));
        let reader = self.open_reader(input, &table.fields).with_context(|| file.display().to_string())?;
        let unique = table.indexes.iter().filter(|index| index.unique && self.dry_run).collect();
        let check_bar = progress_bar("checking", std::fs::metadata(input)?.len())?;
        let scan = ImportScan::run(&reader, unique, progress.next_line, &check_bar)?;
        check_bar.finish_and_clear();
        let sender = |is_dry_run| BatchSender::new(client, &self.table, &table.fields, self.merge, is_dry_run);
        if self.dry_run {
            let preview = preview::describe(&reader)?;
            if as_json { eprintln!("{preview}") } else { println!("{preview}") }
        } else if !self.merge
            && !scan.fields_at_risk().is_empty()
            && let Some(terminal) = self.confirmation.terminal(is_standard_input(file))
            && let Some(loss) = predict_loss(&sender(true), &reader, &scan, progress.next_line).await?
        {
            confirm_from(
                terminal,
                &format!("The import removes or resets these values: {loss}; {MERGE_HINT}. Go on?"),
            )?;
        }

        let mut report = RefusalLog::open(self.refused.as_deref(), &mut progress)?;
        let sender = sender(self.dry_run);
        let bar = progress_bar("writing", scan.row_count)?;
        let rows_before = progress.written + progress.refused;
        let mut written = pin!(send_rows(&sender, &reader, &scan, progress.next_line, report_from)?);
        while let Some(result) = written.next().await {
            // Refused rows are reported before the progress moves on. An error saves the progress, and ends the import.
            let result = match result.and_then(|batch| report.add(&batch, &mut progress).map(|()| batch)) {
                Ok(batch) => batch,
                Err(error) if self.dry_run => return Err(error),
                Err(error) => {
                    self.warn_of_loss(&progress, &scan);
                    let is_saved =
                        progress_file.as_mut().is_some_and(|progress_file| progress_file.save(&progress, true));
                    let resume_hint = if is_saved { "--resume, or " } else { "" };
                    let line = progress.next_line;
                    let hint =
                        format!("all rows before line {line} are done; continue with {resume_hint}--from-line {line}");
                    return Err(error.context(hint));
                }
            };
            progress.add(result.next_line, result.rows.len(), &result.refused, &result.counts);
            progress_file.as_mut().map(|progress_file| progress_file.save(&progress, false));
            bar.set_position(progress.written + progress.refused - rows_before);
            bar.set_message(format!("{} records written", progress.written));
        }
        bar.finish_and_clear();
        progress_file.iter().for_each(ProgressFile::remove);
        if as_json {
            let ImportProgress { written, refused, counts, shown, .. } = &progress;
            let counts = sender.is_comparing.get().then_some(counts);
            let dry_run = self.dry_run;
            let reasons = shown;
            let report = json!({"dry_run": dry_run, "written": written, "counts": counts, "refused": refused, "reasons": reasons});
            println!("{report:#}");
        } else {
            self.print_counts(&progress, sender.is_comparing.get());
            print_refused(&progress);
        }
        self.warn_of_loss(&progress, &scan);
        self.warn_of_ignored(&progress, &scan, &reader);
        ensure!(progress.refused == 0, "refused rows: {}", progress.refused);
        Ok(())
    }

    const fn mode(&self) -> ImportMode {
        match (self.merge, self.clear_empty) {
            (false, _) => ImportMode::Replace,
            (true, false) => ImportMode::Merge,
            (true, true) => ImportMode::Clear,
        }
    }

    /// Surveys the file, and prints warnings about guessed formats and suspicious cells.
    fn open_reader<'a>(&'a self, file: &Path, fields: &'a [Field]) -> Result<RowReader<'a>> {
        let bar = progress_bar("reading", std::fs::metadata(file)?.len())?;
        let input = InputFile::new(file, &self.key, self.encoding, self.sheet.as_deref());
        // The error may have names from the file.
        let input = input.map_err(|error| anyhow::Error::msg(sanitise(&format!("{error:#}"))))?;
        let skips_unknown = self.skip_unknown;
        let is_list = self.no_header;
        let layout = ColumnLayout {
            key: &self.key,
            fields,
            skips_unknown,
            is_key_list: is_list,
            column_names: &self.columns,
            legacy_export: None,
        };
        let reader = RowReader::new(input, layout, &self.cells, self.mode(), &bar);
        bar.finish_and_clear();
        let reader = reader?;
        let warnings = reader.survey.warnings.iter().chain(&reader.input.warnings);
        warnings.for_each(|warning| eprintln!("warning: {}", sanitise(warning)));
        if self.encoding.is_none() && !reader.input.is_unicode() {
            eprintln!("warning: the file is taken for Windows-1252 by its spelling; --encoding names the encoding");
        }
        Ok(reader)
    }

    fn print_counts(&self, progress: &ImportProgress, is_compared: bool) {
        let verb = match (self.dry_run, is_compared) {
            (false, _) => "written",
            (true, true) => "can be read and written; this dry run wrote none",
            (true, false) => "can be read; this dry run wrote none, and checked no rules",
        };
        println!("{} records {verb}", progress.written);
        if is_compared {
            println!("{}", progress.counts.describe(progress.written));
            if let Some(erased) = progress.counts.describe_erased() {
                eprintln!(
                    "warning: {}; remove them from the file, and erase those that were written",
                    sanitise(&erased)
                );
            }
        }
    }

    /// Warns of the parts of the file that have had no effect.
    fn warn_of_ignored(&self, progress: &ImportProgress, scan: &ImportScan<'_>, reader: &RowReader<'_>) {
        let partly_empty = scan.partly_empty_fields().join(", ");
        let has_existing_records = progress.counts.new < progress.written;
        if self.mode() == ImportMode::Merge && !partly_empty.is_empty() && has_existing_records {
            eprintln!("warning: empty cells leave the stored values of {partly_empty}; --clear-empty removes those");
        }
        for (field, format) in reader.layout.fields.iter().zip(&reader.survey.formats) {
            let is_written = format.is_some() || self.clear_empty;
            if matches!(field.merge, MergeRule::Max | MergeRule::Min) && is_written && has_existing_records {
                let rule = field.merge.name();
                eprintln!("warning: {} keeps the {rule} of the stored and the imported value", field.name);
            }
        }
        if !reader.survey.skipped_columns.is_empty() && !self.dry_run {
            eprintln!("warning: these columns were left out: {}", sanitise(&reader.survey.skipped_columns.join(", ")));
        }
        if self.from_line > 1 && progress.written + progress.refused == 0 {
            eprintln!("warning: the file has no row from line {} on", self.from_line);
        }
    }

    fn warn_of_loss(&self, progress: &ImportProgress, scan: &ImportScan<'_>) {
        let Some(loss) = progress.counts.describe_loss(progress.written, &scan.fields_at_risk()) else { return };
        let verb = if self.dry_run { "would be" } else { "were" };
        let hint = if self.merge { String::new() } else { format!("; {MERGE_HINT}") };
        eprintln!("warning: these values {verb} removed or reset: {loss}{hint}");
    }
}

/// Finds by a dry run which values the import removes.
async fn predict_loss(
    sender: &BatchSender<'_>,
    reader: &RowReader<'_>,
    scan: &ImportScan<'_>,
    from_line: u64,
) -> Result<Option<String>> {
    let bar = progress_bar("comparing", scan.row_count)?;
    let mut counts = ImportCounts::default();
    let mut written = 0;
    let mut batches = pin!(send_rows(sender, reader, scan, from_line, from_line)?);
    while let Some(batch) = batches.next().await.transpose()? {
        counts.add(&batch.counts);
        written += batch.rows.len() as u64;
        bar.set_position(written);
    }
    bar.finish_and_clear();
    Ok(counts.describe_loss(written, &scan.fields_at_risk()))
}

/// Sends the rows of a file. The batches come back in order, so all rows before a batch's `next_line` are done.
fn send_rows<'a>(
    sender: &'a BatchSender<'a>,
    reader: &'a RowReader<'a>,
    scan: &'a ImportScan<'a>,
    from_line: u64,
    report_from: u64,
) -> Result<impl Stream<Item = Result<ImportBatch>> + 'a> {
    let rows = reader.open(&ProgressBar::hidden())?;
    let mut batches = into_batches(rows, from_line, report_from, |row| scan.refuse_duplicate(row));
    // The first batch is sent alone, so that missing rights cause one refusal and not many.
    let first = stream::iter(batches.next()).then(|batch| sender.send(batch));
    let concurrency = if sender.has_self_references() { 1 } else { CONCURRENCY };
    Ok(first.chain(stream::iter(batches).map(|batch| sender.send(batch)).buffered(concurrency)))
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
        File::open(file).and_then(|mut source| std::io::copy(&mut source, &mut spooled))
    };
    copied.with_context(|| file.display().to_string())?;
    Ok(spooled)
}

fn progress_bar(label: &'static str, length: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {percent}%, {eta} left {msg}")?;
    Ok(ProgressBar::new(length).with_style(style).with_prefix(label))
}

/// Groups rows into batches. Skips valid rows before `from_line`, and refused rows before `report_from`. A batch whose
/// `next_line` is still 0 got no row, so the file has ended.
fn into_batches<'a>(
    mut rows: RowIter<'a>,
    from_line: u64,
    report_from: u64,
    check: impl Fn(ValidRow) -> Result<ValidRow, Vec<Refusal>> + 'a,
) -> impl Iterator<Item = Result<ImportBatch>> + 'a {
    std::iter::from_fn(move || {
        let mut batch = ImportBatch::default();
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
struct RefusalLog {
    file: Option<File>,
}

impl RefusalLog {
    fn open(path: Option<&Path>, progress: &mut ImportProgress) -> Result<Self> {
        let Some(path) = path else { return Ok(Self { file: None }) };
        let path_text = || path.display().to_string();
        let file = File::options().create(true).append(true).open(path).with_context(path_text)?;
        // Truncate the file to the saved length, since later lines are written again. If it is shorter than that, it is
        // a different file, so start from the beginning.
        if file.metadata().with_context(path_text)?.len() < progress.refused_bytes {
            progress.refused_bytes = 0;
        }
        file.set_len(progress.refused_bytes).with_context(path_text)?;
        let mut report = Self { file: Some(file) };
        if progress.refused_bytes == 0 {
            report.write("line,column,reason\n", progress)?;
        }
        Ok(report)
    }

    fn add(&mut self, batch: &ImportBatch, progress: &mut ImportProgress) -> Result<()> {
        let text = |text: &str| csv_cell(&json!(text), model::FieldKind::Text, true);
        let line =
            |refusal: &Refusal| format!("{},{},{}\n", refusal.line, text(&refusal.column), text(&refusal.reason));
        if batch.refused.is_empty() {
            Ok(())
        } else {
            self.write(&batch.refused.iter().map(line).collect::<String>(), progress)
        }
    }

    fn write(&mut self, text: &str, progress: &mut ImportProgress) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(text.as_bytes()).context("cannot write the list of refused rows")?;
        progress.refused_bytes += text.len() as u64;
        Ok(())
    }
}

fn print_refused(progress: &ImportProgress) {
    for refusal in &progress.shown {
        println!("line {}, {}: {}", refusal.line, sanitise(&refusal.column), sanitise(&refusal.reason));
    }
    let more = progress.reasons - progress.shown.len() as u64;
    if more > 0 {
        println!("and {more} more; --refused FILE has all");
    }
}
