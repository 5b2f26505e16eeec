//! A node's archive with its settings.

use crate::config::ArchiveConfig;
use archive::job::Jobs;
use archive::retain::{Hold, Policy};
use archive::{Archive, Span};
use model::Tenant;
use model::duration::DAY_MS;
use replica::Node;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use store::retention::erasure::task::is_erased;
use tokio::sync::Semaphore;

pub struct ArchiveWorker {
    pub archive: Arc<Archive>,
    /// The running searches and hunts.
    pub jobs: Jobs,
    /// Acquired while a search program is started. A query is being parsed then and does not count as a job yet.
    pub starts: Semaphore,
    pub config: ArchiveConfig,
    /// Whether the archive is new and may still be copied from another node.
    pub is_awaited: Arc<AtomicBool>,
}

impl ArchiveWorker {
    /// Returns the retention policy. Erased tenants keep nothing; unknown ones count as continuity class 0.
    pub fn policy(&self, node: &Node) -> Policy {
        let days = |class: u8| self.config.retention_days[usize::from(class.min(3))];
        let control = node.control();
        let agreed = |tenant: &Tenant| u32::try_from(control.event_retention_ms(tenant.id)? / DAY_MS).ok();
        let kept = |tenant: &Tenant| {
            if is_erased(node, tenant.id) { 0 } else { agreed(tenant).unwrap_or(days(tenant.continuity_class)) }
        };
        let tenants = control.tenants.values().map(|tenant| (tenant.name.as_str().into(), kept(tenant)));
        let hold = |hold: &crate::config::LegalHold| {
            let span = hold.span().unwrap_or(Span::ALL);
            Hold { tenant: hold.tenant.as_str().into(), span }
        };
        let held = control.retention.holds.keys().filter_map(|tenant| node.tenant_name(*tenant));
        let held = held.map(|tenant| Hold { tenant: tenant.into(), span: Span::ALL });
        let mut policy = Policy {
            days: days(0),
            tenants: tenants.collect(),
            holds: self.config.holds.iter().map(hold).chain(held).collect(),
            size_bytes_max: self.config.max_bytes,
        };
        if self.config.holds_may_exceed {
            policy.size_bytes_max = self.archive.limit_with_holds(&policy);
        }
        policy
    }

    /// Returns whether less than a tenth of `max_bytes` is left, so that events may go before they expire.
    pub fn is_nearly_full(&self, node: &Node) -> bool {
        self.archive.size_bytes().saturating_add(self.config.max_bytes / 10) > self.policy(node).size_bytes_max
    }
}

/// The pause after a disk error.
pub(super) const RETRY: Duration = Duration::from_secs(5);

/// Runs work in the background. Returns `None` if it panicked.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let done = tokio::task::spawn_blocking(work).await.ok();
    if done.is_none() {
        tracing::error!("work on the archive ended early");
    }
    done
}
