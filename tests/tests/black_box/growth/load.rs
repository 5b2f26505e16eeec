//! Writers that use the Rust client, know one node and the first `ca.pem`, and never repeat a request themselves.

use crate::harness::{TIMEOUT, wait_until};
use crate::people::TestTenant;
use holdfast_client::{Cluster, Find, Kind, Update};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

pub const TENANT: &str = "shop";
/// The key of a record that is written before the first change. It has the counter.
pub const COUNTER_KEY: &str = "early";
const CONTACTS: &str = "contacts";
/// A strong table with a unique index.
const ORDERS: &str = "orders";
/// The interval between two writes of a writer. Seven nodes and other tests share the cores.
const INTERVAL: Duration = Duration::from_millis(50);
/// The number of failures that are printed for each writer.
const PRINTED_FAILURES_MAX: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Workload {
    /// New records in a table.
    Create(&'static str),
    /// Increments of one counter.
    Increment,
}

#[derive(Default)]
struct WriterResults {
    /// The numbers of the acknowledged writes.
    acknowledged: Vec<usize>,
    failures: Vec<String>,
    /// The longest duration of a write and its read since the last call of [`Load::progress`].
    slowest: Duration,
}

struct Writer {
    workload: Workload,
    cluster: Cluster,
    results: Mutex<WriterResults>,
}

pub struct Load {
    writers: Vec<Arc<Writer>>,
    tasks: JoinSet<()>,
    stopping: Arc<AtomicBool>,
}

fn record_key(number: usize) -> String {
    format!("k-{number}")
}

impl Writer {
    fn results(&self) -> MutexGuard<'_, WriterResults> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, stopping: Arc<AtomicBool>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        let mut number = 0;
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !stopping.load(Ordering::Relaxed) {
            ticks.tick().await;
            let started = Instant::now();
            let outcome = self.write_and_read(number).await;
            self.record_outcome(number, started.elapsed(), outcome);
            number += 1;
        }
    }

    fn record_outcome(&self, number: usize, elapsed: Duration, outcome: Result<(), String>) {
        let mut results = self.results();
        results.slowest = results.slowest.max(elapsed);
        if let Err(error) = outcome {
            let failure = format!("{:?} number {number}, after {elapsed:.1?}: {error}", self.workload);
            if results.failures.len() < PRINTED_FAILURES_MAX {
                eprintln!("FAILED REQUEST {failure}");
            }
            results.failures.push(failure);
        }
    }

    async fn write_and_read(&self, number: usize) -> Result<(), String> {
        let (table, key) = match self.workload {
            Workload::Create(table) => (self.cluster.table(TENANT, table), record_key(number)),
            Workload::Increment => (self.cluster.table(TENANT, CONTACTS), COUNTER_KEY.to_owned()),
        };
        let written = match self.workload {
            Workload::Create(_) => table.create(&key, json!({"name": key})).await,
            Workload::Increment => table.update(&key, Update::new().add("visits", 1)).await,
        };
        written.map_err(|error| format!("the write: {error}"))?;
        self.results().acknowledged.push(number);
        let record = table.get(&key).await.map_err(|error| format!("the read: {error}"))?;
        let fields = Value::Object(record.ok_or("the read finds no record")?.fields);
        let is_expected = match self.workload {
            Workload::Create(_) => fields["name"] == *key,
            Workload::Increment => self.is_valid_count(&fields["visits"], number + 1),
        };
        if is_expected { Ok(()) } else { Err(format!("the read finds {fields}")) }
    }

    /// Whether a counter has each acknowledged increment, and no more than were sent.
    fn is_valid_count(&self, visits: &Value, sent: usize) -> bool {
        let acknowledged = self.results().acknowledged.len();
        visits.as_u64().is_some_and(|visits| (acknowledged as u64..=sent as u64).contains(&visits))
    }

    /// Checks the writes in the region of a node. The writer's session makes that region wait until it has them.
    async fn verify(&self, node: &str) {
        let client = self.cluster.at(node).unwrap().discovering(false);
        let acknowledged = self.results().acknowledged.clone();
        let Workload::Create(table) = self.workload else {
            let counter = client.table(TENANT, CONTACTS).get(COUNTER_KEY).await.unwrap().expect("the counter is there");
            assert_eq!(counter.fields["visits"], acknowledged.len(), "the counter at {node}");
            return;
        };
        let records = client.table(TENANT, table).find(Find::all()).collect().await.unwrap();
        let names: BTreeMap<String, Value> =
            records.into_iter().map(|record| (record.key, Value::Object(record.fields)["name"].clone())).collect();
        let is_lost = |key: &String| names.get(key).and_then(Value::as_str) != Some(key.as_str());
        let lost: BTreeSet<String> = acknowledged.iter().copied().map(record_key).filter(is_lost).collect();
        assert!(lost.is_empty(), "{node} lacks of {table}: {lost:?}");
        if table == ORDERS {
            let duplicate =
                client.table(TENANT, table).create("twice", json!({"name": record_key(acknowledged[0])})).await;
            assert_eq!(duplicate.unwrap_err().kind(), Some(Kind::Conflict), "the unique index at {node}");
        }
    }
}

impl Load {
    pub async fn start(node: &str, ca_path: &str, tenant: &TestTenant) -> Self {
        let fields = json!([{"name": "name", "kind": "text"}]);
        let orders = json!({"name": ORDERS, "strong": true, "fields": fields, "unique_indexes": [["name"]]});
        tenant.admin.post(&format!("/v1/tenants/{TENANT}/tables"), orders).await.assert_status(201);
        let connect = || {
            let cluster = Cluster::new(node, Some(Path::new(ca_path))).unwrap();
            cluster.with_token(tenant.agent.token.as_deref().unwrap()).within(TIMEOUT)
        };
        connect().table(TENANT, CONTACTS).create(COUNTER_KEY, json!({"name": COUNTER_KEY, "visits": 0})).await.unwrap();
        let writers = [Workload::Create(CONTACTS), Workload::Create(ORDERS), Workload::Increment]
            .map(|workload| Arc::new(Writer { workload, cluster: connect(), results: Mutex::default() }));
        let mut tasks = JoinSet::new();
        let stopping = Arc::new(AtomicBool::new(false));
        for writer in &writers {
            tasks.spawn(Arc::clone(writer).run(Arc::clone(&stopping)));
        }
        Self { writers: writers.into(), tasks, stopping }
    }

    /// Returns the session of the writers.
    pub fn token(&self) -> &str {
        self.writers[0].cluster.token().unwrap()
    }

    /// Waits until each writer has a further write acknowledged, unless they were stopped.
    pub async fn wait_for_progress(&self) {
        if self.stopping.load(Ordering::Relaxed) {
            return;
        }
        let counts: Vec<usize> = self.writers.iter().map(|writer| writer.results().acknowledged.len()).collect();
        for (writer, count) in self.writers.iter().zip(counts) {
            let condition = format!("the writer {:?} goes on", writer.workload);
            wait_until(&condition, async || (writer.results().acknowledged.len() > count).then_some(())).await;
        }
    }

    /// Describes the writes so far, and the slowest one since the last call.
    pub fn progress(&self) -> String {
        let mut written = 0;
        let mut failed = 0;
        let mut slowest = Duration::ZERO;
        for writer in &self.writers {
            let mut results = writer.results();
            written += results.acknowledged.len();
            failed += results.failures.len();
            slowest = slowest.max(std::mem::take(&mut results.slowest));
        }
        format!("{written} writes and {failed} failures so far; the slowest write with its read took {slowest:.1?}")
    }

    /// Returns the first failures of each writer.
    pub fn failures(&self) -> Vec<String> {
        let mut first = Vec::new();
        for writer in &self.writers {
            first.extend(writer.results().failures.iter().take(PRINTED_FAILURES_MAX).cloned());
        }
        first
    }

    /// Lets each writer finish its request, and end.
    pub async fn stop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.tasks).join_all().await;
    }

    /// Checks that the region of a node has every acknowledged write, once.
    pub async fn verify(&self, node: &str) {
        for writer in &self.writers {
            writer.verify(node).await;
        }
    }
}
