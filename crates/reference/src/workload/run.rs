//! The state of a run that all its clients share, and the sending of requests.

use crate::model::TenantModel;
use crate::model::protection::ProtectionModel;
use crate::model::rewind::RestoreWindow;
use crate::route::ApiCall;
use crate::{AdminCredentials, Check, Cluster, Node, Response, Route, SendResult, SwarmConfig};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The number of violations that are kept. The first ones matter most.
const VIOLATIONS_MAX: usize = 10;
/// The pause before a request is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The settings that depend on a run's faults and on its machine.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadSettings {
    /// The most by which the time of the cluster may differ from the true one.
    pub clock_skew: Duration,
    /// The mean pause of a client between two requests.
    pub mean_pause: Duration,
    /// The size of a large value, in bytes.
    pub large_value_bytes: usize,
    /// The timeout for anything that the workload waits for in a healthy cluster.
    pub timeout: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct WorkloadReport {
    /// The violations. Each begins with the [name](Check::name) of its check.
    pub violations: Vec<String>,
    pub requests: u64,
    pub successes: u64,
    /// The routes on which a request succeeded.
    pub routes: BTreeSet<Route>,
    /// Texts of erased data, which no node may store any more.
    pub erased_texts: Vec<String>,
    /// The ids of recordings that were purged after all faults had ended. No node may keep their files.
    pub purged_recording_ids: Vec<String>,
}

/// The outcome of a request, as far as the client can know it.
pub(super) enum RequestOutcome {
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
    pub(super) admin_token: String,
    pub(super) agent_token: String,
    pub(super) auditor_token: String,
    /// Present if the tenant has buckets.
    pub(super) service_accounts: OnceLock<ServiceAccounts>,
    pub(super) model: Mutex<TenantModel>,
}

/// The secrets of the service accounts that work with recordings.
pub(super) struct ServiceAccounts {
    pub(super) custodian: String,
    /// An agent whose grant names no bucket.
    pub(super) unauthorised: String,
}

impl Tenant {
    pub(super) fn regions(&self) -> Vec<usize> {
        self.regions.lock().clone()
    }

    pub(super) fn home(&self) -> usize {
        self.regions.lock()[0]
    }

    /// Lets the clients use the old and the new regions, none of which may give a wrong response.
    pub(super) fn start_move(&self, new: &[usize]) {
        let old = self.regions();
        let mut model = self.model.lock();
        model.start_move(old[0]);
        model.left_regions.extend(old.iter().filter(|region| !new.contains(region)));
        self.regions.lock().extend(new.iter().filter(|region| !old.contains(region)));
    }

    pub(super) fn end_move(&self, regions: &[usize]) {
        let mut left_regions = std::mem::replace(&mut *self.regions.lock(), regions.to_vec());
        left_regions.retain(|region| !regions.contains(region));
        self.model.lock().end_move(&left_regions);
    }
}

/// The idle tenant of a mixed seed. It is in one region and only the operator writes it, so its content is certain.
#[derive(Clone, Default)]
pub(super) struct IdleTenant {
    pub(super) region: usize,
    /// The token of its administrator, and the secret of its service account. Both are empty in other seeds.
    pub(super) admin_token: String,
    pub(super) agent_token: String,
    /// Maps each name to the id of its recording's file. The tenant has a record and a recording of each name.
    pub(super) files: BTreeMap<String, String>,
    /// The recordings under a legal hold.
    pub(super) held_recordings: BTreeSet<String>,
}

pub(super) const IDLE_TENANT: &str = "initech";

/// The tenant of [`crate::Feature::Protections`], with the tokens of its people and the secret of its service account.
#[derive(Default)]
pub(super) struct ProtectedTenant {
    pub(super) admin_token: String,
    pub(super) approver_token: String,
    /// The file that each acknowledged version of the settings has added.
    pub(super) settings_files: Mutex<std::collections::BTreeMap<u64, String>>,
    pub(super) agent_token: String,
    pub(super) service_account_secret: String,
    /// The end of its agreement, in Unix milliseconds.
    pub(super) agreement_expires_ms: u64,
    pub(super) model: Mutex<ProtectionModel>,
}

pub(super) const PROTECTED_TENANT: &str = "hooli";

/// A region that the cluster has or had.
pub(super) struct Region {
    pub(super) name: String,
    /// The positions of the nodes that clients use. There is always one.
    pub(super) nodes: Vec<usize>,
    /// Whether it is in the cluster, and neither joins, leaves nor is fenced.
    pub(super) is_serving: bool,
}

/// The state that all tasks of a run share.
pub(super) struct RunState {
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) regions: Mutex<Vec<Region>>,
    pub(super) swarm: SwarmConfig,
    pub(super) settings: WorkloadSettings,
    pub(super) started_at: Instant,
    /// The token of the platform's administrator.
    pub(super) admin_token: String,
    pub(super) first_admin: AdminCredentials,
    /// The second factors of all people, by login.
    pub(super) totp_devices: Mutex<BTreeMap<String, TotpDevice>>,
    /// Maps the original `Authorization` header to the current one, for users who logged in again after their tenant
    /// was restored.
    pub(super) renewed_tokens: Mutex<BTreeMap<String, String>>,
    pub(super) tenants: Vec<Tenant>,
    /// The points in time at which a restore can be checked, the oldest first.
    pub(super) restore_points: Mutex<Vec<RestorePoint>>,
    pub(super) restore_count: u64,
    /// The number of nodes that each region had ever had when the last operator ended.
    pub(super) region_sizes: Mutex<Vec<usize>>,
    pub(super) idle_tenant: Mutex<IdleTenant>,
    pub(super) protected: ProtectedTenant,
    pub(super) is_over: AtomicBool,
    /// Whether the topology changes. A node may then relay a request to any other node of its region.
    pub(super) changes_topology: AtomicBool,
    pub(super) report: Mutex<WorkloadReport>,
}

impl RunState {
    pub(super) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.report.lock().violations.is_empty()
    }

    pub(super) fn report_violation(&self, check: Check, message: &str) {
        let line = format!("{}: at {:.3?} {message}", check.name(), self.now());
        self.cluster.log(&line);
        let violations = &mut self.report.lock().violations;
        violations.extend((violations.len() < VIOLATIONS_MAX).then_some(line));
    }

    pub(super) fn changes_topology(&self) -> bool {
        self.changes_topology.load(Ordering::Relaxed)
    }

    pub(super) fn nodes(&self, regions: impl IntoIterator<Item = usize>) -> Vec<Node> {
        let all_regions = self.regions.lock();
        let mut nodes = Vec::new();
        for region in regions {
            nodes.extend(all_regions[region].nodes.iter().map(|index| Node { region, index: *index }));
        }
        nodes
    }

    pub(super) fn first_node(&self, region: usize) -> Node {
        Node { region, index: self.regions.lock()[region].nodes[0] }
    }

    /// Returns the positions of the regions that serve.
    pub(super) fn serving_regions(&self) -> Vec<usize> {
        let regions = self.regions.lock();
        (0..regions.len()).filter(|region| regions[*region].is_serving).collect()
    }

    pub(super) fn region_name(&self, region: usize) -> String {
        self.regions.lock()[region].name.clone()
    }

    pub(super) fn node_name(&self, node: Node) -> String {
        format!("{}-{}", self.region_name(node.region), node.index + 1)
    }

    pub(super) fn parse_node(&self, name: &str) -> Option<Node> {
        let (region, number) = name.rsplit_once('-')?;
        Some(Node { region: self.region_index(region)?, index: number.parse::<usize>().ok()?.checked_sub(1)? })
    }

    pub(super) fn region_index(&self, name: &str) -> Option<usize> {
        self.regions.lock().iter().position(|region| region.name == name)
    }

    /// Returns the positions of the regions in a list of names.
    pub(super) fn region_indexes(&self, names: &serde_json::Value) -> BTreeSet<usize> {
        names.as_array().into_iter().flatten().filter_map(|name| self.region_index(name.as_str()?)).collect()
    }

    /// Sends a request once.
    pub(super) async fn send(&self, node: Node, call: &ApiCall) -> RequestOutcome {
        let result = self.send_in_session(node, call).await;
        self.classify(node, call, result)
    }

    fn classify(&self, node: Node, call: &ApiCall, result: SendResult) -> RequestOutcome {
        let mut report = self.report.lock();
        report.requests += 1;
        let response = match result {
            SendResult::Response(response) => response,
            SendResult::NotSent => return RequestOutcome::Unavailable,
            SendResult::NoResponse => return RequestOutcome::Unknown,
        };
        let has_type =
            |kind: &str| response.body["type"].as_str().is_some_and(|problem_type| problem_type.ends_with(kind));
        let mentions = |text: &str| self.changes_topology() && response.body.to_string().contains(text);
        match response.status {
            200..300 => {
                report.successes += 1;
                report.routes.insert(call.route);
                RequestOutcome::Done(response)
            }
            503 if has_type("timeout") => RequestOutcome::Unknown,
            425 | 429 | 503 => RequestOutcome::Unavailable,
            // A region that is cut off for long refuses the sessions of others.
            401 if has_type("session-expired") => RequestOutcome::Unavailable,
            // A clock that is a year ahead has let all passwords expire.
            403 if has_type("must-change-password") && crate::ROLLBACK_SEEDS.contains(&self.swarm.seed) => {
                RequestOutcome::Unavailable
            }
            // The node knows other regions of the tenant than the client does.
            403 if mentions("data is not in region") => RequestOutcome::Unavailable,
            422 if mentions("other regions only") => RequestOutcome::Unavailable,
            400..500 => RequestOutcome::Refused(response),
            _ => {
                drop(report);
                self.report_unexpected(node, call, &response);
                RequestOutcome::Unknown
            }
        }
    }

    pub(super) fn report_unexpected(&self, node: Node, call: &ApiCall, response: &Response) {
        let request = &call.request;
        let node = self.node_name(node);
        self.report_violation(
            Check::Service,
            &format!("{node}: {} {} got {}", request.method, request.path, response.body),
        );
    }

    /// Repeats an attempt until it has a result, for as long as a healthy cluster may take.
    pub(super) async fn retry<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let deadline = Instant::now() + self.settings.timeout;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < deadline && !self.has_failed() => tokio::time::sleep(RETRY_INTERVAL).await,
                result => return result,
            }
        }
    }

    /// Sends a request once. Any outcome but success is an error.
    pub(super) async fn try_send(&self, node: Node, call: &ApiCall) -> Result<Response, String> {
        let result = self.send_in_session(node, call).await;
        let error = match &result {
            SendResult::Response(response) if response.status < 300 => String::new(),
            SendResult::Response(response) => response.body.to_string(),
            SendResult::NotSent => "no connection".into(),
            SendResult::NoResponse => "no response".into(),
        };
        if let RequestOutcome::Done(response) = self.classify(node, call, result) {
            return Ok(response);
        }
        Err(format!("{}: {} {}: {error}", self.node_name(node), call.request.method, call.request.path))
    }

    /// Sends a request until it succeeds.
    pub(super) async fn must_send(&self, node: Node, call: &ApiCall) -> Result<Response, String> {
        self.retry(|| self.try_send(node, call)).await
    }
}

/// Returns the items of a list in a response.
pub(super) fn items<'a>(response: &'a Response, name: &str) -> &'a [serde_json::Value] {
    response.body[name].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the token of the page after this one.
pub(super) fn next_page_token(response: &Response) -> Option<String> {
    response.body["next_page_token"].as_str().map(str::to_owned)
}

/// A point in time to which the cluster can be restored, with the state of each tenant around it.
pub struct RestorePoint {
    pub(super) unix_ms: u64,
    pub(super) windows: Vec<RestoreWindow>,
}

/// The time for which a one-time code is the current one, in milliseconds.
const TOTP_STEP_MS: u64 = 30_000;

/// A generator of one-time codes. A node accepts the previous, the current and the next one, each once.
pub struct TotpDevice {
    pub(super) secret: Option<String>,
    /// The time step of the last code.
    pub(super) last_step: u64,
}

impl TotpDevice {
    /// Returns whether there is a code without waiting.
    pub(super) fn is_ready(&self, run: &RunState) -> bool {
        self.last_step <= run.cluster.unix_ms() / TOTP_STEP_MS
    }

    pub(super) async fn next_code(&mut self, run: &RunState) -> Option<String> {
        let secret = self.secret.as_ref()?;
        loop {
            // Skip the previous code if it would expire within a tenth of a step.
            let now_ms = run.cluster.unix_ms();
            let step = self.last_step + 1;
            let step = step.max((now_ms + TOTP_STEP_MS / 10) / TOTP_STEP_MS - 1);
            if step <= now_ms / TOTP_STEP_MS + 1 {
                self.last_step = step;
                return Some(run.cluster.totp_code(secret, step * TOTP_STEP_MS));
            }
            tokio::time::sleep(Duration::from_millis(TOTP_STEP_MS - now_ms % TOTP_STEP_MS + 300)).await;
        }
    }
}
