//! Measures the rate that a busy tenant keeps beside quiet ones, and how long their requests take while it floods.
//!
//! Quiet tenants send on a schedule, and a request's latency counts from the time at which it is due, so that waiting
//! behind an earlier one counts too. The flood comes from threads of the lowest priority: its clients would have
//! machines of their own, and must not take the processor from the servers. The host of a virtual machine is busier at
//! some times than at others, so each flood is compared with the phase without load a few seconds earlier.

use crate::holdfast::{Holdfast, HoldfastClient};
use crate::load::{Client as _, LATENCY_US_MAX, Plan, Product as _, middle};
use crate::process::stolen_seconds;
use crate::wire::Protocol;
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
const EVERY: Duration = Duration::from_millis(5);
/// The number of quiet tenants that connect at once.
const CONNECTING: usize = 16;
/// The number of clients that flood, each with one request at a time.
const FLOODING: usize = 64;
/// The number of tenants beside which the flood's rate is measured, and the interval between the reads of each.
const READERS: usize = 5;
const READ_EVERY: Duration = Duration::from_secs(1);
/// The quota of the tenant that floods, in requests a second to each node.
const QUOTA: u32 = 100;
/// The time for which all clients send before anything is measured.
const SETTLE: Duration = Duration::from_secs(1);
/// The key of the record that quiet tenants read.
const READ: &str = "read";
/// The time for starting the clients, before the first request is due.
const LEAD: Duration = Duration::from_millis(100);
/// The lowest priority of a thread.
const NICE: i32 = 19;
/// The longest duration of the secondary phases: all except those without load and with an unlimited flood.
const SIDE_PHASE_MAX: Duration = Duration::from_secs(10);

/// The measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Fairness {
    /// The number of quiet tenants.
    pub quiet: usize,
    /// The number of requests that they send in a second.
    pub per_second: f64,
    /// The number of clients that flood.
    pub flooding: usize,
    /// The measurements of all rounds.
    pub phases: Vec<Phase>,
    /// The number of tenants that read once a second.
    pub readers: usize,
    /// The rates of the flood in all rounds.
    pub rates: Vec<Rate>,
}

/// The writes of the flood in a second.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Rate {
    /// The rate while no other tenant sends.
    pub alone: f64,
    /// The rate beside the tenants that read once a second.
    pub beside: f64,
}

/// The load beside the quiet tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Beside {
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
pub struct Phase {
    /// The load beside the quiet tenants.
    pub beside: Beside,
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
struct Flooded {
    answered: AtomicU64,
    refused: AtomicU64,
}

impl Flooded {
    fn counts(&self) -> [f64; 2] {
        [&self.answered, &self.refused].map(|count| count.load(Ordering::Relaxed) as f64)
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
pub async fn run(binary: &Path, folder: &Path, rules: Option<&Path>, quiet: usize, plan: &Plan) -> Result<Fairness> {
    let store = Arc::new(Holdfast::start(crate::holdfast::NAME, binary, folder, quiet + 1, rules).await?);
    let connect = async |number| {
        let mut client = store.client(number, number, Protocol::Http1).await?;
        client.write(READ, "calm").await?;
        client.read(READ, false).await?;
        anyhow::Ok((number, client))
    };
    let mut clients: Vec<_> = futures::stream::iter(0..quiet).map(connect).buffered(CONNECTING).try_collect().await?;
    let readers = quiet.min(READERS);
    let lasting = Duration::from_secs_f64(plan.seconds);
    let short = lasting.min(SIDE_PHASE_MAX);
    let mut rates = Vec::new();
    let mut phases = Vec::new();
    for round in 0..plan.rounds {
        let alone = rate(&store, &mut [], &format!("alone-{round}"), short).await?;
        let beside = rate(&store, &mut clients[..readers], &format!("beside-{round}"), short).await?;
        eprintln!("    the flood: {alone:.0}/s alone, {beside:.0}/s beside {readers} tenants that read once a second");
        rates.push(Rate { alone, beside });
    }
    let rounds = [Beside::Nothing, Beside::Flood, Beside::Limited].repeat(plan.rounds);
    // `Entitled` comes last, because it leaves the nodes with background work for a long time.
    for (number, background) in rounds.into_iter().chain([Beside::Entitled]).enumerate() {
        let quota = match background {
            Beside::Nothing | Beside::Flood => json!({}),
            Beside::Limited => json!({"requests_per_second": QUOTA}),
            Beside::Entitled => json!({"requests_per_second": 1_000 * QUOTA}),
        };
        store.limit(quiet, &quota).await?;
        let lasting = if matches!(background, Beside::Nothing | Beside::Flood) { lasting } else { short };
        let phase = measure(&store, &mut clients, background, number, lasting).await?;
        eprintln!(
            "    beside {background:?}: p50 {:.2} ms, p99 {:.2} ms; the flood: {:.0}/s answered, {:.0}/s refused; {:.2} cores stolen",
            phase.p50_ms, phase.p99_ms, phase.answered, phase.refused, phase.stolen_cores
        );
        phases.push(phase);
    }
    store.check_alerts().await?;
    Ok(Fairness { quiet, per_second: 1.0 / EVERY.as_secs_f64(), flooding: FLOODING, phases, readers, rates })
}

/// Returns the writes of a flood in a second, after [`SETTLE`], while each of the readers reads once a second.
async fn rate(
    store: &Arc<Holdfast>,
    readers: &mut [(usize, HoldfastClient)],
    label: &str,
    lasting: Duration,
) -> Result<f64> {
    let flooded = Arc::new(Flooded::default());
    let _flood = start_flood(store, label, &flooded)?;
    let began = Instant::now();
    let count = readers.len() as u32;
    let reading = (0_u32..).zip(readers).map(async |(place, (_, client))| {
        let mut due = began + READ_EVERY * place / count;
        while due < began + SETTLE + lasting {
            tokio::time::sleep_until(due).await;
            client.read(READ, false).await?;
            due += READ_EVERY;
        }
        anyhow::Ok(())
    });
    let counting = async {
        tokio::time::sleep(SETTLE).await;
        let since = Instant::now();
        let [before, _] = flooded.counts();
        tokio::time::sleep(lasting).await;
        (flooded.counts()[0] - before) / since.elapsed().as_secs_f64()
    };
    let (read, rate) = tokio::join!(futures::future::try_join_all(reading), counting);
    read.map(|_| rate)
}

/// Lets the quiet tenants send, and measures after [`SETTLE`]. Those that had no turn come first the next time.
async fn measure(
    store: &Arc<Holdfast>,
    clients: &mut Vec<(usize, HoldfastClient)>,
    beside: Beside,
    number: usize,
    lasting: Duration,
) -> Result<Phase> {
    // Makes the keys of this measurement unique.
    let label = format!("{beside:?}-{number}");
    let flooded = Arc::new(Flooded::default());
    let flood = if beside == Beside::Nothing { None } else { Some(start_flood(store, &label, &flooded)?) };
    let quiet = clients.len();
    let began = Instant::now() + LEAD;
    let mut tenants = JoinSet::new();
    let turns = (0..).take_while(|turn| due_after(*turn) < SETTLE + lasting).count();
    for (place, (number, client)) in clients.drain(..).enumerate() {
        let schedule = (place..turns).step_by(quiet).map(|turn| began + due_after(turn as u32)).collect();
        let sending = send_quietly(client, number, label.clone(), schedule);
        tenants.spawn(async move { sending.await.map(|sent| (place, number, sent)) });
    }
    tokio::time::sleep_until(began + SETTLE).await;
    let before = flooded.counts();
    let stolen = stolen_seconds()?;
    let mut done = tenants.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    let after = flooded.counts();
    let took = (began + SETTLE).elapsed().as_secs_f64();
    drop(flood);
    let mut latency_us: Histogram<u64> = Histogram::new_with_bounds(1, LATENCY_US_MAX, 3)?;
    done.sort_by_key(|(place, ..)| *place);
    done.rotate_left(turns % quiet);
    for (_, number, (client, latencies)) in done {
        clients.push((number, client));
        for (_, took) in latencies.into_iter().filter(|(due, _)| *due >= began + SETTLE) {
            latency_us.saturating_record(took.as_micros().max(1) as u64);
        }
    }
    let ms = |quantile| latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    let [answered, refused] = [0, 1].map(|of| (after[of] - before[of]) / took);
    let stolen_cores = (stolen_seconds()? - stolen) / took;
    Ok(Phase { beside, p50_ms: ms(0.5), p99_ms: ms(0.99), answered, refused, stolen_cores })
}

/// Returns the time at which a request is due. Each has another offset within its interval, because a fixed period
/// would coincide with the nodes' own timers either always or never.
fn due_after(turn: u32) -> Duration {
    EVERY.mul_f64(f64::from(turn) + (f64::from(turn) * std::f64::consts::GOLDEN_RATIO).fract())
}

/// Sends the requests of a quiet tenant when they are due, and returns those times with their latencies.
async fn send_quietly(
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
            _ => client.read(READ, false).await?,
        }
        latencies.push((due, due.elapsed()));
    }
    Ok((client, latencies))
}

/// Starts clients that write in a closed loop, until the runtime ends.
fn start_flood(store: &Arc<Holdfast>, label: &str, flooded: &Arc<Flooded>) -> Result<Flood> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // On Linux, this is the priority of the calling thread.
    let yields = || {
        // Without permission, the flood takes more of the processor, and the figures are worse.
        let _ = rustix::process::setpriority_process(None, NICE);
    };
    let runtime = builder.worker_threads(1).on_thread_start(yields).enable_all().build();
    let runtime = runtime.context("cannot start the flood's runtime")?;
    for number in 0..FLOODING {
        let store = Arc::clone(store);
        let flooded = Arc::clone(flooded);
        let label = format!("{label}-{number}");
        runtime.spawn(async move {
            let Ok(mut client) = store.client(number, store.stores() - 1, Protocol::Http1).await else { return };
            for count in 0_u64.. {
                let Ok(status) = client.create(&format!("{label}-{count}"), "much").await else { return };
                let counted = if status.is_success() { &flooded.answered } else { &flooded.refused };
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    Ok(Flood(Some(runtime)))
}

impl Fairness {
    /// Writes the medians of all rounds as a table.
    pub fn write(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Quiet tenants beside one that floods\n")?;
        writeln!(
            out,
            "{} tenants send {:.0} requests a second together, half of them writes; {} clients of another one write as fast as \
             they can: without a quota, with {QUOTA} requests a second to each of three nodes, and with a thousand times that.\n",
            self.quiet, self.per_second, self.flooding
        )?;
        writeln!(
            out,
            "| beside them | p50 ms | p99 ms | × the calm of its round | middle half of rounds | target | flood: answered a second | refused | cores stolen |"
        )?;
        writeln!(out, "|---|--:|--:|--:|--:|--:|--:|--:|--:|")?;
        for (beside, name, target) in [
            (Beside::Nothing, "nothing", ""),
            (Beside::Flood, "a flood", "≤ 3"),
            (Beside::Limited, "a flood over its quota", "≤ 3"),
            (Beside::Entitled, "a flood within its quota (one round)", ""),
        ] {
            let figure = |of: fn(&Phase) -> f64| middle(self.of(beside).map(of));
            let rounds = self.of(beside).rev().zip(self.of(Beside::Nothing).rev());
            let mut times: Vec<f64> = rounds.map(|(phase, calm)| phase.p99_ms / calm.p99_ms).collect();
            times.sort_by(f64::total_cmp);
            writeln!(
                out,
                "| {name} | {:.1} | {:.1} | {:.2} | {:.2} – {:.2} | {target} | {:.0} | {:.0} | {:.2} |",
                figure(|phase| phase.p50_ms),
                figure(|phase| phase.p99_ms),
                middle(times.iter().copied()),
                times[times.len() / 4],
                times[times.len() - 1 - times.len() / 4],
                figure(|phase| phase.answered),
                figure(|phase| phase.refused),
                figure(|phase| phase.stolen_cores)
            )?;
        }
        let figure = |of: fn(&Rate) -> f64| middle(self.rates.iter().map(of));
        writeln!(
            out,
            "\n| flood: writes a second alone | beside {} tenants that read once a second | kept | target |",
            self.readers
        )?;
        writeln!(out, "|--:|--:|--:|--:|")?;
        writeln!(
            out,
            "| {:.0} | {:.0} | {:.0} % | ≥ 70 % |",
            figure(|rate| rate.alone),
            figure(|rate| rate.beside),
            figure(|rate| 100.0 * rate.beside / rate.alone)
        )
    }

    fn of(&self, beside: Beside) -> impl DoubleEndedIterator<Item = &Phase> {
        self.phases.iter().filter(move |phase| phase.beside == beside)
    }
}
