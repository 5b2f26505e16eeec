//! Changes the regions of a tenant: new regions copy it, the old ones raise a barrier, the new list is committed, and
//! regions that have left erase it. The progress is in the tenant's `Residence`, so any change can use the stages.
//!
//! Invariant: cancelling a move before its commit leaves the tenant's regions unchanged, and makes the new regions
//! erase their copies.

mod check;
mod stages;

pub(crate) use check::plan;

use crate::plan::{ChangeStep, ClusterFacts, PlanError};
use crate::service::TopologyService;
use machine::control::topology::TopologyUpdate;
use model::topology::{ChangeKind, RunningChange};
use model::{RegionId, TenantId, Topology};

pub(crate) async fn step(service: &TopologyService, facts: ClusterFacts<'_>, running: &RunningChange) -> ChangeStep {
    let step = match &running.change {
        ChangeKind::MoveTenant(tenant, target_regions) => {
            stages::next_step(service, facts, *tenant, target_regions).await
        }
        _ => None,
    };
    step.unwrap_or_else(|| ChangeStep::finish(facts.topology.next()))
}

/// Returns the next step that takes a tenant out of a region, or `None` if it is out. A tenant that has no other region
/// moves to the first one that serves.
pub(crate) async fn leave_step(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    tenant: TenantId,
    region: RegionId,
) -> Option<ChangeStep> {
    let topology = facts.topology;
    let owner = facts.control.tenants.get(&tenant)?;
    let is_leaving = topology.residences.get(&tenant).is_some_and(|residence| residence.leaving.contains(&region));
    if !owner.allows_region(region) && !is_leaving {
        return None;
    }
    let mut target_regions: Vec<RegionId> = owner.allowed_regions.iter().copied().filter(|id| *id != region).collect();
    if target_regions.is_empty() && owner.allows_region(region) {
        let candidate =
            topology.cluster.regions.iter().find(|other| other.id != region && topology.is_serving(other.id));
        let Some(other) = candidate else {
            return Some(ChangeStep::Wait(vec![format!(
                "no other region serves, so none can take tenant {}",
                owner.name
            )]));
        };
        target_regions.push(other.id);
    }
    stages::next_step(service, facts, tenant, &target_regions).await
}

/// Returns the update that cancels a move. After the commit the tenant keeps its new regions, and the others go on
/// erasing it. That must be possible too: a region that is lost by then can be fenced only when no change runs.
pub(crate) fn cancel(facts: ClusterFacts<'_>, _: &RunningChange) -> Result<TopologyUpdate, PlanError> {
    let mut next = facts.topology.next();
    abandon_moves(&mut next);
    Ok(next.into())
}

/// Returns whether a change is a move whose tenant has its new regions already. It then counts as done.
pub(crate) fn is_committed(facts: ClusterFacts<'_>, running: &RunningChange) -> bool {
    let ChangeKind::MoveTenant(tenant, target_regions) = &running.change else { return false };
    facts.control.tenants.get(tenant).is_some_and(|owner| owner.allowed_regions == *target_regions)
}

/// Gives up the uncommitted moves in the next topology. Its new epoch lifts their barriers.
pub(crate) fn abandon_moves(next: &mut Topology) {
    for residence in next.residences.values_mut().filter(|residence| residence.moving.is_some()) {
        let filled = std::mem::take(&mut residence.filling);
        residence.leaving.extend(&filled);
        residence.former.extend(filled);
        residence.epoch = next.epoch;
        residence.moving = None;
    }
}
