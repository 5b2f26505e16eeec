//! Implements the part of buckets in retention, erasure and the requests of data subjects.
//!
//! Invariant: an id without a row counts as erased only if all of the tenant's regions were reached, because it may
//! belong to a locked version in one that was not.

use crate::Recordings;
use crate::lifecycle::abort;
use crate::lifecycle::home::{self, Act};
use crate::lifecycle::withdraw::{leftovers, matching};
use crate::row::Version;
use crate::row::{Metadata, Row};
use crate::rows::Rows;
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
const VERSIONS_AT_ONCE: usize = 100;

/// The time for which one request searches for locks.
const SEARCH_TIME: Duration = Duration::from_secs(3);
/// The time for which a search for locks can be resumed.
const SEARCH_KEPT: Duration = Duration::from_secs(180);

#[async_trait::async_trait]
impl RecordingBuckets for Recordings {
    async fn withdraw(
        &self,
        tenant: &Arc<Tenant>,
        bucket: TableId,
        mut wanted: RecordingSelector,
        draft: AuditDraft,
    ) -> ApiResult<WithdrawResult> {
        // This fence forbids nothing, but the home region has the others' earlier uploads once it is raised.
        let catch_up = || fence::raise(&self.node, tenant, Fence::Constraints(bucket, 0));
        let mut unreached = catch_up().await;
        let rows = || Rows::new(&self.node, Arc::clone(tenant), bucket);
        if unreached.is_empty() {
            let uploads = abort::wanted(&rows(), &wanted, &draft).await?;
            if !uploads.is_empty() {
                wanted.versions.extend(uploads);
                unreached = catch_up().await;
            }
        }
        let ids = wanted.versions.clone();
        let mut done =
            WithdrawResult { unreached, ..home::decide(&rows(), Act::Withdraw(wanted), draft).await?.withdrawn };
        // An id without a row may be that of a locked version in a region that was not reached.
        if done.unreached.is_empty() {
            leftovers(&rows(), &ids, &mut done).await?;
        }
        Ok(done)
    }

    async fn is_locked(&self, tenant: &Arc<Tenant>, bucket: TableId) -> ApiResult<bool> {
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        let control = self.node.control();
        let draft = AuditDraft::new(audit::Action::View);
        // A search from before the deletion may have missed a lock, so the one before the destruction starts over.
        let is_discarded = control.is_deleted(tenant.id) || tenant.tables.iter().all(|table| table.id != bucket);
        let key = (tenant.id, bucket, is_discarded);
        let earlier = {
            let mut all = self.lock_searches.lock();
            all.retain(|_, (at, _)| at.elapsed() < SEARCH_KEPT);
            all.get_mut(&key).map(|(at, after)| {
                *at = Instant::now();
                after.clone()
            })
        };
        if earlier == Some(None) {
            return Ok(false);
        }
        let turn = |after| home::decide(&rows, Act::FindLockAfter(after), draft.clone());
        let began = Instant::now();
        let mut found = turn(earlier.clone().flatten()).await?;
        while found.next.is_some() && began.elapsed() < SEARCH_TIME {
            found = turn(found.next).await?;
        }
        if !found.has_lock && (earlier.is_some() || found.next.is_some()) {
            self.lock_searches.lock().insert(key, (Instant::now(), found.next.clone()));
        }
        let Some(next) = found.next else { return Ok(found.has_lock) };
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
        wanted: &RecordingSelector,
        limit: usize,
    ) -> ApiResult<Vec<LocatedVersion>> {
        let rows = Rows::new(&self.node, Arc::clone(tenant), bucket);
        let ids = matching(&rows, wanted).await?;
        let mut found = Vec::new();
        for some in ids.chunks(VERSIONS_AT_ONCE) {
            for stored in rows.get_all(some).await?.into_iter().flatten() {
                let Row::Version(version) = stored.row else { continue };
                let lock = keeper(&rows, &version).await?;
                let Some(size) = version.content().map(|content| content.size).or(lock.map(|_| 0)) else { continue };
                if found.len() == limit {
                    return Ok(found);
                }
                found.push(LocatedVersion {
                    id: version.id.to_string(),
                    name: version.name,
                    size,
                    created_ms: version.created_ms,
                    lock,
                });
            }
        }
        Ok(found)
    }

    fn describe(&self, row: &model::Record) -> Option<RecordingTexts> {
        Row::of_record(row).ok().as_ref().map(describe)
    }
}

impl Rows<'_> {
    /// Returns whether an erasure would have removed a version, had it existed then.
    pub(super) fn is_forgotten(&self, version: &Version) -> bool {
        let control = self.node.control();
        let described = describe(&Row::Version(version.clone()));
        let lock = version.lock;
        let is_locked =
            lock.is_held || lock.retention.is_some_and(|one| one.until_ms > self.node.world.clock.wall_ms());
        let is_of =
            |person| described.matching_parts(person, self.table).any(|(_, degree)| degree == MatchDegree::Exact);
        // A version that was removed from the request is spared under its own bucket, and keeps its id in any other.
        let mut buckets = control.all_tables(self.tenant.id).filter(|table| table.is_bucket());
        !is_locked
            && buckets.all(|one| {
                covering_searches(&control, self.tenant.id, one.id, &described.id, described.created_ms).any(is_of)
            })
    }
}

/// Returns the reason why an erasure that names a version's id has to wait, with its end if that is known.
async fn keeper(rows: &Rows<'_>, version: &Version) -> ApiResult<Option<(&'static str, Option<u64>)>> {
    let until_ms = version.lock.retention.map(|one| one.until_ms).filter(|ms| *ms > rows.node.world.clock.wall_ms());
    let is_hidden =
        |row: &Row| matches!(row, Row::Version(one) if one.order <= version.order && one.content().is_some());
    Ok(if version.lock.is_held {
        Some(("they are under a legal hold, and are erased after its release", None))
    } else if rows.restricts(version) && !rows.restricts_upload(version.id) {
        Some(("they are copies of a restricted recording", None))
    } else if version.content().is_none() && rows.versions(&version.name).await?.iter().any(|one| is_hidden(&one.row)) {
        Some(("they are delete markers of a version that stays", None))
    } else {
        until_ms.map(|_| ("they are under a retention, and are erased at its end", until_ms))
    })
}

fn describe(row: &Row) -> RecordingTexts {
    let (id, texts) = match row {
        Row::Version(one) | Row::Erasing(one, _) => {
            (one.id, Some((&one.name, one.content().map(|content| &content.metadata), one.created_ms)))
        }
        Row::Upload(one) => (one.id, Some((&one.name, Some(&one.metadata), one.created_ms))),
        Row::Part(part) => (part.upload, None),
        Row::Subject { version: id, .. } | Row::Discarded(id) => (*id, None),
    };
    let Some((name, metadata, created_ms)) = texts else {
        return RecordingTexts { id: id.to_string(), ..RecordingTexts::default() };
    };
    let others = metadata.into_iter().flat_map(|all| all.headers.iter().chain(&all.user));
    RecordingTexts {
        id: id.to_string(),
        name: Some(name.clone()),
        subjects: metadata.into_iter().flat_map(Metadata::subjects).map(str::to_owned).collect(),
        metadata: others.filter(|(name, _)| *name != Metadata::SUBJECT).map(|(_, value)| value.clone()).collect(),
        created_ms,
        sources: metadata
            .into_iter()
            .flat_map(Metadata::sources)
            .filter_map(parse_id)
            .map(|(of, id)| (of, id.into()))
            .collect(),
    }
}
