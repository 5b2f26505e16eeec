//! This node as a holder of copies: it reports which it has, fetches missing ones, and tracks the damaged ones.
//!
//! Invariant: a copy that is known to be damaged, or a stub whose object could not be verified, is never reported as
//! present.

mod stubs;

use crate::copies::{Copies, VerifyOutcome};
use crate::defects;
use crate::row::Blob;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::placement::holders;
use futures::future::join_all;
use model::{RegionId, TenantId};
use parking_lot::Mutex;
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::wait::run_blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use transport::Peer;

/// The largest number of names in each list. The sender retries a fetch that does not fit; other names are left to the
/// next sweep or scrub.
const NAMES_MAX: usize = 8_192;
/// The number of concurrent fetches in each lane. The first lane is for passes, and the second for new blobs, which
/// must not wait behind a pass.
const WORKERS_PER_LANE: [usize; 2] = [4, 8];
/// The time for which a request waits for its fetches.
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// The interval at which the pins of deleted files are checked.
const PIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Asks whether a node has these files, not known to be damaged. `None` means that it cannot or may not say.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct HasCopies(pub(super) Vec<BlobName>);

impl Call for HasCopies {
    const NAME: &'static str = "recordings.look";
    const TIMEOUT: Duration = Duration::from_secs(3);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<Option<bool>>;
}

/// Asks a node to fetch missing copies. Only a planted defect sends it to another region.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchCopies {
    pub(super) blobs: Vec<(BlobName, Blob)>,
    pub(super) is_urgent: bool,
}

/// The state of one node's copy. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CopyState {
    Present,
    Missing,
    Fetching,
    Failed,
    /// The fetch is over. Another request may have received its failure, so the sender has to check the result.
    Finished,
}

impl Call for FetchCopies {
    const NAME: &'static str = "recordings.ensure";
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<CopyState>;
}

/// Asks whether a node is a holder of these blobs, and its copies match their hashes.
#[derive(Serialize, Deserialize)]
pub(super) struct VerifyCopies(pub(super) Vec<(BlobName, Blob)>);

impl Call for VerifyCopies {
    const NAME: &'static str = "recordings.verify";
    const TIMEOUT: Duration = Duration::from_secs(600);
    type Response = Vec<bool>;
}

/// Asks a node to check copies that others keep failing to fetch.
#[derive(Serialize, Deserialize)]
pub(super) struct SuspectCopies(pub(super) Vec<BlobName>);

impl Call for SuspectCopies {
    const NAME: &'static str = "recordings.doubt";
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

#[derive(Default)]
struct HolderState {
    is_running: bool,
    /// The fetches that have not started, by lane; the second lane has the urgent ones.
    fetch_queues: [VecDeque<(BlobName, Blob)>; 2],
    /// The fetches that wait or run.
    fetching: BTreeSet<BlobName>,
    /// The failures that no request has received yet.
    failed: BTreeSet<BlobName>,
    /// The fetched files whose rows must be read again: a deletion may have overtaken the fetch.
    fetched: BTreeSet<BlobName>,
    damaged: BTreeSet<BlobName>,
    /// The damaged copies that a fetch has failed to replace.
    unreplaced: BTreeSet<BlobName>,
    /// Whether the leaders must check again: a damaged copy cannot be replaced, or somebody has put a good one there.
    needs_recheck: bool,
    /// The damaged copies that are stubs.
    lost_objects: BTreeSet<BlobName>,
    /// The stubs whose objects could not be read at their last check. They must not count as intact.
    unverified: BTreeSet<BlobName>,
    /// The files whose rows are deleted, and that downloads still read, or whose objects have yet to be removed.
    deferred_deletions: BTreeSet<BlobName>,
    /// The failure of the last attempt to remove objects.
    removal_error: Option<String>,
    /// The copies to check or replace. The flag is set while a copy's damage is not yet recorded in the audit log.
    suspected: BTreeMap<BlobName, bool>,
}

pub(super) struct BlobHolder {
    pub(super) node: Arc<Node>,
    pub(super) copies: Arc<Copies>,
    state: Mutex<HolderState>,
    fetch_queued: [Notify; 2],
    /// Notifies after each fetch.
    fetch_finished: watch::Sender<()>,
    pub(super) copy_fetched: Notify,
    pub(super) suspect_added: Notify,
    deletion_deferred: Notify,
}

pub(super) fn register(calls: &mut CallRegistry, holder: &Arc<BlobHolder>) {
    calls.register(holder, |holder, peer: Peer, HasCopies(names)| async move {
        holder.has_copies(names, peer.region).await
    });
    calls.register(holder, |holder, peer: Peer, request: FetchCopies| async move {
        holder.handle_fetch(request, peer.region).await
    });
    calls.register(holder, |holder, peer: Peer, SuspectCopies(names)| async move {
        for name in names {
            if holder.may_receive(name.tenant, peer.region) {
                holder.add_suspect(name);
            }
        }
        Some(())
    });
    calls.register(holder, |holder, _: Peer, VerifyCopies(blobs)| async move {
        let mut results = Vec::new();
        for (name, blob) in blobs {
            results
                .push(holder.is_holder(name.slot()) && holder.verify_copy(name, &blob).await == VerifyOutcome::Intact);
        }
        Some(results)
    });
}

impl BlobHolder {
    pub(super) fn new(node: Arc<Node>, copies: Arc<Copies>) -> Self {
        let fetch_queued = [Notify::new(), Notify::new()];
        let fetch_finished = watch::Sender::new(());
        let copy_fetched = Notify::new();
        let suspect_added = Notify::new();
        Self {
            node,
            copies,
            state: Mutex::default(),
            fetch_queued,
            fetch_finished,
            copy_fetched,
            suspect_added,
            deletion_deferred: Notify::new(),
        }
    }

    /// Fetches until the node stops.
    pub(super) async fn run(&self) {
        self.state.lock().is_running = true;
        let mut workers = Vec::new();
        for (lane, count) in WORKERS_PER_LANE.into_iter().enumerate() {
            for _ in 0..count {
                workers.push(self.run_fetch_worker(lane));
            }
        }
        futures::join!(join_all(workers), self.run_deferred_deletions());
    }

    async fn run_deferred_deletions(&self) {
        loop {
            self.deletion_deferred.notified().await;
            tokio::time::sleep(PIN_POLL_INTERVAL).await;
            let names = Vec::from_iter(std::mem::take(&mut self.state.lock().deferred_deletions));
            // The next sweep removes them if this fails.
            let _ = self.delete_stubs(&names).await;
            let _ = self.delete_or_defer(names).await;
        }
    }

    async fn run_fetch_worker(&self, lane: usize) {
        loop {
            let next = self.state.lock().fetch_queues[lane].pop_front();
            let Some((name, blob)) = next else {
                self.fetch_queued[lane].notified().await;
                continue;
            };
            let is_adopted =
                self.copies.is_offloaded(name).await && self.create_stub(name, &blob).await.unwrap_or(false);
            let fetched = if is_adopted { Ok(()) } else { self.copies.fetch(name, &blob).await };
            self.finish_fetch(
                name,
                fetched.inspect_err(|error| tracing::debug!(%error, %name, "cannot fetch recording copy")).is_ok(),
            );
            // A fetch may fail without ever waiting.
            tokio::task::yield_now().await;
        }
    }

    fn finish_fetch(&self, name: BlobName, is_stored: bool) {
        let mut state = self.state.lock();
        state.fetching.remove(&name);
        let outcomes = if is_stored { &mut state.fetched } else { &mut state.failed };
        if outcomes.len() >= NAMES_MAX {
            outcomes.pop_first();
        }
        outcomes.insert(name);
        if is_stored {
            state.unverified.remove(&name);
            self.count_repair(if state.damaged.remove(&name) { "replaced" } else { "fetched" });
            self.copy_fetched.notify_one();
        } else if state.damaged.contains(&name) {
            state.needs_recheck |= state.unreplaced.insert(name);
        }
        self.fetch_finished.send_replace(());
    }

    /// Queues a fetch unless there is one. Returns `false` if the queue is full.
    pub(super) fn enqueue_fetch(&self, name: BlobName, blob: Blob, is_urgent: bool) -> bool {
        let mut state = self.state.lock();
        let lane = usize::from(is_urgent);
        if state.fetch_queues[lane].len() < NAMES_MAX && state.fetching.insert(name) {
            state.failed.remove(&name);
            state.fetch_queues[lane].push_back((name, blob));
            self.fetch_queued[lane].notify_one();
        }
        state.fetching.contains(&name)
    }

    async fn handle_fetch(
        &self,
        FetchCopies { blobs, is_urgent }: FetchCopies,
        from: RegionId,
    ) -> Option<Vec<CopyState>> {
        let local_region = self.node.region.id;
        let has_defect = self.node.home_group().machine.has_defect(defects::BYTES_ABROAD);
        (self.is_running() && self.copies.files().is_some() && (from == local_region || has_defect)).then_some(())?;
        let mut fetch_finished = self.fetch_finished.subscribe();
        let mut queued = Vec::<Option<BlobName>>::new();
        for (name, blob) in blobs {
            let is_allowed = has_defect || name.is_archive() || self.may_receive(name.tenant, local_region);
            // A failure that outlasted the previous request is reported first, so that another holder is tried.
            let has_failed = self.state.lock().failed.remove(&name);
            queued.push((is_allowed && !has_failed && self.enqueue_fetch(name, blob, is_urgent)).then_some(name));
        }
        let _ = tokio::time::timeout(FETCH_WAIT, async {
            while self.is_fetching_any(&queued) && fetch_finished.changed().await.is_ok() {}
        })
        .await;
        let mut state = self.state.lock();
        let copy_state = |name: Option<BlobName>| match name {
            Some(name) if state.fetching.contains(&name) => CopyState::Fetching,
            Some(name) if !state.failed.remove(&name) => CopyState::Finished,
            _ => CopyState::Failed,
        };
        Some(queued.into_iter().map(copy_state).collect())
    }

    fn is_fetching_any(&self, names: &[Option<BlobName>]) -> bool {
        let state = self.state.lock();
        names.iter().flatten().any(|name| state.fetching.contains(name))
    }

    async fn has_copies(&self, names: Vec<BlobName>, from: RegionId) -> Option<Vec<Option<bool>>> {
        let Some(files) = self.copies.files().cloned() else { return Some(vec![Some(false); names.len()]) };
        let is_local = from == self.node.region.id;
        // Another region may remove its own copies because of this response, so stubs count only while their store
        // works.
        let counts_stubs = is_local || self.copies.object_storage().is_some_and(|storage| !storage.is_failing());
        let has_copy = move |name| match files.open(name).ok()? {
            Some(file) => (counts_stubs || !file.is_stub()).then_some(true),
            None => Some(false),
        };
        let results =
            run_blocking(move || Vec::from_iter(names.into_iter().map(|name| (name, has_copy(name))))).await.ok()?;
        let to_response = |(name, has_copy): (BlobName, Option<bool>)| {
            let has_copy = if self.is_damaged(name) { Some(false) } else { has_copy };
            has_copy.filter(|_| !self.is_unverified(name)).filter(|_| is_local || self.may_receive(name.tenant, from))
        };
        Some(results.into_iter().map(to_response).collect())
    }

    fn may_receive(&self, tenant: TenantId, region: RegionId) -> bool {
        let control = self.node.control();
        control.tenants.get(&tenant).is_some_and(|owner| control.topology.replicates_to(owner, region))
    }

    pub(super) fn is_holder(&self, slot: u8) -> bool {
        holders(&self.node.topology(), self.node.region.id, slot).contains(&self.node.local.id)
    }

    /// Compares the local copy with its hash. A damaged one is replaced soon, and an unknown one is checked again.
    pub(super) async fn verify_copy(&self, name: BlobName, blob: &Blob) -> VerifyOutcome {
        // A file that cannot be read is as good as a damaged one.
        let outcome = self.copies.verify(name, blob).await.unwrap_or(VerifyOutcome::Damaged);
        let mut state = self.state.lock();
        if outcome == VerifyOutcome::Unknown {
            state.unverified.insert(name);
            drop(state);
            self.add_suspect(name);
            return outcome;
        }
        state.needs_recheck |= state.unverified.remove(&name);
        if matches!(outcome, VerifyOutcome::Intact | VerifyOutcome::Missing) {
            state.needs_recheck |= state.damaged.remove(&name) && outcome == VerifyOutcome::Intact;
        } else if state.damaged.len() < NAMES_MAX && state.damaged.insert(name) {
            state.lost_objects.extend((outcome == VerifyOutcome::ObjectLost).then_some(name));
            tracing::error!(%name, "a copy of a file is damaged");
            self.count_repair("damaged");
            state.suspected.insert(name, true);
            self.suspect_added.notify_one();
        }
        outcome
    }

    pub(super) fn take_needs_recheck(&self) -> bool {
        let state = &mut *self.state.lock();
        state.unreplaced.retain(|name| state.damaged.contains(name));
        std::mem::take(&mut state.needs_recheck)
    }

    pub(super) fn add_suspect(&self, name: BlobName) {
        let mut state = self.state.lock();
        if state.suspected.len() < NAMES_MAX && !state.suspected.contains_key(&name) {
            state.suspected.insert(name, false);
            self.suspect_added.notify_one();
        }
    }

    pub(super) fn suspects(&self) -> Vec<BlobName> {
        self.state.lock().suspected.keys().copied().collect()
    }

    pub(super) fn is_unaudited(&self, name: BlobName) -> bool {
        self.state.lock().suspected.get(&name) == Some(&true)
    }

    pub(super) fn mark_audited(&self, name: BlobName) {
        self.state.lock().suspected.insert(name, false);
    }

    /// Stops suspecting a copy that is intact or no longer needed, unless its damage is still to be recorded in the
    /// audit log.
    pub(super) fn clear_suspect(&self, name: BlobName) {
        let mut state = self.state.lock();
        if state.suspected.get(&name) == Some(&false) {
            state.suspected.remove(&name);
            state.damaged.remove(&name);
            state.unverified.remove(&name);
        }
    }

    pub(super) fn unconfirmed_fetches(&self, limit: usize) -> Vec<BlobName> {
        self.state.lock().fetched.iter().copied().take(limit).collect()
    }

    pub(super) fn confirm_fetches(&self, names: &[BlobName]) {
        let mut state = self.state.lock();
        for name in names {
            state.fetched.remove(name);
        }
    }

    pub(super) async fn list(&self, slot: u8) -> io::Result<Vec<BlobInfo>> {
        let Some(files) = self.copies.files().cloned() else { return Ok(Vec::new()) };
        run_blocking(move || files.list(slot)).await.map_err(|cause| io::Error::other(cause.to_string()))?
    }

    pub(super) async fn free_bytes(&self) -> Option<u64> {
        let files = self.copies.files().cloned()?;
        run_blocking(move || files.free_bytes()).await.ok()?.ok()
    }

    /// Removes files that no row needs any more, either now or when their downloads have ended. A stub is removed only
    /// after its object, so that a crash cannot leave the object behind.
    pub(super) async fn delete_or_defer(&self, names: Vec<BlobName>) -> io::Result<()> {
        let are_stubs = self.copies.has_stubs(names.clone()).await.unwrap_or_default();
        let mut removable = Vec::new();
        for (name, is_stub) in names.into_iter().zip(are_stubs.into_iter().chain(std::iter::repeat(false))) {
            if is_stub || self.is_pinned(name) {
                let deferred = &mut self.state.lock().deferred_deletions;
                deferred.extend((!is_stub || deferred.len() < NAMES_MAX).then_some(name));
                self.deletion_deferred.notify_one();
            } else {
                removable.push(name);
            }
        }
        self.remove_now(removable).await
    }

    fn is_pinned(&self, name: BlobName) -> bool {
        self.copies.is_pinned(name) && self.may_receive(name.tenant, self.node.region.id)
    }

    pub(super) async fn remove_now(&self, names: Vec<BlobName>) -> io::Result<()> {
        let Some(files) = self.copies.files().cloned().filter(|_| !names.is_empty()) else { return Ok(()) };
        let remove = move || names.iter().try_for_each(|name| files.remove(*name)).map(|()| names);
        let removed = run_blocking(remove).await.map_err(|cause| io::Error::other(cause.to_string()))?;
        let removed = removed.inspect_err(|error| tracing::warn!(%error, "cannot remove recording file"))?;
        let mut state = self.state.lock();
        for name in removed {
            state.damaged.remove(&name);
            state.unverified.remove(&name);
        }
        Ok(())
    }

    pub(super) fn is_damaged(&self, name: BlobName) -> bool {
        self.state.lock().damaged.contains(&name)
    }

    pub(super) fn is_fetching(&self, name: BlobName) -> bool {
        self.state.lock().fetching.contains(&name)
    }

    pub(super) fn damaged_count(&self) -> u64 {
        self.count_unless_abandoned(&self.state.lock().damaged)
    }

    /// Counts files, except those whose loss was accepted: nobody can replace them.
    fn count_unless_abandoned(&self, names: &BTreeSet<BlobName>) -> u64 {
        let control = self.node.control();
        names.iter().filter(|name| !control.is_file_loss_accepted(name.tenant, name.id.0)).count() as u64
    }

    pub(super) fn is_running(&self) -> bool {
        self.state.lock().is_running
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.fetching.is_empty()
            && state.fetched.is_empty()
            && state.deferred_deletions.is_empty()
            && state.suspected.is_empty()
            && !self.copies.is_receiving()
    }

    fn count_repair(&self, label: &str) {
        self.node.metrics.recording_repairs.with_label_values(&[label]).inc();
    }
}
