//! Upgrades: replaces the nodes of a region by another version while clients read, write and send events.
//!
//! From the previous release, the upgrade is rolling, and is rolled back once before the last node is upgraded. From an
//! older release, a single upgraded node must be refused; then all nodes are stopped and upgraded together. In both
//! cases the new feature version must then become active, and the old binary must no longer serve. No request may fail
//! after its retries, except while all nodes are stopped.

mod archive;

use crate::bank::{BankMode, BankReport};
use crate::check::Finding;
use crate::client::api_request;
use crate::cluster::{LocalCluster, READY_TIMEOUT};
use crate::doors::{AlertReport, DetectionFixture, DoorLoad};
use crate::drill::{DrillSetup, run_checkers};
use crate::history::{Operation, OperationCounts};
use crate::process::POLL_INTERVAL;
use crate::setup::ClusterApi;
use crate::workload::Load;
use crate::{paths, probe};
use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use holdfast_client::Method;
use std::path::{Path, PathBuf};
use std::slice::from_ref;
use std::time::{Duration, Instant};

/// The number of the drill's only load.
const RUN: u64 = 1;
/// The time limit for a node to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that clients work before and after each replacement.
const PHASE_DURATION: Duration = Duration::from_secs(3);
/// The time until replicas must be equal after the load.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time within which the new feature version must become active, once all nodes run the new binary.
const FEATURE_VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a node that should be refused is watched, unless it exits earlier.
const REFUSAL_WAIT: Duration = Duration::from_secs(20);
/// The advice in the refusal of a node that is too old.
const UPGRADE_ADVICE: &str = "upgrade all older nodes at once";

/// Options of the drill.
#[derive(Parser, Debug)]
pub struct UpgradeOptions {
    /// The program from which the cluster is upgraded.
    #[arg(long, value_name = "PATH")]
    from: PathBuf,
    /// Operations per second.
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// Add transactions that move stock and write a unique index. The old program must have both.
    #[arg(long)]
    transfers: bool,
    /// The old program is older than the previous release, so all nodes are stopped for the upgrade.
    #[arg(long)]
    with_stop: bool,
    /// Keep the nodes' files and logs even if all is well.
    #[arg(long)]
    keep: bool,
}

/// The result of the drill.
struct UpgradeReport {
    counts: OperationCounts,
    /// The number of operations that a client had to retry.
    retried: usize,
    alerts: AlertReport,
    transfers: Option<BankReport>,
    findings: Vec<Finding>,
}

/// Runs the drill. Returns whether it passed.
pub async fn run(binary: &Path, options: &UpgradeOptions) -> Result<bool> {
    let old_binary = paths::find_binary(Some(&options.from))?;
    let directory = paths::scratch_directory("upgrade")?;
    let mut fixture = DetectionFixture::create(&old_binary, &directory, "upgrade").await?;
    let outcome = run_upgrade(&mut fixture, &old_binary, binary, options).await;
    let passed = outcome
        .as_ref()
        .is_ok_and(|outcome| outcome.alerts.findings.is_empty() && outcome.findings.iter().all(Finding::holds));
    if options.keep || !passed {
        fixture.cluster.keep_files();
        println!("  the nodes' files and logs are kept in {}", directory.display());
    }
    let UpgradeReport { counts, retried, alerts, transfers, findings } = outcome?;
    println!(
        "  {} operations: {} failed, {} unknown, {retried} retried; {alerts}",
        counts.operations, counts.failed, counts.unknown
    );
    if let Some(transfers) = transfers {
        println!("  {transfers}; {} without a response", transfers.unanswered);
    }
    alerts.findings.iter().for_each(|finding| println!("  VIOLATION {finding}"));
    for finding in findings {
        let state = if finding.holds() { "holds" } else { "VIOLATED" };
        println!("  {state:<9} {} ({} examined)", finding.property, finding.examined);
        finding.violations.iter().take(3).for_each(|violation| println!("            {violation}"));
    }
    Ok(passed)
}

async fn run_upgrade(
    fixture: &mut DetectionFixture,
    old_binary: &Path,
    new_binary: &Path,
    options: &UpgradeOptions,
) -> Result<UpgradeReport> {
    let setup = DrillSetup::new(&mut fixture.cluster, options.rate).await?;
    let mut bank = if options.transfers { Some(setup.open_bank(BankMode::Constrained).await?) } else { None };
    let door_load = DoorLoad::start(&setup.api);
    let load = Load::start(&setup.api, setup.settings.clone(), RUN);
    if let Some(bank) = &mut bank {
        bank.start_transfers();
    }
    tokio::time::sleep(PHASE_DURATION).await;
    let cluster = &mut fixture.cluster;
    let now_us = || load.origin().elapsed().as_micros() as u64;
    let nodes = cluster.nodes_in_region("eu");
    let mut upgrade_findings = Vec::new();
    let (last, others) = nodes.split_last().context("the region has no nodes")?;
    // From the third release on, a new cluster also records its initial feature version.
    let old_feature_versions = feature_versions(&setup.api).await?;
    if options.with_stop {
        upgrade_findings.push(check_single_upgrade_refused(cluster, last, old_binary, new_binary).await?);
    } else {
        archive::wait_for_node_archives(cluster, &nodes).await?;
        let upgrades = others.iter().map(|node| (node, new_binary));
        let downgrades = others.iter().map(|node| (node, old_binary));
        for (node, binary) in upgrades.clone().chain(downgrades).chain(upgrades) {
            cluster.wait_until_stoppable(node, READY_TIMEOUT).await?;
            install_and_wait(cluster, from_ref(node), binary).await?;
        }
        let status = upgrade_status(&setup.api).await?;
        ensure!(status.as_ref().is_some_and(|text| text.contains(last)), "the status does not name {last}: {status:?}");
    }
    ensure!(
        feature_versions(&setup.api).await? == old_feature_versions,
        "the feature version rose while {last} was still old"
    );
    let stopped_us = now_us();
    if options.with_stop {
        install_and_wait(cluster, &nodes, new_binary).await?;
    } else {
        install(cluster, from_ref(last), new_binary).await?;
        archive::kill_during_takeover(cluster, &nodes).await?;
    }
    let outage_us = options.with_stop.then(|| stopped_us..now_us());
    wait_for_completion(&setup.api, &old_feature_versions).await?;
    // Pages of earlier releases can show a part of a transaction.
    if let Some(bank) = &mut bank {
        bank.start_readers();
    }
    tokio::time::sleep(PHASE_DURATION).await;
    upgrade_findings.push(check_downgrade_refused(cluster, last, old_binary, new_binary).await?);
    let history = load.stop().await;
    if let Some(bank) = &mut bank {
        bank.stop().await;
    }
    let alerts = door_load.stop_and_verify(fixture).await?;
    let endpoints: Vec<_> = setup.api.endpoints.iter().collect();
    let (replicas, _) = probe::wait_for_convergence(&setup.api, &endpoints, CONVERGENCE_TIMEOUT).await?;
    let (mut findings, _) = run_checkers(&setup, &history, &replicas).await?;
    if !options.with_stop {
        findings.push(archive::check(&setup.api, &nodes, alerts.events).await?);
    }
    let transfers = match &bank {
        Some(bank) => Some(bank.verify(&setup.api).await?),
        None => None,
    };
    let overlaps_outage = |operation: &&Operation| {
        outage_us
            .as_ref()
            .is_some_and(|outage| operation.invoked_us < outage.end && operation.completed_us >= outage.start)
    };
    let mut availability = Finding::new("no request fails while a majority runs");
    for operation in history.iter().filter(|operation| !overlaps_outage(operation)) {
        availability.examined += 1;
        if !operation.is_ok() {
            availability
                .add_violation(|| format!("{:?} {:?}: {:?}", operation.outcome, operation.act, operation.error));
        }
    }
    if !options.with_stop && transfers.as_ref().is_some_and(|transfers| transfers.unanswered > 0) {
        availability.add_violation(|| "some transfers got no response".to_owned());
    }
    findings.extend(transfers.iter().flat_map(|transfers| transfers.findings.clone()).chain(upgrade_findings));
    findings.push(availability);
    let retried = history.iter().filter(|operation| operation.error.is_some()).count();
    Ok(UpgradeReport { counts: OperationCounts::from_operations(&history), retried, alerts, transfers, findings })
}

/// Upgrades a single node, checks that it is refused with advice on how to upgrade, and downgrades it again.
async fn check_single_upgrade_refused(
    cluster: &mut LocalCluster,
    name: &String,
    old_binary: &Path,
    new_binary: &Path,
) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("a node of this version is refused beside the old ones") };
    install(cluster, from_ref(name), new_binary).await?;
    let Err(error) = cluster.wait_until_ready(REFUSAL_WAIT).await else {
        bail!("{name} is ready beside {}", old_binary.display())
    };
    // The error has the response of `/readyz`, and then the end of the log.
    let error = error.to_string();
    match error
        .split_once("its log")
        .filter(|(readyz, log)| readyz.contains(UPGRADE_ADVICE) && log.contains(UPGRADE_ADVICE))
    {
        Some((readyz, _)) => println!("  {name}: {}", readyz.lines().nth(1).unwrap_or_default()),
        None => finding.add_violation(|| format!("the refusal gives no advice on upgrading: {error}")),
    }
    install_and_wait(cluster, from_ref(name), old_binary).await?;
    Ok(finding)
}

/// Waits until a new feature version is active, and the status no longer reports an upgrade.
async fn wait_for_completion(api: &ClusterApi, old_feature_versions: &[String]) -> Result<()> {
    let started = Instant::now();
    while upgrade_status(api).await?.is_some() || feature_versions(api).await? == old_feature_versions {
        if started.elapsed() > FEATURE_VERSION_TIMEOUT {
            bail!("the upgrade is not complete after {FEATURE_VERSION_TIMEOUT:?}: {:?}", upgrade_status(api).await?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the text of the first node's status finding about an upgrade, if there is one.
async fn upgrade_status(api: &ClusterApi) -> Result<Option<String>> {
    let response =
        api.client.send_ok(api.admin_endpoint(), &api_request(Method::GET, "/v1/status", &api.admin.token)).await?;
    let mut findings = response.body["findings"].as_array().into_iter().flatten();
    Ok(findings
        .find(|finding| finding["area"] == "upgrade")
        .and_then(|finding| finding["text"].as_str())
        .map(str::to_owned))
}

/// Returns the feature versions to which the cluster was upgraded, according to the audit log.
async fn feature_versions(api: &ClusterApi) -> Result<Vec<String>> {
    let request =
        api_request(Method::GET, "/v1/audit/entries?action=cluster.upgrade&log=control-65535", &api.admin.token);
    let response = api.client.send_ok(api.admin_endpoint(), &request).await?;
    let entries = response.body["entries"].as_array().into_iter().flatten();
    Ok(entries.filter_map(|entry| entry["event"]["resource"].as_str().map(str::to_owned)).collect())
}

/// Checks that a node does not serve with the old version any more, and gives it the new one again.
async fn check_downgrade_refused(
    cluster: &mut LocalCluster,
    name: &str,
    old_binary: &Path,
    new_binary: &Path,
) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("the old binary does not serve after the upgrade") };
    let names = [name.to_owned()];
    install(cluster, &names, old_binary).await?;
    let mut ready = cluster.wait_until_ready(REFUSAL_WAIT).await;
    // The old binary may keep running until it reaches the first entry that it cannot read.
    if ready.is_ok() {
        tokio::time::sleep(PHASE_DURATION).await;
        ready = cluster.wait_until_ready(Duration::ZERO).await;
    }
    match ready {
        Ok(()) => finding.add_violation(|| format!("{name} is ready with {}", old_binary.display())),
        Err(error) => {
            println!("  {name}: refuses {}: {}", old_binary.display(), error.to_string().lines().last().unwrap_or(""))
        }
    }
    if cluster.node(name)?.is_started() {
        cluster.kill(&names)?;
    }
    install_and_wait(cluster, &names, new_binary).await?;
    Ok(finding)
}

/// Stops the named nodes if they are running, and starts all of them with another binary.
async fn install(cluster: &mut LocalCluster, names: &[String], binary: &Path) -> Result<()> {
    for name in names {
        let node = cluster.node(name)?;
        if node.is_started() {
            node.stop(STOP_TIMEOUT).await?;
        }
        node.install(binary)?;
    }
    cluster.restart(names)
}

/// Installs another version, waits until the nodes are ready, and lets the clients work.
async fn install_and_wait(cluster: &mut LocalCluster, names: &[String], binary: &Path) -> Result<()> {
    let started = Instant::now();
    install(cluster, names, binary).await?;
    cluster.wait_until_ready(READY_TIMEOUT).await?;
    println!("  {}: ready with {} after {:.1} s", names.join(", "), binary.display(), started.elapsed().as_secs_f64());
    tokio::time::sleep(PHASE_DURATION).await;
    Ok(())
}
