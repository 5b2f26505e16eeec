//! Runs the parts that the command line names, and publishes their report.

use crate::arguments::{Arguments, BenchPart, ProductChoice};
use crate::disk_sync::{SyncLatency, SyncProbe};
use crate::etcd::EtcdSecurity;
use crate::holdfast::{Holdfast, NAME, NAME_EMPTY, NAME_NO_ARCHIVE, NAME_NO_RULES, NAME_PLAIN, NAME_SPREAD};
use crate::journal::{FinishedPart, Journal};
use crate::lineup::{Lineup, print_step};
use crate::load::{LoadOperation, LoadPlan};
use crate::report::{self, BenchReport, MachineInfo};
use crate::{
    background_work, compare, contact_centre, detection, fairness, idle, index_cost, lag, objects, postgres, remote,
    spin, topology, ycsb,
};
use anyhow::{Context as _, Result};
use aws_lc_rs::digest::{SHA256, digest};
use clap::ValueEnum as _;
use std::path::{Path, PathBuf};

/// The round trip times between regions that are measured, in milliseconds.
const ROUND_TRIPS_MS: [u64; 2] = [0, 80];
const SUSTAINED_SECONDS: f64 = 40.0;

pub async fn run(arguments: &Arguments, binary: &Path, work_folder: &Path, rules: &Path) -> Result<()> {
    let template = empty_report(arguments, SyncProbe::new(work_folder)?.measure_idle()?);
    let mut journal = Journal::new(describe_conditions(&template, binary)?, template.heading());
    if let Some(path) = arguments.report.as_ref().filter(|_| arguments.resume) {
        journal =
            journal.resume(path, &template.measured_at).with_context(|| format!("{} cannot resume", path.display()))?;
    }
    for &part in BenchPart::value_variants() {
        let name = format!("{part:?}");
        if !is_selected(arguments, part) || journal.parts.iter().any(|finished| finished.name == name) {
            continue;
        }
        print_step(&name);
        // Each part has its own folder, which is deleted before the next part needs the space.
        let mut report = template.clone();
        let folder = tempfile::tempdir_in(work_folder)?;
        let result = measure_part(part, arguments, binary, folder.path(), rules, &mut report).await;
        result.inspect_err(|_| println!("Incomplete.\n{}", journal.to_markdown()))?;
        journal.parts.push(FinishedPart {
            name,
            tables: report.to_markdown(),
            readings: serde_json::to_value(&report)?,
        });
        arguments.report.iter().try_for_each(|path| journal.save(path))?;
    }
    println!("{}", journal.to_markdown());
    if arguments.write_readme {
        print_step(&format!("written: {}", report::write_readme(&journal.to_markdown())?.display()));
    }
    Ok(())
}

fn describe_conditions(report: &BenchReport, binary: &Path) -> Result<String> {
    // Detection alone is measured in this process, and needs no node.
    let executable = std::fs::read(if binary.is_file() { binary.to_owned() } else { std::env::current_exe()? })?;
    let build = hex::encode(&digest(&SHA256, &executable).as_ref()[..8]);
    Ok(format!("build {build} on {} by `{}`", report.machine.processor, report.command))
}

fn is_selected(arguments: &Arguments, part: BenchPart) -> bool {
    // These parts need too much time and disk space to run by default.
    let is_default = arguments.sustained || !matches!(part, BenchPart::Lookups | BenchPart::Sums | BenchPart::Objects);
    arguments.only.contains(&part) || (arguments.only.is_empty() && is_default)
}

async fn measure_part(
    part: BenchPart,
    arguments: &Arguments,
    binary: &Path,
    work_folder: &Path,
    all_rules: &Path,
    report: &mut BenchReport,
) -> Result<()> {
    let Arguments { quick, sustained, .. } = *arguments;
    let rules = (!arguments.no_rules).then_some(all_rules);
    let folder = work_folder.join("cluster");
    let short_plan = report.plan.clone();
    let long_plan =
        if sustained { LoadPlan { seconds: SUSTAINED_SECONDS, ..short_plan.clone() } } else { short_plan.clone() };
    let _spinners = (arguments.spinners && part <= BenchPart::Index).then(spin::Spinners::start).transpose()?;
    let lineup = || build_lineup(arguments, binary, rules);
    match part {
        BenchPart::Writes => compare::run(&lineup()?, work_folder, LoadOperation::Write, &long_plan, report).await?,
        BenchPart::Reads => compare::run(&lineup()?, work_folder, LoadOperation::Read, &short_plan, report).await?,
        BenchPart::LocalReads => {
            compare::run(&lineup()?, work_folder, LoadOperation::LocalRead, &short_plan, report).await?
        }
        BenchPart::CombinedReads => {
            compare::run(&lineup()?, work_folder, LoadOperation::CombinedRead, &short_plan, report).await?
        }
        BenchPart::Remote => {
            let (seconds, samples) = if quick { (3.0, 20) } else { (10.0, 100) };
            for round_trip_ms in ROUND_TRIPS_MS {
                let folder = work_folder.join(round_trip_ms.to_string());
                let result = remote::run(binary, &folder, round_trip_ms, seconds, samples).await?;
                remote::check_metric_counted(&result)?;
                report.remote.push(result);
            }
        }
        BenchPart::Ycsb => {
            report.ycsb = Some(ycsb::run(&lineup()?, &arguments.ycsb, &long_plan, quick, work_folder).await?)
        }
        BenchPart::Lookups | BenchPart::Sums => {
            let postgres_bin = &postgres::find_bin_folder(arguments.postgres.as_deref())?;
            let config = contact_centre::ContactCentreConfig {
                binary,
                rules,
                postgres_bin,
                options: &arguments.centre,
                plan: &long_plan,
                quick,
                work_folder,
            };
            match part {
                BenchPart::Sums => report.sums = Some(contact_centre::run_sums(&config).await?),
                _ => report.lookups = Some(contact_centre::run_lookups(&config).await?),
            }
        }
        BenchPart::Index => {
            let holdfast = Holdfast::start(NAME, binary, &folder, arguments.tenants, rules).await?;
            report.index = index_cost::run(&holdfast, &short_plan).await?;
        }
        BenchPart::Fairness => {
            report.fairness =
                Some(fairness::run(binary, &folder, rules, arguments.quiet_tenants.get(), &long_plan).await?);
        }
        BenchPart::Lag => {
            let seconds = if quick { 20.0 } else { arguments.lag_seconds };
            report.lag = Some(lag::run(binary, &folder, all_rules, &short_plan, seconds).await?);
        }
        BenchPart::Topology => {
            let config = topology::TopologyConfig {
                binary,
                rules,
                sizes_mb: &arguments.move_mb,
                quick,
                seconds: short_plan.seconds,
            };
            report.topology = Some(topology::run(config, work_folder).await?);
        }
        BenchPart::Objects => {
            let LoadPlan { rounds, seconds, .. } = long_plan;
            let config =
                objects::ObjectConfig { binary, rules, options: &arguments.objects, quick, sustained, rounds, seconds };
            report.objects = Some(objects::run(config, work_folder).await?);
        }
        BenchPart::Shares => report.shares = background_work::run(binary, &folder, all_rules, &short_plan).await?,
        BenchPart::Detection => report.detection = Some(run_detection(arguments, all_rules).await?),
        BenchPart::Idle => {
            report.idle = Some(idle::run(binary, &folder, rules, if quick { 10.0 } else { 20.0 }).await?)
        }
    }
    Ok(())
}

fn build_lineup<'a>(arguments: &'a Arguments, binary: &'a Path, rules: Option<&'a Path>) -> Result<Lineup<'a>> {
    let is_chosen = |choice| arguments.products.contains(&choice);
    let variants = [
        (ProductChoice::Holdfast, NAME),
        (ProductChoice::HoldfastPlain, NAME_PLAIN),
        (ProductChoice::HoldfastEmpty, NAME_EMPTY),
        (ProductChoice::HoldfastNoRules, NAME_NO_RULES),
        (ProductChoice::HoldfastNoArchive, NAME_NO_ARCHIVE),
        (ProductChoice::HoldfastSpread, NAME_SPREAD),
    ];
    let own_builds = variants.into_iter().filter(|(choice, _)| is_chosen(*choice)).map(|(_, name)| (name, binary));
    let other_builds = arguments
        .beside
        .iter()
        .map(|other_binary| (&*other_binary.display().to_string().leak(), other_binary.as_path()));
    let etcd_variants = [(ProductChoice::Etcd, EtcdSecurity::Tls), (ProductChoice::EtcdPlain, EtcdSecurity::Plain)];
    Ok(Lineup {
        builds: own_builds.chain(other_builds).collect(),
        rules,
        postgres_bin: is_chosen(ProductChoice::Postgres)
            .then(|| postgres::find_bin_folder(arguments.postgres.as_deref()))
            .transpose()?,
        etcd_binary: &arguments.etcd,
        etcd_variants: etcd_variants
            .into_iter()
            .filter_map(|(choice, security)| is_chosen(choice).then_some(security))
            .collect(),
    })
}

async fn run_detection(arguments: &Arguments, rules: &Path) -> Result<detection::DetectionResults> {
    let corpus = arguments.sigma_rules.clone().zip(arguments.sigma_events.clone());
    let needs_rsigma = arguments.rsigma || arguments.rsigma_agree;
    let config = detection::DetectionConfig {
        rules: rules.to_owned(),
        events: if arguments.quick { 50_000 } else { 200_000 },
        quick: arguments.quick,
        external: corpus.map(|(rules, events)| detection::ExternalCorpus { rules, events }),
        rsigma_cache: if needs_rsigma { Some(cache_folder()?) } else { None },
        compare_matches: arguments.rsigma_agree,
    };
    tokio::task::spawn_blocking(move || detection::run(&config)).await?
}

fn empty_report(arguments: &Arguments, sync: SyncLatency) -> BenchReport {
    let mut command = vec!["./dev bench".to_owned()];
    // Paths of programs and files say nothing about the measurement.
    let mut raw_arguments = std::env::args().skip(1);
    while let Some(argument) = raw_arguments.next() {
        match argument.as_str() {
            "--binary" | "--report" | "--folder" | "--postgres" | "--peers" => drop(raw_arguments.next()),
            "--sigma-rules" | "--sigma-events" => {
                command.extend(raw_arguments.next().map(|_| format!("{argument} PATH")))
            }
            "--resume" | "--write-readme" => {}
            _ => command.push(argument),
        }
    }
    BenchReport {
        machine: MachineInfo::detect(sync),
        measured_at: jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M UTC").to_string(),
        command: command.join(" "),
        plan: LoadPlan {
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
fn cache_folder() -> Result<PathBuf> {
    let env_path = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let explicit = env_path("HOLDFAST_CACHE");
    let user_cache = || env_path("XDG_CACHE_HOME").or_else(|| env_path("HOME").map(|home| home.join(".cache")));
    explicit
        .or_else(|| user_cache().map(|folder| folder.join("holdfast")))
        .context("neither HOLDFAST_CACHE nor HOME is set")
}
