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

pub(super) use follow::FileSource;
pub use join::MultilinePattern;
use sheets::framing::Framing;
use split::FileRecord;
pub(super) use tail::{FileChunk, TailSettings};

use super::{RepeatExpander, Source, SourceBatch, SourceContext};
use crate::resource::{self, OpenError, SettingError};
use events::{Position, RawEvent, RejectedEvent, SourceKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time without writes after which a rotated file is closed.
pub const ROTATED_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The default interval between checks for new data, in milliseconds.
pub const POLL_INTERVAL_MS_DEFAULT: u64 = 250;
/// The maximum number of path patterns of one source.
pub const PATTERNS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Syslog lines.
    Syslog,
    /// JSON: one object a line, objects over several lines, and lists of objects.
    Ndjson,
}

/// The start position in files that exist at the first start of a source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartPosition {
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
    pub format: LogFormat,
    /// The start position in files that exist at the first start.
    #[serde(default)]
    pub from: StartPosition,
    /// The interval between checks for new data, in milliseconds.
    #[serde(default = "default_poll_milliseconds")]
    pub poll_milliseconds: u64,
    /// The lines that form one event; by default each line is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<MultilinePattern>,
}

pub(super) fn default_poll_milliseconds() -> u64 {
    POLL_INTERVAL_MS_DEFAULT
}

impl FileConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = validate_patterns_and_interval(&self.paths, self.poll_milliseconds);
        errors.extend(self.join.as_ref().and_then(|join| join.compile().err()));
        if self.join.is_some() && self.format == LogFormat::Ndjson {
            errors.push(SettingError::new("join", "remove it: the format \"ndjson\" finds the end of each object"));
        }
        errors
    }

    /// Joins lines into records, as the source would in a file.
    pub(crate) fn join_lines(&self, lines: &[String]) -> Vec<String> {
        let joiner = self.join.as_ref().and_then(|join| join.compile().ok());
        joiner.map_or_else(|| lines.to_vec(), |joiner| joiner.split_records(&(lines.join("\n") + "\n")))
    }

    /// Reads the checkpoint of earlier runs.
    pub(super) fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        let (kind, framing) = match self.format {
            LogFormat::Syslog => (SourceKind::Syslog, Framing::Lines),
            LogFormat::Ndjson => (SourceKind::Ndjson, Framing::Json),
        };
        let mut settings = tail_settings(name, &self.paths, framing, self.from == StartPosition::End, ctx);
        settings.joiner = self.join.as_ref().map(MultilinePattern::compile).transpose()?;
        let poll_interval = Duration::from_millis(self.poll_milliseconds);
        // The last line of each file, to expand "last message repeated". Cleared to forget files that are gone.
        let mut expanders: BTreeMap<u64, RepeatExpander> = BTreeMap::new();
        let source = FileSource::open(settings, poll_interval, ctx, move |chunk, received_ms| {
            if expanders.len() > find::FILES_MAX {
                expanders.clear();
            }
            to_batch(kind, expanders.entry(chunk.file).or_default(), chunk, received_ms)
        })?;
        Ok(Box::new(source))
    }
}

/// Converts records into events.
fn to_batch(kind: SourceKind, expander: &mut RepeatExpander, chunk: FileChunk, received_ms: u64) -> SourceBatch {
    let mut batch = SourceBatch::default();
    for FileRecord { offset, bytes, .. } in chunk.records {
        // Every event has at least one byte, so the positions of a record's events end before the next record.
        let raw_event = |bytes, number: usize| {
            let position = Some(Position { stream: chunk.stream.clone(), sequence: offset + number as u64 });
            RawEvent { source: kind, received_ms, position, bytes }
        };
        match bytes {
            Ok(bytes) => {
                let mut number = 0;
                expander.for_each_event(kind, bytes, |event| {
                    batch.events.push(raw_event(event, number));
                    number += 1;
                });
            }
            Err(reason) => batch.rejects.push(RejectedEvent::new(&raw_event(bytes::Bytes::new(), 0), reason)),
        }
    }
    batch
}

/// Returns the settings that log files and badge files share.
pub(super) fn tail_settings(
    name: &str,
    paths: &[PathBuf],
    framing: Framing,
    from_end: bool,
    ctx: &SourceContext,
) -> TailSettings {
    TailSettings {
        name: name.to_owned(),
        // Paths that are not UTF-8 were rejected with the settings.
        patterns: paths.iter().filter_map(|path| path.to_str().map(str::to_owned)).collect(),
        framing,
        joiner: None,
        from_end,
        idle_timeout: ROTATED_IDLE_TIMEOUT,
        checkpoint_path: ctx.checkpoint_path(name),
        cipher: ctx.cipher.clone(),
    }
}

/// Returns all errors in the patterns and the interval.
pub(super) fn validate_patterns_and_interval(paths: &[PathBuf], poll_milliseconds: u64) -> Vec<SettingError> {
    let mut errors = Vec::new();
    if paths.is_empty() || paths.len() > PATTERNS_MAX {
        errors
            .push(SettingError::new("paths", format!("name 1 to {PATTERNS_MAX} patterns, such as \"/var/log/*.log\"")));
    }
    for path in paths {
        match path.to_str().map(glob::Pattern::new) {
            None => errors.push(SettingError::new("paths", format!("{}: not UTF-8", path.display()))),
            Some(Err(error)) => errors.push(SettingError::new("paths", format!("{}: {error}", path.display()))),
            Some(Ok(_)) => {}
        }
    }
    if poll_milliseconds == 0 {
        errors.push(SettingError::new("poll_milliseconds", "write at least 1 millisecond"));
    }
    errors
}

/// Makes relative patterns absolute, based on `folder`.
pub(super) fn resolve_patterns(paths: &mut [PathBuf], folder: &Path) {
    paths.iter_mut().for_each(|path| resource::resolve_path(path, folder));
}
