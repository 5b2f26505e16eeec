//! An open-loop load from every region: operations start on schedule, whether or not earlier ones have completed.
//!
//! Each client prefers its own region's nodes, and tries the next one when a node does not respond. It retries a write
//! only with the same `Idempotency-Key`. It fails over to another region only if all nodes of its own refuse
//! connections and no part of the operation was sent.

mod attempt;
mod compass;

use crate::client::{Client, Endpoint, call};
use crate::history::{Operation, OperationKind, OperationOutcome};
use crate::tenancy::Site;
use anyhow::{Result, bail};
use compass::Compass;
use holdfast_client::Method;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The limit of concurrent operations. Beyond it, new operations fail at once.
const IN_FLIGHT_MAX: usize = 4_096;
/// The number of registers in each region, and of hot records, counters and sessions that move between regions.
const REGISTERS: u64 = 8;
const HOT: u64 = 3;
const COUNTERS: u64 = 4;
const ROAMERS: u64 = 8;
/// The time until the load's records must have reached every region.
const PREPARED_WITHIN: Duration = Duration::from_secs(20);

/// The settings of a load.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The path `/v1/tenants/{tenant}/tables/{table}`. The table has the fields `label`, `value` and the counter
    /// `count`.
    pub table: String,
    /// The token of the session that reads and writes.
    pub token: String,
    /// Operations per second over all regions.
    pub rate: u32,
    /// The names of the regions that have clients.
    pub regions: Vec<String>,
}

/// A session that moves from region to region.
struct Roamer {
    key: String,
    last: u64,
    seen: Option<String>,
    region: usize,
}

struct Shared {
    settings: Settings,
    client: Client,
    compass: Compass,
    origin: Instant,
    number: AtomicU64,
    /// The operations in the order in which they began.
    history: Mutex<Vec<Operation>>,
    roamers: Mutex<VecDeque<Roamer>>,
    is_stopping: AtomicBool,
    run: u64,
}

/// A running load.
pub struct Load {
    shared: Arc<Shared>,
    tickers: JoinSet<()>,
    _watcher: JoinSet<()>,
}

/// Returns the fields of the table that the load writes.
pub fn fields() -> serde_json::Value {
    json!([
        {"name": "label", "kind": "text"},
        {"name": "value", "kind": "int"},
        {"name": "count", "kind": "int", "merge": "counter"},
    ])
}

/// Creates the records that the load changes, and waits until every region has them.
pub async fn prepare(site: &Site, settings: &Settings, run: u64) -> Result<()> {
    let keys = keys(settings, run);
    for key in &keys {
        let body = json!({"fields": {"label": "drill"}});
        let call = call(Method::PUT, format!("{}/records/{key}", settings.table), &settings.token).json(&body);
        site.client.must(site.front(), &call).await?;
    }
    let began = Instant::now();
    for region in 0..settings.regions.len() {
        loop {
            let endpoint = site.endpoint(region);
            let found = crate::probe::records(&site.client, endpoint, &settings.token, &settings.table, "").await?;
            if keys.iter().all(|key| found.contains_key(key)) {
                break;
            }
            if began.elapsed() >= PREPARED_WITHIN {
                bail!("{} has {} of {} records after {PREPARED_WITHIN:?}", endpoint.node, found.len(), keys.len());
            }
            tokio::time::sleep(crate::process::POLL).await;
        }
    }
    Ok(())
}

/// Returns the keys of the records that the load changes.
fn keys(settings: &Settings, run: u64) -> Vec<String> {
    let mut keys = Vec::new();
    for region in &settings.regions {
        keys.extend((0..REGISTERS).map(|n| register(run, region, n)));
    }
    keys.extend((0..HOT).map(|n| hot(run, n)));
    keys.extend((0..COUNTERS).map(|n| counter(run, n)));
    keys.extend((0..ROAMERS).map(|n| roamer(run, n)));
    keys
}

fn register(run: u64, region: &str, n: u64) -> String {
    format!("r{run}-{region}-{n}")
}
fn hot(run: u64, n: u64) -> String {
    format!("hot{run}-{n}")
}
fn counter(run: u64, n: u64) -> String {
    format!("n{run}-{n}")
}
fn roamer(run: u64, n: u64) -> String {
    format!("s{run}-{n}")
}

/// The prefixes of the load's keys.
pub struct Prefixes {
    /// The prefix of records that the load creates.
    pub created: String,
    /// The prefix of records that every region sets.
    pub hot: String,
    pub counters: String,
}

/// Returns the prefixes of the keys of a run's load.
pub fn prefixes(run: u64) -> Prefixes {
    Prefixes { created: format!("u{run}-"), hot: format!("hot{run}-"), counters: format!("n{run}-") }
}

impl Load {
    /// Starts the load. The times in its history count from now. `run` distinguishes the keys of several loads.
    pub fn start(site: &Site, settings: Settings, run: u64) -> Self {
        let roamer = |n| Roamer { key: roamer(run, n), last: 0, seen: None, region: 0 };
        let shared = Arc::new(Shared {
            client: site.client.clone(),
            compass: Compass::new(site.endpoints.clone()),
            origin: Instant::now(),
            number: AtomicU64::new(1),
            history: Mutex::default(),
            roamers: Mutex::new((0..ROAMERS).map(roamer).collect()),
            is_stopping: AtomicBool::new(false),
            settings,
            run,
        });
        let mut tickers = JoinSet::new();
        let mut watcher = JoinSet::new();
        let watched = Arc::clone(&shared);
        watcher.spawn(async move { watched.compass.watch(&watched.client).await });
        for home in 0..shared.settings.regions.len() {
            tickers.spawn(Arc::clone(&shared).tick(home));
        }
        Self { shared, tickers, _watcher: watcher }
    }

    /// Returns the time from which the history's times count.
    pub fn origin(&self) -> Instant {
        self.shared.origin
    }

    /// Calls a function with the history so far, in which operations in flight have an unknown outcome and no end.
    /// Blocks the load meanwhile.
    pub fn look<T>(&self, look: impl FnOnce(&[Operation]) -> T) -> T {
        look(&self.shared.history())
    }

    /// Starts no more operations, waits for those in flight, and returns the history.
    pub async fn stop(mut self) -> Vec<Operation> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        while self.tickers.join_next().await.is_some() {}
        std::mem::take(&mut *self.shared.history())
    }
}

impl Shared {
    fn now_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn endpoint(&self, index: usize) -> &Endpoint {
        self.compass.endpoint(index)
    }

    async fn tick(self: Arc<Self>, home: usize) {
        let rate = f64::from(self.settings.rate.max(1)) / self.settings.regions.len().max(1) as f64;
        let mut interval = tokio::time::interval(Duration::from_secs_f64(1.0 / rate));
        let mut running = JoinSet::new();
        while !self.is_stopping.load(Ordering::Relaxed) {
            interval.tick().await;
            while running.try_join_next().is_some() {}
            if running.len() >= IN_FLIGHT_MAX {
                self.shed(home);
                continue;
            }
            let shared = Arc::clone(&self);
            running.spawn(async move { shared.one(home).await });
        }
        while running.join_next().await.is_some() {}
    }

    fn history(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the start of an operation. Returns its index in the history, and the operation in flight.
    fn begin(&self, act: OperationKind, home: usize) -> (usize, Operation) {
        let mut history = self.history();
        let operation = Operation::in_flight(act, home, self.now_us());
        history.push(operation.clone());
        (history.len() - 1, operation)
    }

    /// Records the end of an operation.
    fn end(&self, place: usize, operation: Operation) {
        let completed_us = self.now_us();
        self.history()[place] = Operation { completed_us, ..operation };
    }

    /// Records an operation as failed without trying it, because too many are in flight.
    fn shed(&self, home: usize) {
        let (place, begun) = self.begin(self.create(home, self.number.fetch_add(1, Ordering::Relaxed)), home);
        let error = Some(format!("{IN_FLIGHT_MAX} operations are in flight"));
        self.end(place, Operation { outcome: OperationOutcome::Failed, error, ..begun });
    }

    fn create(&self, home: usize, number: u64) -> OperationKind {
        OperationKind::Create { key: format!("u{}-{}-{number:07}", self.run, self.settings.regions[home]) }
    }

    async fn one(&self, home: usize) {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        // Run and number together make values unique over several loads on the same records.
        let value = self.run * 1_000_000_000 + number;
        let draw = mix(number ^ (self.run << 48));
        let region = &self.settings.regions[home];
        let register = register(self.run, region, (draw >> 16) % REGISTERS);
        let act = match draw % 100 {
            0..40 => self.create(home, number),
            40..60 => OperationKind::RegisterWrite { key: register, value },
            60..82 => OperationKind::RegisterRead { key: register, value: None },
            82..90 => OperationKind::Add { key: counter(self.run, (draw >> 16) % COUNTERS) },
            90..95 => OperationKind::HotWrite { key: hot(self.run, (draw >> 16) % HOT), value },
            _ => return self.roam(home, number).await,
        };
        self.carry_out(Errand { act, home, seen: None, number, may_leave: true }).await;
    }

    /// Performs one step of a session that moves: writes in its region, then reads in the next.
    async fn roam(&self, home: usize, number: u64) {
        let roamer = self.roamers.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        let Some(mut roamer) = roamer else {
            let errand = Errand { act: self.create(home, number), home, seen: None, number, may_leave: true };
            self.carry_out(errand).await;
            return;
        };
        roamer.last += 1;
        let act = OperationKind::RoamWrite { key: roamer.key.clone(), value: roamer.last };
        let errand = Errand { act, home: roamer.region, seen: roamer.seen.clone(), number, may_leave: false };
        roamer.seen = self.carry_out(errand).await.or(roamer.seen);
        roamer.region = (roamer.region + 1) % self.settings.regions.len();
        if roamer.seen.is_some() {
            let act = OperationKind::RoamRead { key: roamer.key.clone(), value: None };
            let errand = Errand { act, home: roamer.region, seen: roamer.seen.clone(), number, may_leave: false };
            roamer.seen = self.carry_out(errand).await.or(roamer.seen);
        }
        self.roamers.lock().unwrap_or_else(PoisonError::into_inner).push_back(roamer);
    }
}

/// Spreads a number's bits (the finalizer of splitmix64).
pub(crate) const fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// An operation for a client to execute.
struct Errand {
    act: OperationKind,
    /// The client's region.
    home: usize,
    /// The session's consistency token.
    seen: Option<String>,
    /// The number of the operation, which is part of its idempotency key.
    number: u64,
    /// Whether another region may serve the operation when all nodes of its own refuse connections.
    may_leave: bool,
}
