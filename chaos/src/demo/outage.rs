//! Steps 2 and 3: outages under load. First a leader is killed, then a whole region.

use super::tour::{Outage, Tour, ms};
use super::{recording, transfers};
use crate::bank::Bank;
use crate::client::Endpoint;
use crate::cluster::READY_WITHIN;
use crate::drill::expected;
use crate::history::{Operation, OperationCounts};
use crate::measure::{self, DataLoss, MeasurementWindow};
use crate::phase::ClientGroup;
use crate::verdict::{promise, rpo_verdict, rto_verdict, worst_verdict};
use crate::workload::{Load, Settings, prefixes, prepare};
use crate::{check, probe};
use anyhow::{Context as _, Result};
use bia::Disruption;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The durations of the load before the fault, during it, and at least after all nodes run again.
const BASELINE: Duration = Duration::from_secs(4);
const OUTAGE: Duration = Duration::from_secs(6);
const SETTLE: Duration = Duration::from_secs(3);
/// The time without errors that the service needs before the killed nodes return.
const CLEAN_US: u64 = 3_000_000;
const LOOK_EVERY: Duration = Duration::from_millis(500);
const CONVERGE_WITHIN: Duration = Duration::from_secs(30);

/// The data recorded during one outage. Times count from the start of the load.
struct Watch {
    struck: usize,
    fault_us: u64,
    healed_us: u64,
    end_us: u64,
    history: Vec<Operation>,
    /// For each region, the created keys that it has in the end.
    held: Vec<BTreeSet<String>>,
}

fn us(origin: Instant, at: Instant) -> u64 {
    u64::try_from(at.saturating_duration_since(origin).as_micros()).unwrap_or(u64::MAX)
}

async fn begin(tour: &Tour, bank: &mut Bank, run: u64) -> Result<Load> {
    let settings = Settings {
        table: tour.table(),
        token: tour.agents[0].token.clone(),
        rate: tour.rate,
        regions: tour.site.regions.clone(),
    };
    prepare(&tour.site, &settings, run).await?;
    let load = Load::start(&tour.site, settings, run);
    bank.start_transfers();
    bank.start_pages();
    tokio::time::sleep(BASELINE).await;
    Ok(load)
}

/// Keeps the load running until the recovery after the nodes' restart has a verdict, as a drill does. Returns the end
/// of that window.
async fn settle(tour: &Tour, load: &Load, region: usize, down: Range<Instant>, disruption: Disruption) -> Result<u64> {
    let origin = load.origin();
    let target = promise(&tour.bia, "orders", disruption)?.target;
    let clients = ClientGroup { region, is_in_faulty_region: true, fault_us: us(origin, down.start) };
    let planned = MeasurementWindow::after_event(us(origin, down.end), us(origin, Instant::now() + SETTLE), CLEAN_US);
    loop {
        if let Some(window) =
            load.look(|history| clients.final_window(history, &planned, target, us(origin, Instant::now())))
        {
            return Ok(window.invoked_us.end);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn held(tour: &Tour, run: u64, region: usize, prefix: &str) -> Result<BTreeSet<String>> {
    let prefix = format!("{}{prefix}", prefixes(run).created);
    let endpoint = tour.site.endpoint(region);
    let table = tour.table();
    let found = probe::records(&tour.site.client, endpoint, &tour.agents[0].token, &table, &prefix).await?;
    Ok(found.into_keys().collect())
}

/// Runs step 2: kills a leader.
pub(super) async fn leader(tour: &mut Tour, bank: &mut Bank) -> Result<()> {
    const RUN: u64 = 2;
    let load = begin(tour, bank, RUN).await?;
    let led =
        probe::leader(&tour.site, 0, &tour.group, None).await.context("the tenant's group has no leader in eu")?;
    let struck = tour.lab.kill(std::slice::from_ref(&led.node))?;
    tokio::time::sleep(OUTAGE).await;
    let now = probe::leader(&tour.site, 0, &tour.group, Some(&led.node)).await;
    match &now {
        Some(now) if now.node != led.node => {
            tour.say(format!("killed {} (SIGKILL), which led group {}; {} leads now", led.node, tour.group, now.node));
        }
        _ => tour.fall_short(format!("{} was killed, and nobody else leads group {}", led.node, tour.group)),
    }
    let returned = Instant::now();
    tour.lab.restart(std::slice::from_ref(&led.node))?;
    tour.lab.ready(READY_WITHIN).await?;
    let origin = load.origin();
    let end_us = settle(tour, &load, 0, struck..returned, Disruption::ProcessKill).await?;
    let (history, pages) = tokio::join!(load.stop(), bank.stop());
    let mut watch = Watch {
        struck: 0,
        fault_us: us(origin, struck),
        healed_us: us(origin, returned),
        end_us,
        history,
        held: Vec::new(),
    };
    let endpoints: Vec<&Endpoint> = tour.site.endpoints.iter().collect();
    let (replicas, _) = probe::converge(&tour.site, &endpoints, CONVERGE_WITHIN).await?;
    judge_replicas(tour, &check::convergence::check(&replicas));
    for region in 0..tour.site.regions.len() {
        watch.held.push(held(tour, RUN, region, "").await?);
    }
    let outage = judge(tour, "node that leads killed", Disruption::ProcessKill, &watch, None)?;
    tour.measured("write_stop_ms", outage.recovery.write_stop_ms);
    tour.say(format!(
        "writes in eu stopped for {} ms; the service level was met again {}",
        outage.recovery.write_stop_ms,
        after(&outage)
    ));
    tell(tour, &outage, &watch);
    transfers::tell(tour, &pages, &(struck..returned));
    tour.outages.push(outage);
    Ok(())
}

/// Runs step 3: kills a region.
pub(super) async fn region(tour: &mut Tour, bank: &mut Bank) -> Result<()> {
    const RUN: u64 = 3;
    let struck_region = tour.site.regions.len() - 1;
    let name = tour.site.regions[struck_region].clone();
    let nodes = tour.lab.nodes_of(&name);
    let load = begin(tour, bank, RUN).await?;
    let struck = tour.lab.kill(&nodes)?;
    let survived = held(tour, RUN, 0, &format!("{name}-")).await?;
    tour.say(format!("killed {} (SIGKILL, all at once)", nodes.join(", ")));
    if let Err(error) = recording::play(tour).await {
        tour.fall_short(format!("the recording cannot be played without {name}: {error:#}"));
    }
    tokio::time::sleep_until((struck + OUTAGE).into()).await;
    let returned = Instant::now();
    tour.lab.restart(&nodes)?;
    tour.lab.ready(READY_WITHIN).await?;
    let ready = returned.elapsed();
    let end_us = settle(tour, &load, struck_region, struck..returned, Disruption::RegionDestroyed).await?;
    let origin = load.origin();
    let (history, pages) = tokio::join!(load.stop(), bank.stop());
    let endpoints: Vec<&Endpoint> = tour.site.endpoints.iter().collect();
    let (replicas, took) = probe::converge(&tour.site, &endpoints, CONVERGE_WITHIN).await?;
    let mut watch = Watch {
        struck: struck_region,
        fault_us: us(origin, struck),
        healed_us: us(origin, returned),
        end_us,
        history,
        held: Vec::new(),
    };
    for region in 0..tour.site.regions.len() {
        watch.held.push(held(tour, RUN, region, "").await?);
    }
    let outage = judge(tour, "region destroyed", Disruption::RegionDestroyed, &watch, Some(&survived))?;
    let elsewhere = outage.elsewhere.counts;
    tour.say(format!(
        "other regions: {} operations, {} failed, {} unknown",
        elsewhere.operations, elsewhere.failed, elsewhere.unknown
    ));
    if elsewhere.failed + elsewhere.unknown > 0 {
        tour.fall_short("operations failed in regions without a fault");
    }
    let first = outage.recovery.rto_first_ms.map_or("never".into(), |first| format!("after {first} ms"));
    tour.say(format!("clients of {name} were served by other regions, the first {first}"));
    tour.say(format!("{name} started again, ready after {}; caught up {} after the load ended", ms(ready), ms(took)));
    let finding = check::convergence::check(&replicas);
    let partitions = replicas.values().map(std::collections::BTreeMap::len).max().unwrap_or(0);
    if finding.holds() {
        tour.say(format!(
            "{} nodes have converged: {partitions} partitions, equal vectors and equal hashes",
            replicas.len()
        ));
    }
    judge_replicas(tour, &finding);
    tour.measured("hashes", replicas.values().next());
    tell(tour, &outage, &watch);
    transfers::tell(tour, &pages, &(struck..returned));
    tour.outages.push(outage);
    Ok(())
}

fn judge_replicas(tour: &mut Tour, finding: &check::Finding) {
    for violation in &finding.violations {
        tour.fall_short(violation.clone());
    }
}

fn after(outage: &Outage) -> String {
    outage.recovery.rto_slo_ms.map_or("not in this run".into(), |rto| format!("after {rto} ms"))
}

fn judge(
    tour: &Tour,
    what: &'static str,
    disruption: Disruption,
    watch: &Watch,
    survived: Option<&BTreeSet<String>>,
) -> Result<Outage> {
    let measured = |is_struck, event_us, until_us| {
        let clients = ClientGroup { region: watch.struck, is_in_faulty_region: is_struck, fault_us: watch.fault_us };
        clients.measure(&watch.history, &MeasurementWindow::after_event(event_us, until_us, CLEAN_US)).1
    };
    let recovery = measured(true, watch.fault_us, watch.healed_us);
    let healing = measured(true, watch.healed_us, watch.end_us);
    let elsewhere = measured(false, watch.fault_us, watch.end_us);
    // If the region had been destroyed, only what other regions held at that time would remain. So the loss is measured
    // against them.
    let missing: Vec<&Operation> = match survived {
        Some(survived) => {
            let of = check::loss::missing(&watch.history, survived).into_iter();
            of.filter(|one| one.home == watch.struck && one.completed_us <= watch.fault_us).collect()
        }
        None => watch.held.iter().flat_map(|held| check::loss::missing(&watch.history, held)).collect(),
    };
    let loss = measure::measure_loss(&missing, watch.fault_us);
    let promise = promise(&tour.bia, "orders", disruption)?;
    // The measures apply the same target to the recovery after the nodes' restart.
    let rto = worst_verdict([&recovery, &healing].map(|phase| rto_verdict(promise.target, phase)));
    let rpo = rpo_verdict(promise.target, loss);
    Ok(Outage { what, promise, recovery, healing, elsewhere, loss, rto, rpo })
}

/// Prints the outcomes of the writes, checks the history, and records the operations that must be in the audit log.
fn tell(tour: &mut Tour, outage: &Outage, watch: &Watch) {
    let counts = OperationCounts::from_operations(&watch.history);
    let mut gone: BTreeSet<&str> = BTreeSet::new();
    for held in &watch.held {
        gone.extend(check::loss::missing(&watch.history, held).iter().map(|one| one.act.key()));
    }
    tour.say(format!(
        "{} operations, {} writes acknowledged, {} failed, {} unknown; acknowledged and lost: {}",
        counts.operations,
        counts.writes,
        counts.failed,
        counts.unknown,
        gone.len()
    ));
    if outage.healing.outage_ms > outage.promise.target.rto_ms {
        tour.fall_short(format!(
            "{}: after the restart the service level was missed for {} ms, and the RTO is {} ms; is this machine busy?",
            outage.what, outage.healing.outage_ms, outage.promise.target.rto_ms
        ));
    }
    if !gone.is_empty() {
        tour.fall_short(format!("{} acknowledged writes are lost, such as {:?}", gone.len(), gone.first()));
    }
    if outage.loss != DataLoss::default() {
        tour.say(format!(
            "had the region not returned, {} writes of its last {} ms would be lost",
            outage.loss.writes, outage.loss.window_ms
        ));
    }
    for finding in [check::register::check(&watch.history), check::session::check(&watch.history)] {
        if finding.holds() {
            tour.say(format!("{}: {} reads and writes examined", finding.property, finding.examined));
        }
        judge_replicas(tour, &finding);
    }
    tour.measured("tally", counts);
    tour.kept.extend(expected(&watch.history));
}
