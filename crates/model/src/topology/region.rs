//! The states of regions, and the record of removed ones.
//!
//! Invariant: a change counts as lost only if its region was forgotten and it is beyond the cut of every region of its
//! tenant.

use super::Topology;
use crate::{NodeId, Origin, PartitionId, RegionId, Tenant, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// For each other region and partition, the changes that it had received when it stopped pulling from a fenced region.
pub type Cuts = BTreeMap<RegionId, BTreeMap<PartitionId, VersionVector>>;

/// The state of a region that is not serving. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionState {
    /// It fetches the platform's data, and serves no client yet. Its first node has created its groups.
    Joining { founder: NodeId },
    /// No other region takes changes from it.
    Fenced { at_ms: u64, cuts: Cuts },
    /// It serves no client any more, and hands its last changes over.
    Leaving,
}

/// A region that was removed or forgotten. Its id and name are never used again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerRegion {
    pub name: String,
    pub removed_ms: u64,
    /// The cuts of a region that was forgotten; `None` if it was removed with all its changes handed over.
    pub cuts: Option<Cuts>,
}

/// The known losses of a region that was fenced. They are a lower bound, because a change that reached no other region
/// leaves no trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionLosses {
    pub fenced_ms: u64,
    /// The time of its last change that reached another region.
    pub last_replicated_ms: Option<u64>,
    pub missing: BTreeMap<TenantId, MissingChanges>,
    /// The tenants that had no other region.
    pub unreplicated_tenants: BTreeSet<TenantId>,
    /// The number of changes beyond the cut that the region delivered after it returned; `None` until then.
    pub late_changes: Option<u64>,
}

/// The changes of a tenant of which the other regions have only headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingChanges {
    pub count: u64,
    pub first_ms: u64,
    pub last_ms: u64,
}

/// Returns whether a change is beyond the cuts of all regions of its tenant, so that none of them has its content.
pub fn is_beyond_cuts(cuts: &Cuts, tenant: &Tenant, partition: PartitionId, origin: Origin, sequence: u64) -> bool {
    let vectors = tenant.allowed_regions.iter().filter_map(|region| cuts.get(region)?.get(&partition));
    vectors.map(|vector| vector.get(origin)).all(|last| last < sequence)
}

impl Topology {
    /// Returns whether a region is in the cluster, and neither joins, leaves nor is fenced.
    pub fn is_serving(&self, region: RegionId) -> bool {
        !self.regions.contains_key(&region) && self.cluster.region(region).is_some()
    }

    /// Returns whether other regions take changes and commands directly from a region.
    pub fn is_replication_source(&self, region: RegionId) -> bool {
        self.cluster.region(region).is_some() && !matches!(self.regions.get(&region), Some(RegionState::Fenced { .. }))
    }

    /// Returns whether the content of a change of a forgotten region has reached no other region of its tenant. All
    /// regions then go on with its header alone.
    pub fn is_change_lost(&self, tenant: &Tenant, partition: PartitionId, origin: Origin, sequence: u64) -> bool {
        let Some(FormerRegion { cuts: Some(cuts), .. }) = self.former_regions.get(&origin.region) else { return false };
        is_beyond_cuts(cuts, tenant, partition, origin, sequence)
    }
}
