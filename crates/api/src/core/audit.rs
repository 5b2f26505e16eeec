//! Operations on the audit log.

use super::Answer;
use crate::types::{AuditFilter, AuditList, AuditLogs, AuditProof, AuditVerification, Caller, LogFile};
use bytes::Bytes;
use identity::Session;
use std::time::Duration;

/// Reads of the audit log, and its verification.
#[async_trait::async_trait]
pub trait Audit {
    /// Lists entries of the audit log, newest first. `filter.page.after` is the `next` of the previous page.
    async fn audit_entries(&self, caller: &Caller, session: &Session, filter: &AuditFilter) -> Answer<AuditList>;
    /// Lists the audit logs of this region with their sizes and root hashes.
    async fn audit_logs(&self, caller: &Caller, session: &Session) -> Answer<AuditLogs>;
    /// Returns a file of a log: its checkpoint, a hash tile or an entry tile (C2SP tlog-tiles).
    async fn audit_log_file(&self, caller: &Caller, session: &Session, log: &str, file: LogFile) -> Answer<Bytes>;
    /// Recomputes the hashes of the region's logs from their entries and compares them with the stored ones. Returns
    /// the results, or the progress if the run has not ended yet.
    async fn audit_verify(
        &self,
        caller: &Caller,
        session: &Session,
        wait: Option<Duration>,
    ) -> Answer<AuditVerification>;
    /// Proves that an entry which the session may see is in its log.
    async fn audit_proof(&self, caller: &Caller, session: &Session, log: &str, index: u64) -> Answer<AuditProof>;
}
