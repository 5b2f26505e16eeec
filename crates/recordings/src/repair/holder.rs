//! This node as a holder of copies: it reports which it has, fetches missing ones, and tracks the damaged ones.
//!
//! Invariant: a copy that is known to be damaged, or a stub whose object could not be verified, is never reported as
//! present.

mod stubs;

use crate::copies::{Copies, Verdict};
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
/// The number of fetches that run at once: for passes, and for new blobs, which must not wait behind those.
const FETCHES_AT_ONCE: [usize; 2] = [4, 8];
/// The time for which a request waits for its fetches.
const FETCH_WAIT: Duration = Duration::from_secs(1);
/// The interval at which the pins of deleted files are checked.
const PIN_POLL: Duration = Duration::from_secs(1);

/// Asks whether a node has these files, not known to be damaged. `None` means that it cannot or may not say.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Look(pub(super) Vec<BlobName>);

impl Call for Look {
    const NAME: &'static str = "recordings.look";
    const TIMEOUT: Duration = Duration::from_secs(3);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<Option<bool>>;
}

/// Asks a node to fetch missing copies. Only a planted defect sends it to another region.
#[derive(Serialize, Deserialize)]
pub(super) struct Fetch {
    pub(super) blobs: Vec<(BlobName, Blob)>,
    pub(super) is_urgent: bool,
}

/// The state of one node's copy. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Held {
    Present,
    Absent,
    Fetching,
    Failed,
    /// The fetch is over. Another request may have received its failure, so the sender has to check the result.
    Ended,
}

impl Call for Fetch {
    const NAME: &'static str = "recordings.ensure";
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<Held>;
}

/// Asks whether a node is a holder of these blobs, and its copies match their hashes.
#[derive(Serialize, Deserialize)]
pub(super) struct Verify(pub(super) Vec<(BlobName, Blob)>);

impl Call for Verify {
    const NAME: &'static str = "recordings.verify";
    const TIMEOUT: Duration = Duration::from_secs(600);
    type Response = Vec<bool>;
}

/// Asks a node to check copies that others keep failing to fetch.
#[derive(Serialize, Deserialize)]
pub(super) struct Doubt(pub(super) Vec<BlobName>);

impl Call for Doubt {
    const NAME: &'static str = "recordings.doubt";
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

#[derive(Default)]
struct State {
    is_running: bool,
    /// The fetches that have not started, by lane; the second lane has the urgent ones.
    waiting: [VecDeque<(BlobName, Blob)>; 2],
    /// The fetches that wait or run.
    fetching: BTreeSet<BlobName>,
    /// The failures that no request has received yet.
    failed: BTreeSet<BlobName>,
    /// The fetched files whose rows must be read again: a deletion may have overtaken the fetch.
    fetched: BTreeSet<BlobName>,
    damaged: BTreeSet<BlobName>,
    /// The damaged ones that a fetch has failed to replace.
    unreplaced: BTreeSet<BlobName>,
    /// Whether the leaders must check again: a damaged copy cannot be replaced, or somebody has put a good one there.
    has_news: bool,
    /// The damaged ones that are stubs.
    lost_objects: BTreeSet<BlobName>,
    /// The stubs whose objects could not be read at their last check. They must not count as intact.
    unverified: BTreeSet<BlobName>,
    /// The files whose rows are deleted, and that downloads still read, or whose objects have yet to be removed.
    deferred: BTreeSet<BlobName>,
    /// The failure of the last attempt to remove objects.
    removal_error: Option<String>,
    /// The copies to check or replace, each with whether the audit log has yet to get its damage.
    suspected: BTreeMap<BlobName, bool>,
}

pub(super) struct Holder {
    pub(super) node: Arc<Node>,
    pub(super) copies: Arc<Copies>,
    state: Mutex<State>,
    queued: [Notify; 2],
    /// Notifies after each fetch.
    ended: watch::Sender<()>,
    pub(super) has_fetched: Notify,
    pub(super) has_suspect: Notify,
    has_deferred: Notify,
}

pub(super) fn register(calls: &mut CallRegistry, holder: &Arc<Holder>) {
    calls.register(holder, |holder, peer: Peer, Look(names)| async move { holder.look(names, peer.region).await });
    calls
        .register(holder, |holder, peer: Peer, request: Fetch| async move { holder.fetch(request, peer.region).await });
    calls.register(holder, |holder, peer: Peer, Doubt(names)| async move {
        for name in names {
            if holder.receives(name.tenant, peer.region) {
                holder.suspect(name);
            }
        }
        Some(())
    });
    calls.register(holder, |holder, _: Peer, Verify(blobs)| async move {
        let mut results = Vec::new();
        for (name, blob) in blobs {
            results.push(holder.is_holder(name.slot()) && holder.inspect(name, &blob).await == Verdict::Intact);
        }
        Some(results)
    });
}

impl Holder {
    pub(super) fn new(node: Arc<Node>, copies: Arc<Copies>) -> Self {
        let queued = [Notify::new(), Notify::new()];
        let ended = watch::Sender::new(());
        let has_fetched = Notify::new();
        let has_suspect = Notify::new();
        Self {
            node,
            copies,
            state: Mutex::default(),
            queued,
            ended,
            has_fetched,
            has_suspect,
            has_deferred: Notify::new(),
        }
    }

    /// Fetches until the node stops.
    pub(super) async fn run(&self) {
        self.state.lock().is_running = true;
        let mut workers = Vec::new();
        for (lane, count) in FETCHES_AT_ONCE.into_iter().enumerate() {
            for _ in 0..count {
                workers.push(self.work(lane));
            }
        }
        futures::join!(join_all(workers), self.delete_deferred());
    }

    async fn delete_deferred(&self) {
        loop {
            self.has_deferred.notified().await;
            tokio::time::sleep(PIN_POLL).await;
            let names = Vec::from_iter(std::mem::take(&mut self.state.lock().deferred));
            // The next sweep removes them if this fails.
            let _ = self.delete_stubs(&names).await;
            let _ = self.delete(names).await;
        }
    }

    async fn work(&self, lane: usize) {
        loop {
            let next = self.state.lock().waiting[lane].pop_front();
            let Some((name, blob)) = next else {
                self.queued[lane].notified().await;
                continue;
            };
            let is_adopted = self.copies.is_moved_out(name).await && self.adopt(name, &blob).await.unwrap_or(false);
            let fetched = if is_adopted { Ok(()) } else { self.copies.fetch(name, &blob).await };
            self.end_fetch(
                name,
                fetched.inspect_err(|error| tracing::debug!(%error, %name, "cannot fetch recording copy")).is_ok(),
            );
            // A fetch may fail without ever waiting.
            tokio::task::yield_now().await;
        }
    }

    fn end_fetch(&self, name: BlobName, is_stored: bool) {
        let mut state = self.state.lock();
        state.fetching.remove(&name);
        let outcomes = if is_stored { &mut state.fetched } else { &mut state.failed };
        if outcomes.len() >= NAMES_MAX {
            outcomes.pop_first();
        }
        outcomes.insert(name);
        if is_stored {
            state.unverified.remove(&name);
            self.count(if state.damaged.remove(&name) { "replaced" } else { "fetched" });
            self.has_fetched.notify_one();
        } else if state.damaged.contains(&name) {
            state.has_news |= state.unreplaced.insert(name);
        }
        self.ended.send_replace(());
    }

    /// Queues a fetch unless there is one. Returns `false` if the queue is full.
    pub(super) fn enqueue(&self, name: BlobName, blob: Blob, is_urgent: bool) -> bool {
        let mut state = self.state.lock();
        let lane = usize::from(is_urgent);
        if state.waiting[lane].len() < NAMES_MAX && state.fetching.insert(name) {
            state.failed.remove(&name);
            state.waiting[lane].push_back((name, blob));
            self.queued[lane].notify_one();
        }
        state.fetching.contains(&name)
    }

    async fn fetch(&self, Fetch { blobs, is_urgent }: Fetch, from: RegionId) -> Option<Vec<Held>> {
        let here = self.node.region.id;
        let is_planted = self.node.home_group().machine.has_defect(defects::BYTES_ABROAD);
        (self.is_running() && self.copies.files().is_some() && (from == here || is_planted)).then_some(())?;
        let mut ended = self.ended.subscribe();
        let mut queued = Vec::<Option<BlobName>>::new();
        for (name, blob) in blobs {
            let is_allowed = is_planted || name.is_archive() || self.receives(name.tenant, here);
            // A failure that outlasted the previous request is reported first, so that another holder is tried.
            let has_failed = self.state.lock().failed.remove(&name);
            queued.push((is_allowed && !has_failed && self.enqueue(name, blob, is_urgent)).then_some(name));
        }
        let _ = tokio::time::timeout(FETCH_WAIT, async {
            while self.is_fetching_any(&queued) && ended.changed().await.is_ok() {}
        })
        .await;
        let mut state = self.state.lock();
        let held = |name: Option<BlobName>| match name {
            Some(name) if state.fetching.contains(&name) => Held::Fetching,
            Some(name) if !state.failed.remove(&name) => Held::Ended,
            _ => Held::Failed,
        };
        Some(queued.into_iter().map(held).collect())
    }

    fn is_fetching_any(&self, names: &[Option<BlobName>]) -> bool {
        let state = self.state.lock();
        names.iter().flatten().any(|name| state.fetching.contains(name))
    }

    async fn look(&self, names: Vec<BlobName>, from: RegionId) -> Option<Vec<Option<bool>>> {
        let Some(files) = self.copies.files().cloned() else { return Some(vec![Some(false); names.len()]) };
        let is_local = from == self.node.region.id;
        // Another region may remove its own copies because of this response, so stubs count only while their store
        // works.
        let counts_stubs = is_local || self.copies.object_storage().is_some_and(|storage| !storage.is_failing());
        let has = move |name| match files.open(name).ok()? {
            Some(file) => (counts_stubs || !file.is_stub()).then_some(true),
            None => Some(false),
        };
        let found = run_blocking(move || Vec::from_iter(names.into_iter().map(|name| (name, has(name))))).await.ok()?;
        let tell = |(name, has): (BlobName, Option<bool>)| {
            let has = if self.is_damaged(name) { Some(false) } else { has };
            has.filter(|_| !self.is_unverified(name)).filter(|_| is_local || self.receives(name.tenant, from))
        };
        Some(found.into_iter().map(tell).collect())
    }

    fn receives(&self, tenant: TenantId, region: RegionId) -> bool {
        let control = self.node.control();
        control.tenants.get(&tenant).is_some_and(|owner| control.topology.replicates_to(owner, region))
    }

    pub(super) fn is_holder(&self, slot: u8) -> bool {
        holders(&self.node.topology(), self.node.region.id, slot).contains(&self.node.local.id)
    }

    /// Compares the local copy with its hash. A damaged one is replaced soon, and an unknown one is checked again.
    pub(super) async fn inspect(&self, name: BlobName, blob: &Blob) -> Verdict {
        // A file that cannot be read is as good as a damaged one.
        let verdict = self.copies.verify(name, blob).await.unwrap_or(Verdict::Damaged);
        let mut state = self.state.lock();
        if verdict == Verdict::Unknown {
            state.unverified.insert(name);
            drop(state);
            self.suspect(name);
            return verdict;
        }
        state.has_news |= state.unverified.remove(&name);
        if matches!(verdict, Verdict::Intact | Verdict::Absent) {
            state.has_news |= state.damaged.remove(&name) && verdict == Verdict::Intact;
        } else if state.damaged.len() < NAMES_MAX && state.damaged.insert(name) {
            state.lost_objects.extend((verdict == Verdict::ObjectLost).then_some(name));
            tracing::error!(%name, "a copy of a file is damaged");
            self.count("damaged");
            state.suspected.insert(name, true);
            self.has_suspect.notify_one();
        }
        verdict
    }

    pub(super) fn take_news(&self) -> bool {
        let state = &mut *self.state.lock();
        state.unreplaced.retain(|name| state.damaged.contains(name));
        std::mem::take(&mut state.has_news)
    }

    pub(super) fn suspect(&self, name: BlobName) {
        let mut state = self.state.lock();
        if state.suspected.len() < NAMES_MAX && !state.suspected.contains_key(&name) {
            state.suspected.insert(name, false);
            self.has_suspect.notify_one();
        }
    }

    pub(super) fn suspects(&self) -> Vec<BlobName> {
        self.state.lock().suspected.keys().copied().collect()
    }

    pub(super) fn is_unaudited(&self, name: BlobName) -> bool {
        self.state.lock().suspected.get(&name) == Some(&true)
    }

    pub(super) fn note_audited(&self, name: BlobName) {
        self.state.lock().suspected.insert(name, false);
    }

    /// Stops suspecting a copy that is intact or no longer needed, once the audit log has its damage.
    pub(super) fn acquit(&self, name: BlobName) {
        let mut state = self.state.lock();
        if state.suspected.get(&name) == Some(&false) {
            state.suspected.remove(&name);
            state.damaged.remove(&name);
            state.unverified.remove(&name);
        }
    }

    pub(super) fn fetched(&self, limit: usize) -> Vec<BlobName> {
        self.state.lock().fetched.iter().copied().take(limit).collect()
    }

    pub(super) fn confirm(&self, names: &[BlobName]) {
        let mut state = self.state.lock();
        for name in names {
            state.fetched.remove(name);
        }
    }

    pub(super) async fn list(&self, slot: u8) -> io::Result<Vec<BlobInfo>> {
        let Some(files) = self.copies.files().cloned() else { return Ok(Vec::new()) };
        run_blocking(move || files.list(slot)).await.map_err(|problem| io::Error::other(problem.to_string()))?
    }

    pub(super) async fn room(&self) -> Option<u64> {
        let files = self.copies.files().cloned()?;
        run_blocking(move || files.free_bytes()).await.ok()?.ok()
    }

    /// Removes files that no row needs any more: now, or when their downloads have ended. A stub stays until its object
    /// is gone, so that no crash forgets that.
    pub(super) async fn delete(&self, names: Vec<BlobName>) -> io::Result<()> {
        let are_stubs = self.copies.has_stubs(names.clone()).await.unwrap_or_default();
        let mut free = Vec::new();
        for (name, is_stub) in names.into_iter().zip(are_stubs.into_iter().chain(std::iter::repeat(false))) {
            if is_stub || self.is_pinned(name) {
                let deferred = &mut self.state.lock().deferred;
                deferred.extend((!is_stub || deferred.len() < NAMES_MAX).then_some(name));
                self.has_deferred.notify_one();
            } else {
                free.push(name);
            }
        }
        self.remove(free).await
    }

    fn is_pinned(&self, name: BlobName) -> bool {
        self.copies.is_pinned(name) && self.receives(name.tenant, self.node.region.id)
    }

    pub(super) async fn remove(&self, names: Vec<BlobName>) -> io::Result<()> {
        let Some(files) = self.copies.files().cloned().filter(|_| !names.is_empty()) else { return Ok(()) };
        let remove = move || names.iter().try_for_each(|name| files.remove(*name)).map(|()| names);
        let removed = run_blocking(remove).await.map_err(|problem| io::Error::other(problem.to_string()))?;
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
        self.count_wanted(&self.state.lock().damaged)
    }

    /// Counts files, except those whose loss was accepted: nobody can replace them.
    fn count_wanted(&self, names: &BTreeSet<BlobName>) -> u64 {
        let control = self.node.control();
        names.iter().filter(|name| !control.is_file_abandoned(name.tenant, name.id.0)).count() as u64
    }

    pub(super) fn is_running(&self) -> bool {
        self.state.lock().is_running
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.fetching.is_empty()
            && state.fetched.is_empty()
            && state.deferred.is_empty()
            && state.suspected.is_empty()
            && !self.copies.is_receiving()
    }

    fn count(&self, what: &str) {
        self.node.metrics.recording_repairs.with_label_values(&[what]).inc();
    }
}
