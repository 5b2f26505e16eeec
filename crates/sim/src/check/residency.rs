//! Checks data residency while a tenant's regions change.
//!
//! Invariant: a tenant's values are sent only to regions that have the tenant, copy it or still have to erase it. A
//! region that the tenant has left retains them only in its audit log.

use super::evidence::{Violations, all_rows};
use crate::monitor::{TenantInRegion, contains_tenant_value};
use crate::setup::{self, TENANTS};
use crate::world::SimWorld;
use machine::keys::{self, KEYSPACES};
use model::{RegionId, Topology};
use replica::Node;
use std::collections::BTreeSet;
use std::time::Duration;
use storage::Keyspace;
use tokio::time::Instant;

/// The time for which a message may still be in flight after all nodes have learned that a tenant has left a region.
pub const IN_FLIGHT_MAX: Duration = Duration::from_secs(4);

#[derive(Default)]
pub struct ResidencyChecker {
    /// The regions that were ever permitted to have a tenant.
    permitted: BTreeSet<TenantInRegion>,
}

/// Returns whether a region has a tenant, copies it or still has to erase it, as far as a node knows.
fn is_permitted(node: &Node, tenant: &str, region: RegionId) -> bool {
    let control = node.control();
    let Some(tenant) = control.tenant(tenant) else { return false };
    let is_moving = |topology: &Topology| {
        let residence = topology.residences.get(&tenant.id);
        residence.is_some_and(|residence| residence.filling.contains(&region) || residence.leaving.contains(&region))
    };
    tenant.allows_region(region) || is_moving(&control.topology) || is_moving(&node.topology())
}

impl ResidencyChecker {
    /// Updates the values that the monitor looks for, and reports those that it has found in messages.
    // Invariant (tenants): Content reaches only permitted regions, also while they change.
    pub fn content_reaches_only_permitted_regions(&mut self, world: &SimWorld, violations: &mut Violations) {
        let Some(monitor) = &world.monitor else { return };
        let mut forbidden = monitor.forbidden_since.lock();
        let are_all_up = world.running_nodes().count() == world.node_ids().len();
        for placement in world.regions().into_iter().flat_map(|region| TENANTS.map(|tenant| (region, tenant.name))) {
            if world.running_nodes().any(|node| is_permitted(&node, placement.1, setup::region_id(placement.0))) {
                forbidden.remove(&placement);
                self.permitted.insert(placement);
            } else if are_all_up {
                let grace = if self.permitted.contains(&placement) { IN_FLIGHT_MAX } else { Duration::ZERO };
                forbidden.entry(placement).or_insert(Instant::now() + grace);
            }
        }
        for (placement, (from, to)) in std::mem::take(&mut *monitor.suspect_messages.lock()) {
            if forbidden.contains_key(&placement) {
                let tenant = placement.1;
                let region = reference::topology::region_name(placement.0);
                violations
                    .push(format!("residency: {from} has sent values of {tenant} to {to}, and {region} may have none"));
            }
        }
    }

    /// Checks that no node outside a tenant's regions stores the tenant's values. A region that the tenant has left may
    /// keep them in its audit log.
    // Invariant (erasure): A region that a tenant has left keeps its values only in the audit log.
    pub fn no_values_remain_in_forbidden_regions(&self, world: &SimWorld, violations: &mut Violations) {
        for (node, tenant) in world.running_nodes().flat_map(|node| TENANTS.map(|tenant| (node.clone(), tenant.name))) {
            if node.control().tenant(tenant).is_some_and(|tenant| tenant.allows_region(node.region.id)) {
                continue;
            }
            let has_left = self.permitted.contains(&(setup::region_position(node.region.id), tenant));
            let keyspaces = (0..).map(Keyspace).zip(KEYSPACES);
            for (keyspace, name) in keyspaces.filter(|(keyspace, _)| !has_left || *keyspace != keys::AUDIT_DETAIL) {
                for (group, data) in node.data_groups.iter() {
                    let stored_rows = all_rows(&*data.machine.read_store(), keyspace);
                    if let Some((key, _)) = stored_rows.iter().find(|(_, value)| contains_tenant_value(tenant, value)) {
                        let node = &node.local.name;
                        let key = key.escape_ascii();
                        violations
                            .push(format!("residency: {node} has a value of {tenant} in {group} '{name}' under {key}"));
                    }
                }
            }
        }
    }
}
