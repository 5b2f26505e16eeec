//! Bounded waiting: for changes that a session has seen, and for the durability of writes in other regions.

use super::cursor::TABLE_FOLLOWS;
use crate::driver::raft::proposer::ProposeFailed;
use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, failed, internal, starting};
use api::core::Answer;
use api::problem::{Missing, Problem, Unavailable};
use api::types::{Caller, Durability, Durable};
use identity::{Session, VectorToken};
use machine::data::DataMachine;
use model::{RegionId, Stamp, Tenant, TenantId, VersionVector};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The time that a read or write waits for changes that its session has seen.
const SEEN_WAIT: Duration = Duration::from_secs(2);
/// The time that a write waits for other regions.
const REMOTE_WAIT: Duration = Duration::from_secs(5);

impl Node {
    /// Returns a signed session token for a version vector.
    pub(crate) fn sign(&self, tenant: TenantId, vector: VersionVector) -> Answer<String> {
        let keys = self.session_keys().ok_or_else(starting)?;
        let token = VectorToken { cluster: self.cluster.name.clone(), tenant, vector };
        token.sign(&keys).map_err(|error| internal("a consistency token could not be made", &error))
    }

    /// Returns the version vector in a session token.
    pub(crate) fn seen_by(&self, tenant: TenantId, token: &str) -> Answer<VersionVector> {
        let keys = self.session_keys().ok_or_else(starting)?;
        let signed = token.split_once(TABLE_FOLLOWS).map_or(token, |(signed, _)| signed);
        VectorToken::verify(signed, &keys, &self.cluster.name, tenant)
            .map_err(|error| Problem::invalid("Holdfast-Session", error.to_string()))
    }

    /// Waits until this node has everything that the token has seen.
    pub(crate) async fn catch_up(&self, tenant: TenantId, token: Option<&str>) -> Answer<()> {
        let Some(token) = token else { return Ok(()) };
        let wanted = self.seen_by(tenant, token)?;
        if self.has_seen(tenant, &wanted, SEEN_WAIT).await {
            return Ok(());
        }
        Err(Problem::Behind { missing: self.missing(tenant, &wanted), retry_after: RETRY_AFTER })
    }

    /// Does the same for a write that was made for this session and these tables. If they have changed during the wait,
    /// it is answered as if it had not waited, and the client sends it again.
    pub(super) async fn catch_up_to_write(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &Tenant,
        token: Option<&str>,
    ) -> Answer<()> {
        let Some(token) = token else { return Ok(()) };
        let missing = self.missing(tenant.id, &self.seen_by(tenant.id, token)?);
        if missing.is_empty() {
            return Ok(());
        }
        Box::pin(self.catch_up(tenant.id, Some(token))).await?;
        let is_same = Box::pin(self.verified(caller)).await?.account() == session.account()
            && self.control().tenants.get(&tenant.id).is_some_and(|now| now.tables == tenant.tables);
        if is_same { Ok(()) } else { Err(Problem::Behind { missing, retry_after: RETRY_AFTER }) }
    }

    /// Returns those of some changes that this node lacks.
    fn missing(&self, tenant: TenantId, wanted: &VersionVector) -> Vec<Missing> {
        let known = self.data_of(tenant).machine.vector(self.cluster.partition(tenant));
        wanted
            .iter()
            .filter(|(origin, sequence)| known.get(*origin) < *sequence)
            .map(|(origin, wanted)| Missing { origin: origin.to_string(), wanted, known: known.get(origin) })
            .collect()
    }

    /// Waits until this node has these changes, and returns whether it has.
    pub(crate) async fn has_seen(&self, tenant: TenantId, wanted: &VersionVector, wait: Duration) -> bool {
        let (machine, partition) = (&self.data_of(tenant).machine, self.cluster.partition(tenant));
        let mut seen = std::pin::pin!(until(machine, wait, || machine.vector(partition).covers(wanted)));
        tokio::select! {
            biased;
            seen = &mut seen => seen,
            // The question makes the leader announce its last commit at once.
            _ = self.data_of(tenant).group.read_index() => seen.await,
        }
    }

    /// Returns the other regions that may store the tenant's data.
    pub(crate) fn other_regions(&self, tenant: &Tenant) -> Vec<RegionId> {
        tenant.allowed_regions.iter().copied().filter(|region| *region != self.region.id).collect()
    }

    /// Refuses a durability that can never be reached, before anything is written.
    pub(crate) fn check_durability(&self, tenant: &Tenant, durability: Durability) -> Answer<()> {
        let others = self.other_regions(tenant).len();
        match durability {
            Durability::Remote(count) if usize::from(count) > others => Err(Problem::invalid(
                "Holdfast-Durability",
                format!("remote:{count}, but this tenant's data may be in {others} other regions only"),
            )),
            _ => Ok(()),
        }
    }

    /// Waits until the requested number of other regions has made a change durable.
    pub(crate) async fn durable(&self, tenant: &Tenant, stamp: Stamp, durability: Durability) -> Durable {
        let Durability::Remote(count) = durability else { return Durable::AsAsked };
        let machine = &self.data_of(tenant.id).machine;
        let partition = self.cluster.partition(tenant.id);
        // The change may have been made in another region than this one.
        let others = || tenant.allowed_regions.iter().copied().filter(|region| *region != stamp.origin.region);
        let reached = until(machine, REMOTE_WAIT, || {
            let progress = machine.progress();
            let has = |region: &RegionId| {
                if *region == self.region.id {
                    return machine.vector(partition).get(stamp.origin) >= stamp.sequence;
                }
                let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
                vector.is_some_and(|vector| vector.get(stamp.origin) >= stamp.sequence)
            };
            others().filter(has).count() >= usize::from(count)
        });
        if reached.await { Durable::AsAsked } else { Durable::Locally }
    }
}

/// Waits until this node has applied an entry of a group.
pub(crate) async fn reach(data: &DataGroup, index: u64) -> Answer<()> {
    match tokio::time::timeout(SEEN_WAIT, data.group.wait_applied(index)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(failed(ProposeFailed::Stopped)),
        Err(_) => Err(Problem::unavailable(
            Unavailable::Timeout,
            "this node is behind the others of its region: ask again, or ask one of them",
            RETRY_AFTER,
        )),
    }
}

/// Does long work on a thread of its own. The simulator has only one, and stays deterministic.
pub(super) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Answer<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| internal("a long read ended", &error))
}

/// Waits for a condition that depends on the state machine. Checks it after every applied batch.
pub(crate) async fn until(machine: &DataMachine, wait: Duration, holds: impl Fn() -> bool) -> bool {
    let mut changes = machine.changes();
    let waiting = async {
        while !holds() {
            if changes.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(wait, waiting).await.unwrap_or(false)
}
