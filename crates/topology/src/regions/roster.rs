//! Queries about a region's nodes and tenants, and its removal from the topology. Nothing here does input or output.
//!
//! Invariant: one update removes a region from the cluster, the layout and the regions of all tenants.

use crate::nodes::remove_from_topology;
use crate::plan::{ClusterFacts, PlanError};
use machine::control::ControlState;
use machine::control::erasure::ErasureScope;
use machine::control::topology::TopologyUpdate;
use model::topology::{Cuts, FormerRegion, RegionState};
use model::{NodeId, RegionId, Tenant, TenantId, Topology};
use std::collections::BTreeMap;

/// The number of tenants that a message names.
const NAMES_MAX: usize = 20;

/// Returns the name of a region that is in the cluster.
pub(super) fn member_region_name(topology: &Topology, region: RegionId) -> Result<String, PlanError> {
    let name = topology.region_name(region);
    topology.cluster.region(region).map(|_| name.clone()).ok_or(format!("region {name} is not in the cluster"))
}

/// Returns the other regions that serve.
pub(super) fn other_serving_regions(topology: &Topology, region: RegionId) -> Vec<RegionId> {
    let regions = topology.cluster.regions.iter().map(|other| other.id);
    regions.filter(|other| *other != region && topology.is_serving(*other)).collect()
}

/// Returns the other regions that are fenced.
pub(super) fn other_fenced_regions(topology: &Topology, region: RegionId) -> Vec<RegionId> {
    topology
        .regions
        .keys()
        .copied()
        .filter(|other| *other != region && !topology.is_replication_source(*other))
        .collect()
}

/// Returns the time of a region's fence, and its cuts. They are empty until the fence is complete.
pub(super) fn region_fence(topology: &Topology, region: RegionId) -> Option<(u64, &Cuts)> {
    match topology.regions.get(&region)? {
        RegionState::Fenced { at_ms, cuts } => Some((*at_ms, cuts)),
        RegionState::Joining { .. } | RegionState::Leaving => None,
    }
}

/// Returns a node of a region that responds.
pub(super) fn any_reachable_node(facts: ClusterFacts<'_>, region: RegionId) -> Option<NodeId> {
    facts.topology.nodes_in(region).into_iter().find(|node| facts.survey.is_reachable(*node))
}

pub(super) fn require_all_nodes(facts: ClusterFacts<'_>, region: RegionId) -> Result<(), PlanError> {
    match facts.topology.nodes_in(region).into_iter().find(|node| !facts.survey.is_reachable(*node)) {
        Some(node) => {
            Err(format!("{} does not respond: start it, or remove it as dead", facts.topology.node_name(node)))
        }
        None => Ok(()),
    }
}

/// Returns a reason to wait for each reachable node of another region that does not know the running change yet.
pub(super) fn outdated_node_waits(facts: ClusterFacts<'_>, region: RegionId) -> Vec<String> {
    let topology = facts.topology;
    let epoch = facts.topology.running.as_ref().map_or(0, |running| running.id);
    let outdated =
        facts.survey.0.iter().filter(|(id, report)| report.epoch < epoch && topology.node_region(**id) != Some(region));
    outdated.map(|(node, _)| format!("{} has not learnt of the change yet", topology.node_name(*node))).collect()
}

/// Returns the tenants with data in a region, except those of the platform, its probes and its drills.
pub(super) fn resident_tenants(control: &ControlState, region: RegionId) -> Vec<&Tenant> {
    let is_erased = |id: TenantId| {
        let mut erasures = control.erasures.values();
        erasures.any(|erasure| {
            erasure.tenant == id && erasure.subject == ErasureScope::Tenant && erasure.ended_ms.is_some()
        })
    };
    let built_in = [Some(TenantId::PLATFORM), control.probe_tenant, control.drill_tenant];
    let is_customer = |id: TenantId| !built_in.contains(&Some(id)) && !is_erased(id);
    let tenants = control.tenants.values().map(|tenant| &**tenant);
    tenants.filter(|tenant| tenant.allows_region(region) && is_customer(tenant.id)).collect()
}

/// Returns the tenants whose only copy is in a region, and the others that have their home there.
pub(super) fn dependent_tenants(control: &ControlState, region: RegionId) -> (Vec<&Tenant>, Vec<&Tenant>) {
    let homed =
        resident_tenants(control, region).into_iter().filter(|tenant| tenant.allowed_regions.first() == Some(&region));
    homed.partition(|tenant| tenant.allowed_regions.len() == 1)
}

/// Returns a warning about the tenants that enforce their recovery point, and keep only one region without this one.
pub(super) fn stopped_writes_warning(facts: ClusterFacts<'_>, region: RegionId) -> Option<String> {
    let survivors = other_serving_regions(facts.topology, region);
    let mut tenants = resident_tenants(facts.control, region);
    tenants.retain(|tenant| {
        facts.control.safeguard(tenant.id, model::register::safeguard::RECOVERY_POINT).is_some()
            && survivors.iter().filter(|other| tenant.allows_region(**other)).count() == 1
    });
    let advice = "their writes are refused until they have a second one, or close the safeguard recovery-point";
    join_tenant_names(&tenants).map(|tenant_names| {
        format!("these tenants enforce their recovery point and keep one region; {advice}: {tenant_names}")
    })
}

/// Returns the names of tenants for a message, or `None` without any.
pub(super) fn join_tenant_names(tenants: &[&Tenant]) -> Option<String> {
    let listed = tenants.iter().take(NAMES_MAX).map(|tenant| tenant.name.as_str()).collect::<Vec<_>>().join(", ");
    match tenants.len() {
        0 => None,
        1..=NAMES_MAX => Some(listed),
        count => Some(format!("{listed} and {} more", count - NAMES_MAX)),
    }
}

/// Takes a region out of the cluster and of all tenants, and keeps its record. It has cuts if it is forgotten.
pub(super) fn remove_region(facts: ClusterFacts<'_>, region: RegionId, cuts: Option<Cuts>) -> TopologyUpdate {
    let mut next = facts.topology.next();
    let name = facts.topology.region_name(region);
    for node in facts.topology.nodes_in(region) {
        remove_from_topology(&mut next, node, facts.now_ms);
    }
    next.cluster.regions.retain(|other| other.id != region);
    next.cluster.links.retain(|link| link.from != name && link.to != name);
    next.layout.replicas.retain(|(group_region, _), _| *group_region != region);
    next.regions.remove(&region);
    next.losses.remove(&region);
    next.former_regions.insert(region, FormerRegion { name, removed_ms: facts.now_ms, cuts });
    let mut tenants = BTreeMap::<TenantId, Vec<RegionId>>::new();
    for tenant in
        facts.control.tenants.values().filter(|tenant| tenant.id != TenantId::PLATFORM && tenant.allows_region(region))
    {
        tenants.insert(tenant.id, tenant.allowed_regions.iter().copied().filter(|other| *other != region).collect());
        let residence = next.residences.entry(tenant.id).or_default();
        residence.epoch = next.epoch;
        residence.former.insert(region);
    }
    for residence in next.residences.values_mut() {
        residence.filling.remove(&region);
        residence.leaving.remove(&region);
        residence.added.remove(&region);
    }
    TopologyUpdate { tenants, ..TopologyUpdate::from(next) }
}
