//! The leased task that backs the region up. One node of the region runs it at a time.
//!
//! The last backup is read from the destination, so a node that takes over continues after it.
//!
//! Invariant: a backup's digest is in the audit log before its manifest is stored. Only one manifest of each number is
//! stored, so two nodes that both believe they have the lease do no harm.

use super::audit_log::{RECORD_ATTEMPTS, record};
use super::copier::Copier;
use super::demand::{Demands, Span};
use super::destination::Destination;
use super::history::{self, Forked};
use super::inspection::{Inspector, check_successors};
use super::part::delayed;
use super::plan::{self, Plan};
use super::remote::{Remote, without_leader};
use super::status::{self, BlobStatus, Requested, Status, TASK};
use super::write::{BackupWriter, Delta};
use super::{Scheduler, recipient, rehearsals, upkeep};
use crate::chain::PRECISION_MS;
use crate::succession::Succession;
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
const DEMAND_INTERVAL: Duration = Duration::from_millis(100);
/// The time within which all groups should have caught up, in milliseconds, and the number of attempts at that.
const CATCH_UP_MS_MAX: u64 = 50;
const CATCH_UP_ATTEMPTS: u32 = 3;
/// The backoff after a failed backup, and the time for which a backup may be delayed before it counts as failed.
const RETRY_AFTER_MS: u64 = 30_000;
/// The longest time for which new entries of audit logs wait, if nothing else is new.
const AUDIT_EVERY_MS: u64 = 3_600_000;
/// The same for a new erasure, which a restore would undo.
const ERASURE_EVERY_MS: u64 = 10_000;
/// A backup is overdue after this many intervals, but not before [`OVERDUE_MS_MIN`].
const OVERDUE_INTERVALS: u64 = 3;
const OVERDUE_MS_MIN: u64 = 300_000;
/// The interval at which an overdue backup is recorded again.
const OVERDUE_REPEAT_MS: u64 = 3_600_000;
/// The interval at which the recipient is checked for all tenants.
const RECIPIENT_EVERY_MS: u64 = 60_000;

/// Returns the leased tasks of a region that is backed up.
pub fn tasks(topic: &Arc<Scheduler>) -> Vec<Arc<dyn LeasedTask>> {
    let Some(to) = topic.holder.to.lock().clone() else { return Vec::new() };
    let reports =
        to.zone.map(|zone| Arc::new(rehearsals::Rehearsals { to: Arc::clone(&to), zone }) as Arc<dyn LeasedTask>);
    let always: [Arc<dyn LeasedTask>; 2] =
        [Arc::new(BackupTask { to: Arc::clone(&to), topic: Arc::clone(topic) }), Arc::new(upkeep::Upkeep(to))];
    reports.into_iter().chain(always).collect()
}

struct BackupTask {
    to: Arc<Destination>,
    topic: Arc<Scheduler>,
}

/// The work that runs beside the backups under one lease.
struct Companions<'a> {
    copier: Copier<'a>,
    inspector: Inspector<'a>,
    demands: Demands<'a>,
}

/// The state of the task under this node's lease.
#[derive(Default)]
struct Progress {
    /// The number of the last backup, and its manifest if it can be continued; `None` until the destination was read.
    last: Option<(u64, Option<Manifest>)>,
    /// The time up to which everything is in a backup.
    covered_ms: u64,
    /// This node's time at the last backup under this lease.
    made_ms: u64,
    /// The time since which a backup waits for this node to catch up.
    waiting_ms: Option<u64>,
    /// The time of the last attempt if it failed; otherwise 0.
    failed_ms: u64,
    overdue_recorded_ms: u64,
    recipient_checked_ms: u64,
    status: Status,
    /// The last rotation of the signing key. The region stores it too, so that a lost file is written again with the
    /// same limit.
    succession: Option<Succession>,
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
        self.to.revision
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let beside = Companions {
            copier: Copier::new(&node, &self.to, &self.topic.recordings.copies),
            inspector: Inspector::new(&node, &self.to),
            demands: Demands::accept(&self.topic.demand),
        };
        tokio::select! {
            biased;
            lost = self.run(lease, &beside) => lost,
            never = beside.copier.run() => match never {},
            never = beside.inspector.run() => match never {},
            never = store::replication::lineage::retry_until_confirmed(&node) => match never {},
        }
    }
}

impl BackupTask {
    async fn run(&self, mut lease: LeaseHandle, beside: &Companions<'_>) -> LeaseLost {
        let Companions { copier, inspector, demands } = beside;
        let node = Arc::clone(&lease.node);
        let status = Status::of(&node).unwrap_or_default();
        let mut blobs = BlobStatus::of(&node);
        // A restart covers nothing. Only a region that has never tried gets time for its first backup.
        let now_ms = node.world.clock.wall_ms();
        let is_new = status == Status::default();
        let covered_ms = if is_new { now_ms } else { status.moment_ms.min(now_ms) };
        let mut progress =
            Progress { covered_ms, status, succession: status::succession(&node), ..Progress::default() };
        loop {
            let before = progress.status.clone();
            let mut rows = Vec::new();
            let succession = progress.succession;
            if self.topic.events.get().is_some() {
                self.tick(&node, &mut progress, beside).await;
            }
            if progress.status != before {
                rows.push((status::ROW.to_vec(), Some(encode(&progress.status))));
            }
            if let Some(new) = progress.succession.filter(|new| Some(*new) != succession) {
                rows.push((status::SUCCESSION_ROW.to_vec(), Some(encode(&new))));
            }
            if let Some((_, Some(last))) = &progress.last {
                copier.observe(last);
                inspector.observe(last);
            }
            if let Some(now) = copier.status().filter(|now| blobs.as_ref() != Some(now)) {
                rows.push((status::BLOBS_ROW.to_vec(), Some(encode(&now))));
                blobs = Some(now);
            }
            if !rows.is_empty() && lease.checkpoint(rows, Vec::new()).await.is_err() {
                return LeaseLost;
            }
            let is_awaited = demands
                .update(progress.status.failed.as_ref().map(|(_, reason)| reason), |backup, tenant| {
                    copier.outcome(backup, tenant)
                });
            let pause = if is_awaited { DEMAND_INTERVAL } else { node.world.until_next_tick(POLL_INTERVAL) };
            let _ = tokio::time::timeout(pause, self.to.requested.notified()).await;
        }
    }

    /// Makes a backup if one is due, and records its outcome.
    async fn tick(&self, node: &Arc<Node>, progress: &mut Progress, beside: &Companions<'_>) {
        let plan = Plan::of(node, &self.topic.objectives());
        let now_ms = node.world.clock.wall_ms();
        let every_ms = plan.every.as_millis() as u64;
        node.metrics.backup_seconds.with_label_values(&["interval"]).set(plan.every.as_secs_f64());
        if now_ms.abs_diff(progress.recipient_checked_ms) >= RECIPIENT_EVERY_MS {
            progress.recipient_checked_ms = now_ms;
            recipient::observe(node, &self.to.config).await;
            recipient::observe_period(node, self.to.kept_ms()).await;
        }
        // After a failure, pause until `RETRY_AFTER_MS` has passed or somebody requests a backup.
        let is_requested = Requested::of(node).at_ms > progress.failed_ms;
        if progress.failed_ms == 0 || is_requested || now_ms.abs_diff(progress.failed_ms) >= RETRY_AFTER_MS {
            match self.back_up_if_due(node, progress, beside, every_ms, now_ms).await {
                // Another node has just made a backup, a node lags, or data moves. That is a failure only if it lasts.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::AlreadyExists)
                        && now_ms.abs_diff(*progress.waiting_ms.get_or_insert(now_ms)) < RETRY_AFTER_MS =>
                {
                    tracing::debug!(%error, "a backup is delayed");
                    progress.last = None;
                }
                Ok(()) => {
                    progress.failed_ms = 0;
                    progress.overdue_recorded_ms = 0;
                    progress.waiting_ms = None;
                    progress.status.failed = None;
                }
                Err(error) => {
                    tracing::error!(%error, "backup failed");
                    node.metrics.backup_failures.inc();
                    // The destination may have changed meanwhile.
                    progress.last = None;
                    if progress.failed_ms == 0 {
                        let _ = record(node, audit::Action::BackupCreate, None, Some(error.to_string())).await;
                    }
                    progress.failed_ms = now_ms;
                    progress.status.failed = Some((now_ms, error.to_string()));
                }
            }
        }
        node.metrics.backup_seconds.with_label_values(&["covered_until"]).set(progress.covered_ms as f64 / 1_000.0);
        // While backups fail and the last one is too old, write that to the audit log once per `OVERDUE_REPEAT_MS`.
        let overdue_ms = (every_ms * OVERDUE_INTERVALS).max(OVERDUE_MS_MIN);
        if let Some((_, reason)) = progress.status.failed.clone()
            && now_ms > progress.covered_ms + overdue_ms
            && now_ms.abs_diff(progress.overdue_recorded_ms) > OVERDUE_REPEAT_MS
            // An entry that cannot be written now is written in the next tick.
            && record(node, audit::Action::BackupOverdue, None, Some(reason)).await.is_ok()
        {
            progress.overdue_recorded_ms = now_ms;
        }
    }

    /// Makes a full backup if the last one is too old or cannot be continued, or on request. Makes an increment on
    /// request, or once the interval for the kind of changes (`Delta`: nothing, only audit entries, or data) has
    /// passed. A request is open if its time lies after the last such backup and not in the future.
    async fn back_up_if_due(
        &self,
        node: &Arc<Node>,
        progress: &mut Progress,
        Companions { copier, inspector, demands }: &Companions<'_>,
        every_ms: u64,
        now_ms: u64,
    ) -> io::Result<()> {
        let requested = Requested::of(node);
        let open = demands.open();
        let made_ms = plan::interval_start_ms(progress.status.moment_ms, progress.made_ms, now_ms);
        let is_requested = (made_ms + 1..=now_ms).contains(&requested.at_ms);
        // A move's last increment holds up writes, and follows a backup that was inspected.
        let is_urgent =
            node.topology().residences.values().any(|one| one.moving.as_ref().is_some_and(|to| to.barrier.is_some()));
        let is_relied_on = is_requested || !open.is_empty() && !is_urgent;
        let is_broken = matches!(&progress.last, Some((_, Some(last))) if inspector.is_broken(last));
        // The content of the destination may have changed.
        if progress.last.is_none() || is_broken || (progress.status.full_ms + 1..=now_ms).contains(&requested.full_ms) {
            self.find_last(node, progress, inspector, now_ms).await?;
        }
        let (number, last) = progress.last.clone().unwrap_or_default();
        if let Some(last) = last.as_ref().filter(|_| is_relied_on) {
            inspector.inspect(last).await?;
            copier.compare_again();
        }
        let last = last.filter(|last| !inspector.is_broken(last));
        let (is_due, is_full) = match &last {
            None => (true, true),
            Some(last) => {
                let kind = Delta::since(node, last).await;
                // No new data, and no restore or new incarnation since: the last backup still covers everything.
                if kind < Delta::Data && super::history::can_continue(node, last) {
                    progress.covered_ms = now_ms;
                }
                let made_ms = plan::interval_start_ms(last.moment_ms, progress.made_ms, now_ms);
                // Ticks are not exactly a second apart, so round to the nearest one.
                let since_ms = now_ms - made_ms + POLL_INTERVAL.as_millis() as u64 / 2;
                let is_old = now_ms >= last.full_ms + u64::from(self.to.config.full_every_days) * DAY_MS;
                // Backups of older feature versions have no `keep_days`, and lack the archive.
                let is_outdated = last.keep_days == 0;
                let wants_full = (last.full_ms + 1..=now_ms).contains(&requested.full_ms);
                let is_full = is_old
                    || is_outdated
                    || is_ahead(last.moment_ms, now_ms)
                    || wants_full
                    || !super::history::can_continue(node, last);
                let is_due = kind == Delta::Data && since_ms >= every_ms
                    || kind == Delta::Audit && since_ms >= AUDIT_EVERY_MS
                    || since_ms >= ERASURE_EVERY_MS && has_new_erasure(node, last.moment_ms, now_ms);
                (is_due || is_full || !open.is_empty() || (made_ms + 1..=now_ms).contains(&requested.at_ms), is_full)
            }
        };
        if !is_due {
            return Ok(());
        }
        // The destination may have been emptied, or its disk swapped.
        let ends: Vec<u64> = last.iter().flat_map(|last| [last.full, last.number]).collect();
        let damage =
            self.to.with(node, move |all| damage(ends.iter().try_for_each(|end| all.manifest(*end).map(drop)))).await?;
        if let Some((last, damage)) = last.as_ref().zip(damage.as_ref()) {
            inspector.report(last.full, damage).await?;
        }
        let last = last.filter(|_| damage.is_none());
        let is_full = is_full || damage.is_some();
        if last.is_none() {
            copier.compare_again();
        }
        let mut remote = Remote::all(node).await?;
        let now_ms = catch_up(node, &mut remote).await?;
        // Within a chain, times ascend although the nodes' clocks differ a little. A wrong time begins an era instead.
        let last_ms = progress.status.moment_ms;
        let is_full = is_full || is_ahead(last_ms, now_ms);
        let moment_ms = if is_ahead(last_ms, now_ms) { now_ms } else { now_ms.max(last_ms) };
        let writer = BackupWriter {
            events: self.topic.events.get().cloned().flatten(),
            node: Arc::clone(node),
            to: Arc::clone(&self.to),
            number,
            last,
            is_full,
            moment_ms,
            remote,
        };
        let full = writer.last.as_ref().map_or(0, |last| last.full);
        let manifest = match self.back_up(node, writer, copier).await {
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<Forked>()) => {
                inspector.report(full, &error).await?;
                return Err(delayed(error.to_string()));
            }
            written => written?,
        };
        progress.covered_ms = now_ms;
        progress.made_ms = now_ms;
        progress.status = Status::after(&manifest);
        observe(node, &manifest, last_ms);
        demands.note_backup(&open, Span::up_to(&manifest));
        progress.last = Some((manifest.number, Some(manifest)));
        Ok(())
    }

    async fn find_last(
        &self,
        node: &Node,
        progress: &mut Progress,
        inspector: &Inspector<'_>,
        now_ms: u64,
    ) -> io::Result<()> {
        let known = progress.status.number;
        if let Some(key) = self.to.own_key.clone() {
            let noted = progress.succession;
            let first = node.audit_key.verifying_key();
            progress.succession =
                Some(self.to.with(node, move |all| succeed(&all, &key, noted, (first, known))).await?);
        }
        let (number, mut found) =
            self.to.with(node, move |all| read_last(&all, known).map_err(io::Error::other)).await?;
        if known > 0 && found.as_ref().is_none_or(|found| !super::history::can_continue(node, found)) {
            self.explain_end(node, inspector, known).await?;
        }
        // The region does not remember this backup: its node stopped just after making it, or it is from another
        // history.
        if let Some(other) =
            found.as_ref().filter(|found| found.number > known && super::history::can_continue(node, found))
            && !history::has_made(node, other).await?
        {
            inspector.report(other.full, &Forked(number)).await?;
            found = None;
        }
        if let Some(found) = &found {
            progress.covered_ms = found.moment_ms.min(now_ms);
            progress.status = Status { failed: progress.status.failed.take(), ..Status::after(found) };
        }
        progress.last = Some((number, found));
        Ok(())
    }

    /// Raises the alert if the region's last backup is gone, or is followed by another's. After a restore, the backups
    /// of the earlier history are neither.
    async fn explain_end(&self, node: &Node, inspector: &Inspector<'_>, known: u64) -> io::Result<()> {
        let (full, checked) = match self.to.with(node, move |all| Ok(all.manifest(known))).await? {
            Ok(own) if !super::history::can_continue(node, &own) => return Ok(()),
            Ok(own) => (own.full, self.to.with(node, move |all| Ok(check_successors(&all, &own))).await?),
            Err(error) => (known, Err(error)),
        };
        match damage(checked)? {
            Some(damage) => inspector.report(full, &damage).await,
            None => Ok(()),
        }
    }

    /// Writes the segments, the audit log entry, then the manifest.
    async fn back_up(&self, node: &Arc<Node>, writer: BackupWriter, copier: &Copier<'_>) -> io::Result<Manifest> {
        recipient::require(node, &self.to.config)?;
        let manifest = writer.run().await?;
        if manifest.is_full() && node.control().has_shared_archive {
            copier.copy_events(&manifest).await?;
        }
        let number = manifest.number;
        let full = manifest.is_full();
        let bytes = manifest.size_bytes();
        recipient::count(node, &self.to.config, bytes);
        // The digest is in the audit log before the backup can be used, so that none exists unrecorded.
        let new =
            serde_json::json!({"number": number, "full": full, "bytes": bytes, "manifest_blake3": manifest.digest()});
        let mut attempts = 1;
        // A change of leaders or a brief overload must not waste what was written.
        while let Err(error) = record(node, audit::Action::BackupCreate, Some(new.to_string()), None).await {
            attempts += 1;
            if attempts > RECORD_ATTEMPTS {
                return Err(error);
            }
        }
        let key = self.to.signing_key(node);
        let manifest = self.to.with(node, move |all| manifest.store(&*all.store, &key).map(|()| manifest)).await?;
        tracing::info!(number, full, bytes, "the region was backed up");
        Ok(manifest)
    }
}

fn has_new_erasure(node: &Node, last_ms: u64, now_ms: u64) -> bool {
    node.control().erasures.values().any(|erasure| (last_ms + 1..=now_ms).contains(&erasure.at_ms))
}

/// Returns whether the time of a backup is so far in the future that its clock or this one is wrong.
const fn is_ahead(moment_ms: u64, now_ms: u64) -> bool {
    moment_ms > now_ms + PRECISION_MS
}

/// Updates the metrics after a backup, and warns if the one before has a later time.
fn observe(node: &Node, manifest: &Manifest, last_ms: u64) {
    if let ahead_ms @ 1.. = last_ms.saturating_sub(manifest.moment_ms) {
        tracing::warn!(
            ahead_ms,
            "an earlier backup is dated in the future, so a new chain has begun: check the clocks"
        );
    }
    let size = |what| node.metrics.backup_bytes.with_label_values(&[what]);
    size("last").set(manifest.size_bytes() as f64);
    if manifest.is_full() {
        size("full").set(manifest.size_bytes() as f64);
    }
}

/// Returns the number of the last backup, and its manifest unless that is damaged or gone. The region remembers the
/// number `known`, which is not used again.
fn read_last(all: &Catalog, known: u64) -> Result<(u64, Option<Manifest>), ManifestError> {
    let Some(numbers) = all.numbers(known)? else { return Ok((known, None)) };
    match all.manifest(*numbers.end()) {
        // If the region has never written here and can read nothing, these are the backups of another cluster.
        Err(error) if error.is_damage() && (known > 0 || all.last_readable(numbers.clone())?.is_some()) => {
            tracing::error!(%error, "the last backup is damaged: a full one follows");
            Ok((*numbers.end(), None))
        }
        found => Ok((*numbers.end(), Some(found?))),
    }
}

/// Returns the rotation to the current key, and stores it if the destination lacks it. The former key is that of
/// `stored_rotation`, or else `initial_key`; it stays valid for the backups that the region remembers.
fn succeed(
    all: &Catalog,
    key: &SigningKey,
    noted: Option<Succession>,
    (first, known): (VerifyingKey, u64),
) -> io::Result<Succession> {
    if let Some(stored) = all.succession(&all.signer)? {
        return Ok(stored);
    }
    // A restored region remembers none.
    let through = if known > 0 { known } else { all.numbers(0)?.map_or(0, |numbers| *numbers.end()) };
    let new = Succession { signer: all.signer, former: noted.map_or(first, |noted| noted.signer), through };
    let note = noted.filter(|noted| noted.signer == all.signer).unwrap_or(new);
    all.succeed(&note, key).map(|()| note)
}

/// Separates damage from a failure to reach the store.
fn damage(checked: Result<(), ManifestError>) -> io::Result<Option<ManifestError>> {
    match checked {
        Err(error) if !error.is_damage() => Err(io::Error::other(error)),
        checked => Ok(checked.err()),
    }
}

/// Waits until the nodes that write have applied all that the region had acknowledged at some time. Returns that time.
async fn catch_up(node: &Node, remote: &mut [Remote]) -> io::Result<u64> {
    // A region that is cut off is backed up with the control plane as it knows it.
    if node.control.group.has_live_leader() {
        wait_caught_up(&node.control.group).await;
    }
    let mut since_ms = 0;
    // A full backup also contains writes that arrive during the wait, so a long wait is repeated with a later time.
    for _ in 0..CATCH_UP_ATTEMPTS {
        since_ms = node.world.clock.wall_ms();
        for (group, data) in node.data_groups.iter() {
            let is_own = remote.iter().all(|other| other.group != *group);
            if is_own && !wait_caught_up(&data.group).await {
                return Err(without_leader(*group));
            }
        }
        let mut others = Vec::new();
        for other in &mut *remote {
            others.push(other.catch_up(node));
        }
        try_join_all(others).await?;
        if node.world.clock.wall_ms() <= since_ms + CATCH_UP_MS_MAX {
            break;
        }
    }
    Ok(since_ms)
}
