//! Queries over stored events ([`SearchQuery`]): their text, limits, progress and results ([`SearchResult`]).

use crate::ArchiveError;
use crate::archive::{Archive, Tenants};
use crate::audit::AuditScope;
use crate::layout::Span;
use model::sql::Dialect;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The size of a query, in bytes.
pub const QUERY_BYTES_MAX: usize = 16 * 1024;
/// The number of rows in a result.
pub const ROWS_MAX: usize = 10_000;
/// The size of a result's rows as JSON, in bytes.
pub const RESULT_BYTES_MAX: usize = 16 << 20;
/// The number of skipped files that a result names, for broken and for unreadable ones each. There may be more.
const SKIPPED_MAX: usize = 100;

/// The text of a query, and its language.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryText {
    /// Terms such as `user:ann severity_id>=3 "session opened"`. The result has the newest matching events.
    Text(String),
    /// One SELECT over the table `events`.
    Sql(String, Dialect),
    /// Terms, and a length in milliseconds. The result has the number of matching events in each such interval.
    Histogram(String, u64),
}

/// A search query and its scope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SearchQuery {
    /// The tenants whose events are searched.
    pub tenants: Tenants,
    /// The audit log entries that may be read too.
    pub audit: AuditScope,
    /// The span of event time.
    pub span: Span,
    #[serde(rename = "ask")]
    pub text: QueryText,
    /// The limit of rows in the result, up to [`ROWS_MAX`].
    pub rows_max: usize,
}

/// The limits of one search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchLimits {
    /// Memory for sorting, grouping and joining, in bytes. Nothing is spilled to the disk.
    pub memory_bytes: usize,
    pub time: Duration,
}

impl Default for SearchLimits {
    fn default() -> Self {
        Self { memory_bytes: 256 << 20, time: Duration::from_secs(15 * 60) }
    }
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SearchResult {
    /// The columns, in order.
    pub columns: Vec<String>,
    /// The rows as objects, without the columns that have no value.
    pub rows: Vec<Value>,
    /// Whether more rows matched than the limits allow.
    pub truncated: bool,
    /// The size of the rows as JSON, in bytes: up to [`RESULT_BYTES_MAX`] plus one row.
    pub size_bytes: usize,
    /// Hints at likely mistakes in the query.
    pub notes: Vec<String>,
}

/// The progress of a search or hunt, shared with those who wait for it.
#[derive(Debug, Default)]
pub struct SearchProgress {
    /// The number of files to read.
    pub files_total: AtomicU64,
    pub files_done: AtomicU64,
    /// The number of rows read, without those that statistics and bloom filters exclude.
    pub rows_read: AtomicU64,
    pub rows_matched: AtomicU64,
    cancelled: AtomicBool,
    deadline: OnceLock<Instant>,
    /// The reason why a file could not be reached.
    fetch_error: OnceLock<String>,
    /// Damaged files by path, with the reason.
    broken: Mutex<BTreeMap<String, String>>,
    /// Files that an I/O error kept from being read; they may be intact.
    unreadable: Mutex<BTreeMap<String, String>>,
}

impl SearchProgress {
    /// Sets the time after which the work must end. Only the first call counts.
    pub fn set_timeout(&self, timeout: Duration) {
        self.deadline.get_or_init(|| Instant::now() + timeout);
    }
    /// Fails if the work was cancelled, is out of time, or could not reach a file. Workers call it between batches.
    pub fn check(&self) -> Result<(), ArchiveError> {
        if self.is_cancelled() {
            return Err(ArchiveError::Cancelled);
        }
        if let Some(reason) = self.fetch_error.get() {
            return Err(ArchiveError::Unavailable(reason.clone()));
        }
        let is_expired = self.deadline.get().is_some_and(|deadline| Instant::now() >= *deadline);
        if is_expired { Err(ArchiveError::Timeout) } else { Ok(()) }
    }
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }
    /// Records a file that was skipped.
    pub fn record_skipped(&self, error: &ArchiveError) {
        let (skipped, path, reason) = match error {
            ArchiveError::Broken { path, reason } => (&self.broken, path, reason.clone()),
            ArchiveError::Disk { path, error } => (&self.unreadable, path, error.to_string()),
            ArchiveError::Unavailable(reason) => return drop(self.fetch_error.set(reason.clone())),
            _ => return,
        };
        let mut skipped = skipped.lock();
        if skipped.len() < SKIPPED_MAX {
            skipped.insert(path.clone(), reason);
        }
    }
    /// Returns the skipped files with the reasons. If there are any, the result may lack events.
    pub fn skipped_files(&self) -> BTreeMap<String, String> {
        let mut skipped = self.broken.lock().clone();
        skipped.extend(self.unreadable.lock().clone());
        skipped
    }
    /// Returns the broken files and those that could not be read this time, separately.
    pub(crate) fn broken_and_unreadable(&self) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
        (self.broken.lock().clone(), self.unreadable.lock().clone())
    }
    /// Replaces the skipped files by those that the search process reports.
    pub(crate) fn set_skipped(&self, broken: BTreeMap<String, String>, unreadable: BTreeMap<String, String>) {
        *self.broken.lock() = broken;
        *self.unreadable.lock() = unreadable;
    }
    /// Reports the broken files to the archive, which remembers them. Files whose loss was accepted are left out, since
    /// a copy may reappear.
    pub fn report_broken(&self, archive: &Archive) {
        for (path, reason) in
            self.broken.lock().iter().filter(|(_, reason)| !reason.ends_with(crate::blob::LOSS_ACCEPTED))
        {
            archive.report_broken(path, reason);
        }
    }
    pub fn increment(counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }
}
