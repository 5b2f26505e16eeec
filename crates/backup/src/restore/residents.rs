//! Compares the tenants in a region's backups with those that the cluster has in that region.
//!
//! The regions of a tenant may have changed since the backups. A region does not notice that by itself: it would keep
//! records that it may not have, or serve a tenant without its earlier records.

use machine::control::Control;
use machine::control::destroy::Discarded;
use model::{RegionId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The tenants of a region at the restored moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Residents {
    region: RegionId,
    /// The tenants of which it may have had records.
    stored: BTreeSet<TenantId>,
    /// The tenants that it did not serve.
    lacking: BTreeSet<TenantId>,
}

impl Residents {
    pub(super) fn of(control: &Control, region: RegionId) -> Self {
        let stored = control.tenants.keys().copied().filter(|tenant| may_store(control, *tenant, region));
        let lacking = control.tenants.values().filter(|tenant| !tenant.allows(region)).map(|tenant| tenant.id);
        Self { region, stored: stored.collect(), lacking: lacking.collect() }
    }

    /// Returns why the region's data does not fit a control plane, if it does not.
    pub(super) fn misfit(&self, control: &Control) -> Option<String> {
        control.topology.residences.keys().find_map(|id| {
            let tenant = control.tenants.get(id).filter(|_| !control.is_destroyed(Discarded::Tenant(*id)))?;
            let change = if self.lacking.contains(id) && tenant.allows(self.region) {
                "entered"
            } else if self.stored.contains(id) && !may_store(control, *id, self.region) {
                "left"
            } else {
                return None;
            };
            Some(format!(
                "tenant {} has {change} this region since these backups: restore all regions to a moment that all \
                 their backups reach, or empty this data folder to go on without these backups",
                tenant.name
            ))
        })
    }
}

/// Returns whether a region has a tenant, is copying it, or has yet to erase it.
fn may_store(control: &Control, id: TenantId, region: RegionId) -> bool {
    control.tenants.get(&id).is_some_and(|tenant| control.topology.receives(tenant, region))
        || control.topology.residences.get(&id).is_some_and(|residence| residence.leaving.contains(&region))
}
