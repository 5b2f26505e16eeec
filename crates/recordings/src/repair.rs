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

mod chores;
mod fate;
mod holder;
mod leader;
mod mend;
mod offload;
mod placement;
mod queue;
mod replacement;
mod replicate;
mod scrub;
mod stock;
mod sweep;

pub use offload::{Backups, ObjectsReport};
pub(crate) use replacement::Replacement;
pub use replica::backlog::RepairBacklog;
pub use stock::OwnFiles;

use crate::copies::Copies;
use crate::row::{Blob, Row};
use crate::rows::Rows;
use blobs::BlobName;
use blobs::files::CountingFiles;
use chores::{Chores, Tidy};
use holder::Holder;
use leader::Leader;
use mend::Mender;
use model::TenantId;
use model::{NodeId, Tenant, VersionVector};
use offload::Offload;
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
use stock::Stock;
use sweep::Sweeper;
use tokio::time::Instant;
use transport::Peer;

/// The interval at which drift is checked, the metrics are set, and the files of one slot are counted.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);
const SECURE_ATTEMPTS_MAX: usize = 3;
const SAMPLE_FILES: usize = 20_000;
const REJOIN_POLL: Duration = Duration::from_millis(500);
/// The time without progress after which a rejoin stops waiting, as with a full disk or a tenant's stalled move.
const REJOIN_STALL: Duration = Duration::from_secs(600);

pub struct Repair {
    node: Arc<Node>,
    holder: Arc<Holder>,
    mender: Arc<Mender>,
    chores: Arc<Chores>,
    leader: Leader,
    sweeper: Arc<Sweeper>,
    offload: Offload,
    stock: Stock,
}

impl Repair {
    pub fn new(node: Arc<Node>, copies: Arc<Copies>, files: Option<CountingFiles>) -> Self {
        let holder = Arc::new(Holder::new(Arc::clone(&node), copies));
        let mender = Arc::new(Mender::new(Arc::clone(&node)));
        let chores = Arc::new(Chores::new(Arc::clone(&node)));
        let leader = Leader::new(Arc::clone(&mender), Arc::clone(&chores));
        let sweeper = Arc::new(Sweeper::new(Arc::clone(&holder), Arc::clone(&mender)));
        let offload = Offload::new(Arc::clone(&holder), Arc::clone(&mender), Arc::clone(&chores), Arc::clone(&sweeper));
        Self { node, holder, mender, chores, leader, sweeper, offload, stock: Stock::new(files) }
    }

    /// Lets the backups count as the second copy that a blob needs before it moves to object storage.
    pub fn set_backups(&self, backups: Box<dyn Backups>) {
        self.offload.backups.get_or_init(|| backups);
    }

    /// Returns the state of the object store, or `None` if this node has nothing to do with one.
    pub fn objects(&self) -> Option<ObjectsReport> {
        self.offload.report().filter(|_| self.holder.is_running())
    }

    /// Registers the handlers of other nodes' requests.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        holder::register(calls, &self.holder);
        fate::register(calls, &self.node);
        offload::register(calls, &self.holder);
        replicate::register(calls, &self.mender);
        calls.register(self, |repair, _: Peer, request: BacklogRequest| async move {
            repair.leader.backlog(&request).await
        });
        calls.register(self, |repair, _: Peer, AbsentFilesRequest(tenant)| async move {
            Some(repair.leader.absent_files(tenant))
        });
        calls.register(self, |repair, _: Peer, RecordingUsageRequest| async move { repair.volume().await });
        calls.register(self, |repair, _: Peer, LeftoversRequest(epoch)| async move { repair.sweeper.left(epoch) });
        calls.register(self, |repair, peer: Peer, tidy: Tidy| async move {
            if tidy.has_restarted {
                repair.mender.heard(peer.node);
                repair.leader.check_again();
            }
            repair.sweeper.visit(tidy.slots);
            repair.holder.delete(tidy.deleted).await.ok()
        });
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>) {
        self.chores.announce_restart();
        futures::join!(
            self.holder.run(),
            self.chores.run(),
            self.leader.run(),
            self.sweeper.run(),
            scrub::run(&self.holder),
            self.measure(),
            Box::pin(self.offload.run()),
        );
    }

    /// Returns whether this node has a file. It may, although the last bucket was erased while the node was down.
    pub async fn has_files(&self) -> bool {
        let Some(files) = self.holder.copies.files().cloned() else { return false };
        let has_any = move || (0..=u8::MAX).any(|slot| files.list(slot).is_ok_and(|all| !all.is_empty()));
        replica::wait::run_blocking(has_any).await.unwrap_or(false)
    }

    /// Returns the state of this node's files, or `None` if it has no reason to have any.
    pub fn own_files(&self) -> Option<OwnFiles> {
        let has_bucket = !backlog::stored_buckets(&self.node.control(), self.node.region.id).is_empty();
        (has_bucket || self.holder.is_running())
            .then(|| self.stock.report(self.holder.damaged_count().saturating_sub(self.holder.lost_objects())))
    }

    /// Waits for a bounded time until `required_regions` other regions have a version's row and a majority of all its
    /// blobs.
    pub async fn replicate(&self, tenant: &Tenant, version: BlobName, changes: VersionVector, wanted: usize) -> bool {
        replicate::ask(&self.node, tenant, version, changes, wanted).await
    }

    /// Makes the holders in this region verify these blobs, and replace bad copies. Returns for each whether a majority
    /// of its copies is intact afterwards.
    pub(crate) async fn secure(&self, blobs: Vec<(BlobName, Blob)>) -> Vec<bool> {
        let mut needs: Vec<_> = blobs.into_iter().map(|(name, blob)| mend::Need::new(name, blob, true)).collect();
        for some in needs.chunks_mut(mend::BATCH) {
            self.mender.verify(some).await;
            // A holder may first report a fetch that failed before a restore had brought the file back.
            for _ in 0..SECURE_ATTEMPTS_MAX {
                self.mender.persist(some).await;
                if some.iter().all(|need| need.found.has_majority || need.found.is_absent) {
                    break;
                }
            }
        }
        needs.iter().map(|need| need.found.has_majority).collect()
    }

    /// Verifies a file that a restore has written on this node, and starts copying it to its holders.
    pub(crate) async fn adopt(&self, name: BlobName, blob: &Blob) {
        self.holder.inspect(name, blob).await;
        self.sweeper.visit([name.slot()]);
        self.chores.announce_restart();
    }

    /// Tells all nodes of the region to remove files whose rows are deleted for good.
    pub fn delete(&self, names: Vec<BlobName>) {
        self.chores.tell_all(&Tidy { deleted: names, ..Tidy::default() });
    }

    /// Tells all nodes of the region to compare rows with files again.
    pub async fn check_again(&self) {
        let request = Tidy { has_restarted: true, ..Tidy::default() };
        let mut calls = Vec::new();
        for to in self.node.topology().nodes_in(self.node.region.id) {
            calls.push(self.node.call(to, &request));
        }
        futures::future::join_all(calls).await;
    }

    /// Verifies all files of a tenant in this region. Those without an intact majority are in the backlog afterwards.
    pub async fn read_all(&self, tenant: TenantId, count: &AtomicU64) -> crate::Result<()> {
        let buckets = backlog::stored_buckets(&self.node.control(), self.node.region.id);
        let mut is_whole = true;
        for (_, bucket) in buckets.into_iter().filter(|(owner, _)| *owner == tenant) {
            let (Some(rows), mut after) = (Rows::of(&self.node, tenant, bucket), None) else { continue };
            loop {
                let (page, next) = rows.by_key(after, mend::BATCH).await?;
                let blobs: Vec<_> =
                    page.iter().filter_map(Row::blob).map(|(id, blob)| (rows.blob_name(id), blob.clone())).collect();
                count.fetch_add(blobs.len() as u64, Ordering::Relaxed);
                is_whole &= !self.secure(blobs).await.contains(&false);
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        if !is_whole {
            self.leader.check_again();
        }
        Ok(())
    }

    /// Estimates the bytes of this node's files by tenant, from as many slots as it takes for a good sample.
    async fn volume(&self) -> Option<RecordingUsage> {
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
        Some(RecordingUsage { bytes, free_bytes: self.holder.room().await.unwrap_or(0) })
    }

    /// Returns the backlog of this region. It is partial if the leader of a tenant does not respond.
    pub async fn arrears(&self) -> RepairBacklog {
        self.arrears_at(self.node.topology().nodes_in(self.node.region.id), BacklogScope::All).await
    }

    async fn arrears_at(&self, nodes: Vec<NodeId>, scope: BacklogScope) -> RepairBacklog {
        let control = self.node.control();
        let mut sum = RepairBacklog::default();
        let tenants = backlog::tenants_with_blobs(&control, self.node.region.id);
        if !tenants.is_empty() {
            let found = BacklogRequest { epoch: control.topology.epoch, scope }.send(&self.node, nodes).await;
            sum.is_partial = tenants.iter().any(|tenant| !found.contains_key(tenant));
            found.values().for_each(|arrears| sum.add(arrears));
        }
        sum
    }

    /// Returns whether this node has nothing left to copy, replace or remove. Blobs that are lost do not count.
    pub async fn is_settled(&self) -> bool {
        if !backlog::has_blobs(&self.node.control()) && !self.holder.is_running() {
            return true;
        }
        !self.arrears().await.is_partial
            && self.leader.is_settled()
            && self.chores.is_idle()
            && self.holder.is_idle()
            && self.sweeper.is_settled()
    }

    /// Waits, on a node that has lost its disk, until the region has a majority of each blob that can be repaired.
    pub async fn await_majorities(&self) {
        let node = &self.node;
        let restarted = Tidy { has_restarted: true, ..Tidy::default() };
        if backlog::stored_buckets(&node.control(), node.region.id).is_empty() {
            return;
        }
        tracing::info!("waiting until the recordings of this region are back on a majority of their nodes");
        // The other nodes' passes may be from before the loss.
        let mut told = BTreeSet::new();
        let mut progress = (0_u64, 0_u64);
        let mut deadline = Instant::now() + REJOIN_STALL;
        loop {
            for to in node.topology().nodes_in(node.region.id) {
                if !told.contains(&to) && node.call(to, &restarted).await.is_ok() {
                    told.insert(to);
                }
            }
            let nodes: Vec<NodeId> = told.iter().copied().collect();
            let arrears = self.arrears_at(nodes, BacklogScope::FullScan).await;
            if !arrears.is_partial && arrears.repairable.files == 0 {
                if arrears.absent > 0 {
                    tracing::error!(files = arrears.absent, "no node that responds has a copy of some recordings");
                }
                return;
            }
            let counts = (arrears.checked_rows, arrears.repairable.files);
            if counts != progress {
                progress = counts;
                deadline = Instant::now() + REJOIN_STALL;
            } else if Instant::now() >= deadline {
                tracing::error!(files = counts.1, "the repair of recordings makes no progress; starting without it");
                return;
            }
            tokio::time::sleep(REJOIN_POLL).await;
        }
    }

    async fn measure(&self) {
        let metrics = &self.node.metrics;
        let mut slot = 0_u8;
        loop {
            let has_drifted = self.stock.check().await;
            if has_drifted {
                // A damaged copy may have been replaced.
                self.holder.has_suspect.notify_one();
            }
            if self.holder.take_news() || has_drifted {
                self.chores.announce_restart();
            }
            tokio::time::sleep(self.node.world.until_next_tick(MEASURE_INTERVAL)).await;
            slot = slot.wrapping_add(1);
            let stock = self.sweeper.count(slot).await;
            let room = self.holder.room().await;
            let arrears = self.leader.own_arrears();
            let now_ms = self.node.world.clock.wall_ms();
            let lacking_ms =
                arrears.below_majority_since_ms.values().min().map_or(0, |since_ms| now_ms.saturating_sub(*since_ms));
            let counts = [
                ("files", stock.files),
                ("bytes", stock.bytes),
                ("damaged", self.holder.damaged_count()),
                ("incomplete", self.leader.incomplete()),
                ("below_majority", arrears.below_majority.files),
                ("below_majority_seconds", lacking_ms / 1_000),
                ("absent", arrears.absent),
                ("uncounted", arrears.is_partial.into()),
                ("unreplicated", arrears.unreplicated),
            ];
            let stubs = self.sweeper.stubs();
            let moved = [("moved_files", stubs.files), ("moved_bytes", stubs.bytes)];
            for (what, count) in counts.into_iter().chain(moved).chain(room.map(|bytes| ("room_bytes", bytes))) {
                metrics.recordings.with_label_values(&[what]).set(count as f64);
            }
            let exposed_ms = arrears.unreplicated_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
            metrics.recordings_exposure_seconds.set(exposed_ms as f64 / 1e3);
        }
    }
}
