//! Measures the rate that a busy tenant keeps beside quiet ones, and how long their requests take while it floods.
//!
//! Quiet tenants send on a schedule, and a request's latency counts from the time at which it is due, so that waiting
//! behind an earlier one counts too. The flood comes from threads of the lowest priority: its clients would have
//! machines of their own, and must not take the processor from the servers. The host of a virtual machine is busier at
//! some times than at others, so each flood is compared with the phase without load a few seconds earlier.

use crate::holdfast::{Holdfast, HoldfastClient};
use crate::http_connection::Protocol;
use crate::load::{KeyValueClient as _, LATENCY_US_MAX, LoadPlan, Product as _, median};
use crate::process::stolen_seconds;
use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The mean interval between two requests of the quiet tenants, which take turns. Every other one is a read.
const QUIET_REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// The number of quiet tenants that connect at once.
const CONNECT_CONCURRENCY: usize = 16;
/// The number of clients that flood, each with one request at a time.
const FLOOD_CLIENTS: usize = 64;
/// The number of tenants beside which the flood's rate is measured, and the interval between the reads of each.
const READERS: usize = 5;
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// The quota of the tenant that floods, in requests a second to each node.
const QUOTA_PER_SECOND: u32 = 100;
/// The time for which all clients send before anything is measured.
const WARM_UP: Duration = Duration::from_secs(1);
/// The key of the record that quiet tenants read.
const READ_KEY: &str = "read";
/// The time for starting the clients, before the first request is due.
const START_DELAY: Duration = Duration::from_millis(100);
/// The lowest priority of a thread.
const LOWEST_PRIORITY: i32 = 19;
/// The longest duration of the secondary phases: all except those without load and with an unlimited flood.
const SIDE_PHASE_MAX: Duration = Duration::from_secs(10);

/// The measurements.
#[derive(Clone, Debug, Serialize)]
pub struct FairnessResults {
    /// The number of quiet tenants.
    pub quiet: usize,
    /// The number of requests that they send in a second.
    pub per_second: f64,
    /// The number of clients that flood.
    pub flooding: usize,
    /// The measurements of all rounds.
    pub phases: Vec<FairnessPhase>,
    /// The number of tenants that read once a second.
    pub readers: usize,
    /// The rates of the flood in all rounds.
    pub rates: Vec<FloodRate>,
}

/// The writes of the flood in a second.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct FloodRate {
    /// The rate while no other tenant sends.
    pub alone: f64,
    /// The rate beside the tenants that read once a second.
    pub beside: f64,
}

/// The load beside the quiet tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BackgroundLoad {
    /// No other load.
    Nothing,
    /// A flood without a quota.
    Flood,
    /// A flood that is far over its quota.
    Limited,
    /// A flood with a quota that it does not reach, which entitles it to all that it sends.
    Entitled,
}

/// One measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct FairnessPhase {
    /// The load beside the quiet tenants.
    #[serde(rename = "beside")]
    pub background: BackgroundLoad,
    /// The median latency of the quiet tenants.
    pub p50_ms: f64,
    /// The 99th percentile of their latency.
    pub p99_ms: f64,
    /// The flood's successful requests per second.
    pub answered: f64,
    /// The flood's refused requests per second.
    pub refused: f64,
    /// The number of cores that the host kept waiting.
    pub stolen_cores: f64,
}

/// The requests of the flood so far.
#[derive(Default)]
struct FloodCounters {
    succeeded: AtomicU64,
    refused: AtomicU64,
}

impl FloodCounters {
    fn counts(&self) -> [f64; 2] {
        [&self.succeeded, &self.refused].map(|count| count.load(Ordering::Relaxed) as f64)
    }
}

/// The clients of the flood, which end when this is dropped.
struct Flood(Option<Runtime>);

impl Drop for Flood {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Measures all loads in turn. The tenant that floods comes after the quiet ones.
pub async fn run(
    binary: &Path,
    folder: &Path,
    rules: Option<&Path>,
    quiet: usize,
    plan: &LoadPlan,
) -> Result<FairnessResults> {
    let holdfast = Arc::new(Holdfast::start(crate::holdfast::NAME, binary, folder, quiet + 1, rules).await?);
    let connect = async |number| {
        let mut client = holdfast.connect(number, number, Protocol::Http1).await?;
        client.write(READ_KEY, "calm").await?;
        client.read(READ_KEY, false).await?;
        anyhow::Ok((number, client))
    };
    let mut clients: Vec<_> =
        futures::stream::iter(0..quiet).map(connect).buffered(CONNECT_CONCURRENCY).try_collect().await?;
    let readers = quiet.min(READERS);
    let duration = Duration::from_secs_f64(plan.seconds);
    let short_duration = duration.min(SIDE_PHASE_MAX);
    let mut rates = Vec::new();
    let mut phases = Vec::new();
    for round in 0..plan.rounds {
        let alone = measure_flood_rate(&holdfast, &mut [], &format!("alone-{round}"), short_duration).await?;
        let beside =
            measure_flood_rate(&holdfast, &mut clients[..readers], &format!("beside-{round}"), short_duration).await?;
        eprintln!("    the flood: {alone:.0}/s alone, {beside:.0}/s beside {readers} tenants that read once a second");
        rates.push(FloodRate { alone, beside });
    }
    let rounds = [BackgroundLoad::Nothing, BackgroundLoad::Flood, BackgroundLoad::Limited].repeat(plan.rounds);
    // `Entitled` comes last, because it leaves the nodes with background work for a long time.
    for (number, background) in rounds.into_iter().chain([BackgroundLoad::Entitled]).enumerate() {
        let quota = match background {
            BackgroundLoad::Nothing | BackgroundLoad::Flood => json!({}),
            BackgroundLoad::Limited => json!({"requests_per_second": QUOTA_PER_SECOND}),
            BackgroundLoad::Entitled => json!({"requests_per_second": 1_000 * QUOTA_PER_SECOND}),
        };
        holdfast.set_quota(quiet, &quota).await?;
        let duration = if matches!(background, BackgroundLoad::Nothing | BackgroundLoad::Flood) {
            duration
        } else {
            short_duration
        };
        let phase = measure_phase(&holdfast, &mut clients, background, number, duration).await?;
        eprintln!(
            "    beside {background:?}: p50 {:.2} ms, p99 {:.2} ms; the flood: {:.0}/s answered, {:.0}/s refused; {:.2} cores stolen",
            phase.p50_ms, phase.p99_ms, phase.answered, phase.refused, phase.stolen_cores
        );
        phases.push(phase);
    }
    holdfast.check_alerts().await?;
    Ok(FairnessResults {
        quiet,
        per_second: 1.0 / QUIET_REQUEST_INTERVAL.as_secs_f64(),
        flooding: FLOOD_CLIENTS,
        phases,
        readers,
        rates,
    })
}

/// Returns the writes of a flood in a second, after [`WARM_UP`], while each of the readers reads once a second.
async fn measure_flood_rate(
    holdfast: &Arc<Holdfast>,
    readers: &mut [(usize, HoldfastClient)],
    label: &str,
    duration: Duration,
) -> Result<f64> {
    let counters = Arc::new(FloodCounters::default());
    let _flood = start_flood(holdfast, label, &counters)?;
    let started = Instant::now();
    let count = readers.len() as u32;
    let reading = (0_u32..).zip(readers).map(async |(index, (_, client))| {
        let mut due = started + READ_INTERVAL * index / count;
        while due < started + WARM_UP + duration {
            tokio::time::sleep_until(due).await;
            client.read(READ_KEY, false).await?;
            due += READ_INTERVAL;
        }
        anyhow::Ok(())
    });
    let counting = async {
        tokio::time::sleep(WARM_UP).await;
        let window_start = Instant::now();
        let [before, _] = counters.counts();
        tokio::time::sleep(duration).await;
        (counters.counts()[0] - before) / window_start.elapsed().as_secs_f64()
    };
    let (read_result, rate) = tokio::join!(futures::future::try_join_all(reading), counting);
    read_result.map(|_| rate)
}

/// Lets the quiet tenants send, and measures after [`WARM_UP`]. Tenants that had no turn come first in the next phase.
async fn measure_phase(
    holdfast: &Arc<Holdfast>,
    clients: &mut Vec<(usize, HoldfastClient)>,
    background: BackgroundLoad,
    number: usize,
    duration: Duration,
) -> Result<FairnessPhase> {
    // Makes the keys of this measurement unique.
    let label = format!("{background:?}-{number}");
    let counters = Arc::new(FloodCounters::default());
    let flood =
        if background == BackgroundLoad::Nothing { None } else { Some(start_flood(holdfast, &label, &counters)?) };
    let quiet = clients.len();
    let started = Instant::now() + START_DELAY;
    let mut tenants = JoinSet::new();
    let turns = (0..).take_while(|turn| due_after(*turn) < WARM_UP + duration).count();
    for (index, (number, client)) in clients.drain(..).enumerate() {
        let schedule = (index..turns).step_by(quiet).map(|turn| started + due_after(turn as u32)).collect();
        let sending = run_quiet_tenant(client, number, label.clone(), schedule);
        tenants.spawn(async move { sending.await.map(|sent| (index, number, sent)) });
    }
    tokio::time::sleep_until(started + WARM_UP).await;
    let before = counters.counts();
    let stolen_before_s = stolen_seconds()?;
    let mut results = tenants.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    let after = counters.counts();
    let elapsed = (started + WARM_UP).elapsed().as_secs_f64();
    drop(flood);
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    results.sort_by_key(|(index, ..)| *index);
    results.rotate_left(turns % quiet);
    for (_, number, (client, latencies)) in results {
        clients.push((number, client));
        for (_, elapsed) in latencies.into_iter().filter(|(due, _)| *due >= started + WARM_UP) {
            latency_us.saturating_record(elapsed.as_micros().max(1) as u64);
        }
    }
    let quantile_ms = |quantile| latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    let [answered, refused] = [0, 1].map(|index| (after[index] - before[index]) / elapsed);
    let stolen_cores = (stolen_seconds()? - stolen_before_s) / elapsed;
    Ok(FairnessPhase {
        background,
        p50_ms: quantile_ms(0.5),
        p99_ms: quantile_ms(0.99),
        answered,
        refused,
        stolen_cores,
    })
}

/// Returns the time at which a request is due. Each has another offset within its interval, because a fixed period
/// would coincide with the nodes' own timers either always or never.
fn due_after(turn: u32) -> Duration {
    QUIET_REQUEST_INTERVAL.mul_f64(f64::from(turn) + (f64::from(turn) * std::f64::consts::GOLDEN_RATIO).fract())
}

/// Sends the requests of a quiet tenant when they are due, and returns those times with their latencies.
async fn run_quiet_tenant(
    mut client: HoldfastClient,
    number: usize,
    label: String,
    schedule: Vec<Instant>,
) -> Result<(HoldfastClient, Vec<(Instant, Duration)>)> {
    let mut latencies = Vec::new();
    for (count, due) in (number..).zip(schedule) {
        tokio::time::sleep_until(due).await;
        match count % 2 {
            0 => client.write(&format!("{label}-{count}"), "calm").await?,
            _ => client.read(READ_KEY, false).await?,
        }
        latencies.push((due, due.elapsed()));
    }
    Ok((client, latencies))
}

/// Starts clients that write in a closed loop, until the runtime ends.
fn start_flood(holdfast: &Arc<Holdfast>, label: &str, counters: &Arc<FloodCounters>) -> Result<Flood> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // On Linux, this is the priority of the calling thread.
    let lower_priority = || {
        // Without permission, the flood takes more of the processor, and the figures are worse.
        let _ = rustix::process::setpriority_process(None, LOWEST_PRIORITY);
    };
    let runtime = builder.worker_threads(1).on_thread_start(lower_priority).enable_all().build();
    let runtime = runtime.context("cannot start the flood's runtime")?;
    for number in 0..FLOOD_CLIENTS {
        let holdfast = Arc::clone(holdfast);
        let counters = Arc::clone(counters);
        let label = format!("{label}-{number}");
        runtime.spawn(async move {
            let Ok(mut client) = holdfast.connect(number, holdfast.keyspace_count() - 1, Protocol::Http1).await else {
                return;
            };
            for count in 0_u64.. {
                let Ok(status) = client.create(&format!("{label}-{count}"), "much").await else { return };
                let counter = if status.is_success() { &counters.succeeded } else { &counters.refused };
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    Ok(Flood(Some(runtime)))
}

impl FairnessResults {
    /// Writes the medians of all rounds as a table.
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Quiet tenants beside one that floods\n")?;
        writeln!(
            out,
            "{} tenants send {:.0} requests a second together, half of them writes; {} clients of another one write as fast as \
             they can: without a quota, with {QUOTA_PER_SECOND} requests a second to each of three nodes, and with a thousand times that.\n",
            self.quiet, self.per_second, self.flooding
        )?;
        writeln!(
            out,
            "| beside them | p50 ms | p99 ms | × the calm of its round | middle half of rounds | target | flood: answered a second | refused | cores stolen |"
        )?;
        writeln!(out, "|---|--:|--:|--:|--:|--:|--:|--:|--:|")?;
        for (background, name, target) in [
            (BackgroundLoad::Nothing, "nothing", ""),
            (BackgroundLoad::Flood, "a flood", "≤ 3"),
            (BackgroundLoad::Limited, "a flood over its quota", "≤ 3"),
            (BackgroundLoad::Entitled, "a flood within its quota (one round)", ""),
        ] {
            let median_of = |field: fn(&FairnessPhase) -> f64| median(self.phases_with(background).map(field));
            let rounds = self.phases_with(background).rev().zip(self.phases_with(BackgroundLoad::Nothing).rev());
            let mut ratios: Vec<f64> = rounds.map(|(phase, calm)| phase.p99_ms / calm.p99_ms).collect();
            ratios.sort_by(f64::total_cmp);
            writeln!(
                out,
                "| {name} | {:.1} | {:.1} | {:.2} | {:.2} – {:.2} | {target} | {:.0} | {:.0} | {:.2} |",
                median_of(|phase| phase.p50_ms),
                median_of(|phase| phase.p99_ms),
                median(ratios.iter().copied()),
                ratios[ratios.len() / 4],
                ratios[ratios.len() - 1 - ratios.len() / 4],
                median_of(|phase| phase.answered),
                median_of(|phase| phase.refused),
                median_of(|phase| phase.stolen_cores)
            )?;
        }
        let median_of = |field: fn(&FloodRate) -> f64| median(self.rates.iter().map(field));
        writeln!(
            out,
            "\n| flood: writes a second alone | beside {} tenants that read once a second | kept | target |",
            self.readers
        )?;
        writeln!(out, "|--:|--:|--:|--:|")?;
        writeln!(
            out,
            "| {:.0} | {:.0} | {:.0} % | ≥ 70 % |",
            median_of(|rate| rate.alone),
            median_of(|rate| rate.beside),
            median_of(|rate| 100.0 * rate.beside / rate.alone)
        )
    }

    fn phases_with(&self, background: BackgroundLoad) -> impl DoubleEndedIterator<Item = &FairnessPhase> {
        self.phases.iter().filter(move |phase| phase.background == background)
    }
}
