//! Consistency tokens, and bounded waits: for the changes in a token, and for a write's durability in other regions.

use super::Records;
use super::cursor::SEPARATOR;
use super::recovery_point::REMOTE_WAIT_MS;
use crate::types::Durable;
use api::ApiResult;
use api::problem::{MissingSequence, Problem};
use api::types::{Durability, Requester};
use identity::ConsistencyToken;
use model::{RegionId, Stamp, Tenant, TenantId, VersionVector};
use replica::problems::{RETRY_AFTER, internal_problem, starting_problem};
use replica::wait::{CONSISTENCY_TIMEOUT, wait_until};
use std::time::Duration;
use tokio::time::Instant;

/// The time that a write waits for other regions.
const REMOTE_WAIT: Duration = Duration::from_millis(REMOTE_WAIT_MS);

impl Records {
    pub fn sign(&self, tenant: TenantId, vector: VersionVector) -> ApiResult<String> {
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let token = ConsistencyToken { cluster: self.node.cluster().name.clone(), tenant, vector };
        token.sign(&keys).map_err(|error| internal_problem("a consistency token could not be made", &error))
    }

    /// Returns the version vector in a consistency token, or the join of those in several.
    pub(super) fn seen_by(&self, tenant: TenantId, token: &str) -> ApiResult<VersionVector> {
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let mut seen = VersionVector::new();
        let mut parts = token.split(SEPARATOR);
        for signed in parts.next().into_iter().chain(parts.filter(|part| !part.contains('.'))) {
            let vector = ConsistencyToken::verify(signed, &keys, &self.node.cluster().name, tenant);
            seen.join(&vector.map_err(|error| Problem::invalid("Holdfast-Session", error.to_string()))?);
        }
        Ok(seen)
    }

    /// Waits until this node has all changes in the token, or fails with `Behind`.
    pub(super) async fn catch_up(&self, tenant: TenantId, token: Option<&str>) -> ApiResult<()> {
        let Some(token) = token else { return Ok(()) };
        let wanted = self.seen_by(tenant, token)?;
        let place = self.node.tenant_location(tenant);
        let began = Instant::now();
        if self.node.wait_for_version(tenant, &wanted, CONSISTENCY_TIMEOUT).await {
            return Ok(());
        }
        // The wait ends early only if the partition has left this node, perhaps briefly.
        if began.elapsed() < CONSISTENCY_TIMEOUT || self.node.tenant_location(tenant) != place {
            return Err(replica::problems::submit_problem(replica::raft::batch::SubmitError::Moved));
        }
        Err(Problem::Behind { missing: self.missing(tenant, &wanted), retry_after: RETRY_AFTER })
    }

    /// Like `catch_up`, for a write that is already authorised and converted. If the account or the tenant's tables
    /// change during the wait, it fails with `Behind`, and the client sends it again.
    pub(super) async fn catch_up_to_write(
        &self,
        who: &Requester,
        tenant: &Tenant,
        token: Option<&str>,
    ) -> ApiResult<()> {
        let Some(token) = token else { return Ok(()) };
        let missing = self.missing(tenant.id, &self.seen_by(tenant.id, token)?);
        if missing.is_empty() {
            return Ok(());
        }
        Box::pin(self.catch_up(tenant.id, Some(token))).await?;
        let is_same = self.is_unchanged(who, tenant).await?;
        if is_same { Ok(()) } else { Err(Problem::Behind { missing, retry_after: RETRY_AFTER }) }
    }

    /// Returns whether the account and the tenant's tables are still those with which a write was authorised.
    pub(super) async fn is_unchanged(&self, who: &Requester, tenant: &Tenant) -> ApiResult<bool> {
        Ok(Box::pin(self.node.verify_session(&who.caller)).await?.account() == who.session.account()
            && self.node.control().tenants.get(&tenant.id).is_some_and(|now| now.tables == tenant.tables))
    }

    /// Returns the origins for which this node has fewer changes than `wanted`.
    fn missing(&self, tenant: TenantId, wanted: &VersionVector) -> Vec<MissingSequence> {
        let known = self.node.tenant_group(tenant).machine.vector(self.node.tenant_partition(tenant));
        wanted
            .iter()
            .filter(|(origin, sequence)| known.get(*origin) < *sequence)
            .map(|(origin, wanted)| MissingSequence { origin: origin.to_string(), wanted, known: known.get(origin) })
            .collect()
    }

    /// Refuses a durability that can never be reached, before anything is written.
    pub(super) fn check_durability(&self, tenant: &Tenant, durability: Durability) -> ApiResult<()> {
        let others = self.node.other_regions(tenant).len();
        match durability {
            Durability::Remote(count) if usize::from(count) > others => Err(Problem::invalid(
                "Holdfast-Durability",
                format!("remote:{count}, but this tenant's data may be in {others} other regions only"),
            )),
            _ => Ok(()),
        }
    }

    /// Waits until the requested number of other regions has made a change durable, or the tenant's recovery point
    /// is kept.
    pub(super) async fn wait_durable(&self, tenant: &Tenant, stamp: Stamp, durability: Durability) -> Durable {
        let count = match durability {
            Durability::Remote(count) => count,
            Durability::Region => {
                let Some(guard) = self.guard(tenant) else { return Durable::AsAsked };
                // Only the origin of a change knows how much is unreplicated. Other regions wait for one more copy.
                if guard.limit_ms > 0
                    && stamp.origin == self.node.region.origin()
                    && let Some(durable) = Box::pin(self.confirm_guarded(tenant, stamp, guard.limit_ms)).await
                {
                    return durable;
                }
                1
            }
        };
        let data = self.node.tenant_group(tenant.id);
        let deadline = Instant::now() + REMOTE_WAIT;
        let machine = &data.machine;
        let partition = self.node.tenant_partition(tenant.id);
        // The change may have been made in another region than this one.
        let others = || tenant.allowed_regions.iter().copied().filter(|region| *region != stamp.origin.region);
        let is_reached = || {
            let progress = machine.region_progress();
            let has = |region: &RegionId| {
                if *region == self.node.region.id {
                    return machine.vector(partition).get(stamp.origin) >= stamp.sequence;
                }
                let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
                vector.is_some_and(|vector| vector.get(stamp.origin) >= stamp.sequence)
            };
            others().filter(has).count() >= usize::from(count)
        };
        let has_left = || !self.node.holds(data.group.id()) || !machine.owns(partition);
        let mut reached = wait_until(machine, REMOTE_WAIT, || is_reached() || has_left()).await;
        if reached && !is_reached() {
            let wanted = (others().collect(), usize::from(count));
            reached = Box::pin(crate::partitions::is_durable(&self.node, (partition, stamp), wanted, deadline)).await;
        }
        if reached { Durable::AsAsked } else { Durable::Locally }
    }
}
