//! Runs the parts that the command line names, and publishes their report.

use crate::arguments::{Arguments, Part, Which};
use crate::etcd::Wire;
use crate::holdfast::{EMPTY, Holdfast, NAME, NO_ARCHIVE, NO_RULES, PLAIN, SPREAD};
use crate::lineup::{Lineup, say};
use crate::load::{Operation, Plan};
use crate::report::{self, Machine, Report};
use crate::sync::{Probe, SyncLatency};
use crate::{
    centre, compare, detection, fairness, idle, indexed, lag, objects, postgres, remote, shares, spin, topology, ycsb,
};
use anyhow::{Context as _, Result};
use std::path::{Path, PathBuf};

/// The parts that compare one operation with other products.
const OPERATIONS: [(Part, Operation); 4] = [
    (Part::Writes, Operation::Write),
    (Part::Reads, Operation::Read),
    (Part::LocalReads, Operation::LocalRead),
    (Part::CombinedReads, Operation::CombinedRead),
];

/// The round trip times between regions that are measured, in milliseconds.
const ROUND_TRIPS_MS: [u64; 2] = [0, 80];
const SUSTAINED_SECONDS: f64 = 120.0;

pub async fn run(arguments: &Arguments, binary: &Path, home: &Path, rules: &Path) -> Result<()> {
    let mut report = empty(arguments, Probe::new(home)?.at_rest()?);
    let measured = measure(arguments, binary, home, rules, &mut report).await;
    if measured.is_err() {
        // A run takes up to two hours, so the parts that have ended are not thrown away.
        println!("Incomplete.\n{}", report.markdown());
    }
    measured?;
    publish(arguments, &report)
}

/// Returns the plan of the parts that `--sustained` makes longer.
fn long_plan(arguments: &Arguments, plan: &Plan) -> Plan {
    if arguments.sustained { Plan { seconds: SUSTAINED_SECONDS, rounds: 1, ..plan.clone() } } else { plan.clone() }
}

async fn measure(arguments: &Arguments, binary: &Path, home: &Path, rules: &Path, report: &mut Report) -> Result<()> {
    // Look-ups need the room that these parts' clusters have taken.
    alone(arguments, binary, tempfile::tempdir_in(home)?.path(), rules, report).await?;
    let _spinners = if arguments.spinners { Some(spin::Spinners::start()?) } else { None };
    let watched = (!arguments.no_rules).then_some(rules);
    if is_wanted(arguments, Part::Remote) {
        let (seconds, samples) = if arguments.quick { (3.0, 20) } else { (10.0, 100) };
        for round_trip_ms in ROUND_TRIPS_MS {
            say(&format!("remote: two regions, {round_trip_ms} ms apart and back"));
            let folder = home.join(format!("remote-{round_trip_ms}"));
            let measured = remote::run(binary, &folder, round_trip_ms, seconds, samples).await?;
            remote::check(&measured)?;
            report.remote.push(measured);
        }
    }
    if is_wanted(arguments, Part::Index) {
        say("index: one region of three nodes");
        let folder = home.join("index");
        let store = Holdfast::start(NAME, binary, &folder, arguments.tenants, watched).await?;
        report.index = indexed::run(&store, &report.plan).await?;
    }
    beside_others(arguments, binary, home, watched, report).await
}

fn is_wanted(arguments: &Arguments, part: Part) -> bool {
    // These parts need too much time and disk to be done unasked.
    let is_default = arguments.sustained || !matches!(part, Part::Lookups | Part::Sums | Part::Objects);
    arguments.only.contains(&part) || (arguments.only.is_empty() && is_default)
}

/// Runs the parts that need no spinners.
async fn alone(arguments: &Arguments, binary: &Path, home: &Path, rules: &Path, report: &mut Report) -> Result<()> {
    let wanted = |part| is_wanted(arguments, part);
    let watched = (!arguments.no_rules).then_some(rules);
    if wanted(Part::Detection) {
        say("detection: on one thread");
        report.detection = Some(run_detection(arguments, rules).await?);
    }
    if wanted(Part::Idle) {
        say("idle: three regions of three nodes");
        let seconds = if arguments.quick { 10.0 } else { 20.0 };
        report.idle = Some(idle::run(binary, &home.join("idle"), watched, seconds).await?);
    }
    if wanted(Part::Fairness) {
        say("fairness: one region of three nodes, and a tenant that floods");
        let folder = home.join("fairness");
        report.fairness = Some(
            fairness::run(binary, &folder, watched, arguments.quiet_tenants.get(), &long_plan(arguments, &report.plan))
                .await?,
        );
    }
    if wanted(Part::Shares) {
        say("shares: clients beside detection, catching up and backups");
        report.shares = shares::run(binary, &home.join("shares"), rules, &report.plan).await?;
    }
    if wanted(Part::Lag) {
        say("lag: detection under a full load of reads");
        let seconds = if arguments.quick { 20.0 } else { arguments.lag_seconds };
        report.lag = Some(lag::run(binary, &home.join("lag"), rules, &report.plan, seconds).await?);
    }
    if wanted(Part::Topology) {
        say("topology: three nodes become six, and a tenant's partition and replica move");
        let (sizes_mb, quick, seconds) = (arguments.move_mb.as_slice(), arguments.quick, arguments.seconds);
        let asked = topology::Asked { binary, rules: watched, sizes_mb, quick, seconds };
        report.topology = Some(topology::run(asked, home).await?);
    }
    if wanted(Part::Objects) {
        say("objects: recordings over S3");
        let Arguments { objects: ref options, quick, sustained, .. } = *arguments;
        let Plan { rounds, seconds, .. } = long_plan(arguments, &report.plan);
        let asked = objects::Asked { binary, rules: watched, options, quick, sustained, rounds, seconds };
        report.objects = Some(objects::run(asked, home).await?);
    }
    Ok(())
}

/// Runs the parts in which Holdfast takes turns with PostgreSQL or etcd.
async fn beside_others(
    arguments: &Arguments,
    binary: &Path,
    home: &Path,
    rules: Option<&Path>,
    report: &mut Report,
) -> Result<()> {
    let wanted = |part| is_wanted(arguments, part);
    let plan = long_plan(arguments, &report.plan);
    for (_, operation) in OPERATIONS.into_iter().filter(|(part, _)| wanted(*part)) {
        let plan = if operation == Operation::Write { plan.clone() } else { report.plan.clone() };
        compare::run(&lineup(arguments, binary, rules)?, tempfile::tempdir_in(home)?.path(), operation, &plan, report)
            .await?;
    }
    if wanted(Part::Ycsb) {
        say("ycsb: three servers of each product");
        let (lineup, folder) = (lineup(arguments, binary, rules)?, tempfile::tempdir_in(home)?);
        report.ycsb = Some(ycsb::run(&lineup, &arguments.ycsb, &plan, arguments.quick, folder.path()).await?);
    }
    if wanted(Part::Lookups) || wanted(Part::Sums) {
        let postgres = postgres::programs(arguments.postgres.as_deref())?;
        let (options, quick) = (&arguments.centre, arguments.quick);
        let asked = centre::Asked { binary, rules, postgres: &postgres, options, plan: &plan, quick, home };
        if wanted(Part::Sums) {
            say("sums: calls in Holdfast and in PostgreSQL");
            report.sums = Some(centre::sums(&asked).await?);
        }
        if wanted(Part::Lookups) {
            say("lookups: callers in Holdfast and in PostgreSQL");
            report.lookups = Some(centre::lookups(&asked).await?);
        }
    }

    Ok(())
}

fn lineup<'a>(arguments: &'a Arguments, binary: &'a Path, rules: Option<&'a Path>) -> Result<Lineup<'a>> {
    let has = |which| arguments.products.contains(&which);
    let kinds = [
        (Which::Holdfast, NAME),
        (Which::HoldfastPlain, PLAIN),
        (Which::HoldfastEmpty, EMPTY),
        (Which::HoldfastNoRules, NO_RULES),
        (Which::HoldfastNoArchive, NO_ARCHIVE),
        (Which::HoldfastSpread, SPREAD),
    ];
    let own = kinds.into_iter().filter(|(which, _)| has(*which)).map(|(_, name)| (name, binary));
    let others = arguments.beside.iter().map(|program| (&*program.display().to_string().leak(), program.as_path()));
    let wires = [(Which::Etcd, Wire::Tls), (Which::EtcdPlain, Wire::Plain)];
    Ok(Lineup {
        builds: own.chain(others).collect(),
        rules,
        postgres: has(Which::Postgres).then(|| postgres::programs(arguments.postgres.as_deref())).transpose()?,
        etcd: &arguments.etcd,
        wires: wires.into_iter().filter_map(|(which, wire)| has(which).then_some(wire)).collect(),
    })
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

fn empty(arguments: &Arguments, sync: SyncLatency) -> Report {
    let mut command = vec!["./dev bench".to_owned()];
    // Paths of programs and files say nothing about the measurement.
    let mut given = std::env::args().skip(1);
    while let Some(argument) = given.next() {
        match argument.as_str() {
            "--binary" | "--report" | "--folder" | "--postgres" | "--peers" => drop(given.next()),
            "--sigma-rules" | "--sigma-events" => command.extend(given.next().map(|_| format!("{argument} PATH"))),
            _ => command.push(argument),
        }
    }
    Report {
        machine: Machine::here(sync),
        taken: jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M UTC").to_string(),
        command: command.join(" "),
        plan: Plan {
            warm_up_s: arguments.warm_up,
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
        ycsb: None,
        lookups: None,
        sums: None,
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
