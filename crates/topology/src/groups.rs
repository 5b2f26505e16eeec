//! Adds empty data groups to all regions. A rebalance then moves partitions into them.
//!
//! Invariant: the number of groups only grows, and only while all regions serve and all groups match the layout.

use crate::placement::{active_nodes, refill_voters};
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, region_waits};
use model::topology::{GROUPS_MAX, REPLICATION_FACTOR};
use model::{GroupId, Topology};

fn groups_max(topology: &Topology) -> u16 {
    GROUPS_MAX.min(topology.cluster.partitions)
}

/// Returns the number of groups with which the largest region can be even: one for each node, and the home group.
pub(crate) fn target_group_count(topology: &Topology) -> u16 {
    let sizes = topology.cluster.regions.iter().map(|region| active_nodes(topology, region.id).len());
    sizes
        .filter(|nodes| *nodes > REPLICATION_FACTOR)
        .max()
        .map_or(1, |nodes| groups_max(topology).min(nodes as u16 + 1))
}

pub(crate) fn plan(facts: ClusterFacts<'_>, total: u16) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let mut next = facts.topology.next();
    if total <= topology.group_count() || total > groups_max(topology) {
        return Err(format!(
            "the cluster has {} groups, and can grow to {}",
            topology.group_count(),
            groups_max(topology)
        ));
    }
    if let Some(region) = topology.regions.keys().next() {
        return Err(format!("region {} joins, leaves or is fenced", topology.region_name(*region)));
    }
    if let Some(reason) = all_region_waits(facts).pop() {
        return Err(format!("the current groups are still changing: {reason}"));
    }
    let regions = || topology.cluster.regions.iter().map(|region| region.id);
    let added =
        || regions().flat_map(|region| (topology.group_count()..total).map(move |id| (region, GroupId::new(id))));
    next.layout.replicas.extend(added().map(|group| (group, Vec::new())));
    regions().for_each(|region| refill_voters(&mut next, facts.survey, region, None));
    for group in added() {
        next.extension.founders.insert(group, next.layout.replicas[&group].iter().copied().collect());
    }
    assert!(next.group_count() >= topology.group_count(), "the number of groups shrinks");
    let mut plan = ChangePlan::new(format!("grow to {total} groups"), next);
    plan.warnings.push("groups are never removed, and get records with the next rebalance".into());
    Ok(plan)
}

pub(crate) fn step(facts: ClusterFacts<'_>) -> ChangeStep {
    ChangeStep::wait_or(all_region_waits(facts), || {
        let mut next = facts.topology.next();
        next.extension.founders.clear();
        ChangeStep::finish(next)
    })
}

fn all_region_waits(facts: ClusterFacts<'_>) -> Vec<String> {
    facts.topology.cluster.regions.iter().flat_map(|region| region_waits(facts, region.id)).collect()
}
