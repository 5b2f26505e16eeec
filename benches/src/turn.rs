//! One turn of a product with a workload, in a closed loop: its rate and latency, and the figures that explain them.

use crate::disk_sync::{SyncLatency, SyncProbe};
use crate::holdfast::NAME;
use crate::load::{FAILURE_BACKOFF, FAILURES_MAX, LATENCY_US_MAX, LoadPlan, Product, median, wait_until_idle};
use crate::process::{busy_seconds, cpu_seconds, cpu_seconds_by_thread, cpu_seconds_with_children, stolen_seconds};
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
pub struct TurnResult {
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
    cores: CoreUsage,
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
struct CoreUsage {
    servers: f64,
    clients: f64,
    /// All other processes, including the products that wait for their turn.
    others: f64,
    /// The time for which the host of a virtual machine kept its cores waiting.
    stolen: f64,
}

impl CoreUsage {
    fn sample(servers: &[u32]) -> Result<Self> {
        let servers = cpu_seconds_with_children(servers)?;
        let clients = cpu_seconds("self")?;
        Ok(Self { servers, clients, others: busy_seconds()? - servers - clients, stolen: stolen_seconds()? })
    }

    fn since(self, before: Self, seconds: f64) -> Self {
        let cores = |field: fn(Self) -> f64| (field(self) - field(before)).max(0.0) / seconds;
        Self {
            servers: cores(|usage| usage.servers),
            clients: cores(|usage| usage.clients),
            others: cores(|usage| usage.others),
            stolen: cores(|usage| usage.stolen),
        }
    }
}

/// The times at which the warm-up begins, and at which the measurement begins and ends.
#[derive(Clone, Copy)]
struct TurnSchedule {
    warm_up_start: Instant,
    measure_start: Instant,
    end: Instant,
}

struct WorkerStats {
    latency_us: Histogram<u64>,
    each_second: Vec<u64>,
    completed: u64,
    failures: u64,
}

impl WorkerStats {
    fn new(schedule: TurnSchedule) -> Result<Self> {
        let each_second = vec![0; (schedule.end - schedule.warm_up_start).as_secs() as usize];
        Ok(Self {
            latency_us: Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?,
            each_second,
            completed: 0,
            failures: 0,
        })
    }

    fn merge(&mut self, other: Self) -> Result<()> {
        self.latency_us.add(other.latency_us)?;
        self.each_second.iter_mut().zip(other.each_second).for_each(|(sum, count)| *sum += count);
        self.completed += other.completed;
        self.failures += other.failures;
        Ok(())
    }
}

/// Runs and prints a turn. The servers must be idle, and this waits until they are idle again. `folder` is on their
/// disk.
pub async fn run<P: Product, W: Worker>(
    product: &P,
    workload: &'static str,
    workers: Vec<W>,
    plan: &LoadPlan,
    folder: &Path,
) -> Result<TurnResult> {
    let pids = product.pids();
    let clients = workers.len() as f64;
    let probe = SyncProbe::new(folder)?;
    let syncs_before = product.sync_count().await?;
    let backpressure_before_s = product.backpressure_seconds().await?;
    let threads_before = cpu_seconds_by_thread(&pids);
    let before = CoreUsage::sample(&pids)?;
    let warm_up_start = Instant::now();
    let measure_start = warm_up_start + Duration::from_secs_f64(plan.warm_up_s);
    let schedule =
        TurnSchedule { warm_up_start, measure_start, end: measure_start + Duration::from_secs_f64(plan.seconds) };
    // The probe ends with this function, so that an interrupted run does not wait for it.
    let (stop_signal, _stop) = tokio::sync::oneshot::channel::<()>();
    let probe_task = tokio::task::spawn_blocking(move || probe.measure_until(schedule.end, || stop_signal.is_closed()));
    let mut tasks: JoinSet<Result<WorkerStats>> =
        workers.into_iter().map(|worker| run_worker(worker, schedule)).collect();
    tokio::time::sleep_until(schedule.end.into()).await;
    let after = CoreUsage::sample(&pids)?;
    let seconds = warm_up_start.elapsed().as_secs_f64();
    let mut threads = cpu_seconds_by_thread(&pids);
    threads.retain(|name, used| {
        *used = (*used - threads_before.get(name).unwrap_or(&0.0)) / seconds;
        *used >= 0.005
    });
    let mut stats = WorkerStats::new(schedule)?;
    while let Some(result) = tasks.join_next().await {
        stats.merge(result?.with_context(|| format!("{}, {workload}", product.name()))?)?;
    }
    let cpu_when_idle_s = wait_until_idle(&pids).await?;
    let turn = TurnResult {
        workload,
        product: product.name(),
        per_second: stats.latency_us.len() as f64 / plan.seconds,
        p50_ms: stats.latency_us.value_at_quantile(0.5) as f64 / 1_000.0,
        p99_ms: stats.latency_us.value_at_quantile(0.99) as f64 / 1_000.0,
        failures: stats.failures,
        each_second: stats.each_second,
        per_cpu_second: stats.completed as f64 / (cpu_when_idle_s - before.servers).max(0.01),
        deferred_cpu_s: cpu_when_idle_s - after.servers,
        cores: after.since(before, seconds),
        threads,
        paced_share: (product.backpressure_seconds().await? - backpressure_before_s) / (clients * seconds),
        syncs_per_second: (product.sync_count().await? - syncs_before) / pids.len() as f64 / seconds,
        sync: probe_task.await??,
    };
    turn.print();
    product.check_alerts().await?;
    Ok(turn)
}

async fn run_worker<W: Worker>(mut worker: W, schedule: TurnSchedule) -> Result<WorkerStats> {
    let mut stats = WorkerStats::new(schedule)?;
    loop {
        let sent_at = Instant::now();
        if sent_at >= schedule.end {
            return Ok(stats);
        }
        if let Err(error) = worker.step().await {
            stats.failures += 1;
            if stats.failures > FAILURES_MAX {
                return Err(error);
            }
            tokio::time::sleep(FAILURE_BACKOFF).await;
            continue;
        }
        let now = Instant::now();
        stats.completed += 1;
        if let Some(count) = stats.each_second.get_mut((now - schedule.warm_up_start).as_secs() as usize) {
            *count += 1;
        }
        // An operation counts by its end, so that a stall in the warm-up shows in the latency if it lasts beyond it.
        if (schedule.measure_start..schedule.end).contains(&now) {
            stats.latency_us.saturating_record(u64::try_from((now - sent_at).as_micros()).unwrap_or(u64::MAX).max(1));
        }
    }
}

impl TurnResult {
    fn print(&self) {
        let Self { workload, product, per_second, p50_ms, p99_ms, failures, per_cpu_second, sync, .. } = self;
        let CoreUsage { servers, clients, others, stolen } = self.cores;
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
    let range = if let [min, .., max] = ratios[..] { format!(" ({min:.2} – {max:.2})") } else { String::new() };
    format!("**{:.2}**{range}", median(ratios.into_iter()))
}

/// Writes the medians of each workload and product as a table.
pub fn write_table(out: &mut impl Write, turns: &[TurnResult]) -> std::fmt::Result {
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
        let turns_for = |name: &'static str| {
            turns.iter().filter(move |result| (result.workload, result.product) == (workload, name))
        };
        let median_of = |field: fn(&TurnResult) -> f64| median(turns_for(product).map(field));
        let ratio = |field: fn(&TurnResult) -> f64| match product != NAME && rows.contains(&(workload, NAME)) {
            true => median_and_range(
                turns_for(NAME).zip(turns_for(product)).map(|(ours, theirs)| field(ours) / field(theirs)),
            ),
            false => String::new(),
        };
        writeln!(
            out,
            "| {workload} | {product} | {:.0} | {} | {:.2} | {:.2} | {:.0} | {} | {} |",
            median_of(|result| result.per_second),
            ratio(|result| result.per_second),
            median_of(|result| result.p50_ms),
            median_of(|result| result.p99_ms),
            median_of(|result| result.per_cpu_second),
            ratio(|result| result.per_cpu_second),
            turns_for(product).map(|result| result.failures).sum::<u64>()
        )?;
    }
    Ok(())
}
