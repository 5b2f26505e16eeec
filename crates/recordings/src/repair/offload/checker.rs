//! Compares the listing of the object store with this node's slots.
//!
//! A stub without its object is reported like a damaged copy. An object without a stub gets one if its row is live, and
//! is otherwise removed by the same rules as a file.
//!
//! Invariant: the object of a live blob is removed only after every holder has verified a file of it, and not a stub.

use super::Offload;
use crate::copies::{HasStubs, ObjectStorage};
use crate::repair::fate::{self, Fate};
use crate::repair::holder::Verify;
use crate::repair::mend::{BATCH, Need};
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
const PAUSE_PER_OBJECT: Duration = Duration::from_millis(20);
const PAUSE: RangeInclusive<Duration> = Duration::from_secs(120)..=Duration::from_secs(24 * 3_600);
/// The shortest interval, also after a check that has left something to do.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The objects in the order of their slots. A page may have those of many.
struct Listing<'a> {
    storage: &'a ObjectStorage,
    page: VecDeque<BlobInfo>,
    has_ended: bool,
}

impl Listing<'_> {
    async fn of_slot(&mut self, slot: u8) -> io::Result<BTreeMap<BlobName, BlobInfo>> {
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

impl Offload {
    pub(super) async fn keep_checking(&self, storage: &ObjectStorage) {
        loop {
            let began = Instant::now();
            let result = self.check(storage).await;
            let is_done = result.inspect_err(|error| tracing::warn!(%error, "cannot check objects; retrying"));
            sleep(RETRY_PAUSE.max(began.elapsed())).await;
            if is_done.unwrap_or(false) {
                let pause = PAUSE_PER_OBJECT.mul_f64(self.state.lock().objects.unwrap_or(0) as f64);
                let _ = timeout(pause.clamp(*PAUSE.start(), *PAUSE.end()), self.check_soon.notified()).await;
            }
        }
    }

    /// Returns whether nothing is left to do for any object.
    async fn check(&self, storage: &ObjectStorage) -> io::Result<bool> {
        let mut listing = Listing { storage, page: VecDeque::new(), has_ended: false };
        let mut count = 0;
        let mut is_done = true;
        for slot in (0..=u8::MAX).filter(|slot| self.holder.is_holder(*slot)) {
            let mut objects = listing.of_slot(slot).await?;
            count += objects.len() as u64;
            let own = BTreeMap::from_iter(self.holder.list(slot).await?.into_iter().map(|entry| (entry.name, entry)));
            for stub in own.values().filter(|entry| entry.is_stub) {
                // A stub may be newer than the listing, so the object is read before it counts as lost.
                let is_listed = objects.remove(&stub.name).is_some_and(|object| object.size == stub.size);
                if !is_listed || self.holder.is_unverified(stub.name) {
                    self.holder.suspect(stub.name);
                }
            }
            for batch in Vec::from_iter(objects.into_values()).chunks(BATCH) {
                is_done &= self.judge(storage, batch, &own).await?;
            }
        }
        self.state.lock().objects = Some(count);
        Ok(is_done)
    }

    /// Checks objects of one slot for which this node has no stubs. Returns whether nothing is left to do for them.
    async fn judge(
        &self,
        storage: &ObjectStorage,
        objects: &[BlobInfo],
        own: &BTreeMap<BlobName, BlobInfo>,
    ) -> io::Result<bool> {
        let mut fates = fate::ask(&self.node, &Vec::from_iter(objects.iter().map(|object| object.name))).await;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let is_judged = fates.len() == objects.len();
        let mut unneeded = Vec::new();
        let mut returned = Vec::new();
        for BlobInfo { name, size, written_ms, .. } in objects.iter().copied() {
            match fates.remove(&name) {
                Some(Fate::Deleted) => unneeded.push(name),
                Some(Fate::Missing) if written_ms + ORPHAN_AGE_MS < now_ms => unneeded.push(name),
                Some(Fate::Live(blob)) if own.contains_key(&name) => {
                    let is_back = storage.policy.age_ms(&control, name.tenant, name.bucket).is_none();
                    returned.extend(is_back.then_some((name, blob)));
                }
                Some(Fate::Live(blob)) if size == sealed_size(blob.size) => self.recover(storage, name, blob).await?,
                _ => {}
            }
        }
        // The count of objects is too high until the next check.
        let is_done = is_judged && unneeded.is_empty() && returned.is_empty();
        if self.is_first(objects[0].name.slot()) {
            let _writing = self.writing.lock().await;
            unneeded.extend(self.kept_by_all(Verify(returned)).await);
            self.holder.remove_objects(storage, &unneeded).await?;
        }
        Ok(is_done)
    }

    /// Makes a stub for a blob of which all holders have lost theirs.
    async fn recover(&self, storage: &ObjectStorage, name: BlobName, blob: Blob) -> io::Result<()> {
        let is_held = self.mender.is_held(Need::new(name, blob.clone(), true)).await;
        // An interrupted move may have left an object that was never read back.
        if !is_held && storage.verify(name, &blob).await? && self.holder.adopt(name, &blob).await? {
            self.chores.announce_restart();
        }
        Ok(())
    }

    /// Returns the blobs of one slot of which every holder has an intact file.
    async fn kept_by_all(&self, mut request: Verify) -> Vec<BlobName> {
        let Some(holders) = request.0.first().map(|(name, _)| self.holders(name.slot())) else { return Vec::new() };
        let names = |request: &Verify| Vec::from_iter(request.0.iter().map(|(name, _)| *name));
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
