//! Decides whether the copies of a node that does not respond are rebuilt on the others.
//!
//! Invariant: a node counts as dead only if no active neighbour reaches it, and at most a quarter of the region's
//! nodes, or that node alone, are unreachable.

use crate::coordinator;
use crate::placement::active_nodes;
use crate::plan::{ChangePlan, ClusterFacts, PlanError, record_finished};
use model::duration::DAY_MS;
use model::topology::{ChangeKind, FinishedChange, HEALING_AUTHOR, Outage, REPLICATION_FACTOR};
use model::{NodeId, Topology};

/// At most one in this many nodes may be treated as dead at a time. More failures suggest a fault of the network or of
/// a rack, which copying data would make worse.
const NODES_PER_FAILURE: usize = 4;

/// Returns the other active nodes of a node's region.
pub(super) fn neighbours(topology: &Topology, node: NodeId) -> Vec<NodeId> {
    let nodes = topology.node_region(node).map(|region| active_nodes(topology, region)).unwrap_or_default();
    nodes.into_iter().filter(|other| *other != node).collect()
}

/// Fails unless the region agrees that a node is dead. `reached` has one entry for each neighbour that responded.
pub(crate) fn confirm_dead(topology: &Topology, node: NodeId, reached: &[bool]) -> Result<(), PlanError> {
    let node_count = neighbours(topology, node).len() + 1;
    let unreachable = node_count - reached.len();
    if reached.contains(&true) {
        return Err("other nodes of its region reach it".into());
    }
    if unreachable > (node_count / NODES_PER_FAILURE).max(1) {
        return Err(format!(
            "{unreachable} of the {node_count} nodes of its region are silent, which is for an operator to judge"
        ));
    }
    Ok(())
}

/// Plans the drain of a dead node, also beside a running change, which may be waiting for that node.
pub(crate) fn plan_evacuation(facts: ClusterFacts<'_>, node: NodeId) -> Result<ChangePlan, PlanError> {
    if neighbours(facts.topology, node).iter().filter(|other| facts.survey.is_reachable(**other)).count()
        < REPLICATION_FACTOR
    {
        return Err("no other node can take its copies: add one".into());
    }
    let mut plan = coordinator::plan_change(facts, &ChangeKind::Drain(node))?;
    plan.title.push_str(", which does not respond");
    let next = &mut plan.update.topology;
    let outage = match next.extension.outages.get(&node) {
        Some(Outage::Ended { at_ms }) if facts.now_ms < at_ms + DAY_MS => Outage::Repeated,
        _ => Outage::First,
    };
    next.extension.outages.insert(node, outage);
    if let Some(running) = &mut next.running {
        if matches!(
            running.change,
            ChangeKind::FenceRegion(_)
                | ChangeKind::UnfenceRegion(_)
                | ChangeKind::ForgetRegion { .. }
                | ChangeKind::RemoveRegion(_)
        ) {
            return Err(format!("change {} of a region is running", running.id));
        }
        // Its cancellation must not bring the dead node's votes back.
        running.previous_layout.replicas.clone_from(&next.layout.replicas);
        running.previous_layout.control.clone_from(&next.layout.control);
        let title = format!("{} (as a part of change {})", plan.title, running.id);
        let now_ms = facts.now_ms;
        let id = next.epoch;
        let author = HEALING_AUTHOR.into();
        record_finished(
            next,
            FinishedChange { id, title, author, started_ms: now_ms, ended_ms: now_ms, is_cancelled: false },
        );
    }
    Ok(plan)
}
