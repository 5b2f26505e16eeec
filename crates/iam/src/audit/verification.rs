//! Requests to verify the audit logs. They wait for a run of the verifier, or start one.

use super::Auditor;
use super::reader::LogReader;
use super::verify::{IDLE_TIMEOUT, Progress, Run, is_over, problem, view};
use api::ApiResult;
use api::types::{AuditVerification, Who};
use machine::draft::AuditDraft;
use model::TenantId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The default and maximum waiting time of a request. Must be shorter than the time limit of requests.
const WAIT_MAX: Duration = Duration::from_secs(25);

impl Auditor {
    /// Recomputes the hashes of the region's logs from their entries and compares them with the stored ones. Returns
    /// the results, or the progress if the run has not ended yet.
    pub async fn audit_verify(&self, who: &Who, wait: Option<Duration>) -> ApiResult<AuditVerification> {
        self.may_audit_platform(who, "audit/verification").await?;
        self.verification(who, wait).await
    }

    /// Verifies every log of this region. Returns the results, or the progress if the run has not ended yet.
    async fn verification(&self, who: &Who, wait: Option<Duration>) -> ApiResult<AuditVerification> {
        let run = self.current_run();
        let mut progress = run.progress.subscribe();
        let ended = progress.wait_for(|logs| is_over(logs));
        let _ = tokio::time::timeout(wait.unwrap_or(WAIT_MAX).min(WAIT_MAX), ended).await;
        let logs = run.progress.borrow().clone();
        let complete = is_over(&logs);
        if complete {
            for log in &logs {
                let (resource, refused) = (Some(format!("audit/{}", log.name)), problem(log));
                let draft = AuditDraft { resource, refused, ..self.node.draft(who, audit::Action::AuditVerify) };
                self.node.record(TenantId::PLATFORM, draft).await?;
            }
            run.is_reported.store(true, Ordering::Release);
        }
        let verified = logs.iter().all(|log| log.end == Some(Ok(())));
        Ok(AuditVerification { verified, complete, logs: logs.iter().map(view).collect() })
    }

    /// Returns the current run, or a finished one whose result nobody has seen yet, or starts a new one.
    fn current_run(&self) -> Arc<Run> {
        let now = self.node.world.clock.monotonic();
        let mut last = self.verifier.0.lock();
        if let Some(run) = &*last {
            let mut requested_at = run.requested_at.lock();
            if !run.is_reported.load(Ordering::Acquire) && now.saturating_sub(*requested_at) < IDLE_TIMEOUT {
                *requested_at = now;
                return Arc::clone(run);
            }
        }
        let readers = self.audit_readers();
        let log = |log: &LogReader| Progress { name: log.name.clone(), read: 0, size: log.size, end: None };
        let progress = watch::Sender::new(readers.iter().map(log).collect());
        let run = Arc::new(Run { progress, requested_at: Mutex::new(now), is_reported: AtomicBool::new(false) });
        *last = Some(Arc::clone(&run));
        let (clock, stopping) = (Arc::clone(&self.node.world.clock), Arc::clone(&self.node.stopping));
        let worker = Arc::clone(&run);
        // The run stops by itself when nobody requests the result any more or the node stops.
        tokio::task::spawn_blocking(move || worker.run(&readers, &*clock, &stopping));
        run
    }
}
