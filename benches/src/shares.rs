//! Measures the throughput that clients lose to background work: catching up, backups, and detection.
//!
//! The clients run in a closed loop, so all cores are busy, and the background work gets only the share that it takes
//! from them.

use crate::cluster::Lab;
use crate::holdfast::{Holdfast, HoldfastClient, LOCAL};
use crate::load::{self, Operation, Plan, Product as _, middle, rest, value};
use crate::recovery::RECIPIENT;
use crate::wire::Protocol;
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
const HERE: Range<usize> = 0..3;
/// The nodes of the other region.
const THERE: Range<usize> = 3..6;
/// The number of records that nodes miss, and the number in a transaction.
const MISSED: usize = 100_000;
const AT_ONCE: usize = 50;
const POLL: Duration = Duration::from_millis(50);
/// The time in which clients warm up, and a group replaces a leader that was stopped.
const SETTLE: Duration = Duration::from_secs(2);
/// The time after which records that do not arrive are an error.
const DONE_WITHIN: Duration = Duration::from_secs(300);

/// One measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Share {
    /// The work beside the clients.
    pub work: &'static str,
    /// The requests in a second without it.
    pub alone: f64,
    /// The requests in a second while it went on.
    pub beside: f64,
    /// The time for which it went on.
    pub seconds: f64,
}

/// Measures each kind of work in each round.
pub async fn run(binary: &Path, folder: &Path, rules: &Path, plan: &Plan) -> Result<Vec<Share>> {
    let backups = folder.join("backups");
    std::fs::create_dir_all(&backups)?;
    let start = async |name, regions, rules, section: &str| {
        let mut lab = Lab::init(binary, &folder.join(name), regions, 3, rules)?;
        lab.configure(section)?;
        lab.start().await?;
        Holdfast::over(lab, 1).await
    };
    let section = format!("[backup]\nto = {backups:?}\nrecipients = [{RECIPIENT:?}]");
    let bare = start("bare", "eu", None, "").await?;
    let mut shares = Vec::new();
    load::prepare(&bare).await?;
    // Each read matches the rules about bulk reads, and the tenant's class has backups made as often as they can be.
    for (work, rules, section, operation) in
        [("detection", Some(rules), "", Operation::Read), ("backups", None, &section, Operation::Write)]
    {
        let store = start(work, "eu", rules, section).await?;
        load::prepare(&store).await?;
        for round in 0..plan.rounds {
            let run = async |store| load::run(store, operation, CLIENTS, plan, &format!("w{round}")).await;
            let alone = run(&bare).await?.per_second;
            let beside = run(&store).await?.per_second;
            shares.push(Share { work, alone, beside, seconds: plan.seconds }.told());
        }
    }
    drop(bare);
    let store = start("regions", "eu,us", None, "").await?;
    for round in 0..plan.rounds {
        let last = HERE.end - 1..HERE.end;
        let label = format!("node{round}");
        signal(&store, last.clone(), Signal::STOP)?;
        fill(&store, HERE.start, &label).await?;
        shares.push(catch_up(&store, "a node catches up", last.clone(), last.start, &label, plan).await?);
        let label = format!("region{round}");
        signal(&store, HERE, Signal::STOP)?;
        fill(&store, THERE.start, &label).await?;
        // The other region stays stopped until the clients are running.
        signal(&store, THERE, Signal::STOP)?;
        signal(&store, HERE, Signal::CONT)?;
        shares.push(catch_up(&store, "the region catches up", THERE, HERE.start, &label, plan).await?);
    }
    Ok(shares)
}

impl Share {
    fn told(self) -> Self {
        eprintln!("    {}: {:.0}/s for {:.1} s, {:.0}/s without", self.work, self.beside, self.seconds, self.alone);
        self
    }
}

/// Starts clients and resumes the stopped nodes. Measures the clients' rate from the arrival of the first missed record
/// on a node to that of the last, and again afterwards.
async fn catch_up(
    store: &Holdfast,
    work: &'static str,
    stopped: Range<usize>,
    behind: usize,
    label: &str,
    plan: &Plan,
) -> Result<Share> {
    let written = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = store.client(number % (HERE.end - 1), 0, Protocol::Http1).await?;
        clients.spawn(write(client, format!("{label}-{number}"), Arc::clone(&written)));
    }
    sleep(SETTLE).await;
    signal(store, stopped, Signal::CONT)?;
    let mut reader = store.client(behind, 0, Protocol::Http1).await?;
    reader.level = LOCAL;
    let mut arrival = async |number| {
        let began = Instant::now();
        while !reader.sees(&missed(label, number)).await.unwrap_or(false) {
            ensure!(began.elapsed() < DONE_WITHIN, "{work}: not done within {DONE_WITHIN:?}");
            sleep(POLL).await;
        }
        Ok(())
    };
    let now = || (Instant::now(), written.load(Ordering::Relaxed));
    let since = |(began, before): (Instant, u64)| {
        let seconds = began.elapsed().as_secs_f64();
        ((written.load(Ordering::Relaxed) - before) as f64 / seconds, seconds)
    };
    arrival(0).await?;
    let began = now();
    arrival(MISSED - 1).await?;
    let (beside, seconds) = since(began);
    sleep(SETTLE).await;
    let began = now();
    sleep(Duration::from_secs_f64(plan.seconds)).await;
    let (alone, _) = since(began);
    if let Some(ended) = clients.try_join_next() {
        ended??;
    }
    drop(clients);
    rest(&store.processes()).await?;
    Ok(Share { work, alone, beside, seconds }.told())
}

/// Writes new records until a connection fails. Refused writes do not count: a region that was stopped elects leaders.
async fn write(mut client: HoldfastClient, label: String, written: Arc<AtomicU64>) -> Result<()> {
    for count in 0.. {
        let status = client.create(&format!("{label}-{count}"), &value(count)).await?;
        written.fetch_add(u64::from(status.is_success()), Ordering::Relaxed);
    }
    Ok(())
}

fn signal(store: &Holdfast, nodes: Range<usize>, signal: Signal) -> Result<()> {
    store.processes()[nodes].iter().try_for_each(|id| crate::process::signal(*id, signal))
}

fn missed(label: &str, number: usize) -> String {
    format!("{label}-missed-{number}")
}

/// Writes the records that stopped nodes miss. Waits for the work that this leaves, which is no part of catching up.
async fn fill(store: &Holdfast, node: usize, label: &str) -> Result<()> {
    sleep(SETTLE).await;
    let mut client = store.client(node, 0, Protocol::Http1).await?;
    let values: Vec<String> = (0..MISSED).map(value).collect();
    for first in (0..MISSED).step_by(AT_ONCE) {
        let record = |number: usize| (missed(label, number), values[number].as_str());
        client.create_all(&(first..first + AT_ONCE).map(record).collect::<Vec<_>>()).await?;
    }
    rest(&store.processes()).await.map(drop)
}

/// Writes the medians of all rounds as a table.
pub fn write_table(out: &mut impl std::fmt::Write, shares: &[Share]) -> std::fmt::Result {
    writeln!(out, "\n### Work beside clients\n")?;
    writeln!(
        out,
        "{CLIENTS} clients write as fast as they can, or read in the case of detection; nodes catch up with {MISSED} records.\n"
    )?;
    writeln!(
        out,
        "| work | requests a second without it | beside it | clients lose | in the worst round | for seconds |"
    )?;
    writeln!(out, "|---|--:|--:|--:|--:|--:|")?;
    let mut works: Vec<&str> = shares.iter().map(|share| share.work).collect();
    works.sort_unstable();
    works.dedup();
    for work in works {
        let all = |figure: fn(&Share) -> f64| shares.iter().filter(|share| share.work == work).map(figure);
        let lost: fn(&Share) -> f64 = |share| 100.0 * (1.0 - share.beside / share.alone);
        writeln!(
            out,
            "| {work} | {:.0} | {:.0} | {:.0} % | {:.0} % | {:.1} |",
            middle(all(|share| share.alone)),
            middle(all(|share| share.beside)),
            middle(all(lost)),
            all(lost).fold(f64::MIN, f64::max),
            middle(all(|share| share.seconds))
        )?;
    }
    Ok(())
}
