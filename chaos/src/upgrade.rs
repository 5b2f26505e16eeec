//! Upgrades: replaces the nodes of a region one by one by another version while clients read, write and send events.
//!
//! The region goes back to the old version before its last node is upgraded, which must work. Then the new edition must
//! begin, and the old version must not serve any more. Clients try another node when theirs is stopped; no request may
//! fail for good.

use crate::bank::{Rules, Statement};
use crate::check::Finding;
use crate::client::call;
use crate::cluster::{Lab, READY_WITHIN};
use crate::doors::{Forcing, House, Judged};
use crate::drill::{Stage, examine};
use crate::history::Counts;
use crate::process::POLL;
use crate::tenancy::Site;
use crate::workload::Load;
use crate::{place, probe};
use anyhow::{Context as _, Result};
use clap::Parser;
use holdfast_client::Method;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The number of the drill's only load.
const RUN: u64 = 1;
/// The time limit for a node to stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);
/// The time that clients work before and after each replacement.
const PHASE: Duration = Duration::from_secs(3);
/// The time until replicas must be equal after the load.
const CONVERGE_WITHIN: Duration = Duration::from_secs(60);
/// The time until the new edition must have begun, once all nodes run the new version.
const EDITION_WITHIN: Duration = Duration::from_secs(30);
/// The time that the old version gets to become ready after that, unless it ends.
const REFUSED_FOR: Duration = Duration::from_secs(20);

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
    /// Ask each node whether it may be stopped. Leaders before the third release do not report their followers.
    #[arg(long)]
    stoppable: bool,
    /// The old program has the same edition, so the last node too must be able to go back.
    #[arg(long)]
    same_edition: bool,
    /// Keep the nodes' files and logs even if all is well.
    #[arg(long)]
    keep: bool,
}

/// The result of the drill.
struct Outcome {
    counts: Counts,
    /// The number of operations that a client had to try again.
    repeated: usize,
    judged: Judged,
    transfers: Option<Statement>,
    findings: Vec<Finding>,
}

impl Outcome {
    fn is_good(&self) -> bool {
        let Counts { failed, unknown, .. } = self.counts;
        failed + unknown == 0
            && self.transfers.as_ref().is_none_or(|transfers| transfers.unanswered == 0)
            && self.judged.findings.is_empty()
            && self.findings.iter().all(Finding::holds)
    }
}

/// Runs the drill. Returns whether all was well.
pub async fn run(binary: &Path, options: &Upgrade) -> Result<bool> {
    let from = place::binary(Some(&options.from))?;
    let directory = place::scratch("upgrade")?;
    let mut house = House::create(&from, &directory, "upgrade").await?;
    let outcome = perform(&mut house, &from, binary, options).await;
    let is_good = outcome.as_ref().is_ok_and(Outcome::is_good);
    if options.keep || !is_good {
        house.lab.keep_files();
        println!("  the nodes' files and logs are kept in {}", directory.display());
    }
    let Outcome { counts, repeated, judged, transfers, findings } = outcome?;
    println!(
        "  {} operations: {} failed, {} unknown, {repeated} tried again; {judged}",
        counts.operations, counts.failed, counts.unknown
    );
    if let Some(transfers) = transfers {
        println!("  {transfers}; {} without an answer", transfers.unanswered);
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
    // From the third release on, a new cluster records its own edition too.
    let old_editions = editions(&stage.site).await?;
    let nodes = house.lab.nodes_of("eu");
    let (last, first) = nodes.split_last().context("a region without nodes")?;
    let there = first.iter().map(|node| (node, to));
    let back = first.iter().map(|node| (node, from));
    for (node, version) in there.clone().chain(back).chain(there) {
        if options.stoppable {
            house.lab.stoppable(node, READY_WITHIN).await?;
        }
        replace(&mut house.lab, node, version).await?;
        tokio::time::sleep(PHASE).await;
    }
    let mut of_editions = Vec::new();
    if options.same_edition {
        replace(&mut house.lab, last, to).await?;
    } else {
        of_editions.push(finish(&mut house.lab, &stage.site, &old_editions, last, to).await?);
    }
    // Pages of earlier releases can show a part of a transaction.
    if let Some(bank) = &mut bank {
        bank.start_pages();
    }
    tokio::time::sleep(PHASE).await;
    if options.same_edition {
        replace(&mut house.lab, last, from).await?;
        tokio::time::sleep(PHASE).await;
        replace(&mut house.lab, last, to).await?;
    } else {
        of_editions.push(try_going_back(&mut house.lab, last, from, to).await?);
    }
    tokio::time::sleep(PHASE).await;
    let history = load.stop().await;
    if let Some(bank) = &mut bank {
        bank.stop().await;
    }
    let judged = forcing.judge(house).await?;
    let all: Vec<_> = stage.site.endpoints.iter().collect();
    let (replicas, _) = probe::converge(&stage.site, &all, CONVERGE_WITHIN).await?;
    let (mut findings, _) = examine(&stage, &history, &replicas).await?;
    let transfers = match &bank {
        Some(bank) => Some(bank.judge(&stage.site).await?),
        None => None,
    };
    findings.extend(transfers.iter().flat_map(|transfers| transfers.findings.clone()).chain(of_editions));
    let repeated = history.iter().filter(|operation| operation.error.is_some()).count();
    for operation in history.iter().filter(|operation| !operation.is_ok()).take(3) {
        println!("  {:?} {:?}: {:?}", operation.outcome, operation.act, operation.error);
    }
    Ok(Outcome { counts: Counts::of(&history), repeated, judged, transfers, findings })
}

/// Replaces the last node, and checks that the new edition begins then and not before.
async fn finish(lab: &mut Lab, site: &Site, old_editions: &[String], last: &str, to: &Path) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("the new edition begins with the last node") };
    let is_new = |edition: &String| !old_editions.contains(edition);
    if let Some(edition) = editions(site).await?.into_iter().find(is_new) {
        finding.violate(|| format!("{edition} began while {last} ran the old version"));
    }
    replace(lab, last, to).await?;
    let began = Instant::now();
    while began.elapsed() < EDITION_WITHIN {
        if let Some(edition) = editions(site).await?.into_iter().find(is_new) {
            println!("  {edition} began after {:.1} s", began.elapsed().as_secs_f64());
            return Ok(finding);
        }
        tokio::time::sleep(POLL).await;
    }
    finding.violate(|| format!("the audit log has no cluster.upgrade after {EDITION_WITHIN:?}"));
    Ok(finding)
}

/// Returns the editions that the audit log says the cluster was upgraded to.
async fn editions(site: &Site) -> Result<Vec<String>> {
    let call = call(Method::GET, "/v1/audit/entries?action=cluster.upgrade&log=control-65535", &site.admin.token);
    let answer = site.client.must(site.front(), &call).await?;
    let entries = answer.body["entries"].as_array().into_iter().flatten();
    Ok(entries.filter_map(|entry| entry["event"]["resource"].as_str().map(str::to_owned)).collect())
}

/// Checks that a node does not serve with the old version any more, and gives it the new one again.
async fn try_going_back(lab: &mut Lab, name: &str, from: &Path, to: &Path) -> Result<Finding> {
    let mut finding = Finding { examined: 1, ..Finding::new("the old version does not serve in the new edition") };
    let names = [name.to_owned()];
    lab.node(name)?.stop(STOPPED_WITHIN).await?;
    lab.node(name)?.install(from)?;
    lab.restart(&names)?;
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
    lab.node(name)?.install(to)?;
    lab.restart(&names)?;
    lab.ready(READY_WITHIN).await?;
    Ok(finding)
}

/// Stops a node, installs another version, and waits until the node is ready.
async fn replace(lab: &mut Lab, name: &str, version: &Path) -> Result<()> {
    let began = Instant::now();
    let node = lab.node(name)?;
    node.stop(STOPPED_WITHIN).await?;
    node.install(version)?;
    let stopped = began.elapsed();
    lab.restart(&[name.to_owned()])?;
    lab.ready(READY_WITHIN).await?;
    println!(
        "  {name}: stopped after {:.1} s, ready with {} after {:.1} s",
        stopped.as_secs_f64(),
        version.display(),
        began.elapsed().as_secs_f64()
    );
    Ok(())
}
