//! Copies the blobs that backups reference to the destination. It runs beside the backups, which wait only for the
//! files of the archive.
//!
//! One loop follows the increments. Another compares the chain with the store and retries missing blobs: periodically,
//! under a new lease, and after each full or requested backup. So only a [`BlobStatus`] is persisted, and a file that
//! was lost or is for former recipients is written again. Two nodes that copy the same blob do no harm.
//!
//! Invariant: [`BlobStatus::through`] never decreases, and reaches the latest full backup only after that chain was
//! compared with the store.

use super::demand::Span;
use super::destination::Destination;
use super::part::delayed;
use super::recipient;
use super::status::BlobStatus;
use crate::blob::file::{Entry, Folder, Tag};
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
const BLOBS_AT_ONCE: usize = 8;
/// The number of increments whose lists are read together.
const BACKUPS_AT_ONCE: u64 = 64;
/// The number of missing blobs, and of purged ones, that are tracked. Another comparison finds further missing ones.
const REMEMBERED_MAX: usize = 100_000;
/// The interval between two comparisons: this many times the duration of the last one, within these bounds.
const COMPARE_FACTOR: u32 = 100;
const COMPARE_INTERVAL: RangeInclusive<Duration> = Duration::from_secs(120)..=Duration::from_secs(3_600);
/// The bounds of the exponential backoff between two attempts.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
struct State {
    chain: Span,
    /// The last backup whose increment was copied, and the backups that were last compared with the store.
    followed: u64,
    compared: Span,
    /// The full backup of the last chain whose comparison has ended.
    whole: u64,
    /// The highest [`BlobStatus::through`] so far.
    through: u64,
    missing: BTreeMap<BlobName, Entry>,
    /// Whether `missing` is incomplete, because it overflowed or a comparison failed.
    has_forgotten: bool,
    purged: BTreeSet<BlobName>,
    /// The last error, until nothing is left to do; and damage in the lists of this chain.
    failure: Option<String>,
    damage: Option<String>,
}

impl State {
    const fn is_compared(&self) -> bool {
        self.compared.full == self.chain.full && !self.has_forgotten
    }

    /// Returns whether a copy of each blob of these backups was attempted. Later chains need not be compared yet: full
    /// backups may follow each other faster than comparisons.
    const fn has_tried_all_of(&self, backups: Span) -> bool {
        self.followed >= backups.last && self.compared.full >= backups.full && !self.has_forgotten
    }

    fn is_settled(&self) -> bool {
        self.is_compared() && self.missing.is_empty()
    }
}

pub(super) struct Copier<'a> {
    node: &'a Node,
    to: &'a Arc<Destination>,
    copies: &'a Arc<Copies>,
    tag: Tag,
    state: Mutex<State>,
    backed_up: Notify,
    unsettled: Notify,
    /// Ends the backoff early: a blob that stays missing must not delay a comparison that a move awaits.
    outdated: Notify,
}

impl<'a> Copier<'a> {
    pub(super) fn new(node: &'a Node, to: &'a Arc<Destination>, copies: &'a Arc<Copies>) -> Self {
        let state = State { through: BlobStatus::of(node).map_or(0, |stored| stored.through), ..State::default() };
        let tag = Tag::of(&to.config.recipients);
        let state = Mutex::new(state);
        Self {
            node,
            to,
            copies,
            tag,
            state,
            backed_up: Notify::new(),
            unsettled: Notify::new(),
            outdated: Notify::new(),
        }
    }

    /// Takes note of the last stored backup. Nothing wakes up in a region that never had recordings.
    pub(super) fn observe(&self, last: &Manifest) {
        let mut state = self.state.lock();
        let chain = Span::up_to(last);
        let is_first = state.chain.last == 0;
        if state.chain == chain || is_first && state.through == 0 && last.recipients.is_none() {
            return;
        }
        // The first comparison covers all backups up to this one.
        state.followed = if is_first { chain.last } else { state.followed.min(chain.last) };
        if state.chain.full != chain.full {
            self.outdated.notify_one();
        }
        state.chain = chain;
        self.backed_up.notify_one();
        self.unsettled.notify_one();
    }

    /// Returns the progress and updates the metrics, once there is a backup with recordings.
    pub(super) fn status(&self) -> Option<BlobStatus> {
        let mut state = self.state.lock();
        if state.chain.last == 0 {
            return None;
        }
        let compared = if state.compared.full == state.chain.full { u64::MAX } else { state.compared.last };
        state.through = state.through.max(state.followed.min(compared));
        if state.is_settled() && state.through >= state.chain.last {
            state.failure = None;
        }
        let through = state.through;
        let missing = state.missing.len() as u64;
        let purged = state.purged.len() as u64;
        let behind = state.chain.last.saturating_sub(through);
        for (what, count) in [("missing", missing), ("purged", purged), ("backups_behind", behind)] {
            self.node.metrics.backup_recordings.with_label_values(&[what]).set(count as f64);
        }
        self.node.metrics.backup_number.with_label_values(&["copied"]).set(through as f64);
        self.node.metrics.backup_number.with_label_values(&["last"]).set(state.chain.last as f64);
        Some(BlobStatus { through, missing, purged, failure: state.failure.clone().or_else(|| state.damage.clone()) })
    }

    /// Returns how far the blobs of a tenant are copied, up to a backup.
    pub(super) fn outcome(&self, backups: Span, tenant: TenantId) -> BackupState {
        let state = self.state.lock();
        if state.chain.last == 0 || state.has_tried_all_of(backups) {
            let missing_files = state.missing.keys().filter(|name| name.tenant == tenant).count() as u64;
            return BackupState::Done { missing_files };
        }
        // The failure of a single blob may be another tenant's.
        state
            .failure
            .clone()
            .filter(|_| state.has_forgotten || state.missing.is_empty())
            .map_or(BackupState::Running, BackupState::Failed)
    }

    /// Requests another comparison of the chain with the store, which may have lost files.
    pub(super) fn compare_again(&self) {
        self.state.lock().compared = Span::default();
        self.outdated.notify_one();
        self.unsettled.notify_one();
    }

    pub(super) async fn run(&self) -> Infallible {
        join(self.follow(), self.settle()).await.0
    }

    async fn follow(&self) -> Infallible {
        loop {
            let (first, last) = {
                let state = self.state.lock();
                (state.followed + 1, state.chain.last.min(state.followed + BACKUPS_AT_ONCE))
            };
            if first > last {
                self.backed_up.notified().await;
                continue;
            }
            let read = move |all: Catalog| {
                let mut named = BTreeMap::new();
                let walk = inventory::walk(&all, first..=last, true, |entry| _ = named.insert(entry.name, entry));
                Ok((named, walk.map_err(io::Error::other)?))
            };
            match self.to.with(self.node, read).await {
                Ok((named, walk)) => {
                    self.note_damage(walk.damage);
                    self.copy_all(named).await;
                    self.state.lock().followed = last;
                }
                Err(error) => {
                    self.note_failure(&error);
                    tokio::time::sleep(PAUSE_MAX).await;
                }
            }
        }
    }

    async fn settle(&self) -> Infallible {
        let mut pause = PAUSE_MIN;
        let mut due = Instant::now() + *COMPARE_INTERVAL.start();
        loop {
            while self.state.lock().is_settled() {
                pause = PAUSE_MIN;
                if self.state.lock().chain.last == 0 {
                    self.unsettled.notified().await;
                } else if tokio::time::timeout_at(due, self.unsettled.notified()).await.is_err() {
                    self.compare_again();
                }
            }
            let (is_compared, chain, missing) = {
                let state = self.state.lock();
                (state.is_compared(), state.chain, state.missing.clone())
            };
            if is_compared {
                self.copy_all(missing).await;
            } else {
                let began = Instant::now();
                if let Err(error) = self.compare(chain, missing).await {
                    self.note_failure(&error);
                    self.state.lock().has_forgotten = true;
                }
                let interval = COMPARE_FACTOR * began.elapsed();
                due = Instant::now() + interval.clamp(*COMPARE_INTERVAL.start(), *COMPARE_INTERVAL.end());
            }
            if !self.state.lock().is_settled() {
                let _ = tokio::time::timeout(pause, self.outdated.notified()).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        }
    }

    /// Copies the blobs of a chain that the store lacks. Gives up the `missing` ones of earlier chains.
    async fn compare(&self, chain: Span, missing: BTreeMap<BlobName, Entry>) -> io::Result<()> {
        let read = move |all: Catalog| all.manifest(chain.full).map_err(io::Error::other);
        let passes = inventory::passes(&self.to.with(self.node, read).await?);
        let tag = Some(self.tag);
        // The backups up to `copied_through` had all their files, except for the `known_missing` ones.
        let (copied, known, mut lost) = {
            let mut state = self.state.lock();
            let copied = if state.whole == chain.full && !state.has_forgotten { state.followed } else { 0 };
            if state.has_forgotten {
                state.compared = Span::default();
            }
            state.has_forgotten = false;
            state.damage = None;
            let mut known = std::mem::take(&mut state.purged);
            known.extend(state.missing.keys());
            (copied, known, 0)
        };
        for slots in passes {
            let numbers = chain.full..=chain.last;
            let asked = slots.clone();
            let find = move |all: Catalog| inventory::absent(&all, numbers, asked, tag).map_err(io::Error::other);
            let (absent, walk) = self.to.with(self.node, find).await?;
            self.note_damage(walk.damage);
            lost += self.count_lost(&absent, (chain.full..=copied, slots.clone()), &known).await?;
            self.state.lock().missing.retain(|name, _| {
                absent.contains_key(name) || !slots.contains(&name.slot()) || !missing.contains_key(name)
            });
            self.copy_all(absent).await;
        }
        if lost > 0 {
            let reason = format!("{lost} files of recordings are gone from the backups, and are copied again");
            super::audit_log::record(self.node, audit::Action::BackupOverdue, None, Some(reason)).await?;
        }
        let mut state = self.state.lock();
        state.compared = chain;
        state.whole = chain.full;
        Ok(())
    }

    /// Returns how many of the absent blobs are referenced by these backups, whose files were complete before.
    async fn count_lost(
        &self,
        absent: &BTreeMap<BlobName, Entry>,
        (numbers, slots): (RangeInclusive<u64>, RangeInclusive<u8>),
        known: &BTreeSet<BlobName>,
    ) -> io::Result<usize> {
        if numbers.is_empty() || absent.keys().all(|name| known.contains(name)) {
            return Ok(0);
        }
        let tag = Some(self.tag);
        let find = move |all: Catalog| inventory::absent(&all, numbers, slots, tag).map_err(io::Error::other);
        Ok(self.to.with(self.node, find).await?.0.keys().filter(|name| !known.contains(name)).count())
    }

    /// Copies the archive files that a full backup references, before its manifest is stored: merges soon replace them,
    /// and no increment references their successors. Files without a readable copy are left to the comparison.
    pub(super) async fn copy_events(&self, full: &Manifest) -> io::Result<()> {
        for slots in inventory::passes(full) {
            let full = full.clone();
            let tag = self.tag;
            let find = move |all: Catalog| inventory::absent_events(&all, &full, slots, tag).map_err(io::Error::other);
            let copy = async |entry: Entry| match self.copy(entry).await {
                Err(_) if self.is_replaced(entry.name) => Err(delayed("files of the archive were merged meanwhile")),
                Err(error) if !is_unreadable(&error) => Err(error),
                _ => Ok(()),
            };
            let copies = stream::iter(self.to.with(self.node, find).await?).map(copy).buffer_unordered(BLOBS_AT_ONCE);
            copies.boxed().try_collect::<()>().await?;
        }
        Ok(())
    }

    fn is_replaced(&self, name: BlobName) -> bool {
        matches!(FileRow::read(&*self.node.home_group().machine.read_store(), name.id), Ok(None))
    }

    async fn copy_all(&self, entries: BTreeMap<BlobName, Entry>) {
        let entries: Vec<Entry> = entries.into_values().collect();
        stream::iter(entries).for_each_concurrent(BLOBS_AT_ONCE, |entry| self.attempt(entry)).await;
    }

    async fn attempt(&self, entry: Entry) {
        let copied = self.copy(entry).await;
        let is_purged = copied.is_err() && self.is_purged(entry.name).await;
        let mut state = self.state.lock();
        let was_missing = state.missing.remove(&entry.name).is_some();
        match copied {
            Ok(()) => {}
            Err(_) if is_purged => {
                if state.purged.len() < REMEMBERED_MAX {
                    state.purged.insert(entry.name);
                }
            }
            Err(error) => {
                if !was_missing && state.missing.is_empty() {
                    tracing::warn!(%error, blob = %entry.name, "a recording is not in the backups yet; retrying");
                }
                state.failure = Some(format!("{}: {error}", entry.name));
                if state.missing.len() < REMEMBERED_MAX {
                    state.missing.insert(entry.name, entry);
                } else {
                    state.has_forgotten = true;
                }
                self.unsettled.notify_one();
            }
        }
    }

    async fn copy(&self, entry: Entry) -> io::Result<()> {
        let tag = self.tag;
        let cipher = Arc::clone(&self.to.cipher);
        // A row is written again when its lock changes.
        if self.to.with(self.node, move |all| Folder(&all).has(entry.name, tag)).await? {
            return Ok(());
        }
        recipient::require(self.node, &self.to.config)?;
        // Ciphertext is read without its key.
        let blob = Blob::without_key(entry.size, entry.hash);
        let frames = self.copies.read_sealed(entry.name, &blob).map(|frame| frame.map_err(io::Error::other)).boxed();
        let stored = self
            .to
            .with_frames(self.node, frames, move |all, frames| Folder(&all).write(&entry, (tag, &*cipher), frames));
        stored.await?;
        recipient::count(self.node, &self.to.config, blobs::format::sealed_size(entry.size));
        Ok(())
    }

    /// Returns whether the row of a blob is known to be gone or its loss accepted, so that its bytes will never come.
    async fn is_purged(&self, name: BlobName) -> bool {
        let Some(rows) = BucketRows::for_tenant_id(self.node, name.tenant, name.bucket) else { return false };
        self.node.control().is_file_abandoned(name.tenant, name.id.0)
            || if name.is_archive() { self.is_replaced(name) } else { matches!(rows.get(name.id).await, Ok(None)) }
    }

    fn note_failure(&self, error: &io::Error) {
        tracing::warn!(%error, "recordings are not being backed up; retrying");
        self.state.lock().failure = Some(error.to_string());
    }

    fn note_damage(&self, damage: Option<ManifestError>) {
        if let Some(error) = damage {
            tracing::error!(%error, "the recordings of a damaged backup wait for the next full one");
            self.state.lock().damage = Some(format!("{error}; run `holdfast backups create --full`"));
        }
    }
}

/// Returns whether a copy has failed for lack of a source, and not because of the destination.
fn is_unreadable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<recordings::Error>())
}

impl Drop for Copier<'_> {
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
    fn a_move_waits_for_the_files_of_its_own_backup_only() {
        let full = |number| Span { full: number, last: number };
        let state = State { chain: full(9), followed: 9, compared: full(8), ..State::default() };
        assert_eq!([7, 8, 9].map(|number| state.has_tried_all_of(full(number))), [true, true, false]);
    }
}
