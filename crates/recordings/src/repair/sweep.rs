//! From files to rows, on every node: removes the files that nothing needs, and hands over those that belong elsewhere.
//!
//! Invariant: a file is removed only if its row is deleted, if it has had no row for a day, or if all holders of its
//! slot have verified copies (for a stub: if all have reported theirs).

use super::fate::{self, Fate};
use super::holder::{Holder, Verify};
use super::mend::{BATCH, Mender, Need};
use super::placement::{Bucket, Placement};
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

/// The interval between two sweeps of a slot that this node holds, and of another one, which should be empty.
const HELD_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
const FOREIGN_INTERVAL: Duration = Duration::from_secs(600);
/// The time for which this node must see an old file without a row, by its monotonic clock. A file whose row is on the
/// way looks old too after the clock has jumped, or if the file system has another clock.
const ORPHAN_WAIT: Duration = Duration::from_secs(1_800);
/// The bounds of the backoff before a slot with leftovers is swept again.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(16);
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// The time for which fetched files are collected into a batch.
const GATHER: Duration = Duration::from_millis(250);
/// The size at which a request for verification is full, and the time that it gets: a base, and more for each byte.
const VERIFY_BYTES: u64 = 256 << 20;
const VERIFY_WAIT: Duration = Duration::from_secs(5);
const VERIFY_BYTES_PER_SECOND: u64 = 10 << 20;

#[derive(Clone)]
struct Slot {
    due: Instant,
    pause: Duration,
    /// The files that have yet to be handed over; `None` until a complete sweep under the current topology.
    left: Option<FileTotals>,
    /// The number of times that earlier sweeps were invalidated.
    round: u64,
    stock: FileTotals,
    stubs: FileTotals,
    /// The old files without rows, each with the time at which it was first seen so.
    orphans: BTreeMap<BlobName, Instant>,
}

struct State {
    /// The version of the control plane from which the following fields are derived.
    version: Option<u64>,
    epoch: Option<u64>,
    placement: Placement,
    buckets: BTreeSet<Bucket>,
    /// The time at which this node learnt of the placement, in Unix milliseconds.
    since_ms: u64,
    slots: Vec<Slot>,
    is_sweeping: bool,
}

pub(super) struct Sweeper {
    node: Arc<Node>,
    holder: Arc<Holder>,
    mender: Arc<Mender>,
    state: Mutex<State>,
    asked: Notify,
}

impl Sweeper {
    pub(super) fn new(holder: Arc<Holder>, mender: Arc<Mender>) -> Self {
        let slot = Slot {
            due: Instant::now(),
            pause: RETRY_MIN,
            left: None,
            round: 0,
            stock: FileTotals::default(),
            stubs: FileTotals::default(),
            orphans: BTreeMap::new(),
        };
        let placement = Placement::default();
        let buckets = BTreeSet::new();
        let slots = vec![slot; 256];
        let state = State { version: None, epoch: None, placement, buckets, since_ms: 0, slots, is_sweeping: false };
        Self { node: Arc::clone(&holder.node), holder, mender, state: Mutex::new(state), asked: Notify::new() }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        futures::join!(self.sweep_slots(), self.confirm_fetched());
    }

    /// Schedules these slots to be swept soon.
    pub(super) fn visit(&self, slots: impl IntoIterator<Item = u8>) {
        let mut state = self.state.lock();
        let now = Instant::now();
        for slot in slots {
            let slot = &mut state.slots[usize::from(slot)];
            slot.due = slot.due.min(now);
            self.asked.notify_one();
        }
    }

    /// Returns `None` until this node has applied a topology of this epoch.
    pub(super) fn left(&self, epoch: u64) -> Option<LeftoverFiles> {
        self.refresh();
        let state = self.state.lock();
        let mut left = LeftoverFiles::default();
        for slot in &state.slots {
            left.unchecked_slots += u16::from(slot.left.is_none());
            left.totals.add(slot.left.unwrap_or_default());
        }
        (state.epoch >= Some(epoch)).then_some(left)
    }

    pub(super) fn is_settled(&self) -> bool {
        let is_clean = self.left(0) == Some(LeftoverFiles::default());
        let state = self.state.lock();
        let now = Instant::now();
        is_clean && !state.is_sweeping && state.slots.iter().all(|slot| slot.due > now)
    }

    /// Counts the files of one slot anew, and returns those of all slots.
    pub(super) async fn count(&self, slot: u8) -> FileTotals {
        self.list(slot).await;
        let mut sum = FileTotals::default();
        self.state.lock().slots.iter().for_each(|slot| sum.add(slot.stock));
        sum
    }

    /// Returns the blobs for which the last listings had stubs.
    pub(super) fn stubs(&self) -> FileTotals {
        let mut sum = FileTotals::default();
        self.state.lock().slots.iter().for_each(|slot| sum.add(slot.stubs));
        sum
    }

    pub(super) async fn list(&self, slot: u8) -> Option<Vec<BlobInfo>> {
        let listed = self.holder.list(slot).await;
        let all = listed.inspect_err(|error| tracing::warn!(%error, slot, "cannot list recording files")).ok()?;
        let [mut stock, mut stubs] = [FileTotals::default(); 2];
        all.iter()
            .for_each(|entry| if entry.is_stub { &mut stubs } else { &mut stock }.add(FileTotals::single(entry.size)));
        let slot = &mut self.state.lock().slots[usize::from(slot)];
        slot.stock = stock;
        slot.stubs = stubs;
        Some(all)
    }

    /// Invalidates the sweeps of the slots in which a change of the control plane may have left files.
    fn refresh(&self) {
        let node = &*self.node;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let control = node.control();
        if state.version.replace(control.version) == Some(control.version) {
            return;
        }
        let buckets = backlog::stored_buckets(&control, node.region.id);
        let has_lost_bucket = !state.buckets.is_subset(&buckets);
        state.buckets = buckets;
        let mut has_moved = false;
        if state.epoch.replace(control.topology.epoch) != Some(control.topology.epoch) {
            let placement = Placement::of(&control.topology, node.region.id);
            has_moved = placement != state.placement;
            state.placement = placement;
        }
        if has_moved {
            state.since_ms = node.world.clock.wall_ms();
        }
        for (number, slot) in (0..=u8::MAX).zip(&mut state.slots) {
            if has_lost_bucket || has_moved && state.placement.relieves(node.local.id, number) {
                slot.due = Instant::now();
                slot.pause = RETRY_MIN;
                slot.left = None;
                slot.round = slot.round + 1;
                self.asked.notify_one();
            }
        }
    }

    async fn sweep_slots(&self) {
        let mut changes = self.node.control.machine.subscribe();
        loop {
            self.refresh();
            match self.begin() {
                Ok((slot, round, hands_over_until_ms)) => {
                    let left = self.sweep(slot, hands_over_until_ms).await;
                    self.end(slot, round, left);
                }
                Err(due) => tokio::select! {
                    biased;
                    () = sleep_until(due) => {}
                    () = self.asked.notified() => {}
                    Ok(()) = changes.changed() => {}
                },
            }
        }
    }

    /// Returns the slot that is due, its generation, and the time up to which this node hands over even the files that
    /// it holds. If none is due, the error is the time at which the next one is.
    fn begin(&self) -> Result<(u8, u64, Option<u64>), Instant> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let all = (0..=u8::MAX).zip(&state.slots).map(|(number, slot)| (slot.due, number));
        let (due, number) = all.min().expect("there are 256 slots");
        if due > now {
            return Err(due);
        }
        state.is_sweeping = true;
        // Later uploads have gone to the other holders too, and would keep a busy node from ever leaving.
        let until_ms = (state.placement.leaving == Some(self.node.local.id)).then_some(state.since_ms);
        let slot = &mut state.slots[usize::from(number)];
        slot.due = now + HELD_INTERVAL;
        Ok((number, slot.round, until_ms))
    }

    fn end(&self, number: u8, round: u64, left: Option<FileTotals>) {
        let is_holder = self.holder.is_holder(number);
        let mut state = self.state.lock();
        state.is_sweeping = false;
        let slot = &mut state.slots[usize::from(number)];
        if slot.round != round {
            return;
        }
        let is_clean = left == Some(FileTotals::default());
        let pause = match (is_clean, is_holder) {
            (true, true) => HELD_INTERVAL,
            (true, false) => FOREIGN_INTERVAL,
            (false, _) => slot.pause,
        };
        slot.pause = if is_clean { RETRY_MIN } else { RETRY_MAX.min(2 * slot.pause) };
        slot.due = slot.due.min(Instant::now() + pause);
        slot.left = left;
    }

    /// Returns the files that have yet to be handed over, or `None` if the status of some is unknown.
    async fn sweep(&self, slot: u8, hands_over_until_ms: Option<u64>) -> Option<FileTotals> {
        let all = self.list(slot).await?;
        let mut left = FileTotals::default();
        let mut is_whole = true;
        let known_orphans = std::mem::take(&mut self.state.lock().slots[usize::from(slot)].orphans);
        for entries in all.chunks(BATCH) {
            let names: Vec<BlobName> = entries.iter().map(|entry| entry.name).collect();
            let mut fates = fate::ask(&self.node, &names).await;
            let now_ms = self.node.world.clock.wall_ms();
            let is_holder = self.holder.is_holder(slot);
            let mut unneeded = Vec::new();
            let mut surplus = Vec::new();
            for entry in entries {
                let goes = !is_holder || hands_over_until_ms.is_some_and(|until_ms| entry.written_ms <= until_ms);
                match fates.remove(&entry.name) {
                    Some(Fate::Deleted) => unneeded.push(entry.name),
                    Some(Fate::Missing) if entry.written_ms + ORPHAN_AGE_MS < now_ms => {
                        match known_orphans.get(&entry.name).copied().unwrap_or_else(Instant::now) {
                            since if since.elapsed() >= ORPHAN_WAIT => unneeded.push(entry.name),
                            since => self.watch_orphan(entry.name, since),
                        }
                    }
                    Some(Fate::Live(blob)) if goes => surplus.push(Need::new(entry.name, blob, true)),
                    Some(_) => {}
                    None => is_whole = false,
                }
            }
            let stubs = BTreeSet::from_iter(entries.iter().filter(|entry| entry.is_stub).map(|entry| entry.name));
            if unneeded.iter().any(|name| stubs.contains(name)) {
                is_whole &= self.holder.delete_stubs(&unneeded).await.is_ok();
            }
            self.holder.delete(unneeded).await.ok()?;
            left.add(self.hand_over(slot, surplus, &stubs).await?);
            sleep(BATCH_PAUSE).await;
        }
        is_whole.then_some(left)
    }

    fn watch_orphan(&self, name: BlobName, since: Instant) {
        let slot = &mut self.state.lock().slots[usize::from(name.slot())];
        slot.orphans.insert(name, since);
        slot.due = slot.due.min(since + ORPHAN_WAIT);
    }

    /// Makes the holders of a slot fetch and verify blobs, and then removes them here. Returns the amount that is left.
    async fn hand_over(&self, slot: u8, mut needs: Vec<Need>, stubs: &BTreeSet<BlobName>) -> Option<FileTotals> {
        let node = &*self.node;
        let mut left = FileTotals::default();
        if needs.is_empty() {
            return Some(left);
        }
        let wanted = holders(&node.topology(), node.region.id, slot);
        self.mender.persist(&mut needs).await;
        let complete = needs.iter().filter(|need| need.found.is_complete);
        // No bytes go with a stub, so the holders need not read theirs.
        let (mut spare, mut verified): (Vec<_>, Vec<_>) =
            complete.map(|need| (need.name, need.blob.clone())).partition(|(name, _)| stubs.contains(name));
        for to in &wanted {
            if *to != node.local.id {
                verified = self.verify(*to, verified).await;
            }
        }
        // A stub may have been replaced by the only intact copy since the listing.
        if !spare.is_empty() {
            let are_stubs = self.holder.copies.has_stubs(spare.iter().map(|(name, _)| *name).collect()).await.ok()?;
            verified.extend(spare.drain(..).zip(are_stubs).filter(|(_, is_stub)| *is_stub).map(|(blob, _)| blob));
        }
        // Under two topologies, two nodes could each rely on the other's copy.
        (holders(&node.topology(), node.region.id, slot) == wanted).then_some(())?;
        let verified: Vec<BlobName> = verified.into_iter().map(|(name, _)| name).collect();
        for need in &needs {
            // A damaged copy cannot be handed over. If it is the last one, the leader reports its blob as unavailable.
            if !verified.contains(&need.name) && !self.holder.is_damaged(need.name) {
                left.add(FileTotals::single(sealed_size(need.blob.size)));
                if need.found.has_failed {
                    self.holder.suspect(need.name);
                }
            }
        }
        if !wanted.contains(&node.local.id) {
            self.holder.remove(verified).await.ok()?;
        }
        Some(left)
    }

    /// Returns the blobs of which a holder has intact copies.
    async fn verify(&self, holder: NodeId, mut blobs: Vec<(BlobName, Blob)>) -> Vec<(BlobName, Blob)> {
        let mut intact = Vec::new();
        while !blobs.is_empty() {
            let mut request = Verify(Vec::new());
            let mut bytes = 0;
            while bytes < VERIFY_BYTES
                && let Some(next) = blobs.pop()
            {
                bytes += next.1.size;
                request.0.push(next);
            }
            let wait = VERIFY_WAIT + Duration::from_secs(bytes / VERIFY_BYTES_PER_SECOND);
            let Ok(Ok(results)) = timeout(wait, self.node.call(holder, &request)).await else { break };
            intact.extend(request.0.into_iter().zip(results).filter(|(_, is_intact)| *is_intact).map(|(blob, _)| blob));
        }
        intact
    }

    /// Removes fetched files whose rows were deleted meanwhile. The message about that may have come before the file.
    async fn confirm_fetched(&self) {
        loop {
            self.holder.has_fetched.notified().await;
            sleep(GATHER).await;
            loop {
                let names = self.holder.fetched(BATCH);
                if names.is_empty() {
                    break;
                }
                let fates = fate::ask(&self.node, &names).await;
                let mut deleted = Vec::new();
                for name in &names {
                    match fates.get(name) {
                        Some(Fate::Deleted) => deleted.push(*name),
                        Some(_) if self.holder.is_holder(name.slot()) => {}
                        _ => self.visit([name.slot()]),
                    }
                }
                // The next sweep removes them if this fails.
                let _ = self.holder.delete(deleted).await;
                self.holder.confirm(&names);
            }
        }
    }
}
