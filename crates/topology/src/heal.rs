//! Starts the changes that an operator would: drains dead nodes, undrains them, adds groups, and rebalances.
//!
//! Only the leader of the control group acts, with the usual plans. A new leader restarts all timers, which only delays
//! it.
//!
//! Invariant: healing never removes a node or accepts a loss, and starts at most one change in a round.

pub(crate) mod outages;

use crate::disk_budget::DiskBudget;
use crate::plan::{ChangePlan, ClusterFacts, PlanError, without_healing};
use crate::service::TopologyService;
use crate::survey::Survey;
use crate::types::HealingView;
use crate::{balance, coordinator, defects, groups};
use futures::future::join_all;
use machine::draft::AuditDraft;
use model::topology::{ChangeKind, HEALING_AUTHOR, Member, NodeState, Outage, REPLICATION_FACTOR};
use model::{NodeId, TenantId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A rebalance needs a quiet period of `dead_after_ms` divided by this.
const QUIET_PERIOD_DIVISOR: u64 = 10;
/// After a person cancels a change of healing, healing pauses for `dead_after_ms` times this.
const CANCEL_PAUSE_FACTOR: u64 = 6;
/// Growth alone causes no rebalance that copies less: each move of a partition costs a full backup.
const DRIFT_BYTES_MIN: u64 = 256 << 20;

/// Asks whether a node gets a response from another one.
#[derive(Serialize, Deserialize)]
struct CanReach(NodeId);

impl Call for CanReach {
    const NAME: &'static str = "topology.reaches";
    const CROSSES_REGIONS: bool = true;
    type Response = bool;
}

/// Asks the leader of the control group for the faults that healing does not repair. Any other node responds with an
/// empty list, so [`CanReach`] also uses it as a ping.
#[derive(Serialize, Deserialize)]
struct ListUnhealed;

impl Call for ListUnhealed {
    const NAME: &'static str = "topology.unhealed";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<String>;
}

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, _: Peer, _: ListUnhealed| async move { Some(service.unhealed.lock().clone()) });
    calls.register(&service.node, |node, _: Peer, CanReach(other)| async move {
        Some(node.call(other, &ListUnhealed).await.is_ok())
    });
}

pub(crate) async fn view(node: &Node) -> HealingView {
    let control = node.control();
    let waiting = match node.control.group.leader().filter(|_| node.control.group.has_live_leader()) {
        _ if !control.is_healing_enabled() => Some(Vec::new()),
        Some(leader) => node.call(leader, &ListUnhealed).await.ok(),
        None => None,
    };
    HealingView {
        enabled: control.is_healing_enabled(),
        dead_after_ms: control.topology.extension.healing.dead_after_ms,
        waiting: waiting.unwrap_or_else(|| vec!["no leader of the control group responds".into()]),
    }
}

/// Runs until the node stops.
pub(crate) async fn run(service: &TopologyService) {
    let node = &service.node;
    let mut healer = None;
    loop {
        tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)).await;
        let control = node.control();
        let group = &node.control.group;
        // Before the adoption all nodes have all groups. Only recordings can then be rebuilt, on a fourth node.
        let has_work = node.is_adopted()
            || control.topology.cluster.regions.iter().any(|region| region.nodes.len() > REPLICATION_FACTOR);
        let waiting = if has_work && control.is_healing_enabled() && group.is_leader() && group.has_live_leader() {
            let new_healer =
                || Healer { service, reachability: BTreeMap::new(), last_balanced: None, balance_warnings: Vec::new() };
            healer.get_or_insert_with(new_healer).run_round().await
        } else {
            healer = None;
            Vec::new()
        };
        *service.unhealed.lock() = waiting;
    }
}

/// The nodes and the number of groups.
type ClusterShape = (BTreeMap<NodeId, Member>, u16);

struct Healer<'a> {
    service: &'a TopologyService,
    /// Whether each node responds, and since when that is so.
    reachability: BTreeMap<NodeId, (bool, Instant)>,
    /// The shape and the time of the last comparison of sizes, and the problems that it could not solve.
    last_balanced: Option<(ClusterShape, Instant)>,
    balance_warnings: Vec<String>,
}

impl Healer<'_> {
    /// Starts at most one change. Returns the faults that remain.
    async fn run_round(&mut self) -> Vec<String> {
        let node = &self.service.node;
        let control = self.service.node.control();
        let topology = &*control.topology;
        let survey = Survey::take(node, &control.topology, false).await;
        let facts = ClusterFacts { control: &control, topology, survey: &survey, now_ms: node.world.clock.wall_ms() };
        self.update_reachability(facts);
        let dead_after_ms = topology.extension.healing.dead_after_ms;
        let cancelled = topology.finished.iter().rfind(|change| change.author == HEALING_AUTHOR && change.is_cancelled);
        if let Some(change) =
            cancelled.filter(|change| facts.now_ms.abs_diff(change.ended_ms) < CANCEL_PAUSE_FACTOR * dead_after_ms)
        {
            let pause = model::duration::format(CANCEL_PAUSE_FACTOR * dead_after_ms);
            return vec![format!("change {} was cancelled, so none begins for {pause}", change.id)];
        }
        let unadopted = (!topology.is_adopted()).then(|| "data is spread only after `cluster adopt`".to_owned());
        let mut waiting = Vec::from_iter(unadopted);
        for id in topology.members.keys() {
            match self.heal_node(facts, *id).await {
                Ok(true) => return waiting,
                Ok(false) => {}
                Err(reason) => waiting.push(format!("{} {reason}", topology.node_name(*id))),
            }
        }
        if self.is_quiet(facts) {
            waiting.extend(self.balance(facts).await.err());
        }
        [waiting, self.balance_warnings.clone()].concat()
    }

    fn update_reachability(&mut self, facts: ClusterFacts<'_>) {
        self.reachability.retain(|id, (was_up, _)| {
            facts.topology.members.contains_key(id) && facts.survey.is_reachable(*id) == *was_up
        });
        for id in facts.topology.members.keys() {
            self.reachability.entry(*id).or_insert((facts.survey.is_reachable(*id), Instant::now()));
        }
    }

    /// Drains a dead node, or undrains one that is back. Returns whether it did.
    async fn heal_node(&self, facts: ClusterFacts<'_>, id: NodeId) -> Result<bool, PlanError> {
        let topology = facts.topology;
        let (is_up, since) = self.reachability[&id];
        let dead_after_ms = topology.extension.healing.dead_after_ms;
        let is_due = since.elapsed() >= Duration::from_millis(dead_after_ms);
        let dead_after = model::duration::format(dead_after_ms);
        let state = topology
            .node_state(id)
            .filter(|_| topology.node_region(id).is_some_and(|region| topology.is_serving(region)));
        match (state, is_up, topology.extension.outages.get(&id)) {
            (Some(NodeState::Active), false, _) if is_due => self
                .evacuate(facts, id)
                .await
                .map(|()| true)
                .map_err(|reason| format!("does not respond, but {reason}")),
            (Some(NodeState::Active), false, _) => {
                Err(format!("does not respond, and counts as dead after {dead_after}"))
            }
            (Some(NodeState::Draining), false, Some(Outage::First | Outage::Repeated)) => {
                Err("was drained as dead: start it, or remove it with `cluster remove-node --dead`".into())
            }
            (Some(NodeState::Draining), true, Some(Outage::Repeated)) => {
                Err("has failed twice within a day, and stays drained until `cluster undrain`".into())
            }
            (Some(NodeState::Draining), true, Some(Outage::First)) if is_due && topology.running.is_none() => self
                .start_change(
                    facts,
                    ChangeKind::Undrain(id),
                    coordinator::plan_change(facts, &ChangeKind::Undrain(id))?,
                )
                .await
                .map(|()| true),
            (Some(NodeState::Draining), true, Some(Outage::First)) => {
                Err(format!("is back, and is undrained after {dead_after}"))
            }
            _ => Ok(false),
        }
    }

    async fn evacuate(&self, facts: ClusterFacts<'_>, id: NodeId) -> Result<(), PlanError> {
        let node = &self.service.node;
        let request = CanReach(id);
        let mut requests = Vec::new();
        let facts = ClusterFacts { topology: &without_healing(facts.topology, facts.now_ms), ..facts };
        for witness in outages::neighbours(facts.topology, id) {
            requests.push(node.call(witness, &request));
        }
        let reached: Vec<bool> = join_all(requests).await.into_iter().flatten().collect();
        if !node.home_group().machine.has_defect(defects::HEALED_BY_MINORITY) {
            outages::confirm_dead(facts.topology, id, &reached)?;
        }
        // Measuring sizes costs the nodes some work, so first check that a plan is possible at all.
        outages::plan_evacuation(facts, id)?;
        let facts = ClusterFacts { survey: &Survey::take(node, facts.topology, true).await, ..facts };
        let plan = outages::plan_evacuation(facts, id)?;
        if facts.topology.is_adopted() {
            return self.start_change(facts, ChangeKind::Drain(id), plan).await;
        }
        if facts.control.has_change_control(TenantId::PLATFORM) {
            return Err("the cluster is not adopted, and that needs an approval".into());
        }
        let draft = self.service.system_draft(audit::Action::TopologyAdopt, String::new(), &plan.title);
        self.service.adopt_as(draft).await.map_err(|problem| problem.to_string())
    }

    /// Returns whether nothing has changed or failed for a while.
    fn is_quiet(&self, ClusterFacts { topology, now_ms, .. }: ClusterFacts<'_>) -> bool {
        let quiet_ms = topology.extension.healing.dead_after_ms / QUIET_PERIOD_DIVISOR;
        let mut active =
            self.reachability.iter().filter(|(id, _)| topology.node_state(**id) == Some(NodeState::Active));
        topology.is_adopted()
            && topology.running.is_none()
            && topology.unsettled.is_empty()
            && topology.regions.is_empty()
            && topology.finished.last().is_none_or(|last| now_ms.abs_diff(last.ended_ms) >= quiet_ms)
            && active.all(|(_, (is_up, since))| *is_up && since.elapsed() >= Duration::from_millis(quiet_ms))
    }

    async fn balance(&mut self, facts: ClusterFacts<'_>) -> Result<(), PlanError> {
        let topology = facts.topology;
        let target_count = groups::target_group_count(facts.topology);
        if target_count > topology.group_count() {
            return self
                .start_change(
                    facts,
                    ChangeKind::AddGroups(target_count),
                    coordinator::plan_change(facts, &ChangeKind::AddGroups(target_count))?,
                )
                .await;
        }
        let shape = (topology.members.clone(), topology.group_count());
        let age = self
            .last_balanced
            .as_ref()
            .filter(|(last_shape, _)| *last_shape == shape)
            .map(|(_, balanced_at)| balanced_at.elapsed());
        if age.is_none_or(|age| age >= Duration::from_millis(topology.extension.healing.dead_after_ms)) {
            self.spread_data(facts, age.is_none()).await?;
            self.last_balanced = Some((shape, Instant::now()));
        } else if let Some(plan) = balance::plan_leader_spread(facts) {
            self.start_change(facts, ChangeKind::Rebalance, plan).await?;
        }
        Ok(())
    }

    async fn spread_data(&mut self, facts: ClusterFacts<'_>, is_reshaped: bool) -> Result<(), PlanError> {
        let survey = Survey::for_plan(&self.service.node, facts.topology, &ChangeKind::Rebalance).await;
        if let Some(id) = facts.survey.0.keys().find(|id| !survey.is_reachable(**id)) {
            return Err(format!("{} has not reported its sizes", facts.topology.node_name(*id)));
        }
        let facts = ClusterFacts { survey: &survey, ..facts };
        let full_disks = DiskBudget::from_survey(facts.topology, &survey).excess;
        let planned = coordinator::plan_change(facts, &ChangeKind::Rebalance);
        let describe = |id: &NodeId| {
            let is_relieved = planned.as_ref().is_ok_and(|plan| relieves(facts.topology, &plan.update.topology, *id));
            let consequence = match is_relieved {
                true => "so data moves off it",
                false => "and nothing more can move off it: enlarge it, or add a node",
            };
            format!("the disk of {} is nearly full, {consequence}", facts.topology.node_name(*id))
        };
        self.balance_warnings = full_disks.keys().map(describe).collect();
        let is_needed = is_reshaped || !full_disks.is_empty();
        match planned {
            Ok(plan)
                if moves_data(facts.topology, &plan.update.topology)
                    && (is_needed || plan.copy_bytes >= DRIFT_BYTES_MIN) =>
            {
                self.start_change(facts, ChangeKind::Rebalance, plan).await?
            }
            Ok(_) => {}
            Err(reason) => self.balance_warnings.push(format!("a rebalance is impossible: {reason}")),
        }
        Ok(())
    }

    /// Commits a plan as a change of its own, or beside the running one.
    async fn start_change(
        &self,
        facts: ClusterFacts<'_>,
        change: ChangeKind,
        plan: ChangePlan,
    ) -> Result<(), PlanError> {
        let title = plan.title.clone();
        let resource = coordinator::change_resource(plan.update.topology.epoch);
        let values = serde_json::json!({"change": title, "steps": plan.steps, "by": HEALING_AUTHOR}).to_string();
        let draft = self.service.system_draft(audit::Action::TopologyChange, resource, &title);
        let draft = AuditDraft { values: Some((None, Some(values))), ..draft };
        let update = match facts.topology.running {
            Some(_) => plan.update,
            None => coordinator::start_change(facts, change, plan, HEALING_AUTHOR.into()),
        };
        self.service.commit(update, draft).await.map_err(|problem| problem.to_string())?;
        tracing::info!(change = title, "healing started a change");
        Ok(())
    }
}

fn moves_data(before: &Topology, next: &Topology) -> bool {
    let sorted_layout = |topology: &Topology| {
        let mut layout = topology.layout.clone();
        layout.replicas.values_mut().chain([&mut layout.control]).for_each(|voters| voters.sort());
        layout
    };
    sorted_layout(before) != sorted_layout(next) || before.extension.shed_slots != next.extension.shed_slots
}

/// Returns whether a node gives up slots or votes.
fn relieves(before: &Topology, next: &Topology, node: NodeId) -> bool {
    let votes = |topology: &Topology| topology.layout.replicas.values().filter(|voters| voters.contains(&node)).count();
    votes(next) < votes(before) || before.extension.shed_slots.get(&node) != next.extension.shed_slots.get(&node)
}
