//! Writers that use the Rust client, know one node and the first `ca.pem`, and never repeat a request themselves.

use crate::bed::{WITHIN, until};
use crate::people::Tenant;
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
pub const EARLY: &str = "early";
const CONTACTS: &str = "contacts";
/// A strong table with a unique index.
const ORDERS: &str = "orders";
/// The interval between two writes of a writer. Seven nodes and other tests share the cores.
const INTERVAL: Duration = Duration::from_millis(50);
/// The number of failures that are printed for each writer.
const PRINTED_MAX: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Work {
    /// New records in a table.
    Create(&'static str),
    /// Increments of one counter.
    Count,
}

#[derive(Default)]
struct Results {
    /// The numbers of the acknowledged writes.
    acknowledged: Vec<usize>,
    failures: Vec<String>,
    /// The longest duration of a write and its read since the last call of [`Load::progress`].
    slowest: Duration,
}

struct Writer {
    work: Work,
    cluster: Cluster,
    results: Mutex<Results>,
}

pub struct Load {
    writers: Vec<Arc<Writer>>,
    tasks: JoinSet<()>,
    ends: Arc<AtomicBool>,
}

fn key(number: usize) -> String {
    format!("k-{number}")
}

impl Writer {
    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, ends: Arc<AtomicBool>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        let mut number = 0;
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !ends.load(Ordering::Relaxed) {
            ticks.tick().await;
            let began = Instant::now();
            let outcome = self.write_and_read(number).await;
            self.note(number, began.elapsed(), outcome);
            number += 1;
        }
    }

    fn note(&self, number: usize, took: Duration, outcome: Result<(), String>) {
        let mut results = self.results();
        results.slowest = results.slowest.max(took);
        if let Err(why) = outcome {
            let failure = format!("{:?} number {number}, after {took:.1?}: {why}", self.work);
            if results.failures.len() < PRINTED_MAX {
                eprintln!("FAILED REQUEST {failure}");
            }
            results.failures.push(failure);
        }
    }

    async fn write_and_read(&self, number: usize) -> Result<(), String> {
        let (table, key) = match self.work {
            Work::Create(table) => (self.cluster.table(TENANT, table), key(number)),
            Work::Count => (self.cluster.table(TENANT, CONTACTS), EARLY.to_owned()),
        };
        let written = match self.work {
            Work::Create(_) => table.create(&key, json!({"name": key})).await,
            Work::Count => table.update(&key, Update::new().add("visits", 1)).await,
        };
        written.map_err(|error| format!("the write: {error}"))?;
        self.results().acknowledged.push(number);
        let found = table.get(&key).await.map_err(|error| format!("the read: {error}"))?;
        let fields = Value::Object(found.ok_or("the read finds no record")?.fields);
        let is_right = match self.work {
            Work::Create(_) => fields["name"] == *key,
            Work::Count => self.is_count(&fields["visits"], number + 1),
        };
        if is_right { Ok(()) } else { Err(format!("the read finds {fields}")) }
    }

    /// Whether a counter has each acknowledged increment, and no more than were sent.
    fn is_count(&self, visits: &Value, sent: usize) -> bool {
        let least = self.results().acknowledged.len();
        visits.as_u64().is_some_and(|visits| (least as u64..=sent as u64).contains(&visits))
    }

    /// Checks the writes in the region of a node. The writer's session makes that region wait until it has them.
    async fn verify(&self, node: &str) {
        let there = self.cluster.at(node).unwrap().discovering(false);
        let acknowledged = self.results().acknowledged.clone();
        let Work::Create(table) = self.work else {
            let found = there.table(TENANT, CONTACTS).get(EARLY).await.unwrap().expect("the counter is there");
            assert_eq!(found.fields["visits"], acknowledged.len(), "the counter at {node}");
            return;
        };
        let records = there.table(TENANT, table).find(Find::all()).collect().await.unwrap();
        let names: BTreeMap<String, Value> =
            records.into_iter().map(|record| (record.key, Value::Object(record.fields)["name"].clone())).collect();
        let is_lost = |key: &String| names.get(key).and_then(Value::as_str) != Some(key.as_str());
        let lost: BTreeSet<String> = acknowledged.iter().copied().map(key).filter(is_lost).collect();
        assert!(lost.is_empty(), "{node} lacks of {table}: {lost:?}");
        if table == ORDERS {
            let twice = there.table(TENANT, table).create("twice", json!({"name": key(acknowledged[0])})).await;
            assert_eq!(twice.unwrap_err().kind(), Some(Kind::Conflict), "the unique index at {node}");
        }
    }
}

impl Load {
    pub async fn start(node: &str, authority: &str, tenant: &Tenant) -> Self {
        let fields = json!([{"name": "name", "kind": "text"}]);
        let orders = json!({"name": ORDERS, "strong": true, "fields": fields, "unique_indexes": [["name"]]});
        tenant.admin.post(&format!("/v1/tenants/{TENANT}/tables"), orders).await.is(201);
        let connect = || {
            let cluster = Cluster::new(node, Some(Path::new(authority))).unwrap();
            cluster.with_token(tenant.agent.token.as_deref().unwrap()).within(WITHIN)
        };
        connect().table(TENANT, CONTACTS).create(EARLY, json!({"name": EARLY, "visits": 0})).await.unwrap();
        let writers = [Work::Create(CONTACTS), Work::Create(ORDERS), Work::Count]
            .map(|work| Arc::new(Writer { work, cluster: connect(), results: Mutex::default() }));
        let mut tasks = JoinSet::new();
        let ends = Arc::new(AtomicBool::new(false));
        for writer in &writers {
            tasks.spawn(Arc::clone(writer).run(Arc::clone(&ends)));
        }
        Self { writers: writers.into(), tasks, ends }
    }

    /// Returns the session of the writers.
    pub fn token(&self) -> &str {
        self.writers[0].cluster.token().unwrap()
    }

    /// Waits until each writer has a further write acknowledged, unless they were stopped.
    pub async fn goes_on(&self) {
        if self.ends.load(Ordering::Relaxed) {
            return;
        }
        let counts: Vec<usize> = self.writers.iter().map(|writer| writer.results().acknowledged.len()).collect();
        for (writer, count) in self.writers.iter().zip(counts) {
            let what = format!("the writer {:?} goes on", writer.work);
            until(&what, async || (writer.results().acknowledged.len() > count).then_some(())).await;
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
            first.extend(writer.results().failures.iter().take(PRINTED_MAX).cloned());
        }
        first
    }

    /// Lets each writer finish its request, and end.
    pub async fn stop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.tasks).join_all().await;
    }

    /// Checks that the region of a node has every acknowledged write, once.
    pub async fn verify(&self, node: &str) {
        for writer in &self.writers {
            writer.verify(node).await;
        }
    }
}
