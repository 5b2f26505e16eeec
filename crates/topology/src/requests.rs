//! The requests of operators: plans, changes, cancellations, and records of destroyed disks.
//!
//! Invariant: a change starts only for the epoch of its plan, and only if the request accepts each loss that waiting
//! cannot prevent.

use crate::coordinator::{self, ListOnlyCopies, change_resource};
use crate::only_copies::{ACCEPT_LOSS_ADVICE, OnlyCopyCheck, append_accepted_loss, is_loss_accepted};
use crate::plan::{ChangePlan, ClusterFacts, without_healing};
use crate::service::{RESOURCE, TopologyService, outdated_problem};
use crate::survey::Survey;
use crate::types::{NewDestruction, NewTopologyChange, TopologyChange, TopologyPlan, TopologyView};
use api::types::Requester;
use api::{ApiResult, Problem};
use identity::Action;
use machine::control::ControlState;
use machine::control::topology::TopologyUpdate;
use model::duration::{DAY_MS, SECOND_MS};
use model::topology::{ChangeKind, KeyDestruction, RunningChange};
use model::{GroupId, TenantId};
use replica::audit_log::record::with_resource_and_values;
use serde_json::json;
use std::sync::Arc;

const EVIDENCE_BYTES_MAX: usize = 500;

/// Translates the names in a change into ids.
fn resolve_names(control: &ControlState, change: &TopologyChange) -> ApiResult<ChangeKind> {
    let cluster = &control.topology.cluster;
    let unknown =
        |field: &'static str, known: Vec<&str>| Problem::invalid(field, format!("must be one of {}", known.join(", ")));
    let node = |name: &String| {
        let id = cluster.node_by_name(name).map(|(_, node)| node.id);
        id.ok_or_else(|| unknown("node", cluster.nodes().map(|(_, node)| node.name.as_str()).collect()))
    };
    let region = |name: &String| {
        let id = cluster.region_by_name(name).map(|region| region.id);
        id.ok_or_else(|| unknown("region", cluster.regions.iter().map(|region| region.name.as_str()).collect()))
    };
    let tenant = |name: &String| control.tenant(name).map(|tenant| tenant.id).ok_or(Problem::not_found("tenant"));
    Ok(match change {
        TopologyChange::Drain { node: name } => ChangeKind::Drain(node(name)?),
        TopologyChange::Undrain { node: name } => ChangeKind::Undrain(node(name)?),
        TopologyChange::RemoveNode { node: name, dead, fewer_copies } => {
            ChangeKind::RemoveNode { node: node(name)?, is_dead: *dead, allows_fewer_copies: *fewer_copies }
        }
        TopologyChange::SetRack { node: name, rack } => {
            let validation = rack.as_deref().map(model::schema::check_name).transpose();
            validation.map_err(|error| Problem::invalid("rack", error.to_string()))?;
            ChangeKind::SetRack(node(name)?, rack.clone())
        }
        TopologyChange::Rebalance {} => ChangeKind::Rebalance,
        TopologyChange::AddGroups { total } => ChangeKind::AddGroups(*total),
        TopologyChange::SetHealing { enabled, dead_after_ms } => {
            let dead_after_ms = dead_after_ms.unwrap_or(control.topology.extension.healing.dead_after_ms);
            if !(10 * SECOND_MS..=7 * DAY_MS).contains(&dead_after_ms) {
                return Err(Problem::invalid("dead_after_ms", "between 10 seconds and 7 days"));
            }
            ChangeKind::SetHealing(model::topology::HealingSettings { is_enabled: Some(*enabled), dead_after_ms })
        }
        TopologyChange::MovePartition { tenant: name, group } => {
            ChangeKind::MovePartition(cluster.partition(tenant(name)?), GroupId::new(*group))
        }
        TopologyChange::MoveTenant { tenant: name, regions } => {
            ChangeKind::MoveTenant(tenant(name)?, regions.iter().map(region).collect::<ApiResult<_>>()?)
        }
        TopologyChange::FenceRegion { region: name } => ChangeKind::FenceRegion(region(name)?),
        TopologyChange::UnfenceRegion { region: name } => ChangeKind::UnfenceRegion(region(name)?),
        TopologyChange::ForgetRegion { region: name, accept_loss } => {
            ChangeKind::ForgetRegion { region: region(name)?, accepts_loss: *accept_loss }
        }
        TopologyChange::RemoveRegion { region: name } => ChangeKind::RemoveRegion(region(name)?),
    })
}

fn busy_problem(running: &RunningChange) -> Problem {
    Problem::conflict(format!("change {} ({}) is running: wait for it, or cancel it", running.id, running.title))
}

/// Returns whether a request asks for the running change again, whatever it allows.
fn is_same_change(running: &ChangeKind, change: &ChangeKind) -> bool {
    match (running, change) {
        (ChangeKind::RemoveNode { node: left, .. }, ChangeKind::RemoveNode { node: right, .. }) => left == right,
        (ChangeKind::ForgetRegion { region: left, .. }, ChangeKind::ForgetRegion { region: right, .. }) => {
            left == right
        }
        _ => running == change,
    }
}

/// Adds the accepted losses to the title of a plan. Fails if a loss is certain and not accepted.
fn accept_losses(plan: &mut ChangePlan, change: &ChangeKind, accepted: &[String]) -> ApiResult<()> {
    let accepts_all = matches!(change, ChangeKind::ForgetRegion { accepts_loss: true, .. });
    let mut refused = Vec::new();
    for copy in &plan.only_copies {
        if accepts_all || accepted.contains(&copy.name) {
            append_accepted_loss(&mut plan.title, &copy.name);
        } else if !copy.awaited {
            refused.push(copy.to_string());
        }
    }
    match refused.is_empty() {
        true => Ok(()),
        false => {
            Err(Problem::conflict(format!("there is no other copy of {}; {ACCEPT_LOSS_ADVICE}", refused.join(" and "))))
        }
    }
}

impl TopologyService {
    /// Returns the control plane, once it is confirmed to be current.
    async fn confirmed_control(&self) -> ApiResult<Arc<ControlState>> {
        self.node.confirm_control().await?;
        Ok(self.node.control())
    }

    /// Plans a change, and asks the nodes what it would delete for good.
    pub(crate) async fn plan_with_only_copies(
        &self,
        facts: ClusterFacts<'_>,
        change: &ChangeKind,
    ) -> ApiResult<ChangePlan> {
        let mut plan = coordinator::plan_change(facts, change).map_err(Problem::conflict)?;
        crate::recordings::add_to_plan(&self.node, facts, change, &mut plan).await;
        Ok(ChangePlan {
            only_copies: OnlyCopyCheck::for_plan(&self.node, facts).check_change(change).await.copies,
            ..plan
        })
    }

    /// Plans a new change, or amends the running one: to accept the losses that it waits for, or to declare its node
    /// dead.
    async fn plan_request(&self, facts: ClusterFacts<'_>, change: &ChangeKind) -> ApiResult<ChangePlan> {
        let Some(running) = &facts.topology.running else { return self.plan_with_only_copies(facts, change).await };
        let leader = self.node.control.group.leader().filter(|_| is_same_change(&running.change, change));
        let only_copies =
            self.node.call(leader.ok_or_else(|| busy_problem(running))?, &ListOnlyCopies(running.id)).await;
        let mut plan = ChangePlan::new(running.title.clone(), facts.topology.next());
        let mut amended = running.clone();
        plan.only_copies = only_copies.unwrap_or_default();
        plan.only_copies.retain(|copy| !is_loss_accepted(&running.title, &copy.name));
        plan.only_copies.iter_mut().for_each(|copy| copy.awaited = true);
        if let ChangeKind::RemoveNode { node, is_dead: is_dead @ false, .. } = &mut amended.change
            && matches!(change, ChangeKind::RemoveNode { is_dead: true, .. })
            && !facts.survey.is_reachable(*node)
        {
            *is_dead = true;
            let name = facts.topology.node_name(*node);
            plan.title = format!("take {name} for dead, and {}", plan.title);
            plan.warnings.extend(crate::nodes::dead_node_warnings(&name));
        } else if plan.only_copies.is_empty() {
            return Err(busy_problem(running));
        }
        plan.steps.push(format!("go on with change {}", running.id));
        plan.update.topology.running = Some(amended);
        Ok(plan)
    }

    /// Returns what a change would do now.
    pub async fn preview_change(&self, requester: &Requester, change: &TopologyChange) -> ApiResult<TopologyPlan> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, "topology/plans").await?;
        let control = self.confirmed_control().await?;
        let change = resolve_names(&control, change)?;
        let survey = Survey::for_plan(&self.node, &control.topology, &change).await;
        let now_ms = self.node.world.clock.wall_ms();
        let topology = &without_healing(&control.topology, now_ms);
        let facts = ClusterFacts { control: &control, topology, survey: &survey, now_ms };
        Ok(crate::view::plan_view(facts.topology, self.plan_request(facts, &change).await?))
    }

    /// Starts a change.
    pub async fn start_change(&self, requester: &Requester, request: &NewTopologyChange) -> ApiResult<TopologyView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let result = self.start_authorized(requester, request).await;
        self.node.audit_if_rejected(requester, audit::Action::TopologyChange, RESOURCE.into(), result).await?;
        Ok(self.view().await)
    }

    async fn start_authorized(&self, requester: &Requester, request: &NewTopologyChange) -> ApiResult<()> {
        let mut control = self.confirmed_control().await?;
        let change = resolve_names(&control, &request.change)?;
        let now_ms = self.node.world.clock.wall_ms();
        if control.topology.epoch != request.epoch {
            return Err(without_healing(&control.topology, now_ms)
                .running
                .as_ref()
                .map_or_else(outdated_problem, busy_problem));
        }
        let survey = Survey::for_plan(&self.node, &control.topology, &change).await;
        if !control.topology.is_adopted() {
            // An impossible change does not adopt the cluster.
            let facts = ClusterFacts { control: &control, topology: &control.topology, survey: &survey, now_ms };
            accept_losses(&mut self.plan_request(facts, &change).await?, &change, &request.accept_losses)?;
            self.adopt(requester).await?;
            control = self.confirmed_control().await?;
        }
        let topology = &without_healing(&control.topology, now_ms);
        let facts = ClusterFacts { control: &control, topology, survey: &survey, now_ms };
        let mut plan = self.plan_request(facts, &change).await?;
        accept_losses(&mut plan, &change, &request.accept_losses)?;
        if let Some(running) = facts.topology.running.as_ref().filter(|running| running.title == plan.title) {
            return Err(busy_problem(running));
        }
        let draft = self.node.caller_draft(requester, audit::Action::TopologyChange);
        let values = json!({"change": plan.title, "steps": plan.steps, "only_copies": plan.only_copies});
        let effects = vec![plan.title.clone()];
        let author = requester.session.account().login.as_str().to_owned();
        let update = TopologyUpdate { effects, ..coordinator::start_change(facts, change, plan, author) };
        let draft = with_resource_and_values(
            draft,
            change_resource(update.topology.running.as_ref().map_or(0, |running| running.id)),
            &values,
        );
        self.commit(update, draft).await
    }

    /// Cancels the running change, if it has this number.
    pub async fn cancel_change(&self, requester: &Requester, id: u64) -> ApiResult<TopologyView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let survey = Survey::take(&self.node, &self.node.topology(), false).await;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let facts = ClusterFacts { control: &control, topology: &control.topology, survey: &survey, now_ms };
        let running = facts.topology.running.as_ref().filter(|running| running.id == id);
        let running = running.ok_or_else(|| Problem::conflict(format!("change {id} is not running")))?;
        let update = coordinator::cancel_change(facts, running).map_err(Problem::conflict)?;
        let draft = with_resource_and_values(
            self.node.caller_draft(requester, audit::Action::TopologyCancel),
            change_resource(id),
            &json!(running.title),
        );
        self.commit(update, draft).await?;
        Ok(self.view().await)
    }

    /// Records a person's statement that the disk of a removed node is destroyed.
    pub async fn attest_destruction(&self, requester: &Requester, request: &NewDestruction) -> ApiResult<TopologyView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let evidence = request.evidence.trim();
        if evidence.is_empty() || evidence.len() > EVIDENCE_BYTES_MAX || evidence.chars().any(char::is_control) {
            return Err(Problem::invalid("evidence", format!("one line of 1 to {EVIDENCE_BYTES_MAX} bytes")));
        }
        let author = requester.session.account().login.as_str();
        let at_ms = self.node.world.clock.wall_ms();
        let draft = self.node.caller_draft(requester, audit::Action::NodeDestroy);
        let draft = with_resource_and_values(draft, format!("nodes/{}", request.node), &json!(evidence));
        let record = |next: &mut model::Topology| {
            let former = next.former_nodes.values_mut().find(|former| former.name == request.node);
            let former = former.ok_or(Problem::not_found("removed node"))?;
            if former.destruction.as_ref().is_some_and(KeyDestruction::is_effective) {
                return Err(Problem::conflict("the destruction of this node's key or disk is on record already"));
            }
            former.destruction =
                Some(KeyDestruction::Attested { at_ms, author: author.into(), evidence: evidence.into() });
            Ok(())
        };
        let effects = vec![format!("record that the disk of node {} is destroyed: {evidence}", request.node)];
        self.update(effects, draft, record).await?;
        Ok(self.view().await)
    }

    pub async fn adopt_on_request(&self, requester: &Requester) -> ApiResult<TopologyView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        self.adopt(requester).await?;
        Ok(self.view().await)
    }

    pub async fn get_topology(&self, requester: &Requester) -> ApiResult<TopologyView> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        Ok(self.view().await)
    }
}
