//! Sends changes of locks, tags and keys, and removals, to the tenant's home region, and executes them there. Every
//! command is safe to retry.
//!
//! Invariant: the home region executes a command only after it has applied all changes that the sender's region had,
//! and each change of a version is guarded by the row on which it was decided.

use super::lock::{LockChange, RemovalContext, removal_blocker};
use super::purge::{self, load_removal_context, version_draft};
use super::withdraw::withdraw;
use crate::defects;
use crate::error::{Error, Result};
use crate::metadata::check_metadata;
use crate::objects::Tags;
use crate::row::{Lock, Metadata, Row, Version, VersionBody};
use crate::rows::{ATTEMPTS_MAX, BucketRows, RowWrite, StoredRow, contention_error};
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
const PAGES_PER_REQUEST_MAX: usize = 20;
/// The time after which a rotation pauses, so that its request gets a response.
const REWRAP_TIME_MAX: Duration = Duration::from_secs(2);

/// The searches for locks that take several requests. The key is the bucket and whether it is being discarded; the
/// value is the time of the last request, and the key after which to resume, unless all rows are read.
pub(crate) type LockSearches = parking_lot::Mutex<BTreeMap<(TenantId, TableId, bool), (Instant, Option<String>)>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum HomeCommand {
    Purge {
        id: Id,
        bypass_governance: bool,
    },
    Lock {
        id: Id,
        change: LockChange,
        bypass_governance: bool,
    },
    /// Purges the replaced versions of these names.
    PurgeReplaced(Vec<String>),
    Withdraw(RecordingSelector),
    /// Looks for a version that its own lock protects from removal.
    FindLock,
    /// Like `FindLock`, but searches a limited number of pages after a key. This variant and the following ones exist
    /// since feature version 4.
    FindLockAfter(Option<String>),
    /// Rewraps the rows after a key, for a bounded time.
    Rewrap(Option<String>),
    SetTags(Id, Tags),
    /// Adds data subjects to a version. This variant exists since feature version 5.
    AddSubjects(Id, Vec<String>),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct HomeResponse {
    pub(crate) withdrawn: WithdrawResult,
    pub(crate) has_lock: bool,
    /// The key after which a command on all rows has to resume. It travels as [`HomeError::Unfinished`].
    #[serde(skip)]
    pub(crate) next: Option<String>,
    /// The changes of the home region up to the command.
    changes: VersionVector,
}

#[derive(Serialize, Deserialize)]
enum HomeError {
    Locked(String),
    NoSuchVersion,
    Unavailable(String),
    Unfinished(String),
}

#[derive(Serialize, Deserialize)]
struct HomeRequest {
    tenant: TenantId,
    bucket: TableId,
    command: HomeCommand,
    /// The changes that the sender's region has.
    seen: VersionVector,
    draft: AuditDraft,
}

impl Call for HomeRequest {
    const NAME: &'static str = "recordings.decide";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = Result<HomeResponse, HomeError>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, serve);
}

async fn serve(node: Arc<Node>, peer: Peer, request: HomeRequest) -> Option<Result<HomeResponse, HomeError>> {
    let rows = BucketRows::for_tenant_id(&node, request.tenant, request.bucket)?;
    // Whether a lock exists is not tenant data, and the leader of the control plane may be in any region.
    let is_allowed = rows.tenant.allows_region(peer.region)
        || matches!(request.command, HomeCommand::FindLock | HomeCommand::FindLockAfter(_));
    let is_linked = node
        .known_topology
        .with(|topology| topology.is_replication_source(peer.region) && topology.is_replication_source(node.region.id));
    if !is_allowed || !is_linked || home::home_region(&node, &rows.tenant) != node.region.id {
        return None;
    }
    let result = async {
        rows.catch_up(request.seen).await?;
        let response = execute(&rows, &request.command, &request.draft).await?;
        Ok::<_, Error>(HomeResponse { changes: rows.catch_up(VersionVector::new()).await?, ..response })
    };
    let result = result.await;
    if let Ok(HomeResponse { next: Some(key), .. }) = result {
        return Some(Err(HomeError::Unfinished(key)));
    }
    Some(result.map_err(|error| match error {
        Error::Locked(reason) => HomeError::Locked(reason),
        Error::NoSuchVersion => HomeError::NoSuchVersion,
        other => HomeError::Unavailable(other.to_string()),
    }))
}

/// Executes a command in the home region. `draft` names the actor, and gets the resource of each entry.
pub(crate) async fn run_at_home(
    rows: &BucketRows<'_>,
    command: HomeCommand,
    draft: AuditDraft,
) -> Result<HomeResponse> {
    let node = rows.node;
    let region = home::home_region(rows.node, &rows.tenant);
    let has_defect =
        matches!(command, HomeCommand::Purge { .. }) && node.home_group().machine.has_defect(defects::PURGED_ANYWHERE);
    if region == node.region.id || has_defect {
        return execute(rows, &command, &draft).await;
    }
    let is_resident = rows.tenant.allows_region(node.region.id);
    let seen = if is_resident { rows.catch_up(VersionVector::new()).await? } else { VersionVector::new() };
    let request = HomeRequest { tenant: rows.tenant.id, bucket: rows.table, command, seen, draft };
    let group = node.topology().partition_group(node.tenant_partition(request.tenant));
    let unreachable = || {
        let home = node.region_name(region);
        HomeError::Unavailable(format!(
            "locks, tags and purges are decided in the home region, {home}, which does not respond"
        ))
    };
    match node.call_region(region, group, &request).await.unwrap_or_else(|| Err(unreachable())) {
        Ok(response) => {
            // The command has taken effect in any case. Waiting only lets the client's next read here see it.
            if is_resident {
                let _ = rows.catch_up(response.changes.clone()).await;
            }
            Ok(response)
        }
        Err(HomeError::Unfinished(key)) => Ok(HomeResponse { next: Some(key), ..HomeResponse::default() }),
        Err(HomeError::Locked(reason)) => Err(Error::Locked(reason)),
        Err(HomeError::NoSuchVersion) => Err(Error::NoSuchVersion),
        Err(HomeError::Unavailable(reason)) => Err(Error::unavailable(reason)),
    }
}

async fn execute(rows: &BucketRows<'_>, command: &HomeCommand, draft: &AuditDraft) -> Result<HomeResponse> {
    rows.node.check_residency(&rows.tenant)?;
    let (id, result) = match command {
        HomeCommand::Purge { id, bypass_governance } => (id, purge_by_id(rows, *id, *bypass_governance, draft).await),
        HomeCommand::Lock { id, change, bypass_governance } => {
            (id, change_lock(rows, *id, *change, *bypass_governance, draft).await)
        }
        HomeCommand::PurgeReplaced(names) => {
            return purge_replaced(rows, names).await.map(|()| HomeResponse::default());
        }
        HomeCommand::Withdraw(selection) => {
            return Ok(HomeResponse { withdrawn: withdraw(rows, selection, draft).await?, ..HomeResponse::default() });
        }
        HomeCommand::FindLock => return find_lock(rows, None, usize::MAX).await,
        HomeCommand::FindLockAfter(key) => return find_lock(rows, key.clone(), PAGES_PER_REQUEST_MAX).await,
        HomeCommand::Rewrap(key) => return rewrap(rows, key.clone()).await,
        HomeCommand::SetTags(id, tags) => (id, set_tags(rows, *id, tags, draft).await),
        HomeCommand::AddSubjects(id, subjects) => (id, add_subjects(rows, *id, subjects, draft).await),
    };
    if let Err(Error::Locked(reason)) = &result {
        let resource = Some(rows.audit_resource(&id.to_string()));
        let refused = Some(reason.clone());
        rows.node.write_audit(rows.tenant.id, AuditDraft { resource, refused, ..draft.clone() }).await?;
    }
    result.map(|()| HomeResponse::default())
}

async fn load_version(rows: &BucketRows<'_>, id: Id) -> Result<Option<(Version, StoredRow)>> {
    let stored_row = rows.get(id).await?;
    Ok(stored_row
        .and_then(|stored| if let Row::Version(version) = stored.row.clone() { Some((version, stored)) } else { None }))
}

async fn purge_by_id(rows: &BucketRows<'_>, id: Id, bypass_governance: bool, draft: &AuditDraft) -> Result<()> {
    let context = load_removal_context(rows, bypass_governance).await?;
    let Some((target, _)) = load_version(rows, id).await? else { return Ok(()) };
    if let Some(reason) = removal_blocker(target.lock, context) {
        return Err(Error::Locked(reason));
    }
    // The versions that it has replaced are purged first, or one of them would become current.
    let replaced =
        if target.is_null { purge::replaced_by(&rows.versions(&target.name).await?, id) } else { Vec::new() };
    'versions: for id in replaced.into_iter().rev().chain([id]) {
        for _ in 0..ATTEMPTS_MAX {
            let Some((current, stored)) = load_version(rows, id).await? else { continue 'versions };
            if purge::purge_version(rows, &stored, context, version_draft(draft, rows, &current, "requested")).await? {
                continue 'versions;
            }
        }
        return Err(contention_error());
    }
    Ok(())
}

async fn change_lock(
    rows: &BucketRows<'_>,
    id: Id,
    change: LockChange,
    bypass_governance: bool,
    draft: &AuditDraft,
) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let (old, stored) = load_version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let (lock, is_looser) =
            change.apply(old.lock, rows.node.world.clock.wall_ms(), bypass_governance).map_err(Error::Locked)?;
        let audit_value = |lock: Lock| Some(json!({"recording": {"name": old.name, "lock": lock}}).to_string());
        let draft = AuditDraft {
            action: if is_looser { audit::Action::RecordingUnlock } else { audit::Action::RecordingLock },
            resource: Some(rows.audit_resource(&id.to_string())),
            values: Some((audit_value(old.lock), audit_value(lock))),
            ..draft.clone()
        };
        let ops = vec![Row::Version(Version { lock, ..old }).to_op(rows.table, Some(&stored.row))];
        if rows
            .write(RowWrite { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: true })
            .await?
            .is_some()
        {
            return Ok(());
        }
    }
    Err(contention_error())
}

async fn purge_replaced(rows: &BucketRows<'_>, names: &[String]) -> Result<()> {
    let mut versions_by_name = Vec::with_capacity(names.len());
    for name in names {
        versions_by_name.push(rows.versions(name).await?);
    }
    purge::purge_outdated(rows, &versions_by_name, false).await.map(drop)
}

/// Reads by key, because no region builds the indexes of a deleted tenant.
async fn find_lock(rows: &BucketRows<'_>, mut next: Option<String>, mut pages_left: usize) -> Result<HomeResponse> {
    if next.is_none() {
        rows.converge().await?;
    }
    let context = RemovalContext { is_tenant_held: false, ..load_removal_context(rows, false).await? };
    loop {
        let page;
        (page, next) = rows.page_by_key(next, PAGE_RECORDS_MAX).await?;
        let has_lock = page
            .iter()
            .any(|row| matches!(row, Row::Version(candidate) if removal_blocker(candidate.lock, context).is_some()));
        pages_left -= 1;
        if has_lock || next.is_none() || pages_left == 0 {
            return Ok(HomeResponse { has_lock, next: next.filter(|_| !has_lock), ..HomeResponse::default() });
        }
        tokio::task::yield_now().await;
    }
}

async fn rewrap(rows: &BucketRows<'_>, mut next: Option<String>) -> Result<HomeResponse> {
    if next.is_none() {
        rows.converge().await?;
    }
    purge::require_no_gap(rows)?;
    let start = Instant::now();
    loop {
        next = super::rewrap::rewrap_page(rows, next).await?;
        if next.is_none() || start.elapsed() >= REWRAP_TIME_MAX {
            return Ok(HomeResponse { next, ..HomeResponse::default() });
        }
        tokio::task::yield_now().await;
    }
}

async fn set_tags(rows: &BucketRows<'_>, id: Id, tags: &Tags, draft: &AuditDraft) -> Result<()> {
    purge::require_no_gap(rows)?;
    for _ in 0..ATTEMPTS_MAX {
        let (mut version, stored) = load_version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let VersionBody::Content(content) = &mut version.body else { return Err(Error::NoSuchVersion) };
        let audit_value = |tags: &Tags| Some(json!({"recording": {"name": version.name, "tags": tags}}).to_string());
        let drafts = vec![AuditDraft {
            values: Some((audit_value(&content.metadata.tags()), audit_value(tags))),
            ..draft.clone()
        }];
        if !rows.node.home_group().machine.has_defect(defects::TAGS_DROPPED) {
            content.metadata.set_tags(tags);
        }
        let ops = vec![Row::Version(version).to_op(rows.table, Some(&stored.row))];
        if rows.write(RowWrite { guards: vec![stored.guard()], ops, drafts, is_strong: true }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contention_error())
}

async fn add_subjects(rows: &BucketRows<'_>, id: Id, subjects: &[String], draft: &AuditDraft) -> Result<()> {
    purge::require_no_gap(rows)?;
    for _ in 0..ATTEMPTS_MAX {
        let (mut version, stored) = load_version(rows, id).await?.ok_or(Error::NoSuchVersion)?;
        let old_rows = version.subject_rows();
        let VersionBody::Content(content) = &mut version.body else { return Err(Error::NoSuchVersion) };
        let audit_value = |metadata: &Metadata| {
            let subject = metadata.user.get(Metadata::SUBJECT);
            Some(json!({"recording": {"name": version.name, "subject": subject}}).to_string())
        };
        let old = audit_value(&content.metadata);
        content.metadata.add_subjects(subjects);
        check_metadata(&content.metadata)?;
        let drafts = vec![AuditDraft { values: Some((old, audit_value(&content.metadata))), ..draft.clone() }];
        // Subject rows are numbered. There may be fewer than before if the upload named a subject twice.
        let new_rows = version.subject_rows();
        let mut ops: Vec<Op> =
            old_rows.iter().skip(new_rows.len()).map(|row| Op::delete(rows.table, row.key())).collect();
        ops.extend(new_rows.iter().enumerate().map(|(index, row)| row.to_op(rows.table, old_rows.get(index))));
        ops.push(Row::Version(version).to_op(rows.table, Some(&stored.row)));
        if rows.write(RowWrite { guards: vec![stored.guard()], ops, drafts, is_strong: true }).await?.is_some() {
            return Ok(());
        }
    }
    Err(contention_error())
}
