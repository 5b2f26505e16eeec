//! The archive as this node has it, with its settings and its searches.

use super::catalog::{ArchiveCatalog, blob_id};
use super::policy;
use crate::config::ArchiveConfig;
use archive::job::SearchJobs;
use archive::retention::RetentionPolicy;
use archive::takeover::Takeover;
use archive::{Archive, LocalArchive};
use model::TenantId;
use model::duration::MINUTE_MS;
use parking_lot::Mutex;
use replica::Node;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The pause after an error.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest time for which a maintenance run merges files while new events wait. The next run continues.
pub(super) const COMPACT_MS_MAX: u64 = 5_000;

/// The intervals of the archive's background work. The simulator shortens them, because its runs last a minute.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveTiming {
    /// The time for which events wait for their files, and the interval of maintenance.
    pub interval_ms: u64,
    /// Whether files are merged before their hour has settled.
    pub merge_immediately: bool,
    /// The time for which the blob of a removed file stays. Any search that still reads it ends sooner.
    pub grace_ms: u64,
}

impl Default for ArchiveTiming {
    fn default() -> Self {
        Self { interval_ms: MINUTE_MS, merge_immediately: false, grace_ms: 20 * MINUTE_MS }
    }
}

pub struct ArchiveWorker {
    pub catalog: Arc<ArchiveCatalog>,
    /// This node's own archive, until the region has taken it over.
    pub(super) local: Mutex<Option<Arc<LocalArchive>>>,
    pub(super) takeover: Arc<tokio::sync::Mutex<Option<Takeover>>>,
    /// The running searches and hunts.
    pub jobs: SearchJobs,
    /// Acquired while a search process is started. A query is being parsed then and does not count as a job yet.
    pub start_permits: Semaphore,
    /// Held while a search reads the latest events, so that the next one finds them.
    pub(super) catch_up_lock: tokio::sync::Mutex<()>,
    pub config: ArchiveConfig,
    pub(super) timing: ArchiveTiming,
    /// The data folder. A simulated node has none.
    pub(super) data_folder: Option<PathBuf>,
    /// The reasons why this node cannot write events, and why it cannot hand its own archive over.
    pub(super) write_error: Mutex<Option<String>>,
    pub(super) handover_error: Mutex<Option<String>>,
}

impl ArchiveWorker {
    pub fn local(&self) -> Option<Arc<LocalArchive>> {
        self.local.lock().clone()
    }

    pub fn write_error(&self) -> Option<String> {
        self.write_error.lock().clone()
    }

    pub fn handover_error(&self) -> Option<String> {
        self.handover_error.lock().clone()
    }

    /// Returns the archive that this node searches.
    pub fn archive(&self) -> Arc<Archive> {
        self.local().map_or_else(|| Arc::clone(&self.catalog.archive), |local| Arc::clone(&local.archive))
    }

    /// Returns the files that searches leave out, each with the reason.
    pub fn broken_files(&self, node: &Node) -> BTreeMap<PathBuf, String> {
        let mut broken = self.archive().broken_files();
        let control = node.control();
        let files = self.catalog.archive.files().into_iter();
        let lost = files.filter(|file| control.is_file_loss_accepted(TenantId::PLATFORM, blob_id(file).0));
        broken.extend(lost.map(|file| (file.path.clone(), archive::blob::LOSS_ACCEPTED.into())));
        broken
    }

    /// Returns whether earlier events may be only in the archives of other nodes.
    pub fn is_takeover_pending(&self, node: &Node) -> bool {
        let is_pending = match self.catalog.head() {
            Some(head) => !head.has_imported_node_archives(),
            None => node.control().feature_version < machine::compat::since::SHARED_ARCHIVE,
        };
        is_pending && self.local().is_none()
    }

    /// Returns the time before which received events may be missing; 0 if none are.
    pub fn complete_since_ms(&self) -> u64 {
        let inherited = self.catalog.head().and_then(|head| head.inherited_since_ms).filter(|_| self.local().is_none());
        self.archive().complete_since_ms().max(inherited.unwrap_or(0))
    }

    /// Returns the first sequence of a stream that this node or its region has yet to write to a file.
    pub fn first_unwritten(&self, stream: &str) -> u64 {
        let next = |archive: &Archive| archive.checkpoint().next.get(stream).copied().unwrap_or(0);
        let shared = self.catalog.head().map(|_| next(&self.catalog.archive));
        shared.into_iter().chain(self.local().map(|local| next(&local))).min().unwrap_or(0)
    }

    /// Returns the settings of the region's archive. For other nodes, it uses the settings that the writer has stored
    /// last.
    pub(super) fn shared_config(&self, node: &Node) -> io::Result<ArchiveConfig> {
        let mut stored =
            recordings::archive::read_settings::<Option<ArchiveConfig>>(&*node.home_group().machine.read_store())?;
        stored.remove(&node.local.id);
        Ok(policy::region_config(node, &self.config, stored.into_values().flatten()))
    }

    pub(super) fn shared_policy(&self, node: &Node) -> io::Result<RetentionPolicy> {
        let config = self.shared_config(node)?;
        let offloaded_before_ms = self.catalog.head().map_or(0, |head| head.moved_before_ms);
        Ok(self.raise_limit_for_holds(
            &self.catalog.archive,
            &config,
            RetentionPolicy { offloaded_before_ms, ..policy::retention_policy(node, &config) },
        ))
    }

    pub(super) fn local_policy(&self, node: &Node, local: &Archive) -> RetentionPolicy {
        self.raise_limit_for_holds(local, &self.config, policy::retention_policy(node, &self.config))
    }

    fn raise_limit_for_holds(
        &self,
        archive: &Archive,
        config: &ArchiveConfig,
        policy: RetentionPolicy,
    ) -> RetentionPolicy {
        let data = self.data_folder.as_ref().filter(|_| config.holds_may_exceed);
        RetentionPolicy {
            size_bytes_max: data.map_or(policy.size_bytes_max, |data| archive.limit_with_holds(&policy, data)),
            ..policy
        }
    }

    /// Returns the retention policy of the archive that this node searches.
    pub fn policy(&self, node: &Node) -> io::Result<RetentionPolicy> {
        self.local().map_or_else(|| self.shared_policy(node), |local| Ok(self.local_policy(node, &local)))
    }

    /// Returns whether less than a tenth of `max_bytes` is left, so that events may be deleted before they expire.
    pub fn is_nearly_full(&self, node: &Node) -> bool {
        let is_near = |policy: RetentionPolicy| {
            self.archive().counted_bytes(&policy).saturating_add(self.config.max_bytes / 10) > policy.size_bytes_max
        };
        self.policy(node).is_ok_and(is_near)
    }

    /// Records the outcome of an attempt to write. Returns whether it has succeeded.
    pub(super) fn record_write_result(&self, node: &Node, result: io::Result<()>) -> bool {
        if let Err(error) = &result {
            tracing::error!(%error, "events cannot be archived: they wait in the region's log");
            node.metrics.archive_errors.inc();
        }
        *self.write_error.lock() = result.as_ref().err().map(ToString::to_string);
        result.is_ok()
    }
}

/// Runs a blocking operation on the archive, and converts its error, or a failure of its task, to an [`io::Error`].
pub(super) async fn run_archive_io<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, archive::ArchiveError> + Send + 'static,
) -> io::Result<T> {
    replica::wait::run_blocking(work).await.map_err(io::Error::other)?.map_err(io::Error::other)
}
