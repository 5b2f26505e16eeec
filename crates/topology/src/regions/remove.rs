//! Removes a region that runs, or one that has never served.
//!
//! Invariant: the nodes of a serving region are told to destroy their keys only after it has no tenant, and the other
//! regions have all its changes.

use super::cut::lag_waits;
use super::positions;
use super::roster::{
    self, join_tenant_names, member_region_name, other_fenced_regions, other_serving_regions, remove_region,
    resident_tenants,
};
use crate::nodes::{remove_from_topology, set_state};
use crate::only_copies::OnlyCopyCheck;
use crate::placement::refill_control_voters;
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, WaitResult, group_waits, wait_if_any};
use crate::service::TopologyService;
use futures::future::join_all;
use machine::control::topology::TopologyUpdate;
use model::topology::{ChangeKind, NodeState, RegionState, RunningChange};
use model::{GroupId, NodeId, RegionId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The number of times that one round checks the other regions against the same goal. The region's own tasks go on
/// writing, so a new goal each time might never be met.
const CHECKS_PER_ROUND: usize = 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Asks a node of a leaving region to store the reads and counts that only it has, while its groups have a quorum.
#[derive(Serialize, Deserialize)]
struct Flush;

impl Call for Flush {
    const NAME: &'static str = "regions.flush";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, handle_flush);
}

/// Refuses until this node knows that its region leaves, and so refuses writes.
async fn handle_flush(node: Arc<Node>, _: Peer, _: Flush) -> Option<()> {
    let is_leaving = node.topology().regions.get(&node.region.id) == Some(&RegionState::Leaving);
    if is_leaving {
        crate::leave::flush(&node).await;
    }
    is_leaving.then_some(())
}

fn is_joining(topology: &Topology, region: RegionId) -> bool {
    matches!(topology.regions.get(&region), Some(RegionState::Joining { .. }))
}

fn require_no_tenant(facts: ClusterFacts<'_>, region: RegionId) -> Result<(), PlanError> {
    let name = facts.topology.region_name(region);
    let mut tenants = resident_tenants(facts.control, region);
    let Some(tenant_names) = join_tenant_names(&tenants) else { return Ok(()) };
    let mut message =
        format!("these tenants have region {name}: {tenant_names}; move them with `holdfast tenants move`");
    let held: Vec<_> =
        tenants.iter().copied().filter(|tenant| facts.control.retention.holds.contains_key(&tenant.id)).collect();
    if let Some(held) = join_tenant_names(&held) {
        message += &format!("; a legal hold forbids that for {held}, until `holdfast retention release`");
    }
    tenants.retain(|tenant| facts.control.is_deleted(tenant.id));
    if let Some(deleted) = join_tenant_names(&tenants) {
        message += &format!("; deleted are {deleted}: wait until they are erased, or `holdfast tenants restore` them");
    }
    Err(message)
}

pub(super) fn plan(facts: ClusterFacts<'_>, region: RegionId) -> Result<ChangePlan, PlanError> {
    let topology = facts.topology;
    let name = member_region_name(facts.topology, region)?;
    let mut plan = ChangePlan::new(format!("remove region {name}"), topology.next());
    if !topology.is_replication_source(region) {
        return Err(format!("region {name} is fenced: unfence it first, or forget it"));
    }
    if other_serving_regions(topology, region).is_empty() {
        return Err(format!("{name} is the last region that serves"));
    }
    require_no_tenant(facts, region)?;
    if is_joining(topology, region) {
        for node in topology.nodes_in(region).into_iter().filter(|node| !facts.survey.is_reachable(*node)) {
            plan.warnings.push(format!("{} does not respond, and cannot destroy its key", topology.node_name(node)));
        }
    } else {
        if let Some(fenced) = other_fenced_regions(topology, region).first() {
            return Err(format!("region {} is fenced: unfence or forget it first", topology.region_name(*fenced)));
        }
        roster::require_all_nodes(facts, region)?;
        plan.update.topology.regions.insert(region, RegionState::Leaving);
        refill_control_voters(&mut plan.update.topology, facts.survey, None);
        plan.steps.push(format!("{name} refuses writes, and the other regions take its last changes"));
        plan.steps
            .push(format!("{name} delivers its events and notifications, and makes a last backup if it has backups"));
        plan.warnings.push(format!(
            "the audit logs and the archive of events of {name} go with it: keep its backups, or export them first"
        ));
    }
    plan.steps.push(format!("the nodes of {name} destroy their keys and their data, and stop"));
    plan.steps.push(format!("refuse {name} for good"));
    Ok(plan)
}

/// Returns the nodes that have not reported their keys, once all of the region were told to destroy them.
fn unreported_nodes(topology: &Topology, region: RegionId) -> Option<Vec<NodeId>> {
    let mut nodes = topology.nodes_in(region);
    let are_leaving = nodes.iter().all(|node| topology.node_state(*node) == Some(NodeState::Leaving));
    nodes.retain(|node| topology.members.get(node).is_some_and(|member| member.destruction.is_none()));
    are_leaving.then_some(nodes)
}

pub(super) async fn step(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
) -> WaitResult<ChangeStep> {
    let topology = facts.topology;
    if let Some(nodes) = unreported_nodes(topology, region) {
        wait_if_any(nodes.iter().map(|node| format!("{} destroys its key", topology.node_name(*node))).collect())?;
        return Ok(ChangeStep::finish(remove_region(facts, region, None)));
    }
    if !is_joining(topology, region) {
        // A tenant may have been created between the plan and its commit.
        require_no_tenant(facts, region).map_err(|message| vec![message])?;
        for built_in in [facts.control.probe_tenant, facts.control.drill_tenant] {
            if let Some(tenant) = built_in
                && let Some(step) = crate::tenants::leave_step(service, facts, tenant, region).await
            {
                return Ok(step);
            }
        }
        wait_if_any(group_waits(facts, region, GroupId::CONTROL))?;
        hand_over(service, facts, region).await?;
        let findings =
            OnlyCopyCheck::for_step(&service.node, facts).check_change(&ChangeKind::RemoveRegion(region)).await;
        wait_if_any(service.record_findings(topology, findings))?;
    }
    let mut next = topology.next();
    for node in topology.nodes_in(region) {
        // A node of a new region may never have been started.
        match is_joining(topology, region) && !facts.survey.is_reachable(node) {
            true => remove_from_topology(&mut next, node, facts.now_ms),
            false => set_state(&mut next, node, NodeState::Leaving),
        }
    }
    if next.nodes_in(region).is_empty() {
        return Ok(ChangeStep::finish(remove_region(facts, region, None)));
    }
    Ok(ChangeStep::next_stage(
        next,
        format!("region {} has nothing that the others lack", topology.region_name(region)),
    ))
}

async fn flush_all(node: &Node, topology: &Topology, region: RegionId) -> WaitResult<()> {
    let nodes = topology.nodes_in(region);
    let mut requests = Vec::new();
    for id in &nodes {
        requests.push(node.call(*id, &Flush));
    }
    let responses = join_all(requests).await;
    let unflushed = nodes.iter().zip(responses).filter(|(_, response)| response.is_err());
    wait_if_any(unflushed.map(|(id, _)| format!("{} stores its last reads", topology.node_name(*id))).collect())
}

/// Succeeds once the other regions have all that a region had after its nodes had stopped taking writes.
async fn hand_over(service: &TopologyService, facts: ClusterFacts<'_>, region: RegionId) -> WaitResult<()> {
    let topology = facts.topology;
    flush_all(&service.node, topology, region).await?;
    let goal = positions::fetch_region(service, facts, region, None).await?;
    let survivors = other_serving_regions(topology, region);
    let mut waiting = Vec::new();
    for _ in 0..CHECKS_PER_ROUND {
        let actual = positions::fetch_regions(service, facts, &survivors, None).await?;
        waiting = lag_waits(topology, region, &actual, |_| goal.clone());
        if waiting.is_empty() {
            break;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    wait_if_any(waiting)
}

pub(super) fn cancel(
    facts: ClusterFacts<'_>,
    running: &RunningChange,
    region: RegionId,
) -> Result<TopologyUpdate, PlanError> {
    if let Some(nodes) = unreported_nodes(facts.topology, region) {
        if nodes.is_empty() || nodes.iter().any(|node| facts.survey.is_reachable(*node)) {
            return Err(format!("the nodes of {} were told to destroy their keys", facts.topology.region_name(region)));
        }
        // A node that has died would block all further changes. Its record then says that its disk may be readable.
        return Ok(remove_region(facts, region, None));
    }
    let mut next = facts.topology.next();
    crate::tenants::abandon_moves(&mut next);
    if !is_joining(&next, region) {
        next.regions.remove(&region);
        next.layout.control.clone_from(&running.previous_layout.control);
    }
    Ok(next.into())
}
