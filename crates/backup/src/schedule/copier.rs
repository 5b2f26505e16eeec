//! Copies the blobs that backups reference to the destination. It runs beside the backups, which wait only for the
//! files of the archive.
//!
//! One loop follows the increments. Another compares the chain with the store and retries missing blobs: periodically,
//! under a new lease, and after each full or requested backup. So only a [`BlobStatus`] is persisted, and a file that
//! was lost or is for former recipients is written again. Two nodes that copy the same blob do no harm.
//!
//! Invariant: [`BlobStatus::through`] never decreases, and reaches the latest full backup only after that chain was
//! compared with the store.

use super::demand::ChainSpan;
use super::destination::Destination;
use super::part::retry_later;
use super::recipient;
use super::status::BlobStatus;
use crate::blob::file::{BlobEntry, BlobFolder, RecipientsTag};
use crate::blob::inventory;
use crate::{Catalog, Manifest, ManifestError};
use blobs::BlobName;
use futures::future::join;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use model::TenantId;
use parking_lot::Mutex;
use recordings::archive::FileRow;
use recordings::copies::Copies;
use recordings::row::Blob;
use recordings::rows::BucketRows;
use replica::Node;
use replica::holdings::BackupState;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The number of blobs that each loop copies at once. One for a bucket buffers up to 8 MiB.
const CONCURRENT_BLOBS: usize = 8;
/// The number of increments whose lists are read together.
const BACKUP_BATCH: u64 = 64;
/// The number of missing blobs, and of purged ones, that are tracked. Another comparison finds further missing ones.
const TRACKED_BLOBS_MAX: usize = 100_000;
/// The interval between two comparisons: this many times the duration of the last one, within these bounds.
const COMPARE_INTERVAL_FACTOR: u32 = 100;
const COMPARE_INTERVAL: RangeInclusive<Duration> = Duration::from_secs(120)..=Duration::from_secs(3_600);
/// The bounds of the exponential backoff between two attempts.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
struct CopierState {
    chain: ChainSpan,
    /// The last backup whose increment was copied, and the backups that were last compared with the store.
    last_copied: u64,
    compared: ChainSpan,
    /// The full backup of the last chain whose comparison has ended.
    last_compared_full: u64,
    /// The highest [`BlobStatus::through`] so far.
    through: u64,
    missing: BTreeMap<BlobName, BlobEntry>,
    /// Whether `missing` is incomplete, because it overflowed or a comparison failed.
    has_untracked: bool,
    purged: BTreeSet<BlobName>,
    /// The last error, until nothing is left to do; and damage in the lists of this chain.
    failure: Option<String>,
    damage: Option<String>,
}

impl CopierState {
    const fn is_compared(&self) -> bool {
        self.compared.full == self.chain.full && !self.has_untracked
    }

    /// Returns whether a copy of each blob of these backups was attempted. Later chains need not be compared yet: full
    /// backups may follow each other faster than comparisons.
    const fn has_attempted_all(&self, backups: ChainSpan) -> bool {
        self.last_copied >= backups.last && self.compared.full >= backups.full && !self.has_untracked
    }

    fn is_settled(&self) -> bool {
        self.is_compared() && self.missing.is_empty()
    }
}

pub(super) struct BlobCopier<'a> {
    node: &'a Node,
    destination: &'a Arc<Destination>,
    copies: &'a Arc<Copies>,
    tag: RecipientsTag,
    state: Mutex<CopierState>,
    new_backup: Notify,
    has_work: Notify,
    /// Ends the backoff early: a blob that stays missing must not delay a comparison that a move awaits.
    skip_backoff: Notify,
}

impl<'a> BlobCopier<'a> {
    pub(super) fn new(node: &'a Node, destination: &'a Arc<Destination>, copies: &'a Arc<Copies>) -> Self {
        let state = CopierState {
            through: BlobStatus::load(node).map_or(0, |stored| stored.through),
            ..CopierState::default()
        };
        let tag = RecipientsTag::new(&destination.config.recipients);
        let state = Mutex::new(state);
        Self {
            node,
            destination,
            copies,
            tag,
            state,
            new_backup: Notify::new(),
            has_work: Notify::new(),
            skip_backoff: Notify::new(),
        }
    }

    /// Takes note of the last stored backup. Nothing wakes up in a region that never had recordings.
    pub(super) fn observe(&self, last: &Manifest) {
        let mut state = self.state.lock();
        let chain = ChainSpan::up_to(last);
        let is_first = state.chain.last == 0;
        if state.chain == chain || is_first && state.through == 0 && last.recipients.is_none() {
            return;
        }
        // The first comparison covers all backups up to this one.
        state.last_copied = if is_first { chain.last } else { state.last_copied.min(chain.last) };
        if state.chain.full != chain.full {
            self.skip_backoff.notify_one();
        }
        state.chain = chain;
        self.new_backup.notify_one();
        self.has_work.notify_one();
    }

    /// Returns the progress and updates the metrics, once there is a backup with recordings.
    pub(super) fn status(&self) -> Option<BlobStatus> {
        let mut state = self.state.lock();
        if state.chain.last == 0 {
            return None;
        }
        let compared = if state.compared.full == state.chain.full { u64::MAX } else { state.compared.last };
        state.through = state.through.max(state.last_copied.min(compared));
        if state.is_settled() && state.through >= state.chain.last {
            state.failure = None;
        }
        let through = state.through;
        let missing = state.missing.len() as u64;
        let purged = state.purged.len() as u64;
        let behind = state.chain.last.saturating_sub(through);
        for (label, count) in [("missing", missing), ("purged", purged), ("backups_behind", behind)] {
            self.node.metrics.backup_recordings.with_label_values(&[label]).set(count as f64);
        }
        self.node.metrics.backup_number.with_label_values(&["copied"]).set(through as f64);
        self.node.metrics.backup_number.with_label_values(&["last"]).set(state.chain.last as f64);
        Some(BlobStatus { through, missing, purged, failure: state.failure.clone().or_else(|| state.damage.clone()) })
    }

    /// Returns how far the blobs of a tenant are copied, up to a backup.
    pub(super) fn backup_state(&self, backups: ChainSpan, tenant: TenantId) -> BackupState {
        let state = self.state.lock();
        if state.chain.last == 0 || state.has_attempted_all(backups) {
            let missing_files = state.missing.keys().filter(|name| name.tenant == tenant).count() as u64;
            return BackupState::Done { missing_files };
        }
        // The failure of a single blob may be another tenant's.
        state
            .failure
            .clone()
            .filter(|_| state.has_untracked || state.missing.is_empty())
            .map_or(BackupState::Running, BackupState::Failed)
    }

    /// Requests another comparison of the chain with the store, which may have lost files.
    pub(super) fn request_comparison(&self) {
        self.state.lock().compared = ChainSpan::default();
        self.skip_backoff.notify_one();
        self.has_work.notify_one();
    }

    pub(super) async fn run(&self) -> Infallible {
        join(self.follow_increments(), self.reconcile()).await.0
    }

    async fn follow_increments(&self) -> Infallible {
        loop {
            let (first, last) = {
                let state = self.state.lock();
                (state.last_copied + 1, state.chain.last.min(state.last_copied + BACKUP_BATCH))
            };
            if first > last {
                self.new_backup.notified().await;
                continue;
            }
            let read = move |catalog: Catalog| {
                let mut entries = BTreeMap::new();
                let walk =
                    inventory::walk_blobs(&catalog, first..=last, true, |entry| _ = entries.insert(entry.name, entry));
                Ok((entries, walk.map_err(io::Error::other)?))
            };
            match self.destination.with_catalog(self.node, read).await {
                Ok((entries, walk)) => {
                    self.record_damage(walk.damage);
                    self.copy_all(entries).await;
                    self.state.lock().last_copied = last;
                }
                Err(error) => {
                    self.record_failure(&error);
                    tokio::time::sleep(BACKOFF_MAX).await;
                }
            }
        }
    }

    async fn reconcile(&self) -> Infallible {
        let mut backoff = BACKOFF_MIN;
        let mut next_comparison = Instant::now() + *COMPARE_INTERVAL.start();
        loop {
            while self.state.lock().is_settled() {
                backoff = BACKOFF_MIN;
                if self.state.lock().chain.last == 0 {
                    self.has_work.notified().await;
                } else if tokio::time::timeout_at(next_comparison, self.has_work.notified()).await.is_err() {
                    self.request_comparison();
                }
            }
            let (is_compared, chain, missing) = {
                let state = self.state.lock();
                (state.is_compared(), state.chain, state.missing.clone())
            };
            if is_compared {
                self.copy_all(missing).await;
            } else {
                let started = Instant::now();
                if let Err(error) = self.compare(chain, missing).await {
                    self.record_failure(&error);
                    self.state.lock().has_untracked = true;
                }
                let interval = COMPARE_INTERVAL_FACTOR * started.elapsed();
                next_comparison = Instant::now() + interval.clamp(*COMPARE_INTERVAL.start(), *COMPARE_INTERVAL.end());
            }
            if !self.state.lock().is_settled() {
                let _ = tokio::time::timeout(backoff, self.skip_backoff.notified()).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
            }
        }
    }

    /// Copies the blobs of a chain that the store lacks. Gives up the `missing` ones of earlier chains.
    async fn compare(&self, chain: ChainSpan, missing: BTreeMap<BlobName, BlobEntry>) -> io::Result<()> {
        let read = move |catalog: Catalog| catalog.manifest(chain.full).map_err(io::Error::other);
        let slot_ranges = inventory::slot_ranges(&self.destination.with_catalog(self.node, read).await?);
        let tag = Some(self.tag);
        // The backups up to `copied_through` had all their files, except for the `known_missing` ones.
        let (copied_through, known_missing, mut lost_count) = {
            let mut state = self.state.lock();
            let copied_through =
                if state.last_compared_full == chain.full && !state.has_untracked { state.last_copied } else { 0 };
            if state.has_untracked {
                state.compared = ChainSpan::default();
            }
            state.has_untracked = false;
            state.damage = None;
            let mut known_missing = std::mem::take(&mut state.purged);
            known_missing.extend(state.missing.keys());
            (copied_through, known_missing, 0)
        };
        for slots in slot_ranges {
            let numbers = chain.full..=chain.last;
            let pass_slots = slots.clone();
            let find = move |catalog: Catalog| {
                inventory::find_missing(&catalog, numbers, pass_slots, tag).map_err(io::Error::other)
            };
            let (absent, walk) = self.destination.with_catalog(self.node, find).await?;
            self.record_damage(walk.damage);
            lost_count +=
                self.count_lost(&absent, (chain.full..=copied_through, slots.clone()), &known_missing).await?;
            self.state.lock().missing.retain(|name, _| {
                absent.contains_key(name) || !slots.contains(&name.slot()) || !missing.contains_key(name)
            });
            self.copy_all(absent).await;
        }
        if lost_count > 0 {
            let reason = format!("{lost_count} files of recordings are gone from the backups, and are copied again");
            super::audit_log::write_audit_entry(self.node, audit::Action::BackupOverdue, None, Some(reason)).await?;
        }
        let mut state = self.state.lock();
        state.compared = chain;
        state.last_compared_full = chain.full;
        Ok(())
    }

    /// Returns how many of the absent blobs are referenced by these backups, whose files were complete before.
    async fn count_lost(
        &self,
        absent: &BTreeMap<BlobName, BlobEntry>,
        (numbers, slots): (RangeInclusive<u64>, RangeInclusive<u8>),
        known_missing: &BTreeSet<BlobName>,
    ) -> io::Result<usize> {
        if numbers.is_empty() || absent.keys().all(|name| known_missing.contains(name)) {
            return Ok(0);
        }
        let tag = Some(self.tag);
        let find =
            move |catalog: Catalog| inventory::find_missing(&catalog, numbers, slots, tag).map_err(io::Error::other);
        Ok(self
            .destination
            .with_catalog(self.node, find)
            .await?
            .0
            .keys()
            .filter(|name| !known_missing.contains(name))
            .count())
    }

    /// Copies the archive files that a full backup references, before its manifest is stored: merges soon replace them,
    /// and no increment references their successors. Files without a readable copy are left to the comparison.
    pub(super) async fn copy_archive_files(&self, full: &Manifest) -> io::Result<()> {
        for slots in inventory::slot_ranges(full) {
            let full = full.clone();
            let tag = self.tag;
            let find = move |catalog: Catalog| {
                inventory::find_missing_archive_files(&catalog, &full, slots, tag).map_err(io::Error::other)
            };
            let copy = async |entry: BlobEntry| match self.copy(entry).await {
                Err(_) if self.is_replaced(entry.name) => {
                    Err(retry_later("files of the archive were merged meanwhile"))
                }
                Err(error) if !is_source_error(&error) => Err(error),
                _ => Ok(()),
            };
            let copies = stream::iter(self.destination.with_catalog(self.node, find).await?)
                .map(copy)
                .buffer_unordered(CONCURRENT_BLOBS);
            copies.boxed().try_collect::<()>().await?;
        }
        Ok(())
    }

    fn is_replaced(&self, name: BlobName) -> bool {
        matches!(FileRow::read(&*self.node.home_group().machine.read_store(), name.id), Ok(None))
    }

    async fn copy_all(&self, entries: BTreeMap<BlobName, BlobEntry>) {
        let entries: Vec<BlobEntry> = entries.into_values().collect();
        stream::iter(entries).for_each_concurrent(CONCURRENT_BLOBS, |entry| self.copy_and_track(entry)).await;
    }

    async fn copy_and_track(&self, entry: BlobEntry) {
        let result = self.copy(entry).await;
        let is_purged = result.is_err() && self.is_purged(entry.name).await;
        let mut state = self.state.lock();
        let was_missing = state.missing.remove(&entry.name).is_some();
        match result {
            Ok(()) => {}
            Err(_) if is_purged => {
                if state.purged.len() < TRACKED_BLOBS_MAX {
                    state.purged.insert(entry.name);
                }
            }
            Err(error) => {
                if !was_missing && state.missing.is_empty() {
                    tracing::warn!(%error, blob = %entry.name, "a recording is not in the backups yet; retrying");
                }
                state.failure = Some(format!("{}: {error}", entry.name));
                if state.missing.len() < TRACKED_BLOBS_MAX {
                    state.missing.insert(entry.name, entry);
                } else {
                    state.has_untracked = true;
                }
                self.has_work.notify_one();
            }
        }
    }

    async fn copy(&self, entry: BlobEntry) -> io::Result<()> {
        let tag = self.tag;
        let cipher = Arc::clone(&self.destination.cipher);
        // A row is written again when its lock changes.
        if self
            .destination
            .with_catalog(self.node, move |catalog| BlobFolder(&catalog).contains(entry.name, tag))
            .await?
        {
            return Ok(());
        }
        recipient::ensure_allowed(self.node, &self.destination.config)?;
        // Ciphertext is read without its key.
        let blob = Blob::without_key(entry.size, entry.hash);
        let frames = self.copies.read_sealed(entry.name, &blob).map(|frame| frame.map_err(io::Error::other)).boxed();
        let write = self.destination.with_catalog_and_frames(self.node, frames, move |catalog, frames| {
            BlobFolder(&catalog).write(&entry, (tag, &*cipher), frames)
        });
        write.await?;
        recipient::count_delivery(self.node, &self.destination.config, blobs::format::sealed_size(entry.size));
        Ok(())
    }

    /// Returns whether the row of a blob is known to be gone or its loss accepted, so that its bytes will never come.
    async fn is_purged(&self, name: BlobName) -> bool {
        let Some(rows) = BucketRows::for_tenant_id(self.node, name.tenant, name.bucket) else { return false };
        self.node.control().is_file_loss_accepted(name.tenant, name.id.0)
            || if name.is_archive() { self.is_replaced(name) } else { matches!(rows.get(name.id).await, Ok(None)) }
    }

    fn record_failure(&self, error: &io::Error) {
        tracing::warn!(%error, "recordings are not being backed up; retrying");
        self.state.lock().failure = Some(error.to_string());
    }

    fn record_damage(&self, damage: Option<ManifestError>) {
        if let Some(error) = damage {
            tracing::error!(%error, "the recordings of a damaged backup wait for the next full one");
            self.state.lock().damage = Some(format!("{error}; run `holdfast backups create --full`"));
        }
    }
}

/// Returns whether a copy has failed for lack of a source, and not because of the destination.
fn is_source_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<recordings::Error>())
}

impl Drop for BlobCopier<'_> {
    fn drop(&mut self) {
        // The next holder of the lease reports them.
        self.node.metrics.backup_recordings.reset();
        self.node.metrics.backup_number.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_move_does_not_wait_for_blobs_of_later_backups() {
        let full = |number| ChainSpan { full: number, last: number };
        let state = CopierState { chain: full(9), last_copied: 9, compared: full(8), ..CopierState::default() };
        assert_eq!([7, 8, 9].map(|number| state.has_attempted_all(full(number))), [true, true, false]);
    }
}
