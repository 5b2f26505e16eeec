//! Stores the topology. Its next version is computed elsewhere.
//!
//! Invariant: an update takes effect only if its epoch is the current one plus one, and it leaves no tenant in a region
//! that the cluster lacks.

use super::state::{ControlOutcome, ControlState, put_tenant};
use super::{erasure, platform};
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::{RegionId, Tenant, TenantId, Topology};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const ROW_KEY: &[u8] = b"T";

/// The next topology, and what changes with it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopologyUpdate {
    pub topology: Topology,
    /// The new regions of tenants, the home first.
    pub tenants: BTreeMap<TenantId, Vec<RegionId>>,
    /// The request in words, if a second person may have to approve it. It is the same in each repetition.
    pub effects: Vec<String>,
}

impl From<Topology> for TopologyUpdate {
    fn from(topology: Topology) -> Self {
        Self { topology, tenants: BTreeMap::new(), effects: Vec::new() }
    }
}

pub(super) fn replace(
    control: &mut ControlState,
    view: &mut StateView,
    update: TopologyUpdate,
    now_ms: u64,
) -> ControlOutcome {
    let TopologyUpdate { topology, tenants, .. } = update;
    if topology.epoch != control.topology.epoch + 1 {
        return ControlOutcome::Exists;
    }
    // A tenant may have been created since the update was computed.
    let exists = |region: &RegionId| topology.cluster.region(*region).is_some();
    let is_stranded = |tenant: &&Arc<Tenant>| {
        tenant.id != TenantId::PLATFORM
            && !tenants.get(&tenant.id).unwrap_or(&tenant.allowed_regions).iter().all(exists)
    };
    if let Some(tenant) = control.tenants.values().find(is_stranded) {
        return ControlOutcome::Invalid(format!("tenant {} would be left in a region that is gone", tenant.name));
    }
    for (id, allowed_regions) in tenants {
        if let Some(old) = control.tenants.get(&id).filter(|_| id != TenantId::PLATFORM).cloned() {
            put_tenant(control, view, Tenant { allowed_regions, ..Tenant::clone(&old) });
        }
    }
    super::rotation::exempt_new_nodes(control, view, &topology);
    view.put(keys::DATA, ROW_KEY, encode(&topology));
    control.set_topology(topology);
    erasure::end_all_complete(control, view, now_ms);
    ControlOutcome::Done
}

impl ControlState {
    /// Returns whether the cluster changes its topology by itself.
    pub fn is_healing_enabled(&self) -> bool {
        self.topology.extension.healing.is_enabled.unwrap_or(self.heals_by_default)
    }

    /// Sets the topology, and with it the regions of the platform's own tenant.
    pub(super) fn set_topology(&mut self, topology: Topology) {
        self.insert_tenant(platform::platform_tenant(&topology.cluster));
        self.topology = Arc::new(topology);
    }
}
