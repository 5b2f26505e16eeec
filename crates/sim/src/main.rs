//! `sim` runs seeds, shows that runs are reproducible, and shows that planted bugs are caught.

mod batch;
mod gate;

use batch::{RunSpec, TimeBudget};
use clap::{Parser, Subcommand};
use node::host::data_folder::StartFlags;
use sim::bug_cases::BugCase;
use sim::scenario::{Script, TopologyScenario};
use sim::trace::Verbosity;
use sim::{RunOptions, RunReport, WorkloadKind, logging, run};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The limit of real time for a run on any machine, however busy. Most runs take seconds, and a few take minutes.
const REAL_TIME_MAX: Duration = Duration::from_secs(1_800);
/// The number of lines of a failed run that are printed.
const TAIL_LINES: usize = 60;
/// The most seeds that are run within a given time.
const TIMED_SEEDS_MAX: u64 = 100_000;

/// Runs the whole cluster on one thread from one seed.
#[derive(Parser)]
#[command(version, about)]
struct Arguments {
    /// Runs this seed. Seeds from 800001 on have rollbacks, from 1000001 on recordings, from 2000001 on queries.
    #[arg(long)]
    seed: Option<u64>,
    /// Counts the entries of change logs, audit logs and the event log, instead of running the reference model.
    #[arg(long, global = true)]
    logs: bool,
    /// Applies each duty to the copies of two people's data, erases one, and looks for her everywhere, also in a restore.
    #[arg(long, global = true, conflicts_with = "logs")]
    subjects: bool,
    /// Kills nodes that hold leases, this many times, and injects no other faults.
    #[arg(long, conflicts_with = "logs")]
    hunt: Option<u64>,
    /// Plants this bug in the run.
    #[arg(long, value_parser = BugCase::by_name)]
    plant: Option<BugCase>,
    /// Prints what happens as it happens; given twice, each request and the nodes' logs too.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    verbose: u8,
    /// Prints the nodes' logs with the virtual time and the node, without the requests. A filter is as in RUST_LOG.
    #[arg(long, global = true, value_name = "FILTER", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = logging::DEFAULT_FILTER)]
    tracing: Option<String>,
    /// Prints every event of the trace, to find where two runs diverge.
    #[arg(long, global = true)]
    dump: bool,
    #[command(subcommand)]
    command: Option<SimCommand>,
}

#[derive(Subcommand)]
enum SimCommand {
    /// Runs many seeds, each in a process of its own.
    Seeds {
        /// The first seed.
        from: u64,
        /// The number of seeds.
        count: u64,
    },
    /// Kills nodes that detect, group alerts or send notifications, until this many have crashed, and checks that the
    /// alerts equal those of an undisturbed run.
    Takeovers {
        /// The number of kills.
        #[arg(long, default_value_t = 1_000)]
        kills: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// The number of seconds after which half of the kills are enough.
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Runs the reference model while nodes, regions, partitions and tenants come, move and go.
    Topology(TopologyArguments),
    /// Grows a large cluster, and prints the messages and the memory of its idle nodes.
    Scale {
        #[arg(long, default_value_t = 5)]
        regions: usize,
        /// The number of nodes in each region.
        #[arg(long, default_value_t = 20)]
        nodes: usize,
    },
    /// Shows that a planted bug is caught by the check that it names.
    Plant {
        /// The bug's name, `all` for each of them, or `list` for their names.
        name: String,
        /// The number of seeds to try at most.
        #[arg(long, default_value_t = gate::SEEDS_PER_BUG)]
        seeds: usize,
    },
    /// Runs everything that must pass: seeds, reproducible traces, planted bugs.
    Gate {
        /// The number of seeds of the reference model. A quarter as many have recordings, a quarter as many queries, a
        /// tenth as many count the entries of logs, and three tenths as many change the topology.
        #[arg(long, default_value_t = 90)]
        seeds: u64,
        /// The number of seconds after which a third of the seeds is enough. With it, a third of the seeds that count
        /// entries is run, and one planted bug for each check.
        #[arg(long)]
        seconds: Option<u64>,
        /// Runs only this set of so many seeds, counted from 0, and neither the walk nor the planted bugs.
        #[arg(long, conflicts_with = "seconds")]
        slice: Option<u64>,
    },
    /// Runs a real node as `holdfast start` does, with a planted bug: for `chaos model --plant`.
    #[command(hide = true)]
    Start(StartArguments),
}

#[derive(clap::Args)]
struct TopologyArguments {
    /// The seed, or the first one.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs this many seeds, each in a process of its own.
    #[arg(long, conflicts_with = "plant")]
    seeds: Option<u64>,
    /// Runs seeds for this many seconds.
    #[arg(long, conflicts_with = "plant")]
    seconds: Option<u64>,
    /// Plants this bug, and by default runs the script that provokes it.
    #[arg(long, value_parser = BugCase::by_name)]
    plant: Option<BugCase>,
    #[arg(long, value_enum)]
    script: Option<Script>,
    /// Short for `--script walk`.
    #[arg(long, conflicts_with = "script")]
    walk: bool,
    /// Injects no faults. Operations still destroy the machines that they remove as dead.
    #[arg(long)]
    no_faults: bool,
    /// Draws only these operations, separated by commas.
    #[arg(long, value_name = "OPERATIONS", value_parser = TopologyScenario::parse_operation_mask, conflicts_with = "walk")]
    only: Option<u32>,
}

impl TopologyArguments {
    fn to_run_spec(&self) -> RunSpec {
        let default_script = match self.plant.and_then(|bug_case| bug_case.workload) {
            _ if self.walk => Script::Walk,
            Some(WorkloadKind::Topology(scenario)) if self.only.is_none() => scenario.script,
            _ => Script::Drawn,
        };
        let script = self.script.unwrap_or(default_script);
        let operation_mask = self.only.unwrap_or(u32::MAX);
        let scenario = TopologyScenario { script, has_faults: !self.no_faults, operation_mask };
        RunSpec { seed: self.seed, workload: WorkloadKind::Topology(scenario), bug_case: self.plant }
    }
}

#[derive(clap::Args)]
struct StartArguments {
    #[arg(long)]
    config: PathBuf,
    #[arg(long)]
    first: bool,
    #[arg(long)]
    rejoin: bool,
    #[arg(long)]
    bootstrap: Option<PathBuf>,
    #[arg(long, value_parser = BugCase::by_name)]
    plant: BugCase,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let workload = if arguments.subjects { WorkloadKind::Subjects } else { WorkloadKind::Model };
    let workload = arguments
        .hunt
        .map_or(if arguments.logs { WorkloadKind::Logs } else { workload }, WorkloadKind::KillLeaseholders);
    let verbosity = match arguments.verbose {
        _ if arguments.dump => Verbosity::Events,
        0 if arguments.tracing.is_none() => Verbosity::Quiet,
        0 | 1 => Verbosity::Lines,
        _ => Verbosity::Requests,
    };
    let filter = arguments.tracing.as_deref().or((verbosity == Verbosity::Requests).then_some(logging::DEFAULT_FILTER));
    let run_single = |spec| run_one(spec, verbosity, filter);
    let is_success = match (arguments.command, arguments.seed) {
        (Some(SimCommand::Topology(topology)), _) if topology.seeds.or(topology.seconds).is_none() => {
            run_single(topology.to_run_spec())
        }
        (Some(SimCommand::Topology(topology)), _) => {
            let count = topology.seeds.unwrap_or(TIMED_SEEDS_MAX);
            let budget = TimeBudget::new(1, topology.seconds);
            gate::run_seeds(topology.to_run_spec().workload, topology.seed, count, &budget)?.is_some()
        }
        (Some(SimCommand::Scale { regions, nodes }), _) => {
            run_single(RunSpec { seed: 1, workload: WorkloadKind::Scale { regions, nodes }, bug_case: None })
        }
        (Some(SimCommand::Seeds { from, count }), _) => {
            gate::run_seeds(workload, from, count, &TimeBudget::new(count, None))?.is_some()
        }
        (Some(SimCommand::Takeovers { kills, from, seconds }), _) => {
            gate::run_takeovers(from, kills, &TimeBudget::new(kills / 2, seconds))?
        }
        (Some(SimCommand::Plant { name, seeds }), _) => gate::run_planted_bugs(&name, seeds)?,
        (Some(SimCommand::Gate { seeds, slice: Some(slice), .. }), _) => gate::run_slice(slice, seeds, None)?,
        (Some(SimCommand::Gate { seeds, seconds, .. }), _) => gate::run_gate(seeds, seconds)?,
        (Some(SimCommand::Start(options)), _) => start_real_node(&options).map(|()| true)?,
        (None, Some(seed)) => run_single(RunSpec { seed, workload, bug_case: arguments.plant }),
        (None, None) => anyhow::bail!("pass --seed N, or `seeds`, `topology`, `plant` or `gate` (see --help)"),
    };
    Ok(if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn start_real_node(options: &StartArguments) -> anyhow::Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let flags = StartFlags {
        first: options.first,
        rejoin: options.rejoin,
        rescue: false,
        secrets: options.bootstrap.as_deref(),
    };
    cli::start::run(&options.config, flags, |prepared| prepared.defect = options.plant.bug.defect().into())
}

/// Ends the process with a violation if the run takes too long: virtual time stands still when a task of the node spins
/// without waiting.
#[expect(clippy::disallowed_methods, reason = "only real time can tell that virtual time stands still")]
fn start_watchdog(seed: u64) {
    std::thread::spawn(move || {
        std::thread::sleep(REAL_TIME_MAX);
        println!("VIOLATION hang: seed {seed} is not done after {REAL_TIME_MAX:?}: virtual time stands still");
        std::process::exit(1);
    });
}

/// Runs a seed, and prints the nodes' logs that `filter` selects.
fn run_one(spec: RunSpec, verbosity: Verbosity, filter: Option<&str>) -> bool {
    if !matches!(spec.workload, WorkloadKind::Scale { .. }) {
        start_watchdog(spec.seed);
    }
    filter.into_iter().for_each(logging::enable);
    let report = run(RunOptions { verbosity, ..spec.options() });
    let is_success = report.violations.is_empty();
    if !is_success && verbosity == Verbosity::Quiet {
        let skipped = report.log_lines.len().saturating_sub(TAIL_LINES);
        report.log_lines[skipped..].iter().for_each(|line| println!("{line}"));
    }
    report.notes.iter().for_each(|line| println!("{line}"));
    for violation in &report.violations {
        println!("VIOLATION {violation}");
    }
    println!("routes {}", report.routes.iter().map(|route| format!("{route:?}")).collect::<Vec<_>>().join(" "));
    println!("{}", summary(&report));
    if !is_success {
        println!("repeat with: ./dev sim {} --verbose", spec.arguments().join(" "));
    }
    is_success
}

fn summary(report: &RunReport) -> String {
    format!(
        "seed {} {} trace {} events {} operations {} acknowledged {} kills {} alerts {} rules {} virtual_ms {}",
        report.seed,
        if report.violations.is_empty() { "ok" } else { "FAILED" },
        report.trace_hash,
        report.trace_event_count,
        report.operations,
        report.acknowledged,
        report.kills,
        report.alerts,
        report.rules.iter().map(String::as_str).collect::<Vec<_>>().join(","),
        report.virtual_ms
    )
}
