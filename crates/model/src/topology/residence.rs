//! The progress of a change of a tenant's regions, and what earlier ones have left behind.

use super::Topology;
use crate::{Origin, RegionId, Tenant, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residence {
    /// The epoch of the topology in which the tenant got its present regions, or a barrier was lifted.
    pub epoch: u64,
    /// The regions that copy the tenant, and serve it to nobody yet.
    pub filling: BTreeSet<RegionId>,
    /// The regions that serve the tenant no more, and have not confirmed that they have erased it.
    pub leaving: BTreeSet<RegionId>,
    /// The present regions that got the tenant as a copy.
    pub added: BTreeSet<RegionId>,
    /// The regions that have ever left the tenant. Their audit logs still have values of its records.
    pub former: BTreeSet<RegionId>,
    /// The changes before the barrier of the last move. Their content may be in no change log any more.
    pub cut: VersionVector,
    /// The move in progress, until its commit.
    pub moving: Option<Move>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The epoch in which it began.
    pub id: u64,
    /// The coming regions, the home first.
    pub to: Vec<RegionId>,
    /// Set once the new regions are filled.
    pub barrier: Option<Barrier>,
}

/// The point from which the old regions defer the writes that the new list of regions would make wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// The epoch in which it was decided. Any later [`Residence::epoch`] lifts it.
    pub epoch: u64,
    pub at_ms: u64,
}

impl Topology {
    /// Returns the delay of a tenant's writes, while they would outpace its copy.
    pub fn write_delay_ms(&self, tenant: TenantId) -> Option<u64> {
        let (_, delay_ms) = self.extension.slowed.filter(|(slowed, _)| *slowed == tenant)?;
        self.residences.get(&tenant)?.moving.as_ref().filter(|moving| moving.barrier.is_none()).map(|_| delay_ms)
    }

    /// Returns whether a region gets the content of a tenant's changes.
    pub fn receives(&self, tenant: &Tenant, region: RegionId) -> bool {
        tenant.allows(region) || self.residences.get(&tenant.id).is_some_and(|moving| moving.filling.contains(&region))
    }

    /// Returns whether a region has, gets or once had a tenant's data.
    pub fn has_hosted(&self, tenant: &Tenant, region: RegionId) -> bool {
        self.receives(tenant, region) || self.residences.get(&tenant.id).is_some_and(|of| of.former.contains(&region))
    }

    /// Returns whether a change precedes the tenant's last move. A region that copies the tenant needs only its header,
    /// and no change log may have more.
    pub fn precedes_move(&self, tenant: TenantId, origin: Origin, sequence: u64) -> bool {
        self.residences.get(&tenant).is_some_and(|residence| sequence <= residence.cut.get(origin))
    }
}
