//! One turn of a product with a workload, in a closed loop: its rate and latency, and the figures that explain them.

use crate::holdfast::NAME;
use crate::load::{FAILURE_PAUSE, FAILURES_MAX, LATENCY_US_MAX, Plan, Product, middle, rest};
use crate::process::{busy_seconds, cpu_seconds, cpu_seconds_of, stolen_seconds, thread_seconds};
use crate::sync::{Probe, SyncLatency};
use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// A client with its workload.
pub trait Worker: Send + 'static {
    /// Performs one operation.
    fn step(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// The result of a turn.
#[derive(Clone, Debug, Serialize)]
pub struct Turn {
    workload: &'static str,
    product: &'static str,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    failures: u64,
    /// The operations that were completed in each second, from the beginning of the warm-up.
    each_second: Vec<u64>,
    /// Operations per second of processor time that the servers used, including `deferred_cpu_s`.
    per_cpu_second: f64,
    /// The processor seconds that the servers used after the last request.
    deferred_cpu_s: f64,
    cores: Cores,
    /// The cores that the servers' threads used, by their names.
    threads: BTreeMap<String, f64>,
    /// The share of the clients' time for which the servers delayed them on purpose.
    paced_share: f64,
    /// The syncs of one server's log in a second.
    syncs_per_second: f64,
    /// The latency of the disk during the turn.
    sync: SyncLatency,
}

/// The use of the machine's cores: in processor seconds so far, or in cores during a time.
#[derive(Clone, Copy, Debug, Serialize)]
struct Cores {
    servers: f64,
    clients: f64,
    /// All other processes, including the products that wait for their turn.
    others: f64,
    /// The time for which the host of a virtual machine kept its cores waiting.
    stolen: f64,
}

impl Cores {
    fn so_far(servers: &[u32]) -> Result<Self> {
        let servers = cpu_seconds_of(servers)?;
        let clients = cpu_seconds("self")?;
        Ok(Self { servers, clients, others: busy_seconds()? - servers - clients, stolen: stolen_seconds()? })
    }

    fn since(self, before: Self, seconds: f64) -> Self {
        let cores = |of: fn(Self) -> f64| (of(self) - of(before)).max(0.0) / seconds;
        Self {
            servers: cores(|one| one.servers),
            clients: cores(|one| one.clients),
            others: cores(|one| one.others),
            stolen: cores(|one| one.stolen),
        }
    }
}

/// The times at which the warm-up begins, and at which the measurement begins and ends.
#[derive(Clone, Copy)]
struct Times {
    start: Instant,
    begin: Instant,
    end: Instant,
}

struct Counts {
    latency_us: Histogram<u64>,
    each_second: Vec<u64>,
    done: u64,
    failures: u64,
}

impl Counts {
    fn new(times: Times) -> Result<Self> {
        let each_second = vec![0; (times.end - times.start).as_secs() as usize];
        Ok(Self { latency_us: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?, each_second, done: 0, failures: 0 })
    }

    fn add(&mut self, other: Self) -> Result<()> {
        self.latency_us.add(other.latency_us)?;
        self.each_second.iter_mut().zip(other.each_second).for_each(|(sum, count)| *sum += count);
        self.done = self.done + other.done;
        self.failures = self.failures + other.failures;
        Ok(())
    }
}

/// Runs and prints a turn. The servers must be idle, and this waits until they are idle again. `folder` is on their
/// disk.
pub async fn run<P: Product, W: Worker>(
    product: &P,
    workload: &'static str,
    workers: Vec<W>,
    plan: &Plan,
    folder: &Path,
) -> Result<Turn> {
    let servers = product.processes();
    let clients = workers.len() as f64;
    let probe = Probe::new(folder)?;
    let syncs = product.syncs().await?;
    let paced_s = product.paced_seconds().await?;
    let threads_before = thread_seconds(&servers);
    let before = Cores::so_far(&servers)?;
    let start = Instant::now();
    let begin = start + Duration::from_secs_f64(plan.warm_up_s);
    let times = Times { start, begin, end: begin + Duration::from_secs_f64(plan.seconds) };
    // The probe ends with this function, so that an interrupted run does not wait for it.
    let (running, _stop) = tokio::sync::oneshot::channel::<()>();
    let probing = tokio::task::spawn_blocking(move || probe.until(times.end, || running.is_closed()));
    let mut tasks: JoinSet<Result<Counts>> = workers.into_iter().map(|worker| drive(worker, times)).collect();
    tokio::time::sleep_until(times.end.into()).await;
    let after = Cores::so_far(&servers)?;
    let seconds = start.elapsed().as_secs_f64();
    let mut threads = thread_seconds(&servers);
    threads.retain(|name, used| {
        *used = (*used - threads_before.get(name).unwrap_or(&0.0)) / seconds;
        *used >= 0.005
    });
    let mut counts = Counts::new(times)?;
    while let Some(done) = tasks.join_next().await {
        counts.add(done?.with_context(|| format!("{}, {workload}", product.name()))?)?;
    }
    let at_rest = rest(&servers).await?;
    let turn = Turn {
        workload,
        product: product.name(),
        per_second: counts.latency_us.len() as f64 / plan.seconds,
        p50_ms: counts.latency_us.value_at_quantile(0.5) as f64 / 1_000.0,
        p99_ms: counts.latency_us.value_at_quantile(0.99) as f64 / 1_000.0,
        failures: counts.failures,
        each_second: counts.each_second,
        per_cpu_second: counts.done as f64 / (at_rest - before.servers).max(0.01),
        deferred_cpu_s: at_rest - after.servers,
        cores: after.since(before, seconds),
        threads,
        paced_share: (product.paced_seconds().await? - paced_s) / (clients * seconds),
        syncs_per_second: (product.syncs().await? - syncs) / servers.len() as f64 / seconds,
        sync: probing.await??,
    };
    turn.print();
    product.check_alerts().await?;
    Ok(turn)
}

async fn drive<W: Worker>(mut worker: W, times: Times) -> Result<Counts> {
    let mut counts = Counts::new(times)?;
    loop {
        let sent = Instant::now();
        if sent >= times.end {
            return Ok(counts);
        }
        if let Err(error) = worker.step().await {
            counts.failures += 1;
            if counts.failures > FAILURES_MAX {
                return Err(error);
            }
            tokio::time::sleep(FAILURE_PAUSE).await;
            continue;
        }
        let now = Instant::now();
        counts.done += 1;
        if let Some(count) = counts.each_second.get_mut((now - times.start).as_secs() as usize) {
            *count += 1;
        }
        // An operation counts by its end, so that a stall in the warm-up shows in the latency if it lasts beyond it.
        if (times.begin..times.end).contains(&now) {
            counts.latency_us.saturating_record(u64::try_from((now - sent).as_micros()).unwrap_or(u64::MAX).max(1));
        }
    }
}

impl Turn {
    fn print(&self) {
        let Self { workload, product, per_second, p50_ms, p99_ms, failures, per_cpu_second, sync, .. } = self;
        let Cores { servers, clients, others, stolen } = self.cores;
        eprintln!(
            "    {workload}, {product}: {per_second:.0}/s, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, \
             {per_cpu_second:.0} per CPU-second, {failures} failed"
        );
        eprintln!(
            "        cores: servers {servers:.2}, clients {clients:.2}, others {others:.2}, stolen {stolen:.2}; \
             deferred {:.1} CPU-seconds; paced {:.0} %; {:.0} syncs/s of {sync}",
            self.deferred_cpu_s,
            self.paced_share * 100.0,
            self.syncs_per_second
        );
        eprintln!("        threads: {:.2?}", self.threads);
        eprintln!("        each second: {:?}", self.each_second);
    }
}

/// Formats the ratios of all rounds.
pub fn median_and_range(ratios: impl Iterator<Item = f64>) -> String {
    let mut ratios: Vec<f64> = ratios.collect();
    ratios.sort_by(f64::total_cmp);
    let range = if let [least, .., most] = ratios[..] { format!(" ({least:.2} – {most:.2})") } else { String::new() };
    format!("**{:.2}**{range}", middle(ratios.into_iter()))
}

/// Writes the medians of each workload and product as a table.
pub fn write_table(out: &mut impl Write, turns: &[Turn]) -> std::fmt::Result {
    writeln!(
        out,
        "| workload | product | per second | Holdfast ÷ this | p50 ms | p99 ms | per server CPU-second | \
         Holdfast ÷ this | failed |\n|---|---|--:|--:|--:|--:|--:|--:|--:|"
    )?;
    let mut rows = Vec::new();
    for turn in turns {
        if !rows.contains(&(turn.workload, turn.product)) {
            rows.push((turn.workload, turn.product));
        }
    }
    for &(workload, product) in &rows {
        let of = |name: &'static str| turns.iter().filter(move |one| (one.workload, one.product) == (workload, name));
        let median = |figure: fn(&Turn) -> f64| middle(of(product).map(figure));
        let ratio = |figure: fn(&Turn) -> f64| match product != NAME && rows.contains(&(workload, NAME)) {
            true => median_and_range(of(NAME).zip(of(product)).map(|(ours, theirs)| figure(ours) / figure(theirs))),
            false => String::new(),
        };
        writeln!(
            out,
            "| {workload} | {product} | {:.0} | {} | {:.2} | {:.2} | {:.0} | {} | {} |",
            median(|one| one.per_second),
            ratio(|one| one.per_second),
            median(|one| one.p50_ms),
            median(|one| one.p99_ms),
            median(|one| one.per_cpu_second),
            ratio(|one| one.per_cpu_second),
            of(product).map(|one| one.failures).sum::<u64>()
        )?;
    }
    Ok(())
}
