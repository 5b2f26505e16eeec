//! Notifications as files of JSON lines: `TOPIC/DAY-NUMBER.ndjson`, by the day of the notification in UTC.
//!
//! A notification is accepted when its line is synced to disk. An incomplete line after a crash is removed before the
//! next write. If a notification is written twice, both lines have the same key.

use super::{Notification, NotificationFilter, Sink, SinkError, message};
use crate::resource::{OpenError, SettingError};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The default size at which a new file is started, in bytes.
pub const SEGMENT_SIZE_BYTES_DEFAULT: u64 = 64 * 1024 * 1024;
/// The smallest size that the topology file may set, in bytes.
pub const SEGMENT_SIZE_BYTES_MIN: u64 = 4 * 1024;
/// The number of bytes read at once when searching for the last whole line.
const BLOCK_SIZE_BYTES: u64 = 64 * 1024;

/// The settings of a folder for JSON lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryConfig {
    /// The folder, created if missing.
    pub folder: PathBuf,
    /// The size at which a new file is started, in bytes.
    #[serde(default = "default_segment_size_bytes_max")]
    pub segment_size_bytes_max: u64,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

fn default_segment_size_bytes_max() -> u64 {
    SEGMENT_SIZE_BYTES_DEFAULT
}

impl DirectoryConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let is_valid = self.segment_size_bytes_max >= SEGMENT_SIZE_BYTES_MIN;
        let advice = format!("write at least {SEGMENT_SIZE_BYTES_MIN}");
        (!is_valid).then(|| SettingError::new("segment_size_bytes_max", advice)).into_iter().collect()
    }
}

pub struct DirectorySink {
    name: String,
    folder: PathBuf,
    segment_size_bytes_max: u64,
    /// The lock that admits one writer at a time. A delivery that timed out may still be writing.
    write_lock: Arc<Mutex<()>>,
    filter: NotificationFilter,
}

impl DirectorySink {
    /// Creates the folder if it is missing.
    pub fn open(name: &str, config: &DirectoryConfig) -> Result<Self, OpenError> {
        let folder = config.folder.clone();
        std::fs::create_dir_all(&folder).map_err(|error| OpenError::File { path: folder.clone(), error })?;
        let name = name.to_owned();
        let filter = config.wants.clone();
        let segment_size_bytes_max = config.segment_size_bytes_max;
        Ok(Self { name, folder, segment_size_bytes_max, write_lock: Arc::default(), filter })
    }
}

#[async_trait]
impl Sink for DirectorySink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.filter.matches(notification)
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        let mut lines: BTreeMap<(PathBuf, String), String> = BTreeMap::new();
        let mut result = Ok(());
        let mut accepted = 0;
        for notification in notifications {
            match message::to_json(notification) {
                Ok(json) => {
                    let segment = (self.folder.join(notification.topic.name()), utc_day(notification.at_ms));
                    let text = lines.entry(segment).or_default();
                    text.push_str(&json);
                    text.push('\n');
                    accepted += 1;
                }
                Err(sink_error) => {
                    result = Err(sink_error);
                    break;
                }
            }
        }
        let guard = Arc::clone(&self.write_lock).lock_owned().await;
        let limit = self.segment_size_bytes_max;
        let written = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            lines.iter().try_for_each(|((folder, day), text)| append(folder, day, text.as_bytes(), limit))
        });
        match written.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(()) => (accepted, result),
            Err(error) => (0, Err(SinkError::Temporary(error.to_string()))),
        }
    }
}

/// Returns the day of a timestamp in UTC.
fn utc_day(at_ms: u64) -> String {
    let time = i64::try_from(at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "unknown".to_owned(), |time| time.strftime("%Y-%m-%d").to_string())
}

/// Appends lines to the last file of a day. Starts a new file if that one is full.
fn append(folder: &Path, day: &str, lines: &[u8], size_bytes_max: u64) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let mut number = last_file_number(folder, day)?;
    let path = |number: u32| folder.join(format!("{day}-{number:04}.ndjson"));
    if std::fs::metadata(path(number)).is_ok_and(|metadata| metadata.len() >= size_bytes_max) {
        number += 1;
    }
    let mut file = File::options().read(true).append(true).create(true).open(path(number))?;
    let size = file.metadata()?.len();
    let complete_bytes = complete_lines_bytes(&file, size)?;
    if complete_bytes < size {
        file.set_len(complete_bytes)?;
    }
    if let Err(error) = file.write_all(lines).and_then(|()| file.sync_all()) {
        // Removes a partly written batch, which would otherwise be duplicated by the retry.
        let _ = file.set_len(complete_bytes);
        return Err(error);
    }
    File::open(folder)?.sync_all()
}

fn last_file_number(folder: &Path, day: &str) -> io::Result<u32> {
    let mut last = 0;
    for entry in std::fs::read_dir(folder)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(day)?.strip_prefix('-')?.strip_suffix(".ndjson"));
        last = last.max(number.and_then(|number| number.parse().ok()).unwrap_or(0));
    }
    Ok(last)
}

/// Returns the size of a file up to and including its last newline.
fn complete_lines_bytes(file: &File, size: u64) -> io::Result<u64> {
    let mut end = size;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_SIZE_BYTES);
        let mut block = vec![0; (end - start) as usize];
        file.read_exact_at(&mut block, start)?;
        if let Some(newline) = memchr::memrchr(b'\n', &block) {
            return Ok(start + newline as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_sink_removes_torn_line_before_appending() {
        let folder = tempfile::tempdir().unwrap();
        append(folder.path(), "2026-11-24", b"one\n", 1 << 20).unwrap();
        let path = folder.path().join("2026-11-24-0000.ndjson");
        let long = vec![b'x'; 3 * BLOCK_SIZE_BYTES as usize];
        File::options().append(true).open(&path).unwrap().write_all(&long).unwrap();
        append(folder.path(), "2026-11-24", b"two\n", 1 << 20).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"one\ntwo\n");
    }

    #[test]
    fn directory_sink_starts_new_file_at_size_limit() {
        let folder = tempfile::tempdir().unwrap();
        for line in [b"one\n", b"two\n", b"six\n"] {
            append(folder.path(), "2026-11-24", line, 8).unwrap();
        }
        assert_eq!(std::fs::read(folder.path().join("2026-11-24-0001.ndjson")).unwrap(), b"six\n");
    }
}
