//! Sends changes of locks, tags and keys, and removals, to the tenant's home region, and executes them there. Every
//! command is safe to retry.
//!
//! Invariant: the home region executes a command only after it has applied all changes that the sender's region had,
//! and each change of a version is guarded by the row on which it was decided.

use super::lock::{Grounds, LockChange, obstacle};
use super::purge::{self, about, grounds};
use super::withdraw::withdraw;
use crate::defects;
use crate::error::{Error, Result};
use crate::metadata::check_metadata;
use crate::objects::Tags;
use crate::row::{Body, Lock, Metadata, Row, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Stored, Write, contended};
use blobs::Id;
use machine::draft::AuditDraft;
use model::limit::PAGE_RECORDS_MAX;
use model::{TableId, TenantId, VersionVector};
use replica::Node;
use replica::call::{Call, CallRegistry};
use replication::Op;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use store::replication::home;
use store::retention::{RecordingSelector, WithdrawResult};
use tokio::time::Instant;
use transport::Peer;

/// The number of pages after which a search for locks pauses.
const TURN_PAGES: usize = 20;
/// The time after which a rotation pauses, so that its request gets a response.
const TURN: Duration = Duration::from_secs(2);

/// The searches for locks that take several requests. The key is the bucket and whether it is being discarded; the
/// value is the time of the last request, and the key after which to resume, unless all rows are read.
pub(crate) type LockSearches = parking_lot::Mutex<BTreeMap<(TenantId, TableId, bool), (Instant, Option<String>)>>;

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
    Withdraw(RecordingSelector),
    /// Looks for a version that its own lock protects from removal.
    FindLock,
    /// Like `FindLock`, for some pages after a key. It and the following exist since feature version 4.
    FindLockAfter(Option<String>),
    /// Rewraps the rows after a key, for a bounded time.
    Rewrap(Option<String>),
    Tag(Id, Tags),
    /// It exists since feature version 5.
    AddSubjects(Id, Vec<String>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Decision {
    pub(crate) withdrawn: WithdrawResult,
    pub(crate) has_lock: bool,
    /// The key after which a command on all rows has to resume. It travels as [`HomeError::Unfinished`].
    #[serde(skip)]
    pub(crate) next: Option<String>,
    /// The changes of the home region up to the command.
    changes: VersionVector,
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    Locked(String),
    NoSuchVersion,
    Unavailable(String),
    Unfinished(String),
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

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, serve);
}

async fn serve(node: Arc<Node>, peer: Peer, request: Request) -> Option<Result<Decision, Refusal>> {
    let rows = Rows::of(&node, request.tenant, request.bucket)?;
    // Whether a lock exists is not tenant data, and the leader of the control plane may be in any region.
    let is_allowed =
        rows.tenant.allows_region(peer.region) || matches!(request.act, Act::FindLock | Act::FindLockAfter(_));
    let is_linked = node
        .known_topology
        .with(|topology| topology.is_replication_source(peer.region) && topology.is_replication_source(node.region.id));
    if !is_allowed || !is_linked || home::home_region(&node, &rows.tenant) != node.region.id {
        return None;
    }
    let decided = async {
        rows.catch_up(request.seen).await?;
        let decision = execute(&rows, &request.act, &request.draft).await?;
        Ok::<_, Error>(Decision { changes: rows.catch_up(VersionVector::new()).await?, ..decision })
    };
    let decided = decided.await;
    if let Ok(Decision { next: Some(key), .. }) = decided {
        return Some(Err(Refusal::Unfinished(key)));
    }
    Some(decided.map_err(|error| match error {
        Error::Locked(reason) => Refusal::Locked(reason),
        Error::NoSuchVersion => Refusal::NoSuchVersion,
        other => Refusal::Unavailable(other.to_string()),
    }))
}

/// Executes a command in the home region. `draft` names the actor, and gets the resource of each entry.
pub(crate) async fn decide(rows: &Rows<'_>, act: Act, draft: AuditDraft) -> Result<Decision> {
    let node = rows.node;
    let region = home::home_region(rows.node, &rows.tenant);
    let is_planted = matches!(act, Act::Purge { .. }) && node.home_group().machine.has_defect(defects::PURGED_ANYWHERE);
    if region == node.region.id || is_planted {
        return execute(rows, &act, &draft).await;
    }
    let is_resident = rows.tenant.allows_region(node.region.id);
    let seen = if is_resident { rows.catch_up(VersionVector::new()).await? } else { VersionVector::new() };
    let request = Request { tenant: rows.tenant.id, bucket: rows.table, act, seen, draft };
    let group = node.topology().partition_group(node.tenant_partition(request.tenant));
    let unreachable = || {
        let home = node.region_name(region);
        Refusal::Unavailable(format!(
            "locks, tags and purges are decided in the home region, {home}, which does not respond"
        ))
    };
    match node.call_region(region, group, &request).await.unwrap_or_else(|| Err(unreachable())) {
        Ok(decision) => {
            // The command has taken effect in any case. Waiting only lets the client's next read here see it.
            if is_resident {
                let _ = rows.catch_up(decision.changes.clone()).await;
            }
            Ok(decision)
        }
        Err(Refusal::Unfinished(key)) => Ok(Decision { next: Some(key), ..Decision::default() }),
        Err(Refusal::Locked(reason)) => Err(Error::Locked(reason)),
        Err(Refusal::NoSuchVersion) => Err(Error::NoSuchVersion),
        Err(Refusal::Unavailable(reason)) => Err(Error::unavailable(reason)),
    }
}

async fn execute(rows: &Rows<'_>, act: &Act, draft: &AuditDraft) -> Result<Decision> {
    rows.node.check_residency(&rows.tenant)?;
    let (id, done) = match act {
        Act::Purge { id, bypasses } => (id, remove(rows, *id, *bypasses, draft).await),
        Act::Lock { id, change, bypasses } => (id, lock(rows, *id, *change, *bypasses, draft).await),
        Act::Collect(names) => return collect(rows, names).await.map(|()| Decision::default()),
        Act::Withdraw(wanted) => {
            return Ok(Decision { withdrawn: withdraw(rows, wanted, draft).await?, ..Decision::default() });
        }
        Act::FindLock => return find_lock(rows, None, usize::MAX).await,
        Act::FindLockAfter(key) => return find_lock(rows, key.clone(), TURN_PAGES).await,
        Act::Rewrap(key) => return rewrap(rows, key.clone()).await,
        Act::Tag(id, tags) => (id, tag(rows, *id, tags, draft).await),
        Act::AddSubjects(id, subjects) => (id, add_subjects(rows, *id, subjects, draft).await),
    };
    if let Err(Error::Locked(reason)) = &done {
        let resource = Some(rows.resource(&id.to_string()));
        let refused = Some(reason.clone());
        rows.node.write_audit(rows.tenant.id, AuditDraft { resource, refused, ..draft.clone() }).await?;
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
    // The versions that it has replaced are purged first, or one of them would become current.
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
    purge::outdated(rows, &all, false).await.map(drop)
}

/// Reads by key, because no region builds the indexes of a deleted tenant.
async fn find_lock(rows: &Rows<'_>, mut next: Option<String>, mut pages: usize) -> Result<Decision> {
    if next.is_none() {
        rows.converge().await?;
    }
    let grounds = Grounds { is_tenant_held: false, ..grounds(rows, false).await? };
    loop {
        let page;
        (page, next) = rows.by_key(next, PAGE_RECORDS_MAX).await?;
        let has_lock = page.iter().any(|row| matches!(row, Row::Version(one) if obstacle(one.lock, grounds).is_some()));
        pages -= 1;
        if has_lock || next.is_none() || pages == 0 {
            return Ok(Decision { has_lock, next: next.filter(|_| !has_lock), ..Decision::default() });
        }
        tokio::task::yield_now().await;
    }
}

async fn rewrap(rows: &Rows<'_>, mut next: Option<String>) -> Result<Decision> {
    if next.is_none() {
        rows.converge().await?;
    }
    purge::require_latest(rows)?;
    let began = Instant::now();
    loop {
        next = super::rewrap::page(rows, next).await?;
        if next.is_none() || began.elapsed() >= TURN {
            return Ok(Decision { next, ..Decision::default() });
        }
        tokio::task::yield_now().await;
    }
}

async fn tag(rows: &Rows<'_>, id: Id, tags: &Tags, draft: &AuditDraft) -> Result<()> {
    purge::require_latest(rows)?;
    for _ in 0..ATTEMPTS_MAX {
        let (mut version, stored) = version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let Body::Content(content) = &mut version.body else { return Err(Error::NoSuchVersion) };
        let values = |tags: &Tags| Some(json!({"recording": {"name": version.name, "tags": tags}}).to_string());
        let drafts =
            vec![AuditDraft { values: Some((values(&content.metadata.tags()), values(tags))), ..draft.clone() }];
        if !rows.node.home_group().machine.has_defect(defects::TAGS_DROPPED) {
            content.metadata.set_tags(tags);
        }
        let ops = vec![Row::Version(version).write(rows.table, Some(&stored.row))];
        if rows.write(Write { guards: vec![stored.guard()], ops, drafts, is_strong: true }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contended())
}

async fn add_subjects(rows: &Rows<'_>, id: Id, subjects: &[String], draft: &AuditDraft) -> Result<()> {
    purge::require_latest(rows)?;
    for _ in 0..ATTEMPTS_MAX {
        let (mut version, stored) = version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let earlier = version.subject_rows();
        let Body::Content(content) = &mut version.body else { return Err(Error::NoSuchVersion) };
        let values = |metadata: &Metadata| {
            let subject = metadata.user.get(Metadata::SUBJECT);
            Some(json!({"recording": {"name": version.name, "subject": subject}}).to_string())
        };
        let old = values(&content.metadata);
        content.metadata.add_subjects(subjects);
        check_metadata(&content.metadata)?;
        let drafts = vec![AuditDraft { values: Some((old, values(&content.metadata))), ..draft.clone() }];
        // The rows are numbered, and become fewer if an upload has named somebody twice.
        let later = version.subject_rows();
        let mut ops: Vec<Op> = earlier.iter().skip(later.len()).map(|row| Op::delete(rows.table, row.key())).collect();
        ops.extend(later.iter().enumerate().map(|(at, row)| row.write(rows.table, earlier.get(at))));
        ops.push(Row::Version(version).write(rows.table, Some(&stored.row)));
        if rows.write(Write { guards: vec![stored.guard()], ops, drafts, is_strong: true }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contended())
}
