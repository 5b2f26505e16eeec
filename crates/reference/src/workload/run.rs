//! The state of a run that all its clients share, and the sending of requests.

use crate::model::Model;
use crate::model::protection::Protections;
use crate::model::rewind::Window;
use crate::route::Call;
use crate::{Administrator, Check, Cluster, Node, Response, Route, Sent, Swarm};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The number of violations that are kept. The first ones matter most.
const VIOLATIONS_MAX: usize = 10;
/// The pause before a request is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The settings that depend on a run's faults and on its machine.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The most by which the time of the cluster may differ from the true one.
    pub skew: Duration,
    /// The mean pause of a client between two requests.
    pub pause: Duration,
    /// The size of a large value, in bytes.
    pub large_bytes: usize,
    /// The timeout for anything that the workload waits for in a healthy cluster.
    pub patience: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The violations. Each begins with the [name](Check::name) of its check.
    pub violations: Vec<String>,
    pub requests: u64,
    pub successes: u64,
    /// The routes on which a request succeeded.
    pub routes: BTreeSet<Route>,
    /// Texts of erased data, which no node may store any more.
    pub erased: Vec<String>,
    /// The ids of recordings that were purged after all faults had ended. No node may keep their files.
    pub purged: Vec<String>,
}

/// The outcome of a request, as far as the client can know it.
pub(super) enum Outcome {
    Done(Response),
    /// The request was evaluated and refused.
    Refused(Response),
    /// Nothing happened, and nothing is learned.
    Unavailable,
    /// The request may have been carried out, or may still be.
    Unknown,
}

/// A tenant, and the tokens of those who work with it.
pub(super) struct Tenant {
    pub(super) name: &'static str,
    /// The positions of its regions, the home region first. During a move, the new ones follow the old ones.
    pub(super) regions: Mutex<Vec<usize>>,
    pub(super) admin: String,
    pub(super) agent: String,
    pub(super) auditor: String,
    /// Present if the tenant has buckets.
    pub(super) programs: OnceLock<Programs>,
    pub(super) model: Mutex<Model>,
}

/// The secrets of the service accounts that work with recordings.
pub(super) struct Programs {
    pub(super) custodian: String,
    /// An agent whose grant names no bucket.
    pub(super) stranger: String,
}

impl Tenant {
    pub(super) fn regions(&self) -> Vec<usize> {
        self.regions.lock().clone()
    }

    pub(super) fn home(&self) -> usize {
        self.regions.lock()[0]
    }

    /// Lets the clients use the old and the new regions, none of which may give a wrong response.
    pub(super) fn begin_move(&self, new: &[usize]) {
        let old = self.regions();
        let mut model = self.model.lock();
        model.begin_move(old[0]);
        model.left.extend(old.iter().filter(|region| !new.contains(region)));
        self.regions.lock().extend(new.iter().filter(|region| !old.contains(region)));
    }

    pub(super) fn end_move(&self, regions: &[usize]) {
        let mut gone = std::mem::replace(&mut *self.regions.lock(), regions.to_vec());
        gone.retain(|region| !regions.contains(region));
        self.model.lock().end_move(&gone);
    }
}

/// The idle tenant of a mixed seed. It is in one region and only the operator writes it, so its content is certain.
#[derive(Clone, Default)]
pub(super) struct Archive {
    pub(super) region: usize,
    /// The token of its administrator, and the secret of its service account. Both are empty in other seeds.
    pub(super) admin: String,
    pub(super) agent: String,
    /// The names of its records, each of which is that of a recording too, with the id of its file.
    pub(super) files: BTreeMap<String, String>,
    /// The recordings under a legal hold.
    pub(super) held: BTreeSet<String>,
}

pub(super) const ARCHIVE: &str = "initech";

/// The tenant of [`crate::Feature::Protections`], with the tokens of its people and the secret of its service account.
#[derive(Default)]
pub(super) struct Protected {
    pub(super) admin: String,
    pub(super) approver: String,
    /// The file that each acknowledged version of the settings has added.
    pub(super) settings: Mutex<std::collections::BTreeMap<u64, String>>,
    pub(super) agent: String,
    pub(super) program: String,
    /// The end of its agreement, in Unix milliseconds.
    pub(super) expires_ms: u64,
    pub(super) model: Mutex<Protections>,
}

pub(super) const PROTECTED: &str = "hooli";

/// A region that the cluster has or had.
pub(super) struct Region {
    pub(super) name: String,
    /// The positions of the nodes that clients use. There is always one.
    pub(super) nodes: Vec<usize>,
    /// Whether it is in the cluster, and neither joins, leaves nor is fenced.
    pub(super) serves: bool,
}

/// The state that all tasks of a run share.
pub(super) struct Run {
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) regions: Mutex<Vec<Region>>,
    pub(super) swarm: Swarm,
    pub(super) settings: Settings,
    pub(super) began: Instant,
    /// The token of the platform's administrator.
    pub(super) admin: String,
    pub(super) first: Administrator,
    /// The second factors of all people, by login.
    pub(super) devices: Mutex<BTreeMap<String, Totp>>,
    /// Maps the original `Authorization` header to the current one, for users who logged in again after their tenant
    /// was restored.
    pub(super) renewed: Mutex<BTreeMap<String, String>>,
    pub(super) tenants: Vec<Tenant>,
    /// The points in time at which a restore can be checked, the oldest first.
    pub(super) points: Mutex<Vec<Point>>,
    pub(super) restores: u64,
    /// The number of nodes that each region had ever had when the last operator ended.
    pub(super) sizes: Mutex<Vec<usize>>,
    pub(super) archive: Mutex<Archive>,
    pub(super) protected: Protected,
    pub(super) is_over: AtomicBool,
    /// Whether the topology changes. A node may then relay a request to any other node of its region.
    pub(super) is_elastic: AtomicBool,
    pub(super) report: Mutex<Report>,
}

impl Run {
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.report.lock().violations.is_empty()
    }

    pub(super) fn violation(&self, check: Check, why: &str) {
        let line = format!("{}: at {:.3?} {why}", check.name(), self.now());
        self.cluster.note(&line);
        let violations = &mut self.report.lock().violations;
        violations.extend((violations.len() < VIOLATIONS_MAX).then_some(line));
    }

    pub(super) fn is_elastic(&self) -> bool {
        self.is_elastic.load(Ordering::Relaxed)
    }

    pub(super) fn nodes(&self, regions: impl IntoIterator<Item = usize>) -> Vec<Node> {
        let all = self.regions.lock();
        let mut nodes = Vec::new();
        for region in regions {
            nodes.extend(all[region].nodes.iter().map(|index| Node { region, index: *index }));
        }
        nodes
    }

    pub(super) fn first_node(&self, region: usize) -> Node {
        Node { region, index: self.regions.lock()[region].nodes[0] }
    }

    /// Returns the positions of the regions that serve.
    pub(super) fn serving(&self) -> Vec<usize> {
        let regions = self.regions.lock();
        (0..regions.len()).filter(|region| regions[*region].serves).collect()
    }

    pub(super) fn region_name(&self, region: usize) -> String {
        self.regions.lock()[region].name.clone()
    }

    pub(super) fn name(&self, node: Node) -> String {
        format!("{}-{}", self.region_name(node.region), node.index + 1)
    }

    pub(super) fn node_named(&self, name: &str) -> Option<Node> {
        let (region, number) = name.rsplit_once('-')?;
        Some(Node { region: self.position(region)?, index: number.parse::<usize>().ok()?.checked_sub(1)? })
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.regions.lock().iter().position(|region| region.name == name)
    }

    /// Returns the positions of the regions in a list of names.
    pub(super) fn positions(&self, names: &serde_json::Value) -> BTreeSet<usize> {
        names.as_array().into_iter().flatten().filter_map(|name| self.position(name.as_str()?)).collect()
    }

    /// Sends a request once.
    pub(super) async fn send(&self, node: Node, call: &Call) -> Outcome {
        let sent = self.send_in_session(node, call).await;
        self.outcome(node, call, sent)
    }

    fn outcome(&self, node: Node, call: &Call, sent: Sent) -> Outcome {
        let mut report = self.report.lock();
        report.requests += 1;
        let response = match sent {
            Sent::Answered(response) => response,
            Sent::NotSent => return Outcome::Unavailable,
            Sent::Lost => return Outcome::Unknown,
        };
        let is = |kind: &str| response.body["type"].as_str().is_some_and(|found| found.ends_with(kind));
        let says = |text: &str| self.is_elastic() && response.body.to_string().contains(text);
        match response.status {
            200..300 => {
                report.successes += 1;
                report.routes.insert(call.route);
                Outcome::Done(response)
            }
            503 if is("timeout") => Outcome::Unknown,
            425 | 429 | 503 => Outcome::Unavailable,
            // A region that is cut off for long refuses the sessions of others.
            401 if is("session-expired") => Outcome::Unavailable,
            // A clock that is a year ahead has let all passwords expire.
            403 if is("must-change-password") && crate::PASTS.contains(&self.swarm.seed) => Outcome::Unavailable,
            // The node knows other regions of the tenant than the client does.
            403 if says("data is not in region") => Outcome::Unavailable,
            422 if says("other regions only") => Outcome::Unavailable,
            400..500 => Outcome::Refused(response),
            _ => {
                drop(report);
                self.unexpected(node, call, &response);
                Outcome::Unknown
            }
        }
    }

    pub(super) fn unexpected(&self, node: Node, call: &Call, response: &Response) {
        let request = &call.request;
        let node = self.name(node);
        self.violation(Check::Service, &format!("{node}: {} {} got {}", request.method, request.path, response.body));
    }

    /// Repeats an attempt until it has a result, for as long as a healthy cluster may take.
    pub(super) async fn retry<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, String>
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

    /// Sends a request once. Any outcome but success is an error.
    pub(super) async fn attempt(&self, node: Node, call: &Call) -> Result<Response, String> {
        let sent = self.send_in_session(node, call).await;
        let why = match &sent {
            Sent::Answered(response) if response.status < 300 => String::new(),
            Sent::Answered(response) => response.body.to_string(),
            Sent::NotSent => "no connection".into(),
            Sent::Lost => "no response".into(),
        };
        if let Outcome::Done(response) = self.outcome(node, call, sent) {
            return Ok(response);
        }
        Err(format!("{}: {} {}: {why}", self.name(node), call.request.method, call.request.path))
    }

    /// Sends a request until it succeeds.
    pub(super) async fn must_send(&self, node: Node, call: &Call) -> Result<Response, String> {
        self.retry(|| self.attempt(node, call)).await
    }
}

/// Returns the items of a list in a response.
pub(super) fn items<'a>(response: &'a Response, name: &str) -> &'a [serde_json::Value] {
    response.body[name].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the token of the page after this one.
pub(super) fn next_page(response: &Response) -> Option<String> {
    response.body["next_page_token"].as_str().map(str::to_owned)
}

/// A point in time to which the cluster can be restored, with the state of each tenant around it.
pub struct Point {
    pub(super) unix_ms: u64,
    pub(super) windows: Vec<Window>,
}

/// The time for which a one-time code is the current one, in milliseconds.
const STEP_MS: u64 = 30_000;

/// A generator of one-time codes. A node accepts the previous, the current and the next one, each once.
pub struct Totp {
    pub(super) secret: Option<String>,
    /// The time step of the last code.
    pub(super) used: u64,
}

impl Totp {
    /// Returns whether there is a code without waiting.
    pub(super) fn is_ready(&self, run: &Run) -> bool {
        self.used <= run.cluster.unix_ms() / STEP_MS
    }

    pub(super) async fn code(&mut self, run: &Run) -> Option<String> {
        let secret = self.secret.as_ref()?;
        loop {
            // Skip the previous code if it would expire within a tenth of a step.
            let now_ms = run.cluster.unix_ms();
            let step = self.used + 1;
            let step = step.max((now_ms + STEP_MS / 10) / STEP_MS - 1);
            if step <= now_ms / STEP_MS + 1 {
                self.used = step;
                return Some(run.cluster.code(secret, step * STEP_MS));
            }
            tokio::time::sleep(Duration::from_millis(STEP_MS - now_ms % STEP_MS + 300)).await;
        }
    }
}
