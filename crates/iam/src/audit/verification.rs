//! Requests to verify the audit logs. They wait for a run of the verifier, or start one.

use super::reader::AuditLogReader;
use super::verifier::{IDLE_TIMEOUT, LogProgress, VerificationRun, is_finished, status_message, verification_view};
use super::{Auditor, blocking};
use crate::types::AuditVerification;
use api::ApiResult;
use api::types::Requester;
use machine::draft::AuditDraft;
use model::TenantId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The default and maximum waiting time of a request. Must be shorter than the time limit of requests.
const WAIT_MAX: Duration = Duration::from_secs(25);

impl Auditor {
    /// Recomputes the hashes of the region's logs from their entries and compares them with the stored ones. Returns
    /// the results, or the progress if the run has not ended yet.
    pub async fn verify_logs(&self, requester: &Requester, wait: Option<Duration>) -> ApiResult<AuditVerification> {
        self.authorize_whole_logs(requester, "audit/verification").await?;
        self.wait_for_verification(requester, wait).await
    }

    /// Verifies every log of this region. Returns the results, or the progress if the run has not ended yet.
    async fn wait_for_verification(
        &self,
        requester: &Requester,
        wait: Option<Duration>,
    ) -> ApiResult<AuditVerification> {
        let run = match self.current_run() {
            Some(run) => run,
            None => self.start_run(self.open_readers(None).await?),
        };
        let mut progress = run.progress.subscribe();
        let finished = progress.wait_for(|logs| is_finished(logs));
        let _ = tokio::time::timeout(wait.unwrap_or(WAIT_MAX).min(WAIT_MAX), finished).await;
        let logs = run.progress.borrow().clone();
        let complete = is_finished(&logs);
        if complete {
            for log in &logs {
                let resource = Some(format!("audit/{}", log.name));
                let refused = status_message(log);
                let draft =
                    AuditDraft { resource, refused, ..self.node.caller_draft(requester, audit::Action::AuditVerify) };
                self.node.write_audit(TenantId::PLATFORM, draft).await?;
            }
            run.is_reported.store(true, Ordering::Release);
        }
        let verified = logs.iter().all(|log| log.result == Some(Ok(())));
        Ok(AuditVerification { verified, complete, logs: logs.iter().map(verification_view).collect() })
    }

    /// Returns the current run, or a finished one whose result nobody has seen yet.
    fn current_run(&self) -> Option<Arc<VerificationRun>> {
        renew_run(self.verifier.0.lock().as_ref(), self.node.world.clock.monotonic())
    }

    /// Starts a run, unless another request has just done so.
    fn start_run(&self, readers: Vec<AuditLogReader>) -> Arc<VerificationRun> {
        let now = self.node.world.clock.monotonic();
        let mut last_run = self.verifier.0.lock();
        if let Some(run) = renew_run(last_run.as_ref(), now) {
            return run;
        }
        let log = |log: &AuditLogReader| LogProgress {
            name: log.name.clone(),
            verified_count: 0,
            size: log.size,
            result: None,
        };
        let progress = watch::Sender::new(readers.iter().map(log).collect());
        let run =
            Arc::new(VerificationRun { progress, requested_at: Mutex::new(now), is_reported: AtomicBool::new(false) });
        *last_run = Some(Arc::clone(&run));
        let clock = Arc::clone(&self.node.world.clock);
        let stopping = Arc::clone(&self.node.stopping);
        let worker = Arc::clone(&run);
        // The run stops by itself when nobody requests the result any more or the node stops.
        let work = async move { worker.run(&readers, &*clock, &stopping).await };
        let runtime = Handle::current();
        tokio::spawn(async move { blocking::run_on(&runtime, work).await });
        run
    }
}

/// Returns the last run if its result is still wanted, and notes the request.
fn renew_run(last_run: Option<&Arc<VerificationRun>>, now: Duration) -> Option<Arc<VerificationRun>> {
    let run = last_run?;
    let mut requested_at = run.requested_at.lock();
    if run.is_reported.load(Ordering::Acquire) || now.saturating_sub(*requested_at) >= IDLE_TIMEOUT {
        return None;
    }
    *requested_at = now;
    Some(Arc::clone(run))
}
