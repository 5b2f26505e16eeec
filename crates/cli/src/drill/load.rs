//! The load of a drill: new records at a fixed rate, whether earlier writes have ended or not, through every node.
//!
//! Each node has one client. When an attempt fails, the client tries the next node, first within its region, and then
//! stays with the node that responded.

use super::commands::print_progress;
use super::context::{self, DrillContext};
use super::outcome::TimelineEvent;
use crate::terminal::show::now_ms;
use anyhow::{Result, ensure};
use bia::recovery::history::{Operation, OperationKind, OperationOutcome};
use bia::recovery::measure::SECOND_US;
use controls::types::DrillAccess;
use holdfast_client::Cluster;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The time after which a client gives a write up. With the rate, it bounds the writes in flight.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(25);

pub struct LoadGenerator {
    shared: Arc<LoadState>,
    task: JoinSet<()>,
    timeline: Vec<TimelineEvent>,
}

struct LoadState {
    started: Instant,
    /// The beginning of all keys, which no earlier drill has used.
    prefix: String,
    access: DrillAccess,
    clients: Vec<LoadClient>,
    history: Mutex<Vec<Operation>>,
    is_stopped: AtomicBool,
}

struct LoadClient {
    /// All nodes, in the order in which this client tries them.
    nodes: Vec<Cluster>,
    /// The index of the node that responded last.
    preferred: AtomicUsize,
}

impl LoadGenerator {
    /// Starts the load, and returns once the baseline has passed.
    pub async fn start(context: &DrillContext<'_>) -> Result<Self> {
        let mut clients = Vec::new();
        for (index, home) in context.nodes.iter().enumerate() {
            let mut order = context.nodes.clone();
            order.rotate_left(index);
            order.sort_by_key(|node| node.region != home.region);
            let mut nodes = Vec::new();
            for node in &order {
                nodes.push(context.node_client(node)?.cluster().within(context.load.attempt.0).patient(false));
            }
            clients.push(LoadClient { nodes, preferred: AtomicUsize::new(0) });
        }
        let shared = Arc::new(LoadState {
            started: Instant::now(),
            prefix: format!("{}-", now_ms()),
            access: context.access.clone(),
            clients,
            history: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let mut task = JoinSet::new();
        task.spawn(generate_writes(Arc::clone(&shared), context.load.rate));
        tokio::time::sleep(context.load.baseline.0).await;
        ensure!(shared.history().iter().any(Operation::is_ok), "no write has succeeded, so no fault is injected");
        Ok(Self { shared, task, timeline: Vec::new() })
    }

    pub fn prefix(&self) -> &str {
        &self.shared.prefix
    }

    /// Returns the time since the load began.
    pub fn now_us(&self) -> u64 {
        to_micros(self.shared.started.elapsed())
    }

    /// Adds an event to the timeline, and returns its time.
    pub fn mark(&mut self, description: String) -> u64 {
        let at_us = self.now_us();
        print_progress(&format!("  {:>8.3} s  {description}", at_us as f64 / 1e6));
        self.timeline.push(TimelineEvent { at_ms: at_us / 1_000, what: description });
        at_us
    }

    /// Calls `inspect` with the writes so far, in the order in which they started.
    pub fn with_history<T>(&self, inspect: impl FnOnce(&[Operation]) -> T) -> T {
        inspect(&self.shared.history())
    }

    /// Waits for the writes in flight. Returns all writes, and the timeline.
    pub async fn stop(self) -> (Vec<Operation>, Vec<TimelineEvent>) {
        self.shared.is_stopped.store(true, Relaxed);
        self.task.join_all().await;
        let history = std::mem::take(&mut *self.shared.history());
        (history, self.timeline)
    }
}

impl LoadState {
    fn history(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn to_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

async fn generate_writes(shared: Arc<LoadState>, rate: u32) {
    let mut writes = JoinSet::new();
    for index in 0_usize.. {
        // Latency counts from the planned time, so a load that falls behind hides nothing.
        let planned_us = index as u64 * SECOND_US / u64::from(rate);
        tokio::time::sleep_until(shared.started + Duration::from_micros(planned_us)).await;
        if shared.is_stopped.load(Relaxed) {
            break;
        }
        let key = format!("{}{index:08}", shared.prefix);
        shared.history().push(Operation::in_flight(OperationKind::Create { key: key.clone() }, 0, planned_us));
        writes.spawn(write_record(Arc::clone(&shared), index, key));
        while writes.try_join_next().is_some() {}
    }
    writes.join_all().await;
}

async fn write_record(shared: Arc<LoadState>, index: usize, key: String) {
    let client = &shared.clients[index % shared.clients.len()];
    let deadline = Instant::now() + WRITE_TIMEOUT;
    let request = context::put_request(&shared.access, &[(key.clone(), key.into())]);
    let mut node_index = client.preferred.load(Relaxed);
    let error = loop {
        // A fresh client has no consistency token: a region that lacks the earlier writes would refuse this one.
        let node = client.nodes[node_index].with_token(&shared.access.secret);
        match node.send(request.clone()).await {
            Ok(_) => break None,
            Err(error) if Instant::now() >= deadline => break Some(error.to_string()),
            Err(_) => node_index = (node_index + 1) % client.nodes.len(),
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    };
    let mut history = shared.history();
    let operation = &mut history[index];
    if error.is_none() {
        client.preferred.store(node_index, Relaxed);
        operation.outcome = OperationOutcome::Ok;
    }
    operation.completed_us = to_micros(shared.started.elapsed());
    operation.error = error;
}
