//! The plan of a tenant's move, and the reasons that forbid one.
//!
//! Invariant: no move is planned out of a region while the tenant is under a legal hold, or into one that its open
//! agreement does not name.

use crate::plan::{ChangePlan, ClusterFacts, FILL_PERCENT_MAX, PlanError, format_size};
use machine::control::erasure::ErasureScope;
use model::{RegionId, Tenant, TenantId, Topology};
use std::collections::BTreeSet;

pub(super) fn region_names(topology: &Topology, regions: &[RegionId]) -> String {
    regions.iter().map(|region| topology.region_name(*region)).collect::<Vec<_>>().join(", ")
}

/// Returns the `regions` that are not in `others`.
pub(super) fn difference(regions: &[RegionId], others: &[RegionId]) -> Vec<RegionId> {
    regions.iter().copied().filter(|region| !others.contains(region)).collect()
}

pub(crate) fn plan(
    facts: ClusterFacts<'_>,
    tenant: TenantId,
    target_regions: &[RegionId],
) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let owner = facts.control.tenants.get(&tenant).ok_or("there is no such tenant")?;
    check_move(facts, owner, target_regions)?;
    let added = difference(target_regions, &owner.allowed_regions);
    let leaving = difference(&owner.allowed_regions, target_regions);
    let mut plan = ChangePlan::new(
        format!("move tenant {} to {}", owner.name, region_names(topology, target_regions)),
        topology.next(),
    );
    if owner.allowed_regions.is_empty() {
        plan.steps.push(format!("the tenant is served in {} at once", region_names(topology, target_regions)));
        plan.warnings.push("all regions of the tenant are lost: it starts without records".into());
        return Ok(plan);
    }
    let size_bytes = partition_bytes(facts, owner);
    for region in &added {
        plan.copy_bytes += check_disks(facts, tenant, *region, size_bytes)?;
        plan.steps.push(format!("region {} copies at most {}", topology.region_name(*region), format_size(size_bytes)));
    }
    plan.steps.push("strong tables and counters with a minimum wait for a moment, while the regions hand over".into());
    if let Some(home) = target_regions.first().filter(|home| owner.allowed_regions.first() != Some(*home)) {
        plan.steps.push(format!("region {} becomes the home", topology.region_name(*home)));
    }
    if !leaving.is_empty() {
        let leaving = region_names(topology, &leaving);
        plan.steps
            .push(format!("its other regions get all its recordings first, and a backup if {leaving} has backups"));
        plan.warnings
            .push(format!("events of the tenant that sources in {leaving} take afterwards become dead letters"));
        plan.steps.push(format!("the tenant is refused and erased in {leaving}: its clients need another region"));
        plan.warnings.push(format!(
            "in {leaving}, the audit log keeps the tenant's entries with old and new values, and backups and received \
             events keep its data, until they expire"
        ));
    }
    Ok(plan)
}

fn check_move(facts: ClusterFacts<'_>, owner: &Tenant, target_regions: &[RegionId]) -> Result<(), PlanError> {
    let topology = facts.topology;
    if owner.id == TenantId::PLATFORM {
        return Err("the platform's own tenant is in all regions".into());
    }
    if target_regions.is_empty() || target_regions.iter().collect::<BTreeSet<_>>().len() < target_regions.len() {
        return Err("name at least one region, and each only once".into());
    }
    if target_regions.len() < 2
        && facts.control.safeguard(owner.id, model::register::safeguard::RECOVERY_POINT).is_some()
    {
        return Err("the tenant enforces its recovery point, so it could not write in one region alone".into());
    }
    if owner.allowed_regions == target_regions {
        return Err(format!("the tenant is in {} already", region_names(topology, target_regions)));
    }
    let group = topology.partition_group(owner.id.partition(topology.cluster.partitions));
    for region in owner.allowed_regions.iter().chain(target_regions) {
        let name = topology.region_name(*region);
        if !topology.is_serving(*region) {
            return Err(format!("region {name} does not serve: it joins, leaves, is fenced or is gone"));
        }
        if facts.survey.leader(topology, *region, group).is_none() {
            return Err(format!("region {name} cannot be reached, or has no majority"));
        }
    }
    // Regions that come or leave take part in an open erasure of records.
    for (id, erasure) in facts.control.erasures.iter().filter(|(_, erasure)| erasure.tenant == owner.id) {
        if erasure.ended_ms.is_none() && erasure.subject == ErasureScope::Tenant {
            return Err(format!("the tenant is deleted, and its erasure {id} has not ended: restore it first"));
        }
    }
    move_blocker(facts, owner, target_regions).map_or(Ok(()), Err)
}

/// Returns a reason against a move that can also arise while it runs.
pub(super) fn move_blocker(facts: ClusterFacts<'_>, owner: &Tenant, target_regions: &[RegionId]) -> Option<PlanError> {
    let control = facts.control;
    let topology = facts.topology;
    if let Some(agreement) = control.agreement(owner.id).filter(|agreement| agreement.is_open()) {
        let mut added =
            difference(target_regions, &owner.allowed_regions).into_iter().map(|region| topology.region_name(region));
        if let Some(name) = added.find(|name| agreement.list("regions").all(|listed| listed != name.as_str())) {
            return Some(format!("the tenant's processing agreement does not name region {name}"));
        }
    }
    let leaves_region = !difference(&owner.allowed_regions, target_regions).is_empty();
    if let Some(reason) = control.retention.holds.get(&owner.id).filter(|_| leaves_region) {
        return Some(format!("the tenant is under a legal hold ({reason}), so no region may erase it"));
    }
    if let Some(table) = control.incomplete_tables(owner, &owner.allowed_regions).next() {
        return Some(format!("a region lacks the data of {}: see `holdfast cluster status`", table.name));
    }
    control
        .running_copies(owner.id)
        .next()
        .map(|(table, _)| format!("the copy into table {} has not ended", table.name))
}

/// Returns the size of the tenant's partition, which other tenants may share.
fn partition_bytes(facts: ClusterFacts<'_>, owner: &Tenant) -> u64 {
    let partition = owner.id.partition(facts.topology.cluster.partitions);
    let size_in = |region: &RegionId| facts.survey.partition_bytes(facts.topology, *region).get(&partition).copied();
    owner.allowed_regions.iter().filter_map(size_in).max().unwrap_or(0)
}

/// Returns the bytes that the nodes of a region get together.
fn check_disks(facts: ClusterFacts<'_>, tenant: TenantId, region: RegionId, size_bytes: u64) -> Result<u64, PlanError> {
    let topology = facts.topology;
    let nodes =
        topology.target_members(region, topology.partition_group(tenant.partition(topology.cluster.partitions)));
    for node in &nodes {
        let free = facts.survey.0.get(node).and_then(|report| report.free_bytes);
        if let Some(free) = free.filter(|free| size_bytes > free / 100 * FILL_PERCENT_MAX) {
            let name = topology.node_name(*node);
            return Err(format!(
                "{name} would get {}, and has only {} free",
                format_size(size_bytes),
                format_size(free)
            ));
        }
    }
    Ok(size_bytes * nodes.len() as u64)
}
