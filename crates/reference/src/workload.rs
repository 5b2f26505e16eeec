//! The workload: clients and administrators of two tenants, who judge each response by the model.

mod admin;
mod backups;
mod client;
mod discard;
mod draw;
mod follow;
mod history;
mod judge;
mod pages;
mod secrets;
mod setup;
mod verify;
mod write;

use crate::model::Model;
use crate::route::Call;
use crate::{Administrator, Check, Cluster, Feature, Node, Random, Response, Route, Sent, Swarm};
use client::Client;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The number of violations that are kept. The first ones matter most.
const VIOLATIONS_MAX: usize = 10;
/// The pause before a request is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The facts about a run that its faults and its machine decide.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The most by which the time of the cluster may differ from the true one.
    pub skew: Duration,
    /// The mean pause of a client between two requests.
    pub pause: Duration,
    /// The size of a large value, in bytes.
    pub large_bytes: usize,
    /// The time that a healthy cluster has for anything that the workload waits for.
    pub patience: Duration,
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The violations. Each begins with the [name](Check::name) of its check.
    pub violations: Vec<String>,
    /// The number of requests.
    pub requests: u64,
    /// The number of those that succeeded.
    pub successes: u64,
    /// The routes of these.
    pub routes: BTreeSet<Route>,
    /// Texts of erased data, which no node may store any more.
    pub erased: Vec<String>,
}

/// A response, as far as it says what happened.
enum Answer {
    /// The request was carried out.
    Done(Response),
    /// The request was judged and refused.
    Refused(Response),
    /// Nothing happened, and nothing is learned.
    Unavailable,
    /// The request may have been carried out, or may still be.
    Unknown,
}

/// A tenant, and the tokens of those who work with it.
struct Tenant {
    name: &'static str,
    /// The positions of its regions, the home region first.
    regions: Vec<usize>,
    admin: String,
    agent: String,
    auditor: String,
    model: Mutex<Model>,
}

/// The state that all tasks of a run share.
struct Run {
    cluster: Arc<dyn Cluster>,
    regions: Vec<(String, usize)>,
    swarm: Swarm,
    settings: Settings,
    began: Instant,
    /// The token of the platform's administrator.
    admin: String,
    first: Administrator,
    /// The second factors of all people, by login.
    devices: Mutex<BTreeMap<String, setup::Device>>,
    tenants: Vec<Tenant>,
    /// The moments that a restore can be judged at, the oldest first.
    points: Mutex<Vec<backups::Point>>,
    /// The number of restores so far.
    restores: u64,
    is_over: AtomicBool,
    report: Mutex<Report>,
}

/// A running workload.
pub struct Workload {
    run: Arc<Run>,
    tasks: JoinSet<()>,
    followers: JoinSet<follow::Follower>,
}

impl Workload {
    /// Creates tenants, accounts, tables and records in a healthy cluster, and starts the clients.
    ///
    /// # Errors
    /// The request that did not succeed in time.
    pub async fn start(
        cluster: Arc<dyn Cluster>,
        first: &Administrator,
        swarm: Swarm,
        settings: Settings,
    ) -> Result<Self, String> {
        cluster.note(&format!("features {:?}", swarm.features));
        let mut run = Run {
            regions: cluster.regions(),
            cluster,
            swarm,
            settings,
            began: Instant::now(),
            admin: String::new(),
            first: first.clone(),
            devices: Mutex::default(),
            tenants: Vec::new(),
            points: Mutex::default(),
            restores: 0,
            is_over: AtomicBool::new(false),
            report: Mutex::default(),
        };
        setup::accounts(&mut run).await?;
        let mut workload = Self { run: Arc::new(run), tasks: JoinSet::new(), followers: JoinSet::new() };
        setup::tables(&workload.run).await?;
        workload.resume();
        Ok(workload)
    }

    /// Starts the clients, in a cluster that is new or restored.
    pub fn resume(&mut self) {
        let Self { run, tasks, followers } = self;
        run.is_over.store(false, Ordering::Relaxed);
        let mut random = Random::new(run.swarm.seed, 0xc11e + run.restores);
        for tenant in 0..run.tenants.len() {
            let mut client = || Client::new(run, tenant, Random::new(random.draw(), 0));
            // The first tenant has more clients, so that their requests meet.
            for _ in 0..[5, 2][tenant] {
                tasks.spawn(client().work());
            }
            tasks.spawn(client().change_tables());
            tasks.spawn(client().discard());
            tasks.spawn(client().erase());
            if tenant == 0 {
                (0..4).for_each(|number| drop(tasks.spawn(client().bank(number % 2 == 0))));
            }
            if tenant == 0 && run.restores == 0 {
                tasks.spawn(client().copy());
                tasks.spawn(client().keep_changes());
                tasks.spawn(client().revoke());
            }
            for _ in (0..2).filter(|_| run.swarm.has(Feature::Feed)) {
                followers.spawn(follow::Follower::new(client()).follow());
            }
        }
        if run.swarm.has(Feature::Backups) {
            let mut client = || Client::new(run, 0, Random::new(random.draw(), 0));
            tasks.spawn(client().request_backups());
            tasks.spawn(client().note_points());
        }
    }

    /// Tells the model that a region loses all its disks now. Writes that no other region has may be lost with them.
    pub fn lose(&self, region: usize) {
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().lose(region));
    }

    /// Returns whether a violation was found already.
    pub fn has_failed(&self) -> bool {
        self.run.has_failed()
    }

    /// Stops the clients, and compares everything that the cluster has with the model. All faults must have ended.
    pub async fn rest(&mut self) -> Report {
        self.run.is_over.store(true, Ordering::Relaxed);
        if !self.has_failed() {
            std::mem::take(&mut self.tasks).join_all().await;
            let followers = std::mem::take(&mut self.followers).join_all().await;
            if let Err((check, why)) = verify::all(&self.run, followers).await {
                self.run.violation(check, &why);
            }
        }
        self.report()
    }

    /// Returns the result so far.
    pub fn report(&self) -> Report {
        self.run.report.lock().clone()
    }
}

impl Run {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn has_failed(&self) -> bool {
        !self.report.lock().violations.is_empty()
    }

    fn violation(&self, check: Check, why: &str) {
        let line = format!("{}: at {:.3?} {why}", check.name(), self.now());
        self.cluster.note(&line);
        let violations = &mut self.report.lock().violations;
        violations.extend((violations.len() < VIOLATIONS_MAX).then_some(line));
    }

    /// Returns the nodes of these regions.
    fn nodes(&self, regions: impl IntoIterator<Item = usize>) -> Vec<Node> {
        let of = |region: usize| (0..self.regions[region].1).map(move |index| Node { region, index });
        regions.into_iter().flat_map(of).collect()
    }

    fn name(&self, node: Node) -> String {
        format!("{}-{}", self.regions[node.region].0, node.index + 1)
    }

    /// Returns the positions of the regions in a list of names.
    fn positions(&self, names: &serde_json::Value) -> BTreeSet<usize> {
        let is_named = |name: &String| names.as_array().into_iter().flatten().any(|named| named == name);
        (0..self.regions.len()).filter(|region| is_named(&self.regions[*region].0)).collect()
    }

    /// Sends a request once.
    async fn ask(&self, node: Node, call: &Call) -> Answer {
        let sent = self.cluster.send(node, &call.request).await;
        let mut report = self.report.lock();
        report.requests += 1;
        let response = match sent {
            Sent::Answered(response) => response,
            Sent::NotSent => return Answer::Unavailable,
            Sent::Lost => return Answer::Unknown,
        };
        let is = |kind: &str| response.body["type"].as_str().is_some_and(|found| found.ends_with(kind));
        match response.status {
            200..300 => {
                report.successes += 1;
                report.routes.insert(call.route);
                Answer::Done(response)
            }
            503 if is("timeout") => Answer::Unknown,
            425 | 429 | 503 => Answer::Unavailable,
            // A region that is cut off for long refuses the sessions of others.
            401 if is("session-expired") => Answer::Unavailable,
            400..500 => Answer::Refused(response),
            _ => {
                drop(report);
                self.unexpected(node, call, &response);
                Answer::Unknown
            }
        }
    }

    fn unexpected(&self, node: Node, call: &Call, response: &Response) {
        let (request, node) = (&call.request, self.name(node));
        self.violation(Check::Service, &format!("{node}: {} {} got {}", request.method, request.path, response.body));
    }

    /// Repeats an attempt until it has a result, for as long as a healthy cluster may take.
    async fn until<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let until = Instant::now() + self.settings.patience;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < until && !self.has_failed() => tokio::time::sleep(RETRY_AFTER).await,
                result => return result,
            }
        }
    }

    /// Sends a request once, and returns why it did not succeed.
    async fn attempt(&self, node: Node, call: &Call) -> Result<Response, String> {
        let why = match self.ask(node, call).await {
            Answer::Done(response) => return Ok(response),
            Answer::Refused(response) => response.body.to_string(),
            Answer::Unavailable | Answer::Unknown => "no service".into(),
        };
        Err(format!("{}: {} {}: {why}", self.name(node), call.request.method, call.request.path))
    }

    /// Sends a request until it succeeds.
    async fn insist(&self, node: Node, call: &Call) -> Result<Response, String> {
        self.until(|| self.attempt(node, call)).await
    }
}

/// Returns the items of a list in a response.
fn items<'a>(response: &'a Response, name: &str) -> &'a [serde_json::Value] {
    response.body[name].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the token of the page after this one.
fn next_page(response: &Response) -> Option<String> {
    response.body["next_page_token"].as_str().map(str::to_owned)
}
