//! Requests to verify the audit logs. They wait for a run of the verifier, or start one.

use super::Auditor;
use super::reader::LogReader;
use super::verify::{Progress, Reading, WANTED_FOR, is_over, problem, view};
use api::ApiResult;
use api::types::{AuditVerification, Caller};
use identity::Session;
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
    pub async fn audit_verify(
        &self,
        caller: &Caller,
        session: &Session,
        wait: Option<Duration>,
    ) -> ApiResult<AuditVerification> {
        self.may_audit_platform(caller, session, "audit/verification").await?;
        self.verification(caller, session, wait).await
    }

    /// Verifies every log of this region. Returns the results, or the progress if the run has not ended yet.
    async fn verification(
        &self,
        caller: &Caller,
        session: &Session,
        wait: Option<Duration>,
    ) -> ApiResult<AuditVerification> {
        let reading = self.reading();
        let mut progress = reading.progress.subscribe();
        let ended = progress.wait_for(|logs| is_over(logs));
        let _ = tokio::time::timeout(wait.unwrap_or(WAIT_MAX).min(WAIT_MAX), ended).await;
        let logs = reading.progress.borrow().clone();
        let complete = is_over(&logs);
        if complete {
            for log in &logs {
                let (resource, refused) = (Some(format!("audit/{}", log.name)), problem(log));
                let draft =
                    AuditDraft { resource, refused, ..self.node.draft(caller, session, audit::Action::AuditVerify) };
                self.node.record(TenantId::PLATFORM, draft).await?;
            }
            reading.is_told.store(true, Ordering::Release);
        }
        let verified = logs.iter().all(|log| log.end == Some(Ok(())));
        Ok(AuditVerification { verified, complete, logs: logs.iter().map(view).collect() })
    }

    /// Returns the current run, or a finished one whose result nobody has seen yet, or starts a new one.
    fn reading(&self) -> Arc<Reading> {
        let now = self.node.world.clock.monotonic();
        let mut last = self.verifier.0.lock();
        if let Some(reading) = &*last {
            let mut wanted = reading.wanted.lock();
            if !reading.is_told.load(Ordering::Acquire) && now.saturating_sub(*wanted) < WANTED_FOR {
                *wanted = now;
                return Arc::clone(reading);
            }
        }
        let readers = self.audit_readers();
        let log = |log: &LogReader| Progress { name: log.name.clone(), read: 0, size: log.size, end: None };
        let progress = watch::Sender::new(readers.iter().map(log).collect());
        let reading = Arc::new(Reading { progress, wanted: Mutex::new(now), is_told: AtomicBool::new(false) });
        *last = Some(Arc::clone(&reading));
        let (clock, stopping) = (Arc::clone(&self.node.world.clock), Arc::clone(&self.node.stopping));
        let through = Arc::clone(&reading);
        // The run stops by itself when nobody requests the result any more or the node stops.
        tokio::task::spawn_blocking(move || through.run(&readers, &*clock, &stopping));
        reading
    }
}
