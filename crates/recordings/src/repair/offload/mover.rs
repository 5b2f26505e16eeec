//! Passes over this node's files: offloads those that are due, and recalls the stubs that belong on the disk.
//!
//! Invariant: a holder is told to replace its copy with a stub only after the object was read back with the blob's
//! hash.

use super::{BlobOffloader, ReplaceWithStubs};
use crate::copies::{HasStubs, ObjectStorage};
use crate::defects;
use crate::repair::reconcile::{BATCH_BLOBS_MAX, RepairTask};
use crate::repair::row_status::{self, RowStatus};
use blobs::BlobName;
use blobs::format::sealed_size;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use model::duration::HOUR_MS;
use replica::ledger::DeliveryAmount;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::sleep;

/// The number of blobs that move at once. Each buffers up to 8 MiB.
const CONCURRENT_MOVES_MAX: usize = 4;
/// The interval after a pass that has moved nothing: this much for each file that it has listed, within these bounds.
const INTERVAL_PER_FILE: Duration = Duration::from_millis(1);
const PASS_INTERVAL_RANGE: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3_600);
/// The time after which a due blob without a second copy is reported. Backups and replication take a while.
const GRACE_PERIOD_MS: u64 = HOUR_MS;
/// The grace period for a file of the archive, which waits for the next full backup.
const ARCHIVE_GRACE_PERIOD_MS: u64 = 8 * 24 * HOUR_MS;

#[derive(Default)]
struct OffloadPass {
    listed_files: u32,
    has_moved: bool,
    /// The first reason why a blob has not moved.
    blocker: Option<String>,
}

impl OffloadPass {
    fn record_blocker(&mut self, reason: String) {
        self.blocker.get_or_insert(reason);
    }
}

impl BlobOffloader {
    pub(super) async fn run_mover(&self, storage: &ObjectStorage) {
        loop {
            let mut pass = OffloadPass::default();
            for slot in (0..=u8::MAX).filter(|slot| self.holder.is_holder(*slot)) {
                self.move_slot(storage, slot, &mut pass).await;
                if pass.blocker.is_some() {
                    self.state.lock().blocker.clone_from(&pass.blocker);
                }
            }
            self.state.lock().blocker = pass.blocker;
            let interval = if pass.has_moved { Duration::ZERO } else { INTERVAL_PER_FILE * pass.listed_files };
            sleep(interval.clamp(*PASS_INTERVAL_RANGE.start(), *PASS_INTERVAL_RANGE.end())).await;
        }
    }

    async fn move_slot(&self, storage: &ObjectStorage, slot: u8, pass: &mut OffloadPass) {
        let mut entries = self.sweeper.list_and_count(slot).await.unwrap_or_default();
        pass.listed_files = pass.listed_files.saturating_add(entries.len() as u32);
        let control = self.node.control();
        entries.retain(|file| {
            file.is_stub != storage.policy.offload_age_ms(&control, file.name.tenant, file.name.bucket).is_some()
        });
        let (stubs, files): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.is_stub);
        for batch in files.chunks(BATCH_BLOBS_MAX).take_while(|_| !storage.is_failing()) {
            let due = self.due_blobs(storage, Vec::from_iter(batch.iter().map(|entry| entry.name)), pass).await;
            match self.is_first_holder(slot) {
                true => self.offload(storage, due, pass).await,
                false => self.follow_first_holder(storage, due, pass).await,
            }
        }
        for batch in stubs.chunks(BATCH_BLOBS_MAX).take_while(|_| !storage.is_failing()) {
            self.recall(storage, Vec::from_iter(batch.iter().map(|entry| entry.name)), pass).await;
        }
        if pass.has_moved {
            // Updates the counts.
            self.sweeper.list_and_count(slot).await;
        }
    }

    /// Returns the blobs that are old enough and may be offloaded, each with the time at which it became due.
    async fn due_blobs(
        &self,
        storage: &ObjectStorage,
        names: Vec<BlobName>,
        pass: &mut OffloadPass,
    ) -> Vec<(RepairTask, u64)> {
        let uploads = row_status::load_uploads(&self.node, &names).await;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let mut due = Vec::new();
        for (name, (blob, created_ms, owner)) in uploads {
            let due_ms =
                storage.policy.offload_age_ms(&control, name.tenant, name.bucket).map(|age_ms| created_ms + age_ms);
            let Some(due_ms) = due_ms.filter(|due_ms| *due_ms <= now_ms) else { continue };
            match storage.policy.check(&control, owner, now_ms) {
                Ok(()) => due.push((RepairTask::new(name, blob, true), due_ms)),
                Err(reason) => {
                    let tenant = self.node.tenant_name(owner).unwrap_or_default();
                    let kind = if name.is_archive() { "archived events" } else { "recordings" };
                    pass.record_blocker(format!("{kind} of {tenant} stay on the disks: {reason}"));
                }
            }
        }
        due
    }

    async fn offload(&self, storage: &ObjectStorage, due: Vec<(RepairTask, u64)>, pass: &mut OffloadPass) {
        let (tasks, due_times): (Vec<RepairTask>, Vec<u64>) = due.into_iter().unzip();
        let mut with_second_copy = Vec::new();
        let has_remote_majority = self.reconciler.have_remote_majority(&tasks).await;
        for ((task, due_ms), is_remote) in tasks.into_iter().zip(due_times).zip(has_remote_majority) {
            if is_remote || self.is_backed_up(task.name).await {
                with_second_copy.push(task);
                continue;
            }
            let (grace_period_ms, reason) = match task.name.is_archive() {
                true => (ARCHIVE_GRACE_PERIOD_MS, "old events stay on the disks until a full backup has them"),
                false => {
                    (GRACE_PERIOD_MS, "old recordings stay on the disks until a backup or another region has them")
                }
            };
            if due_ms + grace_period_ms < self.node.world.clock.wall_ms() {
                pass.record_blocker(reason.into());
            }
        }
        let _guard = self.write_lock.lock().await;
        let uploads = stream::iter(with_second_copy).map(async |task| (task.name, self.upload(storage, &task).await));
        let mut verified = Vec::new();
        for (name, result) in uploads.buffered(CONCURRENT_MOVES_MAX).boxed().collect::<Vec<_>>().await {
            match result {
                Ok(()) => verified.push(name),
                Err(error) => pass.record_blocker(format!("a recording cannot be moved out: {error}")),
            }
        }
        let Some(slot) = verified.first().map(BlobName::slot) else { return };
        pass.has_moved = true;
        let request = ReplaceWithStubs(verified);
        let holders = self.holders(slot);
        join_all(Vec::from_iter(holders.iter().map(|holder| self.node.call(*holder, &request)))).await;
        // A blob that was deleted meanwhile has no stub, so only the checker would find its object.
        if self
            .node
            .call(self.node.local.id, &HasStubs(request.0))
            .await
            .is_ok_and(|has_stub| has_stub.contains(&false))
        {
            self.check_requested.notify_one();
        }
    }

    async fn is_backed_up(&self, name: BlobName) -> bool {
        let Some(backups) = self.backups.get() else { return false };
        backups.contains(name).await
    }

    /// Returns once the store has the blob's bytes. An interrupted move may have left them there.
    async fn upload(&self, storage: &ObjectStorage, RepairTask { name, blob, .. }: &RepairTask) -> io::Result<()> {
        if storage.is_failing() {
            return Err(io::Error::other("the object store fails"));
        }
        if storage.verify(*name, blob).await? {
            return Ok(());
        }
        let frames = self.holder.copies.read_sealed(*name, blob).map(|frame| frame.map_err(io::Error::other));
        storage.put(*name, blob, frames.boxed()).await?;
        let channel = format!("object-storage/{}", self.node.region.name);
        let bytes = sealed_size(blob.size);
        let amount = DeliveryAmount { records: 1, bytes, ..DeliveryAmount::default() };
        self.node.count_delivery(name.tenant, &channel, storage.policy.recipient.as_deref(), amount);
        if self.node.home_group().machine.has_defect(defects::OBJECT_UNREAD) || storage.verify(*name, blob).await? {
            return Ok(());
        }
        Err(io::Error::other(format!("{} does not return what it was given", storage.location())))
    }

    /// Replaces with stubs the copies that this node has kept or fetched although the first holder has offloaded them.
    async fn follow_first_holder(&self, storage: &ObjectStorage, due: Vec<(RepairTask, u64)>, pass: &mut OffloadPass) {
        let Some(first_holder) = due.first().and_then(|(task, _)| self.holders(task.name.slot()).first().copied())
        else {
            return;
        };
        let request = HasStubs(due.iter().map(|(task, _)| task.name).collect());
        let has_stubs = self.node.call(first_holder, &request).await.unwrap_or_default();
        for ((RepairTask { name, blob, .. }, _), _) in due.into_iter().zip(has_stubs).filter(|(_, has_stub)| *has_stub)
        {
            match storage.verify(name, &blob).await {
                Ok(true) => {
                    pass.has_moved |= self.node.call(self.node.local.id, &ReplaceWithStubs(vec![name])).await.is_ok()
                }
                // The first holder then fetches this copy, and writes the object again.
                Ok(false) => self.holder.copies.report_suspect(first_holder, name).await,
                Err(_) => return,
            }
        }
    }

    async fn recall(&self, storage: &ObjectStorage, names: Vec<BlobName>, pass: &mut OffloadPass) {
        // A node that has rejoined passes through earlier states of the control plane.
        let Some(_) = self.node.confirmed_now_ms().await else { return };
        let statuses = row_status::load_statuses(&self.node, &names).await;
        let control = self.node.control();
        let blobs = statuses.into_iter().filter_map(|(name, status)| match status {
            RowStatus::Live(blob) if storage.policy.offload_age_ms(&control, name.tenant, name.bucket).is_none() => {
                Some((name, blob))
            }
            _ => None,
        });
        let fetches =
            stream::iter(Vec::from_iter(blobs)).map(async |(name, blob)| self.holder.recall(name, &blob).await);
        for result in fetches.buffered(CONCURRENT_MOVES_MAX).boxed().collect::<Vec<_>>().await {
            match result {
                Ok(()) => {
                    pass.has_moved = true;
                    self.check_requested.notify_one();
                }
                Err(error) => pass.record_blocker(format!("a recording cannot be brought back: {error}")),
            }
        }
    }
}
