//! One run: sets up a cluster, injects faults under load, repairs everything and checks the invariants.

mod logs;
mod model;

use crate::check::events;
use crate::nemesis::Nemesis;
use crate::plant::Plant;
use crate::random::Random;
use crate::trace::{Trace, Verbosity};
use crate::world::{World, groups_of};
pub use model::nodes_of;
use parking_lot::Mutex;
use reference::{Feature, Swarm};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time that the cluster has to recover after everything is repaired.
pub const HEAL_WITHIN: Duration = Duration::from_secs(30);
/// The time that a new cluster has until it serves.
const SETUP_WITHIN: Duration = Duration::from_secs(60);

/// The clients of a run, which decide what can be checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    /// The workload of the reference model.
    #[default]
    Model,
    /// Requests and events, whose entries in change logs, audit logs and the event log are counted.
    Logs,
    /// The same with many more events. This many nodes that hold leases are killed, and no other faults occur.
    Hunt(u64),
}

/// The options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The seed, which determines the whole run.
    pub seed: u64,
    /// The clients.
    pub load: Load,
    /// The bug to plant.
    pub plant: Option<Plant>,
    /// The amount of output.
    pub verbosity: Verbosity,
}

impl Options {
    /// Returns the faults of the run.
    pub fn nemesis(&self) -> Nemesis {
        match self.load {
            Load::Model => Nemesis::new(self.seed),
            Load::Logs => Nemesis::new(self.seed).keeping_disks(),
            Load::Hunt(_) => Nemesis::hunter(self.seed),
        }
    }

    /// Returns the features of the run. The search for a planted bug saves the time for backups unless it needs them.
    pub fn swarm(&self) -> Swarm {
        let swarm = Swarm::new(self.seed);
        if self.plant.is_none_or(Plant::needs_backups) { swarm } else { swarm.without(Feature::Backups) }
    }

    /// Returns the time for which faults occur.
    fn duration(&self) -> Duration {
        Random::new(self.seed, 0x1e46).millis(8_000, 20_000)
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The violated invariants, each after the name of its check and a colon; empty if the run is good.
    pub findings: Vec<String>,
    /// The hash of everything that happened.
    pub trace: String,
    /// The number of events in the hash.
    pub events: u64,
    /// The number of operations of clients.
    pub operations: u64,
    /// The number of acknowledged operations.
    pub acknowledged: u64,
    /// The routes of the model's workload on which a request succeeded.
    pub routes: BTreeSet<reference::Route>,
    /// The number of crashes of nodes.
    pub kills: u64,
    /// The number of alerts that were raised.
    pub alerts: usize,
    /// The titles of the alerts' rules.
    pub rules: BTreeSet<String>,
    /// The virtual duration, in milliseconds.
    pub virtual_ms: u64,
    /// The newest lines for a reader.
    pub lines: Vec<String>,
}

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Runs one seed on this thread.
pub fn run(options: Options) -> Report {
    // A panic in a task of the node would end only that task. Here it is a finding.
    std::panic::set_hook(Box::new(|panic| PANICS.lock().push(panic.to_string())));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&options.seed.to_le_bytes()))
        .build()
        .expect("a runtime without input and output always builds");
    let performed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.block_on(perform(options))));
    let mut report = performed.unwrap_or_else(|_| Report { seed: options.seed, ..Report::default() });
    drop(runtime);
    let _ = std::panic::take_hook();
    report.findings.extend(PANICS.lock().drain(..).map(|panic| format!("panic: {panic}")));
    report
}

/// Runs inside the runtime, where the virtual clocks start.
async fn perform(options: Options) -> Report {
    let (trace, mut report) = (Arc::new(Trace::new(options.verbosity)), Report::default());
    let shape = if options.load == Load::Model { model::shape(&options.swarm()) } else { logs::shape(options.seed) };
    trace.tell(format!("{} nodes in a region, {} groups; {}", shape.nodes, shape.groups, options.nemesis().describe()));
    let mut world = World::new(options.seed, shape, options.plant, Arc::clone(&trace));
    let played = match (found(&mut world).await, options.load) {
        (Err(why), _) => Err(why),
        (Ok(()), Load::Model) => model::play(options, &mut world, &mut report).await,
        (Ok(()), _) => logs::play(options, &mut world, &mut report).await,
    };
    played.unwrap_or_else(|finding| trace.finding(finding));
    let alerts = world.any_node().map(|node| events::stored(&node)).unwrap_or_default();
    let (hash, events) = trace.digest();
    Report {
        seed: options.seed,
        findings: trace.findings(),
        trace: hash,
        events,
        kills: world.kills,
        alerts: alerts.len(),
        rules: alerts.into_values().map(|alert| alert.rule).collect(),
        virtual_ms: trace.now_us() / 1_000,
        lines: trace.lines(),
        ..report
    }
}

/// Starts all nodes of a new cluster, and waits until they serve.
async fn found(world: &mut World) -> Result<(), String> {
    for node in world.all() {
        world.start(node, true).await;
    }
    let until = Instant::now() + SETUP_WITHIN;
    let is_ready = |node: &node::Node| {
        !node.control().keys.is_empty() && groups_of(node).iter().all(|group| group.leader().is_some())
    };
    while !world.nodes().all(|node| is_ready(&node)) || world.seats.lock().len() < world.all().len() {
        if Instant::now() >= until {
            return Err("setup: no leaders in time".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Waits until `unsettled` finds nothing, and returns its last finding if that takes too long.
async fn settle(world: &World, until: Instant, unsettled: impl Fn() -> Option<String>) -> Result<(), String> {
    // Looking takes time, and with a planted bug it never ends well.
    let mut pause = Duration::from_millis(100);
    while let Some(why) = unsettled() {
        world.fault().map_or(Ok(()), Err)?;
        if Instant::now() >= until {
            return Err(why);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(4));
    }
    Ok(())
}
