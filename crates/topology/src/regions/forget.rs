//! Forgets a fenced region for good. Tombstones and erasures stop waiting for it, and its lost changes are skipped.
//!
//! Invariant: the plan is accepted only if the region has a cut and none of its nodes responds. A tenant's only copy is
//! given up only if the operator accepts the loss.

use super::cut::{self, RegionCut, lag_waits};
use super::positions::join_vectors;
use super::roster::{
    any_reachable_node, dependent_tenants, join_tenant_names, member_region_name, other_fenced_regions,
    other_serving_regions, region_fence, remove_region, stopped_writes_warning,
};
use crate::only_copies::OnlyCopyCheck;
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, WaitResult, wait_if_any};
use crate::service::TopologyService;
use model::RegionId;
use model::topology::{ChangeKind, RunningChange};

pub(super) fn plan(facts: ClusterFacts<'_>, region: RegionId, accepts_loss: bool) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let name = member_region_name(facts.topology, region)?;
    if region_fence(topology, region).is_none_or(|(_, cuts)| cuts.is_empty()) {
        return Err(format!("region {name} has no cut: fence it first"));
    }
    if let Some(node) = any_reachable_node(facts, region) {
        return Err(format!(
            "{} responds: unfence region {name} to keep its changes, or stop it",
            topology.node_name(node)
        ));
    }
    if let Some(unreachable) =
        other_serving_regions(topology, region).into_iter().find(|other| any_reachable_node(facts, *other).is_none())
    {
        let unreachable = topology.region_name(unreachable);
        return Err(format!(
            "region {unreachable} does not respond, and may have changes of {name}: start it, or fence it"
        ));
    }
    let (only_here, homed) = dependent_tenants(facts.control, region);
    let loss_warning =
        join_tenant_names(&only_here).map(|tenant_names| format!("these tenants lose their only copy: {tenant_names}"));
    if let Some(loss_warning) = loss_warning.as_ref().filter(|_| !accepts_loss) {
        return Err(format!("{loss_warning}; restore region {name} from its backups, or accept the loss"));
    }
    let suffix =
        join_tenant_names(&only_here).map(|tenant_names| format!(", losing {tenant_names}")).unwrap_or_default();
    let mut plan = ChangePlan::new(format!("forget region {name}{suffix}"), topology.next());
    plan.steps.push(format!("take the final cut of {name}, and refuse its nodes for good"));
    plan.steps.extend(
        join_tenant_names(&homed).map(|tenant_names| format!("the next region becomes the home of {tenant_names}")),
    );
    plan.steps.push("all regions pass over the changes whose content is lost, and become level".into());
    let missing = topology.losses.get(&region).into_iter().flat_map(|losses| losses.missing.values());
    let count: u64 = missing.map(|missing| missing.count).sum();
    plan.warnings
        .push(format!("this cannot be undone: {count} changes of records are known to be lost, and more may be"));
    plan.warnings.extend(loss_warning);
    plan.warnings.push(format!("the audit logs and events of {name} stay only in its backups; its buffers are lost"));
    plan.warnings.extend(stopped_writes_warning(facts, region));
    plan.warnings.push(format!("the nodes of {name} cannot destroy their keys: destroy their disks, and record that"));
    for other in other_fenced_regions(topology, region) {
        plan.warnings
            .push(format!("region {} is fenced too, and can then only be forgotten", topology.region_name(other)));
    }
    Ok(plan)
}

/// Stage 0 forgets the region, and stage 1 waits until all survivors have the same changes of it.
pub(super) async fn step(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> WaitResult<ChangeStep> {
    let topology = facts.topology;
    let survivors = other_serving_regions(facts.topology, region);
    if running.stage > 0 {
        let cuts = cut::fetch_cuts(service, facts, region, &survivors).await?;
        wait_if_any(lag_waits(topology, region, &cuts, |_| join_vectors(cuts.values())))?;
        return Ok(ChangeStep::finish(topology.next()));
    }
    if matches!(running.change, ChangeKind::ForgetRegion { accepts_loss: false, .. }) {
        wait_if_any(service.record_findings(
            topology,
            OnlyCopyCheck::for_step(&service.node, facts).check_change(&running.change).await,
        ))?;
    }
    // The survivors may not be those of the fence: another region may have been fenced since, or have returned.
    let cut = RegionCut::take(service, facts, region, &survivors).await?;
    let mut losses = cut.losses(facts, region, region_fence(topology, region).map_or(facts.now_ms, |(at_ms, _)| at_ms));
    // The change log may have been purged since the fence.
    if let Some(earlier) = topology.losses.get(&region) {
        losses.last_replicated_ms = losses.last_replicated_ms.max(earlier.last_replicated_ms);
        let has_same_survivors =
            region_fence(topology, region).is_some_and(|(_, cuts)| cuts.keys().eq(cut.cuts.keys()));
        if has_same_survivors && cut.lacks_headers() {
            for (tenant, counted) in &earlier.missing {
                if losses.missing.get(tenant).is_none_or(|current| current.count < counted.count) {
                    losses.missing.insert(*tenant, *counted);
                }
            }
        }
    }
    let mut update = remove_region(facts, region, Some(cut.cuts));
    update.topology.losses.insert(region, losses);
    Ok(ChangeStep::next_stage(update, format!("region {} is forgotten", topology.region_name(region))))
}
