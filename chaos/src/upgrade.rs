//! Upgrades: replaces the nodes of a region by another version while clients read, write and send events.
//!
//! From the previous release, the upgrade is rolling, and is rolled back once before the last node is upgraded. From an
//! older release, a single upgraded node must be refused; then all nodes are stopped and upgraded together. In both
//! cases the new feature version must then become active, and the old binary must no longer serve. No request may fail
//! after its retries, except while all nodes are stopped.

mod archive;

use crate::bank::{Rules, Statement};
use crate::check::Finding;
use crate::client::call;
use crate::cluster::{Lab, READY_WITHIN};
use crate::doors::{Forcing, House, Judged};
use crate::drill::{Stage, examine};
use crate::history::{Operation, OperationCounts};
use crate::process::POLL;
use crate::tenancy::Site;
use crate::workload::Load;
use crate::{place, probe};
use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use holdfast_client::Method;
use std::path::{Path, PathBuf};
use std::slice::from_ref;
use std::time::{Duration, Instant};

/// The number of the drill's only load.
const RUN: u64 = 1;
/// The time limit for a node to stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);
/// The time that clients work before and after each replacement.
const PHASE: Duration = Duration::from_secs(3);
/// The time until replicas must be equal after the load.
const CONVERGE_WITHIN: Duration = Duration::from_secs(60);
/// The time within which the new feature version must become active, once all nodes run the new binary.
const EDITION_WITHIN: Duration = Duration::from_secs(30);
/// The time for which a node that should be refused is watched, unless it exits earlier.
const REFUSED_FOR: Duration = Duration::from_secs(20);
/// The advice in the refusal of a node that is too old.
const WAY: &str = "upgrade all older nodes at once";

/// Options of the drill.
#[derive(Parser, Debug)]
pub struct Upgrade {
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
struct Outcome {
    counts: OperationCounts,
    /// The number of operations that a client had to retry.
    repeated: usize,
    judged: Judged,
    transfers: Option<Statement>,
    findings: Vec<Finding>,
}

/// Runs the drill. Returns whether it passed.
pub async fn run(binary: &Path, options: &Upgrade) -> Result<bool> {
    let from = place::binary(Some(&options.from))?;
    let directory = place::scratch("upgrade")?;
    let mut house = House::create(&from, &directory, "upgrade").await?;
    let outcome = perform(&mut house, &from, binary, options).await;
    let is_good = outcome
        .as_ref()
        .is_ok_and(|outcome| outcome.judged.findings.is_empty() && outcome.findings.iter().all(Finding::holds));
    if options.keep || !is_good {
        house.lab.keep_files();
        println!("  the nodes' files and logs are kept in {}", directory.display());
    }
    let Outcome { counts, repeated, judged, transfers, findings } = outcome?;
    println!(
        "  {} operations: {} failed, {} unknown, {repeated} retried; {judged}",
        counts.operations, counts.failed, counts.unknown
    );
    if let Some(transfers) = transfers {
        println!("  {transfers}; {} without a response", transfers.unanswered);
    }
    judged.findings.iter().for_each(|finding| println!("  VIOLATION {finding}"));
    for finding in findings {
        let state = if finding.holds() { "holds" } else { "VIOLATED" };
        println!("  {state:<9} {} ({} examined)", finding.property, finding.examined);
        finding.violations.iter().take(3).for_each(|violation| println!("            {violation}"));
    }
    Ok(is_good)
}

async fn perform(house: &mut House, from: &Path, to: &Path, options: &Upgrade) -> Result<Outcome> {
    let stage = Stage::set(&mut house.lab, options.rate).await?;
    let mut bank = if options.transfers { Some(stage.bank(Rules::Constrained).await?) } else { None };
    let forcing = Forcing::start(&stage.site);
    let load = Load::start(&stage.site, stage.settings.clone(), RUN);
    if let Some(bank) = &mut bank {
        bank.start_transfers();
    }
    tokio::time::sleep(PHASE).await;
    let lab = &mut house.lab;
    let now_us = || load.origin().elapsed().as_micros() as u64;
    let nodes = lab.nodes_of("eu");
    let mut of_upgrade = Vec::new();
    let (last, first) = nodes.split_last().context("the region has no nodes")?;
    // From the third release on, a new cluster also records its initial feature version.
    let old_editions = editions(&stage.site).await?;
    if options.with_stop {
        of_upgrade.push(try_one_node(lab, last, from, to).await?);
    } else {
        archive::await_files(lab, &nodes).await?;
        let there = first.iter().map(|node| (node, to));
        let back = first.iter().map(|node| (node, from));
        for (node, version) in there.clone().chain(back).chain(there) {
            lab.stoppable(node, READY_WITHIN).await?;
            replace(lab, from_ref(node), version).await?;
        }
        let said = status(&stage.site).await?;
        ensure!(said.as_ref().is_some_and(|text| text.contains(last)), "the status does not name {last}: {said:?}");
    }
    ensure!(editions(&stage.site).await? == old_editions, "the feature version rose while {last} was still old");
    let stopped_us = now_us();
    if options.with_stop {
        replace(lab, &nodes, to).await?;
    } else {
        install(lab, from_ref(last), to).await?;
        archive::disturb(lab, &nodes).await?;
    }
    let outage_us = options.with_stop.then(|| stopped_us..now_us());
    await_end(&stage.site, &old_editions).await?;
    // Pages of earlier releases can show a part of a transaction.
    if let Some(bank) = &mut bank {
        bank.start_pages();
    }
    tokio::time::sleep(PHASE).await;
    of_upgrade.push(try_going_back(lab, last, from, to).await?);
    let history = load.stop().await;
    if let Some(bank) = &mut bank {
        bank.stop().await;
    }
    let judged = forcing.judge(house).await?;
    let all: Vec<_> = stage.site.endpoints.iter().collect();
    let (replicas, _) = probe::converge(&stage.site, &all, CONVERGE_WITHIN).await?;
    let (mut findings, _) = examine(&stage, &history, &replicas).await?;
    if !options.with_stop {
        findings.push(archive::check(&stage.site, &nodes, judged.events).await?);
    }
    let transfers = match &bank {
        Some(bank) => Some(bank.judge(&stage.site).await?),
        None => None,
    };
    let is_excused = |one: &&Operation| {
        outage_us.as_ref().is_some_and(|outage| one.invoked_us < outage.end && one.completed_us >= outage.start)
    };
    let mut answered = Finding::new("no request fails while a majority runs");
    for operation in history.iter().filter(|operation| !is_excused(operation)) {
        answered.examined += 1;
        if !operation.is_ok() {
            answered.violate(|| format!("{:?} {:?}: {:?}", operation.outcome, operation.act, operation.error));
        }
    }
    if !options.with_stop && transfers.as_ref().is_some_and(|transfers| transfers.unanswered > 0) {
        answered.violate(|| "some transfers got no response".to_owned());
    }
    findings.extend(transfers.iter().flat_map(|transfers| transfers.findings.clone()).chain(of_upgrade));
    findings.push(answered);
    let repeated = history.iter().filter(|operation| operation.error.is_some()).count();
    Ok(Outcome { counts: OperationCounts::from_operations(&history), repeated, judged, transfers, findings })
}

/// Upgrades a single node, checks that it is refused with advice on how to upgrade, and downgrades it again.
async fn try_one_node(lab: &mut Lab, name: &String, from: &Path, to: &Path) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("a node of this version is refused beside the old ones") };
    install(lab, from_ref(name), to).await?;
    let Err(why) = lab.ready(REFUSED_FOR).await else { bail!("{name} is ready beside {}", from.display()) };
    // The error has the response of `/readyz`, and then the end of the log.
    let why = why.to_string();
    match why.split_once("its log").filter(|(readyz, log)| readyz.contains(WAY) && log.contains(WAY)) {
        Some((readyz, _)) => println!("  {name}: {}", readyz.lines().nth(1).unwrap_or_default()),
        None => finding.violate(|| format!("the refusal gives no advice on upgrading: {why}")),
    }
    replace(lab, from_ref(name), from).await?;
    Ok(finding)
}

/// Waits until a new feature version is active, and the status no longer reports an upgrade.
async fn await_end(site: &Site, old_editions: &[String]) -> Result<()> {
    let began = Instant::now();
    while status(site).await?.is_some() || editions(site).await? == old_editions {
        if began.elapsed() > EDITION_WITHIN {
            bail!("the upgrade is not complete after {EDITION_WITHIN:?}: {:?}", status(site).await?);
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Returns the text of the first node's status finding about an upgrade, if there is one.
async fn status(site: &Site) -> Result<Option<String>> {
    let answer = site.client.must(site.front(), &call(Method::GET, "/v1/status", &site.admin.token)).await?;
    let mut findings = answer.body["findings"].as_array().into_iter().flatten();
    Ok(findings.find(|one| one["area"] == "upgrade").and_then(|one| one["text"].as_str()).map(str::to_owned))
}

/// Returns the feature versions to which the cluster was upgraded, according to the audit log.
async fn editions(site: &Site) -> Result<Vec<String>> {
    let call = call(Method::GET, "/v1/audit/entries?action=cluster.upgrade&log=control-65535", &site.admin.token);
    let answer = site.client.must(site.front(), &call).await?;
    let entries = answer.body["entries"].as_array().into_iter().flatten();
    Ok(entries.filter_map(|entry| entry["event"]["resource"].as_str().map(str::to_owned)).collect())
}

/// Checks that a node does not serve with the old version any more, and gives it the new one again.
async fn try_going_back(lab: &mut Lab, name: &str, from: &Path, to: &Path) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("the old binary does not serve after the upgrade") };
    let names = [name.to_owned()];
    install(lab, &names, from).await?;
    let mut ready = lab.ready(REFUSED_FOR).await;
    // It may stop only at the first entry that it cannot read.
    if ready.is_ok() {
        tokio::time::sleep(PHASE).await;
        ready = lab.ready(Duration::ZERO).await;
    }
    match ready {
        Ok(()) => finding.violate(|| format!("{name} is ready with {}", from.display())),
        Err(why) => println!("  {name}: refuses {}: {}", from.display(), why.to_string().lines().last().unwrap_or("")),
    }
    if lab.node(name)?.is_started() {
        lab.kill(&names)?;
    }
    replace(lab, &names, to).await?;
    Ok(finding)
}

/// Stops those of the nodes that run, and starts all with another version.
async fn install(lab: &mut Lab, names: &[String], version: &Path) -> Result<()> {
    for name in names {
        let node = lab.node(name)?;
        if node.is_started() {
            node.stop(STOPPED_WITHIN).await?;
        }
        node.install(version)?;
    }
    lab.restart(names)
}

/// Installs another version, waits until the nodes are ready, and lets the clients work.
async fn replace(lab: &mut Lab, names: &[String], version: &Path) -> Result<()> {
    let began = Instant::now();
    install(lab, names, version).await?;
    lab.ready(READY_WITHIN).await?;
    println!("  {}: ready with {} after {:.1} s", names.join(", "), version.display(), began.elapsed().as_secs_f64());
    tokio::time::sleep(PHASE).await;
    Ok(())
}
