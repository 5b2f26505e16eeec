//! Removes expired backups, and checks and extends object locks. Both can take long, so they run in a task of their
//! own.
//!
//! Invariant: no backup expires while it may be the last copy of a tenant's data, or of an audit log that the region
//! has lost and the operator has not released.

use super::destination::{BackupConfig, Destination};
use super::history::RegionHistory;
use super::inspection::inspect_earlier_chains;
use super::locks::LockExtension;
use super::plan;
use super::status::BackupStatus;
use crate::blob::file::{BlobFolder, RecipientsTag};
use crate::blob::inventory;
use crate::store::ObjectLock;
use crate::{Catalog, Manifest, ManifestError, format_time};
use async_trait::async_trait;
use model::codec::{decode, encode};
use model::duration::DAY_MS;
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::world::World;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const TASK: &str = "backup/upkeep";
/// The row with the [`StoredLock`].
const LOCK_ROW: &[u8] = b"l";
/// The row with the [`LockExtension`].
const EXTENSION_ROW: &[u8] = b"e";
/// The row with the warning that [`describe_lost_chains`] returns.
const LOST_ROW: &[u8] = b"k";
/// The interval at which the task looks for a new full backup.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the lock is read for the measures.
const LOCK_CHECK_INTERVAL_MS: u64 = 120_000;
const ROUND_INTERVAL_MS: u64 = 6 * 3_600_000;

/// The days of the lock and whether it binds administrators, or the reason why that is not known.
type StoredLock = Result<Option<(u32, bool)>, String>;

/// Returns the destination's object lock, or why it cannot be read; `None` before the first check.
pub fn load_lock(node: &Node) -> Option<Result<Option<ObjectLock>, String>> {
    let stored_lock: StoredLock = decode(&node.home_group().machine.task_rows(TASK, LOCK_ROW).ok()?.first()?.1).ok()?;
    Some(stored_lock.map(|lock| lock.map(|(days, is_compliance)| ObjectLock { days, is_compliance })))
}

/// Returns why somebody could delete a backup that is needed, from a destination with this default lock.
pub fn lock_concern(node: &Node, config: &BackupConfig, lock: Option<ObjectLock>) -> Option<String> {
    config
        .lock_concern(lock)
        .or_else(|| load_row::<LockExtension>(node, EXTENSION_ROW).concern(config, node.world.clock.wall_ms()))
}

/// Returns a warning if backups have the only copy of an audit log.
pub(super) fn lost_chains_warning(node: &Node) -> Option<String> {
    load_row(node, LOST_ROW)
}

pub(super) struct MaintenanceTask(pub(super) Arc<Destination>);

#[async_trait]
impl LeasedTask for MaintenanceTask {
    fn name(&self) -> String {
        TASK.into()
    }

    fn revision(&self) -> u64 {
        self.0.revision
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let mut last_round = (0, 0);
        let mut cleared_before = 0;
        let mut inspected = (0, 0);
        let mut last_reported = 0;
        let mut lock_checked_ms = 0;
        loop {
            tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
            let status = BackupStatus::load(&node).unwrap_or_default();
            let now_ms = node.world.clock.wall_ms();
            // A round runs after each new full backup, and otherwise once in each interval.
            let round = (status.full_ms, now_ms / ROUND_INTERVAL_MS);
            if status.number == 0 || status.last_failure.is_some() {
                continue;
            }
            let is_new_round = std::mem::replace(&mut last_round, round) != round;
            if is_new_round || node.has_probes() && now_ms.abs_diff(lock_checked_ms) >= LOCK_CHECK_INTERVAL_MS {
                lock_checked_ms = now_ms;
                let current_lock = self
                    .0
                    .with_catalog(&node, |catalog| catalog.store.default_lock())
                    .await
                    .map_err(|error| error.to_string());
                let is_unchanged = load_lock(&node).as_ref() == Some(&current_lock);
                let stored_lock: StoredLock = current_lock.map(|lock| lock.map(|lock| (lock.days, lock.is_compliance)));
                if !is_unchanged
                    && lease
                        .checkpoint(vec![(LOCK_ROW.to_vec(), Some(encode(&stored_lock)))], Vec::new())
                        .await
                        .is_err()
                {
                    return LeaseLost;
                }
            }
            if !is_new_round {
                continue;
            }
            let retention_start_ms = plan::retention_start_ms(status.timestamp_ms, now_ms, self.0.config.keep_days);
            // Inspecting reads every manifest, so all chains are inspected only once a day. A chain that has just ended
            // is inspected at once, or the new full backup would hide its damage.
            let (day, full_ms) = std::mem::replace(&mut inspected, (now_ms / DAY_MS, status.full_ms));
            if (day, full_ms) != inspected {
                let since_ms = if day == inspected.0 { full_ms.max(retention_start_ms) } else { retention_start_ms };
                inspect_earlier_chains(&node, &self.0, since_ms, &mut last_reported).await;
            }
            let history = RegionHistory::new(&node);
            let released_through = self.0.config.release_through;
            let lost = match self
                .0
                .with_catalog(&node, move |catalog| {
                    history.lost_chains(&catalog, released_through).map_err(io::Error::other)
                })
                .await
            {
                Ok(lost) => lost,
                Err(error) => {
                    tracing::warn!(%error, "expired backups were not removed");
                    continue;
                }
            };
            if store_row(&mut lease, LOST_ROW, describe_lost_chains(&lost)).await.is_err() {
                return LeaseLost;
            }
            if has_last_copy(&node) {
                tracing::warn!("no backup expires while the data of a tenant is missing");
            } else if let Err(error) = self.expire(&node, lost.last(), now_ms, &mut cleared_before).await {
                tracing::warn!(%error, "expired backups were not removed");
            }
            if let Some(extension) = self.extend_locks(&node, lost, now_ms).await
                && store_row(&mut lease, EXTENSION_ROW, extension).await.is_err()
            {
                return LeaseLost;
            }
        }
    }
}

impl MaintenanceTask {
    /// Extends the object locks of files. Does nothing if the bucket has no default lock, or one that is shorter than
    /// the backups are needed.
    async fn extend_locks(&self, node: &Node, lost: Vec<Manifest>, now_ms: u64) -> Option<LockExtension> {
        let config = self.0.config.clone();
        let lock = load_lock(node)?.ok()?.filter(|lock| lock.days >= config.needed_days())?;
        let mut extension = load_row::<LockExtension>(node, EXTENSION_ROW);
        let is_last_copy = has_last_copy(node);
        let is_held = move |last: &Manifest| is_last_copy || lost.contains(last);
        let previous = extension.clone();
        let extend = move |catalog: Catalog| {
            previous.extend(&catalog, (&config, lock), is_held, now_ms).map_err(io::Error::other)
        };
        Some(self.0.with_catalog(node, extend).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the object locks of files were not extended");
            extension.failure = Some(error.to_string());
            extension
        }))
    }

    /// Removes the expired backups before the chain that is `held`, and the recordings of all expired ones.
    async fn expire(
        &self,
        node: &Node,
        held: Option<&Manifest>,
        now_ms: u64,
        cleared_before: &mut u64,
    ) -> io::Result<()> {
        let keep_days = self.0.config.keep_days;
        let first = self
            .0
            .with_catalog(node, move |catalog| catalog.first_retained(now_ms, keep_days).map_err(io::Error::other))
            .await?;
        let end = held.map_or(first, |held| held.full.min(first));
        let removed =
            self.0.with_catalog(node, move |catalog| catalog.remove_before(end).map_err(io::Error::other)).await;
        // Continue even if that failed: the credentials may permit only the removal of recordings.
        let tag = RecipientsTag::new(&self.0.config.recipients);
        let previous = *cleared_before;
        match self
            .0
            .with_catalog(node, move |catalog| remove_blobs(&catalog, first, previous, tag).map_err(io::Error::other))
            .await
        {
            Ok(first) => *cleared_before = first,
            Err(error) => tracing::warn!(%error, "the recordings of expired backups were not removed"),
        }
        if let files @ 1.. = removed? {
            tracing::info!(files, "expired backups were removed");
        }
        Ok(())
    }
}

fn load_row<T: DeserializeOwned + Default>(node: &Node, row: &[u8]) -> T {
    let rows = node.home_group().machine.task_rows(TASK, row).unwrap_or_default();
    rows.first().and_then(|(_, value)| decode(value).ok()).unwrap_or_default()
}

/// Stores a row if it has changed.
async fn store_row<T>(lease: &mut LeaseHandle, row: &[u8], value: T) -> Result<(), LeaseLost>
where
    T: Serialize + DeserializeOwned + Default + PartialEq,
{
    if load_row::<T>(&lease.node, row) == value {
        return Ok(());
    }
    lease.checkpoint(vec![(row.to_vec(), Some(encode(&value)))], Vec::new()).await.map(drop).map_err(|_| LeaseLost)
}

/// Returns a warning that names the lost chains, and the restore time that recovers the most. `ends` has the last
/// backup of each chain, newest first.
fn describe_lost_chains(ends: &[Manifest]) -> Option<String> {
    let newest = ends.first()?;
    let full = ends.last()?.full;
    let number = newest.number;
    let at = format_time(newest.timestamp_ms);
    Some(format!(
        "backups {full} to {number} have an audit log and events that the region has lost, so they and later ones do \
         not expire: `holdfast restore region --at {at}` goes back to them, unless they were made after a rollback; or \
         copy them elsewhere, and set backup.release_through = {number}"
    ))
}

/// Returns whether these backups may be all that is left of a tenant.
fn has_last_copy(node: &Node) -> bool {
    let control = node.control();
    control.tenants.values().any(|owner| {
        control.topology.has_hosted(owner, node.region.id)
            && !control.is_deleted(owner.id)
            && owner.tables.iter().any(|table| control.is_missing_everywhere(owner, table.id))
    })
}

/// Removes the blobs that only backups before `first` reference, and returns the new `cleared_before`. Reading all
/// lists takes long, so nothing is done until `first` changes.
fn remove_blobs(catalog: &Catalog, first: u64, cleared_before: u64, tag: RecipientsTag) -> Result<u64, ManifestError> {
    if BlobFolder(catalog).is_empty()? {
        return Ok(cleared_before);
    }
    if first != cleared_before
        && let files @ 1.. = inventory::remove_unreferenced(catalog, first, tag)?
    {
        tracing::info!(files, "the recordings of expired backups were removed");
    }
    Ok(first)
}
