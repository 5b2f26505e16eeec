//! Forgets a fenced region for good. Tombstones and erasures stop waiting for it, and its lost changes are skipped.
//!
//! Invariant: the plan is accepted only if the region has a cut and none of its nodes responds. A tenant's only copy is
//! given up only if the operator accepts the loss.

use super::cut::{self, Cut, lagging};
use super::positions::furthest;
use super::roster::{
    dependants, fence_of, name_of, names, other_fenced, others, responding, stopped_writes, strike_region,
};
use crate::manager::Manager;
use crate::only_copies::Inquiry;
use crate::plan::{Awaited, Facts, Plan, Refusal, Step, require};
use model::RegionId;
use model::topology::{ChangeKind, RunningChange};

pub(super) fn plan(facts: Facts<'_>, region: RegionId, accepts_loss: bool) -> Result<Plan, Refusal> {
    let topology = facts.topology;
    let name = name_of(facts.topology, region)?;
    if fence_of(topology, region).is_none_or(|(_, cuts)| cuts.is_empty()) {
        return Err(format!("region {name} has no cut: fence it first"));
    }
    if let Some(node) = responding(facts, region) {
        return Err(format!(
            "{} responds: unfence region {name} to keep its changes, or stop it",
            topology.node_name(node)
        ));
    }
    if let Some(silent) = others(topology, region).into_iter().find(|other| responding(facts, *other).is_none()) {
        let silent = topology.region_name(silent);
        return Err(format!("region {silent} does not respond, and may have changes of {name}: start it, or fence it"));
    }
    let (only, homed) = dependants(facts.control, region);
    let lost = names(&only).map(|all| format!("these tenants lose their only copy: {all}"));
    if let Some(lost) = lost.as_ref().filter(|_| !accepts_loss) {
        return Err(format!("{lost}; restore region {name} from its backups, or accept the loss"));
    }
    let how = names(&only).map(|all| format!(", losing {all}")).unwrap_or_default();
    let mut plan = Plan::new(format!("forget region {name}{how}"), topology.next());
    plan.steps.push(format!("take the final cut of {name}, and refuse its nodes for good"));
    plan.steps.extend(names(&homed).map(|all| format!("the next region becomes the home of {all}")));
    plan.steps.push("all regions pass over the changes whose content is lost, and become level".into());
    let missing = topology.losses.get(&region).into_iter().flat_map(|losses| losses.missing.values());
    let count: u64 = missing.map(|missing| missing.count).sum();
    plan.warnings
        .push(format!("this cannot be undone: {count} changes of records are known to be lost, and more may be"));
    plan.warnings.extend(lost);
    plan.warnings.push(format!("the audit logs and events of {name} stay only in its backups; its buffers are lost"));
    plan.warnings.extend(stopped_writes(facts, region));
    plan.warnings.push(format!("the nodes of {name} cannot destroy their keys: destroy their disks, and record that"));
    for other in other_fenced(topology, region) {
        plan.warnings
            .push(format!("region {} is fenced too, and can then only be forgotten", topology.region_name(other)));
    }
    Ok(plan)
}

/// Stage 0 forgets the region, and stage 1 waits until all survivors have the same changes of it.
pub(super) async fn step(
    manager: &Manager,
    facts: Facts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> Awaited<Step> {
    let topology = facts.topology;
    let survivors = others(facts.topology, region);
    if running.stage > 0 {
        let cuts = cut::cuts(manager, facts, region, &survivors).await?;
        require(lagging(topology, region, &cuts, |_| furthest(cuts.values())))?;
        return Ok(Step::finish(topology.next()));
    }
    if matches!(running.change, ChangeKind::ForgetRegion { accepts_loss: false, .. }) {
        require(manager.waits(topology, Inquiry::for_step(&manager.node, facts).of_change(&running.change).await))?;
    }
    // The survivors may not be those of the fence: another region may have been fenced since, or have returned.
    let cut = Cut::take(manager, facts, region, &survivors).await?;
    let mut losses = cut.losses(facts, region, fence_of(topology, region).map_or(facts.now_ms, |(at_ms, _)| at_ms));
    // The change log may have been purged since the fence.
    if let Some(earlier) = topology.losses.get(&region) {
        losses.last_replicated_ms = losses.last_replicated_ms.max(earlier.last_replicated_ms);
        let has_same_survivors = fence_of(topology, region).is_some_and(|(_, cuts)| cuts.keys().eq(cut.cuts.keys()));
        if has_same_survivors && cut.lacks_headers() {
            for (tenant, counted) in &earlier.missing {
                if losses.missing.get(tenant).is_none_or(|now| now.count < counted.count) {
                    losses.missing.insert(*tenant, *counted);
                }
            }
        }
    }
    let mut update = strike_region(facts, region, Some(cut.cuts));
    update.topology.losses.insert(region, losses);
    Ok(Step::next_stage(update, format!("region {} is forgotten", topology.region_name(region))))
}
