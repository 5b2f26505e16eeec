//! The leased task that backs the region up. One node of the region runs it at a time.
//!
//! The last backup is read from the destination, so a node that takes over continues after it.
//!
//! Invariant: a backup's digest is in the audit log before its manifest is stored. Only one manifest of each number is
//! stored, so two nodes that both believe they have the lease do no harm.

use super::audit_log::{AUDIT_ATTEMPTS_MAX, write_audit_entry};
use super::copier::BlobCopier;
use super::demand::{ChainSpan, DemandGuard};
use super::destination::Destination;
use super::history::{self, ForkedError};
use super::inspection::{ChainInspector, check_successors};
use super::part::retry_later;
use super::plan::{self, BackupPlan};
use super::remote::{RemoteGroup, no_leader_error};
use super::status::{self, BackupRequests, BackupStatus, BlobStatus, TASK};
use super::write::{BackupWriter, Delta};
use super::{BackupScheduler, maintenance, recipient, test_restores};
use crate::chain::PRECISION_MS;
use crate::key_rotation::KeyRotation;
use crate::{Catalog, Manifest, ManifestError};
use async_trait::async_trait;
use futures::future::try_join_all;
use keyring::{SigningKey, VerifyingKey};
use model::codec::encode;
use model::duration::DAY_MS;
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::wait::wait_caught_up;
use replica::world::World;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a demand waits for recordings: a tenant's writes may be waiting too.
const DEMAND_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time within which all groups should have caught up, in milliseconds, and the number of attempts at that.
const CATCH_UP_MS_MAX: u64 = 50;
const CATCH_UP_ATTEMPTS: u32 = 3;
/// The backoff after a failed backup, and the time for which a backup may be delayed before it counts as failed.
const RETRY_AFTER_MS: u64 = 30_000;
/// The longest time for which new entries of audit logs wait, if nothing else is new.
const AUDIT_INTERVAL_MS: u64 = 3_600_000;
/// The longest time for which a new erasure waits for a backup. Until then, a restore would undo the erasure.
const ERASURE_INTERVAL_MS: u64 = 10_000;
/// A backup is overdue after this many intervals, but not before [`OVERDUE_MS_MIN`].
const OVERDUE_INTERVALS: u64 = 3;
const OVERDUE_MS_MIN: u64 = 300_000;
/// The interval at which an overdue backup is recorded again.
const OVERDUE_REPEAT_MS: u64 = 3_600_000;
/// The interval at which the recipient is checked for all tenants.
const RECIPIENT_CHECK_INTERVAL_MS: u64 = 60_000;

/// Returns the leased tasks of a region that is backed up.
pub fn leased_tasks(scheduler: &Arc<BackupScheduler>) -> Vec<Arc<dyn LeasedTask>> {
    let Some(destination) = scheduler.holder.destination.lock().clone() else { return Vec::new() };
    let monitor = destination.zone_key.map(|zone_key| {
        Arc::new(test_restores::TestRestoreMonitor { destination: Arc::clone(&destination), zone_key })
            as Arc<dyn LeasedTask>
    });
    let always: [Arc<dyn LeasedTask>; 2] = [
        Arc::new(BackupTask { destination: Arc::clone(&destination), scheduler: Arc::clone(scheduler) }),
        Arc::new(maintenance::MaintenanceTask(destination)),
    ];
    monitor.into_iter().chain(always).collect()
}

struct BackupTask {
    destination: Arc<Destination>,
    scheduler: Arc<BackupScheduler>,
}

/// The work that runs beside the backups under one lease.
struct SideTasks<'a> {
    copier: BlobCopier<'a>,
    inspector: ChainInspector<'a>,
    demands: DemandGuard<'a>,
}

/// The state of the task under this node's lease.
#[derive(Default)]
struct TaskState {
    /// The number of the last backup, and its manifest if it can be continued; `None` until the destination was read.
    last: Option<(u64, Option<Manifest>)>,
    /// The time up to which everything is in a backup.
    covered_ms: u64,
    /// This node's time at the last backup under this lease.
    last_backup_ms: u64,
    /// The time since which a backup waits for this node to catch up.
    waiting_since_ms: Option<u64>,
    /// The time of the last attempt if it failed; otherwise 0.
    failed_ms: u64,
    overdue_recorded_ms: u64,
    recipient_checked_ms: u64,
    status: BackupStatus,
    /// The last rotation of the signing key. The region stores it too, so that a lost file is written again with the
    /// same limit.
    key_rotation: Option<KeyRotation>,
}

#[async_trait]
impl LeasedTask for BackupTask {
    fn needs_archive(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        TASK.into()
    }

    fn revision(&self) -> u64 {
        self.destination.revision
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let side_tasks = SideTasks {
            copier: BlobCopier::new(&node, &self.destination, &self.scheduler.recordings.copies),
            inspector: ChainInspector::new(&node, &self.destination),
            demands: DemandGuard::new(&self.scheduler.demands),
        };
        tokio::select! {
            biased;
            lost = self.run(lease, &side_tasks) => lost,
            never = side_tasks.copier.run() => match never {},
            never = side_tasks.inspector.run() => match never {},
            never = store::replication::lineage::retry_until_confirmed(&node) => match never {},
        }
    }
}

impl BackupTask {
    async fn run(&self, mut lease: LeaseHandle, side_tasks: &SideTasks<'_>) -> LeaseLost {
        let SideTasks { copier, inspector, demands } = side_tasks;
        let node = Arc::clone(&lease.node);
        let status = BackupStatus::load(&node).unwrap_or_default();
        let mut stored_blob_status = BlobStatus::load(&node);
        // A restart covers nothing. Only a region that has never tried gets time for its first backup.
        let now_ms = node.world.clock.wall_ms();
        let is_new = status == BackupStatus::default();
        let covered_ms = if is_new { now_ms } else { status.timestamp_ms.min(now_ms) };
        let mut state =
            TaskState { covered_ms, status, key_rotation: status::load_key_rotation(&node), ..TaskState::default() };
        loop {
            let previous_status = state.status.clone();
            let mut rows = Vec::new();
            let previous_rotation = state.key_rotation;
            if self.scheduler.archive_exporter.get().is_some() {
                self.tick(&node, &mut state, side_tasks).await;
            }
            if state.status != previous_status {
                rows.push((status::STATUS_ROW.to_vec(), Some(encode(&state.status))));
            }
            if let Some(rotation) = state.key_rotation.filter(|rotation| Some(*rotation) != previous_rotation) {
                rows.push((status::KEY_ROTATION_ROW.to_vec(), Some(encode(&rotation))));
            }
            if let Some((_, Some(last))) = &state.last {
                copier.observe(last);
                inspector.observe(last);
            }
            if let Some(blob_status) =
                copier.status().filter(|blob_status| stored_blob_status.as_ref() != Some(blob_status))
            {
                rows.push((status::BLOBS_ROW.to_vec(), Some(encode(&blob_status))));
                stored_blob_status = Some(blob_status);
            }
            if !rows.is_empty() && lease.checkpoint(rows, Vec::new()).await.is_err() {
                return LeaseLost;
            }
            let is_awaited = demands
                .update_states(state.status.last_failure.as_ref().map(|(_, reason)| reason), |backup, tenant| {
                    copier.backup_state(backup, tenant)
                });
            let interval = if is_awaited { DEMAND_POLL_INTERVAL } else { node.world.until_next_tick(POLL_INTERVAL) };
            let _ = tokio::time::timeout(interval, self.destination.backup_requested.notified()).await;
        }
    }

    /// Makes a backup if one is due, and records its outcome.
    async fn tick(&self, node: &Arc<Node>, state: &mut TaskState, side_tasks: &SideTasks<'_>) {
        let plan = BackupPlan::for_region(node, &self.scheduler.objectives());
        let now_ms = node.world.clock.wall_ms();
        let interval_ms = plan.interval.as_millis() as u64;
        node.metrics.backup_seconds.with_label_values(&["interval"]).set(plan.interval.as_secs_f64());
        if now_ms.abs_diff(state.recipient_checked_ms) >= RECIPIENT_CHECK_INTERVAL_MS {
            state.recipient_checked_ms = now_ms;
            recipient::observe(node, &self.destination.config).await;
            recipient::observe_period(node, self.destination.retention_ms()).await;
        }
        // After a failure, pause until `RETRY_AFTER_MS` has passed or somebody requests a backup.
        let is_requested = BackupRequests::load(node).at_ms > state.failed_ms;
        if state.failed_ms == 0 || is_requested || now_ms.abs_diff(state.failed_ms) >= RETRY_AFTER_MS {
            match self.back_up_if_due(node, state, side_tasks, interval_ms, now_ms).await {
                // Another node has just made a backup, a node lags, or data moves. That is a failure only if it lasts.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::AlreadyExists)
                        && now_ms.abs_diff(*state.waiting_since_ms.get_or_insert(now_ms)) < RETRY_AFTER_MS =>
                {
                    tracing::debug!(%error, "a backup is delayed");
                    state.last = None;
                }
                Ok(()) => {
                    state.failed_ms = 0;
                    state.overdue_recorded_ms = 0;
                    state.waiting_since_ms = None;
                    state.status.last_failure = None;
                }
                Err(error) => {
                    tracing::error!(%error, "backup failed");
                    node.metrics.backup_failures.inc();
                    // The destination may have changed meanwhile.
                    state.last = None;
                    if state.failed_ms == 0 {
                        let _ =
                            write_audit_entry(node, audit::Action::BackupCreate, None, Some(error.to_string())).await;
                    }
                    state.failed_ms = now_ms;
                    state.status.last_failure = Some((now_ms, error.to_string()));
                }
            }
        }
        node.metrics.backup_seconds.with_label_values(&["covered_until"]).set(state.covered_ms as f64 / 1_000.0);
        // While backups fail and the last one is too old, write that to the audit log once per `OVERDUE_REPEAT_MS`.
        let overdue_ms = (interval_ms * OVERDUE_INTERVALS).max(OVERDUE_MS_MIN);
        if let Some((_, reason)) = state.status.last_failure.clone()
            && now_ms > state.covered_ms + overdue_ms
            && now_ms.abs_diff(state.overdue_recorded_ms) > OVERDUE_REPEAT_MS
            // An entry that cannot be written now is written in the next tick.
            && write_audit_entry(node, audit::Action::BackupOverdue, None, Some(reason)).await.is_ok()
        {
            state.overdue_recorded_ms = now_ms;
        }
    }

    /// Makes a full backup if the last one is too old or cannot be continued, or on request. Makes an increment on
    /// request, or once the interval for the kind of changes (`Delta`: nothing, only audit entries, or data) has
    /// passed. A request is open if its time lies after the last such backup and not in the future.
    async fn back_up_if_due(
        &self,
        node: &Arc<Node>,
        state: &mut TaskState,
        SideTasks { copier, inspector, demands }: &SideTasks<'_>,
        interval_ms: u64,
        now_ms: u64,
    ) -> io::Result<()> {
        let requested = BackupRequests::load(node);
        let pending_demands = demands.pending();
        let interval_start_ms = plan::interval_start_ms(state.status.timestamp_ms, state.last_backup_ms, now_ms);
        let is_requested = (interval_start_ms + 1..=now_ms).contains(&requested.at_ms);
        // A move's last increment holds up writes, and follows a backup that was inspected.
        let is_urgent = node
            .topology()
            .residences
            .values()
            .any(|residence| residence.moving.as_ref().is_some_and(|tenant_move| tenant_move.barrier.is_some()));
        let is_relied_on = is_requested || !pending_demands.is_empty() && !is_urgent;
        let is_broken = matches!(&state.last, Some((_, Some(last))) if inspector.is_broken(last));
        // The content of the destination may have changed.
        if state.last.is_none() || is_broken || (state.status.full_ms + 1..=now_ms).contains(&requested.full_ms) {
            self.load_last_backup(node, state, inspector, now_ms).await?;
        }
        let (number, last) = state.last.clone().unwrap_or_default();
        if let Some(last) = last.as_ref().filter(|_| is_relied_on) {
            inspector.inspect(last).await?;
            copier.request_comparison();
        }
        let last = last.filter(|last| !inspector.is_broken(last));
        let (is_due, is_full) = match &last {
            None => (true, true),
            Some(last) => {
                let delta = Delta::since(node, last).await;
                // No new data, and no restore or new incarnation since: the last backup still covers everything.
                if delta < Delta::Data && super::history::can_continue(node, last) {
                    state.covered_ms = now_ms;
                }
                let interval_start_ms = plan::interval_start_ms(last.timestamp_ms, state.last_backup_ms, now_ms);
                // Ticks are not exactly a second apart, so round to the nearest one.
                let elapsed_ms = now_ms - interval_start_ms + POLL_INTERVAL.as_millis() as u64 / 2;
                let is_old = now_ms >= last.full_ms + u64::from(self.destination.config.full_every_days) * DAY_MS;
                // Backups of older feature versions have no `keep_days`, and lack the archive.
                let is_outdated = last.keep_days == 0;
                let wants_full = (last.full_ms + 1..=now_ms).contains(&requested.full_ms);
                let is_full = is_old
                    || is_outdated
                    || is_future_dated(last.timestamp_ms, now_ms)
                    || wants_full
                    || !super::history::can_continue(node, last);
                let is_due = delta == Delta::Data && elapsed_ms >= interval_ms
                    || delta == Delta::Audit && elapsed_ms >= AUDIT_INTERVAL_MS
                    || elapsed_ms >= ERASURE_INTERVAL_MS && has_new_erasure(node, last.timestamp_ms, now_ms);
                (
                    is_due
                        || is_full
                        || !pending_demands.is_empty()
                        || (interval_start_ms + 1..=now_ms).contains(&requested.at_ms),
                    is_full,
                )
            }
        };
        if !is_due {
            return Ok(());
        }
        // The destination may have been emptied, or its disk swapped.
        let ends: Vec<u64> = last.iter().flat_map(|last| [last.full, last.number]).collect();
        let damage = self
            .destination
            .with_catalog(node, move |catalog| {
                split_damage(ends.iter().try_for_each(|end| catalog.manifest(*end).map(drop)))
            })
            .await?;
        if let Some((last, damage)) = last.as_ref().zip(damage.as_ref()) {
            inspector.report_broken(last.full, damage).await?;
        }
        let last = last.filter(|_| damage.is_none());
        let is_full = is_full || damage.is_some();
        if last.is_none() {
            copier.request_comparison();
        }
        let mut remote = RemoteGroup::find_all(node).await?;
        let now_ms = catch_up(node, &mut remote).await?;
        // Within a chain, times ascend although the nodes' clocks differ a little. A wrong time begins an era instead.
        let last_ms = state.status.timestamp_ms;
        let is_full = is_full || is_future_dated(last_ms, now_ms);
        let timestamp_ms = if is_future_dated(last_ms, now_ms) { now_ms } else { now_ms.max(last_ms) };
        let writer = BackupWriter {
            archive_exporter: self.scheduler.archive_exporter.get().cloned().flatten(),
            node: Arc::clone(node),
            destination: Arc::clone(&self.destination),
            last_number: number,
            last,
            is_full,
            timestamp_ms,
            remote,
        };
        let full = writer.last.as_ref().map_or(0, |last| last.full);
        let manifest = match self.back_up(node, writer, copier).await {
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<ForkedError>()) => {
                inspector.report_broken(full, &error).await?;
                return Err(retry_later(error.to_string()));
            }
            result => result?,
        };
        state.covered_ms = now_ms;
        state.last_backup_ms = now_ms;
        state.status = BackupStatus::from_manifest(&manifest);
        update_metrics(node, &manifest, last_ms);
        demands.record_backup(&pending_demands, ChainSpan::up_to(&manifest));
        state.last = Some((manifest.number, Some(manifest)));
        Ok(())
    }

    async fn load_last_backup(
        &self,
        node: &Node,
        state: &mut TaskState,
        inspector: &ChainInspector<'_>,
        now_ms: u64,
    ) -> io::Result<()> {
        let known_number = state.status.number;
        if let Some(key) = self.destination.configured_key.clone() {
            let stored_rotation = state.key_rotation;
            let initial_key = node.audit_key.verifying_key();
            state.key_rotation = Some(
                self.destination
                    .with_catalog(node, move |catalog| {
                        ensure_key_rotation(&catalog, &key, stored_rotation, (initial_key, known_number))
                    })
                    .await?,
            );
        }
        let (number, mut last) = self
            .destination
            .with_catalog(node, move |catalog| read_last_manifest(&catalog, known_number).map_err(io::Error::other))
            .await?;
        if known_number > 0 && last.as_ref().is_none_or(|last| !super::history::can_continue(node, last)) {
            self.report_lost_chain(node, inspector, known_number).await?;
        }
        // The region does not remember this backup: its node stopped just after making it, or it is from another
        // history.
        if let Some(other) =
            last.as_ref().filter(|last| last.number > known_number && super::history::can_continue(node, last))
            && !history::is_in_audit_log(node, other).await?
        {
            inspector.report_broken(other.full, &ForkedError(number)).await?;
            last = None;
        }
        if let Some(last) = &last {
            state.covered_ms = last.timestamp_ms.min(now_ms);
            state.status =
                BackupStatus { last_failure: state.status.last_failure.take(), ..BackupStatus::from_manifest(last) };
        }
        state.last = Some((number, last));
        Ok(())
    }

    /// Raises the alert if the region's last backup is gone, or is followed by a backup from another history. Backups
    /// from before a restore raise no alert.
    async fn report_lost_chain(
        &self,
        node: &Node,
        inspector: &ChainInspector<'_>,
        known_number: u64,
    ) -> io::Result<()> {
        let (full, result) =
            match self.destination.with_catalog(node, move |catalog| Ok(catalog.manifest(known_number))).await? {
                Ok(manifest) if !super::history::can_continue(node, &manifest) => return Ok(()),
                Ok(manifest) => (
                    manifest.full,
                    self.destination
                        .with_catalog(node, move |catalog| Ok(check_successors(&catalog, &manifest)))
                        .await?,
                ),
                Err(error) => (known_number, Err(error)),
            };
        match split_damage(result)? {
            Some(damage) => inspector.report_broken(full, &damage).await,
            None => Ok(()),
        }
    }

    /// Writes the segments, the audit log entry, then the manifest.
    async fn back_up(&self, node: &Arc<Node>, writer: BackupWriter, copier: &BlobCopier<'_>) -> io::Result<Manifest> {
        recipient::ensure_allowed(node, &self.destination.config)?;
        let manifest = writer.run().await?;
        if manifest.is_full() && node.control().has_shared_archive {
            copier.copy_archive_files(&manifest).await?;
        }
        let number = manifest.number;
        let full = manifest.is_full();
        let bytes = manifest.size_bytes();
        recipient::count_delivery(node, &self.destination.config, bytes);
        // The digest is in the audit log before the backup can be used, so that none exists unrecorded.
        let details =
            serde_json::json!({"number": number, "full": full, "bytes": bytes, "manifest_blake3": manifest.digest()});
        let mut attempts = 1;
        // A change of leaders or a brief overload must not waste what was written.
        while let Err(error) =
            write_audit_entry(node, audit::Action::BackupCreate, Some(details.to_string()), None).await
        {
            attempts += 1;
            if attempts > AUDIT_ATTEMPTS_MAX {
                return Err(error);
            }
        }
        let key = self.destination.signing_key(node);
        let manifest = self
            .destination
            .with_catalog(node, move |catalog| manifest.store(&*catalog.store, &key).map(|()| manifest))
            .await?;
        tracing::info!(number, full, bytes, "the region was backed up");
        Ok(manifest)
    }
}

fn has_new_erasure(node: &Node, last_ms: u64, now_ms: u64) -> bool {
    node.control().erasures.values().any(|erasure| (last_ms + 1..=now_ms).contains(&erasure.at_ms))
}

/// Returns whether the time of a backup is so far in the future that its clock or this one is wrong.
const fn is_future_dated(timestamp_ms: u64, now_ms: u64) -> bool {
    timestamp_ms > now_ms + PRECISION_MS
}

/// Updates the metrics after a backup, and warns if the one before has a later time.
fn update_metrics(node: &Node, manifest: &Manifest, last_ms: u64) {
    if let ahead_ms @ 1.. = last_ms.saturating_sub(manifest.timestamp_ms) {
        tracing::warn!(
            ahead_ms,
            "an earlier backup is dated in the future, so a new chain has begun: check the clocks"
        );
    }
    let size = |label| node.metrics.backup_bytes.with_label_values(&[label]);
    size("last").set(manifest.size_bytes() as f64);
    if manifest.is_full() {
        size("full").set(manifest.size_bytes() as f64);
    }
}

/// Returns the number of the last backup, and its manifest unless that is damaged or gone. The region remembers the
/// number `known_number`, which is not used again.
fn read_last_manifest(catalog: &Catalog, known_number: u64) -> Result<(u64, Option<Manifest>), ManifestError> {
    let Some(numbers) = catalog.numbers(known_number)? else { return Ok((known_number, None)) };
    match catalog.manifest(*numbers.end()) {
        // If the region has never written here and can read nothing, these are the backups of another cluster.
        Err(error) if error.is_damage() && (known_number > 0 || catalog.last_readable(numbers.clone())?.is_some()) => {
            tracing::error!(%error, "the last backup is damaged: a full one follows");
            Ok((*numbers.end(), None))
        }
        manifest => Ok((*numbers.end(), Some(manifest?))),
    }
}

/// Returns the rotation to the current key, and stores it if the destination lacks it. The former key is that of
/// `stored_rotation`, or else `initial_key`; it stays valid for the backups that the region remembers.
fn ensure_key_rotation(
    catalog: &Catalog,
    key: &SigningKey,
    stored_rotation: Option<KeyRotation>,
    (initial_key, known_number): (VerifyingKey, u64),
) -> io::Result<KeyRotation> {
    if let Some(stored) = catalog.read_key_rotation(&catalog.signer)? {
        return Ok(stored);
    }
    // A restored region remembers no backup, so the last one at the destination is used.
    let through = if known_number > 0 { known_number } else { catalog.numbers(0)?.map_or(0, |numbers| *numbers.end()) };
    let new = KeyRotation {
        signer: catalog.signer,
        former: stored_rotation.map_or(initial_key, |stored_rotation| stored_rotation.signer),
        through,
    };
    let rotation = stored_rotation.filter(|stored_rotation| stored_rotation.signer == catalog.signer).unwrap_or(new);
    catalog.store_key_rotation(&rotation, key).map(|()| rotation)
}

/// Separates damage from a failure to reach the store.
fn split_damage(result: Result<(), ManifestError>) -> io::Result<Option<ManifestError>> {
    match result {
        Err(error) if !error.is_damage() => Err(io::Error::other(error)),
        result => Ok(result.err()),
    }
}

/// Waits until the nodes that write have applied all that the region had acknowledged at some time. Returns that time.
async fn catch_up(node: &Node, remote: &mut [RemoteGroup]) -> io::Result<u64> {
    // A region that is cut off is backed up with the control plane as it knows it.
    if node.control.group.has_live_leader() {
        wait_caught_up(&node.control.group).await;
    }
    let mut started_ms = 0;
    // A full backup also contains writes that arrive during the wait, so a long wait is repeated with a later time.
    for _ in 0..CATCH_UP_ATTEMPTS {
        started_ms = node.world.clock.wall_ms();
        for (group, data) in node.data_groups.iter() {
            let is_local = remote.iter().all(|other| other.group != *group);
            if is_local && !wait_caught_up(&data.group).await {
                return Err(no_leader_error(*group));
            }
        }
        let mut others = Vec::new();
        for other in &mut *remote {
            others.push(other.catch_up(node));
        }
        try_join_all(others).await?;
        if node.world.clock.wall_ms() <= started_ms + CATCH_UP_MS_MAX {
            break;
        }
    }
    Ok(started_ms)
}
