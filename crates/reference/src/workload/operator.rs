//! An operator who runs one topology change at a time through the API: plans it, starts it, and waits for its end.
//!
//! Faults last for a few seconds of each change. It then has to end, and every node has to learn of that.

use super::run::{ARCHIVE, Run, items};
use super::steady;
use super::verify::Verdict;
use super::view::View;
use crate::route::Call;
use crate::topology::{Faults, Hazard, Machines};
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
const ALONE_WITHIN: Duration = Duration::from_secs(10);
/// The lower bound of the timeout for a whole change. It applies despite progress, so that a copy cannot chase new rows
/// for ever.
const CHANGE_WITHIN: Duration = Duration::from_secs(300);

/// The longest duration of a hazard.
const HAZARD_MAX: Duration = Duration::from_secs(40);
/// The time for which a hazard continues once a change reports that it waits for it.
const HAZARD_NOTICED: Duration = Duration::from_secs(2);

/// An event in the middle of the next change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twist {
    Cancel,
    Divide,
}

pub struct Operator {
    pub(super) run: Arc<Run>,
    pub(super) machines: Arc<dyn Machines>,
    pub random: Random,
    pub view: View,
    pub twist: Option<Twist>,
    /// The number of nodes that each region has ever had.
    pub sizes: Vec<usize>,
    destroyed: BTreeSet<Node>,
    /// The epoch of the list of nodes that the clients use.
    listed_epoch: u64,
    /// The time at which the current hazards end at the latest.
    hazards_until: Option<Instant>,
    /// Whether files may lack copies because of a hazard.
    needs_repair: bool,
}

impl Operator {
    pub(super) fn new(run: &Arc<Run>, machines: Arc<dyn Machines>) -> Self {
        let sizes = run.sizes.lock().clone();
        Self {
            run: Arc::clone(run),
            machines,
            random: Random::new(run.swarm.seed, 0x70b1 + 0x100 * run.restores),
            view: View::default(),
            twist: None,
            sizes,
            destroyed: BTreeSet::new(),
            listed_epoch: 0,
            hazards_until: None,
            needs_repair: false,
        }
    }

    pub fn note(&self, line: &str) {
        self.run.cluster.note(&format!("operator: {line}"));
    }

    pub fn deadline(&self) -> Instant {
        Instant::now() + self.run.settings.patience
    }

    /// Sleeps before the next attempt, or fails with the last attempt's error if the deadline has passed.
    pub async fn pause(&self, until: Instant, why: String) -> Verdict {
        if Instant::now() >= until {
            return Err((Check::Progress, why));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Returns any node that serves.
    pub fn node(&mut self) -> Node {
        let nodes = self.view.nodes(|member| member.is_active && !self.destroyed.contains(&member.node));
        self.random.pick(&nodes).copied().unwrap_or_else(|| self.run.first_node(self.run.serving()[0]))
    }

    pub async fn ask(&self, node: Node, call: Call) -> Result<Response, String> {
        self.run.attempt(node, &call.bearer(&self.run.admin)).await
    }

    /// Sends a request to any nodes until it succeeds.
    pub async fn must(&mut self, call: Call) -> Verdict<Response> {
        let until = self.deadline();
        loop {
            let node = self.node();
            match self.ask(node, call.clone()).await {
                Ok(response) => return Ok(response),
                Err(why) => self.pause(until, why).await?,
            }
        }
    }

    /// Stores the topology in a response, unless a later one is known.
    pub fn learn(&mut self, response: Response) {
        let view = View::of(&self.run, response.body);
        if view.epoch >= self.view.epoch {
            let serving = view.regions();
            for (position, region) in self.run.regions.lock().iter_mut().enumerate() {
                region.serves = serving.contains(&position);
            }
            self.view = view;
        }
    }

    /// Gives the clients the nodes that one lists, and returns its epoch. A region of which none is listed keeps its
    /// nodes, as it does for clients that have not refreshed their list.
    async fn list_nodes(&mut self, node: Node) -> Result<u64, String> {
        let list = self.ask(node, Route::Nodes.call(&[])).await?;
        let epoch = list.body["epoch"].as_u64().unwrap_or(0);
        if epoch >= self.listed_epoch {
            self.listed_epoch = epoch;
            let names = items(&list, "nodes").iter().filter_map(|listed| listed["name"].as_str());
            let nodes: Vec<Node> = names.filter_map(|name| self.run.node_named(name)).collect();
            for (position, region) in self.run.regions.lock().iter_mut().enumerate() {
                if nodes.iter().any(|node| node.region == position) {
                    region.nodes = nodes.iter().filter(|node| node.region == position).map(|node| node.index).collect();
                }
            }
        }
        Ok(epoch)
    }

    pub async fn look(&mut self, node: Node) -> Result<(), String> {
        self.list_nodes(node).await?;
        let view = self.ask(node, Route::Topology.call(&[])).await?;
        self.learn(view);
        Ok(())
    }

    /// Makes a change. Returns whether it was carried out, and not cancelled.
    pub async fn change(&mut self, change: Value) -> Verdict<bool> {
        self.note(&format!("requests {change}"));
        let victim = change["node"].as_str().filter(|_| change["type"] == "remove_node");
        self.impose_hazards(victim.and_then(|name| self.run.node_named(name))).await?;
        let from = self.view.epoch;
        let twist = self.twist.take();
        self.machines.allow(if twist == Some(Twist::Divide) { Faults::None } else { Faults::Any }).await;
        let until = self.deadline();
        let mut is_repeated = false;
        while let Err(why) = self.begin(&change, from, is_repeated).await {
            is_repeated = true;
            self.pause(until, format!("cannot start {change}: {why}")).await?;
        }
        match twist {
            Some(Twist::Cancel) => self.cancel().await,
            Some(Twist::Divide) => self.divide().await?,
            None => {}
        }
        self.follow(from, Some(&change)).await
    }

    async fn impose_hazards(&mut self, victim: Option<Node>) -> Verdict {
        if self.run.archive.lock().agent.is_empty() {
            return Ok(());
        }
        self.await_repair().await?;
        let other = self.node();
        let victim = victim.filter(|node| !self.destroyed.contains(node));
        for hazard in super::hazards::draw(&self.run, &mut self.random, victim, other) {
            self.note(&format!("injects {:.40}", format!("{hazard:?}")));
            self.needs_repair |= matches!(hazard, Hazard::Unreadable(_) | Hazard::LastCopies(..));
            self.hazards_until = Some(Instant::now() + HAZARD_MAX);
            self.machines.impose(hazard).await.map_err(|why| (Check::Service, why))?;
        }
        Ok(())
    }

    async fn lift_hazards(&mut self) -> Verdict {
        if self.hazards_until.take().is_some() {
            self.note("clears the hazards");
            self.machines.allow(Faults::None).await;
            self.machines.lift().await.map_err(|why| (Check::Losses, why))?;
            // Repair would look for lost files again only after a minute.
            for node in self.view.nodes(|member| self.needs_repair && !self.destroyed.contains(&member.node)) {
                let _ = self.ask(node, Route::CheckFiles.call(&[])).await;
            }
        }
        Ok(())
    }

    /// Waits for the repair of files that a hazard has left with one copy, so that the next loss does not hit them.
    pub async fn await_repair(&mut self) -> Verdict {
        if std::mem::take(&mut self.needs_repair) {
            self.run.await_archive_files(self.run.archive_node()).await
        } else {
            Ok(())
        }
    }

    /// Plans and starts a change, unless an earlier attempt has started one after the epoch `from`.
    async fn begin(&mut self, change: &Value, from: u64, is_repeated: bool) -> Result<(), String> {
        let node = self.node();
        // A plan brings its node up to date, so the view is refreshed after it.
        let planned = self.ask(node, Route::PlanChange.call(&[]).json(change.clone())).await;
        if is_repeated {
            self.look(node).await?;
            if self.view.running() > Some(from) || self.view.ended_after(from).is_some() {
                return Ok(());
            }
        }
        let plan = planned?.body;
        self.note(&format!("starts {} with the steps {}", plan["title"], plan["steps"]));
        let body = json!({"epoch": plan["epoch"], "change": change, "accept_losses": self.expected_losses(&plan)});
        let begun = self.ask(node, Route::BeginChange.call(&[]).json(body)).await?;
        self.learn(begun);
        Ok(())
    }

    /// Returns the losses in a plan that the run has brought about. Any other one must keep the change from ending.
    fn expected_losses(&self, plan: &Value) -> Vec<String> {
        let has_lost_region =
            self.view.regions().len() < self.sizes.len() || self.run.tenants[0].model.lock().losses > 0;
        let is_expected = |name: &&str| {
            name.starts_with("the audit logs") && !self.run.swarm.has(crate::Feature::Backups)
                || name.contains("recordings of tenant") && has_lost_region && !name.contains(ARCHIVE)
                || self.destroyed.iter().any(|node| *name == format!("the pipeline of {}", self.run.name(*node)))
        };
        let names = plan["only_copies"].as_array().into_iter().flatten().filter_map(|copy| copy["name"].as_str());
        names.filter(is_expected).map(str::to_owned).collect()
    }

    /// Tries once to cancel the running change. It may be too late for that.
    async fn cancel(&mut self) {
        tokio::time::sleep(self.random.millis(0, 300)).await;
        let (node, Some(id)) = (self.node(), self.view.running()) else { return };
        let cancelled = self.ask(node, Route::CancelChange.call(&[]).json(json!({"id": id}))).await;
        self.note(&format!("cancels change {id}: {}", cancelled.err().unwrap_or_else(|| "done".into())));
    }

    /// Checks that each region serves its tenants while it reaches no other one.
    // Invariant (topology): A region serves its tenants without a majority of the control group.
    async fn divide(&mut self) -> Verdict {
        self.machines.allow(Faults::Divided).await;
        tokio::time::sleep(CONTROL_LOST_AFTER).await;
        for (number, tenant) in self.run.tenants.iter().enumerate() {
            for region in tenant.regions() {
                let served = steady::serve(&self.run, number, Some(region), &mut self.random, ALONE_WITHIN).await;
                served.map_err(|why| (Check::Progress, format!("without the other regions, {why}")))?;
            }
        }
        self.machines.allow(Faults::None).await;
        Ok(())
    }

    /// Waits for the end of the change after the epoch `from`. Returns whether it was carried out. `change` is the
    /// request with which its losses are accepted.
    async fn follow(&mut self, from: u64, change: Option<&Value>) -> Verdict<bool> {
        let mut until = self.deadline();
        let mut noted = String::new();
        // The data grows with the age of the run, and the simulator copies it in tiny pieces: over a slow link,
        // hardly faster than the clients write at their longest delay.
        let latest = Instant::now() + CHANGE_WITHIN.max(4 * self.run.now());
        let mut seen = BTreeSet::new();
        let is_cancelled = loop {
            let node = self.node();
            let failure = self.look(node).await.err().map(|why| format!("; {why}")).unwrap_or_default();
            if let Some(ended) = self.view.ended_after(from) {
                self.note(&format!("{} has ended, cancelled: {}", ended["title"], ended["cancelled"]));
                break ended["cancelled"] == true;
            }
            if noted != self.view.progress() {
                noted = self.view.progress();
                self.note(&noted);
                // A state that returns is no progress.
                if seen.insert(noted.clone()) {
                    until = self.deadline().min(latest);
                }
            }
            if noted.contains("no other copy") {
                self.hazards_until = self.hazards_until.map(|until| until.min(Instant::now() + HAZARD_NOTICED));
            }
            if self.hazards_until.is_some_and(|until| until <= Instant::now()) {
                self.lift_hazards().await?;
                until = self.deadline();
            }
            if let Some(change) = change.filter(|_| noted.contains("--accept-loss")) {
                self.accept_losses(node, change).await;
            }
            self.pause(until, format!("the change does not end: {noted}{failure}")).await?;
        };
        self.lift_hazards().await?;
        self.spread().await.map(|()| !is_cancelled)
    }

    async fn accept_losses(&mut self, node: Node, change: &Value) {
        let Ok(Response { body: plan, .. }) = self.ask(node, Route::PlanChange.call(&[]).json(change.clone())).await
        else {
            return;
        };
        let losses = self.expected_losses(&plan);
        // In a later epoch the change may have ended, and the request would start it again.
        if !losses.is_empty() && plan["epoch"] == self.view.epoch {
            let body = json!({"epoch": plan["epoch"], "change": change, "accept_losses": losses});
            let accepted = self.ask(node, Route::BeginChange.call(&[]).json(body)).await;
            self.note(&format!("accepts the loss of {losses:?}: {}", accepted.err().unwrap_or_else(|| "done".into())));
        }
    }

    /// Ends all faults, and waits until every node serves and has the current topology.
    pub async fn spread(&mut self) -> Verdict {
        self.machines.allow(Faults::None).await;
        let epoch = self.view.epoch;
        let until = self.deadline();
        for node in self.view.nodes(|member| !self.destroyed.contains(&member.node)) {
            loop {
                let why = match self.list_nodes(node).await {
                    Ok(known) if known >= epoch => break,
                    Ok(known) => format!("{} stays at epoch {known} of {epoch}", self.run.name(node)),
                    Err(why) => format!("a node of epoch {epoch} does not serve: {why}"),
                };
                self.pause(until, why).await?;
            }
        }
        Ok(())
    }

    /// Adds a node, and waits until it serves.
    pub async fn add_node(&mut self, region: usize, replaces: Option<Node>) -> Verdict {
        let node = Node { region, index: self.sizes[region] };
        let from = self.view.epoch;
        self.sizes[region] += 1;
        self.impose_hazards(replaces).await?;
        let rack = self.random.percent(50).then(|| format!("rack{}", self.random.below(3)));
        let name = self.run.name(node);
        let replaces = replaces.map(|old| self.run.name(old));
        let body = json!({"name": name, "region": self.run.region_name(region), "rack": rack, "replaces": replaces});
        self.note(&format!("invites {body}"));
        self.machines.allow(Faults::Any).await;
        let invitation = self.must(Route::Invite.call(&[]).json(body)).await?.body;
        let until = self.deadline();
        while let Err(why) = self.machines.provide(node, invitation["token"].as_str().unwrap_or_default()).await {
            self.pause(until, format!("{name} cannot join: {why}")).await?;
        }
        let removal = replaces.map(|old| json!({"type": "remove_node", "node": old}));
        self.follow(from, removal.as_ref()).await.map(drop)
    }

    pub async fn destroy(&mut self, nodes: &[Node]) -> Verdict {
        self.await_repair().await?;
        self.destroyed.extend(nodes);
        self.machines.destroy(nodes).await;
        Ok(())
    }
}
