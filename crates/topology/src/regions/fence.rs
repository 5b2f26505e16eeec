//! Fences a region, so that the others take no more changes from it, and unfences it.
//!
//! Invariant: the last serving region is never fenced, and a region stays fenced if another one was forgotten during
//! its fence.

use super::cut::{Cut, lagging};
use super::positions::{self, Vectors, behind, furthest, made_by};
use super::roster::{self, dependants, fence_of, name_of, names, other_fenced, others, responding};
use crate::manager::Manager;
use crate::place::refill_control;
use crate::plan::{Awaited, Facts, Plan, Refusal, Step, group_waits, require};
use model::topology::{Cuts, RegionState, RunningChange};
use model::{GroupId, RegionId, Topology};

/// The time for which a fence waits for the survivors to exchange changes, and for regions that do not respond at all.
/// Two lost regions could otherwise never be fenced. Forgetting takes a new cut, of all regions that are not fenced.
const PATIENCE_MS: u64 = 60_000;

fn fenced(facts: Facts<'_>, region: RegionId, at_ms: u64) -> Topology {
    let mut next = facts.topology.next();
    next.regions.insert(region, RegionState::Fenced { at_ms, cuts: Cuts::new() });
    next.losses.remove(&region);
    refill_control(&mut next, facts.survey, None);
    next
}

pub(super) fn plan(facts: Facts<'_>, region: RegionId) -> Result<Plan, Refusal> {
    let topology = facts.topology;
    let name = name_of(facts.topology, region)?;
    let at_ms = match topology.regions.get(&region) {
        None => facts.now_ms,
        Some(RegionState::Fenced { at_ms, cuts }) if cuts.is_empty() => *at_ms,
        Some(RegionState::Fenced { .. }) => return Err(format!("region {name} is fenced already")),
        Some(_) => return Err(format!("region {name} does not serve: remove it instead")),
    };
    let survivors = others(topology, region);
    if survivors.is_empty() {
        return Err(format!("{name} is the last region that serves"));
    }
    let mut plan = Plan::new(format!("fence region {name}"), fenced(facts, region, at_ms));
    plan.steps.push(format!("all other regions stop taking changes from {name}, and sending theirs"));
    plan.steps.push(format!("they pass its changes on to each other, and record the cut of {name}"));
    let (only, homed) = dependants(facts.control, region);
    let warnings = &mut plan.warnings;
    warnings.extend(names(&only).map(|all| format!("these tenants have their only copy in {name}: {all}")));
    warnings.extend(names(&homed).map(|all| {
        format!("these tenants have their home in {name}, so their strong tables cannot be written elsewhere: {all}")
    }));
    warnings.extend(roster::stopped_writes(facts, region));
    warnings.push(format!("{name} accepts writes for as long as it runs; they stay there until it is unfenced"));
    for silent in survivors.into_iter().filter(|other| responding(facts, *other).is_none()) {
        warnings
            .push(format!("region {} does not respond, and may be left out of the cut", topology.region_name(silent)));
    }
    Ok(plan)
}

pub(super) async fn step(
    manager: &Manager,
    facts: Facts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> Awaited<Step> {
    let topology = facts.topology;
    let is_patient = facts.now_ms < running.started_ms + PATIENCE_MS;
    require(group_waits(facts, region, GroupId::CONTROL))?;
    let mut survivors = others(topology, region);
    survivors.retain(|other| is_patient || responding(facts, *other).is_some());
    let cut = Cut::take(manager, facts, region, &survivors).await?;
    if is_patient {
        require(lagging(topology, region, &cut.cuts, |survivor| cut.reachable(facts, survivor)))?;
    }
    let mut next = topology.next();
    let at_ms = fence_of(topology, region).map_or(facts.now_ms, |(at_ms, _)| at_ms);
    next.losses.insert(region, cut.losses(facts, region, at_ms));
    next.regions.insert(region, RegionState::Fenced { at_ms, cuts: cut.cuts });
    Ok(Step::finish(next))
}

pub(super) fn cancel(facts: Facts<'_>, running: &RunningChange, region: RegionId) -> Topology {
    let mut next = facts.topology.next();
    // A region without votes was fenced before this change, and only lacked its cut.
    if running.previous_layout.control.iter().any(|voter| facts.topology.node_region(*voter) == Some(region)) {
        next.regions.remove(&region);
        next.layout.control.clone_from(&running.previous_layout.control);
    }
    next
}

pub(super) fn plan_return(facts: Facts<'_>, region: RegionId) -> Result<Plan, Refusal> {
    let topology = facts.topology;
    let name = name_of(facts.topology, region)?;
    let (at_ms, _) = fence_of(topology, region).ok_or(format!("region {name} is not fenced"))?;
    // It may have content that the others have skipped for good, and would differ from them.
    if let Some(former) =
        topology.former_regions.values().find(|former| former.cuts.is_some() && former.removed_ms >= at_ms)
    {
        return Err(format!("{} was forgotten while {name} was fenced: forget {name} too", former.name));
    }
    roster::require_all_nodes(facts, region)?;
    let mut plan = Plan::new(format!("unfence region {name}"), topology.next());
    plan.steps.push(format!("count the changes that {name} has beyond its cut"));
    plan.steps.push(format!("{name} and the other regions exchange and merge their changes"));
    plan.steps.push(format!("{name} votes in the control group again"));
    Ok(plan)
}

/// Stage 0 counts the late changes and lifts the fence, and stage 1 waits until they are merged.
pub(super) async fn step_return(
    manager: &Manager,
    facts: Facts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> Awaited<Step> {
    let topology = facts.topology;
    let name = facts.topology.region_name(region);
    if running.stage == 0 {
        let own = made_by(&positions::of_region(manager, facts, region, None).await?, region);
        let late = fence_of(topology, region).map_or(0, |(_, cuts)| behind(&furthest(cuts.values()), &own));
        let mut next = topology.next();
        next.losses.entry(region).and_modify(|losses| losses.late_changes = Some(late));
        next.regions.remove(&region);
        refill_control(&mut next, facts.survey, None);
        return Ok(Step::next_stage(next, format!("region {name} returns with {late} changes beyond its cut")));
    }
    let mut waiting = group_waits(facts, region, GroupId::CONTROL);
    let mut peers = others(topology, region);
    // A link may never catch up while it relays the changes of another fenced region.
    peers.retain(|peer| responding(facts, *peer).is_some() && other_fenced(topology, region).is_empty());
    for peer in peers {
        for (to, from) in [(peer, region), (region, peer)] {
            let groups = positions::of_groups(manager, facts, to, None).await?;
            let changes = made_by(&furthest(groups.values().map(|group| &group.vectors)), from);
            if !groups.values().all(|group| group.caught_up.contains(&from)) {
                let to = topology.region_name(to);
                let from = topology.region_name(from);
                let has = behind(&Vectors::new(), &changes);
                waiting.push(format!("region {to} catches up with {from} (it has {has} of its changes)"));
            }
        }
    }
    require(waiting).map(|()| Step::finish(topology.next()))
}

/// The others may have pulled from the region meanwhile, so it has no cut until it is fenced again.
pub(super) fn cancel_return(facts: Facts<'_>, running: &RunningChange, region: RegionId) -> Topology {
    if running.stage == 0 { facts.topology.next() } else { fenced(facts, region, facts.now_ms) }
}
