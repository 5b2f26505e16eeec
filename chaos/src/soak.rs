//! The workload of the reference model on real processes with real threads. Each seed gets a new cluster.
//!
//! A seed determines the features and faults, but not the scheduling of threads, so a violation may need several runs
//! to reproduce. The logs of a failed run are therefore kept.

mod collector;
mod deployment;
mod endpoints;
mod fleet;
mod mishaps;
mod nemesis;
mod postgres;

use crate::cluster::LocalCluster;
use crate::paths;
use anyhow::{Context as _, Result, anyhow};
use deployment::Deployment;
use endpoints::Endpoints;
use fleet::Fleet;
use nemesis::Nemesis;
use reference::topology::{ChangeSequence, OPERATIONS};
use reference::{
    AdminCredentials, FIRST_MIXED_SEED, Feature, ROLLBACK_SEEDS, Random, SwarmConfig, Workload, WorkloadReport,
    WorkloadSettings,
};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time for which one cluster has faults.
const FAULT_PHASE_DURATION: Duration = Duration::from_secs(25);
/// The time that a healthy cluster has for anything that the workload waits for, on a busy machine.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// The size of a large value, close to the limit.
const LARGE_VALUE_BYTES: usize = 60 << 10;
/// The number of seeds within which a planted bug must be caught.
const PLANT_SEEDS_MAX: usize = 8;

/// The options.
#[derive(clap::Args, Debug)]
pub struct SoakOptions {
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
pub async fn run(binary: &Path, options: &SoakOptions) -> Result<bool> {
    crate::network::check_nftables().map_err(|reason| anyhow!("this machine cannot cut links: {reason}"))?;
    if let Some(plant) = &options.plant {
        let (name, check) = plant.split_once(':').context("--plant takes NAME:CHECK, such as page-torn:atomicity")?;
        return catch_planted_bug(binary, options, name, check).await;
    }
    let started = Instant::now();
    let mut failed_seeds = Vec::new();
    let mut seeds = 0;
    let mut requests = 0;
    while seeds == 0 || started.elapsed().as_secs() < options.seconds {
        let seed = options.from + seeds;
        let report = run_seed(binary, options, seed, None).await?;
        report.violations.iter().for_each(|violation| println!("VIOLATION {violation}"));
        failed_seeds.extend((!report.violations.is_empty()).then_some(seed));
        seeds += 1;
        requests += report.requests;
    }
    println!("{seeds} seeds, {requests} requests, {} s, failed: {failed_seeds:?}", started.elapsed().as_secs());
    Ok(failed_seeds.is_empty())
}

/// Runs seeds with a planted bug that needs real threads. Returns whether the named check caught it.
async fn catch_planted_bug(binary: &Path, options: &SoakOptions, name: &str, check: &str) -> Result<bool> {
    for seed in (options.from..).take(PLANT_SEEDS_MAX) {
        let report = run_seed(binary, options, seed, Some(name)).await?;
        if let Some(violation) = report.violations.iter().find_map(|line| line.strip_prefix(check)?.strip_prefix(": "))
        {
            println!("planted {name}: caught by '{check}' with seed {seed}: {violation}");
            return Ok(true);
        }
        report.violations.iter().for_each(|violation| println!("other violation: {violation}"));
    }
    println!("planted {name}: NOT caught by '{check}' in {PLANT_SEEDS_MAX} runs");
    Ok(false)
}

async fn run_seed(binary: &Path, options: &SoakOptions, seed: u64, plant: Option<&str>) -> Result<WorkloadReport> {
    if seed >= FIRST_MIXED_SEED {
        return Box::pin(run_mixed_seed(binary, options, seed, plant)).await;
    }
    if ROLLBACK_SEEDS.contains(&seed) {
        return Box::pin(run_mishap_seed(binary, options, seed)).await;
    }
    let started = Instant::now();
    let nodes = if Random::new(seed, 0x40de).chance(50) && plant.is_none() { "3" } else { "1" };
    let directory = paths::scratch_directory(&format!("model-{seed}"))?;
    let mut cluster =
        LocalCluster::init(binary, &directory, &["--name", "model", "--regions", "eu,us,ap", "--nodes", nodes])?;
    postgres::enable(&cluster)?;
    let mut nemesis = Nemesis::new(seed, &mut cluster)?;
    if let Some(name) = plant {
        // Such a bug needs concurrent requests, and faults make those rarer.
        nemesis.disable_faults();
        for node in nemesis.nodes() {
            cluster.node(&node)?.install(&binary.with_file_name("sim"))?;
            cluster.node(&node)?.arguments.push(format!("--plant={name}"));
        }
    }
    let endpoints = Arc::new(Endpoints::new(&cluster, options.verbose)?);
    let swarm = SwarmConfig::new(seed).without(Feature::Backups);
    // The first seed has recordings, because a short run may have no other.
    let swarm = if seed % 2 == 1 { swarm.with(Feature::Recordings) } else { swarm };
    let swarm = if swarm.has(Feature::Queries) { swarm.with(Feature::Sql).with(Feature::PostgresPort) } else { swarm };
    // A run with a planted bug has only the bank, so that no other check finds the bug first and ends the run.
    let swarm = if plant.is_some() { SwarmConfig { features: vec![Feature::Bank], ..swarm } } else { swarm };
    let result = run_with_faults(&mut cluster, &mut nemesis, &endpoints, swarm).await;
    let description = format!("3 x {nodes} nodes, {}", nemesis.describe());
    report_seed(result, (seed, started, &description), plant.is_none().then_some((&mut cluster, &endpoints)))
}

async fn run_mishap_seed(binary: &Path, options: &SoakOptions, seed: u64) -> Result<WorkloadReport> {
    let started = Instant::now();
    let mut random = Random::new(seed, 0x40de);
    let (regions, nodes, planned_mishaps) = mishaps::plan(seed);
    let directory = paths::scratch_directory(&format!("model-{seed}"))?;
    let cluster = LocalCluster::init(binary, &directory, &["--name", "model", "--regions", regions, "--nodes", nodes])?;
    let endpoints = Arc::new(Endpoints::new(&cluster, options.verbose)?);
    let mut deployment = Deployment::new(cluster, Arc::clone(&endpoints), binary, None).await?;
    mishaps::use_host_names(&mut deployment)?;
    let swarm = SwarmConfig::new(seed).for_topology_changes().without(Feature::LargeRecords).with(Feature::Backups);
    let result = async {
        let mut workload =
            start_workload(&mut deployment.cluster, &endpoints, swarm, Duration::from_millis(150)).await?;
        for mishap in planned_mishaps {
            tokio::time::sleep(random.millis(1_000, 3_000)).await;
            mishaps::inject(&mut deployment, &workload, &mut random, mishap)
                .await
                .with_context(|| format!("{mishap:?}"))?;
        }
        verify_and_restore(&mut deployment, &mut workload).await?;
        deployment.cluster.check_no_exits().context("stop")?;
        Ok(workload.report())
    };
    let result = result.await;
    report_seed(
        result,
        (seed, started, &format!("{nodes} in {regions}, {planned_mishaps:?}")),
        Some((&mut deployment.cluster, &endpoints)),
    )
}

/// Stops the load and verifies the cluster, then destroys it, restores it from its backups, and verifies the result.
async fn verify_and_restore(deployment: &mut Deployment, workload: &mut Workload) -> Result<()> {
    if workload.stop_and_verify().await.violations.is_empty() {
        workload.back_up().await;
    }
    if !workload.has_failed() {
        let restore_point_ms = deployment.restore(workload.restore_points()[0]).await.context("backups")?;
        workload.verify_restore(restore_point_ms).await;
    }
    Ok(())
}

async fn run_mixed_seed(
    binary: &Path,
    options: &SoakOptions,
    seed: u64,
    plant: Option<&str>,
) -> Result<WorkloadReport> {
    let started = Instant::now();
    let mut random = Random::new(seed, 0x40de);
    let (regions, nodes) = [("eu", "1"), ("eu", "3"), ("eu,us", "1"), ("eu,us,ap", "1")][random.index(4)];
    let directory = paths::scratch_directory(&format!("model-{seed}"))?;
    let cluster = LocalCluster::init(binary, &directory, &["--name", "model", "--regions", regions, "--nodes", nodes])?;
    let endpoints = Arc::new(Endpoints::new(&cluster, options.verbose)?);
    let fleet = Arc::new(Fleet::new(Deployment::new(cluster, Arc::clone(&endpoints), binary, plant).await?));
    // Large records would outpace a slow link.
    let swarm = SwarmConfig::new(seed).for_topology_changes().without(Feature::LargeRecords);
    let swarm = if swarm.has(Feature::Queries) { swarm.with(Feature::Sql) } else { swarm };
    let changes = ChangeSequence::generate(seed, &OPERATIONS.map(|(operation, _)| operation));
    let description = format!("{nodes} in {regions}, {changes:?}");
    let result = tokio::select! {
        result = change_and_restore(&fleet, &endpoints, swarm, changes) => result,
        Err(error) = fleet.inject_faults(random) => Err(error),
    };
    report_seed(
        result,
        (seed, started, &description),
        plant.is_none().then_some((&mut fleet.0.lock().await.deployment.cluster, &endpoints)),
    )
}

async fn change_and_restore(
    fleet: &Arc<Fleet>,
    endpoints: &Arc<Endpoints>,
    swarm: SwarmConfig,
    changes: ChangeSequence,
) -> Result<WorkloadReport> {
    let changes_after_restore = ChangeSequence::after_restore(swarm.seed);
    let mut workload =
        start_workload(&mut fleet.0.lock().await.deployment.cluster, endpoints, swarm, Duration::from_millis(250))
            .await?;
    workload.change_topology(Arc::clone(fleet) as _, changes, WORKLOAD_TIMEOUT).await;
    if workload.stop_and_verify().await.violations.is_empty() {
        workload.back_up().await;
    }
    if !workload.has_failed() {
        let restore_point_ms =
            fleet.0.lock().await.deployment.restore(workload.restore_points()[0]).await.context("backups")?;
        workload.verify_restore(restore_point_ms).await;
    }
    if let Some(changes) = changes_after_restore.filter(|_| !workload.has_failed()) {
        workload.resume();
        workload.change_topology(Arc::clone(fleet) as _, changes, WORKLOAD_TIMEOUT).await;
        workload.stop_and_verify().await;
    }
    for log in std::fs::read_dir(fleet.0.lock().await.deployment.cluster.directory().join("logs"))?.flatten() {
        anyhow::ensure!(
            !std::fs::read_to_string(log.path())?.contains("panicked"),
            "stop: {:?} has a panic",
            log.file_name()
        );
    }
    Ok(workload.report())
}

/// Prints the result of a seed, and keeps the files of a cluster that has failed.
fn report_seed(
    result: Result<WorkloadReport>,
    (seed, started, description): (u64, Instant, &str),
    keep_on_failure: Option<(&mut LocalCluster, &Endpoints)>,
) -> Result<WorkloadReport> {
    let report = result
        .unwrap_or_else(|error| WorkloadReport { violations: vec![format!("{error:#}")], ..WorkloadReport::default() });
    let verdict = if report.violations.is_empty() { "ok" } else { "FAILED" };
    let requests = report.requests;
    let successes = report.successes;
    let seconds = started.elapsed().as_secs();
    println!("seed {seed} {verdict}: {requests} requests, {successes} succeeded, {seconds} s, {description}");
    if let Some((cluster, endpoints)) = keep_on_failure.filter(|_| !report.violations.is_empty()) {
        cluster.keep_files();
        let directory = cluster.directory();
        std::fs::write(directory.join("logs/run.log"), endpoints.run_log())?;
        println!("the faults and the nodes' logs are in {}", directory.join("logs").display());
    }
    Ok(report)
}

async fn start_workload(
    cluster: &mut LocalCluster,
    endpoints: &Arc<Endpoints>,
    swarm: SwarmConfig,
    pause: Duration,
) -> Result<Workload> {
    cluster.start_first_time().await.context("setup")?;
    let admin = cluster.read_bootstrap().map(|admin| AdminCredentials {
        login: admin.login,
        password: admin.password,
        totp_secret: admin.totp,
    })?;
    let settings = WorkloadSettings {
        clock_skew: nemesis::SKEW_MAX,
        mean_pause: pause,
        large_value_bytes: LARGE_VALUE_BYTES,
        timeout: WORKLOAD_TIMEOUT,
    };
    let workload = Workload::start(Arc::clone(endpoints) as _, &admin, swarm, settings).await;
    workload.map_err(|reason| anyhow!("setup: {reason}"))
}

async fn run_with_faults(
    cluster: &mut LocalCluster,
    nemesis: &mut Nemesis,
    endpoints: &Arc<Endpoints>,
    swarm: SwarmConfig,
) -> Result<WorkloadReport> {
    let pause = Duration::from_millis(if swarm.has(Feature::LargeRecords) { 150 } else { 40 });
    let mut workload = start_workload(cluster, endpoints, swarm, pause).await?;
    let end = Instant::now() + FAULT_PHASE_DURATION;
    while Instant::now() < end && !workload.has_failed() {
        nemesis.step(cluster, &workload, &**endpoints).await.context("recovery")?;
    }
    nemesis.heal(cluster).await.context("recovery")?;
    let report = workload.stop_and_verify().await;
    cluster.check_no_exits().context("stop")?;
    Ok(report)
}
