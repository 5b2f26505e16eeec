//! Periodic reviews of the audit log. An auditor reads a summary of the failed logins or the accesses to records since
//! the last review, and signs its hash with a decision on each item.

use super::Workflow;
use super::log_scan::Report;
use super::log_summary::Selection;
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
const SETTLED_MS: u64 = 2_000;

const fn kind_of(kind: KindView) -> LogKind {
    match kind {
        KindView::FailedLogins => LogKind::FailedLogins,
        KindView::AccessLog => LogKind::AccessLog,
    }
}

impl Workflow {
    /// Summarises the entries since the last review, until a time or now. A request with the same `until_ms` continues
    /// a summary that is `cut`.
    pub async fn log_review(&self, who: &Requester, kind: KindView, until_ms: Option<u64>) -> ApiResult<LogReview> {
        Ok(self.marked_review(who, kind, until_ms).await?.0)
    }

    async fn marked_review(
        &self,
        who: &Requester,
        kind: KindView,
        until_ms: Option<u64>,
    ) -> ApiResult<(LogReview, ReviewMarks)> {
        let resource = format!("logs/{}", kind_of(kind).name());
        self.node.authorize(who, Action::AuditRead, who.session.tenant(), &resource).await?;
        if matches!(kind, KindView::AccessLog) {
            self.auditor.refuse_limited(who, &resource).await?;
        }
        self.node.audit_view(who, &resource).await?;
        let now_ms = self.node.world.clock.wall_ms();
        let settled_ms = now_ms.saturating_sub(SETTLED_MS);
        let control = self.node.control();
        let log = (who.session.tenant(), kind_of(kind), self.node.region.id);
        let last_ms = control.access.reviewed_until(log.0, log.1, log.2);
        let has_last = control.access.reviewed_until_ms.contains_key(&log);
        let last = has_last.then(|| control.access.review_marks.get(&log).cloned().unwrap_or_default());
        if until_ms.is_some_and(|until_ms| until_ms > settled_ms || until_ms <= last_ms) {
            return Err(Problem::invalid("until_ms", "must be after the last review, and at least two seconds ago"));
        }
        // Right after a review there is nothing to look at.
        let until_ms = until_ms.unwrap_or(settled_ms.max(last_ms));
        // A tenant's auditor sees the entries of its own tenant; the platform's auditor sees all.
        let tenant = (who.session.tenant() != TenantId::PLATFORM)
            .then(|| self.node.tenant_name(who.session.tenant()).unwrap_or_default());
        let (Report { items, others, read_percent, signable_until_ms, overlaps }, marks) =
            self.read_period(Selection { kind: kind_of(kind), tenant, period: last_ms..until_ms }, last).await?;
        // A period of one millisecond cannot be shortened.
        let signable_until_ms = signable_until_ms.filter(|shorter_ms| *shorter_ms < until_ms);
        let region = self.node.region.name.clone();
        let cut = read_percent.is_some();
        let signed = serde_json::json!([kind_of(kind).name(), region, until_ms, items, others, cut]);
        let hash = hex::encode(keyring::mac::sha256(signed.to_string().as_bytes()));
        // Without an access policy or a review no period has begun, so the review begins with the log.
        let (from_ms, due_ms) = match last_ms {
            0 => (items.iter().map(|item| item.first_ms).min().unwrap_or(until_ms), now_ms),
            _ => (last_ms, last_ms.saturating_add(kind_of(kind).review_interval_ms())),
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
        selection: Selection,
        last: Option<Arc<ReviewMarks>>,
    ) -> ApiResult<(Report, ReviewMarks)> {
        let scan = self.scans.of(selection);
        let world = &self.node.world;
        let deadline = world.clock.monotonic() + READ_TIME_MAX;
        scan.lock().await.follow(last, world.clock.wall_ms());
        let mut readers = Some(self.auditor.audit_readers(None).await?);
        loop {
            let permit = Arc::clone(&self.auditor.pages).acquire_owned().await;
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
                let marks = if report.read_percent.is_none() { scan.marks().await? } else { ReviewMarks::new() };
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
        who: &Requester,
        kind: KindView,
        request: SignLogReview,
    ) -> ApiResult<LogReview> {
        let (review, marks) = self.marked_review(who, kind, Some(request.until_ms)).await?;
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
        let is_own = review.items.iter().any(|item| item.user.as_deref() == Some(who.session.account().login.as_str()));
        if is_own
            && matches!(kind, KindView::AccessLog)
            && self.node.control().is_bound_by_safeguard(who.session.tenant(), safeguard::GRANTS)
        {
            let why =
                "the period has your own accesses: another auditor, of the tenant or the platform, has to sign it";
            return Err(self.node.deny(who, "logs/access-log".to_owned(), why, Problem::forbidden(why)).await);
        }
        let objections = request.decisions.iter().filter(|decision| !decision.fine).count();
        let values = serde_json::json!({"from_ms": review.from_ms, "until_ms": review.until_ms,
            "items": review.items, "others": review.others, "decisions": request.decisions,
            "overlaps": review.overlaps});
        let draft = AuditDraft {
            resource: Some(format!("logs/{}", kind_of(kind).name())),
            fields: vec![format!("sha256:{}", review.hash)],
            refused: (objections > 0).then(|| format!("{objections} of {} are not fine", review.items.len())),
            values: Some((None, Some(values.to_string()))),
            ..self.node.caller_draft(who, ::audit::Action::LogsReview)
        };
        let tenant = who.session.tenant();
        let until_ms = review.until_ms;
        let region = self.node.region.id;
        let command = ControlCommand::SignMarkedLog { log: (tenant, kind_of(kind), region), until_ms, marks, draft };
        match self.node.propose_control(&command).await.map_err(control_submit_problem)? {
            ControlOutcome::Done => Ok(review),
            _ => Err(Problem::conflict("somebody else has reviewed this log in the meantime")),
        }
    }
}
