//! Searches and hunts that run in the background: their progress, results and cancellation.
//!
//! [`SearchJobs::start`] gives each tenant one slot, all tenants together [`TENANTS_RUNNING_MAX`], and the platform
//! [`PLATFORM_RUNNING_MAX`] of its own. Results are retained for [`RETENTION_MS`], at most [`RETAINED_PER_TENANT_MAX`]
//! of one tenant and [`RETAINED_MAX`] in total, up to [`RETAINED_BYTES_MAX`]; the oldest are dropped first. Callers
//! decide who may see a job, by its owner's name.

use crate::ArchiveError;
use crate::hunt::HuntResult;
use crate::query::{SearchProgress, SearchResult};
use model::TenantId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The number of tenants' jobs that run at once, one for each tenant. A job takes a thread and the memory of one
/// search.
pub const TENANTS_RUNNING_MAX: usize = 3;
/// The number of jobs of the platform's own users that run at once, whatever tenants do.
pub const PLATFORM_RUNNING_MAX: usize = 2;
/// The number of jobs that are kept, including running ones.
pub const RETAINED_MAX: usize = 64;
/// The number of jobs of one tenant that are kept.
pub const RETAINED_PER_TENANT_MAX: usize = 16;
/// The size of all kept results as JSON, in bytes.
pub const RETAINED_BYTES_MAX: usize = 256 << 20;
/// The time for which a finished job is kept.
pub const RETENTION_MS: u64 = 3_600_000;

#[derive(Clone, Debug)]
pub enum JobOutcome {
    /// The result of a search.
    Rows(Arc<SearchResult>),
    /// The alerts of a hunt.
    Alerts(Arc<HuntResult>),
    /// The error that ended the job.
    Failed(Arc<ArchiveError>),
}

/// The description of a job for lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobInfo {
    /// The unique name of the user who started the job.
    pub owner: String,
    /// The owner's tenant, whose slot the job takes.
    pub owner_tenant: TenantId,
    /// `search` or `hunt`.
    pub kind: &'static str,
    /// The tenants whose events are read, in words.
    pub searched_tenants: String,
    /// The query, in words.
    pub query: String,
    /// The dialect, if the query is in SQL.
    pub dialect: Option<model::sql::Dialect>,
    pub started_ms: u64,
}

#[derive(Debug)]
pub struct SearchJob {
    pub info: JobInfo,
    pub progress: Arc<SearchProgress>,
    /// The end time in milliseconds and the result, once the job has ended.
    done: watch::Sender<Option<(u64, JobOutcome)>>,
}

impl SearchJob {
    /// Returns the result if the job has ended.
    pub fn outcome(&self) -> Option<JobOutcome> {
        self.done.borrow().as_ref().map(|(_, outcome)| outcome.clone())
    }
    fn ended_ms(&self) -> Option<u64> {
        self.done.borrow().as_ref().map(|(ended_ms, _)| *ended_ms)
    }
    fn size_bytes(&self) -> usize {
        match self.done.borrow().as_ref() {
            Some((_, JobOutcome::Rows(result))) => result.size_bytes,
            Some((_, JobOutcome::Alerts(hunt))) => hunt.size_bytes,
            Some((_, JobOutcome::Failed(_))) | None => 0,
        }
    }
    /// Waits until the job has ended, and returns its result.
    pub async fn wait(&self) -> Option<JobOutcome> {
        let mut done = self.done.subscribe();
        let ended = done.wait_for(Option::is_some).await.ok()?;
        ended.as_ref().map(|(_, outcome)| outcome.clone())
    }
}

/// The error for a job that was refused because no slot is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("other searches are running: wait for one, or cancel it")]
pub struct NoSlotError;

type JobMap = BTreeMap<u128, Arc<SearchJob>>;

#[derive(Debug, Default)]
pub struct SearchJobs {
    jobs: Mutex<JobMap>,
}

impl SearchJobs {
    /// Starts a job. `work` runs on a thread that it may block.
    pub fn start(
        &self,
        id: u128,
        info: JobInfo,
        now: impl Fn() -> u64 + Send + 'static,
        work: impl FnOnce(&Arc<SearchProgress>) -> JobOutcome + Send + 'static,
    ) -> Result<Arc<SearchJob>, NoSlotError> {
        let job = Arc::new(SearchJob { info, progress: Arc::default(), done: watch::channel(None).0 });
        {
            let mut jobs = self.jobs.lock();
            let now_ms = now();
            jobs.retain(|_, job| job.ended_ms().is_none_or(|ended_ms| now_ms < ended_ms + RETENTION_MS));
            let owner_tenant = job.info.owner_tenant;
            if !has_slot(&jobs, owner_tenant) {
                return Err(NoSlotError);
            }
            evict(
                &mut jobs,
                |jobs| {
                    jobs.values().filter(|job| job.info.owner_tenant == owner_tenant).count() >= RETAINED_PER_TENANT_MAX
                },
                Some(owner_tenant),
            );
            let size_bytes = |jobs: &JobMap| jobs.values().map(|job| job.size_bytes()).sum::<usize>();
            evict(&mut jobs, |jobs| jobs.len() >= RETAINED_MAX || size_bytes(jobs) > RETAINED_BYTES_MAX, None);
            jobs.insert(id, Arc::clone(&job));
        }
        let running = Arc::clone(&job);
        tokio::task::spawn_blocking(move || {
            let guard = EndGuard { job: &running, now: &now };
            let outcome = work(&running.progress);
            guard.end(outcome);
        });
        Ok(job)
    }

    pub fn get(&self, id: u128) -> Option<Arc<SearchJob>> {
        self.jobs.lock().get(&id).cloned()
    }

    /// Returns the jobs of an owner, or all jobs if `owner` is `None`.
    pub fn list(&self, owner: Option<&str>) -> Vec<(u128, Arc<SearchJob>)> {
        let jobs = self.jobs.lock();
        let owned = jobs.iter().filter(|(_, job)| owner.is_none_or(|owner| job.info.owner == owner));
        owned.map(|(id, job)| (*id, Arc::clone(job))).collect()
    }

    /// Cancels a running job, or drops a finished one.
    pub fn remove(&self, id: u128) {
        let mut jobs = self.jobs.lock();
        let Some(job) = jobs.get(&id) else { return };
        job.progress.cancel();
        if job.ended_ms().is_some() {
            jobs.remove(&id);
        }
    }
}

/// Whether a tenant may start another job.
fn has_slot(jobs: &JobMap, owner_tenant: TenantId) -> bool {
    let running = || jobs.values().filter(|job| job.ended_ms().is_none()).map(|job| job.info.owner_tenant);
    let tenant_running = running().filter(|other| *other == owner_tenant).count();
    if owner_tenant == TenantId::PLATFORM {
        return tenant_running < PLATFORM_RUNNING_MAX;
    }
    tenant_running == 0 && running().filter(|other| *other != TenantId::PLATFORM).count() < TENANTS_RUNNING_MAX
}

/// Drops the oldest finished jobs, of one tenant or of all, while there are too many.
fn evict(jobs: &mut JobMap, too_many: impl Fn(&JobMap) -> bool, tenant: Option<TenantId>) {
    while too_many(jobs) {
        let candidates = jobs.iter().filter(|(_, job)| tenant.is_none_or(|tenant| job.info.owner_tenant == tenant));
        let Some((_, oldest)) = candidates.filter_map(|(id, job)| Some((job.ended_ms()?, *id))).min() else { return };
        jobs.remove(&oldest);
    }
}

/// Ends a job even if its work panics, so that its slot becomes free.
struct EndGuard<'a> {
    job: &'a SearchJob,
    now: &'a dyn Fn() -> u64,
}

impl EndGuard<'_> {
    fn end(self, outcome: JobOutcome) {
        self.job.done.send_replace(Some(((self.now)(), outcome)));
    }
}

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        if self.job.outcome().is_none() {
            let error = ArchiveError::InvalidQuery("the job panicked: see the node's log".into());
            self.job.done.send_replace(Some(((self.now)(), JobOutcome::Failed(Arc::new(error)))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job_info(owner: &str, owner_tenant: u64) -> JobInfo {
        let owner_tenant = TenantId::new(owner_tenant);
        let searched_tenants = "acme".into();
        let query = "x".into();
        JobInfo {
            owner: owner.into(),
            owner_tenant,
            kind: "search",
            searched_tenants,
            query,
            dialect: None,
            started_ms: 0,
        }
    }

    fn run_until_cancelled(progress: &Arc<SearchProgress>) -> JobOutcome {
        while !progress.is_cancelled() {
            std::hint::spin_loop();
        }
        JobOutcome::Failed(Arc::new(ArchiveError::Cancelled))
    }

    #[tokio::test]
    async fn removing_search_job_cancels_it_and_frees_slot() {
        let jobs = SearchJobs::default();
        let job = jobs.start(1, job_info("ann", 7), || 0, run_until_cancelled).unwrap();
        assert_eq!(jobs.start(2, job_info("bob", 7), || 0, run_until_cancelled).err(), Some(NoSlotError));
        assert_eq!((jobs.list(Some("ann")).len(), jobs.list(Some("bob")).len()), (1, 0));
        jobs.remove(1);
        assert!(
            matches!(job.wait().await, Some(JobOutcome::Failed(error)) if matches!(*error, ArchiveError::Cancelled))
        );
        assert!(jobs.get(1).is_some());
        jobs.remove(1);
        assert!(jobs.get(1).is_none());
        jobs.start(3, job_info("bob", 7), || 0, run_until_cancelled).unwrap();
        jobs.remove(3);
    }

    #[tokio::test]
    async fn search_job_limits_are_separate_for_tenants_and_operators() {
        let jobs = SearchJobs::default();
        let platform = TenantId::PLATFORM.get();
        let owners = [7, 7, 8, 9, 10, platform, platform, platform];
        let started = (1..)
            .zip(owners)
            .map(|(id, owner_tenant)| jobs.start(id, job_info("x", owner_tenant), || 0, run_until_cancelled).is_ok());
        assert_eq!(started.collect::<Vec<_>>(), [true, false, true, true, false, true, true, false]);
        for (id, _) in jobs.list(None) {
            jobs.remove(id);
        }
    }

    #[tokio::test]
    async fn panicking_search_job_does_not_block_later_jobs() {
        let jobs = SearchJobs::default();
        let job = jobs.start(1, job_info("ann", 7), || 0, |_| panic!("a defect")).unwrap();
        assert!(matches!(job.wait().await, Some(JobOutcome::Failed(_))));
        jobs.start(2, job_info("ann", 7), || 0, |_| JobOutcome::Rows(Arc::default())).unwrap().wait().await;
    }

    #[tokio::test]
    async fn search_results_are_evicted_by_age_count_and_size() {
        let jobs = SearchJobs::default();
        let run = async |id: u128, owner_tenant: u64, now_ms: u64, size_bytes: usize| {
            let result = SearchResult { size_bytes, ..SearchResult::default() };
            let job =
                jobs.start(id, job_info("ann", owner_tenant), move || now_ms, |_| JobOutcome::Rows(Arc::new(result)));
            job.unwrap().wait().await;
        };
        run(0, 1, 0, 1).await;
        for id in 1..100 {
            run(id, 7, id as u64, 1).await;
        }
        // A tenant with many jobs loses its own results first.
        assert_eq!(jobs.list(None).len(), RETAINED_PER_TENANT_MAX + 1);
        assert!(
            jobs.get(0).is_some()
                && jobs.get(99).is_some()
                && jobs.get(100 - RETAINED_PER_TENANT_MAX as u128 - 1).is_none()
        );
        run(100, 8, 200, RETAINED_BYTES_MAX).await;
        run(101, 9, 201, 1).await;
        assert_eq!(jobs.list(None).len(), 2, "the large recent result stays, and older ones are evicted");
        run(102, 9, RETENTION_MS + 201, 1).await;
        assert_eq!(jobs.list(None).len(), 1);
    }
}
