//! Keeps every blob on the right nodes of its tenant's regions, and removes all other files.
//!
//! - From rows to files: the `leader` of a tenant's group follows its changes and makes passes over its rows.
//!   `reconcile` makes each `holder` fetch its missing copies, the `queue` has the blobs to retry, and the `outbox`
//!   announces deletions.
//! - From files to rows: each node's `sweep` looks up the `row_status` of its files, and its `scrub` checks their
//!   hashes. `drift` requests a pass when something else has added or removed files.
//! - `offload` moves old blobs to the region's object store, and checks the objects.
//!
//! Invariant: the rows are the durable queue. The work that is pending here is only in memory, and a pass over rows or
//! files finds it again.

mod drift;
mod holder;
mod leader;
mod offload;
mod outbox;
mod placement;
mod queue;
mod reconcile;
mod replacement;
mod replicate;
mod row_status;
mod scrub;
mod sweep;

pub use drift::LocalFilesReport;
pub use offload::{BackupIndex, ObjectStorageReport};
pub(crate) use replacement::ReplacementWriter;
pub use replica::backlog::RepairBacklog;

use crate::copies::Copies;
use crate::row::{Blob, Row};
use crate::rows::BucketRows;
use blobs::BlobName;
use blobs::files::CountingFiles;
use drift::DriftMonitor;
use holder::BlobHolder;
use leader::RepairLeader;
use model::TenantId;
use model::{NodeId, Tenant, VersionVector};
use offload::BlobOffloader;
use outbox::{RepairMessage, RepairOutbox};
use reconcile::BlobReconciler;
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope, LeftoversRequest};
use replica::call::CallRegistry;
use replica::holdings::AbsentFilesRequest;
use replica::holdings::{RecordingUsage, RecordingUsageRequest};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use sweep::Sweeper;
use tokio::time::Instant;
use transport::Peer;

/// The interval at which drift is checked, the metrics are set, and the files of one slot are counted.
const MONITOR_INTERVAL: Duration = Duration::from_secs(10);
const REPAIR_ATTEMPTS_MAX: usize = 3;
const SAMPLE_FILES: usize = 20_000;
const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time without progress after which a rejoin stops waiting, as with a full disk or a tenant's stalled move.
const REJOIN_STALL_TIMEOUT: Duration = Duration::from_secs(600);

pub struct BlobRepair {
    node: Arc<Node>,
    holder: Arc<BlobHolder>,
    reconciler: Arc<BlobReconciler>,
    outbox: Arc<RepairOutbox>,
    leader: RepairLeader,
    sweeper: Arc<Sweeper>,
    offload: BlobOffloader,
    drift_monitor: DriftMonitor,
}

impl BlobRepair {
    pub fn new(node: Arc<Node>, copies: Arc<Copies>, files: Option<CountingFiles>) -> Self {
        let holder = Arc::new(BlobHolder::new(Arc::clone(&node), copies));
        let reconciler = Arc::new(BlobReconciler::new(Arc::clone(&node)));
        let outbox = Arc::new(RepairOutbox::new(Arc::clone(&node)));
        let leader = RepairLeader::new(Arc::clone(&reconciler), Arc::clone(&outbox));
        let sweeper = Arc::new(Sweeper::new(Arc::clone(&holder), Arc::clone(&reconciler)));
        let offload =
            BlobOffloader::new(Arc::clone(&holder), Arc::clone(&reconciler), Arc::clone(&outbox), Arc::clone(&sweeper));
        Self { node, holder, reconciler, outbox, leader, sweeper, offload, drift_monitor: DriftMonitor::new(files) }
    }

    /// Lets the backups count as the second copy that a blob needs before it moves to object storage.
    pub fn set_backups(&self, backups: Box<dyn BackupIndex>) {
        self.offload.backups.get_or_init(|| backups);
    }

    /// Returns the state of the object store, or `None` if this node has nothing to do with one.
    pub fn object_storage_report(&self) -> Option<ObjectStorageReport> {
        self.offload.report().filter(|_| self.holder.is_running())
    }

    /// Registers the handlers of other nodes' requests.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        holder::register(calls, &self.holder);
        row_status::register(calls, &self.node);
        offload::register(calls, &self.holder);
        replicate::register(calls, &self.reconciler);
        calls.register(self, |repair, _: Peer, request: BacklogRequest| async move {
            repair.leader.serve_backlog(&request).await
        });
        calls.register(self, |repair, _: Peer, AbsentFilesRequest(tenant)| async move {
            Some(repair.leader.missing_files(tenant))
        });
        calls.register(self, |repair, _: Peer, RecordingUsageRequest| async move { repair.estimate_usage().await });
        calls.register(self, |repair, _: Peer, LeftoversRequest(epoch)| async move { repair.sweeper.leftovers(epoch) });
        calls.register(self, |repair, peer: Peer, message: RepairMessage| async move {
            if message.has_restarted {
                repair.reconciler.mark_responsive(peer.node);
                repair.leader.recheck();
            }
            repair.sweeper.request_sweep(message.slots);
            repair.holder.delete_or_defer(message.deleted).await.ok()
        });
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>) {
        self.outbox.announce_restart();
        futures::join!(
            self.holder.run(),
            self.outbox.run(),
            self.leader.run(),
            self.sweeper.run(),
            scrub::run(&self.holder),
            self.run_monitor(),
            Box::pin(self.offload.run()),
        );
    }

    /// Returns whether this node has any file. It may have files even without buckets, if the last bucket was erased
    /// while the node was down.
    pub async fn has_files(&self) -> bool {
        let Some(files) = self.holder.copies.files().cloned() else { return false };
        let has_any = move || (0..=u8::MAX).any(|slot| files.list(slot).is_ok_and(|entries| !entries.is_empty()));
        replica::wait::run_blocking(has_any).await.unwrap_or(false)
    }

    /// Returns the state of this node's files, or `None` if it has no reason to have any.
    pub fn local_files_report(&self) -> Option<LocalFilesReport> {
        let has_bucket = !backlog::stored_buckets(&self.node.control(), self.node.region.id).is_empty();
        (has_bucket || self.holder.is_running()).then(|| {
            self.drift_monitor.report(self.holder.damaged_count().saturating_sub(self.holder.lost_object_count()))
        })
    }

    /// Waits for a bounded time until `required_regions` other regions have a version's row and a majority of all its
    /// blobs.
    pub async fn replicate(
        &self,
        tenant: &Tenant,
        version: BlobName,
        changes: VersionVector,
        required_regions: usize,
    ) -> bool {
        replicate::replicate_to_regions(&self.node, tenant, version, changes, required_regions).await
    }

    /// Makes the holders in this region verify these blobs, and replace bad copies. Returns for each whether a majority
    /// of its copies is intact afterwards.
    pub(crate) async fn verify_and_repair(&self, blobs: Vec<(BlobName, Blob)>) -> Vec<bool> {
        let mut tasks: Vec<_> =
            blobs.into_iter().map(|(name, blob)| reconcile::RepairTask::new(name, blob, true)).collect();
        for batch in tasks.chunks_mut(reconcile::BATCH_BLOBS_MAX) {
            self.reconciler.verify(batch).await;
            // A holder may first report a fetch that failed before a restore had brought the file back.
            for _ in 0..REPAIR_ATTEMPTS_MAX {
                self.reconciler.reconcile_until_idle(batch).await;
                if batch.iter().all(|task| task.health.has_majority || task.health.is_unavailable) {
                    break;
                }
            }
        }
        tasks.iter().map(|task| task.health.has_majority).collect()
    }

    /// Verifies a file that a restore has written on this node, and starts copying it to its holders.
    pub(crate) async fn adopt_restored_file(&self, name: BlobName, blob: &Blob) {
        self.holder.verify_copy(name, blob).await;
        self.sweeper.request_sweep([name.slot()]);
        self.outbox.announce_restart();
    }

    /// Tells all nodes of the region to remove files whose rows are deleted for good.
    pub fn delete_files(&self, names: Vec<BlobName>) {
        self.outbox.broadcast(&RepairMessage { deleted: names, ..RepairMessage::default() });
    }

    /// Tells all nodes of the region to compare rows with files again.
    pub async fn recheck_region(&self) {
        let request = RepairMessage { has_restarted: true, ..RepairMessage::default() };
        let mut calls = Vec::new();
        for peer in self.node.topology().nodes_in(self.node.region.id) {
            calls.push(self.node.call(peer, &request));
        }
        futures::future::join_all(calls).await;
    }

    /// Verifies all files of a tenant in this region. Those without an intact majority are in the backlog afterwards.
    pub async fn verify_tenant(&self, tenant: TenantId, count: &AtomicU64) -> crate::Result<()> {
        let buckets = backlog::stored_buckets(&self.node.control(), self.node.region.id);
        let mut are_all_intact = true;
        for (_, bucket) in buckets.into_iter().filter(|(owner, _)| *owner == tenant) {
            let (Some(rows), mut after) = (BucketRows::for_tenant_id(&self.node, tenant, bucket), None) else {
                continue;
            };
            loop {
                let (page, next) = rows.page_by_key(after, reconcile::BATCH_BLOBS_MAX).await?;
                let blobs: Vec<_> =
                    page.iter().filter_map(Row::blob).map(|(id, blob)| (rows.blob_name(id), blob.clone())).collect();
                count.fetch_add(blobs.len() as u64, Ordering::Relaxed);
                are_all_intact &= !self.verify_and_repair(blobs).await.contains(&false);
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        if !are_all_intact {
            self.leader.recheck();
        }
        Ok(())
    }

    /// Estimates the bytes of this node's files by tenant, from as many slots as it takes for a good sample.
    async fn estimate_usage(&self) -> Option<RecordingUsage> {
        let mut bytes = BTreeMap::<TenantId, u64>::new();
        let mut files = 0;
        let mut slots = 0;
        while slots < 256 && files < SAMPLE_FILES {
            for entry in self.holder.list(slots as u8).await.ok()?.into_iter().filter(|entry| !entry.is_stub) {
                *bytes.entry(entry.name.tenant).or_default() += entry.size;
                files += 1;
            }
            slots += 1;
        }
        bytes.values_mut().for_each(|sum| *sum = *sum * 256 / slots);
        Some(RecordingUsage { bytes, free_bytes: self.holder.free_bytes().await.unwrap_or(0) })
    }

    /// Returns the backlog of this region. It is partial if the leader of a tenant does not respond.
    pub async fn region_backlog(&self) -> RepairBacklog {
        self.collect_backlog(self.node.topology().nodes_in(self.node.region.id), BacklogScope::All).await
    }

    async fn collect_backlog(&self, nodes: Vec<NodeId>, scope: BacklogScope) -> RepairBacklog {
        let control = self.node.control();
        let mut sum = RepairBacklog::default();
        let tenants = backlog::tenants_with_blobs(&control, self.node.region.id);
        if !tenants.is_empty() {
            let by_tenant = BacklogRequest { epoch: control.topology.epoch, scope }.send(&self.node, nodes).await;
            sum.is_partial = tenants.iter().any(|tenant| !by_tenant.contains_key(tenant));
            by_tenant.values().for_each(|backlog| sum.add(backlog));
        }
        sum
    }

    /// Returns whether this node has nothing left to copy, replace or remove. Blobs that are lost do not count.
    pub async fn is_settled(&self) -> bool {
        if !backlog::has_blobs(&self.node.control()) && !self.holder.is_running() {
            return true;
        }
        !self.region_backlog().await.is_partial
            && self.leader.is_settled()
            && self.outbox.is_idle()
            && self.holder.is_idle()
            && self.sweeper.is_settled()
    }

    /// Waits, on a node that has lost its disk, until the region has a majority of each blob that can be repaired.
    pub async fn wait_for_majorities(&self) {
        let node = &self.node;
        let restarted = RepairMessage { has_restarted: true, ..RepairMessage::default() };
        if backlog::stored_buckets(&node.control(), node.region.id).is_empty() {
            return;
        }
        tracing::info!("waiting until the recordings of this region are back on a majority of their nodes");
        // The other nodes' passes may be from before the loss.
        let mut notified = BTreeSet::new();
        let mut progress = (0_u64, 0_u64);
        let mut deadline = Instant::now() + REJOIN_STALL_TIMEOUT;
        loop {
            for peer in node.topology().nodes_in(node.region.id) {
                if !notified.contains(&peer) && node.call(peer, &restarted).await.is_ok() {
                    notified.insert(peer);
                }
            }
            let nodes: Vec<NodeId> = notified.iter().copied().collect();
            let backlog = self.collect_backlog(nodes, BacklogScope::FullScan).await;
            if !backlog.is_partial && backlog.repairable.files == 0 {
                if backlog.absent > 0 {
                    tracing::error!(files = backlog.absent, "no node that responds has a copy of some recordings");
                }
                return;
            }
            let counts = (backlog.checked_rows, backlog.repairable.files);
            if counts != progress {
                progress = counts;
                deadline = Instant::now() + REJOIN_STALL_TIMEOUT;
            } else if Instant::now() >= deadline {
                tracing::error!(files = counts.1, "the repair of recordings makes no progress; starting without it");
                return;
            }
            tokio::time::sleep(REJOIN_POLL_INTERVAL).await;
        }
    }

    async fn run_monitor(&self) {
        let metrics = &self.node.metrics;
        let mut slot = 0_u8;
        loop {
            let has_drifted = self.drift_monitor.check().await;
            if has_drifted {
                // A damaged copy may have been replaced.
                self.holder.suspect_added.notify_one();
            }
            if self.holder.take_needs_recheck() || has_drifted {
                self.outbox.announce_restart();
            }
            tokio::time::sleep(self.node.world.until_next_tick(MONITOR_INTERVAL)).await;
            slot = slot.wrapping_add(1);
            let local_files = self.sweeper.recount(slot).await;
            let free_bytes = self.holder.free_bytes().await;
            let backlog = self.leader.total_backlog();
            let now_ms = self.node.world.clock.wall_ms();
            let below_majority_ms =
                backlog.below_majority_since_ms.values().min().map_or(0, |since_ms| now_ms.saturating_sub(*since_ms));
            let counts = [
                ("files", local_files.files),
                ("bytes", local_files.bytes),
                ("damaged", self.holder.damaged_count()),
                ("incomplete", self.leader.incomplete_count()),
                ("below_majority", backlog.below_majority.files),
                ("below_majority_seconds", below_majority_ms / 1_000),
                ("absent", backlog.absent),
                ("uncounted", backlog.is_partial.into()),
                ("unreplicated", backlog.unreplicated),
            ];
            let stubs = self.sweeper.stubs();
            let offloaded = [("moved_files", stubs.files), ("moved_bytes", stubs.bytes)];
            for (label, count) in
                counts.into_iter().chain(offloaded).chain(free_bytes.map(|bytes| ("room_bytes", bytes)))
            {
                metrics.recordings.with_label_values(&[label]).set(count as f64);
            }
            let exposed_ms = backlog.unreplicated_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
            metrics.recordings_exposure_seconds.set(exposed_ms as f64 / 1e3);
        }
    }
}
