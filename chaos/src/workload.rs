//! An open-loop load from every region: operations start on schedule, whether or not earlier ones have completed.
//!
//! Each client prefers its own region's nodes, and tries the next one when a node does not respond. It retries a write
//! only with the same `Idempotency-Key`. It fails over to another region only if all nodes of its own refuse
//! connections and no part of the operation was sent.

mod attempt;
mod selector;

use crate::client::{ApiClient, Endpoint, api_request};
use crate::history::{Operation, OperationKind, OperationOutcome};
use crate::setup::ClusterApi;
use anyhow::{Result, bail};
use holdfast_client::Method;
use selector::NodeSelector;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The limit of concurrent operations. Beyond it, new operations fail at once.
const IN_FLIGHT_MAX: usize = 4_096;
/// The number of registers in each region, and of hot records, counters and sessions that move between regions.
const REGISTERS_PER_REGION: u64 = 8;
const HOT_KEY_COUNT: u64 = 3;
const COUNTER_COUNT: u64 = 4;
const ROAMING_SESSION_COUNT: u64 = 8;
/// The time until the load's records must have reached every region.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of a load.
#[derive(Clone, Debug)]
pub struct LoadSettings {
    /// The path `/v1/tenants/{tenant}/tables/{table}`. The table has the fields `label`, `value` and the counter
    /// `count`.
    pub table_path: String,
    /// The token of the session that reads and writes.
    pub token: String,
    /// Operations per second over all regions.
    pub rate: u32,
    /// The names of the regions that have clients.
    pub regions: Vec<String>,
}

/// A session that moves from region to region.
struct RoamingSession {
    key: String,
    last_value: u64,
    consistency_token: Option<String>,
    region: usize,
}

struct LoadState {
    settings: LoadSettings,
    client: ApiClient,
    selector: NodeSelector,
    origin: Instant,
    next_number: AtomicU64,
    /// The operations in the order in which they began.
    history: Mutex<Vec<Operation>>,
    roaming_sessions: Mutex<VecDeque<RoamingSession>>,
    is_stopping: AtomicBool,
    run: u64,
}

/// A running load.
pub struct Load {
    state: Arc<LoadState>,
    region_tasks: JoinSet<()>,
    _health_checker: JoinSet<()>,
}

/// Returns the fields of the table that the load writes.
pub fn table_fields() -> serde_json::Value {
    json!([
        {"name": "label", "kind": "text"},
        {"name": "value", "kind": "int"},
        {"name": "count", "kind": "int", "merge": "counter"},
    ])
}

/// Creates the records that the load changes, and waits until every region has them.
pub async fn create_records(api: &ClusterApi, settings: &LoadSettings, run: u64) -> Result<()> {
    let keys = initial_keys(settings, run);
    for key in &keys {
        let body = json!({"fields": {"label": "drill"}});
        let request =
            api_request(Method::PUT, format!("{}/records/{key}", settings.table_path), &settings.token).json(&body);
        api.client.send_ok(api.admin_endpoint(), &request).await?;
    }
    let started = Instant::now();
    for region in 0..settings.regions.len() {
        loop {
            let endpoint = api.region_endpoint(region);
            let records =
                crate::probe::list_records(&api.client, endpoint, &settings.token, &settings.table_path, "").await?;
            if keys.iter().all(|key| records.contains_key(key)) {
                break;
            }
            if started.elapsed() >= REPLICATION_TIMEOUT {
                bail!(
                    "{} has {} of {} records after {REPLICATION_TIMEOUT:?}",
                    endpoint.node,
                    records.len(),
                    keys.len()
                );
            }
            tokio::time::sleep(crate::process::POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Returns the keys of the records that the load changes.
fn initial_keys(settings: &LoadSettings, run: u64) -> Vec<String> {
    let mut keys = Vec::new();
    for region in &settings.regions {
        keys.extend((0..REGISTERS_PER_REGION).map(|n| register_key(run, region, n)));
    }
    keys.extend((0..HOT_KEY_COUNT).map(|n| hot_key(run, n)));
    keys.extend((0..COUNTER_COUNT).map(|n| counter_key(run, n)));
    keys.extend((0..ROAMING_SESSION_COUNT).map(|n| roaming_key(run, n)));
    keys
}

fn register_key(run: u64, region: &str, n: u64) -> String {
    format!("r{run}-{region}-{n}")
}
fn hot_key(run: u64, n: u64) -> String {
    format!("hot{run}-{n}")
}
fn counter_key(run: u64, n: u64) -> String {
    format!("n{run}-{n}")
}
fn roaming_key(run: u64, n: u64) -> String {
    format!("s{run}-{n}")
}

/// The prefixes of the load's keys.
pub struct KeyPrefixes {
    /// The prefix of records that the load creates.
    pub created: String,
    /// The prefix of records that every region sets.
    pub hot: String,
    pub counters: String,
}

/// Returns the prefixes of the keys of a run's load.
pub fn key_prefixes(run: u64) -> KeyPrefixes {
    KeyPrefixes { created: format!("u{run}-"), hot: format!("hot{run}-"), counters: format!("n{run}-") }
}

impl Load {
    /// Starts the load. The times in its history count from now. `run` distinguishes the keys of several loads.
    pub fn start(api: &ClusterApi, settings: LoadSettings, run: u64) -> Self {
        let new_session =
            |n| RoamingSession { key: roaming_key(run, n), last_value: 0, consistency_token: None, region: 0 };
        let state = Arc::new(LoadState {
            client: api.client.clone(),
            selector: NodeSelector::new(api.endpoints.clone()),
            origin: Instant::now(),
            next_number: AtomicU64::new(1),
            history: Mutex::default(),
            roaming_sessions: Mutex::new((0..ROAMING_SESSION_COUNT).map(new_session).collect()),
            is_stopping: AtomicBool::new(false),
            settings,
            run,
        });
        let mut region_tasks = JoinSet::new();
        let mut health_checker = JoinSet::new();
        let checker_state = Arc::clone(&state);
        health_checker.spawn(async move { checker_state.selector.run_health_checks(&checker_state.client).await });
        for home in 0..state.settings.regions.len() {
            region_tasks.spawn(Arc::clone(&state).run_region(home));
        }
        Self { state, region_tasks, _health_checker: health_checker }
    }

    /// Returns the time from which the history's times count.
    pub fn origin(&self) -> Instant {
        self.state.origin
    }

    /// Calls a function with the history so far, in which operations in flight have an unknown outcome and no end.
    /// Blocks the load meanwhile.
    pub fn with_history<T>(&self, inspect: impl FnOnce(&[Operation]) -> T) -> T {
        inspect(&self.state.history())
    }

    /// Starts no more operations, waits for those in flight, and returns the history.
    pub async fn stop(mut self) -> Vec<Operation> {
        self.state.is_stopping.store(true, Ordering::Relaxed);
        while self.region_tasks.join_next().await.is_some() {}
        std::mem::take(&mut *self.state.history())
    }
}

impl LoadState {
    fn now_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn endpoint(&self, index: usize) -> &Endpoint {
        self.selector.endpoint(index)
    }

    async fn run_region(self: Arc<Self>, home: usize) {
        let rate = f64::from(self.settings.rate.max(1)) / self.settings.regions.len().max(1) as f64;
        let mut interval = tokio::time::interval(Duration::from_secs_f64(1.0 / rate));
        let mut in_flight = JoinSet::new();
        while !self.is_stopping.load(Ordering::Relaxed) {
            interval.tick().await;
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() >= IN_FLIGHT_MAX {
                self.shed(home);
                continue;
            }
            let state = Arc::clone(&self);
            in_flight.spawn(async move { state.run_random_operation(home).await });
        }
        while in_flight.join_next().await.is_some() {}
    }

    fn history(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the start of an operation. Returns its index in the history, and the operation in flight.
    fn record_start(&self, kind: OperationKind, home: usize) -> (usize, Operation) {
        let mut history = self.history();
        let operation = Operation::in_flight(kind, home, self.now_us());
        history.push(operation.clone());
        (history.len() - 1, operation)
    }

    /// Records the end of an operation.
    fn record_end(&self, index: usize, operation: Operation) {
        let completed_us = self.now_us();
        self.history()[index] = Operation { completed_us, ..operation };
    }

    /// Records an operation as failed without trying it, because too many are in flight.
    fn shed(&self, home: usize) {
        let (index, operation) =
            self.record_start(self.create_operation(home, self.next_number.fetch_add(1, Ordering::Relaxed)), home);
        let error = Some(format!("{IN_FLIGHT_MAX} operations are in flight"));
        self.record_end(index, Operation { outcome: OperationOutcome::Failed, error, ..operation });
    }

    fn create_operation(&self, home: usize, number: u64) -> OperationKind {
        OperationKind::Create { key: format!("u{}-{}-{number:07}", self.run, self.settings.regions[home]) }
    }

    async fn run_random_operation(&self, home: usize) {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        // Run and number together make values unique over several loads on the same records.
        let value = self.run * 1_000_000_000 + number;
        let random = splitmix64(number ^ (self.run << 48));
        let region = &self.settings.regions[home];
        let register = register_key(self.run, region, (random >> 16) % REGISTERS_PER_REGION);
        let kind = match random % 100 {
            0..40 => self.create_operation(home, number),
            40..60 => OperationKind::RegisterWrite { key: register, value },
            60..82 => OperationKind::RegisterRead { key: register, value: None },
            82..90 => OperationKind::Add { key: counter_key(self.run, (random >> 16) % COUNTER_COUNT) },
            90..95 => OperationKind::HotWrite { key: hot_key(self.run, (random >> 16) % HOT_KEY_COUNT), value },
            _ => return self.roam(home, number).await,
        };
        self.execute(OperationPlan { kind, home, consistency_token: None, number, may_fail_over: true }).await;
    }

    /// Performs one step of a session that moves: writes in its region, then reads in the next.
    async fn roam(&self, home: usize, number: u64) {
        let session = self.roaming_sessions.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let Some(mut session) = session else {
            let plan = OperationPlan {
                kind: self.create_operation(home, number),
                home,
                consistency_token: None,
                number,
                may_fail_over: true,
            };
            self.execute(plan).await;
            return;
        };
        session.last_value += 1;
        let kind = OperationKind::RoamWrite { key: session.key.clone(), value: session.last_value };
        let plan = OperationPlan {
            kind,
            home: session.region,
            consistency_token: session.consistency_token.clone(),
            number,
            may_fail_over: false,
        };
        session.consistency_token = self.execute(plan).await.or(session.consistency_token);
        session.region = (session.region + 1) % self.settings.regions.len();
        if session.consistency_token.is_some() {
            let kind = OperationKind::RoamRead { key: session.key.clone(), value: None };
            let plan = OperationPlan {
                kind,
                home: session.region,
                consistency_token: session.consistency_token.clone(),
                number,
                may_fail_over: false,
            };
            session.consistency_token = self.execute(plan).await.or(session.consistency_token);
        }
        self.roaming_sessions.lock().unwrap_or_else(PoisonError::into_inner).push_back(session);
    }
}

/// Spreads a number's bits (the finalizer of splitmix64).
pub(crate) const fn splitmix64(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// An operation for a client to execute.
struct OperationPlan {
    kind: OperationKind,
    /// The client's region.
    home: usize,
    /// The session's consistency token.
    consistency_token: Option<String>,
    /// The number of the operation, which is part of its idempotency key.
    number: u64,
    /// Whether another region may serve the operation when all nodes of its own refuse connections.
    may_fail_over: bool,
}
