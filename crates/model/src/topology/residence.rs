//! The progress of a tenant's move between regions, and the state that earlier moves have left.
//!
//! Invariant: a region receives the content of a tenant's changes only if the tenant allows that region, or a move is
//! filling it.

use super::Topology;
use crate::{Origin, RegionId, Tenant, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residence {
    /// The topology epoch in which the tenant got its current regions, or a barrier was lifted.
    pub epoch: u64,
    /// The regions that are copying the tenant, and do not serve it yet.
    pub filling: BTreeSet<RegionId>,
    /// The regions that no longer serve the tenant, and have not yet confirmed its erasure.
    pub leaving: BTreeSet<RegionId>,
    /// The current regions that received the tenant by a move.
    pub added: BTreeSet<RegionId>,
    /// The regions that have ever left the tenant. Their audit logs still have values of its records.
    pub former: BTreeSet<RegionId>,
    /// The changes before the barrier of the last move. Their content may be in no change log any more.
    pub cut: VersionVector,
    /// The move in progress, until its commit.
    pub moving: Option<TenantMove>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantMove {
    /// The epoch in which the move started.
    pub id: u64,
    /// The target regions, the home region first.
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
        let (_, delay_ms) = self.extension.throttled_tenant.filter(|(throttled, _)| *throttled == tenant)?;
        self.residences.get(&tenant)?.moving.as_ref().filter(|moving| moving.barrier.is_none()).map(|_| delay_ms)
    }

    /// Returns whether a region gets the content of a tenant's changes.
    pub fn replicates_to(&self, tenant: &Tenant, region: RegionId) -> bool {
        tenant.allows_region(region)
            || self.residences.get(&tenant.id).is_some_and(|residence| residence.filling.contains(&region))
    }

    /// Returns whether a region has, gets or once had a tenant's data.
    pub fn has_hosted(&self, tenant: &Tenant, region: RegionId) -> bool {
        self.replicates_to(tenant, region)
            || self.residences.get(&tenant.id).is_some_and(|residence| residence.former.contains(&region))
    }

    /// Returns whether a change precedes the tenant's last move. A region that copies the tenant needs only the header
    /// of such a change, and its content may no longer be in any change log.
    pub fn precedes_move(&self, tenant: TenantId, origin: Origin, sequence: u64) -> bool {
        self.residences.get(&tenant).is_some_and(|residence| sequence <= residence.cut.get(origin))
    }
}
