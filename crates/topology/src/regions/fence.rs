//! Fences a region, so that the others take no more changes from it, and unfences it.
//!
//! Invariant: the last serving region is never fenced, and a region stays fenced if another one was forgotten during
//! its fence.

use super::cut::{RegionCut, lag_waits};
use super::positions::{self, PartitionVectors, count_missing, join_vectors, originating_in};
use super::roster::{
    self, any_reachable_node, dependent_tenants, join_tenant_names, member_region_name, other_fenced_regions,
    other_serving_regions, region_fence,
};
use crate::placement::refill_control_voters;
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, WaitResult, group_waits, wait_if_any};
use crate::service::TopologyService;
use model::topology::{Cuts, RegionState, RunningChange};
use model::{GroupId, RegionId, Topology};

/// The time for which a fence waits for the survivors to exchange changes, and for regions that do not respond at all.
/// Two lost regions could otherwise never be fenced. Forgetting takes a new cut, of all regions that are not fenced.
const WAIT_MS_MAX: u64 = 60_000;

fn with_fence(facts: ClusterFacts<'_>, region: RegionId, at_ms: u64) -> Topology {
    let mut next = facts.topology.next();
    next.regions.insert(region, RegionState::Fenced { at_ms, cuts: Cuts::new() });
    next.losses.remove(&region);
    refill_control_voters(&mut next, facts.survey, None);
    next
}

pub(super) fn plan(facts: ClusterFacts<'_>, region: RegionId) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let name = member_region_name(facts.topology, region)?;
    let at_ms = match topology.regions.get(&region) {
        None => facts.now_ms,
        Some(RegionState::Fenced { at_ms, cuts }) if cuts.is_empty() => *at_ms,
        Some(RegionState::Fenced { .. }) => return Err(format!("region {name} is fenced already")),
        Some(_) => return Err(format!("region {name} does not serve: remove it instead")),
    };
    let survivors = other_serving_regions(topology, region);
    if survivors.is_empty() {
        return Err(format!("{name} is the last region that serves"));
    }
    let next = with_fence(facts, region, at_ms);
    assert!(next.cluster.regions.iter().any(|other| next.is_serving(other.id)), "a fence leaves no serving region");
    let mut plan = ChangePlan::new(format!("fence region {name}"), next);
    plan.steps.push(format!("all other regions stop taking changes from {name}, and sending theirs"));
    plan.steps.push(format!("they pass its changes on to each other, and record the cut of {name}"));
    let (only_here, homed) = dependent_tenants(facts.control, region);
    let warnings = &mut plan.warnings;
    warnings.extend(
        join_tenant_names(&only_here)
            .map(|tenant_names| format!("these tenants have their only copy in {name}: {tenant_names}")),
    );
    warnings.extend(join_tenant_names(&homed).map(|tenant_names| {
        format!("these tenants have their home in {name}, so their strong tables cannot be written elsewhere: {tenant_names}")
    }));
    warnings.extend(roster::stopped_writes_warning(facts, region));
    warnings.push(format!("{name} accepts writes for as long as it runs; they stay there until it is unfenced"));
    for unreachable in survivors.into_iter().filter(|other| any_reachable_node(facts, *other).is_none()) {
        warnings.push(format!(
            "region {} does not respond, and may be left out of the cut",
            topology.region_name(unreachable)
        ));
    }
    Ok(plan)
}

pub(super) async fn step(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> WaitResult<ChangeStep> {
    let topology = facts.topology;
    let may_wait = facts.now_ms < running.started_ms + WAIT_MS_MAX;
    wait_if_any(group_waits(facts, region, GroupId::CONTROL))?;
    let mut survivors = other_serving_regions(topology, region);
    survivors.retain(|other| may_wait || any_reachable_node(facts, *other).is_some());
    let cut = RegionCut::take(service, facts, region, &survivors).await?;
    if may_wait {
        wait_if_any(lag_waits(topology, region, &cut.cuts, |survivor| cut.attainable_vectors(facts, survivor)))?;
    }
    let mut next = topology.next();
    let at_ms = region_fence(topology, region).map_or(facts.now_ms, |(at_ms, _)| at_ms);
    next.losses.insert(region, cut.losses(facts, region, at_ms));
    next.regions.insert(region, RegionState::Fenced { at_ms, cuts: cut.cuts });
    Ok(ChangeStep::finish(next))
}

pub(super) fn cancel(facts: ClusterFacts<'_>, running: &RunningChange, region: RegionId) -> Topology {
    let mut next = facts.topology.next();
    // A region without votes was fenced before this change, and only lacked its cut.
    if running.previous_layout.control.iter().any(|voter| facts.topology.node_region(*voter) == Some(region)) {
        next.regions.remove(&region);
        next.layout.control.clone_from(&running.previous_layout.control);
    }
    next
}

pub(super) fn plan_unfence(facts: ClusterFacts<'_>, region: RegionId) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let name = member_region_name(facts.topology, region)?;
    let (at_ms, _) = region_fence(topology, region).ok_or(format!("region {name} is not fenced"))?;
    // It may have content that the others have skipped for good, and would differ from them.
    if let Some(former) =
        topology.former_regions.values().find(|former| former.cuts.is_some() && former.removed_ms >= at_ms)
    {
        return Err(format!("{} was forgotten while {name} was fenced: forget {name} too", former.name));
    }
    roster::require_all_nodes(facts, region)?;
    let mut plan = ChangePlan::new(format!("unfence region {name}"), topology.next());
    plan.steps.push(format!("count the changes that {name} has beyond its cut"));
    plan.steps.push(format!("{name} and the other regions exchange and merge their changes"));
    plan.steps.push(format!("{name} votes in the control group again"));
    Ok(plan)
}

/// Stage 0 counts the late changes and lifts the fence, and stage 1 waits until they are merged.
pub(super) async fn step_unfence(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> WaitResult<ChangeStep> {
    let topology = facts.topology;
    let name = facts.topology.region_name(region);
    if running.stage == 0 {
        let region_changes = originating_in(&positions::fetch_region(service, facts, region, None).await?, region);
        let late = region_fence(topology, region)
            .map_or(0, |(_, cuts)| count_missing(&join_vectors(cuts.values()), &region_changes));
        let mut next = topology.next();
        next.losses.entry(region).and_modify(|losses| losses.late_changes = Some(late));
        next.regions.remove(&region);
        refill_control_voters(&mut next, facts.survey, None);
        return Ok(ChangeStep::next_stage(next, format!("region {name} returns with {late} changes beyond its cut")));
    }
    let mut waiting = group_waits(facts, region, GroupId::CONTROL);
    let mut peers = other_serving_regions(topology, region);
    // A link may never catch up while it relays the changes of another fenced region.
    peers
        .retain(|peer| any_reachable_node(facts, *peer).is_some() && other_fenced_regions(topology, region).is_empty());
    for peer in peers {
        for (to, from) in [(peer, region), (region, peer)] {
            let groups = positions::fetch_groups(service, facts, to, None).await?;
            let changes = originating_in(&join_vectors(groups.values().map(|group| &group.vectors)), from);
            if !groups.values().all(|group| group.caught_up.contains(&from)) {
                let to = topology.region_name(to);
                let from = topology.region_name(from);
                let count = count_missing(&PartitionVectors::new(), &changes);
                waiting.push(format!("region {to} catches up with {from} (it has {count} of its changes)"));
            }
        }
    }
    wait_if_any(waiting).map(|()| ChangeStep::finish(topology.next()))
}

/// The others may have pulled from the region meanwhile, so it has no cut until it is fenced again.
pub(super) fn cancel_unfence(facts: ClusterFacts<'_>, running: &RunningChange, region: RegionId) -> Topology {
    if running.stage == 0 { facts.topology.next() } else { with_fence(facts, region, facts.now_ms) }
}
