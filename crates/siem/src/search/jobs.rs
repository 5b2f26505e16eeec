//! Requests for searches in stored events: permissions, audit, and the jobs that run them.

use super::Search;
use super::scope::{ALL_TENANTS, SearchScope};
use super::worker::ArchiveWorker;
use crate::types::{ArchiveTenant, ArchiveView, EventSearch, JobList, JobState, JobView};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use archive::job::{JobInfo, JobOutcome, SearchJob};
use archive::layout::format_day;
use archive::query::{self, QueryText, SearchLimits, SearchProgress, SearchQuery};
use archive::searcher::{self, Searcher};
use archive::{ArchiveError, Span, Tenants};
use identity::{Action, Session};
use machine::draft::AuditDraft;
use model::TenantId;
use model::sql::Dialect;
use replica::problems::internal_problem;
use replica::release::ReleaseGate;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const SPAN_MS_DEFAULT: u64 = 24 * 3_600_000;
const ROWS_DEFAULT: usize = 1000;
/// The number of rows in the response to the search request itself.
const FIRST_PAGE_ROWS: usize = 1000;
const WAIT_MS_DEFAULT: u64 = 5_000;
/// Must be shorter than the time limit of a request.
const WAIT_MS_MAX: u64 = 20_000;
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The highest number of tenants in one search. Each of them is informed in its audit log.
const TENANTS_MAX: usize = 1000;
/// The number of audit log entries that are written in parallel.
const CONCURRENT_AUDITS_MAX: usize = 64;

/// If nothing was found, returns a note with the tenant and the time span that were searched.
pub(super) fn empty_result_note(name: &str, span: Span, has_results: bool) -> Option<String> {
    let format_ms = |ms: u64| {
        jiff::Timestamp::from_millisecond(ms.cast_signed()).map_or("now".into(), |timestamp| timestamp.to_string())
    };
    let tenant_suffix = if name == ALL_TENANTS { String::new() } else { format!(" of {name}") };
    let note = || {
        format!(
            "only events{tenant_suffix} from {} to {} were looked at",
            format_ms(span.from_ms),
            format_ms(span.to_ms)
        )
    };
    (!has_results).then(note)
}

impl Search {
    /// Searches stored events. Returns the result, or the job's progress if it takes longer than the client waits. The
    /// search is in the audit log before it starts.
    pub async fn search_events(&self, requester: &Requester, request: EventSearch) -> ApiResult<JobView> {
        let gate = ReleaseGate::open(&self.node, requester);
        let scope = self.scope(requester, request.tenant.as_deref()).await?;
        let span = self.span(request.from_ms, request.to_ms)?;
        let rows_max = request.limit.unwrap_or(ROWS_DEFAULT);
        if !(1..=query::ROWS_MAX).contains(&rows_max) {
            return Err(Problem::invalid("limit", format!("1 to {}", query::ROWS_MAX)));
        }
        if request.dialect.is_some() && request.sql.is_none() {
            return Err(Problem::invalid("dialect", "only with sql"));
        }
        let dialect = self.node.resolve_dialect(request.dialect);
        let (field, query_text) = match (request.query, request.sql, request.interval_ms) {
            (Some(query), None, None) => ("query", QueryText::Text(query)),
            (Some(query), None, Some(interval_ms)) => ("query", QueryText::Histogram(query, interval_ms)),
            (None, Some(sql), None) => ("sql", QueryText::Sql(sql, dialect)),
            _ => return Err(Problem::invalid("query", "either query or sql")),
        };
        let searcher = self.start_searcher(field, &query_text).await?;
        let (QueryText::Text(text) | QueryText::Sql(text, _) | QueryText::Histogram(text, _)) = &query_text;
        let text = text.clone();
        let dialect = matches!(query_text, QueryText::Sql(..)).then_some(dialect);
        let gaps = self.catch_up_and_list_gaps(span).await?;
        let details = serde_json::json!({field: text, "from_ms": span.from_ms, "to_ms": span.to_ms});
        self.audit_search(
            requester,
            audit::Action::EventsSearch,
            (scope.name.as_str(), &scope.tenants),
            (&details, span),
        )
        .await?;
        let archive = self.require_worker()?.archive();
        let notes = scope.notes(&scope.audit).into_iter().chain(gaps);
        let search = SearchQuery {
            tenants: scope.tenants.clone(),
            audit: scope.audit.clone(),
            span,
            text: query_text,
            rows_max,
        };
        let name = scope.name.clone();
        let work = move |progress: &Arc<SearchProgress>| match searcher.run(
            &archive,
            &search,
            SearchLimits::default(),
            progress,
        ) {
            Ok(mut response) => {
                response.notes.extend(notes);
                response.notes.extend(empty_result_note(&name, span, !response.rows.is_empty()));
                JobOutcome::Rows(Arc::new(response))
            }
            Err(error) => JobOutcome::Failed(Arc::new(error)),
        };
        let id = self.start_job(&requester.session, "search", scope, (text, dialect), work)?;
        self.wait_for_first_page(&gate, requester, id, request.wait_ms).await
    }

    /// Lists the session's searches and hunts. Operators of the cluster also see the jobs of others, but not their
    /// queries or results.
    pub async fn list_jobs(&self, requester: &Requester) -> ApiResult<JobList> {
        let capability =
            self.node.authorize(requester, Action::EventSearch, requester.session.tenant(), "events/jobs").await?;
        let owner = owner_key(&requester.session);
        let is_operator = capability.check_tenant(Action::ClusterManage, TenantId::PLATFORM).is_ok();
        let jobs = self.require_worker()?.jobs.list(if is_operator { None } else { Some(&owner) });
        let view = |(id, job): &(u128, Arc<SearchJob>)| {
            let view = job_view(*id, job, 0, 0);
            // The reason of a failure may quote an event.
            let is_visible = job.info.owner == owner && self.is_result_visible(&requester.session, *id);
            let view = if is_visible { view } else { JobView { problem: None, ..view } };
            if job.info.owner == owner { view } else { JobView { question: String::new(), ..view } }
        };
        Ok(JobList { jobs: jobs.iter().map(view).collect() })
    }

    /// Returns one job with at most `limit` rows, skipping the first `after`.
    pub async fn get_job(&self, requester: &Requester, id: u128, after: usize, limit: usize) -> ApiResult<JobView> {
        // The access was audited when the job was started.
        let job = self.authorise_job(requester, id).await?;
        Ok(job_view(id, &job, after, limit))
    }

    /// Cancels a job, or deletes it if it has ended. Operators of the cluster can also cancel jobs of others, which is
    /// audited for their tenant.
    pub async fn cancel_job(&self, requester: &Requester, id: u128) -> ApiResult<()> {
        let capability =
            self.node.authorize(requester, Action::EventSearch, requester.session.tenant(), "events/jobs").await?;
        let job = self.require_worker()?.jobs.get(id).ok_or(Problem::not_found("job"))?;
        if job.info.owner != owner_key(&requester.session) {
            capability
                .check_tenant(Action::ClusterManage, TenantId::PLATFORM)
                .map_err(|_| Problem::not_found("job"))?;
            let tenant = self.node.tenant_name(job.info.owner_tenant);
            let draft = self.node.caller_draft(requester, audit::Action::EventsCancel);
            let draft = AuditDraft {
                tenant: tenant.or(draft.tenant.clone()),
                resource: Some(format!("events/jobs/{id:032x}")),
                ..draft
            };
            self.node.write_audit(requester.session.tenant(), draft).await?;
        }
        self.require_worker()?.jobs.remove(id);
        Ok(())
    }

    pub async fn describe_archive(&self, requester: &Requester) -> ApiResult<ArchiveView> {
        self.node.authorize(requester, Action::EventSearch, requester.session.tenant(), "events/archive").await?;
        self.node.audit_view(requester, "events/archive").await?;
        let is_platform = requester.session.tenant() == TenantId::PLATFORM;
        let session_tenant = self.node.tenant_name(requester.session.tenant()).ok_or(Problem::not_found("tenant"))?;
        let worker = self.require_worker()?;
        self.read_latest(worker).await;
        let unreadable = |error| internal_problem("the settings of the archive cannot be read", &error);
        let archive = worker.archive();
        let policy = worker.policy(&self.node).map_err(unreadable)?;
        let config = worker.shared_config(&self.node).map_err(unreadable)?;
        let control = self.node.control();
        let holds = |name: &str| {
            let tenant_hold =
                control.tenant_ids.get(name).and_then(|tenant| control.retention.holds.get(tenant)).cloned();
            config.holds.iter().filter(|hold| hold.tenant == name).map(hold_text).chain(tenant_hold).collect()
        };
        let mut tenants: BTreeMap<Arc<str>, ArchiveTenant> = BTreeMap::new();
        for file in archive.files() {
            let name = &file.partition.tenant;
            if !is_platform && **name != *session_tenant {
                continue;
            }
            let day = format_day(file.partition.hour / 24);
            let entry = tenants.entry(Arc::clone(name)).or_insert_with(|| ArchiveTenant {
                tenant: name.to_string(),
                first_day: day.clone(),
                retention_days: policy.days_by_tenant.get(name).copied().unwrap_or(policy.default_days),
                holds: holds(name),
                ..ArchiveTenant::default()
            });
            entry.files += 1;
            entry.rows += file.name.rows;
            entry.size_bytes += file.size_bytes;
            if day < entry.first_day {
                entry.first_day.clone_from(&day);
            }
            if day > entry.last_day {
                entry.last_day = day;
            }
        }
        let broken = worker.broken_files(&self.node);
        Ok(ArchiveView {
            node: self.node.local.name.clone(),
            region: self.node.region.name.clone(),
            tenants: tenants.into_values().collect(),
            // Totals of all tenants are shown to the platform only.
            open_rows: if is_platform { archive.buffered_rows() as u64 } else { 0 },
            size_bytes: if is_platform { archive.size_bytes() } else { 0 },
            size_bytes_max: if is_platform { policy.size_bytes_max } else { 0 },
            broken: broken
                .into_iter()
                .filter(|_| is_platform)
                .map(|(path, reason)| (path.display().to_string(), reason))
                .collect(),
        })
    }

    pub(super) fn require_worker(&self) -> ApiResult<&ArchiveWorker> {
        let unavailable = || {
            let detail = "this node has no archive: use another node of the region";
            Problem::unavailable(UnavailableReason::Starting, detail, RETRY_AFTER)
        };
        self.archive_worker().map(Arc::as_ref).ok_or_else(unavailable)
    }

    /// Determines the events that the session may search. Sessions of a tenant may search its own events; those of the
    /// platform may also search events of other tenants if the policy permits it, and strict ones admit them.
    pub(super) async fn scope(&self, requester: &Requester, requested: Option<&str>) -> ApiResult<SearchScope> {
        let archived = self.archive_worker().map(|worker| worker.archive());
        SearchScope::authorise(&self.node, requester, requested, archived.as_deref()).await
    }

    pub(super) fn span(&self, from_ms: Option<u64>, to_ms: Option<u64>) -> ApiResult<Span> {
        let now_ms = self.node.world.clock.wall_ms();
        api::list::check_period_units(from_ms, to_ms)?;
        // Includes events of the current millisecond.
        let to_ms = to_ms.unwrap_or(now_ms + 1);
        let from_ms = from_ms.unwrap_or_else(|| to_ms.saturating_sub(SPAN_MS_DEFAULT));
        if from_ms >= to_ms {
            return Err(Problem::invalid("from_ms", "must be before to_ms"));
        }
        Ok(Span { from_ms, to_ms: to_ms.min(Span::ALL.to_ms) })
    }

    /// Audits a search before it starts. The tenants whose events are searched see the entry.
    pub(super) async fn audit_search(
        &self,
        requester: &Requester,
        action: audit::Action,
        (name, searched): (&str, &Tenants),
        (request, span): (&Value, Span),
    ) -> ApiResult<()> {
        let draft = |tenant: Option<&str>, request: Value| {
            let draft = self.node.caller_draft(requester, action.clone());
            AuditDraft {
                tenant: tenant.map(str::to_owned).or(draft.tenant.clone()),
                resource: Some(format!("tenants/{}/events", tenant.unwrap_or(name))),
                values: Some((None, Some(request.to_string()))),
                ..draft
            }
        };
        if name != ALL_TENANTS {
            return self.node.write_audit(requester.session.tenant(), draft(Some(name), request.clone())).await;
        }
        let session_tenant = self.node.tenant_name(requester.session.tenant());
        let tenants = self.require_worker()?.archive().tenants(span).into_iter();
        let others: Vec<Arc<str>> = tenants
            .filter(|tenant| session_tenant.as_deref() != Some(&**tenant) && searched.contains(tenant))
            .collect();
        if others.len() > TENANTS_MAX {
            let detail = format!("more than {TENANTS_MAX} tenants have events in this span: narrow it, or name one");
            return Err(Problem::invalid("tenant", detail));
        }
        self.node.write_audit(requester.session.tenant(), draft(None, request.clone())).await?;
        // A search of all tenants may reveal something about one tenant to another. Therefore each tenant only learns
        // that there was a search, by whom, and for which time span.
        let span = serde_json::json!({"tenant": ALL_TENANTS, "from_ms": span.from_ms, "to_ms": span.to_ms});
        for chunk in others.chunks(CONCURRENT_AUDITS_MAX) {
            let drafts = chunk
                .iter()
                .map(|tenant| self.node.write_audit(requester.session.tenant(), draft(Some(&**tenant), span.clone())));
            futures::future::try_join_all(drafts).await?;
        }
        Ok(())
    }

    /// Starts the search process and lets it parse the query. `field` names the request's field, for errors.
    async fn start_searcher(&self, field: &'static str, query_text: &QueryText) -> ApiResult<Searcher> {
        let _permit = self
            .require_worker()?
            .start_permits
            .acquire()
            .await
            .map_err(|error| internal_problem("semaphore closed", &error))?;
        let Some(binary) = searcher::find_binary() else {
            let detail = "the program holdfast-search is not installed beside this node's holdfast";
            return Err(Problem::unavailable(UnavailableReason::Starting, detail, RETRY_AFTER));
        };
        let query_text = query_text.clone();
        let started =
            tokio::task::spawn_blocking(move || Searcher::start(&binary, &query_text, SearchLimits::default())).await;
        let started = started.map_err(|error| internal_problem("a search was not started", &error))?;
        started.map_err(|error| match error {
            ArchiveError::InvalidQuery(reason) => Problem::invalid(field, reason),
            ArchiveError::OutOfMemory(_) => Problem::invalid(field, error.to_string()),
            other => internal_problem("a search was not started", &other),
        })
    }

    /// Starts a job, and returns its id.
    pub(super) fn start_job(
        &self,
        session: &Session,
        kind: &'static str,
        scope: SearchScope,
        (query, dialect): (String, Option<Dialect>),
        work: impl FnOnce(&Arc<SearchProgress>) -> JobOutcome + Send + 'static,
    ) -> ApiResult<u128> {
        let mut bytes = [0; 16];
        self.node.world.entropy.fill(&mut bytes);
        let id = u128::from_be_bytes(bytes);
        let started_ms = self.node.world.clock.wall_ms();
        let tenant = scope.name.clone();
        let info = JobInfo {
            owner: owner_key(session),
            owner_tenant: session.tenant(),
            kind,
            searched_tenants: tenant,
            query,
            dialect,
            started_ms,
        };
        let clock = Arc::clone(&self.node.world.clock);
        let jobs = &self.require_worker()?.jobs;
        let mut scopes = self.scopes.lock();
        let started = jobs.start(id, info, move || clock.wall_ms(), work);
        started.map_err(|_| Problem::TooManyRequests { retry_after: RETRY_AFTER })?;
        scopes.retain(|id, _| jobs.get(*id).is_some());
        scopes.insert(id, scope);
        Ok(id)
    }

    /// Waits up to `wait_ms` for a job that has just started, and returns its result or its progress.
    pub(super) async fn wait_for_first_page(
        &self,
        gate: &ReleaseGate<'_>,
        requester: &Requester,
        id: u128,
        wait_ms: Option<u64>,
    ) -> ApiResult<JobView> {
        let job = self.require_worker()?.jobs.get(id).ok_or(Problem::not_found("job"))?;
        let wait = Duration::from_millis(wait_ms.unwrap_or(WAIT_MS_DEFAULT).min(WAIT_MS_MAX));
        let _ = tokio::time::timeout(wait, job.wait()).await;
        gate.confirm().await?;
        self.check_result_visible(requester, id).await?;
        if let Some(JobOutcome::Failed(error)) = job.outcome()
            && matches!(*error, ArchiveError::Unavailable(_))
        {
            return Err(unreachable_file(&error));
        }
        Ok(job_view(id, &job, 0, FIRST_PAGE_ROWS))
    }

    async fn authorise_job(&self, requester: &Requester, id: u128) -> ApiResult<Arc<SearchJob>> {
        self.node.authorize(requester, Action::EventSearch, requester.session.tenant(), "events/jobs").await?;
        let job = self.require_worker()?.jobs.get(id);
        let job = job.filter(|job| job.info.owner == owner_key(&requester.session)).ok_or(Problem::not_found("job"))?;
        self.check_result_visible(requester, id).await?;
        Ok(job)
    }

    /// Refuses the result of a job that has read events which the session may no longer see.
    async fn check_result_visible(&self, requester: &Requester, id: u128) -> ApiResult<()> {
        if self.is_result_visible(&requester.session, id) {
            return Ok(());
        }
        let problem = Problem::forbidden("this job has read events that the session may no longer see: search again");
        Err(self.node.deny(requester, format!("events/jobs/{id:032x}"), "rights have ended", problem).await)
    }

    fn is_result_visible(&self, session: &Session, id: u128) -> bool {
        let scope = self.scopes.lock().get(&id).cloned();
        scope.is_some_and(|scope| scope.is_visible_to(&self.node, session))
    }
}

pub(super) fn unreachable_file(error: &ArchiveError) -> Problem {
    Problem::unavailable(UnavailableReason::DataMissing, error.to_string(), RETRY_AFTER)
}

fn hold_text(hold: &crate::config::LegalHold) -> String {
    let text_or = |text: &Option<String>, otherwise: &str| text.clone().unwrap_or_else(|| otherwise.to_owned());
    format!("{} to {}: {}", text_or(&hold.from, "the beginning"), text_or(&hold.to, "further notice"), hold.reason)
}

fn owner_key(session: &Session) -> String {
    let account = session.account();
    format!("{}/{}", account.tenant, account.id)
}

fn job_view(id: u128, job: &SearchJob, after: usize, limit: usize) -> JobView {
    let progress = &job.progress;
    let number = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let mut view = JobView {
        id: format!("{id:032x}"),
        kind: job.info.kind.into(),
        state: JobState::Running,
        tenant: job.info.searched_tenants.clone(),
        question: job.info.query.clone(),
        dialect: job.info.dialect,
        began_ms: job.info.started_ms,
        // Files with late events are read more than once.
        files_done: number(&progress.files_done).min(number(&progress.files_total)),
        files_total: number(&progress.files_total),
        rows_read: number(&progress.rows_read),
        rows_matched: number(&progress.rows_matched),
        problem: None,
        broken: progress.skipped_files().into_iter().map(|(path, reason)| (relative_path(&path), reason)).collect(),
        columns: Vec::new(),
        rows: Vec::new(),
        next: None,
        truncated: false,
        notes: Vec::new(),
    };
    let mut total = 0;
    match job.outcome() {
        None => {}
        Some(JobOutcome::Rows(response)) => {
            view.state = JobState::Done;
            view.columns.clone_from(&response.columns);
            view.truncated = response.truncated;
            view.notes.clone_from(&response.notes);
            view.rows = response.rows.iter().skip(after).take(limit).cloned().collect();
            total = response.rows.len();
        }
        Some(JobOutcome::Alerts(result)) => {
            view.state = JobState::Done;
            view.truncated = result.truncated;
            view.notes.clone_from(&result.notes);
            let json = |alert| serde_json::to_value(alert).unwrap_or_default();
            view.rows = result.alerts.iter().skip(after).take(limit).map(json).collect();
            total = result.alerts.len();
        }
        Some(JobOutcome::Failed(error)) => {
            let is_cancelled = matches!(*error, ArchiveError::Cancelled);
            view.state = if is_cancelled { JobState::Cancelled } else { JobState::Failed };
            view.problem = Some(error_text(&error));
        }
    }
    let end = after.saturating_add(view.rows.len());
    view.next = (limit > 0 && end < total).then_some(end);
    view
}

/// Removes the directory from a file's path, which clients must not see.
fn relative_path(path: &str) -> String {
    path.find("tenant=").map_or("a file", |offset| &path[offset..]).to_owned()
}

fn error_text(error: &ArchiveError) -> String {
    match error {
        ArchiveError::Disk { .. } | ArchiveError::Broken { .. } => {
            tracing::error!(%error, "a search failed");
            "the disk failed: see the node's log".into()
        }
        other => other.to_string(),
    }
}
