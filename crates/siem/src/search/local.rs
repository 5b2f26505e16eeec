//! Maintains a node's local archive until the region has taken it over: beside nodes of the previous release, which
//! have no shared archive, and while the takeover runs.

use super::logs::ArchiveLogReader;
use super::worker::{ArchiveWorker, COMPACT_MS_MAX, RETRY_DELAY, run_archive_io};
use super::{Search, policy};
use archive::LocalArchive;
use archive::query::SearchLimits;
use replica::Node;
use std::sync::Arc;

pub(super) async fn run(search: &Search, worker: &ArchiveWorker) {
    let (node, Some(root)) = (&*search.node, worker.local().map(|local| local.root().to_owned())) else { return };
    // The archive is blocked if it is full of events under legal hold. Nothing is read then, and that is audited once.
    let mut maintained_ms = 0;
    let mut is_blocked = false;
    let mut is_audited = false;
    let mut reader = ArchiveLogReader::new(search);
    while let Some(local) = worker.local() {
        let now_ms = node.world.clock.wall_ms();
        if now_ms.abs_diff(maintained_ms) >= worker.timing.interval_ms {
            maintained_ms = now_ms;
            maintain(node, worker, &local).await;
            let policy = worker.local_policy(node, &local);
            is_blocked = local.is_blocked_by_holds(&policy, now_ms);
            is_audited =
                is_blocked && (is_audited || policy::audit_archive_full(node, local.size_bytes(), &policy).await);
        }
        let to_flush = Arc::clone(&local);
        if is_blocked
            || local.is_flush_due(now_ms, worker.timing.interval_ms)
                && !worker.record_write_result(node, run_archive_io(move || to_flush.flush_to_disk().map(drop)).await)
        {
            reader.pause(RETRY_DELAY).await;
        } else {
            reader.read(&local.archive).await;
        }
    }
    drop(reader);
    // Running searches may still read the files.
    tokio::time::sleep(SearchLimits::default().time).await;
    if let Err(error) = run_archive_io(move || LocalArchive::delete_leftovers(&root)).await {
        tracing::warn!(%error, "the folders of this node's former archive are deleted at the next start");
    }
}

/// Removes expired events, and merges files.
async fn maintain(node: &Node, worker: &ArchiveWorker, local: &Arc<LocalArchive>) {
    let plan_removals = |now_ms| local.plan_removals(&worker.local_policy(node, local), now_ms);
    // This node may not know of a new legal hold yet, so it confirms its control plane before it removes anything.
    if !plan_removals(node.world.clock.wall_ms()).is_empty()
        && let Some(now_ms) = node.confirmed_now_ms().await
    {
        for removal in plan_removals(now_ms) {
            if !policy::audit_removal(node, &removal).await {
                break;
            }
            let local = Arc::clone(local);
            let _ = replica::wait::run_blocking(move || local.remove(removal.files)).await;
        }
    }
    let local = Arc::clone(local);
    let clock = Arc::clone(&node.world.clock);
    let now_ms = node.world.clock.wall_ms();
    if let Err(error) =
        run_archive_io(move || local.compact(now_ms, || clock.wall_ms() < now_ms + COMPACT_MS_MAX)).await
    {
        tracing::error!(%error, "files of the archive cannot be merged");
    }
}
