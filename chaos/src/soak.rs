//! The workload of the reference model on real processes with real threads. Each seed gets a new cluster.
//!
//! A seed determines the features and faults, but not the scheduling of threads, so a violation may need several runs
//! to reproduce. The logs of a failed run are therefore kept.

mod collector;
mod endpoints;
mod fleet;
mod mishaps;
mod nemesis;
mod port;
mod site;

use crate::cluster::Lab;
use crate::place;
use anyhow::{Context as _, Result, anyhow};
use endpoints::Endpoints;
use fleet::Fleet;
use nemesis::Nemesis;
use reference::topology::{ChangeSequence, OPERATIONS};
use reference::{
    AdminCredentials, FIRST_MIXED_SEED, Feature, ROLLBACK_SEEDS, Random, SwarmConfig, Workload, WorkloadReport,
    WorkloadSettings,
};
use site::Site;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time for which one cluster has faults.
const FAULTS_FOR: Duration = Duration::from_secs(25);
/// The time that a healthy cluster has for anything that the workload waits for, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// The size of a large value, close to the limit.
const LARGE_BYTES: usize = 60 << 10;
/// The number of seeds within which a planted bug must be caught.
const TRIAL_SEEDS: usize = 8;

/// The options.
#[derive(clap::Args, Debug)]
pub struct Soak {
    /// The first seed. Those from 800001 on have rollbacks, clones and wrong clocks. Those from 2000001 on have queries,
    /// SQL and conditional writes. Those from 3000001 on draw from all features, change the topology, and restore the cluster.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Begin further seeds until this time is over.
    #[arg(long, default_value_t = 0)]
    seconds: u64,
    /// Show that a check catches a planted bug of `sim`, which must lie beside the program.
    #[arg(long, value_name = "NAME:CHECK")]
    plant: Option<String>,
    /// Print the faults as they happen.
    #[arg(long)]
    verbose: bool,
}

/// Runs seeds. Returns whether all passed, or with `--plant` whether the planted bug was caught.
pub async fn run(binary: &Path, options: &Soak) -> Result<bool> {
    crate::network::can_cut().map_err(|why| anyhow!("this machine cannot cut links: {why}"))?;
    if let Some(plant) = &options.plant {
        let (name, check) = plant.split_once(':').context("--plant takes NAME:CHECK, such as page-torn:atomicity")?;
        return trial(binary, options, name, check).await;
    }
    let began = Instant::now();
    let mut failed = Vec::new();
    let mut seeds = 0;
    let mut requests = 0;
    while seeds == 0 || began.elapsed().as_secs() < options.seconds {
        let seed = options.from + seeds;
        let report = one(binary, options, seed, None).await?;
        report.violations.iter().for_each(|violation| println!("VIOLATION {violation}"));
        failed.extend((!report.violations.is_empty()).then_some(seed));
        seeds = seeds + 1;
        requests = requests + report.requests;
    }
    println!("{seeds} seeds, {requests} requests, {} s, failed: {failed:?}", began.elapsed().as_secs());
    Ok(failed.is_empty())
}

/// Runs seeds with a planted bug that needs real threads. Returns whether the named check caught it.
async fn trial(binary: &Path, options: &Soak, name: &str, check: &str) -> Result<bool> {
    for seed in (options.from..).take(TRIAL_SEEDS) {
        let report = one(binary, options, seed, Some(name)).await?;
        if let Some(what) = report.violations.iter().find_map(|line| line.strip_prefix(check)?.strip_prefix(": ")) {
            println!("planted {name}: caught by '{check}' with seed {seed}: {what}");
            return Ok(true);
        }
        report.violations.iter().for_each(|violation| println!("other violation: {violation}"));
    }
    println!("planted {name}: NOT caught by '{check}' in {TRIAL_SEEDS} runs");
    Ok(false)
}

async fn one(binary: &Path, options: &Soak, seed: u64, plant: Option<&str>) -> Result<WorkloadReport> {
    if seed >= FIRST_MIXED_SEED {
        return Box::pin(mixed(binary, options, seed, plant)).await;
    }
    if ROLLBACK_SEEDS.contains(&seed) {
        return Box::pin(with_mishaps(binary, options, seed)).await;
    }
    let began = Instant::now();
    let nodes = if Random::new(seed, 0x40de).chance(50) && plant.is_none() { "3" } else { "1" };
    let directory = place::scratch(&format!("model-{seed}"))?;
    let mut lab = Lab::init(binary, &directory, &["--name", "model", "--regions", "eu,us,ap", "--nodes", nodes])?;
    port::open(&lab)?;
    let mut nemesis = Nemesis::new(seed, &mut lab)?;
    if let Some(name) = plant {
        // Such a bug needs concurrent requests, and faults make those rarer.
        nemesis.rest();
        for node in nemesis.nodes() {
            lab.node(&node)?.install(&binary.with_file_name("sim"))?;
            lab.node(&node)?.arguments.push(format!("--plant={name}"));
        }
    }
    let endpoints = Arc::new(Endpoints::of(&lab, options.verbose)?);
    let swarm = SwarmConfig::new(seed).without(Feature::Backups);
    // The first seed has recordings, because a short run may have no other.
    let swarm = if seed % 2 == 1 { swarm.with(Feature::Recordings) } else { swarm };
    let swarm = if swarm.has(Feature::Queries) { swarm.with(Feature::Sql).with(Feature::PostgresPort) } else { swarm };
    // A run with a planted bug has only the bank, so that no other check finds the bug first and ends the run.
    let swarm = if plant.is_some() { SwarmConfig { features: vec![Feature::Bank], ..swarm } } else { swarm };
    let played = play(&mut lab, &mut nemesis, &endpoints, swarm).await;
    let kind = format!("3 x {nodes} nodes, {}", nemesis.describe());
    conclude(played, (seed, began, &kind), plant.is_none().then_some((&mut lab, &endpoints)))
}

async fn with_mishaps(binary: &Path, options: &Soak, seed: u64) -> Result<WorkloadReport> {
    let began = Instant::now();
    let mut random = Random::new(seed, 0x40de);
    let (regions, nodes, all) = mishaps::plan(seed);
    let directory = place::scratch(&format!("model-{seed}"))?;
    let lab = Lab::init(binary, &directory, &["--name", "model", "--regions", regions, "--nodes", nodes])?;
    let endpoints = Arc::new(Endpoints::of(&lab, options.verbose)?);
    let mut site = Site::new(lab, Arc::clone(&endpoints), binary, None).await?;
    mishaps::use_names(&mut site)?;
    let swarm = SwarmConfig::new(seed).for_topology_changes().without(Feature::LargeRecords).with(Feature::Backups);
    let played = async {
        let mut workload = start(&mut site.lab, &endpoints, swarm, Duration::from_millis(150)).await?;
        for mishap in all {
            tokio::time::sleep(random.millis(1_000, 3_000)).await;
            mishaps::inject(&mut site, &workload, &mut random, mishap).await.with_context(|| format!("{mishap:?}"))?;
        }
        restore(&mut site, &mut workload).await?;
        site.lab.check().context("stop")?;
        Ok(workload.report())
    };
    let played = played.await;
    conclude(played, (seed, began, &format!("{nodes} in {regions}, {all:?}")), Some((&mut site.lab, &endpoints)))
}

/// Stops the load and verifies the cluster, then destroys it, restores it from its backups, and verifies the result.
async fn restore(site: &mut Site, workload: &mut Workload) -> Result<()> {
    if workload.stop_and_verify().await.violations.is_empty() {
        workload.back_up().await;
    }
    if !workload.has_failed() {
        let at_ms = site.restore(workload.restore_points()[0]).await.context("backups")?;
        workload.verify_restore(at_ms).await;
    }
    Ok(())
}

async fn mixed(binary: &Path, options: &Soak, seed: u64, plant: Option<&str>) -> Result<WorkloadReport> {
    let began = Instant::now();
    let mut random = Random::new(seed, 0x40de);
    let (regions, nodes) = [("eu", "1"), ("eu", "3"), ("eu,us", "1"), ("eu,us,ap", "1")][random.index(4)];
    let directory = place::scratch(&format!("model-{seed}"))?;
    let lab = Lab::init(binary, &directory, &["--name", "model", "--regions", regions, "--nodes", nodes])?;
    let endpoints = Arc::new(Endpoints::of(&lab, options.verbose)?);
    let fleet = Arc::new(Fleet::new(Site::new(lab, Arc::clone(&endpoints), binary, plant).await?));
    // Large records would outpace a slow link.
    let swarm = SwarmConfig::new(seed).for_topology_changes().without(Feature::LargeRecords);
    let swarm = if swarm.has(Feature::Queries) { swarm.with(Feature::Sql) } else { swarm };
    let course = ChangeSequence::generate(seed, &OPERATIONS.map(|(operation, _)| operation));
    let kind = format!("{nodes} in {regions}, {course:?}");
    let played = tokio::select! {
        played = change_and_restore(&fleet, &endpoints, swarm, course) => played,
        Err(error) = fleet.disturb(random) => Err(error),
    };
    conclude(played, (seed, began, &kind), plant.is_none().then_some((&mut fleet.0.lock().await.site.lab, &endpoints)))
}

async fn change_and_restore(
    fleet: &Arc<Fleet>,
    endpoints: &Arc<Endpoints>,
    swarm: SwarmConfig,
    course: ChangeSequence,
) -> Result<WorkloadReport> {
    let afterwards = ChangeSequence::after_restore(swarm.seed);
    let mut workload = start(&mut fleet.0.lock().await.site.lab, endpoints, swarm, Duration::from_millis(250)).await?;
    workload.change_topology(Arc::clone(fleet) as _, course, PATIENCE).await;
    if workload.stop_and_verify().await.violations.is_empty() {
        workload.back_up().await;
    }
    if !workload.has_failed() {
        let at_ms = fleet.0.lock().await.site.restore(workload.restore_points()[0]).await.context("backups")?;
        workload.verify_restore(at_ms).await;
    }
    if let Some(course) = afterwards.filter(|_| !workload.has_failed()) {
        workload.resume();
        workload.change_topology(Arc::clone(fleet) as _, course, PATIENCE).await;
        workload.stop_and_verify().await;
    }
    for log in std::fs::read_dir(fleet.0.lock().await.site.lab.directory().join("logs"))?.flatten() {
        anyhow::ensure!(
            !std::fs::read_to_string(log.path())?.contains("panicked"),
            "stop: {:?} has a panic",
            log.file_name()
        );
    }
    Ok(workload.report())
}

/// Prints the result of a seed, and keeps the files of a cluster that has failed.
fn conclude(
    played: Result<WorkloadReport>,
    (seed, began, kind): (u64, Instant, &str),
    kept: Option<(&mut Lab, &Endpoints)>,
) -> Result<WorkloadReport> {
    let report = played
        .unwrap_or_else(|error| WorkloadReport { violations: vec![format!("{error:#}")], ..WorkloadReport::default() });
    let verdict = if report.violations.is_empty() { "ok" } else { "FAILED" };
    let requests = report.requests;
    let successes = report.successes;
    let seconds = began.elapsed().as_secs();
    println!("seed {seed} {verdict}: {requests} requests, {successes} succeeded, {seconds} s, {kind}");
    if let Some((lab, endpoints)) = kept.filter(|_| !report.violations.is_empty()) {
        lab.keep_files();
        let directory = lab.directory();
        std::fs::write(directory.join("logs/run.log"), endpoints.notes())?;
        println!("the faults and the nodes' logs are in {}", directory.join("logs").display());
    }
    Ok(report)
}

async fn start(lab: &mut Lab, endpoints: &Arc<Endpoints>, swarm: SwarmConfig, pause: Duration) -> Result<Workload> {
    lab.found().await.context("setup")?;
    let first = lab.bootstrap().map(|first| AdminCredentials {
        login: first.login,
        password: first.password,
        totp_secret: first.totp,
    })?;
    let settings = WorkloadSettings {
        clock_skew: nemesis::SKEW_MAX,
        mean_pause: pause,
        large_value_bytes: LARGE_BYTES,
        timeout: PATIENCE,
    };
    let workload = Workload::start(Arc::clone(endpoints) as _, &first, swarm, settings).await;
    workload.map_err(|why| anyhow!("setup: {why}"))
}

async fn play(
    lab: &mut Lab,
    nemesis: &mut Nemesis,
    endpoints: &Arc<Endpoints>,
    swarm: SwarmConfig,
) -> Result<WorkloadReport> {
    let pause = Duration::from_millis(if swarm.has(Feature::LargeRecords) { 150 } else { 40 });
    let mut workload = start(lab, endpoints, swarm, pause).await?;
    let end = Instant::now() + FAULTS_FOR;
    while Instant::now() < end && !workload.has_failed() {
        nemesis.step(lab, &workload, &**endpoints).await.context("recovery")?;
    }
    nemesis.heal(lab).await.context("recovery")?;
    let report = workload.stop_and_verify().await;
    lab.check().context("stop")?;
    Ok(report)
}
