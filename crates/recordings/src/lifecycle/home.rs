//! Has the tenant's home region decide on locks and removals. Every act is safe to repeat.

use super::lock::{Grounds, LockChange, obstacle};
use super::purge::{self, about, grounds};
use super::withdraw::withdraw;
use crate::defects;
use crate::error::{Error, Result};
use crate::row::{Lock, Row, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Stored, Write, contended};
use blobs::Id;
use machine::command::Select;
use machine::draft::AuditDraft;
use machine::retention::fence::Fence;
use model::limit::PAGE_RECORDS_MAX;
use model::{TableId, TenantId, VersionVector};
use replica::Node;
use replica::call::{Call, Calls};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use store::replication::{fence, home};
use store::retention::{Wanted, Withdrawn};
use transport::Peer;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Act {
    Purge {
        id: Id,
        bypasses: bool,
    },
    Lock {
        id: Id,
        change: LockChange,
        bypasses: bool,
    },
    /// Purges the replaced versions of these names.
    Collect(Vec<String>),
    Withdraw(Wanted),
    /// Looks for a version that its own lock keeps.
    FindLock,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Decision {
    pub(crate) withdrawn: Withdrawn,
    pub(crate) has_lock: bool,
    /// The changes of the home region up to the act.
    changes: VersionVector,
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    Locked(String),
    NoSuchVersion,
    Unavailable(String),
}

#[derive(Serialize, Deserialize)]
struct Request {
    tenant: TenantId,
    bucket: TableId,
    act: Act,
    /// The changes that the sender's region has.
    seen: VersionVector,
    draft: AuditDraft,
}

impl Call for Request {
    const NAME: &'static str = "recordings.decide";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = Result<Decision, Refusal>;
}

pub(crate) fn register(calls: &mut Calls, node: &Arc<Node>) {
    calls.on(node, serve);
}

async fn serve(node: Arc<Node>, peer: Peer, request: Request) -> Option<Result<Decision, Refusal>> {
    let rows = Rows::of(&node, request.tenant, request.bucket)?;
    // Whether a lock exists is no tenant's data, and the leader of the control plane may be in any region.
    let is_allowed = rows.tenant.allows(peer.region) || matches!(request.act, Act::FindLock);
    let is_linked = node.known.with(|topology| topology.is_source(peer.region) && topology.is_source(node.region.id));
    if !is_allowed || !is_linked || home::of(&node, &rows.tenant) != node.region.id {
        return None;
    }
    let decided = async {
        rows.catch_up(request.seen).await?;
        let decision = execute(&rows, &request.act, &request.draft).await?;
        Ok::<_, Error>(Decision { changes: rows.catch_up(VersionVector::new()).await?, ..decision })
    };
    Some(decided.await.map_err(|error| match error {
        Error::Locked(reason) => Refusal::Locked(reason),
        Error::NoSuchVersion => Refusal::NoSuchVersion,
        other => Refusal::Unavailable(other.to_string()),
    }))
}

/// Executes an act in the home region. `draft` names the actor, and gets the resource of each entry.
pub(crate) async fn decide(rows: &Rows<'_>, act: Act, draft: AuditDraft) -> Result<Decision> {
    let (node, region) = (rows.node, home::of(rows.node, &rows.tenant));
    let is_planted = matches!(act, Act::Purge { .. }) && node.home().machine.has(defects::PURGED_ANYWHERE);
    if region == node.region.id || is_planted {
        return execute(rows, &act, &draft).await;
    }
    let is_resident = rows.tenant.allows(node.region.id);
    let seen = if is_resident { rows.catch_up(VersionVector::new()).await? } else { VersionVector::new() };
    let request = Request { tenant: rows.tenant.id, bucket: rows.table, act, seen, draft };
    let group = node.topology().group_of(node.partition_of(request.tenant));
    let unreachable = || {
        let home = node.region_name(region);
        Refusal::Unavailable(format!("locks and purges are decided in the home region, {home}, which does not respond"))
    };
    match node.call_region(region, group, &request).await.unwrap_or_else(|| Err(unreachable())) {
        Ok(decision) => {
            // The act has taken effect in any case. Waiting only lets the client's next read here see it.
            if is_resident {
                let _ = rows.catch_up(decision.changes.clone()).await;
            }
            Ok(decision)
        }
        Err(Refusal::Locked(reason)) => Err(Error::Locked(reason)),
        Err(Refusal::NoSuchVersion) => Err(Error::NoSuchVersion),
        Err(Refusal::Unavailable(reason)) => Err(Error::unavailable(reason)),
    }
}

async fn execute(rows: &Rows<'_>, act: &Act, draft: &AuditDraft) -> Result<Decision> {
    rows.node.resident(&rows.tenant)?;
    let (id, done) = match act {
        Act::Purge { id, bypasses } => (id, remove(rows, *id, *bypasses, draft).await),
        Act::Lock { id, change, bypasses } => (id, lock(rows, *id, *change, *bypasses, draft).await),
        Act::Collect(names) => return collect(rows, names).await.map(|()| Decision::default()),
        Act::Withdraw(wanted) => {
            return Ok(Decision { withdrawn: withdraw(rows, wanted, draft).await?, ..Decision::default() });
        }
        Act::FindLock => return Ok(Decision { has_lock: has_lock(rows).await?, ..Decision::default() }),
    };
    if let Err(Error::Locked(reason)) = &done {
        let (resource, refused) = (Some(rows.resource(&id.to_string())), Some(reason.clone()));
        rows.node.record(rows.tenant.id, AuditDraft { resource, refused, ..draft.clone() }).await?;
    }
    done.map(|()| Decision::default())
}

async fn version(rows: &Rows<'_>, id: Id) -> Result<Option<(Version, Stored)>> {
    let found = rows.get(id).await?;
    Ok(found
        .and_then(|stored| if let Row::Version(version) = stored.row.clone() { Some((version, stored)) } else { None }))
}

async fn remove(rows: &Rows<'_>, id: Id, bypasses: bool, draft: &AuditDraft) -> Result<()> {
    let grounds = grounds(rows, bypasses).await?;
    let Some((wanted, _)) = version(rows, id).await? else { return Ok(()) };
    if let Some(reason) = obstacle(wanted.lock, grounds) {
        return Err(Error::Locked(reason));
    }
    // The versions that it has replaced go first, or one of them would take its place.
    let replaced =
        if wanted.is_null { purge::replaced_by(&rows.versions(&wanted.name).await?, id) } else { Vec::new() };
    'versions: for id in replaced.into_iter().rev().chain([id]) {
        for _ in 0..ATTEMPTS_MAX {
            let Some((one, stored)) = version(rows, id).await? else { continue 'versions };
            if purge::version(rows, &stored, grounds, about(draft, rows, &one, "requested")).await? {
                continue 'versions;
            }
        }
        return Err(contended());
    }
    Ok(())
}

async fn lock(rows: &Rows<'_>, id: Id, change: LockChange, bypasses: bool, draft: &AuditDraft) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let (old, stored) = version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let (lock, is_looser) =
            change.apply(old.lock, rows.node.world.clock.wall_ms(), bypasses).map_err(Error::Locked)?;
        let values = |lock: Lock| Some(json!({"recording": {"name": old.name, "lock": lock}}).to_string());
        let draft = AuditDraft {
            action: if is_looser { audit::Action::RecordingUnlock } else { audit::Action::RecordingLock },
            resource: Some(rows.resource(&id.to_string())),
            values: Some((values(old.lock), values(lock))),
            ..draft.clone()
        };
        let ops = vec![Row::Version(Version { lock, ..old }).write(rows.table, Some(&stored.row))];
        if rows
            .write(Write { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: true })
            .await?
            .is_some()
        {
            return Ok(());
        }
    }
    Err(contended())
}

async fn collect(rows: &Rows<'_>, names: &[String]) -> Result<()> {
    let mut all = Vec::with_capacity(names.len());
    for name in names {
        all.push(rows.versions(name).await?);
    }
    // After the reads: a version that was replaced under a hold must not be purged on older grounds.
    let grounds = grounds(rows, false).await?;
    for versions in &all {
        purge::outdated(rows, versions, grounds, 0).await?;
    }
    Ok(())
}

/// Reads by key, because no region builds the indexes of a deleted tenant.
async fn has_lock(rows: &Rows<'_>) -> Result<bool> {
    // This fence forbids nothing, but this region has the others' earlier uploads once it is raised.
    let unreached = fence::raise(rows.node, &rows.tenant, Fence::Constraints(rows.table, 0)).await;
    if let Some(region) = unreached.first() {
        let region = rows.node.region_name(*region);
        return Err(Error::unavailable(format!("region {region} may have locked recordings, and cannot be reached")));
    }
    let (grounds, mut after) = (Grounds { is_tenant_held: false, ..grounds(rows, false).await? }, None);
    loop {
        let select = Select::Range { from: String::new(), to: None, after, limit: PAGE_RECORDS_MAX as u32 };
        let page = rows.query(rows.table, vec![select], VersionVector::new()).await?.pop().unwrap_or_default();
        for (_, record) in &page.records {
            let row = crate::rows::stored(record)?.row;
            if matches!(row, Row::Version(version) if obstacle(version.lock, grounds).is_some()) {
                return Ok(true);
            }
        }
        after = page.more;
        if after.is_none() {
            return Ok(false);
        }
        tokio::task::yield_now().await;
    }
}
