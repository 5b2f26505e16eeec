//! Deletes the rows of a version or an upload. `repair` removes the files once their rows are gone.
//!
//! Parts may be too many for one change. So their owner is first replaced by [`Row::Discarded`], which is deleted last.
//!
//! Invariant: a part is never deleted merely because its owner cannot be found, and the versions of a name are purged
//! oldest first, so that no hidden version becomes visible again.

use super::lock::{Grounds, obstacle};
use crate::defects;
use crate::error::{Error, Result};
use crate::row::{Body, Kind, Part, Row, Version};
use crate::rows::{Rows, Stored, Write};
use blobs::Id;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use replication::Op;
use serde_json::json;

/// Returns the context for removals, once this node knows every legal hold that was acknowledged before the call.
pub(super) async fn grounds(rows: &Rows<'_>, bypasses: bool) -> Result<Grounds> {
    let unconfirmed = || Error::unavailable("no majority of all regions confirms the legal holds; nothing was removed");
    let now_ms = rows.node.confirmed_now_ms().await.ok_or_else(unconfirmed)?;
    require_latest(rows)?;
    Ok(Grounds { now_ms, is_tenant_held: rows.node.control().retention.holds.contains_key(&rows.tenant.id), bypasses })
}

/// Fails while a region's backups may have later locks, which a removal or a rewrite of a row would override.
pub(super) fn require_latest(rows: &Rows<'_>) -> Result<()> {
    let control = rows.node.control();
    let tenant = rows.tenant.id;
    let counts = |region: &&model::RegionId| {
        **region == rows.node.region.id
            || control.topology.is_replication_source(**region) && control.needs_latest_changes(tenant, rows.table)
    };
    if rows
        .tenant
        .allowed_regions
        .iter()
        .filter(counts)
        .any(|region| control.gap(*region, tenant, rows.table).is_some())
    {
        return Err(Error::unavailable("a region has not got this bucket back after a loss; nothing was done"));
    }
    Ok(())
}

/// Adds a legal hold of the tenant that this node has learned of since, for a context that serves many removals.
pub(super) fn renewed(rows: &Rows<'_>, grounds: Grounds) -> Grounds {
    let is_held = rows.node.control().retention.holds.contains_key(&rows.tenant.id);
    Grounds { is_tenant_held: grounds.is_tenant_held || is_held, ..grounds }
}

/// Returns the draft of an entry about one version, with its name among the values that an erasure removes.
pub(super) fn about(draft: &AuditDraft, rows: &Rows<'_>, version: &Version, reason: &str) -> AuditDraft {
    let values = json!({"recording": {"name": version.name, "reason": reason}}).to_string();
    AuditDraft {
        resource: Some(rows.resource(&version.id.to_string())),
        values: Some((Some(values), None)),
        ..draft.clone()
    }
}

/// Purges a version. Returns `false` if it has changed since it was read, and [`Error::Locked`] if it must stay.
pub(super) async fn version(rows: &Rows<'_>, stored: &Stored, grounds: Grounds, draft: AuditDraft) -> Result<bool> {
    let Row::Version(version) = &stored.row else { return Ok(false) };
    if let Some(reason) = obstacle(version.lock, renewed(rows, grounds)) {
        return Err(Error::Locked(reason));
    }
    if rows.restricts(version) {
        return Err(Error::Locked("a data subject has had the version restricted".into()));
    }
    let is_bypassed = obstacle(version.lock, Grounds { bypasses: false, ..grounds }).is_some();
    let bypass = is_bypassed.then(|| AuditDraft { action: audit::Action::RecordingUnlock, ..draft.clone() });
    let mut ops: Vec<Op> = version.subject_rows().iter().map(|row| Op::delete(rows.table, row.key())).collect();
    // The feed distinguishes a version from a part by the deletion of its first subject, even if it has none.
    if ops.is_empty() && version.body != Body::Deletion {
        ops.push(Op::delete(rows.table, Row::subject_key(version.id, 0)));
    }
    let has_parts = !version.parts().is_empty();
    ops.push(match has_parts {
        true => Row::Discarded(version.id).write(rows.table, Some(&stored.row)),
        false => Op::delete(rows.table, stored.row.key()),
    });
    let is_strong = !rows.node.home_group().machine.has_defect(defects::PURGED_ANYWHERE);
    let write =
        Write { guards: vec![stored.guard()], ops, drafts: bypass.into_iter().chain([draft]).collect(), is_strong };
    let is_done = rows.write(write).await?.is_some();
    if is_done && has_parts {
        // The collector finishes it if this fails.
        let _ = finish(rows, version.id).await;
    }
    Ok(is_done)
}

/// Aborts an upload. Returns `false` if it has changed since it was read.
pub(crate) async fn abort(rows: &Rows<'_>, stored: &Stored, draft: AuditDraft) -> Result<bool> {
    let Row::Upload(upload) = &stored.row else { return Ok(false) };
    let ops = vec![Row::Discarded(upload.id).write(rows.table, Some(&stored.row))];
    let is_done =
        rows.write(Write { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: false }).await?.is_some();
    if is_done {
        // The collector finishes it if this fails.
        let _ = finish(rows, upload.id).await;
    }
    Ok(is_done)
}

/// Deletes a discarded row, after its parts.
pub(super) async fn finish(rows: &Rows<'_>, id: Id) -> Result<()> {
    let ids: Vec<Id> = parts_of(rows, id).await?.iter().map(|part| part.id).chain([id]).collect();
    delete_rows(rows, &ids).await
}

/// Returns all parts of an upload by number, the newest of each number first.
pub(crate) async fn parts_of(rows: &Rows<'_>, upload: Id) -> Result<Vec<Part>> {
    let all = rows.scan(Kind::Part.with_prefix(&upload.to_string())).all().await?;
    Ok(all.into_iter().filter_map(|stored| if let Row::Part(part) = stored.row { Some(part) } else { None }).collect())
}

/// Deletes rows that no version needs, in order.
pub(crate) async fn delete_rows(rows: &Rows<'_>, ids: &[Id]) -> Result<()> {
    for some in ids.chunks(TRANSACTION_OPERATIONS_MAX) {
        let ops = some.iter().map(|id| Op::delete(rows.table, id.to_string())).collect();
        rows.write(Write { ops, ..Write::default() }).await?;
    }
    Ok(())
}

/// Purges the replaced versions of some names, and with `includes_expired` the expired ones. `names` has all versions
/// of each name, newest first. Returns `false` if deletions wait for an unreachable region.
pub(super) async fn outdated(rows: &Rows<'_>, names: &[Vec<Stored>], expires: bool) -> Result<bool> {
    // The holds are loaded after the rows: a version that was replaced under a hold must not be purged by older ones.
    let grounds = grounds(rows, false).await?;
    let mut deletions = Vec::new();
    let is_alone = rows.tenant.allowed_regions.len() == 1;
    for versions in names {
        outdated_of_name(rows, versions, grounds, expires, |_| is_alone).await?;
        for stored in versions.iter().filter(|_| !is_alone) {
            if let Row::Version(one @ Version { body: Body::Deletion, .. }) = &stored.row {
                deletions.push(one);
            }
        }
    }
    // A deletion may hide an upload in another region, which would show again unless it is purged first.
    if deletions.is_empty() || rows.converge().await.is_err() {
        return Ok(deletions.is_empty());
    }
    let mut again = Vec::new();
    for deletion in &deletions {
        again.push(rows.versions(&deletion.name).await?);
    }
    let grounds = self::grounds(rows, false).await?;
    for (deletion, versions) in deletions.into_iter().zip(again) {
        outdated_of_name(rows, &versions, grounds, false, |id| id == deletion.id).await?;
    }
    Ok(true)
}

/// Goes oldest first, so that no version that was hidden shows again.
async fn outdated_of_name(
    rows: &Rows<'_>,
    versions: &[Stored],
    grounds: Grounds,
    expires: bool,
    is_settled: impl Fn(Id) -> bool,
) -> Result<()> {
    let tenant = Some(rows.tenant.name.clone());
    let node = rows.node.local.id;
    let draft = AuditDraft { tenant, node, ..AuditDraft::new(audit::Action::RecordingPurge) };
    let mut is_any_left = false;
    let mut is_null_left = false;
    for (at, reason) in reasons(rows, versions, if expires { grounds.now_ms } else { 0 }).into_iter().enumerate().rev()
    {
        let Row::Version(one) = &versions[at].row else { continue };
        // A marker that is replaced hides nothing: the version that has replaced it does.
        let hides_another = one.content().is_none() && is_any_left
            || one.is_null && is_null_left
            || one.body == Body::Deletion && !is_settled(one.id);
        let reason = reason.filter(|reason| *reason == REPLACED || !hides_another);
        let is_purged = match reason {
            Some(reason) => match version(rows, &versions[at], grounds, about(&draft, rows, one, reason)).await {
                Err(Error::Locked(_)) => false,
                done => done?,
            },
            None => false,
        };
        is_any_left |= !is_purged;
        is_null_left |= !is_purged && one.is_null;
    }
    Ok(())
}

const REPLACED: &str = "replaced";

/// Returns for each version of a name, newest first, the reason to purge it, if there is one.
pub(super) fn reasons(rows: &Rows<'_>, versions: &[Stored], now_ms: u64) -> Vec<Option<&'static str>> {
    let period_ms = rows.node.control().imposed_retention_ms(rows.tenant.id, rows.table);
    let limits = rows.limits();
    let is_over = |since_ms: Option<u64>, time_ms: Option<u64>| {
        since_ms.zip(time_ms).is_some_and(|(since, time)| since + time < now_ms)
    };
    let mut follows_null = false;
    let mut successor_ms = None;
    let reason = |stored: &Stored| {
        let Row::Version(version) = &stored.row else { return None };
        let is_replaced = version.is_null && std::mem::replace(&mut follows_null, true);
        let name = &version.name;
        let created_ms = Some(version.created_ms);
        let is_expired = is_over(successor_ms, limits.shortest_period_ms(name, |rule| rule.noncurrent_days))
            || is_over(created_ms, limits.shortest_period_ms(name, |rule| rule.expire_days))
            || is_over(Some(version.uploaded_ms()), period_ms);
        successor_ms = created_ms;
        match version.body {
            _ if is_replaced => Some(REPLACED),
            Body::Deletion => Some("deleted"),
            Body::Marker
                if versions.len() == 1
                    && is_over(created_ms, Some(DAY_MS))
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
pub(super) fn replaced_by(versions: &[Stored], id: Id) -> Vec<Id> {
    let all = versions.iter().filter_map(|stored| if let Row::Version(one) = &stored.row { Some(one) } else { None });
    all.filter(|one| one.is_null).map(|one| one.id).skip_while(|other| *other != id).skip(1).collect()
}
