//! One run: sets up a cluster, injects faults under load, repairs everything and checks the invariants.

mod changes;
mod fleet;
mod logs;
mod model;
pub mod options;
mod scale;
mod settle;
mod subjects;

use crate::check::{events, status};
use crate::logging;
use crate::trace::Trace;
use crate::world::{World, groups_of};
pub use model::nodes_of;
#[cfg(test)]
pub(crate) use model::shape;
use options::{Load, Options, Report};
use parking_lot::Mutex;
use reference::topology::ChangeSequence;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a new cluster has until it serves.
const SETUP_WITHIN: Duration = Duration::from_secs(60);

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Runs one seed on this thread.
pub fn run(options: Options) -> Report {
    // A panic in a task of the node would end only that task. Here it is a violation.
    std::panic::set_hook(Box::new(|panic| PANICS.lock().push(panic.to_string())));
    let runtime = runtime(options.seed);
    let performed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.block_on(perform(options))));
    let mut report = performed.unwrap_or_else(|_| Report { seed: options.seed, ..Report::default() });
    drop(runtime);
    let _ = std::panic::take_hook();
    report.findings.extend(PANICS.lock().drain(..).map(|panic| format!("panic: {panic}")));
    report
}

/// Returns a runtime with virtual time, whose scheduling follows from the seed.
pub(crate) fn runtime(seed: u64) -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    logging::follow_tasks(&mut builder);
    builder
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime without I/O always builds")
}

/// Runs inside the runtime, where the virtual clocks start.
async fn perform(options: Options) -> Report {
    let trace = Arc::new(Trace::new(options.verbosity));
    let mut report = Report::default();
    logging::begin();
    let (shape, empty_kib) = match options.load {
        Load::Model => (model::shape(&options.swarm()), None),
        Load::Subjects => (subjects::shape(&options), None),
        Load::Logs | Load::Hunt(_) => (logs::shape(options.seed), None),
        Load::Topology(scenario) => (changes::shape(&options, scenario), None),
        Load::Scale { regions, nodes } => (scale::shape(&options, regions, nodes), scale::resident_kib()),
    };
    if shape.is_elastic {
        trace.log(format!("{} initial regions", shape.regions));
    }
    trace.log(format!("{} nodes in a region, {} groups; {}", shape.nodes, shape.groups, options.nemesis().describe()));
    let mut world = World::new(options.seed, shape, options.plant, Arc::clone(&trace));
    let outcome = match (bootstrap(&mut world).await, options.load) {
        (Err(why), _) => Err(why),
        (Ok(()), Load::Model) => model::play(options, &mut world, &mut report).await,
        (Ok(()), Load::Topology(scenario)) => Box::pin(changes::play(options, scenario, &mut world, &mut report)).await,
        (Ok(()), Load::Scale { regions, nodes }) => {
            Box::pin(scale::play(options, ChangeSequence::Grow { regions, nodes }, empty_kib, &mut world, &mut report))
                .await
        }
        (Ok(()), Load::Subjects) => Box::pin(subjects::play(options, &mut world, &mut report)).await,
        (Ok(()), Load::Logs | Load::Hunt(_)) => logs::play(options, &mut world, &mut report).await,
    };
    outcome.unwrap_or_else(|finding| trace.finding(finding));
    let alerts = world.any_node().map(|node| events::stored(&node)).unwrap_or_default();
    let kills = world.crashes.len() as u64;
    if trace.findings().is_empty() && reference::uses_object_store(options.seed) {
        let checked = Box::pin(crate::check::archive::has_each_event_once(&world)).await;
        checked.unwrap_or_else(|finding| trace.finding(finding));
    }
    if trace.findings().is_empty() && !matches!(options.load, Load::Scale { .. }) {
        let checked = Box::pin(status::follows_the_truth(&mut world, options.seed)).await;
        checked.unwrap_or_else(|finding| trace.finding(finding));
    }
    let (hash, events) = trace.digest();
    Report {
        seed: options.seed,
        findings: trace.findings(),
        trace: hash,
        events,
        kills,
        alerts: alerts.len(),
        rules: alerts.into_values().map(|alert| alert.rule).collect(),
        virtual_ms: trace.now_us() / 1_000,
        lines: trace.lines(),
        ..report
    }
}

/// Starts all nodes of a new cluster, and waits until they serve.
pub(crate) async fn bootstrap(world: &mut World) -> Result<(), String> {
    for node in world.all() {
        world.start(node, true).await;
    }
    let until = Instant::now() + SETUP_WITHIN;
    // The cluster is set up once the control group has a session key. A node gets its handle once it has recovered.
    let is_ready = |node: &replica::Node| {
        !node.control().session_keys.is_empty() && groups_of(node).iter().all(|group| group.leader().is_some())
    };
    while !world.nodes().all(|node| is_ready(&node)) || world.handles.lock().len() < world.all().len() {
        if Instant::now() >= until {
            return Err("setup: no leaders in time".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
