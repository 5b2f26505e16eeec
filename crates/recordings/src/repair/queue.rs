//! The blobs that a leader retries, and the passes that are due for each bucket. Nothing here does input or output.
//!
//! A blob that does not fit the queue is *spilled*: it is only counted, and the next pass over its bucket finds it
//! again.
//!
//! Invariant: a bucket counts as checked only after a complete pass of its current generation.

use super::placement::BucketId;
use super::reconcile::RepairTask;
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
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(8);
const LOST_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The normal interval between two passes over a bucket, and the shorter interval after a pass that has spilled blobs.
const PASS_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
const PASS_INTERVAL_AFTER_SPILL: Duration = Duration::from_secs(60);
const PASS_DELAY_WHILE_FULL: Duration = Duration::from_secs(3_600);

#[derive(Clone, Debug)]
pub(super) struct RepairEntry {
    pub(super) task: RepairTask,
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

impl RepairEntry {
    const fn bucket(&self) -> BucketId {
        (self.task.name.tenant, self.task.name.bucket)
    }

    fn is_in_scope(&self, scope: &BacklogScope) -> bool {
        match scope {
            BacklogScope::All => true,
            BacklogScope::FullScan => self.change.is_none(),
            BacklogScope::Tenant(_, changes) => {
                self.change.is_none_or(|(origin, sequence)| sequence <= changes.get(origin))
            }
        }
    }

    /// `is_first` says that no other unavailable blob of its recording is counted.
    fn to_backlog(&self, is_first: bool) -> RepairBacklog {
        let health = self.task.health;
        let mut backlog = RepairBacklog::default();
        let amount = FileTotals::single(sealed_size(self.task.blob.size));
        if !health.has_majority && !health.is_lost {
            backlog.below_majority = amount;
        }
        if health.is_unavailable {
            backlog.absent = 1;
            backlog.absent_recordings.extend(is_first.then_some((self.region, 1)));
            return backlog;
        }
        if !health.has_majority {
            backlog.repairable = if health.is_on_all_reachable { FileTotals::default() } else { amount };
            backlog.below_majority_since_ms.insert(self.region, self.since_ms);
        }
        if !self.task.is_replicated {
            backlog.unreplicated = 1;
            backlog.unreplicated_since_ms = Some(self.since_ms);
        }
        backlog
    }
}

/// The facts about a bucket under which its rows were compared with files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PassBasis {
    pub(super) regions: Vec<RegionId>,
    /// The changes whose effects came in the copy of the tenant; `None` while that is incomplete.
    pub(super) copied: Option<VersionVector>,
}

/// The state of the passes over one bucket.
struct PassState {
    basis: PassBasis,
    /// A pass that started in another generation is ignored.
    generation: u64,
    is_checked: bool,
    checked_rows: u64,
    due: Instant,
    /// All spilled blobs, and the blobs that were spilled since the last pass began.
    spilled: RepairBacklog,
    spilled_this_pass: Option<RepairBacklog>,
}

#[derive(Default)]
pub(super) struct RepairQueue {
    entries: BTreeMap<BlobName, RepairEntry>,
    buckets: BTreeMap<BucketId, PassState>,
    generation: u64,
}

impl RepairQueue {
    /// Sets the buckets that this node looks after. Each that is new or has another basis needs a pass.
    pub(super) fn set_buckets(&mut self, buckets: BTreeMap<BucketId, PassBasis>) {
        if self.buckets.keys().any(|bucket| !buckets.contains_key(bucket)) {
            self.buckets.retain(|bucket, _| buckets.contains_key(bucket));
            self.entries.retain(|_, entry| buckets.contains_key(&entry.bucket()));
        }
        for (bucket, basis) in buckets {
            if self.buckets.get(&bucket).is_none_or(|passes| passes.basis != basis) {
                self.generation += 1;
                let generation = self.generation;
                let due = Instant::now();
                let spilled = RepairBacklog::default();
                let passes = PassState {
                    basis,
                    generation,
                    is_checked: false,
                    checked_rows: 0,
                    due,
                    spilled,
                    spilled_this_pass: None,
                };
                self.buckets.insert(bucket, passes);
            }
        }
    }

    pub(super) fn has_bucket(&self, bucket: BucketId) -> bool {
        self.buckets.contains_key(&bucket)
    }

    /// Invalidates the passes over the buckets of some tenants, including running ones.
    pub(super) fn invalidate_passes(&mut self, is_affected: impl Fn(TenantId) -> bool) {
        self.generation += 1;
        for (_, passes) in self.buckets.iter_mut().filter(|((tenant, _), _)| is_affected(*tenant)) {
            passes.generation = self.generation;
            passes.is_checked = false;
            passes.checked_rows = 0;
            passes.due = Instant::now();
        }
    }

    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Makes all entries due.
    pub(super) fn make_all_due(&mut self) {
        let now = Instant::now();
        self.entries.values_mut().for_each(|entry| entry.due = now);
    }

    /// Returns the bucket whose pass is next, with its time.
    pub(super) fn next_pass(&self) -> Option<(Instant, BucketId)> {
        let ready = self.buckets.iter().filter(|(_, passes)| passes.basis.copied.is_some());
        // While blobs keep failing, as with a dead node, a pass would only spill the others again.
        let is_full = self.entries.len() >= ENTRIES_MAX / 2;
        let is_stuck = |passes: &PassState| is_full && passes.is_checked && passes.spilled_this_pass.is_some();
        let delay = |passes| if is_stuck(passes) { PASS_DELAY_WHILE_FULL } else { Duration::ZERO };
        ready.map(|(bucket, passes)| (passes.due + delay(passes), *bucket)).min()
    }

    /// Returns the generation of the pass.
    pub(super) fn start_pass(&mut self, bucket: BucketId) -> Option<u64> {
        let passes = self.buckets.get_mut(&bucket)?;
        passes.checked_rows = 0;
        passes.spilled_this_pass = None;
        Some(passes.generation)
    }

    /// Queues the unfinished blobs of one page of a pass. Returns `false` if the pass was invalidated.
    pub(super) fn add_page(
        &mut self,
        (bucket, generation): (BucketId, u64),
        rows: usize,
        unfinished: Vec<RepairEntry>,
    ) -> bool {
        let Some(passes) = self.buckets.get_mut(&bucket).filter(|passes| passes.generation == generation) else {
            return false;
        };
        passes.checked_rows += rows as u64;
        for entry in unfinished {
            if self.entries.len() < ENTRIES_MAX / 2 || self.entries.contains_key(&entry.task.name) {
                self.entries.insert(entry.task.name, entry);
            } else {
                // `spilled` may have it from the pass before.
                passes
                    .spilled_this_pass
                    .get_or_insert_default()
                    .add(&entry.to_backlog(entry.recording == entry.task.name.id));
            }
        }
        true
    }

    /// Ends a pass. One that has not reached the last row is repeated.
    pub(super) fn finish_pass(&mut self, (bucket, generation): (BucketId, u64), is_complete: bool) {
        let Some(passes) = self.buckets.get_mut(&bucket).filter(|passes| passes.generation == generation) else {
            return;
        };
        if !is_complete {
            passes.due = Instant::now() + BACKOFF_MAX;
            return;
        }
        passes.due =
            Instant::now() + if passes.spilled_this_pass.is_some() { PASS_INTERVAL_AFTER_SPILL } else { PASS_INTERVAL };
        passes.is_checked = true;
        passes.checked_rows = 0;
        passes.spilled = passes.spilled_this_pass.clone().unwrap_or_default();
    }

    /// Adds the blob of a change, unless it is known.
    pub(super) fn add(&mut self, entry: RepairEntry) {
        if self.entries.len() < ENTRIES_MAX {
            self.entries.entry(entry.task.name).or_insert(entry);
        } else if !self.entries.contains_key(&entry.task.name) {
            self.spill(&entry);
        }
    }

    pub(super) fn remove(&mut self, name: BlobName) {
        self.entries.remove(&name);
    }

    /// Returns the names of the blobs that it has removed.
    pub(super) fn remove_abandoned(&mut self, is_abandoned: impl Fn(&BlobName) -> bool) -> Vec<BlobName> {
        let removed = self.entries.extract_if(.., |name, entry| entry.task.health.is_unavailable && is_abandoned(name));
        removed.map(|(name, _)| name).collect()
    }

    fn spill(&mut self, entry: &RepairEntry) {
        let Some(passes) = self.buckets.get_mut(&entry.bucket()) else { return };
        // Parts are left out of the count of recordings, which is a lower bound.
        let backlog = entry.to_backlog(entry.recording == entry.task.name.id);
        passes.spilled.add(&backlog);
        passes.spilled_this_pass.get_or_insert_default().add(&backlog);
        passes.due = passes.due.min(Instant::now() + PASS_INTERVAL_AFTER_SPILL);
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.entries.values().map(|entry| entry.due).min()
    }

    /// Returns the blobs that are due, those with the fewest attempts first. They stay in the queue.
    pub(super) fn due_tasks(&self, limit: usize) -> Vec<RepairTask> {
        let now = Instant::now();
        let mut due: Vec<&RepairEntry> = self.entries.values().filter(|entry| entry.due <= now).collect();
        due.sort_by_key(|entry| (entry.attempts.min(FRESH_ATTEMPTS), entry.due));
        due.into_iter().take(limit).map(|entry| entry.task.clone()).collect()
    }

    /// Removes the blob if it is done, and otherwise schedules its next attempt.
    pub(super) fn record_attempt(&mut self, task: RepairTask) {
        let Some(mut entry) = self.entries.remove(&task.name).filter(|_| !task.is_done()) else { return };
        let backoff = match task.health {
            health if health.is_lost => LOST_RETRY_INTERVAL,
            health if health.is_fetching => BACKOFF_MIN,
            _ => BACKOFF_MAX.min(BACKOFF_MIN * (1_u32 << entry.attempts.min(8))),
        };
        entry.attempts = entry.attempts.saturating_add(1);
        entry.due = Instant::now() + backoff;
        entry.task = task;
        if entry.attempts < FRESH_ATTEMPTS || self.entries.len() < ENTRIES_MAX / 2 {
            self.entries.insert(entry.task.name, entry);
        } else {
            self.spill(&entry);
        }
    }

    pub(super) fn backlog_by_tenant(&self, scope: &BacklogScope) -> BTreeMap<TenantId, RepairBacklog> {
        let mut by_tenant = BTreeMap::<TenantId, RepairBacklog>::new();
        let mut counted_recordings = BTreeSet::new();
        for ((tenant, _), passes) in &self.buckets {
            let checked_rows = if passes.is_checked { 0 } else { passes.checked_rows };
            let backlog = RepairBacklog { is_partial: !passes.is_checked, checked_rows, ..passes.spilled.clone() };
            by_tenant.entry(*tenant).or_default().add(&backlog);
        }
        for entry in self.entries.values().filter(|entry| entry.is_in_scope(scope)) {
            let is_first = entry.task.health.is_unavailable && counted_recordings.insert(entry.recording);
            by_tenant.entry(entry.task.name.tenant).or_default().add(&entry.to_backlog(is_first));
        }
        by_tenant
    }

    /// Returns the number of durable blobs that a holder keeps failing to fetch, as with a full disk.
    pub(super) fn incomplete_count(&self) -> u64 {
        let retried = self.entries.values().filter(|entry| entry.attempts >= FRESH_ATTEMPTS);
        retried.filter(|entry| entry.task.health.has_majority && entry.task.health.has_failed).count() as u64
    }

    pub(super) fn unavailable_blobs(&self) -> impl Iterator<Item = BlobName> {
        self.entries.values().filter(|entry| entry.task.health.is_unavailable).map(|entry| entry.task.name)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.buckets.values().all(|passes| passes.is_checked && passes.spilled_this_pass.is_none())
            && self.entries.values().all(|entry| entry.task.health.is_lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::Blob;
    use model::TableId;

    const BUCKET: BucketId = (TenantId::new(1), TableId::new(1));
    const EU: RegionId = RegionId::new(1);

    fn entry(number: usize, sequence: Option<u64>) -> RepairEntry {
        let id = Id((number as u128).to_be_bytes());
        let blob = Blob { size: 1, hash: [0; 32], tenant_key: id, wrapped_key: Vec::new() };
        let task = RepairTask::new(BlobName { id, tenant: BUCKET.0, bucket: BUCKET.1 }, blob, true);
        let change = sequence.map(|sequence| (Origin::new(EU, 0), sequence));
        RepairEntry { task, recording: id, region: EU, since_ms: 0, change, attempts: 0, due: Instant::now() }
    }

    fn queue_with_bucket() -> RepairQueue {
        let mut queue = RepairQueue::default();
        queue.set_buckets([(BUCKET, PassBasis { regions: vec![EU], copied: Some(VersionVector::new()) })].into());
        queue
    }

    fn run_pass(queue: &mut RepairQueue, unfinished: Vec<RepairEntry>) {
        let pass = (BUCKET, queue.start_pass(BUCKET).unwrap());
        assert!(queue.add_page(pass, unfinished.len(), unfinished));
        queue.finish_pass(pass, true);
    }

    fn tenant_backlog(queue: &RepairQueue, scope: &BacklogScope) -> RepairBacklog {
        queue.backlog_by_tenant(scope).remove(&BUCKET.0).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn invalidated_repair_scan_does_not_mark_bucket_as_checked() {
        let mut queue = queue_with_bucket();
        let stale_pass = (BUCKET, queue.start_pass(BUCKET).unwrap());
        queue.invalidate_passes(|_| true);
        queue.finish_pass(stale_pass, true);
        assert!(tenant_backlog(&queue, &BacklogScope::All).is_partial);
        run_pass(&mut queue, Vec::new());
        assert!(queue.is_settled());
    }

    #[tokio::test(start_paused = true)]
    async fn repair_backlog_includes_unavailable_blobs_until_confirmed_lost() {
        let mut queue = queue_with_bucket();
        run_pass(&mut queue, vec![entry(0, None)]);
        queue.add(entry(1, Some(5)));
        queue.add(entry(2, Some(6)));
        let scope = BacklogScope::Tenant(BUCKET.0, [(Origin::new(EU, 0), 5)].into_iter().collect());
        assert_eq!(tenant_backlog(&queue, &scope).below_majority.files, 2);
        let mut task = entry(0, None).task;
        task.health.is_unavailable = true;
        queue.record_attempt(task.clone());
        assert_eq!(tenant_backlog(&queue, &scope).below_majority.files, 2, "an unresponsive node may have it");
        task.health.is_lost = true;
        queue.record_attempt(task);
        let remaining = tenant_backlog(&queue, &scope);
        assert_eq!((remaining.below_majority.files, remaining.absent_recordings[&EU]), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn full_repair_queue_still_accepts_new_uploads() {
        let mut queue = queue_with_bucket();
        let count = ENTRIES_MAX / 2 + 7;
        for _ in 0..2 {
            run_pass(&mut queue, (0..count).map(|number| entry(number, None)).collect());
            assert_eq!(tenant_backlog(&queue, &BacklogScope::FullScan).repairable.files, count as u64);
            assert_eq!(
                queue.next_pass(),
                Some((Instant::now() + PASS_INTERVAL_AFTER_SPILL + PASS_DELAY_WHILE_FULL, BUCKET))
            );
        }
        queue.add(entry(count, Some(1)));
        assert_eq!(queue.due_tasks(usize::MAX).len(), ENTRIES_MAX / 2 + 1);
        queue.due_tasks(2).into_iter().for_each(|task| queue.remove(task.name));
        assert_eq!(queue.next_pass(), Some((Instant::now() + PASS_INTERVAL_AFTER_SPILL, BUCKET)));
    }
}
