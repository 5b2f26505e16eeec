//! Events as Parquet files by tenant and hour, in a folder or in an S3-compatible object store.
//!
//! Files are written completely or not at all, and events are accepted when their files are durable. A file's name is
//! derived from its rows, so that a repeated attempt overwrites it. Repeated events can be recognised by their `uid`.

mod store;

pub use store::BucketConfig;

use super::{BatchLimits, BulkSink, Notification, NotificationFilter, Sink, SinkError};
use crate::resource::{OpenError, SettingError};
use archive::export::{self, ExportRow};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::ParquetStore;

/// The default number of events after which files are written.
pub const ROLL_EVENTS_DEFAULT: usize = 100_000;
/// The default size of events after which files are written, in bytes.
pub const ROLL_BYTES_DEFAULT: usize = 16 * 1024 * 1024;
/// The default time after which files are written, in seconds.
pub const ROLL_SECONDS_DEFAULT: u64 = 60;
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
    #[serde(default = "default_roll_events")]
    pub roll_events: usize,
    /// The size of events after which files are written, in bytes.
    #[serde(default = "default_roll_bytes")]
    pub roll_bytes: usize,
    /// The time after which files are written, in seconds.
    #[serde(default = "default_roll_seconds")]
    pub roll_seconds: u64,
    /// The events that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

fn default_roll_events() -> usize {
    ROLL_EVENTS_DEFAULT
}

fn default_roll_bytes() -> usize {
    ROLL_BYTES_DEFAULT
}

fn default_roll_seconds() -> u64 {
    ROLL_SECONDS_DEFAULT
}

impl ParquetConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        self.folder.iter_mut().for_each(|path| crate::resource::resolve_path(path, folder));
        self.bucket.iter_mut().for_each(|bucket| bucket.resolve_paths(folder));
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        if self.folder.is_some() == self.bucket.is_some() {
            errors.push(SettingError::new("folder", "name either `folder` or `bucket`"));
        }
        errors.extend(self.bucket.iter().flat_map(BucketConfig::validate));
        if self.roll_events == 0 {
            errors.push(SettingError::new("roll_events", "write at least 1"));
        }
        if !(1..=ROLL_BYTES_MAX).contains(&self.roll_bytes) {
            errors.push(SettingError::new("roll_bytes", format!("write a number from 1 to {ROLL_BYTES_MAX}")));
        }
        if !(1..=ROLL_SECONDS_MAX).contains(&self.roll_seconds) {
            errors.push(SettingError::new("roll_seconds", format!("write a number from 1 to {ROLL_SECONDS_MAX}")));
        }
        errors
    }

    /// Returns the error if the time limit is too long without a disk buffer.
    pub fn validate_unbuffered(&self) -> Option<SettingError> {
        let advice = format!(
            "add buffer = {{ max_bytes = … }}, or write at most {ROLL_SECONDS_UNBUFFERED_MAX}: until a file is written \
             the sources wait"
        );
        (self.roll_seconds > ROLL_SECONDS_UNBUFFERED_MAX).then(|| SettingError::new("roll_seconds", advice))
    }

    /// Reads the secrets and certificates to check them. Creates nothing.
    pub(super) fn check_secrets(&self) -> Result<(), OpenError> {
        self.bucket.iter().try_for_each(|bucket| bucket.open().map(drop))
    }
}

pub struct ParquetSink {
    name: String,
    store: ParquetStore,
    limits: BatchLimits,
    includes_raw: bool,
    filter: NotificationFilter,
}

impl ParquetSink {
    /// Creates the folder, or reads the bucket's secrets. Writes no files yet.
    pub fn open(name: &str, config: &ParquetConfig) -> Result<Self, OpenError> {
        let store = match (&config.folder, &config.bucket) {
            (Some(folder), None) => store::open_folder(folder)?,
            (None, Some(bucket)) => bucket.open()?,
            _ => return Err(SettingError::new("folder", "name either `folder` or `bucket`").into()),
        };
        let limits = BatchLimits {
            events: config.roll_events,
            bytes: config.roll_bytes,
            max_age: Duration::from_secs(config.roll_seconds),
        };
        Ok(Self { name: name.to_owned(), store, limits, includes_raw: config.raw, filter: config.wants.clone() })
    }
}

#[async_trait]
impl Sink for ParquetSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.filter.matches(notification)
    }
    async fn deliver(&self, _notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        (0, Err(SinkError::Permanent("a Parquet sink accepts only events".to_owned())))
    }
    fn as_bulk(&self) -> Option<&dyn BulkSink> {
        Some(self)
    }
}

#[async_trait]
impl BulkSink for ParquetSink {
    fn limits(&self) -> BatchLimits {
        self.limits
    }
    async fn put(&self, _owners: &[String], rows: Arc<Vec<ExportRow>>) -> Result<(), SinkError> {
        let includes_raw = self.includes_raw;
        let encoded = tokio::task::spawn_blocking(move || export::encode_files(&rows, includes_raw));
        let objects = match encoded.await {
            Ok(Ok(objects)) => objects,
            Ok(Err(error)) => return Err(SinkError::Permanent(error.to_string())),
            Err(error) => return Err(SinkError::Temporary(error.to_string())),
        };
        for object in objects {
            self.store.put(object).await?;
        }
        Ok(())
    }
}
