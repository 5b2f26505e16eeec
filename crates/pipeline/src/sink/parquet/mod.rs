//! Events as Parquet files by tenant and hour, in a folder or in an S3-compatible object store.
//!
//! Files are written completely or not at all, and events are accepted when their files are durable. A file's name is
//! derived from its rows, so that a repeated attempt overwrites it. Repeated events can be recognised by their `uid`.

mod store;

pub use store::BucketConfig;

use super::{Bulk, Notification, Refused, Roll, Sink, Wants};
use crate::resource::{Invalid, OpenError};
use archive::export::{self, ExportRow};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::Store;

/// The default number of events after which files are written.
pub const ROLL_EVENTS: usize = 100_000;
/// The default size of events after which files are written, in bytes.
pub const ROLL_BYTES: usize = 16 * 1024 * 1024;
/// The default time after which files are written, in seconds.
pub const ROLL_SECONDS: u64 = 60;
/// The largest size that the topology file may set, in bytes. The events are held in memory, and several times over
/// while files are created.
pub const ROLL_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The longest time that the topology file may set, in seconds.
pub const ROLL_SECONDS_MAX: u64 = 3_600;
/// The longest time without a disk buffer, in seconds. Clients wait at most 30 seconds for an acknowledgement.
pub const ROLL_SECONDS_UNBUFFERED_MAX: u64 = 15;

/// The settings of a sink for Parquet files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ParquetConfig {
    /// The folder for the files, created if missing.
    #[serde(default)]
    pub folder: Option<PathBuf>,
    /// The bucket for the files, instead of a folder.
    #[serde(default)]
    pub bucket: Option<BucketConfig>,
    /// Whether files contain the original line, if no transform has removed it.
    #[serde(default)]
    pub raw: bool,
    /// The number of events after which files are written.
    #[serde(default = "roll_events")]
    pub roll_events: usize,
    /// The size of events after which files are written, in bytes.
    #[serde(default = "roll_bytes")]
    pub roll_bytes: usize,
    /// The time after which files are written, in seconds.
    #[serde(default = "roll_seconds")]
    pub roll_seconds: u64,
    /// The events that the sink accepts.
    #[serde(default)]
    pub wants: Wants,
}

fn roll_events() -> usize {
    ROLL_EVENTS
}

fn roll_bytes() -> usize {
    ROLL_BYTES
}

fn roll_seconds() -> u64 {
    ROLL_SECONDS
}

impl ParquetConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve(&mut self, folder: &Path) {
        self.folder.iter_mut().for_each(|path| crate::resource::resolve(path, folder));
        self.bucket.iter_mut().for_each(|bucket| bucket.resolve(folder));
    }

    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        if self.folder.is_some() == self.bucket.is_some() {
            problems.push(Invalid::new("folder", "name either `folder` or `bucket`"));
        }
        problems.extend(self.bucket.iter().flat_map(BucketConfig::problems));
        if self.roll_events == 0 {
            problems.push(Invalid::new("roll_events", "write at least 1"));
        }
        if !(1..=ROLL_BYTES_MAX).contains(&self.roll_bytes) {
            problems.push(Invalid::new("roll_bytes", format!("write a number from 1 to {ROLL_BYTES_MAX}")));
        }
        if !(1..=ROLL_SECONDS_MAX).contains(&self.roll_seconds) {
            problems.push(Invalid::new("roll_seconds", format!("write a number from 1 to {ROLL_SECONDS_MAX}")));
        }
        problems
    }

    /// Returns the error if the time limit is too long without a disk buffer.
    pub fn problem_unbuffered(&self) -> Option<Invalid> {
        let advice = format!(
            "add buffer = {{ max_bytes = … }}, or write at most {ROLL_SECONDS_UNBUFFERED_MAX}: until a file is written \
             the sources wait"
        );
        (self.roll_seconds > ROLL_SECONDS_UNBUFFERED_MAX).then(|| Invalid::new("roll_seconds", advice))
    }

    /// Reads the secrets and certificates to check them. Creates nothing.
    pub(super) fn check_secrets(&self) -> Result<(), OpenError> {
        self.bucket.iter().try_for_each(|bucket| bucket.open().map(drop))
    }
}

pub struct Parquet {
    name: String,
    store: Store,
    roll: Roll,
    raw: bool,
    wants: Wants,
}

impl Parquet {
    /// Creates the folder, or reads the bucket's secrets. Writes no files yet.
    pub fn open(name: &str, config: &ParquetConfig) -> Result<Self, OpenError> {
        let store = match (&config.folder, &config.bucket) {
            (Some(folder), None) => store::folder(folder)?,
            (None, Some(bucket)) => bucket.open()?,
            _ => return Err(Invalid::new("folder", "name either `folder` or `bucket`").into()),
        };
        let roll = Roll {
            events: config.roll_events,
            bytes: config.roll_bytes,
            time: Duration::from_secs(config.roll_seconds),
        };
        Ok(Self { name: name.to_owned(), store, roll, raw: config.raw, wants: config.wants.clone() })
    }
}

#[async_trait]
impl Sink for Parquet {
    fn name(&self) -> &str {
        &self.name
    }
    fn wants(&self, notification: &Notification) -> bool {
        self.wants.admit(notification)
    }
    async fn deliver(&self, _notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        (0, Err(Refused::Never("a Parquet sink accepts only events".to_owned())))
    }
    fn bulk(&self) -> Option<&dyn Bulk> {
        Some(self)
    }
}

#[async_trait]
impl Bulk for Parquet {
    fn roll(&self) -> Roll {
        self.roll
    }
    async fn put(&self, _owners: &[String], rows: Arc<Vec<ExportRow>>) -> Result<(), Refused> {
        let with_lines = self.raw;
        let encoded = tokio::task::spawn_blocking(move || export::encode_files(&rows, with_lines));
        let objects = match encoded.await {
            Ok(Ok(objects)) => objects,
            Ok(Err(error)) => return Err(Refused::Never(error.to_string())),
            Err(error) => return Err(Refused::Later(error.to_string())),
        };
        for object in objects {
            self.store.put(object).await?;
        }
        Ok(())
    }
}
