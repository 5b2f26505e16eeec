//! Implements retention, erasure and the requests of data subjects for buckets.
//!
//! Invariant: an id without a row counts as erased only if all of the tenant's regions were reached, because it may
//! belong to a locked version in one that was not.

use crate::Recordings;
use crate::lifecycle::abort;
use crate::lifecycle::home::{self, HomeCommand};
use crate::lifecycle::withdraw::{add_leftover_keys, matching_ids};
use crate::row::Version;
use crate::row::{Metadata, Row};
use crate::rows::BucketRows;
use api::ApiResult;
use machine::control::restriction::parse_id;
use machine::draft::AuditDraft;
use machine::retention::fence::Fence;
use model::{TableId, Tenant};
use std::sync::Arc;
use std::time::Duration;
use store::replication::fence;
use store::retention::erasure::follow_up::covering_searches;
use store::retention::search::RecordingTexts;
use store::retention::search::terms::MatchDegree;
use store::retention::{LocatedVersion, RecordingBuckets, RecordingSelector, WithdrawResult};
use tokio::time::Instant;

/// The number of versions that a search reads at once.
const BATCH_VERSIONS_MAX: usize = 100;

/// The time for which one request searches for locks.
const LOCK_SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
/// The time for which a search for locks can be resumed.
const LOCK_SEARCH_TTL: Duration = Duration::from_secs(180);

#[async_trait::async_trait]
impl RecordingBuckets for Recordings {
    async fn withdraw(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        mut selection: RecordingSelector,
        draft: AuditDraft,
    ) -> ApiResult<WithdrawResult> {
        // This fence forbids nothing. Raising it only makes sure that the home region has the other regions' earlier
        // uploads.
        let catch_up = || fence::raise(&self.node, tenant, Fence::Constraints(bucket, 0));
        let mut unreachable = catch_up().await;
        let rows = || BucketRows::new(&self.node, Arc::clone(tenant), bucket);
        if unreachable.is_empty() {
            let uploads = abort::abort_matching(&rows(), &selection, &draft).await?;
            if !uploads.is_empty() {
                selection.versions.extend(uploads);
                unreachable = catch_up().await;
            }
        }
        let ids = selection.versions.clone();
        let mut withdrawn = WithdrawResult {
            unreached: unreachable,
            ..home::run_at_home(&rows(), HomeCommand::Withdraw(selection), draft).await?.withdrawn
        };
        // An id without a row may be that of a locked version in a region that was not reached.
        if withdrawn.unreached.is_empty() {
            add_leftover_keys(&rows(), &ids, &mut withdrawn).await?;
        }
        Ok(withdrawn)
    }

    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool> {
        let rows = BucketRows::new(&self.node, Arc::clone(tenant), bucket);
        let control = self.node.control();
        let draft = AuditDraft::new(audit::Action::View);
        // A search that began before the deletion may have missed a lock, so the search before the destruction starts
        // over.
        let is_discarded = control.is_deleted(tenant.id) || tenant.tables.iter().all(|table| table.id != bucket);
        let key = (tenant.id, bucket, is_discarded);
        let resume_point = {
            let mut searches = self.lock_searches.lock();
            searches.retain(|_, (last_used, _)| last_used.elapsed() < LOCK_SEARCH_TTL);
            searches.get_mut(&key).map(|(last_used, after)| {
                *last_used = Instant::now();
                after.clone()
            })
        };
        if resume_point == Some(None) {
            return Ok(false);
        }
        let search_from = |after| home::run_at_home(&rows, HomeCommand::FindLockAfter(after), draft.clone());
        let started_at = Instant::now();
        let mut response = search_from(resume_point.clone().flatten()).await?;
        while response.next.is_some() && started_at.elapsed() < LOCK_SEARCH_TIME_MAX {
            response = search_from(response.next).await?;
        }
        if !response.has_lock && (resume_point.is_some() || response.next.is_some()) {
            self.lock_searches.lock().insert(key, (Instant::now(), response.next.clone()));
        }
        let Some(next) = response.next else { return Ok(response.has_lock) };
        // Keys are random, so the first byte of the position gives the progress.
        let percent = next.get(..2).and_then(|start| u32::from_str_radix(start, 16).ok()).unwrap_or(0) * 100 / 256;
        Err(crate::Error::unavailable(format!(
            "{percent} % of a bucket are searched for locks: repeat the request at this node"
        ))
        .into())
    }

    async fn locate(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        selection: &RecordingSelector,
        limit: usize,
    ) -> ApiResult<Vec<LocatedVersion>> {
        let rows = BucketRows::new(&self.node, Arc::clone(tenant), bucket);
        let ids = matching_ids(&rows, selection).await?;
        let mut located = Vec::new();
        for batch in ids.chunks(BATCH_VERSIONS_MAX) {
            for stored in rows.get_all(batch).await?.into_iter().flatten() {
                let Row::Version(version) = stored.row else { continue };
                let blocker = erasure_blocker(&rows, &version).await?;
                let Some(size) = version.content().map(|content| content.size).or(blocker.map(|_| 0)) else { continue };
                if located.len() == limit {
                    return Ok(located);
                }
                located.push(LocatedVersion {
                    id: version.id.to_string(),
                    name: version.name,
                    size,
                    created_ms: version.created_ms,
                    lock: blocker,
                });
            }
        }
        Ok(located)
    }

    fn describe(&self, row: &model::Record) -> Option<RecordingTexts> {
        Row::from_record(row).ok().as_ref().map(describe_row)
    }
}

impl BucketRows<'_> {
    /// Returns whether an erasure would have removed a version, had it existed then.
    pub(super) fn is_covered_by_erasure(&self, version: &Version) -> bool {
        let control = self.node.control();
        let texts = describe_row(&Row::Version(version.clone()));
        let lock = version.lock;
        let is_locked =
            lock.is_held || lock.retention.is_some_and(|item| item.until_ms > self.node.world.clock.wall_ms());
        let matches_person =
            |person| texts.matching_parts(person, self.table).any(|(_, degree)| degree == MatchDegree::Exact);
        // A version that was removed from the request is spared under its own bucket, and keeps its id in any other.
        let mut buckets = control.all_tables(self.tenant.id).filter(|table| table.is_bucket());
        !is_locked
            && buckets.all(|item| {
                covering_searches(&control, self.tenant.id, item.id, &texts.id, texts.created_ms).any(matches_person)
            })
    }
}

/// Returns the reason why an erasure that names a version's id has to wait, with its end if that is known.
async fn erasure_blocker(rows: &BucketRows<'_>, version: &Version) -> ApiResult<Option<(&'static str, Option<u64>)>> {
    let until_ms =
        version.lock.retention.map(|other| other.until_ms).filter(|ms| *ms > rows.node.world.clock.wall_ms());
    let is_hidden_by_marker =
        |row: &Row| matches!(row, Row::Version(other) if other.order <= version.order && other.content().is_some());
    Ok(if version.lock.is_held {
        Some(("they are under a legal hold, and are erased after its release", None))
    } else if rows.is_restricted(version) && !rows.is_upload_restricted(version.id) {
        Some(("they are copies of a restricted recording", None))
    } else if version.content().is_none()
        && rows.versions(&version.name).await?.iter().any(|other| is_hidden_by_marker(&other.row))
    {
        Some(("they are delete markers of a version that stays", None))
    } else {
        until_ms.map(|_| ("they are under a retention, and are erased at its end", until_ms))
    })
}

fn describe_row(row: &Row) -> RecordingTexts {
    let (id, details) = match row {
        Row::Version(object) | Row::Erasing(object, _) => {
            (object.id, Some((&object.name, object.content().map(|content| &content.metadata), object.created_ms)))
        }
        Row::Upload(object) => (object.id, Some((&object.name, Some(&object.metadata), object.created_ms))),
        Row::Part(part) => (part.upload, None),
        Row::Subject { version: id, .. } | Row::Discarded(id) => (*id, None),
    };
    let Some((name, metadata, created_ms)) = details else {
        return RecordingTexts { id: id.to_string(), ..RecordingTexts::default() };
    };
    let entries = metadata.into_iter().flat_map(|metadata| metadata.headers.iter().chain(&metadata.user));
    RecordingTexts {
        id: id.to_string(),
        name: Some(name.clone()),
        subjects: metadata.into_iter().flat_map(Metadata::subjects).map(str::to_owned).collect(),
        metadata: entries.filter(|(name, _)| *name != Metadata::SUBJECT).map(|(_, value)| value.clone()).collect(),
        created_ms,
        sources: metadata
            .into_iter()
            .flat_map(Metadata::sources)
            .filter_map(parse_id)
            .map(|(bucket, id)| (bucket, id.into()))
            .collect(),
    }
}
