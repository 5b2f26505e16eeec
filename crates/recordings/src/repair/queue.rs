//! The blobs that a leader retries, and the passes that are due for each bucket. Nothing here does input or output.
//!
//! A blob that does not fit the queue is *spilled*: it is only counted, and the next pass over its bucket finds it
//! again.
//!
//! Invariant: a bucket counts as checked only after a complete pass of its current generation.

use super::mend::Need;
use super::placement::Bucket;
use blobs::format::sealed_size;
use blobs::{BlobName, Id};
use model::{Origin, RegionId, TenantId, VersionVector};
use replica::backlog::{BacklogScope, FileTotals, RepairBacklog};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The largest number of entries. Those that have failed repeatedly or come from a pass may fill only half of it, so
/// that new uploads still fit during a long outage.
const ENTRIES_MAX: usize = 40_000;
/// The number of attempts after which an entry counts as having failed repeatedly.
const FRESH_ATTEMPTS: u32 = 3;
/// The bounds of the backoff before another attempt, and the interval for a blob that is lost.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);
const RETRY_LOST: Duration = Duration::from_secs(60);
/// The interval between two passes over a bucket, and that after one that has spilled blobs.
const PASS_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
const PASS_AFTER_SPILL: Duration = Duration::from_secs(60);
const PASS_DELAY_WHILE_FULL: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) need: Need,
    /// The version or upload that the blob belongs to.
    pub(super) recording: Id,
    /// The region that took the upload.
    pub(super) region: RegionId,
    pub(super) since_ms: u64,
    /// The change that wrote its row; `None` if a pass has found it.
    pub(super) change: Option<(Origin, u64)>,
    pub(super) attempts: u32,
    pub(super) due: Instant,
}

impl Entry {
    const fn bucket(&self) -> Bucket {
        (self.need.name.tenant, self.need.name.bucket)
    }

    fn is_in(&self, scope: &BacklogScope) -> bool {
        match scope {
            BacklogScope::All => true,
            BacklogScope::FullScan => self.change.is_none(),
            BacklogScope::Tenant(_, changes) => {
                self.change.is_none_or(|(origin, sequence)| sequence <= changes.get(origin))
            }
        }
    }

    /// `is_first` says that no other unavailable blob of its recording is counted.
    fn arrears(&self, is_first: bool) -> RepairBacklog {
        let found = self.need.found;
        let mut arrears = RepairBacklog::default();
        let amount = FileTotals::single(sealed_size(self.need.blob.size));
        if !found.has_majority && !found.is_lost {
            arrears.below_majority = amount;
        }
        if found.is_absent {
            arrears.absent = 1;
            arrears.absent_recordings.extend(is_first.then_some((self.region, 1)));
            return arrears;
        }
        if !found.has_majority {
            arrears.repairable = if found.is_saturated { FileTotals::default() } else { amount };
            arrears.below_majority_since_ms.insert(self.region, self.since_ms);
        }
        if !self.need.is_replicated {
            arrears.unreplicated = 1;
            arrears.unreplicated_since_ms = Some(self.since_ms);
        }
        arrears
    }
}

/// The facts about a bucket under which its rows were compared with files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Basis {
    pub(super) regions: Vec<RegionId>,
    /// The changes whose effects came in the copy of the tenant; `None` while that is incomplete.
    pub(super) copied: Option<VersionVector>,
}

/// The state of the passes over one bucket.
struct Watch {
    basis: Basis,
    /// A pass that started in another generation is ignored.
    round: u64,
    is_checked: bool,
    checked_rows: u64,
    due: Instant,
    /// The spilled blobs, and those of them since the last pass began.
    spilled: RepairBacklog,
    respilled: Option<RepairBacklog>,
}

#[derive(Default)]
pub(super) struct Queue {
    entries: BTreeMap<BlobName, Entry>,
    buckets: BTreeMap<Bucket, Watch>,
    rounds: u64,
}

impl Queue {
    /// Sets the buckets that this node looks after. Each that is new or has another basis needs a pass.
    pub(super) fn watch(&mut self, buckets: BTreeMap<Bucket, Basis>) {
        if self.buckets.keys().any(|bucket| !buckets.contains_key(bucket)) {
            self.buckets.retain(|bucket, _| buckets.contains_key(bucket));
            self.entries.retain(|_, entry| buckets.contains_key(&entry.bucket()));
        }
        for (bucket, basis) in buckets {
            if self.buckets.get(&bucket).is_none_or(|watch| watch.basis != basis) {
                self.rounds += 1;
                let round = self.rounds;
                let due = Instant::now();
                let spilled = RepairBacklog::default();
                let watch = Watch { basis, round, is_checked: false, checked_rows: 0, due, spilled, respilled: None };
                self.buckets.insert(bucket, watch);
            }
        }
    }

    pub(super) fn has_bucket(&self, bucket: Bucket) -> bool {
        self.buckets.contains_key(&bucket)
    }

    /// Invalidates the passes over the buckets of some tenants, including running ones.
    pub(super) fn void(&mut self, is_affected: impl Fn(TenantId) -> bool) {
        self.rounds += 1;
        for (_, watch) in self.buckets.iter_mut().filter(|((tenant, _), _)| is_affected(*tenant)) {
            watch.round = self.rounds;
            watch.is_checked = false;
            watch.checked_rows = 0;
            watch.due = Instant::now();
        }
    }

    pub(super) const fn round(&self) -> u64 {
        self.rounds
    }

    /// Makes all entries due.
    pub(super) fn hurry(&mut self) {
        let now = Instant::now();
        self.entries.values_mut().for_each(|entry| entry.due = now);
    }

    /// Returns the bucket whose pass is next, with its time.
    pub(super) fn next_pass(&self) -> Option<(Instant, Bucket)> {
        let ready = self.buckets.iter().filter(|(_, watch)| watch.basis.copied.is_some());
        // While blobs keep failing, as with a dead node, a pass would only spill the others again.
        let is_full = self.entries.len() >= ENTRIES_MAX / 2;
        let is_stuck = |watch: &Watch| is_full && watch.is_checked && watch.respilled.is_some();
        let delay = |watch| if is_stuck(watch) { PASS_DELAY_WHILE_FULL } else { Duration::ZERO };
        ready.map(|(bucket, watch)| (watch.due + delay(watch), *bucket)).min()
    }

    /// Returns the generation of the pass.
    pub(super) fn begin_pass(&mut self, bucket: Bucket) -> Option<u64> {
        let watch = self.buckets.get_mut(&bucket)?;
        watch.checked_rows = 0;
        watch.respilled = None;
        Some(watch.round)
    }

    /// Queues the unfinished blobs of one page of a pass. Returns `false` if the pass was invalidated.
    pub(super) fn add_page(&mut self, (bucket, round): (Bucket, u64), rows: usize, left: Vec<Entry>) -> bool {
        let Some(watch) = self.buckets.get_mut(&bucket).filter(|watch| watch.round == round) else { return false };
        watch.checked_rows += rows as u64;
        for entry in left {
            if self.entries.len() < ENTRIES_MAX / 2 || self.entries.contains_key(&entry.need.name) {
                self.entries.insert(entry.need.name, entry);
            } else {
                // `spilled` may have it from the pass before.
                watch.respilled.get_or_insert_default().add(&entry.arrears(entry.recording == entry.need.name.id));
            }
        }
        true
    }

    /// Ends a pass. One that has not reached the last row is repeated.
    pub(super) fn end_pass(&mut self, (bucket, round): (Bucket, u64), is_whole: bool) {
        let Some(watch) = self.buckets.get_mut(&bucket).filter(|watch| watch.round == round) else { return };
        if !is_whole {
            watch.due = Instant::now() + RETRY_MAX;
            return;
        }
        watch.due = Instant::now() + if watch.respilled.is_some() { PASS_AFTER_SPILL } else { PASS_INTERVAL };
        watch.is_checked = true;
        watch.checked_rows = 0;
        watch.spilled = watch.respilled.clone().unwrap_or_default();
    }

    /// Adds the blob of a change, unless it is known.
    pub(super) fn add(&mut self, entry: Entry) {
        if self.entries.len() < ENTRIES_MAX {
            self.entries.entry(entry.need.name).or_insert(entry);
        } else if !self.entries.contains_key(&entry.need.name) {
            self.spill(&entry);
        }
    }

    pub(super) fn remove(&mut self, name: BlobName) {
        self.entries.remove(&name);
    }

    /// Returns the names of the blobs that it has removed.
    pub(super) fn forget_absent(&mut self, is_given_up: impl Fn(&BlobName) -> bool) -> Vec<BlobName> {
        let removed = self.entries.extract_if(.., |name, entry| entry.need.found.is_absent && is_given_up(name));
        removed.map(|(name, _)| name).collect()
    }

    fn spill(&mut self, entry: &Entry) {
        let Some(watch) = self.buckets.get_mut(&entry.bucket()) else { return };
        // Parts are left out of the count of recordings, which is a lower bound.
        let arrears = entry.arrears(entry.recording == entry.need.name.id);
        watch.spilled.add(&arrears);
        watch.respilled.get_or_insert_default().add(&arrears);
        watch.due = watch.due.min(Instant::now() + PASS_AFTER_SPILL);
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.entries.values().map(|entry| entry.due).min()
    }

    /// Returns the blobs that are due, those with the fewest attempts first. They stay in the queue.
    pub(super) fn due(&self, limit: usize) -> Vec<Need> {
        let now = Instant::now();
        let mut due: Vec<&Entry> = self.entries.values().filter(|entry| entry.due <= now).collect();
        due.sort_by_key(|entry| (entry.attempts.min(FRESH_ATTEMPTS), entry.due));
        due.into_iter().take(limit).map(|entry| entry.need.clone()).collect()
    }

    /// Removes the blob if it is done, and otherwise schedules its next attempt.
    pub(super) fn settle(&mut self, need: Need) {
        let Some(mut entry) = self.entries.remove(&need.name).filter(|_| !need.is_done()) else { return };
        let pause = match need.found {
            found if found.is_lost => RETRY_LOST,
            found if found.is_fetching => RETRY_MIN,
            _ => RETRY_MAX.min(RETRY_MIN * (1_u32 << entry.attempts.min(8))),
        };
        entry.attempts = entry.attempts.saturating_add(1);
        entry.due = Instant::now() + pause;
        entry.need = need;
        if entry.attempts < FRESH_ATTEMPTS || self.entries.len() < ENTRIES_MAX / 2 {
            self.entries.insert(entry.need.name, entry);
        } else {
            self.spill(&entry);
        }
    }

    pub(super) fn arrears(&self, scope: &BacklogScope) -> BTreeMap<TenantId, RepairBacklog> {
        let mut all = BTreeMap::<TenantId, RepairBacklog>::new();
        let mut absent = BTreeSet::new();
        for ((tenant, _), watch) in &self.buckets {
            let checked_rows = if watch.is_checked { 0 } else { watch.checked_rows };
            let arrears = RepairBacklog { is_partial: !watch.is_checked, checked_rows, ..watch.spilled.clone() };
            all.entry(*tenant).or_default().add(&arrears);
        }
        for entry in self.entries.values().filter(|entry| entry.is_in(scope)) {
            let is_first = entry.need.found.is_absent && absent.insert(entry.recording);
            all.entry(entry.need.name.tenant).or_default().add(&entry.arrears(is_first));
        }
        all
    }

    /// Returns the number of durable blobs that a holder keeps failing to fetch, as with a full disk.
    pub(super) fn incomplete(&self) -> u64 {
        let lasting = self.entries.values().filter(|entry| entry.attempts >= FRESH_ATTEMPTS);
        lasting.filter(|entry| entry.need.found.has_majority && entry.need.found.has_failed).count() as u64
    }

    pub(super) fn absent(&self) -> impl Iterator<Item = BlobName> {
        self.entries.values().filter(|entry| entry.need.found.is_absent).map(|entry| entry.need.name)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.buckets.values().all(|watch| watch.is_checked && watch.respilled.is_none())
            && self.entries.values().all(|entry| entry.need.found.is_lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::Blob;
    use model::TableId;

    const BUCKET: Bucket = (TenantId::new(1), TableId::new(1));
    const EU: RegionId = RegionId::new(1);

    fn entry(number: usize, sequence: Option<u64>) -> Entry {
        let id = Id((number as u128).to_be_bytes());
        let blob = Blob { size: 1, hash: [0; 32], tenant_key: id, wrapped_key: Vec::new() };
        let need = Need::new(BlobName { id, tenant: BUCKET.0, bucket: BUCKET.1 }, blob, true);
        let change = sequence.map(|sequence| (Origin::new(EU, 0), sequence));
        Entry { need, recording: id, region: EU, since_ms: 0, change, attempts: 0, due: Instant::now() }
    }

    fn watching() -> Queue {
        let mut queue = Queue::default();
        queue.watch([(BUCKET, Basis { regions: vec![EU], copied: Some(VersionVector::new()) })].into());
        queue
    }

    fn pass(queue: &mut Queue, left: Vec<Entry>) {
        let pass = (BUCKET, queue.begin_pass(BUCKET).unwrap());
        assert!(queue.add_page(pass, left.len(), left));
        queue.end_pass(pass, true);
    }

    fn arrears(queue: &Queue, scope: &BacklogScope) -> RepairBacklog {
        queue.arrears(scope).remove(&BUCKET.0).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_that_began_before_a_node_restarted_proves_nothing() {
        let mut queue = watching();
        let early = (BUCKET, queue.begin_pass(BUCKET).unwrap());
        queue.void(|_| true);
        queue.end_pass(early, true);
        assert!(arrears(&queue, &BacklogScope::All).is_partial);
        pass(&mut queue, Vec::new());
        assert!(queue.is_settled());
    }

    #[tokio::test(start_paused = true)]
    async fn blobs_up_to_a_cut_count_as_lacking_until_they_are_lost() {
        let mut queue = watching();
        pass(&mut queue, vec![entry(0, None)]);
        queue.add(entry(1, Some(5)));
        queue.add(entry(2, Some(6)));
        let cut = BacklogScope::Tenant(BUCKET.0, [(Origin::new(EU, 0), 5)].into_iter().collect());
        assert_eq!(arrears(&queue, &cut).below_majority.files, 2);
        let mut need = entry(0, None).need;
        need.found.is_absent = true;
        queue.settle(need.clone());
        assert_eq!(arrears(&queue, &cut).below_majority.files, 2, "an unresponsive node may have it");
        need.found.is_lost = true;
        queue.settle(need);
        let left = arrears(&queue, &cut);
        assert_eq!((left.below_majority.files, left.absent_recordings[&EU]), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn blobs_without_room_are_counted_once_and_leave_room_for_new_ones() {
        let mut queue = watching();
        let many = ENTRIES_MAX / 2 + 7;
        for _ in 0..2 {
            pass(&mut queue, (0..many).map(|number| entry(number, None)).collect());
            assert_eq!(arrears(&queue, &BacklogScope::FullScan).repairable.files, many as u64);
            assert_eq!(queue.next_pass(), Some((Instant::now() + PASS_AFTER_SPILL + PASS_DELAY_WHILE_FULL, BUCKET)));
        }
        queue.add(entry(many, Some(1)));
        assert_eq!(queue.due(usize::MAX).len(), ENTRIES_MAX / 2 + 1);
        queue.due(2).into_iter().for_each(|need| queue.remove(need.name));
        assert_eq!(queue.next_pass(), Some((Instant::now() + PASS_AFTER_SPILL, BUCKET)));
    }
}
