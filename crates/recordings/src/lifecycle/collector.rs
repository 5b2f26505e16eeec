//! The collector: purges replaced and expired versions, aborts old uploads, and finishes what a crash has interrupted.
//!
//! The node that replaced a version asks for its purge at once. The leader of the tenant's group also walks through
//! each bucket in rounds, which find everything else.
//!
//! Invariant: a round runs only on a leader that has all of the tenant's rows, and removes nothing while the tenant is
//! under a legal hold.

use super::home::{self, HomeCommand};
use super::purge::{self, load_removal_context};
use super::withdraw::{KEYS_MAX, row_keys};
use crate::error::Result;
use crate::row::{Row, RowKind};
use crate::rows::{BucketRows, StoredRow};
use blobs::Id;
use machine::control::erasure::{ErasedRecordings, Erasure, ErasureChange, ErasureScope};
use machine::control::{ControlCommand, ControlState};
use machine::draft::AuditDraft;
use machine::snapshots::SnapshotTransfer;
use model::duration::{DAY_MS, MINUTE_MS};
use model::{TableId, TenantId};
use parking_lot::Mutex;
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The time after which an upload that was not completed is aborted, unless a lifecycle rule gives another.
const UPLOAD_EXPIRY_MS: u64 = 7 * DAY_MS;
/// The time that a request gets to start the erasure of a version that it has hidden. Then the collector starts it.
const ERASURE_GRACE_MS: u64 = 2 * MINUTE_MS;
/// The bounds of the interval between two rounds. Within them, a retention period has eight rounds.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// The longest interval after a start, a failure, or a round that was left to another node.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The time for which replaced names are collected into a batch.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The limits on the number of queued names, and on the names that are purged after one check of the legal holds.
const QUEUED_NAMES_MAX: usize = 10_000;
const BATCH_NAMES_MAX: usize = 100;

/// The object names for which this node has replaced a version. A name that is dropped or lost from this queue is
/// purged in the next round.
#[derive(Default)]
pub(crate) struct ReplacedNames {
    names: Mutex<BTreeSet<(TenantId, TableId, String)>>,
    added: Notify,
}

impl ReplacedNames {
    pub(crate) fn add(&self, tenant: TenantId, bucket: TableId, name: &str) {
        let mut names = self.names.lock();
        if names.len() < QUEUED_NAMES_MAX {
            names.insert((tenant, bucket, name.into()));
            self.added.notify_one();
        }
    }
}

/// Runs until the node stops.
pub(crate) async fn run(node: &Node, replaced: &ReplacedNames) {
    futures::join!(request_purges(node, replaced), run_rounds(node));
}

async fn request_purges(node: &Node, replaced: &ReplacedNames) {
    loop {
        replaced.added.notified().await;
        tokio::time::sleep(BATCH_DELAY).await;
        let mut buckets = BTreeMap::<_, Vec<String>>::new();
        let names = std::mem::take(&mut *replaced.names.lock());
        for (tenant, bucket, name) in names {
            buckets.entry((tenant, bucket)).or_default().push(name);
        }
        for ((tenant, bucket), names) in buckets {
            let Some(rows) = BucketRows::for_tenant_id(node, tenant, bucket) else { continue };
            for batch in names.chunks(BATCH_NAMES_MAX) {
                if let Err(error) = home::run_at_home(
                    &rows,
                    HomeCommand::PurgeReplaced(batch.to_vec()),
                    audit_draft(&rows, audit::Action::RecordingPurge),
                )
                .await
                {
                    tracing::debug!(%error, "cannot purge replaced recordings; retrying in the next round");
                    break;
                }
            }
        }
    }
}

async fn run_rounds(node: &Node) {
    let mut changes = node.control.machine.subscribe();
    let start = Instant::now();
    // The end of each bucket's last round, and whether this node has completed it.
    let mut last_rounds = BTreeMap::<(TenantId, TableId), (Instant, bool)>::new();
    loop {
        let buckets = round_intervals(&node.control());
        let mut wake_at = Instant::now() + ROUND_INTERVAL_MAX;
        last_rounds.retain(|bucket, _| buckets.contains_key(bucket));
        for ((tenant, bucket), interval) in buckets {
            let next_round_at = |(finished_at, is_done): (Instant, bool)| {
                finished_at + if is_done { interval } else { interval.min(RETRY_INTERVAL) }
            };
            let last_round = last_rounds.entry((tenant, bucket)).or_insert((start, false));
            if next_round_at(*last_round) <= Instant::now() {
                let is_done = try_round(node, tenant, bucket).await;
                *last_round = (Instant::now(), is_done);
            }
            // A hold leaves work for the round after its release.
            last_round.1 &= !node.control().retention.holds.contains_key(&tenant);
            wake_at = wake_at.min(next_round_at(*last_round));
        }
        let _ = timeout_at(wake_at, changes.changed()).await;
    }
}

/// Runs a round through a bucket if this node is its collector. Returns whether it has completed one.
async fn try_round(node: &Node, tenant: TenantId, bucket: TableId) -> bool {
    let Some(rows) = BucketRows::for_tenant_id(node, tenant, bucket).filter(is_collector) else { return false };
    let result = run_round(&rows).await;
    if let Err(error) = &result {
        tracing::warn!(%error, %tenant, %bucket, "outdated recordings could not be purged; retrying");
    }
    result.is_ok()
}

/// Returns the buckets that are not dropped, each with the interval between its rounds.
fn round_intervals(control: &ControlState) -> BTreeMap<(TenantId, TableId), Duration> {
    let interval = |bucket: &(TenantId, TableId)| {
        let period = control.retention.tables.get(bucket);
        period.map_or(ROUND_INTERVAL_MAX, |ms| {
            (Duration::from_millis(*ms) / 8).clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX)
        })
    };
    let live =
        control.table_details.iter().filter(|(_, details)| details.bucket.is_some() && details.dropped.is_none());
    live.map(|(bucket, _)| (*bucket, interval(bucket))).collect()
}

/// Returns whether this node leads the tenant's group, and has all its rows: a snapshot brings them in any order.
fn is_collector(rows: &BucketRows<'_>) -> bool {
    let node = rows.node;
    let tenant = rows.tenant.id;
    let tenant_group = node.tenant_group(tenant);
    let partition = node.tenant_partition(tenant);
    let applied = tenant_group.machine.vector(partition);
    let is_applied = |transfer: &SnapshotTransfer| {
        transfer.positions.iter().all(|(origin, position)| position.sequence <= applied.get(*origin))
    };
    tenant_group.group.is_leader()
        && node.serves(tenant)
        && node.check_residency(&rows.tenant).is_ok()
        && !node.control().is_deleted(tenant)
        && tenant_group.machine.transfers(partition).is_ok_and(|transfers| transfers.values().all(is_applied))
}

fn audit_draft(rows: &BucketRows<'_>, action: audit::Action) -> AuditDraft {
    AuditDraft { tenant: Some(rows.tenant.name.clone()), node: rows.node.local.id, ..AuditDraft::new(action) }
}

async fn run_round(rows: &BucketRows<'_>) -> Result<()> {
    if rows.node.control().retention.holds.contains_key(&rows.tenant.id) {
        return Ok(());
    }
    let is_home = store::replication::home::home_region(rows.node, &rows.tenant) == rows.node.region.id;
    abort_old_uploads(rows, is_home).await?;
    if is_home {
        finish_removals(rows).await?;
        purge_versions(rows).await?;
        delete_unused_parts(rows).await?;
    }
    Ok(())
}

/// Only an upload's own region aborts it, or a completion there would race the abort. The home region takes over from a
/// region that the tenant has left.
async fn abort_old_uploads(rows: &BucketRows<'_>, is_home: bool) -> Result<()> {
    let mut scan = rows.scan(RowKind::Upload.prefix_span(""));
    let now_ms = rows.node.world.clock.wall_ms();
    while let Some(stored) = scan.next().await? {
        let Row::Upload(upload) = &stored.row else { continue };
        let is_responsible =
            upload.region == rows.node.region.id || is_home && !rows.tenant.allows_region(upload.region);
        let expiry_ms =
            rows.limits().shortest_period_ms(&upload.name, |rule| rule.abort_days).unwrap_or(UPLOAD_EXPIRY_MS);
        let expiry_ms = expiry_ms.min(
            rows.node
                .control()
                .imposed_retention_ms(rows.tenant.id, rows.table)
                .unwrap_or(u64::MAX)
                .max(UPLOAD_EXPIRY_MS),
        );
        if is_responsible && upload.created_ms + expiry_ms < now_ms && !rows.is_upload_restricted(upload.id) {
            let resource = Some(rows.audit_resource(&stored.row.key()));
            purge::abort_upload(
                rows,
                &stored,
                AuditDraft { resource, ..audit_draft(rows, audit::Action::RecordingUpload) },
            )
            .await?;
        }
    }
    Ok(())
}

/// Deletes discarded rows, and starts the erasure of hidden versions whose request failed to start it.
async fn finish_removals(rows: &BucketRows<'_>) -> Result<()> {
    let mut scan = rows.scan(RowKind::Removing.name_span(""));
    let mut keys = BTreeSet::<String>::new();
    let now_ms = load_removal_context(rows, false).await?.now_ms;
    let mut counts = ErasedRecordings::default();
    while keys.len() < KEYS_MAX
        && let Some(stored) = scan.next().await?
    {
        match &stored.row {
            Row::Discarded(id) => purge::delete_discarded(rows, *id).await?,
            Row::Erasing(version, at_ms)
                if at_ms + ERASURE_GRACE_MS < now_ms && !is_in_open_erasure(rows, &stored.row.key()) =>
            {
                keys.extend(row_keys(rows, version).await?);
                counts.versions += u64::from(version.content().is_some());
            }
            _ => {}
        }
    }
    if !keys.is_empty() {
        let resource = Some(format!("tenants/{}/erasures", rows.tenant.name));
        let draft = AuditDraft { resource, ..audit_draft(rows, audit::Action::RecordErase) };
        let change = ErasureChange::Recordings(rows.tenant.id, BTreeMap::from([(rows.table, keys)]), counts);
        rows.node.submit_control(&ControlCommand::Erase { change, draft }).await?;
    }
    Ok(())
}

/// Returns whether an open erasure names a row.
fn is_in_open_erasure(rows: &BucketRows<'_>, key: &str) -> bool {
    let control = rows.node.control();
    let names_row = |erasure: &Erasure| match &erasure.subject {
        ErasureScope::Records(keys_by_table) => keys_by_table.get(&rows.table).is_some_and(|keys| keys.contains(key)),
        ErasureScope::Tenant => false,
    };
    control
        .erasures
        .values()
        .any(|candidate| candidate.tenant == rows.tenant.id && candidate.ended_ms.is_none() && names_row(candidate))
}

async fn purge_versions(rows: &BucketRows<'_>) -> Result<()> {
    let mut is_done = true;
    let version_name =
        |stored: &StoredRow| if let Row::Version(version) = &stored.row { Some(version.name.clone()) } else { None };
    let mut scan = rows.scan(RowKind::Version.prefix_span(""));
    let mut versions = Vec::<StoredRow>::new();
    let mut outdated_batch = Vec::new();
    loop {
        let next = scan.next().await?;
        if next.as_ref().and_then(version_name) != versions.first().and_then(version_name) {
            let reasons = purge::purge_reasons(rows, &versions, rows.node.world.clock.wall_ms());
            let name_versions = std::mem::take(&mut versions);
            outdated_batch.extend(reasons.iter().any(Option::is_some).then_some(name_versions));
        }
        if outdated_batch.len() >= BATCH_NAMES_MAX || next.is_none() && !outdated_batch.is_empty() {
            is_done &= purge::purge_outdated(rows, &std::mem::take(&mut outdated_batch), true).await?;
        }
        match next {
            Some(stored) => versions.push(stored),
            None => {
                return is_done.then_some(()).ok_or_else(|| crate::Error::unavailable("deletions wait for a region"));
            }
        }
    }
}

/// Deletes the parts that a completed upload does not list.
async fn delete_unused_parts(rows: &BucketRows<'_>) -> Result<()> {
    let mut scan = rows.scan(RowKind::Part.prefix_span(""));
    let mut owner = None::<(Id, Option<BTreeSet<Id>>)>;
    while let Some(stored) = scan.next().await? {
        let Row::Part(part) = stored.row else { continue };
        if owner.as_ref().is_none_or(|(id, _)| *id != part.upload) {
            let used_parts = match rows.get(part.upload).await?.map(|stored| stored.row) {
                Some(Row::Version(version)) => Some(version.parts().iter().map(|part| part.id).collect()),
                _ => None,
            };
            owner = Some((part.upload, used_parts));
        }
        if matches!(&owner, Some((_, Some(used_parts))) if !used_parts.contains(&part.id)) {
            purge::delete_rows(rows, &[part.id]).await?;
        }
    }
    Ok(())
}
