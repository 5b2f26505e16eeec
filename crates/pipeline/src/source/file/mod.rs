//! Log files, followed across rotations by renaming or by copying and truncating.
//!
//! `tail` finds and reads the files, and `follow` is the task that drives it. The position of a record is its offset in
//! the file, so it stays the same however often the record is read. The checkpoint advances only when records are
//! durable in the pipeline. Rotation by copying and truncating loses the lines that are written in between, with any
//! reader.

mod checkpoint;
mod closed;
mod find;
mod follow;
mod join;
mod open;
mod split;
mod tail;

pub(super) use follow::Follow;
pub use join::Join;
use sheets::framing::Framing;
use split::Record;
pub(super) use tail::{Chunk, Settings};

use super::{Batch, Context, Last, Source};
use crate::resource::{self, Invalid, OpenError};
use events::{Position, RawEvent, RejectedEvent, SourceKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time without writes after which a rotated file is closed.
pub const QUIET: Duration = Duration::from_secs(300);

/// The default interval between checks for new data, in milliseconds.
pub const POLL_MILLISECONDS: u64 = 250;
/// The maximum number of path patterns of one source.
pub const PATTERNS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Syslog lines.
    Syslog,
    /// JSON: one object a line, objects over several lines, and lists of objects.
    Ndjson,
}

/// The start position in files that exist at the first start of a source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    #[default]
    Beginning,
    /// The end of the file, so that only new lines are read.
    End,
}

/// The settings of a source that follows files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileConfig {
    /// The path patterns, such as `/var/log/*.log`. They must not match the copies and compressed files that rotation
    /// creates.
    pub paths: Vec<PathBuf>,
    pub format: Format,
    /// The start position in files that exist at the first start.
    #[serde(default)]
    pub from: Start,
    /// The interval between checks for new data, in milliseconds.
    #[serde(default = "poll_milliseconds")]
    pub poll_milliseconds: u64,
    /// The lines that form one event; by default each line is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<Join>,
}

pub(super) fn poll_milliseconds() -> u64 {
    POLL_MILLISECONDS
}

impl FileConfig {
    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = problems(&self.paths, self.poll_milliseconds);
        problems.extend(self.join.as_ref().and_then(|join| join.compile().err()));
        if self.join.is_some() && self.format == Format::Ndjson {
            problems.push(Invalid::new("join", "remove it: the format \"ndjson\" finds the end of each object"));
        }
        problems
    }

    /// Joins lines into records, as the source would in a file.
    pub(crate) fn records(&self, lines: &[String]) -> Vec<String> {
        let joiner = self.join.as_ref().and_then(|join| join.compile().ok());
        joiner.map_or_else(|| lines.to_vec(), |joiner| joiner.records(&(lines.join("\n") + "\n")))
    }

    /// Reads the checkpoint of earlier runs.
    pub(super) fn open(&self, name: &str, ctx: &Context) -> Result<Box<dyn Source>, OpenError> {
        let (kind, framing) = match self.format {
            Format::Syslog => (SourceKind::Syslog, Framing::Lines),
            Format::Ndjson => (SourceKind::Ndjson, Framing::Json),
        };
        let mut settings = settings(name, &self.paths, framing, self.from == Start::End, ctx);
        settings.join = self.join.as_ref().map(Join::compile).transpose()?;
        let poll = Duration::from_millis(self.poll_milliseconds);
        // The last line of each file, to expand "last message repeated". Cleared to forget files that are gone.
        let mut last: BTreeMap<u64, Last> = BTreeMap::new();
        let follow = Follow::open(settings, poll, ctx, move |chunk, received_ms| {
            if last.len() > find::FILES_MAX {
                last.clear();
            }
            to_batch(kind, last.entry(chunk.file).or_default(), chunk, received_ms)
        })?;
        Ok(Box::new(follow))
    }
}

/// Converts records into events.
fn to_batch(kind: SourceKind, last: &mut Last, chunk: Chunk, received_ms: u64) -> Batch {
    let mut batch = Batch::default();
    for Record { offset, bytes, .. } in chunk.records {
        // Every event has at least one byte, so the positions of a record's events end before the next record.
        let raw = |bytes, number: usize| {
            let position = Some(Position { stream: chunk.stream.clone(), sequence: offset + number as u64 });
            RawEvent { source: kind, received_ms, position, bytes }
        };
        match bytes {
            Ok(bytes) => {
                let mut number = 0;
                last.events(kind, bytes, |event| {
                    batch.events.push(raw(event, number));
                    number += 1;
                });
            }
            Err(reason) => batch.rejects.push(RejectedEvent::new(&raw(bytes::Bytes::new(), 0), reason)),
        }
    }
    batch
}

/// Returns the settings that log files and badge files share.
pub(super) fn settings(name: &str, paths: &[PathBuf], framing: Framing, from_end: bool, ctx: &Context) -> Settings {
    Settings {
        name: name.to_owned(),
        // Paths that are not UTF-8 were rejected with the settings.
        patterns: paths.iter().filter_map(|path| path.to_str().map(str::to_owned)).collect(),
        framing,
        join: None,
        from_end,
        quiet: QUIET,
        checkpoint: ctx.checkpoint(name),
        files: ctx.files.clone(),
    }
}

/// Returns all errors in the patterns and the interval.
pub(super) fn problems(paths: &[PathBuf], poll_milliseconds: u64) -> Vec<Invalid> {
    let mut problems = Vec::new();
    if paths.is_empty() || paths.len() > PATTERNS_MAX {
        problems.push(Invalid::new("paths", format!("name 1 to {PATTERNS_MAX} patterns, such as \"/var/log/*.log\"")));
    }
    for path in paths {
        match path.to_str().map(glob::Pattern::new) {
            None => problems.push(Invalid::new("paths", format!("{}: not UTF-8", path.display()))),
            Some(Err(error)) => problems.push(Invalid::new("paths", format!("{}: {error}", path.display()))),
            Some(Ok(_)) => {}
        }
    }
    if poll_milliseconds == 0 {
        problems.push(Invalid::new("poll_milliseconds", "write at least 1 millisecond"));
    }
    problems
}

/// Makes relative patterns absolute, based on `folder`.
pub(super) fn resolve(paths: &mut [PathBuf], folder: &Path) {
    paths.iter_mut().for_each(|path| resource::resolve(path, folder));
}
