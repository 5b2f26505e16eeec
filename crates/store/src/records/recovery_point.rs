//! Enforces the recovery point objective (RPO) for the loss of a region, for tenants that have chosen that.
//!
//! The *exposure* is the age of the tenant's oldest change of this region that none of its other regions has made
//! durable. A write is checked before its proposal, so that a refusal has done nothing, and again before its response,
//! because this node's state may have been stale and the commit slow. Both checks read only this region's state.
//!
//! Invariant: the computed exposure is never too low. A change that is purged or unreadable counts as infinitely old.

pub use super::recovery_limits::{ANALYSIS_KEY, AnalysisCache, AppliedAnalysis};

use super::Records;
use crate::types::Durable;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use machine::draft::AuditDraft;
use model::register::safeguard;
use model::{RegionId, Stamp, Tenant, VersionVector};
use replica::problems::RETRY_AFTER;
use replica::wait::{CONSISTENCY_TIMEOUT, wait_until};
use std::time::Duration;

/// The time that a write waits for other regions, in milliseconds.
pub(super) const REMOTE_TIMEOUT_MS: u64 = 5_000;
/// The delay of a write just below the limit, in milliseconds. It is also at most a quarter of the limit.
const DELAY_MS_MAX: u64 = 250;
/// Maximum number of other tenants' changes that one check skips. Further ones count as the tenant's until the next
/// check.
const SKIPPED_CHANGES_MAX: usize = 256;

const REASON_LAGGING: &str =
    "no other region of the tenant has confirmed its changes within the recovery point objective";
const REASON_NO_OTHER_REGION: &str = "the tenant enforces its recovery point, and has no other region that serves";

/// A tenant's enforcement mode, with its current RPO.
#[derive(Clone, Copy)]
pub(super) struct RpoGuard {
    pub limit_ms: u64,
    should_wait: bool,
}

/// Returns the delay of a write. It is zero up to half of the limit, and then grows linearly.
fn write_delay(exposure_ms: u64, limit_ms: u64) -> Duration {
    let half_ms = limit_ms.div_ceil(2);
    let longest_ms = DELAY_MS_MAX.min(limit_ms / 4);
    Duration::from_millis(longest_ms.saturating_mul(exposure_ms.min(limit_ms).saturating_sub(half_ms)) / half_ms)
}

impl Records {
    /// Returns `None` for a tenant that has not chosen the enforcement.
    pub(super) fn rpo_guard(&self, tenant: &Tenant) -> Option<RpoGuard> {
        let control = self.node.control();
        let should_wait = control.safeguard(tenant.id, safeguard::RECOVERY_POINT)?.field("mode") == "wait";
        let limit_ms =
            self.recovery_points.analysis.get(&self.node).map_or(0, |analysis| analysis.rpo_limit_ms(tenant));
        Some(RpoGuard { limit_ms, should_wait })
    }

    /// Delays or refuses an authorised write that is about to be proposed in this region.
    pub(super) async fn admit_write(&self, requester: &Requester, tenant: &Tenant, guard: RpoGuard) -> ApiResult<()> {
        // With an RPO of 0, each write waits after its commit. Once one has timed out, further ones would only pile up.
        let limit_ms = if guard.limit_ms == 0 { REMOTE_TIMEOUT_MS } else { guard.limit_ms };
        let machine = &self.node.tenant_group(tenant.id).machine;
        let half_ms = limit_ms / 2;
        let exposure_ms = || self.exposure_ms(tenant, self.last_local_sequence(tenant), half_ms);
        let Some(initial_exposure_ms) = exposure_ms() else {
            return Err(self.reject_for_rpo(requester, tenant, REASON_NO_OTHER_REGION).await);
        };
        if initial_exposure_ms <= half_ms {
            return Ok(());
        }
        let is_below = |bound_ms: u64| exposure_ms().is_some_and(|age_ms| age_ms < bound_ms);
        if initial_exposure_ms < limit_ms {
            self.count_guarded_write("slowed");
            wait_until(machine, write_delay(initial_exposure_ms, limit_ms), || is_below(half_ms)).await;
        }
        if guard.should_wait && !is_below(limit_ms) {
            self.count_guarded_write("waited");
            wait_until(machine, Duration::from_millis(REMOTE_TIMEOUT_MS), || is_below(limit_ms)).await;
        }
        if !is_below(limit_ms) {
            return Err(self.reject_for_rpo(requester, tenant, REASON_LAGGING).await);
        }
        if self.is_authorization_current(requester, tenant).await? {
            return Ok(());
        }
        let detail = "the account or the table changed while the write waited for another region; nothing was done";
        Err(Problem::unavailable(UnavailableReason::RpoGuard, detail, RETRY_AFTER))
    }

    /// Waits until the exposure of the changes up to a committed one is below the limit. Returns `None` if the
    /// partition has left this node meanwhile.
    pub(super) async fn wait_within_rpo(&self, tenant: &Tenant, stamp: Stamp, limit_ms: u64) -> Option<Durable> {
        let machine = &self.node.tenant_group(tenant.id).machine;
        let group = self.node.tenant_group_id(tenant.id);
        let has_moved = || !self.node.serves(tenant.id) || self.node.tenant_group_id(tenant.id) != group;
        let is_within_rpo = || {
            self.last_local_sequence(tenant) >= stamp.sequence
                && self.exposure_ms(tenant, stamp.sequence, limit_ms).is_some_and(|age_ms| age_ms < limit_ms)
        };
        let mut written = VersionVector::new();
        written.raise(stamp.origin, stamp.sequence);
        // This makes a follower learn of the commit at once.
        self.node.wait_for_version(tenant.id, &written, CONSISTENCY_TIMEOUT).await;
        if wait_until(machine, Duration::from_millis(REMOTE_TIMEOUT_MS), || has_moved() || is_within_rpo()).await {
            return (!has_moved()).then_some(Durable::AsAsked);
        }
        self.count_guarded_write("unconfirmed");
        Some(Durable::Locally)
    }

    /// Returns the sequence number of this region's last change in the tenant's partition.
    fn last_local_sequence(&self, tenant: &Tenant) -> u64 {
        let machine = &self.node.tenant_group(tenant.id).machine;
        machine.vector(self.node.tenant_partition(tenant.id)).get(self.node.region.origin())
    }

    /// Returns the last change of this region that another region of the tenant has made durable, or `None` if none
    /// serves. Regions that get only headers, or are being filled, are not the tenant's; a fenced one counts as lost.
    fn remote_durable_sequence(&self, tenant: &Tenant) -> Option<u64> {
        let topology = self.node.topology();
        let progress = self.node.tenant_group(tenant.id).machine.region_progress();
        let partition = self.node.tenant_partition(tenant.id);
        let origin = self.node.region.origin();
        let durable = |region: RegionId| {
            progress.get(&region).and_then(|partitions| partitions.get(&partition)).map_or(0, |acked| acked.get(origin))
        };
        self.node.other_regions(tenant).into_iter().filter(|region| topology.is_serving(*region)).map(durable).max()
    }

    /// Returns the exposure of the changes up to `last_sequence`, or `None` if no other region serves the tenant. A
    /// result below `tolerance_ms` may be the age of another tenant's change.
    fn exposure_ms(&self, tenant: &Tenant, last_sequence: u64, tolerance_ms: u64) -> Option<u64> {
        let machine = &self.node.tenant_group(tenant.id).machine;
        let partition = self.node.tenant_partition(tenant.id);
        let origin = self.node.region.origin();
        let durable = self.remote_durable_sequence(tenant)?;
        // Uses the group's time if that is later, so that a node with a slow clock does not underestimate the age.
        let now_ms = self.node.world.clock.wall_ms().max(machine.hlc().wall_ms());
        let skipped = self.recovery_points.skipped_changes.lock().get(&tenant.id).cloned();
        let mut after =
            skipped.filter(|skipped| skipped.start <= durable).map_or(durable, |skipped| skipped.end.max(durable));
        let mut age_ms = 0;
        for _ in 0..SKIPPED_CHANGES_MAX {
            if after >= last_sequence {
                break;
            }
            let next = machine.changes_after(partition, origin, after, 1).ok().and_then(|mut changes| changes.pop());
            // A change that was purged, or cannot be read, may be the tenant's and of any age.
            let Some(next) = next.filter(|next| next.header.sequence == after + 1) else { return Some(u64::MAX) };
            age_ms = now_ms.saturating_sub(next.header.hlc.wall_ms());
            if next.header.tenant == tenant.id || age_ms < tolerance_ms {
                break;
            }
            after += 1;
        }
        if after > durable {
            self.recovery_points.skipped_changes.lock().insert(tenant.id, durable..after);
        }
        Some(if after >= last_sequence { 0 } else { age_ms })
    }

    async fn reject_for_rpo(&self, requester: &Requester, tenant: &Tenant, reason: &str) -> Problem {
        self.count_guarded_write("refused");
        let refused = Some(reason.to_owned());
        let resource = Some(format!("tenants/{}", tenant.name));
        let draft =
            AuditDraft { refused, resource, ..self.node.caller_draft(requester, audit::Action::ReplicationGuard) };
        // An entry that fails is written later. Its error would tell the client that the outcome is unknown.
        let _ = self
            .node
            .audit_repeatable_refusal(tenant.id, requester.caller.address, Some(requester.session.user()), draft)
            .await;
        let detail = format!("{reason}; nothing was done: retry later, or in another region");
        Problem::unavailable(UnavailableReason::RpoGuard, detail, RETRY_AFTER)
    }

    fn count_guarded_write(&self, outcome: &str) {
        self.node.metrics.guarded_writes.with_label_values(&[outcome]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_delay_starts_at_half_the_rpo_and_is_capped() {
        let delays_ms = |limit_ms, exposures_ms: [u64; 4]| {
            exposures_ms.map(|exposure_ms| write_delay(exposure_ms, limit_ms).as_millis())
        };
        assert_eq!(delays_ms(5_000, [0, 2_500, 3_750, u64::MAX]), [0, 0, 125, 250]);
        assert_eq!(delays_ms(200, [100, 150, 200, 300]), [0, 25, 50, 50]);
        assert_eq!(delays_ms(1, [0, 1, 2, 3]), [0; 4]);
    }
}
