//! Compares the listing of the object store with this node's slots.
//!
//! A stub without its object is reported like a damaged copy. An object without a stub gets one if its row is live, and
//! is otherwise removed by the same rules as a file.
//!
//! Invariant: the object of a live blob is removed only after every holder has verified a file of it, and not a stub.

use super::BlobOffloader;
use crate::copies::{HasStubs, ObjectStorage};
use crate::repair::holder::VerifyCopies;
use crate::repair::reconcile::{BATCH_BLOBS_MAX, RepairTask};
use crate::repair::row_status::{self, RowStatus};
use crate::row::Blob;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::format::sealed_size;
use replica::backlog::ORPHAN_AGE_MS;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The interval between two checks: this much for each object, within these bounds.
const INTERVAL_PER_OBJECT: Duration = Duration::from_millis(20);
const CHECK_INTERVAL_RANGE: RangeInclusive<Duration> = Duration::from_secs(120)..=Duration::from_secs(24 * 3_600);
/// The shortest interval, also after a check that has left something to do.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A listing of the objects in the order of their slots. One page may span several slots.
struct ObjectListing<'a> {
    storage: &'a ObjectStorage,
    page: VecDeque<BlobInfo>,
    has_ended: bool,
}

impl ObjectListing<'_> {
    async fn read_slot(&mut self, slot: u8) -> io::Result<BTreeMap<BlobName, BlobInfo>> {
        let mut objects = BTreeMap::new();
        let mut after = format!("{slot:02x}");
        loop {
            while let Some(object) = self.page.pop_front_if(|object| object.name.slot() <= slot) {
                if object.name.slot() == slot {
                    after = object.name.to_string();
                    objects.insert(object.name, object);
                }
            }
            if self.has_ended || !self.page.is_empty() {
                return Ok(objects);
            }
            self.page = self.storage.list(&after).await?.into();
            self.has_ended = self.page.is_empty();
        }
    }
}

impl BlobOffloader {
    pub(super) async fn run_checker(&self, storage: &ObjectStorage) {
        loop {
            let start = Instant::now();
            let result = self.check_all_slots(storage).await;
            let is_done = result.inspect_err(|error| tracing::warn!(%error, "cannot check objects; retrying"));
            sleep(RETRY_INTERVAL.max(start.elapsed())).await;
            if is_done.unwrap_or(false) {
                let interval = INTERVAL_PER_OBJECT.mul_f64(self.state.lock().object_count.unwrap_or(0) as f64);
                let _ = timeout(
                    interval.clamp(*CHECK_INTERVAL_RANGE.start(), *CHECK_INTERVAL_RANGE.end()),
                    self.check_requested.notified(),
                )
                .await;
            }
        }
    }

    /// Returns whether nothing is left to do for any object.
    async fn check_all_slots(&self, storage: &ObjectStorage) -> io::Result<bool> {
        let mut listing = ObjectListing { storage, page: VecDeque::new(), has_ended: false };
        let mut count = 0;
        let mut is_done = true;
        for slot in (0..=u8::MAX).filter(|slot| self.holder.is_holder(*slot)) {
            let mut objects = listing.read_slot(slot).await?;
            count += objects.len() as u64;
            let local_files =
                BTreeMap::from_iter(self.holder.list(slot).await?.into_iter().map(|entry| (entry.name, entry)));
            for stub in local_files.values().filter(|entry| entry.is_stub) {
                // A stub may be newer than the listing, so the object is read before it counts as lost.
                let is_listed = objects.remove(&stub.name).is_some_and(|object| object.size == stub.size);
                if !is_listed || self.holder.is_unverified(stub.name) {
                    self.holder.add_suspect(stub.name);
                }
            }
            for batch in Vec::from_iter(objects.into_values()).chunks(BATCH_BLOBS_MAX) {
                is_done &= self.check_objects_without_stubs(storage, batch, &local_files).await?;
            }
        }
        self.state.lock().object_count = Some(count);
        Ok(is_done)
    }

    /// Checks objects of one slot for which this node has no stubs. Returns whether nothing is left to do for them.
    async fn check_objects_without_stubs(
        &self,
        storage: &ObjectStorage,
        objects: &[BlobInfo],
        local_files: &BTreeMap<BlobName, BlobInfo>,
    ) -> io::Result<bool> {
        let mut statuses =
            row_status::load_statuses(&self.node, &Vec::from_iter(objects.iter().map(|object| object.name))).await;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let has_all_statuses = statuses.len() == objects.len();
        let mut unneeded = Vec::new();
        let mut recalled = Vec::new();
        for BlobInfo { name, size, written_ms, .. } in objects.iter().copied() {
            match statuses.remove(&name) {
                Some(RowStatus::Deleted) => unneeded.push(name),
                Some(RowStatus::Missing) if written_ms + ORPHAN_AGE_MS < now_ms => unneeded.push(name),
                Some(RowStatus::Live(blob)) if local_files.contains_key(&name) => {
                    let is_recalled = storage.policy.offload_age_ms(&control, name.tenant, name.bucket).is_none();
                    recalled.extend(is_recalled.then_some((name, blob)));
                }
                Some(RowStatus::Live(blob)) if size == sealed_size(blob.size) => {
                    self.recover_stub(storage, name, blob).await?
                }
                _ => {}
            }
        }
        // The count of objects is too high until the next check.
        let is_done = has_all_statuses && unneeded.is_empty() && recalled.is_empty();
        if self.is_first_holder(objects[0].name.slot()) {
            let _guard = self.write_lock.lock().await;
            unneeded.extend(self.intact_on_all_holders(VerifyCopies(recalled)).await);
            self.holder.remove_objects(storage, &unneeded).await?;
        }
        Ok(is_done)
    }

    /// Creates a stub for a blob whose stub every holder has lost.
    async fn recover_stub(&self, storage: &ObjectStorage, name: BlobName, blob: Blob) -> io::Result<()> {
        let has_copy = self.reconciler.has_copy_in_region(RepairTask::new(name, blob.clone(), true)).await;
        // An interrupted move may have left an object that was never read back.
        if !has_copy && storage.verify(name, &blob).await? && self.holder.create_stub(name, &blob).await? {
            self.outbox.announce_restart();
        }
        Ok(())
    }

    /// Returns the blobs of one slot of which every holder has an intact file.
    async fn intact_on_all_holders(&self, mut request: VerifyCopies) -> Vec<BlobName> {
        let Some(holders) = request.0.first().map(|(name, _)| self.holders(name.slot())) else { return Vec::new() };
        let names = |request: &VerifyCopies| Vec::from_iter(request.0.iter().map(|(name, _)| *name));
        for holder in holders {
            // A stub would pass the verification too.
            let stubs = self.node.call(holder, &HasStubs(names(&request))).await.unwrap_or_default();
            request.0 =
                request.0.into_iter().zip(stubs).filter(|(_, is_stub)| !is_stub).map(|(blob, _)| blob).collect();
            let intact = self.node.call(holder, &request).await.unwrap_or_default();
            request.0 =
                request.0.into_iter().zip(intact).filter(|(_, is_intact)| *is_intact).map(|(blob, _)| blob).collect();
        }
        names(&request)
    }
}
