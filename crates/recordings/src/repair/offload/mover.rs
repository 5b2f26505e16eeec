//! Passes over this node's files: offloads those that are due, and recalls the stubs that belong on the disk.
//!
//! Invariant: a holder is told to replace its copy with a stub only after the object was read back with the blob's
//! hash.

use super::{MovedOut, Offload};
use crate::copies::{HasStubs, ObjectStorage};
use crate::defects;
use crate::repair::fate::{self, Fate};
use crate::repair::mend::{BATCH, Need};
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
const BLOBS_AT_ONCE: usize = 4;
/// The interval after a pass that has moved nothing: this much for each file that it has listed, within these bounds.
const PAUSE_PER_FILE: Duration = Duration::from_millis(1);
const PAUSE: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3_600);
/// The time after which a due blob without a second copy is reported. Backups and replication take a while.
const PATIENCE_MS: u64 = HOUR_MS;
/// The same for a file of the archive, which waits for the next full backup.
const ARCHIVE_PATIENCE_MS: u64 = 8 * 24 * HOUR_MS;

#[derive(Default)]
struct Pass {
    listed: u32,
    has_moved: bool,
    /// The first reason why a blob has not moved.
    obstacle: Option<String>,
}

impl Pass {
    fn hinder(&mut self, why: String) {
        self.obstacle.get_or_insert(why);
    }
}

impl Offload {
    pub(super) async fn keep_moving(&self, storage: &ObjectStorage) {
        loop {
            let mut pass = Pass::default();
            for slot in (0..=u8::MAX).filter(|slot| self.holder.is_holder(*slot)) {
                self.move_slot(storage, slot, &mut pass).await;
                if pass.obstacle.is_some() {
                    self.state.lock().obstacle.clone_from(&pass.obstacle);
                }
            }
            self.state.lock().obstacle = pass.obstacle;
            let pause = if pass.has_moved { Duration::ZERO } else { PAUSE_PER_FILE * pass.listed };
            sleep(pause.clamp(*PAUSE.start(), *PAUSE.end())).await;
        }
    }

    async fn move_slot(&self, storage: &ObjectStorage, slot: u8, pass: &mut Pass) {
        let mut entries = self.sweeper.list(slot).await.unwrap_or_default();
        pass.listed = pass.listed.saturating_add(entries.len() as u32);
        let control = self.node.control();
        entries
            .retain(|one| one.is_stub != storage.policy.age_ms(&control, one.name.tenant, one.name.bucket).is_some());
        let (stubs, files): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.is_stub);
        for batch in files.chunks(BATCH).take_while(|_| !storage.is_failing()) {
            let due = self.due(storage, Vec::from_iter(batch.iter().map(|entry| entry.name)), pass).await;
            match self.is_first(slot) {
                true => self.move_out(storage, due, pass).await,
                false => self.follow_first(storage, due, pass).await,
            }
        }
        for batch in stubs.chunks(BATCH).take_while(|_| !storage.is_failing()) {
            self.bring_back(storage, Vec::from_iter(batch.iter().map(|entry| entry.name)), pass).await;
        }
        if pass.has_moved {
            // Updates the counts.
            self.sweeper.list(slot).await;
        }
    }

    /// Returns the blobs that are old enough and may be offloaded, each with the time at which it became due.
    async fn due(&self, storage: &ObjectStorage, names: Vec<BlobName>, pass: &mut Pass) -> Vec<(Need, u64)> {
        let uploads = fate::ask_uploads(&self.node, &names).await;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let mut due = Vec::new();
        for (name, (blob, created_ms, owner)) in uploads {
            let due_ms = storage.policy.age_ms(&control, name.tenant, name.bucket).map(|age_ms| created_ms + age_ms);
            let Some(due_ms) = due_ms.filter(|due_ms| *due_ms <= now_ms) else { continue };
            match storage.policy.check(&control, owner, now_ms) {
                Ok(()) => due.push((Need::new(name, blob, true), due_ms)),
                Err(why) => {
                    let tenant = self.node.tenant_name(owner).unwrap_or_default();
                    let what = if name.is_archive() { "archived events" } else { "recordings" };
                    pass.hinder(format!("{what} of {tenant} stay on the disks: {why}"));
                }
            }
        }
        due
    }

    async fn move_out(&self, storage: &ObjectStorage, due: Vec<(Need, u64)>, pass: &mut Pass) {
        let (needs, since): (Vec<Need>, Vec<u64>) = due.into_iter().unzip();
        let mut secured = Vec::new();
        let remote = self.mender.are_remote(&needs).await;
        for ((need, due_ms), is_remote) in needs.into_iter().zip(since).zip(remote) {
            if is_remote || self.is_backed_up(need.name).await {
                secured.push(need);
                continue;
            }
            let (patience_ms, why) = match need.name.is_archive() {
                true => (ARCHIVE_PATIENCE_MS, "old events stay on the disks until a full backup has them"),
                false => (PATIENCE_MS, "old recordings stay on the disks until a backup or another region has them"),
            };
            if due_ms + patience_ms < self.node.world.clock.wall_ms() {
                pass.hinder(why.into());
            }
        }
        let _writing = self.writing.lock().await;
        let uploads = stream::iter(secured).map(async |need| (need.name, self.upload(storage, &need).await));
        let mut verified = Vec::new();
        for (name, result) in uploads.buffered(BLOBS_AT_ONCE).boxed().collect::<Vec<_>>().await {
            match result {
                Ok(()) => verified.push(name),
                Err(error) => pass.hinder(format!("a recording cannot be moved out: {error}")),
            }
        }
        let Some(slot) = verified.first().map(BlobName::slot) else { return };
        pass.has_moved = true;
        let request = MovedOut(verified);
        let holders = self.holders(slot);
        join_all(Vec::from_iter(holders.iter().map(|holder| self.node.call(*holder, &request)))).await;
        // A blob that was deleted meanwhile has no stub, so only the checker would find its object.
        if self.node.call(self.node.local.id, &HasStubs(request.0)).await.is_ok_and(|has| has.contains(&false)) {
            self.check_soon.notify_one();
        }
    }

    async fn is_backed_up(&self, name: BlobName) -> bool {
        let Some(backups) = self.backups.get() else { return false };
        backups.has(name).await
    }

    /// Returns once the store has the blob's bytes. An interrupted move may have left them there.
    async fn upload(&self, storage: &ObjectStorage, Need { name, blob, .. }: &Need) -> io::Result<()> {
        if storage.is_failing() {
            return Err(io::Error::other("the object store fails"));
        }
        if storage.verify(*name, blob).await? {
            return Ok(());
        }
        let frames = self.holder.copies.sealed(*name, blob).map(|frame| frame.map_err(io::Error::other));
        storage.put(*name, blob, frames.boxed()).await?;
        let way = format!("object-storage/{}", self.node.region.name);
        let bytes = sealed_size(blob.size);
        let amount = DeliveryAmount { records: 1, bytes, ..DeliveryAmount::default() };
        self.node.count_delivery(name.tenant, &way, storage.policy.recipient.as_deref(), amount);
        if self.node.home_group().machine.has_defect(defects::OBJECT_UNREAD) || storage.verify(*name, blob).await? {
            return Ok(());
        }
        Err(io::Error::other(format!("{} does not return what it was given", storage.location())))
    }

    /// Replaces with stubs the copies that this node has kept or fetched although the first holder has offloaded them.
    async fn follow_first(&self, storage: &ObjectStorage, due: Vec<(Need, u64)>, pass: &mut Pass) {
        let Some(first) = due.first().and_then(|(need, _)| self.holders(need.name.slot()).first().copied()) else {
            return;
        };
        let request = HasStubs(due.iter().map(|(need, _)| need.name).collect());
        let has_stubs = self.node.call(first, &request).await.unwrap_or_default();
        for ((Need { name, blob, .. }, _), _) in due.into_iter().zip(has_stubs).filter(|(_, has)| *has) {
            match storage.verify(name, &blob).await {
                Ok(true) => pass.has_moved |= self.node.call(self.node.local.id, &MovedOut(vec![name])).await.is_ok(),
                // The first holder then fetches this copy, and writes the object again.
                Ok(false) => self.holder.copies.report(first, name).await,
                Err(_) => return,
            }
        }
    }

    async fn bring_back(&self, storage: &ObjectStorage, names: Vec<BlobName>, pass: &mut Pass) {
        // A node that has rejoined passes through earlier states of the control plane.
        let Some(_) = self.node.confirmed_now_ms().await else { return };
        let fates = fate::ask(&self.node, &names).await;
        let control = self.node.control();
        let blobs = fates.into_iter().filter_map(|(name, fate)| match fate {
            Fate::Live(blob) if storage.policy.age_ms(&control, name.tenant, name.bucket).is_none() => {
                Some((name, blob))
            }
            _ => None,
        });
        let fetches =
            stream::iter(Vec::from_iter(blobs)).map(async |(name, blob)| self.holder.bring_back(name, &blob).await);
        for result in fetches.buffered(BLOBS_AT_ONCE).boxed().collect::<Vec<_>>().await {
            match result {
                Ok(()) => {
                    pass.has_moved = true;
                    self.check_soon.notify_one();
                }
                Err(error) => pass.hinder(format!("a recording cannot be brought back: {error}")),
            }
        }
    }
}
