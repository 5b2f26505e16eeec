//! From files to rows, on every node: removes the files that nothing needs, and hands over those that belong elsewhere.
//!
//! Invariant: a file is removed only if its row is deleted, if it has had no row for a day, or if all holders of its
//! slot have verified copies (for a stub: if all have reported theirs).

use super::holder::{BlobHolder, VerifyCopies};
use super::placement::{BucketId, SlotPlacement};
use super::reconcile::{BATCH_BLOBS_MAX, BlobReconciler, RepairTask};
use super::row_status::{self, RowStatus};
use crate::row::Blob;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::format::sealed_size;
use blobs::placement::holders;
use model::NodeId;
use parking_lot::Mutex;
use replica::Node;
use replica::backlog::{self, FileTotals, LeftoverFiles, ORPHAN_AGE_MS};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The intervals between sweeps: for a slot that this node holds, and for any other slot, which should be empty.
const HELD_SLOT_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
const FOREIGN_SLOT_INTERVAL: Duration = Duration::from_secs(600);
/// The time for which this node must see an old file without a row, by its monotonic clock. A file whose row is on the
/// way looks old too after the clock has jumped, or if the file system has another clock.
const ORPHAN_GRACE_PERIOD: Duration = Duration::from_secs(1_800);
/// The bounds of the backoff before a slot with leftovers is swept again.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(16);
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// The time for which fetched files are collected into a batch.
const CONFIRM_DELAY: Duration = Duration::from_millis(250);
/// The size at which a request for verification is full, and the time that it gets: a base, and more for each byte.
const VERIFY_BATCH_BYTES: u64 = 256 << 20;
const VERIFY_TIMEOUT_BASE: Duration = Duration::from_secs(5);
const VERIFY_BYTES_PER_SECOND: u64 = 10 << 20;

#[derive(Clone)]
struct SlotState {
    due: Instant,
    backoff: Duration,
    /// The files that have yet to be handed over; `None` until a complete sweep under the current topology.
    leftovers: Option<FileTotals>,
    /// The number of times that earlier sweeps were invalidated.
    generation: u64,
    files: FileTotals,
    stubs: FileTotals,
    /// The old files without rows, each with the time at which it was first seen so.
    orphans: BTreeMap<BlobName, Instant>,
}

struct SweeperState {
    /// The version of the control plane from which the following fields are derived.
    control_version: Option<u64>,
    epoch: Option<u64>,
    placement: SlotPlacement,
    buckets: BTreeSet<BucketId>,
    /// The time at which this node learnt of the placement, in Unix milliseconds.
    placement_since_ms: u64,
    slots: Vec<SlotState>,
    is_sweeping: bool,
}

pub(super) struct Sweeper {
    node: Arc<Node>,
    holder: Arc<BlobHolder>,
    reconciler: Arc<BlobReconciler>,
    state: Mutex<SweeperState>,
    sweep_requested: Notify,
}

impl Sweeper {
    pub(super) fn new(holder: Arc<BlobHolder>, reconciler: Arc<BlobReconciler>) -> Self {
        let slot = SlotState {
            due: Instant::now(),
            backoff: BACKOFF_MIN,
            leftovers: None,
            generation: 0,
            files: FileTotals::default(),
            stubs: FileTotals::default(),
            orphans: BTreeMap::new(),
        };
        let placement = SlotPlacement::default();
        let buckets = BTreeSet::new();
        let slots = vec![slot; 256];
        let state = SweeperState {
            control_version: None,
            epoch: None,
            placement,
            buckets,
            placement_since_ms: 0,
            slots,
            is_sweeping: false,
        };
        Self {
            node: Arc::clone(&holder.node),
            holder,
            reconciler,
            state: Mutex::new(state),
            sweep_requested: Notify::new(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        futures::join!(self.sweep_slots(), self.confirm_fetched());
    }

    /// Schedules these slots to be swept soon.
    pub(super) fn request_sweep(&self, slots: impl IntoIterator<Item = u8>) {
        let mut state = self.state.lock();
        let now = Instant::now();
        for slot in slots {
            let slot = &mut state.slots[usize::from(slot)];
            slot.due = slot.due.min(now);
            self.sweep_requested.notify_one();
        }
    }

    /// Returns `None` until this node has applied a topology of this epoch.
    pub(super) fn leftovers(&self, epoch: u64) -> Option<LeftoverFiles> {
        self.refresh();
        let state = self.state.lock();
        let mut leftovers = LeftoverFiles::default();
        for slot in &state.slots {
            leftovers.unchecked_slots += u16::from(slot.leftovers.is_none());
            leftovers.totals.add(slot.leftovers.unwrap_or_default());
        }
        (state.epoch >= Some(epoch)).then_some(leftovers)
    }

    pub(super) fn is_settled(&self) -> bool {
        let is_clean = self.leftovers(0) == Some(LeftoverFiles::default());
        let state = self.state.lock();
        let now = Instant::now();
        is_clean && !state.is_sweeping && state.slots.iter().all(|slot| slot.due > now)
    }

    /// Recounts the files of one slot, and returns the totals of all slots.
    pub(super) async fn recount(&self, slot: u8) -> FileTotals {
        self.list_and_count(slot).await;
        let mut sum = FileTotals::default();
        self.state.lock().slots.iter().for_each(|slot| sum.add(slot.files));
        sum
    }

    /// Returns the blobs for which the last listings had stubs.
    pub(super) fn stubs(&self) -> FileTotals {
        let mut sum = FileTotals::default();
        self.state.lock().slots.iter().for_each(|slot| sum.add(slot.stubs));
        sum
    }

    pub(super) async fn list_and_count(&self, slot: u8) -> Option<Vec<BlobInfo>> {
        let listed = self.holder.list(slot).await;
        let slot_entries =
            listed.inspect_err(|error| tracing::warn!(%error, slot, "cannot list recording files")).ok()?;
        let [mut files, mut stubs] = [FileTotals::default(); 2];
        slot_entries
            .iter()
            .for_each(|entry| if entry.is_stub { &mut stubs } else { &mut files }.add(FileTotals::single(entry.size)));
        let slot = &mut self.state.lock().slots[usize::from(slot)];
        slot.files = files;
        slot.stubs = stubs;
        Some(slot_entries)
    }

    /// Invalidates the sweeps of the slots in which a change of the control plane may have left files.
    fn refresh(&self) {
        let node = &*self.node;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let control = node.control();
        if state.control_version.replace(control.version) == Some(control.version) {
            return;
        }
        let buckets = backlog::stored_buckets(&control, node.region.id);
        let has_lost_bucket = !state.buckets.is_subset(&buckets);
        state.buckets = buckets;
        let mut has_moved = false;
        if state.epoch.replace(control.topology.epoch) != Some(control.topology.epoch) {
            let placement = SlotPlacement::from_topology(&control.topology, node.region.id);
            has_moved = placement != state.placement;
            state.placement = placement;
        }
        if has_moved {
            state.placement_since_ms = node.world.clock.wall_ms();
        }
        for (slot_index, slot) in (0..=u8::MAX).zip(&mut state.slots) {
            if has_lost_bucket || has_moved && state.placement.must_hand_over(node.local.id, slot_index) {
                slot.due = Instant::now();
                slot.backoff = BACKOFF_MIN;
                slot.leftovers = None;
                slot.generation += 1;
                self.sweep_requested.notify_one();
            }
        }
    }

    async fn sweep_slots(&self) {
        let mut changes = self.node.control.machine.subscribe();
        loop {
            self.refresh();
            match self.start_sweep() {
                Ok((slot, generation, hands_over_until_ms)) => {
                    let leftovers = self.sweep(slot, hands_over_until_ms).await;
                    self.finish_sweep(slot, generation, leftovers);
                }
                Err(due) => tokio::select! {
                    biased;
                    () = sleep_until(due) => {}
                    () = self.sweep_requested.notified() => {}
                    Ok(()) = changes.changed() => {}
                },
            }
        }
    }

    /// Returns the slot that is due, its generation, and the time up to which this node hands over even the files that
    /// it holds. If none is due, the error is the time at which the next one is.
    fn start_sweep(&self) -> Result<(u8, u64, Option<u64>), Instant> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let due_times = (0..=u8::MAX).zip(&state.slots).map(|(slot_index, slot)| (slot.due, slot_index));
        let (due, slot_index) = due_times.min().expect("there are 256 slots");
        if due > now {
            return Err(due);
        }
        state.is_sweeping = true;
        // Later uploads have gone to the other holders too, and would keep a busy node from ever leaving.
        let until_ms = (state.placement.leaving == Some(self.node.local.id)).then_some(state.placement_since_ms);
        let slot = &mut state.slots[usize::from(slot_index)];
        slot.due = now + HELD_SLOT_INTERVAL;
        Ok((slot_index, slot.generation, until_ms))
    }

    fn finish_sweep(&self, slot_index: u8, generation: u64, leftovers: Option<FileTotals>) {
        let is_holder = self.holder.is_holder(slot_index);
        let mut state = self.state.lock();
        state.is_sweeping = false;
        let slot = &mut state.slots[usize::from(slot_index)];
        if slot.generation != generation {
            return;
        }
        let is_clean = leftovers == Some(FileTotals::default());
        let delay = match (is_clean, is_holder) {
            (true, true) => HELD_SLOT_INTERVAL,
            (true, false) => FOREIGN_SLOT_INTERVAL,
            (false, _) => slot.backoff,
        };
        slot.backoff = if is_clean { BACKOFF_MIN } else { BACKOFF_MAX.min(2 * slot.backoff) };
        slot.due = slot.due.min(Instant::now() + delay);
        slot.leftovers = leftovers;
    }

    /// Returns the files that have yet to be handed over, or `None` if the status of some is unknown.
    async fn sweep(&self, slot: u8, hands_over_until_ms: Option<u64>) -> Option<FileTotals> {
        let slot_entries = self.list_and_count(slot).await?;
        let mut leftovers = FileTotals::default();
        let mut is_complete = true;
        let known_orphans = std::mem::take(&mut self.state.lock().slots[usize::from(slot)].orphans);
        for entries in slot_entries.chunks(BATCH_BLOBS_MAX) {
            let names: Vec<BlobName> = entries.iter().map(|entry| entry.name).collect();
            let mut statuses = row_status::load_statuses(&self.node, &names).await;
            let now_ms = self.node.world.clock.wall_ms();
            let is_holder = self.holder.is_holder(slot);
            let mut unneeded = Vec::new();
            let mut surplus = Vec::new();
            for entry in entries {
                let must_hand_over =
                    !is_holder || hands_over_until_ms.is_some_and(|until_ms| entry.written_ms <= until_ms);
                match statuses.remove(&entry.name) {
                    Some(RowStatus::Deleted) => unneeded.push(entry.name),
                    Some(RowStatus::Missing) if entry.written_ms + ORPHAN_AGE_MS < now_ms => {
                        match known_orphans.get(&entry.name).copied().unwrap_or_else(Instant::now) {
                            since if since.elapsed() >= ORPHAN_GRACE_PERIOD => unneeded.push(entry.name),
                            since => self.track_orphan(entry.name, since),
                        }
                    }
                    Some(RowStatus::Live(blob)) if must_hand_over => {
                        surplus.push(RepairTask::new(entry.name, blob, true))
                    }
                    Some(_) => {}
                    None => is_complete = false,
                }
            }
            let stubs = BTreeSet::from_iter(entries.iter().filter(|entry| entry.is_stub).map(|entry| entry.name));
            if unneeded.iter().any(|name| stubs.contains(name)) {
                is_complete &= self.holder.delete_stubs(&unneeded).await.is_ok();
            }
            self.holder.delete_or_defer(unneeded).await.ok()?;
            leftovers.add(self.hand_over(slot, surplus, &stubs).await?);
            sleep(BATCH_DELAY).await;
        }
        is_complete.then_some(leftovers)
    }

    fn track_orphan(&self, name: BlobName, since: Instant) {
        let slot = &mut self.state.lock().slots[usize::from(name.slot())];
        slot.orphans.insert(name, since);
        slot.due = slot.due.min(since + ORPHAN_GRACE_PERIOD);
    }

    /// Makes the holders of a slot fetch and verify blobs, and then removes them here. Returns the amount that is left.
    async fn hand_over(&self, slot: u8, mut tasks: Vec<RepairTask>, stubs: &BTreeSet<BlobName>) -> Option<FileTotals> {
        let node = &*self.node;
        let mut leftovers = FileTotals::default();
        if tasks.is_empty() {
            return Some(leftovers);
        }
        let holder_ids = holders(&node.topology(), node.region.id, slot);
        self.reconciler.reconcile_until_idle(&mut tasks).await;
        let complete = tasks.iter().filter(|task| task.health.is_complete);
        // Removing a stub loses no bytes, so the holders need not verify their copies first.
        let (mut stub_blobs, mut verified): (Vec<_>, Vec<_>) =
            complete.map(|task| (task.name, task.blob.clone())).partition(|(name, _)| stubs.contains(name));
        for holder in &holder_ids {
            if *holder != node.local.id {
                verified = self.verify(*holder, verified).await;
            }
        }
        // A stub may have been replaced by the only intact copy since the listing.
        if !stub_blobs.is_empty() {
            let are_stubs =
                self.holder.copies.has_stubs(stub_blobs.iter().map(|(name, _)| *name).collect()).await.ok()?;
            verified.extend(stub_blobs.drain(..).zip(are_stubs).filter(|(_, is_stub)| *is_stub).map(|(blob, _)| blob));
        }
        // Under two topologies, two nodes could each rely on the other's copy.
        (holders(&node.topology(), node.region.id, slot) == holder_ids).then_some(())?;
        let verified: Vec<BlobName> = verified.into_iter().map(|(name, _)| name).collect();
        for task in &tasks {
            // A damaged copy cannot be handed over. If it is the last one, the leader reports its blob as unavailable.
            if !verified.contains(&task.name) && !self.holder.is_damaged(task.name) {
                leftovers.add(FileTotals::single(sealed_size(task.blob.size)));
                if task.health.has_failed {
                    self.holder.add_suspect(task.name);
                }
            }
        }
        if !holder_ids.contains(&node.local.id) {
            self.holder.remove_now(verified).await.ok()?;
        }
        Some(leftovers)
    }

    /// Returns the blobs of which a holder has intact copies.
    async fn verify(&self, holder: NodeId, mut blobs: Vec<(BlobName, Blob)>) -> Vec<(BlobName, Blob)> {
        let mut intact = Vec::new();
        while !blobs.is_empty() {
            let mut request = VerifyCopies(Vec::new());
            let mut bytes = 0;
            while bytes < VERIFY_BATCH_BYTES
                && let Some(next) = blobs.pop()
            {
                bytes += next.1.size;
                request.0.push(next);
            }
            let time_limit = VERIFY_TIMEOUT_BASE + Duration::from_secs(bytes / VERIFY_BYTES_PER_SECOND);
            let Ok(Ok(results)) = timeout(time_limit, self.node.call(holder, &request)).await else { break };
            intact.extend(request.0.into_iter().zip(results).filter(|(_, is_intact)| *is_intact).map(|(blob, _)| blob));
        }
        intact
    }

    /// Removes fetched files whose rows were deleted meanwhile. The message about that may have come before the file.
    async fn confirm_fetched(&self) {
        loop {
            self.holder.copy_fetched.notified().await;
            sleep(CONFIRM_DELAY).await;
            loop {
                let names = self.holder.unconfirmed_fetches(BATCH_BLOBS_MAX);
                if names.is_empty() {
                    break;
                }
                let statuses = row_status::load_statuses(&self.node, &names).await;
                let mut deleted = Vec::new();
                for name in &names {
                    match statuses.get(name) {
                        Some(RowStatus::Deleted) => deleted.push(*name),
                        Some(_) if self.holder.is_holder(name.slot()) => {}
                        _ => self.request_sweep([name.slot()]),
                    }
                }
                // The next sweep removes them if this fails.
                let _ = self.holder.delete_or_defer(deleted).await;
                self.holder.confirm_fetches(&names);
            }
        }
    }
}
