//! Steps 2 and 3: outages under load. First a leader is killed, then a whole region.

use super::state::{Demo, Outage, format_ms};
use super::{recording, transfers};
use crate::bank::Bank;
use crate::client::Endpoint;
use crate::cluster::READY_TIMEOUT;
use crate::drill::expected_audit_entries;
use crate::history::{Operation, OperationCounts};
use crate::measure::{self, DataLoss, MeasurementWindow};
use crate::phase::ClientGroup;
use crate::verdict::{find_objective, rpo_verdict, rto_verdict, worst_verdict};
use crate::workload::{Load, LoadSettings, create_records, key_prefixes};
use crate::{check, probe};
use anyhow::{Context as _, Result};
use bia::Disruption;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The durations of the load before the fault, during it, and at least after all nodes run again.
const BASELINE_DURATION: Duration = Duration::from_secs(4);
const OUTAGE_DURATION: Duration = Duration::from_secs(6);
const SETTLE_DURATION: Duration = Duration::from_secs(3);
/// The time without errors that the service needs before the killed nodes return.
const STABLE_US: u64 = 3_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The data recorded during one outage. Times count from the start of the load.
struct OutageData {
    faulty_region: usize,
    fault_us: u64,
    healed_us: u64,
    end_us: u64,
    history: Vec<Operation>,
    /// For each region, the created keys that it has in the end.
    stored_keys: Vec<BTreeSet<String>>,
}

fn micros_since(origin: Instant, instant: Instant) -> u64 {
    u64::try_from(instant.saturating_duration_since(origin).as_micros()).unwrap_or(u64::MAX)
}

async fn start_load(demo: &Demo, bank: &mut Bank, run: u64) -> Result<Load> {
    let settings = LoadSettings {
        table_path: demo.table_path(),
        token: demo.agents[0].token.clone(),
        rate: demo.rate,
        regions: demo.api.regions.clone(),
    };
    create_records(&demo.api, &settings, run).await?;
    let load = Load::start(&demo.api, settings, run);
    bank.start_transfers();
    bank.start_readers();
    tokio::time::sleep(BASELINE_DURATION).await;
    Ok(load)
}

/// Keeps the load running until the recovery after the nodes' restart has a verdict, as a drill does. Returns the end
/// of that window.
async fn wait_for_recovery(
    demo: &Demo,
    load: &Load,
    region: usize,
    downtime: Range<Instant>,
    disruption: Disruption,
) -> Result<u64> {
    let origin = load.origin();
    let target = find_objective(&demo.bia, "orders", disruption)?.target;
    let clients = ClientGroup { region, is_in_faulty_region: true, fault_us: micros_since(origin, downtime.start) };
    let planned = MeasurementWindow::after_event(
        micros_since(origin, downtime.end),
        micros_since(origin, Instant::now() + SETTLE_DURATION),
        STABLE_US,
    );
    loop {
        if let Some(window) = load.with_history(|history| {
            clients.final_window(history, &planned, target, micros_since(origin, Instant::now()))
        }) {
            return Ok(window.invoked_us.end);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_created_keys(demo: &Demo, run: u64, region: usize, prefix: &str) -> Result<BTreeSet<String>> {
    let prefix = format!("{}{prefix}", key_prefixes(run).created);
    let endpoint = demo.api.region_endpoint(region);
    let table = demo.table_path();
    let records = probe::list_records(&demo.api.client, endpoint, &demo.agents[0].token, &table, &prefix).await?;
    Ok(records.into_keys().collect())
}

/// Runs step 2: kills a leader.
pub(super) async fn kill_leader(demo: &mut Demo, bank: &mut Bank) -> Result<()> {
    const RUN: u64 = 2;
    let load = start_load(demo, bank, RUN).await?;
    let old_leader =
        probe::find_leader(&demo.api, 0, &demo.group, None).await.context("the tenant's group has no leader in eu")?;
    let killed_at = demo.cluster.kill(std::slice::from_ref(&old_leader.node))?;
    tokio::time::sleep(OUTAGE_DURATION).await;
    let new_leader = probe::find_leader(&demo.api, 0, &demo.group, Some(&old_leader.node)).await;
    match &new_leader {
        Some(new_leader) if new_leader.node != old_leader.node => {
            demo.print(format!(
                "killed {} (SIGKILL), which led group {}; {} leads now",
                old_leader.node, demo.group, new_leader.node
            ));
        }
        _ => demo.report_failure(format!("{} was killed, and nobody else leads group {}", old_leader.node, demo.group)),
    }
    let restarted_at = Instant::now();
    demo.cluster.restart(std::slice::from_ref(&old_leader.node))?;
    demo.cluster.wait_until_ready(READY_TIMEOUT).await?;
    let origin = load.origin();
    let end_us = wait_for_recovery(demo, &load, 0, killed_at..restarted_at, Disruption::ProcessKill).await?;
    let (history, page_times) = tokio::join!(load.stop(), bank.stop());
    let mut data = OutageData {
        faulty_region: 0,
        fault_us: micros_since(origin, killed_at),
        healed_us: micros_since(origin, restarted_at),
        end_us,
        history,
        stored_keys: Vec::new(),
    };
    let endpoints: Vec<&Endpoint> = demo.api.endpoints.iter().collect();
    let (replicas, _) = probe::wait_for_convergence(&demo.api, &endpoints, CONVERGENCE_TIMEOUT).await?;
    report_violations(demo, &check::convergence::check(&replicas));
    for region in 0..demo.api.regions.len() {
        data.stored_keys.push(read_created_keys(demo, RUN, region, "").await?);
    }
    let outage = measure_outage(demo, "node that leads killed", Disruption::ProcessKill, &data, None)?;
    demo.record_measurement("write_stop_ms", outage.recovery.write_stop_ms);
    demo.print(format!(
        "writes in eu stopped for {} ms; the service level was met again {}",
        outage.recovery.write_stop_ms,
        format_recovery_time(&outage)
    ));
    report_outage(demo, &outage, &data);
    transfers::report_pages(demo, &page_times, &(killed_at..restarted_at));
    demo.outages.push(outage);
    Ok(())
}

/// Runs step 3: kills a region.
pub(super) async fn kill_region(demo: &mut Demo, bank: &mut Bank) -> Result<()> {
    const RUN: u64 = 3;
    let faulty_region = demo.api.regions.len() - 1;
    let name = demo.api.regions[faulty_region].clone();
    let nodes = demo.cluster.nodes_in_region(&name);
    let load = start_load(demo, bank, RUN).await?;
    let killed_at = demo.cluster.kill(&nodes)?;
    let surviving_keys = read_created_keys(demo, RUN, 0, &format!("{name}-")).await?;
    demo.print(format!("killed {} (SIGKILL, all at once)", nodes.join(", ")));
    if let Err(error) = recording::play(demo).await {
        demo.report_failure(format!("the recording cannot be played without {name}: {error:#}"));
    }
    tokio::time::sleep_until((killed_at + OUTAGE_DURATION).into()).await;
    let restarted_at = Instant::now();
    demo.cluster.restart(&nodes)?;
    demo.cluster.wait_until_ready(READY_TIMEOUT).await?;
    let startup_time = restarted_at.elapsed();
    let end_us =
        wait_for_recovery(demo, &load, faulty_region, killed_at..restarted_at, Disruption::RegionDestroyed).await?;
    let origin = load.origin();
    let (history, page_times) = tokio::join!(load.stop(), bank.stop());
    let endpoints: Vec<&Endpoint> = demo.api.endpoints.iter().collect();
    let (replicas, catch_up_time) = probe::wait_for_convergence(&demo.api, &endpoints, CONVERGENCE_TIMEOUT).await?;
    let mut data = OutageData {
        faulty_region,
        fault_us: micros_since(origin, killed_at),
        healed_us: micros_since(origin, restarted_at),
        end_us,
        history,
        stored_keys: Vec::new(),
    };
    for region in 0..demo.api.regions.len() {
        data.stored_keys.push(read_created_keys(demo, RUN, region, "").await?);
    }
    let outage = measure_outage(demo, "region destroyed", Disruption::RegionDestroyed, &data, Some(&surviving_keys))?;
    let elsewhere = outage.elsewhere.counts;
    demo.print(format!(
        "other regions: {} operations, {} failed, {} unknown",
        elsewhere.operations, elsewhere.failed, elsewhere.unknown
    ));
    if elsewhere.failed + elsewhere.unknown > 0 {
        demo.report_failure("operations failed in regions without a fault");
    }
    let first_write =
        outage.recovery.rto_first_ms.map_or("never".into(), |first_write| format!("after {first_write} ms"));
    demo.print(format!("clients of {name} were served by other regions, the first {first_write}"));
    demo.print(format!(
        "{name} started again, ready after {}; caught up {} after the load ended",
        format_ms(startup_time),
        format_ms(catch_up_time)
    ));
    let finding = check::convergence::check(&replicas);
    let partitions = replicas.values().map(std::collections::BTreeMap::len).max().unwrap_or(0);
    if finding.holds() {
        demo.print(format!(
            "{} nodes have converged: {partitions} partitions, equal vectors and equal hashes",
            replicas.len()
        ));
    }
    report_violations(demo, &finding);
    demo.record_measurement("hashes", replicas.values().next());
    report_outage(demo, &outage, &data);
    transfers::report_pages(demo, &page_times, &(killed_at..restarted_at));
    demo.outages.push(outage);
    Ok(())
}

fn report_violations(demo: &mut Demo, finding: &check::Finding) {
    for violation in &finding.violations {
        demo.report_failure(violation.clone());
    }
}

fn format_recovery_time(outage: &Outage) -> String {
    outage.recovery.rto_slo_ms.map_or("not in this run".into(), |rto| format!("after {rto} ms"))
}

fn measure_outage(
    demo: &Demo,
    description: &'static str,
    disruption: Disruption,
    data: &OutageData,
    surviving_keys: Option<&BTreeSet<String>>,
) -> Result<Outage> {
    let measure_phase = |is_in_faulty_region, event_us, until_us| {
        let clients = ClientGroup { region: data.faulty_region, is_in_faulty_region, fault_us: data.fault_us };
        clients.measure(&data.history, &MeasurementWindow::after_event(event_us, until_us, STABLE_US)).1
    };
    let recovery = measure_phase(true, data.fault_us, data.healed_us);
    let healing = measure_phase(true, data.healed_us, data.end_us);
    let elsewhere = measure_phase(false, data.fault_us, data.end_us);
    // If the region had been destroyed, only what other regions held at that time would remain. So the loss is measured
    // against them.
    let missing: Vec<&Operation> = match surviving_keys {
        Some(surviving_keys) => {
            let missing_elsewhere = check::loss::missing_writes(&data.history, surviving_keys).into_iter();
            missing_elsewhere
                .filter(|operation| operation.home == data.faulty_region && operation.completed_us <= data.fault_us)
                .collect()
        }
        None => data.stored_keys.iter().flat_map(|keys| check::loss::missing_writes(&data.history, keys)).collect(),
    };
    let loss = measure::measure_loss(&missing, data.fault_us);
    let objective = find_objective(&demo.bia, "orders", disruption)?;
    // The measures apply the same target to the recovery after the nodes' restart.
    let rto = worst_verdict([&recovery, &healing].map(|phase| rto_verdict(objective.target, phase)));
    let rpo = rpo_verdict(objective.target, loss);
    Ok(Outage { description, objective, recovery, healing, elsewhere, loss, rto, rpo })
}

/// Prints the outcomes of the writes, checks the history, and records the operations that must be in the audit log.
fn report_outage(demo: &mut Demo, outage: &Outage, data: &OutageData) {
    let counts = OperationCounts::from_operations(&data.history);
    let mut lost_keys: BTreeSet<&str> = BTreeSet::new();
    for keys in &data.stored_keys {
        lost_keys.extend(check::loss::missing_writes(&data.history, keys).iter().map(|operation| operation.act.key()));
    }
    demo.print(format!(
        "{} operations, {} writes acknowledged, {} failed, {} unknown; acknowledged and lost: {}",
        counts.operations,
        counts.writes,
        counts.failed,
        counts.unknown,
        lost_keys.len()
    ));
    if outage.healing.outage_ms > outage.objective.target.rto_ms {
        demo.report_failure(format!(
            "{}: after the restart the service level was missed for {} ms, and the RTO is {} ms; is this machine busy?",
            outage.description, outage.healing.outage_ms, outage.objective.target.rto_ms
        ));
    }
    if !lost_keys.is_empty() {
        demo.report_failure(format!(
            "{} acknowledged writes are lost, such as {:?}",
            lost_keys.len(),
            lost_keys.first()
        ));
    }
    if outage.loss != DataLoss::default() {
        demo.print(format!(
            "had the region not returned, {} writes of its last {} ms would be lost",
            outage.loss.writes, outage.loss.window_ms
        ));
    }
    for finding in [check::register::check(&data.history), check::session::check(&data.history)] {
        if finding.holds() {
            demo.print(format!("{}: {} reads and writes examined", finding.property, finding.examined));
        }
        report_violations(demo, &finding);
    }
    demo.record_measurement("tally", counts);
    demo.expected_audit.extend(expected_audit_entries(&data.history));
}
