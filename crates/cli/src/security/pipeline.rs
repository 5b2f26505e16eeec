//! `holdfast pipeline`: checks, draws and tests a topology, and manages dead letters.

use crate::host::root_key::open_file_cipher;
use crate::terminal::prompt::Confirmation;
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use model::time::Clock;
use pipeline::dead_letter::{self, DeadLetter, LetterFilter, LetterId};
use pipeline::record::Record;
use pipeline::runtime::dead_letters_folder;
use pipeline::test_cases::{self, TopologyTest};
use pipeline::topology::graph::{self, draw};
use pipeline::topology::{Topology, TopologyFinding};
use pipeline::transform::exchange::survey;
use replica::world::SystemClock;
use serde_json::json;
use siem::ingest::topology as intake;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Commands for a topology and its dead letters.
#[derive(Subcommand)]
pub enum Command {
    /// Check a topology. Lists every error with its line and what to do about it, and fails if there are any.
    Check {
        /// The topology file.
        file: PathBuf,
        /// Do not check the secrets and certificates that the topology names, because this machine does not have them.
        #[arg(long)]
        without_secrets: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Draw a topology.
    Graph {
        /// The topology file.
        file: PathBuf,
        /// The format of the drawing.
        #[arg(long, value_enum, default_value = "text")]
        format: GraphFormat,
    },
    /// Run the tests in a topology and in the `.test.toml` files beside it. Fails if a test fails.
    Test {
        /// The topology file.
        file: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show how a sample of a telephone exchange's logs or call records is read, and propose its description.
    Describe {
        /// The sample, of at most 64 MiB.
        file: PathBuf,
        /// Read it by the transform `exchange` in this topology.
        #[arg(long, value_name = "FILE")]
        exchange: Option<PathBuf>,
        /// Print the events as lines of JSON instead, as `holdfast rules backtest` takes them.
        #[arg(long)]
        events: bool,
    },
    /// Manage dead letters: events that could not be processed.
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
}

/// The format of a drawing.
#[derive(Clone, Copy, ValueEnum)]
pub enum GraphFormat {
    /// Plain text, with a line for each component.
    Text,
    /// Mermaid, for documents.
    Mermaid,
    /// Dot, for Graphviz.
    Dot,
}

/// Commands for dead letters.
#[derive(Subcommand)]
pub enum DeadLettersCommand {
    /// List dead letters, the oldest first.
    List {
        #[command(flatten)]
        selection: DeadLetterSelection,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show dead letters in full.
    Show {
        #[command(flatten)]
        selection: DeadLetterSelection,
    },
    /// Let the running node process dead letters again, beginning with the component that failed.
    Replay {
        #[command(flatten)]
        selection: DeadLetterSelection,
    },
    /// Delete dead letters.
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        selection: DeadLetterSelection,
    },
}

/// A selection of dead letters.
#[derive(Args)]
pub struct DeadLetterSelection {
    /// The ids of the dead letters, as `list` shows them.
    ids: Vec<LetterId>,
    /// The node's data folder.
    #[arg(long)]
    data: PathBuf,
    /// Only dead letters of this component.
    #[arg(long)]
    component: Option<String>,
    /// Only dead letters with this reason, given by its short code.
    #[arg(long)]
    reason: Option<String>,
    /// Select all dead letters. Needed if neither ids nor filters are given, except for `list`.
    #[arg(long)]
    all: bool,
}

pub fn run(command: &Command) -> Result<()> {
    match command {
        Command::Check { file, without_secrets, json } => check(file, !without_secrets, *json),
        Command::Graph { file, format } => {
            let format = match format {
                GraphFormat::Text => graph::DiagramFormat::Text,
                GraphFormat::Mermaid => graph::DiagramFormat::Mermaid,
                GraphFormat::Dot => graph::DiagramFormat::Dot,
            };
            print!("{}", draw(&read_valid_topology(file)?, format));
            Ok(())
        }
        Command::Describe { file, exchange, events } => describe(file, exchange.as_deref(), *events),
        Command::Test { file, json } => test(file, *json),
        Command::DeadLetters(command) => run_dead_letters(command),
    }
}

fn read_topology(file: &Path) -> Result<(Topology, Vec<TopologyFinding>)> {
    let name = file.display().to_string();
    let text = std::fs::read_to_string(file).with_context(|| name.clone())?;
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(Topology::read(&name, &text, folder.to_owned()))
}

/// Reads a topology. Prints its errors and fails if there are any.
fn read_valid_topology(file: &Path) -> Result<Topology> {
    let (topology, findings) = read_topology(file)?;
    fail_on_findings(&findings)?;
    Ok(topology)
}

fn fail_on_findings(findings: &[TopologyFinding]) -> Result<()> {
    for finding in findings {
        eprintln!("{finding}");
    }
    if findings.is_empty() { Ok(()) } else { bail!("the topology has {} errors", findings.len()) }
}

fn check(file: &Path, check_secrets: bool, as_json: bool) -> Result<()> {
    let (topology, mut findings) = read_topology(file)?;
    if check_secrets && findings.is_empty() {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        findings = topology.check_secrets(&file.display().to_string(), &clock);
    }
    let sources = topology.sources.len();
    let transforms = topology.transforms.len();
    let sinks = topology.sinks.len();
    if as_json {
        let report = json!({"findings": findings, "warnings": topology.warnings(), "sources": sources, "transforms": transforms, "sinks": sinks});
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        findings.iter().for_each(|finding| println!("{finding}"));
        topology.warnings().iter().for_each(|warning| eprintln!("{}:{warning}", file.display()));
        println!("{}: {sources} sources, {transforms} transforms, {sinks} sinks", file.display());
    }
    if findings.is_empty() { Ok(()) } else { bail!("the topology has {} errors", findings.len()) }
}

fn test(file: &Path, as_json: bool) -> Result<()> {
    let topology = read_valid_topology(file)?;
    let mut tests: Vec<(String, Vec<TopologyTest>)> = vec![(file.display().to_string(), topology.tests.clone())];
    for path in test_files(file)? {
        let name = path.display().to_string();
        let text = std::fs::read_to_string(&path).with_context(|| name.clone())?;
        let (cases, findings) = test_cases::read(&name, &text);
        fail_on_findings(&findings)?;
        tests.push((name, cases));
    }
    let mut passed = 0;
    let mut failed = 0;
    let mut reports = Vec::new();
    for (name, cases) in &tests {
        let report = test_cases::run(&topology, cases)?;
        passed += report.passed;
        failed += report.failed;
        if !as_json {
            for failure in &report.failures {
                println!("FAILED {name}:{}: {}", failure.line, failure.name);
                failure.differences.iter().for_each(|difference| println!("  {difference}"));
            }
        }
        reports.push(json!({"file": name, "report": report}));
    }
    if as_json {
        println!("{}", serde_json::to_string_pretty(&reports)?);
    } else {
        println!("{passed} passed, {failed} failed");
    }
    if failed == 0 { Ok(()) } else { bail!("{failed} tests failed") }
}

/// Returns the test files that belong to `a.toml`: `a.test.toml`, `a.more.test.toml` and so on.
fn test_files(file: &Path) -> Result<Vec<PathBuf>> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let stem = file.file_stem().and_then(|stem| stem.to_str()).context("the topology's name is not UTF-8")?;
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.strip_prefix(stem).is_some_and(|rest| rest.starts_with('.') && rest.ends_with(".test.toml")) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn run_dead_letters(command: &DeadLettersCommand) -> Result<()> {
    match command {
        DeadLettersCommand::List { selection, json } => {
            let letters = selection.load(true)?;
            selection.audit_read(&letters)?;
            if *json {
                let items: Vec<_> = letters.iter().map(|(id, letter)| json!({"id": id, "letter": letter})).collect();
                println!("{}", serde_json::to_string_pretty(&items)?);
                return Ok(());
            }
            let mut table = comfy_table::Table::new();
            table.set_header(["id", "when", "component", "reason", "begins"]);
            for (id, letter) in &letters {
                let when = jiff::Timestamp::from_millisecond(letter.at_ms.cast_signed()).map(|time| time.to_string());
                let event = preview(letter);
                let component = letter.component.to_string();
                table.add_row([id.to_string(), when.unwrap_or_default(), component, letter.reason.clone(), event]);
            }
            println!("{table}\n{} dead letters", letters.len());
            Ok(())
        }
        DeadLettersCommand::Show { selection } => {
            let letters = selection.load(false)?;
            selection.audit_read(&letters)?;
            for (_, letter) in letters {
                println!("{}", serde_json::to_string_pretty(&letter)?);
            }
            Ok(())
        }
        DeadLettersCommand::Replay { selection } => {
            let letters = selection.load(false)?;
            let count =
                dead_letter::replay(&selection.folder(), &open_file_cipher(&selection.data)?, &letters, &caller_id())?;
            println!("{count} are replayed; {} are samples and stay", letters.len() - count);
            Ok(())
        }
        DeadLettersCommand::Delete { selection, confirmation } => {
            let ids: Vec<LetterId> = selection.load(false)?.into_iter().map(|(id, _)| id).collect();
            confirmation.confirm_irreversible(&format!("Delete {} dead letters", ids.len()))?;
            dead_letter::drop_letters(&selection.folder(), &open_file_cipher(&selection.data)?, &ids, &caller_id())?;
            println!("{} dropped", ids.len());
            Ok(())
        }
    }
}

/// Returns the Unix user id of this process, for the audit log.
fn caller_id() -> String {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata("/proc/self").map_or_else(|_| "somebody".to_owned(), |metadata| format!("uid {}", metadata.uid()))
}

/// Returns the first characters of the event, without control characters.
fn preview(letter: &DeadLetter) -> String {
    let Ok(record) = Record::try_from(letter.event.clone()) else { return String::new() };
    let text = match &record.fields {
        Some(fields) if record.raw.is_empty() => json!(fields).to_string(),
        _ => String::from_utf8_lossy(&record.raw).into_owned(),
    };
    text.chars().take(60).map(|character| if character.is_control() { ' ' } else { character }).collect()
}

impl DeadLetterSelection {
    fn folder(&self) -> PathBuf {
        dead_letters_folder(&intake::folder(&self.data))
    }

    /// Leaves a note that these letters were read; the node writes it to the audit log.
    fn audit_read(&self, letters: &[(LetterId, DeadLetter)]) -> Result<()> {
        let folder = self.folder();
        dead_letter::record_view(&folder, &open_file_cipher(&self.data)?, letters, &caller_id())
            .with_context(|| format!("{}: cannot record the read for the audit log", folder.display()))
    }

    /// Returns the selected letters. Without any selection: all if `all_by_default` is set, and otherwise an error.
    fn load(&self, all_by_default: bool) -> Result<Vec<(LetterId, DeadLetter)>> {
        let is_narrowed = !self.ids.is_empty() || self.component.is_some() || self.reason.is_some();
        if !is_narrowed && !self.all && !all_by_default {
            bail!("no dead letters are selected: give ids, --component, --reason or --all");
        }
        let folder = self.folder();
        let (mut letters, unreadable) =
            dead_letter::list(&folder, &open_file_cipher(&self.data)?).with_context(|| folder.display().to_string())?;
        if unreadable > 0 {
            eprintln!("holdfast: {unreadable} lines cannot be read");
        }
        if let Some(missing) = self.ids.iter().find(|id| letters.iter().all(|(letter_id, _)| letter_id != *id)) {
            bail!("there is no dead letter {missing}");
        }
        let ids = Some(self.ids.iter().copied().collect()).filter(|_| !self.ids.is_empty());
        let filter = LetterFilter { ids, component: self.component.clone(), code: self.reason.clone() };
        letters.retain(|letter| filter.matches(letter));
        Ok(letters)
    }
}

fn describe(file: &Path, exchange: Option<&Path>, prints_events: bool) -> Result<()> {
    let read = |path: &Path| -> Result<String> {
        let path_text = || path.display().to_string();
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(64 << 20).read_to_end(&mut bytes))
            .with_context(path_text)?;
        anyhow::ensure!(bytes.len() < 64 << 20, "{}: a sample has less than 64 MiB; cut one with `tail`", path_text());
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let topology = exchange.map(read).transpose()?;
    let now_ms = model::time::Clock::wall_ms(&replica::world::SystemClock::new());
    let events = survey::parse_sample(&read(file)?, topology.as_deref(), now_ms)
        .map_err(anyhow::Error::msg)
        .context("--exchange")?;
    if prints_events {
        events.iter().for_each(|event| println!("{}", json!(event)));
        return Ok(());
    }
    survey::summarise(&events).iter().for_each(|line| println!("# {}", crate::terminal::show::sanitise(line)));
    if exchange.is_none() {
        println!("\n{}", survey::propose_config(&events));
    }
    Ok(())
}
