//! Deletes the rows of a version or an upload. `repair` removes the files once their rows are gone.
//!
//! Parts may be too many for one change. So their owner is first replaced by [`Row::Discarded`], which is deleted last.
//!
//! Invariant: a part is never deleted merely because its owner cannot be found, and the versions of a name are purged
//! oldest first, so that no hidden version becomes visible again.

use super::lock::{RemovalContext, removal_blocker};
use crate::defects;
use crate::error::{Error, Result};
use crate::row::{Row, RowKind, UploadedPart, Version, VersionBody};
use crate::rows::{BucketRows, RowWrite, StoredRow};
use blobs::Id;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use replication::Op;
use serde_json::json;

/// Returns the context for removals, once this node knows every legal hold that was acknowledged before the call.
pub(super) async fn load_removal_context(rows: &BucketRows<'_>, bypass_governance: bool) -> Result<RemovalContext> {
    let unconfirmed = || Error::unavailable("no majority of all regions confirms the legal holds; nothing was removed");
    let now_ms = rows.node.confirmed_now_ms().await.ok_or_else(unconfirmed)?;
    require_no_gap(rows)?;
    Ok(RemovalContext {
        now_ms,
        is_tenant_held: rows.node.control().retention.holds.contains_key(&rows.tenant.id),
        bypass_governance,
    })
}

/// Fails while a region's backups may have later locks, which a removal or a rewrite of a row would override.
pub(super) fn require_no_gap(rows: &BucketRows<'_>) -> Result<()> {
    let control = rows.node.control();
    let tenant = rows.tenant.id;
    let is_relevant = |region: &&model::RegionId| {
        **region == rows.node.region.id
            || control.topology.is_replication_source(**region) && control.needs_latest_changes(tenant, rows.table)
    };
    if rows
        .tenant
        .allowed_regions
        .iter()
        .filter(is_relevant)
        .any(|region| control.gap(*region, tenant, rows.table).is_some())
    {
        return Err(Error::unavailable("a region has not got this bucket back after a loss; nothing was done"));
    }
    Ok(())
}

/// Updates a context that is reused for many removals, in case the tenant has been placed under a legal hold since it
/// was loaded.
pub(super) fn refresh_tenant_hold(rows: &BucketRows<'_>, context: RemovalContext) -> RemovalContext {
    let is_held = rows.node.control().retention.holds.contains_key(&rows.tenant.id);
    RemovalContext { is_tenant_held: context.is_tenant_held || is_held, ..context }
}

/// Returns the draft of an entry about one version, with its name among the values that an erasure removes.
pub(super) fn version_draft(draft: &AuditDraft, rows: &BucketRows<'_>, version: &Version, reason: &str) -> AuditDraft {
    let values = json!({"recording": {"name": version.name, "reason": reason}}).to_string();
    AuditDraft {
        resource: Some(rows.audit_resource(&version.id.to_string())),
        values: Some((Some(values), None)),
        ..draft.clone()
    }
}

/// Purges a version. Returns `false` if it has changed since it was read, and [`Error::Locked`] if it must stay.
pub(super) async fn purge_version(
    rows: &BucketRows<'_>,
    stored: &StoredRow,
    context: RemovalContext,
    draft: AuditDraft,
) -> Result<bool> {
    let Row::Version(version) = &stored.row else { return Ok(false) };
    if let Some(reason) = removal_blocker(version.lock, refresh_tenant_hold(rows, context)) {
        return Err(Error::Locked(reason));
    }
    if rows.is_restricted(version) {
        return Err(Error::Locked("a data subject has had the version restricted".into()));
    }
    let is_bypassed = removal_blocker(version.lock, RemovalContext { bypass_governance: false, ..context }).is_some();
    let bypass = is_bypassed.then(|| AuditDraft { action: audit::Action::RecordingUnlock, ..draft.clone() });
    let mut ops: Vec<Op> = version.subject_rows().iter().map(|row| Op::delete(rows.table, row.key())).collect();
    // The feed distinguishes a version from a part by the deletion of its first subject, even if it has none.
    if ops.is_empty() && version.body != VersionBody::Deletion {
        ops.push(Op::delete(rows.table, Row::subject_key(version.id, 0)));
    }
    let has_parts = !version.parts().is_empty();
    ops.push(match has_parts {
        true => Row::Discarded(version.id).to_op(rows.table, Some(&stored.row)),
        false => Op::delete(rows.table, stored.row.key()),
    });
    let is_strong = !rows.node.home_group().machine.has_defect(defects::PURGED_ANYWHERE);
    let write =
        RowWrite { guards: vec![stored.guard()], ops, drafts: bypass.into_iter().chain([draft]).collect(), is_strong };
    let is_written = rows.write(write).await?.is_some();
    if is_written && has_parts {
        // The collector finishes it if this fails.
        let _ = delete_discarded(rows, version.id).await;
    }
    Ok(is_written)
}

/// Aborts an upload. Returns `false` if it has changed since it was read.
pub(crate) async fn abort_upload(rows: &BucketRows<'_>, stored: &StoredRow, draft: AuditDraft) -> Result<bool> {
    let Row::Upload(upload) = &stored.row else { return Ok(false) };
    let ops = vec![Row::Discarded(upload.id).to_op(rows.table, Some(&stored.row))];
    let is_written = rows
        .write(RowWrite { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: false })
        .await?
        .is_some();
    if is_written {
        // The collector finishes it if this fails.
        let _ = delete_discarded(rows, upload.id).await;
    }
    Ok(is_written)
}

/// Deletes a discarded row, after its parts.
pub(super) async fn delete_discarded(rows: &BucketRows<'_>, id: Id) -> Result<()> {
    let ids: Vec<Id> = load_parts(rows, id).await?.iter().map(|part| part.id).chain([id]).collect();
    delete_rows(rows, &ids).await
}

/// Returns all parts of an upload by number, the newest of each number first.
pub(crate) async fn load_parts(rows: &BucketRows<'_>, upload: Id) -> Result<Vec<UploadedPart>> {
    let part_rows = rows.scan(RowKind::Part.prefix_span(&upload.to_string())).collect_all().await?;
    Ok(part_rows
        .into_iter()
        .filter_map(|stored| if let Row::Part(part) = stored.row { Some(part) } else { None })
        .collect())
}

/// Deletes rows that no version needs, in order.
pub(crate) async fn delete_rows(rows: &BucketRows<'_>, ids: &[Id]) -> Result<()> {
    for batch in ids.chunks(TRANSACTION_OPERATIONS_MAX) {
        let ops = batch.iter().map(|id| Op::delete(rows.table, id.to_string())).collect();
        rows.write(RowWrite { ops, ..RowWrite::default() }).await?;
    }
    Ok(())
}

/// Purges the replaced versions of some names, and with `includes_expired` also the expired versions.
/// `versions_by_name` has all versions of each name, newest first. Returns `false` if deletions wait for an unreachable
/// region.
pub(super) async fn purge_outdated(
    rows: &BucketRows<'_>,
    versions_by_name: &[Vec<StoredRow>],
    includes_expired: bool,
) -> Result<bool> {
    // Load the holds after the rows, so that a version that was replaced during a hold is not purged on the basis of a
    // list of holds from before it.
    let context = load_removal_context(rows, false).await?;
    let mut deletions = Vec::new();
    let is_single_region = rows.tenant.allowed_regions.len() == 1;
    for versions in versions_by_name {
        purge_outdated_of_name(rows, versions, context, includes_expired, |_| is_single_region).await?;
        for stored in versions.iter().filter(|_| !is_single_region) {
            if let Row::Version(marker @ Version { body: VersionBody::Deletion, .. }) = &stored.row {
                deletions.push(marker);
            }
        }
    }
    // A deletion may hide an upload in another region, which would show again unless it is purged first.
    if deletions.is_empty() || rows.converge().await.is_err() {
        return Ok(deletions.is_empty());
    }
    let mut reloaded = Vec::new();
    for deletion in &deletions {
        reloaded.push(rows.versions(&deletion.name).await?);
    }
    let context = self::load_removal_context(rows, false).await?;
    for (deletion, versions) in deletions.into_iter().zip(reloaded) {
        purge_outdated_of_name(rows, &versions, context, false, |id| id == deletion.id).await?;
    }
    Ok(true)
}

/// Purges the outdated versions of one name, oldest first, so that no hidden version becomes visible again.
async fn purge_outdated_of_name(
    rows: &BucketRows<'_>,
    versions: &[StoredRow],
    context: RemovalContext,
    includes_expired: bool,
    is_settled: impl Fn(Id) -> bool,
) -> Result<()> {
    let tenant = Some(rows.tenant.name.clone());
    let node = rows.node.local.id;
    let draft = AuditDraft { tenant, node, ..AuditDraft::new(audit::Action::RecordingPurge) };
    let mut is_any_left = false;
    let mut is_null_left = false;
    for (index, reason) in
        purge_reasons(rows, versions, if includes_expired { context.now_ms } else { 0 }).into_iter().enumerate().rev()
    {
        let Row::Version(candidate) = &versions[index].row else { continue };
        // A marker that is replaced hides nothing: the version that has replaced it does.
        let hides_another = candidate.content().is_none() && is_any_left
            || candidate.is_null && is_null_left
            || candidate.body == VersionBody::Deletion && !is_settled(candidate.id);
        let reason = reason.filter(|reason| *reason == REASON_REPLACED || !hides_another);
        let is_purged = match reason {
            Some(reason) => {
                match purge_version(rows, &versions[index], context, version_draft(&draft, rows, candidate, reason))
                    .await
                {
                    Err(Error::Locked(_)) => false,
                    result => result?,
                }
            }
            None => false,
        };
        is_any_left |= !is_purged;
        is_null_left |= !is_purged && candidate.is_null;
    }
    Ok(())
}

const REASON_REPLACED: &str = "replaced";

/// Returns for each version of a name, newest first, the reason to purge it, if there is one.
pub(super) fn purge_reasons(rows: &BucketRows<'_>, versions: &[StoredRow], now_ms: u64) -> Vec<Option<&'static str>> {
    let period_ms = rows.node.control().imposed_retention_ms(rows.tenant.id, rows.table);
    let limits = rows.limits();
    let has_elapsed = |since_ms: Option<u64>, duration_ms: Option<u64>| {
        since_ms.zip(duration_ms).is_some_and(|(since, duration)| since + duration < now_ms)
    };
    let mut follows_null = false;
    let mut successor_ms = None;
    let reason = |stored: &StoredRow| {
        let Row::Version(version) = &stored.row else { return None };
        let is_replaced = version.is_null && std::mem::replace(&mut follows_null, true);
        let name = &version.name;
        let created_ms = Some(version.created_ms);
        let is_expired = has_elapsed(successor_ms, limits.shortest_period_ms(name, |rule| rule.noncurrent_days))
            || has_elapsed(created_ms, limits.shortest_period_ms(name, |rule| rule.expire_days))
            || has_elapsed(Some(version.uploaded_ms()), period_ms);
        successor_ms = created_ms;
        match version.body {
            _ if is_replaced => Some(REASON_REPLACED),
            VersionBody::Deletion => Some("deleted"),
            VersionBody::Marker
                if versions.len() == 1
                    && has_elapsed(created_ms, Some(DAY_MS))
                    && limits.matching_rules(name).any(|rule| rule.purges_markers) =>
            {
                Some("expired")
            }
            _ => is_expired.then_some("expired"),
        }
    };
    versions.iter().map(reason).collect()
}

/// Returns the ids of the versions that the version `null` with this id has replaced, newest first.
pub(super) fn replaced_by(versions: &[StoredRow], id: Id) -> Vec<Id> {
    let decoded = versions
        .iter()
        .filter_map(|stored| if let Row::Version(candidate) = &stored.row { Some(candidate) } else { None });
    decoded
        .filter(|candidate| candidate.is_null)
        .map(|candidate| candidate.id)
        .skip_while(|other| *other != id)
        .skip(1)
        .collect()
}
