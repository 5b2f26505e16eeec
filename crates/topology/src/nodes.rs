//! The changes of nodes: their plans, their steps, and their cancellation.
//!
//! Invariant: a node that is leaving never gets another state, and it becomes leaving only after its votes have moved
//! away.

use crate::placement::{active_nodes, refill_control_voters, refill_voters};
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError, region_waits};
use model::address::Host;
use model::topology::{ChangeKind, FormerNode, NodeState, Outage, REPLICATION_FACTOR, RunningChange};
use model::{GroupId, NodeId, RegionId, Topology};
use std::time::Duration;

/// The time without any response after which a node that is being replaced counts as dead.
const DEAD_AFTER: Duration = Duration::from_secs(60);

/// Returns the region and the name of a node.
fn locate(topology: &Topology, node: NodeId) -> Result<(RegionId, String), PlanError> {
    let name = topology.node_name(node);
    topology.node_region(node).map(|region| (region, name.clone())).ok_or(format!("{name} is not in the cluster"))
}

/// Sets the state of a node, unless it is leaving: it may have destroyed its key already.
pub(crate) fn set_state(next: &mut Topology, node: NodeId, state: NodeState) {
    if let Some(member) = next.members.get_mut(&node).filter(|member| member.state != NodeState::Leaving) {
        member.state = state;
    }
}

/// Returns the node that a joining one replaces, if that is still there.
fn node_replaced_by(topology: &Topology, node: NodeId) -> Option<NodeId> {
    topology.members.get(&node)?.replaces.filter(|old| topology.members.contains_key(old))
}

pub(crate) fn plan_admit(facts: ClusterFacts<'_>, node: NodeId) -> Result<ChangePlan, PlanError> {
    let (region, name) = locate(facts.topology, node)?;
    let mut next = facts.topology.next();
    let old = node_replaced_by(&next, node);
    set_state(&mut next, node, NodeState::Active);
    old.into_iter().for_each(|old| set_state(&mut next, old, NodeState::Draining));
    refill_voters(&mut next, facts.survey, region, old);
    let is_idle = !next.layout.replicas.values().any(|voters| voters.contains(&node));
    let title = match old {
        Some(old) => format!("replace node {} by {name}", next.node_name(old)),
        None => format!("add node {name} to region {}", next.region_name(region)),
    };
    let founds_region = !next.is_serving(region);
    let mut plan = ChangePlan::new(title, next);
    plan.steps.push(format!("copy the control plane and the platform's records to {name}"));
    plan.steps
        .extend(old.map(|old| format!("remove {}, which destroys its key if it runs", facts.topology.node_name(old))));
    plan.warnings.extend(is_idle.then(|| format!("{name} gets tenants' records with the next rebalance")));
    plan.warnings
        .extend(founds_region.then(|| "the new region gets a tenant only when that is moved to it".to_owned()));
    Ok(plan)
}

/// Returns the next step of an admission. `catch_up_waits` lists what a new region has yet to fetch from the others.
pub(crate) fn step_admit(
    facts: ClusterFacts<'_>,
    running: &RunningChange,
    node: NodeId,
    catch_up_waits: Vec<String>,
    unreachable_for: impl FnOnce(NodeId) -> Duration,
) -> ChangeStep {
    let Ok((region, name)) = locate(facts.topology, node) else { return ChangeStep::finish(facts.topology.next()) };
    let replicas = facts.survey.0.get(&node).map(|report| &report.replicas);
    let holds_group = |group| replicas.and_then(|by_group| by_group.get(&group)).is_some_and(|replica| replica.is_held);
    let mut wait_reasons = [region_waits(facts, region), catch_up_waits].concat();
    if wait_reasons.is_empty()
        && !facts.topology.is_evacuated(node)
        && !(holds_group(GroupId::CONTROL) && holds_group(facts.topology.cluster.home_group()))
    {
        wait_reasons.push(format!("{name} copies the control plane and the platform's records"));
    }
    ChangeStep::wait_or(wait_reasons, || {
        let mut next = facts.topology.next();
        if let Some(model::topology::RegionState::Joining { .. }) = next.regions.get(&region) {
            next.regions.remove(&region);
            refill_control_voters(&mut next, facts.survey, None);
            return ChangeStep::next_stage(next, format!("region {} serves", facts.topology.region_name(region)));
        }
        let Some(old) = node_replaced_by(&next, node) else { return ChangeStep::finish(next) };
        let is_dead = !facts.survey.is_reachable(old);
        // A node whose address is taken cannot be merely restarting.
        if is_dead && !is_displaced(&next, old) && unreachable_for(old) < DEAD_AFTER {
            let old = facts.topology.node_name(old);
            return ChangeStep::Wait(vec![format!("{old} does not respond, and is removed as dead within a minute")]);
        }
        let change = ChangeKind::RemoveNode { node: old, is_dead, allows_fewer_copies: false };
        next.running =
            Some(RunningChange { change, stage: 0, previous_layout: next.layout.clone(), ..running.clone() });
        ChangeStep::Advance(
            Box::new(next.into()),
            format!("{name} has the replicas of {}", facts.topology.node_name(old)),
        )
    })
}

pub(crate) fn plan_drain(facts: ClusterFacts<'_>, node: NodeId) -> Result<ChangePlan, PlanError> {
    let (region, name) = locate(facts.topology, node)?;
    let mut next = facts.topology.next();
    if next.node_state(node) != Some(NodeState::Active) {
        return Err(format!("{name} is not active"));
    }
    set_state(&mut next, node, NodeState::Draining);
    if active_nodes(&next, region).is_empty() {
        return Err(format!("{name} is the last active node of region {}", next.region_name(region)));
    }
    refill_voters(&mut next, facts.survey, region, None);
    let keeps_replicas = next.layout.replicas.values().any(|voters| voters.contains(&node));
    let mut plan = ChangePlan::new(format!("drain node {name}"), next);
    plan.steps.push(format!("move leaders and leased tasks off {name}, and tell clients to use other nodes"));
    plan.warnings
        .extend(keeps_replicas.then(|| format!("{name} keeps its replicas, because no other node can take them")));
    Ok(plan)
}

/// Returns what a node still does for the cluster, apart from voting.
fn remaining_work(facts: ClusterFacts<'_>, node: NodeId) -> Vec<String> {
    let (name, Some(report)) = (facts.topology.node_name(node), facts.survey.0.get(&node)) else { return Vec::new() };
    let led = report.replicas.iter().filter(|(_, replica)| replica.leader_state.is_some());
    let leads = led.map(|(group, _)| format!("{name} still leads group {}", group.name()));
    leads
        .chain(
            report.has_leases.then(|| {
                format!("{name} still runs leased tasks (`holdfast status` names those that others cannot run)")
            }),
        )
        .collect()
}

/// Returns the host of a node whose replacement has taken its address. No such name resolves.
pub(crate) fn unresolvable_host(node: NodeId) -> Host {
    Host::Name(format!("replaced-{}.invalid", node.get()))
}

/// Returns whether a node's replacement has taken over its link address.
fn is_displaced(topology: &Topology, node: NodeId) -> bool {
    topology.cluster.node(node).is_some_and(|(_, old)| old.link.host == unresolvable_host(node))
}

pub(crate) fn step_drain(facts: ClusterFacts<'_>, node: NodeId) -> ChangeStep {
    let moves = facts.topology.node_region(node).map(|region| region_waits(facts, region)).unwrap_or_default();
    ChangeStep::wait_or([moves, remaining_work(facts, node)].concat(), || ChangeStep::finish(facts.topology.next()))
}

pub(crate) fn plan_undrain(facts: ClusterFacts<'_>, node: NodeId) -> Result<ChangePlan, PlanError> {
    let (region, name) = locate(facts.topology, node)?;
    let mut next = facts.topology.next();
    if next.node_state(node) != Some(NodeState::Draining) {
        return Err(format!("{name} is not drained"));
    }
    set_state(&mut next, node, NodeState::Active);
    refill_voters(&mut next, facts.survey, region, None);
    next.extension.outages.entry(node).and_modify(|outage| *outage = Outage::Ended { at_ms: facts.now_ms });
    let mut plan = ChangePlan::new(format!("undrain node {name}"), next);
    plan.steps.push(format!("let {name} lead, run tasks and serve clients; the next rebalance gives it replicas"));
    Ok(plan)
}

pub(crate) fn plan_rack(facts: ClusterFacts<'_>, node: NodeId, rack: Option<&String>) -> Result<ChangePlan, PlanError> {
    let (_, name) = locate(facts.topology, node)?;
    let mut next = facts.topology.next();
    next.members.entry(node).and_modify(|member| member.rack = rack.cloned());
    let title = rack.map_or_else(|| format!("remove the rack of {name}"), |rack| format!("put {name} in rack {rack}"));
    let mut plan = ChangePlan::new(title.clone(), next);
    plan.steps.push(format!("{title}; the next rebalance goes by it"));
    Ok(plan)
}

pub(crate) fn plan_remove(
    facts: ClusterFacts<'_>,
    node: NodeId,
    is_dead: bool,
    allows_fewer: bool,
) -> Result<ChangePlan, PlanError> {
    let (region, name) = locate(facts.topology, node)?;
    let mut next = facts.topology.next();
    match (facts.survey.is_reachable(node), is_dead) {
        (true, true) => {
            return Err(format!("{name} responds: remove it as a running node, so that it destroys its key"));
        }
        (false, false) => return Err(format!("{name} does not respond: start it, or remove it as dead")),
        _ => {}
    }
    set_state(&mut next, node, NodeState::Draining);
    if active_nodes(&next, region).is_empty() {
        let region = next.region_name(region);
        return Err(format!("{name} has the last copy of region {region}: add a node, or remove the region"));
    }
    refill_voters(&mut next, facts.survey, region, Some(node));
    let copies =
        |topology: &Topology| topology.voters(region, topology.cluster.home_group()).len().min(REPLICATION_FACTOR);
    let copies_before = copies(facts.topology);
    let copies_after = copies(&next);
    let fewer_warning = (copies_after < copies_before).then(|| {
        format!("region {} would have {copies_after} copies instead of {copies_before}", next.region_name(region))
    });
    if let Some(fewer_warning) = fewer_warning.as_ref().filter(|_| !allows_fewer) {
        return Err(format!("{fewer_warning}: add a node that replaces {name}, or allow fewer copies"));
    }
    let qualifiers = [is_dead.then_some(" as dead"), fewer_warning.as_ref().map(|_| ", leaving fewer copies")];
    let mut plan =
        ChangePlan::new(format!("remove node {name}{}", qualifiers.into_iter().flatten().collect::<String>()), next);
    plan.warnings.extend(fewer_warning);
    if is_dead {
        plan.warnings.extend(dead_node_warnings(&name));
    } else {
        plan.steps.push(format!("{name} closes its sources of events, and hands over what only it has"));
        plan.steps.push(format!("{name} destroys its key and its data, and stops"));
    }
    plan.steps.push(format!("refuse {name} for good"));
    Ok(plan)
}

pub(crate) fn dead_node_warnings(name: &str) -> [String; 2] {
    [
        format!("{name} cannot destroy its key: destroy its disk, and record that"),
        format!("any buffered events, dead letters and unaudited reads of {name} go with its disk"),
    ]
}

/// Stage 0 moves everything off the node, and stage 1 waits for its key.
pub(crate) fn step_remove(facts: ClusterFacts<'_>, running: &RunningChange, node: NodeId, is_dead: bool) -> ChangeStep {
    let mut next = facts.topology.next();
    let name = facts.topology.node_name(node);
    // A node that responds after all gets the time to hand its archive over, and to destroy its key.
    let is_dead = is_dead && !facts.survey.is_reachable(node);
    if running.stage == 0 {
        if let ChangeStep::Wait(wait_reasons) = step_drain(facts, node) {
            return ChangeStep::Wait(wait_reasons);
        }
        // The node may have the only archive of events, which a node of the previous release copies.
        let others =
            facts.topology.node_region(node).map(|region| active_nodes(facts.topology, region)).unwrap_or_default();
        let lacks_archive =
            |other: &&NodeId| !is_dead && facts.survey.0.get(*other).is_some_and(|report| report.lacks_archive);
        if let Some(other) = others.iter().find(lacks_archive) {
            return ChangeStep::Wait(vec![format!(
                "{} copies the archive of events",
                facts.topology.node_name(*other)
            )]);
        }
        if !is_dead && !facts.survey.is_reachable(node) {
            return ChangeStep::Wait(vec![format!(
                "{name} does not respond: start it, or run `remove-node {name} --dead`"
            )]);
        }
        set_state(&mut next, node, NodeState::Leaving);
        return ChangeStep::next_stage(next, format!("{name} has no vote and no task any more"));
    }
    if !is_dead && next.members.get(&node).is_some_and(|member| member.destruction.is_none()) {
        return ChangeStep::Wait(vec![format!("{name} destroys its key")]);
    }
    remove_from_topology(&mut next, node, facts.now_ms);
    ChangeStep::finish(next)
}

/// Takes a node out of the cluster, and keeps its record.
pub(crate) fn remove_from_topology(next: &mut Topology, node: NodeId, removed_ms: u64) {
    let (Some(region), Some(member)) = (next.node_region(node), next.members.remove(&node)) else { return };
    let name = next.node_name(node);
    let region = next.region_name(region);
    next.former_nodes.insert(node, FormerNode { name, region, removed_ms, destruction: member.destruction });
    next.cluster.regions.iter_mut().for_each(|region| region.nodes.retain(|other| other.id != node));
    next.layout.control.retain(|voter| *voter != node);
    next.layout.replicas.values_mut().for_each(|voters| voters.retain(|voter| *voter != node));
    next.extension.outages.remove(&node);
    next.extension.shed_slots.remove(&node);
    crate::trust::forget_node(next, node);
}

/// Restores the states of nodes after a cancellation. The caller has restored the layout.
pub(crate) fn cancel(next: &mut Topology, running: &RunningChange) {
    let votes = |topology: &Topology, node| topology.layout.replicas.values().any(|voters| voters.contains(&node));
    match running.change {
        // As a joining node it would be admitted again at once.
        ChangeKind::Admit(node) => {
            node_replaced_by(next, node).into_iter().for_each(|old| set_state(next, old, NodeState::Active));
            next.members.entry(node).and_modify(|member| member.replaces = None);
            set_state(next, node, NodeState::Draining);
        }
        ChangeKind::Drain(node) => {
            next.extension.outages.remove(&node);
            set_state(next, node, NodeState::Active);
        }
        ChangeKind::Undrain(node) => set_state(next, node, NodeState::Draining),
        ChangeKind::RemoveNode { node, .. } if running.stage == 0 && votes(next, node) => {
            set_state(next, node, NodeState::Active);
        }
        _ => {}
    }
}
