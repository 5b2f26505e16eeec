//! An operator who runs one topology change at a time through the API: plans it, starts it, and waits for its end.
//!
//! Faults last for a few seconds of each change. It then has to end, and every node has to learn of that.

use super::availability;
use super::run::{IDLE_TENANT, RunState, items};
use super::verify::CheckResult;
use super::view::TopologyView;
use crate::route::ApiCall;
use crate::topology::{AllowedFaults, Hazard, MachineProvider};
use crate::{Check, Node, Random, Response, Route};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between polls of the topology, and between retries.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which a cut-off leader of the control group has noticed that it lost its majority.
const CONTROL_LOST_AFTER: Duration = Duration::from_secs(6);
/// The time that a region has for a write while it reaches no other.
const CUT_OFF_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The lower bound of the timeout for a whole change. It applies despite progress, so that a copy cannot chase new rows
/// for ever.
const CHANGE_TIMEOUT_MIN: Duration = Duration::from_secs(300);

/// The longest duration of a hazard.
const HAZARD_DURATION_MAX: Duration = Duration::from_secs(40);
/// The time for which a hazard continues once a change reports that it waits for it.
const HAZARD_LINGER: Duration = Duration::from_secs(2);

/// An event in the middle of the next change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Cancel,
    CutOffRegions,
}

pub struct Operator {
    pub(super) run: Arc<RunState>,
    pub(super) machines: Arc<dyn MachineProvider>,
    pub random: Random,
    pub view: TopologyView,
    pub interruption: Option<Interruption>,
    /// The number of nodes that each region has ever had.
    pub region_sizes: Vec<usize>,
    destroyed: BTreeSet<Node>,
    /// The epoch of the list of nodes that the clients use.
    listed_epoch: u64,
    /// The time at which the current hazards end at the latest.
    hazard_deadline: Option<Instant>,
    /// Whether files may lack copies because of a hazard.
    needs_repair: bool,
}

impl Operator {
    pub(super) fn new(run: &Arc<RunState>, machines: Arc<dyn MachineProvider>) -> Self {
        let region_sizes = run.region_sizes.lock().clone();
        Self {
            run: Arc::clone(run),
            machines,
            random: Random::new(run.swarm.seed, 0x70b1 + 0x100 * run.restore_count),
            view: TopologyView::default(),
            interruption: None,
            region_sizes,
            destroyed: BTreeSet::new(),
            listed_epoch: 0,
            hazard_deadline: None,
            needs_repair: false,
        }
    }

    pub fn log(&self, line: &str) {
        self.run.cluster.log(&format!("operator: {line}"));
    }

    pub fn deadline(&self) -> Instant {
        Instant::now() + self.run.settings.timeout
    }

    /// Sleeps before the next attempt, or fails with the last attempt's error if the deadline has passed.
    pub async fn back_off(&self, deadline: Instant, error: String) -> CheckResult {
        if Instant::now() >= deadline {
            return Err((Check::Progress, error));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Returns any node that serves.
    pub fn random_node(&mut self) -> Node {
        let nodes = self.view.nodes(|member| member.is_active && !self.destroyed.contains(&member.node));
        self.random.pick(&nodes).copied().unwrap_or_else(|| self.run.first_node(self.run.serving_regions()[0]))
    }

    pub async fn try_send(&self, node: Node, call: ApiCall) -> Result<Response, String> {
        self.run.try_send(node, &call.bearer(&self.run.admin_token)).await
    }

    /// Sends a request to any nodes until it succeeds.
    pub async fn must_send(&mut self, call: ApiCall) -> CheckResult<Response> {
        let deadline = self.deadline();
        loop {
            let node = self.random_node();
            match self.try_send(node, call.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => self.back_off(deadline, error).await?,
            }
        }
    }

    /// Stores the topology in a response, unless a later one is known.
    pub fn update_view(&mut self, response: Response) {
        let view = TopologyView::from_json(&self.run, response.body);
        if view.epoch >= self.view.epoch {
            let serving = view.regions();
            for (position, region) in self.run.regions.lock().iter_mut().enumerate() {
                region.is_serving = serving.contains(&position);
            }
            self.view = view;
        }
    }

    /// Fetches the list of nodes from `node`, gives it to the clients, and returns its epoch. A region without listed
    /// nodes keeps its old nodes, as it does for clients that have not refreshed their list.
    async fn refresh_nodes(&mut self, node: Node) -> Result<u64, String> {
        let list = self.try_send(node, Route::Nodes.call(&[])).await?;
        let epoch = list.body["epoch"].as_u64().unwrap_or(0);
        if epoch >= self.listed_epoch {
            self.listed_epoch = epoch;
            let names = items(&list, "nodes").iter().filter_map(|listed| listed["name"].as_str());
            let nodes: Vec<Node> = names.filter_map(|name| self.run.parse_node(name)).collect();
            for (position, region) in self.run.regions.lock().iter_mut().enumerate() {
                if nodes.iter().any(|node| node.region == position) {
                    region.nodes = nodes.iter().filter(|node| node.region == position).map(|node| node.index).collect();
                }
            }
        }
        Ok(epoch)
    }

    pub async fn refresh_view(&mut self, node: Node) -> Result<(), String> {
        self.refresh_nodes(node).await?;
        let view = self.try_send(node, Route::Topology.call(&[])).await?;
        self.update_view(view);
        Ok(())
    }

    /// Makes a change. Returns whether it was carried out, and not cancelled.
    pub async fn apply_change(&mut self, change: Value) -> CheckResult<bool> {
        self.log(&format!("requests {change}"));
        let victim = change["node"].as_str().filter(|_| change["type"] == "remove_node");
        self.inject_hazards(victim.and_then(|name| self.run.parse_node(name))).await?;
        let base_epoch = self.view.epoch;
        let interruption = self.interruption.take();
        self.machines
            .allow_faults(if interruption == Some(Interruption::CutOffRegions) {
                AllowedFaults::None
            } else {
                AllowedFaults::Any
            })
            .await;
        let deadline = self.deadline();
        let mut is_retry = false;
        while let Err(error) = self.start_change(&change, base_epoch, is_retry).await {
            is_retry = true;
            self.back_off(deadline, format!("cannot start {change}: {error}")).await?;
        }
        match interruption {
            Some(Interruption::Cancel) => self.try_cancel().await,
            Some(Interruption::CutOffRegions) => self.check_cut_off_regions().await?,
            None => {}
        }
        self.wait_for_change(base_epoch, Some(&change)).await
    }

    async fn inject_hazards(&mut self, victim: Option<Node>) -> CheckResult {
        if self.run.idle_tenant.lock().agent_token.is_empty() {
            return Ok(());
        }
        self.wait_for_repair().await?;
        let other = self.random_node();
        let victim = victim.filter(|node| !self.destroyed.contains(node));
        for hazard in super::hazards::generate(&self.run, &mut self.random, victim, other) {
            self.log(&format!("injects {:.40}", format!("{hazard:?}")));
            self.needs_repair |= matches!(hazard, Hazard::Unreadable(_) | Hazard::LastCopies(..));
            self.hazard_deadline = Some(Instant::now() + HAZARD_DURATION_MAX);
            self.machines.inject_hazard(hazard).await.map_err(|error| (Check::Service, error))?;
        }
        Ok(())
    }

    async fn clear_hazards(&mut self) -> CheckResult {
        if self.hazard_deadline.take().is_some() {
            self.log("clears the hazards");
            self.machines.allow_faults(AllowedFaults::None).await;
            self.machines.clear_hazards().await.map_err(|error| (Check::Losses, error))?;
            // Repair would look for lost files again only after a minute.
            for node in self.view.nodes(|member| self.needs_repair && !self.destroyed.contains(&member.node)) {
                let _ = self.try_send(node, Route::CheckFiles.call(&[])).await;
            }
        }
        Ok(())
    }

    /// Waits for the repair of files that a hazard has left with one copy, so that the next loss does not hit them.
    pub async fn wait_for_repair(&mut self) -> CheckResult {
        if std::mem::take(&mut self.needs_repair) {
            self.run.wait_for_idle_tenant_files(self.run.idle_tenant_node()).await
        } else {
            Ok(())
        }
    }

    /// Plans and starts a change, unless an earlier attempt has started one after the epoch `base_epoch`.
    async fn start_change(&mut self, change: &Value, base_epoch: u64, is_retry: bool) -> Result<(), String> {
        let node = self.random_node();
        // A plan brings its node up to date, so the view is refreshed after it.
        let plan_result = self.try_send(node, Route::PlanChange.call(&[]).json(change.clone())).await;
        if is_retry {
            self.refresh_view(node).await?;
            if self.view.running_change_id() > Some(base_epoch) || self.view.finished_change_after(base_epoch).is_some()
            {
                return Ok(());
            }
        }
        let plan = plan_result?.body;
        self.log(&format!("starts {} with the steps {}", plan["title"], plan["steps"]));
        let body = json!({"epoch": plan["epoch"], "change": change, "accept_losses": self.expected_losses(&plan)});
        let response = self.try_send(node, Route::BeginChange.call(&[]).json(body)).await?;
        self.update_view(response);
        Ok(())
    }

    /// Returns the losses in a plan that the run has brought about. Any other one must keep the change from ending.
    fn expected_losses(&self, plan: &Value) -> Vec<String> {
        let has_lost_region =
            self.view.regions().len() < self.region_sizes.len() || self.run.tenants[0].model.lock().loss_count > 0;
        let is_expected = |name: &&str| {
            name.starts_with("the audit logs") && !self.run.swarm.has(crate::Feature::Backups)
                || name.contains("recordings of tenant") && has_lost_region && !name.contains(IDLE_TENANT)
                || self.destroyed.iter().any(|node| *name == format!("the pipeline of {}", self.run.node_name(*node)))
        };
        let names = plan["only_copies"].as_array().into_iter().flatten().filter_map(|copy| copy["name"].as_str());
        names.filter(is_expected).map(str::to_owned).collect()
    }

    /// Tries once to cancel the running change. It may be too late for that.
    async fn try_cancel(&mut self) {
        tokio::time::sleep(self.random.millis(0, 300)).await;
        let (node, Some(id)) = (self.random_node(), self.view.running_change_id()) else { return };
        let result = self.try_send(node, Route::CancelChange.call(&[]).json(json!({"id": id}))).await;
        self.log(&format!("cancels change {id}: {}", result.err().unwrap_or_else(|| "done".into())));
    }

    /// Checks that each region serves its tenants while it reaches no other one.
    // Invariant (topology): A region serves its tenants without a majority of the control group.
    async fn check_cut_off_regions(&mut self) -> CheckResult {
        self.machines.allow_faults(AllowedFaults::RegionsCutOff).await;
        tokio::time::sleep(CONTROL_LOST_AFTER).await;
        for (tenant_index, tenant) in self.run.tenants.iter().enumerate() {
            for region in tenant.regions() {
                let result = availability::write_and_read(
                    &self.run,
                    tenant_index,
                    Some(region),
                    &mut self.random,
                    CUT_OFF_WRITE_TIMEOUT,
                )
                .await;
                result.map_err(|error| (Check::Progress, format!("without the other regions, {error}")))?;
            }
        }
        self.machines.allow_faults(AllowedFaults::None).await;
        Ok(())
    }

    /// Waits for the end of the change after the epoch `base_epoch`. Returns whether it was carried out. `change` is the
    /// request with which its losses are accepted.
    async fn wait_for_change(&mut self, base_epoch: u64, change: Option<&Value>) -> CheckResult<bool> {
        let mut deadline = self.deadline();
        let mut progress = String::new();
        // The data grows with the age of the run, and the simulator copies it in tiny pieces: over a slow link,
        // hardly faster than the clients write at their longest delay.
        let hard_deadline = Instant::now() + CHANGE_TIMEOUT_MIN.max(4 * self.run.now());
        let mut seen_progress = BTreeSet::new();
        let is_cancelled = loop {
            let node = self.random_node();
            let failure = self.refresh_view(node).await.err().map(|error| format!("; {error}")).unwrap_or_default();
            if let Some(ended) = self.view.finished_change_after(base_epoch) {
                self.log(&format!("{} has ended, cancelled: {}", ended["title"], ended["cancelled"]));
                break ended["cancelled"] == true;
            }
            if progress != self.view.describe_progress() {
                progress = self.view.describe_progress();
                self.log(&progress);
                // Returning to an earlier state does not count as progress.
                if seen_progress.insert(progress.clone()) {
                    deadline = self.deadline().min(hard_deadline);
                }
            }
            if progress.contains("no other copy") {
                self.hazard_deadline =
                    self.hazard_deadline.map(|deadline| deadline.min(Instant::now() + HAZARD_LINGER));
            }
            if self.hazard_deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                self.clear_hazards().await?;
                deadline = self.deadline();
            }
            if let Some(change) = change.filter(|_| progress.contains("--accept-loss")) {
                self.accept_losses(node, change).await;
            }
            self.back_off(deadline, format!("the change does not end: {progress}{failure}")).await?;
        };
        self.clear_hazards().await?;
        self.wait_for_all_nodes().await.map(|()| !is_cancelled)
    }

    async fn accept_losses(&mut self, node: Node, change: &Value) {
        let Ok(Response { body: plan, .. }) =
            self.try_send(node, Route::PlanChange.call(&[]).json(change.clone())).await
        else {
            return;
        };
        let losses = self.expected_losses(&plan);
        // In a later epoch the change may have ended, and the request would start it again.
        if !losses.is_empty() && plan["epoch"] == self.view.epoch {
            let body = json!({"epoch": plan["epoch"], "change": change, "accept_losses": losses});
            let result = self.try_send(node, Route::BeginChange.call(&[]).json(body)).await;
            self.log(&format!("accepts the loss of {losses:?}: {}", result.err().unwrap_or_else(|| "done".into())));
        }
    }

    /// Ends all faults, and waits until every node serves and has the current topology.
    pub async fn wait_for_all_nodes(&mut self) -> CheckResult {
        self.machines.allow_faults(AllowedFaults::None).await;
        let epoch = self.view.epoch;
        let deadline = self.deadline();
        for node in self.view.nodes(|member| !self.destroyed.contains(&member.node)) {
            loop {
                let error = match self.refresh_nodes(node).await {
                    Ok(node_epoch) if node_epoch >= epoch => break,
                    Ok(node_epoch) => format!("{} stays at epoch {node_epoch} of {epoch}", self.run.node_name(node)),
                    Err(error) => format!("a node of epoch {epoch} does not serve: {error}"),
                };
                self.back_off(deadline, error).await?;
            }
        }
        Ok(())
    }

    /// Adds a node, and waits until it serves.
    pub async fn add_node(&mut self, region: usize, replaces: Option<Node>) -> CheckResult {
        let node = Node { region, index: self.region_sizes[region] };
        let base_epoch = self.view.epoch;
        self.region_sizes[region] += 1;
        self.inject_hazards(replaces).await?;
        let rack = self.random.chance(50).then(|| format!("rack{}", self.random.below(3)));
        let name = self.run.node_name(node);
        let replaces = replaces.map(|old| self.run.node_name(old));
        let body = json!({"name": name, "region": self.run.region_name(region), "rack": rack, "replaces": replaces});
        self.log(&format!("invites {body}"));
        self.machines.allow_faults(AllowedFaults::Any).await;
        let invitation = self.must_send(Route::Invite.call(&[]).json(body)).await?.body;
        let deadline = self.deadline();
        while let Err(error) = self.machines.provision(node, invitation["token"].as_str().unwrap_or_default()).await {
            self.back_off(deadline, format!("{name} cannot join: {error}")).await?;
        }
        let removal = replaces.map(|old| json!({"type": "remove_node", "node": old}));
        self.wait_for_change(base_epoch, removal.as_ref()).await.map(drop)
    }

    pub async fn destroy(&mut self, nodes: &[Node]) -> CheckResult {
        self.wait_for_repair().await?;
        self.destroyed.extend(nodes);
        self.machines.destroy(nodes).await;
        Ok(())
    }
}
