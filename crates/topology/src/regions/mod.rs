//! The changes of regions: a new one catches up, a lost one is fenced and then forgotten, a running one is removed.

mod cut;
mod fence;
mod forget;
mod losses;
mod positions;
mod remove;
mod roster;
#[cfg(test)]
mod tests;

pub(crate) use losses::router;

use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, format_size};
use crate::service::TopologyService;
use machine::control::topology::TopologyUpdate;
use model::topology::{ChangeKind, RunningChange};
use model::{PartitionId, RegionId};
use replica::call::CallRegistry;
use std::sync::Arc;

const NOT_A_REGION_CHANGE: &str = "not a change of a region";

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    positions::register(calls, service);
    cut::register(calls, &service.node);
    remove::register(calls, &service.node);
}

pub(crate) fn plan(facts: ClusterFacts<'_>, change: &ChangeKind) -> Result<ChangePlan, PlanError> {
    match *change {
        ChangeKind::FenceRegion(region) => fence::plan(facts, region),
        ChangeKind::UnfenceRegion(region) => fence::plan_unfence(facts, region),
        ChangeKind::ForgetRegion { region, accepts_loss } => forget::plan(facts, region, accepts_loss),
        ChangeKind::RemoveRegion(region) => remove::plan(facts, region),
        _ => Err(NOT_A_REGION_CHANGE.into()),
    }
}

pub(crate) async fn step(service: &TopologyService, facts: ClusterFacts<'_>, running: &RunningChange) -> ChangeStep {
    let step = match running.change {
        ChangeKind::FenceRegion(region) => fence::step(service, facts, running, region).await,
        ChangeKind::UnfenceRegion(region) => fence::step_unfence(service, facts, running, region).await,
        ChangeKind::ForgetRegion { region, .. } => forget::step(service, facts, running, region).await,
        ChangeKind::RemoveRegion(region) => remove::step(service, facts, region).await,
        _ => Err(vec![NOT_A_REGION_CHANGE.into()]),
    };
    step.unwrap_or_else(ChangeStep::Wait)
}

pub(crate) fn cancel(facts: ClusterFacts<'_>, running: &RunningChange) -> Result<TopologyUpdate, PlanError> {
    match running.change {
        ChangeKind::FenceRegion(region) => Ok(fence::cancel(facts, running, region).into()),
        ChangeKind::UnfenceRegion(region) => Ok(fence::cancel_unfence(facts, running, region).into()),
        // A forgotten region stays forgotten. The others go on exchanging its changes by themselves.
        ChangeKind::ForgetRegion { .. } => Ok(facts.topology.next().into()),
        ChangeKind::RemoveRegion(region) => remove::cancel(facts, running, region),
        _ => Err(NOT_A_REGION_CHANGE.into()),
    }
}

/// Returns what a new region has to do before it serves. Its goal is what each other region had when their link began,
/// so it gets there under any load.
pub(crate) async fn catch_up_waits(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
) -> Vec<String> {
    let topology = facts.topology;
    let name = facts.topology.region_name(region);
    let groups = match positions::fetch_groups(service, facts, region, None).await {
        Ok(groups) => groups,
        Err(waiting) => return waiting,
    };
    // A node that does not know the region would purge tombstones that it has not seen.
    let sources = roster::other_serving_regions(topology, region);
    let mut waiting = roster::outdated_node_waits(facts, region);
    let is_in_place = |partition: &PartitionId| {
        groups.get(&topology.partition_group(*partition)).is_some_and(|group| group.vectors.contains_key(partition))
    };
    let misplaced =
        (0..topology.cluster.partitions).map(PartitionId::new).filter(|partition| !is_in_place(partition)).count();
    waiting.extend((misplaced > 0).then(|| format!("region {name} has yet to put {misplaced} partitions in place")));
    for (id, group) in &groups {
        let changes: u64 = group.vectors.values().flat_map(|vector| vector.iter()).map(|(_, last)| last).sum();
        let progress = format!("{changes} changes, {}", format_size(facts.survey.group_bytes(topology, region, *id)));
        for source in sources.iter().filter(|source| !group.caught_up.contains(*source)) {
            let source = topology.region_name(*source);
            waiting.push(format!("group {} of {name} catches up with {source} (it has {progress})", id.get()));
        }
    }
    waiting
}
