//! The progress of an import, in a small file beside the imported one, so that an interrupted import can continue.

use super::counts::ImportCounts;
use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

const VERSION: u32 = 1;
const SUFFIX: &str = ".progress";
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of refused values that the final summary lists.
const REFUSALS_SHOWN_MAX: usize = 20;

/// A refused value, with its position in the file. The column `all` stands for the whole row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub(super) line: u64,
    pub(super) column: String,
    pub(super) reason: String,
}

/// The effect of a row on an existing record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ImportMode {
    /// The record gets exactly the values of the row.
    #[default]
    Replace,
    /// The record keeps the fields for which the row has no value.
    Merge,
    /// The record keeps the fields for which the file has no column.
    Clear,
}

/// Identifies an import: the table, the key column and any other named columns, the mode, and the size and modification
/// time of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ImportIdentity {
    pub(super) table: String,
    pub(super) key: String,
    #[serde(default)]
    mode: ImportMode,
    size_bytes: u64,
    changed_ms: u128,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ImportProgress {
    version: u32,
    subject: ImportIdentity,
    /// All rows before this line are written or refused.
    pub(super) next_line: u64,
    pub(super) written: u64,
    #[serde(default)]
    pub(super) counts: ImportCounts,
    /// The number of refused rows.
    pub(super) refused: u64,
    /// The first refused values, for the summary.
    pub(super) shown: Vec<Refusal>,
    /// The number of refused values; a row can have several.
    pub(super) reasons: u64,
    /// The length of the file of `--refused`.
    pub(super) refused_bytes: u64,
}

impl ImportIdentity {
    pub(super) fn new(file: &Path, table: String, key: &str, mode: ImportMode) -> Result<Self> {
        let metadata = std::fs::metadata(file).with_context(|| file.display().to_string())?;
        let changed = metadata.modified().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let changed_ms = changed.unwrap_or_default().as_millis();
        Ok(Self { table, key: key.to_owned(), mode, size_bytes: metadata.len(), changed_ms })
    }
}

impl ImportProgress {
    pub(super) fn new(subject: ImportIdentity, next_line: u64) -> Self {
        let written = 0;
        let refused = 0;
        let shown = Vec::new();
        let reasons = 0;
        let refused_bytes = 0;
        Self {
            version: VERSION,
            subject,
            next_line,
            written,
            counts: ImportCounts::default(),
            refused,
            shown,
            reasons,
            refused_bytes,
        }
    }

    /// Adds rows that were written or refused.
    pub(super) fn add(&mut self, next_line: u64, written: usize, refused: &[Refusal], counts: &ImportCounts) {
        self.counts.add(counts);
        self.next_line = next_line;
        self.written += written as u64;
        self.refused += refused.chunk_by(|a, b| a.line == b.line).count() as u64;
        self.reasons += refused.len() as u64;
        self.shown.extend(refused.iter().take(REFUSALS_SHOWN_MAX.saturating_sub(self.shown.len())).cloned());
    }
}

/// The file `NAME.progress` beside the imported one.
pub(super) struct ProgressFile {
    path: PathBuf,
    /// The time of the last write. The first one does not wait.
    last_saved: Option<Instant>,
}

impl ProgressFile {
    pub(super) fn beside(file: &Path) -> Self {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(SUFFIX);
        Self { path: file.with_file_name(name), last_saved: None }
    }

    /// Returns the progress of an earlier import of the same file; `None` if there is none.
    pub(super) fn load(&self, identity: &ImportIdentity) -> Result<Option<ImportProgress>> {
        let path_text = || self.path.display().to_string();
        let text = match std::fs::read(&self.path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            text => text.with_context(path_text)?,
        };
        let progress: ImportProgress = serde_json::from_slice(&text).with_context(path_text)?;
        ensure!(progress.version == VERSION, "{}: written by a later version of holdfast", path_text());
        ensure!(
            progress.subject.mode == identity.mode,
            "{}: give --merge and --clear-empty as the interrupted import had them",
            path_text()
        );
        ensure!(
            progress.subject == *identity,
            "{} belongs to another import, or the file has changed since: start again without --resume",
            path_text()
        );
        Ok(Some(progress))
    }

    /// Saves the progress: at most once per [`SAVE_INTERVAL`], unless `force` is set. Returns false if the write fails.
    pub(super) fn save(&mut self, progress: &ImportProgress, force: bool) -> bool {
        if !force && self.last_saved.is_some_and(|saved| saved.elapsed() < SAVE_INTERVAL) {
            return true;
        }
        self.last_saved = Some(Instant::now());
        // Write and rename, so that a killed process leaves either the old file or the new one.
        let temporary = self.path.with_added_extension("new");
        let text = serde_json::to_vec(progress).expect("the progress serialises to JSON");
        std::fs::write(&temporary, text).and_then(|()| std::fs::rename(&temporary, &self.path)).is_ok()
    }

    pub(super) fn remove(&self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
