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

use crate::manager::Manager;
use crate::plan::{Facts, Plan, Refusal, Step, size};
use machine::control::topology::TopologyUpdate;
use model::topology::{ChangeKind, RunningChange};
use model::{PartitionId, RegionId};
use replica::call::CallRegistry;
use std::sync::Arc;

const OTHER_CHANGE: &str = "not a change of a region";

pub(crate) fn register(calls: &mut CallRegistry, manager: &Arc<Manager>) {
    positions::register(calls, manager);
    cut::register(calls, &manager.node);
    remove::register(calls, &manager.node);
}

pub(crate) fn plan(facts: Facts<'_>, change: &ChangeKind) -> Result<Plan, Refusal> {
    match *change {
        ChangeKind::FenceRegion(region) => fence::plan(facts, region),
        ChangeKind::UnfenceRegion(region) => fence::plan_return(facts, region),
        ChangeKind::ForgetRegion { region, accepts_loss } => forget::plan(facts, region, accepts_loss),
        ChangeKind::RemoveRegion(region) => remove::plan(facts, region),
        _ => Err(OTHER_CHANGE.into()),
    }
}

pub(crate) async fn step(manager: &Manager, facts: Facts<'_>, running: &RunningChange) -> Step {
    let step = match running.change {
        ChangeKind::FenceRegion(region) => fence::step(manager, facts, running, region).await,
        ChangeKind::UnfenceRegion(region) => fence::step_return(manager, facts, running, region).await,
        ChangeKind::ForgetRegion { region, .. } => forget::step(manager, facts, running, region).await,
        ChangeKind::RemoveRegion(region) => remove::step(manager, facts, region).await,
        _ => Err(vec![OTHER_CHANGE.into()]),
    };
    step.unwrap_or_else(Step::Wait)
}

pub(crate) fn cancel(facts: Facts<'_>, running: &RunningChange) -> Result<TopologyUpdate, Refusal> {
    match running.change {
        ChangeKind::FenceRegion(region) => Ok(fence::cancel(facts, running, region).into()),
        ChangeKind::UnfenceRegion(region) => Ok(fence::cancel_return(facts, running, region).into()),
        // A forgotten region stays forgotten. The others go on exchanging its changes by themselves.
        ChangeKind::ForgetRegion { .. } => Ok(facts.topology.next().into()),
        ChangeKind::RemoveRegion(region) => remove::cancel(facts, running, region),
        _ => Err(OTHER_CHANGE.into()),
    }
}

/// Returns what a new region has to do before it serves. Its goal is what each other region had when their link began,
/// so it gets there under any load.
pub(crate) async fn lacking(manager: &Manager, facts: Facts<'_>, region: RegionId) -> Vec<String> {
    let topology = facts.topology;
    let name = facts.topology.region_name(region);
    let groups = match positions::of_groups(manager, facts, region, None).await {
        Ok(groups) => groups,
        Err(waiting) => return waiting,
    };
    // A node that does not know the region would purge tombstones that it has not seen.
    let sources = roster::others(topology, region);
    let mut waiting = roster::unaware(facts, region);
    let is_in_place = |one: &PartitionId| {
        groups.get(&topology.partition_group(*one)).is_some_and(|group| group.vectors.contains_key(one))
    };
    let misplaced = (0..topology.cluster.partitions).map(PartitionId::new).filter(|one| !is_in_place(one)).count();
    waiting.extend((misplaced > 0).then(|| format!("region {name} has yet to put {misplaced} partitions in place")));
    for (id, group) in &groups {
        let changes: u64 = group.vectors.values().flat_map(|vector| vector.iter()).map(|(_, last)| last).sum();
        let has = format!("{changes} changes, {}", size(facts.survey.group_bytes(topology, region, *id)));
        for source in sources.iter().filter(|source| !group.caught_up.contains(*source)) {
            let source = topology.region_name(*source);
            waiting.push(format!("group {} of {name} catches up with {source} (it has {has})", id.get()));
        }
    }
    waiting
}
