//! One run: sets up a cluster, injects faults under load, repairs everything and checks the invariants.

mod fleet;
mod logs;
mod model;
pub mod options;
mod scale;
mod settle;
mod subjects;
mod topology_changes;

use crate::check::{events, status};
use crate::logging;
use crate::trace::Trace;
use crate::world::{SimWorld, raft_groups};
#[cfg(test)]
pub(crate) use model::cluster_shape;
pub use model::nodes_per_region;
use options::{RunOptions, RunReport, WorkloadKind};
use parking_lot::Mutex;
use reference::topology::ChangeSequence;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a new cluster has until it serves.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Runs one seed on this thread.
pub fn run(options: RunOptions) -> RunReport {
    // A panic in a task of the node would end only that task. Here it is a violation.
    std::panic::set_hook(Box::new(|panic| PANICS.lock().push(panic.to_string())));
    let runtime = seeded_runtime(options.seed);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.block_on(simulate(options))));
    let mut report = result.unwrap_or_else(|_| RunReport { seed: options.seed, ..RunReport::default() });
    drop(runtime);
    let _ = std::panic::take_hook();
    report.violations.extend(PANICS.lock().drain(..).map(|panic| format!("panic: {panic}")));
    report
}

/// Returns a runtime with virtual time, whose scheduling follows from the seed.
pub(crate) fn seeded_runtime(seed: u64) -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    logging::track_tasks(&mut builder);
    builder
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime without I/O always builds")
}

/// Runs inside the runtime, where the virtual clocks start.
async fn simulate(options: RunOptions) -> RunReport {
    let trace = Arc::new(Trace::new(options.verbosity));
    let mut report = RunReport::default();
    logging::start_clock();
    let (shape, baseline_kib) = match options.workload {
        WorkloadKind::Model => (model::cluster_shape(&options.swarm()), None),
        WorkloadKind::Subjects => (subjects::cluster_shape(&options), None),
        WorkloadKind::Logs | WorkloadKind::KillLeaseholders(_) => (logs::cluster_shape(options.seed), None),
        WorkloadKind::Topology(scenario) => (topology_changes::cluster_shape(&options, scenario), None),
        WorkloadKind::Scale { regions, nodes } => {
            (scale::cluster_shape(&options, regions, nodes), scale::resident_kib())
        }
    };
    if shape.changes_topology {
        trace.log(format!("{} initial regions", shape.regions));
    }
    trace.log(format!("{} nodes in a region, {} groups; {}", shape.nodes, shape.groups, options.nemesis().describe()));
    let mut world = SimWorld::new(options.seed, shape, options.planted_bug, Arc::clone(&trace));
    let outcome = match (bootstrap(&mut world).await, options.workload) {
        (Err(violation), _) => Err(violation),
        (Ok(()), WorkloadKind::Model) => model::run(options, &mut world, &mut report).await,
        (Ok(()), WorkloadKind::Topology(scenario)) => {
            Box::pin(topology_changes::run(options, scenario, &mut world, &mut report)).await
        }
        (Ok(()), WorkloadKind::Scale { regions, nodes }) => {
            Box::pin(scale::run(
                options,
                ChangeSequence::Grow { regions, nodes },
                baseline_kib,
                &mut world,
                &mut report,
            ))
            .await
        }
        (Ok(()), WorkloadKind::Subjects) => Box::pin(subjects::run(options, &mut world, &mut report)).await,
        (Ok(()), WorkloadKind::Logs | WorkloadKind::KillLeaseholders(_)) => {
            logs::run(options, &mut world, &mut report).await
        }
    };
    outcome.unwrap_or_else(|violation| trace.record_violation(violation));
    let alerts = world.any_node().map(|node| events::stored_alerts(&node)).unwrap_or_default();
    let kills = world.crashes.len() as u64;
    if trace.violations().is_empty() && reference::uses_object_store(options.seed) {
        let result = Box::pin(crate::check::archive::has_each_event_once(&world)).await;
        result.unwrap_or_else(|violation| trace.record_violation(violation));
    }
    if trace.violations().is_empty() && !matches!(options.workload, WorkloadKind::Scale { .. }) {
        let result = Box::pin(status::status_reports_damage(&mut world, options.seed)).await;
        result.unwrap_or_else(|violation| trace.record_violation(violation));
    }
    let (hash, events) = trace.digest();
    RunReport {
        seed: options.seed,
        violations: trace.violations(),
        trace_hash: hash,
        trace_event_count: events,
        kills,
        alerts: alerts.len(),
        rules: alerts.into_values().map(|alert| alert.rule).collect(),
        virtual_ms: trace.now_us() / 1_000,
        log_lines: trace.lines(),
        ..report
    }
}

/// Starts all nodes of a new cluster, and waits until they serve.
pub(crate) async fn bootstrap(world: &mut SimWorld) -> Result<(), String> {
    for node in world.node_ids() {
        world.start(node, true).await;
    }
    let deadline = Instant::now() + SETUP_TIMEOUT;
    // The cluster is set up once the control group has a session key. A node gets its handle once it has recovered.
    let is_ready = |node: &replica::Node| {
        !node.control().session_keys.is_empty() && raft_groups(node).iter().all(|group| group.leader().is_some())
    };
    while !world.running_nodes().all(|node| is_ready(&node)) || world.handles.lock().len() < world.node_ids().len() {
        if Instant::now() >= deadline {
            return Err("setup: no leaders in time".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
