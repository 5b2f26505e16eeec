//! Enforces the recovery point objective (RPO) for the loss of a region, for tenants that have chosen that.
//!
//! The *exposure* is the age of the tenant's oldest change of this region that none of its other regions has made
//! durable. A write is checked before its proposal, so that a refusal has done nothing, and again before its response,
//! because this node's state may have been stale and the commit slow. Both checks read only this region's state.
//!
//! Invariant: the computed exposure is never too low. A change that is purged or unreadable counts as infinitely old.

pub use super::recovery_limits::{ANALYSIS, Analysis, AnalysisCache};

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
pub(super) const REMOTE_WAIT_MS: u64 = 5_000;
/// The delay of a write just below the limit, in milliseconds. It is also at most a quarter of the limit.
const DELAY_MS_MAX: u64 = 250;
/// Maximum number of other tenants' changes that one check skips. Further ones count as the tenant's until the next
/// check.
const SKIPS_MAX: usize = 256;

const LAGGING: &str = "no other region of the tenant has confirmed its changes within the recovery point objective";
const ALONE: &str = "the tenant enforces its recovery point, and has no other region that serves";

/// A tenant's enforcement mode, with its current RPO.
#[derive(Clone, Copy)]
pub(super) struct Guard {
    pub limit_ms: u64,
    should_wait: bool,
}

/// Returns the delay of a write. It is zero up to half of the limit, and then grows linearly.
fn delay(exposure_ms: u64, limit_ms: u64) -> Duration {
    let half_ms = limit_ms.div_ceil(2);
    let most_ms = DELAY_MS_MAX.min(limit_ms / 4);
    Duration::from_millis(most_ms.saturating_mul(exposure_ms.min(limit_ms).saturating_sub(half_ms)) / half_ms)
}

impl Records {
    /// Returns `None` for a tenant that has not chosen the enforcement.
    pub(super) fn guard(&self, tenant: &Tenant) -> Option<Guard> {
        let control = self.node.control();
        let should_wait = control.safeguard(tenant.id, safeguard::RECOVERY_POINT)?.field("mode") == "wait";
        let limit_ms = self.recovery_points.analysis.get(&self.node).map_or(0, |analysis| analysis.limit_ms(tenant));
        Some(Guard { limit_ms, should_wait })
    }

    /// Delays or refuses an authorised write that is about to be proposed in this region.
    pub(super) async fn admit(&self, who: &Requester, tenant: &Tenant, guard: Guard) -> ApiResult<()> {
        // With an RPO of 0, each write waits after its commit. Once one has timed out, further ones would only pile up.
        let limit_ms = if guard.limit_ms == 0 { REMOTE_WAIT_MS } else { guard.limit_ms };
        let machine = &self.node.tenant_group(tenant.id).machine;
        let half_ms = limit_ms / 2;
        let exposure_ms = || self.exposure_ms(tenant, self.last_change(tenant), half_ms);
        let Some(first_ms) = exposure_ms() else { return Err(self.refuse_exposed(who, tenant, ALONE).await) };
        if first_ms <= half_ms {
            return Ok(());
        }
        let is_below = |bound_ms: u64| exposure_ms().is_some_and(|age_ms| age_ms < bound_ms);
        if first_ms < limit_ms {
            self.count_guarded("slowed");
            wait_until(machine, delay(first_ms, limit_ms), || is_below(half_ms)).await;
        }
        if guard.should_wait && !is_below(limit_ms) {
            self.count_guarded("waited");
            wait_until(machine, Duration::from_millis(REMOTE_WAIT_MS), || is_below(limit_ms)).await;
        }
        if !is_below(limit_ms) {
            return Err(self.refuse_exposed(who, tenant, LAGGING).await);
        }
        if self.is_unchanged(who, tenant).await? {
            return Ok(());
        }
        let detail = "the account or the table changed while the write waited for another region; nothing was done";
        Err(Problem::unavailable(UnavailableReason::RpoGuard, detail, RETRY_AFTER))
    }

    /// Waits until the exposure of the changes up to a committed one is below the limit. Returns `None` if the
    /// partition has left this node meanwhile.
    pub(super) async fn confirm_guarded(&self, tenant: &Tenant, stamp: Stamp, limit_ms: u64) -> Option<Durable> {
        let machine = &self.node.tenant_group(tenant.id).machine;
        let group = self.node.tenant_group_id(tenant.id);
        let has_left = || !self.node.serves(tenant.id) || self.node.tenant_group_id(tenant.id) != group;
        let is_within = || {
            self.last_change(tenant) >= stamp.sequence
                && self.exposure_ms(tenant, stamp.sequence, limit_ms).is_some_and(|age_ms| age_ms < limit_ms)
        };
        let mut written = VersionVector::new();
        written.raise(stamp.origin, stamp.sequence);
        // This makes a follower learn of the commit at once.
        self.node.wait_for_version(tenant.id, &written, CONSISTENCY_TIMEOUT).await;
        if wait_until(machine, Duration::from_millis(REMOTE_WAIT_MS), || has_left() || is_within()).await {
            return (!has_left()).then_some(Durable::AsAsked);
        }
        self.count_guarded("unconfirmed");
        Some(Durable::Locally)
    }

    /// Returns the sequence number of this region's last change in the tenant's partition.
    fn last_change(&self, tenant: &Tenant) -> u64 {
        let machine = &self.node.tenant_group(tenant.id).machine;
        machine.vector(self.node.tenant_partition(tenant.id)).get(self.node.region.origin())
    }

    /// Returns the last change of this region that another region of the tenant has made durable, or `None` if none
    /// serves. Regions that get only headers, or are being filled, are not the tenant's; a fenced one counts as lost.
    fn durable_elsewhere(&self, tenant: &Tenant) -> Option<u64> {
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
    fn exposure_ms(&self, tenant: &Tenant, last: u64, harmless_ms: u64) -> Option<u64> {
        let machine = &self.node.tenant_group(tenant.id).machine;
        let partition = self.node.tenant_partition(tenant.id);
        let origin = self.node.region.origin();
        let durable = self.durable_elsewhere(tenant)?;
        // Uses the group's time if that is later, so that a node with a slow clock does not underestimate the age.
        let now_ms = self.node.world.clock.wall_ms().max(machine.hlc().wall_ms());
        let known = self.recovery_points.skipped.lock().get(&tenant.id).cloned();
        let mut after = known.filter(|known| known.start <= durable).map_or(durable, |known| known.end.max(durable));
        let mut age_ms = 0;
        for _ in 0..SKIPS_MAX {
            if after >= last {
                break;
            }
            let next = machine.changes_after(partition, origin, after, 1).ok().and_then(|mut changes| changes.pop());
            // A change that was purged, or cannot be read, may be the tenant's and of any age.
            let Some(next) = next.filter(|next| next.header.sequence == after + 1) else { return Some(u64::MAX) };
            age_ms = now_ms.saturating_sub(next.header.hlc.wall_ms());
            if next.header.tenant == tenant.id || age_ms < harmless_ms {
                break;
            }
            after += 1;
        }
        if after > durable {
            self.recovery_points.skipped.lock().insert(tenant.id, durable..after);
        }
        Some(if after >= last { 0 } else { age_ms })
    }

    async fn refuse_exposed(&self, who: &Requester, tenant: &Tenant, why: &str) -> Problem {
        self.count_guarded("refused");
        let refused = Some(why.to_owned());
        let resource = Some(format!("tenants/{}", tenant.name));
        let draft = AuditDraft { refused, resource, ..self.node.caller_draft(who, audit::Action::ReplicationGuard) };
        // An entry that fails is written later. Its error would tell the client that the outcome is unknown.
        let _ =
            self.node.audit_repeatable_refusal(tenant.id, who.caller.address, Some(who.session.user()), draft).await;
        let detail = format!("{why}; nothing was done: retry later, or in another region");
        Problem::unavailable(UnavailableReason::RpoGuard, detail, RETRY_AFTER)
    }

    fn count_guarded(&self, what: &str) {
        self.node.metrics.guarded_writes.with_label_values(&[what]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_from_half_of_the_limit_and_is_bounded() {
        let of = |limit_ms, all: [u64; 4]| all.map(|exposure_ms| delay(exposure_ms, limit_ms).as_millis());
        assert_eq!(of(5_000, [0, 2_500, 3_750, u64::MAX]), [0, 0, 125, 250]);
        assert_eq!(of(200, [100, 150, 200, 300]), [0, 25, 50, 50]);
        assert_eq!(of(1, [0, 1, 2, 3]), [0; 4]);
    }
}
