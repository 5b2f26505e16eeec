//! Opens the archive on a node, keeps its view current, and serves the other topics that need it.

use super::catalog::{ArchiveBlobs, ArchiveCatalog};
use super::worker::{ArchiveTiming, ArchiveWorker};
use super::{Search, local, logs, peers, takeover, writer};
use crate::config::ArchiveConfig;
use crate::rules::snapshot::Forecasts;
use anyhow::Context;
use archive::forecast::ForecastLimits;
use archive::job::SearchJobs;
use archive::transfer::ArchiveExport;
use archive::{LocalArchive, Span};
use detection::rules::RuleSet;
use encryption::FileCipher;
use replica::Node;
use replica::call::CallRegistry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The folder of a node's own archive in its data directory.
pub const FOLDER: &str = "archive";
/// The interval at which a node that does not search applies the region's commits.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of search processes that are being started at the same time.
const CONCURRENT_STARTS_MAX: usize = 2;
const FORECAST_SPAN_MS: u64 = 24 * 3_600_000;

/// The folders of a node's files.
pub struct ArchiveFolders<'a> {
    pub data: &'a Path,
    pub blobs: PathBuf,
    pub encryption: &'a FileCipher,
}

impl Search {
    /// Registers the handlers of other nodes' requests.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        peers::register(calls, self);
        takeover::register(calls, self);
        writer::register(calls, self);
    }

    /// Opens the archive, if it is enabled. A simulated node has no folders.
    pub async fn open(
        &self,
        config: &ArchiveConfig,
        folders: Option<ArchiveFolders<'_>>,
        timing: ArchiveTiming,
    ) -> anyhow::Result<()> {
        if !config.enabled {
            self.worker.get_or_init(|| None);
            return Ok(());
        }
        let local = folders.as_ref().map(|folders| open_local(&self.node, folders)).transpose()?.flatten();
        let (data, folder) = folders.map(|folders| (folders.data.to_owned(), folders.blobs)).unzip();
        let recordings = Arc::clone(&self.recordings);
        let runtime = tokio::runtime::Handle::current();
        let worker = ArchiveWorker {
            catalog: Arc::new(ArchiveCatalog::new(ArchiveBlobs { recordings, folder, runtime })),
            local: local.map(Arc::new).into(),
            takeover: Arc::default(),
            jobs: SearchJobs::default(),
            start_permits: Semaphore::new(CONCURRENT_STARTS_MAX),
            catch_up_lock: Default::default(),
            config: config.clone(),
            timing,
            data_folder: data,
            write_error: Default::default(),
            handover_error: Default::default(),
        };
        worker.catalog.refresh().await.context("the rows of the archive cannot be read")?;
        self.worker.get_or_init(|| Some(Arc::new(worker)));
        Ok(())
    }

    /// Returns this node's own archive if a full backup needs it, because the region has taken none over. Fails with
    /// `WouldBlock` while a full backup of this node would lack events.
    pub fn export(&self) -> io::Result<Option<ArchiveExport>> {
        let Some(worker) = self.archive_worker() else { return Ok(None) };
        if recordings::archive::ArchiveHead::read(&*self.node.home_group().machine.read_store())?
            .is_some_and(|head| head.has_imported_node_archives())
        {
            return Ok(None);
        }
        let pending_error =
            || io::Error::new(io::ErrorKind::WouldBlock, "the region has not taken the archive of events over");
        worker.local().map(|local| Some(local.export())).ok_or_else(pending_error)
    }

    /// Returns whether the region's archive has no file of a tenant that is erased. Fails if that is not known.
    pub async fn has_erased(&self, tenant: &str) -> io::Result<bool> {
        let Some(worker) = self.archive_worker() else { return Ok(true) };
        worker.catalog.refresh().await?;
        let has_files = worker.catalog.archive.files().iter().any(|file| *file.partition.tenant == *tenant);
        Ok(!has_files || !worker.shared_policy(&self.node)?.is_erased(tenant))
    }
}

fn open_local(node: &Node, folders: &ArchiveFolders<'_>) -> anyhow::Result<Option<LocalArchive>> {
    let root = folders.data.join(FOLDER);
    LocalArchive::delete_leftovers(&root)?;
    if !LocalArchive::exists(&root)? {
        return Ok(None);
    }
    let local = LocalArchive::open_with(&root, folders.encryption).context("the local archive cannot be opened")?;
    for (stream, first) in logs::purged_streams(node, &local.checkpoint().next) {
        local.record_gap(&stream, first, node.world.clock.wall_ms());
    }
    Ok(Some(local))
}

/// Returns the alerts that rules would have raised in the last 24 hours of the archive, by rule id. A rollout compares
/// the actual alerts with them. Empty if the archive is disabled on this node.
pub(crate) async fn forecast(search: &Search, rules: Arc<RuleSet>) -> Forecasts {
    let Some(worker) = search.archive_worker() else { return Forecasts::new() };
    search.read_latest(worker).await;
    let archive = worker.archive();
    let to_ms = search.node.world.clock.wall_ms();
    let span = Span { from_ms: to_ms.saturating_sub(FORECAST_SPAN_MS), to_ms };
    let report =
        tokio::task::spawn_blocking(move || archive::forecast::run(&archive, &rules, span, ForecastLimits::default()));
    report.await.map(|report| report.forecast()).unwrap_or_default()
}

/// Runs until the node stops. Returns at once if the archive is disabled.
pub async fn run(search: Arc<Search>) {
    if let Some(worker) = search.archive_worker() {
        futures::join!(follow_region(&search.node, worker), local::run(&search, worker));
    }
}

async fn follow_region(node: &Node, worker: &ArchiveWorker) {
    let mut last_measured = None;
    loop {
        if let Err(error) = worker.catalog.refresh().await {
            tracing::error!(%error, "the rows of the archive cannot be read");
        }
        let archive = worker.archive();
        let state = (archive.checkpoint().epoch, node.world.clock.wall_ms() / worker.timing.interval_ms);
        if last_measured.replace(state) != Some(state) {
            let files = archive.files();
            let metric = |label, value: u64| node.metrics.archive.with_label_values(&[label]).set(value as f64);
            metric("files", files.len() as u64);
            metric("rows", files.iter().map(|file| file.name.rows).sum());
            metric("bytes", archive.size_bytes());
            metric("open", archive.buffered_rows() as u64);
            metric("broken", worker.broken_files(node).len() as u64);
        }
        tokio::time::sleep(node.world.until_next_tick(REFRESH_INTERVAL)).await;
    }
}
