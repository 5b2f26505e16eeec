//! Consistency tokens, and bounded waits: for the changes in a token, and for a write's durability in other regions.

use super::Records;
use super::cursor::TOKEN_SEPARATOR;
use super::recovery_point::REMOTE_TIMEOUT_MS;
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
const REMOTE_TIMEOUT: Duration = Duration::from_millis(REMOTE_TIMEOUT_MS);

impl Records {
    pub fn sign_token(&self, tenant: TenantId, vector: VersionVector) -> ApiResult<String> {
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let token = ConsistencyToken { cluster: self.node.cluster().name.clone(), tenant, vector };
        token.sign(&keys).map_err(|error| internal_problem("a consistency token could not be made", &error))
    }

    /// Returns the version vector in a consistency token. If the text has several tokens, their vectors are joined.
    pub(super) fn parse_token(&self, tenant: TenantId, token: &str) -> ApiResult<VersionVector> {
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let mut seen = VersionVector::new();
        let mut parts = token.split(TOKEN_SEPARATOR);
        for signed in parts.next().into_iter().chain(parts.filter(|part| !part.contains('.'))) {
            let vector = ConsistencyToken::verify(signed, &keys, &self.node.cluster().name, tenant);
            seen.join(&vector.map_err(|error| Problem::invalid("Holdfast-Session", error.to_string()))?);
        }
        Ok(seen)
    }

    /// Waits until this node has all changes in the token, or fails with `Behind`.
    pub(super) async fn catch_up(&self, tenant: TenantId, token: Option<&str>) -> ApiResult<()> {
        let Some(token) = token else { return Ok(()) };
        let required = self.parse_token(tenant, token)?;
        let placement = self.node.tenant_location(tenant);
        let started = Instant::now();
        if self.node.wait_for_version(tenant, &required, CONSISTENCY_TIMEOUT).await {
            return Ok(());
        }
        // The wait ends early only if the partition has left this node, perhaps briefly.
        if started.elapsed() < CONSISTENCY_TIMEOUT || self.node.tenant_location(tenant) != placement {
            return Err(replica::problems::submit_problem(replica::raft::batch::SubmitError::Moved));
        }
        Err(Problem::Behind { missing: self.missing_changes(tenant, &required), retry_after: RETRY_AFTER })
    }

    /// Like `catch_up`, for a write that is already authorised and converted. If the account or the tenant's tables
    /// change during the wait, it fails with `Behind`, and the client sends it again.
    pub(super) async fn catch_up_to_write(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        token: Option<&str>,
    ) -> ApiResult<()> {
        let Some(token) = token else { return Ok(()) };
        let missing = self.missing_changes(tenant.id, &self.parse_token(tenant.id, token)?);
        if missing.is_empty() {
            return Ok(());
        }
        Box::pin(self.catch_up(tenant.id, Some(token))).await?;
        let is_current = self.is_authorization_current(requester, tenant).await?;
        if is_current { Ok(()) } else { Err(Problem::Behind { missing, retry_after: RETRY_AFTER }) }
    }

    /// Returns whether the account and the tenant's tables are still those with which a write was authorised.
    pub(super) async fn is_authorization_current(&self, requester: &Requester, tenant: &Tenant) -> ApiResult<bool> {
        Ok(Box::pin(self.node.verify_session(&requester.caller)).await?.account() == requester.session.account()
            && self.node.control().tenants.get(&tenant.id).is_some_and(|current| current.tables == tenant.tables))
    }

    /// Returns the origins for which this node has fewer changes than `required`.
    fn missing_changes(&self, tenant: TenantId, required: &VersionVector) -> Vec<MissingSequence> {
        let applied = self.node.tenant_group(tenant).machine.vector(self.node.tenant_partition(tenant));
        required
            .iter()
            .filter(|(origin, sequence)| applied.get(*origin) < *sequence)
            .map(|(origin, required)| MissingSequence {
                origin: origin.to_string(),
                wanted: required,
                known: applied.get(origin),
            })
            .collect()
    }

    /// Refuses a durability that can never be reached, before anything is written.
    pub(super) fn check_durability(&self, tenant: &Tenant, durability: Durability) -> ApiResult<()> {
        let other_regions = self.node.other_regions(tenant).len();
        match durability {
            Durability::Remote(count) if usize::from(count) > other_regions => Err(Problem::invalid(
                "Holdfast-Durability",
                format!("remote:{count}, but this tenant's data may be in {other_regions} other regions only"),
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
                let Some(guard) = self.rpo_guard(tenant) else { return Durable::AsAsked };
                // Only the origin of a change knows how much is unreplicated. Other regions wait for one more copy.
                if guard.limit_ms > 0
                    && stamp.origin == self.node.region.origin()
                    && let Some(durable) = Box::pin(self.wait_within_rpo(tenant, stamp, guard.limit_ms)).await
                {
                    return durable;
                }
                1
            }
        };
        let data = self.node.tenant_group(tenant.id);
        let deadline = Instant::now() + REMOTE_TIMEOUT;
        let machine = &data.machine;
        let partition = self.node.tenant_partition(tenant.id);
        // The change may have been made in another region than this one.
        let other_regions = || tenant.allowed_regions.iter().copied().filter(|region| *region != stamp.origin.region);
        let is_reached = || {
            let progress = machine.region_progress();
            let has_change = |region: &RegionId| {
                if *region == self.node.region.id {
                    return machine.vector(partition).get(stamp.origin) >= stamp.sequence;
                }
                let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
                vector.is_some_and(|vector| vector.get(stamp.origin) >= stamp.sequence)
            };
            other_regions().filter(has_change).count() >= usize::from(count)
        };
        let has_moved = || !self.node.holds(data.group.id()) || !machine.owns(partition);
        let mut reached = wait_until(machine, REMOTE_TIMEOUT, || is_reached() || has_moved()).await;
        if reached && !is_reached() {
            let required = (other_regions().collect(), usize::from(count));
            reached =
                Box::pin(crate::partitions::wait_durable(&self.node, (partition, stamp), required, deadline)).await;
        }
        if reached { Durable::AsAsked } else { Durable::Locally }
    }
}
