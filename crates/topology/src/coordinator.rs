//! Takes the running change from stage to stage, and admits nodes that have joined, one at a time.
//!
//! Only the leader of the control group acts. Its memory has only the reasons to wait, and since when it waits.
//!
//! Invariant: each step follows from the topology and a survey, and is committed only if the topology has not changed
//! since.

use crate::copy_progress::CopyProgress;
use crate::only_copies::OnlyCopyCheck;
use crate::plan::{
    ChangePlan, ChangeStep, ClusterFacts, PlanError, end_change, format_size, mark_unsettled, partition_waits,
    region_waits, review_plan, without_healing,
};
use crate::service::{ChangeProgress, TopologyService};
use crate::survey::Survey;
use crate::types::OnlyCopy;
use crate::{balance, nodes, recordings, regions, tenants};
use api::ApiResult;
use machine::control::ControlCommand;
use machine::control::topology::TopologyUpdate;
use machine::draft::AuditDraft;
use model::topology::{ChangeKind, NodeState, RegionState, RunningChange};
use model::{NodeId, Topology};
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval while it only waits for joined nodes to start.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// A change has stalled after this long without progress. It is reported again after each such period.
const STALLED_AFTER: Duration = Duration::from_secs(600);

/// Asks the leader of the control group what it waits for.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetProgress;

impl Call for GetProgress {
    const NAME: &'static str = "topology.waiting";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = ChangeProgress;
}

/// Asks the leader of the control group for the data without another copy that blocks the change with this id.
#[derive(Serialize, Deserialize)]
pub(crate) struct ListOnlyCopies(pub u64);

impl Call for ListOnlyCopies {
    const NAME: &'static str = "topology.obstacles";
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<OnlyCopy>;
}

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, _: Peer, ListOnlyCopies(id)| async move {
        let (change, copies) = service.only_copies.lock().clone();
        (change == id).then_some(copies)
    });
    calls.register(service, |service, _: Peer, _: GetProgress| async move {
        let (title, progress) = service.progress.lock().clone();
        // The stored reasons are outdated if the change was cancelled or its losses were accepted, which changes the
        // title.
        Some(if title == running_title(&service.node.topology()) { progress } else { ChangeProgress::default() })
    });
}

/// Plans a change, and checks the plan.
pub(crate) fn plan_change(facts: ClusterFacts<'_>, change: &ChangeKind) -> Result<ChangePlan, PlanError> {
    let mut plan = match change {
        ChangeKind::Admit(node) => nodes::plan_admit(facts, *node),
        ChangeKind::Drain(node) => nodes::plan_drain(facts, *node),
        ChangeKind::Undrain(node) => nodes::plan_undrain(facts, *node),
        ChangeKind::RemoveNode { node, is_dead, allows_fewer_copies } => {
            nodes::plan_remove(facts, *node, *is_dead, *allows_fewer_copies)
        }
        ChangeKind::SetRack(node, rack) => nodes::plan_rack(facts, *node, rack.as_ref()),
        ChangeKind::Rebalance => Ok(balance::plan_rebalance(facts)),
        ChangeKind::AddGroups(total) => crate::groups::plan(facts, *total),
        ChangeKind::SetHealing(healing) => Ok(plan_healing(facts, *healing)),
        ChangeKind::MovePartition(partition, to) => balance::plan_partition_move(facts, *partition, *to),
        ChangeKind::MoveTenant(tenant, regions) => tenants::plan(facts, *tenant, regions),
        ChangeKind::FenceRegion(_)
        | ChangeKind::UnfenceRegion(_)
        | ChangeKind::ForgetRegion { .. }
        | ChangeKind::RemoveRegion(_) => regions::plan(facts, change),
    }?;
    review_plan(facts, &mut plan)?;
    Ok(plan)
}

fn plan_healing(facts: ClusterFacts<'_>, healing: model::topology::HealingSettings) -> ChangePlan {
    let mut next = facts.topology.next();
    let dead_after = model::duration::format(healing.dead_after_ms);
    next.extension.healing = healing;
    let (title, step) = match healing.is_enabled {
        Some(true) => {
            (format!("heal after {dead_after}"), "rebuild the copies of dead nodes, add groups and rebalance unasked")
        }
        _ => ("pause healing".into(), "begin no change unasked; copies that are under way go on"),
    };
    let has_extra_voters = healing.is_enabled == Some(true)
        && next.layout.replicas.values().any(|voters| voters.len() > model::topology::REPLICATION_FACTOR);
    let warning = "its first rebalance leaves each group three voters, which survive the loss of one node";
    ChangePlan {
        steps: vec![step.into()],
        warnings: Vec::from_iter(has_extra_voters.then(|| warning.into())),
        ..ChangePlan::new(title, next)
    }
}

/// Returns the update that starts a planned change, or that continues the running one under a new title.
pub(crate) fn start_change(
    facts: ClusterFacts<'_>,
    change: ChangeKind,
    plan: ChangePlan,
    author: String,
) -> TopologyUpdate {
    let ChangePlan { title, mut update, .. } = plan;
    let id = update.topology.epoch;
    let before = facts.topology.layout.clone();
    update.topology.running = Some(match update.topology.running.take() {
        Some(running) => RunningChange { title, ..running },
        None => {
            RunningChange { id, change, title, author, started_ms: facts.now_ms, stage: 0, previous_layout: before }
        }
    });
    update
}

/// Returns the update that cancels the running change. Groups then move back by themselves.
pub(crate) fn cancel_change(facts: ClusterFacts<'_>, running: &RunningChange) -> Result<TopologyUpdate, PlanError> {
    let mut update = match running.change {
        ChangeKind::MoveTenant(..) => tenants::cancel(facts, running)?,
        ChangeKind::SetHealing(_) => return Err("the change has taken effect already".into()),
        ChangeKind::FenceRegion(_)
        | ChangeKind::UnfenceRegion(_)
        | ChangeKind::ForgetRegion { .. }
        | ChangeKind::RemoveRegion(_) => regions::cancel(facts, running)?,
        _ => {
            let mut next = facts.topology.next();
            // A node that was told to destroy its key gets no replica back.
            if !matches!(running.change, ChangeKind::RemoveNode { .. }) || running.stage == 0 {
                let mut layout = running.previous_layout.clone();
                let new_groups =
                    next.layout.replicas.iter().filter(|(key, _)| !running.previous_layout.replicas.contains_key(key));
                layout.replicas.extend(new_groups.map(|(key, voters)| (*key, voters.clone())));
                next.layout = layout;
            }
            mark_unsettled(facts.topology, &mut next);
            nodes::cancel(&mut next, running);
            next.into()
        }
    };
    tenants::abandon_moves(&mut update.topology);
    end_change(&mut update.topology, facts.now_ms, !tenants::is_committed(facts, running));
    Ok(update)
}

async fn next_step(service: &TopologyService, facts: ClusterFacts<'_>, running: &RunningChange) -> ChangeStep {
    let topology = facts.topology;
    let finish = || ChangeStep::finish(topology.next());
    match &running.change {
        ChangeKind::Admit(node) => {
            let catch_up_waits = match topology.node_region(*node).filter(|region| !topology.is_serving(*region)) {
                Some(region) => regions::catch_up_waits(service, facts, region).await,
                None => Vec::new(),
            };
            let unreachable_for =
                |old| service.unreachable_since.lock().get(&old).map(Instant::elapsed).unwrap_or_default();
            nodes::step_admit(facts, running, *node, catch_up_waits, unreachable_for)
        }
        ChangeKind::Drain(node) => {
            let file_waits = recordings::drain_waits(&service.node, facts, *node).await;
            nodes::step_drain(facts, *node).also_wait_for(file_waits.into_iter().collect())
        }
        ChangeKind::Undrain(node) => ChangeStep::wait_or(
            topology.node_region(*node).map(|region| region_waits(facts, region)).unwrap_or_default(),
            finish,
        ),
        ChangeKind::RemoveNode { node, is_dead, .. } => {
            let waits = match running.stage {
                0 => service.record_findings(
                    topology,
                    OnlyCopyCheck::for_step(&service.node, facts).check_change(&running.change).await,
                ),
                _ => Vec::new(),
            };
            nodes::step_remove(facts, running, *node, *is_dead).also_wait_for(waits)
        }
        ChangeKind::SetRack(..) | ChangeKind::SetHealing(_) => finish(),
        ChangeKind::AddGroups(_) => crate::groups::step(facts),
        ChangeKind::Rebalance => {
            let wait_reasons = [rebalance_waits(facts), recordings::relief_waits(&service.node, facts).await].concat();
            ChangeStep::wait_or(wait_reasons, || {
                let mut next = topology.next();
                next.extension.shed_slots.retain(|_, slots| !slots.is_empty());
                ChangeStep::finish(next)
            })
        }
        ChangeKind::MovePartition(..) => ChangeStep::wait_or(partition_waits(facts), finish),
        ChangeKind::MoveTenant(..) => tenants::step(service, facts, running).await,
        ChangeKind::FenceRegion(_)
        | ChangeKind::UnfenceRegion(_)
        | ChangeKind::ForgetRegion { .. }
        | ChangeKind::RemoveRegion(_) => regions::step(service, facts, running).await,
    }
}

fn rebalance_waits(facts: ClusterFacts<'_>) -> Vec<String> {
    let topology = facts.topology;
    let serving = topology.cluster.regions.iter().filter(|region| topology.is_serving(region.id));
    let mut wait_reasons: Vec<String> = serving.flat_map(|region| region_waits(facts, region.id)).collect();
    wait_reasons.sort();
    wait_reasons.dedup();
    wait_reasons.extend(partition_waits(facts));
    if !wait_reasons.is_empty() {
        return wait_reasons;
    }
    for ((region, group), voters) in
        topology.layout.replicas.iter().filter(|((group_region, _), _)| topology.is_serving(*group_region))
    {
        for (node, _) in facts.survey.replicas(topology, *region, *group) {
            if !topology.target_members(*region, *group).contains(&node) {
                wait_reasons.push(format!("{} deletes its replica of group {}", topology.node_name(node), group.get()));
            }
        }
        let leader = facts.survey.leader(topology, *region, *group).map(|(node, _)| node);
        let can_lead = |node: &&NodeId| {
            facts.survey.is_reachable(**node) && topology.node_state(**node) == Some(NodeState::Active)
        };
        if let Some(first) = voters.first().filter(can_lead).filter(|first| Some(**first) != leader) {
            wait_reasons.push(format!("{} takes the lead of group {}", topology.node_name(*first), group.get()));
        }
    }
    wait_reasons
}

/// Returns the nodes that wait for their admission. In a new region, the founder comes first.
fn joining_nodes(topology: &Topology) -> Vec<NodeId> {
    let is_due = |node: NodeId| match topology.node_region(node).and_then(|region| topology.regions.get(&region)) {
        None => true,
        Some(state) => *state == RegionState::Joining { founder: node },
    };
    let members = topology.members.iter().filter(|(node, member)| member.state == NodeState::Joining && is_due(**node));
    members.map(|(node, _)| *node).collect()
}

/// Runs until the node stops.
pub(crate) async fn run(service: &TopologyService) {
    let node = &service.node;
    let mut changes = node.control.machine.subscribe();
    let mut last_progress = Instant::now();
    let mut copy_progress = CopyProgress::default();
    let mut copied_bytes = 0;
    loop {
        let topology = Arc::clone(&node.control().topology);
        let is_busy = topology.running.is_some() || !topology.unsettled.is_empty();
        if !is_busy || !node.control.group.is_leader() {
            service.unreachable_since.lock().clear();
        }
        if !is_busy && joining_nodes(&topology).is_empty() {
            *service.progress.lock() = Default::default();
            copy_progress = CopyProgress::default();
            node.metrics.change_stalled.set(0.0);
            let _ = changes.changed().await;
            continue;
        }
        let mut wait_reasons = match node.control.group.is_leader() {
            true => run_round(service).await.unwrap_or_else(|problem| vec![problem.to_string()]),
            false => Vec::new(),
        };
        let previous_bytes = std::mem::replace(
            &mut copied_bytes,
            copy_progress.poll(node, if is_busy { &wait_reasons } else { &[] }).await,
        );
        wait_reasons.extend((copied_bytes > 0).then(|| format!("{} done so far", format_size(copied_bytes))));
        let title = running_title(&topology);
        let (previous_title, previous) = service.progress.lock().clone();
        let has_progressed = wait_reasons.is_empty()
            || previous.waiting != wait_reasons
            || previous_title != title
            || copied_bytes > previous_bytes;
        if has_progressed {
            last_progress = Instant::now();
            *service.progress.lock() = (title, ChangeProgress { waiting: wait_reasons, is_stalled: false });
        } else if let Some(running) = topology.running.as_ref().filter(|_| last_progress.elapsed() >= STALLED_AFTER) {
            service.progress.lock().1.is_stalled = true;
            let draft =
                service.system_draft(audit::Action::TopologyStalled, change_resource(running.id), &running.title);
            let draft = AuditDraft { refused: wait_reasons.into_iter().next(), ..draft };
            if node.propose_control(&ControlCommand::Audit(draft)).await.is_ok() {
                last_progress = Instant::now();
            }
        }
        node.metrics.change_stalled.set(f64::from(service.progress.lock().1.is_stalled));
        tokio::time::sleep(if is_busy { POLL_INTERVAL } else { IDLE_INTERVAL }).await;
    }
}

fn running_title(topology: &Topology) -> Option<String> {
    topology.running.as_ref().map(|running| running.title.clone())
}

pub(crate) fn change_resource(id: u64) -> String {
    format!("topology/changes/{id}")
}

/// Commits the next step if there is one. Returns the reasons to wait.
async fn run_round(service: &TopologyService) -> ApiResult<Vec<String>> {
    let control = service.node.control();
    let survey = Survey::take(&service.node, &control.topology, false).await;
    track_unreachable(service, &control.topology, &survey);
    let now_ms = service.node.world.clock.wall_ms();
    let facts = ClusterFacts { control: &control, topology: &control.topology, survey: &survey, now_ms };
    // Only a node that knows the current topology can tell which of its unsettled partitions it has.
    let is_settled = !facts.topology.unsettled.is_empty() && partition_waits(facts).is_empty();
    let Some(running) = &facts.topology.running else {
        if is_settled {
            let next = Topology { unsettled: Default::default(), ..facts.topology.next() };
            let draft =
                service.system_draft(audit::Action::TopologyAdvance, "topology".into(), "all partitions are in place");
            return service.commit(next.into(), draft).await.map(|()| Vec::new());
        }
        return Ok([admit_next_node(service, facts).await?, partition_waits(facts)].concat());
    };
    let (action, mut update, text) = match next_step(service, facts, running).await {
        ChangeStep::Wait(wait_reasons) => {
            // A change of healing may be waiting for the very node that joins.
            let topology = &without_healing(facts.topology, now_ms);
            if topology.running.is_none() {
                admit_next_node(service, ClusterFacts { topology, ..facts }).await?;
            }
            return Ok(wait_reasons);
        }
        ChangeStep::Advance(update, text) => (audit::Action::TopologyAdvance, *update, text),
        ChangeStep::Finish(mut update) => {
            end_change(&mut update.topology, now_ms, false);
            (audit::Action::TopologyFinish, *update, running.title.clone())
        }
    };
    if is_settled {
        update.topology.unsettled.clear();
    }
    service.commit(update, service.system_draft(action.clone(), change_resource(running.id), &text)).await?;
    tracing::info!(change = running.title, "{}: {text}", action.as_str());
    Ok(Vec::new())
}

fn track_unreachable(service: &TopologyService, topology: &Topology, survey: &Survey) {
    let mut unreachable_since = service.unreachable_since.lock();
    let unreachable = topology.members.keys().filter(|node| !survey.is_reachable(**node));
    *unreachable_since =
        unreachable.map(|node| (*node, unreachable_since.get(node).copied().unwrap_or_else(Instant::now))).collect();
}

/// Starts the admission of a node that has joined and is running. Returns the reasons why none can start.
async fn admit_next_node(service: &TopologyService, facts: ClusterFacts<'_>) -> ApiResult<Vec<String>> {
    let mut wait_reasons = Vec::new();
    for node in joining_nodes(facts.topology) {
        let name = facts.topology.node_name(node);
        let change = ChangeKind::Admit(node);
        if !facts.survey.is_reachable(node) {
            wait_reasons.push(format!("{name} has joined, and does not respond yet: start it"));
            continue;
        }
        match plan_change(facts, &change) {
            Err(refusal) => wait_reasons.push(format!("{name} cannot be admitted: {refusal}")),
            Ok(plan) => {
                let token = facts.topology.tokens.values().find(|token| token.name == name);
                let draft = service.system_draft(
                    audit::Action::TopologyChange,
                    change_resource(facts.topology.epoch + 1),
                    &plan.title,
                );
                let update =
                    start_change(facts, change, plan, token.map(|token| token.created_by.clone()).unwrap_or_default());
                return service.commit(update, draft).await.map(|()| Vec::new());
            }
        }
    }
    Ok(wait_reasons)
}
