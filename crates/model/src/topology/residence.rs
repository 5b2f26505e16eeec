//! The progress of a change of a tenant's regions.

use super::Topology;
use crate::{RegionId, Tenant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residence {
    /// The epoch of the topology in which the tenant got its present regions.
    pub epoch: u64,
    /// The regions that copy the tenant, and serve it to nobody yet.
    pub filling: BTreeSet<RegionId>,
    /// The regions that serve the tenant no more, and still have to erase it.
    pub leaving: BTreeSet<RegionId>,
}

impl Topology {
    /// Returns whether a region gets the content of a tenant's changes.
    pub fn receives(&self, tenant: &Tenant, region: RegionId) -> bool {
        tenant.allows(region) || self.residences.get(&tenant.id).is_some_and(|moving| moving.filling.contains(&region))
    }
}
