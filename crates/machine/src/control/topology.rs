//! Stores the topology. Its next version is computed elsewhere.
//!
//! Invariant: an update takes effect only if its epoch is the current one plus one, and it leaves no tenant in a region
//! that the cluster lacks.

use super::state::{Control, ControlOutcome, put_tenant};
use super::{erasure, platform};
use crate::keys;
use crate::view::View;
use model::codec::encode;
use model::{RegionId, Tenant, TenantId, Topology};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const ROW: &[u8] = b"T";

/// The next topology, and what changes with it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Update {
    pub topology: Topology,
    /// The new regions of tenants, the home first.
    pub tenants: BTreeMap<TenantId, Vec<RegionId>>,
    /// The request in words, if a second person may have to approve it. It is the same in each repetition.
    pub effects: Vec<String>,
}

impl From<Topology> for Update {
    fn from(topology: Topology) -> Self {
        Self { topology, tenants: BTreeMap::new(), effects: Vec::new() }
    }
}

pub(super) fn replace(control: &mut Control, view: &mut View, update: Update, now_ms: u64) -> ControlOutcome {
    let Update { topology, tenants, .. } = update;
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
    super::rotation::exempt(control, view, &topology);
    view.put(keys::DATA, ROW, encode(&topology));
    control.set_topology(topology);
    erasure::end_complete(control, view, now_ms);
    ControlOutcome::Noted
}

impl Control {
    /// Returns whether the cluster changes its topology by itself.
    pub fn heals(&self) -> bool {
        self.topology.extension.healing.is_enabled.unwrap_or(self.heals_by_default)
    }

    /// Sets the topology, and with it the regions of the platform's own tenant.
    pub(super) fn set_topology(&mut self, topology: Topology) {
        self.insert_tenant(platform::tenant(&topology.cluster));
        self.topology = Arc::new(topology);
    }
}
