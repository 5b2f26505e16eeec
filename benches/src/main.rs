//! `benches` measures Holdfast's performance, and that of etcd in the same run.
//!
//! It starts and stops everything it measures, in a temporary folder.

mod bucket;
mod cluster;
mod detection;
mod disk;
mod etcd;
mod fairness;
mod feed;
mod holdfast;
mod idle;
mod indexed;
mod lag;
mod load;
mod objects;
mod process;
mod proxy;
mod recovery;
mod remote;
mod report;
mod shares;
mod spin;
mod tenancy;
mod topology;
mod train;
mod wire;
mod ycsb;

use anyhow::{Context as _, Result, bail};
use clap::{Parser, ValueEnum};
use etcd::{Etcd, Wire};
use holdfast::{EMPTY, Holdfast, NAME, PLAIN};
use load::{Operation, Plan, Product, Reading};
use report::{Machine, Report, Row};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Measure Holdfast, and etcd 3.4 (Debian: etcd-server) in the same run for comparison.
///
/// Everything runs on this machine's loopback, in temporary folders, and is stopped at the end. Progress goes to
/// stderr, tables to stdout. Close everything else first: all products and their clients share these cores.
#[derive(Parser)]
#[command(
    name = "benches",
    after_help = "Examples:\n  benches --quick                        a first impression, about two minutes\n  \
        benches --only writes,reads            the comparison with etcd alone\n  \
        benches --report bench.json --write-readme\n  \
        benches --only detection --rsigma --rsigma-agree --sigma-rules DIR --sigma-events FILE\n  \
        benches --only writes --products holdfast --clients 64 --seconds 60    something to attach perf to"
)]
struct Arguments {
    /// The program to measure; by default the one beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Other builds of Holdfast to measure writes and reads of, in turn with this one.
    #[arg(long, value_name = "PROGRAM", value_delimiter = ',')]
    beside: Vec<PathBuf>,
    /// The etcd program.
    #[arg(long, default_value = "/usr/bin/etcd")]
    etcd: PathBuf,
    /// The parts to measure; by default all but objects.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// The products to measure with writes and reads.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Which::Holdfast, Which::Etcd, Which::EtcdPlain])]
    products: Vec<Which>,
    /// A short run: one round of two seconds, fewer samples.
    #[arg(long)]
    quick: bool,
    /// Numbers of concurrent clients, one row for each.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    clients: Vec<usize>,
    /// Number of clients that share a connection (HTTP/2 for all products); 1 gives each its own.
    #[arg(long, default_value_t = 1)]
    sharing: usize,
    /// Seconds of one measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of rounds, of which the median counts; the products take turns.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of tenants that Holdfast's clients are spread over; etcd has a single key space.
    #[arg(long, default_value_t = 4)]
    tenants: usize,
    /// Number of quiet tenants beside the one that floods; creating a thousand takes minutes.
    #[arg(long, default_value = "20")]
    quiet_tenants: std::num::NonZeroUsize,
    /// Measure only the use of disks, at 500 writes a second for this many minutes.
    #[arg(long, value_name = "MINUTES", conflicts_with = "only")]
    disk: Option<u32>,
    /// Measure only backups and restores, of this many gigabytes each; needs three times as much room.
    #[arg(long, value_name = "GB", value_delimiter = ',', conflicts_with_all = ["only", "disk"])]
    recovery: Vec<f64>,
    /// The least number of backups that --recovery restores from; the default is that of a day.
    #[arg(long, value_name = "COUNT", default_value_t = 21_600, requires = "recovery")]
    increments: usize,
    /// Measure nothing, and only run the load from which `benches/lay-out` learns.
    #[arg(long, conflicts_with_all = ["only", "disk", "recovery"])]
    train: bool,
    /// Number of concurrent clients of the YCSB workloads.
    #[arg(long, default_value_t = 32)]
    ycsb_clients: usize,
    /// Duration of the load while the lag of detection is measured.
    #[arg(long, default_value_t = 600.0)]
    lag_seconds: f64,
    /// The megabytes of the tenant that is moved, one cluster for each. Default: 100,1000; 1,10 with --quick.
    #[arg(long, value_name = "MB", value_delimiter = ',')]
    move_mb: Vec<f64>,
    /// The detection rules that nodes evaluate on their audit log.
    #[arg(long, default_value = "cluster/rules")]
    rules: PathBuf,
    /// A folder of Sigma rules, including its subfolders, to measure matching with; needs `--sigma-events`.
    #[arg(long, requires = "sigma_events")]
    sigma_rules: Option<PathBuf>,
    /// Events to match against the Sigma rules: JSON, one per line, `.gz` if compressed.
    #[arg(long, requires = "sigma_rules")]
    sigma_events: Option<PathBuf>,
    /// Measure rsigma 0.23 too, with the same rules and events; it is built from crates.io, outside of this workspace.
    #[arg(long, requires = "sigma_rules")]
    rsigma: bool,
    /// Also compare, event by event, which rules both engines match.
    #[arg(long, requires = "sigma_rules")]
    rsigma_agree: bool,
    /// Start nodes without detection rules.
    #[arg(long)]
    no_rules: bool,
    /// Keep every core awake with idle-priority work: useful if a sleeping virtual machine wakes slowly, but under load
    /// it takes time from all products.
    #[arg(long)]
    spinners: bool,
    /// The parent of temporary folders; it should be on a real disk, because in memory syncs cost nothing.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// Write all measurements to this file as JSON.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Replace the tables in benches/README.md.
    #[arg(long)]
    write_readme: bool,
    /// Only for this program itself: keep one core awake.
    #[arg(value_name = "spin", hide = true)]
    spin: Option<Spin>,
    #[command(flatten)]
    objects: objects::Options,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Durable writes per second.
    Writes,
    /// Linearizable reads per second.
    Reads,
    /// Reads per second that one server answers from its own state, which may be old.
    LocalReads,
    /// The same from tables that combine reads in the audit log.
    CombinedReads,
    /// Time from a commit in one region to its commit in another.
    Remote,
    /// Events per second through the detector.
    Detection,
    /// Memory and processor time of idle nodes.
    Idle,
    /// Latency of quiet tenants beside one that floods.
    Fairness,
    /// Requests that clients lose to catching up, backups and detection.
    Shares,
    /// The lag of detection under a long full load of reads, and their rate.
    Lag,
    /// Writes into tables with and without an index.
    Index,
    /// The workloads of YCSB, with etcd in turn.
    Ycsb,
    /// The records of each node after three have become six, and the cost of moves to clients.
    Topology,
    /// Recordings over S3, with Garage and MinIO in turn.
    Objects,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Which {
    Holdfast,
    /// Without encryption of its disks, to show what that costs.
    HoldfastPlain,
    /// With reads that ask for `/healthz` instead of a record, to show what HTTPS and the clients cost.
    HoldfastEmpty,
    /// With TLS, as in Holdfast.
    Etcd,
    /// Without any encryption.
    EtcdPlain,
}

#[derive(Clone, Copy, ValueEnum)]
enum Spin {
    Spin,
}

/// The parts that compare one operation with etcd.
const OPERATIONS: [(Part, Operation); 4] = [
    (Part::Writes, Operation::Write),
    (Part::Reads, Operation::Read),
    (Part::LocalReads, Operation::LocalRead),
    (Part::CombinedReads, Operation::CombinedRead),
];

/// The round trip times between regions that are measured, in milliseconds.
const ROUND_TRIPS_MS: [u64; 2] = [0, 80];

/// The allocator of a node, because detection is measured in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.spin.is_some() {
        spin::spin();
        return ExitCode::SUCCESS;
    }
    let installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    installed.expect("nothing was installed before");
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("benches: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(mut arguments: Arguments) -> Result<()> {
    if arguments.clients.contains(&0) || arguments.sharing == 0 || arguments.rounds == 0 || arguments.tenants == 0 {
        bail!("--clients, --sharing, --rounds and --tenants count from 1");
    }
    if arguments.seconds.is_nan() || arguments.seconds < 0.5 {
        bail!("--seconds {}: at least half a second", arguments.seconds);
    }
    if arguments.quick {
        (arguments.seconds, arguments.rounds) = (2.0, 1);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            interrupted = tokio::signal::ctrl_c() => { interrupted?; bail!("interrupted; everything is stopped") }
            done = bench(&arguments) => done,
        }
    })
}

async fn bench(arguments: &Arguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => std::env::current_exe()?.with_file_name("holdfast"),
    };
    anyhow::ensure!(
        binary.is_file() || arguments.only == [Part::Detection],
        "{}: no such program; build it with ./dev build, or say --binary PATH",
        binary.display()
    );
    let rules = find_rules(&arguments.rules)?;
    let home = match &arguments.folder {
        Some(folder) => tempfile::Builder::new().prefix("bench-").tempdir_in(folder),
        None => tempfile::Builder::new().prefix("holdfast-bench-").tempdir(),
    };
    let home = home.context("a folder to work in")?;
    match arguments.disk {
        Some(minutes) => disk::run(&binary, home.path(), Duration::from_secs(60) * minutes).await,
        None if arguments.train => train::run(&binary, &home.path().join("train"), &rules).await,
        None if arguments.recovery.is_empty() => parts(arguments, &binary, &home, rules).await,
        None => recovery::run(&binary, home.path(), &arguments.recovery, arguments.increments).await,
    }
}

async fn parts(arguments: &Arguments, binary: &Path, home: &tempfile::TempDir, rules: PathBuf) -> Result<()> {
    let wanted = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let mut report = empty(arguments);
    let watched = (!arguments.no_rules).then_some(rules.as_path());
    if wanted(Part::Detection) {
        say("detection: on one thread");
        report.detection = Some(run_detection(arguments, &rules).await?);
    }
    if wanted(Part::Idle) {
        say("idle: three regions of three nodes");
        let seconds = if arguments.quick { 10.0 } else { 20.0 };
        report.idle = Some(idle::run(binary, &home.path().join("idle"), watched, seconds).await?);
    }
    if wanted(Part::Fairness) {
        say("fairness: one region of three nodes, and a tenant that floods");
        let folder = home.path().join("fairness");
        report.fairness =
            Some(fairness::run(binary, &folder, watched, arguments.quiet_tenants.get(), &report.plan).await?);
    }
    if wanted(Part::Shares) {
        say("shares: clients beside detection, catching up and backups");
        report.shares = shares::run(binary, &home.path().join("shares"), &rules, &report.plan).await?;
    }
    if wanted(Part::Lag) {
        say("lag: detection under a full load of reads");
        let seconds = if arguments.quick { 20.0 } else { arguments.lag_seconds };
        report.lag = Some(lag::run(binary, &home.path().join("lag"), &rules, &report.plan, seconds).await?);
    }
    if wanted(Part::Topology) {
        say("topology: three nodes become six, and a tenant's partition and replica move");
        let (sizes_mb, quick, seconds) = (arguments.move_mb.as_slice(), arguments.quick, arguments.seconds);
        let asked = topology::Asked { binary, rules: watched, sizes_mb, quick, seconds };
        report.topology = Some(topology::run(asked, home.path()).await?);
    }
    if arguments.only.contains(&Part::Objects) {
        say("objects: recordings over S3");
        let Arguments { objects: ref options, quick, rounds, seconds, .. } = *arguments;
        let asked = objects::Asked { binary, rules: watched, options, quick, rounds, seconds };
        report.objects = Some(objects::run(asked, home.path()).await?);
    }
    let _spinners = if arguments.spinners { Some(spin::Spinners::start()?) } else { None };
    if wanted(Part::Remote) {
        let (seconds, samples) = if arguments.quick { (3.0, 20) } else { (10.0, 100) };
        for round_trip_ms in ROUND_TRIPS_MS {
            say(&format!("remote: two regions, {round_trip_ms} ms apart and back"));
            let folder = home.path().join(format!("remote-{round_trip_ms}"));
            let measured = remote::run(binary, &folder, round_trip_ms, seconds, samples).await?;
            remote::check(&measured)?;
            report.remote.push(measured);
        }
    }
    if wanted(Part::Index) {
        say("index: one region of three nodes");
        let folder = home.path().join("index");
        let store = Holdfast::start(NAME, binary, &folder, arguments.tenants, watched).await?;
        report.index = indexed::run(&store, &report.plan).await?;
    }
    if wanted(Part::Ycsb) {
        run_ycsb(arguments, binary, &home.path().join("ycsb"), watched, &mut report).await?;
    }
    let operations: Vec<Operation> =
        OPERATIONS.into_iter().filter_map(|(part, operation)| wanted(part).then_some(operation)).collect();
    if !operations.is_empty() {
        compare(arguments, binary, home.path(), watched, &operations, &mut report).await?;
    }
    publish(arguments, &report)
}

async fn run_detection(arguments: &Arguments, rules: &Path) -> Result<detection::Detection> {
    let packs = arguments.sigma_rules.clone().zip(arguments.sigma_events.clone());
    let beside = arguments.rsigma || arguments.rsigma_agree;
    let asked = detection::Asked {
        rules: rules.to_owned(),
        events: if arguments.quick { 50_000 } else { 200_000 },
        quick: arguments.quick,
        packs: packs.map(|(rules, events)| detection::Packs { rules, events }),
        beside: if beside { Some(cache()?) } else { None },
        agree: arguments.rsigma_agree,
    };
    tokio::task::spawn_blocking(move || detection::run(&asked)).await?
}

/// Runs all workloads of YCSB, with the products in turn.
async fn run_ycsb(
    arguments: &Arguments,
    binary: &Path,
    home: &Path,
    rules: Option<&Path>,
    report: &mut Report,
) -> Result<()> {
    say("ycsb: one region of three nodes, and three members of etcd");
    std::fs::create_dir_all(home)?;
    let ours = Holdfast::start(NAME, binary, &home.join("holdfast"), 1, rules).await?;
    ycsb::prepare(&ours).await?;
    let clients = arguments.ycsb_clients;
    for round in 1..=arguments.rounds {
        for workload in ycsb::ALL {
            let folder = tempfile::tempdir_in(home)?;
            let theirs = Etcd::start(&arguments.etcd, folder.path(), Wire::Tls).await?;
            ycsb::prepare(&theirs).await?;
            let label = format!("{}{round}", workload.name);
            let outcomes = [
                ycsb::run(&ours, workload, clients, arguments.seconds, &label).await?,
                ycsb::run(&theirs, workload, clients, arguments.seconds, &label).await?,
            ];
            for one in outcomes {
                eprintln!(
                    "    {} {:<8}  {:>8.0}/s  p50 {:>7.2} ms  p99 {:>7.2} ms",
                    one.workload, one.product, one.per_second, one.p50_ms, one.p99_ms
                );
                report.ycsb.push(one);
            }
        }
    }
    Ok(())
}

/// Measures writes and reads, with the products in turn.
async fn compare(
    arguments: &Arguments,
    binary: &Path,
    home: &Path,
    rules: Option<&Path>,
    operations: &[Operation],
    report: &mut Report,
) -> Result<()> {
    let kinds = [(Which::Holdfast, NAME), (Which::HoldfastPlain, PLAIN), (Which::HoldfastEmpty, EMPTY)];
    let own = kinds.into_iter().filter(|(which, _)| arguments.products.contains(which)).map(|(_, name)| (name, binary));
    let others = arguments.beside.iter().map(|program| (&*program.display().to_string().leak(), program.as_path()));
    let mut ours = Vec::new();
    for (name, program) in own.chain(others) {
        say(&format!("starting one region of three nodes: {name}"));
        let folder = home.join(format!("holdfast-{}", ours.len()));
        ours.push(Holdfast::start(name, program, &folder, arguments.tenants, rules).await?);
    }
    report.groups = ours.first().map_or(0, Holdfast::groups_used);
    if operations.iter().any(|operation| *operation != Operation::Write) {
        say("writing the records that will be read");
        for ours in &ours {
            load::prepare(ours).await?;
        }
    }
    for &operation in operations {
        // etcd 3.4 reads more slowly after a burst of writes, so each workload gets a new one.
        let folder = tempfile::tempdir_in(home)?;
        let mut theirs = Vec::new();
        for (which, wire) in [(Which::Etcd, Wire::Tls), (Which::EtcdPlain, Wire::Plain)] {
            if arguments.products.contains(&which) {
                say(&format!("starting three members of etcd, {wire:?}"));
                let etcd = Etcd::start(&arguments.etcd, &folder.path().join(format!("{wire:?}")), wire).await?;
                if operation != Operation::Write {
                    load::prepare(&etcd).await?;
                }
                theirs.push(etcd);
            }
        }
        for ours in &ours {
            ours.set_up_for(operation).await?;
        }
        for &clients in &report.plan.clients {
            let mut readings = Vec::new();
            for round in 1..=report.plan.rounds {
                let label = format!("w{clients}r{round}");
                for ours in &ours {
                    readings.push(measured(ours, operation, clients, &report.plan, &label).await?);
                }
                for theirs in &theirs {
                    readings.push(measured(theirs, operation, clients, &report.plan, &label).await?);
                }
            }
            report.load.push(Row::new(operation, clients, readings));
        }
    }
    Ok(())
}

async fn measured<P: Product>(
    product: &P,
    operation: Operation,
    clients: usize,
    plan: &Plan,
    label: &str,
) -> Result<(&'static str, Reading)> {
    let reading = load::run(product, operation, clients, plan, label).await.with_context(|| product.name())?;
    eprintln!(
        "    {:?} {clients:>4} clients  {:<12}  {:>8.0}/s  p50 {:>7.2} ms  p99 {:>7.2} ms  {:>7.0} per CPU-second  servers {:.2} cores, clients {:.2}",
        operation,
        product.name(),
        reading.per_second,
        reading.p50_ms,
        reading.p99_ms,
        reading.per_cpu_second,
        reading.server_cores,
        reading.client_cores
    );
    Ok((product.name(), reading))
}

fn empty(arguments: &Arguments) -> Report {
    let mut command = vec!["./dev bench".to_owned()];
    // Paths of programs and files say nothing about the measurement.
    let mut given = std::env::args().skip(1);
    while let Some(argument) = given.next() {
        match argument.as_str() {
            "--binary" | "--report" | "--folder" | "--peers" => drop(given.next()),
            _ => command.push(argument),
        }
    }
    Report {
        machine: Machine::here(),
        taken: jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M UTC").to_string(),
        command: command.join(" "),
        plan: Plan {
            warm_up_s: if arguments.quick { 0.5 } else { 1.0 },
            seconds: arguments.seconds,
            rounds: arguments.rounds,
            clients: arguments.clients.clone(),
            sharing: arguments.sharing,
        },
        spinners: arguments.spinners,
        tenants: arguments.tenants,
        groups: 0,
        rules: !arguments.no_rules,
        load: Vec::new(),
        remote: Vec::new(),
        detection: None,
        idle: None,
        fairness: None,
        shares: Vec::new(),
        lag: None,
        topology: None,
        objects: None,
        index: Vec::new(),
        ycsb: Vec::new(),
        ycsb_clients: arguments.ycsb_clients,
    }
}

fn publish(arguments: &Arguments, report: &Report) -> Result<()> {
    let tables = report.markdown();
    println!("{tables}");
    if let Some(path) = &arguments.report {
        std::fs::write(path, serde_json::to_string_pretty(report)?).with_context(|| path.display().to_string())?;
        say(&format!("written: {}", path.display()));
    }
    if arguments.write_readme {
        say(&format!("written: {}", report::write_readme(&tables)?.display()));
    }
    Ok(())
}

/// Returns the folder for files that are built once per machine, the same as in `./dev`.
fn cache() -> Result<PathBuf> {
    let of = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let own = of("HOLDFAST_CACHE");
    let users = || of("XDG_CACHE_HOME").or_else(|| of("HOME").map(|home| home.join(".cache")));
    own.or_else(|| users().map(|folder| folder.join("holdfast"))).context("neither HOLDFAST_CACHE nor HOME is set")
}

/// Finds the rules below the current folder or beside it.
fn find_rules(given: &Path) -> Result<PathBuf> {
    let found = [given.to_owned(), Path::new("..").join(given)].into_iter().find(|path| path.is_dir());
    found.with_context(|| format!("{}: no such folder of rules; run this from the repository", given.display()))
}

fn say(what: &str) {
    eprintln!("==> {what}");
}
