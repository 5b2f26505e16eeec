//! The load of a drill: new records at a fixed rate, whether earlier writes have ended or not, through every node.
//!
//! Each node has one client. When an attempt fails, the client tries the next node, first within its region, and then
//! stays with the node that responded.

use super::commands::say;
use super::outcome::Mark;
use super::stage::{self, Stage};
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
const GIVE_UP: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(25);

pub struct Load {
    shared: Arc<Shared>,
    task: JoinSet<()>,
    marks: Vec<Mark>,
}

struct Shared {
    origin: Instant,
    /// The beginning of all keys, which no earlier drill has used.
    prefix: String,
    access: DrillAccess,
    clients: Vec<Caller>,
    history: Mutex<Vec<Operation>>,
    is_stopped: AtomicBool,
}

struct Caller {
    /// All nodes, in the order in which this client tries them.
    nodes: Vec<Cluster>,
    /// The index of the node that responded last.
    place: AtomicUsize,
}

impl Load {
    /// Starts the load, and returns once the baseline has passed.
    pub async fn start(stage: &Stage<'_>) -> Result<Self> {
        let mut clients = Vec::new();
        for (place, own) in stage.nodes.iter().enumerate() {
            let mut order = stage.nodes.clone();
            order.rotate_left(place);
            order.sort_by_key(|node| node.region != own.region);
            let mut nodes = Vec::new();
            for node in &order {
                nodes.push(stage.writer(node)?.cluster().within(stage.pace.attempt.0).patient(false));
            }
            clients.push(Caller { nodes, place: AtomicUsize::new(0) });
        }
        let shared = Arc::new(Shared {
            origin: Instant::now(),
            prefix: format!("{}-", now_ms()),
            access: stage.access.clone(),
            clients,
            history: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let mut task = JoinSet::new();
        task.spawn(generate(Arc::clone(&shared), stage.pace.rate));
        tokio::time::sleep(stage.pace.baseline.0).await;
        ensure!(shared.history().iter().any(Operation::is_ok), "no write has succeeded, so no fault is injected");
        Ok(Self { shared, task, marks: Vec::new() })
    }

    pub fn prefix(&self) -> &str {
        &self.shared.prefix
    }

    /// Returns the time since the load began.
    pub fn now_us(&self) -> u64 {
        micros(self.shared.origin.elapsed())
    }

    /// Adds an event to the timeline, and returns its time.
    pub fn mark(&mut self, what: String) -> u64 {
        let at_us = self.now_us();
        say(&format!("  {:>8.3} s  {what}", at_us as f64 / 1e6));
        self.marks.push(Mark { at_ms: at_us / 1_000, what });
        at_us
    }

    /// Calls `inspect` with the writes so far, in the order in which they started.
    pub fn look<T>(&self, look: impl FnOnce(&[Operation]) -> T) -> T {
        look(&self.shared.history())
    }

    /// Waits for the writes in flight. Returns all writes, and the timeline.
    pub async fn stop(self) -> (Vec<Operation>, Vec<Mark>) {
        self.shared.is_stopped.store(true, Relaxed);
        self.task.join_all().await;
        let history = std::mem::take(&mut *self.shared.history());
        (history, self.marks)
    }
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

async fn generate(shared: Arc<Shared>, rate: u32) {
    let mut writes = JoinSet::new();
    for index in 0_usize.. {
        // Latency counts from the planned time, so a load that falls behind hides nothing.
        let planned_us = index as u64 * SECOND_US / u64::from(rate);
        tokio::time::sleep_until(shared.origin + Duration::from_micros(planned_us)).await;
        if shared.is_stopped.load(Relaxed) {
            break;
        }
        let key = format!("{}{index:08}", shared.prefix);
        shared.history().push(Operation::in_flight(OperationKind::Create { key: key.clone() }, 0, planned_us));
        writes.spawn(write(Arc::clone(&shared), index, key));
        while writes.try_join_next().is_some() {}
    }
    writes.join_all().await;
}

async fn write(shared: Arc<Shared>, index: usize, key: String) {
    let client = &shared.clients[index % shared.clients.len()];
    let until = Instant::now() + GIVE_UP;
    let request = stage::put(&shared.access, &[(key.clone(), key.into())]);
    let mut place = client.place.load(Relaxed);
    let error = loop {
        // A fresh client has no consistency token: a region that lacks the earlier writes would refuse this one.
        let node = client.nodes[place].with_token(&shared.access.secret);
        match node.send(request.clone()).await {
            Ok(_) => break None,
            Err(error) if Instant::now() >= until => break Some(error.to_string()),
            Err(_) => place = (place + 1) % client.nodes.len(),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    let mut history = shared.history();
    let operation = &mut history[index];
    if error.is_none() {
        client.place.store(place, Relaxed);
        operation.outcome = OperationOutcome::Ok;
    }
    operation.completed_us = micros(shared.origin.elapsed());
    operation.error = error;
}
