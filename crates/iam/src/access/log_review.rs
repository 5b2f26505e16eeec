//! Periodic reviews of the audit log. An auditor reads a summary of the failed logins or the accesses to records since
//! the last review, and signs its hash with a decision on each item.

use super::AccessWorkflow;
use super::log_scan::ScanProgress;
use super::log_summary::ReviewSelection;
use crate::audit::blocking;
use crate::types::{LogKind as KindView, LogReview, SignLogReview};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use identity::access::LogKind;
use machine::control::access::ReviewMarks;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;
use model::register::safeguard;
use replica::audit_log::holder::read_problem;
use replica::problems::{control_submit_problem, internal_problem};
use std::sync::Arc;
use std::time::Duration;

/// The time after which a request stops reading and reports its progress. Must be shorter than the limit of requests.
const READ_TIME_MAX: Duration = Duration::from_secs(15);
/// The delay after which all entries with a given timestamp are in the log.
const SETTLE_DELAY_MS: u64 = 2_000;

const fn to_log_kind(kind: KindView) -> LogKind {
    match kind {
        KindView::FailedLogins => LogKind::FailedLogins,
        KindView::AccessLog => LogKind::AccessLog,
    }
}

impl AccessWorkflow {
    /// Summarises the entries since the last review, until a time or now. A request with the same `until_ms` continues
    /// a summary that is `cut`.
    pub async fn log_review(
        &self,
        requester: &Requester,
        kind: KindView,
        until_ms: Option<u64>,
    ) -> ApiResult<LogReview> {
        Ok(self.review_with_marks(requester, kind, until_ms).await?.0)
    }

    async fn review_with_marks(
        &self,
        requester: &Requester,
        kind: KindView,
        until_ms: Option<u64>,
    ) -> ApiResult<(LogReview, ReviewMarks)> {
        let resource = format!("logs/{}", to_log_kind(kind).name());
        self.node.authorize(requester, Action::AuditRead, requester.session.tenant(), &resource).await?;
        if matches!(kind, KindView::AccessLog) {
            self.auditor.require_all_tables(requester, &resource).await?;
        }
        self.node.audit_view(requester, &resource).await?;
        let now_ms = self.node.world.clock.wall_ms();
        let settled_ms = now_ms.saturating_sub(SETTLE_DELAY_MS);
        let control = self.node.control();
        let log_key = (requester.session.tenant(), to_log_kind(kind), self.node.region.id);
        let last_review_ms = control.access.reviewed_until(log_key.0, log_key.1, log_key.2);
        let has_last_review = control.access.reviewed_until_ms.contains_key(&log_key);
        let last_marks =
            has_last_review.then(|| control.access.review_marks.get(&log_key).cloned().unwrap_or_default());
        if until_ms.is_some_and(|until_ms| until_ms > settled_ms || until_ms <= last_review_ms) {
            return Err(Problem::invalid("until_ms", "must be after the last review, and at least two seconds ago"));
        }
        // Right after a review there is nothing to look at.
        let until_ms = until_ms.unwrap_or(settled_ms.max(last_review_ms));
        // A tenant's auditor sees the entries of its own tenant; the platform's auditor sees all.
        let tenant = (requester.session.tenant() != TenantId::PLATFORM)
            .then(|| self.node.tenant_name(requester.session.tenant()).unwrap_or_default());
        let (ScanProgress { items, others, read_percent, signable_until_ms, overlaps }, marks) = self
            .read_period(
                ReviewSelection { kind: to_log_kind(kind), tenant, period: last_review_ms..until_ms },
                last_marks,
            )
            .await?;
        // A period of one millisecond cannot be shortened.
        let signable_until_ms = signable_until_ms.filter(|shorter_ms| *shorter_ms < until_ms);
        let region = self.node.region.name.clone();
        let cut = read_percent.is_some();
        let hashed_content = serde_json::json!([to_log_kind(kind).name(), region, until_ms, items, others, cut]);
        let hash = hex::encode(keyring::mac::sha256(hashed_content.to_string().as_bytes()));
        // Without an access policy or a review no period has begun, so the review begins with the log.
        let (from_ms, due_ms) = match last_review_ms {
            0 => (items.iter().map(|item| item.first_ms).min().unwrap_or(until_ms), now_ms),
            _ => (last_review_ms, last_review_ms.saturating_add(to_log_kind(kind).review_interval_ms())),
        };
        let review = LogReview {
            kind,
            region,
            from_ms,
            until_ms,
            due_ms,
            items,
            others,
            cut,
            read_percent,
            signable_until_ms,
            overlaps,
            hash,
        };
        Ok((review, marks))
    }

    /// Continues the scan of a period until its end, or for [`READ_TIME_MAX`]. Each step runs at a low priority, and
    /// needs one of the permits that limit the pages of the audit log.
    async fn read_period(
        &self,
        selection: ReviewSelection,
        last_marks: Option<Arc<ReviewMarks>>,
    ) -> ApiResult<(ScanProgress, ReviewMarks)> {
        let scan = self.scan_cache.get_or_create(selection);
        let world = &self.node.world;
        let deadline = world.clock.monotonic() + READ_TIME_MAX;
        scan.lock().await.set_last_review(last_marks, world.clock.wall_ms());
        let mut readers = Some(self.auditor.open_readers(None).await?);
        loop {
            let permit = Arc::clone(&self.auditor.page_permits).acquire_owned().await;
            let permit = permit.map_err(|error| internal_problem("semaphore closed", &error))?;
            let scan = Arc::clone(&scan);
            let readers = readers.take();
            let step = async move {
                let _permit = permit;
                let mut scan = scan.lock().await;
                if let Some(readers) = readers {
                    scan.seek(readers).await?;
                }
                let report = scan.step().await?;
                let marks = if report.read_percent.is_none() { scan.next_marks().await? } else { ReviewMarks::new() };
                std::io::Result::Ok((report, marks))
            };
            let (report, marks) = blocking::run_on(&world.background, step).await?.map_err(read_problem)?;
            if report.read_percent.is_none() || world.clock.monotonic() >= deadline {
                return Ok((report, marks));
            }
        }
    }

    /// Signs a review. Anything that is not fine becomes an alert.
    pub async fn sign_log_review(
        &self,
        requester: &Requester,
        kind: KindView,
        request: SignLogReview,
    ) -> ApiResult<LogReview> {
        let (review, marks) = self.review_with_marks(requester, kind, Some(request.until_ms)).await?;
        if let Some(percent) = review.read_percent {
            let message = format!("this node has read {percent}% of the period: repeat the request to continue");
            return Err(Problem::conflict(message));
        }
        if review.hash != request.hash {
            return Err(Problem::conflict("the log's entries have changed: read the review again"));
        }
        if request.decisions.len() != review.items.len() {
            let message = format!("one for each of the {} items", review.items.len());
            return Err(Problem::invalid("decisions", message));
        }
        if let Some(shorter_ms) = review.signable_until_ms {
            let message = format!("too many items for one review: review the period until {shorter_ms} first");
            return Err(Problem::invalid("until_ms", message));
        }
        let has_own_accesses =
            review.items.iter().any(|item| item.user.as_deref() == Some(requester.session.account().login.as_str()));
        if has_own_accesses
            && matches!(kind, KindView::AccessLog)
            && self.node.control().is_bound_by_safeguard(requester.session.tenant(), safeguard::GRANTS)
        {
            let reason =
                "the period has your own accesses: another auditor, of the tenant or the platform, has to sign it";
            return Err(self
                .node
                .deny(requester, "logs/access-log".to_owned(), reason, Problem::forbidden(reason))
                .await);
        }
        let objections = request.decisions.iter().filter(|decision| !decision.fine).count();
        let values = serde_json::json!({"from_ms": review.from_ms, "until_ms": review.until_ms,
            "items": review.items, "others": review.others, "decisions": request.decisions,
            "overlaps": review.overlaps});
        let draft = AuditDraft {
            resource: Some(format!("logs/{}", to_log_kind(kind).name())),
            fields: vec![format!("sha256:{}", review.hash)],
            refused: (objections > 0).then(|| format!("{objections} of {} are not fine", review.items.len())),
            values: Some((None, Some(values.to_string()))),
            ..self.node.caller_draft(requester, ::audit::Action::LogsReview)
        };
        let tenant = requester.session.tenant();
        let until_ms = review.until_ms;
        let region = self.node.region.id;
        let command =
            ControlCommand::SignMarkedLog { log: (tenant, to_log_kind(kind), region), until_ms, marks, draft };
        match self.node.propose_control(&command).await.map_err(control_submit_problem)? {
            ControlOutcome::Done => Ok(review),
            _ => Err(Problem::conflict("somebody else has reviewed this log in the meantime")),
        }
    }
}
