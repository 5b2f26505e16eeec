//! Stores the counts of the ledger, and writes the warnings about sinks and backups to the audit log.

use super::counts::TransferWarning;
use super::row::system_draft;
use crate::node::Node;
use crate::problems::RETRY_AFTER;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::HOUR_MS;
use std::time::Duration;

/// The time after which a node warns of the same sink or backup again. The alert goes to the sinks too, so without a
/// pause each refusal would cause the next.
const WARNING_INTERVAL_MS: u64 = HOUR_MS;
/// The time for which a reader waits for a flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Queues a warning that outgoing data was refused or masked. The next flush audits it, which raises an alert.
    pub fn warn_of_transfer(&self, action: audit::Action, resource: String, reason: String) {
        let key = (action, resource);
        let at_ms = self.world.clock.wall_ms();
        let mut warnings = self.ledger.warnings.lock();
        if warnings.get(&key).is_none_or(|last| last.at_ms.abs_diff(at_ms) >= WARNING_INTERVAL_MS) {
            warnings.insert(key, TransferWarning { at_ms, reason: Some(reason) });
        }
    }

    /// Waits for a running flush, whose counts are neither in memory nor stored yet. The guard holds up the next.
    pub async fn lock_ledger(&self) -> ApiResult<tokio::sync::MutexGuard<'_, ()>> {
        let timeout_problem = |_| {
            Problem::unavailable(
                UnavailableReason::NoQuorum,
                "the latest counts are not stored yet: retry",
                RETRY_AFTER,
            )
        };
        tokio::time::timeout(FLUSH_TIMEOUT, self.ledger.flush_lock.lock()).await.map_err(timeout_problem)
    }

    /// Stores the warnings and counts of this node. After an error, the rest waits for the next call.
    pub async fn flush_ledger(&self) -> ApiResult<()> {
        let _flushing = self.ledger.flush_lock.lock().await;
        let now = self.world.clock.monotonic();
        self.ledger.budgets.lock().retain(|_, full_at| now < *full_at);
        self.flush_warnings().await?;
        self.flush_deliveries().await?;
        self.flush_uses().await
    }

    async fn flush_warnings(&self) -> ApiResult<()> {
        let due: Vec<((audit::Action, String), String)> = {
            let warnings = self.ledger.warnings.lock();
            warnings.iter().filter_map(|(key, warning)| Some((key.clone(), warning.reason.clone()?))).collect()
        };
        for (key, reason) in due {
            // Without an actor, its alert would join all others by node and region.
            let user = Some("holdfast:transfers".to_owned());
            let refused = Some(reason);
            let draft = AuditDraft { user, refused, ..system_draft(self, key.0.clone(), key.1.clone()) };
            self.write_audit(TenantId::PLATFORM, draft).await?;
            self.ledger.warnings.lock().entry(key).and_modify(|warning| warning.reason = None);
        }
        Ok(())
    }
}
