//! Runs the parts that the command line names, and publishes their report.

use crate::arguments::{Arguments, Part, Which};
use crate::etcd::Wire;
use crate::holdfast::{EMPTY, Holdfast, NAME, NO_ARCHIVE, NO_RULES, PLAIN, SPREAD};
use crate::journal::{Finished, Journal};
use crate::lineup::{Lineup, say};
use crate::load::{Operation, Plan};
use crate::report::{self, Machine, Report};
use crate::sync::{Probe, SyncLatency};
use crate::{
    centre, compare, detection, fairness, idle, indexed, lag, objects, postgres, remote, shares, spin, topology, ycsb,
};
use anyhow::{Context as _, Result};
use aws_lc_rs::digest::{SHA256, digest};
use clap::ValueEnum as _;
use std::path::{Path, PathBuf};

/// The round trip times between regions that are measured, in milliseconds.
const ROUND_TRIPS_MS: [u64; 2] = [0, 80];
const SUSTAINED_SECONDS: f64 = 40.0;

pub async fn run(arguments: &Arguments, binary: &Path, home: &Path, rules: &Path) -> Result<()> {
    let blank = empty(arguments, Probe::new(home)?.at_rest()?);
    let mut journal = Journal::new(conditions(&blank, binary)?, blank.heading());
    if let Some(path) = arguments.report.as_ref().filter(|_| arguments.resume) {
        journal = journal.resume(path, &blank.taken).with_context(|| format!("{} cannot resume", path.display()))?;
    }
    for &part in Part::value_variants() {
        let name = format!("{part:?}");
        if !is_wanted(arguments, part) || journal.parts.iter().any(|finished| finished.name == name) {
            continue;
        }
        say(&name);
        // Each part has its own folder, which is deleted before the next part needs the space.
        let mut report = blank.clone();
        let folder = tempfile::tempdir_in(home)?;
        let measured = measure(part, arguments, binary, folder.path(), rules, &mut report).await;
        measured.inspect_err(|_| println!("Incomplete.\n{}", journal.markdown()))?;
        journal.parts.push(Finished { name, tables: report.tables(), readings: serde_json::to_value(&report)? });
        arguments.report.iter().try_for_each(|path| journal.save(path))?;
    }
    println!("{}", journal.markdown());
    if arguments.write_readme {
        say(&format!("written: {}", report::write_readme(&journal.markdown())?.display()));
    }
    Ok(())
}

fn conditions(report: &Report, binary: &Path) -> Result<String> {
    // Detection alone is measured in this process, and needs no node.
    let program = std::fs::read(if binary.is_file() { binary.to_owned() } else { std::env::current_exe()? })?;
    let build = hex::encode(&digest(&SHA256, &program).as_ref()[..8]);
    Ok(format!("build {build} on {} by `{}`", report.machine.processor, report.command))
}

fn is_wanted(arguments: &Arguments, part: Part) -> bool {
    // These parts need too much time and disk space to run by default.
    let is_default = arguments.sustained || !matches!(part, Part::Lookups | Part::Sums | Part::Objects);
    arguments.only.contains(&part) || (arguments.only.is_empty() && is_default)
}

async fn measure(
    part: Part,
    arguments: &Arguments,
    binary: &Path,
    home: &Path,
    all_rules: &Path,
    report: &mut Report,
) -> Result<()> {
    let Arguments { quick, sustained, .. } = *arguments;
    let rules = (!arguments.no_rules).then_some(all_rules);
    let folder = home.join("cluster");
    let short = report.plan.clone();
    let long = if sustained { Plan { seconds: SUSTAINED_SECONDS, ..short.clone() } } else { short.clone() };
    let _spinners = (arguments.spinners && part <= Part::Index).then(spin::Spinners::start).transpose()?;
    let lineup = || lineup(arguments, binary, rules);
    match part {
        Part::Writes => compare::run(&lineup()?, home, Operation::Write, &long, report).await?,
        Part::Reads => compare::run(&lineup()?, home, Operation::Read, &short, report).await?,
        Part::LocalReads => compare::run(&lineup()?, home, Operation::LocalRead, &short, report).await?,
        Part::CombinedReads => compare::run(&lineup()?, home, Operation::CombinedRead, &short, report).await?,
        Part::Remote => {
            let (seconds, samples) = if quick { (3.0, 20) } else { (10.0, 100) };
            for round_trip_ms in ROUND_TRIPS_MS {
                let folder = home.join(round_trip_ms.to_string());
                let measured = remote::run(binary, &folder, round_trip_ms, seconds, samples).await?;
                remote::check(&measured)?;
                report.remote.push(measured);
            }
        }
        Part::Ycsb => report.ycsb = Some(ycsb::run(&lineup()?, &arguments.ycsb, &long, quick, home).await?),
        Part::Lookups | Part::Sums => {
            let postgres = &postgres::programs(arguments.postgres.as_deref())?;
            let asked = centre::Asked { binary, rules, postgres, options: &arguments.centre, plan: &long, quick, home };
            match part {
                Part::Sums => report.sums = Some(centre::sums(&asked).await?),
                _ => report.lookups = Some(centre::lookups(&asked).await?),
            }
        }
        Part::Index => {
            let store = Holdfast::start(NAME, binary, &folder, arguments.tenants, rules).await?;
            report.index = indexed::run(&store, &short).await?;
        }
        Part::Fairness => {
            report.fairness = Some(fairness::run(binary, &folder, rules, arguments.quiet_tenants.get(), &long).await?);
        }
        Part::Lag => {
            let seconds = if quick { 20.0 } else { arguments.lag_seconds };
            report.lag = Some(lag::run(binary, &folder, all_rules, &short, seconds).await?);
        }
        Part::Topology => {
            let asked = topology::Asked { binary, rules, sizes_mb: &arguments.move_mb, quick, seconds: short.seconds };
            report.topology = Some(topology::run(asked, home).await?);
        }
        Part::Objects => {
            let Plan { rounds, seconds, .. } = long;
            let asked =
                objects::Asked { binary, rules, options: &arguments.objects, quick, sustained, rounds, seconds };
            report.objects = Some(objects::run(asked, home).await?);
        }
        Part::Shares => report.shares = shares::run(binary, &folder, all_rules, &short).await?,
        Part::Detection => report.detection = Some(run_detection(arguments, all_rules).await?),
        Part::Idle => report.idle = Some(idle::run(binary, &folder, rules, if quick { 10.0 } else { 20.0 }).await?),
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
            "--resume" | "--write-readme" => {}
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

/// Returns the folder for files that are built once per machine, the same as in `./dev`.
fn cache() -> Result<PathBuf> {
    let of = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let own = of("HOLDFAST_CACHE");
    let users = || of("XDG_CACHE_HOME").or_else(|| of("HOME").map(|home| home.join(".cache")));
    own.or_else(|| users().map(|folder| folder.join("holdfast"))).context("neither HOLDFAST_CACHE nor HOME is set")
}
