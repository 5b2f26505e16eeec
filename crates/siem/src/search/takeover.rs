//! Hands a node's own archive over to its region, in steps that the writer asks for.
//!
//! Every node does that, so events that only one has are retained too.
//!
//! Invariant: a node retires its archive only after it has read the events of its intact files back from the region's
//! files, except those of erased tenants, and the writer has recorded that.

use super::worker::{ArchiveWorker, run_archive_io};
use super::{Search, policy};
use archive::archive::{Positions, covers};
use archive::takeover::Takeover;
use recordings::archive::FileRow;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

/// The time for which one step reads files of the region. The writer archives nothing meanwhile.
const INDEX_TIME_MAX: Duration = Duration::from_secs(2);

/// Asks for the next step, once the node has applied the commit of this epoch.
#[derive(Serialize, Deserialize)]
pub(super) struct HandOverCall(pub(super) u64);

#[derive(Serialize, Deserialize)]
pub(super) enum HandOverStep {
    /// The region has yet to write the events up to these positions, which the node has in files.
    Behind(Positions),
    /// These files are stored, and have events that the region lacks. There may be none in this step.
    Missing(Vec<FileRow>),
    Done(HandOverSummary),
}

/// An archive of which the region has all events.
#[derive(Serialize, Deserialize)]
pub(super) struct HandOverSummary {
    pub(super) next: Positions,
    pub(super) complete_since_ms: u64,
    pub(super) events: u64,
    pub(super) damaged_files: u64,
}

impl Call for HandOverCall {
    const NAME: &'static str = "archive.hand-over";
    const TIMEOUT: Duration = Duration::from_secs(120);
    type Response = HandOverStep;
}

/// Tells a node that the region has recorded its last step.
#[derive(Serialize, Deserialize)]
pub(super) struct RetireArchiveCall;

impl Call for RetireArchiveCall {
    const NAME: &'static str = "archive.give-up";
    const TIMEOUT: Duration = Duration::from_secs(120);
    type Response = ();
}

pub(super) fn register(calls: &mut CallRegistry, search: &Arc<Search>) {
    calls.register(search, |search, _: Peer, HandOverCall(epoch)| async move {
        let worker = search.archive_worker()?;
        let result = next_step(&search.node, worker, epoch).await;
        *worker.handover_error.lock() = result.as_ref().err().map(ToString::to_string);
        result.inspect_err(|error| tracing::warn!(%error, "this node's archive is not handed over yet")).ok()?
    });
    calls.register(search, |search, _: Peer, _: RetireArchiveCall| async move {
        let worker = search.archive_worker()?;
        worker.takeover.lock().await.take_if(|takeover| takeover.local.files.is_empty())?;
        let local = worker.local.lock().take()?;
        let result = run_archive_io(move || local.retire()).await;
        result
            .inspect_err(|error| tracing::warn!(%error, "this node hands its archive over again at its next start"))
            .ok()
    });
}

/// Returns `None` if this node has no archive of its own.
async fn next_step(node: &Node, worker: &ArchiveWorker, epoch: u64) -> io::Result<Option<HandOverStep>> {
    let mut guard = Arc::clone(&worker.takeover).lock_owned().await;
    let catalog = &worker.catalog;
    let Some(local) = worker.local() else { return Ok(None) };
    replica::wait::wait_caught_up(&node.home_group().group).await;
    catalog.refresh().await?;
    let checkpoint = catalog.archive.checkpoint();
    let deadline = Instant::now() + INDEX_TIME_MAX;
    if checkpoint.epoch != epoch {
        return Err(io::Error::other("this node lags behind its region"));
    }
    let takeover = guard.get_or_insert_with(|| Takeover::new(local.export()));
    // The writer would archive later events a second time.
    if !covers(&checkpoint.next, &takeover.local.checkpoint.next) {
        return Ok(Some(HandOverStep::Behind(takeover.local.checkpoint.next.clone())));
    }
    let policy = policy::retention_policy(node, &worker.shared_config(node)?);
    takeover.local.files.retain(|file| !policy.is_erased(&file.partition.tenant));
    if takeover.local.files.is_empty() {
        let events = takeover.verified_events;
        let damaged_files = takeover.broken_files;
        let local_checkpoint = takeover.local.checkpoint.clone();
        return Ok(Some(HandOverStep::Done(HandOverSummary {
            next: local_checkpoint.next,
            complete_since_ms: local_checkpoint.complete_since_ms,
            events,
            damaged_files,
        })));
    }
    let unindexed = Vec::from_iter(catalog.archive.files().into_iter().filter(|file| takeover.needs_indexing(file)));
    for file in unindexed {
        if Instant::now() >= deadline {
            return Ok(Some(HandOverStep::Missing(Vec::new())));
        }
        if let Some(loaded) = catalog.load(&file).await? {
            guard = run_archive_io(move || {
                guard.as_mut().map(|takeover| takeover.index_file(&loaded)).transpose().map(|_| guard)
            })
            .await?;
        }
    }
    let missing = run_archive_io(move || guard.as_mut().map_or(Ok(Vec::new()), Takeover::step)).await?;
    Ok(Some(HandOverStep::Missing(catalog.store(missing).await?)))
}
