//! Measures the throughput that clients lose to background work: catching up, backups, and detection.
//!
//! The clients run in a closed loop, so all cores are busy, and the background work gets only the share that it takes
//! from them.

use crate::cluster::LocalCluster;
use crate::holdfast::{Holdfast, HoldfastClient, LOCAL_READ_QUERY};
use crate::http_connection::Protocol;
use crate::load::{self, LoadOperation, LoadPlan, Product as _, generate_value, median, wait_until_idle};
use crate::recovery::RECIPIENT;
use anyhow::{Result, ensure};
use rustix::process::Signal;
use serde::Serialize;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const CLIENTS: usize = 64;
/// The nodes of the clients' region. The last one has no clients, so that it can fall behind.
const LOCAL_NODES: Range<usize> = 0..3;
/// The nodes of the other region.
const REMOTE_NODES: Range<usize> = 3..6;
/// The number of records that nodes miss, and the number in a transaction.
const MISSED_RECORDS: usize = 100_000;
const RECORDS_PER_TRANSACTION: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which clients warm up, and a group replaces a leader that was stopped.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The time after which records that do not arrive are an error.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct BackgroundCost {
    /// The kind of background work.
    pub work: &'static str,
    /// Requests per second without the background work.
    pub alone: f64,
    /// Requests per second during the background work.
    pub beside: f64,
    /// The duration of the background work.
    pub seconds: f64,
}

/// Measures each kind of work in each round.
pub async fn run(binary: &Path, folder: &Path, rules: &Path, plan: &LoadPlan) -> Result<Vec<BackgroundCost>> {
    let backups = folder.join("backups");
    std::fs::create_dir_all(&backups)?;
    let start_cluster = async |name, regions, rules, section: &str| {
        let mut cluster = LocalCluster::init(binary, &folder.join(name), regions, 3, rules)?;
        cluster.append_config(section)?;
        cluster.start().await?;
        Holdfast::from_cluster(cluster, 1).await
    };
    let section = format!("[backup]\nto = {backups:?}\nrecipients = [{RECIPIENT:?}]");
    let baseline = start_cluster("bare", "eu", None, "").await?;
    let mut costs = Vec::new();
    load::write_read_records(&baseline).await?;
    // Each read matches the rules about bulk reads, and the tenant's class has backups made as often as they can be.
    for (work, rules, section, operation) in
        [("detection", Some(rules), "", LoadOperation::Read), ("backups", None, &section, LoadOperation::Write)]
    {
        let holdfast = start_cluster(work, "eu", rules, section).await?;
        load::write_read_records(&holdfast).await?;
        for round in 0..plan.rounds {
            let run = async |holdfast| load::run(holdfast, operation, CLIENTS, plan, &format!("w{round}")).await;
            let alone = run(&baseline).await?.per_second;
            let beside = run(&holdfast).await?.per_second;
            costs.push(BackgroundCost { work, alone, beside, seconds: plan.seconds }.print_progress());
        }
    }
    drop(baseline);
    let holdfast = start_cluster("regions", "eu,us", None, "").await?;
    for round in 0..plan.rounds {
        let last_node = LOCAL_NODES.end - 1..LOCAL_NODES.end;
        let label = format!("node{round}");
        signal_nodes(&holdfast, last_node.clone(), Signal::STOP)?;
        write_missed_records(&holdfast, LOCAL_NODES.start, &label).await?;
        costs.push(
            measure_catch_up(&holdfast, "a node catches up", last_node.clone(), last_node.start, &label, plan).await?,
        );
        let label = format!("region{round}");
        signal_nodes(&holdfast, LOCAL_NODES, Signal::STOP)?;
        write_missed_records(&holdfast, REMOTE_NODES.start, &label).await?;
        // The other region stays stopped until the clients are running.
        signal_nodes(&holdfast, REMOTE_NODES, Signal::STOP)?;
        signal_nodes(&holdfast, LOCAL_NODES, Signal::CONT)?;
        costs.push(
            measure_catch_up(&holdfast, "the region catches up", REMOTE_NODES, LOCAL_NODES.start, &label, plan).await?,
        );
    }
    Ok(costs)
}

impl BackgroundCost {
    fn print_progress(self) -> Self {
        eprintln!("    {}: {:.0}/s for {:.1} s, {:.0}/s without", self.work, self.beside, self.seconds, self.alone);
        self
    }
}

/// Starts clients and resumes the stopped nodes. Measures the clients' rate between the arrivals of the first and the
/// last missed record on the lagging node, and again afterwards.
async fn measure_catch_up(
    holdfast: &Holdfast,
    work: &'static str,
    stopped: Range<usize>,
    lagging_node: usize,
    label: &str,
    plan: &LoadPlan,
) -> Result<BackgroundCost> {
    let write_count = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = holdfast.connect(number % (LOCAL_NODES.end - 1), 0, Protocol::Http1).await?;
        clients.spawn(run_writer(client, format!("{label}-{number}"), Arc::clone(&write_count)));
    }
    sleep(SETTLE_TIME).await;
    signal_nodes(holdfast, stopped, Signal::CONT)?;
    let mut reader = holdfast.connect(lagging_node, 0, Protocol::Http1).await?;
    reader.level = LOCAL_READ_QUERY;
    let mut wait_for_record = async |number| {
        let started = Instant::now();
        while !reader.exists(&missed_key(label, number)).await.unwrap_or(false) {
            ensure!(started.elapsed() < CATCH_UP_TIMEOUT, "{work}: not done within {CATCH_UP_TIMEOUT:?}");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    let snapshot = || (Instant::now(), write_count.load(Ordering::Relaxed));
    let rate_since = |(started, count_before): (Instant, u64)| {
        let seconds = started.elapsed().as_secs_f64();
        ((write_count.load(Ordering::Relaxed) - count_before) as f64 / seconds, seconds)
    };
    wait_for_record(0).await?;
    let started = snapshot();
    wait_for_record(MISSED_RECORDS - 1).await?;
    let (beside, seconds) = rate_since(started);
    sleep(SETTLE_TIME).await;
    let started = snapshot();
    sleep(Duration::from_secs_f64(plan.seconds)).await;
    let (alone, _) = rate_since(started);
    if let Some(result) = clients.try_join_next() {
        result??;
    }
    drop(clients);
    wait_until_idle(&holdfast.pids()).await?;
    Ok(BackgroundCost { work, alone, beside, seconds }.print_progress())
}

/// Writes new records until a connection fails. Refused writes do not count: a region that was stopped elects leaders.
async fn run_writer(mut client: HoldfastClient, label: String, write_count: Arc<AtomicU64>) -> Result<()> {
    for count in 0.. {
        let status = client.create(&format!("{label}-{count}"), &generate_value(count)).await?;
        write_count.fetch_add(u64::from(status.is_success()), Ordering::Relaxed);
    }
    Ok(())
}

fn signal_nodes(holdfast: &Holdfast, nodes: Range<usize>, signal: Signal) -> Result<()> {
    holdfast.pids()[nodes].iter().try_for_each(|pid| crate::process::send_signal(*pid, signal))
}

fn missed_key(label: &str, number: usize) -> String {
    format!("{label}-missed-{number}")
}

/// Writes the records that stopped nodes miss. Then waits until the servers are idle, so that deferred work from these
/// writes is not measured as catching up.
async fn write_missed_records(holdfast: &Holdfast, node: usize, label: &str) -> Result<()> {
    sleep(SETTLE_TIME).await;
    let mut client = holdfast.connect(node, 0, Protocol::Http1).await?;
    let values: Vec<String> = (0..MISSED_RECORDS).map(generate_value).collect();
    for first in (0..MISSED_RECORDS).step_by(RECORDS_PER_TRANSACTION) {
        let record = |number: usize| (missed_key(label, number), values[number].as_str());
        client.create_all(&(first..first + RECORDS_PER_TRANSACTION).map(record).collect::<Vec<_>>()).await?;
    }
    wait_until_idle(&holdfast.pids()).await.map(drop)
}

/// Writes the medians of all rounds as a table.
pub fn write_table(out: &mut impl std::fmt::Write, costs: &[BackgroundCost]) -> std::fmt::Result {
    writeln!(out, "\n### Work beside clients\n")?;
    writeln!(
        out,
        "{CLIENTS} clients write as fast as they can, or read in the case of detection; nodes catch up with {MISSED_RECORDS} records.\n"
    )?;
    writeln!(
        out,
        "| work | requests a second without it | beside it | clients lose | in the worst round | for seconds |"
    )?;
    writeln!(out, "|---|--:|--:|--:|--:|--:|")?;
    let mut kinds: Vec<&str> = costs.iter().map(|cost| cost.work).collect();
    kinds.sort_unstable();
    kinds.dedup();
    for work in kinds {
        let values = |field: fn(&BackgroundCost) -> f64| costs.iter().filter(|cost| cost.work == work).map(field);
        let loss_percent: fn(&BackgroundCost) -> f64 = |cost| 100.0 * (1.0 - cost.beside / cost.alone);
        writeln!(
            out,
            "| {work} | {:.0} | {:.0} | {:.0} % | {:.0} % | {:.1} |",
            median(values(|cost| cost.alone)),
            median(values(|cost| cost.beside)),
            median(values(loss_percent)),
            values(loss_percent).fold(f64::MIN, f64::max),
            median(values(|cost| cost.seconds))
        )?;
    }
    Ok(())
}
