//! The rules and the events that the commands without a cluster read.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use detection::packs;
use detection::rules::{BuiltInOverride, RuleSet, load_tree};
use detection::sigma::{Pipeline, RuleError};
use detection::source::{ndjson, text};
use detection::{Position, RawEvent, SourceKind};
use pipeline::record::Record;
use pipeline::source::{BATCH_EVENTS_MAX, RepeatExpander, otlp};
use pipeline::transform::exchange::CallJoiner;
use serde::Serialize;
use siem::rules::source::RuleSource;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The maximum size of the events that are read, in bytes.
const EVENTS_BYTES_MAX: u64 = 1 << 30;

/// The rules that a command works on.
#[derive(Args)]
pub struct RulesArgs {
    /// A folder of Sigma rules, a folder with a `packs.toml`, or a `packs.toml` file.
    #[arg(value_name = "RULES")]
    folder: PathBuf,
    /// Also read the folders inside the folder, as public rule packs need it.
    #[arg(long)]
    nested: bool,
    /// A pipeline that translates the rules: a file, or `ocsf` for the built-in one. If repeated,
    /// the pipelines apply in order.
    #[arg(long)]
    pipeline: Vec<String>,
    /// Only use the rules that apply to this tenant's events, according to `packs.toml`.
    #[arg(long)]
    tenant: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Events, one on each line.
#[derive(Args)]
pub struct EventsArgs {
    /// The file with the events; by default standard input.
    #[arg(long)]
    pub events: Option<PathBuf>,
    /// The format of each line.
    #[arg(long, value_enum, default_value = "json")]
    pub format: EventFormat,
}

/// The format of a line of events.
#[derive(Clone, Copy, ValueEnum)]
pub enum EventFormat {
    /// A JSON object.
    Json,
    /// A syslog message, or a line of a program's own log.
    Syslog,
    /// A request of OpenTelemetry's logs in JSON, as the collector's file exporter writes it.
    Otlp,
    /// An entry of the audit log.
    Audit,
}

impl RulesArgs {
    /// Loads the rules, and returns the errors of refused documents with them.
    pub fn load(&self) -> Result<(RuleSet, Vec<RuleError>)> {
        let (rules, errors) = if self.nested || !self.pipeline.is_empty() {
            anyhow::ensure!(
                self.folder.is_dir(),
                "{}: a packs.toml takes neither --nested nor --pipeline",
                self.folder.display()
            );
            load_tree(&self.folder, &self.load_pipeline()?)
        } else {
            packs::load(&self.folder)?
        };
        match &self.tenant {
            Some(tenant) => Ok((rules.for_tenant(tenant), errors)),
            None => Ok((rules, errors)),
        }
    }

    /// Returns the rules and files that would take the place of built-in ones on a node.
    pub fn shadowed(&self) -> Result<Vec<BuiltInOverride>> {
        let source = RuleSource::new(true, Some(self.folder.clone()));
        // A node reads subfolders and pipelines only through a `packs.toml`.
        let source = source.filter(|_| !self.nested && self.pipeline.is_empty());
        Ok(source
            .map(|source| source.load())
            .transpose()?
            .map_or_else(Vec::new, |(set, _)| set.built_in_overrides().to_vec()))
    }

    fn load_pipeline(&self) -> Result<Pipeline> {
        let mut pipeline = Pipeline::default();
        for name in &self.pipeline {
            let next = if name == "ocsf" {
                Pipeline::ocsf()
            } else {
                let text = std::fs::read_to_string(name).with_context(|| name.clone())?;
                Pipeline::parse(&name.as_str().into(), &text)?
            };
            pipeline = pipeline.then(next);
        }
        Ok(pipeline)
    }

    /// Returns the folder that contains the rules or their `packs.toml`.
    pub fn base_folder(&self) -> &Path {
        if self.folder.is_file() { self.folder.parent().unwrap_or(Path::new("")) } else { &self.folder }
    }

    /// Loads the rules. Prints the errors of refused documents, and fails if no rule is left.
    pub fn load_all(&self) -> Result<RuleSet> {
        self.load_and_count().map(|(rules, _)| rules)
    }

    /// Like [`Self::load_all`], and also returns the number of refused documents.
    pub fn load_and_count(&self) -> Result<(RuleSet, usize)> {
        let (rules, errors) = self.load()?;
        for error in &errors {
            eprintln!("holdfast: {error}");
        }
        if rules.rules().is_empty() {
            bail!("{}: no rule could be loaded", self.folder.display())
        }
        Ok((rules, errors.len()))
    }

    /// Prints the report as JSON if `--json` was given. Returns whether it did.
    pub fn print_json(&self, report: &impl Serialize) -> Result<bool> {
        if self.json {
            println!("{}", serde_json::to_string_pretty(report)?);
        }
        Ok(self.json)
    }
}

impl EventsArgs {
    /// Reads the events as a source would deliver them.
    pub fn read(&self) -> Result<Vec<RawEvent>> {
        let mut text = Vec::new();
        let name = self.events.as_ref().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
        let read = match &self.events {
            Some(path) => {
                std::fs::File::open(path).and_then(|file| file.take(EVENTS_BYTES_MAX + 1).read_to_end(&mut text))
            }
            None => std::io::stdin().lock().take(EVENTS_BYTES_MAX + 1).read_to_end(&mut text),
        };
        if read.with_context(|| name.clone())? as u64 > EVENTS_BYTES_MAX {
            bail!("{name}: more than {EVENTS_BYTES_MAX} bytes of events: split them");
        }
        let source = match self.format {
            EventFormat::Json => SourceKind::Ndjson,
            EventFormat::Syslog => SourceKind::Syslog,
            EventFormat::Otlp => SourceKind::Otlp,
            EventFormat::Audit => SourceKind::Audit,
        };
        let received_ms = jiff::Timestamp::now().as_millisecond().cast_unsigned();
        let text = text::normalise_document(text.into());
        let events: Vec<Bytes> = if source == SourceKind::Ndjson {
            ndjson::parse_body(&text, usize::MAX).into_iter().map(|line| line.bytes).collect()
        } else if source == SourceKind::Otlp {
            let requests = text.split(|byte| *byte == b'\n').zip(1..).filter(|(line, _)| !line.trim_ascii().is_empty());
            let read =
                |(line, number): (&[u8], u64)| otlp::events_from_json(line).with_context(|| format!("{name}:{number}"));
            requests.map(read).collect::<Result<Vec<_>>>()?.concat()
        } else {
            let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
            // `RepeatExpander` expands syslog's "last message repeated N times".
            let mut last = RepeatExpander::default();
            lines.flat_map(|line| last.expand(text.slice_ref(line))).collect()
        };
        // The position makes identical lines separate events, as it does for live sources.
        let raw = |(sequence, bytes)| {
            let position = Some(Position { stream: "events".into(), sequence });
            RawEvent { source, received_ms, position, bytes }
        };
        Ok((0..).zip(events).map(raw).collect())
    }
}

/// Joins the records of calls, as a pipeline does for an exchange without a description.
pub fn join_calls(events: Vec<RawEvent>) -> Vec<RawEvent> {
    let joiner = CallJoiner::default();
    let mut records: Vec<Record> = events.iter().cloned().map(Record::from).collect();
    records.chunks_mut(BATCH_EVENTS_MAX).for_each(|batch| joiner.join("events", batch));
    if records.iter().any(|record| record.fields.is_some()) {
        eprintln!("holdfast: the directions of calls are guesses; `holdfast pipeline describe` shows them");
    }
    let joined = |(raw, record): (RawEvent, Record)| match record.fields {
        Some(_) => record.to_event().map_or(raw, |(joined, ..)| joined),
        None => raw,
    };
    events.into_iter().zip(records).map(joined).collect()
}
